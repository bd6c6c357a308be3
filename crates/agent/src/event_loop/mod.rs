//! The agent's event loop. [`startup`] builds the [`Agent`] and calls [`Agent::run`].
//!
//! Each round waits for one event and passes it to the responsible component ([`events`]). Then all
//! components act on the change, in a fixed order: [`apply`] brings a new graph to the executor,
//! and the services and undos follow. Finally, the agent reports whether the host has *converged*,
//! which means that nothing is running or pending.
//!
//! The *engine* is the part of the executor that schedules the resources. An *undo* reverts a
//! resource that has left the site.
//!
//! Only the files of this folder see the whole agent. Each has the handlers of one subject. The
//! components in the folder above know neither the agent nor its loop.

mod acks;
mod apply;
mod asking;
mod busy_inputs;
mod catalog;
mod control;
mod convergence;
mod deselections;
mod events;
mod expansion;
mod holdups;
mod locks;
mod probe_memory;
mod sealed_values;
mod secret_content;
pub(super) mod services;
mod serving;
pub(super) mod startup;
mod status;
mod surroundings;
mod undos;
mod verdict;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{mpsc, watch};

use self::busy_inputs::BusyInputs;
use self::convergence::Convergence;
use self::locks::Locks;
use super::deploys::DeployFollower;
use super::desired::Desired;
use super::exchange::Exchange;
use super::executor::Executor;
use super::graph_file::GraphFile;
use super::live::Live;
use super::online_hosts::OnlineHosts;
use super::own_service::OwnService;
use super::pause::Pausing;
use super::requests::Requests;
use super::settings::Settings;
use super::shared_jobs::SharedJobs;
use super::shutdown::Shutdown;
use super::shutdown::hook::ShutdownHook;
use super::shutdown::signals::Signals;
use super::shutdown::stages::ShutdownStage;
use super::switchovers::Switchovers;
use super::undo::Undos;
use crate::api::EXIT_FAILED;
use quorate_base::facts::Facts;
use quorate_base::store::Store;
use quorate_cluster::ClusterStatus;
use quorate_cluster::runtime::AgentOrder;
use quorate_engine::scheduler::Event;

/// How many events the loop handles before it yields. The loop must yield because its thread may
/// also have to run resources.
const EVENTS_PER_YIELD: u32 = 64;
/// How long the agent waits for this host's labels at startup. It waits only if the graph has
/// templates or collect rules, which need the labels. The wait is usually short, because the labels
/// are cached in the state directory.
const FIRST_LABELS_TIMEOUT: Duration = Duration::from_secs(1);

/// A running agent: its components and their shared data. No component owns another.
struct Agent {
    settings: Settings,
    state_dir: Arc<Path>,
    /// A random ID that is kept in the state directory. It distinguishes this agent from another
    /// agent with the same host name.
    instance: String,
    store: Arc<dyn Store>,
    /// `None` on a standalone agent.
    cluster: Option<watch::Receiver<ClusterStatus>>,
    /// The current facts of this host.
    facts: watch::Receiver<Arc<Facts>>,

    /// Answers the queries of mcl programs.
    live: Live,
    /// Reads the site from the disk.
    graph_file: GraphFile,
    /// Publishes this host's exports, and follows those of other hosts.
    exchange: Exchange,
    /// Watches the store for new deploys. Set only if the agent is in a cluster and has no graph
    /// file of its own.
    deploys: Option<DeployFollower>,
    /// Combines the inputs that change faster than the graph can follow.
    inputs: BusyInputs,
    /// Decides which graph runs.
    desired: Desired,
    /// Reverts the resources that have left the site.
    undos: Undos,
    /// The locks in the store, with which services take turns in a rolling restart.
    locks: Locks,
    /// The state of the health checks, as it was last saved for the next agent.
    saved_probes: probe_memory::ProbeMemory,
    /// Guards against changes that would break the agent's own systemd service.
    own_service: Arc<OwnService>,
    /// Runs the graph.
    executor: Executor,
    /// Learns when the collecting hosts have dropped a service's exports, so that it can stop.
    draining: services::Draining,
    /// Runs the switchovers that the services ask for.
    switchovers: Switchovers,
    /// Runs the `cron` jobs that have a `lock`.
    shared_jobs: SharedJobs,
    /// The reasons why a change is waiting on this host.
    holdups: holdups::Holdups,
    /// The resources that have left the graph without an undo.
    forgotten: verdict::Forgotten,
    online_hosts: OnlineHosts,
    convergence: Convergence,
    shutdown: Shutdown,
    shutdown_hook: ShutdownHook,
    /// The operators' queries and commands.
    requests: Requests,

    signals: Signals,
    pause: Pausing,
    /// Commands to stop or restart, from other hosts and from operators.
    orders: mpsc::Receiver<AgentOrder>,
}

impl Agent {
    /// Handles events until the executor has stopped, or until the shutdown reaches the stage
    /// `Killed`.
    async fn run(&mut self) {
        self.start_first_graph().await;

        let mut events_since_yield = 0;
        while !self.executor.has_stopped() && self.shutdown.stage != ShutdownStage::Killed {
            // Save first, because a request for a lock may be sent to the store during the wait.
            self.save_locks().await;
            self.save_probes().await;

            let event = self.next_event().await;
            let is_read_only = event.is_read_only();
            self.handle_event(event).await;
            self.decide().await;
            self.report().await;
            if !is_read_only {
                self.requests.note_change();
            }

            events_since_yield += 1;
            if events_since_yield == EVENTS_PER_YIELD {
                events_since_yield = 0;
                tokio::task::yield_now().await;
            }
        }

        if self.executor.has_stopped() {
            self.save_final_undo_state();
        }
    }

    /// Restores the probes and the pause of the previous agent, and applies the first graph.
    async fn start_first_graph(&mut self) {
        self.restore_probes();
        self.executor.set_paused(self.pause.ends.is_some()).await;

        if self.exchange.wait_for_labels(self.desired.program(), FIRST_LABELS_TIMEOUT).await {
            self.apply_operator_settings().await;
        }
        self.apply_desired().await;

        // Until the agent has a graph, it must not count as converged.
        self.report_outside_work().await;
    }

    /// Lets each component act on the last event. Each reads what those before it have decided.
    async fn decide(&mut self) {
        // The graph comes first. Exports and live values can change very often, so they are
        // postponed until the engine has the other inputs.
        self.apply_desired().await;
        self.apply_postponed_inputs().await;

        // The services judge the runs of that graph, and say which exports may be published.
        self.review_services().await;

        // A host that collects its own exports gets a new graph from that answer.
        self.desired.stop_waiting_for_stuck_exports(&self.executor.engine);
        self.apply_desired().await;

        // The undos need the final graph, and wait while the services hold a change back.
        self.review_undos().await;
        self.update_shutdown_hook();
        if !self.settings.noop {
            self.shared_jobs.follow(&self.executor.running.graph, &self.executor.engine);
        }
    }

    /// Reports the host's progress. This comes last, because any decision can add work.
    async fn report(&mut self) {
        // A disk sync that begins here counts as work too, so it precedes the reports.
        self.executor.sync_disks_if_idle();
        self.report_deploy_activity();

        // The engine converges only once it knows that no work is left outside it.
        self.report_outside_work().await;
        let stop = self.log_convergence();
        self.feed_if_some(stop).await;
        self.publish_convergence();
    }

    /// Sends an event to the engine.
    async fn feed(&mut self, event: Event) {
        self.executor.feed(event).await;
        self.publish_started_exports();
    }

    async fn feed_if_some(&mut self, event: Option<Event>) {
        if let Some(event) = event {
            self.feed(event).await;
        }
    }

    /// Begins the shutdown, after which the agent exits with an error.
    async fn stop_with_failure(&mut self) {
        let stop = self.shutdown.stop_with_code(EXIT_FAILED);
        self.feed_if_some(stop).await;
    }

    /// Whether the agent is set to exit once it has converged.
    fn exits_when_converged(&self) -> bool {
        self.settings.converged.is_some_and(|converged| converged.exit)
    }

    /// Publishes each waiting export whose resource has now started to run on this host.
    fn publish_started_exports(&mut self) {
        let started = self.executor.take_started();
        if started.is_empty() {
            return;
        }

        let export_indexes: Vec<usize> =
            started.iter().filter_map(|id| self.desired.note_started(id)).collect();
        self.exchange.release_delayed_exports(&export_indexes);
        self.executor.set_tracks_starts(self.desired.has_delayed_exports());
    }
}
