//! Detects conflicts: the agent repairs a resource, another program or host undoes the repair, and
//! the cycle repeats. The agent then delays the runs of that resource, and reports the conflict
//! once.
//!
//! The agent cannot tell who made a change. So it also delays a resource that keeps changing its
//! own watched files.

use std::collections::BTreeMap;

use tokio::time::{Duration, Instant};

use quorate_base::ident::ResourceId;
use quorate_resources::engine::VertexId;

/// Two runs of a resource are "in quick succession" if the first changes something and the second
/// starts within this time. The second run suggests that another program has undone the change.
/// After many runs in quick succession, the agent delays the resource's next runs.
const SOON: Duration = Duration::from_millis(200);
/// How many times a resource can run in quick succession before the agent starts to delay it. The
/// limit is high, so the agent still restores a file immediately if a person deletes it many times.
const FREE: u32 = 200;
/// After [`FREE`] runs in quick succession, the agent delays each further run. The first delay is 2
/// × `DELAY_MIN`. The delay then doubles with each run, up to [`DELAY_MAX`].
const DELAY_MIN: Duration = Duration::from_millis(100);
/// Maximum delay.
const DELAY_MAX: Duration = Duration::from_secs(5);
/// Two repairs of a resource count as consecutive if the second follows within this time.
const AGAIN: Duration = Duration::from_secs(60);
/// The agent warns about a conflict after it has repaired the same resource this many times in a
/// row.
const REPORT_AFTER: u32 = 10;

/// Resources with recent changes.
#[derive(Debug, Default)]
pub(crate) struct Flapping(BTreeMap<ResourceId, RecentChanges>);

#[derive(Debug)]
struct RecentChanges {
    /// End of the last run that changed something or failed.
    ended: Instant,
    /// How many times in quick succession the resource has changed something or failed.
    soon: u32,
    /// How many times in a row the agent has undone a change that another program or host made.
    back: u32,
    /// Whether the last run undid a change that another program or host made.
    fights: bool,
    /// The version number of the resource in the graph. The number changes when the resource is
    /// edited. The counter `back` is then reset to 0.
    generation: u64,
}

impl RecentChanges {
    /// How long the resource must stay idle before the agent forgets its recent runs and stops
    /// delaying it.
    ///
    /// The time is longer if the last run undid somebody else's change. Suppose agents A and B keep
    /// undoing each other's changes, and both already delay their runs. While B waits, A has
    /// nothing to repair. Without the longer time, A would wrongly conclude that the conflict is
    /// over.
    fn memory(&self) -> Duration {
        SOON.max(delay_after(self.soon) * if self.fights { 3 } else { 1 })
    }
}

/// Result of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Ended {
    /// Nothing had to be changed.
    InVain,
    /// The run undid a change that another program or host had made.
    Repaired,
    /// The run failed, skipped a needed change, or made a change that is not a repair. A change
    /// during a refresh is an example of the last case: the agent itself asked for that change.
    Busy,
}

impl Flapping {
    /// Returns how long to delay the next run of this resource. The delay is zero unless the
    /// resource has run many times in quick succession.
    pub(crate) fn delay(&mut self, resource: &ResourceId, now: Instant) -> Duration {
        let Some(one) = self.0.get_mut(resource) else { return Duration::ZERO };
        one.soon = if now - one.ended < one.memory() { one.soon.saturating_add(1) } else { 0 };
        // Warn when the agent starts to delay this resource. Skip the warning if the agent has
        // already reported repeated repairs of the resource.
        if one.soon == FREE + 1 && one.back < REPORT_AFTER {
            tracing::warn!(
                %resource,
                "resource keeps changing, so the agent waits longer between runs"
            );
        }
        delay_after(one.soon)
    }

    /// Records the result of a run. Returns the number of consecutive repairs if that number has
    /// just reached [`REPORT_AFTER`]. The caller must then report a conflict.
    pub(crate) fn note(&mut self, vertex: &VertexId, ended: Ended, now: Instant) -> Option<u32> {
        let resource = &vertex.resource;
        if ended == Ended::InVain {
            // A repair can itself trigger another run, which finds nothing to change. Such a run
            // does not prove that the conflict is over, so ignore the run. `Self::delay` has
            // already counted the run in `one.soon`, so subtract 1.
            self.0.get_mut(resource).into_iter().for_each(|one| {
                one.soon = one.soon.saturating_sub(1);
            });
            return None;
        }
        // Drop old entries. This scans the whole map, so do it only when the size is a power of
        // two.
        if self.0.len().is_power_of_two() {
            self.0.retain(|_, one| now - one.ended < AGAIN.max(one.memory()));
        }
        let generation = vertex.generation;
        let fights = ended == Ended::Repaired;
        let first = RecentChanges { ended: now, soon: 0, back: 0, fights, generation };
        let Some(one) = self.0.get_mut(resource) else {
            self.0.insert(resource.clone(), first);
            return None;
        };
        let again = now - one.ended < AGAIN && one.generation == generation;
        one.back = match ended {
            Ended::Repaired if again => one.back.saturating_add(1),
            _ => 0,
        };
        (one.ended, one.generation, one.fights) = (now, generation, fights);
        (one.back == REPORT_AFTER).then_some(REPORT_AFTER)
    }

    /// How many times in a row the agent had to repair this resource. `None` if that number is
    /// below [`REPORT_AFTER`], or if the last repair is older than [`AGAIN`].
    pub(crate) fn changed_back(&self, resource: &ResourceId, now: Instant) -> Option<u32> {
        let one = self.0.get(resource)?;
        (one.back >= REPORT_AFTER && now - one.ended < AGAIN).then_some(one.back)
    }

    /// Forgets the recent changes of a resource that is no longer in the graph.
    pub(crate) fn forget(&mut self, resource: &ResourceId) {
        self.0.remove(resource);
    }
}

/// Returns the delay before the next run of a resource. The parameter `soon` is the number of runs
/// in quick succession.
fn delay_after(soon: u32) -> Duration {
    match soon.saturating_sub(FREE) {
        0 => Duration::ZERO,
        over => (DELAY_MIN * (1 << over.min(6))).min(DELAY_MAX),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn vertex(generation: u64) -> VertexId {
        VertexId { resource: ResourceId::new("kv", "k"), generation }
    }

    #[test]
    fn runs_are_delayed_only_after_many_quick_changes() {
        assert!((0..=FREE).all(|soon| delay_after(soon) == Duration::ZERO));
        assert!(delay_after(FREE + 1) >= DELAY_MIN);
        assert!((0..400).all(|soon| delay_after(soon) <= delay_after(soon + 1)));
        assert_eq!(delay_after(u32::MAX), DELAY_MAX);
    }

    #[test]
    fn two_hosts_that_set_the_same_key_are_delayed() {
        let (mut hosts, mut now) = ([Flapping::default(), Flapping::default()], Instant::now());
        let begin = now;
        let mut writes = 0;
        while now - begin < Duration::from_secs(600) {
            for host in &mut hosts {
                now += host.delay(&vertex(1).resource, now) + Duration::from_millis(1);
                host.note(&vertex(1), Ended::Repaired, now);
                host.delay(&vertex(1).resource, now);
                host.note(&vertex(1), Ended::InVain, now);
                writes += 1;
            }
        }
        assert!(writes < 4 * FREE, "{writes}");
    }

    #[test]
    fn repeated_repair_is_reported_once() {
        let (mut unrest, mut now) = (Flapping::default(), Instant::now());
        let mut reported = |generation, ended, times: u32, apart| {
            let mut reported = Vec::new();
            for _ in 0..times {
                now += Duration::from_secs(apart);
                reported.extend(unrest.note(&vertex(generation), ended, now));
            }
            (reported, unrest.changed_back(&vertex(generation).resource, now))
        };
        assert_eq!(
            reported(1, Ended::Repaired, REPORT_AFTER, 5),
            (vec![], None),
            "the first run is not a repair"
        );
        assert_eq!(
            reported(1, Ended::Repaired, 20, 5),
            (vec![REPORT_AFTER], Some(REPORT_AFTER + 19))
        );
        assert_eq!(
            reported(2, Ended::Repaired, REPORT_AFTER, 5),
            (vec![], None),
            "an edited resource starts a new count"
        );
        assert_eq!(reported(2, Ended::Repaired, 30, 61), (vec![], None), "repairs are far apart");
        assert_eq!(reported(2, Ended::Busy, 30, 1), (vec![], None), "nobody changed anything back");
    }
}
