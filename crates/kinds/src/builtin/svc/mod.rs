//! The kind `svc`: starts, stops, enables and refreshes a systemd unit.
//!
//! An agent that is killed loses its pending refreshes. So the resource notes the time of each
//! refresh, and its first run compares that time with the files that notify it.

mod changes;
mod control;
mod init_script;
mod jobs;
pub(super) mod monitors;
mod plan;
mod related;
mod retry;
mod undo;
pub mod unrefreshed;

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::SystemTime;

use async_trait::async_trait;

pub(super) use self::control::Control;
use self::monitors::UnitMonitor;
pub(super) use self::plan::{Refresh, Startup, State, Wanted};
use crate::kind::fields::{Reader, flag, text};
use crate::kind::health::Monitor;
use crate::kind::{
    Aspect, Conduct, Context, Damage, FieldDef, FieldError, Kind, Name, Outcome, Pace, Power,
    Relations, Resource, Stake, Watch, configuration_of,
};
use quorate_base::ident::ResourceId;
use quorate_base::spec::Fields;
use quorate_machine::blocking::blocking;
use quorate_machine::resource_state::{state_file, write_state};
use quorate_machine::systemd::{Error, Scope, Tracker, UnitName};

const FIELDS: &[FieldDef] = &[
    FieldDef::choice(
        "state",
        &["running", "stopped"],
        "`running`, or `stopped`, which also stops the sockets of the service; default: leave it \
         as it is",
    )
    .also_called("ensure status action")
    .in_ansible(&[("started", "running")]),
    FieldDef::choice(
        "startup",
        &["enabled", "disabled"],
        "whether the unit starts at boot; default: leave it as it is",
    ),
    FieldDef::choice(
        "refresh",
        &["reload", "restart", "none"],
        "what a refresh does: `reload` (the default; restarts a unit that cannot reload), \
         `restart`, or `none` for a service that notices changes by itself",
    ),
    FieldDef::list(
        "config",
        "additional configuration paths; the service is refreshed when a resource changes one of \
         them",
    ),
    FieldDef::flag("session", "manage a unit of the agent's own user, as `systemctl --user` does"),
    crate::kind::restart_lock::FIELD,
    crate::kind::restart_lock::MIN_UP,
    crate::kind::primary::FIELD,
    crate::kind::primary::SWITCHOVER,
];

const FOREIGN_FIELDS: &[(&str, &str)] = &[
    ("enabled enable", "write `startup: enabled` or `startup: disabled`"),
    ("running started", "write `state: running`"),
    ("restart reload", "set `refresh: restart` or `reload`, and `notify` the service"),
    ("daemon_reload", "remove it; the agent reloads systemd when a unit has changed"),
];

const CONDUCT: Conduct = Conduct {
    power: Power::Powerful,
    retries: |_| Some(Pace::Quick),
    damage: Damage {
        stake: Some(Stake::Service),
        removing_states: &["stopped"],
        needs_state: true,
        removal: Some("stops {name}"),
        undo: Some("stops {name}, unless it ran before"),
    },
    runs_in_container: true,
};

/// The kind `svc`.
pub(super) static KIND: Kind = Kind {
    managed_object,
    aspects,
    flapping_cause: |_| Some("the service keeps ending, or another program starts or stops it"),
    undo: Some(&undo::Units),
    other_names: "service systemd systemd_service unit",
    foreign_fields: FOREIGN_FIELDS,
    ..Kind::new("svc", CONDUCT, FIELDS, build)
};

fn unit_name(id: &ResourceId, fields: &Fields) -> Result<UnitName, FieldError> {
    UnitName::parse(id.name(), "service", Scope::of(flag(fields, "session")))
        .map_err(|(message, help)| FieldError { field: None, message, help: Some(help.to_owned()) })
}

/// The system's unit that a resource manages, if it is a `svc`.
pub fn system_unit(id: &ResourceId, fields: &Fields) -> Option<String> {
    if id.kind() != KIND.name() {
        return None;
    }
    let name = unit_name(id, fields).ok()?;
    (name.scope() == Scope::System).then(|| name.to_string())
}

fn managed_object(id: &ResourceId, fields: &Fields) -> Option<String> {
    Some(unit_name(id, fields).ok()?.as_managed_object())
}

fn aspects(_: &ResourceId, fields: &Fields) -> Vec<Aspect> {
    let aspect = |name| Some(Aspect::Attribute(name, text(fields, name)?.to_owned()));
    ["state", "startup"].into_iter().filter_map(aspect).collect()
}

fn build(id: &ResourceId, fields: &Fields) -> Result<Arc<dyn Resource>, Vec<FieldError>> {
    let mut reader = Reader::new(fields);
    let states = [("running", Some(State::Running)), ("stopped", Some(State::Stopped))];
    let refreshes =
        [("reload", Some(Refresh::Reload)), ("restart", Some(Refresh::Restart)), ("none", None)];
    let wanted = Wanted {
        state: reader.choice("state", &states, None),
        startup: reader.choice("startup", Startup::CHOICES, None),
        refresh: reader.choice("refresh", &refreshes, Some(Refresh::Reload)),
    };
    let mut configuration = reader.absolutes("config");
    crate::kind::restart_lock::check(&mut reader);
    crate::kind::primary::check(&mut reader, fields);
    let name = match (unit_name(id, fields), reader.done(())) {
        (Ok(name), Ok(())) => name,
        (name, others) => {
            return Err(name.err().into_iter().chain(others.err().unwrap_or_default()).collect());
        }
    };
    if name.scope() == Scope::System {
        configuration.extend(configuration_of(name.program()));
    }
    configuration.extend(name.possible_files());
    Ok(Arc::new(Svc::new(name, wanted, configuration)))
}

#[derive(Debug)]
struct Svc {
    tracker: Arc<Tracker>,
    /// The goal of a run that is a refresh.
    wanted: Wanted,
    configuration: Vec<PathBuf>,
    /// Whether a run has made sure that no refresh from an earlier agent is missing.
    has_caught_up: AtomicBool,
}

impl Svc {
    fn new(name: UnitName, wanted: Wanted, configuration: Vec<PathBuf>) -> Self {
        let tracker = Arc::new(Tracker::new(name));
        Svc { tracker, wanted, configuration, has_caught_up: AtomicBool::new(false) }
    }

    /// Refreshes a unit without `state`. If the last refresh has ended it, this one starts it.
    async fn refresh_as_it_was(
        &self,
        control: &mut Control<'_>,
        mut wanted: Wanted,
        cx: &Context,
    ) -> Result<(), String> {
        let mark = state_file(&cx.state_dir, cx.in_graph.id()).with_added_extension("failed");
        if mark.exists() {
            let status = async { self.tracker.load().await?.status().await };
            let has_failed = status.await.map_err(|error| error.to_string())?.has_failed;
            wanted.state = has_failed.then_some(State::Running);
        }
        let result = control.converge(wanted).await;
        match result {
            Ok(()) => drop(std::fs::remove_file(mark)),
            Err(_) => drop(blocking(move || write_state(&mark, &[])).await),
        }
        result
    }

    /// Whether a notifying file is newer than the last refresh and than the start of the unit.
    async fn has_missed_refresh(&self, cx: &Context) -> Result<bool, Error> {
        if self.has_caught_up.load(Ordering::Relaxed) {
            return Ok(false);
        }
        let changed =
            changes::of_configuration(&cx.in_graph.notifying_paths(), &self.configuration);
        if changed <= changes::last_refresh(&state_file(&cx.state_dir, cx.in_graph.id())) {
            return Ok(false);
        }
        Ok(changed > self.tracker.load().await?.status().await?.started)
    }
}

#[async_trait]
impl Resource for Svc {
    fn watches(&self) -> Vec<Watch> {
        let mut watches = vec![Watch::Source(self.tracker.clone())];
        if self.wanted.startup.is_some() {
            // systemd sends no signal when somebody deletes a link.
            watches.push(Watch::Tree(self.tracker.name.scope().directory().into()));
        }
        watches
    }

    fn relations(&self) -> Option<Relations> {
        let name = &self.tracker.name;
        let stops = self.wanted.state == Some(State::Stopped);
        let mut relations = Relations { stops, ..Relations::default() };
        relations.needs.extend(stops.then(|| Name::User(name.program().to_owned())));
        relations.needs.push(Name::Package(name.program().to_owned()));
        // A package does not start a unit that the graph provides. Without `state`, nobody would.
        if name.scope() == Scope::System && self.wanted.state.is_some() {
            relations.provides.push(Name::Unit(name.to_string()));
        }
        match self.wanted.refresh {
            Some(_) => relations.refreshed_by.clone_from(&self.configuration),
            None => relations.after.clone_from(&self.configuration),
        }
        Some(relations)
    }

    fn monitor(&self) -> Option<Box<dyn Monitor>> {
        Some(Box::new(UnitMonitor::Service(self.tracker.name.clone())))
    }

    fn restart_paths(&self) -> Option<Vec<PathBuf>> {
        if self.wanted.refresh == Some(Refresh::Restart) {
            return None;
        }
        let mut paths = self.tracker.name.possible_files();
        paths.extend(control::environment_files(&self.tracker.name));
        Some(paths)
    }

    fn observe(&self) -> Option<u64> {
        self.tracker.digest()
    }

    fn fresh(&self) -> Option<Arc<dyn Resource>> {
        Some(Arc::new(Svc::new(self.tracker.name.clone(), self.wanted, self.configuration.clone())))
    }

    async fn run(&self, cx: &Context) -> Result<Outcome, String> {
        self.record(cx).await?;
        let start = SystemTime::now();
        let mut wanted = self.wanted;
        let is_refresh = wanted.refresh.is_some()
            && (cx.refresh
                || self.has_missed_refresh(cx).await.map_err(|error| error.to_string())?);
        wanted.refresh = wanted.refresh.filter(|_| is_refresh);
        let mut unit_files = self.tracker.name.files();
        if is_refresh {
            // Elsewhere, only the files of the graph count, and not those that a package upgrades.
            let places = self.tracker.name.possible_files();
            let is_of_unit = |path: &PathBuf| places.iter().any(|place| path.starts_with(place));
            unit_files.extend(cx.in_graph.notifying_paths().into_iter().filter(is_of_unit));
        }
        let mut control = Control::new(cx, &self.tracker, unit_files);
        if is_refresh && cx.apply && wanted.state.is_none() {
            self.refresh_as_it_was(&mut control, wanted, cx).await?;
        } else {
            control.converge(wanted).await?;
        }
        if control.is_postponed() {
            // Only a failed refresh is kept for the next agent.
            let lost = "the refresh must wait until the agent starts again".to_owned();
            return if cx.refresh && cx.apply { Err(lost) } else { Ok(control.outcome()) };
        }
        self.has_caught_up.fetch_or(cx.apply, Ordering::Relaxed);
        if is_refresh && cx.apply {
            let note = state_file(&cx.state_dir, cx.in_graph.id());
            // A failure would repeat the refresh now. Without the note, only the next agent does.
            if let Err(error) = blocking(move || changes::note_refresh(&note, start)).await {
                tracing::warn!(%error, "cannot save the time of a refresh");
            }
        }
        Ok(control.outcome())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kind::test_run::{build, build_values, mistakes};
    use quorate_base::spec::Value;

    #[test]
    fn every_mistake_is_reported() {
        let word = |text: &str| Value::Str(text.to_owned());
        let fields = [
            ("state", word("started")),
            ("startup", word("true")),
            ("refresh", word("hup")),
            ("config", Value::List(vec![word("etc/a")])),
        ];
        assert_eq!(mistakes("svc", "a b", &fields), ["-", "state", "startup", "refresh", "config"]);
    }

    #[test]
    fn configuration_refreshes_the_service_unless_refresh_is_none() {
        let config = ("config", Value::List(vec![Value::Str("/srv/web/".to_owned())]));
        let fields = [config, ("state", Value::Str("running".to_owned()))];
        let relations = build_values("svc", "web.service", &fields).unwrap().relations().unwrap();
        assert_eq!(relations.provides, [Name::Unit("web.service".to_owned())]);
        assert_eq!(relations.needs, [Name::Package("web".to_owned())]);
        for path in ["/srv/web", "/etc/web", "/etc/systemd/system/web.service.d"] {
            assert!(relations.refreshed_by.contains(&path.into()), "{path}");
        }
        let relations = build("svc", "web", &[("refresh", "none")]).unwrap().relations().unwrap();
        assert_eq!(relations.provides, [], "without `state`, the package starts the service");
        assert!(relations.refreshed_by.is_empty() && relations.after.contains(&"/etc/web".into()));
    }
}
