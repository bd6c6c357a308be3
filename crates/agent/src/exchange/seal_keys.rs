//! Watches the public keys that hosts publish for sealing (encrypting) exports. Until this host
//! seals an export, it watches only its own key. If every host watched all keys, each new host
//! would cause an event on all other hosts.
//!
//! The agent keeps the last known keys while the store is unavailable.

use std::sync::Arc;

use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use quorate_base::ident::HostName;
use quorate_base::store::Store;
use quorate_base::store::follow::{FollowEvent, follow};
use quorate_exchange::exports::records::keys;
use quorate_exchange::exports::sealing::Keys;

/// The public encryption keys that this host has read from the store. Each field is `None` until
/// its keys have been read.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SealKeys {
    /// The agent looks here to check that its own public key is in the store. At first, this field
    /// holds at most the agent's own key. Once `all` has been read, this field holds the same keys
    /// as `all`.
    pub(super) own: Option<Arc<Keys>>,
    /// The public key of each host. The agent does not fetch these keys until this host has an
    /// export to encrypt.
    pub(super) all: Option<Arc<Keys>>,
}

/// Watches public keys in the store, and sends them to the channel `known`. Runs until it is
/// cancelled. At first, the task watches only this host's key. The channel `seals` delivers `true`
/// when this host has an export to encrypt. From then on, the task watches the keys of all hosts.
pub(super) async fn run(
    store: Arc<dyn Store>,
    host: HostName,
    known: watch::Sender<SealKeys>,
    mut seals: watch::Receiver<bool>,
    cancel: CancellationToken,
) {
    let mut all = false;
    let mut messages = follow(Arc::clone(&store), &keys::seal_key(&host));
    loop {
        let message = tokio::select! {
            () = cancel.cancelled() => return,
            Ok(_) = seals.wait_for(|seals| *seals), if !all => {
                all = true;
                messages = follow(Arc::clone(&store), &keys::seal_keys_prefix());
                continue;
            }
            message = messages.recv() => message,
        };
        let Some(message) = message else { return };
        known.send_if_modified(|known| {
            let next = match message {
                FollowEvent::Lost(_) => return false,
                FollowEvent::Reset(snapshot) => Keys::of(snapshot),
                FollowEvent::Changes(batch) => {
                    let mut keys = known.own.as_deref().cloned().unwrap_or_default();
                    keys.apply(batch.changes);
                    keys
                }
            };
            let next = if all { next } else { next.only(&host) };
            let next = Some(Arc::new(next));
            let next = SealKeys { all: next.clone().filter(|_| all), own: next };
            let differs = *known != next;
            *known = next;
            differs
        });
    }
}
