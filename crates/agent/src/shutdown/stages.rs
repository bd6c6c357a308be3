//! Defines the shutdown stages after the first, second and third signal.

/// A signal that stops the agent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StopSignal {
    /// SIGINT: leave the cluster.
    Interrupt,
    /// SIGTERM: stop, but stay a member of the cluster.
    Terminate,
}

/// The stage of the shutdown.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub(crate) enum ShutdownStage {
    /// The agent is not stopping.
    #[default]
    Running,
    /// The agent waits for the current runs to finish.
    Stopping {
        /// Whether the host leaves the cluster.
        leave: bool,
    },
    /// After a second signal, the agent cancels the current runs and stops without waiting for the
    /// cluster.
    Hurrying {
        /// The exit code of the process: 130 if SIGINT started this stage, or 143 if SIGTERM did.
        code: u8,
    },
    /// After a third signal, the agent aborts all runs, kills their child processes and exits.
    Killed,
}

impl ShutdownStage {
    /// The stage after this signal.
    #[must_use]
    pub(crate) fn after(self, signal: StopSignal) -> ShutdownStage {
        match self {
            ShutdownStage::Running => {
                ShutdownStage::Stopping { leave: signal == StopSignal::Interrupt }
            }
            ShutdownStage::Stopping { .. } => ShutdownStage::Hurrying {
                code: if signal == StopSignal::Interrupt { 130 } else { 143 },
            },
            ShutdownStage::Hurrying { .. } | ShutdownStage::Killed => ShutdownStage::Killed,
        }
    }

    /// Returns the exit code of the process. This is `wanted`, unless a second signal has arrived.
    pub(crate) fn exit_code(self, wanted: u8) -> u8 {
        match self {
            ShutdownStage::Running | ShutdownStage::Stopping { .. } => wanted,
            ShutdownStage::Hurrying { code } => code,
            ShutdownStage::Killed => 137,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::StopSignal::{Interrupt, Terminate};
    use super::*;

    #[test]
    fn sigterm_keeps_the_membership_and_sigint_leaves() {
        assert_eq!(
            ShutdownStage::Running.after(Terminate),
            ShutdownStage::Stopping { leave: false }
        );
        assert_eq!(
            ShutdownStage::Running.after(Interrupt),
            ShutdownStage::Stopping { leave: true }
        );
    }

    #[test]
    fn further_signals_change_the_exit_code() {
        let table: [(&[StopSignal], u8); 6] = [
            (&[Interrupt], 0),
            (&[Terminate], 0),
            (&[Interrupt, Interrupt], 130),
            (&[Interrupt, Terminate], 143),
            (&[Terminate, Interrupt, Interrupt], 137),
            (&[Terminate, Terminate, Terminate, Terminate], 137),
        ];
        for (signals, code) in table {
            let stage =
                signals.iter().fold(ShutdownStage::Running, |stage, &signal| stage.after(signal));
            assert_eq!(stage.exit_code(0), code, "{signals:?}");
        }
    }
}
