//! Gives a host whose lease has ended time to register again.
//!
//! The end of a lease does not prove that its host is dead. etcd also ends the leases that nobody
//! could renew during a stall, and an old leader of etcd 3.4 revokes them when it wakes up. So an
//! export stays a little longer, and that time passes only while the store works.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::exports::Address;
use crate::exports::records::host::SESSION_SECONDS;
use crate::exports::records::record::Life;

/// The time for a host that is connected to the store. It sees the end of its lease at once.
const USUAL_GRACE: Duration = Duration::from_secs(10);
/// The same for a short lifetime. The clock is running already, so its first step counts in full.
const SHORT_GRACE: Duration = Duration::from_millis(2500);
/// The shortest time after an outage. It covers a call that times out, and the pause after it.
const OUTAGE_GRACE_MIN_SECONDS: u64 = 20;

#[derive(Debug)]
struct Overdue {
    life: Life,
    /// How long the store must still work until the export leaves.
    left: Duration,
}

/// The exports whose leases have ended.
#[derive(Debug, Default)]
pub(super) struct GracePeriods {
    overdue: BTreeMap<Address, Overdue>,
    /// The last moment of the last outage.
    outage: Option<Duration>,
}

impl GracePeriods {
    /// Starts the time of an export, unless it is running already.
    pub(super) fn start(&mut self, address: &Address, life: Life, now: Duration) {
        let left = usual_grace(life).max(self.rest_after_outage(life, now));
        self.overdue.entry(address.clone()).or_insert(Overdue { life, left });
    }

    pub(super) fn cancel(&mut self, address: &Address) {
        self.overdue.remove(address);
    }

    /// Whether hosts may still be on their way back from an outage.
    pub(super) fn is_outage_recent(&self, life: Life, now: Duration) -> bool {
        !self.rest_after_outage(life, now).is_zero()
    }

    fn rest_after_outage(&self, life: Life, now: Duration) -> Duration {
        let Some(outage) = self.outage else { return Duration::ZERO };
        after_outage(life).saturating_sub(now.saturating_sub(outage))
    }

    pub(super) fn note_outage(&mut self, now: Duration) {
        self.outage = Some(now);
        for overdue in self.overdue.values_mut() {
            overdue.left = after_outage(overdue.life).max(overdue.left);
        }
    }

    /// Counts a time in which the store has worked. Returns the exports whose time is over.
    pub(super) fn count_down(&mut self, worked: Duration) -> Vec<Address> {
        let mut over = Vec::new();
        for (address, overdue) in &mut self.overdue {
            overdue.left = overdue.left.saturating_sub(worked);
            if overdue.left.is_zero() {
                over.push(address.clone());
            }
        }
        over
    }

    pub(super) fn addresses(&self) -> impl Iterator<Item = &Address> {
        self.overdue.keys()
    }
}

fn usual_grace(life: Life) -> Duration {
    match life {
        _ if life.is_short() => SHORT_GRACE,
        // Older agents replace the lease of a lifetime only when its next renewal is due.
        Life::For(seconds) if seconds < SESSION_SECONDS => Duration::from_secs(seconds / 3 + 2),
        _ => USUAL_GRACE,
    }
}

fn after_outage(life: Life) -> Duration {
    Duration::from_secs(match life {
        Life::For(seconds) => seconds.clamp(OUTAGE_GRACE_MIN_SECONDS, SESSION_SECONDS),
        Life::Session | Life::Permanent => SESSION_SECONDS,
    })
}
