//! Visits the declarations of a host, role by role, and finds the result of each.
//!
//! [`Source::for_host`] starts the walk, and passes its result to [`super::assemble`]. The walk
//! decides which declarations apply, and lets [`super::fill`] evaluate their templates. If the
//! inputs of a declaration have not changed, its result comes from the [`Memo`] instead.
//!
//! A *frame* is the site itself or one use of a role, with the parameters and the outputs that its
//! templates can read. A role that is used twice has two frames. An *output* is a resource whose
//! value other declarations of the same frame read as `outputs.NAME`.
//!
//! The result is a [`Walk`]: all frames of the host, and a flat list of *placed* declarations. A
//! [`Placed`] is a declaration in one frame, together with its [`Expanded`] result. That result is
//! a list of *items*: normally one, or one for each element of `for_each`.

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
use super::placed::{Frame, FrameIndex, Parent, Placed, SITE_FRAME, Walk};
use super::role::{RoleIndex, SITE_ROLE};
use super::values::with_defaults;
use super::{Host, OUTPUT, Source};
use quorate_base::diag::{Diagnostic, Span};
use quorate_engine::graph::ResourceSpec;
use quorate_kinds::kind::private as private_field;
use quorate_template::{Value, Work};

/// How many items all declarations of a host can have together. Edges, uses of roles and equal
/// declarations count too, so this leaves room for them.
const ITEMS_MAX: usize = 3 * RESOURCES_MAX;

/// The cost of visiting one declaration. A host has a single budget ([`Work`]) for time and memory,
/// so this time is charged like a number of bytes.
const DECLARATION_COST: usize = ITEM_BYTES / 8;

impl Source {
    /// Expands all declarations that apply to a host. An error in a declaration stays in its
    /// result, so the walk itself fails only if it cannot compute the variables, or at a limit.
    pub(super) fn walk(&self, host: Host<'_>, memo: &mut Memo) -> Result<Walk<'_>, Diagnostic> {
        let mut work = Work::default();
        // `assumed_terms` is normally empty. To show the effect of a typo in `hosts` or `groups`,
        // a check lists the misspelt name there, and the name then counts as a match.
        let values = self.values_of(host, &memo.assumed_terms, &mut work)?;
        let site = Frame {
            role: SITE_ROLE,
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
        walk.visit_frame(SITE_FRAME, String::new(), host, memo)?;
        Ok(walk)
    }
}

/// A declaration that uses a role, and whose frames have not been visited yet.
struct PendingUse {
    role: RoleIndex,
    /// The position of the declaration in its own role.
    position: usize,
    /// The frame that contains the declaration, and its index in [`Walk::placed`].
    parent: Parent,
}

impl Walk<'_> {
    /// Expands the declarations of a frame, and then those of the roles that it uses. `memo_key`
    /// identifies the frame from one expansion to the next.
    fn visit_frame(
        &mut self,
        frame: FrameIndex,
        memo_key: String,
        host: Host<'_>,
        memo: &mut Memo,
    ) -> Result<(), Diagnostic> {
        let role = &self.source.roles[self.frames[frame].role];
        let mut cache = memo.take_frame(&memo_key, role);

        let mut pending_uses = Vec::new();
        for (position, declaration) in role.declarations.iter().enumerate() {
            // The selector is the declaration's key `hosts`.
            if let Some(selector) = &declaration.selector
                && !selector.selects(host.me, &self.values.groups, &memo.assumed_terms)
            {
                // An edge to a skipped declaration is not a typo, so the assembly needs this list.
                self.skipped.push((declaration, frame));
                continue;
            }

            let expanded = match &declaration.body {
                // A resource without templates was already expanded when the site was compiled.
                Body::Fixed(expanded) => expanded.clone(),
                Body::Mcl(script) => self.expand_script(script, frame, &memo_key, host, memo),
                Body::Templated(body) => {
                    self.reuse_or_fill(declaration, body, frame, host, cache.slot(position))
                }
            };
            self.count_against_limits(&expanded, declaration.span)?;

            let first_result = expanded.items.first().map(|item| &item.result);
            match (declaration.kind, first_result) {
                (DeclarationKind::Use(role), _) => {
                    let parent = Parent { frame, placed: self.placed.len() };
                    pending_uses.push(PendingUse { role, position, parent });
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

        for pending in pending_uses {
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
        let placed_use = &self.placed[parent.placed];
        let declaration = placed_use.declaration;
        let expanded = placed_use.expanded.clone();

        let mut seen_names = BTreeSet::new();
        for (index, item) in expanded.items.iter().enumerate() {
            let ItemResult::Use { name, params, puppet_resources } = &item.result else {
                // This item has failed, so it has no frame.
                self.record_inner_frame(parent, None);
                continue;
            };

            let frame = self.add_frame(role, name, params, parent);
            self.record_inner_frame(parent, Some(frame));

            // A role that is a Puppet class has no declarations, so its use brings the resources.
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

    /// Records the frame of the next item of a use, so that the assembly can find its resources.
    fn record_inner_frame(&mut self, parent: Parent, frame: Option<FrameIndex>) {
        self.placed[parent.placed].inner_frames.push(frame);
    }

    /// Adds the frame for one use of a role, and returns its index. A parameter that is not among
    /// `given` gets its default.
    fn add_frame(
        &mut self,
        role: RoleIndex,
        name: &str,
        given: &Names,
        parent: Parent,
    ) -> FrameIndex {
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
        frame: FrameIndex,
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

        let context = Context { source: self.source, role, scope, is_preview: host.is_preview() };
        let fresh = expand_declaration(declaration, body, context, &mut self.work);
        cache.store(inputs, fresh, context)
    }

    /// Evaluates a role in mcl, the language of mgmt. Such roles have a cache of their own.
    fn expand_script(
        &mut self,
        script: &Script,
        frame: FrameIndex,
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
            is_preview: host.is_preview(),
        };
        let expanded =
            memo.mcl.expand(script, (memo_key, self.output_prefix(frame)), context, &mut work);
        self.work = work;
        expanded
    }

    /// Counts the result of a declaration, and fails if the site has become too large.
    fn count_against_limits(&mut self, expanded: &Expanded, span: Span) -> Result<(), Diagnostic> {
        self.item_count += expanded.items.len();
        // Charge the budget even for a declaration without items, because it takes time too.
        self.work.charge_bytes(DECLARATION_COST);

        let error = if self.item_count > ITEMS_MAX {
            too_many(span, RESOURCES_MAX, "resources")
        } else if self.work.is_spent() {
            Diagnostic::too_large(span, "the site needs too much time or memory")
        } else {
            return Ok(());
        };
        Err(error.with_help("use shorter loops and strings"))
    }

    /// Lets the templates of a frame read an output. They get the placeholder `<output NAME>` in a
    /// preview, and as long as the output has no value.
    fn add_output(&mut self, frame: FrameIndex, spec: &ResourceSpec, host: Host<'_>) {
        let id = self.qualified_id(frame, &spec.id);
        let host_state = host.private;
        let last_value = host_state.and_then(|state| state.outputs.get(&id)).cloned();

        // A private output is protected like a secret. The resource's field `private` decides, and
        // without that field the host does.
        let is_private = match private_field::declared(&spec.fields) {
            Some(declared) => declared,
            None => host_state.is_some_and(|state| state.private_outputs.contains(&id)),
        };

        // The taint follows the value into each field that reads it. A plan has only the
        // placeholder, so the stamp tells it whether the real value may have changed. The field
        // `private` does not change the value, so it is left out of the stamp.
        let fields =
            Vec::from_iter(spec.fields.iter().filter(|(key, _)| *key != private_field::KEY));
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
