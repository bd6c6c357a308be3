//! The words that follow the name of a directive, such as `node=db` and `hide`.

use regex::Regex;

use crate::document::{At, Problem, attributes, problem};

/// The words of one directive, and its location for error messages.
#[derive(Clone)]
pub(super) struct Words {
    pub(super) at: At,
    pub(super) values: attributes::Values,
}

impl Words {
    /// Parses `text`, which may use only the keys in the space-separated list `known`.
    pub(super) fn parse(text: &str, known: &str, at: &At) -> Result<Words, Vec<Problem>> {
        let values = attributes::parse(text, &Vec::from_iter(known.split(' ')), at)?;
        Ok(Words { at: at.clone(), values })
    }

    pub(super) fn has(&self, key: &str) -> bool {
        self.values.contains_key(key)
    }

    /// The value of a word. `None` if the word is absent, or has no value.
    pub(super) fn value(&self, key: &str) -> Option<&str> {
        self.values.get(key)?.as_deref()
    }

    /// Adds a word, as if the author had written it.
    pub(super) fn with(mut self, key: &str, value: Option<&str>) -> Words {
        self.values.insert(key.to_owned(), value.map(str::to_owned));
        self
    }

    /// Removes a word and returns its value, which is empty if the word has none.
    pub(super) fn take(&mut self, key: &str) -> Option<String> {
        self.values.remove(key).map(Option::unwrap_or_default)
    }

    /// Removes a word and compiles its value as the first group of an expression, after `prefix`.
    pub(super) fn take_regex(
        &mut self,
        key: &str,
        prefix: &str,
    ) -> Result<Option<Regex>, Vec<Problem>> {
        let Some(text) = self.take(key) else { return Ok(None) };

        // The value is first compiled alone, so that an error quotes only the author's text.
        let regex = Regex::new(&text)
            .and_then(|_| Regex::new(&format!("{prefix}({text})")))
            .map_err(|error| self.problem(format!("`{key}`: {error}")))?;
        if text.is_empty() || (key == "prompt" && regex.is_match("")) {
            let message = format!("`{key}` needs a regular expression that matches text");
            return Err(self.problem(message));
        }
        Ok(Some(regex))
    }

    /// Rejects the words that cannot work while lines are typed at a prompt.
    pub(super) fn check_dialogue(&self) -> Result<(), Vec<Problem>> {
        if self.has("bg") || self.has("stderr") {
            return Err(self.problem("`prompt` cannot be combined with `bg` or `stderr`"));
        }
        Ok(())
    }

    /// An error that points at this directive.
    pub(super) fn problem(&self, message: impl Into<String>) -> Vec<Problem> {
        problem::single(&self.at, message)
    }
}
