//! Keeps the store below its quota, and makes room when it is full.
//!
//! The controller cleans up a full store by compacting and defragmenting it. If the store soon
//! fills up again, a second cleanup removes all history. After that, an operator has to find out
//! what fills the store. The controller then cleans up only if the data has changed, for example
//! through a deletion, and pauses longer each time.

use std::time::Duration;

use crate::topology::Member;

/// A warning is logged when the store's size reaches this percentage of the quota.
const WARN_PERCENT: u64 = 80;
/// A member has enough free space if it uses at most this percentage of the quota. If all members
/// have enough free space after a cleanup, the controller clears any remaining NOSPACE alarms.
const ROOM_PERCENT: u64 = 97;
/// The minimum number of bytes that a defragmentation must free. Smaller gains are not worth it,
/// because a member does not answer during defragmentation.
const WORTH: u64 = 128 << 20;
/// How often the controller looks for a member whose database is worth defragmenting.
const LOOK: Duration = Duration::from_secs(30);
/// A cleanup counts as a success if the store does not fill up again within this time.
///
/// A normal cleanup keeps some old revisions. If the store is full again within this time, a second
/// cleanup removes all old revisions. If the store fills up once more, an operator has to find out
/// what fills the store.
const CURED: Duration = Duration::from_secs(600);
/// The first pause after a failed cleanup. Each cleanup briefly stops the members from answering,
/// so a cleanup must not be retried at once.
const PAUSE_AFTER_FAILURE: Duration = Duration::from_secs(5);
/// The longest pause between two cleanups of a full store whose data changes. It bounds the time
/// from a deletion until the store accepts writes.
const LONGEST_PAUSE: Duration = Duration::from_secs(60);
/// The first such pause.
const FIRST_PAUSE: Duration = Duration::from_secs(5);
/// How many old revisions a cleanup keeps, so that watches can catch up. A cleanup never keeps more
/// than half of all revisions.
const KEPT: i64 = 1_000;

/// The disk space that one member's etcd database uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Usage {
    /// The member's ID.
    pub id: u64,
    /// Whether the member is a voter rather than a learner.
    pub voter: bool,
    /// The size of the member's data on the disk.
    pub bytes: u64,
    /// How many bytes of the member's database are in use. Defragmenting frees the rest.
    pub used: u64,
}

impl Usage {
    /// Returns a member's disk usage, or `None` if the member does not answer.
    pub fn of(member: &Member) -> Option<Usage> {
        let status = member.status.as_ref().filter(|status| status.member == member.id)?;
        Some(Usage {
            id: member.id,
            voter: !member.learner,
            bytes: status.db_bytes,
            used: status.db_used_bytes,
        })
    }
}

/// The state of the cluster's storage. The controller uses these facts to plan how to free space.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SpaceUsage {
    /// How many bytes of data each member may hold.
    pub quota: u64,
    /// The disk usage of each reachable member.
    pub members: Vec<Usage>,
    /// The id of the leader.
    pub leader: u64,
    /// How many voters may fail before writes stop.
    pub tolerance: usize,
    /// The members that have raised the NOSPACE alarm because the store is full. Until these alarms
    /// end, the store accepts no writes.
    pub full: Vec<u64>,
    /// The store's revision.
    pub revision: i64,
}

impl SpaceUsage {
    /// Whether all members have enough free space. A member without enough space would raise its
    /// NOSPACE alarm again as soon as the alarm is cleared.
    fn has_room(&self) -> bool {
        !self.members.is_empty() && self.members.iter().all(|one| fits(one.bytes, self.quota))
    }
}

/// Whether a database of this size has enough free space below the quota.
pub fn fits(bytes: u64, quota: u64) -> bool {
    bytes.saturating_mul(100) <= quota.saturating_mul(ROOM_PERCENT)
}

/// One step of a cleanup. All steps can be repeated without harm.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Compact etcd's history up to this revision, which discards old values of keys.
    Compact(i64),
    /// Defragment this member's database, to free disk space.
    Defragment(u64),
    /// Clear the NOSPACE alarm of this member.
    Disarm(u64),
    /// Move the leadership to this voter, so that the present leader can be defragmented next.
    MoveLeader(u64),
}

/// The steps for freeing space in the store, and a warning if the store is full or nearly full.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SpacePlan {
    /// The cleanup steps, in the order of execution. If one fails, the later ones are skipped.
    pub steps: Vec<Step>,
    /// A warning to log; `None` if there is none, or if the previous check returned the same
    /// warning.
    pub warning: Option<String>,
}

/// A cleanup of a full store.
#[derive(Clone, Copy, Debug)]
struct Cleanup {
    at: Duration,
    /// The store's revision at that time.
    revision: i64,
    /// How many cleanups in a row came before it without a lasting success.
    repeats: u32,
}

impl Cleanup {
    /// Whether it has removed the whole history.
    fn has_drained(self) -> bool {
        self.repeats > 0
    }

    /// Whether another cleanup could free space, and the pause before it has ended. A full store
    /// rejects puts, but each deletion raises its revision.
    fn is_worth_repeating(self, revision: i64, now: Duration) -> bool {
        revision > self.revision && now >= self.at + doubled(FIRST_PAUSE, self.repeats)
    }
}

/// Doubles a pause so many times, up to [`LONGEST_PAUSE`].
fn doubled(first: Duration, times: u32) -> Duration {
    first.saturating_mul(2_u32.saturating_pow(times)).min(LONGEST_PAUSE)
}

/// What the controller remembers about its earlier disk space checks and cleanups.
#[derive(Clone, Debug, Default)]
pub struct SpaceHistory {
    looked: Option<Duration>,
    last: Option<Cleanup>,
    /// A copy of `last` from before the last plan was made. If that plan fails,
    /// [`SpaceHistory::failed`] restores it.
    before: Option<Cleanup>,
    /// When the last plan has failed.
    failed: Option<Duration>,
    /// How many cleanups in a row had failed before the last one was planned.
    failures: u32,
    warned: Option<String>,
}

impl SpaceHistory {
    /// Checks the members' disk usage and plans a cleanup if needed. `now` comes from a monotonic
    /// clock.
    pub fn look(&mut self, sight: &SpaceUsage, now: Duration) -> SpacePlan {
        let mut care =
            if sight.full.is_empty() { self.keep(sight, now) } else { self.cure(sight, now) };
        if care.warning == self.warned {
            care.warning = None;
        } else {
            self.warned.clone_from(&care.warning);
        }
        care
    }

    /// Call this if a step of the last [`SpacePlan`] failed and the remaining steps were skipped.
    ///
    /// A failed cleanup is repeated after a growing pause, and does not count as a cleanup.
    pub fn failed(&mut self, now: Duration) {
        self.last = self.before;
        self.failed = Some(now);
    }

    /// Returns the last cleanup, unless it was so long ago that it counts as a success.
    fn recent(&self, now: Duration) -> Option<Cleanup> {
        self.last.filter(|last| now.saturating_sub(last.at) < CURED)
    }

    /// Cleans up a full store: compacts the history, defragments each member, and clears the
    /// alarms.
    fn cure(&mut self, sight: &SpaceUsage, now: Duration) -> SpacePlan {
        const FULL: &str =
            "the store is full and rejects writes; compacting old revisions to free space";
        const FULL_AGAIN: &str = "the store is full again and rejects writes; find out what fills \
            it, and delete unneeded data";
        let pause = doubled(PAUSE_AFTER_FAILURE, self.failures);
        if self.failed.is_some_and(|failed| now < failed + pause) {
            return SpacePlan { steps: Vec::new(), warning: self.warned.clone() };
        }

        self.before = self.last;
        let recent = self.recent(now);
        let disarm = sight.full.iter().map(|id| Step::Disarm(*id));
        if let Some(last) = recent.filter(|last| !last.is_worth_repeating(sight.revision, now)) {
            if sight.has_room() {
                // Each member raises its own alarm. An alarm can therefore arrive after the cleanup
                // has already freed enough space. Clear such alarms without another cleanup.
                return SpacePlan { steps: disarm.collect(), warning: self.warned.clone() };
            }
            if last.has_drained() {
                return SpacePlan { steps: Vec::new(), warning: Some(FULL_AGAIN.into()) };
            }
        }

        let repeats = recent.map_or(0, |last| last.repeats.saturating_add(1));
        let cleanup = Cleanup { at: now, revision: sight.revision, repeats };
        self.last = Some(cleanup);
        self.failures = self.failed.take().map_or(0, |_| self.failures.saturating_add(1));
        // If the store is full again soon after a cleanup, old revisions may be the cause. So
        // compact all of them.
        let kept = if cleanup.has_drained() { 0 } else { KEPT.min(sight.revision / 2) };
        let mut steps = vec![Step::Compact(sight.revision - kept)];
        steps.extend(leader_last(sight).into_iter().map(|m| Step::Defragment(m.id)));
        steps.extend(disarm);
        let warning = if recent.is_some_and(Cleanup::has_drained) { FULL_AGAIN } else { FULL };
        SpacePlan { steps, warning: Some(warning.into()) }
    }

    fn keep(&mut self, sight: &SpaceUsage, now: Duration) -> SpacePlan {
        // A store that keeps filling up has had its warning.
        let warning = match self.recent(now) {
            Some(last) if last.has_drained() => self.warned.clone(),
            _ => crowded(sight.quota, &sight.members),
        };
        self.before = self.last;
        if self.looked.is_some_and(|looked| now.saturating_sub(looked) < LOOK) {
            return SpacePlan { steps: Vec::new(), warning };
        }
        self.looked = Some(now);
        let step = wasteful(sight).and_then(|member| give_back(sight, member));
        SpacePlan { steps: step.into_iter().collect(), warning }
    }
}

/// Returns a note for this host's status if the store is full or nearly full. Every host computes
/// the note itself, because the controller's warning appears only in the controller's log.
/// No agent frees space in an external etcd.
pub fn notice(quota: u64, members: &[Member], is_external: bool) -> Option<String> {
    let full = members.iter().filter_map(|one| one.status.as_ref()).any(|status| status.full);
    if !full {
        let usage: Vec<Usage> = members.iter().filter_map(Usage::of).collect();
        return crowded(quota, &usage);
    }
    let next_step = if is_external {
        "delete unneeded data, and run `etcdctl compact`, `etcdctl defrag` and `etcdctl alarm \
         disarm`"
    } else {
        "if this continues, delete unneeded data; the agents then free its space within about a \
         minute"
    };
    Some(format!("the store is full and rejects writes until space is free; {next_step}"))
}

/// Returns a warning if the fullest member is close to the quota.
fn crowded(quota: u64, members: &[Usage]) -> Option<String> {
    let fullest = members.iter().map(|m| m.used).max()?;
    let crowded = fullest.saturating_mul(100) > quota.saturating_mul(WARN_PERCENT);
    // The percentage is rounded down to a multiple of 10, so that the text does not change with
    // each write.
    let tens = fullest.saturating_mul(10).checked_div(quota)?.min(10) * 10;
    let quota = quota >> 20;
    crowded.then(|| {
        format!(
            "the store uses more than {tens} % of its {quota} MiB quota; when it is full, it \
             rejects writes"
        )
    })
}

/// Returns a member whose database contains much unused space. The leader is chosen last.
fn wasteful(sight: &SpaceUsage) -> Option<Usage> {
    let wastes = |m: &Usage| {
        let free = m.bytes.saturating_sub(m.used);
        free > WORTH && free.saturating_mul(2) > m.bytes
    };
    leader_last(sight).into_iter().find(wastes)
}

/// Returns the next step towards defragmenting this member.
///
/// A member stops answering during defragmentation. So this function returns `None` if the cluster
/// cannot tolerate the failure of a member.
fn give_back(sight: &SpaceUsage, member: Usage) -> Option<Step> {
    if sight.tolerance < 1 {
        return None;
    }
    if member.id != sight.leader {
        return Some(Step::Defragment(member.id));
    }
    let heir = sight.members.iter().filter(|m| m.voter && m.id != member.id).map(|m| m.id).max();
    heir.map(Step::MoveLeader)
}

fn leader_last(sight: &SpaceUsage) -> Vec<Usage> {
    let mut members = sight.members.clone();
    members.sort_by_key(|m| (m.id == sight.leader, m.id));
    members
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::topology::MemberStatus;

    const MIB: u64 = 1 << 20;

    fn usage(id: u64, bytes: u64, used: u64) -> Usage {
        Usage { id, voter: true, bytes: bytes * MIB, used: used * MIB }
    }

    fn sight(members: &[Usage]) -> SpaceUsage {
        SpaceUsage {
            quota: 2_048 * MIB,
            members: members.to_vec(),
            leader: 1,
            tolerance: 1,
            full: Vec::new(),
            revision: 50_000,
        }
    }

    fn seconds(n: u64) -> Duration {
        Duration::from_secs(n)
    }

    #[test]
    fn full_store_is_emptied_twice_and_then_reported() {
        let mut keeper = SpaceHistory::default();
        let members = [1, 2, 3].map(|id| usage(id, 2_040, 2_040));
        let full = SpaceUsage { full: vec![3, 1], ..sight(&members) };
        let care = keeper.look(&full, seconds(0));
        assert_eq!(
            care.steps,
            [
                Step::Compact(49_000),
                Step::Defragment(2),
                Step::Defragment(3),
                Step::Defragment(1),
                Step::Disarm(3),
                Step::Disarm(1),
            ]
        );
        assert!(care.warning.is_some_and(|text| text.contains("rejects writes")));
        let harder = keeper.look(&full, seconds(1)).steps;
        assert_eq!(harder[0], Step::Compact(50_000), "the remaining history is removed");
        assert_eq!(harder.len(), 6);
        let again = keeper.look(&full, seconds(600));
        assert_eq!(again.steps, []);
        assert!(again.warning.is_some_and(|text| text.contains("full again")));
        assert_eq!(keeper.look(&full, seconds(600)).warning, None, "only one warning");
        assert_eq!(keeper.look(&full, seconds(601)).steps.len(), 6);
    }

    /// Returns a history after two cleanups that have freed nothing, and the usage that it saw.
    fn still_full(megabytes: u64) -> (SpaceHistory, SpaceUsage) {
        let mut keeper = SpaceHistory::default();
        let full = SpaceUsage { full: vec![1], ..sight(&[usage(1, 2_048, 2_048)]) };
        keeper.look(&full, seconds(0));
        keeper.look(&full, seconds(1));
        (keeper, SpaceUsage { members: vec![usage(1, megabytes, megabytes)], ..full })
    }

    #[test]
    fn deletion_in_a_full_store_causes_another_cleanup() {
        // At 1,980 MiB, the store rejects only large writes.
        for megabytes in [2_048, 1_980] {
            let (mut keeper, full) = still_full(megabytes);
            assert!(!keeper.look(&full, seconds(30)).steps.contains(&Step::Defragment(1)));
            let deleted = SpaceUsage { revision: 50_001, ..full };
            assert_eq!(
                keeper.look(&deleted, seconds(31)).steps,
                [Step::Compact(50_001), Step::Defragment(1), Step::Disarm(1)]
            );
        }
    }

    #[test]
    fn store_that_keeps_filling_gets_pauses_and_one_warning() {
        let (mut keeper, mut full) = still_full(2_048);
        let mut cleanups = Vec::new();
        let mut warnings = 0;
        for second in 2..200 {
            full.revision += 1;
            let plan = keeper.look(&full, seconds(second));
            warnings += usize::from(plan.warning.is_some());
            if !plan.steps.is_empty() {
                cleanups.push(second);
                assert_eq!(keeper.look(&sight(&full.members), seconds(second)).warning, None);
            }
        }
        assert_eq!(cleanups, [11, 31, 71, 131, 191]);
        assert_eq!(warnings, 1);
    }

    #[test]
    fn cleanup_that_keeps_failing_gets_growing_pauses() {
        let mut keeper = SpaceHistory::default();
        let full = SpaceUsage { full: vec![1], ..sight(&[usage(1, 2_048, 2_048)]) };
        let mut attempts = Vec::new();
        for second in 0..200 {
            if !keeper.look(&full, seconds(second)).steps.is_empty() {
                attempts.push(second);
                keeper.failed(seconds(second));
            }
        }
        assert_eq!(attempts, [0, 5, 15, 35, 75, 135, 195]);
    }

    #[test]
    fn alarm_raised_while_space_is_freed_ends_too() {
        let mut keeper = SpaceHistory::default();
        let before = [usage(1, 2_048, 2_048), usage(2, 2_048, 2_048)];
        let full = SpaceUsage { full: vec![1], ..sight(&before) };
        assert_eq!(keeper.look(&full, seconds(0)).steps.last(), Some(&Step::Disarm(1)));
        let after = [usage(1, 1_700, 1_700), usage(2, 1_700, 1_700)];
        let late = SpaceUsage { full: vec![2], ..sight(&after) };
        assert_eq!(
            keeper.look(&late, seconds(1)),
            SpacePlan { steps: vec![Step::Disarm(2)], warning: None }
        );
    }

    #[test]
    fn failed_cleanup_is_repeated_after_a_pause() {
        let mut keeper = SpaceHistory::default();
        let members = [usage(1, 2_040, 2_040), usage(2, 2_040, 2_040)];
        let full = SpaceUsage { full: vec![1], ..sight(&members) };
        let first =
            |keeper: &mut SpaceHistory, at| keeper.look(&full, seconds(at)).steps.first().copied();
        let kept = Some(Step::Compact(49_000));
        assert_eq!(first(&mut keeper, 0), kept);
        keeper.failed(seconds(2));
        let pause = keeper.look(&full, seconds(6));
        assert_eq!(pause, SpacePlan::default(), "the warning is not repeated");
        assert_eq!(
            first(&mut keeper, 7),
            kept,
            "the history is kept: this is still the first cleanup"
        );
        assert_eq!(first(&mut keeper, 8), Some(Step::Compact(50_000)), "the second cleanup");
        keeper.failed(seconds(9));
        assert_eq!(first(&mut keeper, 14), Some(Step::Compact(50_000)), "retry of cleanup 2");
        assert_eq!(first(&mut keeper, 20), None, "there is no third cleanup");
    }

    #[test]
    fn failed_defragmentation_does_not_undo_a_cleanup() {
        let mut keeper = SpaceHistory::default();
        let full = SpaceUsage { full: vec![1], ..sight(&[usage(1, 2_040, 2_040)]) };
        keeper.look(&full, seconds(0));
        let waste = sight(&[usage(1, 300, 100), usage(2, 300, 100)]);
        assert_eq!(keeper.look(&waste, seconds(1)).steps, [Step::Defragment(2)]);
        keeper.failed(seconds(2));
        let harder = keeper.look(&full, seconds(10)).steps;
        assert_eq!(harder.first(), Some(&Step::Compact(50_000)));
    }

    #[test]
    fn short_history_is_halved_if_the_store_is_full() {
        let full = SpaceUsage { full: vec![1], revision: 210, ..sight(&[usage(1, 4, 4)]) };
        let care = SpaceHistory::default().look(&full, seconds(0));
        assert_eq!(care.steps[0], Step::Compact(105));
    }

    #[test]
    fn members_are_defragmented_one_at_a_time_the_leader_last() {
        let mut keeper = SpaceHistory::default();
        let all = [usage(1, 300, 100), usage(2, 300, 100), usage(3, 300, 100)];
        assert_eq!(keeper.look(&sight(&all), seconds(0)).steps, [Step::Defragment(2)]);
        let rest = [usage(1, 300, 100), usage(2, 100, 100), usage(3, 300, 100)];
        assert_eq!(keeper.look(&sight(&rest), seconds(29)).steps, [], "not yet");
        assert_eq!(keeper.look(&sight(&rest), seconds(30)).steps, [Step::Defragment(3)]);
        let last = [usage(1, 300, 100), usage(2, 100, 100), usage(3, 100, 100)];
        assert_eq!(keeper.look(&sight(&last), seconds(60)).steps, [Step::MoveLeader(3)]);
    }

    #[test]
    fn defragmentation_needs_tolerance_and_enough_free_space() {
        for (members, tolerance) in [
            ([usage(1, 300, 100), usage(2, 300, 100)], 0),
            // In the next two cases, defragmenting would free too little space. In the first case,
            // the gain is below 128 MiB. In the second case, the gain is at most half of the
            // database.
            ([usage(1, 128, 1), usage(2, 128, 1)], 1),
            ([usage(1, 1_000, 500), usage(2, 1_000, 600)], 1),
        ] {
            let seen = SpaceUsage { tolerance, ..sight(&members) };
            assert_eq!(SpaceHistory::default().look(&seen, seconds(0)).steps, [], "{members:?}");
        }
    }

    #[test]
    fn status_reports_a_full_or_nearly_full_store() {
        let said = |used, full| {
            let db_used_bytes = used * MIB;
            let status = MemberStatus { member: 1, db_used_bytes, full, ..MemberStatus::default() };
            let member = Member { id: 1, status: Some(status), ..Member::default() };
            notice(2_048 * MIB, &[member], false)
        };
        assert_eq!(said(1_600, false), None);
        assert!(said(1_700, false).is_some_and(|text| text.contains("more than 80 %")));
        assert!(said(1_600, true).is_some_and(|text| text.contains("rejects writes")));
    }

    #[test]
    fn growing_store_causes_one_warning_per_step() {
        let mut keeper = SpaceHistory::default();
        let mut warned =
            |used| keeper.look(&sight(&[usage(1, 2_000, used)]), seconds(0)).warning.is_some();
        let said = [1_600, 1_700, 1_710, 1_900, 1_900].map(&mut warned);
        assert_eq!(said, [false, true, false, true, false]);
    }
}
