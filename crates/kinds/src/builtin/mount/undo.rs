//! Records the line in `/etc/fstab` and what was mounted, and brings both back.
//!
//! An undo does not unmount a file system that is busy, nor a tmpfs that holds files.

use std::path::Path;

use async_trait::async_trait;
use serde::{Deserialize, Serialize};

use super::effects::{converge, edit_fstab, look};
use super::fstab::Entry;
use super::{KIND, Mount, is_bind, read_entry};
use crate::kind::fields::{Reader, text};
use crate::kind::{
    self, Context, Outcome, PUT_BACK, Patience, Profile, Room, Stage, Undo, UndoEffect, UndoJob,
    Verb,
};
use crate::ledger::{self, Claim, Fate, Part};
use crate::risk::Risk;
use quorate_base::ident::ResourceId;
use quorate_base::spec::{Fields, Value};
use quorate_machine::path::clean;

#[derive(Serialize, Deserialize)]
struct Before {
    entry: Option<Entry>,
    /// The options of the mounted file system. `None` if nothing was mounted.
    mounted: Option<Vec<String>>,
}

async fn state(mount: &Mount, cx: &Context) -> Result<Before, String> {
    let mounted = look(mount, cx).await?.map(|active| active.flags);
    Ok(Before { entry: edit_fstab(mount, false).await?.1, mounted })
}

pub(super) async fn record(mount: &Mount, cx: &Context) -> Result<(), String> {
    if cx.recorder.is_none() {
        return Ok(());
    }
    let before = serde_json::json!(state(mount, cx).await?);
    kind::record(cx, |_| Some(before.clone())).await
}

#[derive(Debug)]
pub(super) struct Mounts;

#[async_trait]
impl Undo for Mounts {
    fn claims(&self, id: &ResourceId, fields: &Fields) -> Vec<Claim> {
        Claim::all(&KIND.managed_object(id, fields).unwrap_or_default(), [Part::field("mount")])
    }

    fn fields(&self) -> &'static [&'static str] {
        &["device", "type", "options", "state", "passno", "freq"]
    }

    fn profile(&self, entry: &ledger::Entry) -> Profile {
        let point = clean(entry.owner.id().name());
        let above = Path::new(&point).ancestors().skip(1);
        let mut occupies: Vec<Room> = above.map(|path| Room::Below(path.to_owned())).collect();
        occupies.extend(device(&entry.owner.fields()));
        Profile { stage: Stage::Remove, occupies, ..Profile::waiting_for(Patience::Site) }
    }

    fn wants(&self, id: &ResourceId, fields: &Fields) -> Vec<Room> {
        device(fields).into_iter().chain([Room::Below(clean(id.name()).into())]).collect()
    }

    fn redo(&self, entry: &ledger::Entry) -> Option<Vec<(String, Value)>> {
        (entry.fate == Fate::Done { changed: true }).then(Vec::new)
    }

    fn returning(&self, entry: &ledger::Entry, _: Verb) -> Option<String> {
        match entry.before().ok()? {
            Before { entry: Some(_), .. } => Some("its old line in /etc/fstab".to_owned()),
            Before { mounted: Some(_), .. } => Some("its old options".to_owned()),
            Before { .. } => None,
        }
    }

    async fn undo(&self, job: &UndoJob) -> Result<UndoEffect, String> {
        let cx = &job.cx;
        let point = clean(job.entry.owner.id().name());
        let with = |entry| Mount { point: point.clone().into(), entry };
        let before: Before = job.entry.before()?;
        let now = state(&with(None), cx).await?;
        if now.entry == before.entry && now.mounted.is_some() == before.mounted.is_some() {
            return Ok(UndoEffect::Nothing);
        }
        let declared = read_entry(&mut Reader::new(&job.entry.owner.fields()), point.clone());
        let is_known = |line: &Entry| declared.iter().chain(&before.entry).any(|it| it.means(line));
        if !now.entry.as_ref().is_none_or(is_known) {
            return Ok(UndoEffect::kept("its line in /etc/fstab is not the declared one"));
        }
        let (goal, verb) = match (before.mounted, &before.entry, now.entry) {
            (None, _, ours) => {
                let is_own = !ours.is_some_and(|it| is_bind(&it.options));
                let active = look(&with(None), cx).await?.filter(|_| is_own);
                let is_in_memory =
                    active.is_some_and(|it| ["tmpfs", "ramfs"].contains(&&*it.fs_type));
                if let Some(why) = obstacle(Path::new(&point), is_in_memory, job) {
                    return Ok(UndoEffect::kept(why));
                }
                (None, ["unmount", "unmounted"])
            }
            (Some(_), Some(old), _) => (Some(old.clone()), PUT_BACK),
            (Some(options), None, Some(ours)) => (Some(Entry { options, ..ours }), PUT_BACK),
            (Some(_), None, None) => {
                return Ok(UndoEffect::kept("/etc/fstab had no entry to mount it again"));
            }
        };
        let unmounts = goal.is_none() && now.mounted.is_some();
        if let Outcome::NotYet(why) = converge(&with(goal), cx).await? {
            return Err(why);
        }
        edit_fstab(&with(before.entry), cx.apply).await?;
        Ok(UndoEffect::Undone(verb).with_harm(unmounts.then_some(Risk::StopsService)))
    }
}

/// The device of a mount. A word such as `tmpfs` is none.
fn device(fields: &Fields) -> Option<Room> {
    let device = text(fields, "device").filter(|device| device.contains(['/', '=']))?;
    Some(Room::Device(device.to_owned()))
}

/// Why a file system must stay mounted.
fn obstacle(point: &Path, is_in_memory: bool, job: &UndoJob) -> Option<&'static str> {
    if job.cx.managed.paths().iter().any(|path| path != point && path.starts_with(point)) {
        return Some("other resources manage files on it");
    }
    let stays =
        |it: std::fs::DirEntry| job.cx.apply || !job.needs.is_leaving(&it.path().to_string_lossy());
    let has_files = is_in_memory && point.read_dir().map_or(true, |all| all.flatten().any(stays));
    has_files.then_some("a tmpfs with files")
}
