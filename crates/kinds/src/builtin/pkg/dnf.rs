//! The package manager of Fedora and its relatives.
//!
//! dnf removes, installs and upgrades with separate commands, so a batch takes up to three.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::command::{Session, excerpt, query};
use super::database::{Cache, Database, Package, Status, digest, entries, stamp};
use super::goal::{Goal, Mark, State};
use super::manager::{Failure, Manager, Offer, Simulation};
use super::versions::Versions;
use crate::kind::Watch;

pub(super) mod sources;

const SOURCES: &str = "/etc/yum.repos.d";

/// Where dnf 4 and dnf 5 keep a directory with the lists of each source.
const LISTS: [&str; 2] = ["/var/cache/dnf", "/var/cache/libdnf5"];

/// One line for each package, with tabs between the fields.
const QUERY_FORMAT: &str = "%{NAME}\\t%{ARCH}\\t%{EPOCHNUM}:%{VERSION}-%{RELEASE}\
                            [\\t%{PROVIDENAME}=%{PROVIDEVERSION}]\\n";

/// From `debuglevel=3` on, dnf 4 starts each decision of its solver with this text.
const DECISION: &str = "---> Package ";

const NO_HOLDS: &str = "`hold` works only with apt; remove it, and put a version in `state`";

static CACHE: Cache = Cache::new();

pub(crate) struct Dnf;

impl Dnf {
    pub(crate) fn is_used() -> bool {
        Path::new("/usr/bin/dnf").exists()
    }

    /// The commands for these goals, each as the arguments of dnf. Removals come first.
    fn commands(&self, goals: &[&Goal]) -> Result<Vec<Vec<String>>, String> {
        let database = self.look()?;
        let verb_of = |goal: &Goal| match goal.state {
            State::Uninstalled => "remove",
            State::Newest if database.present(&goal.name).is_some() => "upgrade",
            _ => "install",
        };
        let commands = ["remove", "install", "upgrade"].into_iter().filter_map(|verb| {
            let goals = goals.iter().filter(|goal| verb_of(goal) == verb);
            let mut args = vec!["--setopt=clean_requirements_on_remove=0".into(), verb.into()];
            for goal in goals {
                args.push(argument(goal));
                args.extend(goal.parts.iter().map(|(name, version)| spec(name, Some(version))));
            }
            (args.len() > 2).then_some(args)
        });
        Ok(commands.collect())
    }
}

/// The argument of dnf for a goal.
fn argument(goal: &Goal) -> String {
    match (&goal.file, &goal.state) {
        (Some(file), _) => file.clone(),
        (None, State::Version(version)) => spec(&goal.name, Some(version)),
        (None, _) => spec(&goal.name, None),
    }
}

/// A package as dnf names it, such as `glibc-2.41.i686`.
fn spec(name: &str, version: Option<&str>) -> String {
    let mut parts = name.split(':');
    let mut argument = parts.next().unwrap_or_default().to_owned();
    if let Some(version) = version {
        argument = format!("{argument}-{version}");
    }
    parts.fold(argument, |argument, architecture| format!("{argument}.{architecture}"))
}

/// The index of the lists of each source. Its content counts, because dnf touches the file whenever
/// it finds the lists unchanged.
fn list_indexes() -> Vec<Vec<u8>> {
    let sources = LISTS.into_iter().flat_map(entries);
    sources.filter_map(|source| std::fs::read(source.join("repodata/repomd.xml")).ok()).collect()
}

fn database_directory() -> &'static Path {
    let modern = Path::new("/usr/lib/sysimage/rpm");
    if modern.is_dir() { modern } else { Path::new("/var/lib/rpm") }
}

/// Only these files count, because each query writes to the files beside them.
fn database_files() -> [PathBuf; 2] {
    ["rpmdb.sqlite", "Packages"].map(|name| database_directory().join(name))
}

fn key(name: &str, architecture: &str, native: &str) -> String {
    if ["noarch", native].contains(&architecture) {
        name.to_owned()
    } else {
        format!("{name}:{architecture}")
    }
}

/// The spellings of a version: as dnf shows it, without the epoch, and without the release.
fn spellings(version: &str) -> Vec<String> {
    let shown = version.trim_prefix("0:");
    let without_epoch = shown.split_once(':').map_or(shown, |(_, rest)| rest);
    let upstream = without_epoch.rsplit_once('-').map_or(without_epoch, |(start, _)| start);
    let mut spellings = [shown, without_epoch, upstream].map(str::to_owned).to_vec();
    spellings.dedup();
    spellings
}

/// Reads the output of [`QUERY_FORMAT`].
fn parse_database(output: &str) -> Database {
    let rows: Vec<Vec<&str>> = output.lines().map(|line| line.split('\t').collect()).collect();
    let native = rows.iter().find(|row| row[0] == "rpm").and_then(|row| row.get(1).copied());
    let native = native.unwrap_or(std::env::consts::ARCH);
    let mut database = Database { architecture: native.to_owned(), ..Database::default() };
    for row in &rows {
        let [name, architecture, version, provides @ ..] = &row[..] else { continue };
        // Several versions of a kernel can be installed at once.
        let package: &mut Package =
            database.packages.entry(key(name, architecture, native)).or_default();
        let spellings = spellings(version);
        package.status = Status::Installed;
        package.version.clone_from(&spellings[0]);
        package.other_versions.extend(spellings);
        let provides = provides.iter().filter_map(|item| item.split_once('='));
        package.provides.extend(provides.map(|(name, version)| (name.into(), version.into())));
    }
    database
}

/// Adds the transaction that dnf shows before it asks for confirmation.
fn parse_transaction(output: &str, native: &str, simulation: &mut Simulation) {
    if output.lines().any(|line| line.starts_with(DECISION)) {
        parse_decisions(output, native, simulation);
    } else {
        parse_table(output, native, simulation);
    }
    // An upgrade replaces the old version, and a new kernel displaces the oldest one.
    simulation.removals.retain(|name| !simulation.installs.contains_key(name));
}

/// Reads the log of dnf 4's solver, which has one line for each package. The table of dnf 4 is of
/// no use, because it wraps some rows.
fn parse_decisions(output: &str, native: &str, simulation: &mut Simulation) {
    for line in output.lines().filter_map(|line| line.strip_prefix(DECISION)) {
        let words: Vec<&str> = line.splitn(3, ' ').collect();
        let [package, version, decision] = words[..] else { continue };
        let Some((name, architecture)) = package.rsplit_once('.') else { continue };
        let name = key(name, architecture, native);
        let version = spellings(version).swap_remove(0);

        match decision {
            "will be installed" | "will be an upgrade" => {
                simulation.installs.insert(name, version);
            }
            "will be a downgrade" => {
                simulation.downgrades.push(name.clone());
                simulation.installs.insert(name, version);
            }
            "will be erased" | "will be obsoleted" => simulation.removals.push(name),
            _ => {}
        }
    }
}

/// Reads the table of dnf 5, which has no such log. Without a terminal, its rows are never wrapped.
fn parse_table(output: &str, native: &str, simulation: &mut Simulation) {
    let mut section = "";
    for line in output.lines().take_while(|line| !line.starts_with("Transaction Summary")) {
        if !line.starts_with(' ') {
            section = line.split([' ', ':']).next().unwrap_or_default();
            continue;
        }
        match (section, &line.split_whitespace().collect::<Vec<_>>()[..]) {
            (_, ["replacing", name, architecture, ..])
            | ("Removing", [name, architecture, _, ..]) => {
                simulation.removals.push(key(name, architecture, native));
            }
            ("Installing" | "Upgrading" | "Downgrading", [name, architecture, version, ..]) => {
                let name = key(name, architecture, native);
                simulation.downgrades.extend((section == "Downgrading").then(|| name.clone()));
                simulation.installs.insert(name, spellings(version).swap_remove(0));
            }
            _ => {}
        }
    }
}

/// Selects the lines that explain a failure to the user.
fn complaint(output: &str) -> String {
    // dnf follows this complaint with all settings of the repository, which may hold secrets.
    if output.contains("Problem repository:") {
        return "a repository has `gpgcheck` but no `gpgkey`".to_owned();
    }
    let is_start = |line: &&str| ["Error", "Failed"].iter().any(|word| line.starts_with(word));
    let lines: Vec<&str> = output.lines().collect();
    let start = lines.iter().position(is_start).unwrap_or(lines.len().saturating_sub(1));
    let lines = lines[start..].iter().filter(|line| !line.starts_with("(try to add"));
    excerpt(lines.map(|line| line.trim_start_matches("Error:")))
}

impl Manager for Dnf {
    fn watches(&self) -> Vec<Watch> {
        let [sqlite, _] = database_files();
        let mut all = vec![
            Watch::Path { path: sqlite.into(), children: false },
            Watch::Path { path: Path::new(SOURCES).into(), children: true },
        ];
        // After a refresh, dnf 4 renews a file in this directory. dnf 5 has it one level below.
        all.push(Watch::Path { path: Path::new(LISTS[0]).into(), children: true });
        all.push(Watch::Tree(Path::new(LISTS[1]).into()));
        all
    }

    fn supports(&self, goal: &Goal) -> Result<(), String> {
        if goal.hold == Some(true) { Err(NO_HOLDS.to_owned()) } else { Ok(()) }
    }

    fn look(&self) -> Result<Arc<Database>, String> {
        CACHE.get_or_read(stamp(&database_files()), || {
            let finished = query("rpm", &["--query", "--all", "--queryformat", QUERY_FORMAT])?;
            if !finished.success {
                let why = complaint(&finished.output);
                return Err(format!("rpm cannot list the packages: {why}; check `rpm -qa`"));
            }
            Ok(parse_database(&finished.output))
        })
    }

    fn digest(&self) -> u64 {
        let files = stamp(&database_files());
        digest(&(
            CACHE.get(files).map_or(files, |database| database.digest),
            stamp(&entries(SOURCES)),
            list_indexes(),
        ))
    }

    fn glance(&self) -> Result<Arc<Database>, String> {
        CACHE.last().map_or_else(|| self.look(), Ok)
    }

    fn lock_files(&self) -> Vec<PathBuf> {
        vec![database_directory().join(".rpm.lock")]
    }

    /// dnf notices changed sources itself.
    fn lists_are_stale(&self) -> bool {
        false
    }

    /// A new package replaces those that it declares obsolete.
    fn guards_installations(&self) -> bool {
        false
    }

    fn offer(&self, name: &str, dry_run: bool) -> Result<Offer, String> {
        let name = name.replace(':', ".");
        let ask = |format: &str, selection: &[&str]| {
            let mut args = vec!["--quiet", "repoquery", "--queryformat", format];
            args.extend(selection.iter().copied().chain(dry_run.then_some("--cacheonly")));
            let output = query("dnf", &args)?.output;
            let answers = output.lines().filter_map(|line| line.strip_prefix('='));
            Ok::<Vec<String>, String>(answers.map(str::to_owned).collect())
        };
        let versions = ask("=%{evr}\\n", &[&name])?;
        let versions: Vec<String> = versions.iter().rev().flat_map(|v| spellings(v)).collect();
        if !versions.is_empty() {
            return Ok(Offer { versions, ..Offer::default() });
        }
        Ok(Offer { versions, providers: ask("=%{name}\\n", &["--whatprovides", &name])? })
    }

    fn simulate(&self, goals: &[&Goal], dry_run: bool) -> Result<Simulation, String> {
        let mut simulation = Simulation::default();
        for command in self.commands(goals)? {
            let mut args: Vec<&str> = command.iter().map(String::as_str).collect();
            args.extend(["--assumeno", "--setopt=color=never", "--setopt=debuglevel=3"]);
            args.extend(dry_run.then_some("--cacheonly"));
            args.extend(goals.iter().any(|goal| goal.allow_untrusted).then_some("--nogpgcheck"));
            args.extend((command[1] != "remove").then_some("--allowerasing"));
            let finished = query("dnf", &args)?;
            // The answer "no" makes dnf fail, but only after it has shown a possible transaction.
            if !finished.success && !finished.output.contains("\nTransaction Summary") {
                return Err(complaint(&finished.output));
            }
            parse_transaction(&finished.output, &self.look()?.architecture, &mut simulation);
        }
        Ok(simulation)
    }

    /// dnf finds these versions itself, but the review allows only downgrades that a goal names.
    fn needed_versions(&self, goal: &Goal, dry_run: bool) -> Versions {
        let Simulation { mut installs, downgrades, .. } =
            self.simulate(&[goal], dry_run).unwrap_or_default();
        installs.retain(|name, _| downgrades.contains(name));
        installs
    }

    fn fetch(&self, goal: &Goal) -> bool {
        let argument = argument(goal);
        let mut args =
            vec!["--assumeyes", "install", "--downloadonly", "--allowerasing", &argument];
        args.extend(goal.allow_untrusted.then_some("--nogpgcheck"));
        query("dnf", &args).is_ok_and(|finished| finished.success)
    }

    fn files(&self, is_wanted: &dyn Fn(&str) -> bool) -> Vec<(String, String)> {
        let listed =
            query("rpm", &["--query", "--all", "--queryformat", "[%{=NAME}\\t%{FILENAMES}\\n]"]);
        let output = listed.map(|finished| finished.output).unwrap_or_default();
        let rows = output.lines().filter_map(|line| line.split_once('\t'));
        let wanted = rows.filter(|(_, path)| is_wanted(path));
        wanted.map(|(name, path)| (path.to_owned(), name.to_owned())).collect()
    }

    /// The database of rpm knows no interrupted state.
    fn repair(&self, _: &Session) -> Result<(), String> {
        Ok(())
    }

    fn update_lists(&self, session: &Session) -> Result<(), String> {
        let finished = session.run(&["dnf", "--assumeyes", "--refresh", "makecache"], &[])?;
        if finished.success {
            return Ok(());
        }
        Err(format!("`dnf makecache` failed: {}", complaint(&finished.output)))
    }

    fn apply(&self, goals: &[&Goal], session: &Session) -> Result<(), Failure> {
        for (index, command) in self.commands(goals)?.iter().enumerate() {
            let mut words = vec!["dnf", "--assumeyes"];
            words.extend(goals.iter().any(|goal| goal.allow_untrusted).then_some("--nogpgcheck"));
            words.extend(command.iter().map(String::as_str));
            let finished = session.run(&words, &[])?;
            if !finished.success {
                let began = index > 0 || finished.output.contains("\nRunning transaction\n");
                return Err(Failure { began, ..complaint(&finished.output).into() });
            }
        }
        Ok(())
    }

    fn mark(&self, _: Mark, _: &[&str], _: &Session) -> Result<(), String> {
        Err(NO_HOLDS.to_owned())
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    #[test]
    fn replaced_package_counts_as_removed_unless_upgraded() {
        let table = "Upgrading:\n a x86_64 0:2-1 repo 5 k\n   replacing a x86_64 1-1 repo 5 k\n\
                     Installing:\n b noarch 1:2-1 repo 5 k\n   replacing old.b i686 1-1\n\
                     Removing dependent packages:\n c noarch 1-1 @repo 0\n\n\
                     Transaction Summary:\n Removing: 1 package\n";
        let mut simulation = Simulation::default();
        parse_transaction(table, "x86_64", &mut simulation);
        let installs = [("a".into(), "2-1".into()), ("b".into(), "1:2-1".into())].into();
        let removals = vec!["old.b:i686".into(), "c".into()];
        assert_eq!(simulation, Simulation { installs, removals, downgrades: Vec::new() });
    }

    #[test]
    fn wrapped_row_hides_no_change() {
        let output = "\
---> Package nginx-filesystem.noarch 2:1.20.1-21.el9_6 will be upgraded
---> Package nginx-filesystem.noarch 2:1.20.1-22.el9_6 will be an upgrade
---> Package python3.11.i686 3.11.7-1 will be a downgrade
---> Package kernel.x86_64 5.14-3 will be installed
---> Package kernel.x86_64 5.14-1 will be erased
---> Package old.x86_64 1-1 will be obsoleted
Upgrading:
 nginx-filesystem
        noarch 2:1.20.1-22.el9_6 rhel-9-for-x86_64-appstream-rpms 6.0 k
";
        let mut simulation = Simulation::default();
        parse_transaction(output, "x86_64", &mut simulation);

        let installs = [
            ("kernel", "5.14-3"),
            ("nginx-filesystem", "2:1.20.1-22.el9_6"),
            ("python3.11:i686", "3.11.7-1"),
        ];
        let expected = Simulation {
            installs: installs.map(|(name, version)| (name.into(), version.into())).into(),
            removals: vec!["old".into()],
            downgrades: vec!["python3.11:i686".into()],
        };
        assert_eq!(simulation, expected);
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..Default::default() })]

        #[test]
        fn package_is_found_by_each_spelling_of_its_version(
            epoch in 1..3_u8,
            version in "[0-9][0-9a.~]{0,5}",
            noise in "([ -~]{0,20}\n){0,4}",
        ) {
            for output in [&noise, &format!("{DECISION}{noise}")] {
                parse_transaction(output, "x86_64", &mut Simulation::default());
            }
            let database = parse_database(&format!("{noise}a\tnoarch\t{epoch}:{version}-7\tb=\n"));
            for spelling in [format!("{epoch}:{version}-7"), format!("{version}-7"), version] {
                prop_assert!(database.packages["a"].has_version(&spelling));
            }
            prop_assert_eq!(database.provider("b", "*"), Some("a"));
        }
    }
}
