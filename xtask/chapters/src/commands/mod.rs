//! The commands that users type. They connect the other stages, and only they print.

pub mod accept;
pub mod build;
pub mod check;
pub mod convert;
pub mod draft;
pub mod list;
mod narrator;
mod parallel;
mod report;
pub mod select;
pub mod shell;
pub mod tour;
mod trial;
pub mod write;
