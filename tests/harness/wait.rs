//! Waits for conditions, and measures durations for timing tests.

use std::time::{Duration, Instant};

/// How long a test waits for an event. The deadline only ends a test that would otherwise hang, so
/// it is far above the time that any step takes on a busy machine.
pub const DEADLINE: Duration = Duration::from_secs(120);
/// The shortest and the longest pause between two checks of a condition.
const PAUSES: [Duration; 2] = [Duration::from_millis(2), Duration::from_millis(200)];

/// Waits until `condition` returns a value. After [`DEADLINE`], panics with `what` in the message.
#[track_caller]
pub fn wait_for<T>(what: &str, condition: impl FnMut() -> Option<T>) -> T {
    wait_with(|| what.to_owned(), condition)
}

/// Like [`wait_for`], but builds the message only after the deadline.
#[track_caller]
pub fn wait_with<T>(what: impl FnOnce() -> String, mut condition: impl FnMut() -> Option<T>) -> T {
    let started = Instant::now();
    loop {
        let (result, check) = timed(&mut condition);
        if let Some(value) = result {
            return value;
        }
        assert!(started.elapsed() < DEADLINE, "not within {DEADLINE:?}: {}", what());
        // Long waits and costly checks get longer pauses, to leave the processors to the agents.
        let pause = (started.elapsed() / 16).max(check * 3);
        std::thread::sleep(pause.clamp(PAUSES[0], PAUSES[1]));
    }
}

/// Calls `work`, and returns its result and its duration.
pub fn timed<T>(work: impl FnOnce() -> T) -> (T, Duration) {
    let started = Instant::now();
    (work(), started.elapsed())
}

/// Checks a limit on speed if `QUORATE_SPEED_LIMITS` is `on`. `cargo xtask test --long` sets that
/// for a test that runs alone. Only a test in a module named `timing` may have a limit.
#[track_caller]
pub fn assert_within(seconds: u64, what: &str, took: Duration) {
    let test = std::thread::current().name().unwrap_or_default().to_owned();
    assert!(test.contains("timing::") || test == "main", "{test} is not a timing test");
    println!("{what}: {took:?}");
    if std::env::var_os("QUORATE_SPEED_LIMITS").is_some_and(|value| value != "off") {
        assert!(took < Duration::from_secs(seconds), "{what}: {took:?}, more than {seconds} s");
    }
}

/// Checks that something has not waited for the end of a host's lease, which has at least 40 s
/// left. This proves behaviour, so it applies on a busy machine too.
#[track_caller]
pub fn assert_before_lease_ends(what: &str, took: Duration) {
    assert!(took < Duration::from_secs(30), "{what} has waited for a lease: {took:?}");
}
