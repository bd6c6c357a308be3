//! Asks the local agent for its status, and adds what the other hosts report.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use super::socket::{self, Topic};
use quorate_base::ident::HostName;
use quorate_exchange::exports::convergence::{self, ConvergenceRecord};
pub use quorate_protocol::status::*;
pub use quorate_protocol::{Lenient, verdict};

/// Asks the agent whose state directory is `state_dir` for its status. Blocks until the agent
/// answers, for at most a few seconds.
pub fn ask(state_dir: &Path) -> io::Result<Status> {
    Ok(Status::parse(&socket::ask(state_dir, Topic::Status)?)?)
}

/// Adds the keys about all hosts. `digest` stands for the exports that they should have.
pub fn with_reports(
    status: Status,
    present: &[HostName],
    reports: &BTreeMap<HostName, ConvergenceRecord>,
    digest: &str,
) -> Status {
    let missing = convergence::missing(present, reports, digest);
    let followers = reports.iter().filter(|(_, report)| report.deploy.follows);
    let deploys = followers.map(|(host, report)| (host.to_string(), report.deploy.id.unwrap_or(0)));
    Status {
        cluster_converged: Some(!present.is_empty() && missing.is_empty()),
        cluster_missing: Some(missing),
        deploys: Some(deploys.collect::<BTreeMap<_, _>>()),
        ..status
    }
}
