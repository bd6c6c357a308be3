//! The agent: the daemon (`quorate run`) that keeps one host as its site describes it.
//!
//! [`run`] starts `event_loop`, which owns all components and passes events between them. A site
//! reaches the machine in three steps:
//!
//! 1. [`graph_file`] reads it from the disk, or [`deploys`] receives it through the store.
//! 2. [`desired`] combines it with this host's labels, [`facts`] and collected exports into a graph
//!    of resources. This step does no I/O.
//! 3. `executor` runs those resources, and runs them again when [`watch`] reports drift.
//!
//! [`exchange`] publishes this host's exports in the store, and follows the exports of other hosts.
//!
//! Operators query and control the agent through [`requests`], with the types in [`api`], and send
//! it one-off [`jobs`]. `undo` handles resources that have left the site, and `shutdown` stops the
//! agent. The other modules are small components of the loop.

#![expect(missing_docs, reason = "a name that only the crates above use may speak for itself")]
#![cfg_attr(not(test), warn(clippy::print_stdout, clippy::print_stderr))]

pub mod api;
pub mod collected_files;
mod copies;
pub mod deploys;
pub mod desired;
mod drain;
mod event_loop;
pub mod exchange;
pub(crate) mod executor;
pub mod facts;
pub mod graph_file;
pub mod installation;
pub mod jobs;
mod list_watch;
mod live;
mod locks;
mod log_buffer;
mod online_hosts;
pub mod own_service;
mod pause;
mod private_files;
pub mod puppet;
pub mod requests;
mod restart;
mod secret_files;
mod settings;
mod shared_jobs;
mod shutdown;
mod state_files;
mod switchovers;
mod systemd;
pub mod temporary_state;
#[cfg(test)]
mod test_run;
mod undo;
pub mod watch;

use std::time::Duration;

use tokio::runtime::Runtime;

use self::api::{EXIT_DONE, EXIT_FAILED};
use self::event_loop::startup::{self, End};
pub use self::log_buffer::LogBuffer;
pub use self::settings::{
    Asker, ClusterSettings, Converged, Input, MetricsSettings, Settings, Surroundings, as_given,
};
use quorate_base::stderr::tell;

/// Each run of a resource has a `tracing` span with this target. Log filters can name the target.
pub const RUN_TARGET: &str = "quorate::run";

/// How long an idle thread of Tokio's blocking pool waits for work before it exits. The time is
/// short, so that these threads exit right after the agent has converged. With a longer time, the
/// idle agent would have to wake up later just to end these threads.
const IDLE_THREAD_TIMEOUT: Duration = Duration::from_millis(100);
/// How long a restart of the agent waits for Tokio's blocking tasks to end.
const BLOCKING_TASKS_TIMEOUT: Duration = Duration::from_secs(10);

/// How often a write is tried again while the disk is full. No event reports free space.
const FULL_DISK_RETRY: Duration = Duration::from_secs(1);

/// Runs an agent and returns its exit code. Prints the error if the agent cannot start.
pub fn run(settings: Settings) -> u8 {
    let runtime = match build_runtime() {
        Ok(runtime) => runtime,
        Err(failure) => {
            tell(format_args!("error: cannot start the agent's threads: {failure}\n"));
            return EXIT_FAILED;
        }
    };

    // Run the event loop as a task, not on the main thread. Tokio can then run the loop on the same
    // worker thread that woke it. This saves a thread switch.
    let agent = runtime.spawn(startup::run(settings));
    let end = runtime.block_on(agent).unwrap_or_else(|failure| {
        tell(format_args!("error: the agent failed unexpectedly: {failure}\n"));
        End::Exit(EXIT_FAILED)
    });

    match end {
        End::Exit(code) => {
            // Do not wait for blocking calls: a dead network file system can block them for ever.
            runtime.shutdown_background();
            if code == EXIT_DONE {
                own_service::fallback::note_stop();
            }
            code
        }
        End::Restart { order, folder, host } => {
            // The restarted agent has to lock the state directory. Some tasks may still have the
            // directory open, so wait for them to end.
            runtime.shutdown_timeout(BLOCKING_TASKS_TIMEOUT);
            own_service::fallback::note_stop();
            restart::start(&order, &folder, &host)
        }
    }
}

fn build_runtime() -> std::io::Result<Runtime> {
    tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .thread_keep_alive(IDLE_THREAD_TIMEOUT)
        .build()
}
