//! What a resource tells the graph about its order, and what it may ask the graph while it runs.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::ident::ResourceId;

/// Something on a host that one resource provides and others need.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Name {
    /// A user, by name or by number.
    User(String),
    /// A group, by name or by number.
    Group(String),
    /// A package.
    Package(String),
    /// A systemd unit with its suffix, such as `nginx.service`.
    Unit(String),
}

/// The facts from which the graph derives the automatic edges of a resource. Each path also stands
/// for everything below it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Relations {
    /// The resource runs before all resources that need one of these names.
    pub provides: Vec<Name>,
    /// The resource runs after the providers of these names.
    pub needs: Vec<Name>,
    /// Whether the resource removes its object. An edge between two such resources is reversed.
    pub absent: bool,
    /// The resource runs before the resources that manage these paths.
    pub before: Vec<PathBuf>,
    /// The resource runs after the resources that manage these paths.
    pub after: Vec<PathBuf>,
    /// Like `after`, and a change of such a path refreshes the resource.
    pub refreshed_by: Vec<PathBuf>,
}

impl Relations {
    /// The relations of a resource that only names a user and a group. `None` if it names neither.
    pub fn of_accounts(user: Option<&str>, group: Option<&str>) -> Option<Self> {
        user.or(group)?;
        let user = user.map(|user| Name::User(user.to_owned()));
        let group = group.map(|group| Name::Group(group.to_owned()));
        Some(Relations { needs: user.into_iter().chain(group).collect(), ..Relations::default() })
    }
}

/// The usual paths of the configuration of the package or service `name`.
pub fn configuration_of(name: &str) -> Vec<PathBuf> {
    let conf = format!("{name}.conf");
    let places =
        [("/etc", name), ("/etc", &conf), ("/etc/default", name), ("/etc/sysconfig", name)];
    places.into_iter().map(|(directory, entry)| Path::new(directory).join(entry)).collect()
}

/// The questions that a running resource may ask about its graph.
pub trait GraphView: Send + Sync {
    /// All names that the graph provides. Resources with `noop` provide nothing.
    fn provided(&self) -> Vec<Name>;
    /// The paths of the resources whose changes refresh the resource `id`.
    fn notifying_paths(&self, id: &ResourceId) -> Vec<PathBuf>;
    /// The meta parameter `autogroup` of the resource `id`.
    fn autogroup(&self, id: &ResourceId) -> bool;
}

/// For each running resource that waits, the reason. The status shows these notes.
#[derive(Clone, Debug, Default)]
pub struct Notes(Arc<Mutex<BTreeMap<ResourceId, String>>>);

impl Notes {
    /// Replaces the note of the resource `id`, or removes it.
    pub fn set(&self, id: &ResourceId, note: Option<String>) {
        match note {
            Some(note) => self.lock().insert(id.clone(), note),
            None => self.lock().remove(id),
        };
    }

    /// The note of the resource `id`.
    pub fn of(&self, id: &ResourceId) -> Option<String> {
        self.lock().get(id).cloned()
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<ResourceId, String>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The place of a running resource in its graph.
#[derive(Clone)]
pub struct InGraph {
    pub(crate) id: ResourceId,
    pub(crate) graph: Arc<dyn GraphView>,
    pub(crate) notes: Notes,
}

impl InGraph {
    /// The ID of the resource.
    pub fn id(&self) -> &ResourceId {
        &self.id
    }

    /// Says in the log and in the status why the run waits. The note ends with the run.
    pub fn note(&self, text: &str) {
        if self.notes.of(&self.id).as_deref() != Some(text) {
            tracing::info!("{}: {text}", self.id);
            self.notes.set(&self.id, Some(text.to_owned()));
        }
    }

    /// Says that the run no longer waits.
    pub fn clear_note(&self) {
        self.notes.set(&self.id, None);
    }

    /// All names that the graph provides. The work grows with the graph.
    pub fn provided(&self) -> Vec<Name> {
        self.graph.provided()
    }

    /// The paths of the resources whose changes refresh this one. The work grows with the graph.
    pub fn notifying_paths(&self) -> Vec<PathBuf> {
        self.graph.notifying_paths(&self.id)
    }

    /// Whether the resource may share its work with others of its kind.
    pub fn autogroup(&self) -> bool {
        self.graph.autogroup(&self.id)
    }
}
