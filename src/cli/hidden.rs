//! `quorate job`: the commands that an agent starts, or another machine over ssh.

use std::io::{self, Read as _};
use std::path::PathBuf;
use std::process::ExitCode;

use super::request::{CommandError, document, finish};
use crate::agent::jobs::{JobFolder, process};
use crate::fleet::connection::block_on;
use quorate_exchange::jobs::{Job, JobId, JobState};

/// Arguments of `job`.
#[derive(clap::Parser)]
pub(super) enum Verb {
    /// Start the job from standard input, unless it has started before
    Start { state_dir: PathBuf, package: PathBuf },
    /// Do the work of a job
    Run { state_dir: PathBuf, id: JobId },
    /// Print the state of a job
    State { state_dir: PathBuf, id: JobId },
}

/// Runs the command.
pub(super) fn run(verb: &Verb) -> ExitCode {
    finish(block_on(async { document(&act(verb).await.map_err(CommandError::of("run the job"))?) }))
}

async fn act(verb: &Verb) -> io::Result<JobState> {
    let folder = match verb {
        Verb::Start { state_dir, package } => {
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
    };
    Ok(folder.state())
}
