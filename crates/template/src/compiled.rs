//! The result of parsing a template, which the lint checks and the evaluation runs.

use super::tree::{Expr, Line, Part};
use super::{Dialect, Finding, Read};

/// A template or an expression of any dialect.
#[derive(Clone, Debug, Default)]
pub(crate) struct Compiled {
    pub(super) dialect: Dialect,
    pub(super) parts: Vec<Line>,
    /// The names that the template reads but does not set.
    pub(super) reads: Vec<Read>,
    /// A result ends with at least this many line breaks.
    pub(super) final_breaks: usize,
    /// The warnings of the parser.
    pub(super) warnings: Vec<Finding>,
}

impl Compiled {
    /// The expression, if the template is exactly one `{{ … }}`.
    pub(super) fn single(&self) -> Option<&Expr> {
        match self.parts.as_slice() {
            [(_, Part::Put(expr))] if self.final_breaks == 0 => Some(expr),
            _ => None,
        }
    }
}
