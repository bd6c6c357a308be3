//! `cargo xtask test` builds the tests, runs each in a process of its own, and counts the results.
//!
//! `programs` finds the tests, and `marks` reads their needs and tiers. `plan` and `long` choose
//! those of the run, `schedule` runs them within one budget of clusters, and `outcome` prints the
//! table of results.

mod failures;
mod long;
mod marks;
mod outcome;
mod plan;
mod programs;
mod schedule;
mod watchdog;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::Context;
use nix::sys::stat::{Mode, umask};

use self::failures::Failures;
use self::long::Part;
use self::outcome::Outcome;
use self::plan::{Job, Plan, Selection, Tier};
use self::programs::Build;
use self::schedule::TestEnvironment;
use lab::paths::{self, Exit};
use lab::ui::Ui;
use lab::{image, interrupt};

/// The Debian release whose etcd and busybox the tests use. It has the oldest etcd that quorate
/// supports, and that etcd wrote the stored samples.
const USUAL_RELEASE: &str = "bookworm";

/// The arguments of `cargo xtask test`.
#[derive(clap::Args)]
#[command(after_help = "Examples:
  cargo xtask test                      the quick tier, with the debug agent
  cargo xtask test --full               all tests, with the optimised agent
  cargo xtask test --part chaos         one part of --long
  cargo xtask test --filter life        all tests in tests/life, with the debug agent
  cargo xtask test joining              all tests with `joining` in their name
  cargo xtask test --rest --list        the names of the tests that --full adds
  cargo xtask test --failed             the tests that failed the last time they ran
  .ci/engine podman cargo xtask test --containers
                                        the tests in containers, on a current Podman
  cargo xtask book check --chapter trust
                                        one chapter of the book

The quick tier has the unit, YAML, simulation and single-host tests, and a few tests of each \
cluster subject. It also runs one example and one chapter in containers. A name, --failed, \
--filter and --containers select from all tests, and use the debug agent unless you add --full.")]
pub(crate) struct Args {
    /// Run all tests whose names contain this text
    name: Option<String>,
    /// Run the tests that failed the last time they ran
    #[arg(long, conflicts_with_all = ["rest", "long", "part"])]
    failed: bool,
    /// Run all tests and the whole book, with the optimised agent
    #[arg(long)]
    full: bool,
    /// Run only the tests that --full adds to the quick tier
    #[arg(long, conflicts_with = "full")]
    rest: bool,
    /// Like --full, but also check the speed limits and run the slow tests, such as those with
    /// other versions of etcd. A test counts as failed even if it passes on a second try
    #[arg(long)]
    long: bool,
    /// Run one part of --long. Each part takes less than an hour
    #[arg(long, conflicts_with = "rest")]
    part: Option<Part>,
    /// Run all tests of the groups whose names contain TEXT. The groups include unit, toolkit, cli,
    /// etcd, containers, view, timing, examples and book
    #[arg(long, value_name = "TEXT")]
    filter: Option<String>,
    /// Leave out the group with this name
    #[arg(long, value_name = "GROUP")]
    except: Option<String>,
    /// Run all tests that need a container engine, but not the book
    #[arg(long)]
    containers: bool,
    /// Print the selected tests with their groups, and do not run them
    #[arg(long)]
    list: bool,
}

impl Args {
    fn tier(&self) -> Tier {
        if self.rest {
            Tier::Rest
        } else if self.full || self.long || self.is_narrowed() {
            Tier::Full
        } else {
            Tier::Quick
        }
    }

    fn wants_optimised_agent(&self) -> bool {
        // The test of the portable packages compiles its own agent.
        let is_long = self.long && self.part != Some(Part::Portable);
        self.full || self.rest || (is_long && !self.is_narrowed())
    }

    fn is_narrowed(&self) -> bool {
        self.failed || self.containers || self.filter.is_some() || self.name.is_some()
    }
}

/// Runs the tests and prints a table of the results. The exit code is 1 if any test failed.
pub(crate) fn run(mut args: Args) -> anyhow::Result<ExitCode> {
    args.long |= args.part.is_some();
    let selection = Selection {
        tier: args.tier(),
        long: args.long || args.failed,
        part: args.part,
        filter: args.filter.clone(),
        name: args.name.clone(),
        except: args.except.clone(),
        only_containers: args.containers,
    };
    let mut failures = Failures::load();
    if args.failed && failures.is_empty() {
        println!("No test has failed, so there is nothing to repeat.");
        return Ok(ExitCode::SUCCESS);
    }
    let programs = programs::list()?;
    let needs_programs = plan::needs_programs(&selection)
        .map_err(|unknown| Exit::error(Exit::FAILED, unknown.to_string()))?
        || args.failed;
    if !args.list {
        println!("{}", introduction(&args));
    }
    interrupt::block_on(|stop| async move {
        // Parts of each build use only one thread, so both run at once.
        let given = std::env::var_os("QUORATE_AGENT").filter(|path| !path.is_empty());
        let optimised = (given.is_none() && !args.list && args.wants_optimised_agent())
            .then(|| tokio::spawn(image::optimised_agent()));
        let build =
            if needs_programs { programs::build(programs).await? } else { Build::default() };
        let plan = if args.failed {
            let mut jobs = failures.select(plan::all_jobs(&build.programs)?);
            failures.save()?;
            jobs.retain(|job| selection.has(job));
            anyhow::ensure!(!jobs.is_empty(), "no such test has failed; leave out --failed");
            Plan { jobs, left_out: Vec::new() }
        } else {
            plan::plan(&build.programs, &selection)?
        };
        if args.list {
            for Job { group, name, variable, .. } in &plan.jobs {
                match variable {
                    Some((key, value)) => println!("{group}: {name} with {key}={value}"),
                    None => println!("{group}: {name}"),
                }
            }
            return Ok(ExitCode::SUCCESS);
        }

        // Tests make files and directories, and many depend on their modes.
        umask(Mode::from_bits_truncate(0o022));
        let mut environment = prepare(&plan.jobs, &build).await?;
        environment.agent = match optimised {
            Some(build) => Some(build.await??),
            None => given.map(PathBuf::from).or(environment.agent),
        };
        // A build leaves gigabytes to write, and etcd's own writes would queue behind them.
        if plan.jobs.iter().any(Job::starts_cluster) {
            drop(std::fs::File::open(paths::target()).map(nix::unistd::syncfs));
        }
        stop.hold();
        let second_tries = selection.tier != Tier::Quick && !args.failed;
        let mut outcomes = schedule::run(&plan.jobs, &environment, second_tries, &stop).await?;
        if args.long {
            outcomes.iter_mut().for_each(Outcome::reject_second_tries);
        }
        failures.update(&plan.jobs, &outcomes);
        failures.save()?;
        if stop.requested() {
            return Err(stop.error());
        }
        let advice = failures::advice(&plan.jobs, &outcomes, args.long);
        let rows = outcome::rows(&plan.jobs, &outcomes);
        print!("\n{}", outcome::report(&rows, &plan.left_out, &advice));
        Ok(if outcome::total(&rows).failed == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE })
    })
}

fn introduction(args: &Args) -> String {
    match (args.name.as_ref().or(args.filter.as_ref()), args.tier()) {
        _ if args.failed => "Building and running the tests that have failed.".into(),
        (Some(text), _) => format!("Building and running the tests that match `{text}`."),
        _ if args.containers => "Building and running the tests in containers.".into(),
        _ if args.part.is_some() => {
            "Building and running one part of the long tests. This takes up to an hour.".into()
        }
        _ if args.long => "Building and running all tests. This takes several hours.".into(),
        (None, Tier::Quick) => "Building and running the quick tier of tests. On 2 processors, \
            this takes about 9 minutes the first time, and 3 minutes later."
            .into(),
        (None, Tier::Full | Tier::Rest) => "Building the optimised agent and running the full \
            tier of tests. On 2 processors, this takes about 45 minutes the first time."
            .into(),
    }
}

/// Fetches [`USUAL_RELEASE`]. `None` if the user has chosen other programs, or if that fails.
async fn usual_release() -> Option<&'static str> {
    let is_set = |name| std::env::var_os(name).is_some_and(|value| !value.is_empty());
    if is_set("QUORATE_ETCD") || is_set(image::RELEASE_VARIABLE) {
        return None;
    }
    if let Err(why) = image::etcd_of_release(USUAL_RELEASE).await {
        println!("{why:#}\nThe tests use this machine's etcd instead.");
        return None;
    }
    Some(USUAL_RELEASE)
}

/// Fetches and builds the programs that the jobs need. A missing program affects only the jobs that
/// need it.
async fn prepare(jobs: &[Job], build: &Build) -> anyhow::Result<TestEnvironment> {
    let engine = image::engine_address().filter(|_| image::engine_listens());
    let mut etcds = BTreeMap::new();
    let mut suites: BTreeSet<Option<&str>> = BTreeSet::new();
    for job in jobs.iter().filter(|job| job.starts_cluster()) {
        suites.insert(job.marks.suite);
        suites.extend(job.marks.next_suite.map(Some));
    }
    let release = if suites.is_empty() { None } else { usual_release().await };
    for suite in suites {
        let etcd = match suite.or(release) {
            Some(suite) => image::etcd_of_release(suite).await,
            None => image::etcd(&Ui::new(false, true)).await,
        };
        let etcd = etcd.map_err(|why| format!("{why:#}"));
        if let Err(why) = &etcd {
            println!("no etcd: {why}");
        }
        etcds.insert(suite, etcd);
    }
    // A compiler that runs during the tests would take the processors away from the clusters.
    if engine.is_some() && jobs.iter().any(Job::builds_tools) {
        let tools = image::shim().await.and_then(|_| crate::book::build_program().map(drop));
        tools.unwrap_or_else(|failure| println!("{failure:#}"));
    }
    // Use a short name, because the length of a socket path is limited.
    let temporary = tempfile::Builder::new().prefix("q").rand_bytes(4).tempdir();
    let temporary = temporary.context("cannot make a temporary directory")?;
    let required: Vec<String> =
        plan::required(&build.programs).into_iter().map(|job| job.name).collect();
    std::fs::write(temporary.path().join(schedule::REQUIRED_TESTS), required.join("\n"))
        .context("cannot write the list of tests")?;
    Ok(TestEnvironment {
        agent: build.agent.clone(),
        debug_agent: build.agent.clone(),
        etcds,
        release,
        engine,
        forbids_skips: std::env::var_os("QUORATE_REQUIRE_ENGINE").is_some_and(|value| value == "1"),
        temporary,
    })
}
