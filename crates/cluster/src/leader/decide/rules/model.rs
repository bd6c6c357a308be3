//! Tests the membership decisions on simulated clusters. The tests build every possible small
//! cluster. For each cluster, they ask the rules for the next membership change and apply that
//! change, until no change is left.
//!
//! The following invariants hold after each change.
//!
//! - I1: the voters that answer are a quorum.
//! - I2: no change adds a second learner.
//! - I3: only one change is under way.
//! - I4: there is at least one voter.
//! - I5: a voter is removed only if it is dead, leaving, manually added, or surplus.
//! - I6: the failure tolerance does not drop, unless the change removes a reachable voter. Such a
//!   removal can be unavoidable, for example if the voter has asked to leave.
//! - I7: the leader is not removed.
//! - I8: the changes come to an end, with the right number of voters.
//!
//! `QUORATE_HOSTS=N` tests all clusters of up to N hosts in two zones. Each cluster is tested with
//! all combinations of cluster settings that `policies()` returns.

use super::super::{
    Action, DecisionInput, Learner, RemovalReason, SpareHost, UnusableReason, Voter,
};
use super::next;
use crate::quorum::quorum;
use crate::records::keys::ChangeKind;

/// The state of one host in the model.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Host {
    Voter(Health, bool),
    Stranger(Health),
    Learner { ready: bool, stable: bool, lost: bool },
    Spare,
    Barred,
    Absent,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Health {
    Up,
    Down,
    Dead,
}

const fn learner(ready: bool, stable: bool, lost: bool) -> Host {
    Host::Learner { ready, stable, lost }
}

const KINDS: [Host; 15] = [
    Host::Voter(Health::Up, false),
    Host::Voter(Health::Up, true),
    Host::Voter(Health::Down, false),
    Host::Voter(Health::Down, true),
    Host::Voter(Health::Dead, false),
    Host::Voter(Health::Dead, true),
    Host::Stranger(Health::Up),
    Host::Stranger(Health::Down),
    Host::Spare,
    Host::Barred,
    learner(true, true, false),
    learner(true, false, false),
    learner(false, false, false),
    learner(true, true, true),
    learner(false, false, true),
];
/// The index of the first learner state in [`KINDS`]. All later entries are learner states too.
const LEARNERS: usize = 10;

/// The settings of the cluster.
#[derive(Clone, Copy, Debug)]
pub(super) struct Policy {
    pub(super) desired: u16,
    pub(super) floor: u16,
    pub(super) allow_even: bool,
    pub(super) strict: bool,
}

pub(super) const PLAIN: Policy = Policy { desired: 5, floor: 1, allow_even: false, strict: false };

#[derive(Clone, Debug)]
pub(super) struct Model {
    pub(super) hosts: Vec<Host>,
    /// The zone of each host; 0 means none.
    pub(super) zones: Vec<u8>,
    pub(super) policy: Policy,
    pub(super) leader: usize,
    pub(super) ticket: Option<Action>,
}

pub(super) fn id(host: usize) -> u64 {
    host as u64 + 1
}

pub(super) fn host_of(id: u64) -> usize {
    id as usize - 1
}

impl Model {
    pub(super) fn observe(&self) -> DecisionInput {
        let Policy { desired, floor, allow_even, strict } = self.policy;
        let mut seen =
            DecisionInput { desired, floor, allow_even, strict, ..DecisionInput::default() };
        for (n, host) in self.hosts.iter().enumerate() {
            let zone = (self.zones[n] > 0).then(|| self.zones[n].to_string());
            self.describe(&mut seen, n, *host, zone);
        }
        seen.leader = if seen.has_quorum() { id(self.leader) } else { 0 };
        seen.ticket = self.ticket.as_ref().map(|_| (ChangeKind::Add, String::new()));
        seen
    }

    fn describe(&self, seen: &mut DecisionInput, n: usize, kind: Host, zone: Option<String>) {
        let (host, id) = (n.to_string(), id(n));
        match kind {
            Host::Voter(health, leaving) => seen.voters.push(Voter {
                id,
                host,
                zone,
                up: health == Health::Up,
                dead: health == Health::Dead,
                leaving,
                joined: n as i64,
                ..Voter::default()
            }),
            Host::Stranger(health) => seen.voters.push(Voter {
                id,
                up: health == Health::Up,
                stranger: true,
                ..Voter::default()
            }),
            Host::Learner { ready, stable, lost } => {
                let lost = lost.then_some(RemovalReason::Silent);
                seen.learners.push(Learner { id, host, zone, ready, stable, lost });
            }
            Host::Spare => seen.spares.push(SpareHost { host, zone, ..SpareHost::default() }),
            Host::Barred => {
                let barred =
                    Some(UnusableReason::Quarantined { fails: 1, why: "it was slow".into() });
                seen.spares.push(SpareHost { host, zone, barred, ..SpareHost::default() });
            }
            Host::Absent => {}
        }
    }

    /// Applies a decision to the model. An added learner is not ready yet. A removed voter becomes
    /// a spare again if it is healthy and did not ask to leave. A learner that failed to join is
    /// barred from joining again.
    pub(super) fn obey(&mut self, action: &Action) {
        match action {
            Action::AddLearner { host } => {
                let n: usize = host.parse().unwrap();
                assert_eq!(self.hosts[n], Host::Spare, "{self:?}");
                self.hosts[n] = learner(false, false, false);
            }
            Action::Promote { id } => {
                let host = &mut self.hosts[host_of(*id)];
                let good = matches!(host, Host::Learner { ready: true, lost: false, .. });
                assert!(good, "{host:?} is given a vote");
                *host = Host::Voter(Health::Up, false);
            }
            Action::Remove { id, .. } => {
                let host = &mut self.hosts[host_of(*id)];
                *host = match *host {
                    Host::Voter(Health::Up, false) => Host::Spare,
                    Host::Learner { lost: false, .. } => Host::Spare,
                    Host::Learner { lost: true, .. } => Host::Barred,
                    _ => Host::Absent,
                };
            }
            Action::MoveLeader { to } => {
                let up = [Host::Voter(Health::Up, false), Host::Voter(Health::Up, true)];
                let host = self.hosts[host_of(*to)];
                assert!(up.contains(&host) || host == Host::Stranger(Health::Up), "{self:?}");
                self.leader = host_of(*to);
            }
        }
    }

    /// Carries out and checks decisions until nothing is left to do. Returns the number of
    /// decisions.
    pub(super) fn run(mut self) -> usize {
        let most = if self.hosts.len() <= 6 { 12 } else { 3 * self.hosts.len() };
        let mut count = 0;
        loop {
            let before = self.observe();
            let Some(action) = next(&before) else {
                if self.learner_goes_on() {
                    continue;
                }
                self.check_rest(&before);
                return count;
            };
            count += 1;
            assert!(count <= most, "I8: no end: {self:?} {action:?}");
            check_allowed(&before, &action);
            self.obey(&action);
            check_step(&before, &self.observe(), &action);
        }
    }

    /// Simulates the passing of time: one waiting learner catches up and may now become a voter.
    /// Returns false if no learner was waiting.
    pub(super) fn learner_goes_on(&mut self) -> bool {
        let waiting = |h: &&mut Host| matches!(h, Host::Learner { stable: false, lost: false, .. });
        let found = self.hosts.iter_mut().find(waiting);
        found.map(|host| *host = learner(true, true, false)).is_some()
    }

    /// Checks the final state (invariant I8 in the module's documentation). If all voters are
    /// healthy, the cluster must have the right number of voters. If a spare or a learner can
    /// replace a dead or leaving voter, that voter must be gone.
    fn check_rest(&self, seen: &DecisionInput) {
        if !seen.has_quorum() {
            return;
        }
        let n = seen.voters.len();
        let helper = seen.usable_spares().next().is_some() || !seen.learners.is_empty();
        // With `--etcd-strict`, etcd rejects new members while a voter is down.
        let stuck = seen.strict && seen.voters_up() < n;
        let replaceable = helper && !stuck;
        let bad = |v: &&Voter| v.dead || v.leaving;
        assert!(!replaceable || !seen.voters.iter().any(|v| bad(&v)), "I8: unreplaced: {self:?}");
        let may_go = |v: &&Voter| (v.stranger || v.leaving) && seen.can_remove(v);
        assert_eq!(seen.voters.iter().find(may_go), None, "I8: not removed: {self:?}");
        if seen.voters.iter().all(|v| v.up && !v.leaving && !v.stranger) {
            assert!(n >= seen.target().max(1), "I8: too few: {self:?}");
            assert!(
                n <= usize::from(seen.desired).max(seen.min_voters()),
                "I8: too many: {self:?}"
            );
            let spares = n >= usize::from(seen.desired) && !seen.learners.is_empty();
            assert!(!spares, "I8: an unneeded learner: {self:?}");
        }
    }
}

fn slack(seen: &DecisionInput) -> isize {
    seen.voters_up() as isize - quorum(seen.voters.len()) as isize
}

/// Panics if `action` breaks a rule for adding, promoting or removing a member.
pub(super) fn check_allowed(seen: &DecisionInput, action: &Action) {
    let n = seen.voters.len();
    assert!(seen.ticket.is_none(), "I3: one change at a time: {seen:?} {action:?}");
    let unwell = seen.voters.iter().any(|v| v.dead || v.leaving);
    match action {
        Action::Remove { id, .. } => {
            check_removed(seen, *id);
            check_victim(seen, *id);
            check_gain(seen, *id);
        }
        Action::Promote { id } => {
            let learner = seen.learners.iter().find(|l| l.id == *id).expect("a learner");
            assert!(learner.stable || unwell, "stabilization: {seen:?}");
            let further = seen.usable_spares().next().is_some();
            let passed = n.is_multiple_of(2) || further || seen.allow_even;
            assert!(passed || unwell || seen.voters_up() < n, "an unnecessary even size: {seen:?}");
        }
        Action::AddLearner { host } => {
            let spare = seen.spares.iter().find(|s| s.host == *host).expect("a spare");
            assert_eq!(spare.barred, None, "{seen:?}");
            assert!(!seen.strict || seen.voters_up() == n, "etcd would refuse: {seen:?}");
            let crowd = seen.members_in_zone(spare.zone.as_ref());
            let emptier =
                seen.usable_spares().any(|s| seen.members_in_zone(s.zone.as_ref()) < crowd);
            assert!(!emptier, "zones: {seen:?} {action:?}");
        }
        Action::MoveLeader { .. } => {}
    }
}

/// Checks that this member may be removed. The member must not be the leader. Removing a voter
/// must not shrink the cluster below its minimum size. Removing a voter also needs one of these
/// reasons:
///
/// - The voter is dead.
/// - The voter is leaving.
/// - The voter was added manually.
/// - The cluster has more voters than desired.
pub(super) fn check_removed(seen: &DecisionInput, id: u64) {
    assert_ne!(id, seen.leader, "I7: the leader is removed while leading: {seen:?}");
    let Some(voter) = seen.voters.iter().find(|v| v.id == id) else { return };
    let less = seen.voters.len() > usize::from(seen.desired);
    let may = voter.leaving || voter.dead || voter.stranger || less;
    assert!(may, "I5: {seen:?} removes {id}");
    assert!(seen.voters.len() > usize::from(seen.floor), "floor: {seen:?} removes {id}");
}

/// Checks that removing a dead voter raises the failure tolerance. The check applies only if no
/// host can replace that voter.
fn check_gain(seen: &DecisionInput, id: u64) {
    let Some(voter) = seen.voters.iter().find(|v| v.id == id) else { return };
    let less = seen.voters.len() > usize::from(seen.desired);
    let helper = seen.usable_spares().next().is_some() || !seen.learners.is_empty();
    if !voter.leaving && !voter.stranger && !less && !helper {
        let (n, dead) = (seen.voters.len(), seen.voters.iter().filter(|v| v.dead).count());
        let gain = seen.voters_up() as isize - quorum(n - dead) as isize > slack(seen);
        assert!(gain, "no gain in safety: {seen:?} removes {id}");
    }
}

/// Checks that a shrinking cluster stays spread over its zones. If possible, the removed voter must
/// come from a zone with several members, so that no zone loses its only voter.
fn check_victim(seen: &DecisionInput, id: u64) {
    let Some(victim) = seen.voters.iter().find(|v| v.id == id) else { return };
    let chosen = victim.up && !victim.leaving && !victim.stranger;
    if !chosen || seen.members_in_zone(victim.zone.as_ref()) > 1 {
        return;
    }
    let twin = |v: &&Voter| {
        v.id != seen.leader && seen.can_remove(v) && seen.members_in_zone(v.zone.as_ref()) > 1
    };
    assert_eq!(seen.voters.iter().find(twin), None, "zones: {seen:?} {victim:?}");
}

/// Compares the cluster before and after one action. Checks invariants I1 to I4 and I6, which the
/// module's documentation lists.
pub(super) fn check_step(before: &DecisionInput, after: &DecisionInput, action: &Action) {
    let (n, m) = (before.voters.len(), after.voters.len());
    assert!(after.voters_up() >= quorum(m), "I1: {before:?} {action:?}");
    let learners = after.learners.len();
    assert!(learners <= before.learners.len().max(1), "I2: {before:?} {action:?}");
    let changed = n.abs_diff(m) + before.learners.len().abs_diff(learners);
    let promoted = matches!(action, Action::Promote { .. });
    assert!(changed <= if promoted { 2 } else { 1 }, "I3: {before:?} {action:?}");
    assert!(m >= 1, "I4: {before:?} {action:?}");
    if let Action::Promote { id } = action {
        // `before.after_promotion()` predicts the state after a promotion. `after` is the real
        // state. Both states must lead to the same decision about which learner to add next.
        let adds = |seen| next(seen).filter(|next| matches!(next, Action::AddLearner { .. }));
        assert_eq!(adds(&before.after_promotion(*id)), adds(after), "{before:?}");
    }
    // Only one action may reduce the failure tolerance: removing a reachable voter. That is
    // unavoidable when, for example, the voter has asked to leave. `check_removed` verifies that
    // such a removal has a valid reason.
    let goes = |id: &u64| before.voters.iter().any(|v| v.id == *id && v.up);
    let taken = matches!(action, Action::Remove { id, .. } if goes(id));
    assert!(slack(after) >= slack(before) || taken, "I6: {before:?} {action:?}");
}

/// The hosts that can be the leader. These are the reachable voters.
pub(super) fn leaders(hosts: &[Host]) -> Vec<usize> {
    let up = |host: &Host| matches!(host, Host::Voter(Health::Up, _) | Host::Stranger(Health::Up));
    (0..hosts.len()).filter(|n| up(&hosts[*n])).collect()
}

/// Visits every possible cluster that has `size` hosts and at most one learner.
///
/// The order of the hosts does not matter: `[voter, spare]` is the same cluster as
/// `[spare, voter]`. So the function generates only lists that are sorted in the order of `KINDS`.
fn each_cluster(
    size: usize,
    zones: u8,
    from: usize,
    hosts: &mut Vec<(Host, u8)>,
    visit: &mut impl FnMut(&[(Host, u8)]),
) {
    if hosts.len() == size {
        return visit(hosts);
    }
    let each = KINDS.len() * usize::from(zones);
    for next in from..each {
        let kind = next / usize::from(zones);
        // The numbering of the zones does not matter. To avoid testing the same cluster twice,
        // always put the first host in the first zone.
        let zone = (next % usize::from(zones)) as u8;
        if hosts.is_empty() && zone > 0 {
            continue;
        }
        let after = if kind >= LEARNERS { each } else { next };
        hosts.push((KINDS[kind], if zones > 1 { zone + 1 } else { 0 }));
        if kind < LEARNERS || hosts.len() == size {
            each_cluster(size, zones, after, hosts, visit);
        }
        hosts.pop();
    }
}

/// Tests every cluster that has 1 to `sizes` hosts and at most one learner. Each cluster is tested
/// with each entry in `policies` and with each possible leader. The work runs on all cores. Returns
/// how many of these combinations were tested, and how many actions were taken.
fn exhaust(sizes: usize, zones: u8, policies: &[Policy]) -> (usize, usize) {
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    let share = |n: usize| policies.iter().copied().skip(n).step_by(threads).collect::<Vec<_>>();
    let (clusters, actions) = std::thread::scope(|scope| {
        let work: Vec<_> = (0..threads)
            .map(|n| scope.spawn(move || exhaust_alone(sizes, zones, &share(n))))
            .collect();
        let done = work.into_iter().map(|one| one.join().expect("no invariant is broken"));
        done.fold((0, 0), |sum, one| (sum.0 + one.0, sum.1 + one.1))
    });
    println!("{clusters} clusters, {actions} actions");
    (clusters, actions)
}

fn exhaust_alone(sizes: usize, zones: u8, policies: &[Policy]) -> (usize, usize) {
    let (mut clusters, mut actions) = (0, 0);
    for size in 1..=sizes {
        each_cluster(size, zones, 0, &mut Vec::new(), &mut |hosts| {
            let (hosts, zones): (Vec<Host>, Vec<u8>) = hosts.iter().copied().unzip();
            for policy in policies {
                for leader in leaders(&hosts) {
                    let (hosts, zones) = (hosts.clone(), zones.clone());
                    clusters += 1;
                    let model = Model { hosts, zones, policy: *policy, leader, ticket: None };
                    actions += model.run();
                }
            }
        });
    }
    (clusters, actions)
}

/// Returns the combinations of cluster settings to test. The desired size ranges from 0 to one more
/// than the number of hosts.
fn policies(hosts: usize) -> Vec<Policy> {
    let mut all = Vec::new();
    for desired in 0..=hosts as u16 + 1 {
        for floor in 1..=3 {
            for (allow_even, strict) in [(false, false), (true, false), (false, true)] {
                all.push(Policy { desired, floor, allow_even, strict });
            }
        }
    }
    all
}

#[test]
fn small_clusters_never_break_an_invariant() {
    let plain: Vec<Policy> = [0, 1, 2, 3, 5].map(|desired| Policy { desired, ..PLAIN }).into();
    let (clusters, actions) = exhaust(6, 1, &plain);
    assert!(clusters > 50_000 && actions > 100_000, "{clusters} {actions}");
}

#[test]
#[ignore = "slow"]
fn policies_and_zones_never_break_an_invariant() {
    let asked = std::env::var("QUORATE_HOSTS").ok().map(|text| {
        text.parse().unwrap_or_else(|_| panic!("QUORATE_HOSTS is a number, not {text}"))
    });
    let hosts = asked.unwrap_or(4);
    let (clusters, actions) = exhaust(hosts, 2, &policies(hosts));
    assert!(clusters > 50_000 && actions > 50_000, "{clusters} {actions}");
}

fn up() -> Host {
    Host::Voter(Health::Up, false)
}

pub(super) fn model(hosts: &[Host], policy: Policy) -> Model {
    let zones = vec![0; hosts.len()];
    Model { hosts: hosts.to_vec(), zones, policy, leader: 0, ticket: None }
}

#[test]
fn three_hosts_form_in_four_actions_learner_first() {
    let policy = Policy { desired: 3, ..PLAIN };
    let mut model = model(&[up(), Host::Spare, Host::Spare], policy);
    let mut said = Vec::new();
    loop {
        match next(&model.observe()) {
            Some(action) => {
                model.obey(&action);
                said.push(action);
            }
            None if model.learner_goes_on() => {}
            None => break,
        }
    }
    assert_eq!(
        said,
        [
            Action::AddLearner { host: "1".into() },
            Action::Promote { id: 2 },
            Action::AddLearner { host: "2".into() },
            Action::Promote { id: 3 },
        ]
    );
}

#[test]
fn seven_hosts_settle_with_a_dead_and_two_leaving_voters() {
    let dead = Host::Voter(Health::Dead, false);
    let leaving = Host::Voter(Health::Up, true);
    let hosts = [dead, up(), leaving, up(), up(), leaving, Host::Spare];
    for leader in leaders(&hosts) {
        let policy = Policy { desired: 4, ..PLAIN };
        Model { leader, ..model(&hosts, policy) }.run();
    }
}

#[test]
fn common_clusters_get_the_designed_action() {
    let dead = Host::Voter(Health::Dead, false);
    let going = Host::Voter(Health::Up, true);
    let ready = learner(true, true, false);
    let wants = |desired| Policy { desired, ..PLAIN };
    let first = |hosts: &[Host], policy| next(&model(hosts, policy).observe());
    let removes = |action: Option<Action>, member: u64| {
        assert!(matches!(action, Some(Action::Remove { id, .. }) if id == member), "{action:?}");
    };
    // If one of three voters is dead and there is no spare, the dead voter stays. Its removal would
    // gain nothing, and the voter may return.
    assert_eq!(first(&[up(), up(), dead], wants(3)), None);
    // In the next two cases, removing the dead voters raises the failure tolerance. So they are
    // removed even though there is no spare.
    removes(first(&[up(), up(), up(), dead, dead], wants(5)), 4);
    removes(first(&[up(), up(), up(), dead], wants(5)), 4);
    // With two hosts, the second host stays a learner. It becomes a voter only with `allow_even`.
    let added = Some(Action::AddLearner { host: "1".into() });
    assert_eq!(first(&[up(), Host::Spare], wants(5)), added);
    assert_eq!(first(&[up(), ready], wants(5)), None);
    let even = Policy { allow_even: true, ..wants(5) };
    assert_eq!(first(&[up(), ready], even), Some(Action::Promote { id: 2 }));
    // Once the cluster has the desired number of voters, no spare is added.
    assert_eq!(first(&[up(), up(), up(), Host::Spare, Host::Spare], wants(3)), None);
    // The only voter is not removed, since it has the only copy of the data.
    assert_eq!(first(&[going], wants(3)), None);
    // If there are other voters, a leaving leader first hands over the leadership.
    assert!(matches!(first(&[going, up(), up()], wants(3)), Some(Action::MoveLeader { .. })));
    // Three ways to replace a dead voter:
    //
    // - Normally, the dead voter is removed as soon as the learner is ready.
    // - At the minimum cluster size, the learner is promoted before the dead voter is removed.
    // - With `--etcd-strict`, the dead voter is removed before the spare even becomes a learner.
    removes(first(&[up(), up(), dead, ready], wants(3)), 3);
    let floor = Policy { floor: 3, ..wants(3) };
    assert_eq!(first(&[up(), up(), dead, ready], floor), Some(Action::Promote { id: 4 }));
    let strict = Policy { strict: true, ..wants(3) };
    removes(first(&[up(), up(), dead, Host::Spare], strict), 3);
}

#[test]
fn voters_are_spread_over_zones_when_they_come_and_go() {
    let mut growing = model(&[up(), Host::Spare, Host::Spare], Policy { desired: 3, ..PLAIN });
    growing.zones = vec![1, 1, 2];
    assert_eq!(next(&growing.observe()), Some(Action::AddLearner { host: "2".into() }));
    let mut shrinking = model(&[up(), up(), up(), up()], Policy { desired: 3, ..PLAIN });
    // Normally, the newest voter is removed. But voters 1 and 2 share a zone, so one of these two
    // must go. Voter 1 is the leader, so voter 2 is removed.
    shrinking.zones = vec![1, 1, 2, 3];
    assert!(matches!(next(&shrinking.observe()), Some(Action::Remove { id: 2, .. })));
}
