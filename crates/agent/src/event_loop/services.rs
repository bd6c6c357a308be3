//! Tells the [`HostServices`] what happens on this host, and carries out their effects.

use std::path::Path;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;

use super::Agent;
use super::surroundings::AgentSurroundings;
use crate::desired::{ChangeScope, Run};
use crate::drain::Drain;
use crate::list_watch::ListWatch;
use quorate_base::events::{Action, Cause, Event, Kind, journal};
use quorate_base::ident::HostName;
use quorate_base::state_file::{self, Survives};
use quorate_engine::graph::Graph;
use quorate_engine::scheduler::Engine;
use quorate_exchange::exports::drains::backends;
use quorate_exchange::questions::{DrainQuery, DrainState};
use quorate_kinds::kind::Refreshes;
use quorate_services::{DrainReport, HostServices, ServiceEffect, Subject};

/// The records of the services. Exists only while the host has any.
const FILE: &str = "services.json";
/// A job that waits for its reboot asks again every second. After this silence, it is gone.
const REBOOT_SILENCE_LIMIT: Duration = Duration::from_secs(15);
/// How long a drained host waits for a reboot that does not come.
const SHUTDOWN_LIMIT: Duration = Duration::from_secs(600);

/// Saves an interrupted restart in the record of its service at once, so that it outlasts another
/// crash.
pub(crate) fn recall_services(host: &HostName, state_dir: &Path, is_dry_run: bool) -> HostServices {
    let path = state_dir.join(FILE);
    let mut saved = std::fs::read(&path).unwrap_or_default();
    let boot = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default();
    if !is_dry_run
        && !saved.is_empty()
        && let Some(revised) = HostServices::note_interruptions(
            &saved,
            boot.trim(),
            &Refreshes::interrupted(state_dir),
        )
    {
        if let Err(error) = state_file::write_durably(&path, &revised) {
            tracing::warn!(path = %path.display(), %error, "cannot update a state file");
        }
        saved = revised;
    }
    HostServices::recall(host.clone(), &saved, boot.trim())
}

/// Connects the drains with the collecting hosts, and with the commands that follow them.
pub(super) struct Draining {
    pub(super) drain: Drain,
    pub(super) lists: ListWatch,
    /// When to give up the reboot that a job has announced.
    pub(super) reboot_expires: Option<Instant>,
    reboot: watch::Sender<Option<DrainState>>,
    maintenance: watch::Sender<Option<DrainState>>,
    shutdown: watch::Sender<Option<DrainState>>,
}

impl Draining {
    pub(super) fn new(drain: Drain, lists: ListWatch) -> Self {
        Draining {
            drain,
            lists,
            reboot_expires: None,
            reboot: watch::Sender::default(),
            maintenance: watch::Sender::default(),
            shutdown: watch::Sender::default(),
        }
    }
}

impl Agent {
    /// Finds the exports with `while`. This must happen before their graph runs.
    pub(super) fn declare_health_gated_exports(&mut self, run: &Run) {
        let program = self.desired.program();
        let services = &mut self.executor.services;
        let has_while = || program.resources.iter().any(|it| backends::health_terms(it).is_some());
        let may_change_local = matches!(run.scope, ChangeScope::AnyResource);
        if may_change_local && (!services.gate().is_unused() || has_while()) {
            let (all, others) = backends::declared(program, &self.desired.inputs().me, &run.graph);
            services.declare_exports(all, others);
        }
    }

    /// Finds the services of a graph that is about to run.
    pub(super) fn declare_services(&mut self, graph: &Graph) {
        // A new agent cannot tell whether the site has changed since the last one.
        let is_new_site =
            matches!(self.executor.causes.input, Cause::Deploy | Cause::Edit | Cause::Start);
        self.with_services(|services, engine, around| {
            services.declare_graph(graph, engine, is_new_site, around);
        });
    }

    pub(super) async fn review_services(&mut self) {
        self.inform_services();
        loop {
            let now = self.executor.uptime();
            let effects =
                self.with_services(|services, engine, around| services.review(now, engine, around));
            let exports = self.executor.services.watched_exports();
            let has_new_lists = self.draining.lists.set_exports(exports);
            if effects.is_empty() && !has_new_lists {
                break;
            }
            for effect in effects {
                self.carry_out(effect).await;
            }
        }
        self.note_deploy_for_locks();

        let services = &self.executor.services;
        let Draining { drain, reboot, maintenance, shutdown, .. } = &self.draining;
        update(&drain.round, services.gate().round().clone());
        update(reboot, services.drain_state(&Subject::Reboot));
        update(maintenance, services.drain_state(&Subject::Maintenance));
        update(shutdown, services.drain_state(&Subject::Shutdown));
        self.desired.set_offers(services.gate().offers(), services.gate().backends());
        self.apply_desired().await;
    }

    /// Lends the services the rest of the agent.
    fn with_services<T>(
        &mut self,
        work: impl FnOnce(&mut HostServices, &mut Engine, &AgentSurroundings<'_>) -> T,
    ) -> T {
        let executor = &mut self.executor;
        let around = AgentSurroundings {
            desired: &self.desired,
            deploys: self.deploys.as_ref(),
            locks: &self.locks,
            online_hosts: &self.online_hosts,
            health: executor.notes.health(),
            undos: &self.undos,
            lists: &self.draining.lists,
        };
        work(&mut executor.services, &mut executor.engine, &around)
    }

    fn inform_services(&mut self) {
        self.connect_locks();
        let is_at_rest = !self.executor.services.gate().is_unused()
            && self.has_settled()
            && self.executor.services.held.changes().is_empty()
            && !self.undos.undoer.is_undecided()
            && self.executor.engine.bad() == 0;
        let services = &mut self.executor.services;
        if is_at_rest {
            services.forget_retired_exports();
        }

        let Draining { drain, reboot_expires, .. } = &mut self.draining;
        if let Some((round, collectors)) = drain.answers.borrow_and_update().clone() {
            services.take_collector_answers(round, collectors);
        }
        reboot_expires.take_if(|at| *at <= Instant::now());
        services.set_interruption(Subject::Reboot, reboot_expires.is_some());
        let is_drained = self.pause.current.borrow().as_ref().is_some_and(|pause| pause.drain);
        services.set_interruption(Subject::Maintenance, is_drained);
    }

    async fn carry_out(&mut self, effect: ServiceEffect) {
        match effect {
            ServiceEffect::Save(records) => self.save_services(records).await,
            ServiceEffect::KeepTemplates(templates) => {
                self.desired.keep_templates(templates);
                self.apply_desired().await;
            }
            ServiceEffect::Monitor => self.executor.monitor_recorded_probes(),
            ServiceEffect::StartOver(check) => self.executor.start_check_over(&check),
            ServiceEffect::Recheck(check) => self.executor.notes.health().recheck(&check),
            ServiceEffect::Run(ids) => {
                self.executor.run_again(ids).await;
                self.publish_started_exports();
            }
            ServiceEffect::Request(request) => self.locks.send(request),
            ServiceEffect::SwitchOver(request) => self.switchovers.begin(request),
            ServiceEffect::Drained(report) => {
                self.draining.drain.note(&report);
                record(report);
            }
            ServiceEffect::LocksChanged { has_gained, text } => {
                tracing::info!("{text}");
                let action = if has_gained { Action::Started } else { Action::Ended };
                journal::record(Event::new(Kind::Job, action, "lock", text));
            }
        }
    }

    async fn save_services(&mut self, records: Option<Vec<u8>>) {
        if self.settings.noop {
            return;
        }
        let path = self.state_dir.join(FILE);
        let result = match records {
            Some(bytes) => state_file::write_from_task(&path, bytes, Survives::PowerFailure).await,
            None => state_file::remove(&path),
        };
        if let Err(error) = result {
            tracing::warn!(path = %path.display(), %error, "cannot update a state file");
        }
    }

    pub(super) async fn follow_drain(
        &mut self,
        query: DrainQuery,
    ) -> watch::Receiver<Option<DrainState>> {
        self.draining.reboot_expires = match query {
            DrainQuery::Maintenance => return self.draining.maintenance.subscribe(),
            DrainQuery::BeforeReboot => Some(Instant::now() + REBOOT_SILENCE_LIMIT),
            DrainQuery::Rebooting => Some(Instant::now() + SHUTDOWN_LIMIT),
            DrainQuery::NoReboot => None,
            DrainQuery::Shutdown => {
                self.executor.services.set_interruption(Subject::Shutdown, true);
                self.review_services().await;
                return self.draining.shutdown.subscribe();
            }
        };
        self.review_services().await;
        self.draining.reboot.subscribe()
    }
}

fn update<T: PartialEq>(channel: &watch::Sender<T>, value: T) {
    if *channel.borrow() != value {
        channel.send_replace(value);
    }
}

fn record(DrainReport { subject, is_complete, text }: DrainReport) {
    let action = if is_complete {
        tracing::info!("{text}");
        Action::Ended
    } else {
        tracing::warn!("{text}");
        Action::Abandoned
    };
    journal::record(Event::new(Kind::Export, action, subject, text));
}
