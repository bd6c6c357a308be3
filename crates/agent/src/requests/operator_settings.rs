//! Answers requests about the site data: hosts, labels, the policy, exports and etcd
//! authentication.
//!
//! A change is written only if nobody has modified the data since it was read. A request cannot
//! remove the exports of a running agent, since that agent would publish them again. But the
//! exports of a decommissioned host can be removed even while its agent runs.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::timeout;

use crate::api::host_list::HostList;
use crate::exchange::body_fetcher;
use crate::exchange::convergence::{Reports, read_reports};
use quorate_base::facts;
use quorate_base::ident::{HostName, counted};
use quorate_base::store::host_settings::{self, HostSettings, LabelError};
use quorate_base::store::{Compare, Entry, Op, Rejection, Snapshot, Store, StoreError, Txn};
use quorate_cluster::records::keys::PerHost;
use quorate_cluster::runtime::requests::expel::Revoked;
use quorate_cluster::runtime::{self as cluster, Operator};
use quorate_cluster::tls::names;
use quorate_exchange::exports::convergence::ConvergenceRecord;
use quorate_exchange::exports::operator_settings::permissions;
use quorate_exchange::exports::operator_settings::policy::{self, Policy};
use quorate_exchange::exports::records::keys;
use quorate_exchange::exports::requests::listing::{self, ListFilter, Row, StoredSettings};
use quorate_exchange::exports::requests::{
    Answer, AuthRow, AuthVerb, HostRow, PATIENCE, PolicyView, Request, purge,
};
use quorate_exchange::exports::{Address, OperatorSettings};
use quorate_exchange::jobs::removal;
use quorate_exchange::locks::{self, LockRelease, Table};
use quorate_protocol::verdict::WaitCause;

/// The maximum number of attempts to update a record in the store. An attempt fails if another
/// agent writes the record at the same time.
const TRIES: usize = 5;
/// How many bytes the agent may fetch for the large exports in one listing. The fields of a large
/// export must be fetched separately. If fetching them would exceed the limit, the export is listed
/// without its fields. The limit helps to keep the answer below the 64 MiB that a client accepts.
const LISTED_BYTES_MAX: usize = 32 << 20;
/// How long a status request waits for the convergence records of other hosts. A working store
/// answers within a few milliseconds.
const STATUS_TIMEOUT: Duration = Duration::from_millis(200);

/// Why a request failed.
enum Refusal {
    Refused(String),
    Failed(StoreError),
}

impl From<StoreError> for Refusal {
    fn from(error: StoreError) -> Self {
        match error {
            StoreError::Refused(Rejection::PermissionDenied(_)) => Refusal::Refused(
                "only a voter may do this; `quorate cluster status` lists the voters".to_owned(),
            ),
            error => Refusal::Failed(error),
        }
    }
}

/// Answers requests about hosts, labels, the export policy, exports and etcd authentication.
#[derive(Clone)]
pub struct SettingsRequests {
    pub store: Arc<dyn Store>,
    /// The handle for cluster operations. `None` on a standalone agent.
    pub cluster: Option<Operator>,
    /// The current host labels, export policy and decommissioned hosts.
    pub operator_settings: watch::Receiver<Arc<OperatorSettings>>,
    /// Sends the latest convergence records of all hosts to the agent's loop.
    pub convergence: watch::Sender<Reports>,
}

impl SettingsRequests {
    /// Updates the status of the cluster members, and reads whether each host has converged. The
    /// agent fetches this data for each status request, not in the background. If the fetch times
    /// out, the agent keeps the previous data.
    pub(crate) async fn refresh_status(&self) {
        let Some(cluster) = &self.cluster else { return };
        if cluster.look().await
            && let Ok(Ok(said)) = timeout(STATUS_TIMEOUT, read_reports(&*self.store)).await
        {
            self.convergence.send_replace(said);
        }
    }

    /// Answers a request within the time limit.
    pub async fn answer(&self, request: Request) -> Answer {
        match timeout(PATIENCE, self.serve(request)).await {
            Ok(Ok(answer)) => answer,
            Ok(Err(Refusal::Refused(why))) => Answer::Refused(why),
            Ok(Err(Refusal::Failed(error))) => Answer::Failed(error.to_string()),
            Err(_) => {
                let seconds = PATIENCE.as_secs();
                Answer::Failed(format!("the store did not answer within {seconds} s"))
            }
        }
    }

    async fn serve(&self, request: Request) -> Result<Answer, Refusal> {
        match request {
            Request::Hosts => self.list_hosts().await.map(Answer::Hosts),
            Request::Label { host, set, unset } => self.label(&host, &set, &unset).await,
            Request::NoteWithdrawals { host, withdrawals } => {
                let change = |record: &mut HostSettings| {
                    record.note_withdrawals(withdrawals.clone());
                    Ok(())
                };
                self.change(&name(&host)?, change).await?;
                Ok(Answer::Said(format!("noted the withdrawn exports of {host}")))
            }
            Request::Decommission { host, undo } => self.decommission(&host, undo).await,
            Request::Locks => self.locks().await.map(Answer::Locks),
            Request::ReleaseLocks { host } => self.release_locks(&name(&host)?).await,
            Request::Policy => self.policy().await.map(Answer::Policy),
            Request::SetPolicy { policy } => self.set_policy(policy).await,
            Request::Exports { from, channel, kind, name: export, in_full } => {
                let from = from.as_deref().map(name).transpose()?;
                let parts = self.read(channel.as_deref(), kind.as_deref()).await?;
                let (from, kind, name) = (from.as_ref(), kind.as_deref(), export.as_deref());
                let mut listing = listing::list(&parts, ListFilter { from, kind, name, in_full });
                self.fetch_bodies(&mut listing.rows).await?;
                self.mark_offline_hosts(&mut listing.rows).await?;
                Ok(Answer::Exports(listing))
            }
            Request::Purge { from, dry } => self.purge(from.as_deref(), dry).await,
            Request::Expel { host } => self.expel(&host).await,
            Request::Auth(verb) => self.auth(verb).await.map(Answer::Auth),
        }
    }

    async fn list_hosts(&self) -> Result<Vec<HostRow>, Refusal> {
        let snapshots = self.store.ranges(&HostList::prefixes()).await?;
        let HostList { hosts, last_seen } = HostList::new(snapshots.try_into().unwrap_or_default());
        let known = Vec::from_iter(hosts.into_keys());

        let mut rows = listing::hosts(&self.read(None, None).await?, &known);
        listing::add_facts(&mut rows, &self.store.range(&facts::prefix()).await?);
        for row in &mut rows {
            let host = HostName::parse(&row.host).ok();
            row.last_seen = host.and_then(|host| last_seen.get(&host).copied());
        }
        Ok(rows)
    }

    async fn read(
        &self,
        channel: Option<&str>,
        kind: Option<&str>,
    ) -> Result<StoredSettings, Refusal> {
        let [records, publishers, presences, hosts, policy, keys] =
            listing::prefixes(channel, kind);
        let read = |prefix: String| async move { self.store.range(&prefix).await };
        Ok(StoredSettings {
            records: read(records).await?,
            publishers: read(publishers).await?,
            presences: read(presences).await?,
            hosts: read(hosts).await?,
            policy: read(policy).await?,
            keys: read(keys).await?,
            proved: self.operator_settings.borrow().proved,
        })
    }

    /// The locks, each with the reason of its holder, or else of the first waiting host.
    async fn locks(&self) -> Result<Vec<locks::LockRow>, Refusal> {
        let table = Table::new(&self.store.range(&locks::prefix()).await?);
        let claims = self.store.range(&PerHost::Host.all()).await?;
        let mut rows = table.rows(|host| is_offline(&claims, host.as_str()));

        for row in &mut rows {
            let (host, cause) = match (&row.holder, row.waiting.first()) {
                (Some(holder), _) => (name(holder)?, WaitCause::LockHeld),
                (None, Some(first)) => (name(first)?, WaitCause::Lock),
                (None, None) => continue,
            };
            if row.holder.is_some() && is_offline(&claims, host.as_str()) {
                row.why = Some(locks::offline_advice(&host));
                continue;
            }
            let record = self.store.get(&keys::convergence(&host)).await?;
            let record = record.and_then(|entry| ConvergenceRecord::decode(&entry.value));
            let reasons = record.map(|record| record.deploy.reasons);
            let reason = reasons.into_iter().flatten().find(|own| own.cause == cause);
            row.why = reason.map(|reason| reason.to_string());
        }
        Ok(rows)
    }

    /// An export outlives its host, which would otherwise look alive.
    async fn mark_offline_hosts(&self, rows: &mut [Row]) -> Result<(), Refusal> {
        let claims = self.store.range(&PerHost::Host.all()).await?;
        for row in rows.iter_mut().filter(|row| row.is_live()) {
            if is_offline(&claims, &row.from) {
                row.why.get_or_insert_with(|| "its host is offline".to_owned());
            }
        }
        Ok(())
    }

    /// Fetches the fields of large exports and adds them to `rows`. The store keeps these fields
    /// separately from the export's record.
    async fn fetch_bodies(&self, rows: &mut [Row]) -> Result<(), Refusal> {
        let mut budget = LISTED_BYTES_MAX;
        for row in rows {
            let Some(body) = row.missing_body.take() else { continue };
            let Some(rest) = budget.checked_sub(body.size) else {
                let why = "the listing is too large to include the fields of this export";
                row.why.get_or_insert_with(|| why.to_owned());
                continue;
            };
            budget = rest;
            row.add_fields(body_fetcher::fetch(&*self.store, &name(&row.from)?, &body).await);
        }
        Ok(())
    }

    async fn label(
        &self,
        host: &str,
        set: &BTreeMap<String, String>,
        unset: &[String],
    ) -> Result<Answer, Refusal> {
        let host = name(host)?;
        let known = self.is_known(&host).await?;
        let change = |record: &mut HostSettings| {
            let former = record.labels().clone();
            record.label(set, unset)?;
            // The record of a misspelt host must vanish with its last label.
            if known {
                record.note_former_labels(former);
            }
            Ok(())
        };
        let record = self.change(&host, change).await?;
        let labels: Vec<String> =
            record.labels().iter().map(|(key, value)| format!("{key}={value}")).collect();
        let labels = match labels.is_empty() {
            true => "no labels".to_owned(),
            false => labels.join(" "),
        };
        let note = if known { "" } else { "; no host with this name is known" };
        let warning = match self.cluster.is_none() && !record.labels().is_empty() {
            true => "; a standalone agent forgets all labels when it restarts",
            false => "",
        };
        Ok(Answer::Said(format!("{host} has {labels}{note}{warning}")))
    }

    async fn decommission(&self, host: &str, undo: bool) -> Result<Answer, Refusal> {
        let host = name(host)?;
        if !undo && !self.is_listed(&host).await? {
            let why = format!("unknown host {host}; list all hosts with `quorate host list`");
            return Err(Refusal::Refused(why));
        }
        let change = |record: &mut HostSettings| {
            record.decommissioned = !undo;
            record.remove_label(removal::LABEL);
            Ok(())
        };
        self.change(&host, change).await?;
        if undo {
            let then = vec![Op::Delete { key: removal::Progress::key(&host) }];
            self.store.txn(Txn { when: Vec::new(), then }).await?;
        } else {
            self.forget(&host).await?;
        }
        if let (true, Some(cluster)) = (undo, &self.cluster) {
            cluster.auth_readmit(host.as_str()).await.map_err(Refusal::Refused)?;
        }
        Ok(Answer::Said(match undo {
            true => format!("{host} is in service again: other hosts collect its exports"),
            false => format!(
                "{host} is removed: no host collects its exports; to delete them, run `quorate \
                 exports purge --from {host}`"
            ),
        }))
    }

    async fn release_locks(&self, host: &HostName) -> Result<Answer, Refusal> {
        let table = Table::new(&self.store.range(&locks::prefix()).await?);
        let (release, txn) = table.release(host).map_err(Refusal::Refused)?;
        let is_applied = self.store.txn(txn).await?.applied;
        if !is_applied && self.store.get(&locks::held_key(host)).await?.is_some() {
            return Err(conflict(&format!("the locks of {host}")));
        }

        let text = match release {
            LockRelease::Holder(names) => format!("released {} of {host}", locks::mention(&names)),
            LockRelease::Stop(names) => format!(
                "the hosts with {} may try the changes that have failed on {host}",
                locks::mention(&names)
            ),
            LockRelease::Waiting(names) => {
                format!("{host} may take one turn under {}", locks::mention(&names))
            }
        };
        tracing::warn!("on request: {text}");
        Ok(Answer::Said(text))
    }

    /// The names of all decommissioned hosts.
    fn decommissioned(&self) -> BTreeSet<String> {
        self.operator_settings.borrow().decommissioned().iter().map(HostName::to_string).collect()
    }

    /// Decommissions a host, revokes its certificates and ends its tokens.
    async fn expel(&self, host: &str) -> Result<Answer, Refusal> {
        let Some(cluster) = &self.cluster else {
            let why = "this agent is standalone: there is no cluster to expel a host from";
            return Err(Refusal::Refused(why.to_owned()));
        };
        let name = name(host)?;
        let members = cluster.hosts().await.map_err(Refusal::Refused)?;
        if !members.contains(host) && !self.is_listed(&name).await? {
            let why = format!("unknown host {host}; list all hosts with `quorate host list`");
            return Err(Refusal::Refused(why));
        }
        cluster.may_expel(host).map_err(Refusal::Refused)?;
        let change = |record: &mut HostSettings| {
            record.decommissioned = true;
            record.remove_label(removal::LABEL);
            Ok(())
        };
        // Decommission the host first, so that it cannot get a new certificate after the
        // revocation.
        self.change(&name, change).await?;
        self.forget(&name).await?;
        let revoked = cluster.revoke(host).await.map_err(Refusal::Refused)?;
        let said = expelled(host, revoked);
        Ok(Answer::Said(match cluster.end_tokens(host).await.map_err(Refusal::Refused)? {
            0 => said,
            ended => format!("{said}; ended {} that {host} knew", counted(ended, "token")),
        }))
    }

    /// Removes the convergence record, the facts and the locks of a decommissioned host.
    async fn forget(&self, host: &HostName) -> Result<(), StoreError> {
        let records = [keys::convergence(host), facts::key(host)].into_iter();
        let mut then = Table::new(&self.store.range(&locks::prefix()).await?).removal(host);
        then.extend(records.map(|key| Op::Delete { key }));
        self.store.txn(Txn { when: Vec::new(), then }).await.map(drop)
    }

    /// Whether the store contains any data about this host. A label is enough, even if the host has
    /// never run an agent.
    async fn is_listed(&self, host: &HostName) -> Result<bool, Refusal> {
        let key = host_settings::key(host);
        Ok(self.store.get(&key).await?.is_some() || self.is_known(host).await?)
    }

    /// Whether the store contains data from an agent with this host name.
    async fn is_known(&self, host: &HostName) -> Result<bool, Refusal> {
        let claim = PerHost::Host.of(host.as_str());
        let exchange = [keys::presence(host), keys::publisher(host), keys::convergence(host)];
        for of in exchange.into_iter().chain([claim, facts::key(host)]) {
            if self.store.get(&of).await?.is_some() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Changes the record of a host. Retries if the record changed between the read and the write.
    async fn change(
        &self,
        host: &HostName,
        change: impl Fn(&mut HostSettings) -> Result<(), LabelError>,
    ) -> Result<HostSettings, Refusal> {
        let key = host_settings::key(host);
        for _ in 0..TRIES {
            let found = self.store.get(&key).await?;
            let mut record = match &found {
                None => HostSettings::default(),
                Some(entry) => HostSettings::decode(&entry.value).ok_or_else(|| {
                    Refusal::Refused(format!(
                        "the record of {host} was written by another version of quorate; use that \
                         version to change it"
                    ))
                })?,
            };
            let before = record.clone();
            change(&mut record).map_err(|why| Refusal::Refused(why.to_string()))?;
            if record == before && found.is_some() {
                return Ok(record);
            }
            let revision = found.map(|entry| entry.revision);
            let op = match record.is_empty() {
                true => Op::Delete { key: key.clone() },
                false => Op::Put { key: key.clone(), value: record.encode(), lease: None },
            };
            if self.swap(&key, revision, op).await? {
                return Ok(record);
            }
        }
        Err(conflict(&key))
    }

    /// Applies `op` only if `key` is still at `revision`. If `revision` is `None`, the key must not
    /// exist.
    async fn swap(&self, key: &str, revision: Option<i64>, op: Op) -> Result<bool, Refusal> {
        let when = match revision {
            Some(revision) => Compare::Revision(key.to_owned(), revision),
            None => Compare::Missing(key.to_owned()),
        };
        Ok(self.store.txn(Txn { when: vec![when], then: vec![op] }).await?.applied)
    }

    async fn policy(&self) -> Result<PolicyView, Refusal> {
        let key = policy::key();
        let Some(Entry { value, revision, .. }) = self.store.get(&key).await? else {
            return Ok(PolicyView::default());
        };
        let unreadable = match Policy::decode(&value) {
            Policy::Unreadable(why) => Some(why),
            _ => None,
        };
        let policy = serde_json::from_slice(&value).ok();
        Ok(PolicyView { revision, policy, unreadable })
    }

    async fn set_policy(&self, policy: Option<serde_json::Value>) -> Result<Answer, Refusal> {
        let key = policy::key();
        let value = policy.map(|policy| policy.to_string().into_bytes());
        let rules = match value.as_deref().map(Policy::decode) {
            Some(Policy::Unreadable(why)) => return Err(Refusal::Refused(why)),
            Some(Policy::Rules(rules)) => rules.len(),
            _ => 0,
        };
        let found = self.store.get(&key).await?;
        let revision = found.as_ref().map(|entry| entry.revision);
        let (op, said) = match value {
            Some(value) if found.as_ref().is_some_and(|before| before.value == value) => {
                return Ok(Answer::Said("the policy is unchanged".to_owned()));
            }
            Some(value) => {
                let rules = counted(rules, "rule");
                let put = Op::Put { key: key.clone(), value, lease: None };
                (put, format!("policy set with {rules}; it reaches the hosts within seconds"))
            }
            None if found.is_none() => {
                return Ok(Answer::Said("there is no policy".to_owned()));
            }
            None => {
                let gone = "policy removed: hosts may export all resource kinds except those that \
                     run programs or change the system, such as `exec`";
                (Op::Delete { key: key.clone() }, gone.to_owned())
            }
        };
        match self.swap(&key, revision, op).await? {
            true => Ok(Answer::Said(said)),
            false => Err(conflict("the policy")),
        }
    }

    async fn auth(&self, verb: AuthVerb) -> Result<AuthRow, Refusal> {
        let Some(cluster) = &self.cluster else {
            let why =
                "this agent is standalone, so it has no etcd authentication to show or change";
            return Err(Refusal::Refused(why.to_owned()));
        };
        let failed = |why: String| Refusal::Failed(StoreError::Unavailable(why));
        let before = cluster.auth_view().await.map_err(failed)?;
        let channels = before.record.as_ref().map(|one| one.channels.clone()).unwrap_or_default();
        let mut certificate = Vec::new();
        match verb {
            AuthVerb::Status => {}
            AuthVerb::Enable { .. } | AuthVerb::Disable if before.obstacle.is_some() => {
                return Err(Refusal::Refused(before.obstacle.unwrap_or_default()));
            }
            AuthVerb::Enable { channels: more } => {
                let channels: BTreeSet<String> = channels.union(&more).cloned().collect();
                let mut grants = self.slots(cluster, &channels).await?;
                let gone = self.decommissioned();
                grants.retain(|host, _| !gone.contains(host));
                let files =
                    cluster.auth_enable(&grants, channels).await.map_err(Refusal::Refused)?;
                certificate = files.iter().map(|file| file.display().to_string()).collect();
            }
            AuthVerb::Disable => cluster.auth_disable().await.map_err(Refusal::Refused)?,
            AuthVerb::Revoke { name } => {
                let mut locked_out = cluster.outsiders().await.map_err(failed)?;
                let mut certificates = 0;
                for user in [names::deployer(&name), names::reader(&name)] {
                    let revoked = cluster.revoke(&user).await.map_err(Refusal::Refused)?;
                    certificates += revoked.certificates;
                    cluster.end_tokens(&user).await.map_err(Refusal::Refused)?;
                    locked_out.extend((revoked.certificates > 0).then_some(user));
                }
                // The logins that this one has created have ended too.
                let valid = cluster.outsiders().await.map_err(failed)?;
                locked_out.retain(|user| !valid.contains(user));
                if before.on {
                    let users = locked_out.into_iter().collect();
                    cluster.auth_remove(&users).await.map_err(Refusal::Refused)?;
                }
                if certificates == 0 {
                    return Err(Refusal::Refused(format!(
                        "there is no deployer named {name}; see `quorate cluster auth status`"
                    )));
                }
            }
        }
        let view = cluster.auth_view().await.map_err(failed)?;
        let channels = view.record.as_ref().map(|one| one.channels.clone()).unwrap_or_default();
        let grants = self.slots(cluster, &channels).await?;
        let row = |(channel, kind): (String, String)| format!("{channel}/{kind}");
        let outsiders = cluster.outsiders().await.map_err(failed)?;
        let [deployers, readers] = [names::of_deployer, names::of_reader]
            .map(|bare| outsiders.iter().filter_map(|it| bare(it)).map(str::to_owned).collect());
        let warning = if view.on { cluster.permission_warning().await } else { None };
        Ok(AuthRow {
            on: view.on,
            by: view.record.as_ref().map(|one| one.by.clone()),
            at: view.record.as_ref().map(|one| one.at),
            proved: self.operator_settings.borrow().proved,
            users: view.users,
            grants: grants
                .into_iter()
                .map(|(host, slots)| (host, slots.into_iter().map(row).collect()))
                .collect::<BTreeMap<_, _>>(),
            deployers,
            readers,
            obstacle: view.obstacle,
            certificate,
            warning,
        })
    }

    /// Computes the etcd permissions that all hosts should have, and applies them if they differ
    /// from `before`.
    pub(crate) async fn update_permissions(
        &self,
        cluster: &Operator,
        before: &mut Option<cluster::etcd::users::Grants>,
    ) -> Result<(), String> {
        let view = cluster.auth_view().await?;
        let channels = view.record.map(|record| record.channels).unwrap_or_default();
        let mut grants = self.slots(cluster, &channels).await.map_err(|no| match no {
            Refusal::Refused(why) => why,
            Refusal::Failed(error) => error.to_string(),
        })?;
        let gone = self.decommissioned();
        grants.retain(|host, _| !gone.contains(host));
        if before.as_ref() != Some(&grants) {
            cluster.auth_grant(&grants).await?;
            cluster.auth_remove(&gone).await?;
            *before = Some(grants);
        }
        Ok(())
    }

    /// Returns, for each host, the pairs of export channel and resource kind that the host may use.
    async fn slots(
        &self,
        cluster: &Operator,
        channels: &BTreeSet<String>,
    ) -> Result<cluster::etcd::users::Grants, Refusal> {
        let parts = self.read(None, None).await?;
        let mut names = cluster.read_hosts().await.map_err(Refusal::Failed)?;
        names.extend(listing::hosts(&parts, &[]).into_iter().map(|row| row.host));
        let hosts = names.iter().filter_map(|name| HostName::parse(name).ok()).collect();
        let slots = permissions::slots(&parts, &hosts, channels);
        Ok(slots
            .into_iter()
            .map(|(host, slots)| (host.to_string(), slots))
            .collect::<BTreeMap<_, _>>())
    }

    async fn purge(&self, from: Option<&str>, dry: bool) -> Result<Answer, Refusal> {
        let from = from.map(name).transpose()?;
        let parts = self.read(None, None).await?;
        let hosts = listing::hosts(&parts, &[]);
        let present = |host: &str| {
            hosts.iter().any(|one| one.host == host && one.present && !one.decommissioned)
        };
        if let Some(from) = from.as_ref().filter(|from| present(from.as_str())) {
            return Err(Refusal::Refused(format!(
                "the agent of {from} is running and would publish its exports again; remove them \
                 from its graph, stop its agent, or run `quorate host decommission {from}`"
            )));
        }
        let mut listing =
            listing::list(&parts, ListFilter { from: from.as_ref(), ..ListFilter::default() });
        let dead = |row: &Row| matches!(&*row.state, "gone" | "decommissioned");
        // Skip hosts that are online, since their agents correct their own exports.
        listing.rows.retain(|row| (from.is_some() || dead(row)) && !present(&row.from));
        if !dry {
            self.remove(&parts, &listing.rows).await?;
        }
        Ok(Answer::Purged(listing))
    }

    /// Removes the export records listed in `rows`. Fails if the agent of a host in `rows` has
    /// started since `parts` was read.
    async fn remove(&self, parts: &StoredSettings, rows: &[Row]) -> Result<(), Refusal> {
        for of_host in rows.chunk_by(|a, b| a.from == b.from) {
            let Some(first) = of_host.first() else { continue };
            let host = name(&first.from)?;
            let record = |row: &Row| {
                let (channel, kind, name) =
                    (row.channel.clone(), row.kind.clone(), row.name.clone());
                keys::record(&Address { channel, kind, from: host.clone(), name })
            };
            let all: Vec<String> = of_host.iter().map(record).collect();
            let chunks = self.store.keys(&keys::bodies_prefix(&host)).await?;
            for txn in purge::transactions(parts, &host, &all, chunks) {
                if !self.store.txn(txn).await?.applied {
                    return Err(Refusal::Refused(format!(
                        "the agent of {host} started in the meantime; try again"
                    )));
                }
            }
        }
        Ok(())
    }
}

/// Builds the answer to an `expel` request. The text says what was done, and what the operator
/// still has to do.
fn expelled(host: &str, revoked: Revoked) -> String {
    let out = format!("{host} is removed: it cannot be a voter, and no host collects its exports");
    if !revoked.by_authority {
        return format!(
            "{out}; quorate does not issue the certificates of this cluster, so block {host} in a \
             firewall"
        );
    }
    if revoked.certificates == 0 {
        return format!(
            "{out}; no certificate was revoked, because none is recorded for {host}; if the host \
             was stolen, run `quorate cluster authority change`"
        );
    }
    let certificates = counted(revoked.certificates, "certificate");
    let mut said = format!(
        "{out}; {certificates} revoked; to close the host's connections, restart the members with \
         `quorate cluster roll`"
    );
    if revoked.had_key {
        said += "; as a current or former member, the host may have the CA's private key; if \
                 the host was stolen, run `quorate cluster authority change`";
    }
    said
}

fn conflict(what: &str) -> Refusal {
    Refusal::Refused(format!("another command changed {what} at the same time; try again"))
}

/// `claims` has the names of the running agents. A standalone agent claims none.
fn is_offline(claims: &Snapshot, host: &str) -> bool {
    !claims.entries.is_empty() && claims.get(&PerHost::Host.of(host)).is_none()
}

fn name(host: &str) -> Result<HostName, Refusal> {
    HostName::parse(host).map_err(|why| Refusal::Refused(format!("{host}: {why}")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_base::spec::{Fields, Value};
    use quorate_base::store::PREFIX;
    use quorate_base::store::memory::MemoryStore;
    use quorate_exchange::exports::publish::plan::{StoredExports, plan};
    use quorate_exchange::exports::publish::wanted::WantedExport;
    use quorate_exchange::exports::records::host::Session;
    use quorate_exchange::exports::records::record::Life;
    use quorate_exchange::exports::roster::Roster;

    fn requests() -> SettingsRequests {
        let convergence = watch::Sender::default();
        SettingsRequests {
            store: Arc::new(MemoryStore::new()),
            cluster: None,
            operator_settings: granted(),
            convergence,
        }
    }

    /// Returns empty site data for `SettingsRequests::granted`: no labels, no policy and no
    /// decommissioned hosts.
    fn granted() -> watch::Receiver<Arc<OperatorSettings>> {
        watch::channel(Arc::default()).1
    }

    async fn said(requests: &SettingsRequests, request: Request) -> String {
        match requests.answer(request).await {
            Answer::Said(what) => what,
            Answer::Refused(why) => format!("refused: {why}"),
            other => panic!("{other:?}"),
        }
    }

    fn label(host: &str, set: &[(&str, &str)], unset: &[&str]) -> Request {
        let own = |text: &&str| (*text).to_owned();
        Request::Label {
            host: host.to_owned(),
            set: set.iter().map(|(key, value)| (own(key), own(value))).collect(),
            unset: unset.iter().map(own).collect(),
        }
    }

    #[tokio::test]
    async fn labels_are_set_and_removed() {
        let requests = requests();
        let note = "; no host with this name is known";
        let warning = "; a standalone agent forgets all labels when it restarts";
        let first = said(&requests, label("web1", &[("role", "web"), ("dc", "a")], &[])).await;
        assert_eq!(first, format!("web1 has dc=a role=web{note}{warning}"));
        let second = said(&requests, label("web1", &[("dc", "b")], &["role"])).await;
        assert_eq!(second, format!("web1 has dc=b{note}{warning}"));
        // The store key of web1 is a prefix of the key of web10. They must not be confused.
        said(&requests, label("web10", &[("role", "db")], &[])).await;
        let third = said(&requests, label("web1", &[], &["dc"])).await;
        assert_eq!(third, format!("web1 has no labels{note}"));
        let Answer::Hosts(hosts) = requests.answer(Request::Hosts).await else {
            panic!("no hosts")
        };
        assert_eq!(hosts.iter().map(|one| one.host.as_str()).collect::<Vec<_>>(), ["web10"]);
        assert!(said(&requests, label("-", &[], &[])).await.starts_with("refused: -: "));
        assert!(
            said(&requests, label("web1", &[("Big", "x")], &[]))
                .await
                .contains("not a valid label key")
        );
        let gone = Request::Decommission { host: "web9".into(), undo: false };
        assert!(said(&requests, gone).await.starts_with("refused: unknown host web9"));
    }

    #[tokio::test]
    async fn departed_host_without_exports_can_be_decommissioned() {
        let requests = requests();
        // Make both hosts known to the store: write a label for web1, and a convergence record for
        // web2.
        said(&requests, label("web1", &[("role", "web")], &[])).await;
        let key = keys::convergence(&HostName::parse("web2").unwrap());
        let then = vec![Op::Put { key, value: b"{}".to_vec(), lease: None }];
        requests.store.txn(Txn { when: Vec::new(), then }).await.unwrap();
        for host in ["web1", "web2"] {
            let request = Request::Decommission { host: host.into(), undo: false };
            let answer = said(&requests, request).await;
            assert!(answer.starts_with(&format!("{host} is removed")), "{answer}");
        }
    }

    /// Writes exports to the store as if `host` had published them and then gone offline.
    async fn publish(requests: &SettingsRequests, host: &HostName, wanted: &[WantedExport]) {
        let session =
            Session { instance: "i".into(), run: "r".into(), session: "s".into(), at: None };
        let plan = plan(host, &StoredExports::default(), wanted, &session);
        for txn in plan.bodies.into_iter().chain(plan.txns) {
            assert!(requests.store.txn(txn).await.unwrap().applied);
        }
    }

    #[tokio::test]
    async fn large_export_is_listed_as_live_with_its_fields() {
        let (requests, content) = (requests(), "x".repeat(600 << 10));
        let fields = Fields::from([("content", Value::Str(content.clone()))]);
        let large = WantedExport::plain("default", "file", "a", fields);
        let large = WantedExport { life: Life::Permanent, ..large };
        publish(&requests, &HostName::parse("web1").unwrap(), &[large]).await;
        for in_full in [false, true] {
            let request = serde_json::json!({"exports": {"in_full": in_full}});
            let answer = requests.answer(serde_json::from_value(request).unwrap()).await;
            let Answer::Exports(listing) = answer else { panic!("no listing") };
            let row = &listing.rows[0];
            assert_eq!((&*row.state, &row.why), ("live", &None));
            let listed = row.fields.as_ref().map(|fields| fields["content"] == content);
            assert_eq!(listed, in_full.then_some(true));
        }
    }

    #[tokio::test]
    async fn purge_spares_a_host_that_starts_after_the_listing() {
        let (requests, web1) = (requests(), HostName::parse("web1").unwrap());
        let export = WantedExport::plain("default", "file", "a", Fields::default());
        publish(&requests, &web1, &[export]).await;
        let Ok(parts) = requests.read(None, None).await else { panic!("the store is readable") };
        let rows = listing::list(&parts, ListFilter::default()).rows;
        assert_eq!(rows.len(), 1);
        let then = vec![Op::Put { key: keys::presence(&web1), value: b"{}".to_vec(), lease: None }];
        requests.store.txn(Txn { when: Vec::new(), then }).await.unwrap();
        let removed = requests.remove(&parts, &rows).await;
        assert!(matches!(removed, Err(Refusal::Refused(why)) if why.contains("started")));
        let Ok(parts) = requests.read(None, None).await else { panic!("the store is readable") };
        assert_eq!(parts.records.entries.len(), 1);
    }

    #[tokio::test]
    async fn purge_keeps_permanent_exports_complete() {
        let (requests, web1) = (requests(), HostName::parse("web1").unwrap());
        let one = |name: &str, life, bytes: usize| {
            let fields = Fields::from([("content", Value::Str(name.repeat(bytes)))]);
            WantedExport { life, ..WantedExport::plain("default", "file", name, fields) }
        };
        let large = 100 << 10;
        let wanted = [
            one("a", Life::Session, 1),
            one("b", Life::Session, large),
            one("c", Life::Permanent, large),
        ];
        publish(&requests, &web1, &wanted).await;
        let purge = Request::Purge { from: None, dry: false };
        let Answer::Purged(gone) = requests.answer(purge).await else { panic!("purge failed") };
        assert_eq!(gone.rows.iter().map(|row| &*row.name).collect::<Vec<_>>(), ["a", "b"]);
        let mut roster = Roster::default();
        for prefix in [keys::records_prefix(), keys::publishers_prefix()] {
            roster.replace(&prefix, requests.store.range(&prefix).await.unwrap());
        }
        assert!(roster.is_complete(&web1), "no host waits for purged exports");
        assert_eq!(roster.exports().len(), 1);
        let bodies = requests.store.range(&keys::bodies_prefix(&web1)).await.unwrap().entries;
        assert_eq!(bodies.len(), 1, "only the remaining export has a body");
        let purge = Request::Purge { from: Some("web1".into()), dry: false };
        assert!(matches!(requests.answer(purge).await, Answer::Purged(_)));
        assert_eq!(requests.store.range(PREFIX).await.unwrap().entries, []);
    }

    #[tokio::test]
    async fn policy_is_set_shown_and_cleared() {
        let requests = requests();
        let good: serde_json::Value = serde_json::from_str(
            r#"{"v":1,"rules":[{"allow":true,"hosts":{"names":["*"]},"kinds":["file"],
            "names":["*"],"channels":["*"]}]}"#,
        )
        .unwrap();
        let set = |policy| Request::SetPolicy { policy };
        let wrong = Some(serde_json::json!({"v": 1, "rules": [{}]}));
        assert!(said(&requests, set(wrong)).await.starts_with("refused: missing field"));
        let first = said(&requests, set(Some(good.clone()))).await;
        assert_eq!(first, "policy set with 1 rule; it reaches the hosts within seconds");
        assert_eq!(said(&requests, set(Some(good.clone()))).await, "the policy is unchanged");
        let Answer::Policy(view) = requests.answer(Request::Policy).await else { panic!("none") };
        assert_eq!((view.policy, view.unreadable), (Some(good), None));
        assert!(said(&requests, set(None)).await.starts_with("policy removed"));
        assert_eq!(said(&requests, set(None)).await, "there is no policy");
    }
}
