//! A child process that cannot outlive its test. Waiting for it always has a time limit.

use std::process::{Child, Command, ExitStatus};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use super::{LONG, RARE_LOOK, look_for};

/// A running program. Dropping it kills the program, so a failed test leaves nothing behind.
pub(crate) struct Process(Child);

impl Process {
    pub(crate) fn start(command: &mut Command) -> Process {
        Process(command.spawn().unwrap_or_else(|why| panic!("cannot start {command:?}: {why}")))
    }

    /// The process ID.
    pub(crate) fn pid(&self) -> i32 {
        i32::try_from(self.0.id()).expect("a process ID")
    }

    /// Sends a signal, unless the program has already exited.
    pub(crate) fn signal(&mut self, signal: Signal) {
        if self.try_end().is_none() {
            kill(Pid::from_raw(self.pid()), signal).expect("a signal");
        }
    }

    /// The exit status, or `None` while the program runs.
    pub(crate) fn try_end(&mut self) -> Option<ExitStatus> {
        self.0.try_wait().expect("a child process")
    }

    /// Waits for the exit status. Returns `None` if the program still runs after [`LONG`] seconds.
    pub(crate) fn end(&mut self) -> Option<ExitStatus> {
        look_for(LONG, RARE_LOOK, || self.try_end())
    }

    /// Sends a signal, and then waits like [`Process::end`].
    pub(crate) fn stop(&mut self, signal: Signal) -> Option<ExitStatus> {
        self.signal(signal);
        self.end()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // Do not panic on errors. A failed test may already be unwinding, and a second panic would
        // abort all tests.
        drop(self.0.kill());
        drop(self.0.wait());
    }
}
