//! Prepares a *candidate*: the version that would run after a change of the source or the inputs.
//!
//! [`super::commit`] calls [`prepare`], and makes the candidate the active version. Everything that
//! can fail happens here, on a copy that shares its unchanged parts with the active version. So
//! dropping the candidate is the whole rollback.
//!
//! There are two steps: *expanding* a site into this host's program, and *planning* the graph of
//! that program with the collected exports. A change skips the steps that it cannot affect.
//!
//! A role that is written in mcl can read live values, such as the content of a file. The expansion
//! lists them as *queries*. The event loop looks them up, and passes their *answers* back as
//! inputs. A role has no result until its queries have been answered.

use std::sync::Arc;
use std::time::Duration;

use super::inputs::Inputs;
use crate::graph_file::read::{FileRefused, ParsedFile};
use crate::graph_file::site::{ProgramChange, SiteInputs};
use quorate_base::diag::Diagnostic;
use quorate_engine::graph::ResourceSpec;
use quorate_exchange::desired::own_exports::OwnExports;
use quorate_exchange::desired::{Input, Plan, Planner};
use quorate_exchange::exports::collector::{KnownExports, Problems};
use quorate_kinds::kind::Vertex;
use quorate_protocol::status::StoreState;
use quorate_site::expand::mcl::Mode;

/// A program, and the graph that it has on this host.
#[derive(Clone)]
pub(super) struct Version {
    /// Increases with each change of the program, so that the planner can tell when to start over.
    pub(super) number: u64,
    pub(super) source: Arc<ParsedFile>,
    pub(super) planner: Planner,
    /// The exports of this host that its own collect rules wait for.
    pub(super) own_exports: OwnExports,
    /// The exports that the last planned graph leaves out. `None` until the first graph.
    pub(super) omissions: Option<Omissions>,
}

/// The exports that a graph leaves out.
#[derive(Clone, Default)]
pub(super) struct Omissions {
    pub(super) messages: Vec<String>,
    pub(super) problems: Problems,
    /// Whether this host may still have the files of such an export.
    pub(super) prevents_purge: bool,
}

/// What is new since the active version.
#[derive(Clone, Copy)]
pub(super) enum Change<'a> {
    /// A file or a deploy. Until `deadline`, it may not interrupt a running role.
    Source { source: &'a ParsedFile, deadline: Duration },
    /// Labels, facts, outputs or live values.
    Values {
        /// Plan even if the program stays the same.
        needs_plan: bool,
        /// Whether an [`Amendment`] may take the place of a new plan.
        may_amend: bool,
    },
    /// Exports, the policy, or the time.
    Exports,
}

/// A version that is ready to become the active one.
pub(super) struct Candidate {
    pub(super) version: Version,
    pub(super) graph: GraphChange,
}

/// How the graph of a candidate differs from the running graph.
pub(super) enum GraphChange {
    None,
    Amended(Amendment),
    Planned(Box<Plan>),
}

/// New fields for some local resources. This is much cheaper than planning the whole graph.
pub(super) struct Amendment {
    pub(super) vertices: Vec<Vertex>,
    /// Whether one of these resources is exported.
    pub(super) changes_exports: bool,
}

/// Why there is no candidate.
pub(super) enum Obstacle {
    /// A site cannot be expanded before the labels are known.
    NeedsLabels,
    /// A role of this site has no result yet, and has queries that nobody has looked up.
    NeedsFirstAnswers(Arc<ParsedFile>),
    /// A role that runs now would wait for answers in this site.
    WouldInterrupt(Arc<ParsedFile>),
    /// The expansion or the plan has found errors.
    Rejected {
        refused: FileRefused,
        /// The name of the graph, if there is a program.
        graph: Option<String>,
    },
}

/// The result of an expansion that did not have to wait.
enum Expansion {
    Succeeded(ProgramChange),
    /// The site has these errors, and keeps its last program.
    Failed(Vec<Diagnostic>),
}

/// Applies `change` to a copy of the `active` version.
pub(super) fn prepare(
    active: &Version,
    change: Change<'_>,
    inputs: &Inputs,
) -> Result<Candidate, Obstacle> {
    let mut version = active.clone();
    let graph = match change {
        Change::Source { source, deadline } => {
            version.replace_source(source, deadline, inputs)?;
            version.plan_graph(inputs)?
        }
        Change::Values { needs_plan, may_amend } => {
            version.apply_values(needs_plan, may_amend, inputs)?
        }
        Change::Exports => version.plan_graph(inputs)?,
    };
    Ok(Candidate { version, graph })
}

impl Version {
    pub(super) fn new(source: ParsedFile, planner: Planner) -> Self {
        let source = Arc::new(source);
        Version { number: 0, source, planner, own_exports: OwnExports::default(), omissions: None }
    }

    /// Whether a graph has been planned. Every committed plan sets `omissions`.
    pub(super) fn has_graph(&self) -> bool {
        self.omissions.is_some()
    }

    /// Switches to a new file or deploy, and expands it.
    fn replace_source(
        &mut self,
        source: &ParsedFile,
        deadline: Duration,
        inputs: &Inputs,
    ) -> Result<(), Obstacle> {
        self.number += 1;
        self.source = Arc::new(source.as_successor_of(&self.source));
        let expansion = self.expand_site(inputs)?;

        if self.source.would_interrupt() && inputs.now < deadline {
            return Err(Obstacle::WouldInterrupt(self.source.clone()));
        }
        if let Expansion::Failed(findings) = expansion {
            let refused = self.source.refusal(&findings);
            return Err(Obstacle::Rejected { refused, graph: None });
        }
        Ok(())
    }

    /// Expands the site with new values, and updates the graph in the cheapest possible way.
    fn apply_values(
        &mut self,
        needs_plan: bool,
        may_amend: bool,
        inputs: &Inputs,
    ) -> Result<GraphChange, Obstacle> {
        match self.expand_site(inputs)? {
            // After a failure, the last program keeps running. The source has stored the errors,
            // and `commit` logs them.
            Expansion::Succeeded(ProgramChange::None) | Expansion::Failed(_) => {
                if !needs_plan || self.source.is_unexpanded() {
                    return Ok(GraphChange::None);
                }
            }
            Expansion::Succeeded(ProgramChange::Edited(edited)) => {
                self.number += 1;
                if may_amend && let Some(amendment) = self.try_amendment(edited, inputs) {
                    return Ok(GraphChange::Amended(amendment));
                }
            }
            Expansion::Succeeded(ProgramChange::Whole) => self.number += 1,
        }
        self.plan_graph(inputs)
    }

    /// Expands the source into this host's program. Fails only if the expansion has to wait.
    fn expand_site(&mut self, inputs: &Inputs) -> Result<Expansion, Obstacle> {
        // A plain graph file already is a program.
        if self.source.site.is_none() {
            return Ok(Expansion::Succeeded(ProgramChange::None));
        }
        // The operator's settings include this host's labels, which select its roles.
        if !inputs.operator_settings.complete {
            return Err(Obstacle::NeedsLabels);
        }

        let is_first_expansion = self.source.is_unexpanded();
        let Inputs { me, facts, outputs, private_outputs, answers, .. } = inputs;
        let values = SiteInputs { me, facts, outputs, private_outputs, answers, mode: Mode::Usual };
        let expansion = match Arc::make_mut(&mut self.source).expand(values) {
            Ok(change) => Expansion::Succeeded(change),
            Err(findings) => Expansion::Failed(findings),
        };

        // Most queries are answered within milliseconds. If a role has no earlier result to fall
        // back on, a short wait is better than a graph without that role.
        let may_wait = inputs.answers_deadline.is_none_or(|deadline| inputs.now < deadline);
        if may_wait && (is_first_expansion || self.source.lacks_a_result()) {
            let queries = self.source.queries();
            let has_new_query = queries.keys().any(|query| !inputs.queries.contains_key(query));
            if has_new_query {
                return Err(Obstacle::NeedsFirstAnswers(self.source.clone()));
            }
        }
        Ok(expansion)
    }

    /// Returns `None` if the edited resources may affect others, so that a plan is needed.
    fn try_amendment(&self, edited: Vec<ResourceSpec>, inputs: &Inputs) -> Option<Amendment> {
        let source = &self.source;
        let has_complete_graph = source.is_whole() && self.has_graph();
        // Collect rules depend on all resources.
        let has_only_local_resources = source.program.collect.is_empty() && source.puppet.is_none();
        if !has_complete_graph || !has_only_local_resources {
            return None;
        }

        let changes_exports = edited.iter().any(|spec| spec.export.is_some());
        let vertices = self.planner.edited_vertices(edited, &inputs.options.overrides)?;
        Some(Amendment { vertices, changes_exports })
    }

    /// Plans the graph of the program and the exports that its rules collect.
    fn plan_graph(&mut self, inputs: &Inputs) -> Result<GraphChange, Obstacle> {
        self.splice_puppet_catalog(inputs);
        self.update_awaited_exports(inputs);

        let input = Input {
            program: &self.source.program,
            version: self.number,
            me: &inputs.me,
            operator_settings: &inputs.operator_settings,
            exports: &inputs.usable_exports().exports,
            known: self.known_exports(inputs),
            overrides: &inputs.options.overrides,
        };
        match self.planner.prepare(inputs.now, input) {
            Ok(plan) => Ok(GraphChange::Planned(Box::new(plan))),
            Err(findings) => Err(Obstacle::Rejected {
                refused: self.source.refusal(&findings),
                graph: Some(self.source.program.name.clone()),
            }),
        }
    }

    /// Inserts the resources of Puppet's last catalog into a new program.
    fn splice_puppet_catalog(&mut self, inputs: &Inputs) {
        let Inputs { options, me, .. } = inputs;
        if options.runs_manifest || self.source.uses_puppet() {
            let source = Arc::make_mut(&mut self.source);
            let has_changed = source.splice(me, &options.puppet, options.watches_files);
            if has_changed {
                self.number += 1;
            }
        }
    }

    /// Tells the planner which exports are still on their way, from this host or from others.
    fn update_awaited_exports(&mut self, inputs: &Inputs) {
        // A dry run publishes nothing, so it must not wait for its own exports.
        let is_already_planned = self.planner.has_planned(self.number, &inputs.me);
        if !is_already_planned && !inputs.options.overrides.noop {
            self.own_exports.declare(&self.source.program, &inputs.me);
        }

        let view = inputs.usable_exports();
        let mut awaited = self.own_exports.awaited(&view.exports);
        awaited.extend(view.awaited.iter().cloned());
        self.planner.set_awaited(awaited);
    }

    /// Whether this host has read all exports that the program could collect. During an outage of
    /// the store, for example, its list `was_complete`, but may be out of date.
    fn known_exports(&self, inputs: &Inputs) -> KnownExports {
        let view = inputs.usable_exports();
        let is_covered = view.covers(&inputs.interest(self.source.program.collect.clone()));
        let is_current = view.state == StoreState::Live && !view.partial;
        KnownExports {
            is_complete: is_covered && is_current,
            was_complete: is_covered && view.state != StoreState::Syncing,
        }
    }
}
