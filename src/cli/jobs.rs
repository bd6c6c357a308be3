//! `quorate exec`, `host reboot` and `host upgrade` run a job on one host after the other.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::{Duration, UNIX_EPOCH};

use serde_json::json;

use super::request::{CommandError, finish_with, print};
use crate::cli::connection::Connection;
use crate::fleet::connection::block_on;
use crate::fleet::progress::{interruptible, line, say};
use crate::fleet::roll::gate::Gate;
use crate::fleet::roll::link::{Link, SshHost};
use crate::fleet::roll::{Roll, Row, Stage};
use crate::fleet::select::select;
use crate::fleet::ssh::{Destination, Package};
use crate::fleet::{EXIT_HOSTS, lock};
use quorate_base::ident::HostName;
use quorate_cluster::runtime::store_access;
use quorate_exchange::deploy::Step;
use quorate_exchange::jobs::{COMMAND_BYTES_MAX, Job, JobId, PACKAGE_BYTES_MAX, Task, VERSION};

const NOTES: &str = "\
A host runs a job at most once, and records it in `quorate events`. Only hosts that receive \
deploys take jobs. After a failure or Ctrl-C, started jobs finish, and no other host starts.

With --json, each entry of `hosts` has `host`, `text`, `result` and a `state`: `done`, `failed`, \
`skipped`, `started` or `not-started`.

Exit codes:
  0    done on all hosts
  1    a host is unavailable, or another error occurred
  2    invalid command line
  3    the cluster has too few voters to spare one
  4    the cluster was not healthy within --wait, or was lost
  6    the job has failed on a host
  130  interrupted";

const EXEC_HELP: &str = "\
Examples:
  quorate exec --on all --serial all -- uptime
  quorate exec --on role=web --converge -- systemctl restart shop
  quorate exec --on db1 --user postgres -- sh -c 'psql -l | wc -l'

The command gets no shell and no input. A host returns the last 64 KiB of each output stream.";

const REBOOT_HELP: &str = "\
Examples:
  quorate host reboot --on all --dry-run   only print the order
  quorate host reboot --on all --serial 5 --if-needed

A host goes down only while all members are healthy. A member is always alone, and the leader is \
the last of them. Each host must return and converge without a new failure.";

const UPGRADE_HELP: &str = "\
Examples:
  quorate host upgrade --on all --package quorate.deb
  quorate host upgrade --on all --version 0.4.0
  quorate host upgrade --package quorate.deb ssh://h1 ssh://h2 ssh://h3
                       upgrade agents that are too old to take jobs

The members come first, one at a time, and only while all of them are healthy. A host that has \
this program already does nothing.";

/// The flags that all jobs share.
#[derive(clap::Args)]
struct Manner {
    /// The hosts: `all`, names, patterns such as web*, LABEL=VALUE, or group:NAME
    #[arg(long, value_name = "HOST", value_delimiter = ',', required = true)]
    on: Vec<String>,
    /// How many hosts work at once: a number, a percentage or `all`
    #[arg(long, value_name = "HOSTS", default_value = "1", value_parser = parse_serial)]
    serial: Step,
    /// Leave out hosts that are offline, paused, too old or unwilling
    #[arg(long)]
    skip_unavailable: bool,
    /// Print the results of this job, and go on with the hosts that have not started it
    #[arg(long, value_name = "ID", conflicts_with = "dry_run")]
    resume: Option<JobId>,
    /// Only print the order of the hosts
    #[arg(long)]
    dry_run: bool,
    /// How long to wait for a healthy cluster, and for each host to return and converge
    #[arg(long, value_name = "SECONDS", default_value_t = 600)]
    wait: u32,
    /// How long the cluster must have been healthy before a host may go down
    #[arg(long, value_name = "SECONDS", default_value_t = 5)]
    pause: u32,
    /// Go on even if that interrupts a cluster of one or two voters
    #[arg(long)]
    allow_gap: bool,
    /// Print one JSON document
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connection: Connection,
}

fn parse_serial(text: &str) -> Result<Step, &'static str> {
    text.parse().map_err(|_| "write a number above 0, a percentage such as 25%, or `all`")
}

/// Arguments of `exec`.
#[derive(clap::Args)]
#[command(after_help = format!("{EXEC_HELP}\n\n{NOTES}"))]
pub(super) struct Exec {
    /// The program and its arguments
    #[arg(last = true, required = true, value_name = "COMMAND")]
    words: Vec<String>,
    /// Run the command as this user [default: the agent's]
    #[arg(long, value_name = "NAME")]
    user: Option<String>,
    /// Kill the command and its children after this time
    #[arg(long, value_name = "SECONDS", default_value_t = 300)]
    #[arg(value_parser = clap::value_parser!(u32).range(1..))]
    timeout: u32,
    /// Go on with the other hosts after a failure
    #[arg(long)]
    keep_going: bool,
    /// Protect the quorum as a reboot does, and wait until each host has converged
    #[arg(long)]
    converge: bool,
    #[command(flatten)]
    manner: Manner,
}

/// Arguments of `host reboot`.
#[derive(clap::Args)]
#[command(after_help = format!("{REBOOT_HELP}\n\n{NOTES}"))]
pub(super) struct Reboot {
    /// Reboot only the hosts that have the file /run/reboot-required
    #[arg(long)]
    if_needed: bool,
    #[command(flatten)]
    manner: Manner,
}

/// Arguments of `host upgrade`.
#[derive(clap::Args)]
#[command(after_help = format!("{UPGRADE_HELP}\n\n{NOTES}"))]
#[command(mut_arg("on", |on| on.required(false).required_unless_present("servers")))]
pub(super) struct Upgrade {
    /// Reach these hosts over ssh, as ssh://HOST or ssh://USER@HOST:PORT
    #[arg(value_name = "SERVER", conflicts_with_all = ["on", "version"])]
    servers: Vec<Destination>,
    /// Install this deb, tarball or program
    #[arg(long, value_name = "FILE", required_unless_present = "version")]
    package: Option<PathBuf>,
    /// Install this version from the apt repositories of each host
    #[arg(long, conflicts_with = "package")]
    version: Option<String>,
    #[command(flatten)]
    manner: Manner,
}

/// What distinguishes the three commands, besides their task.
#[derive(Default)]
struct Work<'a> {
    is_ungated: bool,
    keep_going: bool,
    package: Option<Package>,
    servers: &'a [Destination],
}

/// Runs `exec`.
pub(super) fn exec(args: &Exec) -> ExitCode {
    let task = Task::Command {
        words: args.words.clone(),
        user: args.user.clone(),
        timeout_seconds: args.timeout.into(),
    };
    let work = Work { is_ungated: !args.converge, keep_going: args.keep_going, ..Work::default() };
    finish_with(block_on(args.manner.run(task, work)))
}

/// Runs `host reboot`.
pub(super) fn reboot(args: &Reboot) -> ExitCode {
    finish_with(block_on(
        args.manner.run(Task::Reboot { if_needed: args.if_needed }, Work::default()),
    ))
}

/// Runs `host upgrade`.
pub(super) fn upgrade(args: &Upgrade) -> ExitCode {
    finish_with(block_on(async {
        if let Some(version) = &args.version {
            return args.manner.run(Task::Version(version.clone()), Work::default()).await;
        }
        let package = Package::read(args.package.as_deref())?;
        if args.servers.is_empty() && package.bytes.len() > PACKAGE_BYTES_MAX {
            let limit = PACKAGE_BYTES_MAX >> 20;
            let next = "name the hosts as ssh://HOST, or use --version";
            return Err(CommandError::failed(format!(
                "the package has more than {limit} MiB; {next}"
            )));
        }
        let task = Task::Package(package.sha256.clone());
        args.manner
            .run(task, Work { package: Some(package), servers: &args.servers, ..Work::default() })
            .await
    }))
}

impl Manner {
    fn job_id(&self) -> Result<JobId, CommandError> {
        let now = UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
        match &self.resume {
            Some(id) if id.is_expired(now) => Err(CommandError::failed(
                "the job is so old that hosts may have forgotten it; start a new one",
            )),
            Some(id) => Ok(id.clone()),
            None => Ok(JobId::new(
                now,
                getrandom::u32().map_err(CommandError::of("get random numbers"))?,
            )),
        }
    }

    async fn run(&self, task: Task, work: Work<'_>) -> Result<(String, u8), CommandError> {
        if task.to_string().len() > COMMAND_BYTES_MAX {
            let limit = COMMAND_BYTES_MAX >> 10;
            return Err(CommandError::usage(format!(
                "the command has more than {limit} KiB; deploy a script"
            )));
        }
        let id = self.job_id()?;
        let connected = self.connection.open().await?;
        connected.announce();
        let access = connected.with_all_voters().await?;
        let ssh = interruptible("nothing was started", work.log_in(self.skip_unavailable)).await?;
        let hosts: Vec<HostName> = if work.servers.is_empty() {
            select(&self.on, &*connected.store).await?.1.into_keys().collect()
        } else {
            ssh.keys().cloned().collect()
        };
        let gate = Gate {
            pause: Duration::from_secs(self.pause.into()),
            allow_gap: self.allow_gap,
            members_first: task.is_upgrade(),
            own: HostName::parse(&access.host).ok(),
        };
        let stored = work.package.as_ref().filter(|_| work.servers.is_empty());
        let mut roll = Roll {
            link: &Link { store: store_access::connect(access.clone()), ssh },
            access,
            job: Job { v: VERSION, id, by: connected.by, task },
            package: stored.map_or(&[], |package| &package.bytes),
            gate: (!work.is_ungated).then_some(gate),
            serial: match self.serial {
                Step::Count(count) => count,
                Step::Percent(percent) => (hosts.len() * percent).div_ceil(100),
                Step::All => hosts.len(),
            }
            .max(1),
            wait: Duration::from_secs(self.wait.into()),
            is_resumed: self.resume.is_some(),
            keep_going: work.keep_going,
            skip_unavailable: self.skip_unavailable,
            rows: hosts
                .into_iter()
                .map(|host| (host, Row::new(Stage::NotStarted, "not started")))
                .collect(),
            print: &|host, row| {
                if !self.json {
                    print(&render(host, row))
                }
            },
        };
        if self.dry_run {
            return Ok((self.render_plan(&roll.plan().await?), 0));
        }
        let ended = interruptible("started jobs finish, and no other starts", roll.run()).await;
        lock::release().await;
        print(&self.render_end(&roll));
        ended.map(|()| {
            (String::new(), if roll.hosts(Stage::Failed).is_empty() { 0 } else { EXIT_HOSTS })
        })
    }

    fn render_plan(&self, batches: &[Vec<HostName>]) -> String {
        let batches: Vec<Vec<&str>> = batches.iter().map(|batch| names(batch)).collect();
        if self.json {
            return format!("{}\n", json!({"v": 1, "batches": batches}));
        }
        (1..)
            .zip(batches)
            .map(|(number, batch)| format!("{number:3}. {}\n", batch.join(" ")))
            .collect()
    }

    fn render_end(&self, roll: &Roll<'_>) -> String {
        let id = &roll.job.id;
        if self.json {
            let entry = |(host, row): (&HostName, &Row)| {
                let mut entry = json!(row);
                entry["host"] = host.as_str().into();
                entry
            };
            let hosts: Vec<_> = roll.rows.iter().map(entry).collect();
            return format!("{}\n", json!({"v": 1, "job": id, "hosts": hosts}));
        }
        let has_begun = roll.has_begun();
        let rest = |(stage, text)| {
            let hosts = roll.hosts(stage);
            let text = if roll.job.task.is_upgrade() && !roll.hosts(Stage::Failed).is_empty() {
                format!("{text}, mend the failure, and repeat the command without --resume")
            } else {
                format!("{text}, repeat the command with --resume {id}")
            };
            (has_begun && !hosts.is_empty()).then(|| line(names(&hosts).join(" "), &text))
        };
        let texts = [
            (Stage::Started, "started; for the result"),
            (Stage::NotStarted, "not started; to go on"),
        ];
        texts.into_iter().filter_map(rest).collect()
    }
}

impl Work<'_> {
    async fn log_in(&self, may_skip: bool) -> Result<BTreeMap<HostName, SshHost>, CommandError> {
        let mut hosts = BTreeMap::new();
        let Some(package) = &self.package else { return Ok(hosts) };
        for server in self.servers {
            let named = |why: &str| CommandError::failed(format!("{}: {why}", server.host));
            let (name, host) = match SshHost::open(server, package).await {
                Err(error) if may_skip => {
                    say(&server.host, &format!("skipped: {}", error.sentence));
                    continue;
                }
                opened => opened.map_err(|error| named(&error.sentence))?,
            };
            if hosts.insert(name, host).is_some() {
                return Err(named("an earlier server has the same host name"));
            }
        }
        Ok(hosts)
    }
}

fn names(hosts: &[HostName]) -> Vec<&str> {
    hosts.iter().map(HostName::as_str).collect()
}

/// Output is indented, so that it cannot pass for the result of another host.
fn render(host: &HostName, row: &Row) -> String {
    let output =
        row.result.iter().flat_map(|result| result.stdout.lines().chain(result.stderr.lines()));
    line(host, &row.text) + &output.map(|text| line("", text)).collect::<String>()
}
