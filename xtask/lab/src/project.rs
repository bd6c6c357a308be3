//! Constants that are specific to quorate: the name of its program, the paths in a node, and the
//! names of images. The cluster and book commands use them. To adapt the toolkit to another
//! project, change these constants first.

/// The file name of the agent's binary.
pub const AGENT: &str = "quorate";
/// The path of the agent's binary inside a node.
pub(crate) const AGENT_PATH: &str = "/usr/bin/quorate";
/// The command that prints the state of a node's agent as JSON.
pub const STATUS: &str = "quorate status --json";
/// The command that prints the events of a node's agent, and its status after each change.
pub(crate) const EVENTS: &str = "quorate events --follow --json --with-status";
/// A shell expression that expands to the path of the agent in a node.
pub const FIND_AGENT: &str = "\"$(command -v quorate)\"";
/// The command that prints the version of a node's agent.
pub const VERSION: &str = "quorate --version";

/// Where a node has its configuration.
pub const CONFIGURATION: &str = "/etc/quorate";
/// The graph file that a node's agent applies.
pub const GRAPH: &str = "/etc/quorate/site.yaml";
/// The name of that file, and of the graph file in a site's directory.
pub(crate) const SITE_FILE: &str = "site.yaml";
/// The content of the graph file in a new node.
pub(crate) const EMPTY_GRAPH: &str = "graph: site\n";
/// The script that starts the agent in a node of `cluster up`.
pub(crate) const START_SCRIPT: &str = "/etc/quorate/start";
/// The site that is the first example everywhere, from the repository's root.
pub const FIRST_SITE: &str = "examples/hello/site";
/// The name of its graph.
pub(crate) const FIRST_GRAPH: &str = "hello";
/// Where a joining node finds its token.
pub const TOKEN: &str = "/etc/quorate/token";
/// The script that keeps the agent of a new node from starting until the node has that token.
pub(crate) const AWAIT_TOKEN: &str = "/etc/quorate/await-token";
/// The agent's state directory in a node.
pub const STATE: &str = "/var/lib/quorate";
/// The first process of a Debian node. Its arguments are the command of the agent's service.
pub(crate) const NODE_INIT: &str = "/usr/local/sbin/node-init";

/// The name of the container image for nodes. Without the prefix `localhost/`, Podman would look up
/// the name in registries.
pub(crate) const NODE_IMAGE: &str = "localhost/quorate-node";
/// The name of the container image for nodes with Debian and systemd.
pub(crate) const DEBIAN_IMAGE: &str = "localhost/quorate-debian";
/// The name of the container images for nodes that run other software than the agent.
pub(crate) const BOOK_IMAGE: &str = "localhost/quorate-book";
/// The name of the image in which packages for older servers are compiled.
pub(crate) const BUILD_IMAGE: &str = "localhost/quorate-build";
/// The name of the image with the network tools. Helper containers use these tools to inject faults
/// such as packet loss.
pub(crate) const TOOLS_IMAGE: &str = "localhost/quorate-tools";
/// The name of the image that exists while `doctor` tries nodes.
pub(crate) const TRIAL_IMAGE: &str = "localhost/quorate-trial";
/// The image name for nodes that run as plain processes. These nodes have no container image. They
/// use a folder with copies of their programs, and the toolkit treats that folder as an image with
/// this name.
pub(crate) const LOCAL_IMAGE: &str = "local/quorate-node";

/// In the book, the header of a chapter begins with this text.
pub const CHAPTER_HEADER: &str = "<!-- quorate:";
/// Removes the leading `/` from an absolute path: `/etc/quorate` becomes `etc/quorate`.
pub(crate) const fn from_root(path: &'static str) -> &'static str {
    path.split_at(1).1
}
