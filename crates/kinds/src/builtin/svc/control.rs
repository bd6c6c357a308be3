//! Brings a unit into the wanted state, for the kinds `svc` and `cron`.

use std::path::PathBuf;
use std::pin::pin;
use std::time::Duration;

use futures_util::future::try_join_all;
use tokio::time::{sleep, timeout};

use super::plan::{Action, Found, Refresh, Startup, State, Wanted, plan};
use super::related::Related;
use super::{changes, init_script, jobs, retry};
use crate::builtin::pkg;
use crate::kind::permits::NO_PERMIT;
use crate::kind::{Context, Outcome, needs_root};
use quorate_machine::systemd::{
    Ending, Error, Exit, FileState, Job, Load, Phase, SHUTS_DOWN, Scope, Service, Status, Tracker,
    Unit, UnitName, ending, unit_with_alias,
};

/// How often a run starts, if systemd keeps closing the connection.
const ATTEMPTS: usize = 3;
/// After this time, the status shows that the run waits for systemd.
const NOTE_AFTER: Duration = Duration::from_secs(5);

/// How long an agent that stops still waits for a job. The job may wait for the agent's end.
const STOP_GRACE: Duration = Duration::from_secs(5);
const AGENT_STOPS: &str = "the agent stops";

/// The work of one run on one unit.
pub(crate) struct Control<'a> {
    cx: &'a Context,
    tracker: &'a Tracker,
    /// The unit files that systemd must have read.
    unit_files: Vec<PathBuf>,
    /// The changes so far, or the planned ones in a dry run.
    steps: Vec<String>,
    /// Why the run has left the rest of its work for later.
    missing: Option<String>,
}

impl<'a> Control<'a> {
    pub(crate) fn new(cx: &'a Context, tracker: &'a Tracker, unit_files: Vec<PathBuf>) -> Self {
        Control { cx, tracker, unit_files, steps: Vec::new(), missing: None }
    }

    /// Adds a step to the outcome, and returns whether the caller should carry it out.
    pub(crate) fn begin(&mut self, step: &str) -> Result<bool, String> {
        if self.cx.apply && self.tracker.name.scope() == Scope::System {
            needs_root("change systemd units")?;
        }
        if self.cx.apply {
            self.cx.before_change()?;
        }
        if !self.steps.iter().any(|earlier| earlier == step) {
            self.steps.push(step.to_owned());
        }
        Ok(self.cx.apply)
    }

    /// Whether the run has left work for later.
    pub(super) fn is_postponed(&self) -> bool {
        self.missing.is_some()
    }

    pub(crate) fn outcome(self) -> Outcome {
        match self.missing {
            Some(problem) => Outcome::NotYet(problem),
            None if self.steps.is_empty() => Outcome::Unchanged,
            None if self.cx.apply => Outcome::Changed(self.steps.join(", ")),
            None => Outcome::WouldChange(self.steps.join(", ")),
        }
    }

    /// Does what is needed to reach the goal. After a cancellation, systemd finishes its job alone.
    pub(crate) async fn converge(&mut self, wanted: Wanted) -> Result<(), String> {
        let cx = self.cx;
        tokio::select! {
            result = self.converge_with_note(wanted) => return result,
            () = async { cx.in_graph.agent_stops().await; sleep(STOP_GRACE).await } => {}
        }
        self.missing = Some(AGENT_STOPS.to_owned());
        Ok(())
    }

    async fn converge_with_note(&mut self, wanted: Wanted) -> Result<(), String> {
        let cx = self.cx;
        let tracker = self.tracker;
        let name = &tracker.name;
        let mut work = pin!(cx.cancel.run_until_cancelled(async {
            for _ in 1..ATTEMPTS {
                match self.attempt(wanted).await {
                    Err(Error::Disconnected) => {}
                    result => return result,
                }
            }
            self.attempt(wanted).await
        }));
        let result = match timeout(NOTE_AFTER, &mut work).await {
            Ok(result) => result,
            Err(_) => {
                if cx.in_graph.notes.of(cx.in_graph.id()).is_none() {
                    cx.in_graph
                        .note(&format!("waiting for systemd; see {}", name.systemctl("status")));
                }
                work.await
            }
        };
        if !matches!(result, Some(Ok(()))) {
            retry::judge_run(tracker, wanted, cx).await;
        }
        let cancelled = || format!("the run was cancelled; see {}", name.systemctl("status"));
        result.ok_or_else(cancelled)?.map_err(|error| error.to_string())
    }

    async fn attempt(&mut self, wanted: Wanted) -> Result<(), Error> {
        loop {
            let (unit, found) = self.look(wanted).await?;
            let Related { sockets, parts } =
                Related::of(&unit, &found.status, wanted, self.cx).await?;
            let real = (unit.name != self.tracker.name).then_some(&unit);
            self.tracker.follow_also(sockets.iter().chain(&parts).chain(real).cloned().collect());
            let may_come = matches!(found.status.load, Load::NotFound) && !self.cx.apply;
            let actions = match plan(&unit.name, wanted, &found) {
                Err(problem) if may_come => {
                    self.missing = Some(problem);
                    return Ok(());
                }
                Err(problem) if found.status.load == Load::Invalid => {
                    return Err(format!("{problem}; {}", unit.explain_refusal().await).into());
                }
                planned => planned?,
            };
            if self.awaits_packages(&unit, &actions, &found.status).await {
                continue;
            }
            if found.status.load == Load::Loaded {
                let in_graph = &self.cx.in_graph;
                in_graph.notes.permits().note_reload(in_graph.id(), found.status.can_reload);
            }
            let interrupts = found.status.phase == Phase::Up
                && !found.is_dead
                && actions.iter().any(|it| matches!(it, Action::Run(Job::Restart | Job::Stop)));
            if interrupts && !self.cx.may_interrupt(self.cx.in_graph.id()) {
                self.missing = Some(NO_PERMIT.to_owned());
                return Ok(());
            }
            for socket in &sockets {
                let startup = wanted.startup.filter(|startup| *startup == Startup::Disabled);
                self.converge_other(socket, Wanted { startup, ..wanted }).await?;
            }
            self.carry_out(&unit, &actions, wanted, &found.status, "").await?;
            let has_job = actions.iter().any(|action| matches!(action, Action::Run(_)));
            if self.is_postponed() || (has_job && !self.cx.apply) {
                return Ok(());
            }
            if has_job && wanted.state != Some(State::Stopped) {
                let is_new = !actions.contains(&Action::Run(Job::Reload));
                let started = parts.iter().filter(|_| is_new);
                let started =
                    started.filter(|it| found.status.wants.contains(&it.name.to_string()));
                try_join_all(started.map(jobs::part_stays_up).collect::<Vec<_>>()).await?;
            }
            for part in &parts {
                self.converge_other(part, Wanted { state: wanted.state, ..Wanted::default() })
                    .await?;
            }
            return Ok(());
        }
    }

    /// Brings a related unit to its goal. A unit whose condition is false is not meant to run.
    async fn converge_other(&mut self, unit: &Unit, wanted: Wanted) -> Result<(), Error> {
        loop {
            let found = self.facts(unit, unit.status().await?, wanted).await?;
            if unit.was_skipped() {
                return Ok(());
            }
            let actions = plan(&unit.name, wanted, &found)?;
            if !self.awaits_packages(unit, &actions, &found.status).await {
                let subject = format!("{} ", unit.name);
                let done = self.carry_out(unit, &actions, wanted, &found.status, &subject).await;
                return if unit.was_skipped() { Ok(()) } else { done };
            }
        }
    }

    /// Waits if the actions would start a service on which a package manager works. Returns whether
    /// it has waited.
    async fn awaits_packages(&self, unit: &Unit, actions: &[Action], status: &Status) -> bool {
        let starts = actions.iter().any(|it| matches!(it, Action::Run(Job::Start | Job::Restart)));
        let was_stopped = status.phase == Phase::Down && !status.has_failed;
        starts
            && self.cx.apply
            && unit.name.suffix() != "timer"
            && pkg::await_work_on(unit.name.program(), &status.file, was_stopped, self.cx).await
    }

    /// `subject` goes before each step in the outcome.
    async fn carry_out(
        &mut self,
        unit: &Unit,
        actions: &[Action],
        wanted: Wanted,
        status: &Status,
        subject: &str,
    ) -> Result<(), Error> {
        for action in actions {
            let obstacle = match ending().await {
                Some(Ending::Host) => Some(SHUTS_DOWN),
                Some(Ending::Agent) if *action == Action::Run(Job::Start) => Some(AGENT_STOPS),
                Some(Ending::Agent) | None => None,
            };
            if let Some(obstacle) = obstacle {
                self.missing = Some(obstacle.to_owned());
                break;
            }
            let step = action.step().map(|step| format!("{subject}{step}"));
            if step.map_or(Ok(self.cx.apply), |step| self.begin(&step))? {
                let result = act(unit, *action, wanted, status, self.cx).await;
                if result.is_err() {
                    retry::judge_job(unit, self.cx).await;
                }
                result?;
            }
        }
        Ok(())
    }

    /// Reloads systemd if it has an old version of the unit, and then reads the facts for the plan.
    async fn look(&mut self, wanted: Wanted) -> Result<(Unit, Found), Error> {
        let mut unit = self.tracker.load().await?;
        let changed = changes::of_unit_files(&self.unit_files);
        let changed_at_latest = changed.map(changes::rounded_up);
        let (mut status, is_stale) = unit.status_and_staleness(changed_at_latest).await?;
        if is_stale && self.begin("unit file loaded")? {
            unit.reload_daemon_if_stale(changed_at_latest).await?;
            unit = self.tracker.load().await?;
            status = unit.status().await?;
        }
        if status.load == Load::NotFound
            && let Some(real) = unit_with_alias(&unit.name)
        {
            unit = Unit::load(&real).await?;
            status = unit.status().await?;
        }
        let found = self.facts(&unit, status, wanted).await?;
        let needs_restart = wanted.refresh == Some(Refresh::Reload)
            && changed.max(changes::of_configuration(&environment_files(&unit.name), &[]))
                > found.status.started;
        Ok((unit, Found { needs_restart, ..found }))
    }

    async fn facts(&self, unit: &Unit, mut status: Status, wanted: Wanted) -> Result<Found, Error> {
        let should_run = wanted.state == Some(State::Running);
        let may_refresh = wanted.refresh.is_some() && wanted.state != Some(State::Stopped);
        let mut service = Service::default();
        if should_run && status.phase != Phase::Up {
            service = unit.service().await?;
        }
        if status.phase == Phase::Changing && (should_run || may_refresh) {
            status = jobs::await_steady(unit).await?;
        }
        let mut file_state = None;
        if wanted.startup.is_some() && status.load == Load::Loaded {
            file_state = Some(unit.file_state(&status).await?);
        }
        let is_dead = should_run && init_script::is_dead(&status, self.cx).await?;
        Ok(Found { status, service, file_state, needs_restart: false, is_dead })
    }
}

/// The usual files with the variables of a service. A reload does not apply them.
pub(super) fn environment_files(name: &UnitName) -> [PathBuf; 2] {
    ["/etc/default", "/etc/sysconfig"]
        .map(|directory| PathBuf::from(directory).join(name.program()))
}

async fn act(
    unit: &Unit,
    action: Action,
    wanted: Wanted,
    status: &Status,
    cx: &Context,
) -> Result<(), Error> {
    let name = &unit.name;
    match action {
        Action::Enable | Action::Disable { .. } => {
            let verb = if action == Action::Enable { "enable" } else { "disable" };
            match action {
                _ if status.init_script.is_some() => {
                    init_script::set_startup(verb, status, cx).await?
                }
                Action::Disable { for_now } => unit.disable(status, for_now).await?,
                _ => unit.enable(status).await?,
            }
            // systemd reports success even if it has found no link to change.
            let is_enabled = unit.file_state(status).await? == FileState::Enabled;
            if is_enabled != (action == Action::Enable) {
                let command = name.systemctl(verb);
                return Err(format!(
                    "{name} cannot be {verb}d; run {command} to see why, or remove `startup`"
                )
                .into());
            }
            Ok(())
        }
        Action::AwaitRestart => jobs::stays_up(unit).await,
        Action::Run(Job::Restart) if jobs::is_the_agent(unit).await? => {
            let own = (name.scope() == Scope::System).then(|| name.to_string());
            cx.in_graph.prepare_restart(own.as_deref()).await?;
            // The agent ends only after this run, so the run must not wait for the job. It waits
            // for the signal, because the host has not converged before the next start.
            unit.reset_failed().await?;
            unit.queue(Job::Restart).await?;
            cx.in_graph.agent_stops().await;
            Ok(())
        }
        Action::Run(job) => {
            if retry::may_reset_limit(wanted, cx.in_graph.attempt())
                && matches!(job, Job::Start | Job::Restart)
            {
                unit.reset_failed().await?;
            }
            jobs::run(unit, job, status, cx).await?;
            if status.init_script.is_some()
                && init_script::is_dead(&unit.status().await?, cx).await?
            {
                let why = unit.explain_start(Exit::Unknown).await;
                return Err(format!("the daemon of {name} has ended; {why}").into());
            }
            Ok(())
        }
    }
}
