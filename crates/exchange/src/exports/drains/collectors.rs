//! Judges whether a host is drained: no collector still applies the exports that it has withdrawn.
//! A collector that cannot confirm this counts as one that applies them.

use std::collections::{BTreeMap, BTreeSet};

use crate::deploys::progress::KnownHost;
use crate::exports::Address;
use crate::exports::acks::Absence;
use crate::exports::collector::kept::KeepCause;
use quorate_base::ident::{HostName, Lenient, listed};

/// How far one collector has got.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Standing {
    Busy,
    Kept(KeepCause),
    Failed,
    Absent(Absence),
    Dropped,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Collectors(pub BTreeMap<HostName, Standing>);

/// Whether the last report of a collector allows that it applies exports of `from` with these
/// [names](Address::name_in_topic).
pub(super) fn may_apply(collector: &KnownHost, from: &HostName, names: &BTreeSet<String>) -> bool {
    let Some(record) = &collector.record else { return true };
    record.collects_from.as_ref().is_none_or(|hosts| hosts.contains(&from.to_string()))
        && record.selects.as_ref().is_none_or(|selected| !selected.is_disjoint(names))
}

impl Collectors {
    /// `request` identifies the request of the host `me`, if it has made one.
    pub fn of(
        hosts: &BTreeMap<HostName, KnownHost>,
        exports: &BTreeSet<Address>,
        me: &HostName,
        request: Option<i64>,
    ) -> Self {
        let topics = BTreeSet::from_iter(exports.iter().map(|export| export.topic().to_string()));
        let names = BTreeSet::from_iter(exports.iter().map(Address::name_in_topic));
        let mut all = BTreeMap::new();
        for (name, host) in hosts {
            let collects = host.topics().is_some_and(|collected| !collected.is_disjoint(&topics));
            // A host that cannot answer is judged by what it has last collected.
            let lacks_me = !may_apply(host, me, &names);
            let ack = request.and_then(|id| host.ack(id)).filter(|ack| ack.done);
            if !collects || (ack.is_none() && host.absence().is_some() && lacks_me) {
                continue;
            }
            let standing = match ack {
                Some(ack) if ack.is_unaffected => continue,
                Some(ack) if ack.kept.contains(me.as_str()) => {
                    let cause =
                        ack.keep_cause.as_ref().map_or(Some(KeepCause::Guard), Lenient::known);
                    Standing::Kept(cause.unwrap_or(KeepCause::LastResult))
                }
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

    /// Whether no collector still applies the exports.
    pub fn have_dropped(&self) -> bool {
        self.0.values().all(|standing| *standing == Standing::Dropped)
    }

    /// Whether one of these collectors may still send requests, and could have stopped that.
    pub fn is_applied_by(&self, collectors: &BTreeSet<HostName>) -> bool {
        let is_excused = |standing: &&Standing| {
            matches!(
                standing,
                Standing::Dropped
                    | Standing::Absent(Absence::Offline)
                    | Standing::Kept(KeepCause::Freeze | KeepCause::LeftInPlace)
            )
        };
        collectors.iter().filter_map(|name| self.0.get(name)).any(|own| !is_excused(&own))
    }

    /// Names each collector with its result.
    pub fn text(&self) -> String {
        let mut parts = Vec::new();
        for standing in BTreeSet::from_iter(self.0.values().copied()) {
            let hosts = listed(self.with(standing));
            parts.push(match standing {
                Standing::Busy => format!("no answer from {hosts} within the time limit"),
                Standing::Kept(cause) => format!("{} on {hosts}", cause.text()),
                Standing::Failed => format!("a resource has failed on {hosts}"),
                Standing::Absent(Absence::Offline) => format!("still applied on {hosts} (offline)"),
                Standing::Absent(Absence::Paused) => format!("still applied on {hosts} (paused)"),
                Standing::Dropped => format!("dropped by {hosts}"),
            });
        }
        if parts.is_empty() { "no collecting host".to_owned() } else { parts.join("; ") }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::exports::convergence::ConvergenceRecord;

    #[test]
    fn offline_collector_fails_only_a_drain_that_it_concerns() {
        let name = |text| HostName::parse(text).unwrap();
        let topics = BTreeSet::from(["default/value".to_owned()]);
        let exports = BTreeSet::from([Address {
            channel: "default".into(),
            kind: "value".into(),
            from: name("w1"),
            name: "backend".into(),
        }]);
        for (source, selected, is_drained) in [
            (Some("w1"), Some("backend"), false),
            (Some("w1"), Some("peer"), true),
            (Some("db"), Some("backend"), true),
            (None, None, false),
        ] {
            let mut record = ConvergenceRecord::new(1, "", true);
            record.collects = topics.clone();
            record.collects_from = source.map(|host| vec![host.to_owned()]);
            record.selects = selected.map(|name| [format!("default/value/{name}")].into());
            let hosts = [(name("lb"), KnownHost { online: false, record: Some(record) })].into();
            let collectors = Collectors::of(&hosts, &exports, &name("w1"), None);
            assert!(collectors.have_answered());
            assert_eq!(collectors.have_dropped(), is_drained, "{source:?}");
        }
    }
}
