//! Tests the promise for collected files. The hosts run the book's recipes as processes on this
//! machine, and change their exports while hosts and the store fail. Each version of each collected
//! file is recorded, and judged afterwards.

mod absence;
mod findings;
mod fleet;
mod goals;
mod judge;
mod plan;
mod player;
mod recorder;
mod timeline;

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use serde::{Deserialize, Serialize};

pub(super) use self::findings::Breach;
use self::findings::Finding;
use self::fleet::Fleet;
pub(super) use self::plan::{Plan, Variant};
use self::player::Player;
use self::recorder::{Recorder, Watcher};
use self::timeline::{Event, Moment};
use super::programs::Programs;
use super::schedule::Kind;

/// The results of one plan, as the history file keeps them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct FileResults {
    /// The plan as text.
    pub(super) plan: String,
    /// The flags of `cargo xtask chaos` that only this test reads.
    pub(super) flags: Vec<String>,
    /// The digest of the agent, of the older agent and of etcd.
    pub(super) programs: String,
    /// Number of recorded versions of collected files.
    pub(super) versions: usize,
    /// Number of versions that were replaced before they could be read.
    pub(super) unread: usize,
    pub(super) reloads: usize,
    /// Number of findings by kind.
    pub(super) findings: BTreeMap<Breach, usize>,
}

/// What a run has shown.
pub(super) struct FileOutcome {
    pub(super) results: FileResults,
    pub(super) faults: Vec<Kind>,
    /// The first finding of each kind, and the reason if the run stopped early.
    pub(super) wrong: Vec<String>,
    /// The folder with all findings, the timeline and the logs, if something is wrong.
    pub(super) evidence: Option<PathBuf>,
}

impl FileResults {
    /// The entry for a plan that has not run yet.
    pub(super) fn asked(plan: &Plan, programs: &Programs) -> FileResults {
        let programs = programs.digest.clone();
        let mut flags = Vec::new();
        if plan.variant.is_mixed {
            flags.push("--older-agent PATH".to_owned());
        }
        if plan.variant.has_whole_leases {
            flags.push("--whole-leases".to_owned());
        }
        FileResults { plan: plan.to_string(), flags, programs, ..FileResults::default() }
    }
}

/// Runs a plan in a new folder below `parent`, and judges it.
///
/// # Errors
/// Fails if the folder cannot be written or watched.
pub(super) fn run(plan: &Plan, programs: &Programs, parent: &Path) -> anyhow::Result<FileOutcome> {
    let prefix = format!("seed-{}-", plan.seed);
    let folder = tempfile::Builder::new().prefix(&prefix).tempdir_in(fs::canonicalize(parent)?)?;
    let began = SystemTime::now();
    let recorder = Recorder::new();
    let fleet = Fleet::new(&plan.layout, programs, folder.path(), &recorder)?;
    let host_folders = fleet.folders();
    let watcher = Watcher::start(&recorder, &host_folders)?;
    let played = Player::play(plan, fleet, &recorder);
    recorder.end();
    let unread = watcher.join()?;

    let moments = recorder.moments();
    let findings = judge::judge(&plan.layout, &moments);
    let count = |is: fn(&Event) -> bool| moments.iter().filter(|it| is(&it.event)).count();
    let mut results = FileResults {
        versions: count(|event| matches!(event, Event::Changed { text: Some(_), .. })),
        unread,
        reloads: count(|event| matches!(event, Event::Reloaded { .. })),
        ..FileResults::asked(plan, programs)
    };
    let mut wrong = Vec::from_iter(played.err().map(|why| format!("stopped early: {why:#}")));
    for finding in &findings {
        if !results.findings.contains_key(&finding.breach) {
            wrong.push(finding.to_string());
        }
        *results.findings.entry(finding.breach).or_default() += 1;
    }

    let mut evidence = None;
    if !wrong.is_empty() {
        write_evidence(folder.path(), began, &findings, &moments)?;
        for host in host_folders.values() {
            // The data of an etcd takes over 100 MB. Ignore errors, because it may be missing.
            drop(fs::rename(host.join("state/etcd.log"), host.join("etcd.log")));
            drop(fs::remove_dir_all(host.join("state")));
        }
        evidence = Some(folder.keep());
    }
    let faults = plan.episodes.iter().map(|episode| episode.kind).collect();
    Ok(FileOutcome { results, faults, wrong, evidence })
}

fn write_evidence(
    folder: &Path,
    began: SystemTime,
    findings: &[Finding],
    moments: &[Moment],
) -> std::io::Result<()> {
    let findings: String = findings.iter().map(|finding| finding.to_string() + "\n").collect();
    fs::write(folder.join("findings"), findings)?;
    // The time of day leads to the matching lines in the logs.
    let line = |it: &Moment| format!("{} {it}\n", humantime::format_rfc3339_millis(began + it.at));
    let timeline: String = moments.iter().map(line).collect();
    fs::write(folder.join("timeline"), timeline)
}
