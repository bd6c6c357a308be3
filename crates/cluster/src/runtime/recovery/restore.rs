//! Creates a new cluster from a snapshot or from a learner's data. The cluster gets a new UUID and
//! a new `--initial-cluster-token`, so members of the old cluster can never connect. A restore is
//! rejected if the old cluster is reachable and still has a leader.
//!
//! The new data is prepared beside the old data, so a restore that fails changes nothing.

use std::path::Path;

use uuid::Uuid;

use super::draft::Draft;
use super::source::{Source, restore_tool};
use super::{protections, quota_of, records, remember, sentences, space};
use crate::etcd::{flags, log};
use crate::etcd_store::EtcdStore;
use crate::protections::Protections;
use crate::records::keys::SizeRecord;
use crate::recovery::Failure;
use crate::restore::{room_needed, warnings};
use crate::runtime::etcd::private::{Private, access_of};
use crate::runtime::etcd::rpc::Rpc;
use crate::runtime::etcd::{process, snapshots};
use crate::runtime::state_folder::StateFolder;
use crate::runtime::tls;
use crate::state_folder::{Phase, StateIdentity};
use crate::time;

/// The warning for a restore that cannot carry the protections over.
const NOT_CARRIED: &str = "Warning: this host's old data cannot be read, so revocations and \
    authentication are those of the snapshot. If you ran `quorate cluster expel`, `auth revoke` \
    or `auth enable` after the snapshot was saved, run them again. ";

/// A cluster that was restored from a snapshot.
pub struct Restored {
    /// Its UUID.
    pub uuid: String,
    /// Sentences about its data, and the lockouts that it has kept or lost. Each ends in a space.
    pub notes: String,
    /// A snapshot lacks the CA, so the hosts of another cluster need new certificates.
    has_other_authority: bool,
}

impl Restored {
    /// The result for an operator who brings the other hosts back by hand.
    pub(super) fn describe(&self, file: &Path) -> String {
        let Restored { uuid, notes, has_other_authority } = self;
        let next = if *has_other_authority { RESET } else { REJOIN };
        let at = file.file_name().and_then(|name| name.to_str());
        let at = at.and_then(crate::etcd::snapshot::parse).map(|(at, _)| time::date(at));
        format!(
            "restored the snapshot {}{}. The new cluster has the ID {uuid}. The old data is in \
             archive/. {notes}{next}",
            file.display(),
            at.map(|at| format!(" (saved {at})")).unwrap_or_default()
        )
    }
}

pub(super) async fn run(
    folder: &StateFolder,
    etcd: &process::Program,
    file: &Path,
    quota: u64,
) -> Result<Restored, Failure> {
    let source = Source::snapshot(file, etcd).await?;
    source.check_access(folder)?;
    alive(folder).await?;
    let origin = snapshots::origin(file).map_err(|why| format!("{}: {why}", file.display()))?;
    let uuid = origin.stamp(Uuid::new_v4()).to_string();

    let own = folder.identity().cluster_uuid;
    let replaced = protections::of_own_data(folder, etcd).await;
    let wanted = NewCluster { uuid: &uuid, peer: &[], quota, replaced: Some(&replaced) };
    let Created { former, carried, warnings, .. } = create(folder, etcd, &source, wanted).await?;

    let warning = if own.is_some() && !replaced.are_known() { NOT_CARRIED } else { "" };
    let has_other_authority = own != Some(former) && tls::given(folder.path()).authority.exists();
    Ok(Restored { uuid, notes: carried + warning + &sentences(&warnings), has_other_authority })
}

/// The message that tells the operator what to do on the other hosts.
const REJOIN: &str = "On other hosts of the old cluster, run `quorate cluster rejoin`.";

/// The message that is shown instead of [`REJOIN`] if the other hosts need new certificates.
const RESET: &str = "On other hosts of the old cluster, run `quorate state reset` and start them \
                     with a new join token.";

/// The cluster that [`create`] is to make.
pub(super) struct NewCluster<'a> {
    pub(super) uuid: &'a str,
    /// If this is empty, the host keeps its peer URLs.
    pub(super) peer: &'a [String],
    pub(super) quota: u64,
    /// The protections to carry over, if the data replaces other data.
    pub(super) replaced: Option<&'a Protections>,
}

/// A cluster that was created from an existing database.
pub(super) struct Created {
    /// The UUID of the old cluster, from which the data came.
    pub(super) former: String,
    /// Sentences about the protections that were carried over.
    carried: String,
    pub(super) size: Option<SizeRecord>,
    /// The size of its database.
    pub(super) bytes: u64,
    pub(super) warnings: Vec<String>,
}

/// Creates a new cluster from the data of a learner. Returns sentences about the new cluster. If
/// `peer` is empty, the host keeps its peer URLs.
///
/// A recovery normally keeps the old cluster, with this member as the only voter. But etcd cannot
/// make a learner the only voter. So this function restores the learner's database like a
/// snapshot.
pub(super) async fn from_own_data(
    folder: &StateFolder,
    etcd: &process::Program,
    peer: &[String],
) -> Result<String, Failure> {
    alive(folder).await?;
    let identity = folder.identity();
    let member = identity.member.ok_or("the state directory contains no member ID".to_owned())?;
    let end = folder.end_of_log().unwrap_or_default();
    // Start etcd once, so that it applies the rest of its write-ahead log to the database.
    let private = Private::start(folder, etcd, &[]).await?;
    let replayed = private.replays(member, end.index).await;
    private.end().await;
    replayed?;
    let source = Source::in_directory(&folder.etcd_dir());
    let uuid = Uuid::new_v4().to_string();
    let wanted = NewCluster { uuid: &uuid, peer, quota: quota_of(folder), replaced: None };
    let warnings = sentences(&create(folder, etcd, &source, wanted).await?.warnings);
    Ok(format!("The new cluster has the ID {uuid}. {warnings}{REJOIN}"))
}

/// Creates a cluster from `source`, and makes this host its only member.
pub(super) async fn create(
    folder: &StateFolder,
    etcd: &process::Program,
    source: &Source,
    NewCluster { uuid, peer, quota, replaced }: NewCluster<'_>,
) -> Result<Created, Failure> {
    let mut identity = folder.identity();
    if !peer.is_empty() {
        identity.peer = peer.to_vec();
    }
    if identity.peer.is_empty() {
        return Err(Failure::Refused(format!(
            "the new cluster needs this host's peer URLs, but none are saved in {}. To save them, \
             start the agent once with `--client-urls` and `--peer-urls`, and omit `--seeds`. Then \
             stop the agent and repeat this command.",
            folder.path().display()
        )));
    }
    folder.persist().map_err(|why| why.to_string())?;
    let token = Uuid::new_v4().to_string();
    identity.phase = Phase::Member;
    identity.cluster_uuid = Some(uuid.to_owned());
    identity.token = Some(token.clone());
    identity.initial_cluster = Vec::new();
    identity.etcd = Some(etcd.version.to_string());
    let draft = Draft::new(folder, "etcd.restored")?;

    // The figure is an estimate, so it only explains a failure.
    let lack = snapshots::lack_of_room(folder.path(), room_needed(source.bytes, quota));
    let failed = |why: String| match &lack {
        Some(lack) => {
            format!("there is no room for the restored data: {lack} ({why}); nothing was changed")
        }
        None => format!("{why}; nothing was changed"),
    };
    unpack(&identity, etcd, source, draft.path()).await.map_err(failed)?;
    let private = Private::start_on(folder, etcd, (&identity, draft.path()), &[]).await;
    let private = private.map_err(failed)?;
    let prepared = async {
        let probe = private.leads().await?;
        space::clear_alarms(&private).await?;
        let store = EtcdStore::new(private.endpoints(probe.cluster));
        let former = records::renew(&store, Some((uuid.to_owned(), token))).await?;
        let carried = match replaced {
            Some(replaced) => protections::carry_over(&private, &store, replaced).await?,
            None => String::new(),
        };
        let size = records::size(&store).await?;
        let bytes = space::shrink(&private, quota).await?;
        let warnings = warnings(&source.database, etcd.version, bytes, quota);
        Ok::<_, String>((probe, Created { former, carried, size, bytes, warnings }))
    };
    let prepared = prepared.await;
    private.end().await;
    let (probe, created) = prepared.map_err(failed)?;

    identity.cluster_id = Some(probe.cluster);
    identity.member = Some(probe.member);
    tls::resume(folder.path()).map_err(|why| why.to_string())?;
    let installed = draft.install(folder, identity);
    installed.map_err(|why| format!("cannot replace {}: {why}", folder.etcd_dir().display()))?;
    remember(folder, probe.member);
    Ok(created)
}

/// Rejects the restore while the old cluster has a leader.
async fn alive(folder: &StateFolder) -> Result<(), Failure> {
    let rpc = Rpc::new(access_of(folder));
    let ours = folder.identity().cluster_id;
    for url in folder.remembered_endpoints() {
        if let Some(probe) = rpc.probe(&url).await
            && probe.leader != 0
            && ours.is_none_or(|ours| ours == probe.cluster)
        {
            return Err(Failure::Refused(format!(
                "the old cluster still answers at {url}. Stop its agents first, or the restore \
                 would create a second cluster"
            )));
        }
    }
    Ok(())
}

/// Runs `etcdutl` or `etcdctl` to create a data directory from the snapshot.
pub(super) async fn unpack(
    identity: &StateIdentity,
    etcd: &process::Program,
    source: &Source,
    made: &Path,
) -> Result<(), String> {
    let name = flags::member_name(identity);
    let peers: Vec<String> = identity.peer.iter().map(|url| format!("{name}={url}")).collect();
    let token = identity.token.as_deref().unwrap_or_default();
    let program = restore_tool(etcd)?;
    let mut command = process::scrubbed(tokio::process::Command::new(&program));
    command
        .env("ETCDCTL_API", "3")
        .args(["snapshot", "restore"])
        .arg(&source.file)
        .args(["--name", &name, "--initial-cluster", &peers.join(",")])
        .args(["--initial-cluster-token", token])
        .args(["--initial-advertise-peer-urls", &identity.peer.join(",")])
        .arg("--data-dir")
        .arg(made);
    if !source.has_hash {
        command.arg("--skip-hash-check");
    }
    let output = command.kill_on_drop(true).output().await;
    let output = output.map_err(|why| format!("{}: {why}", program.display()))?;
    if output.status.success() {
        return Ok(());
    }
    let said = String::from_utf8_lossy(&output.stderr);
    // After a crash, the last lines are a stack trace.
    let lines: Vec<log::Line> = said.trim().lines().map(log::read).collect();
    let last = log::cause(&lines).or(lines.last()).map_or("no error message", |it| &it.message);
    Err(format!("{} cannot restore the snapshot: {last}", program.display()))
}
