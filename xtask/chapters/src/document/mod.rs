//! The first stage of the checker: parses a Markdown page, and reports each mistake with its line.
//!
//! [`directives::read`] is the entry point. It returns a [`Chapter`], on which all later stages
//! work:
//!
//! - The chapter's [`Header`] describes the *nodes*: the test machines on which the page runs.
//! - Each [`Block`] is a piece of code, or a comment, that the checker acts on. A *directive* such
//!   as `<!-- quorate: run node=db -->` decides its [`Action`] and its [`Place`].
//! - The most common action is a [`Console`], a list of [`Step`]s. A step is one command, with the
//!   exit code and the output that the page expects of it.
//!
//! On the way, `markup` finds the fences and comments, `notation` lists the directives,
//! `parser` turns a directive's words into a block, and `sequence` checks that the blocks make
//! sense in their order. Later stages use `pattern` to match output against expected lines,
//! `redact` to mask values that differ between runs, and `edit` to change a page.
//!
//! This stage is pure. It reads other files only through a function that the caller passes in.

pub(crate) mod attributes;
pub mod block;
pub(crate) mod braces;
mod chapter;
pub(crate) mod colour;
pub(crate) mod console;
pub(crate) mod databases;
mod digests;
pub mod directives;
pub(crate) mod doubts;
pub(crate) mod edit;
mod figures;
pub mod header;
pub(crate) mod markup;
mod masked_failure;
pub(crate) mod migration;
pub(crate) mod node_values;
pub(crate) mod notation;
mod parser;
pub(crate) mod pattern;
pub mod problem;
pub(crate) mod redact;
pub(crate) mod retired;
pub(crate) mod sequence;
pub(crate) mod settings;
pub mod source;
pub(crate) mod step;
pub(crate) mod syntax;
#[cfg(test)]
pub(crate) mod tests;
pub(crate) mod values;

pub(crate) use self::block::Shown;
pub use self::block::{Action, Block, Place};
pub use self::chapter::Chapter;
pub(crate) use self::chapter::duplicate_ids;
pub(crate) use self::console::Capture;
pub use self::console::{Console, Mode};
pub(crate) use self::digests::{digest, sum};
pub(crate) use self::edit::Edit;
pub(crate) use self::figures::FigureNode;
pub use self::figures::{Clip, Figure, Made};
pub(crate) use self::header::{Header, Making, Need};
pub(crate) use self::markup::Frame;
pub(crate) use self::masked_failure::MaskedFailure;
pub(crate) use self::pattern::{Match, Op, Pattern};
pub(crate) use self::problem::{At, Problem, printable};
pub(crate) use self::redact::Rules;
pub(crate) use self::source::Source;
pub use self::step::Step;
pub(crate) use self::step::{Layout, Role};
