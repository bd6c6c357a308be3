//! Forces a stuck agent to exit. Each SIGINT or SIGTERM speeds up the shutdown, and the third one
//! should end the agent at once. But the event loop may be unable to react, for example because a
//! file system hangs. This module then ends the process.

use std::io;
use std::time::Duration;

use tokio::time::sleep;

use super::signals::{SignalMeaning, Signals};
use super::stages::ShutdownStage;
use quorate_base::stderr::tell;

/// How long the agent may take to exit by itself after the third SIGINT or SIGTERM. It needs this
/// time to kill child processes.
const LIMIT: Duration = Duration::from_secs(5);

/// Listens for signals on a dedicated thread. This thread can end the process even if every thread
/// of the agent's main Tokio runtime is blocked.
pub(crate) fn start() -> io::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let signals = {
        let _inside = runtime.enter();
        Signals::new()?
    };
    let thread = std::thread::Builder::new().name("quorate-signals".to_owned());
    let listen = move || {
        let stage = runtime.block_on(killed(signals));
        tell("error: the agent did not stop in time; exiting now\n");
        std::process::exit(i32::from(stage.exit_code(0)));
    };
    thread.spawn(listen).map(drop)
}

/// Waits for the third signal, and then sleeps for [`LIMIT`]. During that time, the agent can still
/// exit by itself.
async fn killed(mut signals: Signals) -> ShutdownStage {
    let mut stage = ShutdownStage::Running;
    while stage != ShutdownStage::Killed {
        if let SignalMeaning::End(signal) = signals.next().await {
            stage = stage.after(signal);
        }
    }
    sleep(LIMIT).await;
    stage
}

#[cfg(test)]
mod tests {
    use nix::sys::signal::{Signal, raise};
    use tokio::time::timeout;

    use super::*;

    #[tokio::test]
    async fn third_signal_ends_an_agent_that_hangs() {
        let signals = Signals::new().unwrap();
        // A second listener lets the test wait for each signal to arrive before it sends the next.
        // Otherwise, two signals could be merged and count as one.
        let mut echo = Signals::new().unwrap();
        let listening = tokio::spawn(killed(signals));
        for _ in 0..2 {
            raise(Signal::SIGTERM).unwrap();
            echo.next().await;
            for _ in 0..10 {
                tokio::task::yield_now().await;
            }
        }
        assert!(!listening.is_finished());
        raise(Signal::SIGTERM).unwrap();
        let stage = timeout(harness::DEADLINE, listening).await.unwrap().unwrap();
        assert_eq!(stage.exit_code(0), 137);
    }
}
