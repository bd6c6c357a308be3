//! What a resource tells the graph about its order, and what it may ask the graph while it runs.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use async_trait::async_trait;
use tokio_util::sync::CancellationToken;

use super::default_retry::{Attempt, FailureCause};
use super::health::HealthBoard;
use super::{KeyEntry, Refreshes, Vertex};
use crate::ledger::private_paths::PrivatePaths;
use crate::ledger::widenings::Widenings;
use quorate_base::ident::ResourceId;
use quorate_base::spec::Fields;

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
    /// A public key that may log in.
    Key(Box<KeyEntry>),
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
    /// Whether the resource ends the use of what it needs. It runs before a resource that removes
    /// such a thing, and after one that provides it.
    pub stops: bool,
    /// The resource runs before the resources that manage these paths.
    pub before: Vec<PathBuf>,
    /// The resource runs after the resources that manage these paths.
    pub after: Vec<PathBuf>,
    /// Like `after`, and a change of such a path refreshes the resource.
    pub refreshed_by: Vec<PathBuf>,
    /// The keys of a package source. All packages run after the resources that bring these files.
    pub package_keys: Vec<PathBuf>,
    /// The file that a command brings.
    pub creates: Option<PathBuf>,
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

/// A `pkg` with `source` that may share the transaction of the running one.
pub struct OtherPackageFile<'g> {
    pub id: &'g ResourceId,
    pub fields: &'g Fields,
    /// The resources that must succeed before it, and that may not have done so yet.
    pub prerequisites: Vec<&'g ResourceId>,
}

/// The questions that a running resource may ask about its graph.
pub trait GraphView: Send + Sync {
    /// All resources that apply on this host.
    fn vertices(&self) -> &BTreeMap<ResourceId, Arc<Vertex>>;
    /// All names that the graph provides. Resources with `noop` provide nothing.
    fn provided(&self) -> Vec<Name>;
    /// Like [`GraphView::provided`], with the resources that have `noop`.
    fn declared(&self) -> Vec<Name> {
        self.provided()
    }
    /// Whether the graph has this resource.
    fn has(&self, _id: &ResourceId) -> bool {
        false
    }
    /// The paths of the resources whose changes refresh the resource `id`.
    fn notifying_paths(&self, id: &ResourceId) -> Vec<PathBuf>;
    /// The resources that a change of the resource `id` refreshes.
    fn notified_by(&self, _id: &ResourceId) -> Vec<ResourceId> {
        Vec::new()
    }
    /// The probes that services name in `primary`.
    fn primary_probes(&self) -> BTreeSet<ResourceId> {
        BTreeSet::new()
    }
    /// The `mode` that a resource declares for this path.
    fn mode_of(&self, _path: &Path) -> Option<&str> {
        None
    }
    /// Calls `visit` for each resource that manages a path, unless it has `noop`.
    fn each_path(&self, _visit: &mut dyn FnMut(&Path, &ResourceId, &Fields)) {}
    /// Calls `visit` for the edits that follow the edit `id` in its file, until it returns true.
    fn find_later_edit(
        &self,
        _id: &ResourceId,
        _visit: &mut dyn FnMut(&ResourceId, &Fields) -> bool,
    ) {
    }
    /// The declared fields of the resource `id`.
    fn fields_of(&self, _id: &ResourceId) -> Option<&Fields> {
        None
    }
    /// The `repository` resources with an edge to the package `id`, unless they have `noop`.
    fn sources_before(&self, _id: &ResourceId) -> Vec<&ResourceId> {
        Vec::new()
    }
    /// The package files that may share a transaction with the package file `id`.
    fn package_files_beside(&self, _id: &ResourceId) -> Vec<OtherPackageFile<'_>> {
        Vec::new()
    }
    /// The meta parameter `autogroup` of the resource `id`.
    fn autogroup(&self, id: &ResourceId) -> bool;
}

/// What the agent does before a resource restarts the agent's own service.
#[async_trait]
pub trait OwnRestart: Send + Sync + std::fmt::Debug {
    /// Waits until the restart is safe, or says why it is not. `unit` is `None` for that of a user.
    async fn prepare(&self, unit: Option<&str>, resource: &InGraph) -> Result<(), String>;
}

/// What the agent and its running resources tell each other.
#[derive(Clone, Debug, Default)]
pub struct Notes(Arc<SharedNotes>);

#[derive(Debug, Default)]
struct SharedNotes {
    /// Why runs wait. The status shows these notes.
    waits: Mutex<BTreeMap<ResourceId, String>>,
    /// The commands whose last run a condition has prevented, with the key of that condition.
    skipped: Mutex<BTreeMap<ResourceId, &'static str>>,
    /// The warnings that each resource has logged.
    warnings: Mutex<BTreeMap<ResourceId, Vec<String>>>,
    /// The files that are created for their owner alone, because an edit adds private content.
    private_files: Mutex<BTreeSet<PathBuf>>,
    private_paths: PrivatePaths,
    widenings: Widenings,
    /// Whether the host runs its deploy because a later one was rolled back.
    has_returned: std::sync::atomic::AtomicBool,
    /// The current runs that follow a failure or have failed themselves, with the cause.
    attempts: Mutex<Attempts>,
    /// The current runs whose `validate` has rejected a change, with the members of their set that
    /// were put back.
    rejections: Mutex<BTreeMap<ResourceId, BTreeSet<ResourceId>>>,
    stopping: CancellationToken,
    health: HealthBoard,
    permits: super::Permits,
    own_restart: OnceLock<Arc<dyn OwnRestart>>,
    refreshes: OnceLock<Arc<Refreshes>>,
}

type Attempts = BTreeMap<ResourceId, (Attempt, Option<FailureCause>)>;

/// How many warnings of a resource are remembered.
const WARNINGS_KEPT: usize = 8;

impl Notes {
    pub fn health(&self) -> &HealthBoard {
        &self.0.health
    }

    pub fn set_own_restart(&self, own: Arc<dyn OwnRestart>) {
        self.0.own_restart.get_or_init(|| own);
    }

    pub fn permits(&self) -> &super::Permits {
        &self.0.permits
    }

    pub fn set_refreshes(&self, refreshes: Arc<Refreshes>) {
        self.0.refreshes.get_or_init(|| refreshes);
    }

    /// `None` in a dry run.
    pub fn refreshes(&self) -> Option<&Arc<Refreshes>> {
        self.0.refreshes.get()
    }

    pub fn set_has_returned(&self, has_returned: bool) {
        self.0.has_returned.store(has_returned, std::sync::atomic::Ordering::Relaxed);
    }

    pub(crate) fn has_returned(&self) -> bool {
        self.0.has_returned.load(std::sync::atomic::Ordering::Relaxed)
    }

    pub fn private_paths(&self) -> &PrivatePaths {
        &self.0.private_paths
    }

    pub fn widenings(&self) -> &Widenings {
        &self.0.widenings
    }

    pub fn set_private_files(&self, paths: BTreeSet<PathBuf>) {
        *self.0.private_files.lock().unwrap_or_else(PoisonError::into_inner) = paths;
    }

    pub(crate) fn is_private_file(&self, path: &Path) -> bool {
        self.0.private_files.lock().unwrap_or_else(PoisonError::into_inner).contains(path)
    }

    /// Logs a warning about the resource `id`, unless it was logged before.
    pub fn warn(&self, id: &ResourceId, text: &str) {
        let mut all = self.0.warnings.lock().unwrap_or_else(PoisonError::into_inner);
        let logged = all.entry(id.clone()).or_default();
        if !logged.iter().any(|earlier| earlier == text) {
            tracing::warn!("{id}: {text}");
            logged.insert(0, text.to_owned());
            logged.truncate(WARNINGS_KEPT);
        }
    }

    /// Notes which condition has prevented a command, if any has.
    pub(crate) fn set_skipped(&self, id: &ResourceId, condition: Option<&'static str>) {
        let mut skipped = self.0.skipped.lock().unwrap_or_else(PoisonError::into_inner);
        match condition {
            Some(key) => skipped.insert(id.clone(), key),
            None => skipped.remove(id),
        };
    }

    /// The commands that a condition has prevented, each with the key of that condition.
    pub fn skipped(&self) -> BTreeMap<ResourceId, &'static str> {
        self.0.skipped.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Forgets the warnings of a resource that has left the graph.
    pub fn forget(&self, id: &ResourceId) {
        self.set_skipped(id, None);
        self.0.warnings.lock().unwrap_or_else(PoisonError::into_inner).remove(id);
    }

    /// Prepares a run that follows a failure.
    pub fn begin_attempt(&self, id: &ResourceId, attempt: Attempt) {
        self.attempts().insert(id.clone(), (attempt, None));
    }

    /// The cause that the run which has just ended has noted.
    pub fn end_attempt(&self, id: &ResourceId) -> Option<FailureCause> {
        self.attempts().remove(id)?.1
    }

    /// What the run which has just ended has passed to [`InGraph::note_rejection`].
    pub fn take_rejection(&self, id: &ResourceId) -> Option<BTreeSet<ResourceId>> {
        self.0.rejections.lock().unwrap_or_else(PoisonError::into_inner).remove(id)
    }

    fn attempts(&self) -> MutexGuard<'_, Attempts> {
        self.0.attempts.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Tells the runs that the agent waits for them in order to stop.
    pub fn announce_stop(&self) {
        self.0.stopping.cancel();
    }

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
        self.0.waits.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The place of a running resource in its graph.
#[derive(Clone)]
pub struct InGraph {
    pub id: ResourceId,
    pub graph: Arc<dyn GraphView>,
    pub notes: Notes,
}

impl InGraph {
    /// The ID of the resource.
    pub fn id(&self) -> &ResourceId {
        &self.id
    }

    pub(crate) fn is_primary_probe(&self) -> bool {
        self.graph.primary_probes().contains(&self.id)
    }

    /// Says in the log and in the status why the run waits. The note ends with the run.
    pub fn note(&self, text: &str) {
        if self.notes.of(&self.id).as_deref() != Some(text) {
            tracing::info!("{}: {text}", self.id);
            self.notes.set(&self.id, Some(text.to_owned()));
        }
    }

    /// Logs a warning about the resource, once.
    pub fn warn(&self, text: &str) {
        self.notes.warn(&self.id, text);
    }

    /// The last warning, or the empty text.
    #[cfg(test)]
    pub(crate) fn warning(&self) -> String {
        let all = self.notes.0.warnings.lock().unwrap();
        all.get(&self.id).map(|logged| logged[0].clone()).unwrap_or_default()
    }

    /// Notes the refreshes that the next change will owe. Returns whether there are any.
    pub(crate) fn announce_change(&self) -> bool {
        let Some(refreshes) = self.notes.refreshes() else { return false };
        let targets = self.graph.notified_by(&self.id);
        let has_targets = !targets.is_empty();
        if has_targets {
            refreshes.announce(&self.id, targets);
        }
        has_targets
    }

    /// See [`OwnRestart::prepare`].
    pub(crate) async fn prepare_restart(&self, unit: Option<&str>) -> Result<(), String> {
        match self.notes.0.own_restart.get() {
            Some(own) => own.prepare(unit, self).await,
            None => Ok(()),
        }
    }

    /// Ends when the agent begins to stop.
    pub async fn agent_stops(&self) {
        self.notes.0.stopping.cancelled().await;
    }

    /// Says that the agent must not repeat this run if it fails, unless `meta.retry` asks for that.
    pub fn forbid_retry(&self) {
        self.note_cause(FailureCause::Unrepeatable);
    }

    /// Says that this run fails only because `validate` has rejected a change, and that the old
    /// files are in place. For a set, `put_back` has the members with such a change.
    pub(crate) fn note_rejection(&self, put_back: BTreeSet<ResourceId>) {
        let mut all = self.notes.0.rejections.lock().unwrap_or_else(PoisonError::into_inner);
        all.insert(self.id.clone(), put_back);
    }

    /// Says why this run fails, which decides about its retry. A ban on retries stays.
    pub(crate) fn note_cause(&self, cause: FailureCause) {
        let mut attempts = self.notes.attempts();
        let (_, noted) = attempts.entry(self.id.clone()).or_default();
        if *noted != Some(FailureCause::Unrepeatable) {
            *noted = Some(cause);
        }
    }

    /// Notes the cause that the error of a write to `path` carries, if any.
    pub(crate) fn note_failed_write(&self, path: &Path, error: &std::io::Error) {
        if let Some(cause) = FailureCause::of_write(path, error) {
            self.note_cause(cause);
        }
    }

    pub(crate) fn attempt(&self) -> Attempt {
        self.notes.attempts().get(&self.id).map(|(attempt, _)| *attempt).unwrap_or_default()
    }

    /// Says that the run no longer waits.
    pub fn clear_note(&self) {
        self.notes.set(&self.id, None);
    }

    /// All names that the graph provides. The work grows with the graph.
    pub fn provided(&self) -> Vec<Name> {
        self.graph.provided()
    }

    pub(crate) fn declared(&self) -> Vec<Name> {
        self.graph.declared()
    }

    /// The paths of the resources whose changes refresh this one. The work grows with the graph.
    pub fn notifying_paths(&self) -> Vec<PathBuf> {
        self.graph.notifying_paths(&self.id)
    }

    /// The `mode` that a resource declares for this path. The work grows with the graph.
    pub fn mode_of(&self, path: &Path) -> Option<&str> {
        self.graph.mode_of(path)
    }

    /// Whether the resource may share its work with others of its kind.
    pub fn autogroup(&self) -> bool {
        self.graph.autogroup(&self.id)
    }
}
