//! The requests that an agent receives on its socket, and the agent's answers. The requests concern
//! hosts, exports and the export policy. Later versions must stay compatible, so the only permitted
//! change is to add fields.

pub mod document;
pub mod listing;
pub mod purge;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

use self::listing::Row;
use crate::locks::LockRow;
use quorate_base::store::host_settings::HostWithdrawals;

/// A request to the agent. The agent answers it once, and may take up to [`PATIENCE`] (one minute).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Request {
    /// Lists all hosts.
    Hosts,
    /// Changes the labels of a host.
    Label {
        /// The name of the host.
        host: String,
        /// Labels to set.
        set: BTreeMap<String, String>,
        /// Labels to remove.
        unset: Vec<String>,
    },
    /// Records what a change of labels or of the policy does to the exports of a host.
    NoteWithdrawals {
        /// The name of the exporting host.
        host: String,
        /// The exports that leave or return.
        withdrawals: HostWithdrawals,
    },
    /// Takes a host out of service, so that its exports are ignored.
    Decommission {
        /// The name of the host.
        host: String,
        /// Whether to undo the decommissioning instead.
        undo: bool,
    },
    /// Lists the restart locks.
    Locks,
    /// Releases the restart locks of a host.
    ReleaseLocks {
        /// The name of the host.
        host: String,
    },
    /// Shows the export policy.
    Policy,
    /// Replaces or removes the export policy.
    SetPolicy {
        /// The new policy in the format of the store, or `None` to remove it.
        policy: Option<Json>,
    },
    /// Lists records in the store.
    Exports {
        /// Restricts the list to the exports of the host with this name.
        from: Option<String>,
        /// Only records of this channel.
        channel: Option<String>,
        /// Only records of this kind.
        kind: Option<String>,
        /// Only records with this name.
        name: Option<String>,
        /// Whether each listed record also shows the fields of the exported resource.
        in_full: bool,
    },
    /// Locks a host out: decommissions it and revokes its certificates.
    Expel {
        /// The name of the host.
        host: String,
    },
    /// Shows or changes etcd authentication.
    Auth(AuthVerb),
    /// Removes the export records of offline or decommissioned hosts from the store.
    Purge {
        /// The host whose export records are removed. With `None`, the purge removes only expired
        /// exports and the exports of decommissioned hosts.
        from: Option<String>,
        /// If true, the agent lists the matching records but does not remove them.
        dry: bool,
    },
}

/// How long the agent may take to answer. The limit is high because large stores are slow to read.
pub const PATIENCE: Duration = Duration::from_secs(60);

/// An answer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Answer {
    /// All hosts, sorted by name.
    Hosts(Vec<HostRow>),
    /// The restart locks, sorted by name.
    Locks(Vec<LockRow>),
    /// The policy.
    Policy(PolicyView),
    /// The requested export records, sorted by host, kind and name.
    Exports(Listing),
    /// The state of etcd authentication.
    Auth(AuthRow),
    /// The records that were removed, or that a dry run found.
    Purged(Listing),
    /// The request succeeded. The text is a one-sentence message for the user.
    Said(String),
    /// The request was rejected. The message gives the reason and the next step.
    Refused(String),
    /// The request failed or timed out.
    Failed(String),
}

/// The properties of one host.
#[derive(Clone, Debug, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct HostRow {
    /// The name of the host.
    pub host: String,
    /// Whether the host has a presence record. If so, the host is online.
    pub present: bool,
    /// Whether an operator has taken the host out of service.
    pub decommissioned: bool,
    /// Whether the host has published a public key. If so, fields can be encrypted for this host.
    pub sealable: bool,
    /// The labels that an operator has set on the host.
    pub labels: BTreeMap<String, String>,
    /// The number of the host's export records in the store.
    pub exports: usize,
    /// The facts that the host's agent has stored last.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub facts: Option<serde_json::Value>,
    /// The newest language of graph files that the host's agent knows.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub language: Option<u32>,
    /// When an offline host was last seen, in seconds since 1970.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_seen: Option<u64>,
}

/// The policy as the store holds it.
#[derive(Clone, Debug, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct PolicyView {
    /// The store revision of the policy's last change, or 0 if there is no policy.
    pub revision: i64,
    /// The policy in the format of the store, or `None` if there is none.
    pub policy: Option<Json>,
    /// Why the policy cannot be read.
    pub unreadable: Option<String>,
}

/// Requests about etcd authentication.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum AuthVerb {
    /// Shows the current state of etcd authentication.
    Status,
    /// Enables authentication. If it is already enabled, updates the permissions of all hosts.
    Enable {
        /// Additional channels that hosts may write to. Channels that are in use or named in the
        /// policy are always included.
        channels: BTreeSet<String>,
    },
    /// Disables authentication.
    Disable,
    /// Revokes the certificates of a machine that runs `quorate deploy` but has no agent.
    Revoke {
        /// The name of the machine whose certificates are revoked.
        name: String,
    },
}

/// The state of etcd authentication.
#[derive(Clone, Debug, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct AuthRow {
    /// Whether authentication is enabled.
    pub on: bool,
    /// The host whose agent enabled authentication.
    pub by: Option<String>,
    /// The time when authentication was enabled, in seconds since 1970.
    pub at: Option<u64>,
    /// The store revision at which etcd authentication took effect.
    pub proved: Option<i64>,
    /// The names of the etcd users, if this agent has the permission to list them.
    pub users: Vec<String>,
    /// The topics that each host may export to, as `CHANNEL/KIND`.
    pub grants: BTreeMap<String, Vec<String>>,
    /// The machines that have no agent but may run `quorate deploy`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub deployers: Vec<String>,
    /// The machines that have no agent and may only read.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub readers: Vec<String>,
    /// The reason why this agent cannot enable or disable etcd authentication. `None` if it can.
    pub obstacle: Option<String>,
    /// The paths of the operator's certificate and private key.
    pub certificate: Vec<String>,
    /// Why authentication does not protect the store, although it is enabled.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
}

/// A list of export records.
#[derive(Clone, Debug, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Listing {
    /// The revision of the store at which the records were read.
    pub revision: i64,
    /// The records, sorted by host, kind and name.
    pub rows: Vec<Row>,
}
