//! `cargo xtask chaos`: injects scheduled faults into real nodes while clients write and read. The
//! command then repairs the nodes, and compares the data in the store with the responses that
//! clients received.
//!
//! The faults are injected with `cargo xtask cluster`. A schedule is a timed list of faults,
//! generated from a random seed. Each schedule runs on its own cluster and adds a line to a history
//! file. The same seed also generates the faults for the collected files; see [`collected`].

mod clients;
mod collected;
mod deploys;
mod history;
mod node_graph;
mod programs;
mod recipes;
mod record;
mod report;
mod schedule;

use std::collections::BTreeMap;
use std::fs::{self, OpenOptions};
use std::io::{ErrorKind, Write};
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::process::{ExitCode, Stdio};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context, bail};
use clap::ValueEnum;
use serde_json::{Value, json};
use tokio::task::JoinSet;
use tonic::transport::ClientTlsConfig;

use self::clients::Store;
use self::collected::{FileOutcome, FileResults, Plan, Variant};
use self::deploys::Attempt;
use self::history::{Op, Verdict};
use self::programs::Programs;
use self::record::Row;
use self::schedule::{Action, Bad, Event, Frame, Kind, describe};
use crate::processes::certificates::Certificates;
use crate::processes::member::Member;
use lab::Lab;
use lab::paths::{self, Exit};
use lab::project::STATE;
use lab::ui::counted;

/// Time limit for the cluster to become healthy and collect all exports. The clock starts after the
/// last fault has been repaired. The repairs themselves are not timed, because they take longer on
/// slow machines.
const CONVERGED: Duration = Duration::from_secs(15);
/// Time after which the test stops waiting for a cluster to recover.
const GIVEN_UP: Duration = Duration::from_secs(60);
/// How long the test's final deploy waits for the repaired nodes to become healthy. Only tests with
/// TLS use deploys.
const REPAIR: &str = "45s";
/// Time between two checks of a recovering cluster. Each check starts a process in every node, and
/// these processes slow the recovery.
const LOOK_AGAIN: Duration = Duration::from_millis(500);
/// Time limit for a command.
const VERB: Duration = Duration::from_secs(150);
/// How long to retry a command whose failure may be temporary. For example:
///
/// - Adding a node needs a join token from an existing node, which may have only just restarted.
/// - Pausing a node can fail on a busy machine while the node is starting many processes.
const TOKEN: Duration = Duration::from_secs(10);
/// `cargo xtask cluster` exits with this code if it cannot inject a fault on this machine.
const NO_EFFECT: i32 = Exit::NO_EFFECT as i32;
/// The number of voters that each cluster should have.
const VOTERS: &str = "3";

/// The arguments of `cargo xtask chaos`.
#[derive(clap::Args)]
#[command(after_long_help = include_str!("help.txt").trim_end())]
pub(crate) struct Args {
    /// Random seeds, for example `7` or `1..200` (inclusive). Each seed generates one schedule of
    /// faults
    #[arg(long, default_value = "1..10", value_parser = seeds)]
    seeds: RangeInclusive<u64>,
    /// How long to inject faults in each test
    #[arg(long = "for", value_name = "DURATION", default_value = "30s")]
    #[arg(value_parser = lab::duration::parse)]
    over: Duration,
    /// How many tests run at the same time, each with its own cluster
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u8).range(1..=8))]
    jobs: u8,
    /// Run the clusters with TLS and join tokens; required for `--kinds deploy` and `--kinds
    /// rollback`
    #[arg(long)]
    #[arg(required_if_eq_any([("kinds", "deploy"), ("kinds", "rollback")]))]
    tls: bool,
    /// Number of nodes in each cluster
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u8).range(4..=7))]
    nodes: u8,
    /// Kinds of faults to inject; separate several with commas [default: all]
    #[arg(long, value_enum, value_delimiter = ',', value_name = "KIND")]
    kinds: Vec<Kind>,
    /// Run only this test [default: both tests for each seed]
    #[arg(long, value_enum, value_name = "TEST", conflicts_with = "kinds")]
    only: Option<Subject>,
    /// In the `files` test, run this quorate binary of the previous generation on every second
    /// host. Before the operator's edits, those hosts must refuse a deploy, and are then upgraded
    #[arg(long, value_name = "PATH")]
    older_agent: Option<PathBuf>,
    /// In the `files` test, freeze processes until their 60-second leases really expire, instead of
    /// revoking the leases early
    #[arg(long)]
    whole_leases: bool,
    /// Print the planned faults without injecting them
    #[arg(long)]
    plan: bool,
    /// Skip the random seeds that were already tested with the same build and settings (see
    /// --history)
    #[arg(long)]
    resume: bool,
    /// Write a Markdown report of the faults and results to this file
    #[arg(long, value_name = "FILE")]
    report: Option<PathBuf>,
    /// Append the test result for each random seed to this history file [default:
    /// chaos/history.jsonl in the target directory]
    #[arg(long, value_name = "FILE")]
    history: Option<PathBuf>,
}

/// One of the two tests of a seed.
#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Subject {
    /// Check that etcd loses no confirmed write while nodes in containers fail
    Store,
    /// Check every version of every collected file, on hosts that run as processes without TLS
    Files,
}

impl Args {
    /// The settings that the schedules depend on.
    fn frame(&self) -> Frame {
        let all = self.kinds.is_empty();
        let mut kinds = if all { Kind::value_variants() } else { &self.kinds }.to_vec();
        match self.only {
            Some(subject) => kinds.retain(|it| it.is_for_files() == (subject == Subject::Files)),
            None if all && self.tls => kinds.retain(|kind| !kind.is_for_files()),
            None => {}
        }
        Frame { nodes: self.nodes, over: self.over, tokens: self.tls, kinds }
    }

    /// The faults for the collected files, unless that test is left out.
    fn plan_for_files(&self, seed: u64) -> Option<Plan> {
        let is_mixed = self.older_agent.is_some();
        Plan::new(seed, &self.frame(), Variant { is_mixed, has_whole_leases: self.whole_leases })
    }
}

fn seeds(text: &str) -> Result<RangeInclusive<u64>, String> {
    let number = |text: &str| text.parse::<u64>().map_err(|_| format!("`{text}` is not a number"));
    let (first, last) = text.split_once("..").unwrap_or((text, text));
    let (first, last) = (number(first)?, number(last)?);
    if first > last { Err(format!("{first} is greater than {last}")) } else { Ok(first..=last) }
}

/// The results of one schedule.
struct Outcome {
    ops: Vec<Op>,
    verdict: Verdict,
    /// Network faults that this machine does not support, each with the reason.
    refused: Vec<(Kind, String)>,
    /// The versions of quorate, etcd and the kernel, and the number of processors.
    versions: BTreeMap<String, String>,
    /// How many Raft terms had an elected leader, according to etcd's log files.
    elections: usize,
    /// The time from the repair of the last fault until the cluster was healthy.
    converged: Option<Duration>,
    /// How long the new exports took to reach every node after the last fault was repaired.
    spread: Option<Duration>,
    /// Nodes that applied an incomplete deploy, or a deploy meant for other nodes.
    misled: Vec<String>,
}

impl Outcome {
    /// All problems as text, the worst first.
    fn wrong(&self) -> Vec<String> {
        let is_timed = std::env::var_os("QUORATE_SPEED_LIMITS").is_none_or(|value| value != "off");
        let limit = if is_timed { CONVERGED } else { GIVEN_UP };
        let mut wrong = self.verdict.wrong();
        wrong.extend(self.misled.iter().cloned());
        for (what, took) in [
            ("the nodes did not become healthy", self.converged),
            ("some exports did not reach all nodes", self.spread),
        ] {
            let late = took.is_none_or(|took| took > limit);
            let text = || format!("{what} within {} s", limit.as_secs());
            wrong.extend(late.then(text));
        }
        wrong
    }
}

/// Runs the schedules. Exits with 1 if the cluster of any schedule lost data, did not recover in
/// time, or had a wrong collected file.
pub(crate) fn run(args: Args) -> anyhow::Result<ExitCode> {
    let frame = args.frame();
    let tests_files = frame.kinds.iter().any(|kind| kind.is_for_files());
    if !tests_files && (args.older_agent.is_some() || args.whole_leases) {
        let text = "--older-agent and --whole-leases need the test of the files; pass --only files";
        return Err(Exit::error(Exit::USAGE, text));
    }
    if args.tls && !frame.tests_store() {
        return Err(Exit::error(Exit::USAGE, "the test of the files has no TLS; leave out --tls"));
    }
    if args.plan {
        for seed in args.seeds.clone() {
            if frame.tests_store() {
                println!("seed {seed}: {}", describe(&schedule::plan(seed, &frame)));
            }
            if let Some(plan) = args.plan_for_files(seed) {
                println!("seed {seed}, files: {plan}");
            }
        }
        return Ok(ExitCode::SUCCESS);
    }
    let folder = paths::target().join("chaos");
    fs::create_dir_all(&folder)?;
    let file = args.history.clone().unwrap_or_else(|| folder.join("history.jsonl"));
    let build = programs::now(frame.tests_store())?;
    let programs = tests_files.then(|| Programs::find(args.older_agent.as_deref())).transpose()?;
    let asked = |seed| {
        let files = args.plan_for_files(seed).zip(programs.as_ref());
        let files = files.map(|(plan, programs)| FileResults::asked(&plan, programs));
        Row { files, ..Row::asked(seed, &frame, &schedule::plan(seed, &frame), &build) }
    };
    let asked: Vec<Row> = args.seeds.clone().map(asked).collect();
    let played = || match fs::read_to_string(&file) {
        Ok(text) => Ok(record::last(&record::read(&text), &asked)),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Default::default()),
        Err(error) => Err(error).with_context(|| format!("cannot read {}", file.display())),
    };
    let mut left = asked.clone();
    if args.resume {
        let (there, _) = played()?;
        left.retain(|row| there.iter().all(|old| old.seed != row.seed));
        println!(
            "{} of {} schedules have already run; see {}",
            there.len(),
            asked.len(),
            file.display()
        );
    }
    side_by_side(&args, programs.as_ref(), &Mutex::new(left.into_iter()), &folder, &file)?;
    let (rows, before) = played()?;
    let failed: Vec<String> =
        rows.iter().filter(|row| !row.fine).map(|row| row.seed.to_string()).collect();
    let fine = rows.len() - failed.len();
    if tests_files {
        println!("{}", report::findings_line(&rows));
    }
    let passed = if frame.tests_store() { "recovered without lost writes" } else { "passed" };
    println!("{fine} of {} schedules {passed}", rows.len());
    if let Some(file) = &args.report {
        fs::write(file, report::markdown(&rows, &before))?;
        println!("report  {}", file.display());
    }
    if failed.is_empty() {
        return Ok(ExitCode::SUCCESS);
    }
    let text = format!(
        "schedules with these seeds failed: {}; to repeat one: --seeds N",
        failed.join(", ")
    );
    Err(Exit::error(Exit::FAILED, text))
}

/// Runs the schedules in `left`, several at once.
fn side_by_side(
    args: &Args,
    programs: Option<&Programs>,
    left: &Mutex<std::vec::IntoIter<Row>>,
    folder: &Path,
    file: &Path,
) -> anyhow::Result<()> {
    let work = || -> anyhow::Result<()> {
        loop {
            let next = left.lock().unwrap_or_else(PoisonError::into_inner).next();
            let Some(row) = next else { return Ok(()) };
            one(row, args, programs, folder, file)?;
        }
    };
    std::thread::scope(|scope| {
        let jobs: Vec<_> = (0..args.jobs).map(|_| scope.spawn(work)).collect();
        let ends = jobs.into_iter().map(|job| job.join());
        // Wait for all jobs before reporting the first error.
        let ends: Vec<_> = ends.collect();
        ends.into_iter().try_for_each(|end| match end {
            Ok(end) => end,
            Err(_) => bail!("a job panicked"),
        })
    })
}

/// Runs the tests of one seed, and prints and records the results.
///
/// # Errors
/// Fails only on problems that would affect all schedules: no cluster can be created, or the
/// results cannot be written.
fn one(
    row: Row,
    args: &Args,
    programs: Option<&Programs>,
    folder: &Path,
    file: &Path,
) -> anyhow::Result<()> {
    let day = humantime::format_rfc3339_seconds(SystemTime::now()).to_string();
    let mut row = Row { day: day.chars().take(10).collect(), fine: true, ..row };
    if args.frame().tests_store() {
        row = test_store(row, args, folder)?;
    }
    if let Some((plan, programs)) = args.plan_for_files(row.seed).zip(programs) {
        let outcome = collected::run(&plan, programs, folder)?;
        lab::wait_if_ending();
        print!("{}", lines_for_files(row.seed, &outcome));
        row.versions.entry("etcd".to_owned()).or_insert_with(|| programs.etcd_version.clone());
        row.add_files(outcome);
    }
    let mut history = OpenOptions::new().append(true).create(true).open(file)?;
    Ok(history.write_all(format!("{}\n", serde_json::to_string(&row)?).as_bytes())?)
}

/// Runs one schedule on its own cluster, prints the results, and adds them to the row.
fn test_store(row: Row, args: &Args, folder: &Path) -> anyhow::Result<Row> {
    let seed = row.seed;
    let events = schedule::plan(seed, &args.frame());
    let name = format!("chaos-{:04x}-{}", std::process::id() & 0xffff, seed % 1000);
    let lab = Lab::promised(&name, args.nodes, None)?;
    let runtime =
        tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    let outcome = runtime.block_on(play(&name, &events, args));
    // An interrupted test must not record a result. So after a signal such as SIGINT, this call
    // blocks until the signal handler ends the process.
    lab::wait_if_ending();
    let row = match &outcome {
        Ok(outcome) => row.played(&events, outcome),
        Err(failure) => row.broken_off(format!("{failure:#}").trim()),
    };
    let mut said = line(&row);
    if !row.fine {
        keep(&runtime, &lab, seed)?;
        let all = outcome.as_ref().map_or(&[][..], |outcome| &outcome.ops);
        said.push_str(&blame(folder, &row, all)?);
    }
    // Print everything with one call, because other jobs print at the same time.
    print!("{said}");
    lab.down()?;
    Ok(row)
}

async fn play(cluster: &str, events: &[Event], args: &Args) -> anyhow::Result<Outcome> {
    let nodes = args.nodes.to_string();
    let insecure: &[&str] = if args.tls { &[] } else { &["--insecure"] };
    let up = [&["up", "--nodes", &nodes, "--voters", VOTERS], insecure].concat();
    // With TLS, the nodes get their graph from deploys instead of local graph files.
    let first = directory(0, args)?;
    let site = first.as_ref().map(|(_, site)| site.as_str());
    let start = up
        .iter()
        .copied()
        .chain(["--wait", "60s"])
        .chain(site.iter().flat_map(|site| ["--deploy", site]));
    must(cluster, &start.collect::<Vec<_>>()).await?;
    let versions = versions(cluster).await?;
    // Ignore the exit code: `status` prints the addresses even if the cluster is unhealthy.
    let (_, text) = verb(cluster, &["status", "--json"]).await?;
    let status: Value = serde_json::from_str(&text).with_context(|| text.clone())?;
    let nodes = status["nodes"].as_array().into_iter().flatten();
    let endpoints = nodes.filter_map(|node| node["client"].as_str()).enumerate();
    let mut members = Vec::new();
    for (index, address) in endpoints {
        let node = format!("h{}", index + 1);
        let tls = if args.tls { Some(certificates(cluster, &node).await?) } else { None };
        members.push(Member::tcp(address, tls));
    }
    let store = Store::new(members);
    if first.is_none() {
        publish(cluster, 0).await?;
    }
    let work = store.work();
    let start = tokio::time::Instant::now();
    let mut requests = JoinSet::new();
    let (refused, mut attempts) = trouble(cluster, start, events, &mut requests).await?;
    tokio::time::sleep_until(start + args.over).await;
    if args.tls {
        // Remove the network faults first, to restore the quorum. Without a quorum, the cluster
        // cannot create join tokens for new nodes.
        must(cluster, &["heal"]).await?;
        // Start all stopped nodes, because `up` below fails if a node has exited. Ignore the exit
        // code: `start` fails if no node is stopped.
        verb(cluster, &["start", "--all"]).await?;
        // Resume all nodes, because a deploy or rollback cannot finish while its node is paused.
        verb(cluster, &["unpause", "--all"]).await?;
    }
    // Wait for the deploys and rollbacks that are still running. Otherwise, one of them could
    // overwrite the final deploy below.
    for request in requests.join_all().await {
        request?;
    }
    let last = attempts.iter().map(|one| one.number).max().unwrap_or_default() + 1;
    let after = directory(last, args)?;
    let site = after.as_ref().map(|(_, site)| site.as_str());
    attempts.push(Attempt { number: last, on: None });
    // Restore the cluster with `cluster up`. With TLS, `up` also deploys a new graph. Before that
    // deploy, `up` must wait until the cluster is healthy (`--wait`).
    let wait: &[&str] = if args.tls { &["--wait", REPAIR] } else { &["--no-wait"] };
    let deploy = site.iter().flat_map(|site| ["--deploy", site]);
    let repair = up.iter().chain(wait).copied().chain(deploy);
    // The `up` command fails until one of the nodes accepts the deploy, so try it repeatedly.
    let within = if args.tls { GIVEN_UP } else { TOKEN };
    let (exit, printed) = insist(cluster, &repair.collect::<Vec<_>>(), within).await?;
    if exit != 0 {
        bail!("restoring the cluster after the faults failed with exit code {exit}: {printed}");
    }
    must(cluster, &["heal"]).await?;
    let healed = Instant::now();
    if after.is_none() {
        publish(cluster, last).await?;
    }
    let (converged, spread) =
        tokio::try_join!(converged(cluster, healed), spread(cluster, healed, last, args.nodes))?;
    let kept = tokio::task::block_in_place(|| {
        drop(work);
        store.kept()
    });
    let (kept, counter) = kept.context("cannot read the store after repairing all faults")?;
    let ops = store.ops();
    let misled = misled(cluster, args, &attempts).await?;
    let elections = elections(cluster).await?;
    let verdict = history::judge(&ops, &kept, counter, &elections);
    let elections = elections.len();
    Ok(Outcome { ops, verdict, refused, versions, elections, converged, spread, misled })
}

/// Creates a temporary directory to deploy. Returns the `TempDir` and its path. Dropping the
/// `TempDir` deletes the directory. Returns `None` if `--tls` is off, because clusters without TLS
/// use local graph files instead of deploys.
fn directory(number: u32, args: &Args) -> anyhow::Result<Option<(tempfile::TempDir, String)>> {
    let made = args.tls.then(|| deploys::directory(number)).transpose()?;
    Ok(made.map(|made| {
        let path = made.path().display().to_string();
        (made, path)
    }))
}

/// Checks the deploys on each node. Reports partly applied deploys. Also reports deploys that ran
/// on the wrong node.
async fn misled(cluster: &str, args: &Args, attempts: &[Attempt]) -> anyhow::Result<Vec<String>> {
    let mut wrong = Vec::new();
    for node in (1..=args.nodes).filter(|_| args.tls) {
        let words = ["exec", &format!("h{node}"), "--", deploys::READ];
        wrong.extend(deploys::wrong(node, &verb(cluster, &words).await?.1, attempts));
    }
    Ok(wrong)
}

/// Runs each event at its scheduled time. Returns two lists: the network faults that this machine
/// does not support, and the attempted deploys.
///
/// Deploys and rollbacks can block while the cluster has no quorum. They therefore run as
/// background tasks in `requests`, so that the next event starts on time.
async fn trouble(
    cluster: &str,
    start: tokio::time::Instant,
    events: &[Event],
    requests: &mut JoinSet<anyhow::Result<()>>,
) -> anyhow::Result<(Vec<(Kind, String)>, Vec<Attempt>)> {
    let (mut refused, mut attempts) = (Vec::new(), vec![Attempt { number: 0, on: None }]);
    for Event { at, action } in events {
        tokio::time::sleep_until(start + *at).await;
        if let Action::Deploy(number, on) = action {
            attempts.push(Attempt { number: *number, on: *on });
            let site = deploys::directory(*number)?;
            let path = site.path().display().to_string();
            let mut words = ["deploy", &path, "--wait", "0"].map(str::to_owned).to_vec();
            words.extend(on.iter().flat_map(|n| ["--on".to_owned(), format!("h{n}")]));
            requests.spawn(request(cluster.to_owned(), words, Some(site)));
            continue;
        }
        if matches!(action, Action::Rollback(_)) {
            requests.spawn(request(cluster.to_owned(), words(action), None));
            continue;
        }
        let patient = matches!(action, Action::Join(_) | Action::Pause(_));
        let within = if patient { TOKEN } else { Duration::ZERO };
        let (exit, text) = insist(cluster, &words(action), within).await?;
        match (exit, action.kind()) {
            // A size change fails if the cluster has no quorum. Ignore that failure and continue.
            (0, _) | (_, Some(Kind::Size)) => {}
            (NO_EFFECT, Some(kind @ (Kind::Loss | Kind::Delay | Kind::Rate))) => {
                refused.push((kind, text.trim().trim_start_matches("error: ").to_owned()));
            }
            _ => bail!("{action}: exit {exit}: {text}"),
        }
    }
    Ok((refused, attempts))
}

/// Runs a deploy or a rollback. The parameter `_directory` holds the temporary directory with the
/// files of the deploy. Dropping that value deletes the directory, so this function keeps the value
/// until the command has ended.
///
/// Ignores the exit code: while faults are active, the command is expected to fail at times. For
/// example, there may be no quorum or no running node.
async fn request(
    cluster: String,
    words: Vec<String>,
    _directory: Option<tempfile::TempDir>,
) -> anyhow::Result<()> {
    verb(&cluster, &words).await.map(drop)
}

/// Reads the versions of quorate, etcd and the kernel, and the number of processors.
async fn versions(cluster: &str) -> anyhow::Result<BTreeMap<String, String>> {
    let command = "quorate --version; etcd --version | head -n 1";
    let text = must(cluster, &["exec", "h1", "--", command]).await?;
    let number = |line: &str| {
        let mut words = line.split_whitespace().map(|word| word.trim_start_matches('v'));
        words.find(|word| word.starts_with(|c: char| c.is_ascii_digit())).map(str::to_owned)
    };
    let kernel = fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default();
    // Remove the distribution's suffix from the kernel version.
    let kernel = kernel.trim().split('-').next().unwrap_or_default().to_owned();
    let processors = std::thread::available_parallelism().map_or(1, usize::from);
    let asked = ["quorate", "etcd"].into_iter().zip(text.lines().map(number));
    let asked = asked.filter_map(|(name, version)| Some((name, version?)));
    let machine = [("kernel", kernel), ("processors", processors.to_string())];
    Ok(asked.chain(machine).map(|(name, version)| (name.to_owned(), version)).collect())
}

/// Gives each node a graph that exports this edition of a backend.
async fn publish(cluster: &str, edition: u32) -> anyhow::Result<()> {
    let file = tempfile::NamedTempFile::new()?;
    fs::write(file.path(), node_graph::text(edition))?;
    let from = file.path().display().to_string();
    must(cluster, &["cp", &from, &format!("all:{}", node_graph::PATH)]).await.map(drop)
}

/// Waits until the exports have reached all nodes. Each node must list this edition of all
/// backends. Returns the time since `start`, or `None` after a timeout.
async fn spread(
    cluster: &str,
    start: Instant,
    edition: u32,
    nodes: u8,
) -> anyhow::Result<Option<Duration>> {
    while start.elapsed() < GIVEN_UP {
        let (_, printed) = verb(cluster, &["exec", "--all", "--", node_graph::READ]).await?;
        if node_graph::has_spread(&printed, edition, nodes) {
            return Ok(Some(start.elapsed()));
        }
        tokio::time::sleep(LOOK_AGAIN).await;
    }
    Ok(None)
}

/// Searches etcd's log files on all nodes, and returns the leaders that were elected in each term.
async fn elections(cluster: &str) -> anyhow::Result<history::Elections> {
    let command = format!("grep -h 'elected leader' {STATE}/etcd.log* || true");
    // Ignore the exit code: a removed node has no logs, but the logs of the other nodes are enough.
    let (_, logs) = verb(cluster, &["exec", "--all", "--", &command]).await?;
    Ok(history::elections(&logs))
}

/// Builds the TLS settings for requests to a node's etcd, from that node's own certificates. While
/// its etcd runs, the node is a member, so it may write every key.
async fn certificates(cluster: &str, node: &str) -> anyhow::Result<ClientTlsConfig> {
    let folder = tempfile::tempdir()?;
    for name in Certificates::NAMES {
        let to = folder.path().join(name).display().to_string();
        must(cluster, &["cp", &format!("{node}:{STATE}/tls/{name}"), &to]).await?;
    }
    Ok(Certificates::in_folder(folder.path()).client()?.domain_name(node))
}

/// The arguments of `cargo xtask cluster` for an action.
fn words(action: &Action) -> Vec<String> {
    let host = |n: &u8| format!("h{n}");
    let all = |words: &[&str]| words.iter().map(|word| (*word).to_owned()).collect();
    match action {
        Action::Kill(n) => all(&["kill", &host(n)]),
        Action::KillAll(nodes) => all(&["kill", &schedule::hosts(nodes)]),
        Action::Stop(n) => all(&["stop", &host(n)]),
        Action::Start(n) => all(&["start", &host(n)]),
        Action::Pause(n) => all(&["pause", &host(n)]),
        Action::Unpause(n) => all(&["unpause", &host(n)]),
        Action::Leave(n) => all(&["node", "rm", &host(n), "--no-wait"]),
        Action::Join(n) => all(&["node", "add", &host(n), "--no-wait"]),
        Action::Cut(nodes) => all(&["partition", &schedule::hosts(nodes)]),
        Action::Mute(nodes) => all(&["partition", &schedule::hosts(nodes), "--one-way"]),
        Action::Worsen(n, Bad::Loss(percent)) => {
            all(&["loss", &host(n), "--pct", &percent.to_string()])
        }
        Action::Worsen(n, Bad::Delay(ms)) => all(&["delay", &host(n), "--ms", &ms.to_string()]),
        Action::Worsen(n, Bad::Rate(kbit)) => all(&["rate", &host(n), "--kbit", &kbit.to_string()]),
        Action::Heal => all(&["heal"]),
        Action::Resize(n, size) => {
            let size = size.to_string();
            all(&["exec", &host(n), "--", "quorate", "cluster", "size", &size, "--no-wait"])
        }
        Action::Rollback(n) => {
            all(&["exec", &host(n), "--", "quorate", "deploy", "rollback", "--wait", "0"])
        }
        // The arguments of a deploy are built later, when its directory has been created.
        Action::Deploy(..) => Vec::new(),
    }
}

/// Waits until the cluster is healthy; returns the time since `start`.
async fn converged(cluster: &str, start: Instant) -> anyhow::Result<Option<Duration>> {
    // Poll the status, because no event reports that the cluster is healthy.
    while start.elapsed() < GIVEN_UP {
        if verb(cluster, &["status"]).await?.0 == 0 {
            return Ok(Some(start.elapsed()));
        }
        tokio::time::sleep(LOOK_AGAIN).await;
    }
    Ok(None)
}

async fn must(cluster: &str, words: &[&str]) -> anyhow::Result<String> {
    let (exit, text) = verb(cluster, words).await?;
    if exit == 0 { Ok(text) } else { bail!("{}: exit {exit}: {text}", words.join(" ")) }
}

/// Retries a command until it succeeds or `within` has passed. Some failures are temporary: for
/// example, a node that has just started cannot create a join token yet.
async fn insist(
    cluster: &str,
    words: &[impl AsRef<str>],
    within: Duration,
) -> anyhow::Result<(i32, String)> {
    let start = Instant::now();
    loop {
        let (exit, text) = verb(cluster, words).await?;
        if exit == 0 || start.elapsed() >= within {
            return Ok((exit, text));
        }
    }
}

/// Runs `cargo xtask cluster`; returns the exit code and the output.
async fn verb(cluster: &str, words: &[impl AsRef<str>]) -> anyhow::Result<(i32, String)> {
    let mut command = tokio::process::Command::new(lab::cargo::part_of_toolkit("xtask")?);
    command.arg("cluster").args(words.iter().map(AsRef::as_ref)).env("QUORATE_CLUSTER", cluster);
    command.stdin(Stdio::null()).kill_on_drop(true);
    let output = tokio::time::timeout(VERB, command.output()).await;
    let output = output.with_context(|| format!("timed out after {} s", VERB.as_secs()))??;
    let (out, err) =
        (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    Ok((output.status.code().unwrap_or(-1), format!("{out}{err}")))
}

fn line(row: &Row) -> String {
    let ms = |ms: Option<u64>| report::took(ms.map(Duration::from_millis));
    let mut text = format!(
        "seed {:<4} {:>9}  {:5} writes  {:5} reads  lost {}  twice {}  stale {}  leaders {}  \
         largest gap {:>6}  converged {}  exports {}\n",
        row.seed,
        counted(row.faults.values().sum(), "fault"),
        row.writes,
        row.reads,
        row.lost,
        row.twice,
        row.stale,
        row.elections,
        ms(Some(row.gap_ms)),
        ms(row.converged_ms),
        ms(row.exports_ms),
    );
    for (kind, why) in &row.refused {
        text.push_str(&format!("  no {}: {}\n", kind.name(), why));
    }
    text
}

fn lines_for_files(seed: u64, outcome: &FileOutcome) -> String {
    let results = &outcome.results;
    let mut text = format!(
        "seed {seed:<4} {:>9}  {:5} versions of files  {:5} reloads  unread {}  findings {}\n",
        counted(outcome.faults.len(), "fault"),
        results.versions,
        results.reloads,
        results.unread,
        results.findings.values().sum::<usize>(),
    );
    text.extend(outcome.wrong.iter().map(|wrong| format!("  {wrong}\n")));
    if let Some(folder) = &outcome.evidence {
        text.push_str(&format!(
            "  all findings, the timeline and the logs: {}\n",
            folder.display()
        ));
    }
    text
}

/// Saves the clients' requests to a file after a test run has failed its checks. Returns a message
/// with the problems and the file's path.
fn blame(folder: &Path, row: &Row, ops: &[Op]) -> anyhow::Result<String> {
    let path = folder.join(format!("seed-{}.json", row.seed));
    let ops: Vec<Value> = ops.iter().map(Op::json).collect();
    fs::write(&path, json!({"schedule": row.schedule, "ops": ops}).to_string())?;
    let (wrong, schedule) = (row.wrong.join("; "), &row.schedule);
    Ok(format!("  {wrong}; schedule: {schedule}\n  full history: {}\n", path.display()))
}

/// Saves the status of the cluster and the logs of its nodes in `chaos/seed-N` below the target
/// folder.
fn keep(runtime: &tokio::runtime::Runtime, lab: &Lab, seed: u64) -> anyhow::Result<()> {
    let folder = paths::target().join("chaos").join(format!("seed-{seed}"));
    fs::create_dir_all(&folder)?;
    for (file, words) in [
        ("status", &["status"][..]),
        ("members", &["exec", "--all", "--", "quorate cluster status"]),
    ] {
        fs::write(folder.join(file), runtime.block_on(verb(lab.name(), words))?.1)?;
    }
    for node in lab.nodes() {
        let lines = lab.logs(&node).unwrap_or_default();
        fs::write(folder.join(format!("{node}.log")), lines.join("\n"))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seeds_are_a_number_or_an_inclusive_range() {
        for (text, wanted) in [
            ("7", Some(7..=7)),
            ("1..200", Some(1..=200)),
            ("3..3", Some(3..=3)),
            ("3..2", None),
            ("", None),
            ("a..b", None),
        ] {
            assert_eq!(seeds(text).ok(), wanted, "{text}");
        }
    }
}
