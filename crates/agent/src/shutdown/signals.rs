//! Receives SIGINT, SIGTERM and SIGHUP.

use tokio::signal::unix::{SignalKind, signal};

use super::stages::StopSignal;

/// The meaning of a signal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SignalMeaning {
    /// SIGINT or SIGTERM: stop the agent.
    End(StopSignal),
    /// SIGHUP: read the graph file again, and retry failed resources.
    Reload,
}

/// Receives SIGINT, SIGTERM and SIGHUP.
pub(crate) struct Signals {
    interrupt: tokio::signal::unix::Signal,
    terminate: tokio::signal::unix::Signal,
    hangup: tokio::signal::unix::Signal,
}

impl Signals {
    pub(crate) fn new() -> std::io::Result<Self> {
        Ok(Signals {
            interrupt: signal(SignalKind::interrupt())?,
            terminate: signal(SignalKind::terminate())?,
            hangup: signal(SignalKind::hangup())?,
        })
    }

    /// Waits for the next signal.
    pub(crate) async fn next(&mut self) -> SignalMeaning {
        tokio::select! {
            _ = self.interrupt.recv() => SignalMeaning::End(StopSignal::Interrupt),
            _ = self.terminate.recv() => SignalMeaning::End(StopSignal::Terminate),
            _ = self.hangup.recv() => SignalMeaning::Reload,
        }
    }
}
