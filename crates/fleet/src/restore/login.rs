//! Moves this machine's login from the old cluster to the restored one.

use std::time::Duration;

use super::plan::ServerState;
use crate::CommandError;
use crate::connection::{self, Connected};
use quorate_base::ident::listed;
use quorate_cluster::etcd::snapshot::mentions;
use quorate_cluster::report::Cluster;
use quorate_cluster::runtime::store_access;

/// How long a remembered cluster may take to show that it works.
const ANSWER_LIMIT: Duration = Duration::from_secs(8);

/// The name of the login that has an address from the snapshot, or that of one of the servers.
pub(super) fn find(
    snapshot: &[u8],
    servers: &[ServerState],
) -> Result<Option<String>, CommandError> {
    let is_server = |seed: &str| servers.iter().flat_map(|it| &it.client_urls).any(|it| it == seed);
    let mut names = connection::names_with_seed(|seed| is_server(seed) || mentions(snapshot, seed));
    if names.len() > 1 {
        let names = listed(names);
        return Err(CommandError::usage(format!(
            "this machine remembers {names}; choose one with --cluster"
        )));
    }
    Ok(names.pop())
}

/// The cluster that a login reaches, if it works.
pub(super) async fn cluster_of(name: &str) -> Option<Cluster> {
    let ask = async { report(&connection::open_named(name).await.ok()?).await };
    tokio::time::timeout(ANSWER_LIMIT, ask).await.ok()?
}

pub(super) async fn report(connected: &Connected) -> Option<Cluster> {
    let report = store_access::report(connected.access.clone()).await?;
    report.cluster.filter(|cluster| cluster.quorum && cluster.readable)
}

/// Fails if the restore would cost this machine its key for a cluster that goes on working.
pub(super) async fn check(name: &str, servers: &[ServerState]) -> Result<(), CommandError> {
    let Some(cluster) = cluster_of(name).await else { return Ok(()) };
    if servers.iter().any(|server| server.cluster.as_ref() == Some(&cluster.uuid)) {
        return Ok(());
    }
    Err(CommandError::refused(format!(
        "the cluster {name} still works on other servers; name them too, or, to make a copy of it, \
         choose another name with --cluster"
    )))
}

/// Forgets the addresses of old voters, which could come back with the old cluster.
pub(super) fn keep_only_members(connected: &Connected, cluster: &Cluster) {
    let members = cluster.hosts.iter().filter_map(|host| host.member.as_ref());
    let urls: Vec<String> = members.flat_map(|member| member.client.clone()).collect();
    let mut gone = connected.access.urls.clone();
    gone.retain(|url| !urls.contains(url));
    connection::replace_seeds(&gone, &urls);
}
