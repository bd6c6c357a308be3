//! Tests Puppet's code with the real Puppet, which also judges the results.

use crate::debian::support::Nodes;

const PRELUDE: &str = include_str!("prelude.sh");

/// Starts nodes that reach no other network. They share their image with the example.
pub(crate) fn nodes(flags: &[&str]) -> Nodes {
    let packages = "puppet-agent,puppet-module-puppetlabs-haproxy";
    let nodes = Nodes::up(&[&["--internal", "--packages", packages], flags].concat());
    nodes.cluster(&["exec", "--all", "--timeout", "120s", "--", "bash", "-c", PRELUDE]);
    nodes
}

/// Runs a script of this directory on a host.
#[track_caller]
pub(crate) fn run(nodes: &Nodes, host: &str, script: &str) -> String {
    let script = format!("{PRELUDE}{script}");
    nodes.cluster(&["exec", host, "--timeout", "1500s", "--", "bash", "-c", &script])
}

// tier: long
#[test]
#[ignore = "needs a container engine"]
fn engine_disk_is_as_after_puppet() {
    let node = nodes(&["--nodes", "1", "--no-agents"]);
    run(&node, "h1", include_str!("differences.sh"));
}
