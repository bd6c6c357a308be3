//! Writes down when, where and with which programs a whole book has passed.

use std::fs;
use std::time::{Duration, SystemTime};

use anyhow::Context as _;

use crate::commands::trial::Trial;
use crate::document::Action;
use crate::project::provenance::{self, Stamp};
use crate::project::{Page, Project, git};
use crate::run::Cluster;
use crate::run::requirements::{self, Machine};
use lab::project::{FIND_AGENT, VERSION};

/// The programs in the nodes: name, path, and the command that prints the version.
const PROGRAMS: [(&str, &str, &str); 3] = [
    ("agent", FIND_AGENT, VERSION),
    ("etcd", "\"$(command -v etcd)\"", "etcd --version | head -n 1"),
    // In the nodes, `sha256sum` is a busybox applet. So `sha256sum /proc/self/exe` hashes the
    // busybox binary.
    ("busybox", "/proc/self/exe", "busybox | head -n 1"),
];

/// Creates the [`Stamp`] for a verification that begins now. [`finish`] adds the results later.
pub(crate) fn begin(project: &Project) -> Stamp {
    let mut stamp = Stamp {
        commit: git::commit(project).unwrap_or_default(),
        dirty: git::dirty(project),
        started: now(),
        records: provenance::digest_of_records(project),
        ..Stamp::default()
    };
    let kernel = fs::read_to_string("/proc/sys/kernel/osrelease").ok();
    let kernel = kernel.map(|text| ("kernel".to_owned(), text.trim().to_owned()));
    stamp.versions.extend(kernel);
    stamp
}

/// Asks the first node for the versions of its programs. Skips versions that are already known.
pub(crate) fn add_versions(stamp: &mut Stamp, cluster: &dyn Cluster) {
    let Some(node) = cluster.nodes().into_iter().next() else { return };
    for (name, program, version) in PROGRAMS {
        if stamp.versions.contains_key(name) {
            continue;
        }
        let script = format!("{version}; sha256sum {program}");
        let Ok(output) = cluster.exec(&node, &script, lab::STEP_LIMIT) else { continue };
        let found = version_in(&output.lines).map(|word| (name.to_owned(), word));
        stamp.versions.extend(found);
        let sum = output.lines.last().and_then(|line| line.split_whitespace().next());
        let sum = sum.filter(|sum| sum.len() == 64 && output.exit == 0);
        stamp.digests.extend(sum.map(|sum| (name.to_owned(), sum.to_owned())));
    }
}

/// Finds the first word that looks like a version number. Strips a leading `v` from the result.
fn version_in(lines: &[String]) -> Option<String> {
    let mut words = lines.first()?.split_whitespace().map(|word| word.trim_start_matches('v'));
    words.find(|word| word.starts_with(|c: char| c.is_ascii_digit())).map(str::to_owned)
}

/// Adds the results of the chapters to `stamp`, and writes the provenance file. A [`Stamp`] records
/// when, where and with which programs the book was verified. `probed` has the features of this
/// machine, if the check has needed them before.
pub(crate) fn finish(
    project: &Project,
    mut stamp: Stamp,
    all: &[Trial],
    probed: Option<Machine>,
) -> anyhow::Result<()> {
    stamp.ended = now();
    if all.iter().any(|trial| trial.page.chapter.header.needs_toolkit()) {
        let machine = probed.map_or_else(requirements::probe_machine, Ok)?;
        stamp.versions.extend(machine.engine().map(|text| ("engine".to_owned(), text.to_owned())));
        stamp.faults = machine.faults();
        stamp.image = lab::image_key()?;
    }
    let before = provenance::last(project).unwrap_or_default();
    for Trial { page: Page { chapter, .. }, observed, .. } in all {
        // A chapter that the cache has skipped keeps the times of its last run.
        if observed.blocks.is_empty() {
            for label in chapter.blocks.iter().map(|block| block.label()) {
                stamp.elapsed.extend(before.elapsed.get(&label).map(|seconds| (label, *seconds)));
            }
        }
        for (index, seen) in &observed.blocks {
            let label = chapter.blocks[*index].label();
            stamp.elapsed.insert(label, rounded(seen.elapsed));
        }
        let took: Duration = observed.blocks.values().map(|seen| seen.elapsed).sum();
        if !observed.blocks.is_empty() {
            stamp.chapters.insert(chapter.name.clone(), rounded(took));
        } else if let Some(seconds) = before.chapters.get(&chapter.name) {
            stamp.chapters.insert(chapter.name.clone(), *seconds);
        }
        for block in &chapter.blocks {
            if let Action::NotRun(reason) = &block.action {
                stamp.not_run.insert(block.at.to_string(), reason.clone());
            }
        }
    }
    let folder = project.work();
    fs::create_dir_all(folder)?;
    let text = format!("{}\n", serde_json::to_string_pretty(&stamp)?);
    fs::write(folder.join(provenance::FILE), text).context("cannot write the provenance")
}

/// In seconds, with three decimals.
fn rounded(time: Duration) -> f64 {
    (time.as_secs_f64() * 1000.0).round() / 1000.0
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
}
