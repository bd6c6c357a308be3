//! The checks that need the whole file. They find duplicate names, edges to missing resources,
//! cycles, and invalid fields. Each resource kind checks its own fields.

use std::collections::hash_map::Entry;
use std::collections::{BTreeSet, HashMap};
use std::iter::zip;
use std::sync::Arc;

use super::resource::ReadSoFar;
use super::{export_health, owners};
use crate::yaml::findings::Findings;
use crate::yaml::traps;
use quorate_base::diag::{Diagnostic, Span, nearest};
use quorate_base::ident::ResourceId;
use quorate_base::spec::Terms;
use quorate_base::spec::rule::Reference;
use quorate_engine::graph::{self, EdgeSpec, Program, ResourceSpec};
use quorate_kinds::builtin::cron::shared_job::SharedJob;
use quorate_kinds::kind::Kind;
use quorate_template::{CollectRule, FullRule};

/// Builds the resources, and runs all checks that need the whole file.
pub(crate) fn check(
    kinds: &[&Kind],
    program: &mut Program,
    shelf: &ReadSoFar,
    sink: &mut Findings,
) {
    build(kinds, &mut program.resources, shelf, sink);
    check_across_resources(kinds, program, sink);
}

/// A program in which [`check_across_resources`] has found nothing.
pub(crate) struct CheckedProgram {
    pub(crate) program: Arc<Program>,
    /// The objects that several resources manage.
    pub(crate) shared_objects: BTreeSet<String>,
}

impl CheckedProgram {
    /// Whether [`check_across_resources`] would find nothing in `new` either. That is so if only
    /// fields differ, and each changed resource still has its object to itself.
    pub(crate) fn also_holds_for(&self, kinds: &[&Kind], new: &Program) -> bool {
        let old = &*self.program;
        old.resources.len() == new.resources.len()
            && old.edges == new.edges
            && old.collect == new.collect
            && zip(&old.resources, &new.resources).all(|(old, new)| self.is_alike(kinds, old, new))
    }

    pub(crate) fn is_alike(&self, kinds: &[&Kind], old: &ResourceSpec, new: &ResourceSpec) -> bool {
        let ResourceSpec { id, fields, meta, receives, export, hosts, .. } = new;
        if (id, meta, receives, export, hosts)
            != (&old.id, &old.meta, &old.receives, &old.export, &old.hosts)
        {
            return false;
        }
        if *fields == old.fields {
            return true;
        }

        let Some(kind) = kinds.iter().find(|kind| kind.name() == id.kind()) else { return false };
        let object = kind.managed_object(id, fields);
        object == kind.managed_object(id, &old.fields)
            && export_health::checks_once(old) == export_health::checks_once(new)
            && export_health::primary_probe(old) == export_health::primary_probe(new)
            && job_lock(old) == job_lock(new)
            && object.is_none_or(|object| !self.shared_objects.contains(&object))
    }
}

/// Reports mistakes that involve several resources, edges or rules. Returns the objects that
/// several resources manage.
pub(crate) fn check_across_resources(
    kinds: &[&Kind],
    program: &Program,
    sink: &mut Findings,
) -> BTreeSet<String> {
    let applied = |spec: &&ResourceSpec| spec.export.as_ref().is_none_or(|export| !export.hidden);
    let all = program.resources.len();
    let here = unique(program.resources.iter().filter(applied), all, sink, |spec| {
        format!("{} is declared twice", spec.id)
    });
    let shared_objects = owners::check(kinds, program.resources.iter().filter(applied), sink);
    if sink.is_expanded || sink.is_strict {
        traps::check_parents(program, sink);
    }
    let usual = Terms::default();
    let under_its_name = |terms: &Terms| terms.name == usual.name && terms.channel == usual.channel;
    let published = program
        .resources
        .iter()
        .filter(|spec| spec.export.as_ref().is_some_and(|one| under_its_name(&one.terms)));
    let published =
        unique(published, 0, sink, |spec| format!("XE04: {} is exported twice", spec.id));
    let names = Names { here, published, rules: &program.collect };
    export_health::check(program, |id| names.meant(id), sink);
    check_job_locks(program, sink);
    for edge in &program.edges {
        names.check_end(&edge.from, edge.from_span, sink);
        names.check_end(&edge.to, edge.to_span, sink);
    }
    for rule in &program.collect {
        if let CollectRule::Full(rule) = rule
            && rule.list_of.is_none()
        {
            names.check_references(rule, sink);
        }
    }
    let receives = program
        .resources
        .iter()
        .filter(applied)
        .flat_map(|spec| spec.receives.values().filter(|one| one.receive.from != spec.id));
    for one in receives {
        names.check_end(&one.receive.from, one.from_span, sink);
    }
    let stated = graph::stated_edges(program);
    // A resource that receives a value from itself (`recv`) has an edge to itself. That mistake was
    // already reported, so exclude the edge from the cycle check.
    let edges: Vec<EdgeSpec> = stated
        .into_iter()
        .enumerate()
        .filter(|(at, edge)| *at < program.edges.len() || edge.from != edge.to)
        .map(|(_, edge)| edge)
        .collect();
    for cycle in graph::declared_cycles(&edges) {
        sink.add(cycle);
    }
    shared_objects
}

fn job_lock(spec: &ResourceSpec) -> Option<&str> {
    SharedJob::lock_of(&spec.id, &spec.fields)
}

/// Of two jobs with one lock and the same time, only one would run.
fn check_job_locks(program: &Program, sink: &mut Findings) {
    let mut jobs: HashMap<&str, &ResourceSpec> = HashMap::new();
    for spec in program.resources.iter().filter(|spec| spec.hosts.is_none()) {
        let Some(lock) = job_lock(spec) else { continue };
        let first = *jobs.entry(lock).or_insert(spec);
        if first.id != spec.id {
            let message = format!("{} and {} have the same `lock`", first.id, spec.id);
            let error =
                Diagnostic::error(spec.span, message).with_related(first.span, "first here");
            sink.add(error.with_help("give each job a lock of its own"));
        }
    }
}

/// Reports duplicate resource IDs in `specs`. Skips a duplicate if either declaration has a `hosts`
/// key. Each host checks such duplicates later, when it plans its own graph. Returns where the
/// graph file first declares each ID.
fn unique<'a>(
    specs: impl Iterator<Item = &'a ResourceSpec>,
    most: usize,
    sink: &mut Findings,
    message: impl Fn(&ResourceSpec) -> String,
) -> HashMap<&'a ResourceId, Place> {
    let mut seen: HashMap<&ResourceId, Place> = HashMap::with_capacity(most);
    for spec in specs {
        match seen.entry(&spec.id) {
            Entry::Vacant(place) => {
                place.insert(Place { span: spec.span, chosen: spec.hosts.is_some() });
            }
            // Resources with `hosts` may share a name, because they may exist on different hosts.
            Entry::Occupied(first) if first.get().chosen || spec.hosts.is_some() => {}
            Entry::Occupied(first) => {
                let twice = Diagnostic::error(spec.span, message(spec));
                let twice = twice.with_related(first.get().span, "first here");
                sink.add(twice.with_help("remove or rename one of the two"));
            }
        }
    }
    seen
}

/// Where the graph file first declares a resource with a given ID.
struct Place {
    span: Span,
    /// Whether the resource exists only on some hosts.
    chosen: bool,
}

/// Builds the resources that apply on this host, and reports errors and warnings about their
/// fields.
pub(crate) fn build(
    kinds: &[&Kind],
    resources: &mut [ResourceSpec],
    shelf: &ReadSoFar,
    sink: &mut Findings,
) {
    for (at, spec) in resources.iter_mut().enumerate() {
        if let Some(export) = &spec.export {
            spec.export_warnings(kinds, export).into_iter().for_each(|found| sink.add(found));
        }
        if spec.export.as_ref().is_some_and(|export| export.hidden) || spec.id.name().is_empty() {
            continue;
        }
        let damaged = shelf.damaged.contains(&at);
        for mistake in spec.build(kinds) {
            let present = mistake.field.is_some_and(|field| spec.fields.contains_key(field));
            if present || !damaged {
                sink.add(mistake.diagnostic);
            }
        }
        if sink.is_strict && !damaged {
            traps::of_resource(spec).into_iter().for_each(|found| sink.add(found));
        }
        for warning in spec.warnings(kinds) {
            sink.add(warning);
        }
    }
}

struct Names<'a> {
    here: HashMap<&'a ResourceId, Place>,
    published: HashMap<&'a ResourceId, Place>,
    rules: &'a [CollectRule],
}

impl Names<'_> {
    /// Checks one end of an edge. The end is valid if this host applies the resource `id`, or has a
    /// collect rule for that kind of resource. Otherwise reports an error.
    fn check_end(&self, id: &ResourceId, span: Span, sink: &mut Findings) {
        if self.here.contains_key(id) || self.may_be_collected(id.kind()) {
            return;
        }
        if let Some(declared) = self.published.get(id) {
            let message = format!("{id} is only exported, and not applied on this host");
            let found =
                Diagnostic::error(span, message).with_related(declared.span, "exported here");
            let help = "to apply it here too, write `export: true` without `@@` or `hidden`";
            sink.add(found.with_help(format!(
                "{help}; alternatively, collect the resource or remove the edge"
            )));
            return;
        }
        let found = Diagnostic::error(span, format!("{id} is not declared"));
        sink.add_with_hint(found, || self.meant(id));
    }

    /// Checks the entries in a rule's `after`, `before` and `notify`. Each entry refers to a rule
    /// or to a resource. A referenced rule must be declared. A referenced resource must either be
    /// applied on this host, or have a kind that this host collects.
    fn check_references(&self, rule: &FullRule, sink: &mut Findings) {
        for reference in rule.after.iter().chain(&rule.before).chain(&rule.notify) {
            let known = match reference {
                Reference::Resource(id) => {
                    self.here.contains_key(id) || self.may_be_collected(id.kind())
                }
                Reference::Rule(id) => self
                    .rules
                    .iter()
                    .any(|one| matches!(one, CollectRule::Full(other) if other.id == *id)),
            };
            if !known {
                let message = format!("XC09 {}: {reference} is not declared", rule.mention());
                sink.add(Diagnostic::error(rule.span, message));
            }
        }
    }

    fn may_be_collected(&self, kind: &str) -> bool {
        self.rules.iter().any(|rule| rule.takes(kind))
    }

    /// Suggests the resource that the user probably meant. The suggested resource has a similar
    /// name, or it has the same name but another kind.
    fn meant(&self, id: &ResourceId) -> Option<String> {
        let known: BTreeSet<&ResourceId> = self.here.keys().copied().collect();
        let same_kind = known.iter().filter(|other| other.kind() == id.kind());
        let plain = id.name().strip_prefix("@@").unwrap_or(id.name());
        if let Some(name) = nearest(plain, same_kind.map(|other| other.name())) {
            return Some(format!("did you mean `{name}`?"));
        }
        let other_kind = known.iter().find(|other| other.name() == id.name())?;
        Some(format!("did you mean {other_kind}?"))
    }
}
