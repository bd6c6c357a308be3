//! Reads the installed packages from the files of dpkg and apt, without starting a process.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::builtin::pkg::database::{Cache, Database, Package, Status, entries, stamp};
use quorate_machine::os_error::reason;

pub(super) const STATUS: &str = "/var/lib/dpkg/status";
pub(super) const EXTENDED_STATES: &str = "/var/lib/apt/extended_states";

/// dpkg's journal. Its numbered files are newer than [`STATUS`].
const UPDATES: &str = "/var/lib/dpkg/updates";

pub(super) fn look() -> Result<Arc<Database>, String> {
    static CACHE: Cache = Cache::new();
    let is_numbered = |path: &PathBuf| {
        path.file_name().is_some_and(|name| name.as_encoded_bytes().iter().all(u8::is_ascii_digit))
    };
    let updates: Vec<PathBuf> = entries(UPDATES).into_iter().filter(is_numbered).collect();
    let files = [&updates[..], &[STATUS.into(), EXTENDED_STATES.into()]].concat();
    CACHE.get_or_read(stamp(&files), || {
        // dpkg writes the status before it deletes the journal, so this order misses nothing.
        let updates = updates.iter().map(read).collect::<Result<Vec<_>, _>>()?;
        Ok(parse(&read(STATUS)?, &updates, &read(EXTENDED_STATES)?))
    })
}

/// A missing file counts as empty.
fn read(path: impl AsRef<Path>) -> Result<String, String> {
    let path = path.as_ref();
    match std::fs::read(path) {
        Ok(bytes) => Ok(String::from_utf8_lossy_owned(bytes)),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(String::new()),
        Err(error) => Err(format!(
            "cannot read {}: {}; check the file and its permissions",
            path.display(),
            reason(&error)
        )),
    }
}

/// The fields of one entry that matter here. dpkg writes each of them on one line.
#[derive(Default)]
struct Stanza<'a> {
    package: &'a str,
    architecture: &'a str,
    status: &'a str,
    version: &'a str,
    provides: &'a str,
    auto_installed: &'a str,
}

fn stanzas(text: &str) -> Vec<Stanza<'_>> {
    let mut stanzas = Vec::new();
    let mut stanza = Stanza::default();
    for line in text.lines().chain([""]) {
        if line.is_empty() {
            stanzas.push(std::mem::take(&mut stanza));
        } else if !line.starts_with(' ')
            && let Some((name, value)) = line.split_once(':')
        {
            let field = match name {
                "Package" => &mut stanza.package,
                "Architecture" => &mut stanza.architecture,
                "Status" => &mut stanza.status,
                "Version" => &mut stanza.version,
                "Provides" => &mut stanza.provides,
                "Auto-Installed" => &mut stanza.auto_installed,
                _ => continue,
            };
            *field = value.trim();
        }
    }
    stanzas.retain(|stanza| !stanza.package.is_empty());
    stanzas
}

impl Stanza<'_> {
    fn key(&self, native: &str) -> String {
        if ["", "all", native].contains(&self.architecture) {
            self.package.to_owned()
        } else {
            format!("{}:{}", self.package, self.architecture)
        }
    }

    fn to_package(&self) -> Package {
        let words: Vec<&str> = self.status.split_whitespace().collect();
        let status = match words[..] {
            [_, "ok", "installed" | "triggers-pending" | "triggers-awaited"] => Status::Installed,
            [_, _, "not-installed" | "config-files"] | [] => Status::Absent,
            _ => Status::Unfinished,
        };
        let provides = self.provides.split(',').filter(|item| !item.is_empty()).map(|item| {
            let (name, version) = item.split_once('(').unwrap_or((item, ""));
            (name.trim().to_owned(), version.trim_matches(['=', ' ', ')']).to_owned())
        });
        Package {
            status,
            version: self.version.to_owned(),
            held: words.first() == Some(&"hold"),
            is_damaged: matches!(words[..], [_, "reinstreq", _] | [_, _, "half-installed"]),
            is_leaving: matches!(words[..], ["deinstall" | "purge", ..]),
            provides: provides.collect(),
            ..Package::default()
        }
    }
}

fn parse(status: &str, updates: &[String], extended_states: &str) -> Database {
    let mut all = stanzas(status);
    all.extend(updates.iter().flat_map(|update| stanzas(update)));
    let dpkg = all.iter().find(|stanza| stanza.package == "dpkg" && stanza.to_package().works());
    let native = dpkg.map_or("", |stanza| stanza.architecture);
    let mut database = Database {
        architecture: native.to_owned(),
        interrupted: !updates.is_empty(),
        ..Database::default()
    };
    for stanza in &all {
        database.packages.insert(stanza.key(native), stanza.to_package());
    }
    // A failed installation leaves an entry behind, which must not count as a change of the host.
    database.packages.retain(|_, package| package.status != Status::Absent || package.held);
    for stanza in stanzas(extended_states) {
        if let Some(package) = database.packages.get_mut(&stanza.key(native)) {
            package.automatic = stanza.auto_installed == "1";
        }
    }
    database
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    fn entry(name: &str, architecture: &str, status: &str, more: &str) -> String {
        format!("Package: {name}\nStatus: {status}\nArchitecture: {architecture}\n{more}\n")
    }

    #[test]
    fn journal_marks_and_architectures_are_read() {
        let status = [
            entry("awk", "amd64", "hold ok installed", "Provides: a, b (= 1:2)\nVersion: 3\n"),
            entry("dpkg", "amd64", "install ok installed", "Description: x\n Version: 9\n"),
            entry("gone", "all", "deinstall ok config-files", ""),
            entry("libc", "i386", "install ok triggers-pending", ""),
            entry("next", "all", "install ok installed", "Version: 1\n"),
        ];
        let update = entry("next", "all", "install ok half-configured", "Version: 2\n");
        let marks = "Package: next\nArchitecture: amd64\nAuto-Installed: 1\n";
        let database = parse(&status.concat(), &[update], marks);
        let names: Vec<&String> = database.packages.keys().collect();
        assert_eq!(names, ["awk", "dpkg", "libc:i386", "next"]);
        assert!(database.interrupted && database.is_held("awk:amd64"));
        assert_eq!(database.provider("b", "1:*"), Some("awk"));
        assert_eq!(database.provider("a", "3"), None);
        assert_eq!(database.packages["dpkg"].version, "");
        assert!(database.packages["libc:i386"].works());
        let next = &database.packages["next"];
        assert_eq!((next.status, &*next.version, next.automatic), (Status::Unfinished, "2", true));
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..Default::default() })]

        #[test]
        fn descriptions_and_line_ends_do_not_matter(
            versions in prop::collection::btree_map("[a-c.+-]{1,5}", "[0-9a:~.]{1,5}", 0..5),
            description in "(Package|Status|Version|\\PC{0,9}): \\PC{0,9}",
            line_end in "\r?\n",
        ) {
            let status: String = versions.iter().map(|(name, version)| {
                let more = format!("Version: {version}\nDescription: x\n {description}\n .\n");
                entry(name, "all", "install ok installed", &more).replace('\n', &line_end)
            }).collect();
            let packages = parse(&status, &[], &description).packages;
            let found = packages.into_iter().map(|(name, package)| (name, package.version));
            prop_assert_eq!(found.collect::<Vec<_>>(), Vec::from_iter(versions));
        }
    }
}
