//! Decides which tests a run includes, and how much of the machine each of them needs.

use std::fmt;
use std::path::PathBuf;

use anyhow::bail;

use super::long::{self, Part};
use super::programs::Built;
use lab::image::SUITES;

/// The root of the agent's tests. Each of its modules is a group.
const AGENT_TESTS: &str = include_str!("../../../tests/main.rs");
/// The groups whose tests start clusters of processes.
const CLUSTER_GROUPS: [&str; 6] =
    ["cluster_commands", "deploy", "etcd", "etcd_tls", "exchange", "life"];
/// The tests of [`CLUSTER_GROUPS`] in the quick tier. The quick tier has all tests of the other
/// groups, except for [`SLOW`], timing tests and containers.
const QUICK: &[&str] = &[
    "cluster_commands::changed::leave_works_for_own_host_and_for_another_one",
    "cluster_commands::kept::running_survivor_recovers_and_lost_hosts_rejoin",
    "cluster_commands::seen::status_is_equal_on_all_hosts_and_explains_the_spare",
    "deploy::changing::second_deploy_runs_only_resources_of_changed_files",
    "deploy::killing::killed_agent_runs_old_or_new_deploy_as_a_whole",
    "etcd::restarted_cluster_keeps_members_and_data",
    "etcd::spare_waits_at_desired_size_and_replaces_leaving_voter",
    "etcd::three_agents_form_a_cluster",
    "etcd_tls::tokens::three_agents_join_by_tokens",
    "exchange::coming::withdrawn_file_is_removed_if_the_rule_says_so",
    "exchange::presence::exports_of_killed_host_go_with_its_lease",
    "exchange::three_agents_collect_the_files_of_all",
    "life::compat::deploys_of_released_version_open",
    "life::compat::released_commands_flags_and_variables_exist",
    "life::compat::site_events_and_copies_of_released_version_open",
    "life::compat::state_of_released_version_opens",
    "life::damage::member_rejoins_after_its_data_was_deleted",
    "life::joining::hosts_with_the_same_seed_form_a_cluster",
    "life::refusals::impossible_flags_are_rejected",
];
/// Tests without a cluster that the quick tier leaves out. Each computes for about 10 s or more in
/// a debug build, and has a quicker test of the same code beside it.
const SLOW: &[&str] = &[
    "agent::exchange::tests::too_large_export_does_not_block_the_others",
    "checks::shown::tests::additional_line_on_a_page_is_reported",
    "leader::decide::rules::model::policies_and_zones_never_break_an_invariant",
];
/// Tests that replace or measure the images of the engine, which all tests share, and one that must
/// send a signal at the right moment.
const ALONE: &[&str] = &[
    "engine_cluster::composed::timing::engine_compose_takes_the_files_and_three_nodes_get_healthy",
    "engine_cluster::figures::engine_image_is_small_and_reproducible",
    "life::stopping::timing::second_signal_skips_waits_and_third_ends_everything",
];
/// The group `smoke`: tests that depend most on the engine. `.ci/run` gives them the newest Docker.
const SMOKE: &[&str] = &[
    "debian::nodes::engine_site_of_the_readme_passes_its_test",
    "debian::system::engine_system_kinds_apply_or_fail_cleanly",
    "engine_cluster::doctor::engine_doctor_tries_nodes_and_leaves_nothing",
];
/// The variable of a timing test that shares the machine.
const NO_SPEED_LIMITS: Option<(&str, &str)> = Some(("QUORATE_SPEED_LIMITS", "off"));
/// Tests that need the etcd of one Debian release.
const WITH_OWN_ETCD: [(&str, &str); 4] = [
    ("collected_files::collected_files_are_right_at_every_moment", "bookworm"),
    ("deploy::elsewhere::reader_plans_but_changes_nothing_with_auth", "sid"),
    ("deploy::elsewhere::reader_token_is_refused_if_etcd_lets_readers_write", "bookworm"),
    (ETCD_UPGRADE.0, "bookworm"),
];
/// The test that upgrades etcd, and the Debian release of its newer etcd.
const ETCD_UPGRADE: (&str, &str) = ("life::moving::rolling_etcd_upgrade_loses_no_write", "trixie");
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
        if self.only_containers && !(job.needs_engine && job.is_test()) {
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
    pub(super) needs_engine: bool,
    /// An environment variable that selects another version of the test, as (name, value).
    pub(super) variable: Option<(&'static str, &'static str)>,
    /// The test uses the etcd from this Debian release instead of the default etcd.
    pub(super) suite: Option<&'static str>,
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
    fn test(built: &Built, name: &str) -> Job {
        let Built { program, executable, .. } = built;
        let mut modules: Vec<&str> = name.split("::").collect();
        let function = modules.pop().unwrap_or(name);
        let needs_engine = !program.is_of_agent() && function.starts_with("engine_");
        let subject = match (program.kind.as_str(), &modules[..]) {
            ("test", ["engine_cluster", "view", ..]) => "view",
            ("test", ["ansible", "live"] | [.., "long"]) => "machines",
            _ if SMOKE.contains(&name) => "smoke",
            _ if needs_engine => "containers",
            _ if !program.is_of_agent() => "toolkit",
            ("test", [group, ..]) => group,
            _ => "unit",
        };
        // These modules start clusters or a browser, although the rest of their groups does not.
        let has_cluster = matches!(
            (subject, &modules[..]),
            ("toolkit", [_, "local"] | ["collected_files"])
                | ("surface", [_, "cluster"])
                | ("view", _)
        );
        let (group, variable) = if modules.contains(&"figures") {
            ("figures".to_owned(), NO_SPEED_LIMITS)
        } else if modules.last() == Some(&"timing") {
            (format!("{subject} timing"), NO_SPEED_LIMITS)
        } else {
            (subject.to_owned(), None)
        };
        let load = if ALONE.contains(&name) {
            Load::Alone
        } else if needs_engine || CLUSTER_GROUPS.contains(&subject) || has_cluster {
            Load::Clusters(1)
        } else {
            Load::Light
        };
        let runner =
            Runner::Tests { executable: executable.clone(), directory: program.folder.clone() };
        let suite = WITH_OWN_ETCD.iter().find(|(test, _)| *test == name).map(|(_, suite)| *suite);
        Job { group, name: name.into(), runner, load, needs_engine, variable, suite }
    }

    pub(super) fn toolkit(group: &str, arguments: &str, load: Load) -> Job {
        Job {
            group: group.into(),
            name: arguments.into(),
            runner: Runner::Toolkit,
            load,
            needs_engine: !["heal", "stall", "browser"].contains(&group),
            variable: None,
            suite: None,
        }
    }

    /// Whether the job is one test, and not a command of the toolkit.
    pub(super) fn is_test(&self) -> bool {
        matches!(self.runner, Runner::Tests { .. })
    }

    fn is_quick(&self) -> bool {
        let is_cheap = self.load == Load::Light && !self.is_timing() && !self.computes_long();
        is_cheap || QUICK.contains(&&*self.name)
    }

    /// The Debian release with the etcd to which the test upgrades.
    pub(super) fn next_suite(&self) -> Option<&'static str> {
        let (name, suite) = ETCD_UPGRADE;
        (self.name == name).then_some(suite)
    }

    pub(super) fn computes_long(&self) -> bool {
        SLOW.contains(&&*self.name)
    }

    /// Whether the job is a timing test that runs without its limits.
    pub(super) fn is_timing(&self) -> bool {
        self.variable == NO_SPEED_LIMITS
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
        self.needs_engine && self.is_test()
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
/// Fails if a list here or in [`long`] names a test that does not exist, or if no job is selected.
pub(super) fn plan(built: &[Built], selection: &Selection) -> anyhow::Result<Plan> {
    let tests = tests(built);
    let missing = listed_tests().into_iter().find(|name| tests.iter().all(|job| job.name != *name));
    if let Some(name) = missing.filter(|_| !built.is_empty()) {
        bail!("there is no test {name}; correct its list in xtask/src/test/");
    }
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
    let jobs_of = |built| Built::tests(built).map(move |name| Job::test(built, name));
    built.iter().flat_map(jobs_of).collect()
}

/// Returns the tests that must pass before a change lands.
pub(super) fn required(built: &[Built]) -> Vec<Job> {
    let mut tests = tests(built);
    tests.retain(|test| !long::is_long(test));
    tests
}

/// The names of all tests that the lists of the plan mention.
fn listed_tests() -> Vec<&'static str> {
    let mut names =
        [QUICK, SLOW, ALONE, SMOKE, long::SCALED, &[long::PORTABLE, long::ARM64]].concat();
    names.extend(WITH_OWN_ETCD.map(|(name, _)| name));
    names.extend(long::MORE_CASES.iter().map(|(name, ..)| name));
    for (required, further) in long::FURTHER {
        names.push(required);
        names.extend(*further);
    }
    names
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
        job("book", "book verify README.md book/authors/README.md", 1),
    ]
}

fn describe(rest: &[Job]) -> Vec<String> {
    let (timing, rest): (Vec<&Job>, Vec<&Job>) = rest.iter().partition(|job| job.is_timing());
    let count = |is_meant: fn(&Job) -> bool| rest.iter().filter(|job| is_meant(job)).count();
    let clusters = count(|job| matches!(job.load, Load::Clusters(_)));
    let containers = count(|job| matches!(job.load, Load::Clusters(_)) && job.needs_engine);
    vec![
        format!("{} tests of clusters", clusters - containers),
        format!("{containers} tests in containers"),
        format!("{} timing tests", timing.len()),
        format!("{} slow tests without a cluster", count(|job| job.load == Load::Light)),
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
    let modules =
        AGENT_TESTS.lines().filter_map(|line| line.strip_prefix("mod ")?.strip_suffix(';'));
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

    /// Programs with all tests that the lists mention, and a few more.
    fn built() -> Vec<Built> {
        let mut unit = BTreeSet::from(["engine::tests::engine_stops", "a::timing::is_fast"]);
        let mut agent = BTreeSet::from(["cli::help", "etcd::slow", "etcd::timing::forms"]);
        let mut toolkit = BTreeSet::from([
            "books::pages::long::engine_clients",
            "engine_cluster::figures::engine_up",
            "engine_cluster::local::up",
            "engine_cluster::timing::engine_delay",
        ]);
        for name in listed_tests() {
            let program = match name.split("::").next().unwrap() {
                "books" | "collected_files" | "debian" | "engine_cluster" | "machines" => {
                    &mut toolkit
                }
                _ if name.contains("::tests::")
                    || name.contains("::model::")
                    || name.contains("::random::") =>
                {
                    &mut unit
                }
                _ => &mut agent,
            };
            program.insert(name);
        }

        let built = |folder: &str, kind: &str, tests: BTreeSet<&str>| Built {
            program: Program {
                folder: paths::root().join(folder),
                kind: kind.into(),
                name: kind.into(),
            },
            executable: kind.into(),
            list: tests.iter().map(|test| format!("{test}: test\n")).collect(),
        };
        vec![
            built("", "lib", unit),
            built("", "test", agent),
            built("xtask", "bin", ["bench::timing::tests::sums", "lab::engine_lab"].into()),
            built("xtask", "test", toolkit),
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
    fn name_of_a_test_decides_its_group_and_load() {
        let jobs = jobs(Tier::Full, false, None);
        for (name, group, load, needs_engine) in [
            ("engine::tests::engine_stops", "unit", Load::Light, false),
            ("a::timing::is_fast", "unit timing", Load::Light, false),
            ("cli::help", "cli", Load::Light, false),
            ("bench::timing::tests::sums", "toolkit", Load::Light, false),
            ("lab::engine_lab", "containers", Load::Clusters(1), true),
            ("engine_cluster::figures::engine_up", "figures", Load::Clusters(1), true),
            (ALONE[1], "figures", Load::Alone, true),
            ("engine_cluster::local::up", "toolkit", Load::Clusters(1), false),
            ("engine_cluster::timing::engine_delay", "containers timing", Load::Clusters(1), true),
            ("etcd::slow", "etcd", Load::Clusters(1), false),
            ("etcd::timing::forms", "etcd timing", Load::Clusters(1), false),
        ] {
            let job = jobs.iter().find(|job| job.name == name).unwrap();
            assert_eq!((&*job.group, job.load, job.needs_engine), (group, load, needs_engine));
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
        assert_eq!(jobs(Tier::Full, false, Some("smoke")).len(), SMOKE.len());
        assert_eq!(others.len() + SMOKE.len(), jobs(Tier::Rest, false, None).len());
    }

    #[test]
    fn list_must_not_name_a_missing_test() {
        let mut built = built();
        built[1].list = built[1].list.replace("three_agents_join_by_tokens:", "renamed:");
        let failure = plan(&built, &selection(Tier::Quick, false, None)).err().unwrap();
        assert!(failure.to_string().starts_with("there is no test etcd_tls::tokens::"));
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
        for (test, further) in long::FURTHER {
            assert!(required.contains(*test), "{test}");
            assert!(further.iter().all(|name| !required.contains(*name)), "{further:?}");
        }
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
        assert!(speed.iter().all(|job| job.load == Load::Alone && job.variable.is_none()));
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
