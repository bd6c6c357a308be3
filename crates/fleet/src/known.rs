//! Reads the deploys and the states of all hosts from the store.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use super::CommandError;
use crate::rollout;
use quorate_agent::api::host_list::HostList;
use quorate_base::facts::{self, Facts, FactsRecord};
use quorate_base::ident::HostName;
use quorate_base::store::follow::{FollowEvent, follow};
use quorate_base::store::host_settings::{self, HostSettings};
use quorate_base::store::{Compare, Entry, Rejection, Snapshot, Store, StoreError};
use quorate_cluster::etcd::flags::Version;
use quorate_cluster::etcd::users::{self, AuthRecord};
use quorate_cluster::records::keys::{self as records, HostRecord, MemberRecord, PerHost};
use quorate_exchange::deploys::accepted::AcceptedKeys;
use quorate_exchange::deploys::progress::{self, HostState, KnownHost};
use quorate_exchange::deploys::{self, Deploys, Directory, RunningDeploy, fetch};
use quorate_exchange::exports::operator_settings::hosts::SettingsRecords;
use quorate_exchange::exports::operator_settings::policy;
use quorate_exchange::exports::records::keys::seal_keys_prefix;
use quorate_exchange::exports::roster::{export_prefixes, roster_of};
use quorate_exchange::exports::sealing::Keys;
use quorate_exchange::exports::{Exports, OperatorSettings};
use quorate_site::expand::Host;
use quorate_template::matching::ThisHost;

/// How long a command waits for hosts to publish their keys again after `auth enable`.
const KEY_PATIENCE: Duration = Duration::from_secs(10);

/// The deploys and the hosts of a cluster at one moment.
pub struct Known {
    pub deploys: Deploys,
    /// The raw store entries from which the field `deploys` was parsed, with their revisions.
    records: Vec<Entry>,
    /// The entry with the [`AcceptedKeys`].
    pub(crate) accepted_keys: Option<Entry>,
    pub hosts: BTreeMap<HostName, KnownHost>,
    /// When the offline hosts were last seen, in seconds since 1970, as far as that is known.
    pub last_seen: BTreeMap<HostName, u64>,
    /// The decommissioned hosts whose agents still run. They are not in `hosts`.
    pub(crate) retired: BTreeMap<HostName, KnownHost>,
    /// The cluster's settings: host labels, decommissioned hosts and the export policy.
    pub site: Arc<OperatorSettings>,
    pub(crate) exports: Exports,
    /// Hosts that have received all of `exports` report this digest.
    pub digest: String,
    /// The revision of the newest publisher record.
    pub(crate) published: i64,
    /// The hosts whose exports count.
    pub present: Arc<Vec<HostName>>,
    /// The last facts of each host.
    pub(crate) facts: BTreeMap<HostName, FactsRecord>,
    /// The revision at which authentication was enabled.
    pub(crate) auth_since: Option<i64>,
    /// With authentication, the channels of `auth enable --channel`.
    pub(crate) granted_channels: Option<BTreeSet<String>>,
    /// The hosts that run etcd.
    pub(crate) members: BTreeSet<HostName>,
    /// The members whose etcd is known not to enforce permissions.
    pub(crate) unenforced: Vec<HostName>,
}

impl Known {
    /// Reads the deploys, the hosts, the site settings and the exports with one request.
    pub async fn read(store: &dyn Store) -> Result<Self, CommandError> {
        let site = [host_settings::prefix(), policy::key(), users::key()];
        let hosts = HostList::prefixes();
        // Read the hosts' states first and the deploys last. A host's state may mention a new
        // deploy. This order ensures that the list of deploys includes that new deploy.
        let last = [facts::prefix(), deploys::prefix()];
        let prefixes = [&site[..], &hosts, &export_prefixes(), &last];
        let mut snapshots = store.ranges(&prefixes.concat()).await.map_err(silent)?.into_iter();
        let mut next = || snapshots.next().unwrap_or_default();
        let (site, auth) = site_of(site.map(|_| next()));
        let (auth_since, granted_channels) = auth.unzip();
        let hosts = hosts.map(|_| next());
        let members = members(&hosts);
        let unenforced = unenforced(&hosts, &members);
        let HostList { mut hosts, last_seen } = HostList::new(hosts);
        let exchange = export_prefixes().map(|_| next());
        let [_, publishers, ..] = &exchange;
        let published = publishers.entries.iter().map(|it| it.revision).max().unwrap_or_default();
        let roster = roster_of(exchange);
        let (exports, digest) = (roster.exports(), roster.digest());
        let record = |it: Entry| Some((facts::host_of(&it.key)?, FactsRecord::decode(&it.value)?));
        let facts = next().entries.into_iter().filter_map(record).collect::<BTreeMap<_, _>>();
        let mut records = next().entries;
        let accepted_keys = records.extract_if(.., |it| it.key == AcceptedKeys::key()).next();
        for host in site.hosts.keys() {
            hosts.entry(host.clone()).or_default();
        }
        let retired = hosts.extract_if(.., |host, _| site.is_decommissioned(host));
        let retired = retired.filter(|(_, host)| host.online).collect::<BTreeMap<_, _>>();
        let deploys = Deploys::new(&records);
        Ok(Known {
            deploys,
            records,
            accepted_keys,
            hosts,
            last_seen,
            retired,
            site,
            exports,
            digest,
            published,
            present: roster.present_hosts(),
            facts,
            auth_since,
            granted_channels,
            members,
            unenforced,
        })
    }

    /// Why a host would not take a job from a deployer.
    pub(super) fn job_obstacle(&self, name: &HostName) -> Option<String> {
        let Some(host) = self.hosts.get(name).filter(|host| host.online) else {
            return Some(HostState::Offline.text(None));
        };
        if host.record.is_none() {
            return Some(HostState::Silent.text(None));
        }
        if !host.follows() {
            return Some(HostState::OwnFile(None).text(None));
        }
        None
    }

    /// Reads the public keys. A key from before authentication does not count, and its host is
    /// about to publish it again. So this waits a little for the online ones among `hosts`.
    pub(super) async fn keys_of(
        &self,
        hosts: &[HostName],
        store: &Arc<dyn Store>,
    ) -> Result<Keys, CommandError> {
        let is_coming = |keys: &Keys, name: &HostName| {
            self.hosts.get(name).or(self.retired.get(name)).is_some_and(|host| host.online)
                && keys.get(name, None).is_some()
                && keys.get(name, self.auth_since).is_none()
        };
        let mut keys = Keys::of(store.range(&seal_keys_prefix()).await.map_err(silent)?);
        let mut events = None;
        let deadline = tokio::time::Instant::now() + KEY_PATIENCE;
        while hosts.iter().any(|host| is_coming(&keys, host)) {
            let events =
                events.get_or_insert_with(|| follow(Arc::clone(store), &seal_keys_prefix()));
            match tokio::time::timeout_at(deadline, events.recv()).await {
                Ok(Some(FollowEvent::Reset(all))) => keys = Keys::of(all),
                Ok(Some(FollowEvent::Changes(batch))) => keys.apply(batch.changes),
                Ok(Some(FollowEvent::Lost(_))) => {}
                Ok(None) | Err(_) => break,
            }
        }
        Ok(keys)
    }

    /// The hosts with these names.
    pub fn among<'a>(
        &self,
        names: impl IntoIterator<Item = &'a HostName>,
    ) -> BTreeMap<HostName, KnownHost> {
        names
            .into_iter()
            .filter_map(|it| Some((it.clone(), self.hosts.get(it)?.clone())))
            .collect::<BTreeMap<_, _>>()
    }

    /// The site settings as an agent would know them.
    pub fn site_of_agents(&self) -> OperatorSettings {
        OperatorSettings { proved: self.auth_since, ..OperatorSettings::clone(&self.site) }
    }

    /// Calls `with` for a host as a site sees it in a preview.
    pub(crate) fn preview<T>(&self, name: &HostName, with: impl FnOnce(Host<'_>) -> T) -> T {
        let me = ThisHost { labels: self.site.labels(name), ..ThisHost::new(name.clone()) };
        let none = Facts::default();
        let facts = self.facts.get(name).map_or(&none, |record| &record.facts);
        with(Host { me: &me, facts, private: None })
    }

    /// Returns conditions for a transaction. They fail if a deploy was added or modified after
    /// `self` was read.
    pub(crate) fn unchanged(&self) -> Vec<Compare> {
        let next = BTreeSet::from([self.deploys.next_id([]), self.next_id()]);
        let missing = next.into_iter().map(|id| Compare::Missing(deploys::key(id)));
        let same = self.records.iter().map(|one| Compare::Revision(one.key.clone(), one.revision));
        missing.chain(same).collect()
    }

    /// Returns the ID of each deploy that is running on at least one host.
    pub(crate) fn running(&self) -> BTreeSet<u64> {
        self.hosts.values().filter_map(KnownHost::runs).collect()
    }

    /// The number for a new deploy.
    pub(crate) fn next_id(&self) -> u64 {
        rollout::next_id(&self.deploys, &self.hosts)
    }

    /// The states of all hosts.
    pub fn states(&self) -> BTreeMap<HostName, HostState> {
        progress::states(&self.hosts, &self.deploys, Some(&self.digest))
    }
}

pub async fn read_deploys(store: &dyn Store) -> Result<Deploys, CommandError> {
    Ok(Deploys::new(&store.range(&deploys::prefix()).await.map_err(silent)?.entries))
}

/// With authentication, also returns the revision at which it was enabled, and its channels.
fn site_of(
    [hosts, rules, users]: [Snapshot; 3],
) -> (Arc<OperatorSettings>, Option<(i64, BTreeSet<String>)>) {
    let mut records = SettingsRecords::default();
    records.replace(&host_settings::prefix(), hosts);
    records.replace(&policy::key(), rules);
    let users = users.get(&users::key());
    let record = users.and_then(|entry| records::read::<AuthRecord>(&entry.value));
    // Normally, `proved` is the revision at which etcd began to authenticate writers. Exports from
    // before that revision count as unauthenticated until their host writes them again. The check
    // of a deploy assumes that every host has already rewritten its exports. So pretend that
    // authentication began at revision 0, before all exports were written.
    let record = record.filter(|record| record.on);
    let proved = record.as_ref().map(|_| 0);
    let auth = users.zip(record).map(|(entry, record)| (entry.revision, record.channels));
    (Arc::new(OperatorSettings { proved, complete: true, ..records.settings() }), auth)
}

fn members([_, _, members, _]: &[Snapshot; 4]) -> BTreeSet<HostName> {
    let members = members.entries.iter().filter_map(|it| records::read::<MemberRecord>(&it.value));
    members.filter_map(|member| HostName::parse(&member.host).ok()).collect()
}

fn unenforced([_, claims, ..]: &[Snapshot; 4], members: &BTreeSet<HostName>) -> Vec<HostName> {
    let host = |claim: &Entry| {
        let name = HostName::parse(&PerHost::Host.host(&claim.key)?).ok()?;
        let version = Version::parse(&records::read::<HostRecord>(&claim.value)?.etcd?)?;
        (members.contains(&name) && !version.enforces_permissions()).then_some(name)
    };
    claims.entries.iter().filter_map(host).collect()
}

/// Reads the files of a deploy. The inner error says why they are missing or damaged.
pub async fn read_directory(
    store: &dyn Store,
    deploys: &Deploys,
    id: u64,
) -> Result<Result<Directory, String>, CommandError> {
    let Some(record) = deploys.get(id) else {
        return Ok(Err("it does not exist; `quorate deploy list` shows all deploys".to_owned()));
    };
    let deploy = RunningDeploy { id, sha256: record.sha256.clone() };
    fetch(store, &deploy, record).await.map_err(silent)
}

/// Reads one key.
pub(super) async fn read_key(store: &dyn Store, key: &str) -> Result<Option<Entry>, CommandError> {
    store.get(key).await.map_err(silent)
}

/// What operators have said about a host: its labels, and whether it is decommissioned.
pub async fn read_settings(
    store: &dyn Store,
    host: &HostName,
) -> Result<HostSettings, CommandError> {
    let entry = read_key(store, &host_settings::key(host)).await?;
    Ok(entry.and_then(|entry| HostSettings::in_effect(&entry.value)).unwrap_or_default())
}

/// Converts a store error to a command error, and adds the next step for the user.
pub fn silent(error: StoreError) -> CommandError {
    let next = match &error {
        StoreError::Refused(Rejection::PermissionDenied(_)) => {
            "; run this on a voter, or with a token from `quorate cluster token --deployer`"
        }
        StoreError::Unavailable(_) => "; see `quorate cluster status`",
        _ => "",
    };
    CommandError::failed(format!("{error}{next}"))
}
