//! `quorate cluster …`: commands that show or change the cluster. The agent of this host or a
//! voter handles the requests, and the commands print the results.

use clap::Subcommand;

use super::connection::Connection;
use crate::cli::outcome::CommandResult;
use quorate_cluster::requests::{Answer, Request};
use quorate_fleet::CommandError;
use quorate_fleet::connection::block_on;
use quorate_fleet::recipient::{Recipient, ask_agent as ask_in};

mod auth;
mod authority;
mod change;
mod choose;
mod expel;
mod explain;
mod follow;
mod history;
mod issue;
mod recover;
mod rejoin;
mod restore;
mod roll;
mod snapshot;
mod status;
pub(super) mod token;
mod verify;

const EXIT_CODES: &str = "\
Exit codes:
  0  success
  1  no agent answers, or another error occurred
  2  invalid command line
  3  the command was refused; the error message says why
  4  the command did not finish in time";

const EXAMPLES: &str = "\
Examples:
  quorate cluster status            show hosts, members and pending changes
  quorate cluster size 5            set the desired number of voters
  quorate cluster leave h3          make h3 leave the cluster
  quorate cluster remove h3         take away a dead host's vote
  quorate cluster move-leader h2    make h2 the leader
  quorate cluster away h2 2h        announce up to 2 hours of downtime for h2
  quorate cluster roll              restart all agents, one at a time
  quorate cluster snapshot save     save the whole store to a file
  quorate cluster restore FILE ssh://h1 ssh://h2 ssh://h3
                                    restore the cluster on these servers
  quorate cluster recover --lost-quorum
                                    recover from a permanent loss of quorum
  quorate cluster history           list membership changes and their reasons
  quorate cluster explain           explain the last membership decision
  quorate cluster token             create a join token for a new host
  quorate cluster auth enable       let each host write only its own data
  quorate cluster expel h3          lock out a lost or stolen host
  quorate cluster authority change  replace the CA of the cluster

These commands send their request to the agent on this machine. If several agents run here, choose \
one with --hostname or --prefix. Most of the commands also work from a machine that is only logged \
in. However, `recover`, `rejoin`, `authority change` and most `snapshot` commands must run on a \
host of the cluster.";

/// Arguments of `cluster`.
#[derive(clap::Args)]
#[command(after_help = format!("{EXAMPLES}\n\n{EXIT_CODES}"))]
pub(super) struct Args {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Subcommand)]
enum Verb {
    /// Show the state of the cluster and the role of each host
    Status(status::Args),
    /// Show or set the desired number of voters
    Size(change::Size),
    /// Make a host leave the cluster until its agent starts again
    Leave(change::Leave),
    /// Take away a dead host's vote in etcd
    Remove(change::Remove),
    /// Make another voter the leader
    MoveLeader(change::MoveLeader),
    /// Announce planned downtime of a voter, so that the cluster does not replace it
    #[command(visible_alias = "maintenance")]
    Away(change::Away),
    /// Restart all agents one at a time, without losing the quorum
    #[command(visible_alias = "rolling-restart")]
    Roll(roll::Args),
    /// Save, list, verify and restore snapshots of the cluster's data
    Snapshot(snapshot::Args),
    /// Restore a whole cluster from a snapshot, over ssh
    Restore(restore::Args),
    /// Recover a cluster that has permanently lost its quorum
    Recover(recover::Args),
    /// Make this host forget its cluster, so that it can join another cluster
    Rejoin(rejoin::Args),
    /// List the latest changes to etcd's membership
    History(history::Args),
    /// Show the last decision about etcd's members, and its reasons
    Explain(explain::Args),
    /// Manage logins, and the authentication of hosts
    Auth(auth::Args),
    /// Create a token that lets a new host join and get its certificate
    Token(token::Args),
    /// Show or replace the cluster's certificate authority (CA)
    Authority(authority::Args),
    /// Lock a lost or stolen host out of the cluster
    Expel(expel::Args),
    /// Choose which cluster later commands use, if you are logged in to several
    Use(choose::Args),
}

/// Runs the command.
pub(super) fn run(args: &Args) -> CommandResult {
    let done = match &args.verb {
        Verb::Status(args) => status::run(args),
        Verb::Size(args) => change::size(args),
        Verb::Leave(args) => change::leave(args),
        Verb::Remove(args) => change::remove(args),
        Verb::MoveLeader(args) => change::move_leader(args),
        Verb::Away(args) => change::away(args),
        Verb::Roll(args) => roll::run(args),
        Verb::Snapshot(args) => snapshot::run(args),
        Verb::Restore(args) => restore::run(args),
        Verb::Recover(args) => recover::run(args),
        Verb::Rejoin(args) => rejoin::run(args),
        Verb::History(args) => history::run(args),
        Verb::Explain(args) => explain::run(args),
        Verb::Auth(args) => auth::run(args),
        Verb::Token(args) => token::run(args),
        Verb::Authority(args) => authority::run(args),
        Verb::Use(args) => choose::run(args),
        Verb::Expel(args) => expel::run(args),
    };
    done.map_err(|error| CommandError { sentence: plain(&error.sentence), ..error })
}

/// Sends a request about the cluster to the local agent, or else to a voter. Fails if the agent is
/// not in a cluster or rejects the request.
fn ask(connection: &Connection, request: &Request) -> Result<(Recipient, Answer), CommandError> {
    let recipient = connection.recipient(connection.cluster_target()?)?;
    let answer = block_on(recipient.cluster(request.clone()))?;
    Ok((recipient, answer))
}

/// The error for an answer that does not match the request. The agent probably runs another
/// version.
fn unexpected() -> CommandError {
    CommandError::failed(super::UNEXPECTED_ANSWER)
}

/// Replaces control characters, so that text from other hosts cannot control the terminal or add
/// lines.
fn plain(line: &str) -> String {
    line.replace(char::is_control, "\u{fffd}")
}

/// Writes one line to stderr.
fn tell_line(line: &str) {
    quorate_base::stderr::tell(format_args!("{}\n", plain(line)));
}
