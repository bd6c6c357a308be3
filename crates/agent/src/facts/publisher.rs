//! Keeps the key `f/HOST` equal to the facts of this host, unless the host is decommissioned.
//!
//! The key has no lease, so that a plan also covers offline hosts.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

use quorate_base::facts::{self, Facts, FactsRecord, NEWEST_LANGUAGE};
use quorate_base::ident::HostName;
use quorate_base::store::follow::{FollowEvent, follow};
use quorate_base::store::host_settings::{self, HostSettings};
use quorate_base::store::retry::Backoff;
use quorate_base::store::{Change, Compare, Entry, Op, Store, StoreError, Txn};
use quorate_exchange::exports::OperatorSettings;

/// The least time between two attempts to write.
const PAUSE: Duration = Duration::from_secs(1);
/// The longest pause after failures. It is also the longest wait for a newly granted right.
const PAUSE_MAX: Duration = Duration::from_secs(16);

/// Runs until the channel `facts` is closed.
pub(super) async fn run(
    store: Arc<dyn Store>,
    host: HostName,
    mut facts: watch::Receiver<Arc<Facts>>,
    mut site: watch::Receiver<Arc<OperatorSettings>>,
) {
    let key = facts::key(&host);
    let mut events = follow(Arc::clone(&store), &key);
    let (mut is_due, mut not_before) = (false, Instant::now());
    let mut backoff = Backoff::new(2 * PAUSE, PAUSE_MAX);
    let (mut is_decommissioned, mut has_warned, mut was_lost) = (false, false, false);
    site.mark_changed();
    loop {
        tokio::select! {
            changed = facts.changed() => match changed {
                Ok(()) => is_due = true,
                Err(_) => return,
            },
            Ok(()) = site.changed() => {
                let before = is_decommissioned;
                is_decommissioned = site.borrow().is_decommissioned(&host);
                is_due |= before;
            }
            Some(event) = events.recv() => {
                // A restore during an outage can bring back an older value without any event.
                let is_lost = matches!(event, FollowEvent::Lost(_));
                is_due |= concerns(&event, &key) || (was_lost && !is_lost);
                was_lost = is_lost;
            }
            () = sleep_until(not_before), if is_due && !is_decommissioned => {
                let facts = Facts::clone(&facts.borrow());
                let record = FactsRecord { language: NEWEST_LANGUAGE, facts };
                let result = write(&*store, &host, record.encode()).await;
                match &result {
                    Err(error @ StoreError::Refused(_)) if !has_warned => {
                        has_warned = true;
                        tracing::warn!(%error, "cannot store the facts of this host, retrying");
                    }
                    Err(error) => tracing::debug!(%error, "cannot store the facts of this host"),
                    Ok(_) => has_warned = false,
                }
                not_before = match result {
                    Ok(_) => Instant::now() + PAUSE,
                    Err(_) => backoff.next_try(),
                };
                is_due = result != Ok(true);
            }
        }
    }
}

/// Whether the key may have changed. The watch also reports longer keys, such as `h10` for `h1`.
fn concerns(event: &FollowEvent, own: &str) -> bool {
    match event {
        FollowEvent::Reset(_) => true,
        FollowEvent::Changes(batch) => batch.changes.iter().any(|change| {
            let (Change::Put(Entry { key, .. }) | Change::Delete { key }) = change;
            key == own
        }),
        FollowEvent::Lost(_) => false,
    }
}

/// Writes the record if the stored one differs. Returns false if the host's settings forbid this
/// or have just changed, so that the caller has to try again.
async fn write(store: &dyn Store, host: &HostName, value: Vec<u8>) -> Result<bool, StoreError> {
    let (key, settings_key) = (facts::key(host), host_settings::key(host));
    if store.get(&key).await?.is_some_and(|stored| stored.value == value) {
        return Ok(true);
    }
    // The deletion of the facts can arrive before the news of the decommissioning. So read the
    // settings again, and write only while they stay the same.
    let unchanged = match store.get(&settings_key).await? {
        Some(found)
            if HostSettings::in_effect(&found.value).is_some_and(|it| it.decommissioned) =>
        {
            return Ok(false);
        }
        Some(found) => Compare::Revision(settings_key, found.revision),
        None => Compare::Missing(settings_key),
    };
    let txn = Txn { when: vec![unchanged], then: vec![Op::Put { key, value, lease: None }] };
    Ok(store.txn(txn).await?.applied)
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use tokio::time::sleep;

    use super::*;
    use quorate_base::store::memory::MemoryStore;

    #[tokio::test(start_paused = true)]
    async fn record_is_written_only_if_it_differs_and_may_be() {
        let (store, host) = (Arc::new(MemoryStore::new()), HostName::parse("h1").unwrap());
        let of = |cpus: u32| Arc::new(Facts::from_json(&json!({"cpus": cpus})));
        let ((sender, facts), (_sites, site)) =
            (watch::channel(of(1)), watch::channel(Arc::default()));
        tokio::spawn(run(store.clone(), host.clone(), facts, site));
        let key = facts::key(&host);
        let stored = async || {
            sleep(PAUSE_MAX).await;
            store.get(&key).await.unwrap()
        };
        let apply = async |then| store.txn(Txn { when: Vec::new(), then }).await.unwrap();
        let delete = || Op::Delete { key: key.clone() };

        let first = stored().await.unwrap();
        assert_eq!(first.lease, None);
        sender.send_replace(of(1));
        assert_eq!(stored().await, Some(first));
        sender.send_replace(of(2));
        let second = stored().await.unwrap().value;
        assert_eq!(FactsRecord::decode(&second).unwrap().facts, *of(2));
        apply(vec![delete()]).await;
        assert_eq!(stored().await.unwrap().value, second);

        let value = br#"{"v":1,"decommissioned":true}"#.to_vec();
        apply(vec![Op::Put { key: host_settings::key(&host), value, lease: None }, delete()]).await;
        assert_eq!(stored().await, None);
        apply(vec![Op::Delete { key: host_settings::key(&host) }]).await;
        assert_eq!(stored().await.unwrap().value, second);
    }
}
