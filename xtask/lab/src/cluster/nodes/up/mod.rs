//! `cluster up`: creates the missing parts of a cluster and waits until it is ready. If that fails
//! or is interrupted, the command removes the parts that it created.
//!
//! The command line and the temporary clusters of tests both call [`up`]. It asks `plan` for the
//! missing steps, and carries them out with `network`, `order` and `ready`, in that order. `node`
//! runs the step of one node, and `created` remembers what to remove after a failure.
//!
//! A *node* is a container that acts as a host. A [`Place`] is the subnet and the published ports
//! of a cluster. The *marker* is a volume that is created last, and so shows that a cluster is
//! complete.

mod created;
mod network;
mod node;
mod order;
mod ready;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, Once};
use std::time::Instant;

use self::created::{Created, Object};
use self::ready::Readiness;
use super::wait::Wait;
use super::{down, marker};
use crate::cluster::inside::logs;
use crate::cluster::plan::addresses::Place;
use crate::cluster::plan::labels::{Lease, Owner};
use crate::cluster::plan::objects::Wanted;
use crate::cluster::plan::{Listed, Step, leftovers, names};
use crate::cluster::status::{Goal, View};
use crate::cluster::{find, lock, plan};
use crate::engine::{Engine, FileEntry};
use crate::interrupt::Stop;
use crate::surroundings::{Hint, RECORDED};
use crate::ui::Ui;

/// The options of [`up`].
#[derive(Debug, Clone)]
pub(crate) struct UpOptions {
    /// How long to wait for the cluster to become ready. With `None`, the command does not wait.
    pub wait: Option<Wait>,
    /// Keep all created containers, networks and volumes after a failure.
    pub(crate) keep_on_failure: bool,
    /// The state to wait for.
    pub goal: Goal,
    /// Number of nodes that are created at the same time.
    pub parallel: usize,
    /// Files for new nodes, by host name. They are copied before the nodes start.
    pub files: BTreeMap<String, Vec<FileEntry>>,
    /// The folder in which the nodes' logs are saved if the cluster does not become ready.
    pub logs: Option<PathBuf>,
}

/// The result of [`up`].
pub(crate) struct UpOutcome {
    /// Number of nodes that were created or started. 0 if nothing was missing.
    pub nodes: usize,
    /// The status of the cluster when it became ready. `None` if the command did not wait.
    pub view: Option<View>,
}

/// Creates the missing parts of the wanted cluster. The caller holds the cluster's lock.
///
/// # Errors
/// Fails if existing objects conflict with the request, or if the container engine reports an
/// error. Also fails if the agents are not ready in time, or if the user interrupts the command.
/// After an error, the newly created objects are removed, unless `keep_on_failure` is set.
pub(crate) async fn up(
    engine: &Engine,
    wanted: &Wanted,
    options: &UpOptions,
    stop: &Stop,
    ui: &Ui,
) -> anyhow::Result<UpOutcome> {
    let cluster = &wanted.cluster;
    let listed = clean_up_and_list(engine, cluster).await?;
    let steps = plan::plan(wanted, &listed).map_err(|conflict| conflict.into_error(cluster))?;
    if steps.is_empty() {
        return Ok(UpOutcome { nodes: 0, view: None });
    }

    Startup::new(engine, wanted, options, stop, &listed, steps).run_or_roll_back(ui).await
}

/// Adds the nodes with these numbers to an existing cluster. The caller holds the cluster's lock.
///
/// # Errors
/// The same as for [`up`]. Objects that existed before are kept.
pub(crate) async fn add_nodes(
    engine: &Engine,
    wanted: &Wanted,
    options: &UpOptions,
    numbers: &[u8],
    stop: &Stop,
    ui: &Ui,
) -> anyhow::Result<UpOutcome> {
    let listed = find::all(engine).await?;
    let steps = numbers.iter().copied().map(Step::Make).collect();
    Startup::new(engine, wanted, options, stop, &listed, steps).run_or_roll_back(ui).await
}

/// Waits until a cluster reaches `options.goal`, without changing anything.
///
/// # Errors
/// The cluster does not reach the goal in time.
pub(crate) async fn wait_for_goal(
    engine: &Engine,
    wanted: &Wanted,
    options: &UpOptions,
    stop: &Stop,
    ui: &Ui,
) -> anyhow::Result<()> {
    if let Some(wait) = options.wait {
        let readiness = Readiness::new(engine, &wanted.cluster, stop, options.keep_on_failure);
        readiness.wait_for(&options.goal, &[], wait, ui).await?;
    }
    Ok(())
}

/// Removes this cluster's containers, networks and volumes if a killed command left them behind.
/// Returns everything that the container engine still lists.
pub(crate) async fn clean_up_and_list(engine: &Engine, cluster: &str) -> anyhow::Result<Listed> {
    let listed = find::all(engine).await?;
    let ours = listed.of(cluster);
    if !leftovers::left_over(&ours, lock::now(), leftovers::OLDER_THAN, &lock::owned) {
        return Ok(listed);
    }

    down::remove(engine, &ours.without_state()).await?;
    Ok(find::all(engine).await?)
}

/// One attempt to carry out the steps of a plan.
struct Startup<'a> {
    engine: &'a Engine,
    wanted: &'a Wanted,
    options: &'a UpOptions,
    stop: &'a Stop,
    /// The objects that the cluster had before the first step.
    existing: Listed,
    steps: Vec<Step>,
    /// This process, as the labels of new objects name it.
    owner: Owner,
    created: Created,
    readiness: Readiness<'a>,
    /// The new hosts that have received their join token.
    admitted: Mutex<Vec<String>>,
}

impl<'a> Startup<'a> {
    fn new(
        engine: &'a Engine,
        wanted: &'a Wanted,
        options: &'a UpOptions,
        stop: &'a Stop,
        listed: &Listed,
        steps: Vec<Step>,
    ) -> Self {
        Startup {
            engine,
            wanted,
            options,
            stop,
            existing: listed.of(&wanted.cluster),
            steps,
            owner: lock::me(),
            created: Created::default(),
            readiness: Readiness::new(engine, &wanted.cluster, stop, options.keep_on_failure),
            admitted: Mutex::default(),
        }
    }

    async fn run_or_roll_back(&self, ui: &Ui) -> anyhow::Result<UpOutcome> {
        mention_missing_limits(self.engine).await?;

        // Ctrl-C must not cancel this future, because nobody would remove the new objects.
        self.stop.hold();
        match self.run(ui).await {
            Ok(outcome) => {
                self.stop.release();
                Ok(outcome)
            }
            Err(failure) if self.options.keep_on_failure => {
                // Without a marker, the next `gc` would remove the cluster as a leftover.
                let listed = find::all(self.engine).await?;
                if let Some(place) = listed.of(&self.wanted.cluster).place() {
                    self.remove_waiting_nodes(&place).await?;
                    self.create_marker(&place).await?;
                }
                Err(failure)
            }
            Err(failure) => Err(self.roll_back(failure).await),
        }
    }

    async fn run(&self, ui: &Ui) -> anyhow::Result<UpOutcome> {
        let start = Instant::now();

        // The network comes first, because its subnet decides the addresses of the nodes.
        let place = match self.existing.place() {
            Some(place) => place,
            None => self.create_network().await?,
        };
        ui.line("network", &format!("{}  {}", names::network(&self.wanted.cluster), place.cidr()));

        let count = self.steps.iter().filter_map(Step::number).count();
        self.start_nodes(&place, ui.phase("nodes", count as u64)).await?;
        let seconds = start.elapsed().as_secs_f64();
        ui.line("nodes", &format!("{count} of {count} started  {seconds:.1} s"));

        let view = match self.options.wait {
            Some(wait) => Some(self.readiness.wait_for(&self.options.goal, &[], wait, ui).await?),
            None => None,
        };

        // The marker comes last, so that `gc` can recognize a cluster whose `up` was killed.
        self.fail_if_interrupted()?;
        self.mark_as_complete(&place).await?;
        self.fail_if_interrupted()?;

        Ok(UpOutcome { nodes: count, view })
    }

    /// Creates the marker, or updates its list of the nodes that the cluster should have.
    async fn mark_as_complete(&self, place: &Place) -> anyhow::Result<()> {
        if !self.existing.finished() {
            return self.create_marker(place).await;
        }
        // The owner of a temporary cluster keeps track of its nodes.
        if self.wanted.lease != Lease::Keep {
            return Ok(());
        }

        let mut numbers = self.existing.intended_nodes();
        if self.options.goal == Goal::All {
            // `up` has made exactly the nodes that it was asked for.
            numbers = (1..=self.wanted.nodes).collect();
        }
        numbers.extend(self.steps.iter().filter_map(Step::number));
        marker::record_nodes(self.engine, &self.wanted.cluster, &self.existing, &numbers).await
    }

    async fn create_marker(&self, place: &Place) -> anyhow::Result<()> {
        let (name, labels) = self.wanted.marker(place, &self.owner, lock::now());
        self.engine.create_volume(&name, &labels).await?;
        self.created.remember(Object::Volume(name));
        Ok(())
    }

    fn fail_if_interrupted(&self) -> anyhow::Result<()> {
        if self.stop.requested() { Err(self.stop.error()) } else { Ok(()) }
    }

    /// Removes the new objects. Returns `failure`, with the names of any objects that remain.
    async fn roll_back(&self, failure: anyhow::Error) -> anyhow::Error {
        // The logs disappear with the containers.
        if let Some(folder) = &self.options.logs {
            save_logs(self.engine, &self.wanted.cluster, folder).await;
        }

        let remaining = self.created.remove_all(self.engine).await;
        if remaining.is_empty() {
            return failure;
        }
        let remaining = remaining.join(", ");
        failure.context(format!("{remaining} could not be removed; try {}", Hint::Clean))
    }
}

/// Prints a note, once in each process, if this engine cannot enforce some limits of the nodes.
async fn mention_missing_limits(engine: &Engine) -> anyhow::Result<()> {
    static MENTION: Once = Once::new();
    if engine.is_local() || std::env::var_os(RECORDED).is_some() {
        return Ok(());
    }
    if let Some(shortfall) = engine.limits().await?.shortfall() {
        MENTION.call_once(|| eprintln!("note: {shortfall}"));
    }
    Ok(())
}

/// Saves the log of each node as `NODE.log` in `folder`. Ignores errors, so that they do not hide
/// why `up` failed.
async fn save_logs(engine: &Engine, cluster: &str, folder: &Path) {
    let Ok(ours) = find::cluster(engine, cluster).await else { return };
    if std::fs::create_dir_all(folder).is_err() {
        return;
    }

    for (node, container) in ours.nodes() {
        let lines = logs::all(engine, &container.id).await.unwrap_or_default();
        let text: String = lines.iter().flat_map(|line| [line.text.as_str(), "\n"]).collect();
        drop(std::fs::write(folder.join(format!("{node}.log")), text));
    }
}
