//! Decides which deploy a host loads, and whether it gets a trial. This file is pure.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::suspects::SuspectList;
use quorate_base::ident::HostName;
use quorate_exchange::deploys::{DeployRecord, Deploys, Next, RunningDeploy, confirmation};
use quorate_kinds::ledger::Deploy;
use quorate_kinds::ledger::history::History;
use quorate_protocol::verdict::{WaitCause, WaitReason};

/// How many rollbacks a host remembers. The store normally keeps as many deploys.
const UNDONE_MAX: usize = 50;

/// A restored store can give the same number to the same content again, so the time counts too.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UndoneDeploy {
    id: u64,
    sha256: String,
    at: u64,
}

impl UndoneDeploy {
    fn new(id: u64, record: &DeployRecord) -> Self {
        UndoneDeploy { id, sha256: record.sha256.clone(), at: record.at }
    }
}

#[derive(Default)]
pub struct Selection {
    /// The list of deploys in the store. `None` until this task has read the list.
    pub known: Option<Deploys>,
    /// True if an operator has run `quorate collect accept --store`. The agent then trusts the
    /// store, even if the store does not contain the deploy that this host runs.
    pub accepts: bool,
    pub running: Option<RunningDeploy>,
    /// Whether the agent has applied a deploy since it started.
    pub has_applied: bool,
    /// The deploys that this host must not apply again, because it lost contact with its cluster
    /// after applying them.
    pub abandoned: Vec<RunningDeploy>,
    /// The host's first deploy, if the last agent has stopped during its trial.
    pub first_on_trial: Option<RunningDeploy>,
    /// The resources that may have cut this host off, for each deploy that it has tried.
    pub suspects: Vec<SuspectList>,
    /// The deploys whose `undocmd`s no longer count as seen, because of a rollback.
    pub revoked: Vec<RunningDeploy>,
    /// The deploys that were rolled back, the newest last. A backup may still have them as active.
    pub undone: Vec<UndoneDeploy>,
    /// The last deploy that was sent to the agent's loop. `Some(None)` means that no deploy is
    /// meant for this host.
    pub sent: Option<Option<RunningDeploy>>,
}

pub enum Choice {
    Keep,
    /// The agent has got the right deploy.
    Sent,
    /// `None` means that no deploy is meant for this host.
    Load(Option<RunningDeploy>),
    /// The host must report this deploy as rejected.
    Abandoned(RunningDeploy),
}

/// Why a host does not run the deploy that one would expect from the store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PostponedDeploy {
    /// The rollout of this deploy is at a step, and has not reached the host.
    LaterStep { id: u64, step: u32, steps: u32 },
    /// The host runs this deploy, whose rollback has not reached it.
    LaterRollback(u64),
    /// The host runs this deploy, although the store has lost it, or its successor's rollback.
    UnknownToStore(u64),
}

impl PostponedDeploy {
    pub fn reason(&self, since: Duration) -> WaitReason {
        let reason = |id: &u64, why: &str, end| {
            WaitReason::new(WaitCause::Rollout, format!("deploy {id}"), why, since, end)
        };
        match self {
            PostponedDeploy::LaterStep { id, step, steps } => {
                let why = format!("is at step {step} of {steps}, and has not reached this host");
                reason(id, &why, "a later step includes it").with_advice(
                    "If its command has stopped, `quorate deploy status` says what to do",
                )
            }
            PostponedDeploy::LaterRollback(id) => {
                reason(id, "is rolled back in steps, and still runs here", "this host's step comes")
                    .with_advice(format!(
                        "If its command has stopped, run `quorate deploy rollback --from {id}`"
                    ))
            }
            PostponedDeploy::UnknownToStore(id) => {
                reason(id, "stays, because the store went back to older data", "you deploy again")
                    .needing_operator()
            }
        }
    }
}

impl Selection {
    pub fn postponed(&self, host: &HostName) -> Option<PostponedDeploy> {
        let known = self.known.as_ref()?;
        let wanted = known.of_host(host);
        if let Some(running) = &self.running {
            if wanted.is_some_and(|(id, record)| id == running.id && record.rolled_back.is_some()) {
                return Some(PostponedDeploy::LaterRollback(running.id));
            }
            let is_kept = known.next_for(host, Some(running), self.accepts) == Next::Keep;
            if is_kept || wanted.is_some_and(|deploy| self.revives(deploy)) {
                return Some(PostponedDeploy::UnknownToStore(running.id));
            }
        }

        let (id, record) = known.newest().filter(|(_, record)| !record.is_for(host))?;
        let (step, steps) = record.unfinished_step()?;
        Some(PostponedDeploy::LaterStep { id, step, steps })
    }

    pub fn choose(&mut self, host: &HostName, is_paused: bool) -> Choice {
        let Some(known) = &self.known else { return Choice::Keep };
        // A host may keep a rolled-back deploy until its step, but it never switches to one.
        let is_over = known.of_host(host).is_some_and(|(id, record)| {
            record.rolled_back.is_some() && self.running.as_ref().is_none_or(|it| it.id != id)
        });
        let finished = is_over.then(|| known.with_finished_rollbacks());
        let known = finished.as_ref().unwrap_or(known);
        let next = if is_paused || known.of_host(host).is_some_and(|deploy| self.revives(deploy)) {
            Next::Keep
        } else {
            known.next_for(host, self.running.as_ref(), self.accepts)
        };
        let wanted = match next {
            Next::Keep if self.sent.is_none() => self.running.clone(),
            Next::Keep => return Choice::Keep,
            Next::Nothing => None,
            Next::Run(deploy) => Some(deploy),
        };

        if self.sent.as_ref() == Some(&wanted) {
            self.accepts = false;
            return Choice::Sent;
        }
        match wanted {
            Some(deploy) if self.abandoned.contains(&deploy) => Choice::Abandoned(deploy),
            wanted => Choice::Load(wanted),
        }
    }

    /// Takes back the verdict on an abandoned deploy, which the agent has got as a rejected one.
    pub fn pardon(&mut self, deploy: &RunningDeploy) {
        self.abandoned.retain(|other| other != deploy);
        if self.sent.as_ref().is_some_and(|sent| sent.as_ref() == Some(deploy)) {
            self.sent = Some(self.running.clone());
        }
    }

    /// Notes the deploy that the agent has applied.
    pub fn set_running(&mut self, deploy: Option<RunningDeploy>) {
        // A substitute makes the agent forget the deploy that it has rejected. It must get that
        // deploy again, to retry it with other labels, facts or exports.
        if !self.has_applied && self.sent.is_some() {
            self.sent = Some(deploy.clone());
        }
        self.has_applied = true;
        self.running = deploy;
    }

    /// What an agent without a graph runs if the newest deploy is rejected or unavailable.
    pub fn substitute(&self) -> Choice {
        match &self.running {
            None if self.known.is_none() => Choice::Load(None),
            Some(_) if self.sent.as_ref() != Some(&self.running) => {
                Choice::Load(self.running.clone())
            }
            _ => Choice::Keep,
        }
    }

    /// The time within which the store must answer after the running deploy. Only a deploy that is
    /// newer than the saved one gets a trial, because a failed trial must not undo a rollback.
    pub fn trial_limit(&self, saved: Option<&RunningDeploy>) -> Option<Duration> {
        let newer = self.running.as_ref().filter(|new| is_newer(new, saved));
        self.record(newer)?.return_limit()
    }

    pub(super) fn record(&self, deploy: Option<&RunningDeploy>) -> Option<&DeployRecord> {
        self.known.as_ref()?.get(deploy?.id)
    }

    /// What the undos of `deploy` must know about the other deploys.
    pub fn history(&self, host: &HostName, deploy: Option<&RunningDeploy>) -> History {
        let id = deploy.map(|deploy| deploy.id);
        let notices =
            self.known.as_ref().map(|all| confirmation::notices(all, host, id, &self.revoked));
        let mut history = History {
            running: deploy.map(|deploy| Deploy::new(deploy.id, &deploy.sha256)),
            rolled_back: self.rolled_back_deploys(),
            failed: self.failed_deploys(),
            abandoned: self.cut_off_by().collect(),
            confirmed: Arc::default(),
            suspects: self.suspects_for(deploy),
            notices: Some(notices.unwrap_or_default()),
            is_fallback: self.known.is_none(),
            allowed: self.record(deploy).and_then(|record| record.allow_undo).unwrap_or_default(),
        };

        // An agent that restarts before its step of a rollback must undo nothing yet.
        let is_waiting = self.record(deploy).is_some_and(|record| record.rolled_back.is_some());
        for (number, record) in self.known.iter().flat_map(Deploys::iter) {
            if is_waiting && record.rolled_back.is_some() && !record.is_rolled_back_for(host) {
                let deploy = Deploy::new(number, &record.sha256);
                history.rolled_back.remove(&deploy);
                history.failed.remove(&deploy);
            }
        }
        history
    }

    pub(super) fn accept_store(&mut self) {
        self.accepts = true;
        self.undone.clear();
    }

    pub fn replace(&mut self, deploys: Deploys) {
        self.note_rollbacks();
        self.known = Some(deploys);
    }

    /// Adds the rollbacks in the store to [`Selection::undone`].
    pub(super) fn note_rollbacks(&mut self) {
        for (id, record) in self.known.iter().flat_map(Deploys::iter) {
            if record.rolled_back.is_some() {
                let deploy = UndoneDeploy::new(id, record);
                self.undone.retain(|known| *known != deploy);
                self.undone.push(deploy);
            }
        }
        self.undone.drain(..self.undone.len().saturating_sub(UNDONE_MAX));
    }

    /// The deploys that were rolled back, or that this host has abandoned.
    fn rolled_back_deploys(&self) -> BTreeSet<Deploy> {
        let stored =
            self.known.iter().flat_map(Deploys::iter).filter(|(_, it)| it.rolled_back.is_some());
        stored
            .map(|(id, record)| Deploy::new(id, &record.sha256))
            .chain(self.cut_off_by())
            .collect()
    }

    /// The deploys that a failed step has rolled back.
    fn failed_deploys(&self) -> BTreeSet<Deploy> {
        let mut failed = BTreeSet::new();
        for (id, record) in self.known.iter().flat_map(Deploys::iter) {
            if record.rolled_back.as_ref().is_some_and(|back| back.automatic) {
                failed.insert(Deploy::new(id, &record.sha256));
            }
        }
        failed
    }

    /// The deploys after which this host could not reach the store.
    fn cut_off_by(&self) -> impl Iterator<Item = Deploy> {
        let first = self.first_on_trial.as_ref().filter(|_| self.known.is_none());
        self.abandoned.iter().chain(first).map(|it| Deploy::new(it.id, &it.sha256))
    }

    /// The suspects of the deploys that the host has left for `running` without its store.
    fn suspects_for(&self, running: Option<&RunningDeploy>) -> BTreeMap<Deploy, BTreeSet<String>> {
        let mut all = BTreeMap::new();
        for SuspectList { deploy, suspects } in &self.suspects {
            let was_on_trial = self.known.is_none() && is_newer(deploy, running);
            if was_on_trial || self.abandoned.contains(deploy) {
                all.insert(Deploy::new(deploy.id, &deploy.sha256), suspects.clone());
            }
        }
        all
    }

    /// Whether the store would give the host a deploy whose rollback it has forgotten.
    fn revives(&self, (id, record): (u64, &DeployRecord)) -> bool {
        self.undone.contains(&UndoneDeploy::new(id, record))
    }
}

pub(super) fn is_newer(deploy: &RunningDeploy, other: Option<&RunningDeploy>) -> bool {
    other.is_none_or(|other| deploy.id > other.id)
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_base::store::Entry;
    use quorate_exchange::deploys::key;

    #[test]
    fn history_has_suspects_only_of_deploys_left_without_a_store() {
        let deploy = |id| RunningDeploy { id, sha256: "ab".to_owned() };
        let list = |id| SuspectList { deploy: deploy(id), suspects: BTreeSet::new() };
        let mut selection = Selection {
            abandoned: vec![deploy(1)],
            suspects: vec![list(1), list(2), list(3)],
            ..Selection::default()
        };
        let listed = |selection: &Selection| {
            let history = selection.history(&HostName::parse("h1").unwrap(), Some(&deploy(2)));
            Vec::from_iter(history.suspects.into_keys())
        };
        assert_eq!(listed(&selection), [1, 3].map(|id| Deploy::new(id, "ab")));

        selection.replace(Deploys::default());
        assert_eq!(listed(&selection), [Deploy::new(1, "ab")]);
    }

    #[test]
    fn rejected_deploy_is_loaded_again_after_its_substitute() {
        let deploy = |id| Some(RunningDeploy { id, sha256: "ab".to_owned() });
        let value = DeployRecord::new("ab", 0, 1, "ann", 0).encode();
        let entries =
            [1, 2].map(|id| Entry { key: key(id), value: value.clone(), revision: 1, lease: None });
        let mut selection = Selection { sent: Some(deploy(2)), ..Selection::default() };
        selection.replace(Deploys::new(&entries));

        selection.set_running(deploy(1));
        let choice = selection.choose(&HostName::parse("h1").unwrap(), false);
        assert!(matches!(choice, Choice::Load(wanted) if wanted == deploy(2)));
    }
}
