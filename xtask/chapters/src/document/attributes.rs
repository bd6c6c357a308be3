//! Reads the words of a mark: `node=h1 id=first exit=1`.

use std::collections::BTreeMap;

use super::{At, Problem};

/// The value of each word, without quotes. Some words, such as `hide`, have none.
pub(super) type Values = BTreeMap<String, Option<String>>;

/// Divides a word like `node=h1` or `hide` into its name and its value.
pub(crate) fn pair(word: &str) -> (&str, Option<&str>) {
    word.split_once('=').map_or((word, None), |(key, value)| (key, Some(value)))
}

/// Reports control characters, open quotes, and words that appear twice or are not in `known`.
pub(super) fn parse(text: &str, known: &[&str], at: &At) -> Result<Values, Vec<Problem>> {
    let one = |message: &str| vec![Problem::new(at.clone(), message)];
    if text.contains(|c: char| c.is_control() && !matches!(c, '\t' | '\n')) {
        return Err(one("the mark contains a control character"));
    }
    let (mut values, mut problems) = (Values::new(), Vec::new());
    for word in split(text).ok_or_else(|| one("a quote is not closed"))? {
        let (key, value) = pair(&word);
        if !known.contains(&key) {
            problems.push(Problem::unknown(at.clone(), "word", key, known));
        } else if values.insert(key.to_owned(), value.map(str::to_owned)).is_some() {
            problems.extend(one(&format!("word `{key}` appears twice")));
        }
    }
    if problems.is_empty() { Ok(values) } else { Err(problems) }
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
