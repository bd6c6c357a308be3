//! Rehearses a restore: takes its steps in a temporary state directory, and deletes the result. An
//! agent and its etcd can go on running meanwhile.

use std::fs::{self, File, Permissions};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::Path;

use thiserror::Error;
use uuid::Uuid;

use super::restore::{self, NewCluster};
use super::source::Source;
use crate::etcd::flags::Version;
use crate::etcd::snapshot::RESERVE;
use crate::recovery::Failure;
use crate::restore::{Rehearsed, room_needed};
use crate::runtime::etcd::{process, snapshots};
use crate::runtime::state_folder;
use quorate_base::ident::HostName;

/// The start of the temporary directory's name. A state directory may contain such a name.
const PREFIX: &str = ".tmp-quorate-rehearsal-";
/// etcd wants URLs to advertise. It does not listen there.
const UNUSED_URL: &str = "http://127.0.0.1:0";

/// Why a rehearsal has not succeeded.
#[derive(Debug, Error)]
pub enum RehearsalError {
    /// This says nothing about the snapshot.
    #[error("there is no room for the rehearsal's copy of the snapshot: {0}")]
    NoRoom(String),
    /// A restore would fail too.
    #[error(transparent)]
    Restore(#[from] Failure),
}

impl RehearsalError {
    /// The error of a restore that began with this rehearsal.
    pub fn before_restore(self) -> Failure {
        match self {
            RehearsalError::NoRoom(_) => {
                Failure::Refused(format!("{self}; free disk space, or pass --no-rehearsal"))
            }
            RehearsalError::Restore(Failure::Failed(why)) => {
                Failure::Failed(format!("the rehearsal has failed, so no agent was stopped: {why}"))
            }
            RehearsalError::Restore(refusal) => refusal,
        }
    }
}

/// Restores a snapshot below the directory `place`, starts `etcd` on it, reads and writes.
///
/// # Errors
/// See [`RehearsalError`].
pub async fn rehearse(
    file: &Path,
    etcd: &process::Program,
    quota: u64,
    place: &Path,
) -> Result<Rehearsed, RehearsalError> {
    rehearse_with(Source::snapshot(file, etcd).await?, etcd, quota, place).await
}

/// Like [`rehearse`], for a snapshot that was examined already.
pub(in crate::runtime) async fn rehearse_with(
    source: Source,
    etcd: &process::Program,
    quota: u64,
    place: &Path,
) -> Result<Rehearsed, RehearsalError> {
    remove_leftovers(place);
    // A running etcd on the same disk must not run out of space.
    if let Some(lack) = snapshots::lack_of_room(place, room_needed(source.bytes, quota) + RESERVE) {
        return Err(RehearsalError::NoRoom(lack));
    }
    Ok(restore_below(place, source, etcd, quota).await?)
}

async fn restore_below(
    place: &Path,
    source: Source,
    etcd: &process::Program,
    quota: u64,
) -> Result<Rehearsed, Failure> {
    let directory = tempfile::Builder::new()
        .prefix(PREFIX)
        .permissions(Permissions::from_mode(0o700))
        .tempdir_in(place)
        .map_err(|why| format!("cannot write to {}: {}", place.display(), why.kind()))?;
    let host = HostName::parse("rehearsal").expect("it is a valid name");
    let folder = state_folder::open(directory.path(), &host).map_err(|why| why.to_string())?;
    let urls = [UNUSED_URL.to_owned()];
    folder.update(|identity| identity.client = urls.to_vec()).map_err(|why| why.to_string())?;

    let uuid = Uuid::new_v4().to_string();
    let wanted = NewCluster { uuid: &uuid, peer: &urls, quota, replaced: None };
    let created = restore::create(&folder, etcd, &source, wanted).await?;
    Ok(Rehearsed {
        bytes: source.bytes,
        restored_bytes: created.bytes,
        saved_by: source.database.version().map(Version::series),
        restored_by: etcd.version.to_string(),
        alarms: source.database.alarms,
        cluster: created.former,
        desired: created.size.as_ref().map_or(1, |size| size.n),
        allow_even: created.size.is_some_and(|size| size.allow_even),
        warnings: created.warnings,
    })
}

/// Deletes the copies of this user's rehearsals that were killed. A running one has taken its lock
/// before it wrote its identity.
fn remove_leftovers(place: &Path) {
    let user = nix::unistd::geteuid().as_raw();
    for entry in fs::read_dir(place).into_iter().flatten().flatten() {
        let path = entry.path();
        if entry.file_name().to_string_lossy().starts_with(PREFIX)
            && entry.metadata().is_ok_and(|found| found.is_dir() && found.uid() == user)
            && path.join("identity.json").exists()
            && File::open(path.join("lock")).is_ok_and(|lock| lock.try_lock().is_ok())
        {
            drop(fs::remove_dir_all(path));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_copy_of_a_killed_rehearsal_is_removed() {
        let place = tempfile::tempdir().unwrap();
        let names = [format!("{PREFIX}killed"), format!("{PREFIX}running"), "h1".to_owned()];
        let paths = names.map(|name| place.path().join(name));
        let [killed, _running, other] = paths.each_ref().map(|path| {
            let folder = state_folder::open(path, &HostName::parse("h1").unwrap()).unwrap();
            folder.persist().unwrap();
            folder
        });
        drop((killed, other));

        remove_leftovers(place.path());
        assert_eq!(paths.map(|path| path.exists()), [false, true, true]);
    }
}
