//! Updates the member list when this member's peer URLs have changed. No update is made if this
//! member is a learner: etcd does not update a learner's URLs correctly.
//!
//! A failed update is harmless. The other members then have outdated URLs for this member. But this
//! member can still connect to them, and these connections carry messages in both directions.

use crate::runtime::Context;
use crate::runtime::etcd::rpc::Member;

/// If this member's peer URLs have changed, asks another voter to correct them in the member list.
///
/// To detect a change, the function reads the old URLs from the state directory. It does not ask
/// the other voters for the old URLs. Asking could delay every start, because those voters may have
/// no quorum without this member.
pub(crate) async fn update_via_peers(agent: &Context) {
    let identity = agent.folder.identity();
    if same(&identity.peer, &agent.addresses.peer) {
        return;
    }
    let (Some(cluster), Some(own)) = (identity.cluster_id, identity.member) else { return };
    for url in agent.endpoints.urls().iter().filter(|url| **url != agent.own_url) {
        let Some((theirs, members)) = agent.rpc.members(url).await else { continue };
        if theirs == cluster {
            correct(agent, url, own, &members).await;
            return;
        }
    }
}

/// Asks the local etcd to correct this member's peer URLs. That etcd must already accept client
/// requests. Returns whether the member list is now correct.
pub(crate) async fn update_via_local_etcd(agent: &Context) -> bool {
    let Some(own) = agent.folder.identity().member else { return true };
    let Some((_, members)) = agent.rpc.members(&agent.own_url).await else { return false };
    correct(agent, &agent.own_url, own, &members).await
}

async fn correct(agent: &Context, url: &str, own: u64, members: &[Member]) -> bool {
    let wanted = &agent.addresses.peer;
    let Some(entry) = members.iter().find(|member| member.id == own) else { return true };
    if entry.learner || same(&entry.peer, wanted) {
        return true;
    }
    match agent.rpc.update(url, own, wanted).await {
        Ok(()) => {
            tracing::info!(peer_urls = %wanted.join(", "), "peer URLs updated");
            true
        }
        Err(error) => {
            tracing::debug!(why = error.message, "cannot update the peer URLs yet");
            false
        }
    }
}

/// Whether both lists contain the same URLs, in any order.
fn same(listed: &[String], wanted: &[String]) -> bool {
    listed.len() == wanted.len() && wanted.iter().all(|url| listed.contains(url))
}
