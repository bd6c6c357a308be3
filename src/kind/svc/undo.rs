//! Records whether a unit ran and started at boot, and brings that back.

use async_trait::async_trait;

use super::{KIND, Svc, unit_name};
use crate::ident::ResourceId;
use crate::kind::fields::text;
use crate::kind::systemd::{Error, FileState, Load, Phase, Unit, UnitName, unit_with_alias};
use crate::kind::undo::{self, Claim, Effect, Job, Owner, Part, Undo};
use crate::kind::{Context, pkg};
use crate::spec::{Fields, Value};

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
            let before = (recorder.owner)(&Part::Existence).after;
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
        undo::record(cx, before).await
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
        &["session", "refresh"]
    }

    async fn undo(&self, job: &Job) -> Result<Effect, String> {
        let owner = &job.entry.owner;
        let name = unit_name(&owner.id(), &owner.fields()).map_err(|mistake| mistake.message)?;
        let was_on: bool = job.entry.before()?;
        let is_state = job.entry.claim.aspect == Part::field("state");
        match look(&name).await? {
            None if was_on => return Ok(Effect::kept("the unit is missing or masked")),
            Some((_, is_enabled, _)) if !is_state && is_enabled == was_on => {
                return Ok(Effect::Nothing);
            }
            _ => {}
        }
        let (field, value, verb) = match (is_state, was_on) {
            (true, true) => ("state", "running", ["start", "started"]),
            (true, false) => ("state", "stopped", ["stop", "stopped"]),
            (false, true) => ("startup", "enabled", ["enable", "enabled"]),
            (false, false) => ("startup", "disabled", ["disable", "disabled"]),
        };
        let fields = [(field, value), ("refresh", "none")];
        job.run_with(
            &KIND,
            fields.map(|(name, it)| (name.into(), Value::Str(it.into()))).into(),
            verb,
        )
        .await
    }
}
