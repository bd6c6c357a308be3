//! The lines of the ledger, in format version 1.

use std::collections::BTreeMap;
use std::path::Path;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

use super::snapshot::{DIRECTORY, LINK, MISSING};
use super::{CollectedFrom, SharedOwner};
use crate::names::ARCHIVE;
use crate::risk::{Consequence, Returning, Risk};
use quorate_base::ident::ResourceId;
use quorate_base::spec::{Fields, Value};

/// A part of an object that a resource can manage by itself.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Part {
    /// The old value says whether the object was there.
    Existence,
    Content,
    Owner,
    Group,
    Mode,
    /// The line break that an edit has added to the last line of a file.
    LineBreak,
    /// The heading that an edit has added for a setting.
    Section(String),
    /// The line with this digest.
    Line(String),
    Setting(String),
    /// The copy of this directory. It is only claimed; each of its files has its own entries.
    Tree(String),
    /// A property of something other than a file.
    Field(String),
    /// Whatever a run has done.
    /// The entry stays with a resource of the same `creates`, or the same name and `undocmd`.
    Result,
}

impl Part {
    pub fn field(name: &str) -> Part {
        Part::Field(name.to_owned())
    }

    /// Whether the part is there for the sake of other parts, and must outlast them.
    pub fn is_frame(&self) -> bool {
        matches!(self, Part::Existence | Part::LineBreak | Part::Section(_))
    }

    pub fn is_in_content(&self) -> bool {
        matches!(self, Part::LineBreak | Part::Section(_) | Part::Line(_) | Part::Setting(_))
    }

    /// Whether the part is a line or a setting itself, and not something around it.
    pub fn is_edit(&self) -> bool {
        matches!(self, Part::Line(_) | Part::Setting(_))
    }

    pub fn is_attribute(&self) -> bool {
        matches!(self, Part::Owner | Part::Group | Part::Mode)
    }
}

/// One part of one object.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Claim {
    /// An absolute path, or words such as `the package nginx`.
    pub object: String,
    pub aspect: Part,
}

impl Claim {
    pub fn new(object: impl Into<String>, aspect: Part) -> Claim {
        Claim { object: object.into(), aspect }
    }

    pub(crate) fn all(object: &str, parts: impl IntoIterator<Item = Part>) -> Vec<Claim> {
        parts.into_iter().map(|part| Claim::new(object, part)).collect()
    }

    pub fn path(&self) -> Option<&Path> {
        self.object.starts_with('/').then(|| Path::new(&self.object))
    }

    /// Whether the part is a state of something other than a file. A command has no state.
    pub fn is_property(&self) -> bool {
        self.path().is_none() && self.aspect != Part::Result
    }
}

/// How a part was before the agent managed it.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Entry {
    /// A later entry has a higher number. A later line with the same number replaces this one.
    pub n: u64,
    /// The kind that undoes the entry.
    pub kind: String,
    #[serde(flatten)]
    pub claim: Claim,
    /// The old state, in a form that the kind defines.
    pub before: Json,
    /// What the agent has put there, or was about to. Anything else comes from others.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub written: Vec<String>,
    /// The deploy that has made the entry.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deploy: Option<Deploy>,
    pub fate: Fate,
    /// Set for a created file once no resource decides its content any more.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub released: bool,
    /// Whether the agent has created a directory. Version 0.4 has not noted that.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub directory: bool,
    /// Set if the resource has left for another cause than a deploy. A rollback then holds it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub doubt: Option<Hold>,
    /// For an `undocmd`: see [`Entry::last_deploy`]. Otherwise it is set when the resource leaves,
    /// to the number before that of the deploy which has removed it, until `deploy` is rolled back.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub declared_by: Option<u64>,
    /// For an `undocmd`: whether `deploy` has only taken the entry over from a rolled-back deploy.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub inherited: bool,
    /// Whether the agent has managed the part before it had a ledger. `before` is then no original.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub adopted: bool,
    /// Whether the undo belongs to a rollback. A hold and its confirmation do not change that.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub in_rollback: bool,
    /// Whether an operator has confirmed that the undo locks the administrators out.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub may_lock_out: bool,
    /// The resources of the other sites on this machine that claim the part too.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub sharers: Vec<Owner>,
    #[serde(flatten)]
    pub owner: SharedOwner,
}

impl Entry {
    /// A managed entry that has no number and no deploy yet.
    pub fn new(kind: &str, claim: Claim, before: Json, owner: SharedOwner) -> Entry {
        Entry {
            n: 0,
            kind: kind.to_owned(),
            claim,
            before,
            written: Vec::new(),
            deploy: None,
            fate: Fate::Managed,
            released: false,
            directory: false,
            doubt: None,
            declared_by: None,
            inherited: false,
            adopted: false,
            in_rollback: false,
            may_lock_out: false,
            sharers: Vec::new(),
            owner,
        }
    }

    pub fn is_due(&self) -> bool {
        matches!(self.fate, Fate::Due(_))
    }

    /// Whether the due undo restores the state before a deploy, instead of ending a resource.
    pub fn is_rollback(&self) -> bool {
        self.fate == Fate::Due(Reason::Rollback)
            || (self.fate == Fate::Due(Reason::Confirmed) && self.in_rollback)
    }

    /// The entry with a fate that ends its undo, and so all that was decided about that.
    #[must_use]
    pub fn with_fate(&self, fate: Fate) -> Entry {
        Entry { fate, in_rollback: false, may_lock_out: false, ..self.clone() }
    }

    /// The entry after an operator has overruled its hold, and only that one.
    #[must_use]
    pub fn confirmed(&self) -> Entry {
        let may_lock_out = self.fate == Fate::Held(Hold::Lockout);
        Entry { fate: Fate::Due(Reason::Confirmed), may_lock_out, ..self.clone() }
    }

    /// Whether the entry stands for a file whose content others may have written since `once`.
    pub fn is_protected_by_once(&self) -> bool {
        self.claim.aspect == Part::Existence && self.owner.has_once() && self.is_open()
    }

    pub fn is_done(&self) -> bool {
        matches!(self.fate, Fate::Done { .. })
    }

    /// Whether the undo is held, or has not succeeded yet.
    pub fn is_waiting(&self) -> bool {
        matches!(self.fate, Fate::Held(_) | Fate::Due(_))
    }

    pub(crate) fn before<T: DeserializeOwned>(&self) -> Result<T, String> {
        T::deserialize(&self.before).map_err(|_| {
            "its entry in the ledger is damaged; drop it with `quorate undo --forget`".to_owned()
        })
    }

    /// The number of the last deploy that has declared the `undocmd`, or 0 for a local graph file.
    pub fn last_deploy(&self) -> u64 {
        self.declared_by.or(self.deploy.as_ref().map(|deploy| deploy.id)).unwrap_or_default()
    }

    /// Whether the entry says that the agent has created its object.
    pub fn is_creation(&self) -> bool {
        self.claim.aspect == Part::Existence && self.before == false
    }

    /// The directory with a final slash, if the entry stands for all files of an archive in it.
    pub fn unpacked_into(&self) -> Option<&str> {
        self.claim.object.strip_suffix('*').filter(|_| self.kind == ARCHIVE)
    }

    /// Whether the resource exists to manage such objects. A line creates a file only on its way.
    pub fn is_purpose_of_owner(&self) -> bool {
        let owner = self.owner.id();
        self.kind == owner.kind() || matches!(owner.kind(), ARCHIVE | "repository")
    }

    /// Whether the entry of a created file also stands for its content.
    pub fn holds_content(&self) -> bool {
        self.is_creation() && !self.written.is_empty() && !self.released
    }

    /// Whether the agent has put a symbolic link at the path.
    pub fn is_link(&self) -> bool {
        self.written.last().is_some_and(|token| token.starts_with(LINK))
    }

    /// Whether the agent has put a file or a link at the path, so that nothing can be below it.
    pub fn is_no_directory(&self) -> bool {
        let is_whole = matches!(self.claim.aspect, Part::Existence | Part::Content);
        let token = self.written.last().map(String::as_str);
        is_whole
            && self.claim.path().is_some()
            && !matches!(token, None | Some(DIRECTORY | MISSING))
    }

    /// Whether the path that the agent has created is a directory, if that is known.
    pub fn created_directory(&self) -> Option<bool> {
        if !self.is_creation() || self.claim.path().is_none() {
            return None;
        }
        if self.is_no_directory() {
            return Some(false);
        }
        let is_named = self.owner.id().name().strip_suffix('/') == Some(&self.claim.object);
        (self.directory || is_named).then_some(true)
    }

    /// Whether a resource that claims the part goes on with this entry.
    pub fn is_open(&self) -> bool {
        !matches!(self.fate, Fate::Left | Fate::Done { .. })
    }
}

/// A deploy. A restored store can use a number again, so the digest belongs to it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Deploy {
    pub id: u64,
    /// The first digits of its SHA-256.
    pub(crate) digest: String,
}

impl Deploy {
    pub fn new(id: u64, sha256: &str) -> Deploy {
        Deploy { id, digest: sha256.chars().take(12).collect() }
    }
}

/// Where an entry stands.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Fate {
    /// A resource claims the part.
    Managed,
    /// The resource has left, and the part stays. A rollback can still undo it.
    Left,
    Held(Hold),
    Due(Reason),
    /// The entry stays until the services have had their refresh.
    Done {
        changed: bool,
    },
}

/// Why an entry is undone.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Reason {
    Gone,
    /// An operator has run `quorate undo --apply`.
    Confirmed,
    Rollback,
}

/// Why an undo waits for an operator.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "kebab-case")]
pub enum Hold {
    #[error("too many resources have left at once")]
    TooMany,
    #[error("a label has changed")]
    Label,
    #[error("a fact, an export or an output has changed")]
    Input,
    #[error("the graph has another name")]
    OtherGraph,
    #[error("the graph file is empty, and is no site")]
    EmptyFile,
    #[error("the host has lost its deploy")]
    LostDeploy,
    #[error("it would lock out root or the only administrator")]
    Lockout,
    #[error("its command has never succeeded")]
    NeverSucceeded,
    #[error("the file of its role is empty")]
    EmptyRole,
    /// Only version 0.9 and earlier ones have held an undo for this reason.
    #[error("no deploy or rollback has shown its `undocmd`")]
    Unseen,
    #[error("it needs confirmation")]
    Unconfirmed,
    /// Only a declared resource is held for this reason, so no ledger has it.
    #[error("the rollback would give a revoked access back")]
    Revoked,
}

impl Hold {
    pub fn because_of(risk: Risk) -> Hold {
        match risk.consequence() {
            Consequence::LocksOut => Hold::Lockout,
            Consequence::BringsBack(Returning::Access) => Hold::Revoked,
            _ => Hold::Unconfirmed,
        }
    }
}

/// The resource that has claimed a part last.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Owner {
    /// `KIND[NAME]`.
    pub resource: String,
    pub graph: String,
    /// Whether the part is undone when the resource leaves. Otherwise only a rollback undoes it.
    pub gone: bool,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub roles: Vec<String>,
    /// Resources that run before it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub after: Vec<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notifies: Vec<String>,
    /// The fields that the undo needs, such as `validate` and `undocmd`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub fields: BTreeMap<String, Json>,
    /// Whether the entry comes from a resource that removes the part, as with `state: absent`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub removes: bool,
    /// Whether the resource may have a secret.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub secret: bool,
    /// Set if a rule has made the resource of an export.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub collected: Option<CollectedFrom>,
}

impl Owner {
    /// Whether the resource has left its file to others, after it has written it once.
    pub fn has_once(&self) -> bool {
        self.fields.get("once").is_some_and(|once| *once == true)
    }

    /// Reads `KIND[NAME]`.
    pub fn parse(resource: &str) -> ResourceId {
        let parts = resource.strip_suffix(']').and_then(|text| text.split_once('['));
        let (kind, name) = parts.unwrap_or_default();
        ResourceId::new(kind, name)
    }

    pub fn undocmd(&self) -> Option<&str> {
        self.fields.get("undocmd")?.as_str()
    }

    /// The `undocmd` for a preview. The agent may no longer know a secret, so it could not hide it.
    pub(crate) fn shown_undocmd(&self) -> Option<String> {
        let command = self.undocmd()?;
        Some(if self.secret { "a command with a secret" } else { command }.to_owned())
    }
}

/// Reads fields from their form in the ledger.
pub(crate) fn fields_of(stored: &BTreeMap<String, Json>) -> Fields {
    map_of(stored).into()
}

/// The fields with these names, in their form in the ledger.
pub fn stored(fields: &Fields, names: &[&str]) -> BTreeMap<String, Json> {
    let chosen = fields.iter().filter(|(name, _)| names.contains(name));
    chosen.map(|(name, value)| (name.to_owned(), value.to_json())).collect()
}

fn map_of<'a>(map: impl IntoIterator<Item = (&'a String, &'a Json)>) -> BTreeMap<String, Value> {
    map.into_iter().filter_map(|(name, json)| Some((name.clone(), value_of(json)?))).collect()
}

fn value_of(json: &Json) -> Option<Value> {
    Some(match json {
        Json::Null => return None,
        Json::Bool(flag) => Value::Bool(*flag),
        Json::Number(number) => Value::Int(number.as_i64()?),
        Json::String(text) => Value::Str(text.clone()),
        Json::Array(items) => Value::List(items.iter().filter_map(value_of).collect()),
        Json::Object(map) => Value::Map(map_of(map)),
    })
}

/// What the graph was made of when the ledger was last compared with it. This tells why a resource
/// has left, also after a restart.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Basis {
    /// A digest of the site's files.
    pub site: String,
    pub deploy: Option<Deploy>,
    pub labels: BTreeMap<String, String>,
    pub facts: Json,
    /// The resources that had failed or were blocked, each with a digest of its fields.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub failing: BTreeMap<String, String>,
    /// The name of a local site. Empty for a deploy, and in a ledger of version 0.10.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub graph: String,
    /// The last basis of each other site that shares the machine.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub others: Vec<Basis>,
}
