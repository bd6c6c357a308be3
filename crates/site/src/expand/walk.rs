//! Visits the declarations of a host, role by role, and finds the result of each.
//!
//! [`Source::for_host`] starts the walk, and passes its result to [`super::assemble`]. The walk
//! decides which declarations apply, and lets [`super::fill`] evaluate their templates. If the
//! inputs of a declaration have not changed, its result comes from the [`Memo`] instead.
//!
//! A *frame* is the site itself or one use of a role, with the parameters and the outputs that its
//! templates can read. A role that is used twice has two frames. An *output* is a resource whose
//! value other declarations of the same frame read as `outputs.NAME`.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::declaration::{Body, Declaration, DeclarationKind, TemplatedBody};
use super::evaluate::{Input, Names, Scope, Taint};
use super::expanded::{Expanded, ItemResult};
use super::fill::expand_declaration;
use super::filler::Context;
use super::form::hash;
use super::limits::{ITEM_BYTES, RESOURCES_MAX, too_many};
use super::mcl::script::Script;
use super::memo::{CacheSlot, Memo};
use super::placed::{Frame, Parent, Placed, Walk};
use super::values::with_defaults;
use super::{Host, OUTPUT, Source};
use quorate_base::diag::{Diagnostic, Span};
use quorate_engine::graph::ResourceSpec;
use quorate_kinds::kind::private;
use quorate_template::{Value, Work};

/// How many items all declarations of a host can have together. Edges, uses of roles and equal
/// declarations count too, so this leaves room for them.
const ITEMS_MAX: usize = 3 * RESOURCES_MAX;

impl Source {
    /// Expands all declarations that apply to a host. An error in a declaration stays in its
    /// result, so the walk itself fails only if it cannot compute the variables, or at a limit.
    pub(super) fn walk(&self, host: Host<'_>, memo: &mut Memo) -> Result<Walk<'_>, Diagnostic> {
        let mut work = Work::default();
        let values = self.values_of(host, &memo.assumed_terms, &mut work)?;
        let site = Frame {
            role: 0,
            name: String::new(),
            parent: None,
            params: Names::default(),
            outputs: Names::default(),
        };
        let mut walk = Walk {
            source: self,
            values,
            frames: vec![site],
            placed: Vec::new(),
            skipped: Vec::new(),
            work,
            item_count: 0,
        };

        memo.mcl.begin_walk();
        walk.visit_frame(0, String::new(), host, memo)?;
        Ok(walk)
    }
}

/// A declaration that uses a role, and whose frames have not been visited yet.
struct PendingUse {
    /// The index of the used role in the site.
    role: usize,
    /// The position of the declaration in its own role.
    position: usize,
    parent: Parent,
}

impl Walk<'_> {
    /// Expands the declarations of a frame, and then those of the roles that it uses. `memo_key`
    /// identifies the frame from one expansion to the next.
    fn visit_frame(
        &mut self,
        frame: usize,
        memo_key: String,
        host: Host<'_>,
        memo: &mut Memo,
    ) -> Result<(), Diagnostic> {
        let role = &self.source.roles[self.frames[frame].role];
        let mut cache = memo.take_frame(&memo_key, role);

        let mut uses = Vec::new();
        for (position, declaration) in role.declarations.iter().enumerate() {
            if let Some(selector) = &declaration.selector
                && !selector.selects(host.me, &self.values.groups, &memo.assumed_terms)
            {
                // An edge to a skipped declaration is not a typo, so the assembly needs this list.
                self.skipped.push((declaration, frame));
                continue;
            }

            let expanded = match &declaration.body {
                Body::Fixed(expanded) => expanded.clone(),
                Body::Mcl(script) => self.expand_script(script, frame, &memo_key, host, memo),
                Body::Templated(body) => {
                    self.reuse_or_fill(declaration, body, frame, host, cache.slot(position))
                }
            };
            self.count_against_limits(&expanded, declaration.span)?;

            match (declaration.kind, expanded.items.first().map(|item| &item.result)) {
                (DeclarationKind::Use(role), _) => {
                    let parent = Parent { frame, placed: self.placed.len() };
                    uses.push(PendingUse { role, position, parent });
                }
                // Outputs are the first declarations of a role, so the others can read them.
                (DeclarationKind::Resource(kind), Some(ItemResult::Resource(spec)))
                    if kind.name() == OUTPUT =>
                {
                    self.add_output(frame, spec, host);
                }
                _ => {}
            }
            self.placed.push(Placed { declaration, frame, expanded, inner_frames: Vec::new() });
        }

        for pending in uses {
            self.visit_use(pending, &memo_key, host, memo)?;
        }
        memo.store_frame(memo_key, role, cache);
        Ok(())
    }

    /// Adds and visits the frames of a declaration that uses a role: one for each item of its loop.
    fn visit_use(
        &mut self,
        pending: PendingUse,
        outer_key: &str,
        host: Host<'_>,
        memo: &mut Memo,
    ) -> Result<(), Diagnostic> {
        let PendingUse { role, position, parent } = pending;
        let declaration = self.placed[parent.placed].declaration;
        let expanded = self.placed[parent.placed].expanded.clone();

        let mut seen_names = BTreeSet::new();
        for (index, item) in expanded.items.iter().enumerate() {
            let ItemResult::Use { name, params, puppet_resources } = &item.result else {
                // This item has failed, so it has no frame.
                self.placed[parent.placed].inner_frames.push(None);
                continue;
            };

            let frame = self.add_frame(role, name, params, parent);
            self.placed[parent.placed].inner_frames.push(Some(frame));
            if let Some(expanded) = puppet_resources.clone() {
                self.placed.push(Placed { declaration, frame, expanded, inner_frames: Vec::new() });
            }

            // The name identifies a use, so it keeps its cached results when the loop's list
            // changes. Only a repeated name needs the index.
            let is_first_with_name = seen_names.insert(name);
            let suffix = if is_first_with_name { 0 } else { index };
            let memo_key = format!("{outer_key}\0{position}.{suffix}:{name}");
            self.visit_frame(frame, memo_key, host, memo)?;
        }
        Ok(())
    }

    /// Adds the frame for one use of a role, and returns its index. A parameter that is not among
    /// `given` gets its default.
    fn add_frame(&mut self, role: usize, name: &str, given: &Names, parent: Parent) -> usize {
        let compiled = &self.source.roles[role];
        let scope = Scope { role: &compiled.name, ..self.values.scope(self.source) };
        let params = with_defaults(&compiled.params, given.clone(), scope, &mut self.work);

        self.frames.push(Frame {
            role,
            name: name.to_owned(),
            parent: Some(parent),
            params,
            outputs: Names::default(),
        });
        self.frames.len() - 1
    }

    /// Expands a declaration with templates, unless its cached result has the same inputs.
    fn reuse_or_fill(
        &mut self,
        declaration: &Declaration,
        body: &TemplatedBody,
        frame: usize,
        host: Host<'_>,
        mut cache: CacheSlot<'_>,
    ) -> Arc<Expanded> {
        // `Walk::scope` would borrow all of `self`, and the templates need `self.work`.
        let Frame { role, params, outputs, .. } = &self.frames[frame];
        let role = &self.source.roles[*role];
        let scope = Scope { role: &role.name, params, outputs, ..self.values.scope(self.source) };

        let inputs: Arc<[Input]> = body.inputs.iter().map(|read| scope.input(read)).collect();
        if let Some(cached) = cache.reuse(declaration, &inputs) {
            return cached;
        }

        let context =
            Context { source: self.source, role, scope, is_preview: host.private.is_none() };
        let fresh = expand_declaration(declaration, body, context, &mut self.work);
        cache.store(inputs, fresh, context)
    }

    /// Evaluates a role that is written in mcl. Such roles have a cache of their own.
    fn expand_script(
        &mut self,
        script: &Script,
        frame: usize,
        memo_key: &str,
        host: Host<'_>,
        memo: &mut Memo,
    ) -> Arc<Expanded> {
        // The context borrows all of `self`, so the budget is taken out for the call.
        let mut work = std::mem::take(&mut self.work);
        let context = Context {
            source: self.source,
            role: &self.source.roles[self.frames[frame].role],
            scope: self.scope(frame),
            is_preview: host.private.is_none(),
        };
        let expanded =
            memo.mcl.expand(script, (memo_key, self.output_prefix(frame)), context, &mut work);
        self.work = work;
        expanded
    }

    /// Counts the result of a declaration, and fails if the site has become too large.
    fn count_against_limits(&mut self, expanded: &Expanded, span: Span) -> Result<(), Diagnostic> {
        self.item_count += expanded.items.len();
        // Even a declaration without a result takes time.
        self.work.keep(ITEM_BYTES / 8);

        let error = if self.item_count > ITEMS_MAX {
            too_many(span, RESOURCES_MAX, "resources")
        } else if self.work.is_spent() {
            Diagnostic::too_large(span, "the site needs too much time or memory")
        } else {
            return Ok(());
        };
        Err(error.with_help("use shorter loops and smaller texts"))
    }

    /// Lets the templates of a frame read an output. They get a placeholder in a preview, and as
    /// long as the output has no value.
    fn add_output(&mut self, frame: usize, spec: &ResourceSpec, host: Host<'_>) {
        let id = self.qualified_id(frame, &spec.id);
        let last_value = host.private.and_then(|private| private.outputs.get(&id)).cloned();
        let is_private = match private::declared(&spec.fields) {
            Some(declared) => declared,
            None => host.private.is_some_and(|private| private.private_outputs.contains(&id)),
        };

        // The stamp tells a plan that the value may have changed. The field `private` does not
        // change the value, so it is left out.
        let fields = Vec::from_iter(spec.fields.iter().filter(|(key, _)| *key != private::KEY));
        let taint = Taint {
            outputs: BTreeSet::from([id]),
            has_private_output: is_private,
            is_unknown: last_value.is_none(),
            stamp: hash(&fields),
            ..Taint::default()
        };

        let value = Value::Str(last_value.unwrap_or_else(|| taint.placeholder()));
        self.frames[frame].outputs.set(spec.id.name(), Ok((Some(Arc::new(value)), taint)));
    }
}
