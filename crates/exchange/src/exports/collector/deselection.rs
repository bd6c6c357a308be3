//! Tells whether a person has deselected an export, for the undos and for the guards.
//!
//! Labels and the export policy also change when the store is restored or emptied. So they count
//! only if they follow from those under which the export was last selected.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use super::export::subject_of;
use super::identity::is_named;
use super::judgements::{Judgements, Verdict};
use super::{Collector, CompiledRule, Context, Rule, Rules};
use crate::exports::operator_settings::policy::Ruling;
use crate::exports::publish::wanted::{self, WantedExport};
use crate::exports::{Address, Content, Export, OperatorSettings};
use quorate_base::ident::{HostName, ResourceId};
use quorate_base::spec::HostSelector;
use quorate_base::spec::rule::Own;
use quorate_engine::graph::Program;
use quorate_engine::undo::Selector;
use quorate_kinds::ledger::{self, CollectedFrom, SelectionBasis};
use quorate_template::matching::{ThisHost, is_among};

const DROP_SEPARATOR: &str = " -> ";

/// Among the withdrawals of a change, this entry says that its user has confirmed the loss of an
/// export or a topic, although the rule's `expect` forbids it.
pub fn confirmed_drop(path: &str, rule: &str) -> String {
    format!("{path}{DROP_SEPARATOR}{rule}")
}

/// The path and the rule of a [`confirmed_drop`].
pub fn parse_confirmed_drop(entry: &str) -> Option<(&str, &str)> {
    entry.rsplit_once(DROP_SEPARATOR)
}

/// `None` for a host without labels.
pub(super) fn digest_of_labels(labels: &BTreeMap<String, String>) -> Option<String> {
    let text = || serde_json::json!(labels).to_string();
    (!labels.is_empty()).then(|| format!("{:.16}", ledger::digest(text())))
}

/// The rules of a host and their verdicts, as of one step of the [`Collector`].
struct RuleSelector {
    me: ThisHost,
    site: Arc<OperatorSettings>,
    rules: Arc<Rules>,
    judgements: Judgements,
    /// The program of a host that runs its own file. No command records what an edit withdraws.
    own_program: Option<Arc<Program>>,
    own_exports: OnceLock<Vec<WantedExport>>,
}

impl Collector {
    /// `None` before the first step.
    pub fn selector(&self, own_program: Option<Arc<Program>>) -> Option<Arc<dyn Selector>> {
        let (me, site) = self.compiled_for.clone()?;
        Some(Arc::new(RuleSelector {
            me,
            site,
            rules: Arc::clone(&self.rules),
            judgements: self.judgements.clone(),
            own_program,
            own_exports: OnceLock::new(),
        }))
    }
}

impl Selector for RuleSelector {
    fn has_deselected(&self, resource: &ResourceId, from: &CollectedFrom, export: &str) -> bool {
        let Some((basis, address)) = from.selected_with.as_ref().zip(Address::from_path(export))
        else {
            return false;
        };
        let mut rules = self.rules.all.iter().filter(|rule| makes_resources(rule));
        if !rules.any(|rule| rule.covers(&address.channel, &address.kind)) {
            return true;
        }

        let Ok(policy) = &*self.rules.policy else { return false };
        let knows_labels = self.labels_follow_from(basis, &self.me.host)
            && self.labels_follow_from(basis, &address.from);
        if !self.site.complete || !knows_labels {
            return false;
        }
        if let Ruling::Denied(_) = policy.ruling(&address, &self.site.labels(&address.from)) {
            return self.site.policy_revision >= basis.policy;
        }

        match self.judgements.find(&address) {
            Some((export, verdicts)) => !self.selects(export, verdicts, resource, &from.rule),
            None => self.is_dropped_by_edit(&address) || !self.may_select_missing(address),
        }
    }
}

/// Whether the `where` of a rule could hold for an export of which only the address is known.
pub(super) fn may_select_missing(
    rule: &CompiledRule,
    address: &Address,
    site: &OperatorSettings,
    me: &ThisHost,
) -> bool {
    let export = Export {
        address: address.clone(),
        content: Content::Unknown(String::new()),
        revision: 0,
        labels: BTreeMap::new(),
        to: HostSelector::everybody(),
    };
    rule.filter.may_hold_for_missing(&subject_of(&export, &site.labels(&address.from)), me)
}

/// A rule with `gather` makes no resource of a single export.
fn makes_resources(rule: &Rule) -> bool {
    !matches!(rule, Rule::Full(rule) if rule.gather.is_some())
}

impl RuleSelector {
    /// Whether a host has the labels of `basis`, or a person has replaced those.
    fn labels_follow_from(&self, basis: &SelectionBasis, host: &HostName) -> bool {
        let recorded = basis.labels.get(host.as_str());
        let Some(info) = self.site.hosts.get(host) else { return recorded.is_none() };
        let mut versions = info.former_labels.iter().chain([&info.labels]);
        versions.any(|labels| digest_of_labels(labels).as_ref() == recorded)
    }

    /// Whether the rules still select an export that is there, for `resource`.
    fn selects(
        &self,
        export: &Export,
        verdicts: &[Verdict],
        resource: &ResourceId,
        earlier_rule: &str,
    ) -> bool {
        if !is_among(&export.to, &self.me.host, &self.me.labels) {
            return false;
        }
        let labels = self.site.labels(&export.address.from);
        let subject = subject_of(export, &labels);
        let is_readable = matches!(export.content, Content::Fields(_));
        let made = Vec::from_iter(verdicts.iter().filter_map(Verdict::candidate));
        let is_made_into_another = !made.is_empty()
            && made.iter().all(|candidate| candidate.id != *resource)
            && !verdicts.iter().any(|verdict| matches!(verdict, Verdict::Held(_)));

        self.rules_for(&export.address).any(|rule| {
            let Rule::Full(rule) = rule else { return !is_made_into_another };
            // An error in a condition must not cause an undo.
            let matches = match rule.filter.test(&subject, &self.me) {
                None => true,
                Some(miss) if miss.skipped => true,
                Some(_) => !is_readable && rule.filter.may_hold_for_missing(&subject, &self.me),
            };
            // A rule loses an export to an earlier one if they are merely reordered.
            let is_same_rule = is_named(&rule.declared) && *rule.declared.id == *earlier_rule;
            matches && (is_same_rule || !is_made_into_another)
        })
    }

    fn may_select_missing(&self, address: Address) -> bool {
        self.rules_for(&address).any(|rule| match rule {
            Rule::Mgmt(_) => true,
            Rule::Full(rule) => may_select_missing(rule, &address, &self.site, &self.me),
        })
    }

    /// The rules that could make a resource of this export, whatever their `where` says.
    fn rules_for(&self, address: &Address) -> impl Iterator<Item = &Rule> {
        let is_own = address.from == self.me.host;
        self.rules.all.iter().filter(move |rule| {
            let is_wrong_side = match rule {
                Rule::Mgmt(_) => false,
                Rule::Full(rule) => {
                    matches!((rule.declared.own, is_own), (Own::Exclude, true) | (Own::Only, false))
                }
            };
            makes_resources(rule) && rule.covers(&address.channel, &address.kind) && !is_wrong_side
        })
    }

    /// Whether this is an export of this host that its own file no longer declares.
    fn is_dropped_by_edit(&self, address: &Address) -> bool {
        let Some(program) = self.own_program.as_ref().filter(|_| address.from == self.me.host)
        else {
            return false;
        };
        let wanted =
            self.own_exports.get_or_init(|| wanted::wanted(program, &self.me, &self.site.policy));
        // An export with a problem may lack its real name.
        let may_be_it = |export: &WantedExport| {
            export.topic() == address.topic()
                && (export.name == address.name || export.problem.is_some())
        };
        !wanted.iter().any(may_be_it)
    }
}

impl Context<'_> {
    /// Whether a person has confirmed that this rule loses the export.
    pub(super) fn is_drop_confirmed(&self, rule: &str, export: &Address) -> bool {
        let is_confirmed = |path: &String| self.withdrawn.contains(&confirmed_drop(path, rule));
        !self.withdrawn.is_empty() && export.paths().iter().any(is_confirmed)
    }
}
