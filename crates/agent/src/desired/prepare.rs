//! Makes a candidate from the active version and the inputs. It shares all that is unchanged with
//! the active version, and dropping it is the whole rollback.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use crate::exchange::ExportsView;
use crate::graph_file::read::{FileRefused, ParsedFile};
use crate::graph_file::site::{ProgramChange, SiteInputs};
use quorate_base::diag::{Diagnostic, Span};
use quorate_base::facts::Facts;
use quorate_base::ident::ResourceId;
use quorate_engine::graph::ResourceSpec;
use quorate_exchange::desired::own_exports::OwnExports;
use quorate_exchange::desired::{Input, Overrides, Plan, Planner};
use quorate_exchange::exports::OperatorSettings;
use quorate_exchange::exports::collector::{KnownExports, Problems};
use quorate_exchange::exports::roster::interest::Interest;
use quorate_kinds::builtin::puppet::catalog::Installation;
use quorate_kinds::kind::Vertex;
use quorate_protocol::status::StoreState;
use quorate_site::expand::mcl::{Answers, Mode, Queries};
use quorate_site::mcl::Query;
use quorate_template::CollectRule;
use quorate_template::matching::ThisHost;

/// The settings of the agent that decisions depend on.
#[derive(Default)]
pub struct Options {
    pub overrides: Overrides,
    pub follows_deploys: bool,
    /// Whether the store keeps its exports while the agent restarts.
    pub has_lasting_store: bool,
    /// Whether the agent runs with `--collect`.
    pub has_rules_file: bool,
    /// Whether the agent runs a manifest of Puppet in place of a graph file.
    pub runs_manifest: bool,
    pub watches_files: bool,
    pub puppet: Installation,
}

/// Everything besides the files that a graph is made of.
pub struct Inputs {
    pub options: Options,
    pub me: ThisHost,
    pub site: Arc<OperatorSettings>,
    pub facts: Arc<Facts>,
    pub outputs: BTreeMap<ResourceId, String>,
    /// The outputs whose value is private.
    pub private_outputs: BTreeSet<ResourceId>,
    pub(crate) exports: ExportsView,
    /// The queries of mcl that the agent follows.
    pub(super) queries: Queries,
    pub(super) answers: Arc<Answers>,
    /// When the wait for first answers ends, if it has begun.
    pub(super) answers_deadline: Option<Duration>,
    pub(super) now: Duration,
}

/// A program, and the graph that it has on this host.
#[derive(Clone)]
pub(super) struct Version {
    /// Counts the programs.
    pub(super) number: u64,
    pub(super) source: Arc<ParsedFile>,
    pub(super) planner: Planner,
    pub(super) own_exports: OwnExports,
    /// `None` until the first graph.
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
    Values { needs_plan: bool, may_amend: bool },
    /// Exports, the policy, or the time.
    Exports,
}

pub(super) struct Candidate {
    pub(super) version: Version,
    pub(super) graph: GraphChange,
}

pub(super) enum GraphChange {
    None,
    Amended(Amendment),
    Planned(Box<Plan>),
}

/// New fields for some local resources.
pub(super) struct Amendment {
    pub(super) vertices: Vec<Vertex>,
    pub(super) changes_exports: bool,
}

/// Why there is no candidate.
pub(super) enum Obstacle {
    /// A site cannot be expanded before the labels are known.
    NeedsLabels,
    /// A role of this site has no result, and has new queries.
    NeedsFirstAnswers(Arc<ParsedFile>),
    /// A role that runs now would wait for answers in this site.
    WouldInterrupt(Arc<ParsedFile>),
    Rejected {
        refused: FileRefused,
        /// The name of the graph, if there is a program.
        graph: Option<String>,
    },
}

impl Inputs {
    pub fn new(options: Options, me: ThisHost, facts: Arc<Facts>) -> Self {
        Inputs {
            options,
            me,
            site: Arc::default(),
            facts,
            outputs: BTreeMap::new(),
            private_outputs: BTreeSet::new(),
            exports: ExportsView::default(),
            queries: Queries::new(),
            answers: Arc::default(),
            answers_deadline: None,
            now: Duration::ZERO,
        }
    }

    /// No export is used before the policy is known.
    pub(super) fn usable_exports(&self) -> &ExportsView {
        static NONE: LazyLock<ExportsView> = LazyLock::new(ExportsView::default);
        if self.site.complete { &self.exports } else { &NONE }
    }

    /// The kinds whose exports a query lists.
    pub(super) fn listed_kinds(&self) -> Vec<&'static str> {
        let kind = |query: &Query| match query {
            Query::Exports(kind) => Some(*kind),
            _ => None,
        };
        self.queries.keys().filter_map(kind).collect()
    }

    /// The exports that these rules and the queries need.
    pub(super) fn interest(&self, mut rules: Vec<CollectRule>) -> Interest {
        for kind in self.listed_kinds() {
            let kind = kind.to_owned();
            rules.push(CollectRule::Mgmt { kind, pattern: None, span: Span::default() });
        }
        Interest::of(&rules, self.me.clone())
    }

    fn expand(&self, source: &mut Arc<ParsedFile>) -> Result<Expanded, Obstacle> {
        if source.site.is_none() {
            return Ok(Ok(ProgramChange::None));
        }
        if !self.site.complete {
            return Err(Obstacle::NeedsLabels);
        }

        let is_first = source.is_unexpanded();
        let Inputs { me, facts, outputs, private_outputs, answers, .. } = self;
        let inputs = SiteInputs { me, facts, outputs, private_outputs, answers, mode: Mode::Usual };
        let expanded = Arc::make_mut(source).expand(inputs);

        let may_wait = self.answers_deadline.is_none_or(|deadline| self.now < deadline);
        if may_wait
            && (is_first || source.lacks_a_result())
            && source.queries().keys().any(|query| !self.queries.contains_key(query))
        {
            return Err(Obstacle::NeedsFirstAnswers(source.clone()));
        }
        Ok(expanded)
    }
}

type Expanded = Result<ProgramChange, Vec<Diagnostic>>;

impl Version {
    pub(super) fn new(source: ParsedFile, planner: Planner) -> Self {
        let source = Arc::new(source);
        Version { number: 0, source, planner, own_exports: OwnExports::default(), omissions: None }
    }

    pub(super) fn has_graph(&self) -> bool {
        self.omissions.is_some()
    }

    /// `None` if the edited resources may affect others. Collect rules depend on all resources.
    fn amendment(&self, edited: Vec<ResourceSpec>, inputs: &Inputs) -> Option<Amendment> {
        let source = &self.source;
        if !self.has_graph() || !source.program.collect.is_empty() || source.puppet.is_some() {
            return None;
        }
        let changes_exports = edited.iter().any(|spec| spec.export.is_some());
        let vertices = self.planner.edited_vertices(edited, &inputs.options.overrides)?;
        Some(Amendment { vertices, changes_exports })
    }

    fn plan(&mut self, inputs: &Inputs) -> Result<Plan, Vec<Diagnostic>> {
        let Inputs { options, me, site, .. } = inputs;
        if options.runs_manifest || self.source.uses_puppet() {
            let source = Arc::make_mut(&mut self.source);
            if source.splice(me, &options.puppet, options.watches_files) {
                self.number += 1;
            }
        }

        let program = &self.source.program;
        let view = inputs.usable_exports();
        if !self.planner.is_of(self.number, me) && !options.overrides.noop {
            self.own_exports.declare(program, me);
        }
        let mut awaited = self.own_exports.awaited(&view.exports);
        awaited.extend(view.awaited.iter().cloned());
        self.planner.set_awaited(awaited);

        let is_covered = view.covers(&inputs.interest(program.collect.clone()));
        let known = KnownExports {
            now: is_covered && view.state == StoreState::Live && !view.partial,
            once: is_covered && view.state != StoreState::Syncing,
        };
        let version = self.number;
        let overrides = &options.overrides;
        let input = Input { program, version, me, site, exports: &view.exports, known, overrides };
        self.planner.prepare(inputs.now, input)
    }
}

pub(super) fn prepare(
    active: &Version,
    change: Change<'_>,
    inputs: &Inputs,
) -> Result<Candidate, Obstacle> {
    let mut version = active.clone();
    match change {
        Change::Source { source, deadline } => {
            version.number += 1;
            version.source = Arc::new(source.as_successor_of(&active.source));
            let expanded = inputs.expand(&mut version.source)?;
            if version.source.would_interrupt() && inputs.now < deadline {
                return Err(Obstacle::WouldInterrupt(version.source));
            }
            if let Err(findings) = expanded {
                let refused = version.source.refusal(&findings);
                return Err(Obstacle::Rejected { refused, graph: None });
            }
        }
        // After an error of the expansion, the site keeps its last program.
        Change::Values { needs_plan, may_amend } => match inputs.expand(&mut version.source)? {
            Ok(ProgramChange::None) | Err(_) => {
                if !needs_plan || version.source.is_unexpanded() {
                    return Ok(Candidate { version, graph: GraphChange::None });
                }
            }
            Ok(ProgramChange::Edited(edited)) => {
                version.number += 1;
                if may_amend
                    && version.source.is_whole()
                    && let Some(amendment) = version.amendment(edited, inputs)
                {
                    return Ok(Candidate { version, graph: GraphChange::Amended(amendment) });
                }
            }
            Ok(ProgramChange::Whole) => version.number += 1,
        },
        Change::Exports => {}
    }

    match version.plan(inputs) {
        Ok(plan) => Ok(Candidate { version, graph: GraphChange::Planned(Box::new(plan)) }),
        Err(findings) => Err(Obstacle::Rejected {
            refused: version.source.refusal(&findings),
            graph: Some(version.source.program.name.clone()),
        }),
    }
}
