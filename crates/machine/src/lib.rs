//! What the kinds use to change the machine: directories, atomic writes, processes and systemd.
//! This crate knows no kind.

#![expect(missing_docs, reason = "a name that only the crates above use may speak for itself")]
#![cfg_attr(not(test), warn(clippy::print_stdout, clippy::print_stderr))]

pub mod atomic_write;
pub mod attributes;
pub mod blocking;
pub mod bytes;
pub mod cancellation;
pub mod comparison;
pub mod confine;
pub mod directory;
pub mod directory_turn;
pub mod free_space;
pub mod kernel_file;
pub mod line_end;
pub mod obstacle;
pub mod os_error;
pub mod own_moves;
pub mod path;
pub mod path_lock;
pub mod permissions;
pub mod process;
pub mod replaced;
pub mod resource_state;
pub mod selinux;
pub mod small_file;
pub mod source;
pub mod staged;
pub mod systemd;
