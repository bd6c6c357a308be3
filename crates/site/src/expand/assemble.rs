//! Builds the program of a host from its expanded declarations. This is the last step of
//! [`super::Source::for_host`]: its input comes from [`super::walk`], and the engine applies its
//! result.
//!
//! Several roles may declare the same resource or rule. Equal declarations become one, and
//! different declarations of a resource are an error.
//!
//! - A *member* is a resource or a collect rule: anything that an edge can lead to.
//! - A *frame* is the site itself or one use of a role. A *placed* declaration is a declaration in
//!   one frame, with the *items* that it has expanded to.
//! - A *link* is an entry of `after`, `before` or `notify`. [`super::assemble_edges`] turns it into
//!   *edges*, which each join two members: `after: role:db` gives an edge for each member of `db`.
//! - A *stand-in* replaces a resource that has an error, or that reads a value which is not known
//!   yet. It changes nothing, and blocks the resources that come after it.
//! - A *hidden* resource is exported to other hosts, but not applied on this one. If it must wait
//!   for other resources, an *ordering noop* takes its place in the graph.

use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use super::assemble_edges::EdgeState;
use super::assemble_ends::FailedDeclaration;
use super::expanded::{Item, ItemResult};
use super::form::hash;
use super::limits::{RESOURCES_MAX, RULES_MAX, too_many};
use super::links::{Link, Relation, Target};
use super::placed::{FrameIndex, Placed, Walk, with_role_backtrace};
use super::resource::{bare_noop, is_hidden};
use super::role::RoleIndex;
use super::rule_names::{is_same_rule, rule_name};
use super::{Expansion, default_locks, gathered_files, readers};
use crate::yaml::findings::Findings;
use crate::yaml::program::checks::{self, CheckedProgram};
use crate::yaml::rules::check_shadowed_rules;
use quorate_base::collections::{QuickHash, QuickMap};
use quorate_base::diag::{Diagnostic, Span};
use quorate_base::ident::ResourceId;
use quorate_base::spec::{Retry, Value};
use quorate_engine::graph::{Program, ResourceSpec};
use quorate_kinds::builtin;
use quorate_kinds::kind::restart_lock;
use quorate_template::FullRule;

/// Builds and checks the program of a host.
///
/// `last_checked` remembers the last program that had no findings, so that its checks need not be
/// repeated. It is updated for the new program.
pub(super) fn assemble_program(
    walk: &Walk<'_>,
    last_checked: &mut Option<CheckedProgram>,
) -> Expansion {
    let mut expansion = Expansion::default();
    for placed in &walk.placed {
        for finding in &placed.expanded.findings {
            expansion.findings.push(with_role_backtrace(walk, placed.frame, finding.clone()));
        }
        // A declaration that keeps its last good result still reports its error.
        if let Some(error) = &placed.expanded.fallback_error {
            expansion.fallback_errors.push(error.clone());
        }
    }

    // An edge can name a member that is declared later, so all members come first.
    let mut assembler = Assembler::new(walk);
    let linked_items = assembler.add_members();
    assembler.add_edges(linked_items);
    let (program, sink) = assembler.finish(last_checked);

    expansion.knows_all_resources = knows_all_resources(walk, &program);

    // Only the errors of the assembly reject the program. A declaration with an error has already
    // been replaced by its last good result, or by a stand-in that fails.
    if sink.errors == 0 {
        expansion.program = Some(program);
    }
    expansion.findings.extend(sink.found);
    expansion
}

/// Whether the program has all resources of the host, with their real fields. Until it does,
/// `purge` must not delete anything. An mcl role omits the resources that depend on unknown values.
fn knows_all_resources(walk: &Walk<'_>, program: &Program) -> bool {
    let is_incomplete_mcl_role =
        |placed: &Placed<'_>| placed.declaration.is_mcl() && placed.expanded.has_omitted_items;
    !walk.placed.iter().any(is_incomplete_mcl_role)
        && !program.resources.iter().any(ResourceSpec::is_stand_in)
}

/// A resource or a collect rule of this host, at which an edge can start or end.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) enum Member {
    Resource(ResourceId),
    /// The rule with this index in [`Assembler::rules`].
    Rule(usize),
}

/// The members to which the `after`, `before` and `notify` of an item apply.
pub(super) enum LinkOwner {
    Member(Member),
    /// All members of the use of a role.
    Frame(FrameIndex),
}

/// An item that is an edge or has links, and waits until all members are known.
pub(super) struct LinkedItem<'w> {
    pub(super) placed: &'w Placed<'w>,
    pub(super) item: &'w Item,
    pub(super) owner: Option<LinkOwner>,
}

/// The first declaration of a resource that the host applies.
#[derive(Clone, Copy)]
pub(super) struct FirstDeclaration {
    /// The index of the resource in the program.
    index: usize,
    frame: FrameIndex,
}

/// A program under construction.
pub(super) struct Assembler<'w> {
    pub(super) walk: &'w Walk<'w>,
    pub(super) program: Program,
    /// The collect rules. They can still get edges, so they join the program at the end.
    pub(super) rules: Vec<FullRule>,
    /// The errors and warnings of the assembly.
    pub(super) sink: Findings,

    /// The resources that the host applies.
    pub(super) applied: QuickMap<ResourceId, FirstDeclaration>,
    /// The index of each resource that the host only exports.
    pub(super) hidden: HashMap<ResourceId, usize>,
    /// The members of each frame, with those of the frames inside it.
    pub(super) members: Vec<Vec<Member>>,
    /// The frames of each role, by the name of the use.
    pub(super) uses: BTreeMap<RoleIndex, BTreeMap<&'w str, Vec<FrameIndex>>>,
    /// The list `refresh` of each frame that has one: the members that a `notify` to it reaches.
    pub(super) refreshes: HashMap<FrameIndex, &'w [Link]>,
    /// The declarations that have failed so early that their resource has no name, by their place.
    pub(super) failures: BTreeMap<Span, FailedDeclaration>,

    /// The caches and counters that are needed only to turn links into edges.
    pub(super) edge_state: EdgeState,
}

impl<'w> Assembler<'w> {
    fn new(walk: &'w Walk<'w>) -> Self {
        let mut uses: BTreeMap<RoleIndex, BTreeMap<&str, Vec<FrameIndex>>> = BTreeMap::new();
        for (index, frame) in walk.frames.iter().enumerate() {
            uses.entry(frame.role).or_default().entry(&frame.name).or_default().push(index);
        }

        let item_count = walk.placed.iter().map(|placed| placed.expanded.items.len()).sum();
        Assembler {
            walk,
            program: Program {
                name: walk.source.name.clone(),
                resources: Vec::with_capacity(item_count),
                ..Program::default()
            },
            rules: Vec::new(),
            sink: Findings::expanded(),
            applied: QuickMap::with_capacity_and_hasher(item_count, QuickHash::default()),
            hidden: HashMap::new(),
            members: vec![Vec::new(); walk.frames.len()],
            uses,
            refreshes: HashMap::new(),
            failures: BTreeMap::new(),
            edge_state: EdgeState::default(),
        }
    }

    /// Adds all resources and rules. Returns the items that still need their edges.
    fn add_members(&mut self) -> Vec<LinkedItem<'w>> {
        let mut linked_items = Vec::new();
        for placed in &self.walk.placed {
            for (index, item) in placed.expanded.items.iter().enumerate() {
                let owner = self.add_item(placed, index, item);
                if !item.links.is_empty() || matches!(item.result, ItemResult::Edge(_)) {
                    linked_items.push(LinkedItem { placed, item, owner });
                }
            }
        }
        linked_items
    }

    /// Adds the item with this index in its declaration. Returns the owner of its links, if any.
    fn add_item(&mut self, placed: &Placed<'_>, index: usize, item: &'w Item) -> Option<LinkOwner> {
        let member = match &item.result {
            ItemResult::Resource(spec) if is_hidden(spec) => {
                self.add_hidden_resource(spec, placed.frame);
                if !needs_ordering_noop(self.walk, placed, item) {
                    return None;
                }
                self.add_ordering_noop(spec, placed)
            }
            ItemResult::Resource(spec) => {
                // A rolling restart needs a lock, even if the resource does not name one.
                if restart_lock::KINDS.contains(&spec.id.kind()) {
                    let lock_name = || default_locks::name(self.walk, placed, &spec.id);
                    self.program.default_locks.entry(spec.id.clone()).or_insert_with(lock_name);
                }
                self.add_applied_resource(spec, placed.frame)
            }
            ItemResult::Failure(spec) => {
                let failure =
                    || FailedDeclaration::new(spec.id.clone(), placed.declaration, self.walk);
                self.failures.entry(placed.declaration.span).or_insert_with(failure);
                self.add_applied_resource(spec, placed.frame)
            }
            ItemResult::Rule(rule) => self.add_rule(rule)?,
            ItemResult::Use { .. } => {
                let inner_frame = placed.inner_frames.get(index).copied().flatten();
                return inner_frame.map(LinkOwner::Frame);
            }
            ItemResult::Refresh => {
                self.refreshes.insert(placed.frame, &item.links);
                return None;
            }
            ItemResult::Edge(_) => return None,
        };

        // The member also belongs to each role around its own. No edge can name the site itself.
        let mut frame = placed.frame;
        while let Some(parent) = self.walk.frames[frame].parent {
            self.members[frame].push(member.clone());
            frame = parent.frame;
        }
        Some(LinkOwner::Member(member))
    }

    /// Adds a resource that the host applies, or merges it with its first declaration.
    fn add_applied_resource(&mut self, spec: &ResourceSpec, frame: FrameIndex) -> Member {
        let spec = with_qualified_ids(self.walk, frame, spec);
        let member = Member::Resource(spec.id.clone());
        match self.applied.entry(spec.id.clone()) {
            Entry::Vacant(vacant) => {
                vacant.insert(FirstDeclaration { index: self.program.resources.len(), frame });
                self.program.resources.push(spec);
            }
            Entry::Occupied(occupied) => {
                let first = *occupied.get();
                self.merge_resource(first, spec, frame);
            }
        }
        member
    }

    /// Merges a further declaration of a resource into the first one, or reports their conflict.
    fn merge_resource(&mut self, first: FirstDeclaration, spec: ResourceSpec, frame: FrameIndex) {
        let existing = &mut self.program.resources[first.index];
        match first_difference(existing, &spec) {
            // The two may still differ in `retry`, and an explicit value wins.
            None if existing.meta.retry == Retry::Unset => existing.meta = spec.meta,
            None => {}
            // With a stand-in, the two cannot be compared yet, so neither may run.
            Some(_) if spec.is_stand_in() => *existing = spec,
            Some(_) if existing.is_stand_in() => {}
            Some(key) => {
                let error = conflict_error(existing, &spec, key);
                let error = with_role_backtrace(self.walk, first.frame, error);
                let mut error = with_role_backtrace(self.walk, frame, error);
                error.related.dedup_by_key(|(span, _)| *span);
                self.sink.add(error);
            }
        }
    }

    /// Adds a resource that the host only exports, unless its first declaration is equal.
    fn add_hidden_resource(&mut self, spec: &ResourceSpec, frame: FrameIndex) {
        let spec = with_qualified_ids(self.walk, frame, spec);
        let resources = &mut self.program.resources;
        let first_index = *self.hidden.entry(spec.id.clone()).or_insert(resources.len());

        let is_duplicate = resources
            .get(first_index)
            .is_some_and(|first| first_difference(first, &spec).is_none());
        if !is_duplicate {
            resources.push(spec);
        }
    }

    /// Adds the ordering noop of a hidden resource. A hidden resource is not a vertex of the graph,
    /// so its export is published when this `noop` has run.
    fn add_ordering_noop(&mut self, spec: &ResourceSpec, placed: &Placed<'_>) -> Member {
        let mut noop = bare_noop(spec.ordering_noop_id().name().to_owned(), spec.span);
        if self.applied.contains_key(&noop.id) {
            return Member::Resource(noop.id);
        }

        // Each version of the export must wait for a run of its own, so the `noop` gets a digest of
        // the fields. A digest could reveal a secret, so such a declaration contributes no fields.
        let fields = if placed.expanded.secrets.is_empty() {
            Vec::from_iter(spec.fields.iter())
        } else {
            Vec::new()
        };
        noop.fields.insert("comment", Value::Str(format!("version {:016x}", hash(&fields))));
        self.add_applied_resource(&noop, placed.frame)
    }

    /// Adds a collect rule, unless the host already has it. Returns `None` at the limit.
    fn add_rule(&mut self, rule: &FullRule) -> Option<Member> {
        if let Some(index) = self.rules.iter().position(|other| is_same_rule(other, rule)) {
            return Some(Member::Rule(index));
        }

        let index = self.rules.len();
        if index == RULES_MAX {
            self.sink.add(too_many(rule.span, RULES_MAX, "collect rules"));
            return None;
        }
        self.rules.push(FullRule { id: rule_name(rule, index), ..rule.clone() });
        Some(Member::Rule(index))
    }

    /// Moves the rules into the program, and runs the checks that need the whole program.
    fn finish(self, last_checked: &mut Option<CheckedProgram>) -> (Arc<Program>, Findings) {
        let Assembler { walk, mut program, mut rules, mut sink, .. } = self;
        if let Some(first_excess) = program.resources.get(RESOURCES_MAX) {
            sink.add(too_many(first_excess.span, RESOURCES_MAX, "resources"));
        }

        // A rule that gathers without `final` (the field `last`) leaves its exports to later rules.
        // It must also see the exports that other rules claim for themselves, so it comes first.
        // The sort is stable, and otherwise keeps the written order.
        let may_claim_exports = |rule: &FullRule| rule.gather.is_none() || rule.last;
        rules.sort_by_key(may_claim_exports);
        // A rule with several named lists becomes one rule for each of them.
        program.collect = rules.into_iter().flat_map(FullRule::unfold).collect();
        program.resources.shrink_to_fit();

        let program = Arc::new(program);
        if sink.errors == 0 {
            check_program(walk, &program, last_checked, &mut sink);
        }
        (program, sink)
    }
}

/// Finds the mistakes that involve several resources or rules, such as a cycle.
fn check_program(
    walk: &Walk<'_>,
    program: &Arc<Program>,
    last_checked: &mut Option<CheckedProgram>,
    sink: &mut Findings,
) {
    check_shadowed_rules(&program.collect, sink);
    readers::check_who_may_read(walk, program, sink);
    gathered_files::check_single_writer(program, sink);

    // The remaining checks are skipped if they would find nothing, as in the last checked program.
    // To decide that, it records the objects, such as a path, that several resources manage.
    let shared_objects =
        match last_checked.take().filter(|last| last.also_holds_for(builtin::all(), program)) {
            Some(last) => last.shared_objects,
            None => checks::check_across_resources(builtin::all(), program, sink),
        };
    if sink.found.is_empty() {
        *last_checked = Some(CheckedProgram { program: program.clone(), shared_objects });
    }
}

/// Whether the site explicitly orders a hidden resource, or a role around it, after something.
fn needs_ordering_noop(walk: &Walk<'_>, placed: &Placed<'_>, item: &Item) -> bool {
    // In mcl, an edge to a hidden resource has no effect.
    if placed.declaration.is_mcl() {
        return false;
    }

    let is_explicit_after =
        |link: &Link| link.relation == Relation::After && !matches!(link.target, Target::Output(_));
    let has_explicit_after = |item: &Item| item.links.iter().any(is_explicit_after);

    let mut is_ordered = has_explicit_after(item);
    let mut frame = placed.frame;
    while let Some(parent) = walk.frames[frame].parent {
        is_ordered |= walk.placed[parent.placed].expanded.items.iter().any(has_explicit_after);
        frame = parent.frame;
    }
    is_ordered
}

/// Copies a resource, and prefixes the names of the frame's outputs with their role.
fn with_qualified_ids(walk: &Walk<'_>, frame: FrameIndex, spec: &ResourceSpec) -> ResourceSpec {
    let mut spec = ResourceSpec { id: walk.qualified_id(frame, &spec.id), ..spec.clone() };
    for received in spec.receives.values_mut() {
        received.receive.from = walk.qualified_id(frame, &received.receive.from);
    }
    spec
}

/// The first key in which two declarations of a resource differ.
fn first_difference<'s>(first: &'s ResourceSpec, second: &'s ResourceSpec) -> Option<&'s str> {
    for key in first.fields.keys().chain(second.fields.keys()) {
        if first.fields.get(key) != second.fields.get(key) {
            return Some(key);
        }
    }

    let is_meta_compatible = first.meta == second.meta
        || first.meta.only_forbids_retries_of(&second.meta)
        || second.meta.only_forbids_retries_of(&first.meta);
    // An entry of `recv` also records where it is written, which must not count.
    let receives = |spec: &'s ResourceSpec| {
        spec.receives.iter().map(|(key, received)| (key, &received.receive))
    };

    if !is_meta_compatible {
        Some("meta")
    } else if first.export != second.export {
        Some("export")
    } else if !receives(first).eq(receives(second)) {
        Some("recv")
    } else {
        None
    }
}

/// The error for two declarations of a resource that differ in `key`.
fn conflict_error(first: &ResourceSpec, second: &ResourceSpec, key: &str) -> Diagnostic {
    let message = format!("{} is declared twice, with different `{key}`", second.id);
    let error = Diagnostic::error(second.span, message);
    if first.span == second.span {
        // Both come from the same text, through a loop or a role that is used twice.
        error.with_help("give each item and each use of a role its own `name`")
    } else {
        error.with_related(first.span, "first here").with_help("make both equal, or remove one")
    }
}
