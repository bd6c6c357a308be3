//! Tracks the exports of this host that a rule with `gather` must wait for. Without the wait, a
//! host would first write a list that lacks its own entry, and reload a service with it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::exchange::collector::{AwaitedExport, EarlierVersion};
use crate::exchange::publish::plan;
use crate::exchange::{Address, Content, Export, Policy};
use quorate_base::ident::ResourceId;
use quorate_base::spec::rule::Reference;
use quorate_base::spec::{CollectRule, FullRule};
use quorate_resources::graph::{Program, stated_edges};
use quorate_site::expand::OUTPUT;
use quorate_template::matching::ThisHost;

/// An export that this host is going to publish.
#[derive(Clone, Debug)]
pub struct OwnExport {
    /// The resource that declares the export.
    pub resource: ResourceId,
    /// What the export waits for before it is published, as in [`plan::WantedExport::awaits`].
    pub awaits: Option<ResourceId>,
    /// The export, whose fields may still be placeholders.
    pub export: Arc<Export>,
    /// The rules that come before the export.
    rules_before: BTreeSet<Arc<str>>,
}

/// The exports of this host that a rule with `gather` may select.
#[derive(Clone, Debug, Default)]
pub struct OwnExports {
    all: Arc<[OwnExport]>,
    /// The exports that have not come back from the store yet.
    missing: Vec<OwnExport>,
    /// The exports that have failed or were refused. No rule waits for them.
    excused: BTreeSet<Address>,
}

impl OwnExports {
    /// Switches to the exports of another program.
    pub fn declare(&mut self, program: &Program, me: &ThisHost) {
        self.all = declared(program, me).into();
        let addresses: BTreeSet<&Address> =
            self.all.iter().map(|own| &own.export.address).collect();
        self.excused.retain(|address| addresses.contains(address));
    }

    /// Returns the own exports that `exports` still lacks. That list is sorted by address.
    pub fn awaited(&mut self, exports: &[Arc<Export>]) -> Vec<AwaitedExport> {
        self.missing.clear();
        for own in self.all.iter() {
            let address = &own.export.address;
            if exports.binary_search_by(|export| export.address.cmp(address)).is_ok() {
                self.excused.remove(address);
            } else if !self.excused.contains(address) {
                self.missing.push(own.clone());
            }
        }
        let awaited = |own: &OwnExport| AwaitedExport {
            export: Arc::clone(&own.export),
            earlier: EarlierVersion::Unpublished(own.rules_before.clone()),
        };
        self.missing.iter().map(awaited).collect()
    }

    /// Ends the wait for each export that `will_not_come`. Returns whether there was one.
    pub fn excuse(&mut self, will_not_come: impl Fn(&OwnExport) -> bool) -> bool {
        let mut has_excused = false;
        for own in self.missing.extract_if(.., |own| will_not_come(own)) {
            has_excused |= self.excused.insert(own.export.address.clone());
        }
        has_excused
    }
}

fn declared(program: &Program, me: &ThisHost) -> Vec<OwnExport> {
    if !full_rules(program).any(|rule| rule.gather.is_some()) {
        return Vec::new();
    }
    let program = program.on_host(me);
    let gathering: Vec<&FullRule> = full_rules(&program).filter(|it| it.gather.is_some()).collect();
    let followers = followers(&program);
    let after_rule: Vec<BTreeSet<Node>> =
        gathering.iter().map(|rule| reachable(&followers, Node::Rule(rule.id.clone()))).collect();

    // The collector applies the policy. Both lists have the order of the program.
    let wanted = plan::wanted(&program, me, &Policy::Absent);
    let exporting = program.resources.iter().filter(|spec| spec.export.is_some());
    let mut all = Vec::new();
    for (spec, wanted) in exporting.zip(wanted) {
        let is_gathered = |rule: &&FullRule| {
            rule.kinds.contains(&wanted.kind) && rule.channels.contains(&wanted.channel)
        };
        if wanted.problem.is_some() || !gathering.iter().any(is_gathered) {
            continue;
        }
        let mut rules_before = BTreeSet::new();
        for (rule, after) in gathering.iter().zip(&after_rule) {
            let is_output = |node: &Node| matches!(node, Node::Resource(id) if id.kind() == OUTPUT);
            // A hidden resource has no edges from the outputs that it reads.
            let may_read_output = spec.is_stand_in() && after.iter().any(is_output);
            let is_after = after.contains(&Node::Resource(spec.id.clone()));
            if wanted.awaits.is_some() && (is_after || may_read_output) {
                rules_before.insert(rule.id.clone());
            }
        }
        let export = Arc::new(Export {
            address: wanted.address(&me.host),
            content: Content::Fields(Default::default()),
            revision: 0,
            labels: wanted.labels,
            to: wanted.to,
        });
        all.push(OwnExport {
            resource: spec.id.clone(),
            awaits: wanted.awaits,
            export,
            rules_before,
        });
    }
    all
}

fn full_rules(program: &Program) -> impl Iterator<Item = &FullRule> {
    program.collect.iter().filter_map(|rule| match rule {
        CollectRule::Full(rule) => Some(&**rule),
        CollectRule::Legacy { .. } => None,
    })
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

/// For each resource and rule, what the program orders directly after it.
fn followers(program: &Program) -> BTreeMap<Node, Vec<Node>> {
    let mut followers: BTreeMap<Node, Vec<Node>> = BTreeMap::new();
    for edge in stated_edges(program) {
        followers.entry(Node::Resource(edge.from)).or_default().push(Node::Resource(edge.to));
    }
    for rule in full_rules(program) {
        let node = Node::Rule(rule.id.clone());
        for earlier in &rule.after {
            followers.entry(earlier.into()).or_default().push(node.clone());
        }
        let later = followers.entry(node).or_default();
        later.extend(rule.before.iter().chain(&rule.notify).map(Node::from));
        later.extend(rule.gather.as_ref().map(|gather| Node::Resource(gather.id.clone())));
    }
    followers
}

fn reachable(followers: &BTreeMap<Node, Vec<Node>>, start: Node) -> BTreeSet<Node> {
    let mut found = BTreeSet::new();
    let mut open = vec![&start];
    while let Some(node) = open.pop() {
        for next in followers.get(node).into_iter().flatten() {
            if found.insert(next.clone()) {
                open.push(next);
            }
        }
    }
    found
}
