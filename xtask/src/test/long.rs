//! What `--long` adds to the required tests, and the parts into which that is divided.

use super::marks::MarkedTier;
use super::plan::{CHAPTERS_AT_ONCE, Job, Load, Runner};
use lab::image::SUITES;

/// A part of `--long`. Each takes less than an hour on 2 processors, with its builds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum Part {
    /// The required tests, with the agent that `cargo install` builds
    Release,
    /// The required tests with more rounds, larger inputs and other settings
    Variants,
    /// The tests of speed, one at a time
    Speed,
    /// The store and its recovery, with the etcd of three Debian releases
    Etcd,
    /// The book with each version of etcd, and its pages in a browser
    Books,
    /// Other systems and whole servers: reboots, upgrades, 30 nodes, Puppet and Ansible
    Machines,
    /// The portable packages
    Portable,
    /// Random faults while clients write and hosts collect exports
    Chaos,
    /// The tests in containers and the book, on the newest Docker
    Docker,
    /// The tests in containers and an example, on Podman
    Podman,
    /// A build for arm64, and a cluster of it under QEMU
    Arm64,
}

impl Part {
    /// Whether the part has tests, besides commands of the toolkit.
    pub(super) fn needs_programs(self) -> bool {
        !matches!(self, Part::Books | Part::Chaos | Part::Docker | Part::Podman)
    }
}

/// Whether only `--long` runs this test.
pub(super) fn is_long(test: &Job) -> bool {
    test.group == "machines" || test.marks.is_long()
}

/// Returns the jobs that `--long` adds, each with its part.
pub(super) fn jobs(tests: &[Job]) -> Vec<(Part, Job)> {
    let store_chaos = format!("chaos --only store --seeds {}", seeds(1, 20));
    let mut jobs = vec![
        (Part::Speed, Job::toolkit("heal", "bench engine --only repair --sizes 1000", Load::Alone)),
        (
            Part::Speed,
            Job::toolkit("stall", "bench cluster --rows stall --agents 500", Load::Alone),
        ),
        (Part::Chaos, Job::toolkit("chaos", &store_chaos, Load::Alone)),
        (Part::Books, Job::toolkit("examples", "examples run --no-cache", Load::Alone)),
        (Part::Books, Job::toolkit("browser", "book build --browser --plain", Load::Alone)),
        (Part::Docker, on_engine("docker", "test --containers")),
        (Part::Docker, on_engine("docker", "book verify --again --no-cache --jobs 2")),
        (Part::Podman, on_engine("podman", "test --containers")),
        (
            Part::Podman,
            Job {
                group: "podman".into(),
                ..on_engine("rootless", "examples run etcd1 --no-cache")
            },
        ),
    ];
    for suite in SUITES {
        let arguments = format!("book verify --again --no-cache --jobs {CHAPTERS_AT_ONCE}");
        let book = Job::toolkit(&format!("book {suite}"), &arguments, Load::Alone);
        jobs.push((Part::Books, book.with_etcd_of(suite)));
    }
    jobs.extend(chaos_for_files().into_iter().map(|job| (Part::Chaos, job)));
    for test in tests {
        jobs.extend(further_runs(test));
        jobs.extend(with_each_etcd(test).into_iter().map(|job| (Part::Etcd, job)));
    }
    jobs
}

/// A command of the toolkit on an engine of `.ci/engine`. The machine needs no engine for it.
fn on_engine(kind: &'static str, arguments: &str) -> Job {
    let mut job = Job::toolkit(kind, arguments, Load::Alone);
    job.marks.needs_engine = false;
    Job { runner: Runner::OnEngine(kind), ..job }
}

/// A range for `chaos --seeds`, moved by the offset of this run.
fn seeds(first: u64, last: u64) -> String {
    format!("{}..{}", dice::seed_offset() + first, dice::seed_offset() + last)
}

/// Tests the collected files with each etcd: with short leases, and with stalls of over a minute.
fn chaos_for_files() -> Vec<Job> {
    let mut jobs = Vec::new();
    let few = seeds(1, 4);
    for (suite, own) in SUITES.into_iter().zip([seeds(1, 12), seeds(13, 24), seeds(25, 36)]) {
        for arguments in [
            format!("chaos --only files --seeds {own} --for 45s --jobs 4"),
            format!("chaos --kinds stall-store,stall-leader --whole-leases --seeds {few} --jobs 4"),
        ] {
            let mut job = Job::toolkit(&format!("chaos {suite}"), &arguments, Load::Alone);
            job.marks.needs_engine = false;
            jobs.push(job.with_etcd_of(suite));
        }
    }
    jobs
}

/// The job with the whole machine, and so with its limits on speed.
fn alone(test: &Job) -> Job {
    let variable = test.is_timing().then(|| ("QUORATE_SPEED_LIMITS".into(), "on".into()));
    Job { load: Load::Alone, variable, ..test.clone() }
}

fn further_runs(test: &Job) -> Vec<(Part, Job)> {
    let with = |group: &str, name: &str, value: &str| Job {
        group: group.into(),
        variable: Some((name.into(), value.into())),
        ..test.clone()
    };
    let mut jobs = Vec::new();
    if test.is_timing() {
        jobs.push((Part::Speed, Job { group: "speed".into(), ..alone(test) }));
    } else if let Some(MarkedTier::Part(part)) = test.marks.tier {
        jobs.push((part, alone(test)));
    } else if test.group == "machines" {
        jobs.push((Part::Machines, alone(test)));
    } else if is_long(test) {
        jobs.push((Part::Variants, Job { group: "variants".into(), ..test.clone() }));
    }

    if let Some((name, value)) = &test.marks.repeat_with {
        jobs.push((Part::Variants, with("variants", name, value)));
    }
    if test.name.starts_with("debian::dialects::") {
        jobs.push((Part::Variants, with("dialects", "QUORATE_VALUES", "500")));
    }
    if test.group == "exchange" && test.name.contains("killed_host") {
        let whole = with("leases", "QUORATE_LEASES", "whole");
        jobs.push((Part::Speed, Job { load: Load::Alone, ..whole }));
    }
    jobs
}

/// Repeats a test with the etcd of each Debian release, if it depends on etcd's behaviour.
fn with_each_etcd(test: &Job) -> Vec<Job> {
    if test.marks.suite.is_some() {
        return Vec::new();
    }

    let recovers = test.name.contains("recover") || test.name.contains("auth");
    let subject = match test.group.as_str() {
        "etcd" | "etcd_tls" => "store",
        "etcd timing" | "etcd_tls timing" => "store timing",
        "cluster_commands" | "life" | "deploy" if recovers => "recovery",
        "view timing" if test.name.contains("election") => "store timing",
        _ => return Vec::new(),
    };
    let job = if test.is_timing() { alone(test) } else { test.clone() };
    let of_suite =
        |suite| Job { group: format!("{subject} {suite}"), ..job.clone().with_etcd_of(suite) };
    SUITES.map(of_suite).into()
}
