//! Watches the site data in the store: labels, decommissioned hosts, and the policy.
//!
//! This module first reads all of the data, and only then passes it to the agent. The data can come
//! from the store or from a cache file. While the store is unavailable or in doubt, the last known
//! data stays in use.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{mpsc, watch};

use super::Trust;
use crate::requests::operator_settings::SettingsRequests;
use quorate_base::ident::HostName;
use quorate_base::spec::HostSelector;
use quorate_base::state_file::{self, Survives, write_from_task};
use quorate_base::store::follow::{FollowEvent, follow};
use quorate_base::store::read_only::ReadOnlyStore;
use quorate_base::store::retry::Backoff;
use quorate_base::store::{Change, Entry, Store, host_settings};
use quorate_base::task;
use quorate_cluster::etcd::users::{self, AuthRecord};
use quorate_cluster::records::keys::{self, PerHost};
use quorate_cluster::runtime::Operator;
use quorate_engine::graph::{Program, ResourceSpec};
use quorate_exchange::exports::OperatorSettings;
use quorate_exchange::exports::operator_settings::hosts::SettingsRecords;
use quorate_exchange::exports::operator_settings::policy;
use quorate_template::CollectRule;

/// The file in the state directory that caches host labels, decommissioned hosts and the policy.
pub const FILE: &str = "site.json";
/// After a change to the hosts, their labels or the policy, the agent waits this long before it
/// updates the etcd permissions. One update can then cover several changes.
const CHANGE_DELAY: Duration = Duration::from_millis(500);

/// Starts a task that watches the store for the host labels, the policy, and the list of
/// decommissioned hosts. The task ends when the returned receiver is dropped. If a cache file
/// exists, the task first sends the cached data to the receiver.
///
/// The task also watches a record that says whether etcd authentication is enabled. Any client
/// could forge this record. So the task uses `cluster` to ask etcd whether authentication is really
/// enabled.
pub(crate) fn start(
    store: &Arc<dyn Store>,
    cluster: Option<Operator>,
    state_dir: &Path,
    trust: &Trust,
) -> watch::Receiver<Arc<OperatorSettings>> {
    let (views, operator_settings) = watch::channel(Arc::default());
    let (hosts_at, policy_at) = (host_settings::prefix(), policy::key());
    let mut hosts = trust.follow(store, &hosts_at);
    let mut policies = trust.follow(store, &policy_at);
    let mut asked = cluster.is_some().then(|| follow(Arc::clone(store), &users::key()));
    // A standalone agent keeps its store in memory, so the store is empty after a restart. A cache
    // file would only bring back data that no longer exists.
    let file = store.leases_expire().then(|| state_dir.join(FILE));
    task::spawn(async move {
        let mut known = read_file(file.as_deref()).await;
        let first = known.settings();
        if first.complete {
            views.send_replace(Arc::new(first));
        }
        let (mut claimed_since, mut proved, mut lacks_auth_choice) = (None, None, false);
        let mut backoff = Backoff::default();
        loop {
            let again = claimed_since.is_some() && proved.is_none();
            let (message, prefix) = tokio::select! {
                () = views.closed() => return,
                message = hosts.recv() => match message {
                    Some(message) => (Some(message), &hosts_at),
                    None => return,
                },
                message = policies.recv() => match message {
                    Some(message) => (Some(message), &policy_at),
                    None => return,
                },
                Some(message) = next(&mut asked) => {
                    // An outage says nothing about the exports that this host already has.
                    if !matches!(message, FollowEvent::Lost(_)) {
                        proved = None;
                    }
                    lacks_auth_choice = lacks_auth_record(&message).unwrap_or(lacks_auth_choice);
                    claimed_since = auth_since(message, claimed_since);
                    (None, &policy_at)
                }
                () = backoff.wait(), if again => (None, &policy_at),
            };
            if let (Some(since), None, Some(cluster)) = (claimed_since, proved, &cluster) {
                match cluster.is_asked().await {
                    Ok(true) => proved = Some(since),
                    Ok(false) => {}
                    Err(why) => {
                        tracing::debug!(why, "cannot check whether etcd authentication is enabled")
                    }
                }
            }
            match message {
                Some(FollowEvent::Reset(snapshot)) => known.replace(prefix, snapshot),
                Some(FollowEvent::Changes(batch)) => known.apply(batch.changes),
                Some(FollowEvent::Lost(error)) => {
                    tracing::debug!(%error, prefix, "cannot watch the store")
                }
                None => {}
            }
            let grants = OperatorSettings { proved, lacks_auth_choice, ..known.settings() };
            let differs = grants.complete && **views.borrow() != grants;
            if differs {
                // An older policy in the file would admit denied exports again after a restart.
                write_file(file.as_deref(), &known).await;
                views.send_replace(Arc::new(grants));
            }
        }
    });
    operator_settings
}

/// Reads the cache file, so that the agent can start without the store.
async fn read_file(file: Option<&Path>) -> SettingsRecords {
    let Some(file) = file else { return SettingsRecords::default() };
    match tokio::fs::read(file).await {
        Ok(bytes) => SettingsRecords::of_kept(&bytes),
        Err(_) => SettingsRecords::default(),
    }
}

/// Writes the host labels, the decommissioned hosts and the policy to the cache file. The agent can
/// then restart without the store. A failure leaves no file, so that it is never outdated.
async fn write_file(file: Option<&Path>, known: &SettingsRecords) {
    let (Some(file), Some(bytes)) = (file, known.keep()) else { return };
    let written = write_from_task(file, bytes, Survives::PowerFailure);
    if let Err(error) = written.await {
        tracing::warn!(path = %file.display(), %error, "cannot save host labels and policy");
        let file = file.to_owned();
        drop(task::spawn_blocking(move || state_file::remove(&file)).await);
    }
}

async fn next(asked: &mut Option<mpsc::Receiver<FollowEvent>>) -> Option<FollowEvent> {
    match asked {
        Some(asked) => asked.recv().await,
        None => std::future::pending().await,
    }
}

/// Whether the store has no record about authentication. `None` if the event does not tell.
fn lacks_auth_record(message: &FollowEvent) -> Option<bool> {
    match message {
        FollowEvent::Reset(snapshot) => Some(snapshot.get(&users::key()).is_none()),
        FollowEvent::Changes(batch) => batch.changes.iter().rev().find_map(|change| match change {
            Change::Put(entry) => (entry.key == users::key()).then_some(false),
            Change::Delete { key } => (*key == users::key()).then_some(true),
        }),
        FollowEvent::Lost(_) => None,
    }
}

/// The revision at which etcd authentication was enabled, according to the record in the store.
fn auth_since(message: FollowEvent, before: Option<i64>) -> Option<i64> {
    let since = |entry: &Entry| {
        let record: AuthRecord = keys::read(&entry.value)?;
        (entry.key == users::key() && record.on).then_some(entry.revision)
    };
    match message {
        FollowEvent::Reset(snapshot) => snapshot.entries.iter().find_map(since),
        FollowEvent::Changes(batch) => {
            batch.changes.iter().fold(before, |before, change| match change {
                Change::Put(entry) if entry.key == users::key() => since(entry),
                Change::Delete { key } if *key == users::key() => None,
                _ => before,
            })
        }
        FollowEvent::Lost(_) => before,
    }
}

/// Starts a task that updates etcd permissions after each change to the host list, the host labels
/// or the policy. The task makes these updates only while this agent is allowed to grant
/// permissions.
pub(crate) fn keep_permissions(requests: SettingsRequests, mut is_voter: watch::Receiver<bool>) {
    let Some(cluster) = requests.cluster.clone() else { return };
    let mut operator_settings = requests.operator_settings.clone();
    operator_settings.mark_changed();
    task::spawn(async move {
        // Only voters watch the list of hosts, and only if authentication is enabled. The watch is
        // costly: for each new host, etcd sends an event to every watching agent.
        let (mut hosts, mut before) = (None, None);
        loop {
            tokio::select! {
                changed = operator_settings.changed() => if changed.is_err() { return },
                Ok(()) = is_voter.changed() => {}
                message = next(&mut hosts) => if message.is_none() { return },
            }
            if operator_settings.borrow().proved.is_none() || !*is_voter.borrow_and_update() {
                hosts = None;
                continue;
            }
            let followed = || follow(Arc::clone(&requests.store), &PerHost::Host.all());
            let messages = hosts.get_or_insert_with(followed);
            tokio::time::sleep(CHANGE_DELAY).await;
            while messages.try_recv().is_ok() {}
            let grants = operator_settings.borrow_and_update().clone();
            if grants.proved.is_none() || !cluster.may_grant() {
                continue;
            }
            match requests.update_permissions(&cluster, &mut before).await {
                Ok(()) => {}
                Err(why) => {
                    tracing::warn!(error = %why, "cannot update the etcd permissions of hosts")
                }
            }
        }
    });
}

/// Whether the parsed graph file uses host labels, either in a `hosts` selector or through a
/// template.
pub(crate) fn depends_on_labels(program: &Program) -> bool {
    let by_label = |hosts: &HostSelector| matches!(hosts, HostSelector::Labels(_));
    let rule = |one: &CollectRule| match one {
        CollectRule::Mgmt { .. } => false,
        CollectRule::Full(rule) => rule.hosts.as_ref().is_some_and(by_label),
    };
    let mut resources = program.resources.iter();
    let template = |one: &ResourceSpec| one.fields.contains_key("template");
    resources.any(|one| template(one) || one.hosts.as_ref().is_some_and(|hosts| by_label(hosts)))
        || program.collect.iter().any(rule)
}

/// Returns the store that resources use. It is read-only if this host is decommissioned.
pub(crate) fn writable_store(
    store: &Arc<dyn Store>,
    site: &OperatorSettings,
    host: &HostName,
) -> Arc<dyn Store> {
    if !site.is_decommissioned(host) {
        return store.clone();
    }
    let why = format!("{host} was removed; to undo, run `quorate host decommission {host} --undo`");
    Arc::new(ReadOnlyStore::new(store.clone(), why))
}
