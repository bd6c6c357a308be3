//! Records whether a unit ran and started at boot, and brings that back.

use async_trait::async_trait;

use super::{KIND, Svc, unit_name};
use crate::builtin::pkg;
use crate::kind::fields::text;
use crate::kind::{self, Context, Patience, Profile, Room, Stage, Undo, UndoEffect, UndoJob, Verb};
use crate::ledger::{Claim, Entry, Fate, Owner, Part};
use crate::risk::Risk;
use crate::shared::access::lockout::{Loss, is_server};
use quorate_base::ident::ResourceId;
use quorate_base::spec::{Fields, Value};
use quorate_machine::systemd::{
    Error, FileState, Load, Phase, Scope, Unit, UnitName, unit_with_alias,
};

/// Whether a unit runs, whether it is enabled, and its file. `None` if it is missing or masked.
async fn look(name: &UnitName) -> Result<Option<(bool, bool, String)>, String> {
    let look = || async {
        let mut unit = Unit::load(name).await?;
        let mut status = unit.status().await?;
        if status.load == Load::NotFound
            && let Some(real) = unit_with_alias(name)
        {
            unit = Unit::load(&real).await?;
            status = unit.status().await?;
        }
        if status.load != Load::Loaded {
            return Ok(None);
        }
        let is_enabled = matches!(
            unit.file_state(&status).await?,
            FileState::Enabled | FileState::PartlyEnabled
        );
        Ok(Some((status.phase != Phase::Down, is_enabled, status.file)))
    };
    match look().await {
        Err(Error::Disconnected) => look().await,
        result => result,
    }
    .map_err(|error: Error| error.to_string())
}

impl Svc {
    pub(super) async fn record(&self, cx: &Context) -> Result<(), String> {
        let Some(recorder) = &cx.recorder else { return Ok(()) };
        let (runs, is_enabled, file) = look(&self.tracker.name).await?.unwrap_or_default();
        // A new package enables its unit, and leaves the start to this resource.
        let has_new_package = || {
            let before = (recorder.owner)(&Part::Existence).after.clone();
            let mut before = before.iter().map(|resource| Owner::parse(resource));
            before.any(|id| {
                id.kind() == pkg::KIND.name && recorder.has_created(&pkg::object(id.name()))
            })
        };
        let is_old = || !recorder.has_created(&file) && (runs || !has_new_package());
        let before = |part: &Part| {
            let was_on = if *part == Part::field("state") { runs } else { is_enabled };
            Some((was_on && is_old()).into())
        };
        kind::record(cx, before).await
    }
}

#[derive(Debug)]
pub(super) struct Units;

#[async_trait]
impl Undo for Units {
    fn claims(&self, id: &ResourceId, fields: &Fields) -> Vec<Claim> {
        // The last part is undone first. A unit is enabled before it starts, because systemd can
        // lose track of a running unit that gets an alias.
        let given = ["state", "startup"].into_iter().filter(|name| text(fields, name).is_some());
        Claim::all(&KIND.managed_object(id, fields).unwrap_or_default(), given.map(Part::field))
    }

    fn fields(&self) -> &'static [&'static str] {
        &["session", "refresh", "state"]
    }

    fn profile(&self, entry: &Entry) -> Profile {
        let stops = Profile { stage: Stage::Stop, ..Profile::waiting_for(Patience::Site) };
        match (is_state(entry), entry.before == true) {
            (true, true) => Profile { stage: Stage::Start, ..Profile::default() },
            (true, false) => Profile { occupies: vec![Room::Ports], ..stops },
            (false, true) => Profile::default(),
            (false, false) => stops,
        }
    }

    fn wants(&self, _: &ResourceId, fields: &Fields) -> Vec<Room> {
        Vec::from_iter((text(fields, "state") != Some("stopped")).then_some(Room::Ports))
    }

    fn unit(&self, id: &ResourceId, fields: &Fields) -> Option<String> {
        let is_wanted =
            text(fields, "state") == Some("running") || text(fields, "startup") == Some("enabled");
        let name = unit_name(id, fields).ok()?;
        (is_wanted && name.scope() == Scope::System).then(|| name.to_string())
    }

    /// A service may run on after it has left the graph.
    fn refresher(&self, last: Option<&Entry>, _: bool) -> Option<Fields> {
        let mut fields = last.map(|entry| entry.owner.fields()).unwrap_or_default();
        fields.remove("state");
        Some(fields)
    }

    fn redo(&self, entry: &Entry) -> Option<Vec<(String, Value)>> {
        // An agent that was killed has not noted the stop.
        let ran = is_state(entry) && text(&entry.owner.fields(), "state") == Some("running");
        let has_gone = ran || entry.fate == Fate::Done { changed: true };
        (has_gone && entry.before == false).then(|| goal(entry, true).0)
    }

    fn returning(&self, entry: &Entry, _: Verb) -> Option<String> {
        let what = if is_state(entry) { "it runs again" } else { "it starts at boot again" };
        (entry.before == true).then(|| what.to_owned())
    }

    async fn undo(&self, job: &UndoJob) -> Result<UndoEffect, String> {
        let entry = &job.entry;
        let name = unit_name(&entry.owner.id(), &entry.owner.fields());
        let name = name.map_err(|mistake| mistake.message)?;
        let was_on: bool = entry.before()?;
        let is_on = match look(&name).await? {
            None if was_on => {
                // A rollback may bring the unit back, and must then know that it was on.
                let why = "the unit is missing or masked".to_owned();
                return Ok(if job.is_rollback() {
                    UndoEffect::Kept(why)
                } else {
                    UndoEffect::Withheld(why)
                });
            }
            None => false,
            Some((runs, ..)) if is_state(entry) => runs,
            Some((_, is_enabled, _)) if is_enabled == was_on => return Ok(UndoEffect::Nothing),
            Some((_, is_enabled, _)) => is_enabled,
        };

        let is_last_server = is_server(name.program()) && !job.needs.units().any(is_server);
        if is_on && !was_on && is_last_server && job.locks_out(Loss::Server)? {
            return Ok(UndoEffect::Held);
        }
        if is_state(entry) && is_on && !was_on && !job.cx.may_interrupt(&entry.owner.id()) {
            return Err(crate::kind::permits::NO_PERMIT.to_owned());
        }
        // A bad configuration may have used up the starts that systemd allows.
        if is_state(entry) && was_on && !is_on && job.cx.apply {
            let unit = Unit::load(&name).await.map_err(|error| error.to_string())?;
            drop(unit.reset_failed().await);
        }
        let (fields, verb) = goal(entry, was_on);
        let harm = match (is_on, was_on) {
            (true, false) if is_state(entry) => Some(Risk::StopsService),
            (false, true) if is_server(name.program()) => Some(Risk::Exposes),
            _ => None,
        };
        let disables = !is_state(entry) && is_on && !was_on;
        let details = Vec::from_iter(disables.then(|| "it no longer starts at boot".to_owned()));
        Ok(job.run_with(&KIND, fields, verb).await?.with_harm(harm).with_details(details))
    }
}

fn is_state(entry: &Entry) -> bool {
    entry.claim.aspect == Part::field("state")
}

/// The fields that switch the part of an entry on or off.
fn goal(entry: &Entry, is_on: bool) -> (Vec<(String, Value)>, Verb) {
    let (field, value, verb) = match (is_state(entry), is_on) {
        (true, true) => ("state", "running", ["start", "started"]),
        (true, false) => ("state", "stopped", ["stop", "stopped"]),
        (false, true) => ("startup", "enabled", ["enable", "enabled"]),
        (false, false) => ("startup", "disabled", ["disable", "disabled"]),
    };
    let fields = [("state", ""), (field, value), ("refresh", "none")];
    (fields.map(|(name, it)| (name.into(), Value::Str(it.into()))).into(), verb)
}
