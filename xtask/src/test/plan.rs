//! Decides which tests a run includes, and how much of the machine each of them needs.

use std::fmt;
use std::path::PathBuf;

use anyhow::bail;

use super::long::{self, Part};
use super::marks::{MarkedTier, Marks};
use super::programs::Built;
use lab::image::SUITES;

/// The root of the agent's tests. Each of its modules is a group.
const AGENT_TESTS: &str = include_str!("../../../tests/main.rs");
/// The example of the quick tier.
const QUICK_EXAMPLE: &str = "etcd1";
/// The chapter of the quick tier.
const QUICK_CHAPTER: &str = "deploy";
/// How many chapters of the book run at once.
pub(super) const CHAPTERS_AT_ONCE: u32 = 2;

/// A part of all tests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Tier {
    /// The tests that the README's command runs.
    Quick,
    /// The tests that the quick tier leaves out.
    Rest,
    /// Both.
    Full,
}

/// The tests that the user asked for.
pub(super) struct Selection {
    pub(super) tier: Tier,
    /// Whether to add the slow tests.
    pub(super) long: bool,
    /// Selects one part of all that `long` runs.
    pub(super) part: Option<Part>,
    /// Selects the groups whose names contain this text.
    pub(super) filter: Option<String>,
    /// Selects the jobs whose names contain this text.
    pub(super) name: Option<String>,
    /// Leaves out the group with this name.
    pub(super) except: Option<String>,
    /// Selects the tests that need a container engine.
    pub(super) only_containers: bool,
}

impl Selection {
    /// Whether the job fits all that narrows the selection.
    pub(super) fn has(&self, job: &Job) -> bool {
        if self.except.as_ref() == Some(&job.group) {
            return false;
        }
        if self.only_containers && !(job.marks.needs_engine && job.is_test()) {
            return false;
        }
        self.has_group(&job.group) && self.name.as_ref().is_none_or(|text| job.name.contains(text))
    }

    fn has_group(&self, group: &str) -> bool {
        self.filter.as_ref().is_none_or(|text| group.contains(text))
    }
}

/// One process to run: a test, or a command of the toolkit that checks many things.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Job {
    /// The row in the table of results.
    pub(super) group: String,
    /// The name of the test, or the toolkit's arguments.
    pub(super) name: String,
    pub(super) runner: Runner,
    pub(super) load: Load,
    /// What the job needs. A command of the toolkit has no tier.
    pub(super) marks: Marks,
    /// An environment variable that selects another version of the test, as (name, value).
    pub(super) variable: Option<(String, String)>,
}

/// The program that runs a [`Job`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Runner {
    /// A test program, and the directory of its package.
    Tests { executable: PathBuf, directory: PathBuf },
    /// The toolkit.
    Toolkit,
    /// The toolkit, with this engine of `.ci/engine`.
    OnEngine(&'static str),
}

/// How much of the machine a [`Job`] needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Load {
    /// The job computes, or starts agents without a cluster.
    Light,
    /// The job runs this many clusters at once, as processes or in containers.
    Clusters(u32),
    /// No other job may run meanwhile.
    Alone,
}

impl Job {
    fn test(built: &Built, name: &str, marks: &Marks) -> Job {
        let Built { program, executable, .. } = built;
        let mut modules: Vec<&str> = name.split("::").collect();
        modules.pop();
        let subject = match (program.kind.as_str(), &modules[..]) {
            ("test", ["engine_cluster", "view", ..]) => "view",
            ("test", ["ansible", "live"] | [.., "long"]) => "machines",
            _ if marks.tier == Some(MarkedTier::Smoke) => "smoke",
            _ if marks.needs_engine => "containers",
            _ if !program.is_of_agent() => "toolkit",
            ("test", [group, ..]) => group,
            _ => "unit",
        };
        let group = if modules.contains(&"figures") {
            "figures".to_owned()
        } else if modules.last() == Some(&"timing") {
            format!("{subject} timing")
        } else {
            subject.to_owned()
        };
        let load = if marks.runs_alone {
            Load::Alone
        } else if marks.needs_engine || marks.needs_etcd || marks.needs_browser {
            Load::Clusters(1)
        } else {
            Load::Light
        };
        let runner =
            Runner::Tests { executable: executable.clone(), directory: program.folder.clone() };
        Job { group, name: name.into(), runner, load, marks: marks.clone(), variable: None }
    }

    pub(super) fn toolkit(group: &str, arguments: &str, load: Load) -> Job {
        Job {
            group: group.into(),
            name: arguments.into(),
            runner: Runner::Toolkit,
            load,
            marks: Marks {
                needs_etcd: true,
                needs_engine: !["heal", "stall", "browser"].contains(&group),
                ..Marks::default()
            },
            variable: None,
        }
    }

    /// The same job with the etcd of a Debian release.
    pub(super) fn with_etcd_of(mut self, suite: &'static str) -> Job {
        self.marks.suite = Some(suite);
        self
    }

    /// Whether the job is one test, and not a command of the toolkit.
    pub(super) fn is_test(&self) -> bool {
        matches!(self.runner, Runner::Tests { .. })
    }

    fn is_quick(&self) -> bool {
        match self.marks.tier {
            Some(tier) => tier == MarkedTier::Quick,
            None => self.load == Load::Light && !self.is_timing() && !self.marks.is_slow,
        }
    }

    /// Whether the job is a timing test in its usual group, where it shares the machine.
    pub(super) fn is_timing(&self) -> bool {
        self.group == "figures" || self.group.ends_with(" timing")
    }

    /// Whether the job belongs to [`Part::Variants`].
    pub(super) fn is_variant(&self) -> bool {
        ["variants", "dialects"].contains(&self.group.as_str())
    }

    /// Whether the job may start etcd.
    pub(super) fn starts_cluster(&self) -> bool {
        self.load != Load::Light
    }

    /// Whether the job may build `netshim` or `quorate-book`, if they are missing.
    pub(super) fn builds_tools(&self) -> bool {
        self.marks.needs_engine && self.is_test()
    }
}

/// The jobs of a run.
pub(super) struct Plan {
    /// The jobs, in the order in which they start.
    pub(super) jobs: Vec<Job>,
    /// What the quick tier leaves out, such as `12 timing tests`. Empty for other tiers.
    pub(super) left_out: Vec<String>,
}

/// Chooses the jobs of a run.
///
/// # Errors
/// Fails if no job is selected.
pub(super) fn plan(built: &[Built], selection: &Selection) -> anyhow::Result<Plan> {
    let tests = tests(built);
    let usual = required(built).into_iter();
    let (quick, rest): (Vec<Job>, Vec<Job>) = usual.clone().partition(Job::is_quick);
    let left_out = if selection.tier == Tier::Quick { describe(&rest) } else { Vec::new() };
    // The book is the longest job, so it starts first.
    let mut jobs = book_jobs(selection);
    jobs.extend(match selection.tier {
        Tier::Quick => quick,
        Tier::Rest => rest,
        Tier::Full => usual.collect(),
    });
    let has_part = |part| selection.part.is_none_or(|wanted| wanted == part);
    if !has_part(Part::Release) {
        jobs.clear();
    }
    if selection.long {
        let further = long::jobs(&tests).into_iter();
        jobs.extend(further.filter(|(part, _)| has_part(*part)).map(|(_, job)| job));
    }
    jobs.retain(|job| selection.has(job));
    if jobs.is_empty() {
        bail!("no test is selected; `cargo xtask test --help` lists the options");
    }
    Ok(Plan { jobs, left_out })
}

fn tests(built: &[Built]) -> Vec<Job> {
    let mut jobs = Vec::new();
    for program in built {
        jobs.extend(program.tests.iter().map(|(name, marks)| Job::test(program, name, marks)));
    }
    jobs
}

/// Returns the tests that must pass before a change lands.
pub(super) fn required(built: &[Built]) -> Vec<Job> {
    let mut tests = tests(built);
    tests.retain(|test| !long::is_long(test));
    tests
}

/// Returns each job that any selection can have, once.
pub(super) fn all_jobs(built: &[Built]) -> anyhow::Result<Vec<Job>> {
    let selection = |tier, filter: Option<&str>| Selection {
        tier,
        long: true,
        part: None,
        filter: filter.map(Into::into),
        name: None,
        except: None,
        only_containers: false,
    };
    let mut jobs = plan(built, &selection(Tier::Full, None))?.jobs;
    for tier in [Tier::Quick, Tier::Rest, Tier::Full] {
        for job in [None, Some("examples")].iter().flat_map(|it| book_jobs(&selection(tier, *it))) {
            if !jobs.contains(&job) {
                jobs.push(job);
            }
        }
    }
    Ok(jobs)
}

/// Returns the jobs for the book and the examples.
fn book_jobs(selection: &Selection) -> Vec<Job> {
    let job = |group, command: &str, clusters| {
        let arguments = format!("{command} --no-cache --jobs {clusters}");
        Job::toolkit(group, &arguments, Load::Clusters(clusters))
    };
    let skip = match selection.tier {
        Tier::Quick => {
            return vec![
                job("book", &format!("book verify --chapter {QUICK_CHAPTER}"), 1),
                job("examples", &format!("examples run {QUICK_EXAMPLE}"), 1),
            ];
        }
        Tier::Rest => format!(" --skip {QUICK_CHAPTER} --skip {QUICK_EXAMPLE}"),
        Tier::Full => String::new(),
    };
    // The book includes the examples that it teaches. `--long` runs the others.
    let (group, command) = if selection.has_group("book") {
        ("book", "book verify")
    } else {
        ("examples", "examples run")
    };
    vec![
        job(group, &format!("{command} --again{skip}"), CHAPTERS_AT_ONCE),
        job("book", "book --book book/authors verify", 1),
        job("book", "book verify README.md", 1),
    ]
}

fn describe(rest: &[Job]) -> Vec<String> {
    let (timing, rest): (Vec<&Job>, Vec<&Job>) = rest.iter().partition(|job| job.is_timing());
    let count = |is_meant: fn(&Job) -> bool| rest.iter().filter(|job| is_meant(job)).count();
    let clusters = count(|job| matches!(job.load, Load::Clusters(_)));
    let containers = count(|job| matches!(job.load, Load::Clusters(_)) && job.marks.needs_engine);
    vec![
        format!("{} tests of clusters", clusters - containers),
        format!("{containers} tests in containers"),
        format!("{} timing tests", timing.len()),
        format!("{} tests without a cluster", count(|job| job.load == Load::Light)),
        format!("all chapters except {QUICK_EXAMPLE} and {QUICK_CHAPTER}"),
    ]
}

/// The filter matches no group. Holds the names of the groups.
#[derive(Debug)]
pub(super) struct UnknownGroup(Vec<String>);

impl fmt::Display for UnknownGroup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "no group of tests has this name; choose one of {}", self.0.join(", "))
    }
}

/// Whether the selection needs the test programs. The book and the examples do not.
///
/// # Errors
/// Fails if the filter cannot match a group. The user thus learns of a typo before the build.
pub(super) fn needs_programs(selection: &Selection) -> Result<bool, UnknownGroup> {
    let modules = AGENT_TESTS.lines().filter_map(|line| line.strip_circumfix("mod ", ';'));
    let mut groups: Vec<String> = modules.map(Into::into).collect();
    groups.extend(
        ["unit", "toolkit", "containers", "figures", "smoke", "timing", "view"].map(Into::into),
    );
    let mut commands = vec!["examples".to_owned(), "book".to_owned()];
    if selection.long {
        let subjects = ["store", "store timing", "recovery"];
        groups.extend(SUITES.iter().flat_map(|suite| subjects.map(|it| format!("{it} {suite}"))));
        groups.extend(["dialects", "leases", "machines", "speed", "variants"].map(Into::into));
        commands.extend(["heal", "stall", "chaos", "browser", "docker", "podman"].map(Into::into));
        commands.extend(SUITES.map(|suite| format!("book {suite}")));
        commands.extend(SUITES.map(|suite| format!("chaos {suite}")));
    }
    if groups.iter().any(|group| selection.has_group(&format!("{group} timing"))) {
        return Ok(selection.part.is_none_or(Part::needs_programs));
    }
    if commands.iter().any(|group| selection.has_group(group)) {
        return Ok(false);
    }
    groups.extend(commands);
    Err(UnknownGroup(groups))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use clap::ValueEnum as _;

    use super::*;
    use crate::test::programs::Program;
    use lab::paths;

    const ETCD: Option<&str> = Some("needs etcd");
    const ENGINE: Option<&str> = Some("needs a container engine");

    /// A program with tests, each given by its name, its needs and its tier.
    fn program(folder: &str, kind: &str, tests: &[(&str, Option<&str>, Option<&str>)]) -> Built {
        let folder = paths::root().join(folder);
        let tests = tests
            .iter()
            .map(|&(name, needs, tier)| (name.into(), Marks::parse(needs, tier).unwrap()));
        Built {
            program: Program { folder, kind: kind.into(), name: kind.into(), source: kind.into() },
            executable: kind.into(),
            tests: tests.collect(),
        }
    }

    fn built() -> Vec<Built> {
        let unit = [
            ("engine::tests::engine_stops", None, Some("repeat with ROUNDS=9")),
            ("a::timing::is_fast", None, None),
            ("a::model", Some("slow"), None),
        ];
        let agent = [
            ("cli::help", None, None),
            ("cli::rare", None, Some("full")),
            ("cli::owner", Some("needs root"), None),
            ("etcd::forms", ETCD, Some("quick")),
            ("etcd::slow", ETCD, None),
            ("etcd::timing::forms", ETCD, Some("long")),
            ("life::variant", Some("needs etcd of sid"), Some("long")),
        ];
        let library =
            [("bench::timing::tests::sums", None, None), ("lab::engine_lab", ENGINE, None)];
        let toolkit = [
            ("books::pages::long::engine_clients", ENGINE, None),
            ("debian::engine_site", ENGINE, Some("smoke")),
            ("engine_cluster::figures::engine_up", ENGINE, None),
            ("engine_cluster::figures::engine_image", ENGINE, Some("alone")),
            ("engine_cluster::local::up", ETCD, None),
            ("engine_cluster::timing::engine_delay", ENGINE, None),
            ("machines::long::arm", Some("needs root"), Some("part arm64")),
            ("machines::long::engine_package", ENGINE, Some("part portable")),
        ];
        vec![
            program("", "lib", &unit),
            program("", "test", &agent),
            program("xtask", "bin", &library),
            program("xtask", "test", &toolkit),
        ]
    }

    fn selection(tier: Tier, long: bool, filter: Option<&str>) -> Selection {
        Selection {
            tier,
            long,
            part: None,
            filter: filter.map(Into::into),
            name: None,
            except: None,
            only_containers: false,
        }
    }

    fn jobs(tier: Tier, long: bool, filter: Option<&str>) -> Vec<Job> {
        plan(&built(), &selection(tier, long, filter)).unwrap().jobs
    }

    #[test]
    fn module_and_marks_decide_group_and_load() {
        let jobs = tests(&built());
        for (name, group, load, needs_engine) in [
            ("engine::tests::engine_stops", "unit", Load::Light, false),
            ("a::timing::is_fast", "unit timing", Load::Light, false),
            ("cli::help", "cli", Load::Light, false),
            ("bench::timing::tests::sums", "toolkit", Load::Light, false),
            ("lab::engine_lab", "containers", Load::Clusters(1), true),
            ("engine_cluster::figures::engine_up", "figures", Load::Clusters(1), true),
            ("engine_cluster::figures::engine_image", "figures", Load::Alone, true),
            ("engine_cluster::local::up", "toolkit", Load::Clusters(1), false),
            ("engine_cluster::timing::engine_delay", "containers timing", Load::Clusters(1), true),
            ("etcd::slow", "etcd", Load::Clusters(1), false),
            ("etcd::timing::forms", "etcd timing", Load::Clusters(1), false),
        ] {
            let job = jobs.iter().find(|job| job.name == name).unwrap();
            assert_eq!(
                (&*job.group, job.load, job.marks.needs_engine),
                (group, load, needs_engine)
            );
        }
    }

    #[test]
    fn quick_tier_and_rest_run_each_test_once() {
        let tests = |tiers: &[Tier]| {
            let jobs = tiers.iter().flat_map(|tier| jobs(*tier, false, None));
            let tests = jobs.filter(|job| job.is_test());
            let mut names: Vec<String> = tests.map(|job| job.name).collect();
            names.sort();
            names
        };
        assert_eq!(tests(&[Tier::Quick, Tier::Rest]), tests(&[Tier::Full]));
        assert_eq!(
            jobs(Tier::Rest, false, None)[0].name,
            "book verify --again --skip deploy --skip etcd1 --no-cache --jobs 2"
        );
    }

    #[test]
    fn quick_tier_says_what_it_leaves_out() {
        let plan = plan(&built(), &selection(Tier::Quick, false, None)).unwrap();
        assert!(plan.jobs.iter().all(|job| job.load != Load::Alone));
        let last = "all chapters except etcd1 and deploy";
        assert_eq!(plan.left_out.last().unwrap(), last);
        let count = |line: &String| line.split(' ').next()?.parse::<usize>().ok();
        let counts = plan.left_out.iter().filter_map(count);
        let run = plan.jobs.iter().filter(|job| job.is_test()).count();
        assert_eq!(counts.sum::<usize>() + run, required(&built()).len());
    }

    #[test]
    fn smoke_tests_can_run_apart_from_the_rest() {
        let others =
            Selection { except: Some("smoke".into()), ..selection(Tier::Rest, false, None) };
        let others = plan(&built(), &others).unwrap().jobs;
        assert_eq!(jobs(Tier::Full, false, Some("smoke")).len(), 1);
        assert_eq!(others.len() + 1, jobs(Tier::Rest, false, None).len());
    }

    #[test]
    fn needs_decide_the_tier_unless_the_test_names_one() {
        let quick = jobs(Tier::Quick, false, None).into_iter().filter(Job::is_test);
        let expected = [
            "engine::tests::engine_stops",
            "cli::help",
            "cli::owner",
            "etcd::forms",
            "bench::timing::tests::sums",
        ];
        assert_eq!(Vec::from_iter(quick.map(|job| job.name)), expected);

        let variants = jobs(Tier::Full, true, Some("variants"));
        let variables = Vec::from_iter(variants.iter().map(|job| (&*job.name, &job.variable)));
        let rounds = Some(("ROUNDS".into(), "9".into()));
        assert_eq!(variables, [("engine::tests::engine_stops", &rounds), ("life::variant", &None)]);
    }

    #[test]
    fn each_test_is_required_or_runs_with_long() {
        let names = |long| {
            BTreeSet::from_iter(jobs(Tier::Full, long, None).into_iter().map(|job| job.name))
        };
        let (required, all) = (names(false), names(true));
        for test in tests(&built()) {
            assert!(all.contains(&test.name), "{test:?}");
        }
        assert!(required.contains("etcd::slow") && !required.contains("life::variant"));
    }

    #[test]
    fn each_job_of_long_is_in_one_part() {
        let mut in_parts = Vec::new();
        for part in Part::value_variants() {
            let selection = Selection { part: Some(*part), ..selection(Tier::Full, true, None) };
            let jobs = plan(&built(), &selection).unwrap().jobs;
            let has_tests = jobs.iter().any(|job| job.is_test());
            assert_eq!(needs_programs(&selection).unwrap(), has_tests, "{part:?}");
            in_parts.extend(jobs);
        }
        let all = jobs(Tier::Full, true, None);
        assert_eq!(in_parts.len(), all.len());
        assert!(all.iter().all(|job| in_parts.contains(job)));
    }

    #[test]
    fn weekly_workflow_runs_each_part() {
        let names = Part::value_variants().iter().filter_map(Part::to_possible_value);
        let names: Vec<String> = names.map(|value| value.get_name().to_owned()).collect();
        let workflow = paths::root().join(".github/workflows/weekly.yml");
        let workflow = std::fs::read_to_string(workflow).unwrap();
        assert!(workflow.contains(&format!("part: [{}]", names.join(", "))), "{names:?}");
    }

    #[test]
    fn long_option_only_adds_jobs() {
        let short = jobs(Tier::Full, false, None);
        let long = jobs(Tier::Full, true, None);
        assert!(short.len() < long.len());
        assert_eq!(long[..short.len()], short[..]);
    }

    #[test]
    fn filter_can_select_every_group() {
        let examples = jobs(Tier::Full, false, Some("examples"));
        for job in jobs(Tier::Full, true, None).into_iter().chain(examples) {
            let selection = selection(Tier::Full, true, Some(&job.group));
            let is_test = job.is_test();
            assert!(needs_programs(&selection).unwrap() || !is_test, "{job:?}");
            assert!(jobs(Tier::Full, true, Some(&job.group)).contains(&job), "{job:?}");
        }
        let needs = |text| needs_programs(&selection(Tier::Full, false, Some(text))).ok();
        assert_eq!([needs("book"), needs("lfie")], [Some(false), None]);
    }

    #[test]
    fn long_option_runs_the_examples_outside_the_book() {
        let is_all = |job: &Job| job.name == "examples run --no-cache";
        assert!(jobs(Tier::Full, true, None).iter().any(is_all));
        assert!(!jobs(Tier::Full, false, None).iter().any(is_all));
    }

    #[test]
    fn long_option_runs_each_timing_test_alone_with_its_limits() {
        let speed = jobs(Tier::Full, true, Some("speed"));
        assert_eq!(speed.len(), tests(&built()).iter().filter(|job| job.is_timing()).count());
        let limits = Some(("QUORATE_SPEED_LIMITS".into(), "on".into()));
        assert!(speed.iter().all(|job| job.load == Load::Alone && job.variable == limits));
        assert!(required(&built()).iter().all(|job| job.variable.is_none()));
    }

    #[test]
    fn job_of_any_tier_can_be_found_again_once() {
        let all = all_jobs(&built()).unwrap();
        for job in [Tier::Quick, Tier::Rest, Tier::Full].iter().flat_map(|it| jobs(*it, true, None))
        {
            let is_same = |other: &&Job| other.group == job.group && other.name == job.name;
            assert_eq!(all.iter().filter(is_same).count(), 1, "{job:?}");
        }
    }
}
