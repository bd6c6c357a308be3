//! Wakes the sources when one may have stopped working: a key expires, or an update has failed.

use std::collections::BTreeSet;
use std::sync::LazyLock;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use async_trait::async_trait;
use tokio::sync::watch;

use super::key::Key;
use crate::builtin::pkg::lists;
use quorate_machine::source::{Reporter, Source};

const DAY_MS: u64 = 24 * 60 * 60 * 1000;

/// When the keys of the sources expire, in milliseconds since 1970.
static EXPIRIES: LazyLock<watch::Sender<BTreeSet<u64>>> = LazyLock::new(watch::Sender::default);

/// Milliseconds since 1970.
pub(super) fn unix_ms(time: SystemTime) -> u64 {
    let since = time.duration_since(UNIX_EPOCH).unwrap_or_default();
    since.as_millis().try_into().unwrap_or(u64::MAX)
}

/// apt may accept an expired key until the vendor signs again, which causes no event on the host.
/// So such a key gets an alarm each day.
pub(super) fn set_for(key: &Key) {
    let now = unix_ms(SystemTime::now());
    let mut moments = key.expiries_ms();
    if key.has_expired(now) {
        moments.push((now + 1).next_multiple_of(DAY_MS));
    }
    for moment in moments {
        EXPIRIES.send_if_modified(|all| all.insert(moment));
    }
}

#[derive(Debug)]
pub(super) struct Alarms;

#[async_trait]
impl Source for Alarms {
    async fn follow(&self, reporter: &dyn Reporter) {
        let mut expiries = EXPIRIES.subscribe();
        let mut failed_updates = lists::FAILED_UPDATES.subscribe();
        reporter.watching();
        loop {
            let now = unix_ms(SystemTime::now());
            let next = expiries.borrow_and_update().range(now + 1..).next().copied();
            let pause = Duration::from_millis(next.map_or(0, |expiry| expiry - now));
            tokio::select! {
                biased;
                () = tokio::time::sleep(pause), if next.is_some() => reporter.changed(),
                _ = failed_updates.changed() => reporter.changed(),
                _ = expiries.changed() => {}
            }
        }
    }
}
