//! Puts back the old value of a parameter in the kernel. Its files are undone as settings.

use std::fs;

use async_trait::async_trait;
use serde_json::json;

use super::{KIND, Sysctl, folded, read};
use crate::builtin::setting::Setting;
use crate::kind::{self, Context, PUT_BACK, Undo, UndoEffect, UndoJob};
use crate::ledger::{Claim, Part};
use quorate_base::ident::ResourceId;
use quorate_base::spec::{Fields, Value};

impl Sysctl {
    fn in_kernel(&self) -> Option<String> {
        Some(folded(&fs::read_to_string(self.kernel.as_ref()?).ok()?))
    }

    pub(super) async fn record(&self, cx: &Context) -> Result<(), String> {
        kind::record(cx, |_| Some(json!(self.in_kernel()?))).await
    }
}

#[derive(Debug)]
pub(super) struct Parameters;

#[async_trait]
impl Undo for Parameters {
    fn claims(&self, id: &ResourceId, fields: &Fields) -> Vec<Claim> {
        let Ok(sysctl) = read(id, fields) else { return Vec::new() };
        let files = sysctl.file.iter().flat_map(|file| [file.clone(), sysctl.late_file()]);
        let settings = files.flat_map(|file| Setting::plain(&file, &sysctl.name, None).claims());
        let object = KIND
            .managed_object(id, fields)
            .filter(|_| sysctl.kernel.is_some() || sysctl.value.is_none());
        settings.chain(object.map(|object| Claim::new(object, Part::field("value")))).collect()
    }

    fn fields(&self) -> &'static [&'static str] {
        &["value"]
    }

    async fn undo(&self, job: &UndoJob) -> Result<UndoEffect, String> {
        let before: String = job.entry.before()?;
        let last = read(&job.entry.owner.id(), &job.entry.owner.fields()).ok();
        let Some((last, now)) = last.as_ref().zip(last.as_ref().and_then(Sysctl::in_kernel)) else {
            return Ok(UndoEffect::Nothing);
        };
        if now != before && Some(now) != last.value.as_deref().map(folded) {
            return Ok(UndoEffect::changed_by_others());
        }
        let old =
            vec![("value".into(), Value::Str(before)), ("persist".into(), Value::Bool(false))];
        job.run_with(&KIND, old, PUT_BACK).await
    }
}
