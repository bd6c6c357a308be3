//! Finds the exports that a deploy takes from offline hosts, which cannot withdraw them.
//!
//! Only a clear move lets the deploy withdraw such an export. A host may also lose it by a typo,
//! and while that host is offline, nothing could publish a permanent export again.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::{Preview, Programs, this_host};
use crate::desired;
use crate::exchange::records::record::Life;
use crate::exchange::{Address, ExportTopic};
use quorate_base::ident::HostName;
use quorate_resources::graph::Program;

/// An export that passes from an offline host to another host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExportMove {
    pub old: Address,
    pub new: Address,
}

/// The published exports that offline hosts no longer declare after a deploy.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StrandedExports {
    pub moves: Vec<ExportMove>,
    /// The others, unless they expire with their host's session.
    pub staying: Vec<Address>,
}

/// The hosts that lose and gain the exports with one topic and name.
#[derive(Default)]
struct Handover {
    /// The lifetime is unknown if an earlier deploy has dropped the export.
    lost: Vec<(Address, Option<Life>)>,
    gained: Vec<Address>,
    /// Whether an online host declares such an export after the deploy.
    has_successor: bool,
}

impl Preview<'_> {
    pub fn stranded(&self, offline: &BTreeSet<&HostName>) -> StrandedExports {
        let mut stranded = StrandedExports::default();
        let stored = self.scene.exports.iter().map(|export| &export.address);
        let stored = BTreeSet::from_iter(stored.filter(|address| offline.contains(&address.from)));
        if stored.is_empty() {
            return stranded;
        }

        let mut handovers: BTreeMap<(ExportTopic, String), Handover> = BTreeMap::new();
        for (host, Programs { before, after }) in &self.scene.hosts {
            let (old, new) = (self.declared(host, before), self.declared(host, after));
            if offline.contains(host) {
                let own = stored.iter().filter(|address| address.from == *host);
                for &address in own.filter(|address| !new.contains_key(address)) {
                    let key = (address.slot(), address.name.clone());
                    let lost = (address.clone(), old.get(address).copied());
                    handovers.entry(key).or_default().lost.push(lost);
                }
                continue;
            }
            for address in new.into_keys() {
                let handover = handovers.entry((address.slot(), address.name.clone())).or_default();
                handover.has_successor = true;
                if !old.contains_key(&address) {
                    handover.gained.push(address);
                }
            }
        }

        for Handover { lost, gained, has_successor } in handovers.into_values() {
            // With fewer successors, it is unclear which of the exports has moved.
            if lost.len() <= gained.len() {
                let pairs = lost.into_iter().zip(gained);
                stranded.moves.extend(pairs.map(|((old, _), new)| ExportMove { old, new }));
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
    use crate::deploy::preview::Scene;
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
            ("on1", "on2", "permanent", ""),
        ] {
            assert_eq!(stranded(before, after, lifetime), wanted, "{before} -> {after}");
        }
    }
}
