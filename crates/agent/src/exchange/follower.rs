//! The task that watches the store for the [`Tracker`]. It saves each change of the exports, and
//! then sends the agent a view of them.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use tokio::sync::{mpsc, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use super::body_fetcher::Fetching;
use super::saved_exports::ExportsFile;
use super::store_clock::StoreClock;
use super::tracker::{OwnRecords, Tracker};
use super::{ExportsView, Trust, unix_now};
use quorate_base::deadline::until;
use quorate_base::store::Store;
use quorate_base::store::follow::{FollowEvent, follow, follow_quietly};
use quorate_base::task;
use quorate_exchange::exports::publish::wanted::WantedExport;
use quorate_exchange::exports::records::keys;
use quorate_exchange::exports::roster::interest::Interest;
use quorate_exchange::exports::{OperatorSettings, acks};
use quorate_template::matching::ThisHost;

/// The capacity of the shared queue of events. Each followed prefix also has its own queue.
const QUEUE: usize = 16;

struct WatchEvent {
    watch: u64,
    event: FollowEvent,
}

pub(super) struct Follower {
    pub(super) store: Arc<dyn Store>,
    pub(super) interest: watch::Receiver<Option<Interest>>,
    pub(super) wanted: watch::Receiver<Option<Vec<WantedExport>>>,
    pub(super) views: watch::Sender<ExportsView>,
    pub(super) own: watch::Sender<OwnRecords>,
    /// Counts how often an operator has run `quorate collect accept --store`.
    pub(super) accepted: watch::Receiver<u64>,
    pub(super) needs_digest: watch::Receiver<bool>,
    pub(super) trust: Trust,
    pub(super) granted: watch::Receiver<Arc<OperatorSettings>>,
}

impl Follower {
    /// Follows the store until the task is cancelled.
    pub(super) async fn run(
        mut self,
        me: ThisHost,
        state_dir: &Path,
        noop: bool,
        cancel: CancellationToken,
    ) {
        let mut file = None;
        let mut saved = None;
        // The store of a standalone agent is empty after every restart.
        if self.store.leases_expire() {
            let (opened, content) = ExportsFile::open(state_dir).await;
            file = Some(opened);
            saved = content;
        }
        let (mut tracker, view) = Tracker::new(&me, saved, noop);
        if view != ExportsView::default() {
            self.views.send_replace(view);
        }
        self.trust.set_known(tracker.known);
        tracker.set_site(&self.granted.borrow_and_update());
        self.take_interest(&mut tracker);

        let start = Instant::now();
        let (sender, mut queue) = mpsc::channel(QUEUE);
        let mut events = Vec::new();
        let mut watches = BTreeMap::new();
        let mut verdicts = self.trust.subscribe();
        let mut fetching = Fetching::new(self.store.clone());
        let mut clock = StoreClock::new(self.store.clone(), keys::presence(&me.host));
        let mut requests = None;
        loop {
            if !tracker.collects() {
                requests = None;
            } else if requests.is_none() && self.store.leases_expire() {
                requests = Some(follow_quietly(self.store.clone(), &acks::deployer_prefix()));
            }
            let wanted = tracker.watches();
            watches.retain(|number, _| wanted.contains_key(number));
            for (number, prefix) in wanted {
                watches.entry(number).or_insert_with(|| self.watch(number, prefix, sender.clone()));
            }
            fetching.want(tracker.roster.missing());
            clock.is_precise = tracker.used.has_short_lifetimes();
            clock.set_running(tracker.needs_store_clock());

            let retry = file.as_ref().and_then(ExportsFile::next_try);
            let retry = retry.filter(|_| tracker.header(None, 0).is_some());
            tokio::select! {
                () = cancel.cancelled() => break,
                // The changes that have arrived during the last sync share the next one.
                _ = queue.recv_many(&mut events, QUEUE) => {
                    for WatchEvent { watch, event } in events.drain(..) {
                        tracker.take(watch, event, self.store.identity());
                    }
                }
                Some(event) = async { requests.as_mut()?.recv().await } => {
                    tracker.take_requests(&acks::deployer_prefix(), &event);
                }
                Ok(()) = self.interest.changed() => self.take_interest(&mut tracker),
                Ok(()) = self.needs_digest.changed() => self.take_interest(&mut tracker),
                Ok(()) = self.wanted.changed() => {
                    tracker.set_wanted(self.wanted.borrow().as_deref().unwrap_or_default());
                }
                Ok(()) = self.granted.changed() => tracker.set_site(&self.granted.borrow()),
                Ok(()) = self.accepted.changed() => {
                    tracker.doubt = self.trust.doubt();
                    tracker.accept_store();
                    self.trust.accept();
                }
                Ok(()) = verdicts.changed() => {}
                (digest, content) = fetching.next() => {
                    tracker.roster.fetched(&digest, content);
                }
                step = clock.next() => tracker.count(step.ok()),
                () = until(tracker.next_due().map(|due| start + due)) => {}
                () = until(retry) => {}
            }
            self.save_and_send(&mut tracker, &mut file, start).await;
        }
        if let Some((file, header)) = file.zip(tracker.header(self.store.identity(), unix_now())) {
            file.close(&tracker.used, header).await;
        }
    }

    fn take_interest(&mut self, tracker: &mut Tracker) {
        tracker.set_needs_digest(*self.needs_digest.borrow_and_update());
        if let Some(interest) = self.interest.borrow_and_update().clone() {
            tracker.set_interest(interest);
        }
    }

    fn watch(
        &self,
        watch: u64,
        prefix: &str,
        queue: mpsc::Sender<WatchEvent>,
    ) -> AbortOnDropHandle<()> {
        let mut events = follow(self.store.clone(), prefix);
        let prefix = prefix.to_owned();
        AbortOnDropHandle::new(task::spawn(async move {
            while let Some(event) = events.recv().await {
                if let FollowEvent::Lost(error) = &event {
                    tracing::debug!(%error, prefix, "cannot watch the store");
                }
                drop(queue.send(WatchEvent { watch, event }).await);
            }
        }))
    }

    async fn save_and_send(
        &self,
        tracker: &mut Tracker,
        file: &mut Option<ExportsFile>,
        start: Instant,
    ) {
        if let Some(own) = tracker.take_own_records() {
            self.own.send_replace(own);
        }
        // The readers of the labels and the policy share the doubt.
        if let (Some(doubt), None) = (&tracker.doubt, self.trust.doubt()) {
            self.trust.raise(doubt.clone());
        }
        tracker.doubt = self.trust.doubt();

        let Some(update) = tracker.update(start.elapsed(), self.store.identity(), unix_now())
        else {
            self.views.send_if_modified(|view| tracker.show_doubt(view, unix_now()));
            return;
        };
        self.trust.set_known(tracker.known);
        if let Some(file) = file {
            file.save(&tracker.used, &update.changed, update.header.clone()).await;
        }
        let unsaved = file.as_ref().and_then(ExportsFile::failure);
        self.views.send_if_modified(|view| tracker.show(view, &update, unsaved));
    }
}
