//! Tests `quorate-book` as an author uses it: outside the repository, and with a real engine.
//!
//! The name of a test that needs an engine, or the program, starts with `engine_`. The quick tier
//! leaves these tests out, so it does not compile mdBook.

mod blocks;
mod checked;
mod honesty;
mod nodes;
mod pages;
mod publishing;
mod search;
pub(crate) mod support;
mod writing;
