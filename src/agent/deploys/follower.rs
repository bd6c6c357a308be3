//! Follows the deploys in the store, and selects the deploy for this host. Sends the selected
//! deploy to the agent's loop.
//!
//! A new deploy starts with a trial: after applying it, the host must still reach its cluster. The
//! new deploy replaces the previous one in the state directory only after it passes the trial. If
//! the trial fails, the host returns to the previous deploy, or to none.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, FutureExt as _};
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;

use super::reader::Reader;
use super::{Activity, DeployEvent, InForce, Prepared, record, trial};
use quorate_base::deadline::until;
use quorate_base::events::Action;
use quorate_base::store::Change;
use quorate_base::store::follow::{FollowEvent, follow};
use quorate_base::store::retry::Backoff;
use quorate_cluster::runtime::fault;
use quorate_cluster::{ClusterStatus, Role};
use quorate_exchange::deploy::{self, DeployRecord, Deploys, Next, RunningDeploy, consent};
use quorate_exchange::exchange::convergence::Pause;
use quorate_resources::kind::ledger::Deploy;
use quorate_resources::undo::History;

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
    pub(super) events: mpsc::Sender<DeployEvent>,
    /// The graph that the agent runs.
    pub(super) in_force: watch::Receiver<InForce>,
    pub(super) activity: watch::Receiver<Activity>,
    /// The deploy that is saved in the state directory. At its next start, the agent applies this
    /// deploy if the store is unreachable.
    pub(super) saved: watch::Sender<Option<RunningDeploy>>,
    /// Why the last attempt to get the wanted deploy failed.
    pub(super) trouble: watch::Sender<Option<String>>,
    /// Counts how often an operator has run `quorate collect accept --store`.
    pub(super) accepted: watch::Receiver<u64>,
    /// A paused host keeps its deploy.
    pub(super) pause: watch::Receiver<Option<Pause>>,
}

#[derive(Default)]
struct FollowerState {
    /// The list of deploys in the store. `None` until this task has read the list.
    known: Option<Deploys>,
    /// True if an operator has run `quorate collect accept --store`. The agent then trusts the
    /// store, even if the store does not contain the deploy that this host runs.
    accepts: bool,
    running: Option<RunningDeploy>,
    /// The hashes of the running deploy's input files.
    inputs: BTreeSet<String>,
    /// The deploys that this host must not apply again, because it lost contact with its cluster
    /// after applying them.
    abandoned: Vec<RunningDeploy>,
    /// The host's first deploy, if the last agent has stopped during its trial.
    first_on_trial: Option<RunningDeploy>,
    /// The deploys whose `undocmd`s no longer count as seen, because of a rollback.
    revoked: Vec<RunningDeploy>,
    /// The deploys that were rolled back before the store was replaced. A backup may still have
    /// them as active.
    undone: Vec<(u64, DeployRecord)>,
    /// The deploy ID in the last `RolledBack` event that this task sent.
    rolled_back: Option<u64>,
    /// The last deploy that was sent to the agent's loop. `Some(None)` means that no deploy is
    /// meant for this host.
    sent: Option<Option<RunningDeploy>>,
    /// The deploy that the `loading` future is fetching.
    wanted: Option<RunningDeploy>,
    loading: Option<BoxFuture<'static, Result<Prepared, String>>>,
    trial: Option<BoxFuture<'static, bool>>,
    /// A starting agent waits for the store until this time. After this time, the agent falls back
    /// to the saved deploy in its state directory. The field becomes `None` at that point, or
    /// earlier if the agent gets a graph.
    fallback: Option<Instant>,
    /// When to try again, if fetching or writing a deploy has failed.
    retry: Option<Instant>,
    backoff: Backoff,
    /// When to remove the files of old deploys.
    clean: Option<Instant>,
}

impl FollowerState {
    fn replace(&mut self, deploys: Deploys) {
        let before = self.known.replace(deploys).unwrap_or_default();
        let undone = before.iter().filter(|(_, record)| record.rolled_back.is_some());
        self.undone.extend(undone.map(|(id, record)| (id, record.clone())));
    }

    /// Whether the running deploy is saved, and no other is on its way.
    fn is_settled(&self) -> bool {
        self.sent.as_ref() == Some(&self.running) && self.loading.is_none() && self.trial.is_none()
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

    /// The deploys that a failed step has rolled back, or that this host has abandoned.
    fn failed_deploys(&self) -> BTreeSet<Deploy> {
        let mut failed: BTreeSet<Deploy> = self.cut_off_by().collect();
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

    /// Whether the store would give the host a deploy whose rollback it has forgotten.
    fn revives(&self, (id, record): (u64, &DeployRecord)) -> bool {
        let is_same = |old: &DeployRecord| (&old.sha256, old.at) == (&record.sha256, record.at);
        self.undone.iter().any(|(undone, old)| *undone == id && is_same(old))
    }
}

impl Follower {
    /// Runs until the agent ends.
    pub(super) async fn run(mut self, mut cluster: watch::Receiver<ClusterStatus>) {
        let mut events = follow(self.reader.store.clone(), &deploy::prefix());
        let mut state = FollowerState {
            running: self.saved.borrow().clone(),
            abandoned: self.reader.storage.abandoned(),
            first_on_trial: self.reader.storage.first_on_trial(),
            revoked: self.reader.storage.revoked(),
            fallback: Some(Instant::now() + PATIENCE),
            ..FollowerState::default()
        };
        while !self.events.is_closed() {
            tokio::select! {
                // The order of the branches matters. Suppose the agent switches from deploy 4 to
                // deploy 5 just as the trial of deploy 4 ends. The switch must be handled first,
                // because it cancels that trial. Otherwise, deploy 5 would be saved or abandoned
                // based on the result for deploy 4.
                biased;
                Ok(()) = self.in_force.changed() => self.graph_changed(&mut state).await,
                Ok(()) = self.accepted.changed() => {
                    state.accepts = true;
                    state.undone.clear();
                }
                Ok(()) = self.pause.changed() => {}
                loaded = finished(&mut state.loading) => self.loaded(&mut state, loaded).await,
                passed = finished(&mut state.trial) => match passed {
                    true => self.save(&mut state).await,
                    false => self.abandon(&mut state).await,
                },
                () = until(state.fallback) => self.fall_back(&mut state).await,
                // A blocked host will not hear from the store soon, so it need not wait for it.
                true = is_blocked(&mut cluster), if state.fallback.is_some() => {
                    self.fall_back(&mut state).await;
                }
                () = until(state.retry) => state.retry = None,
                () = until(state.clean), if state.is_settled() => {
                    state.clean = None;
                    let running = state.running.clone();
                    self.reader.save(move |disk| disk.clean(running.as_ref())).await;
                }
                event = events.recv() => match event {
                    None => return,
                    Some(FollowEvent::Reset(all)) => state.replace(Deploys::new(&all.entries)),
                    Some(FollowEvent::Changes(batch)) => {
                        let known = state.known.get_or_insert_default();
                        for change in &batch.changes {
                            record_change(known, change);
                            known.change(change);
                        }
                    }
                    Some(FollowEvent::Lost(_)) => {}
                },
            }
            self.remember_revoked(&mut state).await;
            self.load_next(&mut state);
            if state.loading.is_none() && state.retry.is_none() {
                self.trouble.send_if_modified(|trouble| trouble.take().is_some());
            }
            self.report_rollback(&mut state).await;
        }
    }

    async fn remember_revoked(&self, state: &mut FollowerState) {
        for deploy in state.known.as_ref().map(consent::revoked).unwrap_or_default() {
            if !state.revoked.contains(&deploy) {
                state.revoked.push(deploy.clone());
                self.reader.save(move |disk| disk.revoke(deploy)).await;
            }
        }
    }

    /// Reports a rollback to the agent's event loop. A rollback can make this host switch to an
    /// older deploy. In that case, the report waits until the older deploy has been loaded and sent
    /// to the event loop.
    async fn report_rollback(&self, state: &mut FollowerState) {
        let newest = state.known.as_ref().and_then(|all| all.newest_rolled_back(&self.reader.host));
        if newest != state.rolled_back && state.loading.is_none() && state.retry.is_none() {
            state.rolled_back = newest;
            drop(self.events.send(DeployEvent::RolledBack(newest)).await);
        }
    }

    /// Starts to load the deploy that this host should run, unless the agent already has it.
    fn load_next(&self, state: &mut FollowerState) {
        let (Some(known), None) = (&state.known, state.retry) else { return };
        let revives = known.of_host(&self.reader.host).is_some_and(|it| state.revives(it));
        let next = match revives || self.pause.borrow().is_some() {
            true => Next::Keep,
            false => known.next_for(&self.reader.host, state.running.as_ref(), state.accepts),
        };
        let wanted = match next {
            Next::Keep if state.sent.is_none() => state.running.clone(),
            Next::Keep => return,
            Next::Nothing => None,
            Next::Run(deploy) => Some(deploy),
        };
        if state.sent.as_ref() == Some(&wanted) {
            (state.accepts, state.loading) = (false, None);
        } else if state.loading.is_none() || state.wanted != wanted {
            let record = wanted.as_ref().and_then(|one| known.get(one.id)).cloned();
            state.loading = Some(match &wanted {
                Some(deploy) if state.abandoned.contains(deploy) => {
                    Box::pin(std::future::ready(Ok(Prepared::rejected(deploy, CUT_OFF.to_owned()))))
                }
                _ => Box::pin(self.reader.clone().prepare(wanted.clone(), record)),
            });
            state.wanted = wanted;
        }
    }

    async fn loaded(&self, state: &mut FollowerState, loaded: Result<Prepared, String>) {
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
        let record = prepared.deploy.as_ref().and_then(|one| state.known.as_ref()?.get(one.id));
        prepared.step = record.and_then(|record| record.step.zip(record.steps));
        if let Ok((file, _)) = &mut prepared.loaded {
            let id = prepared.deploy.as_ref().map(|deploy| deploy.id);
            let notices = state
                .known
                .as_ref()
                .map(|all| consent::notices(all, &self.reader.host, id, &state.revoked));
            file.history = Arc::new(History {
                running: prepared.deploy.as_ref().map(|it| Deploy::new(it.id, &it.sha256)),
                rolled_back: state.rolled_back_deploys(),
                failed: state.failed_deploys(),
                notices: Some(notices.unwrap_or_default()),
                is_fallback: state.known.is_none(),
                allowed: record.and_then(|record| record.allow_undo).unwrap_or_default(),
            });
        }
        prepared.is_resumed = state.sent.is_none() && prepared.deploy == state.running;
        if !prepared.is_substitute {
            state.sent = Some(prepared.deploy.clone());
        }
        // Sending fails only if the agent has ended. In that case, this task's loop ends too.
        drop(self.events.send(DeployEvent::Prepared(Box::new(prepared))).await);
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
        (state.fallback, state.running, state.inputs) = (None, deploy.clone(), inputs);
        // A trial checks that the host still reaches its cluster. If the trial fails, the host
        // returns to the deploy that is saved on disk. Only a deploy that is newer than the saved
        // deploy gets a trial. To see why, suppose that an operator rolls back from deploy 5 to
        // deploy 4. If deploy 4 then failed a trial, the host would return to deploy 5, against the
        // operator's wish.
        let saved = self.saved.borrow().as_ref().map(|saved| saved.id);
        let newer = deploy.filter(|new| Some(new.id) > saved);
        state.trial = newer.and_then(|deploy| -> Option<BoxFuture<'static, bool>> {
            let limit = state.known.as_ref()?.get(deploy.id)?.return_limit()?;
            let (store, activity) = (self.reader.store.clone(), self.activity.clone());
            Some(Box::pin(trial::passes(store, deploy, activity, limit)))
        });
        if state.trial.is_none() {
            self.save(state).await;
        } else if let Some(first) = state.running.clone().filter(|_| saved.is_none()) {
            self.reader.save(move |disk| disk.start_first_trial(first)).await;
        }
    }

    /// Saves the running deploy for the next start of the agent.
    async fn save(&self, state: &mut FollowerState) {
        let (deploy, inputs) = (state.running.clone(), state.inputs.clone());
        state.clean.get_or_insert_with(|| Instant::now() + CLEAN_DELAY);
        self.reader.save(move |disk| disk.record(deploy.as_ref(), &inputs)).await;
        fault::point("deploy-recorded");
        self.saved.send_replace(state.running.clone());
    }

    /// Reverts to the previous deploy. The running deploy has failed its trial: the host could not
    /// reach the cluster after applying that deploy. The state directory still holds the previous
    /// deploy. This host will not apply the failed deploy again.
    async fn abandon(&self, state: &mut FollowerState) {
        let Some(deploy) = state.running.clone() else { return };
        let (id, saved) = (deploy.id, self.saved.borrow().clone());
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
        state.abandoned.push(deploy.clone());
        record(Action::Abandoned, (id, None), "abandoned: the host lost contact with the cluster");
        // The revert below can fail, because the previous deploy may no longer compile. In that
        // case, the new deploy keeps running. The agent must then save the new deploy to disk once
        // the store answers again. To prepare for that case, start waiting for an answer from the
        // store now. The wait has no time limit. If the revert succeeds, `graph_changed` cancels
        // this wait.
        let answer = trial::answer(self.reader.store.clone(), id);
        state.trial = Some(Box::pin(answer.map(|()| true)));
        self.reader.save(move |disk| disk.abandon(deploy)).await;
        self.send(state, previous).await;
    }

    /// Provides a fallback for an agent that has no graph yet. Loads the deploy that is saved in
    /// the state directory, and sends it to the event loop.
    async fn fall_back(&self, state: &mut FollowerState) {
        state.fallback = None;
        let saved = state.running.clone().filter(|one| state.sent != Some(Some(one.clone())));
        let substitute = match state.running.is_none() && state.known.is_none() {
            // This host never had a deploy and cannot reach the store, so it runs an empty graph.
            true => self.reader.load(None, None).await.ok(),
            false => self.reader.stored(saved).await,
        };
        if let Some(prepared) = substitute {
            self.send(state, prepared.into_substitute()).await;
        }
    }
}

/// Records an event if a deploy is new, has reached more hosts, or was rolled back.
fn record_change(known: &Deploys, change: &Change) {
    let Change::Put(entry) = change else { return };
    let Some((id, new)) = deploy::id_of(&entry.key).zip(DeployRecord::decode(&entry.value)) else {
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
