//! Finds the files into which a `line` or a `setting` puts a secret. From language 3 on, an edit
//! creates such a file for its owner alone.

use std::collections::BTreeSet;
use std::path::PathBuf;

use quorate_base::ident::ResourceId;
use quorate_base::secrets;
use quorate_resources::graph::{Graph, Origin, Program, Vertex};
use quorate_resources::kind::str_field;
use quorate_resources::kind::value::{ANY, SECRET};
use quorate_site::expand::SecretHolders;
use quorate_template::CollectRule;

/// The paths decide, because an edit without a secret may run first and create the file.
pub(super) fn of(graph: &Graph, program: &Program, holders: &SecretHolders) -> BTreeSet<PathBuf> {
    // A collected resource does not name its rule, so each rule for its kind counts.
    let mut kinds = BTreeSet::new();
    for rule in program.collect.iter().filter(|_| holders.has_rule) {
        if let CollectRule::Full(rule) = rule
            && rule.bindings.as_ref().is_some_and(|bindings| bindings.is_hidden)
        {
            match &rule.gather {
                Some(gather) => kinds.extend([gather.id.kind()]),
                None => kinds.extend(rule.kinds.iter().map(|kind| kind.as_str())),
            }
        }
    }
    let has_secret = |vertex: &Vertex| {
        let text = str_field(&vertex.fields, "content").or(str_field(&vertex.fields, "value"));
        holders.resources.contains(&vertex.id)
            || (vertex.origin != Origin::Local && kinds.contains(vertex.id.kind()))
            || vertex.receives.values().any(|receive| sends_secret(graph, &receive.from))
            || text.is_some_and(|text| secrets::hide(text) != text)
    };
    let edits = ["line", "setting"].into_iter().flat_map(|kind| {
        let from_first = graph.vertices.range(ResourceId::new(kind, "")..).map(|(_, it)| it);
        from_first.take_while(move |vertex| vertex.id.kind() == kind)
    });
    let path = |edit: &Vertex| str_field(&edit.fields, "file").unwrap_or(edit.id.name()).into();
    edits.filter(|edit| has_secret(edit)).map(|edit| path(edit)).collect()
}

/// Whether a resource sends a password or a secret `value`, also one that it has only received.
fn sends_secret<'g>(graph: &'g Graph, mut sender: &'g ResourceId) -> bool {
    // A graph has no cycles, so the chain of senders ends.
    while let Some(vertex) = graph.vertices.get(sender) {
        if vertex.fields.contains_key(SECRET) {
            return true;
        }
        let Some(receive) = vertex.receives.get(ANY) else { break };
        sender = &receive.from;
    }
    sender.kind() == "password"
}
