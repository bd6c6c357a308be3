//! `quorate cluster restore` restores a whole cluster from the operator's machine.

use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use serde_json::json;

use super::CommandError;
use crate::cli::flags::{self, Flag, Shared as _};
use crate::cli::outcome::{CommandResult, Completed};
use crate::cli::request;
use quorate_base::ident::listed;
use quorate_base::stderr::tell;
use quorate_cluster::Role;
use quorate_cluster::report::Cluster;
use quorate_fleet::EXIT_HOSTS;
use quorate_fleet::connection::{block_on, parse_name};
use quorate_fleet::progress::{confirm, interruptible, line, numbered, say, warn};
use quorate_fleet::restore::{Overrides, Restore, RestoreOptions, RestoreResult, Review};
use quorate_fleet::ssh::{Destination, Package};

const HELP: &str = "\
Examples:
  quorate cluster restore backup.db ssh://h1 ssh://h2 ssh://h3 ssh://web1
                         restore the cluster on its old servers
  quorate cluster restore backup.db --etcd etcd.tar.gz --lost h1,h2,h3 \\
      ssh://new1 ssh://new2 ssh://new3 ssh://web1
                         replace three lost voters with new servers

Pass every host that still exists as an argument. The command connects to the servers over ssh, as \
`quorate host add` does. It shows its plan, asks you to confirm it, and tests the snapshot on a \
temporary copy. It then stops the old members, restores the data, lets the other hosts join, and \
logs this machine in. The old data stays in archive/ in each state directory.

The snapshot may be older than the deploy that the hosts run. The hosts therefore keep their \
current deploy, labels and collected exports until you have seen the differences and confirmed a \
second time. You can repeat the command to finish an interrupted restore, or to add more hosts.

Exit codes:
  0    all hosts use the restored data, or wait because of --no-accept
  1    you did not confirm, or another error occurred
  2    invalid command line
  3    a check failed, or an exporting host is missing
  4    a step did not finish within --wait
  6    the cluster is restored, but a host has a problem, or voters are missing
  130  interrupted";

const HOSTS_WAIT: &str = "the cluster works, and the old hosts keep what they have";

/// Arguments of `cluster restore`.
#[derive(clap::Args)]
#[command(after_help = HELP)]
pub(super) struct Args {
    /// A snapshot on this machine
    file: PathBuf,
    /// The servers, as ssh://HOST or ssh://USER@HOST:PORT
    #[arg(required = true, value_name = "SERVER")]
    servers: Vec<Destination>,
    /// Only run the checks, and show the plan
    #[arg(shared = Flag::DryRun)]
    dry_run: bool,
    #[arg(shared = Flag::Yes)]
    yes: bool,
    /// Stop before the hosts switch to the snapshot's deploy, so that you can first deploy a newer
    /// site
    #[arg(long)]
    no_accept: bool,
    /// Name the hosts that are permanently lost, so that the restore does not wait for their
    /// exports
    #[arg(long, value_name = "HOST", value_delimiter = ',')]
    lost: Vec<String>,
    /// Restore the snapshot even if the cluster was already restored from it
    #[arg(long)]
    again: bool,
    /// Skip the test that first restores the snapshot to a temporary copy
    #[arg(long)]
    no_rehearsal: bool,
    /// Restore even if a host is unknown or was removed, an old voter still seems to run, or a
    /// server's etcd version cannot join the cluster
    #[arg(long)]
    force: bool,
    /// The name under which this machine remembers the cluster [default: its old name]
    #[arg(long, value_name = "NAME", value_parser = parse_name)]
    cluster: Option<String>,
    /// Install quorate on new servers from this Debian package or tarball [default: a copy of this
    /// program]
    #[arg(long, value_name = "FILE")]
    package: Option<PathBuf>,
    /// Install etcd from this release tarball [default: use the installed etcd, or install the
    /// distribution's package]
    #[arg(long, value_name = "FILE")]
    etcd: Option<PathBuf>,
    /// IP address at which other hosts reach the first new server [default: its main address, if
    /// the address is private]
    #[arg(long, value_name = "IP")]
    address: Option<IpAddr>,
    /// How long to wait for each step
    #[arg(long, value_name = "DURATION", default_value = "5m")]
    #[arg(value_parser = flags::seconds(0..))]
    wait: Duration,
    #[arg(shared = Flag::Json)]
    json: bool,
}

/// Runs the command.
pub(super) fn run(args: &Args) -> CommandResult {
    block_on(interruptible("to go on, run the command again", args.restore()))
}

impl Args {
    fn options(&self) -> Result<RestoreOptions, CommandError> {
        Ok(RestoreOptions {
            snapshot: Package::read_snapshot(&self.file)?,
            package: Package::read(self.package.as_deref())?,
            etcd: self.etcd.as_deref().map(Package::read_etcd).transpose()?,
            address: self.address,
            login: self.cluster.clone(),
            overrides: Overrides {
                again: self.again,
                force: self.force,
                no_rehearsal: self.no_rehearsal,
            },
            wait: self.wait,
        })
    }

    async fn restore(&self) -> CommandResult {
        let mut restore = Restore::check(self.options()?, &self.servers).await?;
        let steps = restore.steps();
        if let Some(warning) = restore.warning() {
            warn(&warning);
        }
        if steps.is_empty() {
            say("cluster", "was restored from this snapshot already; to start over, pass --again");
        }
        self.show(&numbered(&steps));
        if self.dry_run {
            return if self.json {
                Completed::json(&json!({"v": 1, "steps": steps}))
            } else {
                Ok(Completed::default())
            };
        }
        if !self.yes && !steps.is_empty() {
            confirm("Restore the cluster?", "nothing was changed").await?;
        }

        let connected = restore.rebuild().await?;
        let review = restore.review(&connected).await?;
        for change in &review.changes {
            self.show(&line("review", change));
        }
        if !self.no_accept {
            self.obtain_consent(&review).await?;
            restore.accept(&connected, &review).await?;
        }
        self.conclude(&steps, &review, restore.finish(&connected).await?)
    }

    /// Prints what a question is about. The user must see it, even if the output goes to a file.
    fn show(&self, text: &str) {
        if self.json || !(self.yes || self.dry_run) {
            tell(text);
        } else {
            request::print(text);
        }
    }

    async fn obtain_consent(&self, review: &Review) -> Result<(), CommandError> {
        if review.missing_exporters.iter().any(|host| !self.lost.contains(host)) {
            let missing = Vec::from_iter(review.missing_exporters.iter().map(String::as_str));
            return Err(CommandError::refused(format!(
                "{HOSTS_WAIT}, because the exports of {} are not published again; repeat the \
                 command with every server that still exists, and see `quorate deploy status`; to \
                 do without these exports, pass --lost {}",
                listed(&missing),
                missing.join(",")
            )));
        }
        if self.yes || review.changes.is_empty() {
            return Ok(());
        }
        let otherwise =
            format!("{HOSTS_WAIT}; deploy or label what is newer, and repeat this command");
        confirm("Let the hosts go back?", &otherwise).await
    }

    fn conclude(&self, steps: &[String], review: &Review, result: RestoreResult) -> CommandResult {
        let RestoreResult { cluster, planned_voters, mut hosts, absent } = result;
        let lacks_voters = cluster.up < planned_voters;
        for host in &mut hosts {
            if !review.waiting.iter().any(|name| name.as_str() == host.host) {
                continue;
            }
            if self.no_accept {
                host.code = 0;
                host.text =
                    "keeps what it has, until you repeat this without --no-accept".to_owned();
            } else {
                host.changed = true;
            }
        }
        if !absent.is_empty() {
            warn(&format!(
                "the snapshot also knows {}; repeat this command with each such server, or run \
                 `quorate host remove` for a host that is lost",
                listed(&absent)
            ));
        }
        if lacks_voters {
            warn(&missing_voters(&cluster, planned_voters));
        }

        let output = if self.json {
            Completed::json(&json!({
                "v": 1, "steps": steps, "changes": review.changes, "accepted": !self.no_accept,
                "cluster": cluster.uuid, "voters": cluster.voters, "hosts": hosts,
                "planned_voters": planned_voters,
                "absent": Vec::from_iter(absent.iter().map(|host| host.as_str())),
            }))?
        } else {
            let lines: String = hosts.iter().map(|host| line(&host.host, &host.text)).collect();
            let mut voters = format!("{} of {} up", cluster.up, cluster.voters);
            if lacks_voters {
                voters += &format!(", but {planned_voters} were planned");
            }
            Completed::text(lines + &line("voters", &voters))
        };
        let is_whole = !lacks_voters && hosts.iter().all(|host| host.code == 0);
        Ok(output.with_code(if is_whole { 0 } else { EXIT_HOSTS }))
    }
}

/// Says why the restored cluster has fewer working voters than planned.
fn missing_voters(cluster: &Cluster, planned: usize) -> String {
    let mut parts = vec![format!("the cluster has only {} of {planned} voters", cluster.up)];
    parts.extend(cluster.note.clone());
    for host in &cluster.hosts {
        if host.role != Some(Role::Client) && !host.why.is_empty() {
            parts.push(format!("{}: {}", host.host, host.why.join(", ")));
        }
    }
    parts.join("; ") + "; see `quorate cluster status`"
}
