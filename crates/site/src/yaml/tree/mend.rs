//! Rewrites JSON's surrogate pairs, such as `\ud83d\ude80`, which the parser rejects.
//!
//! Callers must check with [`Mended::changes_between`] that only double-quoted scalars had such a
//! pair. In all others, it is literal text.

/// A YAML text after [`mend`] has rewritten it for the parser.
#[derive(Debug, Default)]
pub(crate) struct Mended {
    pub(crate) text: String,
    /// Where each rewritten pair starts in the new text, counted in characters.
    changes: Vec<usize>,
}

/// Rewrites the text into an equivalent form that the parser accepts. `None` if no change is
/// needed.
pub(crate) fn mend(text: &str) -> Option<Mended> {
    let (mut out, mut changes) = (String::with_capacity(text.len()), Vec::new());
    let (mut rest, mut at) = (text, 0);
    while let Some(c) = rest.chars().next() {
        if let Some(meant) = halves(rest) {
            changes.push(at);
            out.push_str(&format!("\\U{:08X}", u32::from(meant)));
            (rest, at) = (&rest[PAIR_LENGTH..], at + ESCAPE_LENGTH);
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

/// The number of characters in `\uXXXX\uXXXX`.
const PAIR_LENGTH: usize = 12;
/// The number of characters in `\UXXXXXXXX`, which replaces a pair.
const ESCAPE_LENGTH: usize = 10;

/// Decodes a surrogate pair at the start of the text.
fn halves(text: &str) -> Option<char> {
    let half = |text: &str| {
        let digits = text.strip_prefix("\\u")?.get(..4)?;
        u16::from_str_radix(digits, 16).ok()
    };
    let pair = [half(text)?, half(text.get(6..)?)?];
    char::decode_utf16(pair).next()?.ok().filter(|c| u32::from(*c) > 0xffff)
}

impl Mended {
    /// Converts a position in the rewritten text to the position in the original text.
    pub(crate) fn original(&self, at: usize) -> usize {
        at + self.changes_between(0, at) * (PAIR_LENGTH - ESCAPE_LENGTH)
    }

    /// The number of rewritten pairs that start in the range `from..to`.
    pub(crate) fn changes_between(&self, from: usize, to: usize) -> usize {
        let before = |end| self.changes.partition_point(|at| *at < end);
        before(to).saturating_sub(before(from))
    }
}

#[cfg(test)]
mod tests {
    use crate::yaml::parse;
    use quorate_kinds::kind::str_field;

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

    /// YAML forbids these values, but stored deploys can have them.
    #[test]
    fn control_characters_and_leading_signs_are_read() {
        assert_eq!(content("content: |\n      \x1b[1mhello").as_deref(), Ok("\x1b[1mhello\n"));
        let (program, found) = parse("graph: g\nresources: {file: [{name: /a, content: >=1}]}");
        assert!(program.is_some(), "{found:?}");
    }

    #[test]
    fn no_value_is_changed_on_the_way() {
        let literal = content("owner: \"\\ud83d\\ude80\"\n    content: '\\ud83d\\ude80'");
        assert!(literal.is_err(), "{literal:?}");
        let backslash = content(r#"content: "\\ud83d\\ude80""#);
        assert_eq!(backslash.as_deref(), Ok(r"\ud83d\ude80"));
    }
}
