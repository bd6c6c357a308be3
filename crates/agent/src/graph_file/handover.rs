//! Lets the agent of a test node give up its graph file for deploys, without a restart. A restart
//! would also stop the node's etcd.
//!
//! The node's start script names a file that says where the agent gets its graph. The toolkit
//! writes its request there, and then empties the graph file, which the agent watches anyway.

use std::fs;
use std::path::PathBuf;

use tokio::sync::watch;

use crate::{Input, Settings};
use quorate_cluster::leader::writes::NameClaim;

/// The variable with the path of that file. Only the toolkit sets it.
pub const VARIABLE: &str = "QUORATE_LAB_SOURCE";
const REQUEST: &str = "handover\n";
const CONFIRMATION: &str = "deploys\n";

/// What an agent keeps for a later handover.
pub(crate) struct Handover {
    source_file: PathBuf,
    /// The agent needs its claim to answer the questions of deployers.
    pub(crate) name_claim: watch::Receiver<Option<NameClaim>>,
}

impl Handover {
    /// `None` unless the toolkit has started this agent with a graph file.
    pub(crate) fn offered(
        settings: &Settings,
        name_claim: watch::Receiver<Option<NameClaim>>,
    ) -> Option<Handover> {
        let source_file = std::env::var_os(VARIABLE)?.into();
        // An agent that already answers questions would go on refusing jobs.
        let is_possible = matches!(settings.input, Input::Yaml(_))
            && settings.cluster.is_some()
            && settings.rules.is_none()
            && !settings.answers();
        is_possible.then_some(Handover { source_file, name_claim })
    }

    /// Whether the toolkit has asked for the handover. If so, this confirms it.
    pub(crate) fn confirm(&self) -> bool {
        if !fs::read_to_string(&self.source_file).is_ok_and(|text| text == REQUEST) {
            return false;
        }
        // The toolkit is reading the file, so it must change at once.
        let next = self.source_file.with_extension("next");
        fs::write(&next, CONFIRMATION).and_then(|()| fs::rename(&next, &self.source_file)).is_ok()
    }
}
