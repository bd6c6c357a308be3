//! Follows the exports in the store. This is the second half of an export's journey: the publisher
//! of one host has written it, and the follower of a collecting host brings it to its agent.
//!
//! The pure [`Tracker`] decides which prefixes to watch, and which exports this host may use. This
//! task does the I/O for it. It saves each change of the exports to the disk, and then sends the
//! agent a *view* of them. It also reports this host's own records to the publisher.
//!
//! The store is *in doubt* if it seems to have been replaced or restored. The host then keeps its
//! old exports until an operator accepts the store.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use super::body_fetcher::Fetching;
use super::saved_exports::ExportsFile;
use super::store_clock::{ClockStep, StoreClock};
use super::tracker::{OwnRecords, Tracker};
use super::trust::Verdict;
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
const EVENT_QUEUE_SIZE: usize = 16;
/// How long the first half of a change waits for the second, before the agent hears of it.
const SECOND_HALF_WAIT: Duration = Duration::from_millis(20);

/// The task that watches the store, with its channels to the rest of the agent.
pub(super) struct Follower {
    pub(super) store: Arc<dyn Store>,
    /// The exports that this host needs. `None` until the first graph is known.
    pub(super) interest: watch::Receiver<Option<Interest>>,
    /// The exports that this host publishes. Their topics are watched for the publisher.
    pub(super) wanted: watch::Receiver<Option<Vec<WantedExport>>>,
    /// Sends the exports of all hosts to the agent.
    pub(super) views: watch::Sender<ExportsView>,
    /// Sends this host's own records to the publisher.
    pub(super) own_records: watch::Sender<OwnRecords>,
    /// Counts how often an operator has run `quorate collect accept --store`.
    pub(super) accepted: watch::Receiver<u64>,
    /// Whether to follow all hosts even without a collect rule, for the digest of their exports.
    pub(super) needs_digest: watch::Receiver<bool>,
    /// Whether the store is in doubt. The readers of the labels and the policy share this state.
    pub(super) trust: Trust,
    /// The labels of all hosts, and the export policy.
    pub(super) operator_settings: watch::Receiver<Arc<OperatorSettings>>,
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
        let (mut tracker, mut file) = self.restore_tracker(&me, state_dir, noop).await;
        let start = Instant::now();
        let mut sources = Sources::new(&self.store, &me, &self.trust);

        loop {
            sources.adjust_to(&tracker, &self.store);
            let update_due = tracker.next_due().map(|due| start + due);
            let save_due = next_save_retry(file.as_ref(), &tracker);

            tokio::select! {
                () = cancel.cancelled() => break,
                // The changes that have arrived during the last disk sync share the next one.
                _ = sources.queue.recv_many(&mut sources.batch, EVENT_QUEUE_SIZE) => {
                    sources.pass_whole_change(&mut tracker, &*self.store).await;
                }
                Some(event) = async { sources.ack_requests.as_mut()?.recv().await } => {
                    tracker.handle_ack_requests(&acks::deployer_prefix(), &event);
                }
                Ok(()) = self.interest.changed() => self.update_interest(&mut tracker),
                Ok(()) = self.needs_digest.changed() => self.update_interest(&mut tracker),
                Ok(()) = self.wanted.changed() => {
                    tracker.set_wanted(self.wanted.borrow().as_deref().unwrap_or_default());
                }
                Ok(()) = self.operator_settings.changed() => {
                    tracker.set_operator_settings(&self.operator_settings.borrow());
                }
                Ok(()) = self.accepted.changed() => self.accept_store(&mut tracker),
                Ok(()) = sources.verdicts.changed() => {}
                (digest, content) = sources.downloads.next() => {
                    tracker.roster.add_body(&digest, content);
                }
                step = sources.clock.next() => count_step(&mut tracker, step.ok(), start.elapsed()),
                () = until(update_due) => {}
                () = until(save_due) => {}
            }

            if let Some(records) = tracker.take_own_records() {
                self.own_records.send_replace(records);
            }
            self.share_doubt(&mut tracker);
            self.save_and_send_view(&mut tracker, file.as_mut(), start).await;
        }

        // Save the exports in use for the next start. Their header names the store and its
        // revision, and is missing while the store is in doubt.
        if let Some(file) = file
            && let Some(header) = tracker.header(self.store.identity(), unix_now())
        {
            file.close(&tracker.used, header).await;
        }
    }

    /// Creates the tracker from the saved exports, and sends them to the agent. So the agent keeps
    /// its collected resources even if the store is unreachable after a restart.
    async fn restore_tracker(
        &mut self,
        me: &ThisHost,
        state_dir: &Path,
        noop: bool,
    ) -> (Tracker, Option<ExportsFile>) {
        // The store of a standalone agent is empty after every restart, so nothing is saved for it.
        let (file, saved) = if self.store.leases_expire() {
            let (file, saved) = ExportsFile::open(state_dir).await;
            (Some(file), saved)
        } else {
            (None, None)
        };

        let (mut tracker, view) = Tracker::new(me, saved, noop);
        if view != ExportsView::default() {
            self.views.send_replace(view);
        }
        // The other readers compare the store with its last known version too.
        self.trust.set_known(tracker.known);
        tracker.set_operator_settings(&self.operator_settings.borrow_and_update());
        self.update_interest(&mut tracker);
        (tracker, file)
    }

    /// Tells the tracker which exports this host needs.
    fn update_interest(&mut self, tracker: &mut Tracker) {
        tracker.set_needs_digest(*self.needs_digest.borrow_and_update());
        if let Some(interest) = self.interest.borrow_and_update().clone() {
            tracker.set_interest(interest);
        }
    }

    /// Ends a doubt, because an operator has accepted the store as it is.
    fn accept_store(&self, tracker: &mut Tracker) {
        // Another reader may have raised a doubt that the tracker does not know yet.
        tracker.doubt = self.trust.doubt();
        tracker.accept_store();
        self.trust.accept();
    }

    /// Passes the tracker's doubt on to the readers of the labels and the policy, or adopts theirs.
    fn share_doubt(&self, tracker: &mut Tracker) {
        if let Some(doubt) = &tracker.doubt
            && self.trust.doubt().is_none()
        {
            self.trust.raise(doubt.clone());
        }
        tracker.doubt = self.trust.doubt();
    }

    /// Saves the changed exports, and only then lets the agent use them.
    async fn save_and_send_view(
        &self,
        tracker: &mut Tracker,
        file: Option<&mut ExportsFile>,
        start: Instant,
    ) {
        let Some(update) = tracker.update(start.elapsed(), self.store.identity(), unix_now())
        else {
            // The exports stay as they are, but the view may have to report a doubt.
            self.views.send_if_modified(|view| tracker.update_view_doubt(view, unix_now()));
            return;
        };
        self.trust.set_known(tracker.known);

        let mut save_error = None;
        if let Some(file) = file {
            file.save(&tracker.used, &update.changed, update.header.clone()).await;
            save_error = file.failure();
        }
        self.views.send_if_modified(|view| tracker.update_view(view, &update, save_error));
    }
}

/// Passes a step of the store's clock to the tracker. `None` if the store has not answered in time.
fn count_step(tracker: &mut Tracker, step: Option<ClockStep>, now: Duration) {
    // This comes first, because the step could end a grace period that a slow answer extends.
    if step.is_some_and(|step| step.is_slow) {
        tracker.used.note_slow_answer(now);
    }
    tracker.add_store_uptime(step.map(|step| step.worked), now);
}

/// When to repeat a save that has failed.
fn next_save_retry(file: Option<&ExportsFile>, tracker: &Tracker) -> Option<Instant> {
    let due = file?.next_try()?;
    // Nothing can be saved while the store is in doubt or has not been read.
    let can_save = tracker.header(None, 0).is_some();
    can_save.then_some(due)
}

/// The follower's connections to the store.
struct Sources {
    /// A task for each watched prefix, by the number that the tracker has given the watch.
    watches: BTreeMap<u64, AbortOnDropHandle<()>>,
    /// Those tasks send their events through `sender` to `queue`.
    sender: mpsc::Sender<WatchEvent>,
    queue: mpsc::Receiver<WatchEvent>,
    /// A reusable buffer for the events that are taken from `queue` together.
    batch: Vec<WatchEvent>,
    /// Requests to acknowledge a change of the exports. Only a collecting host watches them.
    ack_requests: Option<mpsc::Receiver<FollowEvent>>,
    /// Reports when a doubt begins or ends.
    verdicts: watch::Receiver<Verdict>,
    /// Downloads the fields of large exports.
    downloads: Fetching,
    /// Counts only while the store works. It measures how long a host has failed to register again.
    clock: StoreClock,
}

struct WatchEvent {
    /// The number of the watch that has reported the event.
    watch: u64,
    event: FollowEvent,
}

impl Sources {
    fn new(store: &Arc<dyn Store>, me: &ThisHost, trust: &Trust) -> Self {
        let (sender, queue) = mpsc::channel(EVENT_QUEUE_SIZE);
        Sources {
            watches: BTreeMap::new(),
            sender,
            queue,
            batch: Vec::new(),
            ack_requests: None,
            verdicts: trust.subscribe(),
            downloads: Fetching::new(store.clone()),
            clock: StoreClock::new(store.clone(), keys::presence(&me.host)),
        }
    }

    /// Passes the events in `batch` to the tracker.
    ///
    /// A host's records and their summary come through different watches. Either alone changes no
    /// export, but would make the agent plan its graph. So this waits a moment for the other one.
    async fn pass_whole_change(&mut self, tracker: &mut Tracker, store: &dyn Store) {
        let incomplete_before = tracker.roster.incomplete_hosts().count();
        self.pass_batch(tracker, store);
        if tracker.roster.incomplete_hosts().count() > incomplete_before {
            let next_events = self.queue.recv_many(&mut self.batch, EVENT_QUEUE_SIZE);
            timeout(SECOND_HALF_WAIT, next_events).await.ok();
            self.pass_batch(tracker, store);
        }
    }

    fn pass_batch(&mut self, tracker: &mut Tracker, store: &dyn Store) {
        for WatchEvent { watch, event } in self.batch.drain(..) {
            tracker.handle_watch_event(watch, event, store.identity());
        }
    }

    /// Starts the watches, downloads and clock that the tracker needs, and stops the others.
    fn adjust_to(&mut self, tracker: &Tracker, store: &Arc<dyn Store>) {
        if !tracker.collects() {
            self.ack_requests = None;
        } else if self.ack_requests.is_none() && store.leases_expire() {
            self.ack_requests = Some(follow_quietly(store.clone(), &acks::deployer_prefix()));
        }

        let prefixes = tracker.watches();
        self.watches.retain(|number, _| prefixes.contains_key(number));
        for (number, prefix) in prefixes {
            let start_watch = || spawn_watch(store.clone(), number, prefix, self.sender.clone());
            self.watches.entry(number).or_insert_with(start_watch);
        }

        self.downloads.want(tracker.roster.missing_bodies());
        self.clock.is_precise = tracker.used.has_short_lifetimes();
        self.clock.shortest_grace = tracker.used.shortest_grace_period();
        self.clock.set_running(tracker.needs_store_clock());
    }
}

/// Forwards the events below `prefix` to `queue`, until the returned handle is dropped.
fn spawn_watch(
    store: Arc<dyn Store>,
    watch: u64,
    prefix: &str,
    queue: mpsc::Sender<WatchEvent>,
) -> AbortOnDropHandle<()> {
    let mut events = follow(store, prefix);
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
