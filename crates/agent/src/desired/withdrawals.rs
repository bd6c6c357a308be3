//! Joins what deploys, labels and the export policy have withdrawn.

use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use super::Desired;
use quorate_engine::undo::Deselections;

/// The event loop asks after each event, so the result is kept until an input changes.
#[derive(Default)]
pub(super) struct Withdrawals {
    by_deploys: Arc<BTreeSet<String>>,
    /// The number of the running deploy when `all` was computed.
    deploy: u64,
    all: Arc<BTreeSet<String>>,
    /// A digest of the labels of all hosts, and of the policy.
    settings_digest: u64,
}

impl Desired {
    /// Takes the exports that the stored deploys have withdrawn.
    pub fn set_withdrawn_by_deploys(&mut self, withdrawn: Arc<BTreeSet<String>>) {
        let known = &self.withdrawals;
        if !Arc::ptr_eq(&known.by_deploys, &withdrawn) || known.deploy != self.running_deploy() {
            self.withdrawals.by_deploys = withdrawn;
            self.recompute_withdrawn_exports();
        }
    }

    fn running_deploy(&self) -> u64 {
        self.source().deploy.as_ref().map_or(0, |deploy| deploy.id)
    }

    /// Call this when the deploys or the settings of the cluster have changed.
    pub(super) fn recompute_withdrawn_exports(&mut self) {
        let operator_settings = &self.inputs.operator_settings;
        let mut settings = DefaultHasher::new();
        (operator_settings.complete, operator_settings.policy_revision).hash(&mut settings);
        for (host, info) in &operator_settings.hosts {
            (host, &info.labels, &info.former_labels).hash(&mut settings);
        }
        self.withdrawals.settings_digest = settings.finish();
        self.withdrawals.deploy = self.running_deploy();

        let all =
            operator_settings.withdrawn(&self.withdrawals.by_deploys, self.withdrawals.deploy);
        if all != *self.withdrawals.all {
            self.withdrawals.all = Arc::new(all);
            self.active.planner.set_withdrawn(self.withdrawals.all.clone());
            if self.collects() {
                self.plan_again();
            }
        }
    }

    /// What the undos need to know about the exports.
    pub(crate) fn deselections(&self) -> Deselections {
        // Only a host with rules plans its undos again when an export is withdrawn.
        if self.source().undo_policy().is_none_or(|policy| policy.rules.is_empty()) {
            return Deselections::default();
        }
        Deselections {
            withdrawn: self.withdrawals.all.clone(),
            selector_digest: self.withdrawals.settings_digest ^ self.planner().exclusions_digest(),
        }
    }
}
