//! Fetches snapshots of the store from an etcd member, checks them, and keeps a few in the state
//! directory. On a nearly full disk, snapshots are removed to leave space for etcd.

use std::fs::{self, File, Permissions};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::os::unix::fs::{DirBuilderExt, FileExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::etcd::database::Database;
use crate::etcd::snapshot::{self, Check, Origin, RESERVE, Snapshot};
use crate::runtime::{Context, now_seconds};
use crate::topology::status::Role;
use quorate_base::ident::counted;
use quorate_base::text;

/// The name of the snapshot directory in the state directory.
const FOLDER: &str = "snapshots";
/// How long to pause after a failure to save a scheduled snapshot.
const AGAIN: Duration = Duration::from_secs(600);

/// How often to poll the free disk space, since the kernel sends no event when a disk fills up.
const LOOK: Duration = Duration::from_secs(60);

/// Saves snapshots on schedule until this future is dropped. To keep load off the leader, the other
/// voters save the snapshots. The leader saves them only if it is the only voter.
pub(in crate::runtime) async fn run(agent: Arc<Context>) {
    let (began, mut tried) = (Instant::now(), None::<Instant>);
    loop {
        let (names, age) = (names(agent.folder.path()), began.elapsed().as_secs());
        let due = snapshot::next_in(&names, now_seconds(), age, turn(&agent));
        let rests = tried.map_or(Duration::ZERO, |tried| AGAIN.saturating_sub(tried.elapsed()));
        let wait = rests.max(Duration::from_secs(due));
        if !wait.is_zero() {
            tokio::time::sleep(LOOK.min(wait)).await;
            spare_etcd(&agent);
            continue;
        }
        tried = Some(Instant::now());
        if !is_ours(&agent) {
            continue;
        }
        match save(&agent, &agent.own_url, "scheduled").await {
            Ok(saved) => tracing::info!("snapshot saved: {}", saved.file),
            Err(why) => tracing::warn!("no snapshot saved: {why}"),
        }
    }
}

/// Returns the position of this host among the voters, and the number of voters.
fn turn(agent: &Context) -> (usize, usize) {
    let status = agent.status.borrow();
    let mut hosts: Vec<&str> =
        status.cluster.iter().flat_map(|view| view.voters()).map(|one| &*one.host).collect();
    hosts.sort_unstable();
    (hosts.iter().position(|host| *host == agent.host).unwrap_or_default(), hosts.len())
}

/// Removes old snapshots when etcd is running out of disk space. The newest snapshot is removed
/// only if less than half of [`RESERVE`] is free.
fn spare_etcd(agent: &Context) {
    let folder = agent.folder.path().join(FOLDER);
    let Some(free) = agent.etcd_process().and_then(|_| free_bytes(agent.folder.path())) else {
        return;
    };
    let least = usize::from(free >= RESERVE / 2);
    let gone = make_room(&folder, RESERVE.saturating_sub(free), least);
    if !gone.is_empty() {
        let (folder, free) = (folder.display(), text::size(free));
        tracing::warn!(
            snapshots = %gone.join(", "),
            "only {free} of disk space is left for etcd; removed {} from {folder}",
            counted(gone.len(), "old snapshot")
        );
    }
}

/// The free bytes of the file system, without those reserved for root.
fn free_bytes(path: &Path) -> Option<u64> {
    let found = rustix::fs::statvfs(path).ok()?;
    Some(found.f_bavail.saturating_mul(found.f_frsize))
}

/// Describes the shortage, if the disk of `place` has less than `needed` bytes free.
pub(in crate::runtime) fn lack_of_room(place: &Path, needed: u64) -> Option<String> {
    let free = free_bytes(place).filter(|free| *free < needed)?;
    let needed = needed.div_ceil(1 << 20);
    Some(format!("it needs {needed} MiB in {}, but {} MiB are free", place.display(), free >> 20))
}

/// Removes automatic snapshots to free disk space. The parameter `missing` is the number of bytes
/// to free. The parameter `least` is the minimum number of automatic snapshots to keep. Returns the
/// names of the removed snapshots.
fn make_room(folder: &Path, missing: u64, least: usize) -> Vec<String> {
    if missing == 0 {
        return Vec::new();
    }
    let mut gone = snapshot::make_room(&sizes(folder), missing, least);
    gone.retain(|name| match fs::remove_file(folder.join(name)) {
        Ok(()) => true,
        Err(why) => {
            tracing::warn!("cannot remove the snapshot {name}: {why}");
            false
        }
    });
    gone
}

/// The name and size of each file in `folder`.
fn sizes(folder: &Path) -> Vec<(String, u64)> {
    let size = |name: &String| fs::metadata(folder.join(name)).map_or(0, |found| found.len());
    names_in(folder).into_iter().map(|name| (name.clone(), size(&name))).collect()
}

fn is_ours(agent: &Context) -> bool {
    let status = agent.status.borrow();
    let voters = status.cluster.iter().flat_map(|view| view.voters()).count();
    let leads = status.cluster.as_ref().and_then(|view| view.leader.as_ref()) == Some(&agent.host);
    status.role == Role::Voter && (voters == 1 || !leads)
}

/// Saves a snapshot from a voter. Tries the local etcd first, then the followers, then the leader.
pub(in crate::runtime) async fn save_from_any(
    agent: &Context,
    why: &str,
) -> Result<Snapshot, String> {
    let view = agent.status.borrow().cluster.clone().unwrap_or_default();
    let mut voters: Vec<_> = view.voters().filter(|one| one.answers).collect();
    voters.sort_by_key(|one| (one.host != agent.host, one.leader));
    let urls = voters.iter().filter_map(|one| one.client.first());
    let mut last = "no voter answers".to_owned();
    for url in urls {
        match save(agent, url, why).await {
            Ok(saved) => return Ok(saved),
            Err(why) => last = format!("{url}: {why}"),
        }
    }
    Err(last)
}

/// Checks that the disk has room for a new snapshot, plus a reserve for etcd. Removes old snapshots
/// if necessary.
async fn has_room(agent: &Context, url: &str, folder: &Path) -> Result<(), String> {
    let size = agent.rpc.probe(url).await.map_or(0, |probe| probe.db_bytes);
    let needed = size.saturating_add(RESERVE);
    let missing = || free_bytes(folder).map_or(0, |free| needed.saturating_sub(free));
    let gone = make_room(folder, missing(), 1);
    if !gone.is_empty() {
        tracing::warn!(
            snapshots = %gone.join(", "),
            "removed {} to make room for a new one",
            counted(gone.len(), "old snapshot")
        );
    }
    match missing() {
        0 => Ok(()),
        missing => {
            let taken: u64 = sizes(folder).iter().map(|(_, size)| size).sum();
            Err(format!(
                "another {} must be free in {} (existing snapshots use {}); remove old snapshots \
                 or other files",
                text::size(missing),
                folder.display(),
                text::size(taken)
            ))
        }
    }
}

/// Saves a snapshot from the member at `url`.
async fn save(agent: &Context, url: &str, why: &str) -> Result<Snapshot, String> {
    let folder = folder(agent.folder.path()).map_err(|e| e.to_string())?;
    has_room(agent, url, &folder).await?;
    let at = now_seconds();
    let path = folder.join(snapshot::name(at, why));
    let mut draft = tempfile::NamedTempFile::new_in(&folder).map_err(|e| e.to_string())?;
    let mut check = Check::default();
    agent
        .rpc
        .snapshot(url, |piece| {
            check.take(piece);
            draft.write_all(piece)
        })
        .await?;
    let size = check.bytes();
    if !check.whole() {
        return Err("the received snapshot is not complete: its hash is wrong".into());
    }
    let kept = || {
        draft.as_file().sync_all()?;
        draft.persist(&path).map_err(|e| e.error)?;
        File::open(&folder)?.sync_all()?;
        prune(&folder, &path)
    };
    kept().map_err(|e: io::Error| format!("{}: {e}", path.display()))?;
    Ok(Snapshot { file: path.display().to_string(), at, why: why.into(), bytes: size, whole: true })
}

fn folder(state: &Path) -> io::Result<PathBuf> {
    let folder = state.join(FOLDER);
    fs::DirBuilder::new().recursive(true).mode(0o700).create(&folder)?;
    fs::set_permissions(&folder, Permissions::from_mode(0o700))?;
    Ok(folder)
}

/// Removes the oldest snapshots, judging by the times in their names. Never removes `saved`, the
/// snapshot that was just written. If the clock was set back, that file could appear to be the
/// oldest.
fn prune(folder: &Path, saved: &Path) -> io::Result<()> {
    let surplus = snapshot::surplus(&names_in(folder)).into_iter().map(|name| folder.join(name));
    surplus.filter(|path| path != saved).try_for_each(fs::remove_file)
}

fn names(state: &Path) -> Vec<String> {
    names_in(&state.join(FOLDER))
}

fn names_in(folder: &Path) -> Vec<String> {
    let Ok(entries) = fs::read_dir(folder) else { return Vec::new() };
    entries.flatten().filter_map(|entry| entry.file_name().into_string().ok()).collect()
}

/// Lists the snapshots in a state directory, the oldest first, and checks each file.
///
/// # Errors
/// A file system operation failed.
pub fn list(state: &Path) -> io::Result<Vec<Snapshot>> {
    let mut names: Vec<(u64, String, String)> = names(state)
        .into_iter()
        .filter_map(|name| snapshot::parse(&name).map(|(at, why)| (at, why, name)))
        .collect();
    names.sort();
    let folder = state.join(FOLDER);
    let one = |(at, why, name): (u64, String, String)| {
        let path = folder.join(name);
        let (bytes, whole) = check(&path)?;
        Ok(Snapshot { file: path.display().to_string(), at, why, bytes, whole })
    };
    names.into_iter().map(one).collect()
}

/// The path of the newest snapshot in a state directory.
pub fn newest(state: &Path) -> Option<PathBuf> {
    let name = names(state).into_iter().filter(|name| snapshot::parse(name).is_some()).max()?;
    Some(state.join(FOLDER).join(name))
}

/// Reads what a snapshot or a member's database says about itself.
pub(in crate::runtime) fn database(path: &Path) -> Option<Database> {
    let file = File::open(path).ok()?;
    Database::read(&|offset, length| {
        let mut bytes = vec![0; length];
        file.read_exact_at(&mut bytes, offset).ok().map(|()| bytes)
    })
}

/// Reads the [`Origin`] of a complete snapshot.
pub(in crate::runtime) fn origin(path: &Path) -> io::Result<Origin> {
    let mut file = File::open(path)?;
    let mut hash = Vec::new();
    file.seek(SeekFrom::End(-32))?;
    file.read_to_end(&mut hash)?;
    Origin::of(&hash).ok_or_else(|| io::ErrorKind::UnexpectedEof.into())
}

/// Returns the size of a snapshot file, and whether the snapshot is complete.
///
/// # Errors
/// A file system operation failed.
pub fn check(path: &Path) -> io::Result<(u64, bool)> {
    let mut file = File::open(path)?;
    let mut check = Check::default();
    let mut piece = vec![0; 1 << 16];
    loop {
        let n = file.read(&mut piece)?;
        if n == 0 {
            return Ok((check.bytes(), check.whole()));
        }
        check.take(&piece[..n]);
    }
}
