//! One export of one host: its address, its topic and its content. All other modules of the
//! exchange share these types.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use super::records;
use crate::ident::{HostName, ResourceId};
use crate::spec::{Fields, HostSelector};

/// The default channel of an export.
pub const DEFAULT_CHANNEL: &str = "default";

/// The address of an export in the store. Host, kind, name and channel come from the key alone, so
/// a record cannot forge them.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Address {
    /// The channel that the export is published in.
    pub channel: String,
    /// The kind. This agent may not know it.
    pub kind: String,
    /// The host that exports it.
    pub from: HostName,
    /// The name that it is published under.
    pub name: String,
}

impl Address {
    /// The topic under which hosts follow this export.
    pub fn slot(&self) -> ExportTopic {
        ExportTopic::new(&self.channel, &self.kind)
    }

    /// The identity that the resource has on this host, unless a rule renames it.
    pub fn id(&self) -> ResourceId {
        ResourceId::new(self.kind.as_str(), self.name.as_str())
    }
}

/// A channel and a kind. This is the smallest unit that a host can follow.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ExportTopic {
    /// The channel.
    pub channel: String,
    /// The kind.
    pub kind: String,
}

impl ExportTopic {
    /// Creates a topic.
    pub fn new(channel: &str, kind: &str) -> Self {
        ExportTopic { channel: channel.to_owned(), kind: kind.to_owned() }
    }

    /// Reads `CHANNEL/KIND`.
    pub fn parse(text: &str) -> Option<Self> {
        let (channel, kind) = text.split_once('/')?;
        (!channel.is_empty() && !kind.is_empty()).then(|| ExportTopic::new(channel, kind))
    }
}

impl fmt::Display for ExportTopic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.channel, self.kind)
    }
}

/// The content of a record, as far as this agent understands it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Content {
    /// The fields, checked against the record's digest but not yet against the kind.
    Fields(Fields),
    /// Fields, some of which only certain hosts can read.
    Sealed(Arc<records::record::Sealed>),
    /// A record in a newer format. It is listed, but not applied. The text names the format
    /// (`record version 9`).
    Unknown(String),
    /// An invalid record, which is not applied. The text gives the reason.
    Broken(String),
}

impl Content {
    /// The fields that every host can read, if there are any.
    pub fn open(&self) -> Option<&Fields> {
        match self {
            Content::Fields(fields) => Some(fields),
            Content::Sealed(sealed) => Some(&sealed.open),
            Content::Unknown(_) | Content::Broken(_) => None,
        }
    }
}

/// One live export of one host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Export {
    /// Its address in the store.
    pub address: Address,
    /// Its content.
    pub content: Content,
    /// The revision of its last change.
    pub revision: i64,
    /// Its labels.
    pub labels: BTreeMap<String, String>,
    /// The hosts that may collect it.
    pub to: HostSelector,
}

/// The properties of one host in the site.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct HostInfo {
    /// The labels that an operator gave it.
    pub labels: BTreeMap<String, String>,
    /// Whether the host has proved its identity to the store.
    pub authenticated: bool,
    /// Whether an operator has withdrawn its exports for good.
    pub decommissioned: bool,
}

/// A list of live exports. It is cheap to clone, and cheap to change while it has only one owner.
pub type Exports = Arc<Vec<Arc<Export>>>;
