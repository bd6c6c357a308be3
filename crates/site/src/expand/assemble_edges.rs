//! Turns the entries of `edges`, `after`, `before` and `notify` into the edges of a program, once
//! [`super::assemble`] has added all members. [`super::assemble_ends`] resolves the names.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use super::assemble::{Assembler, LinkOwner, LinkedItem, Member};
use super::assemble_ends::RemovedNames;
use super::expanded::{Item, ItemResult};
use super::limits::{RESOURCES_MAX, too_many};
use super::links::{Link, Relation, Target};
use super::placed::Placed;
use quorate_base::diag::{Diagnostic, Span};
use quorate_base::ident::ResourceId;
use quorate_base::spec::rule::Reference;
use quorate_engine::graph::EdgeSpec;

/// How many members and uses of roles all links together can name. Links between roles that are
/// empty or share their members take time, but give few edges.
const NAMED_MEMBERS_MAX: usize = 20 * RESOURCES_MAX;

/// The caches and counters of an [`Assembler`] while it adds the edges.
#[derive(Default)]
pub(super) struct EdgeState {
    /// The places of the links with [`Target::Matching`] that already have their edges.
    pub(super) searched_links: BTreeSet<Span>,
    /// The names that `hosts` and `if` have removed. Computed when a target is first missing.
    pub(super) removed: Option<RemovedNames>,
    /// The literal names in each mcl program. Also computed when a target is first missing.
    pub(super) literal_names: BTreeMap<Span, HashSet<ResourceId>>,

    /// How many edges the links have produced.
    edge_count: usize,
    /// How many members and uses of roles the links have named.
    pub(super) named_members: usize,
    /// Whether one of these two counts has exceeded its limit.
    has_too_many_edges: bool,
}

/// One side of a link: the members that it stands for, and where it is written.
#[derive(Clone, Copy)]
struct Side<'m> {
    members: &'m [Member],
    span: Span,
}

impl Assembler<'_> {
    /// Adds the edges of these items, and stops at the limit.
    pub(super) fn add_edges(&mut self, items: Vec<LinkedItem<'_>>) {
        for LinkedItem { placed, item, owner } in items {
            if self.edge_state.has_too_many_edges {
                return;
            }
            if let ItemResult::Edge(edge) = &item.result {
                self.add_declared_edge(placed, edge);
            }

            let owners = match owner {
                Some(LinkOwner::Member(member)) => vec![member],
                Some(LinkOwner::Frame(frame)) => self.members[frame].clone(),
                None => Vec::new(),
            };
            for link in &item.links {
                if self.edge_state.has_too_many_edges {
                    return;
                }
                self.add_link(placed, item, link, &owners);
            }
        }
    }

    /// Adds an entry of `edges`, if this host has both of its ends.
    fn add_declared_edge(&mut self, placed: &Placed<'_>, edge: &EdgeSpec) {
        let is_mcl = placed.declaration.is_mcl();
        if is_mcl && !self.counts_in_mcl(placed, edge) {
            return;
        }

        let from = self
            .resolve_resource(&self.walk.qualified_id(placed.frame, &edge.from), edge.from_span);
        let to =
            self.resolve_resource(&self.walk.qualified_id(placed.frame, &edge.to), edge.to_span);
        if let (Some(Member::Resource(from)), Some(Member::Resource(to))) = (from, to)
            && !self.is_failure(&to)
        {
            self.program.edges.push(EdgeSpec { from, to, ..edge.clone() });
        }
    }

    /// Adds the edges between the members of an item and those that one of its links names.
    fn add_link(&mut self, placed: &Placed<'_>, item: &Item, link: &Link, owners: &[Member]) {
        let is_mcl = placed.declaration.is_mcl();
        let targets = match (&link.target, &item.result) {
            // The `if` of a failed declaration might be false, so a missing end is no error.
            (_, ItemResult::Failure(_)) => {
                let sink = std::mem::take(&mut self.sink);
                let targets = self.members_of_link(link, placed.frame);
                self.sink = sink;
                targets
            }
            (Target::Resource(id), _) if is_mcl && !self.may_have(placed, id, link.span) => return,
            // There can be no edge, so only the name of the role is checked.
            (Target::Role(role, None), _) if owners.is_empty() => {
                if let Err(error) = self.walk.source.role_at(role, link.relation, link.span) {
                    self.sink.add(error);
                }
                return;
            }
            _ => self.members_of_link(link, placed.frame),
        };

        let owners = Side { members: owners, span: placed.declaration.span };
        let targets = Side { members: &targets, span: link.span };
        match link.relation {
            Relation::After => self.connect(targets, owners, false),
            Relation::Before => self.connect(owners, targets, false),
            Relation::Notify => {
                // All members of the role wait, but only those in its `refresh` are notified.
                let refreshed = self.members_to_refresh(link, placed.frame, 0);
                if matches!(link.target, Target::Role(..)) {
                    self.connect(owners, targets, false);
                }
                self.connect(owners, Side { members: &refreshed, span: link.span }, true);
            }
        }
    }

    /// Orders each member of `from` before each member of `to`. A member of both counts only for
    /// `from`.
    fn connect(&mut self, from: Side<'_>, to: Side<'_>, notify: bool) {
        let mut seen = HashSet::new();
        let earlier: Vec<&Member> =
            from.members.iter().filter(|member| seen.insert(*member)).collect();
        let can_run =
            |member: &&Member| !matches!(member, Member::Resource(id) if self.is_failure(id));
        let later: Vec<&Member> =
            to.members.iter().filter(can_run).filter(|member| seen.insert(*member)).collect();

        self.edge_state.named_members += from.members.len() + to.members.len();
        self.edge_state.edge_count =
            self.edge_state.edge_count.saturating_add(earlier.len().saturating_mul(later.len()));
        if self.edge_state.edge_count > RESOURCES_MAX
            || self.edge_state.named_members > NAMED_MEMBERS_MAX
        {
            if !self.edge_state.has_too_many_edges {
                let help = "an edge between two roles counts once for each pair of their resources";
                self.sink.add(too_many(from.span, RESOURCES_MAX, "edges").with_help(help));
            }
            self.edge_state.has_too_many_edges = true;
            return;
        }

        for first in earlier {
            for second in &later {
                self.add_edge((first, from.span), (second, to.span), notify);
            }
        }
    }

    /// Adds one edge. If an end is a rule, the rule stores the edge for the resources it collects.
    fn add_edge(
        &mut self,
        (from, from_span): (&Member, Span),
        (to, to_span): (&Member, Span),
        notify: bool,
    ) {
        match (from, to) {
            (Member::Resource(from), Member::Resource(to)) => self.program.edges.push(EdgeSpec {
                name: None,
                from: from.clone(),
                to: to.clone(),
                notify,
                from_span,
                to_span,
            }),
            (Member::Rule(index), _) => {
                let to = self.reference_to(to);
                let rule = &mut self.rules[*index];
                if notify { rule.notify.push(to) } else { rule.before.push(to) }
            }
            (_, Member::Rule(_)) if notify => {
                let error = Diagnostic::error(to_span, "a resource cannot notify a rule");
                self.sink.add(error.with_help("write `before`, or name the collected resource"));
            }
            (_, Member::Rule(index)) => {
                let from = self.reference_to(from);
                self.rules[*index].after.push(from);
            }
        }
    }

    fn reference_to(&self, member: &Member) -> Reference {
        match member {
            Member::Resource(id) => Reference::Resource(id.clone()),
            Member::Rule(index) => Reference::Rule(self.rules[*index].id.clone()),
        }
    }
}
