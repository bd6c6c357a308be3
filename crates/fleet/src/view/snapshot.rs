//! Describes a cluster for the picture.

use std::collections::{BTreeMap, BTreeSet};

use super::mirror::{Mirror, Outage};
use quorate_base::ident::HostName;
use quorate_base::spec::HostSelector;
use quorate_cluster::Role;
use quorate_cluster::records::keys::{self as records, ControllerRecord, EndpointsRecord, PerHost};
use quorate_exchange::deploys::progress::{HostState, KnownHost};
use quorate_exchange::deploys::{self, DeployRecord, Deploys};
use quorate_exchange::exports::convergence::{ConvergenceRecord, Problem};
use quorate_protocol::snapshot::{Contact, HostReport, Rollout, Snapshot};
use quorate_template::matching::Hosts;

/// How many of the newest deploys the picture has.
const DEPLOYS_MAX: usize = 5;

/// `None` until the store has been read, or has failed to answer.
pub(super) fn of(mirror: &Mirror) -> Option<Snapshot> {
    let (contact, why) = match &mirror.outage {
        Some(Outage::NoQuorum(why)) => (Contact::NoQuorum, why),
        Some(Outage::Lost(why)) => (Contact::Lost, why),
        None => return mirror.is_current().then(|| Cluster::new(mirror).describe()),
    };
    Some(Snapshot { contact, why: Some(why.clone()), ..Snapshot::default() })
}

struct Cluster<'a> {
    mirror: &'a Mirror,
    hosts: BTreeMap<HostName, KnownHost>,
    deploys: Deploys,
    voters: Vec<String>,
    offers: Vec<Offer<'a>>,
}

/// Exports of one host that have the same topic and the same recipients.
struct Offer<'a> {
    from: &'a HostName,
    topic: String,
    to: &'a HostSelector,
    recipients: Option<Hosts>,
    count: usize,
}

fn offers(mirror: &Mirror) -> Vec<Offer<'_>> {
    let mut offers: Vec<Offer<'_>> = Vec::new();
    for export in mirror.exports().iter() {
        let from = &export.address.from;
        let topic = export.address.topic().to_string();
        if let Some(last) = offers.last_mut()
            && (last.from, &last.topic, last.to) == (from, &topic, &export.to)
        {
            last.count += 1;
        } else {
            let recipients = Hosts::new(&export.to).ok();
            offers.push(Offer { from, topic, to: &export.to, recipients, count: 1 });
        }
    }
    offers
}

impl<'a> Cluster<'a> {
    fn new(mirror: &'a Mirror) -> Self {
        let voters = mirror.value(&records::endpoints()).and_then(records::read::<EndpointsRecord>);
        let voters = voters.map(|record| record.list).unwrap_or_default();
        Cluster {
            mirror,
            hosts: mirror.hosts(),
            deploys: Deploys::new(&mirror.below(&deploys::prefix()).entries),
            voters: voters.into_iter().map(|voter| voter.host).collect(),
            offers: offers(mirror),
        }
    }

    fn describe(&self) -> Snapshot {
        let mut hosts = BTreeMap::new();
        for (name, host) in &self.hosts {
            hosts.insert(name.to_string(), self.host(name, host));
        }

        let mut deploys = Vec::new();
        for (id, record) in self.deploys.iter().rev().take(DEPLOYS_MAX) {
            deploys.insert(0, self.rollout(id, record));
        }

        // The controller runs on the leader's host.
        let controller = self.mirror.value(&records::controller());
        let leader = controller.and_then(records::read::<ControllerRecord>).map(|it| it.host);
        let exports = self.mirror.export_reports().to_vec();
        Snapshot { contact: Contact::Live, leader, hosts, deploys, exports, ..Snapshot::default() }
    }

    fn host(&self, name: &HostName, host: &KnownHost) -> HostReport {
        let silent = ConvergenceRecord::without_digest(0, false);
        let record = host.record.as_ref().unwrap_or(&silent);
        let mut status = host.status().cloned().unwrap_or_default();
        let state = HostState::of(name, host, &self.deploys);
        let is_behind = matches!(state, HostState::Busy(_));
        if matches!(state, HostState::Kept(_)) {
            status.problem = Some(Problem::Store.into());
        }

        // A host without roles and groups is grouped by its label `role`.
        let mut groups = record.groups.clone();
        if groups.is_empty() && record.roles.is_empty() {
            groups.extend(self.mirror.settings(name).labels().get("role").cloned());
        }

        let offers = self.offers.iter().filter(|offer| offer.from == name);
        status.reasons.retain(|reason| host.online && !reason.is_routine());
        HostReport {
            role: self.role(name).into(),
            online: host.online,
            roles: record.roles.clone(),
            groups,
            collects_from: self.exporters(name, record),
            files: record.files.clone(),
            exports: offers.map(|offer| offer.count).sum(),
            drained: record.drained || status.paused.as_ref().is_some_and(|pause| pause.drain),
            deploy: status.id,
            has_file: !host.follows(),
            converged: record.converged && !is_behind,
            paused: status.paused.is_some(),
            failed: status.failed,
            failures: status.failures,
            problem: status.problem,
            waits: status.reasons,
            rejected: status.rejected.map(|rejected| (rejected.id, rejected.why)),
        }
    }

    fn role(&self, name: &HostName) -> Role {
        if self.voters.iter().any(|voter| voter == name.as_str()) {
            Role::Voter
        } else if self.mirror.value(&PerHost::Volunteer.of(name.as_str())).is_some() {
            Role::Volunteer
        } else {
            Role::Client
        }
    }

    /// If a host does not list its exporting hosts, all count that offer it one of its topics.
    fn exporters(&self, name: &HostName, record: &ConvergenceRecord) -> BTreeSet<String> {
        if let Some(listed) = &record.collects_from {
            return listed.iter().cloned().collect();
        }

        let settings = self.mirror.settings(name);
        // A host that collects from more than `NAMES_MAX` hosts does not name them. The view then
        // ignores the `where` of its rules, and may name hosts whose exports it leaves out.
        let mut exporters = BTreeSet::new();
        for offer in &self.offers {
            if record.collects.contains(&offer.topic)
                && offer.recipients.as_ref().is_some_and(|it| it.has(name, settings.labels()))
            {
                exporters.insert(offer.from.to_string());
            }
        }
        exporters
    }

    fn rollout(&self, id: u64, record: &DeployRecord) -> Rollout {
        let mut hosts = BTreeMap::new();
        for (name, host) in &self.hosts {
            if host.follows()
                && let Some(step) = self.mirror.step_of(id, name)
            {
                hosts.insert(name.to_string(), step);
            }
        }
        Rollout {
            id,
            message: record.message.clone(),
            step: record.step.zip(record.steps),
            hosts,
            rolled_back: record.rolled_back.is_some(),
        }
    }
}
