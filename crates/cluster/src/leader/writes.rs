//! Builds the conditional transactions that write the cluster's keys.
//!
//! If a transaction's condition fails, the caller reads the keys again. Each transaction of the
//! controller checks that the agent still holds the controller role. This check stops a former
//! controller from writing.

use super::explanation::Explanation;
use super::sightings::Update;
use crate::records::keys::{
    self, AwayRecord, ChangeRecord, ClusterRecord, ControllerRecord, EndpointsRecord,
    HistoryRecord, HostRecord, LastSeenRecord, LeaveRecord, MemberRecord, NominateRecord,
    OrderRecord, PerHost, QuarantineRecord, SizeRecord, SpareRecord,
};
use quorate_base::store::{Compare, LeaseId, Op, Txn};

/// How many keys one transaction removes at most. etcd allows 512 operations.
pub const SWEEP: usize = 64;

/// An agent's claim to its host name, stored under a key such as `host/h1`. To make sure that the
/// agent still holds the name, a transaction checks that this key is unchanged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NameClaim {
    /// The claim's lease.
    pub lease: LeaseId,
    /// The revision of the claim's key.
    pub revision: i64,
}

impl NameClaim {
    fn holds(self, host: &str) -> Compare {
        Compare::Revision(PerHost::Host.of(host), self.revision)
    }
}

/// An agent's claim to the controller role, identified by the revision of the key `controller`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaderClaim {
    /// The revision.
    pub revision: i64,
}

impl LeaderClaim {
    fn holds(self) -> Compare {
        Compare::Revision(keys::controller(), self.revision)
    }
}

/// Creates the first records of a new cluster. The write fails if the cluster record already
/// exists.
pub fn create_cluster_records(cluster: &ClusterRecord, size: &SizeRecord) -> Txn {
    Txn {
        when: vec![Compare::Missing(keys::cluster())],
        then: vec![
            put(keys::cluster(), keys::write(cluster), None),
            put(keys::size(), keys::write(size), None),
        ],
    }
}

/// Replaces the cluster record after a recovery, if the record is still at revision `seen`.
pub fn recover(cluster: &ClusterRecord, seen: i64) -> Txn {
    Txn {
        when: vec![Compare::Revision(keys::cluster(), seen)],
        then: vec![put(keys::cluster(), keys::write(cluster), None)],
    }
}

/// Sets the desired number of voters. The write succeeds only if the stored [`SizeRecord`] is still
/// at revision `seen`.
pub fn resize(size: &SizeRecord, seen: Option<i64>) -> Txn {
    Txn {
        when: vec![unchanged(keys::size(), seen)],
        then: vec![put(keys::size(), keys::write(size), None)],
    }
}

/// Claims a host name for this agent. Also deletes the record of any planned absence of the host,
/// such as a reboot, because the host is running again.
///
/// `seen` is the revision of an existing [`NameClaim`] to overwrite, or `None` if the name is free.
/// The caller must first check that the existing claim comes from an earlier run of this agent.
/// Comparing the agents' instance IDs is not enough for that check. The ID is kept in the state
/// directory, so an agent with a copied directory has the same ID.
pub fn claim(host: &str, record: &HostRecord, seen: Option<i64>, lease: LeaseId) -> Txn {
    let key = PerHost::Host.of(host);
    Txn {
        when: vec![unchanged(key.clone(), seen)],
        then: vec![
            put(key, keys::write(record), Some(lease)),
            Op::Delete { key: PerHost::Away.of(host) },
        ],
    }
}

/// Writes the host's offer to run etcd.
pub fn offer_as_spare(host: &str, offer: &SpareRecord, claim: NameClaim) -> Txn {
    Txn {
        when: vec![claim.holds(host)],
        then: vec![put(PerHost::Volunteer.of(host), keys::write(offer), Some(claim.lease))],
    }
}

/// Writes a request to remove the etcd member that runs on `host`. The request can come from the
/// host itself or from an operator. The transaction also deletes the host's offer to run etcd, so
/// that the controller does not add the host again.
///
/// `seen` is the revision of the host's [`NameClaim`], or `None` if no agent runs there. If an
/// agent runs there, the parameter `wish` must contain that agent's instance ID.
pub fn leave(host: &str, wish: &LeaveRecord, seen: Option<i64>) -> Txn {
    Txn {
        when: vec![unchanged(PerHost::Host.of(host), seen)],
        then: vec![
            put(PerHost::Leave.of(host), keys::write(wish), None),
            Op::Delete { key: PerHost::Volunteer.of(host) },
        ],
    }
}

/// Requests the removal of a member whose data are lost.
///
/// Also deletes two keys that are left over from the host's earlier join and must not be used
/// again:
/// - `volunteer/HOST`: the host's offer to run etcd.
/// - `nominate/HOST`: the controller's instruction to start etcd as a new member.
///
/// The write succeeds only for the agent that holds the host's [`NameClaim`]. Suppose a second
/// agent is started with a copy of the state directory. The second agent cannot claim the name
/// while the first one runs, so it cannot request the removal of the running member.
pub fn disk_lost(host: &str, wish: &LeaveRecord, claim: NameClaim) -> Txn {
    Txn {
        when: vec![claim.holds(host)],
        then: vec![
            put(PerHost::Leave.of(host), keys::write(wish), None),
            Op::Delete { key: PerHost::Nominate.of(host) },
            Op::Delete { key: PerHost::Volunteer.of(host) },
        ],
    }
}

/// Records a planned absence of `host`. An agent that announces its own absence passes its
/// [`NameClaim`], and the write fails if that claim has ended. For an operator's request, the
/// parameter `claim` is `None`.
pub fn away(host: &str, note: &AwayRecord, claim: Option<NameClaim>) -> Txn {
    Txn {
        when: claim.into_iter().map(|claim| claim.holds(host)).collect(),
        then: vec![put(PerHost::Away.of(host), keys::write(note), None)],
    }
}

/// Writes a command, such as a restart, for a host's agent. The command has the same lease as that
/// agent's [`NameClaim`], so both expire together.
pub fn order(host: &str, order: &OrderRecord, claim: NameClaim) -> Txn {
    Txn {
        when: vec![claim.holds(host)],
        then: vec![put(PerHost::Order.of(host), keys::write(order), Some(claim.lease))],
    }
}

/// Makes this agent the controller. The agent on the etcd leader's host may take the role from
/// another agent. All later writes of the former controller then fail.
///
/// `seen` is the revision at which the caller read the key `controller`, or `None` if the key was
/// missing. The transaction fails if the key has changed since then.
pub fn control(record: &ControllerRecord, seen: Option<i64>, lease: LeaseId) -> Txn {
    Txn {
        when: vec![unchanged(keys::controller(), seen)],
        then: vec![put(keys::controller(), keys::write(record), Some(lease))],
    }
}

/// Gives up the controller role by deleting the key `controller`. The next controller can then take
/// over at once.
pub fn release_controller_role(fence: LeaderClaim) -> Txn {
    Txn { when: vec![fence.holds()], then: vec![Op::Delete { key: keys::controller() }] }
}

/// Opens a ticket, which is the record of a membership change in progress. The write succeeds only
/// if no other ticket is open.
pub fn open_ticket(change: &ChangeRecord, fence: LeaderClaim) -> Txn {
    Txn {
        when: vec![fence.holds(), Compare::Missing(keys::change())],
        then: vec![put(keys::change(), keys::write(change), None)],
    }
}

/// The optional updates that [`close`] adds to its transaction when a membership change ends.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClosingUpdates {
    /// The record that tells the added host to start etcd as a new member.
    pub order: Option<NominateRecord>,
    /// The ID of the added member, and the record of its public key. `None` if no member was added,
    /// or if the member's agent reports no key.
    pub noted: Option<(u64, MemberRecord)>,
    /// If the host failed to join, this record makes it wait before its next attempt.
    pub quarantine: Option<QuarantineRecord>,
    /// The host has become a voter, so delete the record of its failed attempts to join.
    pub absolved: bool,
    /// The next membership change. The transaction that ends the current change also starts this
    /// one (see [`close`]). In the store, the new change replaces the finished one.
    pub next: Option<ChangeRecord>,
}

/// Ends the current membership change, and records it in the history. The transaction succeeds only
/// if the stored [`ChangeRecord`] is still at revision `seen`.
pub fn close_ticket(
    ended: &HistoryRecord,
    seen: i64,
    closing: &ClosingUpdates,
    fence: LeaderClaim,
) -> Txn {
    let host = &ended.change.host;
    let quarantine = PerHost::Quarantine.of(host);
    let mut then = vec![
        match &closing.next {
            Some(next) => put(keys::change(), keys::write(next), None),
            None => Op::Delete { key: keys::change() },
        },
        put(keys::history(ended.change.seq), keys::write(ended), None),
    ];
    if let Some(order) = &closing.order {
        then.push(put(PerHost::Nominate.of(host), keys::write(order), None));
    }
    then.extend(closing.noted.iter().map(|(id, record)| note(*id, record)));
    match &closing.quarantine {
        Some(record) => then.push(put(quarantine, keys::write(record), None)),
        None if closing.absolved => then.push(Op::Delete { key: quarantine }),
        None => {}
    }
    Txn { when: vec![fence.holds(), Compare::Revision(keys::change(), seen)], then }
}

fn note(id: u64, record: &MemberRecord) -> Op {
    put(keys::member(id), keys::write(record), None)
}

/// Records the public keys of members. Returns `None` if there is nothing to record.
pub fn notes(members: &[(u64, MemberRecord)], fence: LeaderClaim) -> Option<Txn> {
    let then: Vec<Op> = members.iter().map(|(id, record)| note(*id, record)).collect();
    (!then.is_empty()).then_some(Txn { when: vec![fence.holds()], then })
}

/// Records when offline hosts were last seen, for up to [`SWEEP`] hosts.
pub fn record_last_seen(updates: &[Update], fence: LeaderClaim) -> Option<Txn> {
    let mut then = Vec::new();
    for (host, at) in updates.iter().take(SWEEP) {
        let key = PerHost::LastSeen.of(host);
        then.push(match *at {
            Some(at) => put(key, keys::write(&LastSeenRecord { v: keys::VERSION, at }), None),
            None => Op::Delete { key },
        });
    }
    (!then.is_empty()).then_some(Txn { when: vec![fence.holds()], then })
}

/// Replaces the stored list of the voters' client URLs, if that list is still at revision `seen`.
/// Returns `None` if the new list is empty: storing it would leave hosts unable to find the
/// cluster.
pub fn endpoints(list: &EndpointsRecord, seen: Option<i64>, fence: LeaderClaim) -> Option<Txn> {
    let when = vec![fence.holds(), unchanged(keys::endpoints(), seen)];
    let then = vec![put(keys::endpoints(), keys::write(list), None)];
    (!list.list.is_empty()).then_some(Txn { when, then })
}

/// Stores the controller's [`Explanation`], so that other hosts can show it. The explanation says
/// why the controller is not changing a host's role, such as why a learner has no vote yet.
pub fn explanation(explanation: &Explanation, fence: LeaderClaim) -> Txn {
    Txn {
        when: vec![fence.holds()],
        then: vec![put(keys::decision(), keys::write(explanation), None)],
    }
}

/// Removes obsolete keys: old history records, and the `nominate/` and `leave/` keys of former
/// members. One transaction removes at most [`SWEEP`] keys. Returns `None` if `keys` is empty.
pub fn sweep(keys: impl IntoIterator<Item = String>, fence: LeaderClaim) -> Option<Txn> {
    let then: Vec<Op> = keys.into_iter().take(SWEEP).map(|key| Op::Delete { key }).collect();
    (!then.is_empty()).then_some(Txn { when: vec![fence.holds()], then })
}

fn put(key: String, value: Vec<u8>, lease: Option<LeaseId>) -> Op {
    Op::Put { key, value, lease }
}

fn unchanged(key: String, seen: Option<i64>) -> Compare {
    match seen {
        Some(revision) => Compare::Revision(key, revision),
        None => Compare::Missing(key),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::records::keys::ChangeKind;

    const FENCE: LeaderClaim = LeaderClaim { revision: 9 };

    fn change() -> ChangeRecord {
        ChangeRecord {
            v: keys::VERSION,
            seq: 5,
            kind: ChangeKind::Add,
            host: "h2".into(),
            member: 0,
            peer: Vec::new(),
            by: "h1".into(),
            started: 0,
            why: String::new(),
            deadline: 15,
        }
    }

    fn quarantine() -> QuarantineRecord {
        QuarantineRecord { v: keys::VERSION, seconds: 10, fails: 1, why: "not ready".into() }
    }

    fn written(txn: &Txn) -> Vec<String> {
        let key = |op: &Op| match op {
            Op::Put { key, .. } => format!("+{key}"),
            Op::Delete { key } => format!("-{key}"),
        };
        txn.then.iter().map(key).map(|key| key.replace(quorate_base::store::PREFIX, "")).collect()
    }

    #[test]
    fn whatever_the_decider_writes_compares_its_claim() {
        let ended = HistoryRecord { change: change(), outcome: "done".into(), ended: 0 };
        let list = EndpointsRecord {
            v: keys::VERSION,
            epoch: 0,
            seq: 1,
            list: vec![keys::Endpoint { host: "h1".into(), member: 1, urls: Vec::new() }],
        };
        let all = [
            release_controller_role(FENCE),
            open_ticket(&change(), FENCE),
            close_ticket(&ended, 7, &ClosingUpdates::default(), FENCE),
            endpoints(&list, Some(3), FENCE).expect("a list"),
            sweep(["a".to_owned()], FENCE).expect("a key"),
        ];
        for txn in all {
            let claim = Compare::Revision(keys::controller(), 9);
            assert_eq!(txn.when.first(), Some(&claim), "{txn:?}");
        }
    }

    #[test]
    fn only_one_change_can_be_open() {
        let opened = open_ticket(&change(), FENCE);
        assert!(opened.when.contains(&Compare::Missing(keys::change())));
        let ended = HistoryRecord { change: change(), outcome: "done".into(), ended: 0 };
        let closed = close_ticket(&ended, 7, &ClosingUpdates::default(), FENCE);
        assert!(closed.when.contains(&Compare::Revision(keys::change(), 7)));
    }

    #[test]
    fn end_of_a_change_is_written_in_one_transaction() {
        let ended = HistoryRecord { change: change(), outcome: "done".into(), ended: 0 };
        let absolved = ClosingUpdates { absolved: true, ..ClosingUpdates::default() };
        let failed = ClosingUpdates { quarantine: Some(quarantine()), ..ClosingUpdates::default() };
        for (closing, last) in [
            (absolved, "-quarantine/h2"),
            (failed, "+quarantine/h2"),
            (ClosingUpdates::default(), ""),
        ] {
            let mut want = vec!["-change".to_owned(), "+history/00000000000000000005".into()];
            want.extend((!last.is_empty()).then(|| last.to_owned()));
            assert_eq!(written(&close_ticket(&ended, 7, &closing, FENCE)), want);
        }
    }

    #[test]
    fn name_claim_requires_the_revision_that_was_read() {
        let record: HostRecord = keys::read(
            br#"{"v":1,"instance":"i","machine":"","pid":7,"started":1,"client":[],
                "version":"0","etcd":null}"#,
        )
        .expect("a record");
        let lease = LeaseId(4);
        let first = claim("h1", &record, None, lease);
        assert_eq!(first.when, [Compare::Missing(PerHost::Host.of("h1"))]);
        let again = claim("h1", &record, Some(6), lease);
        assert_eq!(again.when, [Compare::Revision(PerHost::Host.of("h1"), 6)]);
        assert_eq!(written(&again), ["+host/h1", "-away/h1"]);
    }

    #[test]
    fn empty_lists_are_not_written() {
        let none = EndpointsRecord { v: keys::VERSION, epoch: 0, seq: 1, list: Vec::new() };
        assert_eq!(endpoints(&none, None, FENCE), None);
        assert_eq!(sweep([], FENCE), None);
        let many = (0..1000).map(|n| n.to_string());
        assert_eq!(sweep(many, FENCE).expect("some").then.len(), SWEEP);
    }
}
