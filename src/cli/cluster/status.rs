//! `quorate cluster status` shows the hosts and members of the cluster.

use super::{CommandError, ask, print, print_json, unexpected};
use crate::agent::EXIT_FAILED;
use crate::cli::agents::Which;
use crate::cluster::report::{Report, text};
use crate::cluster::requests::{Answer, Request};

const EXAMPLES: &str = "\
Examples:
  quorate cluster status  show all hosts and members
  quorate cluster status --json |
      jq -r '.cluster.hosts[] | select(.why != []) | .host, .why[]'
                          show why hosts keep their current roles

If the cluster has no quorum, the command shows the last state that the agent knows.

JSON output:
  {\"v\": 1, \"at\": SECONDS, \"host\", \"role\", \"reason\", \"cluster\": {...}}
  cluster  uuid, desired, voters, up, quorum, tolerance (null without a quorum),
           leader, decides (the host that decides membership changes),
           pending (the change in progress), hosts, note, readable (whether the
           store answers)
  host     host, role, agent (version, started, pid, etcd), member (id, up,
           leader, since, health, client, peer), why (reasons for its role)
  health   version, term, index, applied, lag, db_bytes, db_used_bytes
Later versions can add keys, but do not remove any.

Exit codes: 0 the cluster has a quorum; 1 it has none, or no agent answers; 2 invalid command \
line; 3 the agent is not in a cluster.";

/// Arguments of `cluster status`.
#[derive(clap::Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct Args {
    #[command(flatten)]
    which: Which,
    /// Print one JSON document
    #[arg(long)]
    json: bool,
}

/// Runs the command. The exit code tells whether the cluster has a quorum.
pub(super) fn run(args: &Args) -> Result<u8, CommandError> {
    let (_, answer) = ask(&args.which, &Request::Status)?;
    let Answer::Status(report) = answer else { return Err(unexpected()) };
    let written = if args.json { print_json(&report)? } else { print(&text::render(&report))? };
    Ok(if well(&report) { written } else { EXIT_FAILED })
}

fn well(report: &Report) -> bool {
    report.cluster.as_ref().is_some_and(|cluster| cluster.quorum)
}
