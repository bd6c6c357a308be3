//! Takes the agent off this machine. The files that it has managed stay.

use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use super::service::{self, systemctl};
use super::{Error, GRAPH, controls_systemd, script};
use crate::own_service::fallback;
use quorate_cluster::StartError;
use quorate_cluster::runtime::state_folder::reset;

/// An agent waits this long for its commands before it stops.
const STOP: Duration = Duration::from_secs(330);
/// How often to look whether an agent has released its state directory.
const LOOK: Duration = Duration::from_millis(100);

/// How an agent was started.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Starter {
    Service,
    /// Somebody else has started this process.
    Other(u32),
}

impl Starter {
    pub(crate) async fn of(pid: u32) -> Starter {
        let is_service = controls_systemd() && service::main_pid().await == Some(pid);
        if is_service { Starter::Service } else { Starter::Other(pid) }
    }
}

/// Stops the agent for good, and deletes its keys. Does what is left after an interruption.
pub async fn stop(state_dir: &Path, starter: Starter) -> Result<(), Error> {
    match starter {
        Starter::Service => stop_service().await?,
        Starter::Other(pid) => {
            kill(Pid::from_raw(pid.cast_signed()), Signal::SIGTERM)
                .map_err(Error::of("stop the agent"))?;
        }
    }
    let Ok(host) = reset::owner(state_dir) else { return Ok(()) };
    let start = Instant::now();
    loop {
        match reset::after_removal(state_dir, &host) {
            Err(StartError::FolderInUse { .. }) if start.elapsed() < STOP => {
                tokio::time::sleep(LOOK).await;
            }
            done => return done.map_err(Error::of("delete the keys")),
        }
    }
}

async fn stop_service() -> Result<(), Error> {
    if service::property("LoadState").await? != "not-found" {
        systemctl("disable").await?;
        systemctl("stop").await?;
        drop(systemctl("reset-failed").await);
    }
    // Without its state, the first host would create a new cluster with these settings.
    service::delete_settings();
    drop(fs::remove_file(Path::new(super::STATE).join(fallback::FILE)));
    service::reload().await
}

/// Removes what `host add` has installed, after [`stop`]. An edited graph file stays.
pub async fn uninstall() -> Result<(), Error> {
    let (path, first_content) = GRAPH;
    // Up to 0.6.0, the file had no `language`.
    let older = first_content.replace("language: 3\n", "");
    if fs::read_to_string(path).is_ok_and(|text| text == first_content || text == older) {
        fs::remove_file(path).map_err(Error::of(format!("remove {path}")))?;
    }
    script("uninstall quorate", "uninstall", &[]).await.map(drop)
}
