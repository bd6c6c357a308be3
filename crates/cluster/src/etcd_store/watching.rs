//! Runs a watch on one etcd endpoint and passes the changes to the caller, in order. The changes of
//! one revision are always passed on together.
//!
//! After an error, the watch ends. The caller must then read the store again to find the changes
//! that it missed.

use std::sync::Arc;
use std::time::Duration;

use etcd_client::{EventType, WatchOptions, WatchResponse, WatchStream};
use tokio::sync::mpsc;
use tokio::time::timeout;

use super::endpoints::{Bound, Endpoints};
use super::{Failure, MAX_MESSAGE_BYTES, classify, entry};
use quorate_base::store::{Batch, Change, StoreError, WATCH_QUEUE, WatchReceiver};
use quorate_base::task;

/// etcd may take so many time limits to confirm a watch, or to show that it still answers.
const PATIENCE: u32 = 4;
/// After this time without events, the watch sends a progress request to check that etcd still
/// answers.
///
/// The watch does not pass etcd's response on to the caller. The response contains a revision, so
/// the caller could assume that it has seen all events of that revision. But in etcd 3.4.24 and
/// older, the response can arrive before those events (etcd-io/etcd#15220).
const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);

/// How a watch finds out that its member has stopped answering.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Manner {
    /// It sends progress requests.
    Probing,
    /// It waits until another request has found that out, and has chosen another member.
    Quiet,
}

/// Opens a watch and forwards its events to a bounded queue.
pub(super) async fn open(
    endpoints: &Arc<Endpoints>,
    bound: &Bound,
    prefix: &str,
    from: i64,
    manner: Manner,
) -> Result<WatchReceiver, Failure> {
    // Do not let etcd split large responses into fragments: the client library does not show which
    // fragments belong to the same revision.
    let options = WatchOptions::new().with_prefix().with_start_revision(from);
    let options = if manner == Manner::Quiet { options } else { options.with_progress_notify() };
    let mut client = bound.client().watch_client().max_decoding_message_size(MAX_MESSAGE_BYTES);
    let created = async {
        let mut stream = client.watch(prefix, Some(options)).await?;
        let first = stream.message().await?;
        Ok((stream, first))
    };
    let (stream, first) = match timeout(endpoints.access.limit() * PATIENCE, created).await {
        Ok(Ok((stream, Some(first)))) => (stream, first),
        Ok(Ok((_, None))) => {
            return Err(Failure::Switch("the watch ended before etcd confirmed it".into()));
        }
        Ok(Err(error)) => return Err(classify(&error)),
        Err(_) => return Err(Failure::Busy("the watch was not confirmed in time".into())),
    };
    if !bound.owns(first.header()) {
        return Err(Failure::Switch("a different etcd server now answers at this address".into()));
    }
    if first.canceled() {
        return Err(end_reason(&first));
    }
    let (sender, receiver) = mpsc::channel(WATCH_QUEUE);
    let (endpoints, bound) = (Arc::clone(endpoints), bound.clone());
    task::spawn(async move {
        let error = tokio::select! {
            error = forward((stream, first), &endpoints, &bound, &sender, manner) => error,
            () = endpoints.left(&bound), if manner == Manner::Quiet => {
                Failure::Switch("the member has stopped answering".into())
            }
            () = sender.closed() => return,
        };
        let unavailable =
            |why: &str| StoreError::Unavailable(format!("{why} (endpoint: {})", bound.url()));
        let error = match error {
            Failure::Final(error) => error,
            Failure::Switch(why) => {
                endpoints.fail(&bound);
                unavailable(&why)
            }
            Failure::Busy(why) => {
                endpoints.doubt(&bound);
                unavailable(&why)
            }
        };
        // Ignore the error: the receiver may have been dropped.
        drop(sender.send(Err(error)).await);
    });
    Ok(receiver)
}

/// Forwards events until the watch ends, and returns the reason.
async fn forward(
    (mut stream, first): (WatchStream, WatchResponse),
    endpoints: &Endpoints,
    bound: &Bound,
    sender: &mpsc::Sender<Result<Batch, StoreError>>,
    manner: Manner,
) -> Failure {
    let mut next = Some(first);
    let mut asked = false;
    loop {
        if let Some(response) = next.take() {
            if !bound.owns(response.header()) {
                return Failure::Switch(
                    "a different etcd server now answers at this address".into(),
                );
            }
            if response.canceled() {
                return end_reason(&response);
            }
            if let Some(batch) = batch(&response)
                && sender.send(Ok(batch)).await.is_err()
            {
                return Failure::Switch("the watch has no reader any more".into());
            }
        }
        let message = match manner {
            Manner::Probing => timeout(PROGRESS_INTERVAL, stream.message()).await,
            Manner::Quiet => Ok(stream.message().await),
        };
        match message {
            Ok(Ok(Some(response))) => {
                asked = false;
                next = Some(response);
            }
            Ok(Ok(None)) => return Failure::Switch("the watch ended".into()),
            Ok(Err(error)) => return classify(&error),
            // A progress request got no answer, but the watch may still be healthy. A watch often
            // starts at the store's next revision. Until a write creates that revision, etcd
            // ignores the watch's progress requests (since 3.4.38, 3.5.22 and 3.6.2). Silence
            // therefore does not prove that the member is down. Send a read request to find out. If
            // the member answers, continue watching.
            Err(_) if asked => match bound.answers(endpoints.access.limit() * PATIENCE).await {
                true => asked = false,
                false => return Failure::Switch("the watch timed out".into()),
            },
            Err(_) => {
                asked = true;
                if let Err(error) = stream.request_progress().await {
                    return classify(&error);
                }
            }
        }
    }
}

fn end_reason(response: &WatchResponse) -> Failure {
    if response.compact_revision() > 0 {
        return Failure::Final(StoreError::Compacted);
    }
    Failure::Switch(format!("etcd cancelled the watch with \"{}\"", response.cancel_reason()))
}

/// The changes in a response; `None` if it only confirms the watch or reports progress.
fn batch(response: &WatchResponse) -> Option<Batch> {
    let changes: Vec<Change> = response
        .events()
        .iter()
        .filter_map(|event| {
            let entry = entry(event.kv()?);
            Some(match event.event_type() {
                EventType::Put => Change::Put(entry),
                EventType::Delete => Change::Delete { key: entry.key },
            })
        })
        .collect();
    let newest = response.events().iter().filter_map(|e| e.kv()).map(|kv| kv.mod_revision()).max();
    Some(Batch { revision: newest?, changes })
}
