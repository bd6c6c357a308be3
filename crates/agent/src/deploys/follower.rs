//! Follows the deploys in the store, and sends the one that [`Selection`] chooses to
//! the agent's loop.
//!
//! A new deploy starts with a trial: after applying it, the host must still reach its cluster. The
//! new deploy replaces the previous one in the state directory only after it passes the trial. If
//! the trial fails, the host returns to the previous deploy, or to none. If contact returns only
//! long after that, the deploy was not the cause, and gets one more trial.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, FutureExt as _};
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;

use super::reader::{DeployTrouble, Reader};
use super::selection::{Choice, PostponedDeploy, Selection, UndoneDeploy, is_newer};
use super::trial::Contact;
use super::{Activity, DeployEvent, InForce, Prepared, StoreChecks, record, trial};
use quorate_base::deadline::until;
use quorate_base::events::Action;
use quorate_base::store::Change;
use quorate_base::store::follow::{FollowEvent, follow};
use quorate_base::store::retry::Backoff;
use quorate_base::task;
use quorate_cluster::runtime::fault;
use quorate_cluster::{ClusterStatus, Role};
use quorate_exchange::deploys::{self, DeployRecord, Deploys, RunningDeploy, confirmation};
use quorate_exchange::exports::convergence::Pause;

/// How long a starting agent waits for the store to deliver the newest deploy. After that, the
/// agent falls back to the deploy that it saved on disk earlier.
const PATIENCE: Duration = Duration::from_secs(10);
/// Old files are removed this long after a deploy, so that nobody waits for that.
const CLEAN_DELAY: Duration = Duration::from_secs(1);
/// A host reports this reason if a deploy has cut the host off from its cluster.
const CUT_OFF: &str = "the host lost contact with the cluster, and reverted to the previous \
     deploy. To revert the other hosts too, run `quorate deploy rollback`. To retry, run \
     `quorate deploy --again DIRECTORY`";

pub(super) struct Follower {
    pub(super) reader: Reader,
    pub(super) checks: StoreChecks,
    pub(super) events: mpsc::Sender<DeployEvent>,
    /// The graph that the agent runs.
    pub(super) in_force: watch::Receiver<InForce>,
    pub(super) activity: watch::Receiver<Activity>,
    /// The deploy that is saved in the state directory. At its next start, the agent applies this
    /// deploy if the store is unreachable.
    pub(super) saved: watch::Sender<Option<RunningDeploy>>,
    /// Why the last attempt to get the wanted deploy failed.
    pub(super) trouble: watch::Sender<Option<DeployTrouble>>,
    pub(super) postponed: watch::Sender<Option<PostponedDeploy>>,
    /// See [`confirmation::withdrawn`].
    pub(super) withdrawn: watch::Sender<Arc<BTreeSet<String>>>,
    /// The deploys in the store.
    pub(super) stored: watch::Sender<Deploys>,
    /// Counts how often an operator has run `quorate collect accept --store`.
    pub(super) accepted: watch::Receiver<u64>,
    /// A paused host keeps its deploy.
    pub(super) pause: watch::Receiver<Option<Pause>>,
}

#[derive(Default)]
struct FollowerState {
    selection: Selection,
    /// [`Selection::undone`] as it is on the disk.
    saved_undone: Vec<UndoneDeploy>,
    /// The hashes of the running deploy's input files.
    inputs: BTreeSet<String>,
    /// The deploy ID in the last `RolledBack` event that this task sent.
    rolled_back: Option<u64>,
    /// The deploy that the `loading` future is fetching.
    wanted: Option<RunningDeploy>,
    loading: Option<BoxFuture<'static, Result<Prepared, DeployTrouble>>>,
    trial: Option<BoxFuture<'static, bool>>,
    /// Gives the deploy that the host has abandoned last, if it turns out to be innocent.
    appeal: Option<BoxFuture<'static, Option<RunningDeploy>>>,
    /// The deploy that has had its second trial.
    retried: Option<RunningDeploy>,
    /// A starting agent waits for the store until this time. After this time, the agent falls back
    /// to the saved deploy in its state directory. The field becomes `None` at that point, or
    /// earlier if the agent gets a graph.
    fallback: Option<Instant>,
    /// When to try again, if fetching or writing a deploy has failed.
    retry: Option<Instant>,
    backoff: Backoff,
    /// When to remove the files of old deploys.
    clean: Option<Instant>,
    /// Whether the agent waits for [`DeployEvent::CaughtUp`].
    is_resuming: bool,
}

impl FollowerState {
    /// Whether the running deploy is saved, and no other is on its way.
    fn is_settled(&self) -> bool {
        self.selection.sent.as_ref() == Some(&self.selection.running)
            && self.loading.is_none()
            && self.trial.is_none()
    }
}

impl Follower {
    /// Runs until the agent ends.
    pub(super) async fn run(mut self, mut cluster: watch::Receiver<ClusterStatus>) {
        let mut events = follow(self.reader.store.clone(), &deploys::prefix());
        let selection = Selection {
            running: self.saved.borrow().clone(),
            abandoned: self.reader.storage.abandoned(),
            first_on_trial: self.reader.storage.first_on_trial(),
            revoked: self.reader.storage.revoked(),
            undone: self.reader.storage.undone(),
            ..Selection::default()
        };
        let mut state = FollowerState {
            saved_undone: selection.undone.clone(),
            selection,
            fallback: Some(Instant::now() + PATIENCE),
            ..FollowerState::default()
        };
        let (store, host) = (self.reader.store.clone(), self.reader.host.clone());
        let contact = Contact { store, host, cluster: cluster.clone() };
        let asking = {
            let (checks, contact) = (self.checks.clone(), contact.clone());
            task::spawn(async move { checks.ask_on_request(contact).await })
        };
        while !self.events.is_closed() {
            tokio::select! {
                // The order of the branches matters. Suppose the agent switches from deploy 4 to
                // deploy 5 just as the trial of deploy 4 ends. The switch must be handled first,
                // because it cancels that trial. Otherwise, deploy 5 would be saved or abandoned
                // based on the result for deploy 4.
                biased;
                Ok(()) = self.in_force.changed() => self.graph_changed(&mut state).await,
                Ok(()) = self.accepted.changed() => state.selection.accept_store(),
                Ok(()) = self.pause.changed() => state.is_resuming = self.pause.borrow().is_none(),
                loaded = finished(&mut state.loading) => self.loaded(&mut state, loaded).await,
                passed = finished(&mut state.trial) => match passed {
                    true => self.save(&mut state).await,
                    false => self.abandon(&mut state, &contact).await,
                },
                innocent = finished(&mut state.appeal) => if let Some(deploy) = innocent {
                    self.retry(&mut state, deploy).await;
                },
                () = until(state.fallback) => self.fall_back(&mut state).await,
                // A blocked host will not hear from the store soon, so it need not wait for it.
                true = is_blocked(&mut cluster), if state.fallback.is_some() => {
                    self.fall_back(&mut state).await;
                }
                () = until(state.retry) => state.retry = None,
                () = until(state.clean), if state.is_settled() => {
                    state.clean = None;
                    let running = state.selection.running.clone();
                    self.reader.save(move |disk| disk.clean(running.as_ref())).await;
                }
                event = events.recv() => match event {
                    None => break,
                    Some(FollowEvent::Reset(all)) => {
                        state.selection.replace(Deploys::new(&all.entries));
                    }
                    Some(FollowEvent::Changes(batch)) => {
                        let known = state.selection.known.get_or_insert_default();
                        for change in &batch.changes {
                            record_change(known, change);
                            known.change(change);
                        }
                    }
                    Some(FollowEvent::Lost(_)) => {}
                },
            }
            self.remember_rollbacks(&mut state).await;
            let withdrawn = state.selection.known.as_ref().map(confirmation::withdrawn);
            if let Some(withdrawn) = withdrawn.filter(|new| *new != **self.withdrawn.borrow()) {
                self.withdrawn.send_replace(Arc::new(withdrawn));
            }
            if let Some(known) =
                state.selection.known.as_ref().filter(|new| **new != *self.stored.borrow())
            {
                self.stored.send_replace(known.clone());
            }
            self.load_next(&mut state);
            if state.loading.is_none() && state.retry.is_none() {
                self.trouble.send_if_modified(|trouble| trouble.take().is_some());
            }
            self.report_rollback(&mut state).await;
            if state.is_resuming && state.loading.is_none() {
                state.is_resuming = false;
                drop(self.events.send(DeployEvent::CaughtUp).await);
            }

            let postponed = state.selection.postponed(&self.reader.host);
            if *self.postponed.borrow() != postponed {
                self.postponed.send_replace(postponed);
            }
        }
        asking.abort();
    }

    async fn remember_rollbacks(&self, state: &mut FollowerState) {
        state.selection.note_rollbacks();
        if state.saved_undone != state.selection.undone {
            let undone = state.selection.undone.clone();
            state.saved_undone.clone_from(&undone);
            self.reader.save(move |disk| disk.set_undone(undone)).await;
        }

        for deploy in state.selection.known.as_ref().map(confirmation::revoked).unwrap_or_default()
        {
            if !state.selection.revoked.contains(&deploy) {
                state.selection.revoked.push(deploy.clone());
                self.reader.save(move |disk| disk.revoke(deploy)).await;
            }
        }
    }

    /// Reports a rollback to the agent's event loop. A rollback can make this host switch to an
    /// older deploy. In that case, the report waits until the older deploy has been loaded and sent
    /// to the event loop.
    async fn report_rollback(&self, state: &mut FollowerState) {
        let newest = state
            .selection
            .known
            .as_ref()
            .and_then(|all| all.newest_rolled_back(&self.reader.host));
        if newest != state.rolled_back && state.loading.is_none() && state.retry.is_none() {
            state.rolled_back = newest;
            drop(self.events.send(DeployEvent::RolledBack(newest)).await);
        }
    }

    /// Starts to load the deploy that this host should run, unless the agent already has it.
    fn load_next(&self, state: &mut FollowerState) {
        if state.retry.is_some() {
            return;
        }
        match state.selection.choose(&self.reader.host, self.pause.borrow().is_some()) {
            Choice::Keep => {}
            Choice::Sent => state.loading = None,
            Choice::Load(wanted) if state.loading.is_some() && state.wanted == wanted => {}
            Choice::Load(wanted) => {
                let record = state.selection.record(wanted.as_ref()).cloned();
                state.loading = Some(Box::pin(self.reader.clone().prepare(wanted.clone(), record)));
                state.wanted = wanted;
            }
            Choice::Abandoned(deploy) => {
                let rejected = Prepared::rejected(&deploy, CUT_OFF.to_owned());
                state.loading = Some(Box::pin(std::future::ready(Ok(rejected))));
                state.wanted = Some(deploy);
            }
        }
    }

    async fn loaded(&self, state: &mut FollowerState, loaded: Result<Prepared, DeployTrouble>) {
        match loaded {
            Ok(prepared) => self.send(state, prepared).await,
            Err(why) => {
                if self.trouble.borrow().as_ref() != Some(&why) {
                    tracing::warn!(error = %why, "cannot get a deploy, retrying");
                    self.trouble.send_replace(Some(why));
                }
                state.retry = Some(state.backoff.next_try());
                // A starting agent applies its saved deploy meanwhile.
                state.fallback = state.fallback.map(|_| Instant::now());
            }
        }
    }

    async fn send(&self, state: &mut FollowerState, mut prepared: Prepared) {
        let record = state.selection.record(prepared.deploy.as_ref());
        prepared.step = record.and_then(|record| record.step.zip(record.steps));
        if let Ok((file, _)) = &mut prepared.loaded {
            // The first resources run before this task hears that the agent has switched.
            let saved = self.saved.borrow().clone();
            if let Some(new) = prepared.deploy.as_ref().filter(|new| is_newer(new, saved.as_ref()))
            {
                self.checks.begin_trial(new, record.and_then(DeployRecord::return_limit));
            }
            state.selection.suspects = self.checks.lists();
            file.history =
                Arc::new(state.selection.history(&self.reader.host, prepared.deploy.as_ref()));
        }
        prepared.is_resumed =
            state.selection.sent.is_none() && prepared.deploy == state.selection.running;
        if !prepared.is_substitute {
            state.selection.sent = Some(prepared.deploy.clone());
        }
        // Sending fails only if the agent has ended. In that case, this task's loop ends too.
        drop(self.events.send(DeployEvent::Prepared(Box::new(prepared))).await);
        // Only a run with an `undocmd` waits for this write.
        self.checks.save().await;
    }

    /// Handles the agent's switch to another deploy. Starts a trial, which checks that the host
    /// still reaches its cluster. A deploy that needs no trial is saved to the state directory
    /// immediately.
    async fn graph_changed(&mut self, state: &mut FollowerState) {
        let InForce::Deploy(deploy, inputs) = self.in_force.borrow_and_update().clone() else {
            // The agent has no graph, because it rejected the first deploy after startup. The state
            // directory may hold a deploy from before the restart. Fall back to that deploy now.
            state.fallback = state.fallback.map(|_| Instant::now());
            return;
        };
        state.fallback = None;
        state.inputs = inputs;
        state.selection.set_running(deploy.clone());
        let saved = self.saved.borrow().clone();
        let limit = state.selection.trial_limit(saved.as_ref());
        state.trial = deploy.zip(limit).map(|(deploy, limit)| {
            trial::passes(self.checks.clone(), deploy, self.activity.clone(), limit).boxed()
        });
        if state.trial.is_none() {
            self.save(state).await;
        } else if let Some(first) = state.selection.running.clone().filter(|_| saved.is_none()) {
            self.reader.save(move |disk| disk.start_first_trial(first)).await;
        }
    }

    /// Saves the running deploy for the next start of the agent.
    async fn save(&self, state: &mut FollowerState) {
        let (deploy, inputs) = (state.selection.running.clone(), state.inputs.clone());
        state.clean.get_or_insert_with(|| Instant::now() + CLEAN_DELAY);
        if let Some(deploy) = &deploy {
            self.checks.pass_trial(deploy.id).await;
        }
        self.reader.save(move |disk| disk.record(deploy.as_ref(), &inputs)).await;
        fault::point("deploy-recorded");
        self.saved.send_replace(state.selection.running.clone());
    }

    /// Reverts to the previous deploy. The running deploy has failed its trial: the host could not
    /// reach the cluster after applying that deploy. The state directory still holds the previous
    /// deploy. This host will not apply the failed deploy again.
    async fn abandon(&self, state: &mut FollowerState, contact: &Contact) {
        let Some(deploy) = state.selection.running.clone() else { return };
        let (id, saved) = (deploy.id, self.saved.borrow().clone());
        let limit = state.selection.trial_limit(saved.as_ref()).unwrap_or_default();
        self.checks.fail_trial().await;
        let previous = match saved {
            Some(_) => self.reader.stored(saved).await,
            None => self.reader.load(None, None).await.ok(),
        };
        let Some(previous) = previous else {
            tracing::error!(
                id,
                "deploy {id} may have cut this host off from the cluster. The host cannot roll \
                 back, because the previous deploy is unreadable."
            );
            return self.save(state).await;
        };
        tracing::error!(
            id,
            "lost contact with the cluster after deploy {id}; reverting to the previous deploy"
        );
        state.selection.abandoned.push(deploy.clone());
        record(Action::Abandoned, (id, None), "abandoned: the host lost contact with the cluster");
        // The revert below can fail, because the previous deploy may no longer compile. In that
        // case, the new deploy keeps running. The agent must then save the new deploy to disk once
        // the store answers again. To prepare for that case, start waiting for an answer from the
        // store now. The wait has no time limit. If the revert succeeds, `graph_changed` cancels
        // this wait.
        state.trial = Some(Box::pin(contact.clone().answer(id).map(|()| true)));
        if state.retried.as_ref() != Some(&deploy) {
            let (way, deploy) = ((id, previous.deploy.clone()), deploy.clone());
            let verdict = trial::was_innocent(contact.clone(), way, self.activity.clone(), limit);
            state.appeal = Some(Box::pin(verdict.map(|is_innocent| is_innocent.then_some(deploy))));
        }
        self.reader.save(move |disk| disk.abandon(deploy)).await;
        self.send(state, Prepared { is_cut_off: true, ..previous }).await;
    }

    /// Lets the host apply an abandoned deploy once more, if the store still wants it.
    async fn retry(&self, state: &mut FollowerState, deploy: RunningDeploy) {
        tracing::info!(id = deploy.id, "the outage has outlasted the deploy; trying it again");
        state.selection.pardon(&deploy);
        state.loading = None;
        state.retried = Some(deploy.clone());
        self.reader.save(move |disk| disk.pardon(&deploy)).await;
    }

    /// Provides a fallback for an agent that has no graph yet. Loads the deploy that is saved in
    /// the state directory, and sends it to the event loop.
    async fn fall_back(&self, state: &mut FollowerState) {
        state.fallback = None;
        let substitute = match state.selection.substitute() {
            Choice::Load(None) => self.reader.load(None, None).await.ok(),
            Choice::Load(saved) => self.reader.stored(saved).await,
            _ => None,
        };
        if let Some(prepared) = substitute {
            let is_cut_off = state.selection.known.is_none();
            self.send(state, Prepared { is_cut_off, ..prepared.into_substitute() }).await;
        }
    }
}

/// Records an event if a deploy is new, has reached more hosts, or was rolled back.
fn record_change(known: &Deploys, change: &Change) {
    let Change::Put(entry) = change else { return };
    let Some((id, new)) = deploys::id_of(&entry.key).zip(DeployRecord::decode(&entry.value)) else {
        return;
    };
    let old = known.get(id);
    match &new.rolled_back {
        Some(back) if old.is_none_or(|old| old.rolled_back.is_none()) => {
            record(Action::RolledBack, (id, None), &format!("rolled back by {}", back.by));
        }
        None if old.is_none_or(|old| old.on != new.on) => {
            let (step, what) = (new.step.zip(new.steps), format!("stored by {}", new.by));
            let stored = super::event(Action::Stored, (id, step), &what);
            quorate_base::events::journal::record(stored.with_message(new.message.as_deref()));
        }
        _ => {}
    }
}

/// Waits until this host is blocked. Returns false if the cluster's tasks end first.
async fn is_blocked(cluster: &mut watch::Receiver<ClusterStatus>) -> bool {
    cluster.wait_for(|status| status.role == Role::Blocked).await.is_ok()
}

/// Awaits the future in `work`, then clears `work`. If there is no future, waits for ever.
async fn finished<T>(work: &mut Option<BoxFuture<'static, T>>) -> T {
    let Some(future) = work else { return std::future::pending().await };
    let result = future.await;
    *work = None;
    result
}
