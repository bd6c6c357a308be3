//! Reads what the store knows about deploys and hosts.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::agent::deploys::fetch;
use crate::agent::exchange;
use crate::cli::site::CommandError;
use crate::cluster::etcd::users::{self, AuthRecord};
use crate::cluster::records::keys::{self as records, MemberRecord, PerHost};
use crate::deploy::progress::{self, HostState, KnownHost};
use crate::deploy::{self, Deploys, Directory, RunningDeploy};
use crate::exchange::convergence::ConvergenceRecord;
use crate::exchange::records::keys;
use crate::exchange::site::hosts::{SiteRecords, hosts_prefix};
use crate::exchange::site::policy;
use crate::exchange::{Exports, Site};
use crate::ident::HostName;
use crate::store::{Store, StoreError};

/// The deploys and the hosts of a cluster at one moment.
pub(super) struct Known {
    pub(super) deploys: Deploys,
    pub(super) hosts: BTreeMap<HostName, KnownHost>,
    /// Labels, decommissioned hosts and the policy.
    pub(super) site: Arc<Site>,
    pub(super) exports: Exports,
}

impl Known {
    pub(super) async fn read(store: &dyn Store) -> Result<Self, CommandError> {
        let exports = async { exchange::read_all(store).await.map_err(silent) };
        // At the same time, because each answer needs a majority of the voters.
        let (site, mut hosts, exports) =
            tokio::try_join!(read_site(store), read_hosts(store), exports)?;
        // Later than the hosts: one that runs a deploy which is not listed has kept a lost one.
        let deploys = read_deploys(store).await?;
        for host in site.hosts.keys() {
            hosts.entry(host.clone()).or_default();
        }
        hosts.retain(|host, _| !site.is_decommissioned(host));
        Ok(Known { deploys, hosts, site, exports })
    }

    /// The deploys that hosts run.
    pub(super) fn running(&self) -> BTreeSet<u64> {
        self.hosts.values().filter_map(KnownHost::runs).collect()
    }

    /// The states of all hosts.
    pub(super) fn states(&self) -> BTreeMap<HostName, HostState> {
        progress::states(&self.hosts, &self.deploys)
    }
}

pub(super) async fn read_deploys(store: &dyn Store) -> Result<Deploys, CommandError> {
    Ok(Deploys::new(&store.range(&deploy::prefix()).await.map_err(silent)?.entries))
}

async fn read_site(store: &dyn Store) -> Result<Arc<Site>, CommandError> {
    let mut records = SiteRecords::default();
    for prefix in [hosts_prefix(), policy::key()] {
        let found = store.range(&prefix).await.map_err(silent)?;
        records.replace(&prefix, found);
    }
    let users = store.range(&users::key()).await.map_err(silent)?;
    let users = users.entries.iter().find(|entry| entry.key == users::key());
    let record = users.and_then(|entry| records::read::<AuthRecord>(&entry.value));
    // The exports that are computed count as written by their host.
    let proved = record.filter(|record| record.on).map(|_| 0);
    Ok(Arc::new(Site { proved, complete: true, ..records.grants() }))
}

/// The hosts whose agents have reported something, or run now.
pub(super) async fn read_hosts(
    store: &dyn Store,
) -> Result<BTreeMap<HostName, KnownHost>, CommandError> {
    let mut hosts: BTreeMap<HostName, KnownHost> = BTreeMap::new();
    for entry in store.range(&keys::convergence_prefix()).await.map_err(silent)?.entries {
        if let Some(host) = keys::convergence_of(&entry.key) {
            hosts.entry(host).or_default().record = ConvergenceRecord::decode(&entry.value);
        }
    }
    for entry in store.keys(&PerHost::Host.all()).await.map_err(silent)?.entries {
        let name = PerHost::Host.host(&entry.key).and_then(|name| HostName::parse(&name).ok());
        if let Some(host) = name {
            hosts.entry(host).or_default().online = true;
        }
    }
    for entry in store.range(&records::members()).await.map_err(silent)?.entries {
        let member = records::read::<MemberRecord>(&entry.value);
        if let Some(host) = member.and_then(|member| HostName::parse(&member.host).ok()) {
            hosts.entry(host).or_default();
        }
    }
    Ok(hosts)
}

/// Reads the files of a deploy.
pub(super) async fn read_directory(
    store: &dyn Store,
    deploys: &Deploys,
    id: u64,
) -> Result<Directory, CommandError> {
    let failed = |why: &dyn std::fmt::Display| CommandError::failed(format!("deploy {id}: {why}"));
    let record = deploys
        .get(id)
        .ok_or_else(|| failed(&"it does not exist; `quorate deploy list` shows all"))?;
    let deploy = RunningDeploy { id, sha256: record.sha256.clone() };
    let directory = fetch(store, &deploy, record).await.map_err(silent)?;
    directory.map_err(|why| failed(&why))
}

/// The error of a store that does not answer or rejects a request.
pub(super) fn silent(error: StoreError) -> CommandError {
    let next = match &error {
        StoreError::Refused(why) if why.contains("permission denied") => {
            "; run this on a voter, or with a token from `quorate cluster token --deployer`"
        }
        StoreError::Unavailable(_) => "; see `quorate cluster status`",
        _ => "",
    };
    CommandError::failed(format!("{error}{next}"))
}
