//! The steps of the membership state machine that use the state directory and the store:
//!
//! - creating a cluster, or finding an existing one
//! - telling the controller that this host can run etcd
//! - preparing to join, after the controller has added this host
//! - discarding the local etcd member
//!
//! Before etcd starts, these steps save the member list, etcd's cluster token and this host's
//! [`Phase`].

use std::io;
use std::time::Duration;

use tokio::time::timeout;

use super::{Progress, adopt, unreachable};
use crate::StartError;
use crate::address::{CLIENT_PORT, Url};
use crate::leader::writes::{self, NameClaim};
use crate::records::keys::{
    self, ClusterRecord, LeaveRecord, NominateRecord, PerHost, SpareRecord,
};
use crate::records::timers::Timers;
use crate::runtime::{Context, fault, tls};
use crate::state_folder::Phase;
use quorate_base::store::retry::Backoff;
use quorate_base::store::{Batch, Change, Store};

/// After this time without an answer, the agent checks whether any seed accepts connections.
const SILENT: Duration = Duration::from_millis(500);
/// The agent reports a delay if it needs longer than this to reserve its host name in the store.
const NAMED: Duration = Duration::from_secs(5);

/// Creates a cluster with a random cluster token.
///
/// etcd derives the cluster ID from the peer URLs and that token. A host that loses its state
/// directory may create a second cluster with the same URLs. The random token ensures that the two
/// clusters still get different IDs.
pub(crate) fn prepare_new_cluster(agent: &Context) -> io::Result<()> {
    agent.folder.archive("found")?;
    agent.folder.update(|i| {
        i.phase = Phase::Bootstrapping;
        i.cluster_uuid = Some(uuid::Uuid::new_v4().to_string());
        i.token = Some(uuid::Uuid::new_v4().to_string());
        i.timers = Some(Timers::of(None, agent.settings.timers));
        i.members_only = agent.tls.by_authority();
        i.initial_cluster = Vec::new();
        i.peer.clone_from(&agent.addresses.peer);
        i.client.clone_from(&agent.addresses.client);
    })?;
    Ok(())
}

/// Waits until the cluster answers, and checks that this host belongs to it.
pub(crate) async fn find_cluster(agent: &Context, progress: &Progress) {
    tls::obtained(agent, progress).await;
    if !*agent.signals.cluster_confirmed.borrow() || agent.endpoints.expected().is_none() {
        let seeds: Vec<String> = known(agent).into_iter().map(|seed| seed.text).collect();
        progress.report_unreachable(format!("waiting for an answer from {}", seeds.join(", ")));
    }
    let mut backoff = Backoff::brief();
    loop {
        let mut asked = std::pin::pin!(confirm_cluster_identity(agent));
        let answer = tokio::select! {
            answer = &mut asked => answer,
            // If the seeds are unreachable, `confirm_cluster_identity` fails only after a long
            // timeout. So try plain TCP connections meanwhile, to report the reason sooner.
            why = unreachable(agent) => {
                progress.report_unreachable(why);
                asked.await
            }
        };
        match answer {
            Ok(()) => return,
            Err(error @ StartError::ForeignCluster { .. }) => {
                progress.report_blocked(error.to_string())
            }
            Err(error) => {
                let lockout = agent.signals.lockout.borrow().as_ref().map(ToString::to_string);
                let why = match lockout {
                    Some(why) => Some(why),
                    None => unreachable::reasons(&known(agent)).await,
                };
                progress.report_unreachable(why.unwrap_or_else(|| error.to_string()));
            }
        }
        backoff.wait().await;
    }
}

/// Tries a TCP connection to each seed. If all attempts fail, returns the reasons. If any seed is
/// reachable, this function never returns.
async fn unreachable(agent: &Context) -> String {
    tokio::time::sleep(SILENT).await;
    match unreachable::reasons(&known(agent)).await {
        Some(why) => why,
        None => std::future::pending().await,
    }
}

/// Returns the URLs of the seeds, or the last known endpoints if there are no seeds.
fn known(agent: &Context) -> Vec<Url> {
    if !agent.addresses.seeds.is_empty() {
        return agent.addresses.seeds.clone();
    }
    let urls = agent.endpoints.urls();
    urls.iter().filter_map(|url| Url::parse("--seeds", url, CLIENT_PORT).ok()).collect()
}

/// Reads the cluster record, and checks that the state directory belongs to that cluster. The check
/// also succeeds if the directory does not yet belong to any cluster.
///
/// After a successful check, the function saves the cluster's UUID in the directory, along with
/// etcd's cluster ID, token and timeouts.
pub(crate) async fn confirm_cluster_identity(agent: &Context) -> Result<(), StartError> {
    let unknown = |why: String| StartError::Io {
        what: "cannot join the cluster",
        path: std::path::PathBuf::new(),
        source: std::io::Error::other(why),
    };
    let (lists, revision) =
        agent.store.read_many(&[keys::cluster()]).await.map_err(|e| unknown(e.to_string()))?;
    let entry = lists.first().and_then(|l| l.first());
    let record: Option<ClusterRecord> = match entry {
        Some(entry) => keys::read(&entry.value),
        None if agent.etcd.program.is_some() => adopt::written(agent, revision).await,
        None => adopt::record(agent).await,
    };
    let record = record.ok_or_else(|| {
        unknown("the seeds run etcd, but no agent has created a cluster there yet".into())
    })?;
    let cluster = agent.endpoints.expected();
    let identity = agent.folder.identity();
    if let Some(ours) = identity.cluster_uuid.filter(|ours| *ours != record.uuid) {
        let seed = agent.endpoints.urls().first().cloned().unwrap_or_default();
        return Err(StartError::ForeignCluster { seed, theirs: record.uuid, ours });
    }
    if let Some(why) = Timers::disregarded(record.timers, agent.settings.timers)
        && agent.etcd.program.is_some()
        && identity.timers != record.timers
    {
        tracing::warn!("{why}");
    }
    let stored = agent.folder.update(|i| {
        i.cluster_uuid = Some(record.uuid);
        i.token = Some(record.token);
        i.timers = record.timers;
        i.cluster_id = i.cluster_id.or(cluster);
    });
    stored.map_err(|e| unknown(e.to_string()))?;
    agent.signals.cluster_confirmed.send_replace(true);
    Ok(())
}

/// Writes this host's offer to run etcd. The agent has already claimed its host name with a lease
/// ([`NameClaim`]). The offer uses the same lease, so both expire together. Returns the claim, so
/// that the caller can notice when it ends.
pub(crate) async fn offer_as_spare(agent: &Context, since: u64, not_before: u64) -> NameClaim {
    let mut claim = agent.signals.claim.subscribe();
    let mut backoff = Backoff::brief();
    loop {
        let Ok(held) = claim.wait_for(Option::is_some).await.map(|c| *c) else {
            std::future::pending::<()>().await;
            continue;
        };
        let Some(held) = held else { continue };
        // The cluster may not have answered when the agent started. The next start makes it a
        // client.
        if let Some(etcd) = &agent.etcd.program
            && agent.folder.identity().phase == Phase::None
            && Box::pin(crate::runtime::etcd::users::reason_etcd_would_weaken_auth(
                &agent.rpc,
                &agent.endpoints.urls(),
                etcd,
            ))
            .await
            .is_some()
        {
            drop(agent.orders.send(crate::runtime::AgentOrder::Restart).await);
            std::future::pending::<()>().await;
        }
        let offer = SpareRecord {
            v: keys::VERSION,
            instance: agent.instance.clone(),
            peer: agent.addresses.peer.clone(),
            client: agent.addresses.client.clone(),
            since,
            not_before,
            etcd: agent.etcd.program.as_ref().map(|e| e.version.to_string()).unwrap_or_default(),
        };
        match agent.store.txn(writes::offer_as_spare(&agent.host, &offer, held)).await {
            Ok(done) if done.applied => {
                fault::point("volunteered");
                return held;
            }
            // The offer was not written, so retry. For example, the write fails if the agent's
            // claim to its host name has expired. A background task of this agent replaces an
            // expired claim, so a later attempt can succeed.
            _ => backoff.wait().await,
        }
    }
}

/// Reads this host's nomination, which is the controller's instruction to start etcd. Also returns
/// the store revision of the read. If the caller passes that revision as `seen`, the next call
/// waits until the nomination changes.
pub(crate) async fn next_nomination(
    agent: &Context,
    seen: Option<i64>,
) -> (Option<NominateRecord>, i64) {
    let key = PerHost::Nominate.of(&agent.host);
    if let Some(revision) = seen
        && let Ok(mut changes) = agent.store.watch(&key, revision + 1).await
        && let Some(Ok(batch)) = changes.recv().await
        && let Some(order) = ordered(&key, &batch)
    {
        return (Some(order), batch.revision);
    }
    let mut backoff = Backoff::brief();
    loop {
        if let Ok(snapshot) = agent.store.range(&key).await {
            let entry = snapshot.get(&key);
            return (entry.and_then(|e| keys::read(&e.value)), snapshot.revision);
        }
        backoff.wait().await;
    }
}

/// If the last change in `batch` wrote a [`NominateRecord`] to `key`, returns that record.
fn ordered(key: &str, batch: &Batch) -> Option<NominateRecord> {
    match batch.changes.last()? {
        Change::Put(entry) if entry.key == key => keys::read(&entry.value),
        _ => None,
    }
}

/// Prepares the state directory so that this host can join as a member. Call this after the
/// controller has selected this host.
pub(crate) fn save_nomination(agent: &Context, order: &NominateRecord) -> io::Result<()> {
    fault::point("nominated");
    agent.folder.archive("stale")?;
    fault::point("archived");
    agent.folder.update(|i| {
        i.phase = Phase::Joining;
        i.member = Some(order.member);
        i.token = Some(order.token.clone());
        i.cluster_uuid = Some(order.uuid.clone());
        i.initial_cluster.clone_from(&order.initial_cluster);
        i.members_only = order.members_only;
        i.peer.clone_from(&agent.addresses.peer);
        i.client.clone_from(&agent.addresses.client);
    })?;
    fault::point("joining");
    Ok(())
}

/// Archives the etcd data, and forgets that this host was a member.
pub(crate) fn archive_and_forget_member(agent: &Context, reason: &str) -> io::Result<()> {
    agent.folder.archive(reason)?;
    agent.folder.update(|i| i.forget_membership())?;
    drop_member_credentials(agent);
    Ok(())
}

/// Makes this host stop using its member certificate and the CA's key. From now on, this host
/// connects as an ordinary client.
pub(crate) fn drop_member_credentials(agent: &Context) {
    agent.tls.resign();
    // Reconnect, since a connection keeps the certificate that it was opened with.
    agent.rpc.renew();
    agent.endpoints.reconnect();
}

/// Asks the controller to remove this host's etcd member, if there is one. Retries until the
/// request is in the store.
///
/// The caller must leave the etcd data in place until this function returns, even if the data is
/// damaged. If an operator repairs the data before the request is stored, this host can stay a
/// member.
pub(crate) async fn request_removal(agent: &Context, reason: &str, progress: &Progress) {
    let identity = agent.folder.identity();
    let Some(member) = identity.member else { return };
    let leave = LeaveRecord {
        v: keys::VERSION,
        instance: agent.instance.clone(),
        member,
        reason: reason.into(),
        deadline: None,
    };
    let mut claim = agent.signals.claim.subscribe();
    let mut backoff = Backoff::brief();
    loop {
        let named = timeout(NAMED, claim.wait_for(Option::is_some)).await;
        let held = named.ok().and_then(|named| named.ok().and_then(|claim| *claim));
        let answer = match held.map(|held| writes::disk_lost(&agent.host, &leave, held)) {
            None => agent.store.range(&PerHost::Host.of(&agent.host)).await.map(|_| false),
            Some(wish) => agent.store.txn(wish).await.map(|done| done.applied),
        };
        let why = match answer {
            Ok(true) => return,
            Ok(false) => "the agent is still registering with the cluster".to_owned(),
            Err(error) => error.to_string(),
        };
        let what = match identity.phase {
            Phase::Joining => "this host is waiting to report its failed join",
            _ => "this host has lost its etcd data, and is waiting to rejoin",
        };
        progress.report_unreachable(format!("{what}: {why}"));
        backoff.wait().await;
    }
}
