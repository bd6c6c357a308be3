//! Rewrites valid YAML that the parser rejects: a tab after a colon, and JSON-style surrogate pairs
//! such as `\ud83d\ude80`.
//!
//! Callers must check with [`Mended::alters`] that the rewrite did not change a scalar value.

/// A YAML text after [`mend`] has rewritten it for the parser. The struct also records where the
/// text was changed.
#[derive(Debug, Default)]
pub(crate) struct Mended {
    pub(crate) text: String,
    /// The changes, sorted by position.
    changes: Vec<Change>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Change {
    /// Where this change starts in the rewritten text, counted in characters.
    at: usize,
    /// The number of characters that this change removed.
    shorter: usize,
    /// The total number of characters removed by this change and all earlier changes.
    before: usize,
}

/// Rewrites the text into an equivalent form that the parser accepts. `None` if no change is
/// needed.
pub(crate) fn mend(text: &str) -> Option<Mended> {
    let (mut out, mut changes) = (String::with_capacity(text.len()), Vec::new());
    let (mut rest, mut at, mut before) = (text, 0, 0);
    while let Some(c) = rest.chars().next() {
        if let Some((meant, length)) = halves(rest) {
            before += length - PAIR;
            changes.push(Change { at, shorter: length - PAIR, before });
            out.push_str(&format!("\\U{:08X}", u32::from(meant)));
            (rest, at) = (&rest[length..], at + PAIR);
        } else if c == '\t' && out.trim_end_matches(' ').ends_with(':') {
            changes.push(Change { at, shorter: 0, before });
            out.push(' ');
            (rest, at) = (&rest[1..], at + 1);
        } else {
            // Copy both characters of `\\` at once, so that the second backslash is not read as the
            // start of an escape sequence.
            let taken = if rest.starts_with("\\\\") { 2 } else { c.len_utf8() };
            out.push_str(&rest[..taken]);
            at += if taken == 2 && c == '\\' { 2 } else { 1 };
            rest = &rest[taken..];
        }
    }
    (!changes.is_empty()).then_some(Mended { text: out, changes })
}

/// The number of characters in `\UXXXXXXXX`, the escape sequence that replaces a surrogate pair.
const PAIR: usize = 10;

/// Decodes a surrogate pair at the start of the text. Returns the character and the length of the
/// pair.
fn halves(text: &str) -> Option<(char, usize)> {
    let half = |text: &str| {
        let digits = text.strip_prefix("\\u")?.get(..4)?;
        u16::from_str_radix(digits, 16).ok()
    };
    let pair = [half(text)?, half(text.get(6..)?)?];
    let mut meant = char::decode_utf16(pair);
    let first = meant.next()?.ok().filter(|c| u32::from(*c) > 0xffff)?;
    Some((first, 12))
}

impl Mended {
    /// Converts a position in the rewritten text to the position in the original text.
    pub(crate) fn original(&self, at: usize) -> usize {
        let before = self.changes.partition_point(|one| one.at < at);
        at + self.changes[..before].last().map_or(0, |one| one.before)
    }

    /// Whether [`mend`] has changed the value of the scalar in the range `from..to`. There are two
    /// kinds of rewrite:
    ///
    /// - A tab becomes a space. Inside a scalar, this always changes the value.
    /// - A surrogate pair becomes a `\U` escape. In a double-quoted scalar, the value stays the
    ///   same. In any other scalar, YAML reads escapes as literal text, so the value changes.
    pub(crate) fn alters(&self, from: usize, to: usize, double_quoted: bool) -> bool {
        let first = self.changes.partition_point(|one| one.at < from);
        let inside = self.changes[first..].iter().take_while(|one| one.at < to);
        inside.into_iter().any(|one| one.shorter == 0 || !double_quoted)
    }
}

#[cfg(test)]
mod tests {
    use crate::yaml::parse;
    use quorate_resources::kind::str_field;

    fn content(value: &str) -> Result<String, String> {
        let text = format!("graph: g\nresources:\n  file:\n  - name: /a\n    {value}\n");
        let (program, found) = parse(&text);
        let said = found.iter().map(|one| format!("{}: {}", one.span.line, one.message));
        let program = program.ok_or_else(|| said.collect::<Vec<_>>().join("; "))?;
        Ok(str_field(&program.resources[0].fields, "content").unwrap_or_default().to_owned())
    }

    #[test]
    fn mended_text_keeps_its_values() {
        for (value, wanted) in [
            ("content:\thello", "hello"),
            ("content: \t hello", "hello"),
            (r#"content: "go \ud83d\ude80 now""#, "go 🚀 now"),
        ] {
            assert_eq!(content(value).as_deref(), Ok(wanted), "{value}");
        }
    }

    #[test]
    fn no_value_is_changed_on_the_way() {
        // The tab after `mode:` may become a space. A tab inside `content` is part of the value.
        // The parser must either keep that tab or reject the file.
        let said = content("mode:\t\"0600\"\n    content: \"a:\\tb\"");
        assert_eq!(said.as_deref(), Ok("a:\tb"));
        let literal = content("mode:\tx600\n    content: |\n      a:\tb");
        assert!(literal.is_err(), "{literal:?}");
        let backslash = content(r#"content: "\\ud83d\\ude80""#);
        assert_eq!(backslash.as_deref(), Ok(r"\ud83d\ude80"));
    }
}
