//! `quorate exec`, `host reboot` and `host upgrade` run a job on one host after the other.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::{Duration, UNIX_EPOCH};

use serde_json::{Value, json};

use super::flags::{self, Flag, Shared as _};
use super::outcome::{CommandResult, Completed};
use super::request::print;
use crate::cli::connection::Connection;
use quorate_base::colour::Tone;
use quorate_base::ident::HostName;
use quorate_cluster::runtime::store_access;
use quorate_exchange::jobs::{
    COMMAND_BYTES_MAX, Job, JobId, Outcome, PACKAGE_BYTES_MAX, Task, VERSION,
};
use quorate_fleet::connection::{block_on, operator};
use quorate_fleet::progress::{interruptible, line, result_line, say};
use quorate_fleet::roll::gate::Gate;
use quorate_fleet::roll::link::{Link, SshHost};
use quorate_fleet::roll::{
    OnFailure, OnUnavailable, Roll, RollStart, RollState, Row, Stage, revive,
};
use quorate_fleet::rollout::steps::Step;
use quorate_fleet::select::select;
use quorate_fleet::ssh::{Destination, Package};
use quorate_fleet::{CommandError, EXIT_HOSTS, lock};

const NOTES: &str = "\
This command starts a job, which each host runs at most once and records in `quorate events`. Only \
hosts that receive deploys accept jobs. After a failure or Ctrl-C, the hosts that have started the \
job finish it, but no others start. To stop a command that is already running, use `quorate cancel`.

With --json, each entry of `hosts` has the keys `host`, `text`, `result` and `state`. The state is \
`done`, `failed`, `skipped`, `started` or `not-started`.

Exit codes:
  0    the job succeeded on all hosts
  1    a host is unavailable, or another error occurred
  2    invalid command line
  3    restarting a voter would lose the quorum; see --allow-gap
  4    the cluster did not become healthy within --wait, or is unreachable
  6    the job failed on a host
  130  interrupted";

const INTERRUPTED: &str = "started jobs finish, and no other starts";

const EXEC_HELP: &str = "\
Examples:
  quorate exec --on all --serial all -- uptime
  quorate exec --on role=web --drain -- systemctl restart shop
  quorate exec --on db1 --user postgres -- sh -c 'psql -l | wc -l'
  quorate exec --on db1 --force -- df -h

Your command runs in the directory `/`, without a shell and without standard input. Each host \
returns at most the last 64 KiB of standard output, and the last 64 KiB of standard error.";

const REBOOT_HELP: &str = "\
Examples:
  quorate host reboot --on all --dry-run   only print the order
  quorate host reboot --on all --serial 5 --if-needed

A host reboots only while all etcd members are healthy. The members themselves reboot one at a \
time, and the leader comes last among them. Each host is first taken out of its load balancers, as \
with `quorate exec --drain`. The job continues only if each host comes back and applies its \
resources without a new failure. You can also reboot a host that you have paused with \
`quorate pause --drain`. That host stays out of its load balancers until the pause ends.";

const UPGRADE_HELP: &str = "\
Examples:
  quorate host upgrade --on all --package quorate.deb
  quorate host upgrade --on all --version X.Y.Z
  quorate host upgrade --package quorate.deb ssh://h1 ssh://h2 ssh://h3
                       use ssh for agents that are too old or do not start
  quorate host upgrade --on all --etcd etcd-v3.5.30-linux-amd64.tar.gz

The etcd members are upgraded first, one at a time, and only while all of them are healthy. A host \
that already has the new version is skipped. If the new version does not start, the host goes back \
to the old one.

If you upgrade both quorate and etcd, all hosts get quorate first. The etcd upgrade is a second \
job, which --json reports under the key `etcd`.";

/// The flags that all jobs share.
#[derive(clap::Args)]
struct Manner {
    #[arg(shared = Flag::On, required = true)]
    on: Vec<String>,
    /// How many hosts run the job at the same time: a number, a percentage or `all`
    #[arg(long, value_name = "HOSTS", default_value = "1", value_parser = parse_serial)]
    serial: Step,
    /// Skip hosts that are offline or paused, whose agent is too old, or that run a local graph
    /// file
    #[arg(long)]
    skip_unavailable: bool,
    /// Continue the job with this ID on the hosts that have not started it, and print its earlier
    /// results. You can resume a job for 28 days after it started
    #[arg(long, value_name = "ID", conflicts_with = "dry_run")]
    resume: Option<JobId>,
    /// Only print the order of the hosts
    #[arg(shared = Flag::DryRun)]
    dry_run: bool,
    /// How long to wait for the cluster to be healthy, and for each host to come back and finish
    /// applying its resources
    #[arg(long, value_name = "DURATION", default_value = "10m")]
    #[arg(value_parser = flags::seconds(0..))]
    wait: Duration,
    /// How long the cluster must have been healthy before the job may interrupt a host
    #[arg(long, value_name = "DURATION", default_value = "5s")]
    #[arg(value_parser = flags::seconds(0..))]
    pause: Duration,
    /// Continue even if the cluster briefly loses its quorum, as it does with one or two voters
    #[arg(long)]
    allow_gap: bool,
    #[arg(shared = Flag::Json)]
    json: bool,
    #[command(flatten)]
    connection: Connection,
}

fn parse_serial(text: &str) -> Result<Step, &'static str> {
    let count = text.parse().ok().filter(|step| !matches!(step, Step::Hosts { .. }));
    count.ok_or("write a number above 0, a percentage such as 25%, or `all`")
}

/// Arguments of `exec`.
#[derive(clap::Args)]
#[command(after_help = format!("{EXEC_HELP}\n\n{NOTES}"))]
pub(super) struct Exec {
    /// The program and its arguments
    #[arg(last = true, required = true, value_name = "COMMAND")]
    words: Vec<String>,
    /// Run the command as this user, with the user's groups [default: the user of the agent]
    #[arg(long, value_name = "NAME")]
    user: Option<String>,
    /// Kill the command and its children after this time
    #[arg(long, value_name = "DURATION", default_value = "5m")]
    #[arg(value_parser = flags::seconds(1..))]
    timeout: Duration,
    /// Continue with the other hosts after a failure
    #[arg(long)]
    keep_going: bool,
    /// Run the command even on a host that is paused, or whose disk is full
    ///
    /// A paused host stays paused. A host with a full disk cannot record the job permanently, so
    /// --resume would run the job there again after a reboot.
    #[arg(long)]
    force: bool,
    /// Run the command on a host only while the cluster is healthy, and then wait until that host
    /// has finished applying its resources. Use this flag for commands that could interrupt etcd
    #[arg(long)]
    converge: bool,
    /// Take each host out of its load balancers before the command, and wait until it is healthy
    /// again afterwards
    ///
    /// The host first waits for its turn to restart (see `quorate lock --help`). It then withdraws
    /// the exports that depend on a health check (`while`), such as its entry in a load balancer.
    /// If a health check does not pass again within its `timeout`, the job fails on that host. The
    /// job also fails there if the host's turn does not come within ten minutes.
    #[arg(long)]
    drain: bool,
    #[command(flatten)]
    manner: Manner,
}

/// Arguments of `host reboot`.
#[derive(clap::Args)]
#[command(after_help = format!("{REBOOT_HELP}\n\n{NOTES}"))]
pub(super) struct Reboot {
    /// Reboot only the hosts that need it, according to /run/reboot-required or `dnf
    /// needs-restarting`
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
    /// Install quorate from this Debian package, tarball or executable
    #[arg(long, value_name = "FILE", required_unless_present_any = ["version", "etcd"])]
    package: Option<PathBuf>,
    /// Install this version from the apt repositories of each host
    #[arg(long, conflicts_with = "package")]
    version: Option<String>,
    /// Install etcd from this release tarball. The release may be at most one minor version newer
    /// than the running etcd, such as 3.5 after 3.4
    #[arg(long, value_name = "FILE")]
    etcd: Option<PathBuf>,
    #[command(flatten)]
    manner: Manner,
}

/// What distinguishes the three commands, besides their task.
#[derive(Default)]
struct Work<'a> {
    is_ungated: bool,
    force: bool,
    drain: bool,
    keep_going: bool,
    package: Option<Package>,
    servers: &'a [Destination],
}

/// Runs `exec`.
pub(super) fn exec(args: &Exec) -> CommandResult {
    let task = Task::Command {
        words: args.words.clone(),
        user: args.user.clone(),
        timeout_seconds: args.timeout.as_secs(),
    };
    let work = Work {
        is_ungated: !args.converge,
        force: args.force,
        drain: args.drain,
        keep_going: args.keep_going,
        ..Work::default()
    };
    args.manner.run_all(Ok(vec![(task, work)]))
}

/// Runs `host reboot`.
pub(super) fn reboot(args: &Reboot) -> CommandResult {
    args.manner.run_all(Ok(vec![(Task::Reboot { if_needed: args.if_needed }, Work::default())]))
}

/// Runs `host upgrade`.
pub(super) fn upgrade(args: &Upgrade) -> CommandResult {
    args.manner.run_all(args.jobs())
}

impl Upgrade {
    /// The jobs in their order.
    fn jobs(&self) -> Result<Vec<(Task, Work<'_>)>, CommandError> {
        let mut jobs = Vec::new();
        if let Some(version) = &self.version {
            jobs.push((Task::Version(version.clone()), Work::default()));
        }
        if let Some(file) = &self.package {
            let package = Package::read(Some(file))?;
            jobs.push((Task::Package(package.sha256.clone()), self.work(package)?));
        }
        if let Some(file) = &self.etcd {
            let package = Package::read_etcd(file)?;
            jobs.push((Task::Etcd(package.sha256.clone()), self.work(package)?));
        }
        if jobs.len() > 1 && self.manner.resume.is_some() {
            let why = "these are two jobs; leave out --resume, because upgraded hosts do nothing";
            return Err(CommandError::usage(why));
        }
        Ok(jobs)
    }

    fn work(&self, package: Package) -> Result<Work<'_>, CommandError> {
        if self.servers.is_empty() && package.bytes.len() > PACKAGE_BYTES_MAX {
            let limit = PACKAGE_BYTES_MAX >> 20;
            let next = "name the hosts as ssh://HOST, or use --version";
            return Err(CommandError::failed(format!(
                "the package has more than {limit} MiB; {next}"
            )));
        }
        Ok(Work { package: Some(package), servers: &self.servers, ..Work::default() })
    }
}

type Rows = BTreeMap<HostName, Row>;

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

    /// Runs jobs one after the other, until one fails.
    fn run_all(&self, jobs: Result<Vec<(Task, Work<'_>)>, CommandError>) -> CommandResult {
        let mut documents = Vec::new();
        let code = block_on(async {
            for (task, work) in jobs? {
                if !self.run(task, work, &mut documents).await? {
                    return Ok(EXIT_HOSTS);
                }
            }
            Ok(0)
        });
        let mut documents = documents.into_iter().filter(|_| self.json);
        if let Some(mut first) = documents.next() {
            documents.for_each(|second| first["etcd"] = second);
            print(&format!("{first}\n"));
        }
        Ok(Completed::default().with_code(code?))
    }

    /// Returns whether the job has failed on no host. `documents` gets the output for `--json`.
    async fn run(
        &self,
        task: Task,
        work: Work<'_>,
        documents: &mut Vec<Value>,
    ) -> Result<bool, CommandError> {
        if task.to_string().len() > COMMAND_BYTES_MAX {
            let limit = COMMAND_BYTES_MAX >> 10;
            return Err(CommandError::usage(format!(
                "the command has more than {limit} KiB; deploy a script"
            )));
        }
        let job = Job {
            v: VERSION,
            id: self.job_id()?,
            by: operator(),
            task,
            force: work.force,
            drain: work.drain,
        };
        let logins = work.log_in(&job.task, self.skip_unavailable);
        let mut ssh = interruptible("nothing was started", logins).await?;
        let down = ssh.extract_if(.., |_, host| host.is_down).collect::<BTreeMap<_, _>>();
        let mut batches: Vec<_> = down.keys().map(|host| vec![host.clone()]).collect();
        let mut rows = not_started(down.keys().cloned());
        let mut ended = Ok(());
        if !self.dry_run {
            ended = interruptible(INTERRUPTED, self.revive_all(&down, &job, &mut rows)).await;
        }

        let has_failed = |rows: &Rows| rows.values().any(|row| row.state == Stage::Failed);
        if ended.is_err() || has_failed(&rows) {
            rows.extend(not_started(ssh.into_keys()));
        } else if !ssh.is_empty() || down.is_empty() {
            ended = self.roll(&job, &work, ssh, (&mut rows, &mut batches)).await?;
        }
        if self.dry_run {
            documents.push(self.conclude_plan(&batches));
        } else {
            documents.push(self.conclude(&job, &rows));
        }
        ended.map(|()| !has_failed(&rows))
    }

    async fn revive_all(
        &self,
        down: &BTreeMap<HostName, SshHost>,
        job: &Job,
        rows: &mut Rows,
    ) -> Result<(), CommandError> {
        for (name, host) in down {
            rows.insert(name.clone(), Row::new(Stage::Started, "may have started"));
            let row = revive(name, host, job, self.wait).await;
            self.print_row(name, &row);
            let has_failed = row.state == Stage::Failed;
            rows.insert(name.clone(), row);
            if has_failed {
                break;
            }
        }
        Ok(())
    }

    /// Takes the job over the hosts that run, and adds their rows, or their batches for a dry run.
    /// The inner error has ended a roll that has rows to show.
    async fn roll(
        &self,
        job: &Job,
        work: &Work<'_>,
        ssh: BTreeMap<HostName, SshHost>,
        (rows, batches): (&mut Rows, &mut Vec<Vec<HostName>>),
    ) -> Result<Result<(), CommandError>, CommandError> {
        let connected = self.connection.open().await?;
        connected.announce();
        let access = connected.with_all_voters().await?;
        let hosts: Vec<HostName> = if work.servers.is_empty() {
            select(&self.on, &*connected.store).await?.1.into_keys().collect()
        } else {
            ssh.keys().cloned().collect()
        };
        let gate = Gate {
            pause: self.pause,
            allow_gap: self.allow_gap,
            members_first: job.task.is_upgrade(),
            own: HostName::parse(&access.host).ok(),
        };
        let stored = work.package.as_ref().filter(|_| work.servers.is_empty());
        let on_unavailable =
            if self.skip_unavailable { OnUnavailable::Skip } else { OnUnavailable::Refuse };
        let mut roll = Roll {
            link: &Link { store: store_access::connect(access.clone()), ssh },
            access,
            job: Job { by: connected.by, ..job.clone() },
            package: stored.map_or(&[], |package| &package.bytes),
            gate: (!work.is_ungated).then_some(gate),
            serial: self.serial.count(hosts.len()).max(1),
            wait: self.wait,
            start: if self.resume.is_some() { RollStart::Resume } else { RollStart::Fresh },
            on_failure: if work.keep_going { OnFailure::KeepGoing } else { OnFailure::Halt },
            on_unavailable,
            state: RollState::new(hosts),
            print: &|host, row| self.print_row(host, row),
        };
        if self.dry_run {
            batches.extend(roll.plan().await?);
            return Ok(Ok(()));
        }
        let ended = interruptible(INTERRUPTED, roll.run()).await;
        roll.note_shown_failures().await;
        lock::release().await;
        rows.extend(roll.state.into_rows());
        Ok(ended)
    }

    fn print_row(&self, host: &HostName, row: &Row) {
        if !self.json {
            print(&render(host, row));
        }
    }

    /// Prints the order of a dry run, or returns it for `--json`.
    fn conclude_plan(&self, batches: &[Vec<HostName>]) -> Value {
        let batches: Vec<Vec<&str>> = batches.iter().map(|batch| names(batch)).collect();
        for (number, batch) in (1..).zip(&batches).filter(|_| !self.json) {
            print(&format!("{number:3}. {}\n", batch.join(" ")));
        }
        json!({"v": 1, "batches": batches})
    }

    /// Prints how to go on, or returns all rows for `--json`.
    fn conclude(&self, job: &Job, rows: &Rows) -> Value {
        let hosts_in = |stage| -> Vec<&str> {
            rows.iter()
                .filter(|(_, row)| row.state == stage)
                .map(|(host, _)| host.as_str())
                .collect()
        };
        let next = if job.task.is_upgrade() && !hosts_in(Stage::Failed).is_empty() {
            "fix the failure, and repeat the command without --resume".to_owned()
        } else {
            format!("repeat the command with --resume {}", job.id)
        };
        for (stage, text) in [
            (Stage::Started, "started; for the result"),
            (Stage::NotStarted, "not started; to go on"),
        ] {
            let hosts = hosts_in(stage);
            if quorate_fleet::roll::has_begun(rows) && !hosts.is_empty() && !self.json {
                print(&line(hosts.join(" "), &format!("{text}, {next}")));
            }
        }
        if matches!(job.task, Task::Command { .. }) && !hosts_in(Stage::Started).is_empty() {
            say("job", &format!("to stop the command, run `quorate cancel {}`", job.id));
        }

        let entry = |(host, row): (&HostName, &Row)| {
            let mut entry = json!(row);
            entry["host"] = host.as_str().into();
            entry
        };
        json!({"v": 1, "job": job.id, "hosts": rows.iter().map(entry).collect::<Vec<_>>()})
    }
}

fn not_started(hosts: impl IntoIterator<Item = HostName>) -> Rows {
    RollState::new(hosts).into_rows().collect()
}

impl Work<'_> {
    async fn log_in(
        &self,
        task: &Task,
        may_skip: bool,
    ) -> Result<BTreeMap<HostName, SshHost>, CommandError> {
        let mut hosts = BTreeMap::new();
        let Some(package) = self.package.as_ref().filter(|_| !self.servers.is_empty()) else {
            return Ok(hosts);
        };
        // A package of quorate installs itself.
        let own = matches!(task, Task::Etcd(_)).then(|| Package::read(None)).transpose()?;
        let runner = own.as_ref().unwrap_or(package);
        for server in self.servers {
            let named = |why: &str| CommandError::failed(format!("{}: {why}", server.host));
            let (name, host) = match SshHost::open(server, runner, package).await {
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
    let tone = match row.state {
        Stage::Done => Tone::Good,
        Stage::Failed => Tone::Bad,
        _ => Tone::Changed,
    };
    let mut text = result_line(host, tone, &row.text);
    let Some(Outcome { stdout, stderr, stdout_cut, stderr_cut, background, .. }) = &row.result
    else {
        return text;
    };
    if let Some(why) = row.result.as_ref().and_then(|outcome| outcome.failed_drain.as_ref()) {
        text += &line("", &format!("[warning: {why}]"));
    }
    for (output, cut) in [(stdout, stdout_cut), (stderr, stderr_cut)] {
        if *cut > 0 {
            text += &line("", &format!("[the first {cut} bytes are left out]"));
        }
        text.extend(output.lines().map(|output| line("", output)));
    }
    if *background {
        text += &line("", "[a process runs on in the background; its output is dropped]");
    }
    text
}
