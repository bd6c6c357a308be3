//! Describes a problem that neither an exit code nor the compared output reveals.

/// A sign that a block does not work for a reader, although its exit codes and its output are
/// right. It is a warning, or a failure in a strict check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct MaskedFailure {
    /// The index of its line.
    pub(crate) line: usize,
    pub(crate) text: String,
    /// What the author can do.
    pub(crate) advice: &'static str,
    /// Output that belongs to it.
    pub(crate) output: Vec<String>,
}

impl MaskedFailure {
    pub(crate) fn new(line: usize, text: String, advice: &'static str) -> MaskedFailure {
        MaskedFailure { line, text, advice, output: Vec::new() }
    }
}
