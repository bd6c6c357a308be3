//! Finds the files into which a `line` or a `setting` puts private content. Whichever resource
//! runs first must create such a file for its owner alone.

use std::collections::BTreeSet;
use std::path::PathBuf;

use quorate_base::ident::ResourceId;
use quorate_engine::graph::Graph;
use quorate_kinds::kind::{Vertex, private};

pub(super) fn of(graph: &Graph) -> BTreeSet<PathBuf> {
    let edits = ["line", "setting"].into_iter().flat_map(|kind| {
        let from_first = graph.vertices.range(ResourceId::new(kind, "")..).map(|(_, edit)| edit);
        from_first.take_while(move |vertex| vertex.id.kind() == kind)
    });
    let private = edits.filter(|edit| has_private_content(graph, edit));
    private.filter_map(|edit| edit.resource.hints().path).collect()
}

/// Also follows the resources from which the content is received.
fn has_private_content<'g>(graph: &'g Graph, mut vertex: &'g Vertex) -> bool {
    // A graph has no cycles, so the chain of senders ends.
    loop {
        if let Some(is_private) = private::declared(&vertex.fields) {
            return is_private;
        }
        if private::is_marked(&vertex.fields) || vertex.id.kind() == "password" {
            return true;
        }
        let receive =
            private::content_field(vertex.id.kind()).and_then(|it| vertex.receives.get(it));
        let Some(sender) = receive.and_then(|receive| graph.vertices.get(&receive.from)) else {
            return false;
        };
        vertex = sender;
    }
}
