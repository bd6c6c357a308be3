//! Decides when each offline host was last seen.
//!
//! A host that loses power cannot report that, and a regular heartbeat would write to a calm store.
//! So the controller records the time when a host's claim to its name disappears. If it has not
//! witnessed that, the time stays unknown.

use std::collections::BTreeMap;

use crate::topology::Topology;

/// After so many seconds without a leader, a claim may be left over from before the outage.
const OUTAGE_SECONDS: u64 = 30;
/// All such claims have expired so many seconds after the outage.
const LEFTOVER_SECONDS: u64 = 20;

/// What one member has witnessed. All times are seconds since 1970.
#[derive(Debug, Default)]
pub struct LastSeenTracker {
    /// The end of the last outage, or the start of this member's etcd.
    steady_since: u64,
    /// When the cluster last had a leader.
    led_at: u64,
    /// The ID of the last other leader, and when it led. Its agent may stop before this one looks.
    other_leader: Option<(u64, u64)>,
    /// The revision of the store when this member became the controller.
    first_revision: Option<i64>,
    hosts: BTreeMap<String, u64>,
}

/// A host and its new record. `None` deletes the record.
pub type Update = (String, Option<u64>);

impl LastSeenTracker {
    /// Notes that another member leads.
    pub fn note_other_leader(&mut self, leader: u64, now: u64) {
        self.note_quorum(now);
        self.other_leader = Some((leader, now));
        self.first_revision = None;
        self.hosts.clear();
    }

    fn note_quorum(&mut self, now: u64) {
        if now.abs_diff(self.led_at) > OUTAGE_SECONDS {
            self.steady_since = now;
            self.first_revision = None;
        }
        self.led_at = now;
    }

    /// Takes the controller's view, and returns what the store lacks.
    pub fn observe(&mut self, seen: &Topology, now: u64) -> Vec<Update> {
        let records = &seen.records;
        self.note_quorum(now);
        if let Some((leader, at)) = self.other_leader.take() {
            self.hosts.insert(seen.host_of(leader), at);
        }

        let first_revision = *self.first_revision.get_or_insert(records.revision);
        let is_steady = now > self.steady_since + LEFTOVER_SECONDS;
        for (host, claim) in &records.hosts {
            if is_steady || claim.revision > first_revision {
                self.hosts.insert(host.clone(), now);
            }
        }

        let is_online = |host: &str| records.hosts.contains_key(host);
        let is_retired =
            |host: &str| records.site.get(host).is_some_and(|it| it.record.decommissioned);
        self.hosts.retain(|host, at| {
            let is_stored = records.last_seen.get(host).is_some_and(|it| it.record.at == *at);
            !host.is_empty() && !is_retired(host) && (is_online(host) || !is_stored)
        });

        let mut updates = Vec::new();
        for (host, at) in self.hosts.iter().filter(|(host, _)| !is_online(host)) {
            updates.push((host.clone(), Some(*at)));
        }
        for host in records.last_seen.keys().filter(|host| is_online(host) || is_retired(host)) {
            updates.push((host.clone(), None));
        }
        updates
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::records::keys::{self, StoredRecord};
    use crate::topology::records::Versioned;

    const START: u64 = 1_800_000_000;
    const CLAIM: &str = r#"{"v":1,"instance":"i","machine":"m","pid":1,"started":1,"version":"0",
        "etcd":null,"client":[],"peer":[]}"#;
    /// A stored sample of version 1.
    const LAST_SEEN: &str = r#"{"v":1,"at":1800000025}"#;

    fn of_h2<T: StoredRecord>(json: Option<&str>) -> BTreeMap<String, Versioned<T>> {
        let record = json.map(|json| keys::read(json.as_bytes()).unwrap());
        let record = record.map(|record| Versioned { record, revision: 0, lease: None });
        record.map(|record| ("h2".to_owned(), record)).into_iter().collect()
    }

    fn store(claim: Option<&str>, last_seen: Option<&str>) -> Topology {
        let mut seen = Topology::default();
        seen.records.hosts = of_h2(claim);
        seen.records.last_seen = of_h2(last_seen);
        seen
    }

    #[test]
    fn time_is_stored_once_and_deleted_when_the_host_returns() {
        let mut sightings = LastSeenTracker::default();
        for now in [START, START + 25] {
            assert_eq!(sightings.observe(&store(Some(CLAIM), None), now), []);
        }

        let mut updates = |seen| sightings.observe(&seen, START + 26);
        assert_eq!(updates(store(None, None)), [("h2".to_owned(), Some(START + 25))]);
        assert_eq!(updates(store(None, Some(LAST_SEEN))), []);
        assert_eq!(updates(store(Some(CLAIM), Some(LAST_SEEN))), [("h2".to_owned(), None)]);
    }

    #[test]
    fn claim_from_before_an_outage_is_no_sighting() {
        let mut sightings = LastSeenTracker::default();
        sightings.observe(&store(Some(CLAIM), None), START);
        assert_eq!(sightings.observe(&store(None, None), START + 10), []);
    }
}
