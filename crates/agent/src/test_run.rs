//! Lets the agent's tests run a resource.

use std::path::Path;
use std::sync::Arc;

use quorate_base::ident::{HostName, ResourceId};
use quorate_base::store::memory::MemoryStore;
use quorate_engine::graph::Graph;
use quorate_kinds::kind::{Context, InGraph};

/// A context that allows changes. It has a new store in memory.
pub(super) fn context() -> Context {
    let id = ResourceId::new("test", "test");
    let in_graph = InGraph { id, graph: Arc::new(Graph::default()), notes: Default::default() };
    let host = HostName::parse("h1").unwrap();
    let state_dir = Path::new("/nonexistent/state").into();
    Context { apply: true, ..Context::dry(Arc::new(MemoryStore::new()), host, state_dir, in_graph) }
}
