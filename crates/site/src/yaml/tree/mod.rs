//! Parses YAML text into a tree. Each scalar stays raw text and has its position in the input.

mod keys;
pub(crate) mod margin;
mod mend;
pub(crate) mod node;
pub(crate) mod parser;
mod places;
pub(crate) mod syntax_errors;
mod tag;
