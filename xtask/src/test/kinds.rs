//! The kinds of tests, and how to run each of them.

use std::time::Duration;

use super::programs::Program;
use crate::image::SUITES;

/// A category of tests that run together, such as the unit tests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Kind {
    /// The name in the table of results.
    pub(super) name: String,
    /// How to run the tests.
    pub(super) runner: Runner,
    /// Whether the tests need a container engine.
    pub(super) engine: bool,
    /// Whether the tests get the path of an etcd program in `QUORATE_ETCD`.
    pub(super) etcd: bool,
    /// Whether the tests spend most of their time waiting for a cluster. If so, they may run on
    /// more threads than the machine has processors.
    pub(super) waits: bool,
    /// Whether to build `netshim` and the toolkit before these tests start. The toolkit is built
    /// with the feature `book`, which includes mdBook.
    pub(super) builds: bool,
    /// The queue in which these tests run. Different queues run in parallel.
    pub(super) lane: Lane,
    /// Whether the property tests get their own row in the table of results.
    pub(super) properties: bool,
    /// An environment variable that selects a longer version of the tests, as (name, value).
    pub(super) more: Option<(&'static str, &'static str)>,
    /// The tests use the etcd from this Debian release instead of the default etcd.
    pub(super) suite: Option<&'static str>,
}

/// A queue of tests. Each [`Kind`] of test belongs to one queue. Each queue runs one kind of test
/// at a time, but different queues run in parallel.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Lane {
    /// CPU-bound tests, which run at a lower priority.
    Compute,
    /// Tests that start agents and etcd as processes.
    Processes,
    /// Tests that start clusters in containers.
    Containers,
    /// Tests that measure times and disk usage. They start after all others have ended.
    Alone,
}

/// How to run the tests of one [`Kind`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Runner {
    /// Runs test programs, one after another.
    Programs {
        /// The programs.
        programs: Vec<Program>,
        /// The command-line arguments that select the tests to run. All programs get the same list.
        words: Vec<String>,
    },
    /// Runs the toolkit with these arguments.
    Xtask(Vec<String>),
}

/// A test that needs a container engine has this text in its name.
const NEEDS_ENGINE: &str = "engine_";

/// Runs one test at a time. Used for tests that measure times, and for second attempts.
const ALONE: &str = "--test-threads=1";
/// Runs three tests at a time. Tests with containers spend a third of their time waiting, so three
/// tests keep two processors busy.
const IN_PARALLEL: &str = "--test-threads=3";
/// The name filter for the container tests that measure times and disk usage.
const MEASURE: &str = "figures::";

/// Tests that check a tight time limit, each with the name of its test program. They would miss the
/// limit while other tests keep the processors busy, so they run alone.
const TIMED: [(&str, &str); 7] = [
    ("deploy", "largest_deploy_delays_no_other_write_by_a_second"),
    ("engine_cluster", "engine_cluster_is_created_repaired_and_removed"),
    ("engine_cluster", "engine_compose_takes_the_files_and_three_nodes_get_healthy"),
    ("engine_cluster", "engine_delay_to_one_node_is_exact_and_ends"),
    ("etcd", "full_store_accepts_writes_again_within_5_seconds"),
    ("etcd", "three_agents_form_a_cluster_within_5_seconds"),
    ("etcd_tls", "three_agents_join_by_tokens_within_5_seconds"),
];

/// The test programs that spend most of their time waiting for a cluster.
const WAIT: [&str; 6] = ["cluster_commands", "deploy", "etcd", "etcd_tls", "exchange", "life"];

/// The integration test programs that are CPU-bound.
const COMPUTE: [&str; 5] = ["membership", "schema", "simulation", "templates", "yaml"];

/// Returns all kinds of tests in the order in which they run. Fast kinds come first. The first
/// entry of `programs` must belong to the agent's package.
pub(super) fn all(programs: &[Program], long: bool) -> Vec<Kind> {
    let agent = programs.first().map(|one| &one.folder);
    let (agents, others): (Vec<_>, Vec<_>) =
        programs.iter().cloned().partition(|one| Some(&one.folder) == agent);
    let (mut apart, beside): (Vec<_>, Vec<_>) =
        agents.into_iter().partition(|one| one.kind == "test");
    apart.sort_by(|a, b| a.name.cmp(&b.name));
    let mut kinds = vec![
        Kind { properties: true, lane: Lane::Compute, ..tests("unit", beside, &[]) },
        Kind { lane: Lane::Compute, ..tests("toolkit", others.clone(), &["--skip", NEEDS_ENGINE]) },
    ];
    let exchange = apart.iter().filter(|one| one.name == "exchange").cloned().collect();
    let named = |names: &[&str]| -> Vec<Program> {
        apart.iter().filter(|one| names.contains(&one.name.as_str())).cloned().collect()
    };
    let (stores, clusters) = (named(&["etcd", "etcd_tls"]), named(&["cluster_commands", "life"]));
    let with_limits = named(&TIMED.map(|(program, _)| program));
    kinds.extend(apart.into_iter().map(|one| {
        let name = one.name.clone();
        let waits = WAIT.contains(&name.as_str());
        let computes = COMPUTE.contains(&name.as_str());
        let lane = if computes { Lane::Compute } else { Lane::Processes };
        let programs = vec![one];
        let words = skip_timed(&programs);
        Kind { etcd: !computes, waits, lane, ..tests(&name, programs, &words) }
    }));
    kinds.extend(with_limits.into_iter().map(|one| {
        let (name, programs) = (format!("{} timing", one.name), vec![one]);
        let words = only_timed(&programs);
        Kind { etcd: true, ..tests(&name, programs, &words) }
    }));
    let containers = [vec![IN_PARALLEL, NEEDS_ENGINE, "--skip", MEASURE], skip_timed(&others)];
    kinds.extend([
        Kind {
            engine: true,
            lane: Lane::Containers,
            builds: true,
            ..tests("containers", others.clone(), &containers.concat())
        },
        Kind { engine: true, ..tests("containers timing", others.clone(), &only_timed(&others)) },
        Kind { engine: true, lane: Lane::Alone, ..tests("figures", others, &[ALONE, MEASURE]) },
        // With `--again`, a failed test is rerun alone, because a busy machine can slow a cluster
        // down. A test that passes the second time counts as passed. Each of the two commands below
        // lists the retried tests in its summary.
        xtask("examples", &["examples", "run", "--again"]),
        xtask("book", &["book", "verify", "--again"]),
    ]);
    if long {
        let leases = tests("leases", exchange, &["killed_host"]);
        kinds.push(Kind { etcd: true, more: Some(("QUORATE_LEASES", "whole")), ..leases });
        kinds.push(xtask("heal", &["bench", "heal"]));
        kinds.push(xtask("chaos", &["chaos", "--seeds", "1..20"]));
        kinds.push(xtask("browser", &["book", "build", "--browser", "--plain"]));
        for suite in SUITES {
            let of = |part: &str, programs: &[Program], words: &[&str]| Kind {
                suite: Some(suite),
                etcd: true,
                waits: true,
                ..tests(&format!("{part} {suite}"), programs.to_vec(), words)
            };
            kinds.push(of("store", &stores, &skip_timed(&stores)));
            kinds.push(of("store timing", &stores, &only_timed(&stores)));
            kinds.push(of("recovery", &clusters, &["recover", "auth"]));
        }
    }
    kinds
}

/// Returns the names of the [`TIMED`] tests in these programs.
fn timed(programs: &[Program]) -> Vec<&'static str> {
    let is_there = |name: &str| programs.iter().any(|one| one.name == name);
    TIMED.iter().filter(|(program, _)| is_there(program)).map(|(_, test)| *test).collect()
}

/// Returns the arguments that make these programs skip their [`TIMED`] tests.
fn skip_timed(programs: &[Program]) -> Vec<&'static str> {
    timed(programs).into_iter().flat_map(|test| ["--skip", test]).collect()
}

/// Returns the arguments that make these programs run only their [`TIMED`] tests, one at a time.
fn only_timed(programs: &[Program]) -> Vec<&'static str> {
    [vec![ALONE], timed(programs)].concat()
}

impl Runner {
    /// How long a program may print nothing on its standard output before it counts as hung.
    pub(super) fn max_silence(&self) -> Duration {
        match self {
            // The slowest test takes about two minutes on a busy machine.
            Runner::Programs { .. } => Duration::from_mins(8),
            // The toolkit prints its progress on standard error, so its standard output may stay
            // silent until the end. This limit must therefore cover the whole run.
            Runner::Xtask(_) => Duration::from_mins(45),
        }
    }

    /// Returns a runner that runs only the named tests, one after another. Returns `None` for
    /// [`Runner::Xtask`], which cannot select tests by name.
    pub(super) fn repeat(&self, names: &[String]) -> Option<Runner> {
        let Runner::Programs { programs, .. } = self else { return None };
        let words = [ALONE, "--exact"].into_iter().map(Into::into);
        let words = words.chain(names.iter().cloned()).collect();
        Some(Runner::Programs { programs: programs.clone(), words })
    }
}

fn tests(name: &str, programs: Vec<Program>, words: &[&str]) -> Kind {
    let words = words.iter().map(|&word| word.into()).collect();
    Kind {
        name: name.into(),
        runner: Runner::Programs { programs, words },
        engine: false,
        etcd: false,
        waits: false,
        builds: false,
        lane: Lane::Alone,
        properties: false,
        more: None,
        suite: None,
    }
}

fn xtask(name: &str, args: &[&str]) -> Kind {
    Kind {
        name: name.into(),
        runner: Runner::Xtask(args.iter().map(|&word| word.into()).collect()),
        engine: !["heal", "browser"].contains(&name),
        etcd: false,
        waits: false,
        builds: false,
        lane: if ["examples", "book"].contains(&name) { Lane::Containers } else { Lane::Alone },
        properties: false,
        more: None,
        suite: None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn programs() -> Vec<Program> {
        let one = |folder: &str, kind: &str, name: &str| Program {
            folder: folder.into(),
            kind: kind.into(),
            name: name.into(),
        };
        vec![
            one("/q", "lib", "quorate"),
            one("/q", "bin", "quorate"),
            one("/q", "test", "etcd"),
            one("/q", "test", "cli"),
            one("/q/xtask", "bin", "xtask"),
            one("/q/xtask", "test", "engine_cluster"),
        ]
    }

    #[test]
    fn each_program_under_tests_is_a_separate_kind() {
        let names: Vec<String> =
            all(&programs(), false).into_iter().map(|kind| kind.name).collect();
        let expected = "unit, toolkit, cli, etcd, etcd timing, containers, containers timing, \
            figures, examples, book";
        assert_eq!(names.join(", "), expected);
    }

    #[test]
    fn timed_test_runs_once_and_alone() {
        for (program, test) in TIMED {
            let runs = |kind: &Kind| {
                let Runner::Programs { programs, words } = &kind.runner else { return false };
                let (skipped, wanted): (Vec<usize>, Vec<usize>) = (0..words.len())
                    .filter(|at| !words[*at].starts_with("--"))
                    .partition(|at| words[..*at].last().is_some_and(|word| word == "--skip"));
                let matches = |list: &[usize]| list.iter().any(|at| test.contains(&words[*at]));
                programs.iter().any(|one| one.name == program)
                    && (wanted.is_empty() || matches(&wanted))
                    && !matches(&skipped)
            };
            let kinds = all(&super::super::programs::list().unwrap(), false);
            let lanes: Vec<Lane> = kinds.into_iter().filter(runs).map(|kind| kind.lane).collect();
            assert_eq!(lanes, [Lane::Alone], "{test}");
        }
    }

    #[test]
    fn every_timed_test_exists() {
        for (program, test) in TIMED {
            let places = [format!("tests/{program}"), format!("xtask/tests/{program}")];
            let places = places.map(|place| crate::paths::root().join(place));
            let files = places.iter().flat_map(std::fs::read_dir).flatten().flatten();
            let files = files.map(|entry| entry.path()).chain([places[0].with_extension("rs")]);
            let mut texts = files.flat_map(std::fs::read_to_string);
            assert!(texts.any(|text| text.contains(&format!("fn {test}()"))), "{test}");
        }
    }

    #[test]
    fn every_test_program_belongs_to_a_kind() {
        let kinds = all(&programs(), false);
        let runs = |program: &Program| {
            kinds.iter().any(|kind| match &kind.runner {
                Runner::Programs { programs, .. } => programs.contains(program),
                Runner::Xtask(_) => false,
            })
        };
        for program in programs() {
            assert!(runs(&program), "{program:?}");
        }
    }

    #[test]
    fn long_option_only_adds_kinds() {
        let (short, long) = (all(&programs(), false), all(&programs(), true));
        assert!(short.len() < long.len());
        assert_eq!(long[..short.len()], short[..]);
    }

    #[test]
    fn toolkit_kinds_need_an_engine_or_skip_its_tests() {
        for kind in all(&programs(), true) {
            let Runner::Programs { programs, words } = kind.runner else { continue };
            let skips = words == ["--skip", NEEDS_ENGINE];
            let toolkit = programs.iter().any(|one| one.name == "xtask");
            assert!(kind.engine || skips || !toolkit, "{}", kind.name);
        }
    }

    #[test]
    fn second_attempt_runs_only_the_failed_tests() {
        let kind = tests("etcd", programs()[2..3].to_vec(), &["a_filter"]);
        let again = kind.runner.repeat(&["one".into(), "two".into()]);
        let Some(Runner::Programs { programs, words }) = again else { panic!("no second try") };
        assert_eq!(programs[0].name, "etcd");
        assert_eq!(words, [ALONE, "--exact", "one", "two"]);
        assert_eq!(xtask("book", &["book", "verify"]).runner.repeat(&["one".into()]), None);
    }
}
