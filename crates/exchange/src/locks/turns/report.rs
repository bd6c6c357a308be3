//! What a host tells the operator's commands about its turns.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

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
    /// Whether a test keeps a service from its turn, and not only the turn of another host.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_blocked: bool,
    /// The hosts whose work could end that.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub awaits: BTreeSet<String>,
    /// The host on which the change that this one waits for has failed. It may have been removed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stopped_by: Option<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ServiceReport {
    pub lock: String,
    /// The service, as `kind[name]`. An earlier agent does not say.
    pub resource: String,
    /// As the site declares it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub min_up: Option<usize>,
    /// Whether the host is one of the service's hosts.
    pub is_member: bool,
    /// Whether the last turn has failed on the host, which was healthy before.
    pub has_failed: bool,
    pub serves: bool,
    /// Whether the host is down by itself, so that `min_up` does not hold it back.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_down: bool,
    /// Whether the host is the service's primary, and healthy.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_primary: bool,
    /// Whether a refresh is a reload.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub reloads: bool,
    /// Whether only `min_up` keeps the service from its turn.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub awaits_min_up: bool,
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

    pub fn has_primary(&self) -> bool {
        self.services.iter().any(|service| service.is_primary)
    }

    pub fn symptoms(&self) -> impl Iterator<Item = &String> {
        self.services.iter().flat_map(|service| &service.symptoms)
    }

    pub fn is_unhealthy(&self) -> bool {
        self.symptoms().next().is_some()
    }
}
