//! Waits for a time of day. The timers of tokio count elapsed time, and would miss a correction of
//! the clock.

use std::io;
use std::os::fd::{AsFd as _, AsRawFd as _};

use nix::sys::time::TimeSpec;
use nix::sys::timerfd::{ClockId, Expiration, TimerFd, TimerFlags, TimerSetTimeFlags};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

/// Returns at this Unix time, when somebody sets the clock, or soon after an error.
pub(super) async fn wait_until(time: i64) {
    if let Err(error) = try_to_wait(time).await {
        tracing::warn!(%error, "cannot wait for the start of a job");
        tokio::time::sleep(super::claims::RETRY_DELAY).await;
    }
}

#[expect(deprecated, reason = "the new API is unsafe; the timer outlives its registration")]
async fn try_to_wait(time: i64) -> io::Result<()> {
    let timer =
        TimerFd::new(ClockId::CLOCK_REALTIME, TimerFlags::TFD_NONBLOCK | TimerFlags::TFD_CLOEXEC)?;
    let flags = TimerSetTimeFlags::TFD_TIMER_ABSTIME | TimerSetTimeFlags::TFD_TIMER_CANCEL_ON_SET;
    // The time 0 would turn the timer off.
    timer.set(Expiration::OneShot(TimeSpec::new(time.max(1), 0)), flags)?;

    let registered = AsyncFd::with_interest(timer.as_fd().as_raw_fd(), Interest::READABLE)?;
    registered.readable().await.map(drop)
}
