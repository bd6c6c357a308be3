//! Says which packages a command or an account follows, because it is written below them.
//!
//! A package creates its own accounts, and brings the programs that commands run. This order uses
//! no edges. It holds only while a missing package is being installed, and an edge would also hold
//! for an upgrade, for a package that waits for its turn, and for the undos.

use std::collections::HashMap;
use std::sync::Arc;

use super::Graph;
use quorate_base::ident::ResourceId;
use quorate_kinds::kind::{Vertex, str_field};

/// The packages that are written above each command, user and group.
#[derive(Debug, Default)]
pub struct PackageOrder(HashMap<ResourceId, Vec<Arc<[ResourceId]>>>);

impl PackageOrder {
    /// Takes the resources of one file, in their written order.
    pub fn add_file<'a>(&mut self, written: impl Iterator<Item = &'a ResourceId>) {
        let mut packages = Vec::new();
        let mut shared: Arc<[ResourceId]> = Arc::default();
        for id in written {
            match id.kind() {
                "pkg" => packages.push(id.clone()),
                "exec" | "user" | "group" if !packages.is_empty() => {
                    if shared.len() != packages.len() {
                        shared = packages.as_slice().into();
                    }
                    self.0.entry(id.clone()).or_default().push(shared.clone());
                }
                _ => {}
            }
        }
    }

    /// The packages that a resource of the graph waits for while they are missing.
    pub fn packages_before<'g>(&self, id: &ResourceId, graph: &'g Graph) -> Vec<&'g Vertex> {
        let Some(files) = self.0.get(id) else { return Vec::new() };
        if graph.vertices.get(id).is_none_or(|vertex| is_exempt(vertex, graph)) {
            return Vec::new();
        }
        let packages = files.iter().flat_map(|file| file.iter());
        let packages = packages.filter_map(|package| graph.vertices.get(package));
        packages.map(|it| &**it).filter(|it| it.meta.autoedge && !it.meta.noop).collect()
    }
}

/// A fixed ID must be taken before a package chooses one, and a removal must not be delayed.
fn is_exempt(vertex: &Vertex, graph: &Graph) -> bool {
    let fields = &vertex.fields;
    let is_absent = str_field(fields, "state") == Some("absent");
    match vertex.id.kind() {
        _ if !vertex.meta.autoedge => true,
        "user" => is_absent || fields.contains_key("uid"),
        "group" => {
            is_absent || fields.contains_key("gid") || has_user_with_fixed_id(&vertex.id, graph)
        }
        _ => false,
    }
}

/// Whether the group is the primary one of a user with a `uid`, which would have to wait with it.
fn has_user_with_fixed_id(group: &ResourceId, graph: &Graph) -> bool {
    let from_first = graph.vertices.range(ResourceId::new("user", "")..).map(|(_, it)| it);
    from_first.take_while(|vertex| vertex.id.kind() == "user").any(|user| {
        let primary = str_field(&user.fields, "group").unwrap_or(user.id.name());
        user.fields.contains_key("uid") && primary == group.name()
    })
}
