//! Reads the words of a mark: `node=h1 id=first exit=1`.

use super::{At, Problem};

/// One word of a mark, such as `node=h1`. Some words, such as `hide`, have no value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Attribute {
    /// The name, before the `=`.
    pub key: String,
    /// The value after the `=`, without quotes.
    pub value: Option<String>,
}

impl Attribute {
    /// Reads a word like `node=h1` or `hide`.
    pub(crate) fn of_word(word: String) -> Attribute {
        match word.split_once('=') {
            Some((key, value)) => Attribute { key: key.to_owned(), value: Some(value.to_owned()) },
            None => Attribute { key: word, value: None },
        }
    }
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
