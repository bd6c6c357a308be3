//! What the kinds use to change the machine: directories, atomic writes, processes and systemd.
//!
//! This code knows no single kind. `cargo xtask tidy` checks that.

pub(crate) mod atomic_write;
pub(crate) mod attributes;
pub(crate) mod confine;
pub(crate) mod directory;
pub(crate) mod directory_turn;
pub(crate) mod kernel_file;
pub(crate) mod line_end;
pub(crate) mod obstacle;
pub(crate) mod path;
pub(crate) mod path_lock;
pub mod process;
pub(crate) mod selinux;
pub(crate) mod small_file;
pub mod staged;
pub(crate) mod systemd;
