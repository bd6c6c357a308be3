//! The graph of the nodes in containers. It shows whether exports still arrive after the faults.

use std::collections::BTreeMap;

use super::recipes::{Graph, Recipe};

/// Where a node's agent reads its graph.
pub(super) const PATH: &str = "/etc/quorate/site.yaml";
/// A shell command that prints the backends that a node has collected.
pub(super) const READ: &str = "cat /tmp/files/backends 2>/dev/null || true";

/// The graph with which each node exports this edition of a backend, and gathers all backends.
pub(super) fn text(edition: u32) -> String {
    let exports = &BTreeMap::from([(Recipe::Backends, edition)]);
    Graph { folder: "/tmp", exports, collects: &[Recipe::Backends], databases: &[] }.text()
}

/// Whether every node lists this edition of all nodes. `printed` is their output of [`READ`].
pub(super) fn has_spread(printed: &str, edition: u32, nodes: u8) -> bool {
    (1..=nodes).all(|node| {
        let entry = Recipe::Backends.render(&BTreeMap::from([(node, edition)]));
        printed.matches(entry.trim_end()).count() == usize::from(nodes)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exports_have_spread_when_all_nodes_list_all() {
        let list = |second| Recipe::Backends.render(&BTreeMap::from([(1, 7), (2, second)]));
        assert!(has_spread(&(list(7) + &list(7)), 7, 2));
        assert!(!has_spread(&(list(7) + &list(70)), 7, 2));
        assert!(!has_spread(&list(7), 7, 2));
    }
}
