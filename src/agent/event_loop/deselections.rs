//! Gathers the exports that a person has taken away from this host, for its undos.

use super::Agent;
use quorate_resources::undo::Deselections;

impl Agent {
    pub(super) fn deselections(&self) -> Deselections {
        // Only a host with rules plans again when an export is withdrawn.
        if self.desired.source().undo_policy().is_none_or(|policy| policy.rules.is_empty()) {
            return Deselections::default();
        }

        let hosts = self.desired.inputs().site.hosts.iter();
        let removed = hosts.filter(|(_, host)| host.decommissioned);
        Deselections {
            withdrawn: self.deploys.as_ref().map(|it| it.withdrawn()).unwrap_or_default(),
            removed_hosts: removed.map(|(name, _)| name.to_string()).collect(),
        }
    }
}
