//! What a host tells the operator's commands about its turns.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::deploy::progress::KnownHost;
use quorate_base::ident::{HostName, listed, shown};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TurnReport {
    /// The services with a lock.
    pub services: Vec<ServiceReport>,
    /// How many turns the agent has finished since its start, well or not.
    pub finished: u64,
    /// Whether the host waits for other hosts, and has changed nothing of the service yet.
    pub is_waiting: bool,
    /// The hosts that could end that wait if they got the deploy too.
    pub needs: BTreeSet<String>,
    /// The host on which the change that this one waits for has failed. It may have been removed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stopped_by: Option<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ServiceReport {
    pub lock: String,
    pub is_held: bool,
    /// Whether the host keeps the lock, because its turn has failed.
    pub has_failed: bool,
    pub serves: bool,
    pub has_exports: bool,
    /// If the service is unhealthy, although it has worked: the resources that this makes fail.
    pub symptoms: BTreeSet<String>,
    /// The deploys whose change has failed on this host, and is therefore stopped for all others.
    /// The host may be healthy again.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub stopped_deploys: BTreeSet<u64>,
    /// The longest `timeout` of the probes that judge the service's turn.
    pub probe_timeout_seconds: u64,
}

impl TurnReport {
    pub fn has_failed_turn(&self) -> bool {
        self.services.iter().any(|service| service.has_failed)
    }

    pub fn symptoms(&self) -> impl Iterator<Item = &String> {
        self.services.iter().flat_map(|service| &service.symptoms)
    }

    pub fn is_unhealthy(&self) -> bool {
        self.symptoms().next().is_some()
    }
}

/// Says for whom a restart on the `changed` hosts would have to wait, one sentence for each lock.
pub fn expected_waits(
    hosts: &BTreeMap<HostName, KnownHost>,
    changed: &BTreeSet<&HostName>,
) -> Vec<String> {
    let mut locks: BTreeMap<&str, Vec<(&HostName, &KnownHost, &ServiceReport)>> = BTreeMap::new();
    for (name, host) in hosts {
        for service in host.turns().into_iter().flat_map(|report| &report.services) {
            locks.entry(&service.lock).or_default().push((name, host, service));
        }
    }

    let mut sentences = Vec::new();
    for (lock, members) in locks {
        let lock = shown(lock);
        let all: BTreeSet<&HostName> = members.iter().map(|(name, ..)| *name).collect();
        let others = |one: &HostName| Vec::from_iter(all.iter().filter(|name| **name != one));

        if let Some((holder, host, service)) = members.iter().find(|(.., service)| service.is_held)
        {
            let mut waiting = others(holder);
            waiting.retain(|name| changed.contains(*name));
            let why = match host.record.as_ref() {
                _ if !host.online => " and is offline",
                Some(record) if record.is_paused() => " and is paused",
                _ if service.has_failed => ", because its last turn has failed",
                _ => continue,
            };
            if !waiting.is_empty() {
                let waiting = listed(waiting);
                sentences.push(format!(
                    "a restart on {waiting} would wait for {holder}, which holds the lock \
                     `{lock}`{why}"
                ));
            }
            continue;
        }

        let mut serving = members.iter().filter(|(_, host, service)| host.online && service.serves);
        if let (Some((last, _, service)), None) = (serving.next(), serving.next())
            && service.has_exports
            && changed.contains(last)
            && all.len() > 1
        {
            sentences.push(format!(
                "a restart on {last} would wait for {}, because no other host with the lock \
                 `{lock}` is healthy",
                listed(others(last))
            ));
        }
    }
    sentences
}
