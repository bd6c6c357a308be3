//! The agent's command-line settings that apply to every resource of the desired graph.

use std::sync::Arc;

use quorate_base::ident::ResourceId;
use quorate_base::spec::{Meta, Semaphore};

/// Command-line settings that apply to every resource.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Overrides {
    /// Whether resources are only checked and never changed.
    pub noop: bool,
    /// The kinds whose resources are only checked, even without `noop`.
    pub noop_kinds: Vec<String>,
    /// One semaphore that all resources share. It limits how many of them run at the same time.
    pub lock: Option<Semaphore>,
}

impl Overrides {
    pub(super) fn is_empty(&self) -> bool {
        !self.noop && self.noop_kinds.is_empty() && self.lock.is_none()
    }

    /// Changes the meta parameters of the resource `id`.
    pub(super) fn apply(&self, id: &ResourceId, meta: &mut Arc<Meta>) {
        let meta = Arc::make_mut(meta);
        meta.noop |= self.noop || self.noop_kinds.iter().any(|kind| kind == id.kind());
        if let Some(lock) = &self.lock {
            meta.hold(lock.clone());
        }
    }
}
