//! Words the errors of the operating system for the user.

use std::io;

use nix::errno::Errno;

/// The system's error text without the error number that the standard library appends.
pub fn reason(error: &io::Error) -> String {
    match error.raw_os_error() {
        Some(code) => Errno::from_raw(code).desc().to_lowercase(),
        None => error.to_string(),
    }
}
