//! etcd's heartbeat interval and election timeout. Before etcd starts, the agent rejects values
//! that are invalid or would cause endless elections.

use std::fmt;

use serde::{Deserialize, Serialize};

/// etcd's heartbeat interval and election timeout, in milliseconds. The leader sends heartbeats. If
/// no heartbeat arrives within the election timeout, the other members elect a new leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Timers {
    /// The heartbeat interval.
    pub heartbeat: u32,
    /// The election timeout.
    pub election: u32,
}

/// The ratio of election timeout to heartbeat interval, used if only one of the two values is
/// given.
const USUAL: u32 = 10;
/// The minimum number of heartbeats per election timeout; etcd rejects fewer.
const FEWEST: u32 = 5;
/// The shortest allowed heartbeat interval. With a shorter interval, normal delays on a busy
/// machine would cause needless elections.
const SHORTEST: u32 = 5;
/// The longest election timeout that etcd accepts, in milliseconds.
const LONGEST: u32 = 50_000;

impl Default for Timers {
    fn default() -> Self {
        Timers { heartbeat: 100, election: 1_000 }
    }
}

impl Timers {
    /// Returns the requested timers, or `None` if neither value is given. A missing value is
    /// derived from the other one.
    ///
    /// # Errors
    /// A value is out of range, or the election timeout is too short for the heartbeat interval.
    pub fn new(
        heartbeat: Option<u32>,
        election: Option<u32>,
    ) -> Result<Option<Timers>, TimersError> {
        let timers = match (heartbeat, election) {
            (None, None) => return Ok(None),
            (Some(heartbeat), None) => {
                Timers { heartbeat, election: heartbeat.saturating_mul(USUAL) }
            }
            (None, Some(election)) => Timers { heartbeat: election / USUAL, election },
            (Some(heartbeat), Some(election)) => Timers { heartbeat, election },
        };
        let fits = timers.heartbeat >= SHORTEST
            && timers.election >= timers.heartbeat.saturating_mul(FEWEST)
            && timers.election <= LONGEST;
        if fits { Ok(Some(timers)) } else { Err(TimersError(timers)) }
    }

    /// Returns the timers that a member uses. The cluster's timers take precedence over the
    /// requested timers (`asked`). If both are `None`, the defaults apply.
    pub fn of(cluster: Option<Timers>, asked: Option<Timers>) -> Timers {
        cluster.or(asked).unwrap_or_default()
    }

    /// Returns a warning if the requested timers differ from those of the cluster. Members with
    /// different timers would cause needless elections.
    pub fn disregarded(cluster: Option<Timers>, asked: Option<Timers>) -> Option<String> {
        let (cluster, asked) = (cluster?, asked?);
        (cluster != asked).then(|| {
            format!(
                "ignoring --etcd-heartbeat {} and --etcd-election {}: every member must use the \
                 cluster's values, {} and {}",
                asked.heartbeat, asked.election, cluster.heartbeat, cluster.election
            )
        })
    }
}

/// An invalid combination of heartbeat interval and election timeout.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimersError(Timers);

impl fmt::Display for TimersError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Timers { heartbeat, election } = self.0;
        write!(
            f,
            "invalid combination of --etcd-heartbeat {heartbeat} and --etcd-election {election}: \
             the heartbeat must be at least {SHORTEST} ms, and the election timeout at least \
             {FEWEST} times the heartbeat and at most {LONGEST} ms"
        )
    }
}

impl std::error::Error for TimersError {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_timer_is_derived_from_the_other() {
        let timers = |heartbeat, election| Ok(Some(Timers { heartbeat, election }));
        assert_eq!(Timers::new(None, None), Ok(None));
        assert_eq!(Timers::new(Some(20), None), timers(20, 200));
        assert_eq!(Timers::new(None, Some(500)), timers(50, 500));
        assert_eq!(Timers::new(Some(20), Some(100)), timers(20, 100));
    }

    #[test]
    fn cluster_timers_replace_those_of_a_member_with_a_warning() {
        let (usual, short) = (Timers::default(), Timers { heartbeat: 20, election: 200 });
        for (cluster, asked, taken, warns) in [
            (None, None, usual, false),
            (None, Some(short), short, false),
            (Some(short), None, short, false),
            (Some(short), Some(short), short, false),
            (Some(short), Some(usual), short, true),
        ] {
            assert_eq!(Timers::of(cluster, asked), taken, "{cluster:?} {asked:?}");
            let said = Timers::disregarded(cluster, asked);
            assert_eq!(said.is_some(), warns, "{cluster:?} {asked:?} {said:?}");
        }
        let said = Timers::disregarded(Some(short), Some(usual)).unwrap();
        assert_eq!(
            said,
            "ignoring --etcd-heartbeat 100 and --etcd-election 1000: every member must use the \
             cluster's values, 20 and 200"
        );
    }

    #[test]
    fn invalid_timers_are_rejected_with_the_limits() {
        for (heartbeat, election) in [
            (Some(0), None),
            (Some(4), Some(1_000)),
            (Some(100), Some(499)),
            (None, Some(49)),
            (None, Some(50_001)),
            (Some(u32::MAX), None),
        ] {
            let why = Timers::new(heartbeat, election).expect_err("refused").to_string();
            assert!(why.contains("the heartbeat must be at least 5 ms"), "{why}");
            assert!(why.contains("the election timeout at least 5 times"), "{why}");
        }
    }
}
