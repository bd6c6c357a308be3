//! Keeps the collected exports in a cache file in the state directory. A host uses these cached
//! exports if it cannot reach the store at startup. The file also holds the store's revision, so
//! that the host can detect an emptied or replaced store.
//!
//! Only the agent's user can read the file. Sealed fields stay sealed in it. A damaged file is
//! ignored.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

use super::ExportsView;
use super::trust::StoreVersion;
use crate::protocol::status::StoreState;
use quorate_base::ident::HostName;
use quorate_base::state_file::{Survives, write_from_task};
use quorate_exchange::exchange::records::record::{self, Life, Record};
use quorate_exchange::exchange::{Address, Content, Export, ExportTopic};

/// The name of the cache file in the state directory.
const FILE: &str = "collected.json";
/// The shortest and the longest pause between two writes of the cache file.
const PAUSE: (Duration, Duration) = (Duration::from_secs(5), Duration::from_mins(1));
/// The pause after a write of the cache file equals the write's duration times this factor. For
/// example, a 5 ms write leads to a 20 s pause. The pause is clamped to the range in [`PAUSE`].
/// Pausing is needed because each write replaces the whole file, which is expensive.
const PAUSE_FACTOR: u32 = 4000;

#[derive(Serialize, Deserialize)]
struct CacheFile {
    v: u64,
    store: Option<u64>,
    revision: i64,
    since: u64,
    /// The topics (channel and kind) that had been fully read when this file was written.
    #[serde(default)]
    slots: Vec<(String, String)>,
    exports: Vec<CachedExport>,
}

#[derive(Serialize, Deserialize)]
struct CachedExport {
    channel: String,
    kind: String,
    from: String,
    name: String,
    revision: i64,
    record: String,
}

/// The exports and the store version, as read from the cache file.
pub(super) struct Cached {
    pub(super) known: StoreVersion,
    pub(super) view: ExportsView,
}

/// Reads the cache file. Returns `None` if it is missing, unreadable or damaged.
pub(super) async fn read(state_dir: &Path) -> Option<Cached> {
    let path = state_dir.join(FILE);
    let bytes = match tokio::fs::read(&path).await {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return None,
        Err(error) => {
            tracing::warn!(path = %path.display(), %error, "cannot read the saved exports");
            return None;
        }
    };
    let written = serde_json::from_slice::<CacheFile>(&bytes).ok().filter(|one| one.v == 1);
    let Some(written) = written else {
        tracing::warn!(
            path = %path.display(),
            "ignoring the saved exports because their file is damaged"
        );
        return None;
    };
    let exports: Vec<Arc<Export>> = written.exports.iter().filter_map(export).collect();
    let view = ExportsView {
        state: StoreState::Stale,
        revision: written.revision,
        since: Some(written.since),
        exports: exports.into(),
        slots: written
            .slots
            .iter()
            .map(|(channel, kind)| ExportTopic::new(channel, kind))
            .collect(),
        ..ExportsView::default()
    };
    let known = StoreVersion { store: written.store, revision: written.revision };
    Some(Cached { known, view })
}

fn export(one: &CachedExport) -> Option<Arc<Export>> {
    let from = HostName::parse(&one.from).ok()?;
    let decoded = record::decode_any(&one.kind, one.record.as_bytes());
    let (channel, kind, name) = (one.channel.clone(), one.kind.clone(), one.name.clone());
    Some(Arc::new(Export {
        address: Address { channel, kind, from, name },
        content: decoded.content,
        revision: one.revision,
        labels: decoded.labels,
        to: decoded.to,
    }))
}

fn written(view: &ExportsView, store: Option<u64>) -> CacheFile {
    let one = |export: &Arc<Export>| {
        let (fields, seal) = match &export.content {
            Content::Fields(fields) => (fields.clone(), None),
            Content::Sealed(sealed) => (sealed.fields(), Some(sealed.seal.clone())),
            Content::Unknown(_) | Content::Broken(_) => return None,
        };
        let record = Record {
            generation: 0,
            session: String::new(),
            life: Life::Session,
            fields,
            labels: export.labels.clone(),
            to: export.to.clone(),
            seal,
        };
        let address = &export.address;
        Some(CachedExport {
            channel: address.channel.clone(),
            kind: address.kind.clone(),
            from: address.from.to_string(),
            name: address.name.clone(),
            revision: export.revision,
            record: String::from_utf8(record::encode(&address.kind, &record)).ok()?,
        })
    };
    let exports = view.exports.iter().filter_map(one).collect();
    let slots = view.slots.iter().map(|one| (one.channel.clone(), one.kind.clone())).collect();
    CacheFile { v: 1, store, revision: view.revision, since: super::unix_now(), slots, exports }
}

/// Writes the cache file when the exports have changed, and once more when the task is cancelled.
pub(super) async fn run(
    state_dir: PathBuf,
    store: Arc<dyn quorate_base::store::Store>,
    mut views: watch::Receiver<ExportsView>,
    cancel: CancellationToken,
) {
    let mut last = None;
    loop {
        let ending = tokio::select! {
            () = cancel.cancelled() => true,
            changed = views.changed() => changed.is_err(),
        };
        let (view, began) = (views.borrow_and_update().clone(), Instant::now());
        if view.state == StoreState::Live && last.as_ref() != Some(&view) {
            let written = written(&view, store.identity());
            if let Err(error) = keep(&state_dir, &written).await {
                tracing::warn!(%error, "cannot save the exports of other hosts");
            }
            last = Some(view);
        }
        if ending {
            return;
        }
        // If the task is cancelled during the pause, the next iteration handles the cancellation.
        timeout((began.elapsed() * PAUSE_FACTOR).clamp(PAUSE.0, PAUSE.1), cancel.cancelled())
            .await
            .ok();
    }
}

async fn keep(state_dir: &Path, written: &CacheFile) -> io::Result<()> {
    let bytes = serde_json::to_vec(written)?;
    tokio::fs::create_dir_all(state_dir).await?;
    write_from_task(&state_dir.join(FILE), bytes, Survives::PowerFailure).await
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;
    use quorate_base::spec::{Fields, HostSelector, Value};

    fn view() -> ExportsView {
        let address = Address {
            channel: "default".into(),
            kind: "file".into(),
            from: HostName::parse("web1").unwrap(),
            name: "/a".into(),
        };
        let large = "x".repeat(200_000);
        let fields = Fields::from([("content".to_owned(), Value::Str(large))]);
        let export = Export {
            address,
            content: Content::Fields(fields),
            revision: 7,
            labels: [("role".to_owned(), "web".to_owned())].into(),
            to: HostSelector::Names(vec!["lb*".into()]),
        };
        let exports = Arc::new(vec![Arc::new(export)]);
        ExportsView { state: StoreState::Live, revision: 9, exports, ..ExportsView::default() }
    }

    #[tokio::test]
    async fn collected_exports_are_restored_after_a_restart() {
        let folder = tempfile::tempdir().unwrap();
        let state = folder.path().join("state");
        assert!(read(&state).await.is_none());
        keep(&state, &written(&view(), Some(5))).await.unwrap();
        let mode = std::fs::metadata(state.join(FILE)).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
        let cached = read(&state).await.unwrap();
        assert_eq!(cached.known, StoreVersion { store: Some(5), revision: 9 });
        assert_eq!(cached.view.exports, view().exports);
        assert_eq!(cached.view.state, StoreState::Stale);
        std::fs::write(state.join(FILE), b"{\"v\":1").unwrap();
        assert!(read(&state).await.is_none());
    }
}
