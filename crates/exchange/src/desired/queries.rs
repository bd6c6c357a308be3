//! What the agent can ask the [`Planner`] about its last step.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use super::Planner;
use crate::exports::collector::kept::KeepCause;
use crate::exports::collector::outcome::KeptHosts;
use crate::exports::collector::{CollectedList, CollectorStep, RuleDelay};
use crate::exports::{Address, Export};
use quorate_base::ident::ResourceId;
use quorate_base::spec::UndoPolicy;
use quorate_engine::graph::{Collected, Graph, Program};
use quorate_engine::undo::Selector;
use quorate_kinds::kind::Origin;
use quorate_kinds::ledger::CollectedFrom;
use quorate_template::matching::ThisHost;

impl Planner {
    /// The newest graph.
    pub fn graph(&self) -> &Arc<Graph> {
        &self.graph
    }

    /// Whether the last plan was computed from this version of the program, and for `me`.
    pub fn has_planned(&self, version: u64, me: &ThisHost) -> bool {
        self.built_from.input.as_ref().is_some_and(|last| last.version == version && last.me == *me)
    }

    /// The members of each collected list, for the exporting hosts.
    pub fn lists(&self) -> &[CollectedList] {
        &self.collector.lists
    }

    /// The resources that this host has collected from other hosts and now applies.
    pub fn collected(&self) -> &[Collected] {
        &self.built_from.collected
    }

    /// The resources of the graph that the rules of `policy` have made, each with its source.
    pub fn sources(&self, policy: &UndoPolicy) -> BTreeMap<ResourceId, CollectedFrom> {
        let mut sources = self.collector.sources(policy);
        let vertices = &self.graph.vertices;
        sources
            .retain(|id, _| vertices.get(id).is_some_and(|vertex| vertex.origin != Origin::Local));
        sources
    }

    /// The collected resources that need no undo, because their rule keeps them or removes them.
    pub fn released(&self, policy: &UndoPolicy) -> BTreeSet<ResourceId> {
        let is_released = |resource: &&Collected| {
            let rule = resource.rule.as_ref();
            resource.gone || rule.is_some_and(|rule| !policy.rules.contains_key(rule))
        };
        self.built_from
            .collected
            .iter()
            .filter(is_released)
            .map(|resource| resource.id.clone())
            .collect()
    }

    /// See `Collector::selector`.
    pub fn selector(&self, own_program: Option<Arc<Program>>) -> Option<Arc<dyn Selector>> {
        self.collector.selector(own_program)
    }

    /// A digest of the exports that exist, but from which this host is excluded.
    pub fn exclusions_digest(&self) -> u64 {
        self.collector_status.exclusions_digest
    }

    /// The sorted names of the hosts whose exports this host applies.
    pub fn exporters(&self) -> &[String] {
        &self.results.exporting_hosts
    }

    /// See `Collector::selected_names`.
    pub fn selected_names(&self) -> Option<&BTreeSet<String>> {
        self.results.selected_names.as_ref()
    }

    /// Why this host still applies the entry of a withdrawn export.
    pub fn keep_cause(&self, export: &Address) -> Option<KeepCause> {
        self.collector.keep_cause(export, &self.built_from.collected)
    }

    /// See `Collector::last_step`.
    pub fn last_step(&self) -> CollectorStep {
        self.collector.last_step()
    }

    /// The rules that may have an entry of one of these exports; see
    /// `Collector::rules_with_entry`.
    pub fn rules_with_entries(
        &self,
        exports: &[Address],
        applied: Option<CollectorStep>,
    ) -> Option<BTreeSet<Arc<str>>> {
        let mut rules = BTreeSet::new();
        for export in exports {
            rules.extend(self.collector.rules_with_entry(export, applied)?);
        }
        Some(rules)
    }

    /// See `Collection::kept_hosts`.
    pub fn kept_hosts(&self) -> &KeptHosts {
        &self.results.kept_hosts
    }

    /// The earlier exports that the rules keep applying instead of the present ones.
    pub fn kept_exports(&self) -> impl Iterator<Item = &Arc<Export>> {
        self.collector.kept_exports()
    }

    /// The time at which [`Planner::step`] must be called again, even if the input is unchanged.
    /// The time is on the same clock as the parameter `now` of `step`.
    pub fn next_step_at(&self) -> Option<Duration> {
        self.collector_status.next_step_at
    }

    /// Whether the agent still has to read some exports that its rules could select.
    pub fn is_unread(&self) -> bool {
        self.collector_status.has_unread_exports
    }

    /// Whether a collect rule is delaying an update, as in `Collection::is_waiting`.
    pub fn is_waiting(&self) -> bool {
        self.collector_status.is_delaying_change
    }

    /// The changes that the rules have held back in the last step.
    pub fn delays(&self) -> &[RuleDelay] {
        self.collector.delays()
    }

    /// The number of exports that were checked against the rules in the last step. Unchanged
    /// exports are not checked again.
    pub fn judged(&self) -> usize {
        self.collector_status.checked_exports
    }
}
