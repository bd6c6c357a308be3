//! Reads the attributes of a code block: `{node=h1 id=first exit=1}`.
//!
//! The reference for authors describes them, except for those of chapters about quorate:
//!
//! | Attribute | Meaning |
//! |---|---|
//! | `host` | runs `cargo xtask ...` on the reader's machine |
//! | `topology` | draws the cluster |
//! | `timeline` | draws when each resource last changed its state |
//! | `recording`, `from=ID`, `to=ID` | replays these blocks, by default all earlier ones |
//! | `of=ID` | with `recording`, reuses the recording of another block in the book |
//! | `graph=FILE`, `graph=running` | draws the graph of a file on the node, or of its agent |
//! | `schema=PART` | shows this part of the YAML schema as a table |
//! | `commands` | lists all commands of `quorate`, with their help |

use super::{At, Problem};

/// Every attribute, for hints in error messages.
pub(crate) const KNOWN: [&str; 37] = [
    "node",
    "host",
    "id",
    "exit",
    "eventually",
    "wait",
    "every",
    "timeout",
    "match",
    "stderr",
    "file",
    "to",
    "lines",
    "bg",
    "stop",
    "signal",
    "hide",
    "lenient",
    "http",
    "norun",
    "reason",
    "topology",
    "schema",
    "graph",
    "commands",
    "timeline",
    "provenance",
    "capture",
    "tty",
    "caption",
    "mode",
    "owner",
    "event",
    "picture",
    "recording",
    "from",
    "of",
];

/// One attribute of a code block, such as `node=h1`. Some attributes, such as `hide`, have no
/// value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Attribute {
    /// The name, before the `=`.
    pub key: String,
    /// The value after the `=`, without quotes.
    pub value: Option<String>,
}

impl Attribute {
    /// Reads a word like `node=h1` or `hide`.
    pub(super) fn of_word(word: String) -> Attribute {
        match word.split_once('=') {
            Some((key, value)) => Attribute { key: key.to_owned(), value: Some(value.to_owned()) },
            None => Attribute { key: word, value: None },
        }
    }
}

/// Parses the attributes in a code block's info string (the text after the opening backticks).
/// Returns `None` if the string has no braces.
pub(crate) fn parse(info: &str, at: &At) -> Result<Option<Vec<Attribute>>, Vec<Problem>> {
    let Some(open) = info.find('{') else { return Ok(None) };
    let one = |message: &str| vec![Problem::new(at.clone(), message)];
    let Some(inner) = info[open + 1..].trim_end().strip_suffix('}') else {
        return Err(one("the attributes do not end with `}`"));
    };
    let found = words(inner, at)?.into_iter().map(Attribute::of_word);
    checked(found, "attribute", &KNOWN, at).map(Some)
}

/// Like [`split`], but reports control characters and open quotes.
pub(super) fn words(text: &str, at: &At) -> Result<Vec<String>, Vec<Problem>> {
    let one = |message: &str| vec![Problem::new(at.clone(), message)];
    if text.contains(|c: char| c.is_control() && !matches!(c, '\t' | '\n')) {
        return Err(one("the attributes contain a control character"));
    }
    split(text).ok_or_else(|| one("a quote is not closed"))
}

/// Reports attributes that are unknown or appear twice. `what` is their name in messages.
pub(super) fn checked(
    found: impl Iterator<Item = Attribute>,
    what: &str,
    known: &[&str],
    at: &At,
) -> Result<Vec<Attribute>, Vec<Problem>> {
    let mut attributes: Vec<Attribute> = Vec::new();
    let mut problems = Vec::new();
    for Attribute { key, value } in found {
        if !known.contains(&key.as_str()) {
            problems.push(Problem::unknown(at.clone(), what, &key, known));
        } else if attributes.iter().any(|known| known.key == key) {
            problems.push(Problem::new(at.clone(), format!("{what} `{key}` appears twice")));
        }
        attributes.push(Attribute { key, value });
    }
    if problems.is_empty() { Ok(attributes) } else { Err(problems) }
}

/// Whether an info string has an attribute in braces. Other tools use braces too: `js {1,3}`.
pub(super) fn has_known_word(info: &str) -> bool {
    let inner = info.split_once('{').unwrap_or_default().1;
    inner
        .split([' ', '\t', '}'])
        .any(|word| KNOWN.contains(&word.split('=').next().unwrap_or(word)))
}

/// Splits the text at spaces, except inside single or double quotes. Returns `None` if a quote is
/// not closed.
pub(crate) fn split(text: &str) -> Option<Vec<String>> {
    let mut words = Vec::new();
    let mut word: Option<String> = None;
    let mut quote = None;
    for c in text.chars() {
        match (quote, c) {
            (Some(open), c) if c == open => quote = None,
            (None, '"' | '\'') => {
                quote = Some(c);
                word.get_or_insert_default();
            }
            (None, c) if c.is_whitespace() => words.extend(word.take()),
            (_, c) => word.get_or_insert_default().push(c),
        }
    }
    words.extend(word);
    quote.is_none().then_some(words)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    fn read(info: &str) -> Result<Option<Vec<Attribute>>, String> {
        let at = At { file: Arc::from("a.md"), line: 7 };
        parse(info, &at).map_err(|problems| problems[0].to_string())
    }

    #[test]
    fn bare_words_values_and_quotes_are_read() {
        let found = read("console {host id=cut reason=\"it is long\"}").expect("good");
        let found: Vec<(String, Option<String>)> =
            found.expect("braces").into_iter().map(|a| (a.key, a.value)).collect();
        assert_eq!(found[0], ("host".into(), None));
        assert_eq!(found[1], ("id".into(), Some("cut".into())));
        assert_eq!(found[2], ("reason".into(), Some("it is long".into())));
        assert_eq!(read("rust"), Ok(None));
    }

    #[test]
    fn mistakes_in_the_braces_are_named() {
        for (info, expected) in [
            ("console {nod=h1}", "a.md:7: unknown attribute `nod`; did you mean `node`?"),
            ("console {id=a id=b}", "a.md:7: attribute `id` appears twice"),
            ("console {node=\u{1b}c}", "a.md:7: the attributes contain a control character"),
            ("console {id=a", "a.md:7: the attributes do not end with `}`"),
            ("console {caption=\"x}", "a.md:7: a quote is not closed"),
        ] {
            assert_eq!(read(info), Err(expected.to_owned()), "{info}");
        }
    }
}
