//! A regular expression, as an evaluation keeps it for its next use.

use regex::Regex;

/// A compiled regular expression.
pub(crate) struct Pattern {
    pub(crate) regex: Regex,
    /// The cost of searching one byte.
    pub(crate) weight: usize,
}
