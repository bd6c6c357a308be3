//! Watches the store for deploys. If an agent has no local graph file, it gets its graph from these
//! deploys. The module also tracks which deploy is running, and which deploy the host last
//! rejected.

mod dry_run;
mod follower;
mod lines;
mod reader;
pub mod selection;
pub mod storage;
mod store_checks;
mod suspects;
mod trial;

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use tokio::sync::{mpsc, watch};

pub(super) use self::dry_run::DryRun;
use self::follower::Follower;
use self::reader::{DeployTrouble, Reader};
use self::selection::PostponedDeploy;
use self::storage::Storage;
pub(super) use self::store_checks::{RunChecks, StoreChecks};
use super::graph_file::read::{FileRefused, ParsedFile};
use super::settings::{Input, Settings};
use quorate_base::events::{Action, Event, Kind, journal};
use quorate_base::ident::HostName;
use quorate_base::store::Store;
use quorate_base::task;
use quorate_cluster::ClusterStatus;
use quorate_cluster::runtime::fault;
use quorate_exchange::deploys::{Deploys, RunningDeploy};
use quorate_exchange::exports::convergence::{Pause, RejectedDeploy};
use quorate_template::CollectRule;

/// The result of loading a deploy. Holds either the parsed graph file or an error.
pub(super) struct Prepared {
    /// The deploy to apply. `None` if no deploy is meant for this host.
    pub(super) deploy: Option<RunningDeploy>,
    /// The hashes of the deploy's input files.
    pub(super) inputs: BTreeSet<String>,
    pub(super) loaded: Result<(ParsedFile, String), FileRefused>,
    /// True if the agent runs this deploy because the newest deploy is rejected or unavailable.
    pub(super) is_substitute: bool,
    /// True if the host ran this deploy before the agent started.
    pub(super) is_resumed: bool,
    /// True if the host runs this deploy because it cannot reach the store.
    is_cut_off: bool,
    /// The step that the deploy has reached, and the number of its steps.
    step: Option<(u32, u32)>,
}

impl Prepared {
    /// Creates a `Prepared` that marks `deploy` as rejected by this host. The parameter `why` is
    /// the reason.
    fn rejected(deploy: &RunningDeploy, why: String) -> Self {
        Prepared::new(Some(deploy.clone()), BTreeSet::new(), Err(FileRefused::new(why)))
    }

    fn new(
        deploy: Option<RunningDeploy>,
        inputs: BTreeSet<String>,
        loaded: Result<(ParsedFile, String), FileRefused>,
    ) -> Self {
        Prepared {
            deploy,
            inputs,
            loaded,
            is_substitute: false,
            is_resumed: false,
            is_cut_off: false,
            step: None,
        }
    }

    /// Marks this deploy as a fallback. The agent runs it only because the newest deploy is
    /// rejected or unavailable.
    fn into_substitute(self) -> Self {
        Prepared { is_substitute: true, ..self }
    }
}

/// Which deploy the agent runs. The event loop sends this value to the background task that watches
/// for new deploys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum InForce {
    /// The agent has not applied any deploy since it started.
    Nothing,
    /// The deploy that the agent runs, and the hashes of its input files. The first field is `None`
    /// if no deploy is meant for this host.
    Deploy(Option<RunningDeploy>, BTreeSet<String>),
}

/// Whether the resources of a new deploy have finished running. Once they have finished, a
/// background task checks that the host still reaches its cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Activity {
    Busy,
    /// No resource of this deploy is running or pending.
    Idle(Option<RunningDeploy>),
}

/// An event for the agent's loop.
pub(super) enum DeployEvent {
    /// The agent should apply this deploy.
    Prepared(Box<Prepared>),
    /// The running deploy has been saved to the state directory, or a reason to wait has changed.
    Saved,
    /// The deploy with this ID was rolled back. A rollback can make this host switch to an older
    /// deploy. The `Prepared` event for that older deploy always arrives before `RolledBack`.
    RolledBack(Option<u64>),
    /// A pause has ended, and no further deploy is on its way.
    CaughtUp,
}

struct Tried {
    deploy: Option<RunningDeploy>,
    inputs: BTreeSet<String>,
    is_substitute: bool,
    step: Option<(u32, u32)>,
}

/// Creates an event about the deploy `id`. `what` follows the number and the step in its text.
fn event(action: Action, (id, step): (u64, Option<(u32, u32)>), what: &str) -> Event {
    let at = step.map(|(step, steps)| format!(" (step {step} of {steps})")).unwrap_or_default();
    Event { step, ..Event::new(Kind::Deploy, action, id, format!("{id}{at} {what}")) }
}

fn record(action: Action, deploy: (u64, Option<(u32, u32)>), what: &str) {
    journal::record(event(action, deploy, what));
}

/// Connects the agent's event loop to the background task that watches for new deploys.
pub(super) struct DeployFollower {
    events: mpsc::Receiver<DeployEvent>,
    in_force: watch::Sender<InForce>,
    activity: watch::Sender<Activity>,
    saved: watch::Receiver<Option<RunningDeploy>>,
    trouble: watch::Receiver<Option<DeployTrouble>>,
    postponed: watch::Receiver<Option<PostponedDeploy>>,
    withdrawn: watch::Receiver<Arc<BTreeSet<String>>>,
    stored: watch::Receiver<Deploys>,
    /// If this host has rejected the newest deploy, this field holds the deploy's ID and the error.
    pub(super) rejected: Option<RejectedDeploy>,
    /// The ID of the newest rolled-back deploy. This field is set after the agent has handled the
    /// rollback.
    pub(super) rolled_back: Option<u64>,
    /// The highest number of a deploy that this host has ever run.
    pub(super) highest_id: Option<u64>,
    /// Whether the host has chosen its deploy because it could not reach the store.
    pub(super) is_cut_off: bool,
    /// The last deploy that the agent tried to apply.
    tried: Option<Tried>,
    pub(super) reader: Reader,
    pub(super) checks: StoreChecks,
}

impl DeployFollower {
    /// Starts the background task that watches for new deploys. Returns `None` if the agent has a
    /// graph file. Also returns `None` if the agent runs without a cluster.
    pub(super) fn start(
        settings: &Settings,
        store: &Arc<dyn Store>,
        state_dir: &Path,
        (rules, accepted, pause): (
            &[CollectRule],
            watch::Receiver<u64>,
            watch::Receiver<Option<Pause>>,
        ),
        cluster: Option<watch::Receiver<ClusterStatus>>,
    ) -> Option<Self> {
        if settings.input != Input::Empty || settings.cluster.is_none() {
            return None;
        }
        // The channel buffers one event. This lets the background task fetch the next deploy while
        // the agent is still compiling the previous deploy.
        let (sender, events) = mpsc::channel(1);
        let (in_force, running) = watch::channel(InForce::Nothing);
        let reader = Reader {
            store: store.clone(),
            host: settings.host.clone(),
            storage: Storage::new(state_dir),
            rules: rules.into(),
            compiled: Arc::default(),
        };
        let (saves, saved) = watch::channel(reader.storage.running());
        let activity = watch::Sender::new(Activity::Busy);
        let (troubles, trouble) = watch::channel(None);
        let postponed = watch::Sender::default();
        let withdrawn = watch::Sender::default();
        let stored = watch::Sender::default();
        let checks = StoreChecks::recall(reader.storage.clone());
        let follower = Follower {
            checks: checks.clone(),
            withdrawn: withdrawn.clone(),
            stored: stored.clone(),
            postponed: postponed.clone(),
            trouble: troubles,
            reader: reader.clone(),
            pause,
            events: sender,
            in_force: running,
            activity: activity.subscribe(),
            saved: saves,
            accepted,
        };
        task::spawn(follower.run(cluster?));
        let (rejected, tried) = (None, None);
        Some(DeployFollower {
            events,
            rolled_back: None,
            highest_id: reader.storage.highest_id(),
            is_cut_off: false,
            in_force,
            activity,
            saved,
            trouble,
            postponed: postponed.subscribe(),
            withdrawn: withdrawn.subscribe(),
            stored: stored.subscribe(),
            rejected,
            tried,
            reader,
            checks,
        })
    }

    /// Waits for the next event. This method is cancel-safe: no event is lost if the future is
    /// dropped.
    pub(super) async fn next(&mut self) -> DeployEvent {
        tokio::select! {
            Some(event) = self.events.recv() => {
                if let DeployEvent::RolledBack(id) = event {
                    self.rolled_back = id;
                }
                event
            }
            Ok(()) = self.saved.changed() => DeployEvent::Saved,
            Ok(()) = self.trouble.changed() => DeployEvent::Saved,
            Ok(()) = self.postponed.changed() => DeployEvent::Saved,
            Ok(()) = self.withdrawn.changed() => DeployEvent::Saved,
            Ok(()) = self.stored.changed() => DeployEvent::Saved,
            else => std::future::pending().await,
        }
    }

    /// Why the host cannot get the deploy that it should run, such as a full disk.
    pub(super) fn trouble(&self) -> Option<DeployTrouble> {
        self.trouble.borrow().clone()
    }

    /// Why the host keeps its deploy, although the store suggests another.
    pub(super) fn postponed(&self) -> Option<PostponedDeploy> {
        self.postponed.borrow().clone()
    }

    /// The deploy that the store has for any host.
    pub(super) fn deploy_for(&self, host: &HostName) -> Option<u64> {
        self.stored.borrow().of_host(host).map(|(id, _)| id)
    }

    /// The exports that deploys have withdrawn.
    pub(super) fn withdrawn(&self) -> Arc<BTreeSet<String>> {
        self.withdrawn.borrow().clone()
    }

    /// Whether this deploy is saved in the state directory. After a restart, the agent can apply a
    /// saved deploy without the store.
    pub(super) fn has_saved(&self, running: Option<&RunningDeploy>) -> bool {
        self.saved.borrow().as_ref() == running
    }

    /// Informs the background task whether all resources have run. After a new deploy, the task
    /// waits until they have run, or until a time limit expires. Then the task checks that the
    /// cluster is still reachable.
    pub(super) fn report_activity(&self, running: Option<&RunningDeploy>, is_idle: bool) {
        let now = if is_idle { Activity::Idle(running.cloned()) } else { Activity::Busy };
        self.activity.send_if_modified(|before| std::mem::replace(before, now.clone()) != now);
    }

    /// Records which deploy the agent is about to apply, and returns its graph file.
    ///
    /// Returns `None` if `prepared` is only a fallback and the agent has already applied a deploy.
    /// A fallback, such as the deploy saved in the state directory, is needed only at startup.
    pub(super) fn begin_attempt(
        &mut self,
        prepared: Prepared,
    ) -> Option<Result<(ParsedFile, String), FileRefused>> {
        let Prepared { deploy, inputs, loaded, is_substitute, is_cut_off, step, .. } = prepared;
        if is_substitute && *self.in_force.borrow() != InForce::Nothing {
            return None;
        }
        if loaded.is_ok() {
            self.is_cut_off = is_cut_off;
        }
        self.tried = Some(Tried { deploy, inputs, is_substitute, step });
        Some(loaded)
    }

    /// Records why the last deploy does not run.
    pub(super) fn reject(&mut self, why: &str) {
        let Some(Tried { deploy, is_substitute, step, .. }) = &self.tried else { return };
        let id = deploy.as_ref().map_or(0, |one| one.id);
        let rejected = Some(RejectedDeploy::new(id, why));
        if self.rejected != rejected && !is_substitute {
            tracing::error!(id, error = why, "deploy rejected");
            record(Action::Rejected, (id, *step), &format!("rejected: {why}"));
            self.rejected = rejected;
        }
        if *self.in_force.borrow() == InForce::Nothing {
            // The agent has no graph to run, so ask the background task for the deploy that is
            // saved in the state directory. The channel already holds `InForce::Nothing`, but
            // every send wakes the task. When the task wakes up and finds this value, it loads
            // the saved deploy, unless it has already tried that.
            self.in_force.send_replace(InForce::Nothing);
        }
    }

    /// Records that the last deploy runs.
    pub(super) fn accept(&mut self) {
        let Some(Tried { deploy, inputs, is_substitute, step }) = &self.tried else { return };
        fault::point("deploy-swapped");
        self.highest_id = self.highest_id.max(deploy.as_ref().map(|deploy| deploy.id));
        if !is_substitute {
            self.rejected = None;
        }
        let before = self.in_force.send_replace(InForce::Deploy(deploy.clone(), inputs.clone()));
        let was = match &before {
            InForce::Deploy(before, _) => before.as_ref(),
            InForce::Nothing => None,
        };
        match deploy {
            _ if was == deploy.as_ref() => {}
            Some(deploy) => {
                tracing::info!(id = deploy.id, "deploy applied");
                record(Action::Applied, (deploy.id, *step), "applied");
            }
            None => tracing::info!(
                "this host is no longer part of any deploy, so it stops managing the deployed \
                 resources"
            ),
        }
    }
}
