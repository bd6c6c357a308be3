//! What all kinds share in order to undo their changes.
//!
//! At its first run, a resource tells the `recorder` how it has found each part that it manages.
//! The `ledger` keeps these entries. When no resource claims a part any more, a `step` hands the
//! entry back to its kind's [`Undo`]. The module `crate::undo` decides when that happens.

mod entry;
mod ledger;
mod recorder;
mod step;

use std::collections::BTreeSet;
use std::fmt::Debug;

use async_trait::async_trait;
use sha2::{Digest, Sha256};

pub(crate) use self::entry::{Basis, Claim, Deploy, Entry, Fate, Hold, Owner, Part, Reason};
pub(crate) use self::ledger::{Entries, Ledger, Revision};
pub use self::recorder::Recorder;
pub(super) use self::recorder::{Notes, record, record_lasting};
pub(crate) use self::step::{Report, SECRET, Step, UNDO, Verdict};
use super::{Context, Kind, Outcome, Replaced, str_field};
use crate::ident::ResourceId;
use crate::spec::{Fields, Value};

/// How a kind undoes its changes.
#[async_trait]
pub(crate) trait Undo: Debug + Sync {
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

    /// Undoes one entry, unless this is a dry run.
    async fn undo(&self, job: &Job) -> Result<Effect, String>;
}

/// The undo of one entry.
#[derive(Clone)]
pub(crate) struct Job {
    pub(super) entry: Entry,
    pub(super) cx: Context,
    /// The objects that the agent has created, and that are undone at the same time.
    pub(super) leaving: std::sync::Arc<BTreeSet<String>>,
}

/// A change as a plan and as a result, such as `delete` and `deleted`.
pub(super) type Verb = [&'static str; 2];
pub(super) const DELETE: Verb = ["delete", "deleted"];
pub(super) const REMOVE: Verb = ["remove", "removed"];
pub(super) const PUT_BACK: Verb = ["put back", "put back"];

/// The result of undoing one entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Effect {
    /// The part is as it was before.
    Nothing,
    Undone(Verb),
    /// The part stays, for this reason.
    Kept(String),
    /// The undo could lock the administrators out, so it needs a confirmation.
    Held,
}

impl Effect {
    pub(super) fn kept(why: &str) -> Effect {
        Effect::Kept(why.to_owned())
    }

    /// The part is no longer as the agent has left it.
    pub(super) fn changed_by_others() -> Effect {
        Effect::kept("changed by others")
    }
}

impl Job {
    pub(super) fn is_rollback(&self) -> bool {
        self.entry.fate == Fate::Due(Reason::Rollback)
    }

    pub(super) fn is_confirmed(&self) -> bool {
        self.entry.fate == Fate::Due(Reason::Confirmed)
    }

    /// The effect of a run that leads to the old state.
    pub(super) fn effect(&self, outcome: Outcome, verb: Verb) -> Result<Effect, String> {
        match outcome {
            Outcome::Unchanged => Ok(Effect::Nothing),
            Outcome::NotYet(why) if self.cx.apply => Err(why),
            _ => Ok(Effect::Undone(verb)),
        }
    }

    /// Runs the entry's resource once, with the fields of the ledger and with `more`.
    pub(super) async fn run_with(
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
    pub(super) fn keep_copy(&self, path: std::path::PathBuf, content: Vec<u8>) {
        if self.cx.apply && !self.entry.owner.secret {
            self.cx.outbox.replaced(Replaced::new(path, content));
        }
    }

    /// Does blocking work on another thread.
    pub(super) async fn blocking(
        &self,
        work: fn(&Job) -> Result<Effect, String>,
    ) -> Result<Effect, String> {
        let job = self.clone();
        super::atomic_write::blocking(move || work(&job)).await
    }
}

/// The undo of a kind whose results always stay. The text is the reason.
#[derive(Debug)]
pub(super) struct Stays(pub(super) &'static str);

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
pub(crate) fn of(kind: &str) -> Option<&'static dyn Undo> {
    super::find(kind)?.undo
}

/// Whether a resource removes its object. Such a resource brings nothing back when it leaves.
pub(crate) fn removes(fields: &Fields) -> bool {
    matches!(str_field(fields, "state"), Some("absent" | "uninstalled"))
}

/// The SHA-256 in hexadecimal digits. The ledger has only digests of what the agent writes into
/// files, because that may be secret.
pub(crate) fn digest(bytes: impl AsRef<[u8]>) -> String {
    hex(&Sha256::digest(bytes))
}

pub(super) fn hex(bytes: &[u8]) -> String {
    let digits = bytes.iter().flat_map(|byte| [byte >> 4, byte & 15]);
    let mut text = String::with_capacity(2 * bytes.len());
    text.extend(digits.filter_map(|digit| char::from_digit(digit.into(), 16)));
    text
}

/// Bytes that are base64 in JSON.
#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(into = "String", try_from = "String")]
pub(super) struct Bytes(pub(super) Vec<u8>);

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
