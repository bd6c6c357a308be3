//! Verifies, records and renders the chapters of a book.
//!
//! A chapter is Markdown with code blocks. Each block says where its commands run. The `chapter`
//! module reads the blocks, and the `runner` module runs them on a new cluster. The `records`
//! module compares and saves their output, and the `pages` module renders the saved output.
//! Building a book never runs a command.
//!
//! A page outside any book becomes a chapter too (`chapter::page`), and has no record.

#[macro_use]
extern crate lab;

pub mod build;
pub mod chapter;
mod checked;
mod checks;
pub mod draft;
pub mod library;
pub mod limit;
pub mod list;
pub mod live;
mod manual;
mod output;
mod page_files;
pub mod pages;
pub mod plain;
pub mod problem;
pub mod progress;
mod provenance;
mod records;
pub mod repository;
mod runner;
mod settings;
pub mod shell;
pub mod tour;
pub mod verify;

pub use checks::devtools;
