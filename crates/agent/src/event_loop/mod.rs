//! The agent's loop: waits for the next event and passes it to the responsible component.
//!
//! Only the files of this folder see the whole [`Agent`]. Each has the handlers of one subject. The
//! components in the folder above know neither the agent nor its loop.

mod acks;
mod apply;
mod asking;
mod busy_inputs;
mod catalog;
mod control;
mod convergence;
mod deselections;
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
use tokio::time::Instant;

use self::busy_inputs::{BusyInputs, Input};
use self::convergence::Convergence;
use self::locks::Locks;
use super::deploys::{DeployEvent, DeployFollower};
use super::desired::Desired;
use super::exchange::{Exchange, ExchangeEvent};
use super::executor::{Executor, ExecutorEvent, ExecutorNews};
use super::graph_file::{GraphFile, Loaded};
use super::live::Live;
use super::online_hosts::OnlineHosts;
use super::own_service::OwnService;
use super::pause::Pausing;
use super::requests::Requests;
use super::requests::operator::Control;
use super::requests::socket::Request;
use super::settings::Settings;
use super::shared_jobs::SharedJobs;
use super::shutdown::hook::ShutdownHook;
use super::shutdown::signals::{SignalMeaning, Signals};
use super::shutdown::stages::ShutdownStage;
use super::shutdown::{Shutdown, TimeLimit};
use super::switchovers::{EndedSwitchover, Switchovers};
use super::systemd;
use super::undo::Undos;
use crate::api::EXIT_FAILED;
use quorate_base::deadline::until;
use quorate_base::events::Cause;
use quorate_base::facts::Facts;
use quorate_base::store::Store;
use quorate_base::store::follow::FollowEvent;
use quorate_base::task;
use quorate_cluster::ClusterStatus;
use quorate_cluster::runtime::AgentOrder;
use quorate_engine::scheduler::Event;
use quorate_services::LockEvent;

/// How many events the loop handles before it yields. The loop must yield because its thread may
/// also have to run resources.
const ROUNDS: u32 = 64;
/// How long the agent waits for this host's labels at startup. It waits only if the graph has
/// templates or collect rules, which need the labels. The wait is usually short, because the labels
/// are cached in the state directory.
const SITE_PATIENCE: Duration = Duration::from_secs(1);

/// A running agent: its components and their shared data. No component owns another.
struct Agent {
    settings: Settings,
    state_dir: Arc<Path>,
    /// A random ID that is kept in the state directory. It distinguishes this agent from another
    /// agent with the same host name.
    instance: String,
    store: Arc<dyn Store>,
    cluster: Option<watch::Receiver<ClusterStatus>>,
    /// The current facts of this host.
    facts: watch::Receiver<Arc<Facts>>,

    live: Live,
    graph_file: GraphFile,
    exchange: Exchange,
    /// Watches the store for new deploys. Set only if the agent is in a cluster and has no graph
    /// file of its own.
    deploys: Option<DeployFollower>,
    inputs: BusyInputs,
    desired: Desired,
    undos: Undos,
    locks: Locks,
    saved_probes: probe_memory::ProbeMemory,
    own_service: Arc<OwnService>,
    executor: Executor,
    draining: services::Draining,
    switchovers: Switchovers,
    shared_jobs: SharedJobs,
    holdups: holdups::Holdups,
    forgotten: verdict::Forgotten,
    online_hosts: OnlineHosts,
    convergence: Convergence,
    shutdown: Shutdown,
    shutdown_hook: ShutdownHook,
    requests: Requests,

    signals: Signals,
    pause: Pausing,
    /// Commands to stop or restart, from other hosts and from operators.
    orders: mpsc::Receiver<AgentOrder>,
}

enum LoopEvent {
    Executor(ExecutorEvent),
    FileRead(Box<Loaded>),
    Deploy(DeployEvent),
    Exchange(ExchangeEvent),
    Facts,
    Answers,
    Cluster,
    Collectors,
    Locks(LockEvent),
    Switchover(EndedSwitchover),
    MissedStart,
    OnlineHosts(FollowEvent),
    Request(Request),
    Control(Control),
    Order(AgentOrder),
    Signal(SignalMeaning),
    Due,
}

impl Agent {
    /// Handles events until the executor has stopped, or until the shutdown reaches the stage
    /// `Killed`.
    async fn run(&mut self) {
        self.recall_probes();
        self.executor.set_paused(self.pause.ends.is_some()).await;
        if self.exchange.knows_site_within(self.desired.program(), SITE_PATIENCE).await {
            self.site_changed().await;
        }
        self.apply_desired().await;
        // Until the agent has a graph, it must not count as converged.
        self.report_completeness().await;
        let mut rounds = 0;
        while !self.executor.has_stopped() && self.shutdown.stage != ShutdownStage::Killed {
            self.save_locks().await;
            self.save_probes().await;
            let due = self.next_due();
            let lease = self.executor.services.locker().and_then(|locker| locker.place()?.lease);
            // All branches are cancel-safe: an event that is not selected stays for the next round.
            let event = tokio::select! {
                event = self.executor.next() => LoopEvent::Executor(event),
                loaded = self.graph_file.read.next() => LoopEvent::FileRead(Box::new(loaded)),
                event = next_deploy(&mut self.deploys) => LoopEvent::Deploy(event),
                event = self.exchange.next() => LoopEvent::Exchange(event),
                Ok(()) = self.facts.changed() => LoopEvent::Facts,
                () = self.live.next(), if self.live.is_used() && !self.inputs.is_waiting() => {
                    LoopEvent::Answers
                }
                () = changed(&mut self.cluster) => LoopEvent::Cluster,
                event = self.locks.next(lease) => LoopEvent::Locks(event),
                ended = self.switchovers.next() => LoopEvent::Switchover(ended),
                () = self.shared_jobs.changed() => LoopEvent::MissedStart,
                event = self.online_hosts.next() => LoopEvent::OnlineHosts(event),
                Some(request) = self.requests.socket.requests.recv() => LoopEvent::Request(request),
                Some(order) = self.requests.socket.controls.recv() => LoopEvent::Control(order),
                Some(order) = self.orders.recv() => LoopEvent::Order(order),
                signal = self.signals.next() => LoopEvent::Signal(signal),
                Ok(()) = self.draining.drain.answers.changed() => LoopEvent::Collectors,
                () = self.draining.lists.changed() => LoopEvent::Collectors,
                () = until(due) => LoopEvent::Due,
            };
            let only_reads =
                matches!(event, LoopEvent::Request(_) | LoopEvent::Control(Control::OwnStatus(_)));
            self.handle(event).await;
            self.decide().await;
            self.report().await;
            if !only_reads {
                self.requests.note_change();
            }
            rounds = (rounds + 1) % ROUNDS;
            if rounds == 0 {
                tokio::task::yield_now().await;
            }
        }
        if self.executor.has_stopped() {
            self.end_undos();
        }
    }

    /// Lets each component act on the last event. Each reads what those before it have decided.
    async fn decide(&mut self) {
        // First the graph. Inputs that change often wait until the engine has the others.
        self.apply_desired().await;
        self.take_inputs().await;

        // The services judge the runs of that graph, and say which exports may be published.
        self.review_services().await;

        // A host that collects its own exports gets a new graph from that answer.
        self.desired.review_own_exports(&self.executor.engine);
        self.apply_desired().await;

        // An undo needs the final graph, and waits for a held change.
        self.review_undos().await;
        self.update_shutdown_hook();
        if !self.settings.noop {
            self.shared_jobs.follow(&self.executor.running.graph, &self.executor.engine);
        }
    }

    /// Tells others how far the host has got. This comes last, because any decision can add work.
    async fn report(&mut self) {
        // A sync that begins here is work too.
        self.executor.sync_at_rest();
        self.report_deploy_activity();

        // The engine converges only once it knows that no work is left outside it.
        self.report_completeness().await;
        let end = self.log_convergence();
        self.feed_all(end).await;
        self.publish_convergence();
    }

    /// The cause of the graph that this event may lead to.
    fn cause(&self, event: &LoopEvent) -> Option<Cause> {
        match event {
            LoopEvent::Deploy(DeployEvent::Prepared(new)) if new.is_resumed => Some(Cause::Start),
            LoopEvent::Deploy(DeployEvent::Prepared(_)) => Some(Cause::Deploy),
            // A site that has to wait for the labels keeps its cause.
            _ if self.executor.running.graph_number == 0 || self.desired.pending().is_some() => {
                None
            }
            LoopEvent::Locks(_)
            | LoopEvent::Switchover(_)
            | LoopEvent::MissedStart
            | LoopEvent::OnlineHosts(_) => None,
            LoopEvent::FileRead(_) => Some(Cause::Edit),
            LoopEvent::Answers | LoopEvent::Facts | LoopEvent::Executor(_) => Some(Cause::Fact),
            LoopEvent::Exchange(ExchangeEvent::Site) => Some(Cause::Label),
            _ => Some(Cause::Export),
        }
    }

    /// Reads the graph file again, and retries the resources that have failed.
    async fn retry(&mut self) {
        self.undos.plan_again();
        self.live.retry_failed();
        self.executor.services.retry_switchovers();
        self.compile_catalog_again().await;
        if self.deploys.is_some() {
            self.desired.retry_rejected();
            self.apply_desired().await;
        }
        self.graph_file.read_again(self.desired.source());
        if !self.graph_file.revives_after_read() {
            self.feed(Event::Revive).await;
        }
    }

    async fn handle(&mut self, event: LoopEvent) {
        if let Some(cause) = self.cause(&event) {
            self.executor.causes.input = cause;
        }
        match event {
            LoopEvent::Executor(mut event) => {
                if let ExecutorEvent::RunsEnded(ended) = &mut event {
                    self.gather_outputs(ended);
                    self.forget_secret_content(ended);
                    self.take_outputs(ended).await;
                    self.take_catalog(ended).await;
                }
                self.executor.take(event).await;
                self.follow_up().await;
            }
            LoopEvent::FileRead(loaded) => self.take_file(*loaded).await,
            LoopEvent::Facts => self.desired.set_facts(self.facts.borrow_and_update().clone()),
            LoopEvent::Answers => self.input_changed(Input::Answers),
            LoopEvent::Deploy(DeployEvent::Prepared(prepared)) if self.pause.awaits_deploy => {
                self.resume_with_deploy(*prepared).await;
            }
            LoopEvent::Deploy(DeployEvent::CaughtUp) => self.resume_with_same_deploy().await,
            LoopEvent::Deploy(DeployEvent::Prepared(prepared)) => self.take_deploy(*prepared).await,
            LoopEvent::Exchange(ExchangeEvent::Exports) => self.input_changed(Input::Exports),
            LoopEvent::Exchange(ExchangeEvent::Site) => self.site_changed().await,
            LoopEvent::Exchange(ExchangeEvent::Published) => {
                self.desired.set_published(self.exchange.tasks.published.borrow().clone());
            }
            // These events need no handler. They only affect whether the agent has converged, and
            // the loop checks for convergence after every event.
            LoopEvent::Cluster
            | LoopEvent::Collectors
            | LoopEvent::MissedStart
            | LoopEvent::Deploy(DeployEvent::Saved | DeployEvent::RolledBack(_)) => {}
            LoopEvent::Locks(event) => self.executor.services.take_lock_event(event),
            LoopEvent::Switchover(EndedSwitchover { service, result }) => {
                let now = self.executor.now().0;
                self.executor.services.end_switchover(now, &service, result);
            }
            LoopEvent::OnlineHosts(event) => {
                self.online_hosts.observe(event, self.executor.now().0)
            }
            LoopEvent::Request(request) => {
                if !request.answer.is_closed() {
                    status::answer(self, request);
                }
            }
            LoopEvent::Control(control) => self.take_control(control).await,
            LoopEvent::Order(order) => self.take_order(order).await,
            LoopEvent::Signal(SignalMeaning::End(signal)) => {
                if systemd::is_service() {
                    systemd::ask_for_time();
                    task::spawn(quorate_machine::systemd::end_waits_for_the_agent());
                    self.shutdown.limit_wait(Instant::now() + systemd::LONGEST_WAIT);
                }
                let event = self.shutdown.signal(signal);
                self.feed_all(event).await;
            }
            LoopEvent::Signal(SignalMeaning::Reload) => {
                tracing::info!(
                    "SIGHUP received: reloading the graph file and retrying the resources that \
                     failed"
                );
                self.retry().await;
            }
            LoopEvent::Due => self.time_came().await,
        }
    }

    /// The time when the next timer of any component expires.
    fn next_due(&self) -> Option<Instant> {
        let look =
            self.desired.next_due().and_then(|due| self.executor.clock.start.checked_add(due));
        let waits = self.convergence.waits_due;
        let start = self.executor.clock.start;
        let services = self.executor.services.next_due().map(|due| start + due);
        let runs = self.executor.next_due();
        let inputs = self.inputs.next_due(start);
        let reboot = self.draining.reboot_expires;
        [runs, inputs, look, waits, services, reboot, self.shutdown.deadline(), self.pause.ends]
            .into_iter()
            .flatten()
            .min()
    }

    async fn time_came(&mut self) {
        let now = Instant::now();
        self.shutdown.explain_wait(now, self.executor.engine.running());
        match self.shutdown.limit_reached(now) {
            Some(TimeLimit::MaxRuntime) => {
                let event = self.shutdown.out_of_time(now);
                self.feed_all(event).await;
            }
            Some(TimeLimit::Stop) => {
                let event = self.shutdown.waited_too_long(now);
                self.feed(event).await;
            }
            Some(TimeLimit::Runs) => self.executor.abandon(),
            None => {}
        }
        if self.desired.next_due().is_some_and(|due| due <= now - self.executor.clock.start) {
            self.desired.time_came(now - self.executor.clock.start);
            self.exports_changed().await;
        }
        if self.pause.ends.is_some_and(|at| at <= now) {
            drop(self.set_pause(None).await);
        }
        self.executor.time_came(now).await;
        self.follow_up().await;
    }

    async fn take_order(&mut self, order: AgentOrder) {
        let event = match order {
            AgentOrder::Leave => self.shutdown.ordered(),
            AgentOrder::Fail => self.shutdown.end(EXIT_FAILED),
            order if self.shutdown.is_running() => Some(self.shutdown.restart_for(order)),
            _ => {
                tracing::info!("ignoring a request to restart: the agent is already stopping");
                None
            }
        };
        self.feed_all(event).await;
    }

    /// Passes the executor's results on to the other components.
    async fn follow_up(&mut self) {
        self.publish_started_exports();
        let news = self.executor.take_news();
        let ExecutorNews { removed, is_graph_file_touched, .. } = &news;
        if *is_graph_file_touched {
            self.graph_file.read_again(self.desired.source());
        }
        // Suppose the agent is set to exit once it has converged. After a failed disk sync, it
        // never converges and would run for ever. So exit with an error now.
        let exits = self.settings.converged.is_some_and(|one| one.exit);
        if news.has_watcher_ended || (news.has_sync_failed && exits) {
            let event = self.shutdown.end(EXIT_FAILED);
            self.feed_all(event).await;
        }
        if !removed.is_empty() {
            self.executor.causes.input = Cause::Export;
            removed.iter().for_each(|id| self.desired.note_removed(id));
        }
    }

    /// Sends an event to the engine.
    async fn feed(&mut self, event: Event) {
        self.executor.feed(event).await;
        self.publish_started_exports();
    }

    async fn feed_all(&mut self, event: Option<Event>) {
        if let Some(event) = event {
            self.feed(event).await;
        }
    }

    /// Publishes each waiting export whose resource has now started to run on this host.
    fn publish_started_exports(&mut self) {
        let started = self.executor.take_started();
        if !started.is_empty() {
            let ready = started.iter().filter_map(|id| self.desired.note_started(id));
            self.exchange.release(&Vec::from_iter(ready));
            self.executor.report_starts(self.desired.has_delayed_exports());
        }
    }
}

/// Waits for the next deploy. Never returns if the agent does not follow deploys.
async fn next_deploy(deploys: &mut Option<DeployFollower>) -> DeployEvent {
    match deploys {
        Some(deploys) => deploys.next().await,
        None => std::future::pending().await,
    }
}

/// Waits until the cluster status changes. Never returns on a standalone agent.
async fn changed(cluster: &mut Option<watch::Receiver<ClusterStatus>>) {
    if let Some(cluster) = cluster
        && cluster.changed().await.is_ok()
    {
        return;
    }
    std::future::pending().await
}
