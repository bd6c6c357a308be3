//! `quorate cancel` stops a job, whether or not the command that has started it still runs.

use std::time::Duration;

use serde_json::json;

use super::connection::Connection;
use super::flags::{self, Flag, Shared as _};
use super::outcome::{CommandResult, Completed};
use super::remote;
use quorate_base::stderr::tell;
use quorate_exchange::jobs::{Cancellation, JobId, Task};
use quorate_exchange::questions::Query;
use quorate_fleet::CommandError;
use quorate_fleet::ask::{self, Answers};
use quorate_fleet::connection::block_on;
use quorate_fleet::select::select;

const HELP: &str = "\
Examples:
  quorate cancel 5151c0ffee42            stop this job on all hosts
  quorate cancel 5151c0ffee42 --on db1   stop it on one host

Each host kills the job's command and its child processes, or gives up a reboot that still waits \
for its turn. A host that has already begun to shut down or to upgrade finishes that. Hosts that \
have not started the job will never start it, even with --resume.

With --json, the key `job` gives the result for each host that answered: `stopped`, `prevented`, \
`ended` or `running`.

Exit codes:
  0  the job is no longer running on any host
  1  the job is unknown or still running, or a host has not answered
  2  invalid command line";

/// Arguments of `cancel`.
#[derive(clap::Args)]
#[command(after_help = HELP)]
pub(super) struct Args {
    /// The ID that the job printed when it started. `quorate events` also shows it
    job: JobId,
    /// Cancel the job on these hosts
    #[arg(shared = Flag::On, default_value = "all")]
    on: Vec<String>,
    /// How long to wait for the hosts to answer
    #[arg(long, value_name = "DURATION", default_value = "10s")]
    #[arg(value_parser = flags::seconds(1..=3600))]
    wait: Duration,
    #[arg(shared = Flag::Json)]
    json: bool,
    #[command(flatten)]
    connection: Connection,
}

/// Runs the command.
pub(super) fn run(args: &Args) -> CommandResult {
    let answers = block_on(cancel(args))?;
    let text = if args.json {
        format!("{}\n", json!({"v": 1, "hosts": remote::entries(&answers, "job")}))
    } else {
        let results = answers
            .iter()
            .filter_map(|(host, it)| Some((host, sentence(*it.as_ref().ok()?).to_owned())));
        remote::lines(results) + &remote::unanswered(&answers)
    };
    let may_run = answers.values().any(|it| matches!(it, Err(_) | Ok(Cancellation::Running)));
    Ok(Completed::text(text).failed_if(may_run))
}

async fn cancel(args: &Args) -> Result<Answers<Cancellation>, CommandError> {
    let connected = args.connection.open().await?;
    connected.announce();
    let (known, mut hosts) = select(&args.on, &*connected.store).await?;
    // A host with its own graph file takes no jobs.
    hosts.retain(|_, host| host.follows());

    // Otherwise a mistyped ID would look like a success, while the real job goes on.
    let query = Query::JobTask(args.job.clone());
    let tasks: Answers<Option<Task>> =
        ask::ask(&connected, &known.hosts, &query, None, args.wait).await?;
    if !tasks.values().flatten().any(Option::is_some) {
        tell(remote::unanswered(&tasks));
        return Err(CommandError::failed(format!(
            "no host that answers has started job {}; `quorate events --on all` shows the IDs",
            args.job
        )));
    }

    let query = Query::CancelJob { id: args.job.clone(), by: connected.by.clone() };
    let mut answers = ask::ask(&connected, &hosts, &query, None, args.wait).await?;
    remote::add_last_seen(&known, &mut answers);
    Ok(answers)
}

fn sentence(cancellation: Cancellation) -> &'static str {
    match cancellation {
        Cancellation::Stopped => "stopped",
        Cancellation::Prevented => "will not start the job",
        Cancellation::Ended => "the job had already ended",
        Cancellation::Running => "still running: this job cannot be stopped halfway",
    }
}
