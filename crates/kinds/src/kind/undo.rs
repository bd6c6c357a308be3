//! How a kind undoes its changes.
//!
//! At its first run, a resource calls [`record`] with the state in which it has found each part
//! that it manages. When no resource claims a part any more, the entry goes back to the [`Undo`] of
//! its kind.
//!
//! An undo is not always the exact reverse. That of a created user also takes its groups away, and
//! that of a package leaves its dependencies installed.

use std::fmt::Debug;
use std::path::Path;
use std::sync::Arc;

use async_trait::async_trait;
use serde_json::Value as Json;

use super::fields::flag;
use super::{Context, Kind, Needs, Outcome, Profile, Room, str_field};
use crate::ledger::{Claim, Entry, Hold, Ledger, Part};
use crate::risk::Risk;
use quorate_base::ident::ResourceId;
use quorate_base::spec::{Fields, Value};
use quorate_machine::blocking::blocking;
use quorate_machine::replaced::Replaced;

/// What happens to the fields of a resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Passage {
    /// They are undone, or a rollback replaces them.
    Leaves,
    /// A rollback applies them again.
    Returns,
}

/// How a kind undoes its changes.
#[async_trait]
pub trait Undo: Debug + Sync {
    /// The parts of the host that a resource with these fields manages.
    fn claims(&self, id: &ResourceId, fields: &Fields) -> Vec<Claim>;

    /// The fields that [`Undo::undo`] needs. The ledger has them as they were last declared.
    fn fields(&self) -> &'static [&'static str] {
        &[]
    }

    /// Whether an undo may change anything. Otherwise it only reports what stays.
    fn acts(&self, _fields: &Fields) -> bool {
        true
    }

    /// Whether the object goes even if the ledger does not know how it was found.
    fn needs_no_original(&self) -> bool {
        false
    }

    /// What the plan must know in order to place the undo of an entry.
    fn profile(&self, _entry: &Entry) -> Profile {
        Profile::default()
    }

    /// Why an operator must decide about this entry.
    fn hold(&self, _entry: &Entry) -> Option<Hold> {
        None
    }

    /// What a resource with these fields needs, and an old object may take up.
    fn wants(&self, _id: &ResourceId, _fields: &Fields) -> Vec<Room> {
        Vec::new()
    }

    /// The unit that a resource with these fields needs to be able to start.
    fn unit(&self, _id: &ResourceId, _fields: &Fields) -> Option<String> {
        None
    }

    /// The fields of a resource that only takes refreshes, in the place of one that has left.
    /// `last` is an entry of that one.
    fn refresher(&self, _last: Option<&Entry>, _is_rollback: bool) -> Option<Fields> {
        None
    }

    /// The fields that bring back the object of an entry that is done, besides those in the ledger.
    /// Paths come back without this.
    fn redo(&self, _entry: &Entry) -> Option<Vec<(String, Value)>> {
        None
    }

    /// Whether the object must go for a resource. The question comes before the run of that
    /// resource, and again if it has failed.
    async fn is_in_the_way(&self, _job: &UndoJob, _new: &Newcomer, has_failed: bool) -> bool {
        has_failed
    }

    /// Whether a new resource of this kind needs the package source at `old` to be removed. `None`
    /// if the resource is an ordinary file. This blocks.
    fn displaces_source(&self, _old: &Path, _new: &Newcomer, _cx: &Context) -> Option<bool> {
        None
    }

    /// The state from before quorate that this change of an entry brings back, in a few words.
    fn returning(&self, entry: &Entry, verb: Verb) -> Option<String> {
        super::past::old_state(entry, verb)
    }

    /// Whether the part may differ from its old state after its resource has left. The entry then
    /// stays, so that a rollback still knows that state.
    fn outlasts_resource(&self, _entry: &Entry) -> bool {
        false
    }

    /// Corrects an entry that a rollback hands to an earlier deploy. Its old state may contain the
    /// work of `older`, an entry for another part of the object that counts again.
    fn discount(&self, _entry: &mut Entry, _older: &Entry) {}

    /// The access that can come back when these fields leave or return, as far as they tell.
    fn may_restore(&self, _id: &ResourceId, _fields: &Fields, _: Passage) -> Option<Risk> {
        None
    }

    /// Whether the account or key with these fields lets anybody log in.
    fn is_for_people(&self, _id: &ResourceId, _fields: &Fields) -> bool {
        true
    }

    /// Whether the change that these returning fields make on this host really gives that access.
    fn lets_in(&self, _id: &ResourceId, _fields: &Fields) -> bool {
        true
    }

    /// What the returning fields of a user really do, if its account has never gone.
    fn change_of_staying_account(&self, _id: &ResourceId, _fields: &Fields) -> Option<String> {
        None
    }

    /// Whether a resource may bring back a state from before quorate by itself, if its fields
    /// change from `old` to `new`.
    fn may_return_by_edit(&self, _old: &Fields, _new: &Fields) -> bool {
        false
    }

    /// The state from before quorate that the next run of a resource with these fields brings back
    /// on this host. This blocks.
    fn returning_by_edit(&self, _fields: &Fields, _ledger: &Ledger) -> Option<String> {
        None
    }

    /// Whether these fields name a version that may no longer be available.
    fn pins_version(&self, _fields: &Fields) -> bool {
        false
    }

    /// Those of the returning versions that the host cannot get, each with the reason. This blocks.
    fn dead_ends(
        &self,
        _pinned: &[(ResourceId, Fields)],
        _state_dir: &Path,
    ) -> Vec<(ResourceId, String)> {
        Vec::new()
    }

    /// Why a rollback could not take back the change from the fields `old` to the version that
    /// `new` names. This blocks.
    fn one_way(&self, _id: &ResourceId, _old: Option<&Fields>, _new: &Fields) -> Option<String> {
        None
    }

    /// Whether a resource writes the text of its `new` fields in the place of that of its `old`
    /// ones. Its last claim is then a new name for the same part.
    fn rewrites(&self, _old: &Fields, _new: &Fields) -> bool {
        false
    }

    /// Whether the agent has written the text of an entry, so that a new text may replace it.
    fn is_own_text(&self, _entry: &Entry) -> bool {
        false
    }

    /// Whether the undo only edits a file, so that it can share its write with others.
    fn only_edits(&self, entry: &Entry) -> bool {
        entry.claim.aspect.is_edit()
    }

    /// Undoes one entry, unless this is a dry run.
    async fn undo(&self, job: &UndoJob) -> Result<UndoEffect, String>;

    /// [`Undo::undo`] as a function that blocks. A step then undoes many entries on one thread.
    fn blocking(&self) -> Option<BlockingUndo> {
        None
    }

    /// The undo of a line or a setting in memory, if the resources of this kind can [`Swap`].
    fn in_text(&self) -> Option<TextUndo> {
        None
    }
}

pub(crate) type BlockingUndo = fn(&UndoJob) -> Result<UndoEffect, String>;

/// The content of a file without an edit, or the effect of an undo that changes nothing.
pub(crate) type Reverted = Result<(Vec<u8>, Verb), UndoEffect>;

/// Fails if the entry is damaged.
pub(crate) type TextUndo = fn(&UndoJob, &[u8]) -> Result<Reverted, String>;

/// A resource that may need the place of an old object.
#[derive(Clone)]
pub struct Newcomer {
    pub id: ResourceId,
    pub fields: Fields,
    /// Whether it may start a service.
    pub wants_ports: bool,
}

/// The undo of one entry.
#[derive(Clone)]
pub struct UndoJob {
    pub(crate) entry: Entry,
    pub(crate) cx: Context,
    pub(crate) needs: Arc<Needs>,
}

/// A change as a plan and as a result, such as `delete` and `deleted`.
pub(crate) type Verb = [&'static str; 2];

pub(crate) const DELETE: Verb = ["delete", "deleted"];

pub(crate) const REMOVE: Verb = ["remove", "removed"];

pub const PUT_BACK: Verb = ["put back", "put back"];

/// The result of undoing one entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum UndoEffect {
    /// The part is as it was before.
    Nothing,
    Undone(Verb),
    /// The part is undone, and that does harm.
    Harmful(Verb, Risk),
    /// A change, with words for a preview. They describe the harm of the step. If that does none,
    /// they name a state from before quorate.
    Detailed(Box<UndoEffect>, Vec<String>),
    /// Some paths of the part stay. Each text names one, and gives the reason.
    Partly(Verb, Vec<String>),
    /// The part stays, for this reason.
    Kept(String),
    /// The part stays for as long as something else needs it. The text names that.
    Needed(String),
    /// The old state would give access back, so only a rollback restores it. The text says what
    /// stays.
    Withheld(String),
    /// An access stays, because it was there before. The text says how to end it.
    StillOpen(String),
    /// A rollback cannot restore the old state, for this reason.
    NoWayBack(String),
    /// The undo could lock the administrators out, so it needs a confirmation.
    Held,
}

impl UndoEffect {
    pub(crate) fn kept(why: &str) -> UndoEffect {
        UndoEffect::Kept(why.to_owned())
    }

    /// Marks a change as harmful.
    pub(crate) fn with_harm(self, harm: Option<Risk>) -> UndoEffect {
        match (self, harm) {
            (UndoEffect::Undone(verb), Some(harm)) => UndoEffect::Harmful(verb, harm),
            (effect, _) => effect,
        }
    }

    /// Says what a change consists of.
    pub(crate) fn with_details(self, details: Vec<String>) -> UndoEffect {
        match self {
            UndoEffect::Undone(_) | UndoEffect::Harmful(..) if !details.is_empty() => {
                UndoEffect::Detailed(Box::new(self), details)
            }
            effect => effect,
        }
    }

    /// Whether the undo has changed its part.
    pub(crate) fn has_changed(&self) -> bool {
        matches!(self, UndoEffect::Undone(_) | UndoEffect::Harmful(..) | UndoEffect::Detailed(..))
    }

    /// Whether the part stays although it is not as it was before.
    pub(crate) fn is_kept(&self) -> bool {
        matches!(self, UndoEffect::Kept(_) | UndoEffect::Needed(_) | UndoEffect::NoWayBack(_))
    }

    /// The part is no longer as the agent has left it.
    pub(crate) fn changed_by_others() -> UndoEffect {
        UndoEffect::kept("changed by others")
    }
}

impl UndoJob {
    pub(crate) fn is_rollback(&self) -> bool {
        self.entry.is_rollback()
    }

    /// The effect if the old state cannot come back. That is news only in a rollback.
    pub(crate) fn cannot_return(&self, why: &str) -> UndoEffect {
        if self.is_rollback() {
            UndoEffect::NoWayBack(why.to_owned())
        } else {
            UndoEffect::kept(why)
        }
    }

    /// The effect of a run that leads to the old state.
    pub(crate) fn effect(&self, outcome: Outcome, verb: Verb) -> Result<UndoEffect, String> {
        match outcome {
            Outcome::Unchanged => Ok(UndoEffect::Nothing),
            Outcome::NotYet(why) if self.cx.apply => Err(why),
            _ => Ok(UndoEffect::Undone(verb)),
        }
    }

    /// Runs the entry's resource once, with the fields of the ledger and with `more`.
    pub(crate) async fn run_with(
        &self,
        kind: &Kind,
        more: Vec<(String, Value)>,
        verb: Verb,
    ) -> Result<UndoEffect, String> {
        let mut fields = self.entry.owner.fields();
        fields.extend(more);
        let Ok(resource) = kind.build(&self.entry.owner.id(), &fields) else {
            return Ok(UndoEffect::kept("quorate cannot set the old value"));
        };
        self.effect(resource.run(&self.cx).await?, verb)
    }

    /// Hands content that the undo removes to `quorate copy`, unless it may have a secret.
    pub(crate) fn keep_copy(&self, path: std::path::PathBuf, content: Vec<u8>) {
        if self.cx.apply && !self.entry.owner.secret {
            self.cx.outbox.replaced(Replaced::new(path, content));
        }
    }

    /// Replaces the old state in the ledger, for an entry that outlasts its undo. This blocks.
    pub(crate) fn amend(&self, before: impl serde::Serialize) {
        let Some(ledger) = self.needs.ledger.as_ref().filter(|_| self.cx.apply) else { return };
        if let Some(entry) = ledger.with(|all| all.get(&self.entry.n).cloned()) {
            // The undo is right without it.
            drop(ledger.add(vec![Entry { before: serde_json::json!(before), ..entry }], false));
        }
    }

    /// Does blocking work on another thread.
    pub(crate) async fn blocking(&self, work: BlockingUndo) -> Result<UndoEffect, String> {
        let job = self.clone();
        quorate_machine::blocking::blocking(move || work(&job)).await
    }
}

/// The undo of a kind whose results always stay. The text is the reason.
#[derive(Debug)]
pub(crate) struct Stays(pub(crate) &'static str);

#[async_trait]
impl Undo for Stays {
    fn claims(&self, id: &ResourceId, _: &Fields) -> Vec<Claim> {
        vec![Claim::new(id.to_string(), Part::Result)]
    }

    fn acts(&self, _: &Fields) -> bool {
        false
    }

    async fn undo(&self, _: &UndoJob) -> Result<UndoEffect, String> {
        Ok(UndoEffect::kept(self.0))
    }
}

/// The undo of the kind with this name.
pub fn find_undo(kind: &str) -> Option<&'static dyn Undo> {
    super::find(kind)?.undo
}

/// The profile of an entry. That of an unknown kind is the default.
pub fn profile_of(entry: &Entry) -> Profile {
    find_undo(&entry.kind).map(|undo| undo.profile(entry)).unwrap_or_default()
}

/// Whether a resource removes its object. Such a resource brings nothing back when it leaves.
pub fn removes(fields: &Fields) -> bool {
    matches!(str_field(fields, "state"), Some("absent" | "uninstalled"))
}

/// Whether a resource deletes a path, or the unmanaged files below it.
pub fn deletes_files(id: &ResourceId, fields: &Fields) -> bool {
    id.kind() == "file" && (removes(fields) || flag(fields, "purge"))
}

/// Whether a resource with these fields replaces a content or a password that others have set.
pub fn overwrites(fields: &Fields) -> bool {
    let written = ["content", "source", "template", "fragments", "url", "password"];
    !flag(fields, "once")
        && !removes(fields)
        && written.iter().any(|name| fields.contains_key(name))
}

/// Whether the `new` fields overwrite what `once` in the `old` ones has protected.
pub fn drops_once(old: &Fields, new: &Fields) -> bool {
    flag(old, "once") && overwrites(new)
}

/// Makes an entry for each claim of the running resource that has none, apart from those on files.
/// `before` gives the present state of a part, or `None` if it needs no entry.
pub(crate) async fn record(
    cx: &Context,
    before: impl Fn(&Part) -> Option<Json>,
) -> Result<(), String> {
    let id = cx.in_graph.id().clone();
    let Some((recorder, undo)) = cx.recorder.clone().zip(find_undo(id.kind())) else {
        return Ok(());
    };
    let mut claims = undo.claims(&id, &recorder.fields);
    claims.retain(|claim| claim.path().is_none() && recorder.ledger.open(claim).is_none());
    let new: Vec<_> = claims.into_iter().filter_map(|it| Some((before(&it.aspect)?, it))).collect();
    let Some(object) = new.first().map(|(_, claim)| claim.object.clone()) else { return Ok(()) };
    blocking(move || {
        let mut notes = recorder.start_notes(&object);
        for (before, claim) in new {
            notes.record_original(id.kind(), &claim.aspect, before);
        }
        notes.save()
    })
    .await
}

/// Notes that a resource has run whose result has no old state.
pub(crate) async fn record_lasting(cx: &Context) -> Result<(), String> {
    record(cx, |_| Some(Json::Null)).await
}

impl Entry {
    /// Whether an undo leaves the part as it is, because there is no state to go back to.
    pub fn lacks_original(&self) -> bool {
        self.adopted && !find_undo(&self.kind).is_some_and(Undo::needs_no_original)
    }
}
