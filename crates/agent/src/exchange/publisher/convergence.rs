//! Decides when to write the *convergence record*, which tells other hosts and `quorate deploy`
//! whether this host has finished applying its graph.
//!
//! A host can switch often between busy and converged, so the rate of writes is limited.

use std::time::Duration;

use tokio::time::Instant;

use crate::exchange::store_timeout::with_timeout;
use quorate_base::ident::HostName;
use quorate_base::store::{Entry, LeaseId, Store, StoreError};
use quorate_exchange::exports::convergence::ConvergenceRecord;
use quorate_exchange::exports::records::keys;

/// The minimum time between two writes of this host's convergence status to the store.
/// There are a few exceptions, for example after a new deploy.
const CONVERGENCE_INTERVAL: Duration = Duration::from_secs(1);
/// A new deploy or a changed export can make the host busy. The publisher then waits this long
/// before it writes a "busy" record. If the host converges again within this time, the store never
/// shows the host as busy.
const CONVERGENCE_DELAY: Duration = Duration::from_millis(200);
/// Right after a deploy, the exports of other hosts arrive one by one, and `quorate deploy` waits
/// for the record that has them all. So the time between two writes starts at this value, and
/// doubles until it reaches [`CONVERGENCE_INTERVAL`].
const FIRST_INTERVAL_AFTER_DEPLOY: Duration = Duration::from_millis(40);
/// The same wait if the cause is on this host. It lets a changed export overtake the record, whose
/// write would otherwise hold that export up.
const LOCAL_BUSY_DELAY: Duration = Duration::from_millis(20);

/// The last record that this host wrote, and the change that waits to be written.
#[derive(Default)]
pub(super) struct ConvergenceState {
    pub(super) written: Option<WrittenRecord>,
    /// The deploy that this host was running when it last reported convergence.
    converged_deploy: Option<u64>,
    /// When it first reported convergence on that deploy.
    deploy_reported_at: Option<Instant>,
    /// The number of store outages after which the record has been verified.
    verified_outages: u64,
    /// The time when this host's convergence status changed. `None` once the change has been
    /// written.
    pending_since: Option<Instant>,
    /// The time when the host became busy.
    busy_since: Option<Instant>,
    /// The time when it began to wait for the lease of an export.
    awaits_lease_since: Option<Instant>,
}

pub(super) struct WrittenRecord {
    record: ConvergenceRecord,
    /// The lease of the presence record at the time of the write.
    lease: LeaseId,
    revision: i64,
    time: Instant,
}

/// When to write a convergence record.
pub(super) enum WriteTime {
    /// The store already has this record.
    Never,
    Now,
    Later(Instant),
}

impl ConvergenceState {
    /// Decides when to write `record`. `exported_at` is the time of the last write of exports,
    /// unless `record` already accounts for that write.
    pub(super) fn schedule_write(
        &mut self,
        record: &ConvergenceRecord,
        lease: LeaseId,
        exported_at: Option<Instant>,
    ) -> WriteTime {
        let now = Instant::now();
        let awaits_lease = record.coverage.awaits_lease;
        self.awaits_lease_since = awaits_lease.then(|| self.awaits_lease_since.unwrap_or(now));

        // A record that was written under another lease may have expired with that lease.
        let Some(written) = self.written.as_ref().filter(|written| written.lease == lease) else {
            return WriteTime::Now;
        };
        let previous = &written.record;
        if previous == record {
            self.pending_since = None;
            self.busy_since = None;
            return WriteTime::Never;
        }
        if is_urgent(previous, record) {
            return WriteTime::Now;
        }

        let pending_since = *self.pending_since.get_or_insert(now);
        self.busy_since = if record.converged { None } else { self.busy_since.or(Some(now)) };
        let has_new_deploy = self.converged_deploy != record.deploy_id();

        let due = if let Some(busy_since) = self.busy_since
            && previous.converged
        {
            // A new deploy or a changed export can make all hosts busy at once, and most of them
            // converge again quickly. A delay spares the store a burst of needless writes. Any
            // other cause is probably on this host, and is reported almost at once.
            let has_shared_cause = has_new_deploy || previous.exports != record.exports;
            busy_since + if has_shared_cause { CONVERGENCE_DELAY } else { LOCAL_BUSY_DELAY }
        } else if let Some(since) = self.awaits_lease_since
            && now < since + CONVERGENCE_INTERVAL
            && record.converged
        {
            // The digest would claim an export that the host has not applied yet.
            since + CONVERGENCE_INTERVAL
        } else if has_new_deploy && record.converged {
            // `quorate deploy` is waiting for this record. But a digest that lacks the host's own
            // exports would match those of the hosts that lack them too.
            exported_at.map_or(now, |exported_at| exported_at + CONVERGENCE_INTERVAL)
        } else if let Some(reported_at) = self.deploy_reported_at
            && pending_since < reported_at + CONVERGENCE_INTERVAL
            && record.converged
            && exported_at.is_none()
        {
            written.time + (written.time - reported_at).max(FIRST_INTERVAL_AFTER_DEPLOY)
        } else {
            (pending_since + CONVERGENCE_DELAY).max(written.time + CONVERGENCE_INTERVAL)
        };
        if now < due { WriteTime::Later(due) } else { WriteTime::Now }
    }

    /// Remembers that `record` was committed at `revision`.
    pub(super) fn record_write(
        &mut self,
        record: ConvergenceRecord,
        lease: LeaseId,
        revision: i64,
    ) {
        let time = Instant::now();
        if record.converged && self.converged_deploy != record.deploy_id() {
            self.converged_deploy = record.deploy_id();
            self.deploy_reported_at = Some(time);
        }
        self.written = Some(WrittenRecord { record, lease, revision, time });
        self.pending_since = None;
    }

    /// After each new outage, checks that the store still has the record that this host wrote last.
    /// A store that was restored meanwhile may have an older record, which must be overwritten.
    pub(super) async fn verify_after_outage(
        &mut self,
        store: &dyn Store,
        host: &HostName,
        outages: u64,
    ) -> Result<(), StoreError> {
        if let Some(written) = &self.written
            && self.verified_outages != outages
        {
            let key = keys::convergence(host);
            let entries = with_timeout(store.keys(&key)).await?.entries;
            let is_ours = |entry: &Entry| entry.key == key && entry.revision == written.revision;
            if !entries.iter().any(is_ours) {
                self.written = None;
            }
        }
        self.verified_outages = outages;
        Ok(())
    }
}

/// Whether a change must be written regardless of the rate limit.
fn is_urgent(previous: &ConvergenceRecord, record: &ConvergenceRecord) -> bool {
    // Somebody waits for each new acknowledgement.
    let has_new_ack = record.acks.iter().any(|ack| !previous.acks.contains(ack));
    // The operator's next command may be a rollout, which does not judge paused hosts.
    let has_other_pause = previous.is_paused() != record.is_paused();
    // A deploy leaves out the hosts that report a graph file of their own.
    let has_other_source = previous.deploy.follows != record.deploy.follows;
    has_new_ack || has_other_pause || has_other_source
}
