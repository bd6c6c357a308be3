//! Brings a unit into the wanted state, for the kinds `svc` and `cron`.

use std::path::PathBuf;
use std::pin::pin;
use std::time::Duration;

use tokio::time::timeout;

use super::plan::{Action, Found, Refresh, State, Wanted, plan};
use super::{changes, jobs};
use crate::kind::systemd::{
    Error, FileState, Job, Load, Phase, Scope, Service, Status, Tracker, Unit,
};
use crate::kind::{Context, Outcome, needs_root};

/// How often a run starts, if systemd keeps closing the connection.
const ATTEMPTS: usize = 3;
/// After this time, the status shows that the run waits for systemd.
const NOTE_AFTER: Duration = Duration::from_secs(5);

/// The work of one run on one unit.
pub(in crate::kind) struct Control<'a> {
    cx: &'a Context,
    tracker: &'a Tracker,
    /// The unit files that systemd must have read.
    unit_files: Vec<PathBuf>,
    /// The changes so far, or the planned ones in a dry run.
    steps: Vec<String>,
    /// Why a dry run cannot say more.
    missing: Option<String>,
}

impl<'a> Control<'a> {
    pub(in crate::kind) fn new(
        cx: &'a Context,
        tracker: &'a Tracker,
        unit_files: Vec<PathBuf>,
    ) -> Self {
        Control { cx, tracker, unit_files, steps: Vec::new(), missing: None }
    }

    /// Adds a step to the outcome, and returns whether the caller should carry it out.
    pub(in crate::kind) fn begin(&mut self, step: &str) -> Result<bool, String> {
        if self.cx.apply && self.tracker.name.scope() == Scope::System {
            needs_root("change systemd units")?;
        }
        if !self.steps.iter().any(|earlier| earlier == step) {
            self.steps.push(step.to_owned());
        }
        Ok(self.cx.apply)
    }

    pub(in crate::kind) fn outcome(self) -> Outcome {
        match self.missing {
            Some(problem) => Outcome::NotYet(problem),
            None if self.steps.is_empty() => Outcome::Unchanged,
            None if self.cx.apply => Outcome::Changed(self.steps.join(", ")),
            None => Outcome::WouldChange(self.steps.join(", ")),
        }
    }

    /// Does what is needed to reach the goal. After a cancellation, systemd finishes its job alone.
    pub(in crate::kind) async fn converge(&mut self, wanted: Wanted) -> Result<(), String> {
        let cx = self.cx;
        let name = &self.tracker.name;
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
                cx.in_graph.note(&format!("waiting for systemd; see {}", name.systemctl("status")));
                work.await
            }
        };
        let cancelled = || format!("the run was cancelled; see {}", name.systemctl("status"));
        result.ok_or_else(cancelled)?.map_err(|error| error.to_string())
    }

    async fn attempt(&mut self, wanted: Wanted) -> Result<(), Error> {
        let (unit, found) = self.look(wanted).await?;
        let may_come = matches!(found.status.load, Load::NotFound) && !self.cx.apply;
        let actions = match plan(&unit.name, wanted, &found) {
            Err(problem) if may_come => {
                self.missing = Some(problem);
                return Ok(());
            }
            planned => planned?,
        };
        for action in actions {
            if action.step().map_or(Ok(self.cx.apply), |step| self.begin(step))? {
                act(&unit, action, wanted, &found.status).await?;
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
        let should_run = wanted.state == Some(State::Running);
        let may_refresh = wanted.refresh.is_some() && wanted.state != Some(State::Stopped);
        let mut service = Service::default();
        if should_run && status.phase != Phase::Up {
            service = unit.service().await?;
        }
        if status.phase == Phase::Changing && (should_run || may_refresh) {
            status = jobs::await_steady(&unit).await?;
        }
        let mut file_state = None;
        if wanted.startup.is_some() && status.load == Load::Loaded {
            file_state = Some(unit.file_state(&status).await?);
        }
        let needs_restart = wanted.refresh == Some(Refresh::Reload)
            && changed.max(changes::of_configuration(&environment_files(&unit), &[]))
                > status.started;
        Ok((unit, Found { status, service, file_state, needs_restart }))
    }
}

/// The usual files with the variables of a service. A reload does not apply them.
fn environment_files(unit: &Unit) -> [PathBuf; 2] {
    ["/etc/default", "/etc/sysconfig"]
        .map(|directory| PathBuf::from(directory).join(unit.name.program()))
}

async fn act(unit: &Unit, action: Action, wanted: Wanted, status: &Status) -> Result<(), Error> {
    let name = &unit.name;
    match action {
        Action::Enable | Action::Disable { .. } => {
            let verb = if let Action::Disable { for_now } = action {
                unit.disable(status, for_now).await?;
                "disable"
            } else {
                unit.enable(status).await?;
                "enable"
            };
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
        Action::Run(job) => {
            // systemd limits the starts to end a crash loop. A new configuration gets a new chance.
            if wanted.refresh.is_some() && matches!(job, Job::Start | Job::Restart) {
                unit.reset_failed().await?;
            }
            jobs::run(unit, job, status).await
        }
    }
}
