//! What all kinds share in order to undo their changes.
//!
//! At its first run, a resource tells the `recorder` how it has found each part that it manages.
//! The `file` keeps these entries. When no resource claims a part any more, a `step` hands the
//! entry back to its kind's [`Undo`]. The module `crate::undo` decides when that happens,
//! from the `profile` that the kind gives. An undo spares what `needs` finds. An object that is in
//! the way of a new resource goes and returns in a `replacement`. An old line or setting gives
//! way to a new one in a single write, the `swap`. A dry run of a step gives a `forecast`,
//! which names the `past` that returns. A `settled` file is read only as far as necessary.
//!
//! An undo is not always the exact reverse. That of a created user also takes its groups away, and
//! that of a package leaves its dependencies installed.

mod batch;
mod collected;
mod effects;
mod entry;
mod file;
mod forecast;
mod format;
mod needs;
mod past;
mod profile;
mod recorder;
mod replacement;
mod settled;
mod shared_owner;
mod step;
mod swap;

use std::fmt::Debug;
use std::path::Path;
use std::sync::Arc;

use async_trait::async_trait;
use sha2::{Digest, Sha256};

pub(crate) use self::batch::{Batch, BatchMember};
pub use self::collected::{CollectedFrom, SelectionBasis};
pub use self::entry::{Basis, Deploy, Entry, Fate, Hold, Owner, Part, Reason};
pub(crate) use self::entry::{Claim, fields_of, stored};
pub use self::file::{Entries, Ledger, Revision, View};
pub use self::forecast::{OtherChanges, Passage, UndoForecast};
pub(crate) use self::needs::Needs;
pub use self::past::{ObjectOrigin, returning};
pub(crate) use self::profile::{Patience, Profile, Room, Stage};
pub use self::recorder::{Describer, Recorder};
pub(crate) use self::recorder::{Notes, record, record_lasting};
pub use self::replacement::Replacement;
pub(crate) use self::replacement::{Hindrance, Obstacles};
pub use self::settled::Settlement;
pub use self::shared_owner::SharedOwner;
pub(crate) use self::step::Refusal;
pub use self::step::{Report, SECRET, Step, UNDO, UNDONE_KIND, Verdict};
pub(crate) use self::swap::Swapped;
pub use self::swap::{OldEdits, Predecessors, Swap};
use crate::gate::Risk;
use crate::kind::fields::flag;
use crate::kind::{Context, Kind, Outcome, Replaced, str_field};
use crate::kinds::account::access::{self, Loss};
use crate::kinds::account::rules;
use crate::kinds::pkg::repository;
use quorate_base::ident::ResourceId;
use quorate_base::spec::{Fields, Value};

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
    async fn is_in_the_way(&self, _job: &Job, _new: &Newcomer, has_failed: bool) -> bool {
        has_failed
    }

    /// The state from before quorate that this change of an entry brings back, in a few words.
    fn returning(&self, entry: &Entry, verb: Verb) -> Option<String> {
        past::old_state(entry, verb)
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
    async fn undo(&self, job: &Job) -> Result<Effect, String>;

    /// [`Undo::undo`] as a function that blocks. A step then undoes many entries on one thread.
    fn blocking(&self) -> Option<BlockingUndo> {
        None
    }

    /// The undo of a line or a setting in memory, if the resources of this kind can [`Swap`].
    fn in_text(&self) -> Option<TextUndo> {
        None
    }
}

pub(crate) type BlockingUndo = fn(&Job) -> Result<Effect, String>;

/// The content of a file without an edit, or the effect of an undo that changes nothing.
pub(crate) type Reverted = Result<(Vec<u8>, Verb), Effect>;

/// Fails if the entry is damaged.
pub(crate) type TextUndo = fn(&Entry, &[u8]) -> Result<Reverted, String>;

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
pub struct Job {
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
pub enum Effect {
    /// The part is as it was before.
    Nothing,
    Undone(Verb),
    /// The part is undone, and that does harm.
    Harmful(Verb, Risk),
    /// A change, with words for a preview. They describe the harm of the step. If that does none,
    /// they name a state from before quorate.
    Detailed(Box<Effect>, Vec<String>),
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

impl Effect {
    pub(crate) fn kept(why: &str) -> Effect {
        Effect::Kept(why.to_owned())
    }

    /// Marks a change as harmful.
    pub(crate) fn with_harm(self, harm: Option<Risk>) -> Effect {
        match (self, harm) {
            (Effect::Undone(verb), Some(harm)) => Effect::Harmful(verb, harm),
            (effect, _) => effect,
        }
    }

    /// Says what a change consists of.
    pub(crate) fn with_details(self, details: Vec<String>) -> Effect {
        match self {
            Effect::Undone(_) | Effect::Harmful(..) if !details.is_empty() => {
                Effect::Detailed(Box::new(self), details)
            }
            effect => effect,
        }
    }

    /// Whether the undo has changed its part.
    pub(crate) fn has_changed(&self) -> bool {
        matches!(self, Effect::Undone(_) | Effect::Harmful(..) | Effect::Detailed(..))
    }

    /// Whether the part stays although it is not as it was before.
    pub(crate) fn is_kept(&self) -> bool {
        matches!(self, Effect::Kept(_) | Effect::Needed(_) | Effect::NoWayBack(_))
    }

    /// The part is no longer as the agent has left it.
    pub(crate) fn changed_by_others() -> Effect {
        Effect::kept("changed by others")
    }
}

impl Job {
    pub(crate) fn is_rollback(&self) -> bool {
        self.entry.is_rollback()
    }

    /// Whether the undo must be held, because this loss would close the last way into the host. No
    /// trigger counts as a confirmation of that.
    pub(crate) fn locks_out(&self, loss: Loss<'_>) -> Result<bool, String> {
        Ok(!self.entry.may_lock_out && access::closes_last_way(&[loss], &self.cx)?)
    }

    /// The effect if the old state cannot come back. That is news only in a rollback.
    pub(crate) fn cannot_return(&self, why: &str) -> Effect {
        if self.is_rollback() { Effect::NoWayBack(why.to_owned()) } else { Effect::kept(why) }
    }

    /// Why the file at `path` must not get this content. This blocks.
    pub(crate) fn objection_to(&self, path: &Path, new: &[u8]) -> Result<Option<Effect>, String> {
        if let Some(why) = repository::objection_to_undo(path, new, self) {
            return Ok(Some(self.cannot_return(&why)));
        }
        Ok(self.locks_out(Loss::Content(path, new))?.then_some(Effect::Held))
    }

    /// The effect of a run that leads to the old state.
    pub(crate) fn effect(&self, outcome: Outcome, verb: Verb) -> Result<Effect, String> {
        match outcome {
            Outcome::Unchanged => Ok(Effect::Nothing),
            Outcome::NotYet(why) if self.cx.apply => Err(why),
            _ => Ok(Effect::Undone(verb)),
        }
    }

    /// Runs the entry's resource once, with the fields of the ledger and with `more`.
    pub(crate) async fn run_with(
        &self,
        kind: &Kind,
        more: Vec<(String, Value)>,
        verb: Verb,
    ) -> Result<Effect, String> {
        let mut fields = self.entry.owner.fields();
        fields.extend(more);
        let Ok(resource) = kind.build(&self.entry.owner.id(), &fields) else {
            return Ok(Effect::kept("quorate cannot set the old value"));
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
    pub(crate) async fn blocking(&self, work: BlockingUndo) -> Result<Effect, String> {
        let job = self.clone();
        crate::machine::atomic_write::blocking(move || work(&job)).await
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

    async fn undo(&self, _: &Job) -> Result<Effect, String> {
        Ok(Effect::kept(self.0))
    }
}

/// The undo of the kind with this name.
pub fn of(kind: &str) -> Option<&'static dyn Undo> {
    crate::kind::find(kind)?.undo
}

/// The profile of an entry. That of an unknown kind is the default.
pub fn profile(entry: &Entry) -> Profile {
    of(&entry.kind).map(|undo| undo.profile(entry)).unwrap_or_default()
}

/// The profile for the undo of a line or a setting, which may end an access.
pub(crate) fn profile_of_edit(entry: &Entry) -> Profile {
    let concerns_access = entry.claim.path().is_some_and(access::depends_on);
    Profile { concerns_access, ..Profile::waiting_for(Patience::Successor) }
}

/// [`Undo::may_restore`] for a kind whose resources write into files.
pub(crate) fn may_restore_rules(claims: &[Claim]) -> Option<Risk> {
    claims.iter().find_map(|claim| match &claim.aspect {
        Part::Tree(_) => rules::harm_in(claim.path()?),
        part if *part == Part::Content || part.is_edit() => rules::harm_at(claim.path()?),
        _ => None,
    })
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

/// The SHA-256 in hexadecimal digits. The ledger has only digests of what the agent writes into
/// files, because that may be secret.
pub fn digest(bytes: impl AsRef<[u8]>) -> String {
    hex::encode(Sha256::digest(bytes))
}

/// Bytes that are base64 in JSON.
#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(into = "String", try_from = "String")]
pub(crate) struct Bytes(pub(crate) Vec<u8>);

impl From<Bytes> for String {
    fn from(bytes: Bytes) -> String {
        base64::Engine::encode(&base64::prelude::BASE64_STANDARD, bytes.0)
    }
}

impl TryFrom<String> for Bytes {
    type Error = base64::DecodeError;

    fn try_from(text: String) -> Result<Bytes, Self::Error> {
        base64::Engine::decode(&base64::prelude::BASE64_STANDARD, text).map(Bytes)
    }
}
