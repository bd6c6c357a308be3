//! Subcommands that work inside nodes: `exec`, `shell`, `cp`, `deploy` and `logs`.

pub(crate) mod command;
pub(crate) mod copy;
pub(crate) mod deploy;
pub(crate) mod exec;
mod input;
pub(crate) mod logs;
pub(crate) mod shell;
