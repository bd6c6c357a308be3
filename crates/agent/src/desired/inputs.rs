//! The inputs from which a source becomes a graph on this host.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use crate::exchange::ExportsView;
use quorate_base::diag::Span;
use quorate_base::facts::Facts;
use quorate_base::ident::ResourceId;
use quorate_exchange::desired::Overrides;
use quorate_exchange::exports::OperatorSettings;
use quorate_exchange::exports::roster::interest::Interest;
use quorate_kinds::builtin::puppet::catalog::Installation;
use quorate_site::expand::mcl::{Answers, Queries};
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
    /// The name, labels and key of this host.
    pub me: ThisHost,
    /// The labels of all hosts, and the export policy.
    pub operator_settings: Arc<OperatorSettings>,
    pub facts: Arc<Facts>,
    /// The values that the `output` resources have sent.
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

impl Inputs {
    pub fn new(options: Options, me: ThisHost, facts: Arc<Facts>) -> Self {
        Inputs {
            options,
            me,
            operator_settings: Arc::default(),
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

    /// The exports that a plan may use. There are none until the policy is known.
    pub(super) fn usable_exports(&self) -> &ExportsView {
        static NONE: LazyLock<ExportsView> = LazyLock::new(ExportsView::default);
        if self.operator_settings.complete { &self.exports } else { &NONE }
    }

    /// The kinds whose exports a query lists.
    pub(super) fn queried_export_kinds(&self) -> Vec<&'static str> {
        let kind = |query: &Query| match query {
            Query::Exports(kind) => Some(*kind),
            _ => None,
        };
        self.queries.keys().filter_map(kind).collect()
    }

    /// The exports that these rules and the queries need.
    pub(super) fn interest(&self, mut rules: Vec<CollectRule>) -> Interest {
        for kind in self.queried_export_kinds() {
            let kind = kind.to_owned();
            rules.push(CollectRule::Mgmt { kind, pattern: None, span: Span::default() });
        }
        Interest::of(&rules, self.me.clone())
    }
}
