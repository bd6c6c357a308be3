//! Tests the promise for collected files. The hosts run the book's recipes as processes on this
//! machine, and change their exports while hosts and the store fail. Each version of each collected
//! file is recorded, and judged afterwards. Then an operator makes [`edits`].

mod absence;
mod edits;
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

impl FileOutcome {
    /// Counts the findings of the cluster in `folder`, and lists them there.
    fn add_findings(
        &mut self,
        folder: &Path,
        played: anyhow::Result<()>,
        findings: Vec<(Breach, String)>,
    ) -> std::io::Result<()> {
        self.wrong.extend(played.err().map(|why| format!("stopped early: {why:#}")));
        let mut lines = String::new();
        for (breach, text) in findings {
            lines.extend([&text, "\n"]);
            if !self.results.findings.contains_key(&breach) {
                self.wrong.push(text);
            }
            *self.results.findings.entry(breach).or_default() += 1;
        }
        fs::write(folder.join("findings"), lines)
    }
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
    let edits_folder = folder.path().join("edits");
    let results = FileResults::asked(plan, programs);
    let mut outcome =
        FileOutcome { results, faults: Vec::new(), wrong: Vec::new(), evidence: None };
    if !plan.episodes.is_empty() {
        run_faults(plan, programs, folder.path(), &mut outcome)?;
    }
    if !plan.edits.is_empty() {
        edits::run(plan, programs, &edits_folder, &mut outcome)?;
    }

    if !outcome.wrong.is_empty() {
        for cluster in [folder.path(), &edits_folder] {
            for number in plan.layout.all() {
                let host = cluster.join(format!("h{number}"));
                // The data of an etcd takes over 100 MB. Ignore errors, because it may be missing.
                drop(fs::rename(host.join("state/etcd.log"), host.join("etcd.log")));
                drop(fs::remove_dir_all(host.join("state")));
            }
        }
        outcome.evidence = Some(folder.keep());
    }
    Ok(outcome)
}

/// Plays the faults of a plan in `folder`, and adds the results to `outcome`.
fn run_faults(
    plan: &Plan,
    programs: &Programs,
    folder: &Path,
    outcome: &mut FileOutcome,
) -> anyhow::Result<()> {
    let began = SystemTime::now();
    let recorder = Recorder::new();
    let fleet = Fleet::new(&plan.layout, programs, folder, &recorder)?;
    let watcher = Watcher::start(&recorder, &fleet.folders())?;
    let played = Player::play(plan, fleet, &recorder);
    recorder.end();
    outcome.results.unread = watcher.join()?;

    let moments = recorder.moments();
    let findings = judge::judge(&plan.layout, &moments);
    let count = |is: fn(&Event) -> bool| moments.iter().filter(|it| is(&it.event)).count();
    outcome.results.versions +=
        count(|event| matches!(event, Event::Changed { text: Some(_), .. }));
    outcome.results.reloads += count(|event| matches!(event, Event::Reloaded { .. }));
    outcome.faults.extend(plan.episodes.iter().map(|episode| episode.kind));
    let findings = findings.iter().map(|finding| (finding.breach, finding.to_string()));
    outcome.add_findings(folder, played, findings.collect())?;

    // The time of day leads to the matching lines in the logs.
    let line = |it: &Moment| format!("{} {it}\n", humantime::format_rfc3339_millis(began + it.at));
    let timeline: String = moments.iter().map(line).collect();
    Ok(fs::write(folder.join("timeline"), timeline)?)
}
