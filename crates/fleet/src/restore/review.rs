//! Compares what the hosts still use with the restored store, before they accept it.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use quorate_base::ident::{HostName, counted, listed, shown};
use quorate_exchange::deploys::Deploys;
use quorate_exchange::deploys::progress::KnownHost;
use quorate_exchange::exports::operator_settings::hosts::SettingsRecords;
use quorate_exchange::exports::{Address, OperatorSettings, Policy};
use quorate_exchange::jobs::removal;

/// What a host has kept from before the restore.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct HostMemory {
    /// The restored store has its current exports.
    pub(super) has_published: bool,
    pub(super) distrusts_store: bool,
    /// The deploy that it runs.
    pub(super) deploy: Option<u64>,
    /// Its saved copy of all labels and of the export policy.
    pub(super) settings: String,
    pub(super) collected: Vec<CollectedExport>,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct CollectedExport {
    from: String,
    channel: String,
    resource: String,
}

impl CollectedExport {
    pub(super) fn at(address: &Address) -> Self {
        CollectedExport {
            from: address.from.to_string(),
            channel: address.channel.clone(),
            resource: address.id().to_string(),
        }
    }
}

/// The content of the restored store.
pub(super) struct RestoredStore<'a> {
    pub(super) deploys: &'a Deploys,
    pub(super) hosts: &'a BTreeMap<HostName, KnownHost>,
    pub(super) settings: &'a OperatorSettings,
    /// The hosts whose exports have a lease.
    pub(super) present: &'a [HostName],
    pub(super) exports: BTreeSet<CollectedExport>,
}

/// What happens if the hosts accept the store.
#[derive(Debug, Default)]
pub struct Review {
    /// The hosts that still use what they had before the restore.
    pub waiting: Vec<HostName>,
    /// What they would go back to, as sentences.
    pub changes: Vec<String>,
    /// The hosts from which they collect, and which have not published again.
    pub missing_exporters: BTreeSet<String>,
}

/// Says why it is too early for a review. A restored store has the reports and the leases of the
/// snapshot, until their hosts replace them or they expire.
pub(super) fn reason_to_wait(
    store: &RestoredStore<'_>,
    memories: &BTreeMap<HostName, HostMemory>,
) -> Option<String> {
    let mut distrusting = memories.iter().filter(|(_, memory)| memory.distrusts_store).peekable();
    distrusting.peek()?;
    for (name, memory) in distrusting {
        let is_current = |host: &KnownHost| host.distrusts_store() && host.runs() == memory.deploy;
        if memory.has_published && !store.hosts.get(name).is_some_and(is_current) {
            return Some(format!("{name} has not reported to the restored cluster yet"));
        }
    }

    let exporters: BTreeSet<&str> = store.exports.iter().map(|export| &*export.from).collect();
    for name in store.present {
        if exporters.contains(name.as_str()) && !store.hosts.get(name).is_some_and(|it| it.online) {
            return Some(format!("the snapshot's exports from {name} expire within a minute"));
        }
    }
    None
}

impl Review {
    pub(super) fn new(
        store: &RestoredStore<'_>,
        memories: &BTreeMap<HostName, HostMemory>,
    ) -> Self {
        let mut review = Review::default();
        let mut hosts_by_change: BTreeMap<String, Vec<&HostName>> = BTreeMap::new();
        let mut old_settings = BTreeSet::new();
        let back = store.hosts_that_have_published(memories);

        for (name, memory) in memories {
            let Some(host) = store.hosts.get(name) else { continue };
            if !memory.distrusts_store && host.lost_deploy(store.deploys).is_none() {
                continue;
            }
            review.waiting.push(name.clone());
            old_settings.insert(&memory.settings);
            for change in store.change_of_deploy(name, host).into_iter().chain(store.losses(memory))
            {
                hosts_by_change.entry(change).or_default().push(name);
            }
            for export in memory.collected.iter().filter(|it| !back.contains(&*it.from)) {
                review.missing_exporters.insert(export.from.clone());
            }
        }

        for (change, hosts) in hosts_by_change {
            review.changes.push(format!("{} would {change}", listed(hosts)));
        }
        let mut of_settings = BTreeSet::new();
        for text in old_settings {
            let old = SettingsRecords::of_kept(text.as_bytes()).settings();
            of_settings.extend(changes_of_settings(&old, store.settings));
        }
        review.changes.extend(of_settings);
        if !review.waiting.is_empty() {
            review.changes.extend(store.outdated_exports(&back));
        }
        review
    }
}

impl RestoredStore<'_> {
    fn hosts_that_have_published(
        &self,
        memories: &BTreeMap<HostName, HostMemory>,
    ) -> BTreeSet<&str> {
        let mut names = BTreeSet::new();
        for (name, host) in self.hosts {
            let has_no_graph = host.rejects().is_some() && host.runs().is_none();
            let has_published = memories.get(name).is_none_or(|memory| memory.has_published);
            if host.online && host.record.is_some() && has_published && !has_no_graph {
                names.insert(name.as_str());
            }
        }
        names
    }

    fn change_of_deploy(&self, name: &HostName, host: &KnownHost) -> Option<String> {
        if !host.follows() {
            return None;
        }
        let is_lost = host.lost_deploy(self.deploys).is_some();
        let restored = self.deploys.of_host(name).map(|(id, _)| id);
        match (host.runs(), restored) {
            (Some(now), None) => Some(format!("give up deploy {now}, and have none")),
            (Some(now), Some(id)) if is_lost || id < now => {
                Some(format!("go back from deploy {now} to deploy {id}"))
            }
            (now, Some(id)) if now != restored && host.rejects() != restored => {
                Some(format!("apply deploy {id}, which may have been rolled back since"))
            }
            _ => None,
        }
    }

    fn losses(&self, memory: &HostMemory) -> Vec<String> {
        let lost = memory.collected.iter().filter(|export| !self.exports.contains(export));
        by_exporter(lost).into_iter().map(|exports| format!("stop collecting {exports}")).collect()
    }

    /// Permanent exports outlive their host, so the store has them as they were in the snapshot.
    fn outdated_exports(&self, back: &BTreeSet<&str>) -> Vec<String> {
        let outdated = self.exports.iter().filter(|export| !back.contains(&*export.from));
        let sentence = |exports| format!("hosts would get the snapshot's version of {exports}");
        by_exporter(outdated).into_iter().map(sentence).collect()
    }
}

/// Such as `file[a] from h1`, or `7 exports from h2, such as file[b]`.
fn by_exporter<'a>(exports: impl Iterator<Item = &'a CollectedExport>) -> Vec<String> {
    let mut groups: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for export in exports {
        groups.entry(&export.from).or_default().push(&export.resource);
    }

    let mut texts = Vec::new();
    for (host, resources) in groups {
        let first = shown(resources[0]);
        texts.push(match resources.len() {
            1 => format!("{first} from {host}"),
            count => format!("{} from {host}, such as {first}", counted(count, "export")),
        });
    }
    texts
}

fn changes_of_settings(old: &OperatorSettings, restored: &OperatorSettings) -> Vec<String> {
    let mut changes = Vec::new();
    if !old.complete {
        return changes;
    }
    if old.policy != restored.policy {
        changes.push(match restored.policy {
            Policy::Absent => "the export policy would be removed".to_owned(),
            _ => "the export policy would go back; see `quorate exports policy show`".to_owned(),
        });
    }

    for host in old.hosts.keys().chain(restored.hosts.keys()) {
        let is_removed = |site: &OperatorSettings| site.labels(host).contains_key(removal::LABEL);
        match (old.is_decommissioned(host), restored.is_decommissioned(host)) {
            (true, false) => changes.push(format!("{host} would no longer count as removed")),
            (false, true) => changes.push(format!("{host} would count as removed again")),
            (true, true) if is_removed(old) && !is_removed(restored) => changes.push(format!(
                "{host} stays removed, but its labels and exports are back in the store; run \
                 `quorate host remove {host}` again"
            )),
            (true, true) => {}
            (false, false) => {
                changes.extend(changes_of_labels(host, &old.labels(host), &restored.labels(host)));
            }
        }
    }
    changes
}

fn changes_of_labels(
    host: &HostName,
    old: &BTreeMap<String, String>,
    restored: &BTreeMap<String, String>,
) -> Vec<String> {
    let mut changes = Vec::new();
    for (key, value) in old {
        match restored.get(key) {
            None => changes.push(format!("{host} would lose the label {key}={value}")),
            Some(earlier) if earlier != value => {
                changes.push(format!("{host} would go back from {key}={value} to {key}={earlier}"));
            }
            Some(_) => {}
        }
    }
    for (key, value) in restored.iter().filter(|(key, _)| !old.contains_key(*key)) {
        changes.push(format!("{host} would get the label {key}={value} back"));
    }
    changes
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_exchange::deploys::DeployRecord;
    use quorate_exchange::exports::HostInfo;
    use quorate_exchange::exports::convergence::{ConvergenceRecord, DeployStatus, Problem};

    fn name(text: &str) -> HostName {
        HostName::parse(text).unwrap()
    }

    fn export(from: &str) -> CollectedExport {
        CollectedExport { from: from.into(), channel: String::new(), resource: "file[a]".into() }
    }

    /// h1 and h2 run `deploy`, and collect from `exporter`. The store has deploy 1 and h2's export.
    fn review(deploy: u64, exporter: &str, has_published: bool) -> Review {
        let status = DeployStatus {
            follows: true,
            id: Some(deploy),
            problem: Some(Problem::Store.into()),
            ..DeployStatus::default()
        };
        let record = ConvergenceRecord::new(1, "", false).with_deploy(status);

        let mut hosts = BTreeMap::new();
        let mut memories = BTreeMap::new();
        for host in ["h1", "h2"] {
            hosts.insert(name(host), KnownHost { online: true, record: Some(record.clone()) });
            let collected = vec![export(exporter)];
            memories.insert(
                name(host),
                HostMemory {
                    has_published,
                    distrusts_store: true,
                    collected,
                    ..HostMemory::default()
                },
            );
        }
        let store = RestoredStore {
            deploys: &Deploys::default().with([(1, DeployRecord::new("", 0, 0, "ann", 0))]),
            hosts: &hosts,
            settings: &OperatorSettings::default(),
            present: &[],
            exports: [export("h2")].into(),
        };
        Review::new(&store, &memories)
    }

    #[test]
    fn hosts_without_newer_data_have_nothing_to_lose() {
        let review = review(1, "h2", true);
        assert_eq!(review.waiting.len(), 2);
        assert!(review.changes.is_empty() && review.missing_exporters.is_empty(), "{review:?}");
    }

    #[test]
    fn older_deploy_and_lost_exports_are_named() {
        let review = review(4, "h3", true);
        let wanted = [
            "h1 and h2 would go back from deploy 4 to deploy 1",
            "h1 and h2 would stop collecting file[a] from h3",
        ];
        assert_eq!(review.changes, wanted);
        assert_eq!(review.missing_exporters, ["h3".to_owned()].into());
    }

    #[test]
    fn export_from_the_snapshot_does_not_count_as_published() {
        assert_eq!(review(1, "h2", false).missing_exporters, ["h2".to_owned()].into());
    }

    #[test]
    fn forgotten_policy_lockout_and_label_are_named() {
        let mut old = OperatorSettings {
            complete: true,
            policy: Policy::Rules(Vec::new()),
            ..OperatorSettings::default()
        };
        let labels = [("role".to_owned(), "db".to_owned())].into();
        old.hosts.insert(name("h1"), HostInfo { labels, ..HostInfo::default() });
        old.hosts.insert(name("h2"), HostInfo { decommissioned: true, ..HostInfo::default() });

        let wanted = [
            "the export policy would be removed",
            "h1 would lose the label role=db",
            "h2 would no longer count as removed",
        ];
        assert_eq!(changes_of_settings(&old, &OperatorSettings::default()), wanted);
    }
}
