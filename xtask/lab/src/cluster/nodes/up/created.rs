//! Remembers the objects that `cluster up` creates, and removes them after a failure.

use std::sync::{Mutex, PoisonError};

use futures_util::future::join_all;

use crate::engine::Engine;

/// An object of the container engine, with the ID or name under which it can be removed.
pub(super) enum Object {
    Container(String),
    Network(String),
    Volume(String),
}

/// The objects that one command has created, oldest first.
#[derive(Default)]
pub(super) struct Created(Mutex<Vec<Object>>);

impl Created {
    pub(super) fn remember(&self, object: Object) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).push(object);
    }

    /// Removes all objects. Returns a description of each one that could not be removed.
    pub(super) async fn remove_all(&self, engine: &Engine) -> Vec<String> {
        let objects = std::mem::take(&mut *self.0.lock().unwrap_or_else(PoisonError::into_inner));
        let mut remaining = Vec::new();

        // Containers come first, because they use the networks and the volumes.
        let mut removals = Vec::new();
        for object in &objects {
            if let Object::Container(id) = object {
                removals.push(async move { (id, engine.remove_container(id).await) });
            }
        }
        for (id, result) in join_all(removals).await {
            if result.is_err() {
                remaining.push(format!("container {id}"));
            }
        }

        // The newest come first, because a network may use an older one as its parent.
        for object in objects.iter().rev() {
            let (kind, name, result) = match object {
                Object::Container(_) => continue,
                Object::Network(id) => ("network", id, engine.remove_network(id).await),
                Object::Volume(name) => ("volume", name, engine.remove_volume(name).await),
            };
            if result.is_err() {
                remaining.push(format!("{kind} {name}"));
            }
        }
        remaining
    }
}
