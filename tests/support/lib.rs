//! Shared code for the tests. It starts agents, and reads their visible results: files,
//! output, exit codes and the status.
//!
//! A [`Site`] is the folder of one standalone agent. A [`host::Host`] adds a name and ports, so
//! that its agent can be part of a cluster. Both start an [`Agent`]. A host can also run the
//! cluster code inside the test process ([`in_process`]).

pub mod age;
mod agent;
pub mod authority;
mod cargo;
pub mod etcd;
pub mod host;
pub mod http;
pub mod in_process;
pub mod process;
mod program;
mod site;
pub mod web_server;
pub mod writer;

pub use harness::{
    DEADLINE, assert_before_lease_ends, assert_within, scaled, skip, skip_even_in_ci, timed,
    wait_for, wait_with,
};
pub use quorate_agent::api::status::{Role, State, Status};

pub use self::agent::{Agent, StatusExt};
pub use self::program::{PROGRAM, Said, WITH_FAULTS, quorate};
pub use self::site::{Site, Tree, tree};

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
