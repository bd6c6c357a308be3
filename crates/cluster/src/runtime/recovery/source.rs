//! Examines the file from which a cluster is to be created. These checks need no copy of it.

use std::path::{Path, PathBuf};

use crate::etcd::database::Database;
use crate::recovery::Failure;
use crate::restore::check_format;
use crate::runtime::etcd::{process, snapshots};
use crate::runtime::state_folder::StateFolder;
use crate::runtime::tls;
use quorate_base::task;

/// A snapshot, or the database of a stopped member.
pub(in crate::runtime) struct Source {
    pub(super) file: PathBuf,
    pub(super) bytes: u64,
    pub(super) database: Database,
    /// Only a snapshot ends in a hash.
    pub(super) has_hash: bool,
}

impl Source {
    /// Fails unless the file is a complete snapshot that this etcd can restore.
    pub(in crate::runtime) async fn snapshot(
        file: &Path,
        etcd: &process::Program,
    ) -> Result<Source, Failure> {
        let refusal = |why| Failure::Refused(format!("cannot restore {}: {why}", file.display()));
        let path = file.to_owned();
        let checked = task::spawn_blocking(move || snapshots::check(&path)).await;
        let checked = checked.map_err(|why| why.to_string())?;
        let (bytes, is_whole) = checked.map_err(|why| format!("{}: {why}", file.display()))?;
        if !is_whole {
            return Err(refusal(format!(
                "not a complete snapshot ({bytes} bytes, hash missing or wrong); list snapshots \
                 with `quorate cluster snapshot list`"
            )));
        }

        let Some(database) = snapshots::database(file) else {
            return Err(refusal("the database in it is damaged; take another snapshot".to_owned()));
        };
        check_format(&database, etcd.version).map_err(|why| refusal(why.to_string()))?;
        restore_tool(etcd)?;
        Ok(Source { file: file.to_owned(), bytes, database, has_hash: true })
    }

    /// The database in a data directory. If it is damaged, etcd will say so.
    pub(super) fn in_directory(data: &Path) -> Source {
        let file = data.join("member/snap/db");
        let bytes = file.metadata().map_or(0, |found| found.len());
        let database = snapshots::database(&file).unwrap_or_default();
        Source { file, bytes, database, has_hash: false }
    }

    /// Fails if the restored store would lock out the agent of this state directory.
    pub(in crate::runtime) fn check_access(&self, folder: &StateFolder) -> Result<(), Failure> {
        if self.database.has_auth && !tls::given(folder.path()).authority.exists() {
            return Err(Failure::Refused(format!(
                "cannot restore {}: it has authentication enabled, but this host's cluster has no \
                 CA of its own; restore it on a host that has created a cluster with https:// URLs",
                self.file.display()
            )));
        }
        Ok(())
    }
}

pub(super) fn restore_tool(etcd: &process::Program) -> Result<PathBuf, String> {
    etcd.restore_tool().ok_or_else(|| {
        format!(
            "restoring data for etcd {} needs {}, but there is none next to the etcd program or \
             on PATH (Debian, Ubuntu: apt install etcd-client)",
            etcd.version,
            etcd.names_of_restore_tool().join(" or "),
        )
    })
}
