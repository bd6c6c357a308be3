//! The read-only data that all parts of the collector share during one step.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use super::input::{AwaitedExport, Input, KnownExports};
use super::occupied::Occupied;
use super::rule_set::Rules;
use crate::exports::{Address, Export, OperatorSettings};
use quorate_base::ident::{HostName, ResourceId};
use quorate_engine::graph::{Collected, Program, RuleOrder};
use quorate_template::matching::ThisHost;

/// The input of one step, together with the compiled rules.
pub(super) struct Context<'a> {
    pub(super) me: &'a ThisHost,
    pub(super) settings: &'a OperatorSettings,
    pub(super) rules: &'a Rules,
    /// The part of the graph file that applies on this host.
    pub(super) program: &'a Program,
    pub(super) local: &'a LocalIndex,
    pub(super) exports: &'a [Arc<Export>],
    pub(super) applied: &'a [Collected],
    pub(super) awaited: &'a [AwaitedExport],
    /// See [`super::Collector::withdrawn`].
    pub(super) withdrawn: &'a BTreeSet<String>,
    /// See [`super::Collector::draining`].
    pub(super) draining: &'a BTreeSet<Address>,
    pub(super) known: KnownExports,
    pub(super) now: Duration,
}

/// What the collector looks up in the local graph file. Each part is computed on first use.
#[derive(Default)]
pub(super) struct LocalIndex {
    occupied: OnceLock<Occupied>,
    pub(super) edges: OnceLock<Followers>,
    pub(super) order: OnceLock<RuleOrder>,
}

/// For each resource, the resources that run directly after it.
pub(super) type Followers = BTreeMap<ResourceId, BTreeSet<ResourceId>>;

impl<'a> Context<'a> {
    /// Creates a context in which no export is withdrawn on purpose or draining.
    pub(super) fn new(
        now: Duration,
        input: &Input<'a>,
        program: &'a Program,
        rules: &'a Rules,
        local: &'a LocalIndex,
    ) -> Self {
        let Input { me, operator_settings: site, exports, applied, awaited, known, .. } = *input;
        static NO_WITHDRAWALS: BTreeSet<String> = BTreeSet::new();
        static NO_EXPORTS: BTreeSet<Address> = BTreeSet::new();
        Context {
            me,
            settings: site,
            rules,
            program,
            local,
            exports,
            applied,
            awaited,
            withdrawn: &NO_WITHDRAWALS,
            draining: &NO_EXPORTS,
            known,
            now,
        }
    }

    /// Adds the exports that operators or a drain have withdrawn on purpose.
    pub(super) fn with_withdrawals(
        self,
        withdrawn: &'a BTreeSet<String>,
        draining: &'a BTreeSet<Address>,
    ) -> Self {
        Context { withdrawn, draining, ..self }
    }

    pub(super) fn export_at(&self, address: &Address) -> Option<&Arc<Export>> {
        let index = self.exports.binary_search_by(|export| export.address.cmp(address)).ok()?;
        Some(&self.exports[index])
    }

    pub(super) fn occupied(&self) -> &Occupied {
        self.local.occupied.get_or_init(|| Occupied::of(self.program))
    }

    pub(super) fn labels_of(&self, host: &HostName) -> &BTreeMap<String, String> {
        static NO_LABELS: BTreeMap<String, String> = BTreeMap::new();
        self.settings.hosts.get(host).map_or(&NO_LABELS, |info| &info.labels)
    }

    /// Whether etcd authentication confirms that the exporting host wrote this export itself.
    pub(super) fn is_proved(&self, export: &Export) -> bool {
        let info = self.settings.hosts.get(&export.address.from);
        info.is_some_and(|info| info.authenticated)
            || self.settings.proved.is_some_and(|since| export.revision >= since)
    }
}
