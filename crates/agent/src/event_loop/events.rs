//! Waits for the next event of the agent's loop, and passes it to the responsible component.
//!
//! Most handlers only record the news. [`Agent::decide`] acts on it afterwards. Some also *feed*
//! the engine, which schedules the resources, with an [`Event`] of its own: for example `Stop`, or
//! `RetryFailed`, which retries the failed resources.

use tokio::sync::watch;
use tokio::time::Instant;

use super::busy_inputs::Input;
use super::{Agent, status};
use crate::api::EXIT_FAILED;
use crate::deploys::{DeployEvent, DeployFollower};
use crate::exchange::ExchangeEvent;
use crate::executor::ExecutorEvent;
use crate::graph_file::Loaded;
use crate::requests::operator::Control;
use crate::requests::socket::Request;
use crate::shutdown::TimeLimit;
use crate::shutdown::signals::SignalMeaning;
use crate::switchovers::EndedSwitchover;
use crate::systemd;
use quorate_base::deadline::until;
use quorate_base::events::Cause;
use quorate_base::store::LeaseId;
use quorate_base::store::follow::FollowEvent;
use quorate_base::task;
use quorate_cluster::ClusterStatus;
use quorate_cluster::runtime::AgentOrder;
use quorate_engine::scheduler::Event;
use quorate_services::LockEvent;

/// Everything that can wake the agent.
pub(super) enum LoopEvent {
    Executor(ExecutorEvent),
    /// The graph file has been read.
    FileRead(Box<Loaded>),
    Deploy(DeployEvent),
    Exchange(ExchangeEvent),
    /// This host's facts have changed.
    Facts,
    /// A query of an mcl program has a new answer.
    Answers,
    /// The status of the cluster has changed.
    Cluster,
    /// There is news from the hosts that collect the exports of a draining service.
    Collectors,
    Locks(LockEvent),
    Switchover(EndedSwitchover),
    /// The missed starts of the shared `cron` jobs have changed.
    MissedStart,
    OnlineHosts(FollowEvent),
    /// A client asks for information.
    Request(Request),
    /// An operator has sent a command through the socket.
    Control(Control),
    /// The agent must stop or restart.
    Order(AgentOrder),
    Signal(SignalMeaning),
    /// A timer has expired.
    Due,
}

impl LoopEvent {
    /// Whether the event only asks for information, and so leaves the status unchanged.
    pub(super) fn is_read_only(&self) -> bool {
        matches!(self, LoopEvent::Request(_) | LoopEvent::Control(Control::OwnStatus(_)))
    }
}

impl Agent {
    pub(super) async fn next_event(&mut self) -> LoopEvent {
        let due = self.next_due();
        let lock_lease = self.lock_lease();

        // All branches are cancel-safe: an event that is not selected stays for the next round.
        tokio::select! {
            event = self.executor.next() => LoopEvent::Executor(event),
            loaded = self.graph_file.read.next() => LoopEvent::FileRead(Box::new(loaded)),
            event = next_deploy(&mut self.deploys) => LoopEvent::Deploy(event),
            event = self.exchange.next() => LoopEvent::Exchange(event),
            Ok(()) = self.facts.changed() => LoopEvent::Facts,
            () = self.live.next(), if self.live.is_used() && !self.inputs.is_waiting() => {
                LoopEvent::Answers
            }
            () = cluster_changed(&mut self.cluster) => LoopEvent::Cluster,
            event = self.locks.next(lock_lease) => LoopEvent::Locks(event),
            ended = self.switchovers.next() => LoopEvent::Switchover(ended),
            () = self.shared_jobs.changed() => LoopEvent::MissedStart,
            event = self.online_hosts.next() => LoopEvent::OnlineHosts(event),
            Some(request) = self.requests.socket.requests.recv() => LoopEvent::Request(request),
            Some(control) = self.requests.socket.controls.recv() => LoopEvent::Control(control),
            Some(order) = self.orders.recv() => LoopEvent::Order(order),
            signal = self.signals.next() => LoopEvent::Signal(signal),
            Ok(()) = self.draining.drain.answers.changed() => LoopEvent::Collectors,
            () = self.draining.lists.changed() => LoopEvent::Collectors,
            () = until(due) => LoopEvent::Due,
        }
    }

    /// The lease to keep alive while this host is in the queue for a lock in the store.
    fn lock_lease(&self) -> Option<LeaseId> {
        let place_in_queue = self.executor.services.locker()?.place_in_queue()?;
        place_in_queue.lease
    }

    /// The time when the next timer of any component expires.
    fn next_due(&self) -> Option<Instant> {
        let start = self.executor.clock.start;
        let timers = [
            self.executor.next_due(),
            self.inputs.next_due(start),
            self.desired.next_due().and_then(|due| start.checked_add(due)),
            self.convergence.waits_due,
            self.executor.services.next_due().map(|due| start + due),
            self.draining.reboot_expires,
            self.shutdown.deadline(),
            self.pause.ends,
        ];
        timers.into_iter().flatten().min()
    }

    pub(super) async fn handle_event(&mut self, event: LoopEvent) {
        if let Some(cause) = self.cause_of_next_graph(&event) {
            self.executor.causes.input = cause;
        }

        match event {
            LoopEvent::Executor(event) => self.handle_executor_event(event).await,
            LoopEvent::FileRead(loaded) => self.apply_graph_file(*loaded).await,
            LoopEvent::Deploy(event) => self.handle_deploy_event(event).await,
            LoopEvent::Exchange(event) => self.handle_exchange_event(event).await,
            LoopEvent::Facts => self.desired.set_facts(self.facts.borrow_and_update().clone()),
            LoopEvent::Answers => self.record_input_change(Input::Answers),
            // These events need no handler. They only affect whether the agent has converged, and
            // the loop checks for convergence after every event.
            LoopEvent::Cluster | LoopEvent::Collectors | LoopEvent::MissedStart => {}
            LoopEvent::Locks(event) => self.take_lock_events(event),
            LoopEvent::Switchover(EndedSwitchover { service, result }) => {
                let now = self.executor.uptime();
                self.executor.services.end_switchover(now, &service, result);
            }
            LoopEvent::OnlineHosts(event) => {
                self.online_hosts.observe(event, self.executor.uptime())
            }
            LoopEvent::Request(request) => {
                if !request.answer.is_closed() {
                    status::answer(self, request);
                }
            }
            LoopEvent::Control(control) => self.handle_control(control).await,
            LoopEvent::Order(order) => self.handle_order(order).await,
            LoopEvent::Signal(signal) => self.handle_signal(signal).await,
            LoopEvent::Due => self.handle_timers().await,
        }
    }

    /// The cause to report if this event leads to a new graph, so that the journal can say why a
    /// resource has changed. `None` keeps the previous cause.
    fn cause_of_next_graph(&self, event: &LoopEvent) -> Option<Cause> {
        if let LoopEvent::Deploy(DeployEvent::Prepared(deploy)) = event {
            // A resumed deploy is the one that this host ran before the agent started.
            return Some(if deploy.is_resumed { Cause::Start } else { Cause::Deploy });
        }

        // A site that still waits, for example for the labels, keeps its cause until it runs.
        if self.executor.running.graph_number == 0 || self.desired.pending().is_some() {
            return None;
        }

        match event {
            LoopEvent::Locks(_)
            | LoopEvent::Switchover(_)
            | LoopEvent::MissedStart
            | LoopEvent::OnlineHosts(_) => None,
            LoopEvent::FileRead(_) => Some(Cause::Edit),
            // A run can bring the value of an `output`, which the site reads just like a fact.
            LoopEvent::Answers | LoopEvent::Facts | LoopEvent::Executor(_) => Some(Cause::Fact),
            LoopEvent::Exchange(ExchangeEvent::OperatorSettings) => Some(Cause::Label),
            // The other events usually change a graph through its exports. For example, a timer or
            // an operator's command can end the delay of a collect rule.
            _ => Some(Cause::Export),
        }
    }

    async fn handle_executor_event(&mut self, mut event: ExecutorEvent) {
        // Some results are inputs of the graph: the values of outputs, and Puppet's catalog.
        if let ExecutorEvent::RunsEnded(ended) = &mut event {
            self.gather_outputs(ended);
            self.forget_secret_content(ended);
            self.take_outputs(ended).await;
            self.take_catalog(ended).await;
        }
        self.executor.handle_event(event).await;
        self.forward_executor_news().await;
    }

    /// Passes the executor's results on to the other components.
    async fn forward_executor_news(&mut self) {
        self.publish_started_exports();

        let news = self.executor.take_news();
        if news.is_graph_file_touched {
            self.graph_file.read_again(self.desired.source());
        }

        // After a failed disk sync, the agent never converges. If it is set to exit once it has
        // converged, it would run for ever.
        let would_never_exit = news.has_sync_failed && self.exits_when_converged();
        if news.has_watcher_ended || would_never_exit {
            self.stop_with_failure().await;
        }

        // These collected resources have been removed from the host, so they can leave the graph.
        for id in &news.removed {
            self.executor.causes.input = Cause::Export;
            self.desired.note_removed(id);
        }
    }

    async fn handle_deploy_event(&mut self, event: DeployEvent) {
        match event {
            DeployEvent::Prepared(deploy) if self.pause.awaits_deploy => {
                self.resume_with_deploy(*deploy).await;
            }
            DeployEvent::Prepared(deploy) => self.apply_deploy(*deploy).await,
            DeployEvent::CaughtUp => self.resume_with_same_deploy().await,
            // These events only affect whether the agent has converged.
            DeployEvent::Saved | DeployEvent::RolledBack(_) => {}
        }
    }

    async fn handle_exchange_event(&mut self, event: ExchangeEvent) {
        match event {
            ExchangeEvent::Exports => self.record_input_change(Input::Exports),
            ExchangeEvent::OperatorSettings => self.apply_operator_settings().await,
            ExchangeEvent::Published => {
                self.desired.set_published(self.exchange.tasks.published.borrow().clone());
            }
        }
    }

    async fn handle_order(&mut self, order: AgentOrder) {
        let stop = match order {
            AgentOrder::Leave => self.shutdown.stop_on_request(),
            AgentOrder::Fail => self.shutdown.stop_with_code(EXIT_FAILED),
            AgentOrder::Restart | AgentOrder::Recover { .. } if self.shutdown.is_running() => {
                Some(self.shutdown.restart_for(order))
            }
            AgentOrder::Restart | AgentOrder::Recover { .. } => {
                tracing::info!("ignoring a request to restart: the agent is already stopping");
                None
            }
        };
        self.feed_if_some(stop).await;
    }

    async fn handle_signal(&mut self, meaning: SignalMeaning) {
        match meaning {
            SignalMeaning::End(signal) => {
                // systemd kills a service that takes too long to stop.
                if systemd::is_service() {
                    systemd::extend_stop_timeout();
                    // A resource's `systemctl` may wait for the agent's own stop, which in turn
                    // waits for that resource. This task ends such a `systemctl`.
                    task::spawn(quorate_machine::systemd::cancel_deadlocked_systemctls());
                    self.shutdown.limit_wait(Instant::now() + systemd::LONGEST_WAIT);
                }
                let stop = self.shutdown.handle_signal(signal);
                self.feed_if_some(stop).await;
            }
            SignalMeaning::Reload => {
                tracing::info!(
                    "SIGHUP received: reloading the graph file and retrying the resources that \
                     failed"
                );
                self.reload_and_retry().await;
            }
        }
    }

    /// Reads the graph file again, and retries everything that has failed.
    pub(super) async fn reload_and_retry(&mut self) {
        self.undos.plan_again();
        self.live.retry_failed();
        self.executor.services.retry_switchovers();
        self.compile_catalog_again().await;
        if self.deploys.is_some() {
            self.desired.retry_rejected();
            self.apply_desired().await;
        }

        // If the file is being read, the resources are retried afterwards, in their new version.
        self.graph_file.read_again(self.desired.source());
        let is_retry_scheduled = self.graph_file.schedule_retry_after_read();
        if !is_retry_scheduled {
            self.feed(Event::RetryFailed).await;
        }
    }

    /// Handles the timers that have expired. The event does not say which, so all are checked.
    async fn handle_timers(&mut self) {
        let now = Instant::now();
        self.shutdown.explain_wait(now, self.executor.engine.running());
        self.enforce_time_limits(now).await;

        let uptime = now - self.executor.clock.start;
        if self.desired.next_due().is_some_and(|due| due <= uptime) {
            self.desired.handle_timers(uptime);
            self.apply_newest_exports().await;
        }

        if self.pause.ends.is_some_and(|end| end <= now) {
            drop(self.set_pause(None).await);
        }

        self.executor.handle_timers(now).await;
        self.forward_executor_news().await;
    }

    /// Begins or escalates the shutdown if one of its time limits has been reached.
    async fn enforce_time_limits(&mut self, now: Instant) {
        match self.shutdown.limit_reached(now) {
            Some(TimeLimit::MaxRuntime) => {
                let stop = self.shutdown.stop_at_max_runtime(now);
                self.feed_if_some(stop).await;
            }
            Some(TimeLimit::Stop) => {
                let hurry = self.shutdown.cancel_overdue_runs(now);
                self.feed(hurry).await;
            }
            Some(TimeLimit::Runs) => self.executor.abandon_runs(),
            None => {}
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
async fn cluster_changed(cluster: &mut Option<watch::Receiver<ClusterStatus>>) {
    if let Some(cluster) = cluster
        && cluster.changed().await.is_ok()
    {
        return;
    }
    std::future::pending().await
}
