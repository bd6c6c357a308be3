//! Ends a test of the toolkit without a result. `cargo xtask test` reports such a test as skipped.
//! `cargo test` cannot, so there these functions return, and the test must return too.

/// The exit code of a skipped test. The test prints the reason as its last line.
pub const EXIT_CODE: i32 = 77;

/// Skips a test for which this machine lacks something.
///
/// # Panics
/// With the variable `CI`, the test fails instead.
#[track_caller]
pub fn unless_ci(reason: &str) {
    assert!(std::env::var_os("CI").is_none(), "CI must run every test, but {reason}");
    always(reason);
}

/// Skips a test that runs only on request.
pub fn always(reason: &str) {
    eprintln!("{reason}");
    if std::env::var_os("XTASK_TEST_PROGRAM").is_some() {
        std::process::exit(EXIT_CODE);
    }
}
