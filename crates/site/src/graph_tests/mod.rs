//! Tests of `quorate-resources` that write their graphs in YAML.

mod braces;
mod inputs;
mod picture;
mod related;
mod undo_order;
