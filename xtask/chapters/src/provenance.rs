//! The time, machine and commit of the book's last full verification. These facts are stored in
//! `target/book/provenance.json` and never checked in.

use std::collections::BTreeMap;
use std::fs;
use std::process::Command;
use std::time::SystemTime;

use anyhow::Context as _;
use serde::{Deserialize, Serialize};

use super::chapter::block::{Action, Chapter};
use super::chapter::digest;
use super::library::Library;
use super::runner::stage::Stage;
use super::runner::{Outcome, requirements};
use lab::project::{FIND_AGENT, VERSION};

/// The name of the file that holds the [`Stamp`]. The file is written to the folder for generated
/// files, and copied next to the built pages.
pub(crate) const FILE: &str = "provenance.json";

/// The provenance stamp: when, where and with which programs the whole book was verified.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Stamp {
    /// The commit that was checked out.
    pub(crate) commit: String,
    /// Whether the checkout had uncommitted changes.
    pub(crate) dirty: bool,
    /// The time when the run began, in UTC.
    pub started: String,
    /// The time when the run ended, in UTC.
    pub(crate) ended: String,
    /// A digest of the recorded output of all chapters, computed at the start of the verification.
    pub records: String,
    /// Versions of the agent, etcd, busybox, the kernel and the container engine.
    pub versions: BTreeMap<String, String>,
    /// SHA-256 of the programs in the nodes.
    #[serde(default)]
    pub(crate) digests: BTreeMap<String, String>,
    /// The digest of the inputs that the nodes' image was built from.
    #[serde(default)]
    pub image: String,
    /// The faults that can be injected on the machine that verified the book. Each entry names a
    /// fault and the method that injects it. Example: `partition using routes`.
    #[serde(default)]
    pub faults: Vec<String>,
    /// How long each chapter took to run, in seconds.
    #[serde(default)]
    pub chapters: BTreeMap<String, f64>,
    /// How long each code block took to run, in seconds. The key is the block's label.
    pub elapsed: BTreeMap<String, f64>,
    /// Blocks that are shown but not run, with the reason.
    pub(crate) not_run: BTreeMap<String, String>,
}

/// The programs in the nodes: name, path, and the command that prints the version.
const PROGRAMS: [(&str, &str, &str); 3] = [
    ("agent", FIND_AGENT, VERSION),
    ("etcd", "\"$(command -v etcd)\"", "etcd --version | head -n 1"),
    // In the nodes, `sha256sum` is a busybox applet. So `sha256sum /proc/self/exe` hashes the
    // busybox binary.
    ("busybox", "/proc/self/exe", "busybox | head -n 1"),
];

/// Finds the first word that looks like a version number. Strips a leading `v` from the result.
fn version_in(lines: &[String]) -> Option<String> {
    let mut words = lines.first()?.split_whitespace().map(|word| word.trim_start_matches('v'));
    words.find(|word| word.starts_with(|c: char| c.is_ascii_digit())).map(str::to_owned)
}

impl Stamp {
    /// Asks the first node for the versions of its programs. Skips versions that are already known.
    pub(crate) fn versions(&mut self, stage: &dyn Stage) {
        let Some(node) = stage.nodes().into_iter().next() else { return };
        for (name, program, version) in PROGRAMS {
            if self.versions.contains_key(name) {
                continue;
            }
            let script = format!("{version}; sha256sum {program}");
            let Ok(output) = stage.exec(&node, &script, lab::STEP_LIMIT) else { continue };
            let found = version_in(&output.lines).map(|word| (name.to_owned(), word));
            self.versions.extend(found);
            let sum = output.lines.last().and_then(|line| line.split_whitespace().next());
            let sum = sum.filter(|sum| sum.len() == 64 && output.exit == 0);
            self.digests.extend(sum.map(|sum| (name.to_owned(), sum.to_owned())));
        }
    }

    /// The total run time of a chapter's blocks, including the time spent waiting.
    pub(crate) fn seconds(&self, chapter: &Chapter) -> f64 {
        let ids = chapter.blocks.iter().filter_map(|block| block.id.as_ref());
        ids.filter_map(|id| self.elapsed.get(id)).sum()
    }
}

/// Creates the [`Stamp`] for a verification that begins now. [`finish`] adds the results later.
pub(crate) fn begin(library: &Library) -> Stamp {
    let mut stamp = Stamp {
        commit: library.commit().unwrap_or_default(),
        dirty: dirty(library),
        started: now(),
        records: records(library),
        ..Stamp::default()
    };
    let kernel = fs::read_to_string("/proc/sys/kernel/osrelease").ok();
    let kernel = kernel.map(|text| ("kernel".to_owned(), text.trim().to_owned()));
    stamp.versions.extend(kernel);
    stamp
}

/// Adds the results of the chapters to `stamp`, and writes the provenance file. A [`Stamp`] records
/// when, where and with which programs the book was verified.
pub(crate) fn finish<'a>(
    library: &Library,
    mut stamp: Stamp,
    all: impl Iterator<Item = (&'a Chapter, &'a Outcome)>,
) -> anyhow::Result<()> {
    stamp.ended = now();
    let all: Vec<(&Chapter, &Outcome)> = all.collect();
    if all.iter().any(|(chapter, _)| chapter.header.needs_toolkit()) {
        let machine = requirements::ask()?;
        stamp.versions.extend(machine.engine().map(|text| ("engine".to_owned(), text.to_owned())));
        stamp.faults = machine.faults();
        stamp.image = lab::image_key()?;
    }
    let before = last(library).unwrap_or_default();
    for (chapter, outcome) in all {
        // A chapter that the cache has skipped keeps the times of its last run.
        if outcome.seen.is_empty() {
            for label in chapter.blocks.iter().map(|block| block.label()) {
                stamp.elapsed.extend(before.elapsed.get(&label).map(|seconds| (label, *seconds)));
            }
        }
        for (index, seen) in &outcome.seen {
            let label = chapter.blocks[*index].label();
            let seconds = (seen.elapsed.as_secs_f64() * 1000.0).round() / 1000.0;
            stamp.elapsed.insert(label, seconds);
        }
        let seconds = (stamp.seconds(chapter) * 1000.0).round() / 1000.0;
        if !outcome.seen.is_empty() || seconds > 0.0 {
            stamp.chapters.insert(chapter.name.clone(), seconds);
        }
        for block in &chapter.blocks {
            if let Action::NotRun(reason) = &block.action {
                stamp.not_run.insert(block.at.to_string(), reason.clone());
            }
        }
    }
    let folder = library.work();
    fs::create_dir_all(folder)?;
    let text = format!("{}\n", serde_json::to_string_pretty(&stamp)?);
    fs::write(folder.join(FILE), text).context("cannot write the provenance")
}

/// Reads the [`Stamp`] of the last verification of the whole book. The stamp may belong to another
/// commit.
pub(crate) fn last(library: &Library) -> Option<Stamp> {
    let text = fs::read_to_string(library.work().join(FILE)).ok()?;
    serde_json::from_str(&text).ok()
}

/// Like [`last`], but returns `None` if the commit or the recorded output has changed since that
/// verification.
pub(crate) fn current(library: &Library) -> Option<Stamp> {
    let stamp = last(library)?;
    let here = library.commit()?;
    (stamp.commit == here && stamp.records == records(library)).then_some(stamp)
}

/// Explains why the book needs a new full verification, or returns `None` if it does not. `changed`
/// is true if git reports uncommitted changes.
pub(crate) fn lacking(stamp: Option<&Stamp>, changed: bool) -> Option<String> {
    let again = format!("run {} --no-cache", lab::surroundings::Hint::Check);
    match stamp {
        None => Some(format!("the book has not been fully verified at this commit; {again}")),
        Some(stamp) if stamp.dirty => {
            Some(format!("the last full verification ran with uncommitted changes; {again}"))
        }
        Some(_) if changed => {
            Some("files differ from the verified commit; commit or undo the changes".into())
        }
        Some(_) => None,
    }
}

/// Whether git reports changes below a path. `None` if git cannot tell, for example outside a
/// checkout.
pub(crate) fn changed(library: &Library, path: &str) -> Option<bool> {
    // A directory of the book may look like a bare repository, whose settings could name a command.
    let mut git = Command::new("git");
    git.args(["-c", "safe.bareRepository=explicit", "-c", "core.fsmonitor=false"]);
    git.args(["--literal-pathspecs", "status", "--porcelain", "--"]).arg(library.root().join(path));
    let output = git.current_dir(library.checkout()?).output().ok()?;
    output.status.success().then_some(!output.stdout.is_empty())
}

/// Whether the book's checkout has uncommitted changes. If `git status` fails in a checkout,
/// assumes that there are changes.
pub(crate) fn dirty(library: &Library) -> bool {
    changed(library, ".").unwrap_or_else(|| library.commit().is_some())
}

/// One digest over the recorded output of all chapters.
fn records(library: &Library) -> String {
    let names = library.recorded();
    let texts = names.iter().filter_map(|name| library.read(&library.record_path(name)).ok());
    digest(&texts.collect::<Vec<_>>())
}

fn now() -> String {
    humantime::format_rfc3339_seconds(SystemTime::now()).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn version_is_first_word_that_starts_with_a_digit() {
        for (line, wanted) in [
            ("quorate 0.1.0", Some("0.1.0")),
            ("etcd Version: 3.4.23", Some("3.4.23")),
            ("BusyBox v1.35.0 (Debian 1:1.35.0-4+b7) multi-call binary.", Some("1.35.0")),
            ("not found", None),
        ] {
            assert_eq!(version_in(&[line.to_owned()]).as_deref(), wanted);
        }
    }

    #[test]
    fn outside_of_a_checkout_nothing_is_uncommitted() {
        let project = tempfile::tempdir().expect("a folder");
        let source = project.path().join("guide/src");
        fs::create_dir_all(&source).expect("a folder");
        fs::write(source.join("SUMMARY.md"), "# Summary\n").expect("a file");
        let library = Library::at(&project.path().join("guide")).expect("a book");
        assert_eq!(changed(&library, "examples"), None);
        assert!(!dirty(&library));
        let git = |words: &[&str]| {
            let done = Command::new("git").arg("-C").arg(project.path()).args(words).output();
            assert!(done.expect("git").status.success(), "{words:?}");
        };
        git(&["init", "--quiet"]);
        assert_eq!(changed(&library, "examples"), Some(false));
        fs::create_dir(project.path().join("examples")).expect("a folder");
        fs::write(project.path().join("examples/new"), "").expect("a file");
        assert_eq!(changed(&library, "examples"), Some(true));
    }

    #[test]
    fn stamp_counts_for_an_unchanged_commit_only() {
        let clean = Stamp { commit: "abc".into(), ..Stamp::default() };
        let dirty = Stamp { dirty: true, ..clean.clone() };
        assert_eq!(lacking(Some(&clean), false), None);
        for (stamp, changed, wanted) in [
            (None, false, "not been fully verified at this commit"),
            (Some(&dirty), false, "ran with uncommitted changes"),
            (Some(&clean), true, "differ from the verified commit"),
        ] {
            let why = lacking(stamp, changed).expect("refused");
            assert!(why.contains(wanted), "{why}");
        }
    }

    #[test]
    fn settings_of_an_embedded_repository_are_ignored() {
        let project = tempfile::tempdir().unwrap();
        let script = r"git init -q; git init -q --bare book; cd book; mkdir src; : >src/SUMMARY.md
            printf '[preprocessor.quorate]\nlanguage = 2\n' >book.toml
            printf '[core]\nrepositoryformatversion = 0\nworktree = .\n' >config
            echo fsmonitor = touch $PWD/ran >>config";
        let made = Command::new("sh").args(["-ec", script]).current_dir(&project).status();
        assert!(made.unwrap().success());
        assert!(dirty(&Library::at(&project.path().join("book")).unwrap()));
        assert!(!project.path().join("book/ran").exists());
    }
}
