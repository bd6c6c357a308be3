//! Checks that deploys work while faults are active. This module creates a directory for each
//! deploy and checks the results. Each deploy leaves a file on every host that applies it. The file
//! reveals whether a host applied an incomplete deploy, or applied a deploy that was meant for
//! another host.

use std::fs;

use tempfile::TempDir;

use super::node_graph;

/// A shell command that prints the name and content of each file in a node's `/tmp/deploys`.
pub(super) const READ: &str = "grep -r '' /tmp/deploys 2>/dev/null || true";

/// A deploy that was attempted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Attempt {
    /// The number that identifies this deploy within one test run. The first deploy has number 0.
    pub(super) number: u32,
    /// The target node, or `None` if the deploy is for all nodes.
    pub(super) on: Option<u8>,
}

/// Creates a directory to deploy. It contains a graph and two files. Both files contain the
/// deploy's `number`.
///
/// A host that applies the graph exports a backend whose edition is `number`. The host also
/// concatenates the two deployed files into `/tmp/deploys/<number>`. The combined file shows
/// whether the host received the whole deploy.
pub(super) fn directory(number: u32) -> anyhow::Result<TempDir> {
    let folder = tempfile::tempdir()?;
    let marker = format!(
        "resources:
  file:
  - name: /tmp/deploys/{number}
    parents: true
    fragments: [files/one, files/two]
"
    );
    let graph = node_graph::text(number).replacen("resources:\n  file:\n", &marker, 1);
    fs::create_dir(folder.path().join("files"))?;
    fs::write(folder.path().join("site.yaml"), graph)?;
    for name in ["one", "two"] {
        fs::write(folder.path().join("files").join(name), format!("{number}\n"))?;
    }
    Ok(folder)
}

/// Reports the deploys that a node applied only in part, or should not have applied at all. The
/// parameter `printed` is what the shell command [`READ`] printed on that node.
pub(super) fn wrong(node: u8, printed: &str, attempts: &[Attempt]) -> Vec<String> {
    let lines = printed.lines().filter_map(|line| {
        let (name, text) = line.split_once("/tmp/deploys/")?.1.split_once(':')?;
        Some((name.to_owned(), text.to_owned()))
    });
    let mut found: Vec<(String, Vec<String>)> = Vec::new();
    for (name, text) in lines {
        match found.iter_mut().find(|(known, _)| *known == name) {
            Some((_, texts)) => texts.push(text),
            None => found.push((name, vec![text])),
        }
    }
    let judge = |(name, texts): (String, Vec<String>)| {
        let attempt = attempts.iter().find(|one| one.number.to_string() == name);
        match attempt {
            None => Some(format!("h{node} ran deploy {name}, which was never deployed")),
            Some(Attempt { on: Some(on), .. }) if *on != node => {
                Some(format!("h{node} ran deploy {name}, which was for h{on}"))
            }
            Some(_) if texts != [name.clone(), name.clone()] => {
                Some(format!("h{node} applied only part of deploy {name}: {}", texts.join(" ")))
            }
            Some(_) => None,
        }
    };
    found.into_iter().filter_map(judge).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn part_of_a_deploy_and_one_for_others_are_found() {
        let attempts = [Attempt { number: 0, on: None }, Attempt { number: 1, on: Some(2) }];
        let whole = "/tmp/deploys/0:0\n/tmp/deploys/0:0\n";
        assert_eq!(wrong(1, whole, &attempts), [""; 0]);
        let other = "/tmp/deploys/1:1\n/tmp/deploys/1:1\n";
        assert_eq!(wrong(2, other, &attempts), [""; 0]);
        assert_eq!(wrong(1, other, &attempts), ["h1 ran deploy 1, which was for h2"]);
        let mixed = "/tmp/deploys/0:0\n/tmp/deploys/0:1\n/tmp/deploys/7:7\n";
        let found = wrong(1, mixed, &attempts);
        assert_eq!(found[0], "h1 applied only part of deploy 0: 0 1");
        assert!(found[1].contains("deploy 7, which was never deployed"), "{found:?}");
    }

    #[test]
    fn directory_has_the_backend_and_the_marker() {
        let made = directory(7).unwrap();
        let graph = fs::read_to_string(made.path().join("site.yaml")).unwrap();
        assert!(
            graph.contains("/tmp/deploys/7") && graph.contains("port-{{ me.host }}-7"),
            "{graph}"
        );
        assert_eq!(graph.matches("resources:").count(), 1);
    }
}
