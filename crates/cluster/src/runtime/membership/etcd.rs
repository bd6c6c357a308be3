//! Starts the local etcd and asks for its status. Also checks that the answer comes from the
//! expected member, and not from some other etcd at the same URL.

use std::io;
use std::time::Duration;

use futures_util::future::BoxFuture;

use super::Progress;
use crate::StartError;
use crate::etcd::flags::{self, Child, Mode};
use crate::leader::writes;
use crate::member_id::show_id;
use crate::membership::{Health, ProbeTiming};
use crate::records::keys::{self, ClusterRecord, SizeRecord};
use crate::records::timers::Timers;
use crate::runtime::etcd::process;
use crate::runtime::etcd::rpc::MemberStatus;
use crate::runtime::{Context, Serving, fault, now_seconds, tls};
use crate::startup::DataOwner;
use crate::state_folder::Phase;
use quorate_base::store::Store;
use quorate_base::store::retry::Backoff;

/// How often to poll etcd while it starts. etcd sends no event when it is ready.
const READY_POLL: Duration = Duration::from_millis(30);
/// How often to poll the local etcd while a learner waits for its promotion, or while a voter waits
/// for a leader.
const LEARNER_POLL: Duration = Duration::from_millis(200);
const VOTER_POLL: Duration = Duration::from_secs(1);

/// Whether the data of this host's etcd member was removed or replaced. If so, etcd must not start.
/// The member has forgotten writes that it once acknowledged, so it must not vote in elections.
pub(crate) fn has_lost_data(agent: &Context) -> bool {
    matches!(agent.folder.identity().phase, Phase::Member | Phase::Leaving)
        && agent.folder.data() != DataOwner::Ours
}

/// Waits until the other voters have a quorum, and then returns a description of this host's data
/// loss.
///
/// Called when this host has lost its etcd data. The other voters must then remove this host's etcd
/// member from the cluster, and they need a quorum to do that.
pub(crate) async fn wait_to_report_lost_data(agent: &Context, progress: &Progress) -> String {
    let found = agent.folder.data().found_instead();
    let mut status = agent.status.subscribe();
    if !agent.others_have_quorum() {
        let folder = agent.folder.path().to_owned();
        progress.report_blocked(StartError::DataGone { folder, found }.to_string());
    }
    while !agent.others_have_quorum() {
        if status.changed().await.is_err() {
            std::future::pending::<()>().await;
        }
    }
    format!("the etcd data on this host {found}")
}

/// Starts etcd.
pub(crate) async fn spawn(agent: &Context, mode: Mode) -> io::Result<()> {
    tls::become_member(agent).await;
    agent.tls.prepare_revocations()?;
    let identity = agent.folder.identity();
    let sockets = agent.folder.socket_dir();
    std::fs::create_dir_all(&sockets)?;
    // Remove the socket that a killed etcd may have left behind. etcd cannot listen while the old
    // socket exists.
    drop(std::fs::remove_file(sockets.join("client:0")));
    let data_dir = agent.folder.etcd_dir();
    let version = agent.etcd.program.as_ref().map(|etcd| etcd.version);
    let arguments = flags::arguments(&Child {
        identity: &identity,
        version,
        mode,
        strict: agent.settings.strict,
        quota: agent.settings.quota,
        timers: Timers::of(identity.timers, agent.settings.timers),
        data_dir: &data_dir.to_string_lossy(),
        listen_client: &agent.listen.client,
        listen_peer: &agent.listen.peer,
        client: &agent.addresses.client,
        peer: &agent.addresses.peer,
        tls: agent.tls.certificates.as_ref(),
        revoked: agent.tls.revocations().as_deref(),
        members_only: identity.members_only && agent.tls.by_authority(),
    });
    let program =
        agent.etcd.program.as_ref().map(|e| e.path.clone()).unwrap_or_else(|| "etcd".into());
    tls::succession::note_etcd_start(agent);
    let running = process::spawn(
        &agent.etcd.spawner,
        process::Start {
            via: &agent.etcd.starter,
            program: &program,
            arguments,
            variable: flags::catch_up_variable(version),
            directory: &sockets,
            log: agent.folder.path().join("etcd.log"),
            is_member: true,
        },
    )
    .await?;
    agent.set_etcd_process(Some(running));
    fault::point("spawned");
    Ok(())
}

/// Asks the local etcd for its status. If `after` is set, the function sleeps before it asks. The
/// [`ProbeTiming`] in `after` determines how long.
pub(crate) fn probe(
    agent: &Context,
    after: Option<ProbeTiming>,
) -> BoxFuture<'_, Option<MemberStatus>> {
    let pause = after.map(|pace| match pace {
        ProbeTiming::Starting => READY_POLL,
        ProbeTiming::Waiting => LEARNER_POLL,
        ProbeTiming::Voting => VOTER_POLL,
    });
    let mut status = agent.status.subscribe();
    Box::pin(async move {
        match pause {
            // The view of the cluster changes with the promotion that a learner waits for.
            Some(pause) if after == Some(ProbeTiming::Waiting) => {
                drop(tokio::time::timeout(pause, status.changed()).await);
            }
            Some(pause) => tokio::time::sleep(pause).await,
            None => {}
        }
        agent.rpc.probe(&agent.own_url).await
    })
}

/// Converts `probe` to a [`Health`]. `probe` is the answer from the etcd at this host's URL. That
/// etcd counts as ours if its cluster ID and member ID match the IDs in the state directory.
pub(crate) fn health(agent: &Context, probe: &MemberStatus) -> Health {
    let known = agent.folder.identity();
    let fits = |known: Option<u64>, found: u64| known.is_none_or(|k| k == found);
    Health {
        has_expected_ids: fits(known.cluster_id, probe.cluster) && fits(known.member, probe.member),
        led: probe.leader != 0,
        learner: probe.learner,
    }
}

/// Builds the error message about an unknown etcd that answers at this host's URL.
pub(crate) fn wrong_ids_message(agent: &Context) -> String {
    let identity = agent.folder.identity();
    let expected = match (identity.member.map(show_id), identity.cluster_id.map(show_id)) {
        (Some(member), Some(cluster)) => {
            format!(" (expected member {member} of cluster {cluster})")
        }
        _ => String::new(),
    };
    format!("the etcd at {} reports the wrong member ID or cluster ID{expected}", agent.own_url)
}

/// Adds this host's own etcd to the endpoints of the store.
pub(crate) fn add_local_endpoint(agent: &Context) {
    if !agent.endpoints.urls().contains(&agent.own_url) {
        agent.endpoints.add(&agent.own_url);
    }
}

/// Saves the cluster ID and the member ID in the state directory. Called when the local etcd has
/// begun to serve clients. A host that creates a cluster also writes the cluster's records to the
/// store.
pub(crate) async fn save_member_ids(
    agent: &Context,
    mode: Mode,
    votes: bool,
    probe: &MemberStatus,
) -> io::Result<()> {
    fault::point("ready");
    agent.endpoints.bind(probe.cluster);
    if votes {
        agent.endpoints.add(&agent.own_url);
    }
    agent.folder.update(|i| {
        i.cluster_id = Some(probe.cluster);
        i.member = Some(probe.member);
        i.peer.clone_from(&agent.addresses.peer);
        i.client.clone_from(&agent.addresses.client);
        i.etcd = agent.etcd.program.as_ref().map(|etcd| etcd.version.to_string());
        if mode == Mode::Existing {
            i.phase = Phase::Member;
        }
    })?;
    fault::point("member");
    if mode == Mode::New {
        record_cluster(agent).await;
        agent.folder.update(|i| i.phase = Phase::Member)?;
    }
    agent.signals.cluster_confirmed.send_replace(true);
    let serving = Serving { cluster: probe.cluster, member: probe.member };
    agent.signals.serving.send_replace(Some(serving));
    let (clients, peers) = (agent.addresses.client.join(", "), agent.addresses.peer.join(", "));
    tracing::info!("etcd serves clients at {clients} and peers at {peers}");
    Ok(())
}

/// Writes the cluster's identity and desired size to the store. Other hosts need these records in
/// order to join. This function runs only on the host that creates the cluster, so no other host
/// can have written the records.
async fn record_cluster(agent: &Context) {
    let identity = agent.folder.identity();
    let cluster = ClusterRecord {
        v: keys::VERSION,
        uuid: identity.cluster_uuid.unwrap_or_default(),
        token: identity.token.unwrap_or_default(),
        created: now_seconds(),
        epoch: 0,
        timers: Some(Timers::of(identity.timers, agent.settings.timers)),
    };
    let size = SizeRecord {
        v: keys::VERSION,
        n: agent.settings.ideal,
        floor: agent.settings.floor,
        allow_even: agent.settings.allow_even,
        by: agent.host.clone(),
        at: now_seconds(),
    };
    let txn = writes::create_cluster_records(&cluster, &size);
    let mut backoff = Backoff::brief();
    // The transaction does nothing if the records already exist, and that counts as success. So
    // retry only if the store returns an error.
    while let Err(error) = agent.store.txn(txn.clone()).await {
        tracing::warn!(%error, "cannot initialize the store of the new cluster, retrying");
        backoff.wait().await;
    }
}
