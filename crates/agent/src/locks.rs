//! Connects the locker of the services to the store. It lives in the agent's loop, so no restart
//! can begin between the decision to release a lock and the request.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, FutureExt as _};
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout};

use quorate_base::deadline::until;
use quorate_base::store::follow::{FollowEvent, follow};
use quorate_base::store::retry::Backoff;
use quorate_base::store::{Committed, LeaseId, Store, StoreError};
use quorate_base::task;
use quorate_exchange::locks;
use quorate_services::{LockEvent, LockRequest};

/// How long a dead host keeps its place in the queue.
const PLACE_LEASE: Duration = Duration::from_secs(10);
const REFRESH_INTERVAL: Duration = Duration::from_secs(3);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// Follows the locks of all hosts, and writes those of this one.
pub(super) struct LockClient {
    store: Arc<dyn Store>,
    events: mpsc::Receiver<FollowEvent>,
    answer: Option<BoxFuture<'static, Result<Committed, StoreError>>>,
    backoff: Backoff,
    pause_ends: Option<Instant>,
    refresh_due: Instant,
}

impl LockClient {
    pub(super) fn start(store: Arc<dyn Store>) -> LockClient {
        LockClient {
            events: follow(store.clone(), &locks::prefix()),
            store,
            answer: None,
            backoff: Backoff::default(),
            pause_ends: None,
            refresh_due: Instant::now(),
        }
    }

    /// The request starts with the next call of [`LockClient::next`].
    pub(super) fn send(&mut self, request: LockRequest) {
        let sent = timeout(REQUEST_TIMEOUT, send(self.store.clone(), request));
        let silence = |_| {
            let seconds = REQUEST_TIMEOUT.as_secs();
            Err(StoreError::Unavailable(format!("no answer within {seconds} s")))
        };
        self.answer = Some(sent.map(move |result| result.unwrap_or_else(silence)).boxed());
        self.pause_ends = None;
    }

    /// The next change of the locks, if it has arrived already.
    pub(super) fn try_next(&mut self) -> Option<LockEvent> {
        self.events.try_recv().ok().map(LockEvent::Observed)
    }

    /// Keeps the `lease` of the host's place in the queue alive meanwhile. Cancel-safe.
    pub(super) async fn next(&mut self, lease: Option<LeaseId>) -> LockEvent {
        loop {
            let answer = async {
                match &mut self.answer {
                    Some(answer) => answer.await,
                    None => pending().await,
                }
            };
            tokio::select! {
                Some(event) = self.events.recv() => return LockEvent::Observed(event),
                result = answer => {
                    self.answer = None;
                    self.pause_ends = Some(self.backoff.next_try());
                    return LockEvent::Answered(result);
                }
                () = until(self.pause_ends) => {
                    self.pause_ends = None;
                    return LockEvent::PauseEnded;
                }
                () = until(lease.map(|_| self.refresh_due)) => {}
            }

            self.refresh_due = Instant::now() + REFRESH_INTERVAL;
            if let Some(lease) = lease {
                // If the lease ends, the locker sees that its key is gone, and queues again.
                let store = self.store.clone();
                task::spawn(async move { drop(timeout(PLACE_LEASE, store.refresh(lease)).await) });
            }
        }
    }
}

async fn send(store: Arc<dyn Store>, request: LockRequest) -> Result<Committed, StoreError> {
    let lease = if request.needs_lease() { Some(store.grant(PLACE_LEASE).await?) } else { None };
    store.txn(request.txn(lease)).await
}
