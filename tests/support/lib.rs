//! Shared code for the tests. It starts agents, and reads their visible results: files,
//! output, exit codes and the status.
//!
//! A [`Site`] is the folder of one standalone agent. A [`host::Host`] adds a name and ports, so
//! that its agent can be part of a cluster. Both start an [`Agent`]. A host can also run the
//! cluster code inside the test process ([`in_process`]).

pub mod age;
mod agent;
pub mod authority;
pub mod etcd;
pub mod host;
pub mod http;
pub mod in_process;
pub mod process;
mod program;
mod site;
mod wait;
pub mod writer;

pub use quorate::agent::status::{Role, State, Status};

pub use self::agent::{Agent, StatusExt};
pub use self::program::{PROGRAM, Said, WITH_FAULTS, quorate};
pub use self::site::{Site, Tree, tree};
pub use self::wait::{
    DEADLINE, assert_before_lease_ends, assert_within, timed, wait_for, wait_with,
};

/// Whether the whole text matches the pattern, in which `*` stands for anything.
pub fn fits(text: &str, pattern: &str) -> bool {
    let mut parts = pattern.split('*');
    let Some(mut rest) = parts.next().and_then(|first| text.strip_prefix(first)) else {
        return false;
    };
    let mut last = "";
    for part in parts {
        let Some(at) = rest.find(part) else { return false };
        rest = &rest[at + part.len()..];
        last = part;
    }
    rest.is_empty() || (pattern.contains('*') && text.ends_with(last))
}

/// A number of rounds or the size of an input: `usual`, or `long` if `QUORATE_LONG` is set.
/// `xtask/src/test/long.rs` lists the tests that `--long` runs with that variable.
pub fn scaled<T>(usual: T, long: T) -> T {
    if std::env::var_os("QUORATE_LONG").is_some() { long } else { usual }
}

/// Ends a test that this machine cannot run. `cargo xtask test` reports the test as skipped.
/// `cargo test` has no such result, so there the function returns, and the test must return too.
/// With the variable `CI`, the test fails.
#[track_caller]
pub fn skip(reason: &str) {
    assert!(std::env::var_os("CI").is_none(), "CI must run every test, but {reason}");
    skip_even_in_ci(reason);
}

/// Like [`skip`], for what CI cannot install, such as a feature of the kernel.
pub fn skip_even_in_ci(reason: &str) {
    eprintln!("{reason}");
    if std::env::var_os("XTASK_TEST_PROGRAM").is_some() {
        std::process::exit(77);
    }
}
