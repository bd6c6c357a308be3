//! Predicts what a deploy would do, on the operator's machine and before anything is stored.
//!
//! `check` compiles the site for every host, and reports what it finds. `preview` compares the
//! results with what runs now, and `idle_rules` explains the collect rules that would select
//! nothing.

pub mod check;
pub mod deadlock;
pub mod drain_traps;
pub mod idle_rules;
pub mod preview;
pub mod shifts;
#[cfg(test)]
mod site_tests;
mod turns;
