//! What the guards of the rules must remember across a restart, and its format on the disk.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::sudden_drop::{DROP_WINDOW, SuddenDrop};
use crate::exports::working_set::saved::{SavedAddress, SavedExport};
use crate::exports::{Address, Export};

const VERSION: u64 = 1;

/// The state of the guards of all rules. Its times are on the clock of the collector.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SavedGuards {
    pub(super) rules: BTreeMap<Arc<str>, SavedGuard>,
    /// The rules that an operator has told to go on without their lost exports.
    pub(super) going_on: BTreeSet<Arc<str>>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct SavedGuard {
    pub(super) drop: SuddenDrop,
    /// The exports that the rule keeps applying. Empty unless `expect` is violated.
    pub(super) kept: Vec<Arc<Export>>,
    /// The exports of the rule's gathered resource, while its template fails with the present ones.
    pub(super) gathered: Option<Vec<Arc<Export>>>,
    /// The addresses of the exports in the rule's result, if it has `expect`.
    pub(super) addresses: Option<Arc<[Address]>>,
    /// The number below `min` that an operator has accepted.
    pub(super) lowered_min: Option<usize>,
    /// The directories with `purge` that have contained a file of the rule.
    pub(super) purged: BTreeSet<PathBuf>,
    /// See [`super::identity::targets`].
    pub(super) targets: Vec<String>,
    /// The earlier names of a rule with `gone: remove`. After a crash, its removals may have one.
    pub(super) former_names: BTreeSet<String>,
    /// See [`super::lists`].
    pub(super) members: BTreeSet<Address>,
}

#[derive(Serialize, Deserialize)]
struct GuardsFile {
    v: u64,
    rules: BTreeMap<String, GuardEntry>,
    going_on: Vec<String>,
}

/// Times are seconds since 1970. Older agents ignore the optional keys that they do not know.
#[derive(Serialize, Deserialize)]
struct GuardEntry {
    applied: usize,
    peaks: Vec<(usize, u64)>,
    held_until: Option<u64>,
    kept: Vec<SavedExport>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    gathered: Option<Vec<SavedExport>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    addresses: Option<Vec<SavedAddress>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    lowered_min: Option<usize>,
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    purged: BTreeSet<PathBuf>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    targets: Vec<String>,
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    former_names: BTreeSet<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    members: Vec<SavedAddress>,
}

impl SavedGuards {
    /// Encodes the state. `start` is the Unix time at which the collector's clock was zero.
    pub fn encode(&self, start: Duration) -> Vec<u8> {
        let unix = |at: Duration| start.saturating_add(at).as_secs();
        let mut rules = BTreeMap::new();
        for (rule, guard) in &self.rules {
            let SavedGuard { drop, kept, gathered, addresses, .. } = guard;
            let entry = GuardEntry {
                applied: drop.applied,
                peaks: drop.peaks.iter().map(|(count, until)| (*count, unix(*until))).collect(),
                held_until: drop.held_until.map(unix),
                kept: encode_all(kept),
                gathered: gathered.as_deref().map(encode_all),
                addresses: addresses.as_ref().map(|all| all.iter().map(SavedAddress::of).collect()),
                lowered_min: guard.lowered_min,
                purged: guard.purged.clone(),
                targets: guard.targets.clone(),
                former_names: guard.former_names.clone(),
                members: guard.members.iter().map(SavedAddress::of).collect(),
            };
            rules.insert(rule.to_string(), entry);
        }
        let going_on = self.going_on.iter().map(ToString::to_string).collect();
        serde_json::to_vec(&GuardsFile { v: VERSION, rules, going_on })
            .expect("texts and numbers are JSON")
    }

    /// Decodes the state for a collector whose clock was zero at the Unix time `start`. Returns
    /// `None` if the bytes are damaged or have another version.
    pub fn decode(bytes: &[u8], start: Duration) -> Option<Self> {
        let file: GuardsFile = serde_json::from_slice(bytes).ok()?;
        if file.v != VERSION {
            return None;
        }
        let own = |unix: u64| Duration::from_secs(unix).saturating_sub(start);
        // A machine that boots with its clock in the past must not get a longer window.
        let peak = |(count, until): (usize, u64)| (count, own(until).min(DROP_WINDOW));
        let mut rules = BTreeMap::new();
        for (rule, entry) in file.rules {
            let drop = SuddenDrop {
                applied: entry.applied,
                peaks: entry.peaks.into_iter().map(peak).collect(),
                held_until: entry.held_until.map(own),
            };
            let kept = decode_all(entry.kept)?;
            let gathered = match entry.gathered {
                Some(exports) => Some(decode_all(exports)?),
                None => None,
            };
            let addresses = match entry.addresses {
                Some(all) => Some(all.into_iter().map(SavedAddress::read).collect::<Option<_>>()?),
                None => None,
            };
            let members =
                entry.members.into_iter().map(SavedAddress::read).collect::<Option<_>>()?;
            let GuardEntry { lowered_min, purged, targets, former_names, .. } = entry;
            let guard = SavedGuard {
                drop,
                kept,
                gathered,
                addresses,
                lowered_min,
                purged,
                targets,
                former_names,
                members,
            };
            rules.insert(rule.into(), guard);
        }
        Some(SavedGuards { rules, going_on: file.going_on.into_iter().map(Arc::from).collect() })
    }
}

fn encode_all(exports: &[Arc<Export>]) -> Vec<SavedExport> {
    exports.iter().map(|export| SavedExport::of(export)).collect()
}

fn decode_all(exports: Vec<SavedExport>) -> Option<Vec<Arc<Export>>> {
    exports.into_iter().map(SavedExport::read).collect()
}
