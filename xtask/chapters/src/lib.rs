//! Runs the commands of a book or a page on nodes, compares their output with the text, and builds
//! the pages.
//!
//! Data flows one way. Each stage uses only those before it, and `cargo xtask tidy` checks that.
//!
//! 1. [`document`] turns Markdown into blocks and steps. It is pure.
//! 2. `record` has what a run observes, and its stored form. It is pure.
//! 3. [`project`] reads and writes the files of a book.
//! 4. `judge` compares observations with a document, and proposes edits. It is pure.
//! 5. `run` runs blocks on nodes. It asks the judge whether to repeat one, or to stop.
//! 6. [`render`] makes HTML and plain Markdown from documents and records.
//! 7. [`commands`] has a module for each command that users type. Only these print.

#[macro_use]
extern crate lab;

pub mod commands;
pub mod document;
mod judge;
pub mod project;
mod record;
pub mod render;
mod run;
