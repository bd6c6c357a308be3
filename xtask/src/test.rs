//! `cargo xtask test` builds and runs all kinds of tests, and counts the results.
//!
//! If there is no container engine, the tests that need an engine are skipped with a note. On CI, a
//! missing engine is a failure. If at most 12 tests of the same kind fail, they are rerun one
//! after another. The table of results names the tests that passed only on the second attempt. A
//! test that hangs is killed and counts as failed.

mod kinds;
mod outcome;
mod programs;
mod watchdog;

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::process::{Command, ExitCode, ExitStatus};
use std::time::{Duration, Instant};

use anyhow::{Context, anyhow};

use self::kinds::{Kind, Lane, Runner};
use self::outcome::{Counts, Progress, Row};
use self::programs::Built;
use crate::image;
use crate::paths::{self, Exit};
use crate::ui::Ui;

/// The arguments of `cargo xtask test`.
#[derive(clap::Args)]
#[command(after_help = "Examples:
  cargo test --lib                      the agent's unit tests (one minute)
  cargo xtask test --filter cli         only the command-line tests
  cargo test --test life joining        tests in tests/life with `joining` in their name
  cargo xtask book verify --chapter meta
                                        one chapter of the book
  cargo xtask test                      all tests

Without --filter, the tests use the optimised agent that users install. With --filter, the tests \
use the debug build of the agent, which compiles much faster.")]
pub(crate) struct Args {
    /// Also run slow tests, which take several more minutes
    #[arg(long)]
    long: bool,
    /// Run only the groups of tests whose names contain TEXT. The groups include unit, toolkit,
    /// cli, etcd, containers, timing, examples and book
    #[arg(long, value_name = "TEXT")]
    filter: Option<String>,
}

/// Runs the tests and prints a table of the results. The exit code is 1 if any test failed.
pub(crate) fn run(args: Args) -> anyhow::Result<ExitCode> {
    let kinds = kinds::all(&programs::list()?, args.long);
    let wanted = |kind: &&Kind| args.filter.as_ref().is_none_or(|text| kind.name.contains(text));
    let chosen: Vec<&Kind> = kinds.iter().filter(wanted).collect();
    if chosen.is_empty() {
        let names: Vec<&str> = kinds.iter().map(|kind| kind.name.as_str()).collect();
        let message = format!("no kind of test has this name; choose one of {}", names.join(", "));
        return Err(Exit::error(Exit::FAILED, message));
    }
    let ci = std::env::var_os("CI").is_some();
    let built = |kind: &&Kind| matches!(kind.runner, Runner::Programs { .. });
    println!("{}", plan(&chosen, args.filter.is_some()));
    // Build the optimised agent in the background. Most of that build is linking, which uses only
    // one thread. Meanwhile, build the tests and run those that need no agent.
    let mut agent = match (std::env::var_os("QUORATE_AGENT"), &args.filter) {
        (Some(path), _) => Agent::Given(path.into()),
        (None, Some(_)) => Agent::WithTests,
        (None, None) => Agent::build()?,
    };
    let built = if chosen.iter().any(built) { programs::build()? } else { Built::new() };
    let etcd = if chosen.iter().any(|kind| kind.etcd) { etcd()? } else { None };
    let means = TestEnvironment { built, etcd, agent: None, temporary: None };
    let lane = |lane: Lane| -> Vec<&Kind> {
        chosen.iter().copied().filter(|kind| kind.lane == lane).collect()
    };
    let (computing, processes) = (lane(Lane::Compute), lane(Lane::Processes));
    let (containers, alone) = (lane(Lane::Containers), lane(Lane::Alone));
    // Create one temporary directory for the tests in `Lane::Compute`, and another for those in
    // `Lane::Containers`. Some tests count how often an agent wakes up. In a shared directory, the
    // files of unrelated tests would wake that agent through inotify and distort the count.
    let temporary = || {
        // Use a short name, because the length of a socket path is limited.
        let folder = tempfile::Builder::new().prefix("q").rand_bytes(4).tempdir();
        folder.context("cannot make a temporary directory")
    };
    let (temporary, of_containers) = (temporary()?, temporary()?);
    let rows = std::thread::scope(|scope| {
        let others = computing.len() < chosen.len();
        let apart =
            TestEnvironment { temporary: Some(temporary.path().to_owned()), ..means.clone() };
        let computing = scope.spawn(move || run_lane(&computing, &apart, !others, ci));
        if chosen.iter().any(|kind| kind.builds) && image::engine_listens() {
            // Continue after a failure. Only the tests that need the missing tool will fail.
            build_tools().unwrap_or_else(|failure| println!("{failure:#}"));
        }
        if others {
            agent = agent.ready()?;
        }
        let means = TestEnvironment { agent: agent.path(), ..means };
        let live = processes.is_empty();
        let folder = Some(of_containers.path().to_owned());
        let of_containers = TestEnvironment { temporary: folder, ..means.clone() };
        let containers = scope.spawn(move || run_lane(&containers, &of_containers, live, ci));
        let processes = run_lane(&processes, &means, true, ci);
        let broken = |_| anyhow!("a thread of the tests panicked");
        let computing = computing.join().map_err(broken)??;
        let containers = containers.join().map_err(broken)??;
        let alone = run_lane(&alone, &means, true, ci)?;
        let mut rows = Vec::new();
        for run in [computing, processes?, containers, alone].into_iter().flatten() {
            match run {
                Ok(run) => rows.extend(run.finish()?),
                Err(skipped) => rows.push(skipped),
            }
        }
        anyhow::Ok(rows)
    })?;
    print!("\n{}", outcome::table(&rows));
    Ok(if outcome::total(&rows).failed == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Builds `netshim` and the toolkit in advance. Otherwise, the container tests would build these
/// programs on first use. A compiler that runs during the tests takes the processors away from the
/// clusters.
fn build_tools() -> anyhow::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(image::shim())?;
    crate::book::build_toolkit()
}

/// Runs the given kinds of tests one after another. With `live`, their output is printed
/// immediately. Otherwise, each kind's output is printed after all tests of that kind have ended.
///
/// Returns one `Result` for each [`Kind`]. The `Result` is an `Err` if the tests of that kind were
/// skipped, for example because there is no container engine. The `Err` holds the row to print in
/// the table of results.
fn run_lane<'a>(
    kinds: &[&'a Kind],
    means: &TestEnvironment,
    live: bool,
    ci: bool,
) -> anyhow::Result<Vec<Result<FirstRun<'a>, Row>>> {
    let mut runs = Vec::new();
    for kind in kinds {
        let mut output = if live { Output::Live } else { Output::Kept(String::new()) };
        output.line(&format!("\n-- {}", kind.name));
        if kind.engine && !image::engine_listens() {
            runs.push(Err(without_engine(kind, ci)));
            continue;
        }
        let mut means = means.clone();
        if let Some(suite) = kind.suite {
            match etcd_of_release(suite)? {
                Ok(etcd) => means.etcd = Some(etcd),
                Err(why) => {
                    runs.push(Err(without_etcd(kind, &why)));
                    continue;
                }
            }
        }
        runs.push(Ok(FirstRun::of(kind, means, &mut output)?));
        if let Output::Kept(text) = output {
            println!("{text}");
        }
    }
    Ok(runs)
}

/// Where the output of tests goes.
enum Output {
    /// Prints each line immediately.
    Live,
    /// Appends each line to this string.
    Kept(String),
}

impl Output {
    fn line(&mut self, line: &str) {
        match self {
            Output::Live => println!("{line}"),
            Output::Kept(text) => {
                text.push('\n');
                text.push_str(line);
            }
        }
    }
}

/// The programs and directories that tests use.
#[derive(Clone)]
struct TestEnvironment {
    built: Built,
    etcd: Option<PathBuf>,
    /// The agent to test. `None` selects the agent that cargo builds together with the tests.
    agent: Option<PathBuf>,
    /// The directory for temporary files, or `None` for the system's default.
    temporary: Option<PathBuf>,
}

/// The agent to test.
enum Agent {
    /// The agent binary that cargo produces anyway when it builds the tests.
    WithTests,
    /// The optimised agent, while it is being built. Dropping the runtime stops the build.
    Building(tokio::runtime::Runtime, tokio::task::JoinHandle<anyhow::Result<PathBuf>>),
    /// An agent binary at this path. Either the user supplied it, or a release build has produced
    /// it.
    Given(PathBuf),
}

impl Agent {
    /// Starts to build the optimised agent.
    fn build() -> anyhow::Result<Agent> {
        let runtime = tokio::runtime::Builder::new_multi_thread();
        let runtime = { runtime }.worker_threads(1).enable_all().build()?;
        let build = runtime.spawn(image::optimised_agent());
        Ok(Agent::Building(runtime, build))
    }

    /// Waits until the build has finished.
    fn ready(self) -> anyhow::Result<Agent> {
        let Agent::Building(runtime, build) = self else { return Ok(self) };
        runtime.block_on(build)?.map(Agent::Given)
    }

    fn path(&self) -> Option<PathBuf> {
        match self {
            Agent::Given(path) => Some(path.clone()),
            _ => None,
        }
    }
}

/// Describes the tests to run and how long they take.
fn plan(chosen: &[&Kind], some: bool) -> String {
    let names: Vec<&str> = chosen.iter().map(|kind| kind.name.as_str()).collect();
    let names = names.join(", ");
    match some {
        true => format!("Building and running these tests: {names}"),
        false => format!(
            "Building and running all tests: {names}.\nOn 2 processors the first build takes about \
             10 minutes, and the tests take about 10. `cargo xtask test --help` shows how to run \
             fewer tests."
        ),
    }
}

fn without_engine(kind: &Kind, ci: bool) -> Row {
    let note = "no container engine answers; see `cargo xtask doctor`";
    println!("{note}");
    let counts = Counts { passed: 0, failed: usize::from(ci) };
    Row { kind: kind.name.clone(), counts, took: Duration::ZERO, note: note.into() }
}

/// Returns the path of the etcd binary from a Debian release. If that binary is not available, the
/// inner `Err` gives the reason.
fn etcd_of_release(suite: &str) -> anyhow::Result<Result<PathBuf, String>> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    Ok(runtime.block_on(image::etcd_of_release(suite)))
}

/// Returns the table row for tests that were skipped because their etcd version could not be
/// downloaded. These tests do not count as failed.
fn without_etcd(kind: &Kind, why: &str) -> Row {
    let note = format!("not run, no etcd: {why}");
    println!("{note}");
    let counts = Counts { passed: 0, failed: 0 };
    Row { kind: kind.name.clone(), counts, took: Duration::ZERO, note }
}

/// Returns an etcd for the tests. If there is none, every test that needs etcd will fail with a
/// message that explains what to do.
fn etcd() -> anyhow::Result<Option<PathBuf>> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    Ok(runtime
        .block_on(image::etcd(&Ui::new(false, true)))
        .inspect_err(|failure| println!("no etcd: {failure:#}"))
        .ok())
}

/// The results of running one [`Kind`] of test, before any failed tests are repeated.
struct FirstRun<'a> {
    kind: &'a Kind,
    means: TestEnvironment,
    tally: Tally,
    status: ExitStatus,
    took: Duration,
}

impl<'a> FirstRun<'a> {
    /// Runs the tests and forwards their output.
    fn of(kind: &'a Kind, means: TestEnvironment, output: &mut Output) -> anyhow::Result<Self> {
        let started = Instant::now();
        let names = if kind.properties { properties()? } else { BTreeSet::new() };
        let mut tally = Tally { names, ..Tally::default() };
        let status = watch(kind, &kind.runner, (&means, output), &mut tally)?;
        Ok(FirstRun { kind, means, tally, status, took: started.elapsed() })
    }

    /// Repeats the failed tests, if there are only a few. Call this only when no other tests are
    /// running. Returns the row for this [`Kind`] in the table of results. Property tests may get a
    /// second row.
    fn finish(self) -> anyhow::Result<Vec<Row>> {
        let FirstRun { kind, means, mut tally, mut status, took } = self;
        let (started, again) = (Instant::now(), tally.tests_to_repeat());
        let mut recovered = Vec::new();
        if let Some(runner) = kind.runner.repeat(&again).filter(|_| !again.is_empty()) {
            println!("\n-- {}, a second try: {}", kind.name, again.join(", "));
            let mut second = Tally::default();
            let ended = watch(kind, &runner, (&means, &mut Output::Live), &mut second)?;
            recovered = tally.apply_second_attempt(&second);
            if ended.success() && recovered.len() == again.len() {
                status = ended;
            }
        }
        let mut rows = tally.rows(kind, status.success());
        if let Some(row) = rows.first_mut() {
            row.took = took + started.elapsed();
            let failure = (!status.success()).then(|| status.to_string());
            let second = format!("passed at a second try: {}", recovered.join(", "));
            let notes = failure.into_iter().chain((!recovered.is_empty()).then_some(second));
            row.note = notes.collect::<Vec<_>>().join("; ");
        }
        Ok(rows)
    }
}

/// Runs the tests, forwards their output and counts the results. If any test program fails, the
/// function returns the exit status of the first failed program.
fn watch(
    kind: &Kind,
    runner: &Runner,
    (means, output): (&TestEnvironment, &mut Output),
    tally: &mut Tally,
) -> anyhow::Result<ExitStatus> {
    let mut ended = ExitStatus::default();
    for mut command in commands(runner, &means.built)? {
        if let (true, Some(etcd)) = (kind.etcd, &means.etcd) {
            command.env("QUORATE_ETCD", etcd);
        }
        if let (true, Some(agent)) = (kind.etcd, &means.agent) {
            command.env("QUORATE_AGENT", agent);
        }
        if let (true, Some(address)) = (kind.engine, image::engine_address()) {
            command.env("DOCKER_HOST", address);
        }
        if kind.lane == Lane::Compute {
            command = with_low_priority(command);
        }
        command.envs(means.temporary.iter().map(|folder| ("TMPDIR", folder)));
        if kind.waits && std::env::var_os(THREADS).is_none() {
            let cores = std::thread::available_parallelism().map_or(1, usize::from);
            command.env(THREADS, cores.max(MIN_WAITING).to_string());
        }
        let status = follow(command.envs(kind.more), runner.max_silence(), tally, output)?;
        if ended.success() {
            ended = status;
        }
    }
    Ok(ended)
}

/// Lowers a command's priority with `nice`, so that the command does not disturb tests that measure
/// times.
fn with_low_priority(command: Command) -> Command {
    let mut nice = Command::new("nice");
    nice.arg(command.get_program()).args(command.get_args());
    if let Some(folder) = command.get_current_dir() {
        nice.current_dir(folder);
    }
    for (name, value) in command.get_envs() {
        match value {
            Some(value) => nice.env(name, value),
            None => nice.env_remove(name),
        };
    }
    nice
}

/// Runs one program, forwards its output and counts the results. A program that hangs is killed.
fn follow(
    command: &mut Command,
    max_silence: Duration,
    tally: &mut Tally,
    output: &mut Output,
) -> anyhow::Result<ExitStatus> {
    let mut progress = Progress::default();
    let ended = watchdog::run(command, max_silence, |line| {
        output.line(line);
        tally.line(line);
        progress.line(line);
    })?;
    if ended.has_hung {
        let minutes = max_silence.as_secs() / 60;
        output.line(&format!("the tests printed nothing for {minutes} minutes"));
        // The program was killed before it printed its results. Report and count each unfinished
        // test as failed.
        for line in progress.missing_lines() {
            output.line(&line);
            tally.line(&line);
        }
    }
    for process in &ended.killed {
        output.line(&format!("killed a process of the tests: {process}"));
    }
    Ok(ended.status)
}

/// Returns the names of all property tests in the agent's library.
fn properties() -> anyhow::Result<BTreeSet<String>> {
    let mut names = BTreeSet::new();
    let mut folders = vec![paths::root().join("src")];
    while let Some(folder) = folders.pop() {
        for entry in std::fs::read_dir(&folder).with_context(|| folder.display().to_string())? {
            let path = entry?.path();
            if path.is_dir() {
                folders.push(path);
            } else if path.extension().is_some_and(|ext| ext == "rs") {
                names.extend(outcome::properties_of(&std::fs::read_to_string(&path)?));
            }
        }
    }
    Ok(names)
}

/// Returns a unique name for this run.
fn test_run() -> String {
    static STARTED: std::sync::OnceLock<String> = std::sync::OnceLock::new();
    let name = || {
        let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
        format!("{}-{}", std::process::id(), now.unwrap_or_default().as_millis())
    };
    STARTED.get_or_init(name).clone()
}

fn commands(runner: &Runner, built: &Built) -> anyhow::Result<Vec<Command>> {
    let (programs, words) = match runner {
        Runner::Programs { programs, words } => (programs, words),
        Runner::Xtask(words) => {
            let mut command = Command::new(paths::program()?);
            command.args(words).current_dir(paths::root());
            command.env(crate::book::TEST_RUN, test_run());
            return Ok(vec![command]);
        }
    };
    let command = |program| {
        let path = built.get(program).with_context(|| format!("{program:?} was not built"))?;
        let mut command = Command::new(path);
        command.args(words).current_dir(&program.folder);
        Ok(command)
    };
    programs.iter().map(command).collect()
}

/// The numbers of tests that have passed and failed so far.
#[derive(Default)]
struct Tally {
    names: BTreeSet<String>,
    all: Counts,
    properties: Counts,
    summaries: usize,
    /// The names of failed tests.
    failed: Vec<String>,
}

/// The variable that sets how many tests of a program run at once.
const THREADS: &str = "RUST_TEST_THREADS";
/// The minimum number of threads for tests that spend most of their time waiting. This minimum
/// applies even on a machine with few processors.
const MIN_WAITING: usize = 4;

/// The maximum number of failed tests to run again. If more tests fail, none is run again. The
/// limit is this high because one stall of the machine can fail several tests in a row.
const MAX_REPEATED: usize = 12;

impl Tally {
    fn line(&mut self, line: &str) {
        if let Some(counts) = outcome::counts_of_line(line) {
            self.summaries += 1;
            self.all += counts;
        }
        let Some((name, passed)) = outcome::test_of_line(line) else { return };
        if self.names.contains(name.rsplit("::").next().unwrap_or(name)) {
            self.properties += Counts { passed: usize::from(passed), failed: usize::from(!passed) };
        }
        if !passed {
            self.failed.push(name.to_owned());
        }
    }

    /// Returns the failed tests to run again, in case they failed only because the machine was
    /// busy. The list is empty if too many tests failed, or if the output did not name every failed
    /// test. It is also empty if a property test failed, because a second run would generate
    /// different random inputs.
    fn tests_to_repeat(&self) -> Vec<String> {
        let named = self.all.failed == self.failed.len() && self.properties.failed == 0;
        if named && self.failed.len() <= MAX_REPEATED { self.failed.clone() } else { Vec::new() }
    }

    /// Counts the tests that passed on their second attempt as passed, and returns their names.
    /// Changes nothing if the second attempt did not report a result for each test.
    fn apply_second_attempt(&mut self, second: &Tally) -> Vec<String> {
        let is_complete = second.all.passed + second.all.failed == self.failed.len()
            && second.all.failed == second.failed.len();
        if !is_complete {
            return Vec::new();
        }
        self.all = Counts { passed: self.all.passed + second.all.passed, ..second.all };
        self.failed.iter().filter(|name| !second.failed.contains(name)).cloned().collect()
    }

    /// Returns the rows of the table. A program that succeeds without printing a test summary
    /// counts as one passed test. If a program exits with an error but reports no failed tests, the
    /// program itself counts as one failure.
    fn rows(self, kind: &Kind, success: bool) -> Vec<Row> {
        let mut counts = Counts {
            passed: self.all.passed.saturating_sub(self.properties.passed),
            failed: self.all.failed.saturating_sub(self.properties.failed),
        };
        if !success && self.all.failed == 0 {
            counts.failed += 1;
        } else if self.summaries == 0 {
            counts.passed += 1;
        }
        let row = |kind: &str, counts| Row {
            kind: kind.into(),
            counts,
            took: Duration::ZERO,
            note: String::new(),
        };
        let mut rows = vec![row(&kind.name, counts)];
        if kind.properties {
            rows.push(row("property", self.properties));
        }
        rows
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rows_of(text: &str, success: bool) -> Vec<(String, usize, usize)> {
        let kinds = kinds::all(&[], false);
        let names = BTreeSet::from(["c".to_owned()]);
        let mut tally = Tally { names, ..Tally::default() };
        text.lines().for_each(|line| tally.line(line));
        let rows = tally.rows(&kinds[0], success).into_iter();
        rows.map(|row| (row.kind, row.counts.passed, row.counts.failed)).collect()
    }

    #[test]
    fn property_tests_have_a_separate_row() {
        let text = "test a::b ... ok\ntest a::properties::c ... ok\ntest d ... FAILED
test result: FAILED. 2 passed; 1 failed; 0 ignored";
        let expected = vec![("unit".to_owned(), 1, 1), ("property".to_owned(), 1, 0)];
        assert_eq!(rows_of(text, false), expected);
    }

    #[test]
    fn failed_program_without_failed_tests_is_one_failure() {
        assert_eq!(rows_of("", false)[0], ("unit".to_owned(), 0, 1));
        let died = "test result: ok. 3 passed; 0 failed; 0 ignored";
        assert_eq!(rows_of(died, false)[0], ("unit".to_owned(), 3, 1));
    }

    fn tally(text: &str, names: &[&str]) -> Tally {
        let names = names.iter().map(|&name| name.to_owned()).collect();
        let mut tally = Tally { names, ..Tally::default() };
        text.lines().for_each(|line| tally.line(line));
        tally
    }

    #[test]
    fn only_few_named_failures_get_a_second_attempt() {
        let one = "test a ... FAILED\ntest result: FAILED. 4 passed; 1 failed; 0 ignored";
        assert_eq!(tally(one, &[]).tests_to_repeat(), ["a"]);
        assert!(tally(one, &["a"]).tests_to_repeat().is_empty());
        let unnamed = "test result: FAILED. 4 passed; 1 failed; 0 ignored";
        assert!(tally(unnamed, &[]).tests_to_repeat().is_empty());
        for (failed, repeated) in [(7, 7), (12, 12), (13, 0)] {
            let lines: String = (0..failed).map(|n| format!("test t{n} ... FAILED\n")).collect();
            let many = format!("{lines}test result: FAILED. 0 passed; {failed} failed; 0 ignored");
            assert_eq!(tally(&many, &[]).tests_to_repeat().len(), repeated);
        }
    }

    #[test]
    fn second_attempt_counts_each_test_separately() {
        let two = "test a ... FAILED\ntest b ... FAILED\ntest result: FAILED. 4 passed; 2 failed";
        let mut first = tally(two, &[]);
        let second = tally("test b ... FAILED\ntest result: FAILED. 1 passed; 1 failed", &[]);
        assert_eq!(first.apply_second_attempt(&second), ["a"]);
        assert_eq!(first.all, Counts { passed: 5, failed: 1 });
    }

    #[test]
    fn second_attempt_counts_only_if_the_test_passes() {
        let one = "test a ... FAILED\ntest result: FAILED. 4 passed; 1 failed; 0 ignored";
        for (second, passed, failed) in [
            ("test result: ok. 0 passed; 0 failed\ntest result: ok. 1 passed; 0 failed", 5, 0),
            ("test result: FAILED. 0 passed; 1 failed", 4, 1),
            ("test result: ok. 0 passed; 0 failed", 4, 1),
        ] {
            let mut first = tally(one, &[]);
            assert_eq!(
                first.apply_second_attempt(&tally(second, &[])).len(),
                1 - failed,
                "{second}"
            );
            assert_eq!(first.all, Counts { passed, failed }, "{second}");
        }
    }

    #[test]
    fn program_without_a_summary_is_one_test() {
        assert_eq!(rows_of("all is well", true)[0], ("unit".to_owned(), 1, 0));
    }
}
