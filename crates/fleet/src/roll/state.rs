//! The state of a roll: how far each host has progressed, and the row that reports it to the user.
//!
//! ```text
//! NotStarted -> Requested -> Running -> Converging -> Finished
//! ```
//!
//! A host can skip any of these states. Only a roll with a gate waits for convergence.

use std::collections::BTreeMap;

use serde::Serialize;

use quorate_base::ident::HostName;
use quorate_exchange::jobs::Outcome;

/// The progress of all selected hosts.
pub struct RollState {
    hosts: BTreeMap<HostName, HostProgress>,
}

/// How far the job has progressed on one host.
pub(super) enum HostProgress {
    NotStarted,
    /// The host may have received the job, but has not answered.
    Requested,
    Running,
    /// The job has succeeded, and the roll waits for the host to converge.
    Converging(Outcome),
    /// The host is done, has failed, or was skipped.
    Finished(Row),
}

/// The progress of a host, as the output names it.
#[derive(Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Stage {
    NotStarted,
    Skipped,
    /// The host was asked to start, and its final result is not known.
    Started,
    Done,
    Failed,
}

/// The result of one host, as the user sees it.
#[derive(Serialize)]
pub struct Row {
    pub state: Stage,
    pub text: String,
    /// The outcome of the job, if the host has reported one.
    pub result: Option<Outcome>,
    /// The failures of the host, in words that are the same for each caller.
    #[serde(skip)]
    pub(super) failures: Vec<String>,
}

impl RollState {
    pub fn new(hosts: impl IntoIterator<Item = HostName>) -> Self {
        let hosts = hosts.into_iter().map(|host| (host, HostProgress::NotStarted));
        RollState { hosts: hosts.collect() }
    }

    pub fn into_rows(self) -> impl Iterator<Item = (HostName, Row)> {
        self.hosts.into_iter().map(|(host, progress)| (host, progress.into_row()))
    }

    pub(super) fn set(&mut self, host: HostName, progress: HostProgress) {
        self.hosts.insert(host, progress);
    }

    pub(super) fn finish(&mut self, host: HostName, row: Row) {
        self.set(host, HostProgress::Finished(row));
    }

    /// Removes a host, so that the caller can complete its row and pass it to [`Self::finish`].
    pub(super) fn take_row(&mut self, host: &HostName) -> Option<Row> {
        self.hosts.remove(host).map(HostProgress::into_row)
    }

    pub(super) fn stage_of(&self, host: &HostName) -> Stage {
        self.hosts[host].stage()
    }

    pub(super) fn hosts_in(&self, stage: Stage) -> Vec<HostName> {
        self.hosts_where(|progress| progress.stage() == stage)
    }

    /// The hosts that may have started the job, and have not reported its outcome.
    pub(super) fn running_hosts(&self) -> Vec<HostName> {
        self.hosts_where(|progress| {
            matches!(progress, HostProgress::Requested | HostProgress::Running)
        })
    }

    pub(super) fn converging_hosts(&self) -> Vec<HostName> {
        self.hosts_where(|progress| matches!(progress, HostProgress::Converging(_)))
    }

    fn hosts_where(&self, is_wanted: impl Fn(&HostProgress) -> bool) -> Vec<HostName> {
        let wanted = self.hosts.iter().filter(|(_, progress)| is_wanted(progress));
        wanted.map(|(host, _)| host.clone()).collect()
    }

    /// Whether the host has reported that its job has ended.
    pub(super) fn has_outcome(&self, host: &HostName) -> bool {
        match &self.hosts[host] {
            HostProgress::NotStarted | HostProgress::Requested | HostProgress::Running => false,
            HostProgress::Converging(_) => true,
            HostProgress::Finished(row) => row.result.is_some(),
        }
    }

    /// Whether any host may have started the job.
    pub(super) fn has_begun(&self) -> bool {
        self.hosts.values().any(|progress| progress.stage().has_begun())
    }

    pub(super) fn final_row(&self, host: &HostName) -> Option<&Row> {
        self.hosts.get(host)?.final_row()
    }

    pub(super) fn final_rows(&self) -> impl Iterator<Item = (&HostName, &Row)> {
        self.hosts.iter().filter_map(|(host, progress)| Some((host, progress.final_row()?)))
    }
}

impl HostProgress {
    fn stage(&self) -> Stage {
        match self {
            HostProgress::NotStarted => Stage::NotStarted,
            HostProgress::Requested | HostProgress::Running | HostProgress::Converging(_) => {
                Stage::Started
            }
            HostProgress::Finished(row) => row.state,
        }
    }

    fn final_row(&self) -> Option<&Row> {
        if let HostProgress::Finished(row) = self { Some(row) } else { None }
    }

    fn into_row(self) -> Row {
        match self {
            HostProgress::NotStarted => Row::new(Stage::NotStarted, "not started"),
            HostProgress::Requested => Row::new(Stage::Started, "may have started"),
            HostProgress::Running => Row::new(Stage::Started, "started"),
            HostProgress::Converging(outcome) => {
                Row { state: Stage::Started, ..Row::from_outcome(outcome) }
            }
            HostProgress::Finished(row) => row,
        }
    }
}

impl Stage {
    fn has_begun(self) -> bool {
        !matches!(self, Stage::NotStarted | Stage::Skipped)
    }
}

impl Row {
    pub fn new(state: Stage, text: impl Into<String>) -> Row {
        Row { state, text: text.into(), result: None, failures: Vec::new() }
    }

    /// The row of a job that has ended.
    pub(super) fn from_outcome(outcome: Outcome) -> Row {
        let text = outcome.end.to_string();
        if outcome.end.is_success() {
            Row { state: Stage::Done, text, result: Some(outcome), failures: Vec::new() }
        } else {
            let failures = vec![text.clone()];
            Row { state: Stage::Failed, text, result: Some(outcome), failures }
        }
    }
}

/// Whether any of these hosts may have started the job.
pub fn has_begun(rows: &BTreeMap<HostName, Row>) -> bool {
    rows.values().any(|row| row.state.has_begun())
}
