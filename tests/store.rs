//! This module checks the required behaviour of every [`Store`]. Tests run the checks on the memory
//! store and on etcd. The first failure is returned as an error.

use std::time::Duration;

use quorate_base::store::memory::MemoryStore;
use quorate_base::store::{
    Batch, Change, Committed, Compare, Entry, LeaseId, Op, Store, StoreError, Txn, WATCH_QUEUE,
    WatchReceiver,
};
use support::DEADLINE;
use tokio::time::timeout;

/// The `ttl` of the test leases. This is the shortest lease that etcd grants with its default
/// settings.
const TTL: Duration = Duration::from_secs(2);

/// Runs all checks on keys below `prefix`. The prefix must end in a slash and be unused.
pub(crate) async fn store_contract(store: &dyn Store, prefix: &str) -> Result<(), String> {
    let trial = Contract { store, prefix };
    trial.reading().await.map_err(|why| format!("reading: {why}"))?;
    trial.conditions().await.map_err(|why| format!("conditions: {why}"))?;
    trial.refusals().await.map_err(|why| format!("refusals: {why}"))?;
    trial.watching().await.map_err(|why| format!("watching: {why}"))?;
    trial.slow_reading().await.map_err(|why| format!("slow reading: {why}"))?;
    trial.revoking().await.map_err(|why| format!("revoking: {why}"))?;
    trial.expiring().await.map_err(|why| format!("expiring: {why}"))
}

struct Contract<'a> {
    store: &'a dyn Store,
    prefix: &'a str,
}

fn check(holds: bool, claim: &str) -> Result<(), String> {
    if holds { Ok(()) } else { Err(format!("store contract violated: {claim}")) }
}

fn put(key: &str, value: &str, lease: Option<LeaseId>) -> Op {
    Op::Put { key: key.to_owned(), value: value.as_bytes().to_vec(), lease }
}

fn delete(key: &str) -> Op {
    Op::Delete { key: key.to_owned() }
}

/// Shows each change as `key=value` or `-key`.
fn display_changes(changes: &[Change], prefix: &str) -> Vec<String> {
    let show = |change: &Change| match change {
        Change::Put(entry) => format!("{}={}", entry.key, String::from_utf8_lossy(&entry.value)),
        Change::Delete { key } => format!("-{key}"),
    };
    changes.iter().map(|change| show(change).replace(prefix, "")).collect()
}

impl Contract<'_> {
    fn key(&self, name: &str) -> String {
        format!("{}{name}", self.prefix)
    }

    async fn commit(&self, when: Vec<Compare>, then: Vec<Op>) -> Result<Committed, String> {
        self.store.txn(Txn { when, then }).await.map_err(|error| error.to_string())
    }

    async fn entries(&self, name: &str) -> Result<Vec<Entry>, String> {
        let snapshot = self.store.range(&self.key(name)).await;
        Ok(snapshot.map_err(|error| error.to_string())?.entries)
    }

    async fn reading(&self) -> Result<(), String> {
        let (a, b) = (self.key("r/a"), self.key("r/b"));
        check(self.entries("r/").await?.is_empty(), "an unused prefix has no keys")?;
        let both = vec![put(&b, "2", None), put(&a, "1", None), put(&self.key("q"), "", None)];
        let done = self.commit(Vec::new(), both).await?;
        let found = self.entries("r/").await?;
        let keys: Vec<&str> = found.iter().map(|entry| entry.key.as_str()).collect();
        check(keys == [a.as_str(), b.as_str()], "a range is sorted and limited to its prefix")?;
        let same = found.iter().all(|entry| entry.revision == done.revision);
        check(same, "all writes of a transaction have one revision")?;
        check(found[0].value == b"1" && found[0].lease.is_none(), "a read returns the value")?;
        let again = self.commit(Vec::new(), vec![delete(&a), delete(&self.key("r/none"))]).await?;
        check(again.revision == done.revision + 1, "a transaction is one revision")?;
        let none = self.commit(Vec::new(), vec![delete(&a)]).await?;
        check(none.applied && none.revision == again.revision, "a no-op creates no revision")?;
        check(self.entries("r/").await?.len() == 1, "a removed key is gone")
    }

    async fn conditions(&self) -> Result<(), String> {
        let key = self.key("c/a");
        let missing = || vec![Compare::Missing(key.clone())];
        let first = self.commit(missing(), vec![put(&key, "1", None)]).await?;
        check(first.applied, "`Missing` is true for a key that does not exist")?;
        let second = self.commit(missing(), vec![put(&key, "2", None)]).await?;
        check(!second.applied && second.revision == first.revision, "`Missing` is then false")?;
        let at = |revision| vec![Compare::Revision(key.clone(), revision)];
        let third = self.commit(at(first.revision), vec![put(&key, "3", None)]).await?;
        check(third.applied, "`Revision` is true for the key's last change")?;
        let mut both = at(third.revision);
        both.push(Compare::Missing(self.key("c/a")));
        let fourth = self.commit(both, vec![put(&key, "4", None)]).await?;
        check(!fourth.applied, "all conditions have to hold")?;
        let fifth = self.commit(at(first.revision), vec![put(&key, "5", None)]).await?;
        check(!fifth.applied, "`Revision` is false for an older revision")?;
        check(self.entries("c/a").await?[0].value == b"3", "failed transactions write nothing")
    }

    async fn refusals(&self) -> Result<(), String> {
        let key = self.key("f");
        let twice = vec![put(&key, "1", None), put(&key, "2", None)];
        let refused = self.store.txn(Txn { when: Vec::new(), then: twice }).await;
        check(matches!(refused, Err(StoreError::Refused(_))), "no key is written twice")?;
        let bound = vec![put(&key, "1", Some(LeaseId(0x7777_7777)))];
        let refused = self.store.txn(Txn { when: Vec::new(), then: bound }).await;
        check(refused == Err(StoreError::LeaseGone), "no key is bound to an unknown lease")?;
        let gone = LeaseId(0x7777_7777);
        let refreshed = self.store.refresh(gone).await;
        check(refreshed == Err(StoreError::LeaseGone), "an unknown lease is not refreshed")?;
        let revoked = self.store.revoke(gone).await;
        check(revoked == Err(StoreError::LeaseGone), "an unknown lease is not revoked")?;
        check(self.entries("f").await?.is_empty(), "a rejected transaction writes nothing")
    }

    async fn watch(&self, name: &str, from: i64) -> Result<WatchReceiver, String> {
        self.store.watch(&self.key(name), from).await.map_err(|error| error.to_string())
    }

    async fn next_batch(&self, watched: &mut WatchReceiver) -> Result<Batch, String> {
        match timeout(DEADLINE, watched.recv()).await {
            Ok(Some(Ok(batch))) => Ok(batch),
            Ok(Some(Err(error))) => Err(error.to_string()),
            Ok(None) => Err("the watch ended".to_owned()),
            Err(_) => Err("the watch yields nothing".to_owned()),
        }
    }

    /// Reads `count` changes. They may arrive in one batch or in several.
    async fn changes(
        &self,
        watched: &mut WatchReceiver,
        count: usize,
    ) -> Result<Vec<Change>, String> {
        let mut changes = Vec::new();
        while changes.len() < count {
            changes.extend(self.next_batch(watched).await?.changes);
        }
        Ok(changes)
    }

    async fn watching(&self) -> Result<(), String> {
        let (a, b) = (self.key("w/a"), self.key("w/b"));
        let first = self.commit(Vec::new(), vec![put(&a, "1", None), put(&b, "1", None)]).await?;
        self.commit(Vec::new(), vec![put(&self.key("v"), "", None)]).await?;
        self.commit(Vec::new(), vec![put(&a, "2", None)]).await?;
        let mut past = self.watch("w/", first.revision).await?;
        let mut later = self.watch("w/", first.revision + 1).await?;
        let seen = display_changes(&self.changes(&mut past, 3).await?, self.prefix);
        check(seen == ["w/a=1", "w/b=1", "w/a=2"], "a watch replays earlier changes in order")?;
        let seen = display_changes(&self.changes(&mut later, 1).await?, self.prefix);
        check(seen == ["w/a=2"], "a watch starts at its revision")?;
        let last = self.commit(Vec::new(), vec![delete(&a), put(&b, "3", None)]).await?;
        let batch = self.next_batch(&mut past).await?;
        let seen = display_changes(&batch.changes, self.prefix);
        check(seen == ["-w/a", "w/b=3"], "a watch reports both changes of a revision at once")?;
        check(batch.revision == last.revision, "a batch carries its newest revision")?;
        let future = self.watch("w/", last.revision + 2).await;
        let mut future = future?;
        self.commit(Vec::new(), vec![put(&a, "4", None)]).await?;
        self.commit(Vec::new(), vec![put(&a, "5", None)]).await?;
        let seen = display_changes(&self.changes(&mut future, 1).await?, self.prefix);
        check(seen == ["w/a=5"], "a watch may start in the future")
    }

    async fn slow_reading(&self) -> Result<(), String> {
        let count = 3 * WATCH_QUEUE;
        let key = self.key("s/a");
        let first = self.commit(Vec::new(), vec![put(&key, "0", None)]).await?;
        let mut watched = self.watch("s/", first.revision + 1).await?;
        for number in 0..count {
            // The store repeats a slow call. The condition keeps it from writing twice.
            let key = self.key(&format!("s/{number}"));
            self.commit(vec![Compare::Missing(key.clone())], vec![put(&key, "1", None)]).await?;
        }
        let seen = display_changes(&self.changes(&mut watched, count).await?, self.prefix);
        let all: Vec<String> = (0..count).map(|number| format!("s/{number}=1")).collect();
        check(seen == all, "a reader that starts late misses nothing")
    }

    async fn revoking(&self) -> Result<(), String> {
        let (a, b) = (self.key("l/a"), self.key("l/b"));
        let lease = self.store.grant(Duration::from_secs(60)).await;
        let lease = lease.map_err(|error| error.to_string())?;
        let bound = vec![put(&a, "", Some(lease)), put(&b, "", Some(lease))];
        self.commit(Vec::new(), bound).await?;
        let kept = self.commit(Vec::new(), vec![put(&self.key("l/c"), "", Some(lease))]).await?;
        let bound = self.entries("l/").await?.iter().all(|entry| entry.lease == Some(lease));
        check(bound, "a range returns the lease of a key")?;
        let freed = self.commit(Vec::new(), vec![put(&self.key("l/c"), "", None)]).await?;
        check(kept.applied && freed.applied, "a put can attach and detach a lease")?;
        let mut watched = self.watch("l/", freed.revision + 1).await?;
        self.store.revoke(lease).await.map_err(|error| error.to_string())?;
        let batch = self.next_batch(&mut watched).await?;
        let mut seen = display_changes(&batch.changes, self.prefix);
        seen.sort();
        check(seen == ["-l/a", "-l/b"], "a revoke deletes only attached keys, in one revision")?;
        let again = self.store.revoke(lease).await;
        check(again == Err(StoreError::LeaseGone), "a lease cannot be revoked twice")?;
        check(self.entries("l/").await?.len() == 1, "the keys of an ended lease are gone")
    }

    async fn expiring(&self) -> Result<(), String> {
        let (kept, left) = (self.key("e/kept"), self.key("e/left"));
        let grant = || async { self.store.grant(TTL).await.map_err(|error| error.to_string()) };
        let (held, leaving) = (grant().await?, grant().await?);
        let bound = vec![put(&kept, "", Some(held)), put(&left, "", Some(leaving))];
        let done = self.commit(Vec::new(), bound).await?;
        let mut watched = self.watch("e/", done.revision + 1).await?;
        let refreshing = async {
            loop {
                tokio::time::sleep(TTL / 4).await;
                if let Err(error) = self.store.refresh(held).await {
                    return format!("a refresh failed: {error}");
                }
            }
        };
        let batch = tokio::select! {
            why = refreshing => return Err(why),
            batch = self.next_batch(&mut watched) => batch?,
        };
        let seen = display_changes(&batch.changes, self.prefix);
        check(seen == ["-e/left"], "only the lease that nobody refreshed ends")?;
        let refreshed = self.store.refresh(leaving).await;
        check(refreshed == Err(StoreError::LeaseGone), "a lease that ended stays ended")?;
        self.store.revoke(held).await.map_err(|error| error.to_string())
    }
}

#[tokio::test(start_paused = true)]
async fn memory_store_fulfils_the_contract() {
    store_contract(&MemoryStore::new(), "/contract/").await.unwrap();
}
