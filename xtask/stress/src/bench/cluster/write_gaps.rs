//! Runs a client that writes all the time, and measures its longest gap between two writes.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::ensure;

use crate::processes::gateway::Gateway;

/// Time limit for one write. It is short, so that the client soon tries another host.
pub(super) const TRY: Duration = Duration::from_millis(200);
/// Time between two writes.
const EVERY: Duration = Duration::from_millis(5);
/// The measurement fails if no write succeeds for this long.
const LOST: Duration = Duration::from_secs(30);

/// Runs `work` while a client writes. After a failed write, the client switches to the next host.
/// Returns the result of `work` and the longest gap between two writes.
pub(super) fn beside<T>(
    members: &[Gateway],
    work: impl FnOnce() -> anyhow::Result<T>,
) -> anyhow::Result<(T, Duration)> {
    let stop = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let writer = scope.spawn(|| {
            let (mut last, mut gap) = (Instant::now(), Duration::ZERO);
            let mut asked = members.iter().cycle().peekable();
            // The cluster may still be unavailable when `work` ends. So write once more after
            // `work` has ended, to measure that last outage too.
            let mut ending = false;
            while !ending {
                ending = stop.load(Ordering::SeqCst);
                while !asked.peek().is_some_and(|member| member.accepts_writes(TRY)) {
                    if last.elapsed() > LOST {
                        return last.elapsed();
                    }
                    asked.next();
                    // Pause before trying the next host. A connection to a stopped host fails
                    // immediately, so this loop would otherwise spin.
                    std::thread::sleep(Duration::from_millis(1));
                }
                gap = gap.max(last.elapsed());
                last = Instant::now();
                std::thread::sleep(EVERY);
            }
            gap
        });
        let done = work();
        stop.store(true, Ordering::SeqCst);
        let gap = writer.join().map_err(|_| anyhow::anyhow!("the writer panicked"))?;
        ensure!(gap < LOST, "no member accepted a write for {} s", LOST.as_secs());
        Ok((done?, gap))
    })
}
