//! Whether the store still has the past that this agent knows. The readers of exports, labels and
//! the policy share one answer, and whichever notices a loss first gives it.

use std::sync::Arc;

use tokio::sync::{mpsc, watch};

use super::tracker::{StoreVersion, doubt};
use quorate_base::store::Store;
use quorate_base::store::follow::{FollowEvent, follow};
use quorate_base::task;

#[derive(Default)]
pub(super) struct Verdict {
    /// Whether the version from before the agent's start has been looked up.
    is_ready: bool,
    known: Option<StoreVersion>,
    doubt: Option<String>,
}

/// Clones share their state.
#[derive(Clone, Default)]
pub struct Trust(watch::Sender<Verdict>);

impl Trust {
    /// The version of the store when the exports were last in sync.
    fn known(&self) -> Option<StoreVersion> {
        self.0.borrow().known
    }

    pub(super) fn set_known(&self, known: Option<StoreVersion>) {
        self.0.send_if_modified(|verdict| {
            verdict.known = known;
            !std::mem::replace(&mut verdict.is_ready, true)
        });
    }

    /// A message for the user, if the store seems to have been replaced or rolled back.
    pub(super) fn doubt(&self) -> Option<String> {
        self.0.borrow().doubt.clone()
    }

    /// Reports when a doubt begins or ends.
    pub(super) fn subscribe(&self) -> watch::Receiver<Verdict> {
        self.0.subscribe()
    }

    /// Compares the result of a read with `since`, which was known before the read began.
    fn check(&self, since: Option<StoreVersion>, store: &dyn Store, revision: i64) {
        let now = StoreVersion { store: store.identity(), revision };
        if let Some(new) = since.and_then(|known| doubt(known, now)) {
            self.raise(new);
        }
    }

    pub(super) fn raise(&self, doubt: String) {
        self.0.send_modify(|verdict| verdict.doubt = verdict.doubt.take().or(Some(doubt)));
    }

    /// Takes the store as it is.
    pub(super) fn accept(&self) {
        self.0.send_replace(Verdict { is_ready: true, ..Verdict::default() });
    }

    /// Like [`follow`], but sends nothing from a store that is in doubt. Reads everything again
    /// when the store is accepted.
    pub(super) fn follow(
        &self,
        store: &Arc<dyn Store>,
        prefix: &str,
    ) -> mpsc::Receiver<FollowEvent> {
        let (to, events) = mpsc::channel(1);
        let work = self.clone().pass_on(Arc::clone(store), prefix.to_owned(), to.clone());
        task::spawn(async move {
            tokio::select! {
                () = to.closed() => {}
                _ = work => {}
            }
        });
        events
    }

    async fn pass_on(
        self,
        store: Arc<dyn Store>,
        prefix: String,
        to: mpsc::Sender<FollowEvent>,
    ) -> Option<()> {
        let mut verdicts = self.subscribe();
        loop {
            let mut since =
                verdicts.wait_for(|it| it.is_ready && it.doubt.is_none()).await.ok()?.known;
            let mut events = follow(Arc::clone(&store), &prefix);
            loop {
                let event = tokio::select! {
                    biased;
                    _ = verdicts.changed() => break,
                    event = events.recv() => event?,
                };
                match &event {
                    FollowEvent::Reset(all) => self.check(since.take(), &*store, all.revision),
                    FollowEvent::Changes(new) => self.check(since.take(), &*store, new.revision),
                    FollowEvent::Lost(_) => since = self.known(),
                }
                if self.doubt().is_none() {
                    to.send(event).await.ok()?;
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_base::store::memory::MemoryStore;

    #[tokio::test]
    async fn emptied_store_is_read_only_after_it_is_accepted() {
        let store: Arc<dyn Store> = Arc::new(MemoryStore::new());
        let trust = Trust::default();
        let mut events = trust.follow(&store, "/labels/");
        trust.set_known(Some(StoreVersion { store: None, revision: 9 }));
        trust.subscribe().wait_for(|verdict| verdict.doubt.is_some()).await.unwrap();
        assert!(events.is_empty());
        trust.accept();
        assert!(matches!(events.recv().await, Some(FollowEvent::Reset(_))));
    }
}
