//! Tests `quorate-book` as an author uses it: outside the repository, and with a real engine.
//!
//! The name of a test that needs an engine, or the program, starts with `engine_`. The quick tier
//! leaves these tests out, so it does not compile mdBook.

#![expect(clippy::unwrap_used, reason = "all of this is test, the helpers included")]

mod blocks;
mod honesty;
mod nodes;
mod pages;
mod publishing;
mod support;
mod writing;

// Reading this variable makes cargo rebuild the program when the checkout's path changes; see
// `.cargo/config.toml`.
const _: Option<&str> = option_env!("QUORATE_CHECKOUT");
