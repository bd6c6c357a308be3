//! Takes a member safely from etcd 3.5 over 3.6 to 3.7.
//!
//! At each start, etcd replays its log from its last snapshot on. Up to 3.5, it writes some entries
//! in the format of its API v2, and 3.7 crashes on those. So the agent makes 3.6 take a snapshot,
//! and does not start 3.7 before that has happened.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use super::process::Program;
use crate::etcd::flags::{LOG_ENTRIES, Version};
use crate::etcd::wal::Replay;
use crate::runtime::Context;
use crate::runtime::state_folder::StateFolder;
use quorate_base::store::{Op, PREFIX, Store, StoreError, Txn};
use quorate_base::task;

const READS_BOTH: Version = Version { major: 3, minor: 6, patch: 0 };
const READS_ONLY_NEW: Version = Version { major: 3, minor: 7, patch: 0 };
const READY: &str = "the log of etcd is ready for an upgrade to 3.7";
/// The pause after the store has rejected a write.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// Says why this etcd must not start on the host's data.
pub(in crate::runtime) fn reason_log_is_unreadable(
    folder: &StateFolder,
    etcd: &Program,
) -> Option<String> {
    let last = folder.identity().etcd.as_deref().and_then(Version::parse);
    let is_upgrade = etcd.version >= READS_ONLY_NEW && last < Some(READS_ONLY_NEW);
    (is_upgrade && would_be_replayed(&folder.etcd_dir())).then(|| {
        format!(
            "{} (version {}) cannot read the entries that etcd 3.5 or older has left in this \
             host's log. The data is intact. Upgrade in steps, and run the agent with etcd 3.6 \
             until it logs \"{READY}\"",
            etcd.path.display(),
            etcd.version
        )
    })
}

/// Checks the log after each start of etcd 3.6, until this future is dropped.
pub(in crate::runtime) async fn run(agent: Arc<Context>) {
    let version = agent.etcd.program.as_ref().map(|etcd| etcd.version);
    if version.is_some_and(|it| (READS_BOTH..READS_ONLY_NEW).contains(&it)) {
        let mut serving = agent.signals.serving.subscribe();
        serving.mark_changed();
        while serving.changed().await.is_ok() {
            if serving.borrow_and_update().is_some() {
                leave_behind(&agent).await;
            }
        }
    }
    std::future::pending().await
}

async fn leave_behind(agent: &Context) {
    let data = agent.folder.etcd_dir();
    if !task::spawn_blocking(move || would_be_replayed(&data)).await.unwrap_or_default() {
        return;
    }
    while let Err(error) = cause_snapshot(agent).await {
        tracing::debug!(%error, "cannot make etcd take a snapshot of its log, retrying");
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
    tracing::info!("{READY}");
}

/// etcd has no request for a snapshot of its log, but takes one after a number of entries. As many
/// again stay in its memory, from where a new member would get them. Deleting a missing key adds
/// an entry without changing the store, even if that is full.
async fn cause_snapshot(agent: &Context) -> Result<(), StoreError> {
    let entries: usize = LOG_ENTRIES.parse().expect("the constant is a number");
    for _ in 0..2 * (entries + 1) {
        let then = vec![Op::Delete { key: format!("{PREFIX}never-written") }];
        agent.store.txn(Txn { when: Vec::new(), then }).await?;
    }
    Ok(())
}

fn would_be_replayed(data: &Path) -> bool {
    let entries = fs::read_dir(data.join("member/wal")).into_iter().flatten().flatten();
    let mut files: Vec<PathBuf> = entries.map(|entry| entry.path()).collect();
    files.retain(|file| file.extension().is_some_and(|end| end == "wal"));
    files.sort();

    let mut replay = Replay::default();
    while let Some(file) = files.pop().filter(|_| !replay.is_complete()) {
        replay.add(&fs::read(file).unwrap_or_default());
    }
    replay.has_v2_entry()
}
