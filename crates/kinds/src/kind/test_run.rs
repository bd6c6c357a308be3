//! Builds and runs a resource in tests.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::{Context, FieldError, GraphView, Name, Outcome, Resource, Vertex, find};
use quorate_base::ident::{HostName, ResourceId};
use quorate_base::spec::Value;
use quorate_base::store::Store;
use quorate_base::store::memory::MemoryStore;

/// Pairs of a field name and its value.
pub(crate) type Given<'a> = &'a [(&'a str, Value)];

#[derive(Default)]
struct EmptyGraph(BTreeMap<ResourceId, Arc<Vertex>>);

impl GraphView for EmptyGraph {
    fn vertices(&self) -> &BTreeMap<ResourceId, Arc<Vertex>> {
        &self.0
    }

    fn provided(&self) -> Vec<Name> {
        Vec::new()
    }

    fn notifying_paths(&self, _: &ResourceId) -> Vec<PathBuf> {
        Vec::new()
    }

    fn autogroup(&self, _: &ResourceId) -> bool {
        true
    }
}

/// Builds a resource from text fields.
pub(crate) fn build(
    kind: &str,
    name: &str,
    fields: &[(&str, &str)],
) -> Result<Arc<dyn Resource>, Vec<FieldError>> {
    let values: Vec<(&str, Value)> =
        fields.iter().map(|(key, text)| (*key, Value::Str((*text).to_owned()))).collect();
    build_values(kind, name, &values)
}

/// Builds a resource from fields of any type.
pub(crate) fn build_values(
    kind: &str,
    name: &str,
    fields: &[(&str, Value)],
) -> Result<Arc<dyn Resource>, Vec<FieldError>> {
    let fields = fields.iter().map(|(key, value)| ((*key).to_owned(), value.clone())).collect();
    find(kind).unwrap().build(&ResourceId::new(kind, name), &fields)
}

/// Creates a test context that allows changes (no dry run). Each context gets a new in-memory
/// store.
pub(crate) fn context() -> Context {
    context_on(Arc::new(MemoryStore::new()))
}

/// Like [`context`], but uses the given store.
pub(crate) fn context_on(store: Arc<dyn Store>) -> Context {
    let in_graph = super::InGraph {
        id: ResourceId::new("test", "test"),
        graph: Arc::new(EmptyGraph::default()),
        notes: super::Notes::default(),
    };
    let (host, state_dir) = (HostName::parse("h1").unwrap(), Path::new("/nonexistent/state"));
    Context { apply: true, ..Context::dry(store, host, state_dir.into(), in_graph) }
}

/// The description of a completed change.
pub(crate) fn changed(result: Result<Outcome, String>) -> String {
    match result {
        Ok(Outcome::Changed(words)) => words,
        other => panic!("not a change: {other:?}"),
    }
}

/// The description of a change that a dry run would make.
pub(crate) fn would_change(result: Result<Outcome, String>) -> String {
    match result {
        Ok(Outcome::WouldChange(words)) => words,
        Ok(outcome @ Outcome::NotYet(_)) => outcome.status_text().unwrap_or_default(),
        other => panic!("not a change in a dry run: {other:?}"),
    }
}

/// The names of the fields with mistakes. `-` stands for a mistake that concerns the whole
/// resource.
pub(crate) fn mistakes(kind: &str, name: &str, fields: &[(&str, Value)]) -> Vec<&'static str> {
    let errors = build_values(kind, name, fields).err().unwrap_or_default();
    errors.iter().map(|error| error.field.unwrap_or("-")).collect()
}
