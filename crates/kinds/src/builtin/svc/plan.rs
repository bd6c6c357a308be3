//! Decides what to do with a unit.

use quorate_machine::systemd::{FileState, Job, Load, Phase, Service, Status, UnitName};

/// The field `state`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum State {
    Running,
    Stopped,
}

/// The field `startup`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Startup {
    Enabled,
    Disabled,
}

impl Startup {
    pub(crate) const CHOICES: &[(&str, Option<Startup>)] =
        &[("enabled", Some(Startup::Enabled)), ("disabled", Some(Startup::Disabled))];
}

/// How a running unit takes in a new configuration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Refresh {
    Reload,
    Restart,
}

/// The goal of one run. `None` leaves that part alone.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Wanted {
    pub(crate) state: Option<State>,
    pub(crate) startup: Option<Startup>,
    pub(crate) refresh: Option<Refresh>,
}

impl Wanted {
    /// Whether the goal needs a unit that systemd can use.
    pub(super) fn needs_unit(&self) -> bool {
        self.state == Some(State::Running) || self.startup == Some(Startup::Enabled)
    }
}

/// What a run has found.
#[derive(Clone, Debug, Default)]
pub(super) struct Found {
    pub(super) status: Status,
    /// Read only if the unit may have to start.
    pub(super) service: Service,
    /// Read only if `startup` is given.
    pub(super) file_state: Option<FileState>,
    /// Whether a file that only a start reads has changed since the last start.
    pub(super) needs_restart: bool,
    /// Whether the unit is up, but its init script says that the daemon is not.
    pub(super) is_dead: bool,
}

/// One thing to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    Enable,
    Disable {
        for_now: bool,
    },
    Run(Job),
    /// Waits for a restart that systemd has scheduled.
    AwaitRestart,
}

impl Action {
    /// The step in the outcome. `None` if the action changes nothing.
    pub(super) fn step(self) -> Option<&'static str> {
        Some(match self {
            Action::Enable => "enabled",
            Action::Disable { .. } => "disabled",
            Action::Run(Job::Start) => "started",
            Action::Run(Job::Stop) => "stopped",
            Action::Run(Job::Reload) => "reloaded",
            Action::Run(Job::Restart) => "restarted",
            Action::AwaitRestart => return None,
        })
    }
}

/// Returns the actions in their order, or the reason why the goal is out of reach.
pub(super) fn plan(name: &UnitName, wanted: Wanted, found: &Found) -> Result<Vec<Action>, String> {
    if wanted.needs_unit() {
        check_load(name, found.status.load)?;
    }
    let actions = [plan_startup(name, wanted, found)?, plan_state(name, wanted, found)?];
    Ok(actions.into_iter().flatten().collect())
}

fn check_load(name: &UnitName, load: Load) -> Result<(), String> {
    Err(match load {
        Load::Loaded => return Ok(()),
        Load::NotFound => format!(
            "{name} does not exist; check the name, or add `after` with its package or unit file, \
             as in `after: pkg[NAME]`"
        ),
        Load::Masked => {
            format!("{name} is masked; run {} if it should run", name.systemctl("unmask"))
        }
        Load::Invalid => format!("{name} has an invalid unit file"),
    })
}

fn plan_startup(name: &UnitName, wanted: Wanted, found: &Found) -> Result<Option<Action>, String> {
    let Some(goal_and_state) = wanted.startup.zip(found.file_state) else { return Ok(None) };
    Ok(match goal_and_state {
        (Startup::Enabled, FileState::Enabled) => None,
        (
            Startup::Enabled,
            FileState::Disabled | FileState::EnabledForNow | FileState::PartlyEnabled,
        ) => Some(Action::Enable),
        (Startup::Enabled, FileState::Static) => {
            return Err(format!(
                "{name} has no [Install] section and cannot be enabled; remove `startup`"
            ));
        }
        (_, FileState::Generated) => {
            return Err(format!(
                "{name} has no unit file of its own to enable or disable; remove `startup`"
            ));
        }
        (Startup::Disabled, FileState::Enabled | FileState::PartlyEnabled) => {
            Some(Action::Disable { for_now: false })
        }
        (Startup::Disabled, FileState::EnabledForNow) => Some(Action::Disable { for_now: true }),
        (Startup::Disabled, FileState::Disabled | FileState::Static) => None,
    })
}

fn plan_state(name: &UnitName, wanted: Wanted, found: &Found) -> Result<Option<Action>, String> {
    let reloads = found.status.can_reload && !found.needs_restart;
    Ok(match (wanted.state, found.status.phase, wanted.refresh) {
        (Some(State::Stopped) | None, Phase::Down, _) => None,
        (Some(State::Stopped), ..) => Some(Action::Run(Job::Stop)),
        (Some(State::Running), Phase::Down, _) if found.service.never_stays_active => {
            return Err(format!(
                "{name} has `Type=oneshot` and never stays running; remove `state`, or add \
                 `RemainAfterExit=yes` to the unit"
            ));
        }
        (Some(State::Running), Phase::Down, _) => Some(Action::Run(Job::Start)),
        _ if found.is_dead => Some(Action::Run(Job::Restart)),
        (_, Phase::Up, Some(Refresh::Reload)) if reloads => Some(Action::Run(Job::Reload)),
        (_, _, Some(_)) => Some(Action::Run(Job::Restart)),
        (Some(State::Running), Phase::AwaitsRestart, None) => Some(Action::AwaitRestart),
        (_, _, None) => None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_machine::systemd::Scope;

    fn found(phase: Phase) -> Found {
        Found {
            status: Status { phase, can_reload: true, ..Status::default() },
            ..Found::default()
        }
    }

    fn planned(wanted: Wanted, found: &Found) -> String {
        let name = UnitName::parse("a", "service", Scope::System).unwrap();
        let step = |action: &Action| action.step().unwrap_or("awaited");
        plan(&name, wanted, found)
            .map_or_else(|why| why, |actions| Vec::from_iter(actions.iter().map(step)).join(", "))
    }

    #[test]
    fn state_and_refresh_give_at_most_one_job() {
        let running = Some(State::Running);
        let stopped = Some(State::Stopped);
        let reload = Some(Refresh::Reload);
        for (state, phase, refresh, steps) in [
            (running, Phase::Up, None, ""),
            (running, Phase::Up, reload, "reloaded"),
            (running, Phase::Up, Some(Refresh::Restart), "restarted"),
            (running, Phase::Down, None, "started"),
            (running, Phase::Down, reload, "started"),
            (running, Phase::AwaitsRestart, None, "awaited"),
            (running, Phase::AwaitsRestart, reload, "restarted"),
            (stopped, Phase::Up, reload, "stopped"),
            (stopped, Phase::Changing, None, "stopped"),
            (stopped, Phase::AwaitsRestart, None, "stopped"),
            (stopped, Phase::Down, reload, ""),
            (None, Phase::Up, reload, "reloaded"),
            (None, Phase::Down, reload, ""),
            (None, Phase::AwaitsRestart, None, ""),
        ] {
            let wanted = Wanted { state, startup: None, refresh };
            assert_eq!(planned(wanted, &found(phase)), steps, "{wanted:?} {phase:?}");
        }
    }

    #[test]
    fn refresh_restarts_if_a_reload_cannot_help() {
        let wanted = Wanted { refresh: Some(Refresh::Reload), ..Wanted::default() };
        assert_eq!(
            planned(wanted, &Found { needs_restart: true, ..found(Phase::Up) }),
            "restarted"
        );
        let mut found = found(Phase::Up);
        found.status.can_reload = false;
        assert_eq!(planned(wanted, &found), "restarted");
    }

    #[test]
    fn startup_is_changed_before_the_start_or_rejected() {
        let no_install =
            "a.service has no [Install] section and cannot be enabled; remove `startup`";
        for (startup, file_state, steps) in [
            (Startup::Enabled, FileState::Enabled, "started"),
            (Startup::Enabled, FileState::Disabled, "enabled, started"),
            (Startup::Enabled, FileState::EnabledForNow, "enabled, started"),
            (Startup::Enabled, FileState::Static, no_install),
            (Startup::Disabled, FileState::Enabled, "disabled, started"),
            (Startup::Disabled, FileState::Static, "started"),
        ] {
            let wanted =
                Wanted { state: Some(State::Running), startup: Some(startup), refresh: None };
            let found = Found { file_state: Some(file_state), ..found(Phase::Down) };
            assert_eq!(planned(wanted, &found), steps, "{startup:?} {file_state:?}");
        }
    }

    #[test]
    fn unusable_unit_counts_as_stopped_and_disabled() {
        let wanted =
            Wanted { state: Some(State::Stopped), startup: Some(Startup::Disabled), refresh: None };
        for load in [Load::NotFound, Load::Masked, Load::Invalid] {
            let mut found = found(Phase::Down);
            found.status.load = load;
            assert_eq!(planned(wanted, &found), "", "{load:?}");
        }
    }
}
