//! Takes a starting agent from its flags to running cluster tasks.
//!
//! [`start`] inspects this host, contacts the other hosts, and lets [`crate::startup`] choose the
//! *first step*, such as creating a cluster or looking for one. The task in [`super::membership`]
//! then carries out that step. A *seed* is the client URL of a host through which this host joins.
//!
//! A *blocker* is a problem that can clear up by itself: the network is not ready, or the disk is
//! full. The agent starts anyway, but postpones its first step until the blocker has cleared.
//!
//! All checks run before the first task starts, and none of them changes etcd's data.

mod blocker;
mod contact;
mod context;
mod first_contact;
mod installation;
mod listen;
mod local_host;
mod options;
pub(super) mod ports;
mod refusal;
mod seeds;
mod supervisor;

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::mpsc;
use tokio::time::timeout;

use self::blocker::Blocker;
use self::contact::KnownHosts;
use self::first_contact::FirstContact;
use self::installation::EtcdInstallation;
use self::listen::ListenUrls;
use self::local_host::{LocalHost, choose_addresses};
use super::etcd::{old_entries, users};
use super::membership::steps;
use super::name_claim::{self, ClaimError};
use super::tls::Credentials;
use super::{ClusterHandle, Config, Context};
use crate::StartError;
use crate::etcd_store::Endpoints;
use crate::startup::{self, Contact, EtcdAvailability, Start, StartFacts};
use crate::state_folder::{Phase, StateIdentity};
use crate::tls::TlsError;

/// How long a starting agent tries to reserve its host name in the store. If this time runs out,
/// the start continues and a background task reserves the name later.
const NAME_CLAIM_TIMEOUT: Duration = Duration::from_secs(2);
/// The capacity of the queue for [`super::AgentOrder`]s, which rejects an order when it is full.
/// One place is enough, because every order makes the agent exit or restart.
const ORDER_QUEUE_CAPACITY: usize = 1;

/// Starts this host's cluster tasks. Returns when all startup checks have passed, even if the
/// cluster is still forming. A full disk does not fail the start. Neither does a network that is
/// not ready, provided that the host has resources to manage without its cluster.
///
/// # Errors
/// A startup check failed; see [`StartError`].
pub async fn start(config: Config) -> Result<ClusterHandle, StartError> {
    // Gather the facts, first on this host and then from the other hosts.
    let (mut host, credentials) = LocalHost::inspect(&config).await?;
    let identity = host.folder.identity();
    let data_owner = host.folder.data();
    let known_hosts = KnownHosts::new(&host.folder, &host.addresses);
    let first_contact = FirstContact::ask_hosts(&config, &host, &known_hosts, credentials).await?;
    let facts = StartFacts {
        phase: identity.phase,
        data: data_owner,
        knows_cluster: identity.cluster_uuid.is_some(),
        has_seeds: !host.addresses.seeds.is_empty(),
        contact: first_contact.replies.summary,
        etcd: host.etcd.availability(),
    };

    // Choose the first step, and fail if it is unsafe or impossible.
    let first_step = choose_first_step(facts, &mut host, &first_contact, &known_hosts).await;
    refusal::check_seeds(first_step, &config, host.mistaken_seeds.first())?;
    refusal::check_first_step(first_step, &host, data_owner, &first_contact.replies)?;

    // So far, only the network can be a blocker. The host then does not know the addresses for its
    // certificate yet, so it skips this check. The agent restarts once the network is ready.
    let mut blocker = host.blocker.take();
    if blocker.is_none() {
        ensure_certificate_source(first_step, &identity, &first_contact.credentials)?;
    }

    // Build the context that all cluster tasks share.
    let cluster_has_leader = first_contact.replies.has_leader;
    let foreign_seed_notice =
        refusal::foreign_seed_notice(&first_contact.replies, &host.addresses, data_owner);
    let etcd_is_run_by_agents = !config.flags.no_server;
    let tls_access = Arc::clone(&first_contact.credentials.access);
    let endpoints = Endpoints::with_access(
        known_hosts.urls,
        identity.cluster_id,
        etcd_is_run_by_agents,
        tls_access,
    );
    let (order_sender, orders) = mpsc::channel(ORDER_QUEUE_CAPACITY);
    let context =
        context::build(&config, host, first_contact, endpoints, order_sender, foreign_seed_notice)?;

    // Without a leader, claiming the host name would time out. That would delay the start of this
    // host's etcd, which the other members may need for a quorum.
    if cluster_has_leader {
        claim_name_early(&context).await?;
    }

    match save_state(&context) {
        Err(error) if error.is_disk_full() => blocker = blocker.or(Some(Blocker::Disk)),
        saved => saved?,
    }

    // This host is not a member, but may still have a member's certificate and permissions from an
    // earlier run.
    if first_step == Start::FindCluster && identity.phase == Phase::None {
        steps::drop_member_credentials(&context);
    }

    Ok(supervisor::spawn(context, first_step, blocker, orders))
}

/// Makes those checks of [`start`] that read only the flags and the etcd program.
pub async fn check(config: &Config) -> Result<(), StartError> {
    ListenUrls::new(&choose_addresses(config)?, config.flags.tls.join_port)?;
    let is_urgent = true; // Runs `etcd --version` at the normal CPU priority.
    EtcdInstallation::find(config, is_urgent).await?;
    Ok(())
}

/// Looks up the first step in the decision table. If the installed etcd turns out to be unsuitable
/// for that step, turns `host` into a client and decides again.
async fn choose_first_step(
    facts: StartFacts,
    host: &mut LocalHost,
    first_contact: &FirstContact,
    known_hosts: &KnownHosts,
) -> Start {
    let replies = &first_contact.replies;
    let facts_without_etcd = StartFacts { etcd: EtcdAvailability::Missing, ..facts };
    let mut first_step = startup::decide(facts);

    // If only another cluster answers, a newly requested certificate comes from that cluster. It
    // must not replace the certificate that belongs to this host's data.
    let only_foreign_hosts_answer =
        replies.foreign_cluster.is_some() && !matches!(facts.contact, Contact::Answers(_));
    if first_contact.has_requested_certificate && only_foreign_hosts_answer {
        first_step = Start::RefuseForeignCluster;
    }

    if matches!(first_step, Start::StartEtcd | Start::CreateClusterAgain)
        && let Some(why) = find_upgrade_obstacle(host, replies.has_leader)
    {
        tracing::warn!("{why}. For now, this host acts as a client and does not run etcd");
        host.give_up_etcd(why);
        first_step = startup::decide(facts_without_etcd);
    }

    // An old etcd does not enforce the store's permissions. A single member that runs it would let
    // every host bypass them.
    let would_become_spare = first_step == Start::FindCluster && facts.phase == Phase::None;
    if would_become_spare
        && replies.has_leader
        && let EtcdInstallation::Usable(program) = &host.etcd
        && let Some(why) =
            users::reason_etcd_would_weaken_auth(&first_contact.rpc, &known_hosts.urls, program)
                .await
    {
        tracing::warn!("this host cannot be a voter: {why}");
        host.give_up_etcd(why);
        first_step = startup::decide(facts_without_etcd);
    }

    tracing::debug!(%facts, "checked the state of this host at startup");
    tracing::debug!(first = first_step.describe(), "the agent will {}", first_step.describe());
    first_step
}

/// Returns the reason why the installed etcd must not start on this host's older data, if any.
fn find_upgrade_obstacle(host: &LocalHost, cluster_has_leader: bool) -> Option<String> {
    let EtcdInstallation::Usable(program) = &host.etcd else { return None };

    // A cluster without a leader may need this member for its quorum. In that case etcd gets to
    // check the data itself, unless it is certain to crash.
    if let Some(why) = installation::reason_upgrade_skips_version(program, &host.folder)
        && cluster_has_leader
    {
        return Some(why);
    }
    old_entries::reason_log_is_unreadable(&host.folder, program)
}

/// In a cluster with its own CA, the first host creates that CA. Any other host needs a
/// certificate, or a join token with which it can request one.
fn ensure_certificate_source(
    first_step: Start,
    identity: &StateIdentity,
    credentials: &Credentials,
) -> Result<(), TlsError> {
    if matches!(first_step, Start::CreateCluster | Start::CreateClusterAgain) {
        credentials.ensure_authority()
    } else if identity.is_member_without_tls() {
        // This host's cluster was created without TLS, so a missing token is not the real problem.
        credentials.require_certificate_or_token().map_err(|_| TlsError::PlainCluster)
    } else {
        credentials.require_certificate_or_token()
    }
}

/// Claims the host name, so that the agent fails at once if the name is in use. If the store is too
/// slow, a task claims the name later.
async fn claim_name_early(context: &Arc<Context>) -> Result<(), StartError> {
    let attempt = async {
        match steps::confirm_cluster_identity(context).await {
            Ok(()) => name_claim::claim(context).await.map(Some),
            Err(error @ StartError::ForeignCluster { .. }) => Err(ClaimError::Taken(error)),
            // The cluster may be so new that its records are not in the store yet.
            Err(_) => Ok(None),
        }
    };
    match timeout(NAME_CLAIM_TIMEOUT, attempt).await {
        Ok(Ok(claim)) => {
            context.signals.claim.send_replace(claim);
            Ok(())
        }
        Ok(Err(ClaimError::Taken(error))) => Err(error),
        // The store has failed, or the time has run out.
        Ok(Err(ClaimError::Store(_))) | Err(_) => Ok(()),
    }
}

/// Writes the identity and the certificates to the state directory.
fn save_state(context: &Context) -> Result<(), StartError> {
    // `persist` writes `identity.json`. Until then, changes to the identity exist only in memory.
    context.folder.persist()?;
    let path = context.folder.path().to_owned();
    context.tls.save().map_err(|source| StartError::Io { what: "cannot write to", path, source })
}
