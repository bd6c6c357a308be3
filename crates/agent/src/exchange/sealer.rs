//! Seals this host's exports (encrypts them for selected hosts), and publishes the host's public
//! key. Exports are sealed again if a key changes. Nothing is sealed before the keys of all hosts
//! have been read.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;

use super::seal_keys::SealKeys;
use quorate_base::ident::HostName;
use quorate_base::seal::{PrivateKey, PublicKey};
use quorate_base::spec::HostSelector;
use quorate_base::store::Op;
use quorate_exchange::exports::OperatorSettings;
use quorate_exchange::exports::publish::wanted::{Sealing, WantedExport};
use quorate_exchange::exports::records::keys;
use quorate_exchange::exports::sealing::{self, Keys};

/// The shortest time between two writes of this host's public key to the store. This limit matters
/// if another process keeps changing the key.
const PAUSE: Duration = Duration::from_secs(1);

/// The hosts that may decrypt this host's exports, each with its public key if it has one.
/// Removed hosts are left out.
type Recipients = BTreeMap<HostName, Option<PublicKey>>;

pub struct Sealer {
    host: HostName,
    key: Option<Arc<PrivateKey>>,
    keys: watch::Receiver<SealKeys>,
    /// While this is true, the agent watches the public keys of all hosts.
    seals: watch::Sender<bool>,
    /// A cache of the most recent call of `seal`: the plain exports, the public keys of their
    /// recipients, and the sealed exports.
    last: Option<(Vec<WantedExport>, Recipients, Arc<[WantedExport]>)>,
    /// The time when this host's public key was last written to the store.
    written_at: Option<Instant>,
}

impl Sealer {
    pub fn new(
        host: HostName,
        key: Option<Arc<PrivateKey>>,
        keys: watch::Receiver<SealKeys>,
        seals: watch::Sender<bool>,
    ) -> Self {
        Sealer { host, key, keys, seals, last: None, written_at: None }
    }

    /// Waits until a key changes.
    pub(super) async fn changed(&mut self) {
        if self.keys.changed().await.is_err() {
            std::future::pending().await
        }
    }

    /// Encrypts the exports that have sealed fields. Returns `None` if the encryption keys are
    /// needed but not known yet.
    ///
    /// The flag `clean` means that this host's exports in the store are up to date. Newly encrypted
    /// exports are not in the store yet, so this method sets `clean` to false after encrypting.
    pub(super) fn seal(
        &mut self,
        wanted: Vec<WantedExport>,
        site: &OperatorSettings,
        clean: &mut bool,
    ) -> Option<Arc<[WantedExport]>> {
        let known = self.keys.borrow_and_update().all.clone();
        if wanted.iter().all(|one| one.sealing == Sealing::Open) {
            self.last = None;
            return Some(wanted.into());
        }
        self.seals.send_replace(true);
        let (keys, key) = (known?, self.key.clone()?);
        let (since, removed) = (site.proved, &site.decommissioned());
        let recipients = recipients(&wanted, &keys, since, removed);
        if let Some((of, by, made)) = &self.last
            && (of, by) == (&wanted, &recipients)
        {
            return Some(Arc::clone(made));
        }
        let sealer = sealing::Sealer { host: &self.host, key: &key, keys: &keys, since, removed };
        let made: Arc<[WantedExport]> = wanted.iter().map(|one| sealer.seal(one)).collect();
        *clean = false;
        self.last = Some((wanted, recipients, Arc::clone(&made)));
        Some(made)
    }

    /// Returns two values: the operation that publishes this host's public key, and the time at
    /// which to call this method again. Both are `None` if the store already has the key.
    pub(super) fn publish_key(&mut self, since: Option<i64>) -> (Option<Op>, Option<Instant>) {
        let (Some(keys), Some(key)) = (self.keys.borrow().own.clone(), &self.key) else {
            return (None, None);
        };
        let public = key.public();
        if keys.get(&self.host, since) == Some(&public) {
            return (None, None);
        }
        let now = Instant::now();
        if let Some(again) = self.written_at.map(|at| at + PAUSE).filter(|again| *again > now) {
            return (None, Some(again));
        }
        self.written_at = Some(now);
        let (key, value) = (keys::seal_key(&self.host), sealing::encode(&public));
        (Some(Op::Put { key, value, lease: None }), Some(now + PAUSE))
    }
}

fn recipients(
    wanted: &[WantedExport],
    keys: &Keys,
    since: Option<i64>,
    removed: &BTreeSet<HostName>,
) -> Recipients {
    let sealed = wanted.iter().filter(|one| one.sealing != Sealing::Open);
    let names = sealed.flat_map(|one| match &one.to {
        HostSelector::Names(names) => names.as_slice(),
        HostSelector::Labels(_) => &[],
    });
    let hosts = names.filter_map(|name| HostName::parse(name).ok());
    let hosts = hosts.filter(|host| !removed.contains(host));
    hosts.map(|host| (host.clone(), keys.get(&host, since).copied())).collect()
}
