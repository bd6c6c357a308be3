//! Tests whether exports still arrive: each node exports a small file, called a note, and collects
//! the notes of all nodes.

/// Where a node's agent reads its graph.
pub(super) const GRAPH: &str = "/etc/quorate/site.yaml";
/// A shell command that prints all the files that a node has collected.
pub(super) const READ: &str = "cat /tmp/notes/* 2>/dev/null || true";

/// Returns the graph file that each node runs. The graph exports a small file (a note) with the
/// content `text`, and collects the notes of all nodes.
pub(super) fn graph(text: &str) -> String {
    format!(
        "graph: chaos
resources:
  file:
  - name: notes
    path: /tmp/notes/
    state: exists
  - name: \"@@note\"
    path: /tmp/note
    state: exists
    content: \"{text}\\n\"
collect:
- rule: notes
  kind: file
  where: {{name: note}}
  as: {{name: \"note-{{{{ host }}}}\"}}
  within: /tmp/notes/
  set: {{path: \"/tmp/notes/{{{{ host }}}}\"}}
"
    )
}

/// Returns the content of the file that each node exports. The content includes the random seed of
/// the test run. The parameter `when` says whether the export happens "before" or "after" the
/// faults.
pub(super) fn text(when: &str, seed: u64) -> String {
    format!("note {when} seed {seed}.")
}

/// Whether every node has collected all of the exported files. `printed` is the combined output of
/// running [`READ`] on every node.
pub(super) fn everywhere(printed: &str, text: &str, nodes: u8) -> bool {
    printed.matches(text).count() == usize::from(nodes) * usize::from(nodes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exports_are_complete_when_all_nodes_have_all_notes() {
        let (old, new) = (text("before", 7), text("after", 7));
        let mixed = format!("{new}\n{old}\n{new}\n{new}\n");
        assert!(!everywhere(&mixed, &new, 2));
        assert!(everywhere(&format!("{mixed}h2  {new}\n"), &new, 2));
        assert!(!everywhere("", &new, 2));
        assert!(!everywhere(&text("after", 71), &new, 1), "another schedule's note");
    }

    #[test]
    fn note_graph_has_its_text_once_and_its_templates() {
        let graph = graph(&text("after", 7));
        assert_eq!(graph.matches("note after seed 7.").count(), 1);
        assert!(graph.contains(r#"path: "/tmp/notes/{{ host }}""#), "{graph}");
    }
}
