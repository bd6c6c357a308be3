//! Recovers a cluster after it lost its quorum, or restores it from a snapshot. No agent may use
//! the state directory meanwhile. A recovery that fails leaves the data as it was.

use std::path::{Path, PathBuf};
use std::time::Duration;

use super::etcd::private::{Private, access_of, copy};
use super::etcd::rpc::{Member, Rpc};
use super::etcd::{old_entries, process};
use super::state_folder::{self, StateFolder};
use super::{HostCertificate, Verdict};
use crate::address;
use crate::etcd::flags::host_of;
use crate::etcd_store::EtcdStore;
use crate::recovery::{self, Failure, Outcome, Recovery, Survey, Survivor};
use crate::startup::DataOwner;
use crate::state_folder::Phase;
use crate::topology::last_members::KnownMember;
use quorate_base::ident::HostName;

mod draft;
mod protections;
mod records;
pub mod rehearsal;
mod restore;
mod source;
mod space;

pub use restore::Restored;
pub(super) use source::Source;

/// How long the other members may take to answer.
const ASK: Duration = Duration::from_secs(3);

/// An agent writes the result of its recovery to this file in the state directory.
const OUTCOME: &str = "recovery.json";

/// Recovers the cluster while this host's agent is stopped. `path` is the agent's state directory.
/// This function starts its own async runtime. Without `etcd`, it looks for the program.
///
/// # Errors
/// Fails if the state directory cannot be opened, the runtime cannot start, or the recovery fails.
pub fn offline(
    path: &Path,
    host: &HostName,
    wanted: &Recovery,
    etcd: Option<&Path>,
) -> Result<String, Failure> {
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build();
    let runtime = runtime.map_err(|why| why.to_string())?;
    let folder = state_folder::open(path, host).map_err(|why| match why.exit_code() {
        1 => Failure::Failed(why.to_string()),
        _ => Failure::Refused(why.to_string()),
    })?;
    runtime.block_on(run(&folder, wanted, etcd))
}

/// Creates a new cluster from a snapshot, in the state directory of a stopped agent.
///
/// # Errors
/// The snapshot is damaged, the old cluster still works, or etcd fails. Nothing is changed then.
pub async fn from_snapshot(
    folder: &StateFolder,
    etcd: &process::Program,
    file: &Path,
    quota: u64,
) -> Result<Restored, Failure> {
    process::end_orphans(&folder.etcd_dir()).await;
    restore::run(folder, etcd, file, quota).await
}

/// Runs a recovery while the agent restarts. Saves the outcome in the state directory `path`, where
/// [`outcome`] finds it under the ID `request`.
pub fn and_note(path: &Path, host: &HostName, request: &str, wanted: &Recovery) {
    let result = offline(path, host, wanted, None);
    let done = result.is_ok();
    let said = match result {
        Ok(said) => said,
        Err(Failure::Refused(why) | Failure::Failed(why)) => why,
    };
    match done {
        true => tracing::warn!("{said}"),
        false => tracing::error!("recovery aborted: {said}"),
    }
    let outcome = Outcome { request: request.into(), done, said };
    let text = serde_json::to_vec(&outcome).unwrap_or_default();
    if let Err(why) = quorate_base::state_file::write_durably(&path.join(OUTCOME), &text) {
        tracing::error!(
            "cannot write the result of the recovery to {}: {why}",
            path.join(OUTCOME).display()
        );
    }
}

/// Returns the recovery result that the agent wrote to the state directory `path`, or `None` if
/// there is no result for `request`.
pub fn outcome(path: &Path, request: &str) -> Option<Outcome> {
    let text = std::fs::read(path.join(OUTCOME)).ok()?;
    let outcome: Outcome = serde_json::from_slice(&text).ok()?;
    (outcome.request == request).then_some(outcome)
}

/// Runs the recovery. Returns one sentence about the result.
///
/// # Errors
/// If the recovery fails, the error gives the reason in one sentence. The etcd data is unchanged,
/// unless the error says otherwise.
async fn run(
    folder: &StateFolder,
    wanted: &Recovery,
    etcd: Option<&Path>,
) -> Result<String, Failure> {
    let found = process::find(etcd, true).await.and_then(process::Found::program);
    let etcd = found.map_err(|why| why.to_string())?;
    process::end_orphans(&folder.etcd_dir()).await;
    match wanted {
        Recovery::LostQuorum { from, peer, .. } => lost_quorum(folder, &etcd, from, peer).await,
        Recovery::Snapshot { file } => {
            Ok(restore::run(folder, &etcd, file, quota_of(folder)).await?.describe(file))
        }
    }
}

async fn lost_quorum(
    folder: &StateFolder,
    etcd: &process::Program,
    from: &Option<String>,
    peer: &[String],
) -> Result<String, Failure> {
    let identity = folder.identity();
    if folder.data() != DataOwner::Ours || !matches!(identity.phase, Phase::Member | Phase::Leaving)
    {
        return Err(Failure::Refused(format!(
            "{} has no member data to recover from; recover on a host that was a member, or from a \
             snapshot",
            folder.path().display()
        )));
    }
    let peer = address::new_peer_urls(peer, &identity.peer)
        .map_err(|why| Failure::Refused(why.to_string()))?;
    if let Some(why) = old_entries::reason_log_is_unreadable(folder, etcd) {
        return Err(Failure::Refused(why));
    }
    let found = survey(folder, etcd, from).await?;
    recovery::judge(&found).map_err(Failure::Refused)?;
    folder.persist().map_err(|why| why.to_string())?;
    let archive =
        set_aside(folder).map_err(|why| format!("cannot copy the old data to archive/: {why}"))?;
    let said = recovery::sentence(&found, &archive.display().to_string());
    if !found.votes {
        let created = restore::from_own_data(folder, etcd, &peer).await;
        let created = created.inspect_err(|_| drop(std::fs::remove_dir_all(&archive)))?;
        return Ok(format!("{said}. {created}"));
    }
    let before = Source::in_directory(&folder.etcd_dir()).database;
    let made = async {
        let forced = Private::start(folder, etcd, &["--force-new-cluster"]).await?;
        let made = create_again(folder, &forced, &peer).await;
        forced.end().await;
        made
    };
    let why = match made.await {
        Ok(bytes) => {
            let warnings = crate::restore::warnings(&before, etcd.version, bytes, quota_of(folder));
            if warnings.is_empty() {
                return Ok(said);
            }
            return Ok(format!("{said}. {}", sentences(&warnings).trim_end()));
        }
        Err(why) => why,
    };
    Err(Failure::Failed(match put_back(folder, &archive) {
        Ok(()) => format!("{why}; nothing was changed"),
        Err(error) => {
            format!("{why}; cannot put back the old data from {}: {error}", archive.display())
        }
    }))
}

/// Reads the cluster's member list from the state directory. Earlier quorate versions did not store
/// the list there. If the list is missing, this function starts a temporary etcd on the existing
/// data and asks that etcd.
async fn members(
    folder: &StateFolder,
    etcd: &process::Program,
    own: u64,
) -> Result<Vec<KnownMember>, String> {
    let remembered = folder.remembered_members();
    if let Some(known) = remembered.filter(|all| all.iter().any(|one| one.id == own)) {
        return Ok(known);
    }
    let looked = Private::start(folder, etcd, &[]).await?;
    let listed = looked.lists(own).await;
    looked.end().await;
    let known = |one: Member| KnownMember {
        id: one.id,
        host: host_of(&one.name).to_owned(),
        votes: !one.learner,
        client: one.client,
        peer: one.peer,
    };
    Ok(listed?.into_iter().map(known).collect())
}

/// Reads this host's log position, and checks which other voters answer.
async fn survey(
    folder: &StateFolder,
    etcd: &process::Program,
    from: &Option<String>,
) -> Result<Survey, Failure> {
    let identity = folder.identity();
    let own = identity.member.ok_or("the state directory contains no member ID".to_owned())?;
    let members = members(folder, etcd, own).await?;
    let end = folder.end_of_log().ok_or("cannot read the write-ahead log of etcd".to_owned())?;
    let others = members.iter().filter(|one| one.votes && one.id != own);
    let secured = others.clone().flat_map(|one| &one.client).any(|url| url.starts_with("https"));
    if secured && from.is_none() && !super::tls::given(folder.path()).cert.exists() {
        return Err(Failure::Failed(format!(
            "this host has no certificate in {}, so it cannot check whether the other voters are \
             down. If you know that they are, pass `--from {}` to use this host's data.",
            folder.path().display(),
            identity.hostname
        )));
    }
    if from.is_none() {
        must_not_be_shut_out(folder, others.clone()).await?;
    }
    let (rpc, cluster) = (Rpc::new(access_of(folder)), identity.cluster_id);
    let asked = others.map(|one| async {
        // An etcd that was started without a quorum answers only at its peer port.
        let client = one.client.iter().map(|url| rpc.probe(url));
        let peer = one.peer.iter().map(|url| rpc.probe_early(url, one.id));
        let asked = async {
            let both =
                (futures_util::future::join_all(client), futures_util::future::join_all(peer));
            tokio::join!(both.0, both.1)
        };
        let (client, peer) = tokio::time::timeout(ASK, asked).await.unwrap_or_default();
        let mut answers = client.into_iter().chain(peer).flatten();
        let same = |of: u64| cluster.is_none_or(|cluster| cluster == of);
        let answer = answers.find(|it| same(it.cluster) && it.member == one.id)?;
        Some(Survivor { host: one.host.clone(), term: answer.term, index: answer.index })
    });
    let others = futures_util::future::join_all(asked).await.into_iter().flatten().collect();
    Ok(Survey {
        voters: members.iter().filter(|one| one.votes).count(),
        votes: members.iter().any(|one| one.votes && one.id == own),
        own: Survivor { host: identity.hostname, term: end.term, index: end.index },
        others,
        named: from.clone(),
    })
}

/// Fails if the other voters only seem to be down, because they have revoked this host.
async fn must_not_be_shut_out(
    folder: &StateFolder,
    others: impl Iterator<Item = &KnownMember>,
) -> Result<(), Failure> {
    let Some(certificate) = HostCertificate::read(folder.path(), folder.identity()) else {
        return Ok(());
    };
    let urls = others.flat_map(|one| &one.client).filter(|url| url.starts_with("https"));
    let urls = urls.filter_map(|url| address::Url::parse("", url, address::CLIENT_PORT).ok());
    let certificate = &certificate;
    let ask = |url| async move { tokio::time::timeout(ASK, certificate.verdict(&[url])).await };
    let verdicts = futures_util::future::join_all(urls.map(ask)).await;
    if verdicts.iter().flatten().any(|it| matches!(it, Verdict::Revoked | Verdict::Refused(_))) {
        return Err(Failure::Refused(
            "the other voters are up, but refuse this host; a recovery would make a second \
             cluster; to let the host in again, run `quorate host add`"
                .to_owned(),
        ));
    }
    Ok(())
}

/// Copies the etcd data to `archive/`, and returns the path of the copy.
fn set_aside(folder: &StateFolder) -> std::io::Result<PathBuf> {
    let at = draft::archive_path(folder, "before-recover");
    copy(&folder.etcd_dir(), &at).inspect_err(|_| drop(std::fs::remove_dir_all(&at)))?;
    Ok(at)
}

/// Undoes a failed recovery: replaces the etcd data with its copy in `archive`. The data directory
/// itself stays, since it may be a mount point.
fn put_back(folder: &StateFolder, archive: &Path) -> std::io::Result<()> {
    let (copied, data) = (archive.join("member"), folder.etcd_dir().join("member"));
    std::fs::remove_dir_all(&data)?;
    std::fs::rename(&copied, &data).or_else(|_| copy(&copied, &data))?;
    std::fs::remove_dir_all(archive)
}

/// Makes this member the only member of the cluster, and updates the cluster's records. Returns the
/// size of the database.
async fn create_again(
    folder: &StateFolder,
    forced: &Private,
    peer: &[String],
) -> Result<u64, String> {
    let probe = forced.leads().await?;
    space::clear_alarms(forced).await?;
    let (_, members) = forced
        .rpc
        .members(&forced.url)
        .await
        .ok_or("cannot read the member list from the recovered etcd")?;
    // `--force-new-cluster` should have removed all other members, but some versions of etcd keep a
    // learner. So remove any that remain.
    for other in members.iter().filter(|one| one.id != probe.member) {
        forced.rpc.remove(&forced.url, other.id).await?;
    }
    if !peer.is_empty() {
        forced.rpc.update(&forced.url, probe.member, peer).await?;
    }
    records::renew(&EtcdStore::new(forced.endpoints(probe.cluster)), None).await?;
    let bytes = space::shrink(forced, quota_of(folder)).await?;
    let stored = folder.update(|one| {
        one.phase = Phase::Member;
        one.member = Some(probe.member);
        one.cluster_id = Some(probe.cluster);
        one.initial_cluster = Vec::new();
        if !peer.is_empty() {
            one.peer = peer.to_vec();
        }
    });
    stored.map_err(|why| why.to_string())?;
    remember(folder, probe.member);
    Ok(bytes)
}

/// Notes that `member` is the only member. A failure does not undo the recovery, because the
/// running agent writes both files again.
fn remember(folder: &StateFolder, member: u64) {
    let identity = folder.identity();
    let endpoints = folder.remember_endpoints(&identity.client);
    let only = KnownMember {
        id: member,
        host: identity.hostname,
        votes: true,
        client: identity.client,
        peer: identity.peer,
    };
    if let Err(error) = endpoints.and(folder.remember_members(&[only])) {
        tracing::warn!(%error, "cannot save the members of the recovered cluster");
    }
}

/// The quota with which the agent has last run.
fn quota_of(folder: &StateFolder) -> u64 {
    folder.identity().quota().unwrap_or(super::QUOTA)
}

/// Turns warnings into sentences, each of which ends in a space.
fn sentences(warnings: &[String]) -> String {
    warnings.iter().flat_map(|warning| ["Warning: ", warning, ". "]).collect()
}
