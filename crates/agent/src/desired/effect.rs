//! What the agent must do to put a decision into effect.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use super::StateFile;
use quorate_base::ident::ResourceId;
use quorate_engine::graph::{Graph, RulePlace};
use quorate_exchange::exports::publish::wanted::WantedExport;
use quorate_exchange::exports::roster::interest::Interest;
use quorate_kinds::builtin::puppet::{Exports, Worker};
use quorate_site::expand::mcl::Queries;

/// Each effect must be finished before the next one begins.
pub enum Effect {
    /// Follow exactly these queries of mcl.
    FollowQueries(Queries),
    /// Wait until all queries have an answer, at most until this time, and pass the answers on.
    AwaitAnswers(Duration),
    /// Follow the exports for these rules.
    Subscribe(Interest),
    /// Give Puppet's compiler the collected exports. `None` makes it wait for them.
    OfferToPuppet(Arc<Worker>, Option<Exports>),
    /// Write a file so that it survives a power loss. `None` removes it.
    Save(StateFile, Option<Vec<u8>>),
    Run(Run),
    /// Make these the exports of this host.
    Publish(Vec<WantedExport>),
    /// The graph has been checked for missing exports.
    WholenessChecked {
        has_become_whole: bool,
    },
    /// The following graph is from a new file or deploy, whichever input has caused the attempt.
    NewSite,
    /// The newest file or deploy runs.
    Accepted,
    /// The newest file or deploy does not run, for this reason.
    Rejected(String),
    /// The site has never had a program on this host, and has failed again.
    NoProgram,
    Log(Message),
}

/// The graph to run. It may be the one that runs already.
pub struct Run {
    pub graph: Arc<Graph>,
    /// The places of the collect rules in it.
    pub rules: Vec<RulePlace>,
    pub scope: ChangeScope,
    /// The resources that remove what no host exports any more.
    pub removals: BTreeSet<ResourceId>,
    /// Whether resources may have come or gone.
    pub may_change_paths: bool,
    /// Whether a resource that is exported or collected may have changed.
    pub may_change_exports: bool,
}

/// Which resources may differ from those of the previous graph.
pub enum ChangeScope {
    AnyResource,
    /// Only these collected resources have changed.
    OnlyCollected(Vec<ResourceId>),
}

pub enum Message {
    /// The file has changed, and has the graph with this name.
    Loading(String),
    /// Formatted errors and warnings.
    Findings(String),
    ReloadFailed(String),
    /// Why an export is not applied.
    Collecting(String),
    /// A template of this export has a result that cannot be meant.
    Surprise(ResourceId, String),
    OmittedEdge(String),
}
