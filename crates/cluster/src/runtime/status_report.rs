//! Builds the report of `quorate cluster status`, and the checks that are based on it.

use super::topology::{self, READ};
use super::{Context, now_seconds};
use crate::report::{self, Facts, Report};
use crate::topology::records::Records;

/// Reads the cluster records that are needed to answer a request. Returns `None` if the store does
/// not answer in time.
pub(super) async fn records(agent: &Context) -> Option<Records> {
    topology::records(&agent.store, &Records::for_requests(), READ).await.ok()
}

/// `quorate cluster status`. The report leaves out data that cannot be read.
pub(super) async fn status(agent: &Context) -> Report {
    let (records, members) = tokio::join!(records(agent), topology::member_statuses(agent));
    let status = agent.status.borrow().clone();
    report::assemble(&Facts {
        now: now_seconds(),
        host: &agent.host,
        status: &status,
        members: &members,
        records: records.as_ref(),
    })
}

/// Fails unless etcd would keep a reader from writing.
pub(super) async fn may_admit_reader(agent: &Context) -> Result<(), String> {
    let cluster = status(agent).await.cluster.filter(|cluster| cluster.protected.is_some());
    if let Some(remark) = cluster.as_ref().and_then(|it| report::unknown_versions(&it.hosts)) {
        return Err(format!(
            "cannot tell whether a reader could write, because {remark}; try again when all \
             members are up"
        ));
    }

    let why = match cluster.map(|cluster| report::permission_warning(&cluster.hosts)) {
        Some(None) => return Ok(()),
        Some(Some(warning)) => warning,
        None => "authentication is off; run `quorate cluster auth enable` first".to_owned(),
    };
    Err(format!("a reader could change everything: {why}"))
}
