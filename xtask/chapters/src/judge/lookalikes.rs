//! Says how two lines differ if a terminal shows them alike.

use regex::Regex;

/// Longer lines are not examined.
const CHARACTERS_MAX: usize = 300;
/// Lines that differ in more characters than this look different.
const DIFFERENT_MAX: usize = 4;

/// Explains the difference between an expected line and a printed one, unless it is easy to see.
pub(super) fn difference(expected: &str, actual: &str) -> Option<String> {
    if expected == actual || !look_alike(expected, actual) {
        return None;
    }

    let only_in = |line: &str, other: &str| {
        let mut found = Vec::from_iter(line.chars().filter(|c| is_odd(*c) && !other.contains(*c)));
        found.sort_unstable();
        found.dedup();
        Vec::from_iter(found.into_iter().map(name))
    };
    let (in_text, in_output) = (only_in(expected, actual), only_in(actual, expected));
    if in_text.len() + in_output.len() > DIFFERENT_MAX {
        return None;
    }

    let mut parts = Vec::new();
    for (side, names) in [("text", in_text), ("output", in_output)] {
        if !names.is_empty() {
            parts.push(format!("only the {side} has {}", names.join(" and ")));
        }
    }
    if parts.is_empty() {
        let letters = |line: &str| line.replace(char::is_whitespace, "");
        let has_wildcard = expected.contains("[..]");
        if !has_wildcard && letters(expected) != letters(actual) {
            return None;
        }
        parts.push("their spaces or tabs differ".to_owned());
    }
    Some(format!("        the lines look alike, but {}", parts.join(", and ")))
}

/// Whether the lines are equal apart from their spaces, and from characters outside ASCII.
fn look_alike(expected: &str, actual: &str) -> bool {
    let visible = |line: &str| line.replace(|c: char| c.is_whitespace() || is_invisible(c), "");
    let (expected, actual) = (visible(expected), visible(actual));
    if expected.chars().count() > CHARACTERS_MAX {
        return false;
    }

    // One dash or ellipsis can stand for up to three characters.
    let similar = |c: char| match c.is_ascii() {
        true => format!(r"(?:{}|[^\x00-\x7f])", regex::escape(&c.to_string())),
        false => ".{1,3}".to_owned(),
    };
    let pieces = expected.split("[..]").map(|piece| String::from_iter(piece.chars().map(similar)));
    let regex = Regex::new(&format!("^{}$", Vec::from_iter(pieces).join(".*")));
    regex.is_ok_and(|regex| regex.is_match(&actual))
}

fn is_invisible(c: char) -> bool {
    c.is_control()
        || matches!(c, '\u{ad}' | '\u{300}'..='\u{36f}' | '\u{200b}'..='\u{200f}' | '\u{2060}')
        || matches!(c, '\u{fe0f}' | '\u{feff}' | '\u{fffd}')
}

fn is_odd(c: char) -> bool {
    !c.is_ascii() || (c.is_control() && c != '\t')
}

fn name(c: char) -> String {
    let code = format!("U+{:04X}", u32::from(c));
    match c {
        '\u{a0}' | '\u{202f}' => format!("a no-break space ({code})"),
        '\u{fffd}' => "a control character or an invalid byte".to_owned(),
        c if c.is_whitespace() => format!("an unusual space ({code})"),
        c if is_invisible(c) => format!("an invisible character ({code})"),
        c => format!("`{c}` ({code})"),
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn only_a_difference_that_is_hard_to_see_is_explained() {
        for (expected, actual, part) in [
            ("a\u{a0}b [..]", "a b 17", Some("only the text has a no-break space (U+00A0)")),
            ("can't", "can\u{2019}t", Some("only the output has `\u{2019}` (U+2019)")),
            ("use \u{2013}all", "use --all", Some("only the text has `\u{2013}`")),
            ("ready", "re\u{200b}ady", Some("an invisible character (U+200B)")),
            ("caf\u{e9}", "cafe\u{301}", Some("U+0301")),
            ("a b", "a  b", Some("spaces or tabs")),
            ("port 80", "port 81", None),
            ("\u{2713} 1 \u{2717}", "\u{2717} 1 \u{2713}", None),
        ] {
            match (difference(expected, actual), part) {
                (Some(found), Some(part)) => assert!(found.contains(part), "{found}"),
                (found, part) => assert_eq!(found.as_deref(), part, "{expected}"),
            }
        }
    }
}
