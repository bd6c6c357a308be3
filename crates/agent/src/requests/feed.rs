//! Writes this host's status or events to the store after each change, for an operator who follows
//! them from another machine. Each answer replaces the previous one, and expires by itself.

use std::sync::Arc;
use std::time::Duration;

use serde_json::json;

use super::remote::{LEASE, Remote};
use quorate_base::events::{Selection, journal};
use quorate_base::seal::PublicKey;
use quorate_base::store::retry::Backoff;
use quorate_base::store::{Op, StoreError, Txn};
use quorate_exchange::questions::{self, Feed, Question, Reply};

/// The shortest time between two answers.
const MIN_INTERVAL: Duration = Duration::from_millis(500);
/// How much all hosts of one question write together, so that a follower cannot flood the store.
const BYTES_PER_SECOND: f64 = 256_000.0;

/// Answers one question again and again.
pub(super) struct FeedWriter {
    remote: Arc<Remote>,
    answer_key: String,
    asker: PublicKey,
    host_count: usize,
}

impl FeedWriter {
    pub(super) fn new(remote: Arc<Remote>, id: &str, question: &Question) -> Option<Self> {
        Some(FeedWriter {
            answer_key: questions::answer_key(&remote.host, id),
            asker: PublicKey::parse(&question.key)?,
            host_count: question.hosts.len(),
            remote,
        })
    }

    /// Runs until the agent stops.
    pub(super) async fn run(self, feed: Feed) {
        match feed {
            Feed::Status => self.send_statuses().await,
            Feed::Events(selection) => self.send_events(selection).await,
        }
    }

    async fn send_statuses(&self) {
        let mut changes = self.remote.answerer.changes.clone();
        let mut sent = None;
        changes.mark_changed();
        while changes.changed().await.is_ok() {
            let status = self.remote.answerer.own_status().await;
            if sent.as_ref() != Some(&status) {
                self.send(&status).await;
                sent = Some(status);
            }
            tokio::time::sleep(MIN_INTERVAL).await;
        }
    }

    async fn send_events(&self, mut selection: Selection) {
        let mut changes = journal::subscribe();
        let mut is_first = true;
        changes.mark_changed();
        while changes.changed().await.is_ok() {
            let listing = journal::read(selection).await;
            selection = Selection { after: Some(listing.newest), seconds: None, ..selection };
            if is_first || listing.missed > 0 || !listing.events.is_empty() {
                self.send(&Ok(json!(listing))).await;
            }
            is_first = false;
            tokio::time::sleep(MIN_INTERVAL).await;
        }
    }

    /// Retries until the store has the answer, and then waits in proportion to its size.
    async fn send(&self, reply: &Reply) {
        let sealed = questions::seal(&self.remote.key, self.asker, &self.answer_key, reply);
        let Some(value) = sealed else { return };
        let mut backoff = Backoff::default();
        while let Err(error) = self.put(value.clone()).await {
            tracing::debug!(%error, "cannot send an update to an operator, retrying");
            backoff.wait().await;
        }

        let bytes_of_all_hosts = (value.len() * self.host_count) as f64;
        tokio::time::sleep(Duration::from_secs_f64(bytes_of_all_hosts / BYTES_PER_SECOND)).await;
    }

    async fn put(&self, value: Vec<u8>) -> Result<(), StoreError> {
        let lease = Some(self.remote.store.grant(LEASE).await?);
        let then = vec![Op::Put { key: self.answer_key.clone(), value, lease }];
        self.remote.store.txn(Txn { when: Vec::new(), then }).await.map(drop)
    }
}
