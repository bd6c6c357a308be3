//! Tells the mistakes of a site from the errors that an imagined host has only because its facts,
//! its labels or its name are a guess.

use std::collections::BTreeSet;

use super::hosts::{ImaginedHost, Origin};
use crate::expand::declaration::{Body, DeclarationKind, TemplatedBody};
use crate::expand::expanded::ItemResult;
use crate::expand::exposure::Place;
use crate::expand::form::Form;
use crate::expand::hosts::Selector;
use crate::expand::lint::Name;
use crate::expand::placed::{Placed, Walk};
use quorate_base::diag::{Diagnostic, Span};
use quorate_template::Read;

/// What a finding of an imagined host says about real ones.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Evidence {
    Nothing,
    /// Some real hosts would have it.
    Likely,
    /// All real hosts of this description would have it.
    Certain,
}

/// The values of one imagined host that may be different on a real one.
pub(super) struct Guesses<'w> {
    walk: &'w Walk<'w>,
    host: &'w ImaginedHost,
    names: BTreeSet<Name<'w>>,
}

impl<'w> Guesses<'w> {
    pub(super) fn of(walk: &'w Walk<'w>, host: &'w ImaginedHost) -> Self {
        let mut guesses = Guesses { walk, host, names: BTreeSet::new() };
        for from in &walk.source.overrides {
            if from.test.is_some() || guesses.is_open(from.selector.as_ref()) {
                guesses.names.extend(from.changes.iter().map(|change| (None, &*change.name)));
            }
        }

        let mut definitions = walk.source.definitions();
        for (at, declaration, templated) in walk.source.templated_declarations() {
            if let (Some(role), Some(name)) = (declaration.role(), templated.field("name")) {
                definitions.push(((Some(role), "name"), name, (at, Some(templated))));
            }
        }
        loop {
            let reached =
                definitions.extract_if(.., |(_, form, place)| guesses.affect(form, *place));
            let names: Vec<_> = reached.map(|(name, ..)| name).collect();
            if names.is_empty() {
                return guesses;
            }
            guesses.names.extend(names);
        }
    }

    fn is_open(&self, selector: Option<&Selector>) -> bool {
        selector
            .is_some_and(|it| self.host.leaves_open(it, &self.walk.values.groups, self.walk.source))
    }

    fn affect(&self, form: &Form, place: Place<'_>) -> bool {
        form.reads().into_iter().any(|read| self.is_guess(read, place))
    }

    fn is_guess(&self, read: &Read, (role, templated): Place<'_>) -> bool {
        let name = read.keys.first().map_or("", String::as_str);
        match read.root.as_str() {
            "me" => self.host.origin != Origin::Named || !matches!(name, "host" | "groups"),
            "outputs" => true,
            "vars" => self.names.contains(&(None, name)),
            // An override of the same name can take the place of a parameter's default.
            "params" => {
                self.names.contains(&(Some(role), name)) || self.names.contains(&(None, name))
            }
            "item" => {
                templated.iter().flat_map(|it| &it.for_each).any(|it| self.affect(it, (role, None)))
            }
            _ => false,
        }
    }

    fn place(&self, placed: &Placed<'_>, templated: &'w TemplatedBody) -> Place<'w> {
        (self.walk.frames[placed.frame].role, Some(templated))
    }

    /// Whether a guess decides which resources and edges a declaration makes.
    fn decide_structure(&self, placed: &Placed<'w>) -> bool {
        let own = match &placed.declaration.body {
            Body::Fixed(_) => false,
            Body::Mcl(_) => true,
            Body::Templated(templated) => {
                let names = ["name", "path", "from", "to"]
                    .into_iter()
                    .filter_map(|key| templated.field(key));
                let links = templated.links.iter().map(|(_, form)| form);
                let mut forms =
                    templated.condition.iter().chain(&templated.for_each).chain(links).chain(names);
                forms.any(|form| self.affect(form, self.place(placed, templated)))
            }
        };
        own || self.decide_use(placed)
    }

    /// Whether a guess decides that the host gets a declaration.
    fn decide_use(&self, placed: &Placed<'w>) -> bool {
        let outer = self.walk.frames[placed.frame].parent;
        self.is_open(placed.declaration.selector.as_ref())
            || outer.is_some_and(|parent| self.decide_structure(&self.walk.placed[parent.placed]))
    }

    /// Judges a finding about a single declaration.
    pub(super) fn judge_declaration(&self, placed: &Placed<'w>, found: &Diagnostic) -> Evidence {
        let Body::Templated(templated) = &placed.declaration.body else {
            // Nothing tells which values a program in mcl has read.
            return if self.host.origin == Origin::Named {
                Evidence::Likely
            } else {
                Evidence::Nothing
            };
        };
        if !found.is_error() {
            return Evidence::Likely;
        }

        let place = self.place(placed, templated);
        let unset = self.unset_reads(placed, templated, found.span);
        // The items come first, so a guess in another key cannot prevent an error in their list.
        if let Some(list) = &templated.for_each
            && (list.span.start..list.span.end).contains(&found.span.start)
            && unset.is_empty()
            && !self.affect(list, place)
        {
            return if self.decide_use(placed) { Evidence::Likely } else { Evidence::Certain };
        }
        if templated.forms().any(|form| self.affect(form, place)) {
            let is_real = !unset.is_empty() && !unset.iter().any(|read| self.is_guess(read, place));
            return if is_real { Evidence::Likely } else { Evidence::Nothing };
        }

        // The site may be meant only for the hosts that have the value, or pass the assertion.
        let mut changes = self.walk.source.overrides.iter().flat_map(|from| &from.changes);
        let is_set_elsewhere =
            changes.any(|it| unset.iter().any(|read| read.keys.first() == Some(&it.name)));
        let is_assertion = matches!(placed.declaration.kind, DeclarationKind::Assertion);
        if is_set_elsewhere || is_assertion || self.decide_structure(placed) {
            Evidence::Likely
        } else {
            Evidence::Certain
        }
    }

    /// The names without a value that a declaration reads at `span`.
    fn unset_reads(
        &self,
        placed: &Placed<'_>,
        templated: &'w TemplatedBody,
        span: Span,
    ) -> Vec<&'w Read> {
        let scope = self.walk.scope(placed.frame);
        let mut reads = Vec::new();
        for form in templated.forms() {
            form.each_text(&mut |text| {
                let unset = scope.reads(text).filter(|read| scope.input(read).0.is_none());
                reads.extend(unset.filter(|read| text.place_of(read, scope.sources) == span));
            });
        }
        reads
    }

    /// Judges a finding about the whole graph: a cycle, a conflict, or a missing resource.
    pub(super) fn judge_graph(&self, found: &Diagnostic) -> Evidence {
        let all = &self.walk.placed;
        let spans: Vec<Span> =
            found.related.iter().map(|(span, _)| *span).chain([found.span]).collect();
        let involved: Vec<_> =
            all.iter().filter(|it| spans.iter().any(|span| covers(it, *span))).collect();

        // A cycle or a conflict has several places, unless it is between the items of one loop.
        let is_loop =
            |it: &&Placed<'_>| it.declaration.span == found.span && it.expanded.items.len() > 1;
        if found.related.is_empty() && !involved.iter().any(is_loop) {
            // A real host may have the resource that this one lacks.
            if all.iter().any(|placed| self.decide_structure(placed)) {
                return Evidence::Nothing;
            }
            if self.walk.skipped.iter().any(|(it, _)| self.is_open(it.selector.as_ref())) {
                let is_described = matches!(self.host.origin, Origin::Named | Origin::Selected(_));
                return if is_described { Evidence::Likely } else { Evidence::Nothing };
            }
        }

        let has_mcl = all.iter().any(|placed| placed.declaration.is_mcl());
        let is_in_mcl =
            has_mcl && spans.iter().any(|span| !involved.iter().any(|it| covers(it, *span)));
        if is_in_mcl || involved.iter().any(|placed| self.decide_structure(placed)) {
            Evidence::Likely
        } else {
            Evidence::Certain
        }
    }
}

/// Whether a place is the name of a declaration, or an end of one of its edges.
fn covers(placed: &Placed<'_>, span: Span) -> bool {
    placed.declaration.span == span
        || placed.expanded.items.iter().any(|item| match &item.result {
            ItemResult::Edge(edge) => [edge.from_span, edge.to_span].contains(&span),
            _ => item.links.iter().any(|link| link.span == span),
        })
}
