//! Ends a test of the toolkit without a result. `cargo xtask test` reports such a test as skipped.
//! `cargo test` cannot, so there these functions return, and the test must return too.

/// The exit code of a skipped test. The test prints the reason as its last line.
pub const EXIT_CODE: i32 = 77;

/// Skips a test for which this machine lacks something.
///
/// # Panics
/// With `QUORATE_REQUIRE_ENGINE=1`, which `.ci/run` sets, the test fails instead.
#[track_caller]
pub fn unless_ci(reason: &str) {
    let is_required = std::env::var_os("QUORATE_REQUIRE_ENGINE").is_some_and(|value| value == "1");
    assert!(!is_required, "QUORATE_REQUIRE_ENGINE=1 lets no test be skipped, but {reason}");
    always(reason);
}

/// Skips a test that runs only on request.
pub fn always(reason: &str) {
    eprintln!("{reason}");
    if std::env::var_os("XTASK_TEST_PROGRAM").is_some() {
        std::process::exit(EXIT_CODE);
    }
}
