//! `quorate cluster status` shows the hosts and members of the cluster.

use super::{ask_in, unexpected};
use crate::cli::connection::Connection;
use crate::cli::flags::{Flag, Shared as _};
use crate::cli::outcome::{CommandResult, Completed};
use quorate_base::colour::{Palette, Tone};
use quorate_cluster::report::{Report, text};
use quorate_cluster::requests::{Answer, Request};
use quorate_cluster::runtime::store_access;
use quorate_fleet::CommandError;
use quorate_fleet::connection::{Target, block_on};

const EXAMPLES: &str = "\
Examples:
  quorate cluster status  show all hosts and members

In the table, STATE says whether a voter is the leader, is up or is down. LAG shows by how many \
log entries the host's etcd is behind, and DATA is the size of the etcd database. AGENT shows the \
agent's version and uptime, or `missing`. Below the table, `pending` shows a membership change \
that is in progress, and the `waiting` lines explain why a host keeps its role.

The following command shows the reasons for each role, such as why a host is not a voter yet:
  quorate cluster status --json |
      jq -r '.cluster.hosts[] | select(.why != []) | .host, .why[]'

If the cluster has no quorum, the command shows the last state that the agent saw.

Main keys of the JSON output:
  v:         version of the format (currently 1)
  at:        time of the report, in seconds since 1970
  host:      name of the reporting host
  role:      role of the reporting host
  reason:    why this host is waiting or blocked
  cluster:   state of the cluster

Keys of `cluster`:
  uuid:      unique ID of the cluster
  desired:   desired number of voters
  voters:    current number of voters
  up:        number of voters that answer
  quorum:    true if the cluster has a quorum
  tolerance: how many voters can fail; null if there is no quorum
  leader:    the host whose etcd is the leader
  decides:   name of the host whose agent adds and removes members
  pending:   the membership change that is in progress
  readable:  true if etcd answers
  note:      a remark about the state of the cluster
  hosts:     one entry for each host
  last_seen: when each offline host was last seen

Keys of a host:
  host, role:    name and role of the host; `volunteer` means a spare, which
                 can replace a dead voter
  why:           the reasons for this role
  agent.version: version of quorate
  agent.etcd:    version of etcd
  agent.started: when the agent started
  agent.pid:     process ID of the agent
  member.id:     ID of the etcd member
  member.up:     true if the member answers and knows a leader
  member.since:  when the member last went up or down; 0 if unknown
  member.leader: true if the member is the leader
  member.client: client URLs of the member
  member.peer:   peer URLs of the member
  member.health: the status that etcd reports (see below)

Keys of `member.health`:
  version:       version of etcd
  term:          current Raft term
  index:         index of the last entry in the Raft log
  applied:       index of the last entry that the member has applied
  lag:           how many entries the member is behind
  db_bytes:      size of the database; 0 if unknown
  db_used_bytes: how much of the database is in use

Later versions of quorate may add keys, but will not remove any.

Exit codes:
  0  the cluster has a quorum
  1  the cluster has no quorum, or no agent answers
  2  invalid command line
  3  the agent is not in a cluster";

/// Arguments of `cluster status`.
#[derive(clap::Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct Args {
    #[command(flatten)]
    connection: Connection,
    #[arg(shared = Flag::Json)]
    json: bool,
}

/// Runs the command. The exit code tells whether the cluster has a quorum.
pub(super) fn run(args: &Args) -> CommandResult {
    let report = match args.connection.cluster_target()? {
        Target::Agent(folder) => match ask_in(&folder, &Request::Status)? {
            Answer::Status(report) => *report,
            _ => return Err(unexpected()),
        },
        Target::Cluster(seeds, port) => block_on(async {
            let silent =
                format!("no member answers at {}; name another with --seeds", seeds.join(", "));
            let access = args.connection.login().outside(seeds, port).await?;
            store_access::report(access).await.ok_or_else(|| CommandError::failed(silent))
        })?,
    };
    let output = if args.json {
        Completed::json(&report)?
    } else {
        Completed::text(text::render_marked(&report, &paint))
    };
    Ok(output.failed_if(!well(&report)))
}

fn well(report: &Report) -> bool {
    report.cluster.as_ref().is_some_and(|cluster| cluster.quorum)
}

fn paint(line: &str, is_well: bool) -> String {
    Palette::stdout().paint(if is_well { Tone::Good } else { Tone::Bad }, line)
}
