//! The names of clusters, nodes, containers, networks and volumes.

use crate::paths::Exit;

/// The default name of a cluster.
pub(crate) const USUAL: &str = "demo";
/// The word for every node of a cluster.
pub(crate) const ALL: &str = "all";
/// Maximum length of a cluster name.
const LONGEST: usize = 20;
/// Maximum number of nodes in a cluster. Each cluster gets 32 ports: one for each node, and two
/// that stay unused.
pub(crate) const MOST_NODES: u8 = 30;

/// Checks a cluster's name. Used as a parser by clap.
///
/// # Errors
/// The name is not valid. The error describes valid names.
pub(crate) fn parse(text: &str) -> Result<String, String> {
    let starts = text.starts_with(|c: char| c.is_ascii_lowercase());
    let holds = text.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-');
    if starts && holds && text.len() <= LONGEST {
        return Ok(text.to_owned());
    }
    Err(format!(
        "a cluster's name starts with a lower case letter and has at most {LONGEST} characters: \
         lower case letters, digits and hyphens"
    ))
}

/// Host name of the n-th node, counting from 1.
pub(crate) fn node(number: u8) -> String {
    format!("h{number}")
}

/// The number in a node's name, such as 3 for `h3`. `None` for any other text.
pub(crate) fn number(node: &str) -> Option<u8> {
    let digits = node.strip_prefix('h')?;
    let number: u8 = digits.parse().ok()?;
    (number.to_string() == digits && (1..=MOST_NODES).contains(&number)).then_some(number)
}

/// Splits lists such as `h1,h2`, and replaces [`ALL`] with the nodes in `there`. Returns each name
/// once.
pub(crate) fn expand(lists: &[String], there: &[String]) -> Vec<String> {
    let mut names = Vec::new();
    for word in lists.iter().flat_map(|list| list.split(',')) {
        let meant = if word == ALL { there.to_vec() } else { vec![word.to_owned()] };
        for name in meant {
            if !names.contains(&name) {
                names.push(name);
            }
        }
    }
    names
}

/// Name of a node's container.
pub(crate) fn container(cluster: &str, node: &str) -> String {
    format!("quorate-{cluster}-{node}")
}

/// Name of the cluster's network.
pub(crate) fn network(cluster: &str) -> String {
    format!("quorate-{cluster}")
}

/// Name of the parent of the cluster's network, and of its container. No cluster's name has a dot.
pub(crate) fn switch(cluster: &str) -> String {
    format!("quorate-{cluster}.switch")
}

/// Name of the volume that marks a cluster as completely created.
pub(crate) fn marker(cluster: &str) -> String {
    format!("quorate-{cluster}-made")
}

/// Name of the volume that records `--engine local`.
pub(crate) fn choice(cluster: &str) -> String {
    format!("quorate-{cluster}.choice")
}

/// Name of the volume that keeps a node's state when the node is removed.
pub(crate) fn state(cluster: &str, node: &str) -> String {
    format!("quorate-{cluster}-state-{node}")
}

/// The flag that selects this cluster in a command, with a leading space. Empty for the default
/// cluster.
pub(crate) fn flag(cluster: &str) -> String {
    if cluster == USUAL { String::new() } else { format!(" --name {cluster}") }
}

/// The error to report if the requested cluster does not exist.
pub(crate) fn no_cluster(cluster: &str) -> anyhow::Error {
    let name = flag(cluster);
    Exit::error(
        Exit::ABSENT,
        format!("there is no cluster {cluster}. Start it: cargo xtask cluster up{name}"),
    )
}

/// The error to report if the requested node does not exist.
pub(crate) fn no_node(cluster: &str, node: &str, there: &[String]) -> anyhow::Error {
    let text = format!("cluster {cluster} has no node {node}. It has {}", there.join(", "));
    Exit::error(Exit::ABSENT, text)
}

/// Hashes a cluster name to one byte. This byte sets the starting point of the search for a free
/// subnet and free ports.
pub(crate) fn hash(name: &str) -> u8 {
    use sha2::{Digest, Sha256};
    Sha256::digest(name.as_bytes())[0]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_stands_for_each_node_once() {
        let there = ["h1", "h2", "h3"].map(str::to_owned);
        assert_eq!(expand(&["all".into()], &there), there);
        assert_eq!(expand(&["h2,all".into(), "h9".into()], &there), ["h2", "h1", "h3", "h9"]);
    }

    #[test]
    fn cluster_name_is_short_and_lower_case() {
        for (text, fine) in [
            ("demo", true),
            ("a", true),
            ("book-export-7f3a", true),
            ("abcdefghijklmnopqrst", true),
            ("abcdefghijklmnopqrstu", false),
            ("", false),
            ("1a", false),
            ("-a", false),
            ("Demo", false),
            ("a_b", false),
            ("a/b", false),
            ("dämo", false),
        ] {
            assert_eq!(parse(text).is_ok(), fine, "{text}");
        }
    }

    #[test]
    fn only_valid_node_names_have_a_number() {
        for (text, wanted) in [
            ("h1", Some(1)),
            ("h30", Some(30)),
            ("h31", None),
            ("h0", None),
            ("h01", None),
            ("x1", None),
            ("h", None),
            ("h+1", None),
        ] {
            assert_eq!(number(text), wanted, "{text}");
        }
    }
}
