//! Removes a job and keeps a copy of its units. A rollback puts back the old units instead.

use async_trait::async_trait;

use super::{Cron, KIND, UnitFile, fields, own_text};
use crate::builtin::svc::{Control, Startup, State, Wanted};
use crate::kind::{
    self, Context, PUT_BACK, Patience, Profile, REMOVE, Resource, Undo, UndoEffect, UndoJob,
};
use crate::ledger::{Claim, Entry, Part};
use quorate_base::ident::ResourceId;
use quorate_base::spec::Fields;

impl Cron {
    /// The texts of the service and of the timer.
    fn texts(&self) -> [Option<String>; 2] {
        self.paths().map(|path| own_text(&path))
    }

    pub(super) async fn record(&self, cx: &Context) -> Result<(), String> {
        kind::record(cx, |_| Some(self.texts().into())).await
    }
}

#[derive(Debug)]
pub(super) struct Jobs;

#[async_trait]
impl Undo for Jobs {
    fn claims(&self, id: &ResourceId, fields: &Fields) -> Vec<Claim> {
        Claim::all(&KIND.managed_object(id, fields).unwrap_or_default(), [Part::field("job")])
    }

    fn fields(&self) -> &'static [&'static str] {
        &["session"]
    }

    fn profile(&self, _: &Entry) -> Profile {
        Profile::waiting_for(Patience::Successor)
    }

    fn needs_no_original(&self) -> bool {
        true
    }

    fn outlasts_resource(&self, entry: &Entry) -> bool {
        !entry.adopted
            && entry.before::<[Option<String>; 2]>().is_ok_and(|before| before != [None, None])
    }

    async fn undo(&self, job: &UndoJob) -> Result<UndoEffect, String> {
        let owner = &job.entry.owner;
        let absent =
            KIND.inverse(&owner.fields()).and_then(|it| fields::read(&owner.id(), &it).ok());
        let Some(cron) = absent else {
            return Ok(UndoEffect::kept("its name is not that of a timer"));
        };
        let before: [Option<String>; 2] =
            if job.entry.adopted { [None, None] } else { job.entry.before()? };
        let now = cron.texts();
        if job.is_rollback() && now == before {
            return Ok(UndoEffect::Nothing);
        }
        for (path, text) in cron.paths().into_iter().zip(now) {
            job.keep_copy(path, text.unwrap_or_default().into_bytes());
        }
        let effect = job.effect(cron.run(&job.cx).await?, REMOVE)?;
        if !job.is_rollback() || before == [None, None] {
            return Ok(effect);
        }
        let timer = before[1].clone();
        let name = &cron.tracker.name;
        let mut control =
            Control::new(&job.cx, &cron.tracker, [name.files(), name.service().files()].concat());
        for (file, text) in cron.files().into_iter().zip(before).filter(|(_, text)| text.is_some())
        {
            UnitFile { text, ..file }.apply(&mut control).await?;
        }
        // A job with `lock` has only a service.
        let Some(timer) = timer else {
            control.converge(Wanted::default()).await?;
            return job.effect(control.outcome(), PUT_BACK);
        };
        // Such a timer would run its job at once.
        let is_for_boot = ["\nOnBootSec=", "\nOnStartupSec="].iter().any(|key| timer.contains(key));
        let state = (!is_for_boot).then_some(State::Running);
        control.converge(Wanted { state, startup: Some(Startup::Enabled), refresh: None }).await?;
        job.effect(control.outcome(), PUT_BACK)
    }
}
