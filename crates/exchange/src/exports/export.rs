//! The types that describe one export: its address, its topic and its content. All other modules of
//! the exchange use these types.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use super::records;
use quorate_base::ident::{HostName, ResourceId};
use quorate_base::spec::{Fields, HostSelector};
use quorate_base::store::host_settings::HostWithdrawals;

/// The default channel of an export. A channel is a namespace for exports.
pub const DEFAULT_CHANNEL: &str = "default";

/// The address of an export in the store. Host, kind, name and channel are read from the store key,
/// never from the stored value. So a forged value cannot make an export appear to come from another
/// host.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Address {
    /// The channel that the export is published in.
    pub channel: String,
    /// The resource kind. It may be a kind that this agent does not support.
    pub kind: String,
    /// The exporting host.
    pub from: HostName,
    /// The name under which the export is published.
    pub name: String,
}

impl Address {
    /// The topic (channel and kind) that hosts watch to receive this export.
    pub fn topic(&self) -> ExportTopic {
        ExportTopic::new(&self.channel, &self.kind)
    }

    /// The address without its host.
    pub fn name_in_topic(&self) -> String {
        format!("{}/{}/{}", self.channel, self.kind, self.name)
    }

    /// The export's topic on its host, and the export itself, as the records of undos name them.
    pub fn paths(&self) -> [String; 2] {
        let topic = format!("{}/{}/{}", self.from, self.channel, self.kind);
        let export = format!("{topic}/{}", self.name);
        [topic, export]
    }

    /// The second of the [`Address::paths`].
    pub fn path(&self) -> String {
        let [_, export] = self.paths();
        export
    }

    /// Reads an [`Address::path`].
    pub fn from_path(path: &str) -> Option<Self> {
        let mut parts = path.splitn(4, '/');
        let from = HostName::parse(parts.next()?).ok()?;
        let channel = parts.next()?.to_owned();
        let kind = parts.next()?.to_owned();
        Some(Address { channel, kind, from, name: parts.next()?.to_owned() })
    }

    /// The kind and default name of the resource on a collecting host. A collect rule can change
    /// the name.
    pub fn id(&self) -> ResourceId {
        ResourceId::new(self.kind.as_str(), self.name.as_str())
    }
}

/// The group of all exports that have the same channel and resource kind. This is the smallest
/// group of exports that a host can watch.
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

/// The content of an export's record in the store, as far as this agent understands it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Content {
    /// The fields. They match the record's digest, but their names and types are not checked yet.
    Fields(Fields),
    /// Fields that are partly sealed (encrypted for certain hosts).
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

/// One live export of one host. An export is live until it expires.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Export {
    /// The export's address in the store.
    pub address: Address,
    /// The export's fields, or the reason why they cannot be read.
    pub content: Content,
    /// The store revision of the last change.
    pub revision: i64,
    /// The export's labels.
    pub labels: BTreeMap<String, String>,
    /// The hosts that may collect the export.
    pub to: HostSelector,
}

/// What the cluster knows about one host: its labels and its status.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct HostInfo {
    /// The labels that an operator has set on the host.
    pub labels: BTreeMap<String, String>,
    /// Whether the host has proved its identity to the store.
    pub authenticated: bool,
    /// Whether an operator has taken the host out of service. If so, the host's exports are
    /// ignored.
    pub decommissioned: bool,
    /// The labels that operators have replaced.
    pub former_labels: Vec<BTreeMap<String, String>>,
    /// What changes of labels and of the policy have done to the host's exports.
    pub withdrawals: Option<HostWithdrawals>,
}

/// A list of live exports. It is cheap to clone, and cheap to change while it has only one owner.
pub type Exports = Arc<Vec<Arc<Export>>>;
