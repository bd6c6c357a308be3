//! Describes the cluster and the initial files that each example needs.

use super::objects::Agent;
use crate::image::Debian;

/// Finds the description of an example by name, or fails if there is none.
pub(crate) type Examples = fn(&str) -> anyhow::Result<Example>;

/// The cluster setup that an example needs, such as the number of nodes and their initial files.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Example {
    /// The path of the example's README, from the repository's root.
    pub page: String,
    /// Number of nodes.
    pub nodes: u8,
    /// Number of voters.
    pub voters: u8,
    /// Whether the nodes already run an agent when the example begins, and in which mode.
    pub agent: Agent,
    /// The settings of Debian, if the nodes run it.
    pub debian: Option<Debian>,
    /// Whether the nodes must not reach other networks.
    pub is_internal: bool,
    /// The files that are copied into the nodes at the start.
    pub files: Vec<Placed>,
}

/// A file to copy into nodes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Placed {
    /// The source path, relative to the repository's root.
    pub path: String,
    /// The nodes that get the file. An empty list means all nodes.
    pub nodes: Vec<String>,
    /// The target path in the node.
    pub to: String,
}

impl Placed {
    pub(crate) fn line(&self) -> String {
        let nodes = if self.nodes.is_empty() { "all".to_owned() } else { self.nodes.join(", ") };
        format!("{} to {} of {nodes}", self.path, self.to)
    }
}

impl Example {
    /// Describes the steps that prepare the example, for a dry run. Each text starts with a verb,
    /// so that the caller can print "would copy …".
    pub fn steps(&self) -> Vec<String> {
        self.files.iter().map(|file| format!("copy {}", file.line())).collect()
    }
}
