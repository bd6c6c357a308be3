//! Removes a key, also one that was there before, and keeps a copy of its line. A rollback puts
//! back the old line instead.

use std::collections::BTreeSet;
use std::path::Path;

use async_trait::async_trait;
use nix::unistd::User;
use serde::{Deserialize, Serialize};

use super::{KIND, Wanted, read_line};
use crate::kind::fields::{Reader, text};
use crate::kind::{
    self, Context, KeyEntry, PUT_BACK, Passage, Profile, REMOVE, Undo, UndoEffect, UndoJob,
};
use crate::ledger::{Claim, Entry, Fate, Hold, Ledger, Part};
use crate::risk::Risk;
use crate::shared::access::key::{self, KeyIndex, KeyLine};
use crate::shared::access::key_file::KeyFile;
use crate::shared::access::key_search::{has_fixed_command, look_up};
use crate::shared::access::lockout::{Loss, closes_last_way};
use crate::shared::edit;
use quorate_base::ident::ResourceId;
use quorate_base::spec::Fields;

#[derive(Serialize, Deserialize)]
struct Before {
    key: KeyEntry,
    line: Option<String>,
}

fn is_unrestricted(line: &str) -> bool {
    KeyLine::parse(line).is_some_and(|line| line.options.is_empty())
}

/// The key of a resource with these fields, if it gives no shell after the run.
pub(crate) fn closed_key(fields: &Fields) -> Option<KeyEntry> {
    let (entry, line) = entry_of(fields)?;
    let is_restricted = KeyLine::parse(&line).is_some_and(|line| has_fixed_command(&line));
    (kind::removes(fields) || is_restricted).then_some(entry)
}

/// The key of a resource with these fields, and its line.
fn entry_of(fields: &Fields) -> Option<(KeyEntry, String)> {
    let mut reader = Reader::new(fields);
    let (key, line) = read_line(&mut reader)?;
    let user = text(fields, "user")?.to_owned();
    let file = reader.absolute("file");
    Some((KeyEntry { user, file, fingerprint: key::fingerprint(&key) }, line))
}

/// The present line of a key. The draft of the run's group stands for the first file.
fn line_in_run(entry: &KeyEntry, user: &User, cx: &Context) -> Option<String> {
    let draft = cx.edits.as_ref().and_then(|group| group.content());
    line_of(entry, user, &cx.cache.get::<KeyIndex>(), draft)
}

/// The present line of a key that a resource declares with the line `wanted`.
fn line_on_disk(entry: &KeyEntry, user: &User, wanted: &str) -> Option<String> {
    let index = KeyIndex::default();
    index.learn(wanted.as_bytes());
    line_of(entry, user, &index, None)
}

fn line_of(
    entry: &KeyEntry,
    user: &User,
    index: &KeyIndex,
    mut draft: Option<Vec<u8>>,
) -> Option<String> {
    entry.files(Some(user)).iter().find_map(|path| {
        let file = KeyFile { at: path.into(), user, mkdir: false };
        let content = draft.take().unwrap_or_else(|| edit::content(&file));
        let place = index.find(&entry.fingerprint, &content).next()?;
        key::normalized(&content[place])
    })
}

/// Whether the ledger decides about an earlier key of a resource: its undo is due, or the guard
/// against a lockout holds it, or would.
pub(super) fn is_left_to_the_ledger(key: &KeyEntry, cx: &Context) -> Result<bool, String> {
    let claim = claim(&key.user, key.file.as_deref(), &key.fingerprint);
    match cx.recorder.as_ref().and_then(|recorder| recorder.entry(&claim)) {
        Some(Entry { fate: Fate::Due(_) | Fate::Held(Hold::Lockout), .. }) => Ok(true),
        Some(entry) if entry.owner.gone => closes_last_way(&[Loss::Key(key)], cx),
        _ => Ok(false),
    }
}

fn claim(user: &str, file: Option<&Path>, fingerprint: &str) -> Claim {
    let place = file.map(|file| format!(" in {}", file.display())).unwrap_or_default();
    Claim::new(format!("the SSH keys of {user}{place}"), Part::field(fingerprint))
}

impl Wanted {
    /// Returns the earlier keys of the resource that are still there.
    pub(super) fn record(&self, user: &User, cx: &Context) -> Result<Vec<KeyEntry>, String> {
        let Some(recorder) = &cx.recorder else { return Ok(Vec::new()) };
        let key = self.entry.clone();
        let Claim { object, aspect } = claim(&key.user, key.file.as_deref(), &key.fingerprint);
        let mut notes = recorder.start_notes(&object);
        let recorded = notes.get(&aspect).cloned();
        let earlier = recorded.as_ref().map(|entry| earlier_keys(entry, &key)).unwrap_or_default();
        if recorded.is_some() && (earlier.is_empty() || !cx.apply) {
            return Ok(earlier);
        }

        let line = line_in_run(&key, user, cx);
        let Some(recorded) = recorded else {
            notes.record_original(KIND.name, &aspect, Before { line, key });
            return notes.save().map(|()| Vec::new());
        };

        // The entry has moved here from an earlier key, and lists that one until it has gone.
        if recorded.before::<Before>()?.key != key {
            let line = line.filter(|_| !recorded.written.contains(&key.fingerprint));
            notes.set_original(&aspect, Before { line, key: key.clone() });
        }
        let left =
            Vec::from_iter(earlier.into_iter().filter(|old| line_in_run(old, user, cx).is_some()));
        let mut written = Vec::from_iter(left.iter().map(|old| old.fingerprint.clone()));
        written.extend((!left.is_empty()).then_some(key.fingerprint));
        notes.set_written(&aspect, written);
        notes.save().map(|()| left)
    }
}

/// The keys that the agent has written for an entry before the `present` one.
fn earlier_keys(entry: &Entry, present: &KeyEntry) -> Vec<KeyEntry> {
    let recorded = key_of_entry(entry).map(|key| key.fingerprint);
    let mut all = BTreeSet::from_iter(entry.written.iter().cloned().chain(recorded));
    all.remove(&present.fingerprint);
    all.into_iter().map(|fingerprint| KeyEntry { fingerprint, ..present.clone() }).collect()
}

/// The keys whose place the next run of a resource with the `present` key takes.
pub(crate) fn replaced_keys(present: &KeyEntry, cx: &Context) -> Vec<KeyEntry> {
    let claim = claim(&present.user, present.file.as_deref(), &present.fingerprint);
    let entry = cx.recorder.as_ref().and_then(|recorder| recorder.entry(&claim));
    entry.map(|entry| earlier_keys(&entry, present)).unwrap_or_default()
}

/// The key that an entry of this kind stands for.
pub(crate) fn key_of_entry(entry: &Entry) -> Option<KeyEntry> {
    entry.before().ok().filter(|_| entry.kind == KIND.name).map(|before: Before| before.key)
}

#[derive(Debug)]
pub(super) struct Keys;

#[async_trait]
impl Undo for Keys {
    fn claims(&self, _: &ResourceId, fields: &Fields) -> Vec<Claim> {
        let mut reader = Reader::new(fields);
        let (key, _) = read_line(&mut reader).unwrap_or_default();
        let user = text(fields, "user").unwrap_or_default();
        vec![claim(user, reader.absolute("file").as_deref(), &key::fingerprint(&key))]
    }

    fn profile(&self, _: &Entry) -> Profile {
        Profile::ending_access()
    }

    fn rewrites(&self, old: &Fields, new: &Fields) -> bool {
        !kind::removes(old) && !kind::removes(new)
    }

    fn is_own_text(&self, entry: &Entry) -> bool {
        let is_added = entry.before::<Before>().is_ok_and(|before| before.line.is_none());
        is_added && !entry.adopted && !entry.owner.removes
    }

    fn only_edits(&self, _: &Entry) -> bool {
        true
    }

    fn needs_no_original(&self) -> bool {
        true
    }

    fn outlasts_resource(&self, entry: &Entry) -> bool {
        !entry.adopted && entry.before::<Before>().is_ok_and(|before| before.line.is_some())
    }

    fn may_restore(&self, _: &ResourceId, fields: &Fields, passage: Passage) -> Option<Risk> {
        let gives_key = kind::removes(fields) == (passage == Passage::Leaves);
        gives_key.then_some(Risk::Reopens)
    }

    fn lets_in(&self, _: &ResourceId, fields: &Fields) -> bool {
        let Some((entry, wanted)) = entry_of(fields) else { return true };
        let Ok(Some(user)) = look_up(&entry.user) else { return true };
        let Some(present) = line_on_disk(&entry, &user, &wanted) else { return true };

        // Other options may allow more, unless the key has none now.
        let options = |line: &str| KeyLine::parse(line).map(|line| line.options.to_owned());
        options(&present).is_some_and(|now| !now.is_empty() && Some(now) != options(&wanted))
    }

    fn may_return_by_edit(&self, old: &Fields, new: &Fields) -> bool {
        let (Some((old_key, old_line)), Some((new_key, new_line))) = (entry_of(old), entry_of(new))
        else {
            return false;
        };
        let loses_options = !is_unrestricted(&old_line) && is_unrestricted(&new_line);
        old_key.fingerprint == new_key.fingerprint && !kind::removes(new) && loses_options
    }

    fn returning_by_edit(&self, fields: &Fields, ledger: &Ledger) -> Option<String> {
        let (key, wanted) = entry_of(fields)?;
        if kind::removes(fields) || !is_unrestricted(&wanted) {
            return None;
        }
        let entry = ledger.open(&claim(&key.user, key.file.as_deref(), &key.fingerprint))?;
        let original = entry.before::<Before>().ok()?.line?;
        let user = look_up(&key.user).ok()??;
        let present = line_on_disk(&key, &user, &wanted)?;

        let returns = is_unrestricted(&original) && !is_unrestricted(&present);
        returns.then(|| "the key works without options again".to_owned())
    }

    async fn undo(&self, job: &UndoJob) -> Result<UndoEffect, String> {
        job.blocking(undo).await
    }
}

fn undo(job: &UndoJob) -> Result<UndoEffect, String> {
    let cx = &job.cx;
    let Before { key, line } = job.entry.before()?;
    let line = line.filter(|_| !job.entry.adopted);
    let user = look_up(&key.user)?;
    let files = key.files(user.as_ref());
    let Some(file) = files.first() else { return Ok(UndoEffect::Nothing) };

    // The write that should have replaced an earlier key may have failed.
    let mut of_earlier = UndoEffect::Nothing;
    for earlier in earlier_keys(&job.entry, &key) {
        match remove(&earlier, user.as_ref(), file, job)? {
            UndoEffect::Held => return Ok(UndoEffect::Held),
            UndoEffect::Nothing => {}
            effect => of_earlier = effect,
        }
    }
    if key.is_declared_in(file, cx) {
        return Ok(of_earlier);
    }
    if let (true, Some(user), Some(_)) = (job.is_rollback(), &user, &line) {
        let outcome = Wanted { entry: key, line, mkdir: true }.converge_for(user, cx)?;
        return Ok(job.effect(outcome, PUT_BACK)?.with_harm(Some(Risk::Reopens)));
    }
    let effect = remove(&key, user.as_ref(), file, job)?;
    Ok(if effect == UndoEffect::Nothing { of_earlier } else { effect })
}

fn remove(
    key: &KeyEntry,
    user: Option<&User>,
    file: &Path,
    job: &UndoJob,
) -> Result<UndoEffect, String> {
    let cx = &job.cx;
    let now = user.and_then(|user| line_in_run(key, user, cx));
    if now.is_some() && job.locks_out(Loss::Key(key))? {
        return Ok(UndoEffect::Held);
    }
    now.into_iter().for_each(|line| job.keep_copy(file.to_owned(), (line + "\n").into_bytes()));
    job.effect(key.remove(user, |path| key.is_declared_in(path, cx), cx)?, REMOVE)
}
