//! Runs the jobs of a plan. All jobs share one budget of clusters. Jobs that need the whole machine
//! run at the end.
//!
//! Cluster tests mostly wait for timers, so several can run at once. But too many starve each other
//! of processor time, and miss their heartbeats. `cargo test` cannot enforce a limit across test
//! programs, and cargo-nextest would be one more tool to install.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use futures_util::future::try_join_all;
use tokio::process::Command;
use tokio::sync::Semaphore;

use super::outcome::{Counts, Outcome};
use super::plan::{Job, Load, Runner};
use super::watchdog::{self, Limit, OnStop};
use lab::image::RELEASE_VARIABLE;
use lab::interrupt::Stop;
use lab::paths;

/// The budget of clusters for each processor. A cluster spends most of its time waiting for timers,
/// but needs the processor in time for its heartbeats.
const CLUSTERS_PER_PROCESSOR: usize = 2;
/// The largest budget. Beyond it, the disk and the container engine are the bottleneck.
const CLUSTERS_MAX: usize = 8;
/// A test counts as hung after this time. The slowest test takes about two minutes on a busy
/// machine.
const TEST_LIMIT: Duration = Duration::from_mins(8);
/// Like [`TEST_LIMIT`], for a test with many rounds. The slowest takes about ten minutes on a busy
/// machine.
const VARIANT_LIMIT: Duration = Duration::from_mins(25);
/// Like [`TEST_LIMIT`], for a command of the toolkit, such as the check of the whole book, and for
/// a test that compiles the project.
const COMMAND_LIMIT: Duration = Duration::from_mins(60);
/// A job that takes at least this long gets a line in the output, even if it passes.
const NOTABLE: Duration = Duration::from_secs(1);
/// If more tests fail, the cause is not chance, and none gets a second try.
const SECOND_TRIES_MAX: usize = 12;
/// The address of the engine for a test that has not asked for one. Errors show it.
const WITHHELD_ENGINE: &str = "unix:///nowhere/mark-the-test-with-needs-a-container-engine";
/// The file in the temporary directory that lists the required tests. A test finds it through
/// `XTASK_REQUIRED_TESTS`.
pub(super) const REQUIRED_TESTS: &str = "required-tests";

/// The programs and directories that tests use.
pub(super) struct TestEnvironment {
    /// The agent to test. With `None`, the toolkit builds one when it needs it.
    pub(super) agent: Option<PathBuf>,
    /// The agent that cargo has built with the tests.
    pub(super) debug_agent: Option<PathBuf>,
    /// The etcd program of each Debian release, or the reason why it is missing. The key `None`
    /// stands for the default etcd.
    pub(super) etcds: BTreeMap<Option<&'static str>, Result<PathBuf, String>>,
    /// The Debian release with the programs of the nodes. With `None`, the toolkit finds them.
    pub(super) release: Option<&'static str>,
    /// The address of the container engine, if one listens.
    pub(super) engine: Option<String>,
    /// Whether a job that this machine cannot run fails, instead of being skipped.
    pub(super) forbids_skips: bool,
    /// The directory for the temporary files of all jobs.
    pub(super) temporary: tempfile::TempDir,
}

/// Runs the jobs, and returns their outcomes in the same order. With `second_tries`, a failed test
/// of a cluster runs again, alone. After Ctrl-C, the unfinished jobs get empty outcomes.
///
/// # Errors
/// Fails if a job cannot start.
pub(super) async fn run(
    jobs: &[Job],
    environment: &TestEnvironment,
    second_tries: bool,
    stop: &Stop,
) -> anyhow::Result<Vec<Outcome>> {
    let processors = std::thread::available_parallelism().map_or(1, usize::from);
    let clusters = (processors * CLUSTERS_PER_PROCESSOR).min(CLUSTERS_MAX);
    // Some light jobs wait, so one job more than processors keeps the machine busy.
    let mut outcomes = within_budget(jobs, processors + 1, clusters, |job| async move {
        if stop.requested() {
            return Ok(Outcome::default());
        }
        run_job(job, environment, stop).await
    })
    .await?;
    let failures = outcomes.iter().filter(|outcome| outcome.counts.failed > 0).count();
    if second_tries && failures <= SECOND_TRIES_MAX {
        for (job, outcome) in jobs.iter().zip(&mut outcomes) {
            // The toolkit repeats failed chapters by itself.
            let is_repeated = (job.starts_cluster() || job.is_timing()) && job.is_test();
            if is_repeated && outcome.counts.failed > 0 && !stop.requested() {
                println!("second try of {}", job.name);
                outcome.add_second_try(&job.name, &run_job(job, environment, stop).await?);
            }
        }
    }
    Ok(outcomes)
}

/// Calls `run` for each job, with at most `light` light jobs and `clusters` clusters at once.
async fn within_budget<'a, T, F: Future<Output = anyhow::Result<T>>>(
    jobs: &'a [Job],
    light: usize,
    clusters: usize,
    run: impl Fn(&'a Job) -> F,
) -> anyhow::Result<Vec<T>> {
    let budgets = [Semaphore::new(light), Semaphore::new(clusters)];
    let (alone, together): (Vec<_>, Vec<_>) =
        jobs.iter().enumerate().partition(|(_, job)| job.load == Load::Alone);
    let (budgets, run) = (&budgets, &run);
    let mut results = try_join_all(together.into_iter().map(|(index, job)| async move {
        let _share = match job.load {
            Load::Clusters(count) => budgets[1].acquire_many(count).await?,
            // Several of these at once would starve the clusters, and each other.
            Load::Light if job.marks.is_slow => {
                budgets[0].acquire_many(light.div_ceil(2) as u32).await?
            }
            Load::Light | Load::Alone => budgets[0].acquire().await?,
        };
        anyhow::Ok((index, run(job).await?))
    }))
    .await?;
    for (index, job) in alone {
        results.push((index, run(job).await?));
    }
    results.sort_by_key(|(index, _)| *index);
    Ok(results.into_iter().map(|(_, result)| result).collect())
}

/// Runs one job. Prints its whole output if it fails.
async fn run_job(job: &Job, environment: &TestEnvironment, stop: &Stop) -> anyhow::Result<Outcome> {
    if let Some(outcome) = cannot_run(job, environment) {
        return Ok(outcome);
    }
    let mut command = command(job, environment)?;
    // Jobs in containers share a directory, because it holds the locks of their clusters. In a
    // shared directory, the files of one job would wake the agents of another.
    let shared = environment.temporary.path();
    let own = tempfile::Builder::new().prefix("t").rand_bytes(4).tempdir_in(shared)?;
    command.env("TMPDIR", if job.marks.needs_engine { shared } else { own.path() });
    let test_limit = if job.is_variant() { VARIANT_LIMIT } else { TEST_LIMIT };
    let (time, on_stop) = match job.runner {
        Runner::Tests { .. } if job.group == "machines" => {
            (COMMAND_LIMIT, OnStop::InterruptCommands)
        }
        Runner::Tests { .. } if job.marks.needs_engine => (test_limit, OnStop::Finish),
        Runner::Tests { .. } => (test_limit, OnStop::Kill),
        Runner::Toolkit => (COMMAND_LIMIT, OnStop::Interrupt),
        Runner::OnEngine(_) => (COMMAND_LIMIT, OnStop::InterruptCommands),
    };
    let started = Instant::now();
    let ended = watchdog::run(command, Limit { time, stop, on_stop }).await?;
    if stop.requested() {
        return Ok(Outcome::default());
    }
    let outcome = Outcome::of(ended.status, &ended.output, started.elapsed());
    let Job { group, name, .. } = job;
    let seconds = outcome.took.as_secs_f64();
    if outcome.counts.failed > 0 {
        println!("\n{}\nFAILED {seconds:5.1} s  {group}: {name}", ended.output.trim());
    } else if outcome.counts.skipped > 0 {
        println!("skipped         {group}: {name}");
    } else if outcome.took >= NOTABLE {
        println!("ok     {seconds:5.1} s  {group}: {name}");
    }
    Ok(outcome)
}

/// Returns the outcome of a job for which the machine lacks something.
fn cannot_run(job: &Job, environment: &TestEnvironment) -> Option<Outcome> {
    let reason = lack(job, environment)?;
    let counts = if environment.forbids_skips { Counts::FAILED } else { Counts::SKIPPED };
    Some(Outcome { counts, notes: vec![reason], ..Outcome::default() })
}

/// Says what the machine lacks for a job.
fn lack(job: &Job, environment: &TestEnvironment) -> Option<String> {
    if job.marks.needs_engine && environment.engine.is_none() {
        return Some("no container engine answers; see `cargo xtask doctor`".into());
    }
    if matches!(job.runner, Runner::OnEngine(_)) && !nix::unistd::geteuid().is_root() {
        return Some("only root can start another container engine".into());
    }
    if !job.marks.needs_etcd {
        return None;
    }

    let mut suites = vec![job.marks.suite];
    suites.extend(job.marks.next_suite.map(Some));
    for suite in suites {
        if let Some(Err(why)) = environment.etcds.get(&suite) {
            // The run has begun with the whole error, and the table has one line for each group.
            return Some(format!("no etcd: {}", why.lines().next().unwrap_or_default()));
        }
    }
    None
}

fn command(job: &Job, environment: &TestEnvironment) -> anyhow::Result<Command> {
    let mut command;
    match &job.runner {
        Runner::Tests { executable, directory } => {
            command = Command::new(executable);
            command.args(["--exact", &job.name, "--include-ignored", "--nocapture"]);
            command.current_dir(directory).env("CARGO_TARGET_DIR", paths::target());
            if let Some(agent) = &environment.debug_agent {
                command.env("CARGO_BIN_EXE_quorate", agent);
            }
        }
        Runner::Toolkit => {
            command = Command::new(paths::program()?);
            command.args(job.name.split(' ')).current_dir(paths::root());
        }
        Runner::OnEngine(kind) => {
            command = Command::new(paths::root().join(".ci/engine"));
            command.arg(kind).arg(paths::program()?);
            command.args(job.name.split(' ')).current_dir(paths::root());
        }
    }
    command.envs(environment.release.map(|release| (RELEASE_VARIABLE, release)));
    command.envs(environment.agent.iter().map(|agent| ("QUORATE_AGENT", agent)));
    if job.marks.needs_engine {
        command.envs(environment.engine.iter().map(|address| ("DOCKER_HOST", address)));
    }
    let etcd = environment
        .etcds
        .get(&job.marks.suite)
        .filter(|_| !job.marks.needs_engine || job.marks.suite.is_some());
    if let Some(Ok(etcd)) = etcd {
        command.env("QUORATE_ETCD", etcd);
    }
    if let Some(suite) = job.marks.next_suite
        && let Some(Ok(etcd)) = environment.etcds.get(&Some(suite))
    {
        command.env("QUORATE_ETCD_NEXT", etcd);
    }
    command.env("XTASK_REQUIRED_TESTS", environment.temporary.path().join(REQUIRED_TESTS));
    command.envs(job.variable.clone());
    // With `CI`, the book's check fails for a chapter that this machine cannot run.
    if !environment.forbids_skips {
        command.env_remove("CI");
    }

    // A test that has forgotten a need must fail here, as it would in a plain `cargo test`.
    if job.is_test() && !job.marks.needs_engine {
        command.env("DOCKER_HOST", WITHHELD_ENGINE);
        if !job.marks.needs_etcd {
            command.env_remove("QUORATE_ETCD");
        }
    }
    Ok(command)
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use super::*;
    use crate::test::marks::Marks;

    fn job(load: Load, needs_engine: bool) -> Job {
        let mut job = Job::toolkit("", "", load);
        job.marks.needs_engine = needs_engine;
        job
    }

    /// A machine without a container engine.
    fn environment(etcd: Result<PathBuf, String>, forbids_skips: bool) -> TestEnvironment {
        TestEnvironment {
            agent: None,
            debug_agent: None,
            etcds: [(None, etcd)].into(),
            release: None,
            engine: None,
            forbids_skips,
            temporary: tempfile::tempdir().unwrap(),
        }
    }

    #[test]
    fn test_gets_etcd_and_the_engine_only_if_it_asks() {
        let engine = Some("unix:///engine".into());
        let environment = TestEnvironment { engine, ..environment(Ok("/etcd".into()), false) };
        let variable = |needs, name: &str| {
            let runner = Runner::Tests { executable: "t".into(), directory: "/".into() };
            let marks = Marks::parse(needs, None).unwrap();
            let command = command(&Job { runner, marks, ..job(Load::Light, false) }, &environment);
            let command = command.unwrap().into_std();
            command.get_envs().find(|(key, _)| *key == name).unwrap().1.map(ToOwned::to_owned)
        };
        assert_eq!(variable(None, "QUORATE_ETCD"), None);
        assert_eq!(variable(Some("needs etcd"), "QUORATE_ETCD").unwrap(), "/etcd");
        assert_eq!(variable(Some("needs etcd"), "DOCKER_HOST").unwrap(), WITHHELD_ENGINE);
        assert_eq!(
            variable(Some("needs a container engine"), "DOCKER_HOST").unwrap(),
            "unix:///engine"
        );
    }

    #[tokio::test(start_paused = true)]
    async fn jobs_keep_their_budgets_and_timing_tests_run_alone() {
        let loads = [Load::Alone, Load::Clusters(2), Load::Clusters(1), Load::Light];
        let jobs: Vec<Job> = loads.iter().cycle().take(40).map(|load| job(*load, false)).collect();
        let running = RefCell::new(Vec::new());
        let seen = within_budget(&jobs, 2, 3, |job| async {
            running.borrow_mut().push(job.load);
            let seen = running.borrow().clone();
            tokio::time::sleep(Duration::from_secs(1)).await;
            let position = running.borrow().iter().position(|load| *load == job.load);
            running.borrow_mut().remove(position.unwrap());
            Ok(seen)
        });
        let seen = seen.await.unwrap();
        let clusters = |load: &Load| if let Load::Clusters(count) = load { *count } else { 0 };
        let light = |loads: &Vec<Load>| loads.iter().filter(|load| **load == Load::Light).count();
        assert_eq!(seen.iter().map(|loads| loads.iter().map(clusters).sum()).max(), Some(3_u32));
        assert_eq!(seen.iter().map(light).max(), Some(2));
        for (job, loads) in jobs.iter().zip(&seen) {
            assert_eq!(loads.last(), Some(&job.load));
            assert!(loads.len() == 1 || !loads.contains(&Load::Alone), "{loads:?}");
        }
    }

    #[test]
    fn job_without_its_engine_is_skipped_or_fails() {
        for (forbids_skips, expected) in [(false, Counts::SKIPPED), (true, Counts::FAILED)] {
            let environment = environment(Ok("/etcd".into()), forbids_skips);
            let outcome = cannot_run(&job(Load::Clusters(1), true), &environment);
            assert_eq!(outcome.map(|outcome| outcome.counts), Some(expected));
            assert!(cannot_run(&job(Load::Clusters(1), false), &environment).is_none());
        }
    }

    #[test]
    fn job_without_its_etcd_is_skipped_or_fails_with_the_reason() {
        for (forbids_skips, expected) in [(false, Counts::SKIPPED), (true, Counts::FAILED)] {
            let environment = environment(Err("no network\nadvice".into()), forbids_skips);
            let mut job = job(Load::Clusters(1), false);
            let outcome = cannot_run(&job, &environment).unwrap();
            assert_eq!(outcome.counts, expected);
            assert_eq!(outcome.notes, ["no etcd: no network"]);

            job.marks.needs_etcd = false;
            assert!(cannot_run(&job, &environment).is_none());
        }
    }
}
