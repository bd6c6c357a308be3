//! `quorate job`: the commands that an agent starts, or another machine over ssh.

use std::io::{self, Read as _};
use std::path::{Path, PathBuf};

use serde_json::{Value, json};

use super::outcome::{CommandResult, Completed};
use quorate_agent::installation;
use quorate_agent::installation::removal::{self, Starter};
use quorate_agent::jobs::{JobFolder, process, turn};
use quorate_exchange::jobs::removal::Progress;
use quorate_exchange::jobs::{Job, JobId};
use quorate_fleet::connection::block_on;
use quorate_fleet::{CommandError, restore};

/// Arguments of `job`.
#[derive(clap::Parser)]
pub(super) enum Verb {
    /// Start the job from standard input, unless it has started before
    Start { state_dir: PathBuf, package: PathBuf },
    /// Do the work of a job
    Run { state_dir: PathBuf, id: JobId },
    /// Print the state of a job
    State { state_dir: PathBuf, id: JobId },
    /// Print the task of a job
    Task { state_dir: PathBuf, id: JobId },
    /// Drain this host, if the machine is shutting down
    Drain { state_dir: PathBuf },
    /// Do the step of a restore that standard input names
    Restore,
    /// Stop the service for good, and delete its keys
    Remove {
        state_dir: PathBuf,
        /// Remove the programs too
        #[arg(long)]
        uninstall: bool,
    },
}

/// Runs the command.
pub(super) fn run(verb: &Verb) -> CommandResult {
    block_on(async { Completed::json(&act(verb).await.map_err(CommandError::of("run the job"))?) })
}

async fn remove(state_dir: &Path, uninstall: bool) -> Result<Progress, installation::Error> {
    removal::stop(state_dir, Starter::Service).await?;
    if !uninstall {
        return Ok(Progress::Stopped);
    }
    removal::uninstall().await.map(|()| Progress::Uninstalled)
}

async fn act(verb: &Verb) -> io::Result<Value> {
    let folder = match verb {
        Verb::Start { state_dir, package } => {
            installation::use_umask_of_service();
            let mut bytes = Vec::new();
            io::stdin().read_to_end(&mut bytes)?;
            let job = Job::decode(&bytes).ok_or(io::ErrorKind::InvalidData)?;
            let folder = JobFolder::new(state_dir, &job.id);
            if let Some(lock) = folder.claim(&job, &std::fs::read(package)?)? {
                process::spawn(&folder, lock)?;
            }
            folder
        }
        Verb::Run { state_dir, id } => {
            let folder = JobFolder::new(state_dir, id);
            process::run(&folder).await?;
            folder
        }
        Verb::State { state_dir, id } => JobFolder::new(state_dir, id),
        Verb::Task { state_dir, id } => {
            return Ok(json!(JobFolder::new(state_dir, id).job().map(|job| job.task)));
        }
        Verb::Drain { state_dir } => return Ok(json!(turn::drain_for_shutdown(state_dir).await)),
        Verb::Restore => {
            let request = serde_json::from_str(&io::read_to_string(io::stdin())?)?;
            return Ok(json!(restore::server::answer(request).await));
        }
        Verb::Remove { state_dir, uninstall } => {
            let done = remove(state_dir, *uninstall).await;
            return Ok(json!(done.unwrap_or_else(|why| Progress::Failed(why.0))));
        }
    };
    Ok(json!(folder.state()))
}
