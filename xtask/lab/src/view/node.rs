//! What the labels of a node's container tell the view.

use crate::cluster::plan::labels;
use crate::cluster::plan::objects::Agent;
use crate::engine::Container;
use crate::project::STATE;

/// The name of a node in the dashboard: the one from its book, or else `h1` and so on.
pub(super) fn name(node: &Container) -> &str {
    labels::get(&node.labels, if is_foreign(node) { labels::HOST } else { labels::NODE })
}

/// Whether the node is meant for other software than the agent.
pub(super) fn is_foreign(node: &Container) -> bool {
    node.labels.contains_key(labels::HOST)
}

/// Whether the node has an agent only if the user starts one.
pub(super) fn is_manual(node: &Container) -> bool {
    Agent::parse(labels::get(&node.labels, labels::AGENT)) == Agent::Manual
}

/// The flags with which a command selects the node's agent. An agent that the user has started
/// may have another state directory, which the command finds by itself.
pub(super) fn agent_flags(node: &Container) -> Vec<&'static str> {
    if is_manual(node) { Vec::new() } else { vec!["--prefix", STATE] }
}
