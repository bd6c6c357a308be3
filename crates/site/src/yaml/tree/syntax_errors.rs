//! Better error messages for invalid YAML. The parser's error often points one line below the
//! mistake, so this module searches the text for the mistake itself.

use quorate_base::diag::{Diagnostic, Span};

/// The name of an invisible or space-like character that YAML does not treat as white space.
pub(crate) fn invisible(c: char) -> Option<&'static str> {
    Some(match c {
        '\u{a0}' => "a no-break space",
        '\u{ad}' => "a soft hyphen",
        '\u{200b}' => "a zero-width space",
        '\u{200c}' | '\u{200d}' | '\u{2060}' => "a zero-width joiner",
        '\u{feff}' => "a byte-order mark",
        '\u{2028}' | '\u{2029}' => "a line separator",
        '\u{1680}' | '\u{2000}'..='\u{200a}' | '\u{202f}' | '\u{205f}' | '\u{3000}' => {
            "a Unicode space"
        }
        _ => return None,
    })
}

/// Replaces each invisible character in the text with its Unicode escape sequence.
pub(crate) fn shown(text: &str) -> String {
    if text.is_ascii() {
        return text.to_owned();
    }
    let escaped = |c: char| match invisible(c) {
        Some(_) => c.escape_unicode().to_string(),
        None => c.to_string(),
    };
    text.chars().map(escaped).collect()
}

/// The name of the first invisible character in a text, for messages.
pub(crate) fn named(text: &str) -> Option<String> {
    let found = text.chars().find_map(|c| Some((c, invisible(c)?)));
    found.map(|(c, name)| format!("{name} (U+{:04X})", u32::from(c)))
}

/// Converts a parser error to a [`Diagnostic`]. The parameter `span` is the position of the error.
/// If this function finds the cause, the diagnostic gets a more helpful message.
pub(crate) fn syntax(text: &str, span: Span, info: &str) -> Diagnostic {
    if let Some(found) = merge_conflict(text) {
        return found;
    }

    let plain = Diagnostic::error(span, format!("not valid YAML: {info}"));
    // Sometimes the parser reports an error one line after the actual mistake. So search both the
    // reported line and the line above it. Empty lines do not count.
    let lines = lines(text, span.line);
    let looked = lines.iter().rev().filter(|line| !line.text.trim().is_empty()).take(2);
    let looked: Vec<&Line<'_>> = looked.collect();
    let wrong = [fence, jinja, spaces, brackets, quotes, colon];
    let found = wrong.iter().find_map(|rule| looked.iter().find_map(|line| rule(line, info)));
    let tabbed = |line: &Line<'_>| line.text.trim_start_matches(' ').starts_with('\t');
    match found {
        Some(found) => found,
        None if lines.last().is_some_and(tabbed) => {
            plain.with_help("this line is indented with a tab; YAML allows only spaces")
        }
        None => plain.with_help(usual_remedy(info).unwrap_or(
            "check the indentation, and that the lines above close their quotes and brackets",
        )),
    }
}

/// Returns advice for the usual causes of the parser error `info`.
fn usual_remedy(info: &str) -> Option<&'static str> {
    const REMEDIES: [(&str, &str); 11] = [
        ("escape", "put the text in single quotes, or write each backslash twice"),
        ("hexadecimal", "put the text in single quotes, or write each backslash twice"),
        (
            "flow mapping",
            "separate entries with commas and close the map with `}`; put a value with `{{`, `[` \
             or `: ` in quotes",
        ),
        (
            "mapping values",
            "indent this line like the other keys of its map, or add the colon that the line \
             above lacks",
        ),
        (
            "expected '-'",
            "indent the keys of an item two spaces further than its dash, and all dashes alike",
        ),
        (
            "trailing content",
            "text follows the closing quote; remove that text, or put the whole value in the other \
             kind of quotes",
        ),
        ("indentation in quoted scalar", "close the quote, or indent the lines that continue it"),
        ("quoted scalar, found unexpected end", "close the quote"),
        (
            "flow sequence",
            "separate items with commas and close the list with `]`; put an item such as \
             \"exec[reload]\" in quotes",
        ),
        (
            "simple key",
            "write `KEY: VALUE`; if the line continues a string, indent it further than its key",
        ),
        (
            "did not find expected key",
            "check the indentation; if a string starts with `[` or `{`, put it in quotes",
        ),
    ];
    REMEDIES.iter().find(|(error, _)| info.contains(error)).map(|(_, remedy)| *remedy)
}

/// Searches an invalid file for a character that looks like a space but is not one.
pub(crate) fn strange_space(text: &str) -> Option<Diagnostic> {
    if text.is_ascii() {
        return None;
    }
    lines(text, usize::MAX).iter().find_map(|line| spaces(line, ""))
}

/// A line of a text, with its line number and the position of its first byte.
struct Line<'a> {
    text: &'a str,
    start: usize,
    number: usize,
}

/// Returns up to 50 lines, ending with line `last`. If `last` is `usize::MAX`, returns all lines.
fn lines(text: &str, last: usize) -> Vec<Line<'_>> {
    const BEFORE: usize = 50;
    let mut start = 0;
    let mut found = Vec::new();
    for (at, line) in text.split_inclusive('\n').enumerate().take(last) {
        if last == usize::MAX || at + BEFORE >= last {
            let text = line.trim_end_matches(['\n', '\r']);
            found.push(Line { text, start, number: at + 1 });
        }
        start += line.len();
    }
    found
}

impl Line<'_> {
    fn place(&self, from: usize, to: usize) -> Span {
        let column = self.text.get(..from).map_or(0, |before| before.chars().count()) + 1;
        Span { start: self.start + from, end: self.start + to, line: self.number, column }
    }

    /// Splits a line such as `- name: a` after its key. Returns the key's byte offset in the line,
    /// the key (`name`), and the rest of the line (`: a`).
    fn entry(&self) -> Option<(usize, &str, &str)> {
        let indent = self.text.len() - self.text.trim_start_matches([' ', '-']).len();
        let rest = &self.text[indent..];
        let key = |c: char| c.is_alphanumeric() || matches!(c, '_' | '-' | '.');
        let length = rest.find(|c| !key(c)).unwrap_or(rest.len());
        (length > 0).then(|| (indent, &rest[..length], &rest[length..]))
    }
}

/// Finds a character that looks like a space but is not one. Searches the indentation, and the
/// position after each colon or dash.
fn spaces(line: &Line<'_>, _info: &str) -> Option<Diagnostic> {
    let mut before = None;
    for (at, c) in line.text.char_indices() {
        let gap = matches!(before, None | Some(':' | '-'));
        match invisible(c) {
            // A byte order mark is allowed at the start of a text.
            Some(_) if line.start + at == 0 && c == '\u{feff}' => {}
            Some(_) if gap => {
                let what = named(&line.text[at..])?;
                let span = line.place(at, at + c.len_utf8());
                let found = Diagnostic::error(span, format!("{what} is used instead of a space"));
                return Some(found.with_help(
                    "replace it with a normal space; such characters often come from pasted \
                         text",
                ));
            }
            _ if c == ' ' && before.is_none() => {}
            _ => before = Some(c),
        }
    }
    None
}

/// Finds the start of a conflict that Git has marked. The parser may fail many lines later.
fn merge_conflict(text: &str) -> Option<Diagnostic> {
    let line =
        lines(text, usize::MAX).into_iter().find(|line| line.text.starts_with("<<<<<<< "))?;
    let found = Diagnostic::error(line.place(0, line.text.len()), "a merge conflict starts here");
    Some(
        found.with_help("keep one version, and remove the lines with <<<<<<<, ======= and >>>>>>>"),
    )
}

/// Finds the line of Markdown that was copied together with a block of code.
fn fence(line: &Line<'_>, _info: &str) -> Option<Diagnostic> {
    ["```", "~~~"].iter().find(|fence| line.text.trim_start().starts_with(*fence))?;
    let found =
        Diagnostic::error(line.place(0, line.text.len()), "this line is a code fence of Markdown");
    Some(found.with_help("remove the fences above and below the YAML"))
}

/// Finds a statement of Jinja between the lines of YAML, as Salt allows it.
fn jinja(line: &Line<'_>, _info: &str) -> Option<Diagnostic> {
    line.text.trim_start().starts_with("{%").then(|| {
        let found = Diagnostic::error(
            line.place(0, line.text.len()),
            "`{% … %}` works only inside a value",
        );
        found.with_help("to repeat or skip a resource, give it the key `for_each` or `if`")
    })
}

/// Finds a value such as `svc[nginx]` inside braces.
fn brackets(line: &Line<'_>, info: &str) -> Option<Diagnostic> {
    if !info.contains("flow mapping") {
        return None;
    }
    line.text.match_indices(": ").find_map(|(colon, _)| {
        let start = colon + 2;
        let value = &line.text[start..=start + line.text[start..].find(']')?];
        quorate_kinds::kind::find(value.split_once('[')?.0)?;
        let span = line.place(start, start + value.len());
        let found = Diagnostic::error(span, "inside `{…}`, a value with brackets needs quotes");
        Some(found.with_help(format!("write \"{}\"", brief(value))))
    })
}

/// Finds a value that needs quotes because it contains a character with a special meaning in YAML.
fn quotes(line: &Line<'_>, info: &str) -> Option<Diagnostic> {
    const ABOUT: [&str; 4] = ["unexpected character", "anchor", "mapping values", "alias"];
    if !ABOUT.iter().any(|word| info.contains(word)) {
        return None;
    }
    let at = match line.entry() {
        Some((indent, key, rest)) if rest.starts_with(':') => indent + key.len() + 1,
        _ => line.text.len() - line.text.trim_start_matches([' ', '-']).len(),
    };
    let rest = &line.text[at..];
    let value = rest.trim_start_matches([' ', '\t', '[', '{']);
    let start = at + rest.len() - value.len();
    let value = value.trim_end();
    let first = value.chars().next()?;
    let anchor = |c: char| c.is_alphanumeric() || matches!(c, '_' | '-');
    let why = match first {
        '*' if value.len() > 1 && value[1..].chars().all(anchor) => {
            format!("the YAML anchor `{}` is not defined", &value[1..])
        }
        '@' | '`' | '*' | '&' | '%' | '!' | '|' | '>' => {
            format!("a value cannot begin with `{first}`")
        }
        '"' | '\'' => return None,
        _ if value.contains(": ") => "YAML reads the text before `: ` as a key".to_owned(),
        _ => return None,
    };
    let value = value.trim_end_matches([']', '}']);
    let quoted = match value.contains('"') {
        true => format!("'{}'", value.replace('\'', "''")),
        false => format!("\"{}\"", value.replace('\\', "\\\\")),
    };
    let found = Diagnostic::error(line.place(start, start + value.len()), why);
    let help = format!("put it in quotes: {}", brief(&quoted));
    Some(found.with_help(help))
}

/// Finds a line such as `name:a` or `name = a`, where the user meant `name: a`.
fn colon(line: &Line<'_>, info: &str) -> Option<Diagnostic> {
    if !info.contains("simple key") {
        return None;
    }
    let (indent, key, rest) = line.entry()?;
    let end = indent + key.len();
    if let Some(value) = rest.strip_prefix(':').filter(|value| !value.is_empty()) {
        (!value.starts_with([' ', '\t'])).then_some(())?;
        let found = Diagnostic::error(line.place(end, end + 1), format!("no space after `{key}:`"));
        return Some(found.with_help(format!(
            "write a space after the colon: `{key}: {}`",
            brief(value.trim())
        )));
    }
    let value = rest.trim_start().strip_prefix('=')?.trim_start_matches('>');
    let span = line.place(indent, line.text.len());
    let found = Diagnostic::error(span, format!("`{key}` is followed by `=`"));
    Some(found.with_help(format!("write a colon and a space: `{key}: {}`", brief(value.trim()))))
}

/// YAML reads an unquoted `{{ ... }}` template as a map. This function adds a hint to the resulting
/// error: put the template in quotes.
pub(crate) fn explain(text: &str, found: &mut [Diagnostic]) {
    for one in found {
        let rest = text.get(one.span.start..).unwrap_or_default();
        if one.message.contains("not a map") && rest.starts_with("{{") {
            let value = rest.lines().next().unwrap_or_default().trim_end();
            let quoted = brief(&format!("\"{value}\""));
            one.help = Some(format!("put it in quotes: {quoted}"));
        }
    }
}

/// Shortens a text for a message.
pub(in crate::yaml) fn brief(text: &str) -> String {
    const SHOWN: usize = 40;
    match text.char_indices().nth(SHOWN) {
        Some((cut, _)) => format!("{}...", &text[..cut]),
        None => text.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use crate::yaml::parse;

    /// Parses a graph whose `file` resource contains this line. Returns the first error with its
    /// line number.
    fn first(line: &str) -> String {
        let text = format!(
            "graph: t\nresources:\n  file:\n  - name: /tmp/a\n    {line}\n    mode: \"0600\"\n"
        );
        let (program, found) = parse(&text);
        let Some(one) = found.into_iter().find(|one| one.is_error()) else {
            let fields = program.expect("no error").resources.remove(0).fields;
            return format!("{fields:?}");
        };
        format!("{}: {}; {}", one.span.line, one.message, one.help.unwrap_or_default())
    }

    #[test]
    fn merge_conflict_is_reported_where_it_starts() {
        let said = first("owner: a\n<<<<<<< HEAD\n    group: a\n=======\n    group: b\n>>>>>>> b");
        assert!(said.starts_with("6: a merge conflict starts here"), "{said}");
    }

    #[test]
    fn mistake_is_reported_at_its_line_with_a_remedy() {
        for (line, wanted) in [
            (
                "content:x",
                "5: no space after `content:`; write a space after the colon: `content: x`",
            ),
            (
                "content = x",
                "5: `content` is followed by `=`; write a colon and a space: `content: x`",
            ),
            ("content: @@x", "5: a value cannot begin with `@`; put it in quotes: \"@@x\""),
            ("content: *x", "5: the YAML anchor `x` is not defined; put it in quotes: \"*x\""),
            ("content: *.x", "5: a value cannot begin with `*`; put it in quotes: \"*.x\""),
            (
                "owner: {{ name }}",
                "5: `owner` takes a string, not a map; put it in quotes: \"{{ name }}\"",
            ),
            (
                "content: -H \"Accept: text\" u",
                "5: YAML reads the text before `: ` as a key; put it in quotes: '-H \
                 \"Accept: text\" u'",
            ),
            (
                "content:\u{a0}x",
                "5: a no-break space (U+00A0) is used instead of a space; replace it with a \
                 normal space; such characters often come from pasted text",
            ),
            (
                "content\u{200b}: x",
                "5: unknown key `content\\u{200b}` in `file`; did you mean `content`? The text \
                 contains a zero-width space (U+200B)",
            ),
        ] {
            assert_eq!(first(line), wanted, "{line:?}");
        }
    }

    #[test]
    fn parser_error_gets_a_next_step() {
        for (line, wanted) in [
            ("content: \"x", "close the quote, or indent the lines that continue it"),
            ("content: 'it's'", "put the whole value in the other kind of quotes"),
            ("content: [ -f /x ] && true", "if a string starts with `[` or `{`, put it in quotes"),
            ("content: [exec[reload]]", "put an item such as \"exec[reload]\" in quotes"),
            ("content: |\n    one\n    two", "indent it further than its key"),
            ("owner: a\n   content: x", "check the indentation;"),
        ] {
            let said = first(line);
            assert!(said.contains(wanted), "{line:?}: {said}");
        }
        let escape = first(r#"content: "C:\Users""#);
        assert!(!escape.contains("close the quote"), "{escape}");
    }
}
