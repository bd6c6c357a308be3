//! Judges whether the collectors have dropped the exports that a host has withdrawn.

use std::collections::{BTreeMap, BTreeSet};

use crate::deploy::progress::KnownHost;
use crate::exchange::acks::Absence;
use quorate_base::ident::{HostName, listed};

/// How far one collector has got.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Standing {
    Busy,
    Dropped,
    /// The `expect` of a rule keeps the export.
    Kept,
    Failed,
    Absent(Absence),
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Collectors(pub BTreeMap<HostName, Standing>);

impl Collectors {
    /// `request` identifies the request of the host `me`, if it has made one.
    pub fn of(
        hosts: &BTreeMap<HostName, KnownHost>,
        topics: &BTreeSet<String>,
        me: &HostName,
        request: Option<i64>,
    ) -> Self {
        let mut all = BTreeMap::new();
        for (name, host) in hosts {
            let collects = match host.topics() {
                Some(collected) => !collected.is_disjoint(topics),
                // An older agent only shows whether it follows any exports.
                None => host.record.is_some() && !host.lacks_digest(),
            };
            if !collects {
                continue;
            }
            let standing = match request.and_then(|id| host.ack(id)).filter(|ack| ack.done) {
                Some(ack) if ack.kept.contains(me.as_str()) => Standing::Kept,
                Some(ack) if ack.failures > 0 => Standing::Failed,
                Some(_) => Standing::Dropped,
                None => host.absence().map_or(Standing::Busy, Standing::Absent),
            };
            all.insert(name.clone(), standing);
        }
        Collectors(all)
    }

    pub fn with(&self, standing: Standing) -> Vec<&HostName> {
        self.0.iter().filter(|(_, it)| **it == standing).map(|(host, _)| host).collect()
    }

    pub fn have_answered(&self) -> bool {
        self.with(Standing::Busy).is_empty()
    }

    /// Whether none of the awaited collectors still uses the exports.
    pub fn have_dropped(&self) -> bool {
        self.0.values().all(|it| matches!(it, Standing::Dropped | Standing::Absent(_)))
    }

    /// Names each collector with its result.
    pub fn text(&self) -> String {
        let mut parts = Vec::new();
        for (standing, before, after) in [
            (Standing::Busy, "no answer from ", " within the time limit"),
            (Standing::Kept, "kept by `expect` on ", ""),
            (Standing::Failed, "a resource has failed on ", ""),
            (Standing::Absent(Absence::Offline), "did not wait for ", " (offline)"),
            (Standing::Absent(Absence::Paused), "did not wait for ", " (paused)"),
            (Standing::Absent(Absence::TooOld), "did not wait for ", " (older agent)"),
            (Standing::Dropped, "dropped by ", ""),
        ] {
            let hosts = self.with(standing);
            if !hosts.is_empty() {
                parts.push(format!("{before}{}{after}", listed(hosts)));
            }
        }
        if parts.is_empty() { "no collector".to_owned() } else { parts.join("; ") }
    }
}
