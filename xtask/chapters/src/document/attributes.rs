//! Reads the words of a directive: `node=h1 id=first exit=1`.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use regex::Regex;

use super::{At, Problem, retired};

/// A directive has at most one of these, and writes only its value, in quotes.
pub(super) const STRING_KEYS: [&str; 2] = ["reason", "caption"];

/// The value of each word, without quotes. Some words, such as `hide`, have none.
pub(super) type Values = BTreeMap<String, Option<String>>;

/// Joins the values of `capture`, the only word that a directive can have several times.
pub(super) const REPEATED: char = '\0';

/// Divides a word like `node=h1` or `hide` into its name and its value.
pub(crate) fn pair(word: &str) -> (&str, Option<&str>) {
    word.split_once('=').map_or((word, None), |(key, value)| (key, Some(value)))
}

/// Reports control characters, open quotes, and words that appear twice or are not in `known`. A
/// string in quotes is the `reason` or the `caption` of its directive.
pub(super) fn parse(text: &str, known: &[&str], at: &At) -> Result<Values, Vec<Problem>> {
    let one = |message: &str| vec![Problem::new(at.clone(), message)];
    if text.contains(|c: char| c.is_control() && !matches!(c, '\t' | '\n')) {
        return Err(one("the directive contains a control character"));
    }
    let words = split(text).ok_or_else(|| one("a quote is not closed"))?;
    let string_key = known.iter().find(|key| STRING_KEYS.contains(key));

    let (mut values, mut problems) = (Values::new(), Vec::new());
    for (word, written) in words.iter().zip(as_written(text)) {
        let (key, value) = match string_key {
            Some(key) if written.as_str().starts_with(['"', '\'']) => (*key, Some(word.as_str())),
            _ => pair(word),
        };
        if !known.contains(&key) && !retired::is_option_for(key, known) {
            problems.push(Problem::unknown(at.clone(), "word", key, known));
        } else if key == "capture"
            && let Some(Some(earlier)) = values.get_mut(key)
        {
            earlier.push(REPEATED);
            earlier.push_str(value.unwrap_or_default());
        } else if values.insert(key.to_owned(), value.map(str::to_owned)).is_some() {
            problems.extend(one(&format!("word `{key}` appears twice")));
        }
    }
    if problems.is_empty() { Ok(values) } else { Err(problems) }
}

/// The words of [`split`], with their quotes and their places.
pub(crate) fn as_written(text: &str) -> impl Iterator<Item = regex::Match<'_>> {
    static WORD: LazyLock<Regex> =
        LazyLock::new(|| Regex::new(r#"(?:[^\s"']|"[^"]*"|'[^']*')+"#).expect("a constant"));
    WORD.find_iter(text)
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
