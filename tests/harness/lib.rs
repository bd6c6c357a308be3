//! What tests share with `cargo xtask test`: skips, sizes and time limits. This crate does not use
//! the agent, so the unit tests of its libraries can use it.

mod wait;
pub mod xattr;

pub use self::wait::{
    DEADLINE, assert_before_lease_ends, assert_within, timed, wait_for, wait_with,
};

/// A number of rounds or the size of an input: `usual`, or `long` if `QUORATE_LONG` is set.
/// `--long` sets that variable for a test whose tier is `repeat with QUORATE_LONG=1`.
pub fn scaled<T>(usual: T, long: T) -> T {
    if std::env::var_os("QUORATE_LONG").is_some() { long } else { usual }
}

/// Whether `cargo xtask test` has started this test.
pub fn is_run_by_xtask() -> bool {
    std::env::var_os("XTASK_TEST_PROGRAM").is_some()
}

/// Ends a test that this machine cannot run. `cargo xtask test` reports the test as skipped.
/// `cargo test` has no such result, so there the function returns, and the test must return too.
/// With `QUORATE_REQUIRE_ENGINE=1`, which `.ci/run` sets, the test fails.
#[track_caller]
pub fn skip(reason: &str) {
    let is_required = std::env::var_os("QUORATE_REQUIRE_ENGINE").is_some_and(|value| value == "1");
    assert!(!is_required, "QUORATE_REQUIRE_ENGINE=1 lets no test be skipped, but {reason}");
    skip_even_in_ci(reason);
}

/// Like [`skip`], for what CI cannot install, such as a feature of the kernel.
pub fn skip_even_in_ci(reason: &str) {
    eprintln!("{reason}");
    if is_run_by_xtask() {
        std::process::exit(77);
    }
}
