//! A collect rule: its parts from `quorate_base::spec::rule`, and the values of its site.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::{Bindings, Scope};
use quorate_base::diag::Span;
use quorate_base::spec::rule::{
    Allowance, Conflict, Expect, Gather, Gone, Own, Reference, Take, Wait, Where, label, mention,
};
use quorate_base::spec::{HostSelector, Meta, Value};

/// One rule from the list `collect` in a graph file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CollectRule {
    /// A rule in the format of mgmt, `{kind, pattern}`. It selects every export of the kind.
    /// Despite its name, `pattern` is not a filter: it sets the target directory of a `file`.
    Mgmt {
        /// The resource kind that the rule selects.
        kind: String,
        /// The directory for collected files, with a trailing slash. It replaces the directory in
        /// the exported path.
        pattern: Option<String>,
        /// The position of the rule in the file.
        span: Span,
    },
    /// A rule that selects and rewrites exports.
    Full(Arc<FullRule>),
}

impl CollectRule {
    /// Whether the rule may select exports of this kind.
    pub fn takes(&self, kind: &str) -> bool {
        match self {
            CollectRule::Mgmt { kind: own, .. } => own == kind,
            CollectRule::Full(rule) => match &rule.gather {
                Some(gather) => gather.id.kind() == kind,
                None => rule.kinds.iter().any(|own| own == kind),
            },
        }
    }
}

/// A collect rule that can filter and rewrite exports.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FullRule {
    /// The name by which messages and other rules refer to this rule. It is set with the key
    /// `rule`. By default, a rule is named after its position, such as `collect[2]`.
    pub id: Arc<str>,
    /// The hosts that use the rule. `None` means all hosts.
    pub hosts: Option<HostSelector>,
    /// The resource kinds that the rule selects.
    pub kinds: Vec<String>,
    /// The channels that the rule selects exports from.
    pub channels: Vec<String>,
    /// Whether the rule selects the collecting host's own exports.
    pub own: Own,
    /// The condition that an export must meet to be selected.
    pub filter: Where,
    /// Whether later rules skip the exports that this rule selects.
    pub last: bool,
    /// The exported fields that the rule keeps.
    pub take: Take,
    /// The template for the collected resource's name on this host.
    pub name: Option<String>,
    /// The target directory. It replaces the directory part of an exported path, as `pattern` does
    /// in mgmt.
    pub into: Option<String>,
    /// Fields that the rule sets. Their string values are templates.
    pub set: BTreeMap<String, Value>,
    /// Fields that the rule removes.
    pub unset: Vec<String>,
    /// The meta parameters of the collected resources.
    pub meta: Arc<Meta>,
    /// All paths of the collected resources must stay inside this directory.
    pub within: Option<String>,
    /// The risky effects that the rule explicitly allows.
    pub allow: BTreeSet<Allowance>,
    /// Which host wins if several hosts export one resource with different values.
    pub conflict: Conflict,
    /// What happens to a resource whose export was withdrawn.
    pub gone: Gone,
    /// The expected number of exports.
    pub expect: Expect,
    /// How long the rule waits for more changes. With `None`, it applies changes immediately.
    pub wait: Option<Wait>,
    /// The collected resources run after the resources in this list.
    pub after: Vec<Reference>,
    /// The collected resources run before the resources in this list.
    pub before: Vec<Reference>,
    /// Like `before`, but a change in a collected resource also refreshes everything in this list.
    pub notify: Vec<Reference>,
    /// If set, the rule combines all selected exports into a single resource.
    pub gather: Option<Gather>,
    /// The lists that `gather` reads by their names; see [`FullRule::unfold`].
    pub lists: Vec<NamedList>,
    /// Set for a rule that stands for a list of another one: that rule's name.
    pub list_of: Option<Arc<str>>,
    /// The values of the site that the templates read. `None` for a rule outside a site.
    pub bindings: Option<Arc<Bindings>>,
    /// The position of the rule in the file.
    pub span: Span,
}

/// One entry of a rule's `lists`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NamedList {
    pub name: String,
    pub filter: Where,
    pub expect: Expect,
}

/// All that a site contributes to a gathered resource. The rest comes from the exports.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GatherTemplate {
    pub fields: BTreeMap<String, Value>,
    pub bindings: Option<Arc<Bindings>>,
    /// Whether it was written for named lists.
    pub has_lists: bool,
}

impl FullRule {
    /// Turns each list into a rule `RULE.LIST`, so that guards, drains and explanations treat it
    /// like any other. Those select the exports, and this rule only makes the resource.
    pub fn unfold(mut self) -> Vec<CollectRule> {
        let mut rules = Vec::new();
        for list in &self.lists {
            let filter = match &self.filter {
                Where::All(common) if common.is_empty() => list.filter.clone(),
                common => Where::All(vec![common.clone(), list.filter.clone()]),
            };
            rules.push(FullRule {
                id: self.id_of_list(list),
                filter,
                expect: list.expect,
                lists: Vec::new(),
                list_of: Some(self.id.clone()),
                ..self.clone()
            });
        }
        if !rules.is_empty() {
            self.channels.clear();
        }
        rules.insert(0, self);
        rules.into_iter().map(|rule| CollectRule::Full(Arc::new(rule))).collect()
    }

    pub fn id_of_list(&self, list: &NamedList) -> Arc<str> {
        format!("{}.{}", self.id, list.name).into()
    }

    /// The name of the list that this rule stands for.
    pub fn list_name(&self) -> Option<&str> {
        self.id.strip_prefix(&**self.list_of.as_ref()?)?.strip_prefix('.')
    }

    /// The name of the rule that makes resources from the exports that this one selects.
    pub fn maker(&self) -> &Arc<str> {
        self.list_of.as_ref().unwrap_or(&self.id)
    }

    /// What the templates in `gather` can read.
    pub fn gather_scope(&self) -> Scope {
        if self.lists.is_empty() { Scope::Gather } else { Scope::Lists }
    }

    /// `None` for a rule without `gather`.
    pub fn gather_template(&self) -> Option<GatherTemplate> {
        let fields = self.gather.as_ref()?.fields.clone();
        Some(GatherTemplate {
            fields,
            bindings: self.bindings.clone(),
            has_lists: !self.lists.is_empty(),
        })
    }

    /// Whether `other`, another version of this rule, selects the same exports.
    pub fn takes_as(&self, other: &FullRule) -> bool {
        self.id == other.id
            && self.hosts == other.hosts
            && self.kinds == other.kinds
            && self.channels == other.channels
            && (self.own, self.last) == (other.own, other.last)
            && self.filter == other.filter
            && self.lists == other.lists
    }

    /// Creates a rule that collects all exports of these kinds from the default channel, and does
    /// not rewrite them.
    pub fn new(id: &str, kinds: Vec<String>, span: Span) -> Self {
        FullRule {
            id: id.into(),
            hosts: None,
            kinds,
            channels: vec!["default".to_owned()],
            own: Own::Include,
            filter: Where::All(Vec::new()),
            last: true,
            take: Take::All,
            name: None,
            into: None,
            set: BTreeMap::new(),
            unset: Vec::new(),
            meta: Arc::default(),
            within: None,
            allow: BTreeSet::new(),
            conflict: Conflict::Hold,
            gone: Gone::Undo,
            expect: Expect::default(),
            wait: None,
            after: Vec::new(),
            before: Vec::new(),
            notify: Vec::new(),
            gather: None,
            lists: Vec::new(),
            list_of: None,
            bindings: None,
            span,
        }
    }

    /// The rule's name for tables, such as `rule vhosts`, or `collect[2]` for an unnamed rule.
    pub fn label(&self) -> String {
        label(&self.id)
    }

    /// The rule's name for messages. See [`mention`].
    pub fn mention(&self) -> String {
        mention(&self.id)
    }
}
