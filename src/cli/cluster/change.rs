//! `quorate cluster size|leave|remove|move-leader|away`.
//!
//! The commands `size`, `leave` and `remove` print their plan, start the change and wait for it.

use std::path::Path;
use std::time::Duration;

use super::follow::{self, Waited};
use super::{CommandError, EXIT_CODES, ask, unexpected};
use crate::cli::connection::Connection;
use crate::cli::flags::{self, Flag, Shared as _};
use crate::cli::outcome::{CommandResult, Completed, print_early};
use crate::cli::request::document;
use quorate_agent::api::EXIT_TIME;
use quorate_base::ident::counted;
use quorate_cluster::leader::plan;
use quorate_cluster::report::Report;
use quorate_cluster::requests::{Answer, Planned, Request};
use quorate_cluster::state_folder::{Phase, StateIdentity};
use quorate_cluster::time;
use quorate_fleet::recipient::Recipient;

const SIZE: &str = "\
Examples:
  quorate cluster size              show the desired size and the pending steps
  quorate cluster size 5            change the number of voters to 5, and wait
  quorate cluster size 3 --dry-run  only print the plan
  quorate cluster size 5 --no-wait  start the change, but do not wait for it

Choose an odd number, because four voters tolerate only one failure, just like three. If you pass \
--no-wait or press Ctrl-C, the change continues in the background.";

const LEAVE: &str = "\
Examples:
  quorate cluster leave               make this host leave, and stop its agent
  quorate cluster leave h3            make h3 leave the cluster
  quorate cluster leave h3 --dry-run  only print the plan

The host moves its copy of the cluster's data to archive/ in its state directory. It rejoins the \
cluster when its agent starts again, for example at the next boot. To remove a host permanently, \
use `quorate host remove` instead.";

const REMOVE: &str = "\
Examples:
  quorate cluster remove h3          take away the vote of the dead host h3
  quorate cluster remove h3 --force  do so even if h3 is not dead
  quorate cluster remove h3 --force --dry-run
                                     only print the plan

You rarely need this command, because the cluster automatically replaces a dead voter if a spare \
host is available. A voter counts as dead once it has been unreachable for the time in \
`quorate run --dead-after`. To remove a host permanently, use `quorate host remove` instead.";

/// The options that `size`, `leave` and `remove` share.
#[derive(clap::Args)]
pub(super) struct Wait {
    /// Do not wait until the change is done
    #[arg(long)]
    no_wait: bool,
    /// How long to wait for the change
    #[arg(long, value_name = "DURATION", default_value = "1m")]
    #[arg(value_parser = flags::seconds(1..=flags::DAY_SECONDS))]
    wait: Duration,
    /// Only print the plan
    #[arg(shared = Flag::DryRun)]
    dry_run: bool,
    #[arg(shared = Flag::Json)]
    json: bool,
}

/// Arguments of `cluster size`.
#[derive(clap::Args)]
#[command(after_help = format!("{SIZE}\n\n{EXIT_CODES}"))]
pub(super) struct Size {
    /// Desired number of voters, 1 to 7
    #[arg(value_name = "N", value_parser = plan::size)]
    n: Option<u16>,
    #[command(flatten)]
    wait: Wait,
    #[command(flatten)]
    connection: Connection,
}

/// Arguments of `cluster leave`.
#[derive(clap::Args)]
#[command(after_help = format!("{LEAVE}\n\n{EXIT_CODES}"))]
pub(super) struct Leave {
    /// Host that leaves the cluster [default: this host]
    host: Option<String>,
    #[command(flatten)]
    wait: Wait,
    #[command(flatten)]
    connection: Connection,
}

/// Arguments of `cluster remove`.
#[derive(clap::Args)]
#[command(after_help = format!("{REMOVE}\n\n{EXIT_CODES}"))]
pub(super) struct Remove {
    /// The host that loses its vote
    host: String,
    /// Take away the vote even if the host is not dead
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    wait: Wait,
    #[command(flatten)]
    connection: Connection,
}

/// Arguments of `cluster move-leader`.
#[derive(clap::Args)]
#[command(after_help = format!(
    "Examples:\n  quorate cluster move-leader h2\n\n{EXIT_CODES}"
))]
pub(super) struct MoveLeader {
    /// Voter that becomes the leader
    host: String,
    #[command(flatten)]
    connection: Connection,
    #[arg(shared = Flag::Json)]
    json: bool,
}

/// Arguments of `cluster away`.
#[derive(clap::Args)]
#[command(after_help = format!(
    "Examples:\n  quorate cluster away h2 2h             h2 will be down for up to two hours\n  \
     quorate cluster away h2 0              cancel the announcement\n\nDuring the announced time, \
     the cluster does not treat the host as dead. The announcement ends early when the host's \
     agent starts again.\n\n{EXIT_CODES}"
))]
pub(super) struct Away {
    /// The voter that will be down
    host: String,
    /// The longest expected downtime, such as 30m or 2h, up to 7d. The value 0 cancels the
    /// announcement
    #[arg(value_parser = flags::seconds(0..=time::LONGEST_ABSENCE))]
    duration: Duration,
    #[command(flatten)]
    connection: Connection,
    #[arg(shared = Flag::Json)]
    json: bool,
}

/// `cluster size`
pub(super) fn size(args: &Size) -> CommandResult {
    let dry = args.wait.dry_run || args.n.is_none();
    let (recipient, planned) = request_plan(&args.connection, &Request::Size { n: args.n, dry })?;
    if !print_plan(&planned, &args.wait)? {
        return Ok(Completed::default());
    }
    let to = planned.plan.to;
    wait_with_agent(&recipient, &args.wait, |report| {
        report.cluster.as_ref().is_some_and(|seen| {
            let learns = seen.hosts.iter().any(|one| is_learner(one) && to > 1);
            seen.quorum && seen.voters == to && seen.pending.is_none() && !learns
        })
    })?;
    print_done(&args.wait, &planned, &counted(to, "voter"))
}

fn is_learner(host: &quorate_cluster::report::HostReport) -> bool {
    host.role == Some(quorate_cluster::Role::Learner)
}

/// `cluster leave`
pub(super) fn leave(args: &Leave) -> CommandResult {
    let request = Request::Leave { host: args.host.clone(), dry: args.wait.dry_run };
    let (recipient, planned) = request_plan(&args.connection, &request)?;
    if !print_plan(&planned, &args.wait)? {
        return Ok(Completed::default());
    }
    let host = planned.host.clone().unwrap_or_default();
    let gone = |report: &Report| {
        let hosts = report.cluster.iter().flat_map(|cluster| &cluster.hosts);
        let there = hosts.into_iter().find(|one| one.host == host);
        there.is_none_or(|one| one.member.is_none() && one.agent.is_none())
    };
    if let Waited::AgentEnded(folder) = wait_for(&recipient, &args.wait, gone)? {
        check_left(folder, &host)?;
    }
    print_done(&args.wait, &planned, &format!("{host} has left"))
}

/// Checks whether the agent has left the cluster. The agent has exited, so the check reads its
/// state directory.
fn check_left(folder: &Path, host: &str) -> Result<(), CommandError> {
    let text = std::fs::read_to_string(folder.join("identity.json")).unwrap_or_default();
    let left = StateIdentity::parse(&text).is_ok_and(|identity| identity.phase == Phase::None);
    if left {
        return Ok(());
    }
    Err(CommandError {
        code: EXIT_TIME,
        sentence: format!(
            "the agent of {host} stopped, but {host} is still a member; see the agent's log"
        ),
    })
}

/// `cluster remove`
pub(super) fn remove(args: &Remove) -> CommandResult {
    let request =
        Request::Remove { host: args.host.clone(), force: args.force, dry: args.wait.dry_run };
    let (recipient, planned) = request_plan(&args.connection, &request)?;
    if !print_plan(&planned, &args.wait)? {
        return Ok(Completed::default());
    }
    let member = planned.member.clone().unwrap_or_default();
    wait_with_agent(&recipient, &args.wait, |report| {
        let hosts = report.cluster.iter().flat_map(|cluster| &cluster.hosts);
        let mut members = hosts.filter_map(|one| one.member.as_ref());
        report.cluster.is_some() && members.all(|one| one.id != member)
    })?;
    print_done(&args.wait, &planned, &format!("{} was removed from the cluster", args.host))
}

/// Runs `cluster move-leader`, which asks the agent to move etcd's leadership to another voter.
pub(super) fn move_leader(args: &MoveLeader) -> CommandResult {
    request_and_print(&args.connection, &Request::MoveLeader { host: args.host.clone() }, args.json)
}

/// `cluster away`
pub(super) fn away(args: &Away) -> CommandResult {
    let request = Request::Away { host: args.host.clone(), seconds: args.duration.as_secs() };
    request_and_print(&args.connection, &request, args.json)
}

/// Sends a request and prints the agent's report.
fn request_and_print(connection: &Connection, request: &Request, json: bool) -> CommandResult {
    match ask(connection, request)?.1 {
        Answer::Said(said) if json => Completed::json(&serde_json::json!({"v": 1, "done": said})),
        Answer::Said(said) => Ok(Completed::text(format!("{said}\n"))),
        _ => Err(unexpected()),
    }
}

fn request_plan(
    connection: &Connection,
    request: &Request,
) -> Result<(Recipient, Planned), CommandError> {
    match ask(connection, request)? {
        (recipient, Answer::Planned(planned)) => Ok((recipient, *planned)),
        _ => Err(unexpected()),
    }
}

/// Prints the plan. Returns whether there is a change to wait for.
fn print_plan(planned: &Planned, wait: &Wait) -> Result<bool, CommandError> {
    let waits = planned.begun && !wait.no_wait;
    if !wait.json {
        print_early(&planned.render())?;
    } else if !waits {
        print_early(&document(planned)?)?;
    }
    Ok(waits)
}

/// Waits until the cluster's status report satisfies `wanted`. Fails if the local agent stops in
/// the meantime.
fn wait_with_agent(
    recipient: &Recipient,
    wait: &Wait,
    wanted: impl Fn(&Report) -> bool,
) -> Result<(), CommandError> {
    match wait_for(recipient, wait, wanted)? {
        Waited::Reached => Ok(()),
        Waited::AgentEnded(_) => Err(CommandError::failed(
            "the agent of this host has stopped; to follow the change, run `quorate cluster \
             status` on another host",
        )),
    }
}

fn wait_for<'a>(
    recipient: &'a Recipient,
    wait: &Wait,
    wanted: impl Fn(&Report) -> bool,
) -> Result<Waited<'a>, CommandError> {
    follow::until(recipient, wait.wait, !wait.json, wanted)
}

fn print_done(wait: &Wait, planned: &Planned, what: &str) -> CommandResult {
    match wait.json {
        true => Completed::json(planned),
        false => Ok(Completed::text(format!("done: {what}\n"))),
    }
}
