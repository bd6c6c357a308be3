//! The package manager of Debian and its relatives.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use super::command::{Finished, Session, query};
use super::database::{Database, digest, entries, stamp};
use super::goal::{Goal, Mark, State};
use super::manager::{Failure, Manager, Offer, Simulation};
use super::versions::Versions;
use crate::kind::Watch;

mod depends;
mod output;
mod policy;
pub(super) mod sources;
mod status;

const LISTS: &str = "/var/lib/apt/lists";
/// Each update holds this lock, and closes the file at its end.
pub(crate) const LISTS_LOCK: &str = "/var/lib/apt/lists/lock";

/// Without this option, apt takes an unknown name with a dot for a regular expression.
const NAMES_ONLY: &str = "-oAPT::Cmd::Pattern-Only=true";

/// These variables keep the helpers of apt and dpkg from asking questions.
const NO_QUESTIONS: [(&str, &str); 5] = [
    ("DEBIAN_FRONTEND", "noninteractive"),
    ("APT_LISTBUGS_FRONTEND", "none"),
    ("APT_LISTCHANGES_FRONTEND", "none"),
    ("NEEDRESTART_MODE", "l"),
    ("UCF_FORCE_CONFFOLD", "1"),
];

const KEEP_CONFIGURATION: [&str; 2] =
    ["-oDpkg::Options::=--force-confdef", "-oDpkg::Options::=--force-confold"];

pub(crate) struct Apt;

impl Apt {
    /// Other distributions offer apt as a tool, but leave its database empty.
    pub(crate) fn is_used() -> bool {
        std::fs::metadata(status::STATUS).is_ok_and(|file| file.len() > 0)
            && Path::new("/usr/bin/apt-get").exists()
    }

    /// When updates have rejected the release file of a source, as after a change of its key. apt
    /// then keeps the old lists, exits with 0, and leaves that file in `partial`.
    pub(crate) fn rejections() -> Vec<SystemTime> {
        let mut left = entries(Path::new(LISTS).join("partial"));
        left.retain(|path| path.to_string_lossy().ends_with("Release"));
        // An update that still runs has all its files there.
        if left.is_empty() || super::locks::holder(&[LISTS_LOCK.into()]).is_some() {
            return Vec::new();
        }

        // The time of modification is that of the server's file.
        let written = |path: &PathBuf| {
            let file = path.metadata().ok()?;
            let nanoseconds = file.ctime_nsec().try_into().ok()?;
            UNIX_EPOCH.checked_add(Duration::new(file.ctime().try_into().ok()?, nanoseconds))
        };
        left.iter().filter_map(written).collect()
    }
}

/// The argument of `apt-get install` for a goal. apt reads a final `+` or `-` as the action.
fn argument(goal: &Goal) -> String {
    if let Some(file) = &goal.file {
        return file.clone();
    }

    let argument = match &goal.state {
        State::Uninstalled => return format!("{}-", goal.name),
        State::Version(version) => format!("{}={version}", goal.name),
        State::Installed | State::Newest => goal.name.clone(),
    };
    if argument.ends_with('+') { argument + "+" } else { argument }
}

/// The arguments of `apt-get` that install and remove the packages of the goals.
///
/// apt also installs recommended packages, unless the host is configured otherwise.
fn install(options: &[&str], goals: &[&Goal]) -> Vec<String> {
    let common = ["install", "--quiet", "--yes", "--no-auto-remove", NAMES_ONLY];
    let words = common.iter().chain(options).chain(&["--"]).map(|word| (*word).to_owned());
    let parts = goals.iter().flat_map(|goal| &goal.parts);
    let parts = parts.map(|(name, version)| format!("{name}={version}"));
    words.chain(goals.iter().map(|goal| argument(goal))).chain(parts).collect()
}

/// Runs a program that may run the scripts of packages.
fn run_with_scripts(session: &Session, words: &[&str]) -> Result<Finished, String> {
    let _policy = policy::Policy::install(&session.units)?;
    let units = session.units.join(" ");
    session.run(words, &[&NO_QUESTIONS[..], &[(policy::VARIABLE, &units)]].concat())
}

/// Finishes the removals and the unpacking that were interrupted.
fn finish_files(database: &Database, session: &Session) -> Result<(), String> {
    let mut damaged = Vec::new();
    for (name, package) in database.unfinished() {
        if package.is_leaving {
            run_with_scripts(session, &["dpkg", "--remove", "--", name])?;
        } else if package.is_damaged {
            // The sources may no longer have this version.
            let is_offered = Apt.offer(name, false)?.versions.contains(&package.version);
            damaged.push(if is_offered {
                format!("{name}={}", package.version)
            } else {
                name.clone()
            });
        }
    }
    if !damaged.is_empty() {
        let options = [&KEEP_CONFIGURATION[..], &["--reinstall", "--no-remove"]].concat();
        let words = [vec!["apt-get".to_owned()], install(&options, &[]), damaged].concat();
        run_with_scripts(session, &Vec::from_iter(words.iter().map(String::as_str)))?;
    }
    Ok(())
}

fn modified(path: impl AsRef<Path>) -> Option<SystemTime> {
    std::fs::metadata(path).and_then(|file| file.modified()).ok()
}

impl Manager for Apt {
    fn watches(&self) -> Vec<Watch> {
        let path = |path: &str, children| Watch::Path { path: Path::new(path).into(), children };
        vec![
            path(status::STATUS, false),
            path(status::EXTENDED_STATES, false),
            // A killed dpkg changes no other watched file.
            path("/var/lib/dpkg/lock-frontend", false),
            path(LISTS, true),
            Watch::Tree(Path::new("/etc/apt").into()),
        ]
    }

    fn supports(&self, _: &Goal) -> Result<(), String> {
        Ok(())
    }

    fn look(&self) -> Result<Arc<Database>, String> {
        status::look()
    }

    fn digest(&self) -> u64 {
        let mut files = entries("/etc/apt");
        files.extend(files.iter().flat_map(entries).collect::<Vec<_>>());
        files.extend(entries(LISTS).into_iter().filter(|path| !path.ends_with("lock")));
        digest(&(status::look().ok().map(|database| database.digest), stamp(&files)))
    }

    fn lock_files(&self) -> Vec<PathBuf> {
        let locks = [
            "/var/lib/dpkg/lock-frontend",
            "/var/lib/dpkg/lock",
            LISTS_LOCK,
            "/var/cache/apt/archives/lock",
        ];
        locks.map(PathBuf::from).into()
    }

    fn works_on(&self, program: &str, unit_file: &str, was_stopped: bool) -> bool {
        let Ok(database) = self.look() else { return false };
        let unit_file = unit_file.trim_start_matches("/usr");
        let has_unit = |name: &String| {
            let list = std::fs::read_to_string(format!("/var/lib/dpkg/info/{name}.list"));
            list.is_ok_and(|list| list.lines().any(|it| it.trim_start_matches("/usr") == unit_file))
        };
        database
            .unfinished()
            .any(|(name, _)| was_stopped || name.contains(program) || has_unit(name))
    }

    fn lists_are_stale(&self) -> bool {
        let mut sources = entries("/etc/apt/sources.list.d");
        sources.push("/etc/apt/sources.list".into());
        for source in sources.clone() {
            sources.extend(super::keys::named_in(
                &std::fs::read_to_string(source).unwrap_or_default(),
            ));
        }
        // A list has the time of the server's file. Each update works in `partial`.
        let updated = modified(LISTS).max(modified(Path::new(LISTS).join("partial")));
        sources.iter().any(|source| modified(source) > updated)
    }

    fn guards_installations(&self) -> bool {
        true
    }

    fn offer(&self, name: &str, _: bool) -> Result<Offer, String> {
        let ask = |question| query("apt-cache", &[question, NAMES_ONLY, "--", name]);
        let versions = output::versions(&ask("madison")?.output);
        if !versions.is_empty() {
            return Ok(Offer { versions, ..Offer::default() });
        }
        Ok(Offer { versions, providers: output::providers(&ask("showpkg")?.output, name) })
    }

    fn simulate(&self, goals: &[&Goal], _: bool) -> Result<Simulation, String> {
        let options = ["--simulate", "--allow-downgrades", "--allow-change-held-packages"];
        let args = install(&options, goals);
        let finished = query("apt-get", &args.iter().map(String::as_str).collect::<Vec<_>>())?;
        if !finished.success {
            return Err(output::complaint(&finished.output));
        }
        let mut simulation = output::simulation(&finished.output);
        let database = self.look()?;
        for (name, new) in &simulation.installs {
            if let Some(old) = database.present(name)
                && query("dpkg", &["--compare-versions", "--", new, "lt", &old.version])?.success
            {
                simulation.downgrades.push(name.clone());
            }
        }
        Ok(simulation)
    }

    fn needed_versions(&self, goal: &Goal, _: bool) -> Versions {
        match (&goal.state, &goal.file, self.look()) {
            (State::Version(pattern), None, Ok(database)) => {
                depends::needed_versions(&goal.name, pattern, &database)
            }
            _ => Versions::new(),
        }
    }

    fn fetch(&self, goal: &Goal) -> bool {
        let mut options = vec!["--download-only", "--allow-downgrades"];
        options.extend(goal.allow_untrusted.then_some("--allow-unauthenticated"));
        let args = install(&options, &[goal]);
        query("apt-get", &Vec::from_iter(args.iter().map(String::as_str)))
            .is_ok_and(|it| it.success)
    }

    fn files(&self, is_wanted: &dyn Fn(&str) -> bool) -> Vec<(String, String)> {
        let Ok(database) = self.look() else { return Vec::new() };
        let mut found = Vec::new();
        for list in entries("/var/lib/dpkg/info") {
            let name = list.file_name().and_then(|name| name.to_str()?.strip_suffix(".list"));
            let Some(name) = name.filter(|name| database.present(name).is_some()) else { continue };
            let bytes = std::fs::read(&list).unwrap_or_default();
            for path in String::from_utf8_lossy(&bytes).lines().filter(|path| is_wanted(path)) {
                found.push((path.to_owned(), database.key(name).to_owned()));
            }
        }
        found
    }

    fn repair(&self, session: &Session) -> Result<(), String> {
        let words = ["dpkg", "--force-confdef", "--force-confold", "--configure", "--pending"];
        let finished = run_with_scripts(session, &words)?;
        // A package whose script still fails does not keep apt from installing others.
        let database = self.look()?;
        if finished.success || !database.interrupted {
            return finish_files(&database, session);
        }
        Err(format!(
            "dpkg was interrupted earlier and cannot finish: {}; run `dpkg --configure -a`",
            output::complaint(&finished.output)
        ))
    }

    fn update_lists(&self, session: &Session) -> Result<(), String> {
        let words = ["apt-get", "update", "--quiet", "-oAPT::Update::Error-Mode=any"];
        let finished = session.run(&words, &NO_QUESTIONS)?;
        if finished.success {
            return Ok(());
        }
        Err(format!("`apt-get update` failed: {}", output::complaint(&finished.output)))
    }

    fn apply(&self, goals: &[&Goal], session: &Session) -> Result<(), Failure> {
        let any = |has: fn(&Goal) -> bool| goals.iter().any(|goal| has(goal));
        let mut options =
            vec!["-oDpkg::Use-Pty=false", "-oAPT::Status-Fd=3", "-oDPkg::Lock::Timeout=60"];
        options.extend(KEEP_CONFIGURATION);
        options.extend((!any(Goal::removes)).then_some("--no-remove"));
        options.extend(any(|goal| goal.allow_downgrade).then_some("--allow-downgrades"));
        options.extend(any(|goal| goal.allow_untrusted).then_some("--allow-unauthenticated"));
        options.extend(any(|goal| goal.hold.is_some()).then_some("--allow-change-held-packages"));
        let args = install(&options, goals);
        let words: Vec<&str> = ["apt-get"].into_iter().chain(args.iter().map(|a| &**a)).collect();
        let before = self.look()?;
        let finished = run_with_scripts(session, &words)?;

        // The command line names the parts, but they are still only dependencies.
        let after = self.look()?;
        let has_lost_mark = |name: &&str| {
            before.present(name).is_none_or(|old| old.automatic)
                && after.present(name).is_some_and(|new| !new.automatic)
        };
        let parts = goals.iter().flat_map(|goal| goal.parts.keys()).map(String::as_str);
        let parts = Vec::from_iter(parts.filter(has_lost_mark));
        if !parts.is_empty()
            && let Err(why) = self.mark(Mark::Automatic, &parts, session)
        {
            tracing::warn!("{why}");
        }
        if finished.success { Ok(()) } else { Err(output::failure(&finished.output)) }
    }

    fn mark(&self, mark: Mark, names: &[&str], session: &Session) -> Result<(), String> {
        let action = match mark {
            Mark::Manual => "manual",
            Mark::Hold => "hold",
            Mark::Unhold => "unhold",
            Mark::Automatic => "auto",
        };
        let finished =
            session.run(&[&["apt-mark", action, NAMES_ONLY, "--"], names].concat(), &[])?;
        if finished.success {
            return Ok(());
        }
        let why = output::complaint(&finished.output);
        Err(format!("`apt-mark {action}` failed: {why}; see {}", session.log.display()))
    }
}
