//! A child process that cannot outlive its test. Waiting for it always has a time limit.

use std::process::{Child, Command, ExitStatus};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::wait_for;

/// A running program. Dropping it kills the program, so a failed test leaves nothing behind.
pub struct Process(Child);

impl Process {
    /// Starts the command.
    pub fn start(command: &mut Command) -> Process {
        Process(command.spawn().unwrap_or_else(|why| panic!("cannot start {command:?}: {why}")))
    }

    /// The process ID.
    pub fn pid(&self) -> i32 {
        i32::try_from(self.0.id()).expect("a process ID")
    }

    /// Sends a signal. Do not call this after the exit status was read.
    pub fn signal(&self, signal: Signal) {
        kill(Pid::from_raw(self.pid()), signal).expect("a signal");
    }

    /// The exit status, or `None` while the program runs.
    pub fn try_end(&mut self) -> Option<ExitStatus> {
        self.0.try_wait().expect("a child process")
    }

    /// Sends a signal, and waits for the exit status.
    #[track_caller]
    pub fn stop(&mut self, signal: Signal) -> ExitStatus {
        self.signal(signal);
        wait_for("the program ends", || self.try_end())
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

/// Runs the body of the current test in a process of its own. A test needs that to measure peak
/// memory, because `cargo test` runs all tests as threads of one process.
pub fn isolated(body: impl FnOnce()) {
    const VARIABLE: &str = "ISOLATED_TEST";
    if harness::is_run_by_xtask() || std::env::var_os(VARIABLE).is_some() {
        return body();
    }

    let thread = std::thread::current();
    let name = thread.name().expect("the thread has the name of its test");
    let mut test = Command::new(std::env::current_exe().expect("the test program"));
    test.args(["--exact", name, "--include-ignored", "--nocapture"]).env(VARIABLE, "1");
    print!("{}", crate::Said::run(&mut test).exits(0).says(" 1 passed;").out);
}
