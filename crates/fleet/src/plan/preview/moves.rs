//! Finds the exports that a deploy moves to another host. An offline host cannot withdraw its own.
//!
//! Only a clear move lets the voters withdraw such an export. A host may also lose it by a typo,
//! and while that host is offline, nothing could publish a permanent export again.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::{Preview, Programs, this_host};
use quorate_base::ident::HostName;
use quorate_engine::graph::Program;
use quorate_exchange::deploys::export_move::ExportMove;
use quorate_exchange::desired;
use quorate_exchange::exports::records::record::Life;
use quorate_exchange::exports::{Address, ExportTopic};

/// The published exports that their hosts no longer declare after a deploy.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StrandedExports {
    pub moves: Vec<ExportMove>,
    /// The others of offline hosts, unless they expire with their host's session.
    pub staying: Vec<Address>,
}

/// The hosts that lose and gain the exports with one topic and name.
#[derive(Default)]
struct Handover {
    /// The lifetime is unknown if an earlier deploy has dropped the export.
    lost: Vec<(Address, Option<Life>)>,
    /// A host that has just died still counts as online.
    lost_online: Vec<Address>,
    gained: Vec<Address>,
    /// Whether an online host declares such an export after the deploy.
    has_successor: bool,
}

impl Preview<'_> {
    pub fn stranded(&self, offline: &BTreeSet<&HostName>) -> StrandedExports {
        let mut stranded = StrandedExports::default();
        let remaining = BTreeSet::from_iter(self.after.iter().map(|export| &export.address));
        let mut leaving: BTreeMap<&HostName, Vec<&Address>> = BTreeMap::new();
        for export in self.scene.exports.iter() {
            if !remaining.contains(&export.address) {
                leaving.entry(&export.address.from).or_default().push(&export.address);
            }
        }
        if leaving.is_empty() {
            return stranded;
        }

        let mut handovers: BTreeMap<(ExportTopic, String), Handover> = BTreeMap::new();
        for (host, Programs { before, after }) in &self.scene.hosts {
            let (old, new) = (self.declared(host, before), self.declared(host, after));
            let own = leaving.get(host).into_iter().flatten();
            for &address in own.filter(|address| !new.contains_key(address)) {
                let handover =
                    handovers.entry((address.topic(), address.name.clone())).or_default();
                if offline.contains(host) {
                    handover.lost.push((address.clone(), old.get(address).copied()));
                } else if old.contains_key(address) {
                    handover.lost_online.push(address.clone());
                }
            }
            for address in new.into_keys().filter(|_| !offline.contains(host)) {
                let handover =
                    handovers.entry((address.topic(), address.name.clone())).or_default();
                handover.has_successor = true;
                if !old.contains_key(&address) {
                    handover.gained.push(address);
                }
            }
        }

        for Handover { lost, lost_online, gained, has_successor } in handovers.into_values() {
            // With fewer successors, it is unclear which of the exports has moved.
            if lost.len() <= gained.len() {
                let all = lost.into_iter().map(|(old, _)| old).chain(lost_online);
                stranded.moves.extend(all.zip(gained).map(|(old, new)| ExportMove { old, new }));
                continue;
            }
            // A preview does not know all exports, such as those of a Puppet catalog. So one that
            // neither deploy declares is named only if it competes with another.
            for (address, life) in lost {
                if life.map_or(has_successor, |life| life != Life::Session) {
                    stranded.staying.push(address);
                }
            }
        }
        stranded
    }

    fn declared(&self, host: &HostName, program: &Arc<Program>) -> BTreeMap<Address, Life> {
        let site = &self.scene.site;
        let exports = desired::exports(program, &this_host(site, host), &site.policy);
        exports.iter().map(|export| (export.address(host), export.life)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::preview::Scene;
    use quorate_site::yaml;

    fn program(exporters: &str, lifetime: &str) -> Arc<Program> {
        let text = format!(
            "graph: g\nresources:\n  kv: [{{name: database, value: x, hosts: [{exporters}], \
             export: {{lifetime: {lifetime}}}}}]\n"
        );
        Arc::new(yaml::parse(&text).0.unwrap())
    }

    /// The hosts `off1` and `off2` are offline.
    fn stranded(before: &str, after: &str, lifetime: &str) -> String {
        let hosts = ["off1", "off2", "on1", "on2"].map(|name| HostName::parse(name).unwrap());
        let programs =
            Programs { before: program(before, lifetime), after: program(after, lifetime) };
        let mut scene = Scene::default();
        scene.hosts.extend(hosts.iter().map(|host| (host.clone(), programs.clone())));
        scene.exports = Preview::of(&scene).before.into();

        let found = Preview::of(&scene).stranded(&hosts[..2].iter().collect());
        let moves = found.moves.iter().map(|it| format!("{} to {}", it.old.from, it.new.from));
        let staying = found.staying.iter().map(|address| format!("{} stays", address.from));
        Vec::from_iter(moves.chain(staying)).join(", ")
    }

    #[test]
    fn only_a_clear_move_withdraws_an_offline_export() {
        for (before, after, lifetime, wanted) in [
            ("off1", "on1", "permanent", "off1 to on1"),
            ("off1", "on1", "session", "off1 to on1"),
            ("off1, off2", "on1, on2", "permanent", "off1 to on1, off2 to on2"),
            ("off1", "typo", "permanent", "off1 stays"),
            ("off1", "typo", "session", ""),
            ("off1", "off2", "permanent", "off1 stays"),
            ("off1, on1", "on1", "permanent", "off1 stays"),
            ("off1, off2", "on1", "permanent", "off1 stays, off2 stays"),
            ("off1", "off1, on1", "permanent", ""),
            // The old host may have died a moment ago.
            ("on1", "on2", "permanent", "on1 to on2"),
        ] {
            assert_eq!(stranded(before, after, lifetime), wanted, "{before} -> {after}");
        }
    }
}
