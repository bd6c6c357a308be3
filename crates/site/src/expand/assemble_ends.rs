//! Finds the members that an end of an edge names on this host, for [`super::assemble_edges`].
//!
//! An end may be missing for a good reason: `hosts` or `if` has removed it, or its declaration has
//! failed. Only the other missing ends are errors.

use std::collections::BTreeSet;

use super::assemble::{Assembler, Member};
use super::declaration::Declaration;
use super::ends::{Index, patterns, patterns_here};
use super::limits::RESOURCES_MAX;
use super::links::{Link, Pattern, Target, rule_id};
use super::placed::{Placed, Walk};
use super::resource::is_hidden;
use quorate_base::diag::{Diagnostic, Span};
use quorate_base::ident::ResourceId;
use quorate_engine::graph::EdgeSpec;
use quorate_template::{FullRule, Work};

impl Assembler<'_> {
    /// Whether this resource stands for a failed declaration.
    pub(super) fn is_failure(&self, id: &ResourceId) -> bool {
        self.failures.values().any(|failed| failed.id == *id)
    }

    /// Finds what a link names on this host.
    pub(super) fn members_of_link(&mut self, link: &Link, frame: usize) -> Vec<Member> {
        let found = match &link.target {
            Target::Resource(id) if let Some(members) = self.members_of_wildcard(id) => {
                return members;
            }
            Target::Resource(id) => {
                self.resolve_resource(&self.walk.qualified_id(frame, id), link.span)
            }
            Target::Output(id) => Some(Member::Resource(id.clone())),
            Target::Rule(name) => match self.rules.iter().position(|rule| *rule.id == **name) {
                Some(index) => Some(Member::Rule(index)),
                None => self.resolve_missing(&rule_id(name), link.span),
            },
            Target::Role(..) => return self.members_of_role(link),
            Target::Matching(pattern) if self.edge_state.searched_links.insert(link.span) => {
                return self.applied_matching(pattern).collect();
            }
            Target::Matching(_) => None,
        };
        found.into_iter().collect()
    }

    /// The resources that a name with a `*` stands for, and the failures that stand for such
    /// resources. `None` for any other name.
    fn members_of_wildcard(&mut self, id: &ResourceId) -> Option<Vec<Member>> {
        if !id.name().contains('*') || self.applies_or_collects(id) {
            return None;
        }
        let pattern = self.walk.source.ends.wildcard(id)?;
        // The search takes time even without a match, so it counts towards the limit.
        self.edge_state.named_members += self.program.resources.len() / 16;

        let mut members: Vec<Member> = self.applied_matching(&pattern).collect();
        let could_match = |declared: &Pattern| match declared {
            Pattern::Exact(name) => pattern.matches(name),
            open => open.matches(id),
        };
        for failed in self.failures.values() {
            if failed.patterns.iter().any(could_match) {
                members.push(Member::Resource(failed.id.clone()));
            }
        }
        Some(members)
    }

    /// The resources that this host applies, and whose names match a pattern.
    fn applied_matching(&self, pattern: &Pattern) -> impl Iterator<Item = Member> {
        let resources = self.program.resources.iter();
        let matching = resources.filter(|spec| !is_hidden(spec) && pattern.matches(&spec.id));
        matching.map(|spec| Member::Resource(spec.id.clone()))
    }

    /// Finds what a `notify` reaches. The `refresh` of a role can name another role, and `depth`
    /// counts how many such lists have led to this link.
    pub(super) fn members_to_refresh(
        &mut self,
        link: &Link,
        frame: usize,
        depth: usize,
    ) -> Vec<Member> {
        let Target::Role(role, name) = &link.target else {
            return self.members_of_link(link, frame);
        };

        // Only the roles inside a role can pass a refresh on, so the recursion terminates.
        let frames = if depth == 0 {
            self.frames_of_role(link)
        } else {
            self.child_frames(frame, role, name.as_deref())
        };

        let mut members = Vec::new();
        for inner in frames {
            for link in self.refreshes.get(&inner).copied().unwrap_or_default() {
                members.extend(self.members_to_refresh(link, inner, depth + 1));
            }
        }
        members
    }

    /// The uses of `role` directly inside `frame`. A `name` selects among them.
    fn child_frames(&self, frame: usize, role: &str, name: Option<&str>) -> Vec<usize> {
        let mut children = Vec::new();
        for (index, inner) in self.walk.frames.iter().enumerate().skip(frame + 1) {
            // The frames inside a frame follow it without a gap.
            let parent = inner.parent.map(|parent| parent.frame);
            if parent < Some(frame) {
                break;
            }

            let is_role = self.walk.source.roles[inner.role].name == role;
            let has_name = name.is_none_or(|name| name == inner.name);
            if parent == Some(frame) && is_role && has_name {
                children.push(index);
            }
        }
        children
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
        let Target::Role(role_name, use_name) = &link.target else { return Vec::new() };
        let role = match self.walk.source.role_at(role_name, link.relation, link.span) {
            Ok(role) => role,
            Err(error) => {
                self.sink.add(error);
                return Vec::new();
            }
        };

        let frames = self.frames_of_role(link);
        self.edge_state.named_members += frames.len();
        let mut members: Vec<Member> =
            frames.iter().flat_map(|frame| &self.members[*frame]).cloned().collect();
        if use_name.is_none() || frames.is_empty() {
            let failed = self.failures.values().filter(|failed| failed.roles.contains(&role));
            members.extend(failed.map(|failed| Member::Resource(failed.id.clone())));
        }

        let matches_nothing = frames.is_empty() && members.is_empty();
        if let Some(name) = use_name
            && matches_nothing
            && self.knows_all_uses(role)
        {
            let message = format!("role {role_name} has no use with the name `{name}`");
            self.sink.add(Diagnostic::error(link.span, message));
        }
        members
    }

    /// Whether this host has the role, and no use of it was lost to `hosts`, `if` or an error.
    fn knows_all_uses(&self, role: usize) -> bool {
        let is_lost_use = |placed: &Placed<'_>| {
            let is_incomplete =
                placed.expanded.has_omitted_items || placed.expanded.error().is_some();
            is_incomplete && placed.declaration.role() == Some(role)
        };
        self.uses.contains_key(&role)
            && !self.walk.placed.iter().any(is_lost_use)
            && !self.walk.skipped.iter().any(|(skipped, _)| skipped.role() == Some(role))
    }

    /// Whether this host applies a resource, or may collect it.
    fn applies_or_collects(&self, id: &ResourceId) -> bool {
        let collects = |rule: &FullRule| match &rule.gather {
            Some(gather) => gather.id == *id,
            None => rule.kinds.iter().any(|kind| kind == id.kind()),
        };
        self.applied.contains_key(id) || self.rules.iter().any(collects)
    }

    /// In mcl, an edge can lead to a hidden resource. It has no effect.
    pub(super) fn counts_in_mcl(&mut self, placed: &Placed<'_>, edge: &EdgeSpec) -> bool {
        let has_start = self.may_have(placed, &edge.from, edge.from_span);
        if has_start && self.hidden.contains_key(&edge.to) && !self.applies_or_collects(&edge.to) {
            self.resolve_resource(&edge.from, edge.from_span);
            return false;
        }
        self.may_have(placed, &edge.to, edge.to_span) && has_start
    }

    /// Handles an end that mcl names and this host lacks. A preview may have left it out. But
    /// unlike in YAML, a condition of the same role does not drop an edge.
    pub(super) fn may_have(&mut self, placed: &Placed<'_>, id: &ResourceId, span: Span) -> bool {
        if self.applies_or_collects(id) || self.hidden.contains_key(id) {
            return true;
        }
        if placed.expanded.has_omitted_items {
            return false;
        }

        let role = &self.walk.source.roles[self.walk.frames[placed.frame].role];
        let index_role = || Index::of(std::slice::from_ref(role)).exact;
        let literal_names =
            self.edge_state.literal_names.entry(placed.declaration.span).or_insert_with(index_role);
        let is_skipped = literal_names.contains(id) && self.failures.is_empty();
        if is_skipped {
            let found = Diagnostic::error(span, format!("{id} is not declared on this host"));
            self.sink.add(found.with_help("give the edge the same condition as the resource"));
        }
        !is_skipped
    }

    /// Finds the member for the name of a resource, and reports a name that cannot be an end.
    pub(super) fn resolve_resource(&mut self, id: &ResourceId, span: Span) -> Option<Member> {
        if self.applies_or_collects(id) {
            return Some(Member::Resource(id.clone()));
        }
        if self.hidden.contains_key(id) {
            let message = format!("{id} is only exported, and not applied on this host");
            let help = "apply it here too, or remove the edge";
            self.sink.add(Diagnostic::error(span, message).with_help(help));
            return None;
        }
        self.resolve_missing(id, span)
    }

    /// Handles an end that this host lacks. It is an error, unless `hosts` or `if` removed it.
    fn resolve_missing(&mut self, id: &ResourceId, span: Span) -> Option<Member> {
        let walk = self.walk;
        let index = &*walk.source.ends;
        let matches = |patterns: &[Pattern]| patterns.iter().any(|pattern| pattern.matches(id));
        if let Some(failed) = self.failures.values().find(|failed| matches(&failed.patterns)) {
            return Some(Member::Resource(failed.id.clone()));
        }

        // A name that the site declares for other hosts is not a typo.
        let in_other_role = |(role, pattern): &(usize, Pattern)| {
            !self.uses.contains_key(role) && !pattern.is_vague() && pattern.matches(id)
        };
        if index.exact.contains(id) || index.open.iter().any(in_other_role) {
            return None;
        }

        let removed = self.edge_state.removed.get_or_insert_with(|| RemovedNames::of(walk));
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
}

/// A resource that stands for a failed declaration. It always fails, so it needs no predecessors.
/// Edges to it could close a cycle that the real resources do not have.
pub(super) struct FailedDeclaration {
    id: ResourceId,
    /// The names that the declaration could have.
    patterns: Vec<Pattern>,
    /// The roles that the declaration would use, also through other roles.
    roles: BTreeSet<usize>,
}

impl FailedDeclaration {
    pub(super) fn new(id: ResourceId, declaration: &Declaration, walk: &Walk<'_>) -> Self {
        let mut failed = FailedDeclaration { id, patterns: Vec::new(), roles: BTreeSet::new() };
        let mut pending = vec![declaration];
        while let Some(declaration) = pending.pop() {
            failed.patterns.extend(patterns(declaration));
            if let Some(role) = declaration.role()
                && failed.roles.insert(role)
            {
                pending.extend(&walk.source.roles[role].declarations);
            }
        }
        failed
    }
}

/// The names that `hosts` and `if` have removed.
pub(super) struct RemovedNames {
    /// The names that these declarations can have on any host.
    anywhere: Vec<Pattern>,
    /// The names that they would have with the values of this host.
    here: Vec<Pattern>,
}

impl RemovedNames {
    fn of(walk: &Walk<'_>) -> Self {
        let partial = walk.placed.iter().filter(|placed| placed.expanded.has_omitted_items);
        let left_out = partial
            .map(|placed| (placed.declaration, placed.frame))
            .chain(walk.skipped.iter().copied());
        let mut removed = RemovedNames { anywhere: Vec::new(), here: Vec::new() };
        let mut seen = BTreeSet::new();
        let mut unknown = BTreeSet::new();
        let mut work = Work::default();
        for (declaration, frame) in left_out {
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
