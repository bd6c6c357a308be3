//! Tests of `quorate-engine` that write their graphs in YAML.

mod braces;
mod inputs;
mod picture;
mod related;
mod undo_order;
