//! Each host writes two records about its exports:
//! - The presence record shows that the host is online.
//! - The publisher record describes the host's exports.
//!
//! A record that cannot be read has no effect.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::record::{GENERATION_MAX, Life, VERSION, json, sha256};

/// The lease of a presence record, in seconds. This is enough time to restart or upgrade an agent.
pub const SESSION_SECONDS: u64 = 60;

/// Whether an export with this lifetime is live in the store. `has_session` says that its host is
/// online, and `has_lease` whether the store has the host's key for a number of seconds.
pub fn is_live(life: Life, has_session: bool, has_lease: impl FnOnce(u64) -> bool) -> bool {
    match life {
        Life::Permanent => true,
        Life::Session => has_session,
        // A dead host still counts as online when such a lifetime is over.
        Life::For(seconds) if seconds < SESSION_SECONDS => has_lease(seconds),
        Life::For(seconds) => has_session || has_lease(seconds),
    }
}

/// Identifies the agent that publishes a host's exports.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Session {
    /// A random UUID that is saved in the agent's state directory, and so survives restarts.
    pub instance: String,
    /// A random UUID that the agent generates each time it starts.
    pub run: String,
    /// The session ID. A restarted agent keeps its session ID if the host's presence record has not
    /// expired yet.
    pub session: String,
    /// The timestamp for the records that the agent writes, in seconds since 1970. It comes from
    /// the host's own clock.
    pub at: Option<u64>,
}

impl Session {
    /// Formats the session ID and the time as `SESSION@TIME` for an export record. Older agents
    /// treat this whole text as the session ID.
    pub fn stamp(&self) -> String {
        match self.at {
            Some(at) => format!("{}@{at}", self.session),
            None => self.session.clone(),
        }
    }
}

/// The publisher record: a summary of all exports of one host.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Publisher {
    v: u64,
    /// Identifies the agent that wrote this record, by the UUID saved in its state directory.
    pub instance: String,
    /// Identifies the process that wrote this record. The value is a random UUID, which changes
    /// each time the agent starts.
    pub run: String,
    /// The session ID of the agent that wrote this record. The host's exports are live as long as
    /// the host's presence record contains the same session ID.
    pub session: String,
    /// The version number ("generation") of the host's exports after the last completed update. If
    /// an export record has a higher number, it belongs to an unfinished update.
    #[serde(rename = "gen")]
    pub generation: u64,
    /// How many exports the host has published in this generation.
    pub count: usize,
    /// The digest of the set of exports. The digest is used only for display.
    pub digest: String,
    /// The topics in which the host has exports. A topic is a pair of channel and kind, written as
    /// `CHANNEL/KIND`.
    pub slots: Vec<String>,
    /// For each topic, the checksum of the host's exports. `None` for older agents, which publish
    /// no checksums.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sets: Option<BTreeMap<String, String>>,
    /// Whether the host has ended its leases on purpose, so that nobody waits for its return.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub left: bool,
}

/// The presence record. It shows that a host's agent is running.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Presence {
    v: u64,
    /// The ID of the agent's state directory.
    pub instance: String,
    /// The ID of the agent's current session.
    pub session: String,
    /// The version of the agent.
    pub version: String,
}

impl Publisher {
    /// Creates a publisher record with this generation number and no exports yet.
    pub fn new(session: &Session, generation: u64) -> Self {
        Publisher {
            v: VERSION,
            instance: session.instance.clone(),
            run: session.run.clone(),
            session: session.session.clone(),
            generation,
            count: 0,
            digest: String::new(),
            slots: Vec::new(),
            sets: None,
            left: false,
        }
    }

    /// Fills in the summary of the host's exports. `count` is the number of exports. `sets` maps
    /// each topic (`CHANNEL/KIND`) to the checksum of its exports.
    pub fn with_sets(mut self, count: usize, sets: BTreeMap<String, String>) -> Self {
        self.count = count;
        let lines: String = sets.iter().map(|(slot, sum)| format!("{slot} {sum}\n")).collect();
        self.digest = sha256(lines.as_bytes());
        self.slots = sets.keys().cloned().collect();
        self.sets = Some(sets);
        self
    }

    /// Encodes the record.
    pub fn encode(&self) -> Vec<u8> {
        json(self)
    }

    /// Decodes a record. Returns `None` if the format is invalid or unknown.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let publisher: Publisher = serde_json::from_slice(bytes).ok()?;
        (publisher.v == VERSION && publisher.generation <= GENERATION_MAX).then_some(publisher)
    }
}

impl Presence {
    /// Creates a presence record. The parameter `instance` is the ID of the agent's state
    /// directory.
    pub fn new(instance: &str, session: &str) -> Self {
        Presence {
            v: VERSION,
            instance: instance.to_owned(),
            session: session.to_owned(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
        }
    }

    /// Encodes the record.
    pub fn encode(&self) -> Vec<u8> {
        json(self)
    }

    /// Decodes a record. Returns `None` if the format is invalid or unknown.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let presence: Presence = serde_json::from_slice(bytes).ok()?;
        (presence.v == VERSION).then_some(presence)
    }
}
