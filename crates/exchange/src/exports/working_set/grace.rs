//! Gives a host whose lease has ended time to register again.
//!
//! The end of a lease does not prove that its host is dead. etcd also ends the leases that nobody
//! could renew during a stall, and an old leader of etcd 3.4 revokes them when it wakes up. So an
//! export stays a little longer, and that time passes only while the store works.
//!
//! A user who chooses a short lifetime wants a dead host to leave quickly. While nothing is slow,
//! such an export therefore stays only until its host has been silent for the whole lifetime.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::exports::Address;
use crate::exports::records::host::SESSION_SECONDS;
use crate::exports::records::record::Life;

/// The time for a host that is connected to the store. It sees the end of its lease at once.
const USUAL_GRACE: Duration = Duration::from_secs(10);
/// The least time after a slow answer of the store, which may have delayed a renewal too.
const SLOW_STORE_GRACE: Duration = Duration::from_millis(2500);
/// An answer or a renewal that takes longer than this shows a busy store, host or network.
pub const PROMPT_MAX: Duration = Duration::from_millis(100);
/// How long such a delay makes the hosts expect further ones.
pub const BUSY_PERIOD: Duration = Duration::from_secs(30);
/// The shortest time after an outage. It covers a call that times out, and the pause after it.
const OUTAGE_GRACE_MIN_SECONDS: u64 = 20;

#[derive(Debug)]
struct Overdue {
    life: Life,
    /// When this host has seen the end of the lease.
    since: Duration,
    /// How long the store must still work until the export leaves.
    left: Duration,
}

/// The exports whose leases have ended.
#[derive(Debug, Default)]
pub(super) struct GracePeriods {
    overdue: BTreeMap<Address, Overdue>,
    /// The last moment of the last outage.
    outage: Option<Duration>,
    /// When the store has last answered slowly.
    slow_answer: Option<Duration>,
}

impl GracePeriods {
    /// Starts the time of an export, unless it is running already.
    pub(super) fn start(&mut self, address: &Address, life: Life, now: Duration) {
        let mut left = usual_grace(life).max(self.rest_after_outage(life, now));
        if self.slow_answer.is_some_and(|answered| now < answered + BUSY_PERIOD) {
            left = left.max(SLOW_STORE_GRACE);
        }
        self.overdue.entry(address.clone()).or_insert(Overdue { life, since: now, left });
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

    pub(super) fn note_slow_answer(&mut self, now: Duration) {
        self.slow_answer = Some(now);
        // A store that stays slow must not keep a dead host for ever, so the time that has passed
        // still counts.
        for overdue in self.overdue.values_mut() {
            let passed = now.saturating_sub(overdue.since);
            overdue.left = overdue.left.max(SLOW_STORE_GRACE.saturating_sub(passed));
        }
    }

    /// How long the store must still work until the next export leaves.
    pub(super) fn shortest(&self) -> Option<Duration> {
        self.overdue.values().map(|overdue| overdue.left).min()
    }

    /// Counts a time in which the store has worked, and which ends `now`. Returns the exports whose
    /// time is over.
    pub(super) fn count_down(&mut self, worked: Duration, now: Duration) -> Vec<Address> {
        let mut over = Vec::new();
        for (address, overdue) in &mut self.overdue {
            let worked_while_overdue = worked.min(now.saturating_sub(overdue.since));
            overdue.left = overdue.left.saturating_sub(worked_while_overdue);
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
    // A lease counts from its last renewal, and the host may have lived until the next one was due.
    if let Some(interval) = life.short_renewal_interval() {
        return interval;
    }
    match life {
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
