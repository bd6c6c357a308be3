//! Builds the program of a host from its expanded declarations. Equal declarations become one
//! resource, and an edge to or from a role becomes an edge for each member.

use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::Arc;

use super::declaration::Declaration;
use super::ends::{Index, patterns, patterns_here};
use super::expanded::{Item, Made};
use super::form::hash;
use super::limits::{RESOURCES_MAX, RULES_MAX, too_many};
use super::links::Link;
use super::links::Relation;
use super::links::{Pattern, Target, rule_id};
use super::placed::{Frame, Placed, Walk, with_uses};
use super::resource::{bare_noop, is_hidden};
use super::rule_names::{is_same_rule, rule_name};
use super::{Expansion, default_locks, readers};
use crate::yaml::findings::Findings;
use crate::yaml::program::checks::{self, Passed};
use crate::yaml::rules::shadowed;
use quorate_base::collections::{QuickHash, QuickMap};
use quorate_base::diag::{Diagnostic, Span};
use quorate_base::ident::ResourceId;
use quorate_base::spec::rule::Reference;
use quorate_base::spec::{Retry, Value};
use quorate_engine::graph::{EdgeSpec, Program, ResourceSpec};
use quorate_kinds::builtin;
use quorate_kinds::kind::restart_lock;
use quorate_template::{FullRule, Work};

/// How many members and uses of roles all links together can name. Links between roles that are
/// empty or share their members take time, but give few edges.
const NAMED_MAX: usize = 20 * RESOURCES_MAX;

/// An end of an edge on this host.
#[derive(Clone, PartialEq, Eq, Hash)]
enum Member {
    Resource(ResourceId),
    /// The rule with this index.
    Rule(usize),
}

/// What has links: one resource or rule, or all members of a frame.
enum Owner {
    Member(Member),
    Frame(usize),
}

/// A resource that stands for a failed declaration. It always fails, so it needs no predecessors.
/// Edges to it could close a cycle that the real resources do not have.
struct Failed {
    id: ResourceId,
    /// The names that the declaration could have.
    patterns: Vec<Pattern>,
    /// The roles that the declaration would use, also through other roles.
    roles: BTreeSet<usize>,
}

impl Failed {
    fn new(id: ResourceId, declaration: &Declaration, walk: &Walk<'_>) -> Self {
        let mut failed = Failed { id, patterns: Vec::new(), roles: BTreeSet::new() };
        let mut open = vec![declaration];
        while let Some(declaration) = open.pop() {
            failed.patterns.extend(patterns(declaration));
            if let Some(role) = declaration.role().filter(|role| failed.roles.insert(*role)) {
                open.extend(&walk.source.roles[role].declarations);
            }
        }
        failed
    }
}

/// The names that `hosts` and `if` have removed.
struct Removed {
    /// The names that these declarations can have on any host.
    anywhere: Vec<Pattern>,
    /// The names that they would have with the values of this host.
    here: Vec<Pattern>,
}

impl Removed {
    fn of(walk: &Walk<'_>) -> Self {
        let partial = walk.placed.iter().filter(|placed| placed.expanded.is_partial);
        let all = partial.map(|it| (it.declaration, it.frame)).chain(walk.skipped.iter().copied());
        let mut removed = Removed { anywhere: Vec::new(), here: Vec::new() };
        let (mut seen, mut unknown, mut work) = (BTreeSet::new(), BTreeSet::new(), Work::default());
        for (declaration, frame) in all {
            if seen.insert(declaration.span) {
                removed.anywhere.extend(patterns(declaration));
            }
            match patterns_here(declaration, walk.scope(frame), &mut work) {
                Some(names) if removed.here.len() < RESOURCES_MAX => removed.here.extend(names),
                _ if unknown.insert(declaration.span) => removed.here.extend(patterns(declaration)),
                _ => {}
            }
        }
        removed
    }
}

struct Assembler<'w> {
    walk: &'w Walk<'w>,
    program: Program,
    rules: Vec<FullRule>,
    /// The index of each resource that the host applies, and the frame of its first declaration.
    applied: QuickMap<ResourceId, (usize, usize)>,
    /// The index of each resource that the host only exports.
    hidden: HashMap<ResourceId, usize>,
    /// The members of each frame, with those of the frames inside it.
    members: Vec<Vec<Member>>,
    /// The frames of each role, by the name of the use.
    uses: BTreeMap<usize, BTreeMap<&'w str, Vec<usize>>>,
    /// The list `refresh` of each frame that has one.
    refreshes: HashMap<usize, &'w [Link]>,
    /// The failed declarations, by their place.
    failures: BTreeMap<Span, Failed>,
    /// The places of the links with [`Target::Like`] that have their edges.
    searched: BTreeSet<Span>,
    /// Computed when an end is missing.
    removed: Option<Removed>,
    /// Likewise, the literal names in each mcl program.
    literal_names: BTreeMap<Span, HashSet<ResourceId>>,
    edges: usize,
    /// See [`NAMED_MAX`].
    named: usize,
    /// Whether a limit for edges is exceeded.
    is_full: bool,
    sink: Findings,
}

/// `passed` has the last program without findings, and gets the new one.
pub(super) fn of(walk: &Walk<'_>, passed: &mut Option<Passed>) -> Expansion {
    let count = walk.placed.iter().map(|placed| placed.expanded.items.len()).sum();
    let (name, resources) = (walk.source.name.clone(), Vec::with_capacity(count));
    let mut assembler = Assembler {
        walk,
        program: Program { name, resources, ..Program::default() },
        rules: Vec::new(),
        applied: QuickMap::with_capacity_and_hasher(count, QuickHash::default()),
        hidden: HashMap::new(),
        members: vec![Vec::new(); walk.frames.len()],
        uses: BTreeMap::new(),
        refreshes: HashMap::new(),
        failures: BTreeMap::new(),
        searched: BTreeSet::new(),
        removed: None,
        literal_names: BTreeMap::new(),
        edges: 0,
        named: 0,
        is_full: false,
        sink: Findings::expanded(),
    };
    for (at, Frame { role, name, .. }) in walk.frames.iter().enumerate() {
        assembler.uses.entry(*role).or_default().entry(name).or_default().push(at);
    }
    let (mut expansion, mut linked) = (Expansion::default(), Vec::new());
    for placed in &walk.placed {
        let findings = placed.expanded.findings.iter().cloned();
        expansion.findings.extend(findings.map(|found| with_uses(walk, placed.frame, found)));
        expansion.kept.extend(placed.expanded.kept.clone());
        for (at, item) in placed.expanded.items.iter().enumerate() {
            let owner = assembler.add(placed, at, item);
            if !item.links.is_empty() || matches!(item.made, Made::Edge(_)) {
                linked.push((placed, item, owner));
            }
        }
    }
    for (placed, item, owner) in linked {
        if !assembler.is_full {
            assembler.link(placed, item, owner);
        }
    }
    let (program, sink) = assembler.finish(passed);
    let is_left_out = |it: &Placed<'_>| it.declaration.script().is_some() && it.expanded.is_partial;
    expansion.is_whole = !walk.placed.iter().any(is_left_out)
        && !program.resources.iter().any(ResourceSpec::is_stand_in);
    expansion.program = (sink.errors == 0).then_some(program);
    expansion.findings.extend(sink.found);
    expansion
}

/// The first key in which two declarations of a resource differ.
fn difference<'s>(first: &'s ResourceSpec, second: &'s ResourceSpec) -> Option<&'s str> {
    let receives =
        |spec: &'s ResourceSpec| spec.receives.iter().map(|(key, it)| (key, &it.receive));
    let mut fields = first.fields.keys().chain(second.fields.keys());
    let is_meta_compatible = first.meta == second.meta
        || first.meta.only_forbids_retries_of(&second.meta)
        || second.meta.only_forbids_retries_of(&first.meta);
    let others = [
        ("meta", is_meta_compatible),
        ("export", first.export == second.export),
        ("recv", receives(first).eq(receives(second))),
    ];
    let field = fields.find(|key| first.fields.get(key) != second.fields.get(key));
    field.or_else(|| others.into_iter().find(|(_, is_same)| !is_same).map(|(key, _)| key))
}

impl<'w> Assembler<'w> {
    fn add(&mut self, placed: &'w Placed<'w>, at: usize, item: &'w Item) -> Option<Owner> {
        let member = match &item.made {
            Made::Resource(spec) if is_hidden(spec) => {
                self.add_resource(spec, placed.frame);
                self.add_placeholder(spec, placed, item)?
            }
            Made::Resource(spec) => {
                if restart_lock::KINDS.contains(&spec.id.kind()) {
                    let name = || default_locks::name(self.walk, placed, &spec.id);
                    self.program.default_locks.entry(spec.id.clone()).or_insert_with(name);
                }
                self.add_resource(spec, placed.frame)?
            }
            Made::Failure(spec) => {
                let (declaration, walk) = (placed.declaration, self.walk);
                let new = || Failed::new(spec.id.clone(), declaration, walk);
                self.failures.entry(declaration.span).or_insert_with(new);
                self.add_resource(spec, placed.frame)?
            }
            Made::Rule(rule) => self.add_rule(rule)?,
            Made::Use(..) => return placed.frames.get(at).copied().flatten().map(Owner::Frame),
            Made::Refresh => {
                self.refreshes.insert(placed.frame, &item.links);
                return None;
            }
            Made::Edge(_) => return None,
        };
        let mut frame = placed.frame;
        while let Some((outer, _)) = self.walk.frames[frame].parent {
            self.members[frame].push(member.clone());
            frame = outer;
        }
        Some(Owner::Member(member))
    }

    /// A hidden export has no vertex. If the site orders it after something, a `noop` takes its
    /// place in that order, and the export waits for the `noop`.
    fn add_placeholder(
        &mut self,
        spec: &ResourceSpec,
        placed: &Placed<'_>,
        item: &Item,
    ) -> Option<Member> {
        let comes_after = |item: &Item| {
            let mut links = item.links.iter().filter(|link| link.relation == Relation::After);
            links.any(|link| !matches!(link.target, Target::Output(_)))
        };
        let mut is_ordered = comes_after(item);
        let mut frame = placed.frame;
        while let Some((outer, at)) = self.walk.frames[frame].parent {
            is_ordered |= self.walk.placed[at].expanded.items.iter().any(comes_after);
            frame = outer;
        }
        // In mcl, an edge to a hidden resource has no effect.
        if !is_ordered || placed.declaration.script().is_some() {
            return None;
        }

        let mut noop = bare_noop(spec.placeholder_id().name().to_owned(), spec.span);
        if self.applied.contains_key(&noop.id) {
            return Some(Member::Resource(noop.id));
        }
        // Each version of the export must wait for a run of its own. No digest may show a secret.
        let has_secrets = !placed.expanded.secrets.is_empty();
        let open = Vec::from_iter(spec.fields.iter().filter(|_| !has_secrets));
        noop.fields.insert("comment", Value::Str(format!("version {:016x}", hash(&open))));
        self.add_resource(&noop, placed.frame)
    }

    /// Adds a resource, unless an equal one is there. One that is only exported is no member.
    fn add_resource(&mut self, spec: &ResourceSpec, frame: usize) -> Option<Member> {
        let (walk, resources) = (self.walk, &mut self.program.resources);
        let mut spec = ResourceSpec { id: walk.qualified(frame, &spec.id), ..spec.clone() };
        for one in spec.receives.values_mut() {
            one.receive.from = walk.qualified(frame, &one.receive.from);
        }
        if is_hidden(&spec) {
            let first = *self.hidden.entry(spec.id.clone()).or_insert(resources.len());
            if resources.get(first).is_none_or(|first| difference(first, &spec).is_some()) {
                resources.push(spec);
            }
            return None;
        }
        let member = Member::Resource(spec.id.clone());
        let (first, first_frame) = match self.applied.entry(spec.id.clone()) {
            Entry::Occupied(first) => *first.get(),
            Entry::Vacant(place) => {
                place.insert((resources.len(), frame));
                resources.push(spec);
                return Some(member);
            }
        };
        let first = &mut resources[first];
        match difference(first, &spec) {
            // The two cannot be compared yet, so neither may run.
            Some(_) if spec.is_stand_in() => *first = spec,
            Some(key) if !first.is_stand_in() => {
                let message = format!("{} is declared twice, with different `{key}`", spec.id);
                let mut found = Diagnostic::error(spec.span, message);
                let help = match first.span == spec.span {
                    true => "give each item and each use of a role its own `name`",
                    false => {
                        found = found.with_related(first.span, "first here");
                        "make both equal, or remove one"
                    }
                };
                let mut found = with_uses(walk, frame, with_uses(walk, first_frame, found));
                found.related.dedup_by_key(|(span, _)| *span);
                self.sink.add(found.with_help(help));
            }
            None if first.meta.retry == Retry::Unset => first.meta = spec.meta,
            _ => {}
        }
        Some(member)
    }

    fn add_rule(&mut self, rule: &FullRule) -> Option<Member> {
        if let Some(at) = self.rules.iter().position(|other| is_same_rule(other, rule)) {
            return Some(Member::Rule(at));
        }
        let at = self.rules.len();
        if at == RULES_MAX {
            self.sink.add(too_many(rule.span, RULES_MAX, "collect rules"));
            return None;
        }
        self.rules.push(FullRule { id: rule_name(rule, at), ..rule.clone() });
        Some(Member::Rule(at))
    }

    fn link(&mut self, placed: &Placed<'_>, item: &Item, owner: Option<Owner>) {
        let (frame, own_span) = (placed.frame, placed.declaration.span);
        let is_mcl = placed.declaration.script().is_some();
        if let Made::Edge(edge) = &item.made
            && (!is_mcl || self.counts_in_mcl(placed, edge))
        {
            let ends = [(&edge.from, edge.from_span), (&edge.to, edge.to_span)];
            let ends = ends.map(|(id, span)| self.resource(&self.walk.qualified(frame, id), span));
            if let [Some(Member::Resource(from)), Some(Member::Resource(to))] = ends
                && !self.is_failure(&to)
            {
                self.program.edges.push(EdgeSpec { from, to, ..edge.clone() });
            }
        }
        let own = match owner {
            Some(Owner::Member(member)) => vec![member],
            Some(Owner::Frame(frame)) => self.members[frame].clone(),
            None => Vec::new(),
        };
        for link in &item.links {
            let others = match (&link.target, &item.made) {
                _ if self.is_full => return,
                // The `if` of a failed declaration might be false, so a missing end is no error.
                (_, Made::Failure(_)) => {
                    let sink = std::mem::take(&mut self.sink);
                    let others = self.members_of(link, frame);
                    self.sink = sink;
                    others
                }
                (Target::Resource(id), _) if is_mcl && !self.may_have(placed, id, link.span) => {
                    continue;
                }
                (Target::Role(role, None), _) if own.is_empty() => {
                    let found = self.walk.source.role_at(role, link.relation, link.span).err();
                    found.into_iter().for_each(|found| self.sink.add(found));
                    continue;
                }
                _ => self.members_of(link, frame),
            };
            match link.relation {
                Relation::After => self.connect((&others, link.span), (&own, own_span), false),
                Relation::Before => self.connect((&own, own_span), (&others, link.span), false),
                Relation::Notify => {
                    let refreshed = self.refreshed_by(link, frame, 0);
                    if matches!(link.target, Target::Role(..)) {
                        self.connect((&own, own_span), (&others, link.span), false);
                    }
                    self.connect((&own, own_span), (&refreshed, link.span), true);
                }
            }
        }
    }

    fn is_failure(&self, id: &ResourceId) -> bool {
        self.failures.values().any(|failed| failed.id == *id)
    }

    /// Finds what a link names on this host.
    fn members_of(&mut self, link: &Link, frame: usize) -> Vec<Member> {
        let found = match &link.target {
            Target::Resource(id) if let Some(members) = self.matching(id) => return members,
            Target::Resource(id) => self.resource(&self.walk.qualified(frame, id), link.span),
            Target::Output(id) => Some(Member::Resource(id.clone())),
            Target::Rule(name) => match self.rules.iter().position(|rule| *rule.id == **name) {
                Some(at) => Some(Member::Rule(at)),
                None => self.missing(&rule_id(name), link.span),
            },
            Target::Role(..) => return self.members_of_role(link),
            Target::Like(pattern) if self.searched.insert(link.span) => {
                let applied = self.program.resources.iter().filter(|spec| !is_hidden(spec));
                let ids = applied.map(|spec| &spec.id).filter(|id| pattern.matches(id));
                return ids.cloned().map(Member::Resource).collect();
            }
            Target::Like(_) => None,
        };
        found.into_iter().collect()
    }

    /// The resources that a name with a `*` stands for, and the failures that stand for such
    /// resources. `None` for any other name.
    fn matching(&mut self, id: &ResourceId) -> Option<Vec<Member>> {
        if !id.name().contains('*') || self.has(id) {
            return None;
        }
        let pattern = self.walk.source.ends.wildcard(id)?;
        self.named += self.program.resources.len() / 16;
        let applied = self.program.resources.iter().filter(|spec| !is_hidden(spec));
        let ids = applied.map(|spec| &spec.id).filter(|id| pattern.matches(id));
        let could_match = |declared: &Pattern| match declared {
            Pattern::Exact(name) => pattern.matches(name),
            open => open.matches(id),
        };
        let failed = self.failures.values().filter(|it| it.patterns.iter().any(could_match));
        Some(ids.chain(failed.map(|failed| &failed.id)).cloned().map(Member::Resource).collect())
    }

    /// Finds what a `notify` reaches. The `refresh` of a role can name another role.
    fn refreshed_by(&mut self, link: &Link, frame: usize, depth: usize) -> Vec<Member> {
        let Target::Role(role, name) = &link.target else { return self.members_of(link, frame) };
        let (walk, mut all) = (self.walk, Vec::new());
        let parent = |inner: usize| walk.frames[inner].parent.map(|(outer, _)| outer);
        let is_meant = |inner: &usize| {
            let used = &walk.frames[*inner];
            parent(*inner) == Some(frame)
                && walk.source.roles[used.role].name == *role
                && name.as_ref().is_none_or(|name| *name == used.name)
        };
        // Only the roles inside a role can pass a refresh on, so this ends. Their frames follow it.
        let inside = (frame + 1..walk.frames.len()).take_while(|at| parent(*at) >= Some(frame));
        let frames =
            if depth == 0 { self.frames_of_role(link) } else { inside.filter(is_meant).collect() };
        for inner in frames {
            for link in self.refreshes.get(&inner).copied().unwrap_or_default() {
                all.extend(self.refreshed_by(link, inner, depth + 1));
            }
        }
        all
    }

    /// The uses of a role that a link names. Empty if it names something else.
    fn frames_of_role(&self, link: &Link) -> Vec<usize> {
        let Target::Role(role, name) = &link.target else { return Vec::new() };
        let role = self.walk.source.role_at(role, link.relation, link.span).ok();
        let Some(uses) = role.and_then(|role| self.uses.get(&role)) else { return Vec::new() };
        match name {
            Some(name) => uses.get(name.as_str()).cloned().unwrap_or_default(),
            None => uses.values().flatten().copied().collect(),
        }
    }

    /// The members of the uses that a link names, and the failures that stand for such a use.
    /// Reports a role or a name that cannot be meant.
    fn members_of_role(&mut self, link: &Link) -> Vec<Member> {
        let (frames, walk) = (self.frames_of_role(link), self.walk);
        let Target::Role(role, name) = &link.target else { return Vec::new() };
        let at = walk.source.role_at(role, link.relation, link.span);
        let Ok(at) = at.map_err(|found| self.sink.add(found)) else { return Vec::new() };
        self.named += frames.len();
        let mut members: Vec<Member> =
            frames.iter().flat_map(|frame| &self.members[*frame]).cloned().collect();
        if name.is_none() || frames.is_empty() {
            let failed = self.failures.values().filter(|failed| failed.roles.contains(&at));
            members.extend(failed.map(|failed| Member::Resource(failed.id.clone())));
        }
        if let Some(name) = name
            && (frames.is_empty() && members.is_empty() && self.uses.contains_key(&at))
        {
            let is_short =
                |it: &&Placed<'_>| it.expanded.is_partial || it.expanded.error().is_some();
            let short = walk.placed.iter().filter(is_short).map(|it| it.declaration);
            if !short.chain(walk.skipped.iter().map(|it| it.0)).any(|it| it.role() == Some(at)) {
                let message = format!("role {role} has no use with the name `{name}`");
                self.sink.add(Diagnostic::error(link.span, message));
            }
        }
        members
    }

    /// Whether this host applies a resource, or may collect it.
    fn has(&self, id: &ResourceId) -> bool {
        let collects = |rule: &FullRule| match &rule.gather {
            Some(gather) => gather.id == *id,
            None => rule.kinds.iter().any(|kind| kind == id.kind()),
        };
        self.applied.contains_key(id) || self.rules.iter().any(collects)
    }

    /// In mcl, an edge can lead to a hidden resource. It has no effect.
    fn counts_in_mcl(&mut self, placed: &Placed<'_>, edge: &EdgeSpec) -> bool {
        let has_start = self.may_have(placed, &edge.from, edge.from_span);
        if has_start && self.hidden.contains_key(&edge.to) && !self.has(&edge.to) {
            self.resource(&edge.from, edge.from_span);
            return false;
        }
        self.may_have(placed, &edge.to, edge.to_span) && has_start
    }

    /// Handles an end that mcl names and this host lacks. A preview may have left it out. But
    /// unlike in YAML, a condition of the same role does not drop an edge.
    fn may_have(&mut self, placed: &Placed<'_>, id: &ResourceId, span: Span) -> bool {
        if self.has(id) || self.hidden.contains_key(id) {
            return true;
        }
        if placed.expanded.is_partial {
            return false;
        }
        let own = self.literal_names.entry(placed.declaration.span).or_insert_with(|| {
            Index::of(std::slice::from_ref(
                &self.walk.source.roles[self.walk.frames[placed.frame].role],
            ))
            .exact
        });
        let is_skipped = own.contains(id) && self.failures.is_empty();
        if is_skipped {
            let found = Diagnostic::error(span, format!("{id} is not declared on this host"));
            self.sink.add(found.with_help("give the edge the same condition as the resource"));
        }
        !is_skipped
    }

    fn resource(&mut self, id: &ResourceId, span: Span) -> Option<Member> {
        if self.has(id) {
            return Some(Member::Resource(id.clone()));
        }
        if self.hidden.contains_key(id) {
            let message = format!("{id} is only exported, and not applied on this host");
            let help = "apply it here too, or remove the edge";
            self.sink.add(Diagnostic::error(span, message).with_help(help));
            return None;
        }
        self.missing(id, span)
    }

    /// Handles an end that this host lacks. It is an error, unless `hosts` or `if` removed it.
    fn missing(&mut self, id: &ResourceId, span: Span) -> Option<Member> {
        let (walk, index) = (self.walk, &*self.walk.source.ends);
        let matches = |patterns: &[Pattern]| patterns.iter().any(|pattern| pattern.matches(id));
        if let Some(failed) = self.failures.values().find(|failed| matches(&failed.patterns)) {
            return Some(Member::Resource(failed.id.clone()));
        }
        let in_other_role = |(role, pattern): &(usize, Pattern)| {
            !self.uses.contains_key(role) && !pattern.is_vague() && pattern.matches(id)
        };
        if index.exact.contains(id) || index.open.iter().any(in_other_role) {
            return None;
        }
        let removed = self.removed.get_or_insert_with(|| Removed::of(walk));
        if !matches(&removed.anywhere) {
            index.report(id, span, self.applied.keys(), &mut self.sink);
        } else if !matches(&removed.here) {
            // With the values of another host, the end may exist.
            let message = format!("{id} is not declared for this host, so the edge is dropped");
            let help = "correct the name, or limit the edge with `hosts` or `if`";
            self.sink.add(Diagnostic::warning(span, message).with_help(help));
        }
        None
    }

    /// Orders each member of `from` before each member of `to`. A member of both counts only for
    /// `from`.
    fn connect(&mut self, from: (&[Member], Span), to: (&[Member], Span), notify: bool) {
        let ((from, from_span), (to, to_span)) = (from, to);
        self.named += from.len() + to.len();
        let mut seen = HashSet::new();
        let from: Vec<&Member> = from.iter().filter(|member| seen.insert(*member)).collect();
        let can_run = |it: &&Member| !matches!(it, Member::Resource(id) if self.is_failure(id));
        let to: Vec<&Member> = to.iter().filter(can_run).filter(|it| seen.insert(*it)).collect();
        self.edges = self.edges.saturating_add(from.len().saturating_mul(to.len()));
        if self.edges > RESOURCES_MAX || self.named > NAMED_MAX {
            if !std::mem::replace(&mut self.is_full, true) {
                let help = "an edge between two roles counts once for each pair of their resources";
                self.sink.add(too_many(from_span, RESOURCES_MAX, "edges").with_help(help));
            }
            return;
        }
        for (from, to) in from.iter().flat_map(|from| to.iter().map(move |to| (*from, *to))) {
            let reference = |member: &Member| match member {
                Member::Resource(id) => Reference::Resource(id.clone()),
                Member::Rule(at) => Reference::Rule(self.rules[*at].id.clone()),
            };
            match (from, to) {
                (Member::Resource(from), Member::Resource(to)) => {
                    let (from, to, name) = (from.clone(), to.clone(), None);
                    self.program.edges.push(EdgeSpec {
                        name,
                        from,
                        to,
                        notify,
                        from_span,
                        to_span,
                    });
                }
                (Member::Rule(at), to) => {
                    let (to, rule) = (reference(to), &mut self.rules[*at]);
                    if notify { &mut rule.notify } else { &mut rule.before }.push(to);
                }
                (_, Member::Rule(_)) if notify => {
                    let found = Diagnostic::error(to_span, "a resource cannot notify a rule");
                    self.sink
                        .add(found.with_help("write `before`, or name the collected resource"));
                }
                (from, Member::Rule(at)) => {
                    let from = reference(from);
                    self.rules[*at].after.push(from);
                }
            }
        }
    }

    fn finish(self, passed: &mut Option<Passed>) -> (Arc<Program>, Findings) {
        let Assembler { walk, mut program, mut rules, mut sink, .. } = self;
        if let Some(spec) = program.resources.get(RESOURCES_MAX) {
            sink.add(too_many(spec.span, RESOURCES_MAX, "resources"));
        }
        // A rule that claims nothing must also see the exports that another rule claims.
        rules.sort_by_key(|rule| rule.gather.is_none() || rule.last);
        program.collect = rules.into_iter().flat_map(FullRule::unfold).collect();
        program.resources.shrink_to_fit();
        let program = Arc::new(program);
        if sink.errors == 0 {
            shadowed(&program.collect, &mut sink);
            readers::check(walk, &program, &mut sink);
            super::gathered_files::check(&program, &mut sink);
            let shared = match passed.take().filter(|last| last.covers(builtin::all(), &program)) {
                Some(last) => last.shared,
                None => checks::between(builtin::all(), &program, &mut sink),
            };
            *passed = sink.found.is_empty().then(|| Passed { program: program.clone(), shared });
        }
        (program, sink)
    }
}
