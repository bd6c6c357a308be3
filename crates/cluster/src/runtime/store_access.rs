//! Lets a command connect to the store with the URLs and credentials of the local agent.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::future::join_all;
use zeroize::Zeroizing;

use super::etcd::rpc::{Member, Rpc};
use super::topology::READ;
use super::{Context, now_seconds, topology};
use crate::etcd_store::{Access, Endpoints, EtcdStore, Exported};
use crate::leader::{decide, eligible};
use crate::member_id::show_id;
pub use crate::report;
use crate::report::{Facts, Report};
use crate::requests::StoreAccess;
use crate::tls::Secret;
use crate::topology::records::Records;
use crate::topology::status::{add_records, missing_voters, view_of};
use crate::{ClusterStatus, ClusterView, Role};
use quorate_base::store::Store;

/// Returns this agent's store URLs and credentials, for use by a CLI command.
pub(super) fn of(agent: &Context) -> StoreAccess {
    let Exported { tls, user, alias } = agent.tls.access.export();
    let secret = |text: &str| Secret::from(text);
    let (authority, certificate) = tls.map_or((None, None), |(authority, own)| {
        (Some(authority), own.map(|(cert, key)| (cert, secret(&key))))
    });
    StoreAccess {
        host: agent.host.clone(),
        urls: agent.endpoints.urls_active_first(),
        cluster: agent.endpoints.expected(),
        ours: agent.endpoints.are_run_by_agents(),
        alias,
        authority,
        certificate,
        user: user.map(|(name, password)| (name, secret(&password))),
    }
}

/// Creates a store client. Creating the client always succeeds, even if no etcd member answers. In
/// that case, the client's later requests fail.
pub fn connect(access: StoreAccess) -> Arc<dyn Store> {
    Arc::new(open(access).0)
}

/// Asks the members for their status, which needs no quorum. Returns `None` if no member answers.
pub async fn probe(access: StoreAccess) -> Option<ClusterView> {
    let urls = access.urls.clone();
    let (_, credentials) = open(access);
    Some(view_of(&probed_members(&urls, credentials).await?))
}

async fn probed_members(urls: &[String], credentials: Arc<Access>) -> Option<Vec<Member>> {
    let rpc = Rpc::new(credentials);
    let lists = join_all(urls.iter().map(|url| rpc.members(url))).await;
    let (cluster, mut members) = lists.into_iter().flatten().next()?;
    let probes = members.iter().map(|member| async { rpc.probe(member.client.first()?).await });
    for (status, member) in join_all(probes).await.into_iter().zip(&mut members) {
        member.status = status.filter(|it| it.cluster == cluster && it.member == member.id);
    }
    Some(members)
}

/// Makes the report of `quorate cluster status` on a machine without an agent. Returns `None` if no
/// member answers.
pub async fn report(access: StoreAccess) -> Option<Report> {
    let urls = access.urls.clone();
    let (store, credentials) = open(access);
    let members = probed_members(&urls, credentials).await?;
    let records = topology::records(&store, &Records::for_requests(), READ).await.ok();

    let now = now_seconds();
    let mut view = view_of(&members);
    if let Some(records) = &records {
        add_records(&mut view, records);
        let offline = records.offline();
        for member in view.members.iter_mut().filter(|member| !member.answers) {
            member.since = offline.get(&member.host).copied().unwrap_or_default();
        }
    }
    view.note = missing_voters(&view);
    let status = ClusterStatus { cluster: Some(view), ..ClusterStatus::new(Role::Client, "") };
    let answers = members
        .into_iter()
        .filter_map(|it| Some((show_id(it.id), it.status?)))
        .collect::<BTreeMap<_, _>>();
    let records = records.as_ref();
    Some(report::assemble(&Facts { now, host: "", status: &status, members: &answers, records }))
}

/// The number of voters that the cluster aims for if all `hosts` work. `voter` is the one that has
/// a vote already. Returns `None` if the store does not answer.
pub async fn planned_voters(access: StoreAccess, voter: &str, hosts: &[&str]) -> Option<usize> {
    let records = topology::records(&open(access).0, &Records::for_decisions(), READ).await.ok()?;
    let may_vote = |host: &&&str| {
        if **host == voter {
            return eligible::must_leave(&records.site, host).is_none();
        }
        eligible::may_not_join(&records.site, host).is_none()
    };
    let candidates = hosts.iter().filter(may_vote).count();
    let size = records.size?.record;
    Some(decide::target(candidates, size.n, size.allow_even).max(1))
}

fn open(access: StoreAccess) -> (EtcdStore, Arc<Access>) {
    let StoreAccess { urls, cluster, ours, alias, authority, certificate, user, .. } = access;
    let password =
        |(name, password): (String, Secret)| (name, Zeroizing::new(password.expose().to_owned()));
    let credentials = Access::new(user.map(password));
    if let Some(authority) = authority {
        let own = certificate.as_ref().map(|(cert, key)| (cert.as_str(), key.expose()));
        credentials.set_tls(&authority, own);
    }
    if let Some((url, host)) = alias {
        credentials.set_alias(&url, &host);
    }
    let endpoints = Endpoints::with_access(urls, cluster, ours, credentials.clone());
    endpoints.prefer_first();
    (EtcdStore::new(endpoints), credentials)
}
