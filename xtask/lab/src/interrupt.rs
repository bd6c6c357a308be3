//! Handles Ctrl-C and other stop signals: the first one asks a command to stop, the second ends the
//! process immediately.
//!
//! If a command must undo its changes before it stops, it calls [`Stop::hold`]. The command then
//! handles the first signal itself. Any other command is cancelled by dropping its future.

use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::watch;

use crate::paths::Exit;

/// A handle through which a command learns of a stop request, such as Ctrl-C.
#[derive(Clone, Debug)]
pub struct Stop {
    code: watch::Receiver<u8>,
    held: Arc<AtomicBool>,
    /// Whether the command has nothing to undo, and only needs a moment to end.
    is_brief: Arc<AtomicBool>,
}

impl Stop {
    /// Creates a `Stop` and its sender. To request the stop, send an exit code.
    pub fn new() -> (watch::Sender<u8>, Stop) {
        let (sender, code) = watch::channel(0);
        (sender, Stop { code, held: Arc::default(), is_brief: Arc::default() })
    }

    /// Keeps the running command alive after the first Ctrl-C or other stop signal. The command
    /// must then notice the stop request itself and undo its changes.
    pub fn hold(&self) {
        self.held.store(true, Ordering::SeqCst);
    }

    /// Like [`Stop::hold`], for a command that keeps its changes. The signal prints no message.
    pub fn hold_briefly(&self) {
        self.is_brief.store(true, Ordering::SeqCst);
        self.hold();
    }

    /// Reverses [`Stop::hold`], so that a stop signal cancels the running command. Call this when
    /// nothing is left to undo.
    pub fn release(&self) {
        self.held.store(false, Ordering::SeqCst);
    }

    /// Whether the command should stop.
    pub fn requested(&self) -> bool {
        *self.code.borrow() != 0
    }

    /// The error that ends an interrupted command.
    pub fn error(&self) -> anyhow::Error {
        let code = (*self.code.borrow()).max(Exit::INTERRUPTED);
        Exit::error(code, "interrupted")
    }

    /// Runs the future `work`. If a stop is requested before `work` ends, `work` is dropped. So
    /// `work` must not create anything that needs a clean-up afterwards.
    pub async fn race<T>(
        &self,
        work: impl Future<Output = anyhow::Result<T>>,
    ) -> anyhow::Result<T> {
        let mut code = self.code.clone();
        tokio::select! {
            biased;
            _ = code.wait_for(|code| *code != 0) => Err(self.error()),
            done = work => done,
        }
    }
}

/// Waits for SIGHUP, which arrives when the terminal closes. A program such as `nohup` can start
/// this process with SIGHUP ignored. In that case, the signal stays ignored.
pub struct Hangup(Option<Signal>);

impl Hangup {
    /// Starts to listen for the signal.
    pub fn new() -> std::io::Result<Hangup> {
        let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
        let ignored = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
        let ignored = ignored.and_then(|set| u64::from_str_radix(set.trim(), 16).ok());
        let heard = ignored.is_none_or(|set| set & 1 == 0);
        Ok(Hangup(if heard { Some(signal(SignalKind::hangup())?) } else { None }))
    }

    /// Waits for the signal.
    pub async fn recv(&mut self) {
        match &mut self.0 {
            Some(signal) => drop(signal.recv().await),
            None => std::future::pending().await,
        }
    }
}

/// Runs a command on a new async runtime, and passes stop signals to the command through [`Stop`].
pub fn block_on<F, W>(work: W) -> anyhow::Result<ExitCode>
where
    W: FnOnce(Stop) -> F,
    F: Future<Output = anyhow::Result<ExitCode>>,
{
    let runtime =
        tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    runtime.block_on(async {
        let (sender, stop) = Stop::new();
        let held = stop.held.clone();
        let mut interrupt = signal(SignalKind::interrupt())?;
        let mut terminate = signal(SignalKind::terminate())?;
        let mut hangup = Hangup::new()?;
        let work = work(stop.clone());
        tokio::pin!(work);
        loop {
            let code = tokio::select! {
                done = &mut work => return done,
                _ = interrupt.recv() => 130,
                _ = terminate.recv() => 143,
                () = hangup.recv() => 129,
            };
            if !held.load(Ordering::SeqCst) {
                return Ok(ExitCode::from(code));
            }
            if stop.requested() {
                eprintln!(
                    "stopped without cleaning up. To clean up: cargo xtask cluster gc; to undo \
                     faults: cargo xtask cluster heal"
                );
                std::process::exit(code.into());
            }
            if !stop.is_brief.load(Ordering::SeqCst) {
                eprintln!("stopping, and undoing the changes of this command");
            }
            sender.send_replace(code);
        }
    })
}
