//! Makes a state directory forget its cluster: everything that belonged to the cluster goes into
//! `archive/`. Only the removal of a host deletes something: its keys.

use std::path::{Path, PathBuf};
use std::{fs, io};

use crate::StartError;
use crate::runtime::{now_seconds, state_folder, tls};
use crate::state_folder::StateIdentity;
use quorate_base::ident::HostName;

/// The files in the state directory that tie this host to a cluster. A reset moves them into the
/// archive. `identity.json` is only copied. That file must stay in place, because it names the host
/// that owns the directory.
const MOVED: [&str; 6] =
    ["etcd", "endpoints.json", "members.json", "etcd.log", "etcd.log.1", "recovery.json"];
/// The files that hold data from or about other hosts, such as their exports. The list includes
/// `tls`, which holds this host's certificate and the trusted CA certificates. If a reset left
/// these files in place, this host would still trust all hosts of the old cluster.
const OTHERS: [&str; 9] = [
    "collected.json",
    "deploy",
    "exchange.json",
    "guards.json",
    "heard",
    "removes.json",
    "results.json",
    "site.json",
    CERTIFICATES,
];
const CERTIFICATES: &str = "tls";
/// The files with this host's own secrets: the key for sealed fields, and generated passwords.
const OWN: [&str; 2] = [SEAL_KEY, "kinds"];
const SEAL_KEY: &str = "seal.key";
const IDENTITY: &str = "identity.json";

/// The result of a reset.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reset {
    /// The directory under `archive/` into which the reset moved the old cluster's files.
    pub archive: PathBuf,
    /// The cluster that the state directory belonged to before the reset.
    pub cluster: Option<String>,
    /// The instance ID of the directory after the reset.
    pub instance: String,
}

/// Selects which files a reset leaves in place instead of archiving them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Keep {
    /// Whether to keep the host name, the instance ID, the keys and the passwords. This must be
    /// false for a directory that was copied from another host.
    pub identity: bool,
    /// Whether to keep this host's certificates and the data (such as exports) that came from other
    /// hosts. A host needs these files to rejoin a cluster that was restored from a snapshot.
    pub others: bool,
}

/// Forgets the cluster, so that the host can join another one. The host keeps its certificates.
///
/// # Errors
/// The directory is in use by an agent, or the file system reported an error.
pub fn run(
    path: &Path,
    host: &HostName,
    why: &str,
    new_identity: bool,
) -> Result<Reset, StartError> {
    forget(path, host, why, Keep { identity: !new_identity, others: true })
}

/// Moves the cluster's files to `archive/`, except for the files that `keep` selects.
///
/// # Errors
/// The directory is in use by an agent, or the file system reported an error.
pub fn forget(path: &Path, host: &HostName, why: &str, keep: Keep) -> Result<Reset, StartError> {
    let folder = state_folder::open(path, host)?;
    folder.persist()?;
    let before = folder.identity();
    let archive = archive_path(folder.path(), why);
    let failed =
        |source| StartError::Io { what: "cannot archive", path: folder.path().into(), source };
    let others = OTHERS.into_iter().filter(|_| !keep.others);
    let own = OWN.into_iter().filter(|_| !keep.identity);
    let moved = MOVED.into_iter().chain(others).chain(own);
    set_aside(folder.path(), &archive, moved).map_err(failed)?;
    tls::forget_revocations(folder.path()).map_err(failed)?;
    let instance = match keep.identity {
        true => before.instance.clone(),
        false => uuid::Uuid::new_v4().to_string(),
    };
    let mut next = StateIdentity::new(instance, host.to_string(), state_folder::machine());
    next.renamable = before.renamable || !keep.identity;
    let stored = folder.update(|one| *one = next).map_err(failed)?;
    Ok(Reset { archive, cluster: before.cluster_uuid, instance: stored.instance })
}

/// Archives the certificates, so that the host can get one from another CA. It keeps its deploy and
/// its collected exports.
///
/// # Errors
/// The directory is in use by an agent, or the file system reported an error.
pub fn forget_certificates(path: &Path, host: &HostName) -> Result<(), StartError> {
    archive(path, host, "certificates", &[CERTIFICATES])
}

/// Archives what the host has read from its store, so that it trusts the next store at once.
///
/// # Errors
/// The directory is in use by an agent, or the file system reported an error.
pub fn forget_store(path: &Path, host: &HostName) -> Result<(), StartError> {
    let names: Vec<&str> = OTHERS.into_iter().filter(|name| *name != CERTIFICATES).collect();
    archive(path, host, "store", &names)
}

fn archive(path: &Path, host: &HostName, why: &str, names: &[&str]) -> Result<(), StartError> {
    if !names.iter().any(|name| path.join(name).exists()) {
        return Ok(());
    }
    let folder = state_folder::open(path, host)?;
    folder.persist()?;
    set_aside(folder.path(), &archive_path(folder.path(), why), names.iter().copied())
        .map_err(|source| StartError::Io { what: "cannot archive", path: path.into(), source })
}

fn archive_path(folder: &Path, why: &str) -> PathBuf {
    folder.join("archive").join(format!("{:012}-{why}", now_seconds()))
}

/// Forgets the cluster of a removed host, and deletes all keys, also those in older archives. The
/// generated passwords stay, because the managed files still have them.
///
/// # Errors
/// The directory is in use by an agent, or the file system reported an error.
pub fn after_removal(path: &Path, host: &HostName) -> Result<(), StartError> {
    let is_of_cluster = state_folder::open(path, host)?.identity().is_of_cluster();
    if is_of_cluster {
        forget(path, host, "removed", Keep { identity: true, others: false })?;
    }
    let archives = fs::read_dir(path.join("archive")).into_iter().flatten().flatten();
    for folder in archives.map(|entry| entry.path()).chain([path.to_owned()]) {
        delete_keys(&folder).map_err(|source| StartError::Io {
            what: "cannot delete the keys in",
            path: folder.clone(),
            source,
        })?;
    }
    Ok(())
}

fn delete_keys(folder: &Path) -> io::Result<()> {
    if !folder.is_dir() {
        return Ok(());
    }
    tls::host_certificate::delete_keys(folder)?;
    match fs::remove_file(folder.join(SEAL_KEY)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

fn set_aside<'a>(
    folder: &Path,
    archive: &Path,
    moved: impl Iterator<Item = &'a str>,
) -> io::Result<()> {
    fs::create_dir_all(archive)?;
    fs::copy(folder.join(IDENTITY), archive.join(IDENTITY))?;
    for name in moved {
        match fs::rename(folder.join(name), archive.join(name)) {
            Err(why) if why.kind() != io::ErrorKind::NotFound => return Err(why),
            _ => {}
        }
    }
    Ok(())
}

/// Returns the host that a state directory belongs to.
///
/// # Errors
/// The directory is not a state directory, or cannot be read.
pub fn owner(path: &Path) -> Result<HostName, String> {
    let file = path.join(IDENTITY);
    let text = fs::read_to_string(&file).map_err(|why| {
        format!("{} is not the state directory of an agent: {why}", path.display())
    })?;
    let identity =
        StateIdentity::parse(&text).map_err(|why| format!("{}: {why}", file.display()))?;
    HostName::parse(&identity.hostname).map_err(|why| format!("{}: {why}", file.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn folder() -> (tempfile::TempDir, HostName) {
        let dir = tempfile::tempdir().unwrap();
        let host = HostName::parse("h1").unwrap();
        let folder = state_folder::open(dir.path(), &host).unwrap();
        folder.persist().unwrap();
        fs::create_dir_all(folder.etcd_dir().join("member/wal")).unwrap();
        fs::write(folder.etcd_dir().join("member/wal/0.wal"), "data").unwrap();
        folder.remember_endpoints(&["http://a:1".into()]).unwrap();
        folder.update(|one| one.cluster_uuid = Some("u".into())).unwrap();
        (dir, host)
    }

    #[test]
    fn reset_moves_all_cluster_data_to_the_archive() {
        let (dir, host) = folder();
        let before = state_folder::open(dir.path(), &host).unwrap().identity().instance;
        let reset = run(dir.path(), &host, "reset", false).unwrap();
        assert_eq!(reset.cluster.as_deref(), Some("u"));
        assert_eq!(reset.instance, before);
        let wal = reset.archive.join("etcd/member/wal/0.wal");
        assert_eq!(fs::read_to_string(wal).unwrap(), "data");
        assert!(fs::read_to_string(reset.archive.join(IDENTITY)).unwrap().contains("\"u\""));
        let folder = state_folder::open(dir.path(), &host).unwrap();
        assert_eq!(folder.identity().cluster_uuid, None);
        assert!(!folder.etcd_dir().exists() && folder.remembered_endpoints().is_empty());
    }

    #[test]
    fn reset_with_new_identity_changes_the_instance() {
        let (dir, host) = folder();
        let before = state_folder::open(dir.path(), &host).unwrap().identity().instance;
        assert_ne!(run(dir.path(), &host, "reset", true).unwrap().instance, before);
    }

    #[test]
    fn new_identity_lets_one_other_host_take_the_directory() {
        let (dir, host) = folder();
        let clone = HostName::parse("h2").unwrap();
        run(dir.path(), &host, "reset", false).unwrap();
        state_folder::open(dir.path(), &clone).unwrap_err();

        run(dir.path(), &host, "copied", true).unwrap();
        // A service may start once more with the old name, and a further reset may follow.
        state_folder::open(dir.path(), &host).unwrap().persist().unwrap();
        run(dir.path(), &host, "rejoin", false).unwrap();
        state_folder::open(dir.path(), &clone).unwrap().persist().unwrap();
        assert_eq!(owner(dir.path()), Ok(clone));
        state_folder::open(dir.path(), &host).unwrap_err();
    }

    #[test]
    fn certificates_go_unless_they_are_to_stay() {
        let (dir, host) = folder();
        fs::create_dir(dir.path().join("tls")).unwrap();
        fs::write(dir.path().join("tls/authority.key"), "key").unwrap();
        for name in ["heard", "seal.key"] {
            fs::write(dir.path().join(name), "kept").unwrap();
        }
        let has = |name: &str| dir.path().join(name).exists();
        run(dir.path(), &host, "rejoin", false).unwrap();
        assert!(has("tls/authority.key") && has("heard") && has("seal.key"));
        let keep = Keep { identity: true, others: false };
        let reset = forget(dir.path(), &host, "reset", keep).unwrap();
        assert!(!has("tls") && !has("heard") && has("seal.key"));
        assert!(reset.archive.join("tls/authority.key").exists());
        let reset = forget(dir.path(), &host, "copied", Keep::default()).unwrap();
        assert!(!has("seal.key") && reset.archive.join("seal.key").exists());
    }

    #[test]
    fn reset_rejects_a_directory_in_use() {
        let (dir, host) = folder();
        let _agent = state_folder::open(dir.path(), &host).unwrap();
        let refused = run(dir.path(), &host, "reset", false).unwrap_err();
        assert_eq!(refused.exit_code(), 3);
        assert!(dir.path().join("etcd").exists());
    }

    #[test]
    fn owner_is_found_only_in_a_state_directory() {
        let (dir, host) = folder();
        assert_eq!(owner(dir.path()), Ok(host));
        let none = tempfile::tempdir().unwrap();
        assert!(owner(none.path()).is_err_and(|why| why.contains("is not the state directory")));
    }
}
