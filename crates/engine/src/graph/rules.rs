//! The places of the collect rules in a graph.
//!
//! The resources of a rule come and go with the exports, and so do their edges. The rule's place
//! lasts as long as the rule. It is no vertex, because it never runs and counts as no resource.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::{Program, stated_edges};
use quorate_base::ident::ResourceId;
use quorate_base::spec::rule::Reference;

/// What a rule asks of the engine, even while it has no resource.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RulePlace {
    pub rule: Arc<str>,
    /// The kinds of the resources that the rule makes.
    pub kinds: Vec<String>,
    /// The resources that a change of the rule refreshes. Empty until its exports are read.
    pub notifies: Vec<ResourceId>,
    /// Set until the rule has its first result on this host.
    pub wait: Option<RuleWait>,
}

/// The resources that wait for the first result of a rule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RuleWait {
    /// The number of exports that the result must have, with `expect.block`.
    pub min: Option<usize>,
    /// The resources after the rule. Their successors wait too.
    pub resources: BTreeSet<ResourceId>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Node {
    Resource(ResourceId),
    Rule(Arc<str>),
}

impl From<&Reference> for Node {
    fn from(reference: &Reference) -> Self {
        match reference {
            Reference::Resource(id) => Node::Resource(id.clone()),
            Reference::Rule(id) => Node::Rule(id.clone()),
        }
    }
}

/// For each resource and rule, what a program orders directly after it.
pub struct RuleOrder(BTreeMap<Node, Vec<Node>>);

/// All that comes after a rule, directly or not.
#[derive(Default)]
pub struct Successors {
    pub resources: BTreeSet<ResourceId>,
    pub rules: BTreeSet<Arc<str>>,
}

impl RuleOrder {
    pub fn of(program: &Program) -> Self {
        let mut order: BTreeMap<Node, Vec<Node>> = BTreeMap::new();
        for edge in stated_edges(program) {
            order.entry(Node::Resource(edge.from)).or_default().push(Node::Resource(edge.to));
        }
        for rule in program.full_rules() {
            let node = Node::Rule(rule.id.clone());
            for earlier in &rule.after {
                order.entry(earlier.into()).or_default().push(node.clone());
            }
            let later = order.entry(node).or_default();
            later.extend(rule.before.iter().chain(&rule.notify).map(Node::from));
            later.extend(rule.gather.as_ref().map(|gather| Node::Resource(gather.id.clone())));
            later.extend(rule.list_of.clone().map(Node::Rule));
        }
        RuleOrder(order)
    }

    pub fn after(&self, rule: &Arc<str>) -> Successors {
        let start = Node::Rule(rule.clone());
        let mut found = Successors::default();
        let mut open = vec![&start];
        while let Some(node) = open.pop() {
            for next in self.0.get(node).into_iter().flatten() {
                let is_new = match next {
                    Node::Resource(id) => found.resources.insert(id.clone()),
                    Node::Rule(name) => found.rules.insert(name.clone()),
                };
                if is_new {
                    open.push(next);
                }
            }
        }
        found
    }
}
