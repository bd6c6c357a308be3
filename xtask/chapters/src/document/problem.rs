//! Describes mistakes in the book's source files. Each mistake has a location, and may have a
//! suggested fix.

use std::fmt;
use std::sync::Arc;

/// A line of a file in the repository.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct At {
    /// Path from the repository's root, with slashes.
    pub file: Arc<str>,
    /// Line, counted from 1.
    pub line: usize,
}

impl fmt::Display for At {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.file, self.line)
    }
}

/// One mistake.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    /// The file and line of the mistake.
    pub at: At,
    /// A description of the problem, written in lower case.
    pub message: String,
    /// A suggestion.
    pub(crate) hint: Option<String>,
}

/// The error of a parser that has found one mistake.
pub(crate) fn single(at: &At, message: impl Into<String>) -> Vec<Problem> {
    vec![Problem::new(at.clone(), message)]
}

impl Problem {
    /// Creates a problem that has only a location and a message, and no hint on how to fix it.
    pub fn new(at: At, message: impl Into<String>) -> Problem {
        Problem { at, message: message.into(), hint: None }
    }

    /// Reports an unknown word, and suggests the most similar word in `known`.
    pub fn unknown(at: At, what: &str, word: &str, known: &[&str]) -> Problem {
        let hint = nearest(word, known).map(|name| format!("did you mean `{name}`?"));
        Problem { at, message: format!("unknown {what} `{word}`"), hint }
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let hint = self.hint.as_ref().map_or_default(|hint| format!("; {hint}"));
        f.write_str(&printable(&format!("{}: {}{hint}", self.at, self.message)))
    }
}

/// Escapes the control characters in a text from a book, so that a terminal does not obey them.
pub(crate) fn printable(text: &str) -> String {
    let mut shown = String::new();
    for c in text.chars() {
        if c.is_control() && !matches!(c, '\n' | '\t') {
            shown.extend(c.escape_default());
        } else {
            shown.push(c);
        }
    }
    shown
}

/// The workflow command of GitHub Actions for an error or a warning at a line.
pub(crate) fn annotation(level: &str, file: &str, line: usize, text: &str) -> String {
    let escaped = |text: &str| printable(text).replace('%', "%25").replace('\n', "%0A");
    let file = escaped(file).replace(':', "%3A").replace(',', "%2C");
    format!("::{level} file={file},line={line}::{}", escaped(text.trim_end()))
}

/// The name most similar to `word`, if any name is similar enough.
pub fn nearest<'a>(word: &str, known: &[&'a str]) -> Option<&'a str> {
    known
        .iter()
        .map(|name| (strsim::damerau_levenshtein(word, name), *name))
        .filter(|(distance, name)| *distance <= 1 + name.len().max(word.len()) / 3)
        .min()
        .map(|(_, name)| name)
}

/// Combines `problems` into one error. Returns `Ok` if the list is empty.
pub fn refuse(problems: &[Problem]) -> anyhow::Result<()> {
    if problems.is_empty() { Ok(()) } else { Err(error(problems.to_vec())) }
}

/// Combines `problems` into one error.
pub(crate) fn error(problems: Vec<Problem>) -> anyhow::Error {
    let lines: Vec<String> = problems.iter().map(Problem::to_string).collect();
    lab::paths::Exit::error(lab::paths::Exit::FAILED, lines.join("\n       "))
}
