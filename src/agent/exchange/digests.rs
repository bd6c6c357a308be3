//! Decides whether a host that collects nothing must still report a digest of all exports.
//!
//! A digest costs an event for each change of any host. But programs up to version 0.4 wait for
//! the digest of every host. So the voters look for such programs, and keep one key in the store
//! while there are none. Other hosts follow only that key.

use std::collections::BTreeSet;
use std::sync::Arc;

use tokio::sync::watch;

use quorate_base::deadline::until;
use quorate_base::store::follow::{FollowEvent, follow, follow_quietly};
use quorate_base::store::retry::Backoff;
use quorate_base::store::{Change, Op, Store, Txn};
use quorate_base::task;
use quorate_cluster::records::keys::{self as records, HostRecord, PerHost};
use quorate_exchange::deploy::{self, Deploys};
use quorate_exchange::exchange::records::keys;

/// Keeps `needs_digest` up to date. A voter always reports a digest, because it has all records
/// anyway. The tasks end with the follower of the exports.
pub(in crate::agent) fn start(
    store: Arc<dyn Store>,
    mut is_voter: watch::Receiver<bool>,
    noop: bool,
    needs_digest: watch::Sender<bool>,
) {
    // Otherwise, each start would read the records of all hosts before it learns better.
    needs_digest.send_replace(false);
    let (key_exists, for_voter) = watch::channel(None);
    if !noop {
        task::spawn(while_voter(store.clone(), is_voter.clone(), for_voter));
    }
    task::spawn(async move {
        let mut events = follow_quietly(store, &keys::optional_digests());
        loop {
            tokio::select! {
                () = needs_digest.closed() => return,
                Ok(()) = is_voter.changed() => {}
                Some(event) = events.recv() => {
                    let exists = match event {
                        FollowEvent::Reset(all) => Some(!all.entries.is_empty()),
                        FollowEvent::Changes(batch) => {
                            batch.changes.last().map(|change| matches!(change, Change::Put(_)))
                        }
                        FollowEvent::Lost(_) => None,
                    };
                    if exists.is_some() {
                        key_exists.send_replace(exists);
                    }
                }
            }
            let needs = *is_voter.borrow_and_update() || *key_exists.borrow() == Some(false);
            needs_digest.send_if_modified(|before| std::mem::replace(before, needs) != needs);
        }
    });
}

async fn while_voter(
    store: Arc<dyn Store>,
    mut is_voter: watch::Receiver<bool>,
    mut key_exists: watch::Receiver<Option<bool>>,
) {
    while is_voter.wait_for(|votes| *votes).await.is_ok() {
        tokio::select! {
            demoted = is_voter.wait_for(|votes| !*votes) => if demoted.is_err() { return },
            () = keep_key(&store, &mut key_exists) => return,
        }
    }
}

/// Writes or deletes the key, whenever it does not match the programs in the cluster.
async fn keep_key(store: &Arc<dyn Store>, key_exists: &mut watch::Receiver<Option<bool>>) {
    let mut claims = follow(store.clone(), &PerHost::Host.all());
    let mut deploys = follow(store.clone(), &deploy::prefix());
    let mut programs = Programs::default();
    let (mut backoff, mut retry, mut written) = (Backoff::default(), None, None);
    loop {
        tokio::select! {
            Some(event) = claims.recv() => programs.take_claims(event),
            Some(event) = deploys.recv() => programs.take_deploys(event),
            changed = key_exists.changed() => match changed {
                Ok(()) => written = None,
                Err(_) => return,
            },
            () = until(retry) => retry = None,
        }
        let exists = written.or(*key_exists.borrow());
        let (Some(wanted), Some(exists), None) = (programs.are_all_new(), exists, retry) else {
            continue;
        };
        if wanted == exists {
            continue;
        }
        let key = keys::optional_digests();
        let op = match wanted {
            true => Op::Put { key, value: br#"{"v":1}"#.into(), lease: None },
            false => Op::Delete { key },
        };
        match store.txn(Txn { when: Vec::new(), then: vec![op] }).await {
            Ok(_) => written = Some(wanted),
            Err(_) => retry = Some(backoff.next_try()),
        }
    }
}

/// The programs that read the reports of hosts. Each part is `None` until it has been read.
#[derive(Default)]
struct Programs {
    /// The keys of the name claims of older agents.
    older_agents: Option<BTreeSet<String>>,
    /// A laptop or a CI job has no claim. The newest deploy tells which program it has.
    deploys: Option<Deploys>,
}

impl Programs {
    fn take_claims(&mut self, event: FollowEvent) {
        let changes = match event {
            FollowEvent::Reset(all) => {
                self.older_agents = None;
                all.entries.into_iter().map(Change::Put).collect()
            }
            FollowEvent::Changes(batch) => batch.changes,
            FollowEvent::Lost(_) => return,
        };
        let older = self.older_agents.get_or_insert_default();
        let is_older =
            |value| records::read::<HostRecord>(value).is_some_and(|it| !it.optional_digests);
        for change in &changes {
            match change {
                Change::Put(claim) if is_older(&claim.value) => older.insert(claim.key.clone()),
                Change::Put(claim) => older.remove(&claim.key),
                Change::Delete { key } => older.remove(key),
            };
        }
    }

    fn take_deploys(&mut self, event: FollowEvent) {
        match event {
            FollowEvent::Reset(all) => self.deploys = Some(Deploys::new(&all.entries)),
            FollowEvent::Changes(batch) => {
                let deploys = self.deploys.get_or_insert_default();
                batch.changes.iter().for_each(|change| deploys.change(change));
            }
            FollowEvent::Lost(_) => {}
        }
    }

    fn are_all_new(&self) -> Option<bool> {
        let newest = self.deploys.as_ref()?.newest();
        let is_deployer_new = newest.is_none_or(|(_, record)| record.optional_digests);
        Some(self.older_agents.as_ref()?.is_empty() && is_deployer_new)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_base::store::memory::MemoryStore;
    use quorate_exchange::deploy::DeployRecord;

    /// The claim of an agent of version 0.4.
    const OLDER: &str = r#"{"v":1,"instance":"i","machine":"m","pid":1,"started":1,"client":[],
        "version":"0.4.0","etcd":null}"#;

    async fn apply(store: &dyn Store, op: Op) {
        store.txn(Txn { when: Vec::new(), then: vec![op] }).await.unwrap();
    }

    async fn becomes(needs_digest: &mut watch::Receiver<bool>, wanted: bool) {
        let changed = needs_digest.wait_for(|needs| *needs == wanted);
        tokio::time::timeout(std::time::Duration::from_secs(60), changed).await.unwrap().unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn client_needs_a_digest_only_beside_older_programs() {
        let store: Arc<dyn Store> = Arc::new(MemoryStore::default());
        let (sender, mut client) = watch::channel(true);
        start(store.clone(), watch::channel(false).1, false, sender);
        // Without a new voter, nobody knows which programs there are.
        becomes(&mut client, true).await;

        let ((sender, mut voter), votes) = (watch::channel(true), watch::channel(true));
        start(store.clone(), votes.1, false, sender);
        becomes(&mut client, false).await;
        becomes(&mut voter, true).await;

        let key = PerHost::Host.of("old");
        apply(&*store, Op::Put { key: key.clone(), value: OLDER.into(), lease: None }).await;
        becomes(&mut client, true).await;
        apply(&*store, Op::Delete { key }).await;
        becomes(&mut client, false).await;

        for (id, optional_digests) in [(1, false), (2, true)] {
            let record = DeployRecord { optional_digests, ..DeployRecord::new("", 0, 0, "ann", 0) };
            let put = Op::Put { key: deploy::key(id), value: record.encode(), lease: None };
            apply(&*store, put).await;
            becomes(&mut client, !optional_digests).await;
        }
    }
}
