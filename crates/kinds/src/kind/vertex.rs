//! A resource as it stands in a graph: its declaration, and the code that runs it.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::{Resource, restart_lock};
use quorate_base::ident::{HostName, ResourceId};
use quorate_base::spec::{Fields, Meta, Receive};

/// One resource of the graph. `==` ignores the `resource` field.
#[derive(Clone)]
pub struct Vertex {
    /// Kind and name.
    pub id: ResourceId,
    /// The fields that are specific to the resource's kind.
    pub fields: Fields,
    /// The resource's meta parameters.
    pub meta: Arc<Meta>,
    /// The fields that receive their values from other resources (`recv`).
    pub receives: BTreeMap<String, Receive>,
    /// Whether the resource is local or collected.
    pub origin: Origin,
    /// The implementation that checks and applies the resource. It is built from `fields`.
    pub resource: Arc<dyn Resource>,
}

impl fmt::Debug for Vertex {
    /// Omits the field values, because collected values may be decrypted secrets.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Vertex")
            .field("id", &self.id)
            .field("fields", &self.fields.keys().collect::<Vec<_>>())
            .field("origin", &self.origin)
            .finish_non_exhaustive()
    }
}

impl PartialEq for Vertex {
    fn eq(&self, other: &Self) -> bool {
        self.id == other.id
            && self.fields == other.fields
            && self.meta == other.meta
            && self.receives == other.receives
            && self.origin == other.origin
    }
}

impl Eq for Vertex {}

/// Where a resource comes from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Origin {
    /// This host's graph file declares the resource.
    Local,
    /// The resource was collected from exports.
    Collected {
        /// The hosts that export the resource. If there are several, they all export the same
        /// values.
        from: Vec<HostName>,
        /// The directory that the resource's paths must stay in, if the collect rule sets one.
        within: Option<Arc<Path>>,
    },
}

impl Origin {
    /// The directory that the resource's paths must stay in, if the collect rule sets one.
    pub fn within(&self) -> Option<Arc<Path>> {
        match self {
            Origin::Local => None,
            Origin::Collected { within, .. } => within.clone(),
        }
    }
}

impl Vertex {
    /// The file in which this resource takes turns with other edits.
    pub fn edited_file(&self) -> Option<String> {
        let is_edit = matches!(self.id.kind(), "line" | "setting");
        if !is_edit || self.origin != Origin::Local || !self.meta.autoedge {
            return None;
        }
        super::find(self.id.kind())?.managed_object(&self.id, &self.fields)
    }

    /// Whether both are equal, apart from the terms under which hosts take turns.
    pub fn runs_as(&self, other: &Vertex) -> bool {
        let kind = self.id.kind();
        if !restart_lock::KINDS.contains(&kind) {
            return self == other;
        }
        let counts = |(name, _): &(&str, _)| !restart_lock::is_term(kind, name);
        (&self.id, &self.meta, &self.origin) == (&other.id, &other.meta, &other.origin)
            && self.receives == other.receives
            && self.fields.iter().filter(counts).eq(other.fields.iter().filter(counts))
    }

    /// Whether Puppet has compiled the resource.
    pub fn is_of_catalog(&self) -> bool {
        self.meta.sema.contains(&quorate_base::spec::Semaphore::Catalog)
    }
}

/// The paths that these resources manage.
pub fn managed_paths(vertices: &BTreeMap<ResourceId, Arc<Vertex>>) -> BTreeSet<PathBuf> {
    let mut paths = BTreeSet::new();
    for vertex in vertices.values() {
        paths.extend(vertex.resource.further_paths());
        paths.extend(vertex.resource.hints().path);
    }
    paths
}
