//! Reads single keys from the user's terminal.

use std::io::Read as _;

use nix::sys::termios::{self, SetArg, Termios};
use tokio::sync::mpsc;

/// Maximum number of input chunks that wait for their receiver. While the queue is full, nothing is
/// read from the terminal.
const TYPED: usize = 64;

/// A guard that keeps the terminal in raw mode. Dropping the guard restores the previous mode.
pub(super) struct Raw {
    before: Termios,
}

impl Raw {
    pub(super) fn new() -> anyhow::Result<Raw> {
        let before = termios::tcgetattr(std::io::stdin())?;
        let mut raw = before.clone();
        termios::cfmakeraw(&mut raw);
        termios::tcsetattr(std::io::stdin(), SetArg::TCSANOW, &raw)?;
        Ok(Raw { before })
    }
}

impl Drop for Raw {
    fn drop(&mut self) {
        if let Err(error) = termios::tcsetattr(std::io::stdin(), SetArg::TCSANOW, &self.before) {
            eprintln!("cannot restore the terminal settings: {error}; run `reset` to fix them");
        }
    }
}

/// Reads the input in a thread that is never joined, because reading from a terminal cannot be
/// cancelled.
pub(super) fn keyboard() -> mpsc::Receiver<Vec<u8>> {
    let (sender, typed) = mpsc::channel(TYPED);
    std::thread::spawn(move || {
        let mut piece = [0; 1024];
        while let Ok(length @ 1..) = std::io::stdin().lock().read(&mut piece) {
            if sender.blocking_send(piece[..length].to_vec()).is_err() {
                return;
            }
        }
    });
    typed
}
