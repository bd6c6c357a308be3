//! The time, machine and commit of the book's last full verification. These facts are stored in
//! `target/book/provenance.json` and never checked in.

use std::collections::BTreeMap;
use std::fs;

use serde::{Deserialize, Serialize};

use super::{Project, git, records};
use crate::document::digest;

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

/// Reads the [`Stamp`] of the last verification of the whole book. The stamp may belong to another
/// commit.
pub(crate) fn last(project: &Project) -> Option<Stamp> {
    let text = fs::read_to_string(project.work().join(FILE)).ok()?;
    serde_json::from_str(&text).ok()
}

/// Like [`last`], but returns `None` if the commit or the recorded output has changed since that
/// verification.
pub(crate) fn current(project: &Project) -> Option<Stamp> {
    let stamp = last(project)?;
    let here = git::commit(project)?;
    (stamp.commit == here && stamp.records == digest_of_records(project)).then_some(stamp)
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

/// One digest over the recorded output of all chapters.
pub(crate) fn digest_of_records(project: &Project) -> String {
    let names = records::names(project);
    let texts = names.iter().filter_map(|name| project.read(&records::path(project, name)).ok());
    digest(&texts.collect::<Vec<_>>())
}

#[cfg(test)]
mod tests {

    use super::*;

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
}
