//! Fetches the content of large exports, which the store holds in several parts. Each large export
//! has a record that states the size and digest of the content. The fetcher reads at most that
//! size, and rejects content that does not match the record.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tokio::task::JoinSet;

use quorate_base::ident::HostName;
use quorate_base::store::retry::Backoff;
use quorate_base::store::{Store, StoreError};
use quorate_exchange::exports::Content;
use quorate_exchange::exports::records::keys;
use quorate_exchange::exports::records::record::{Body, content_of};

/// How many exports are fetched at the same time. Each fetch can need up to 2 × 16 MiB of memory.
const AT_ONCE: usize = 4;

pub(super) struct Fetching {
    store: Arc<dyn Store>,
    wanted: BTreeMap<String, (HostName, Body)>,
    under_way: BTreeSet<String>,
    tasks: JoinSet<(String, Content)>,
}

impl Fetching {
    pub(super) fn new(store: Arc<dyn Store>) -> Self {
        let (wanted, under_way) = (BTreeMap::new(), BTreeSet::new());
        Fetching { store, wanted, under_way, tasks: JoinSet::new() }
    }

    /// Sets which exports to fetch.
    pub(super) fn want(&mut self, wanted: BTreeMap<String, (HostName, Body)>) {
        self.wanted = wanted;
        self.begin();
    }

    fn begin(&mut self) {
        let next = self.wanted.iter().filter(|(digest, _)| !self.under_way.contains(*digest));
        let free = AT_ONCE.saturating_sub(self.under_way.len());
        let next: Vec<(HostName, Body)> = next.take(free).map(|(_, one)| one.clone()).collect();
        for (from, body) in next {
            self.under_way.insert(body.digest.clone());
            let store = self.store.clone();
            self.tasks.spawn(async move {
                let content = fetch(&*store, &from, &body).await;
                (body.digest, content)
            });
        }
    }

    /// Waits for the next fetched export.
    pub(super) async fn next(&mut self) -> (String, Content) {
        loop {
            match self.tasks.join_next().await {
                Some(Ok((digest, content))) => {
                    self.under_way.remove(&digest);
                    self.wanted.remove(&digest);
                    self.begin();
                    return (digest, content);
                }
                Some(Err(error)) => {
                    tracing::error!(
                        %error,
                        "cannot fetch a large export: the background task failed"
                    )
                }
                None => std::future::pending().await,
            }
        }
    }
}

/// Reads the fields of one large export. Retries while the store does not answer.
pub(crate) async fn fetch(store: &dyn Store, from: &HostName, body: &Body) -> Content {
    let mut bytes = Vec::with_capacity(body.size);
    for number in 0..body.chunks() {
        let key = keys::chunk(from, &body.digest, number);
        let mut backoff = Backoff::default();
        let piece = loop {
            match store.get(&key).await {
                Ok(found) => break found,
                Err(StoreError::Refused(why)) => {
                    return Content::Broken(format!("downloading its content failed: {why}"));
                }
                Err(error) => {
                    tracing::debug!(%error, key, "cannot read the content of an export, retrying")
                }
            }
            backoff.wait().await;
        };
        let wanted = body.bytes_of(number);
        match piece {
            Some(entry) if entry.value.len() == wanted => bytes.extend(entry.value),
            Some(entry) => {
                let found = entry.value.len();
                let text =
                    format!("part {number} of its content has {found} bytes instead of {wanted}");
                return Content::Broken(text);
            }
            None => return Content::Broken(format!("part {number} of its content is missing")),
        }
    }
    content_of(body, &bytes)
}
