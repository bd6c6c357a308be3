//! Allows one roll at a time.
//!
//! A caller holds the lock `ask-data/roll`, and marks a host in `ask-data/busy/HOST` before it
//! starts the job there. The mark outlives a killed caller. So the next caller waits for a host
//! that still looks healthy, but is about to go down.
//!
//! A host first records a job, and then checks that the request still exists. The request expires
//! with the lock. So if the next caller finds no record, it knows that the job can never start.

use std::time::{Duration, UNIX_EPOCH};

use serde::{Deserialize, Serialize};

use super::link::Link;
use crate::CommandError;
use crate::known::silent;
use crate::lock::Lock;
use crate::progress::Waiting;
use quorate_base::ident::{HostName, listed};
use quorate_base::store::{Op, PREFIX, Txn};
use quorate_exchange::jobs::{JobId, JobState};
use quorate_exchange::questions::data_prefix;

/// The most writes in one transaction. etcd allows 128.
const OPERATIONS: usize = 100;
/// How long a mark outlasts its limit. An upgrade can hang in apt, and then restart its host.
const OVERTIME: Duration = Duration::from_hours(24);

#[derive(Serialize, Deserialize)]
struct Mark {
    job: JobId,
    /// Until when the host counts as busy if it does not answer, in seconds since 1970.
    until: u64,
}

fn now() -> u64 {
    UNIX_EPOCH.elapsed().unwrap_or_default().as_secs()
}

fn mark_of(host: &str) -> String {
    data_prefix("busy") + host
}

/// The right to take hosts down.
pub(crate) struct Turn<'a> {
    link: &'a Link,
    pub(crate) lock: Lock,
}

impl<'a> Turn<'a> {
    /// Waits for other callers, and for the hosts that they have left busy.
    pub(crate) async fn take(
        link: &'a Link,
        by: &str,
        limit: Duration,
    ) -> Result<Self, CommandError> {
        let key = format!("{PREFIX}ask-data/roll");
        let lock =
            tokio::time::timeout(limit, Lock::take(&link.store, &key, by, "restarting hosts"))
                .await;
        let late =
            |_| CommandError::late("another command is still restarting hosts; try again later");
        let turn = Turn { link, lock: lock.map_err(late)?? };
        let mut waiting = Waiting::new(limit);
        loop {
            let busy = turn.busy().await?;
            let why = format!("an earlier job has not ended on {}", listed(&busy));
            if busy.is_empty() {
                return Ok(turn);
            } else if !waiting.again(&why).await {
                return Err(CommandError::late(why));
            }
        }
    }

    /// Returns the marked hosts. Removes the mark of a host that says that its job does not run.
    pub(super) async fn busy(&self) -> Result<Vec<HostName>, CommandError> {
        let mut busy = Vec::new();
        for entry in self.link.store.range(&mark_of("")).await.map_err(silent)?.entries {
            let Ok(host) = HostName::parse(entry.key.trim_start_matches(&mark_of(""))) else {
                continue;
            };
            let Ok(Mark { job, until }) = serde_json::from_slice(&entry.value) else { continue };
            let hosts = [host];
            match self.link.states(&hosts, &job, 1).await?.pop_first() {
                Some((_, Ok(JobState::Absent | JobState::Ended(_)))) => self.unmark(&hosts).await?,
                Some((_, Err(_))) if until < now() => self.unmark(&hosts).await?,
                _ => busy.extend(hosts),
            }
        }
        Ok(busy)
    }

    /// Marks hosts. One that never returns blocks others only for `limit`.
    pub(super) async fn mark(
        &self,
        hosts: &[HostName],
        id: &JobId,
        limit: Duration,
    ) -> Result<(), CommandError> {
        let lease = Some(self.link.store.grant(limit + OVERTIME).await.map_err(silent)?);
        let mark = Mark { job: id.clone(), until: now() + limit.as_secs() };
        let value = serde_json::json!(mark).to_string().into_bytes();
        self.write(hosts, |key| Op::Put { key, value: value.clone(), lease }).await
    }

    pub(super) async fn unmark(&self, hosts: &[HostName]) -> Result<(), CommandError> {
        self.write(hosts, |key| Op::Delete { key }).await
    }

    async fn write(
        &self,
        hosts: &[HostName],
        change: impl Fn(String) -> Op,
    ) -> Result<(), CommandError> {
        for some in hosts.chunks(OPERATIONS) {
            self.commit(some.iter().map(|host| change(mark_of(host.as_str()))).collect()).await?;
        }
        Ok(())
    }

    /// Fails if the lock is lost.
    pub(crate) async fn confirm(&self) -> Result<(), CommandError> {
        self.commit(Vec::new()).await
    }

    async fn commit(&self, then: Vec<Op>) -> Result<(), CommandError> {
        let txn = Txn { when: vec![self.lock.is_held()], then };
        if !self.link.store.txn(txn).await.map_err(silent)?.applied {
            return Err(CommandError::late("this command has stalled, and has lost its lock"));
        }
        Ok(())
    }
}
