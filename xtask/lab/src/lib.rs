//! Starts nodes in containers, and breaks them on purpose.
//!
//! A [`Lab`] is a temporary cluster. The module [`cluster`] has the commands for a user's clusters.

/// Like `std::println!`, but does not panic if the output is closed, for example by `| head`. A
/// panic would stop the command halfway.
#[macro_export]
macro_rules! println {
    () => { $crate::ui::say(&mut std::io::stdout(), format_args!("")) };
    ($($text:tt)*) => { $crate::ui::say(&mut std::io::stdout(), format_args!($($text)*)) };
}

/// Like `std::eprintln!`, but does not panic if the output is closed.
#[macro_export]
macro_rules! eprintln {
    () => { $crate::ui::say(&mut std::io::stderr(), format_args!("")) };
    ($($text:tt)*) => { $crate::ui::say(&mut std::io::stderr(), format_args!($($text)*)) };
}

// Reading this variable makes cargo rebuild the library when the checkout's path changes; see
// `.cargo/config.toml`.
const _: Option<&str> = option_env!("QUORATE_CHECKOUT");

pub mod cargo;
pub mod cluster;
pub mod doctor;
pub mod duration;
pub mod engine;
pub mod http;
pub mod image;
pub mod inotify;
pub mod interrupt;
pub mod paths;
pub mod project;
pub mod skip;
pub mod surroundings;
mod temporary;
pub mod ui;
pub mod view;

pub use temporary::*;
