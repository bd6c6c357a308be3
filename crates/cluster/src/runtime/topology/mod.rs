//! Reads the state of the cluster: its records in the store, and the status of each member.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::sync::Notify;
use tokio::time::timeout;

use super::Context;
use super::etcd::rpc::{Member, MemberStatus};
use crate::etcd_store::EtcdStore;
use crate::member_id::parse_id;
use crate::topology::Topology;
use crate::topology::records::Records;
use quorate_base::store::retry::Backoff;
use quorate_base::store::{Store, StoreError};

pub(super) mod status;

/// No time limit. Only the timeout of the store client applies.
pub(super) const UNLIMITED: Duration = Duration::MAX;
/// The time limit for a read from the store. Without a quorum, a read can hang until this limit. A
/// status report must still arrive quickly in that case, so the limit is short.
pub(super) const READ: Duration = Duration::from_secs(2);

/// A watch that starts at this revision reports only future changes.
const NOW: i64 = 0;

/// Reads the records below `prefixes`, all at one revision.
pub(super) async fn records(
    store: &EtcdStore,
    prefixes: &[String],
    limit: Duration,
) -> Result<Records, StoreError> {
    let Ok(found) = timeout(limit, store.read_many(prefixes)).await else {
        return Err(StoreError::Unavailable("the request timed out".into()));
    };
    found.map(|(lists, revision)| Records::parse(prefixes, &lists, revision))
}

/// Returns the member list from the first etcd that answers and belongs to `cluster`. Asks the
/// local etcd first.
pub(super) async fn members(agent: &Context, cluster: u64) -> Option<Vec<Member>> {
    let serves = agent.signals.serving.borrow().is_some();
    let own = serves.then(|| agent.own_url.clone());
    for url in own.into_iter().chain(agent.endpoints.urls()) {
        if let Some((_, members)) = agent.rpc.members(&url).await.filter(|(of, _)| *of == cluster) {
            return Some(members);
        }
    }
    None
}

/// Returns the status of member `id`, and the URL that answered. First tries the member's client
/// URL (`client`), then its peer URL (`early`). Skips a URL that is `None`. An etcd that was
/// started without a quorum answers only on its peer URL.
pub(super) async fn member_status(
    agent: &Context,
    id: u64,
    client: Option<&String>,
    early: Option<&String>,
) -> Option<(String, MemberStatus)> {
    if let Some(url) = client
        && let Some(status) = agent.rpc.probe(url).await
    {
        return Some((url.clone(), status));
    }
    let url = early?;
    agent.rpc.probe_early(url, id).await.map(|status| (url.clone(), status))
}

/// Asks all known members for their status in parallel. Returns the statuses by member ID.
pub(super) async fn member_statuses(agent: &Context) -> BTreeMap<String, MemberStatus> {
    let view = agent.status.borrow().cluster.clone().unwrap_or_default();
    let expected = agent.endpoints.expected();
    let asked = view.members.iter().map(|member| async {
        let (id, client) = (parse_id(&member.id)?, member.client.first()?);
        let early = member.peer.first().filter(|_| !view.quorum);
        let (_, status) = member_status(agent, id, Some(client), early).await?;
        let ours = status.member == id && expected.is_none_or(|cluster| cluster == status.cluster);
        ours.then(|| (member.id.clone(), status))
    });
    join_all(asked).await.into_iter().flatten().collect()
}

/// Reads the state of the cluster through the local etcd. Returns `None` if the cluster has no
/// records yet, or if the local etcd does not answer.
///
/// The caller must have just fetched `records` with a linearizable read. Such a read makes the
/// local etcd catch up with the leader, so the local member list is up to date too.
pub(super) async fn read(agent: &Context, own: MemberStatus, records: Records) -> Option<Topology> {
    records.cluster.as_ref()?;
    let (cluster, members) = agent.rpc.members(&agent.own_url).await?;
    if cluster != own.cluster {
        return None;
    }
    let mut seen = Topology { local_member: own, records, members };
    let asked = seen.members.iter().map(|member| async {
        if member.id == seen.local_member.member {
            return Some(seen.local_member.clone());
        }
        agent.rpc.probe(&seen.url_of(member)?).await
    });
    let answers = join_all(asked).await;
    seen.members.iter_mut().zip(answers).for_each(|(member, status)| member.status = status);
    Some(seen)
}

/// Wakes a task whenever a key below `prefix` changes, and when the watch ends.
pub(super) async fn notify_on_change(store: Arc<EtcdStore>, prefix: String, wake: Arc<Notify>) {
    let (mut failed, mut backoff) = (false, Backoff::default());
    loop {
        // After a failed watch, read the prefix to check that the store still accepts this host. If
        // the store rejects the host, reading fails immediately, whereas a new watch would keep
        // retrying.
        if (!failed || store.range(&prefix).await.is_ok())
            && let Ok(mut changes) = store.watch(&prefix, NOW).await
        {
            // Wake the waiting task only after the watch has started. Otherwise, that task could
            // miss a change.
            wake.notify_one();
            while let Some(Ok(_)) = changes.recv().await {
                backoff = Backoff::default();
                wake.notify_one();
            }
            wake.notify_one();
        }
        failed = true;
        backoff.wait().await;
    }
}
