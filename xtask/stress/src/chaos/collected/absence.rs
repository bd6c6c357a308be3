//! Decides whether the faults of a run allow a collecting host to drop another host's export.

use std::time::Duration;

use super::timeline::{Event, Goal, Moment};

/// How long an agent may need from its start until it renews its leases, on a busy machine.
const STARTUP: Duration = Duration::from_secs(4);
/// How long a fault may still take effect after all files were right again.
const AFTERMATH: Duration = Duration::from_secs(5);

/// The end of `past` that can explain its last moment. It starts when all files were last right.
pub(super) fn recent(past: &[Moment]) -> &[Moment] {
    let now = past.last().map_or(Duration::ZERO, |moment| moment.at);
    let is_start = |moment: &Moment| {
        moment.event == Event::Awaited(Goal::Settled) && moment.at + AFTERMATH <= now
    };
    &past[past.iter().rposition(is_start).unwrap_or(0)..]
}

/// Whether an export with this lifetime may have expired during `recent`.
pub(super) fn may_have_expired(recent: &[Moment], host: u8, lifetime: Duration) -> bool {
    // A host renews a lease after a third of its time, so that much may have passed already.
    let shortest = (lifetime * 2 / 3).saturating_sub(STARTUP);
    absence(recent, host) >= shortest
}

/// How long the host could not renew its leases, although the store worked.
fn absence(recent: &[Moment], host: u8) -> Duration {
    let mut total = Duration::ZERO;
    let mut store_works = true;
    let mut absent_until = Duration::ZERO;
    let mut has_new_identity = false;
    for (moment, next) in recent.iter().zip(recent.iter().skip(1)) {
        match moment.event {
            Event::OutageBegan => store_works = false,
            Event::OutageEnded => store_works = true,
            Event::Killed(it) | Event::Stopped(it) | Event::Exited(it) | Event::Paused(it)
                if it == host =>
            {
                absent_until = Duration::MAX;
            }
            // Such a host waits until its name is free. Only its exports show that it is back.
            Event::LostStateDirectory(it) if it == host => has_new_identity = true,
            Event::Awaited(Goal::Settled) => has_new_identity = false,
            Event::Started(it) if it == host => absent_until = moment.at + STARTUP,
            Event::Resumed(it) if it == host => absent_until = moment.at,
            _ => {}
        }
        let end = if has_new_identity { next.at } else { next.at.min(absent_until) };
        if store_works {
            total += end.saturating_sub(moment.at);
        }
    }
    total
}

/// Since when the host has not run, if it does not run at the end of `past`.
pub(super) fn down_since(past: &[Moment], host: u8) -> Option<Duration> {
    for moment in past.iter().rev() {
        match moment.event {
            Event::Killed(it) | Event::Exited(it) | Event::Paused(it) if it == host => {
                return Some(moment.at);
            }
            Event::Started(it) | Event::Resumed(it) if it == host => return None,
            _ => {}
        }
    }
    None
}
