//! Renders a graph in several formats. The output shows the resources, the state of each resource,
//! and the edges. The same graph always gives the same text.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::graph::{self, EdgeOrigin, Graph, Program};
use quorate_base::ident::ResourceId;
use quorate_kinds::kind::Origin;

pub mod dot;
mod layout;
pub mod mermaid;
pub mod svg;
pub mod text;

pub use dot::dot;
pub use mermaid::mermaid;
pub use svg::svg;
pub use text::text;

/// The version of the JSON format. Later releases may add keys, but never remove them.
const VERSION: u32 = 1;

/// A graph prepared for display. `quorate graph --json` prints this structure.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Picture {
    /// The version of the JSON format, currently 1.
    pub v: u32,
    /// The name of the graph.
    pub graph: String,
    /// All resources, sorted by kind and name.
    pub resources: Vec<Node>,
    /// All edges, sorted by the resources that they connect.
    pub edges: Vec<Link>,
}

/// A resource in the picture.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Node {
    /// Kind and name as `kind[name]`. Edges refer to the resource by this ID.
    pub id: String,
    /// The kind.
    pub kind: String,
    /// The name, without the `@@` of an export.
    pub name: String,
    /// Whether and why this host applies the resource.
    pub standing: Standing,
    /// Whether this host exports the resource.
    pub exported: bool,
    /// The hosts that export the resource. Empty unless the resource was collected.
    pub from: Vec<String>,
    /// The state of the resource in a running agent. Null if the picture was made from a graph file
    /// instead.
    pub state: Option<String>,
}

/// Whether and why this host applies a resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Standing {
    /// Declared in this host's graph file and applied here.
    Local,
    /// Collected from other hosts and applied here.
    Collected,
    /// The resource is exported to other hosts, but this host does not apply it.
    Hidden,
    /// The resource is missing on this host, although an edge in the graph file refers to it. The
    /// host may collect the resource later.
    Awaited,
}

/// An edge in the picture: `from` runs first.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Link {
    /// The ID of the resource that runs first.
    pub from: String,
    /// The ID of the resource that runs second.
    pub to: String,
    /// Whether quorate added the edge automatically. Such an edge leads from a managed directory to
    /// a path inside that directory.
    pub automatic: bool,
    /// Whether a change in `from` refreshes `to`.
    pub notify: bool,
    /// The edge's `name` in the graph file.
    pub name: Option<String>,
}

/// Returns the picture of `graph`. `program` is the program from which `graph` was compiled.
/// `state` returns the state of a resource in a running agent.
pub fn of(
    program: &Program,
    graph: &Graph,
    state: impl Fn(&ResourceId) -> Option<String>,
) -> Picture {
    let mut nodes: BTreeMap<ResourceId, Node> = BTreeMap::new();
    for (id, vertex) in &graph.vertices {
        let (standing, from) = match &vertex.origin {
            Origin::Local => (Standing::Local, Vec::new()),
            Origin::Collected { from, .. } => {
                (Standing::Collected, from.iter().map(|host| host.as_str().to_owned()).collect())
            }
        };
        nodes.insert(id.clone(), Node { from, state: state(id), ..node(id, standing) });
    }
    for spec in &program.resources {
        if spec.export.is_some() {
            let hidden = || node(&spec.id, Standing::Hidden);
            nodes.entry(spec.id.clone()).or_insert_with(hidden).exported = true;
        }
    }
    let mut edges: BTreeMap<(ResourceId, ResourceId), Link> = BTreeMap::new();
    for ((from, to), edge) in graph.edges.iter().filter(|(_, edge)| !edge.is_written_order()) {
        let automatic = edge.origin != EdgeOrigin::Declared;
        let name =
            if edge.only_orders() { Some("order only".to_owned()) } else { edge.name.clone() };
        let link = Link { automatic, notify: edge.notify, ..link(from, to, name) };
        edges.insert((from.clone(), to.clone()), link);
    }
    // An edge in the graph file can refer to a resource that is missing on this host. `graph` omits
    // such edges. Take these edges from `program`, so that the picture shows the missing resources.
    for spec in &program.edges {
        for end in [&spec.from, &spec.to] {
            nodes.entry(end.clone()).or_insert_with(|| node(end, Standing::Awaited));
        }
        let ends = (spec.from.clone(), spec.to.clone());
        let made = || link(&spec.from, &spec.to, spec.name.clone());
        edges.entry(ends).or_insert_with(made).notify |= spec.notify;
    }
    let (resources, edges) = (nodes.into_values().collect(), edges.into_values().collect());
    Picture { v: VERSION, graph: graph.name.clone(), resources, edges }
}

fn node(id: &ResourceId, standing: Standing) -> Node {
    Node {
        id: id.to_string(),
        kind: id.kind().to_owned(),
        name: id.name().to_owned(),
        standing,
        exported: false,
        from: Vec::new(),
        state: None,
    }
}

fn link(from: &ResourceId, to: &ResourceId, name: Option<String>) -> Link {
    Link { from: from.to_string(), to: to.to_string(), automatic: false, notify: false, name }
}

/// An edge with the indices of its two resources.
#[derive(Clone, Copy, Debug)]
struct Ends<'a> {
    from: usize,
    to: usize,
    link: &'a Link,
}

impl Picture {
    /// The edges whose ends are both in the picture.
    fn ends(&self) -> Vec<Ends<'_>> {
        let all = self.resources.iter().enumerate();
        let places: BTreeMap<&str, usize> = all.map(|(at, one)| (one.id.as_str(), at)).collect();
        let ends = self.edges.iter().filter_map(|link| {
            let (from, to) = (places.get(link.from.as_str())?, places.get(link.to.as_str())?);
            Some(Ends { from: *from, to: *to, link })
        });
        ends.collect()
    }

    /// The rank of each resource. A resource's rank is the length of the longest path that leads to
    /// it. A resource without predecessors has rank 0.
    fn ranks(&self) -> Vec<usize> {
        let ends = self.ends();
        graph::ranks(self.resources.len(), ends.iter().map(|edge| (edge.from, edge.to)))
    }
}

impl Node {
    /// Short notes to show beside the name of the resource.
    fn remarks(&self) -> Vec<String> {
        let mut remarks: Vec<String> = self.state.iter().map(|state| plain(state)).collect();
        if !self.from.is_empty() {
            remarks.push(format!("from {}", plain(&self.from.join(", "))));
        }
        match (self.standing, self.exported) {
            (Standing::Hidden, _) => remarks.push("exported, not applied here".to_owned()),
            (Standing::Awaited, _) => {
                remarks.push("not on this host, or not collected yet".to_owned())
            }
            (_, true) => remarks.push("exported".to_owned()),
            _ => {}
        }
        remarks
    }

    /// True if this host does not apply the resource. Either the host only exports the resource, or
    /// the resource is missing, for example because it has not been collected yet.
    fn is_absent(&self) -> bool {
        matches!(self.standing, Standing::Hidden | Standing::Awaited)
    }
}

impl Link {
    /// Short notes about the edge. Empty for an ordinary declared edge.
    fn remarks(&self) -> Vec<&'static str> {
        let all = [(self.automatic, "automatic"), (self.notify, "notify")];
        all.into_iter().filter(|(is, _)| *is).map(|(_, word)| word).collect()
    }
}

/// Makes a text safe to print: the result has no control characters or line breaks.
fn plain(text: &str) -> String {
    text.replace(char::is_control, "\u{fffd}")
}
