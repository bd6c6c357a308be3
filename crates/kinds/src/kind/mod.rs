//! The interface of the resource kinds: what a kind declares, and what a run may use.
//!
//! Each kind is described by a [`Kind`] value, which lists its fields and functions. The kinds
//! themselves are in `crate::builtin`. The code of a kind works on a single resource, and does not
//! depend on the graph's structure.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::path::{Path, PathBuf};
use std::sync::{Arc, LazyLock, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use async_trait::async_trait;
use tokio_util::sync::CancellationToken;

use quorate_base::ident::{HostName, ResourceId};
use quorate_base::spec::rule::Allowance;
use quorate_base::spec::{Export, Fields, Value};
use quorate_base::store::Store;

mod braces;
mod damage;
pub mod default_retry;
mod edit_group;
mod field_def;
pub mod fields;
pub(crate) mod file_edit;
pub mod health;
mod key_entry;
pub(crate) mod line_pattern;
mod lookup;
pub(crate) mod managed_object;
mod needs;
mod past;
mod path_filter;
mod paths;
pub(crate) mod permits;
mod preview;
pub mod primary;
pub mod private;
pub(crate) mod refreshes;
pub(crate) mod relations;
pub mod restart_lock;
#[cfg(test)]
pub(crate) mod test_run;
#[cfg(test)]
mod tests;
mod undo;
mod undo_profile;
pub mod unfilled;
mod unpacked_tree;
pub(crate) mod validation;
mod vertex;

pub use unfilled::{WAITS, stand_in, unfilled, withheld};

pub use self::damage::{Damage, Stake};
pub use self::default_retry::Pace;
pub(crate) use self::edit_group::DraftWriter;
pub use self::edit_group::EditGroup;
pub use self::field_def::{FieldDef, FieldType, Notation};
pub use self::file_edit::OldEdits;
pub(crate) use self::key_entry::KeyEntry;
pub(crate) use self::lookup::unpacked_archives;
pub use self::lookup::{exportable, find};
pub use self::managed_object::{Aspect, Conflict, conflict};
pub use self::needs::Needs;
pub use self::past::{ObjectOrigin, returning};
pub use self::path_filter::PathFilter;
pub use self::paths::KindPaths;
pub use self::permits::{Permits, ProtectedServices, RunReport, gives_access};
pub use self::preview::{Preview, Previews};
pub use self::refreshes::Refreshes;
pub use self::relations::{
    GraphView, InGraph, Name, Notes, OtherPackageFile, OwnRestart, Relations, configuration_of,
};
pub(crate) use self::undo::{
    BlockingUndo, DELETE, REMOVE, Reverted, Stays, TextUndo, Undo, UndoJob, Verb, record,
    record_lasting,
};
pub use self::undo::{
    Newcomer, PUT_BACK, Passage, UndoEffect, deletes_files, drops_once, find_undo, overwrites,
    profile_of, removes,
};
pub use self::undo_profile::{Patience, Profile, Room, Stage};
pub use self::unpacked_tree::{LoadTrees, UnpackedTree};
pub use self::validation::Validation;
pub use self::vertex::{Origin, Vertex, managed_paths};
use crate::ledger::Recorder;
use quorate_machine::directory::OpenDirectories;
use quorate_machine::own_moves::MoveAnnouncer;
use quorate_machine::process::Line;
use quorate_machine::replaced::{COPIES_BYTES_MAX, Replaced};
use quorate_machine::source::Source;

/// The fields with commands that judge or undo a change.
pub const UNDO_FIELDS: [&str; 3] = [VALIDATE, "undocmd", "undoshell"];
/// The field with the command that judges a change, and the kind of the resource that runs it.
pub const VALIDATE: &str = "validate";

/// What a collect rule must list under `allow`, each with the risk for the error message.
pub(crate) type NeededAllowances = Vec<(Allowance, String)>;

/// How much harm a resource of this kind could do to a host that collects it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Power {
    /// Changes nothing on the machine.
    Inert,
    /// Writes data, such as a file or a key in the store.
    Content,
    /// Runs programs or changes the system. Such a resource can be collected only by a rule with
    /// `allow: [power]`.
    Powerful,
}

/// What every kind must state about itself. Nothing here has a default, because a forgotten entry
/// would show only on a real host.
#[derive(Clone, Copy, Debug)]
pub struct Conduct {
    /// Decides whether any host may make this one apply such a resource.
    pub power: Power,
    /// How a failed run is repeated without `meta.retry`. `None` for a kind that runs the user's
    /// code, recovers by itself, or cannot fail.
    pub retries: fn(&Fields) -> Option<Pace>,
    pub harm: Damage,
    /// False if a run would fail in a container, or change the machine around it. `quorate test`
    /// and `quorate dev` then only check such a resource.
    pub runs_in_container: bool,
}

impl Conduct {
    /// For the kinds that tests make up.
    pub const IDLE: Conduct = Conduct {
        power: Power::Inert,
        retries: |_| None,
        harm: Damage::NONE,
        runs_in_container: true,
    };
}

/// A mistake in the fields of a resource.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FieldError {
    /// The field with the mistake, or `None` if the mistake concerns the whole resource.
    pub field: Option<&'static str>,
    /// A description of the problem, in lower case.
    pub message: String,
    /// Advice on how to fix the mistake.
    pub help: Option<String>,
}

/// Builds a resource, or returns every mistake in its fields. The fields must have the types that
/// the kind's field table declares. Has no side effects.
pub type Build = fn(&ResourceId, &Fields) -> Result<Arc<dyn Resource>, Vec<FieldError>>;

/// A resource kind: its field tables, and the functions that build and inspect its resources.
#[derive(Debug)]
pub struct Kind {
    pub name: &'static str,
    pub fields: &'static [FieldDef],
    pub sends: &'static [FieldDef],
    pub places: &'static [&'static str],
    /// `None` if a resource cannot choose where it writes.
    pub paths: Option<KindPaths>,
    pub inputs: fn(&Fields) -> &'static [&'static str],
    pub sealable: &'static [&'static str],
    pub conduct: Conduct,
    /// The names of this kind in Ansible, Puppet or Salt, with spaces between them.
    pub other_names: &'static str,
    /// The fields of those tools that need more than another name, each with the advice.
    pub foreign_fields: &'static [(&'static str, &'static str)],
    pub inverse: fn(&Fields) -> Option<Fields>,
    pub subject: fn(&ResourceId, &Fields) -> Option<String>,
    pub managed_object: fn(&ResourceId, &Fields) -> Option<String>,
    pub aspects: fn(&ResourceId, &Fields) -> Vec<Aspect>,
    pub flapping_cause: fn(&Fields) -> Option<&'static str>,
    pub warnings: fn(&ResourceId, &Fields) -> Vec<FieldError>,
    /// The consents that a collect rule needs besides `power`. The first argument holds the fields
    /// that the exporting host chose, and the second holds all fields.
    pub consents: fn(&Fields, &Fields) -> NeededAllowances,
    /// Whether a change can remove the cause of other failures, as a package does that brings the
    /// owner of a file. Failed resources then run again, if their kind `checks_first`.
    pub unblocks: bool,
    /// Whether a run changes nothing if all is right, so that one more run does no harm.
    pub checks_first: bool,
    /// For a package source: whether it has yet to work as declared. First installations wait for
    /// that. This blocks.
    pub is_untried_source: fn(&ResourceId, &Fields, &Context) -> bool,
    /// For a kind that unpacks files: the trees of its resources that a filter chooses.
    pub unpacked_trees: LoadTrees,
    /// A warning for every export of this kind, and the advice that goes with it.
    pub export_warning: Option<(&'static str, &'static str)>,
    /// `None` if the kind leaves nothing on the host.
    pub undo: Option<&'static dyn Undo>,
    pub build: Build,
}

impl Kind {
    /// Creates a kind that sends no values and has no undo.
    pub const fn new(
        name: &'static str,
        conduct: Conduct,
        fields: &'static [FieldDef],
        build: Build,
    ) -> Self {
        Kind {
            name,
            fields,
            sends: &[],
            places: &[],
            paths: None,
            inputs: |_| &[],
            sealable: &[],
            conduct,
            other_names: "",
            foreign_fields: &[],
            inverse: |_| None,
            subject: |_, _| None,
            managed_object: |_, _| None,
            aspects: |_, _| Vec::new(),
            flapping_cause: |_| None,
            warnings: |_, _| Vec::new(),
            consents: |_, _| Vec::new(),
            unblocks: false,
            checks_first: true,
            is_untried_source: |_, _, _| false,
            unpacked_trees: |_, _, _| Vec::new(),
            export_warning: None,
            undo: None,
            build,
        }
    }

    /// The name of the kind in a graph file, for instance `file`.
    pub fn name(&self) -> &'static str {
        self.name
    }

    /// All fields that the kind accepts.
    pub fn fields(&self) -> &'static [FieldDef] {
        self.fields
    }

    /// The field with exactly this name.
    pub fn field(&self, name: &str) -> Option<&'static FieldDef> {
        self.fields.iter().find(|field| field.name == name)
    }

    /// The values that a resource of this kind can send to other resources.
    pub fn sends(&self) -> &'static [FieldDef] {
        self.sends
    }

    /// The fields that say where a resource acts, such as `path`. These fields cannot receive their
    /// values from another resource (`recv`), because the agent needs all paths before any resource
    /// runs. The agent uses the paths to order resources, for example a directory before its files.
    pub fn places(&self) -> &'static [&'static str] {
        self.places
    }

    /// The names of the fields that hold paths of input files. A relative path in such a field is
    /// resolved against the directory of the graph file.
    pub fn inputs(&self, fields: &Fields) -> &'static [&'static str] {
        (self.inputs)(fields)
    }

    /// Fields whose values never appear in a message, status or log. These fields may be encrypted
    /// (`seal`) when the resource is exported.
    pub fn sealable(&self) -> &'static [&'static str] {
        self.sealable
    }

    /// How much harm a resource of this kind could do to a host that collects it.
    pub fn power(&self) -> Power {
        self.conduct.power
    }

    /// Returns the fields of the opposite resource, for example the same file with `state: absent`.
    /// When an export is withdrawn, the collecting host can run the opposite resource once to clean
    /// up. `None` if the kind cannot be undone.
    pub fn inverse(&self, fields: &Fields) -> Option<Fields> {
        (self.inverse)(fields)
    }

    /// Identifies what the resource manages, such as a store key or one line of a file. Returns
    /// `None` if the resource manages a whole file or directory. In that case, [`Resource::hints`]
    /// gives the path.
    ///
    /// The result is used to detect that two resources manage the same thing. This matters, for
    /// example, when the export of a collected `kv` resource is withdrawn. The collecting host is
    /// then about to remove the resource's key. If another resource still manages that key, the
    /// host must keep the key.
    pub fn subject(&self, id: &ResourceId, fields: &Fields) -> Option<String> {
        (self.subject)(id, fields)
    }

    /// Names the object that the resource writes to: a file, or a key in the store. Resources that
    /// return the same name are checked for conflicts with each other. For example, all `line`
    /// resources of one file return the path of that file.
    pub fn managed_object(&self, id: &ResourceId, fields: &Fields) -> Option<String> {
        (self.managed_object)(id, fields)
    }

    /// Returns the properties that the resource wants its file or key to have, such as the content
    /// or mode. These properties are compared to find conflicts between resources.
    pub fn aspects(&self, id: &ResourceId, fields: &Fields) -> Vec<Aspect> {
        (self.aspects)(id, fields)
    }

    /// Returns a hint for the user when a resource has to make the same change again and again. The
    /// hint names the likely cause: another program or host undoes the change. Returns `None` if
    /// frequent changes can be normal, for example when the resource copies a file that is often
    /// updated.
    pub fn flapping_cause(&self, fields: &Fields) -> Option<&'static str> {
        (self.flapping_cause)(fields)
    }

    /// Returns a warning for each field that probably does not mean what the user expects. Each
    /// warning suggests a fix. Warnings do not prevent the resource from being built.
    pub fn warnings(&self, id: &ResourceId, fields: &Fields) -> Vec<FieldError> {
        let mut warnings = (self.warnings)(id, fields);
        braces::in_local(self, id, fields, &mut warnings);
        warnings
    }

    /// Returns the warnings about exporting a resource.
    pub fn export_warnings(
        &self,
        id: &ResourceId,
        fields: &Fields,
        export: &Export,
    ) -> Vec<FieldError> {
        let mut warnings = Vec::from_iter(self.warning_about_export());
        braces::in_export(self, id, fields, export, &mut warnings);
        warnings
    }

    /// The warning that every export of this kind gets.
    pub fn warning_about_export(&self) -> Option<FieldError> {
        let (message, help) = self.export_warning?;
        Some(FieldError { field: None, message: message.to_owned(), help: Some(help.to_owned()) })
    }

    /// Builds a resource, or returns every mistake in its fields. The fields must have the types
    /// that the kind's field table declares. Has no side effects.
    pub fn build(
        &self,
        id: &ResourceId,
        fields: &Fields,
    ) -> Result<Arc<dyn Resource>, Vec<FieldError>> {
        tracing::trace!(resource = %id, "building a resource");
        (self.build)(id, fields)
    }
}

/// An event after which a resource has to be checked again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Watch {
    /// Any change to a path: the file is created, removed or moved, or gets new content or
    /// attributes. Creating or moving a parent directory is also an event.
    Path {
        /// The absolute path, without a trailing slash.
        path: Arc<Path>,
        /// Whether to also report events for the entries of the directory, one level deep.
        children: bool,
    },
    /// Any change to a directory or to anything below it. The directory itself is watched as with
    /// [`Watch::Path`]. Links are not followed.
    Tree(Arc<Path>),
    /// Like [`Watch::Tree`], but only for the paths that the last run has put into the filter.
    PartOfTree(Arc<Path>, PathFilter),
    /// A key of the store. A key that ends in a slash includes everything below it.
    Key(String),
    /// A tick at this interval. The first tick comes after one interval.
    Every(Duration),
    /// A command that is kept running. Each line of its output is an event, and so is its exit.
    Command(Line),
    /// Events that the kind supplies itself.
    Source(Arc<dyn Source>),
}

/// The path that a resource manages. The graph uses it to order resources automatically, for
/// example a directory before its files.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Hints {
    /// The path that this resource manages, without a trailing slash.
    pub path: Option<PathBuf>,
    /// Whether the resource creates a directory at `path`.
    pub directory: bool,
}

/// The result of one run of a resource.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// Nothing had to be changed.
    Unchanged,
    /// Something was changed. The text describes the change (`content written`).
    Changed(String),
    /// A change is needed but this is a dry run. The text describes the change.
    WouldChange(String),
    /// This is a dry run, and a prerequisite such as an input file is missing. That is not a
    /// failure, because another resource may create the prerequisite in a real run. The text
    /// describes the problem.
    NotYet(String),
}

impl Outcome {
    /// The outcome of a run that has taken these steps, or that would take them.
    pub(crate) fn of_steps(steps: &[String], apply: bool) -> Outcome {
        match steps {
            [] => Outcome::Unchanged,
            _ if apply => Outcome::Changed(steps.join(", ")),
            _ => Outcome::WouldChange(steps.join(", ")),
        }
    }

    /// The text of the result of a run.
    pub fn text_of(result: &mut Result<Outcome, String>) -> Option<&mut String> {
        match result {
            Ok(Outcome::Unchanged) => None,
            Ok(Outcome::Changed(text) | Outcome::WouldChange(text) | Outcome::NotYet(text))
            | Err(text) => Some(text),
        }
    }

    /// Returns the text for the key `outcome` of the status.
    pub fn status_text(&self) -> Option<String> {
        match self {
            Outcome::Unchanged => None,
            Outcome::Changed(what) | Outcome::WouldChange(what) => Some(what.clone()),
            Outcome::NotYet(problem) => Some(format!("cannot be applied yet: {problem}")),
        }
    }
}

/// The data and services that a resource can use while it runs.
#[derive(Clone)]
pub struct Context {
    /// The store: etcd, or memory in a standalone agent.
    pub store: Arc<dyn Store>,
    /// This host.
    pub host: HostName,
    /// The labels that an operator gave this host. `None` until the agent knows them.
    pub labels: Option<Arc<BTreeMap<String, String>>>,
    /// The agent's private state directory. Kinds use the subdirectory `kinds/` for data that must
    /// survive a restart.
    pub state_dir: Arc<Path>,
    /// Whether the run may make changes. Otherwise it only checks.
    pub apply: bool,
    /// Whether this run is a refresh: another resource has changed and notified this resource.
    pub refresh: bool,
    /// Holds the values that the run sends to other resources.
    pub outbox: SentValues,
    /// The paths that the resources of the graph manage.
    pub managed: PathsInGraph,
    /// Keeps a resource's own writes from triggering another run of that resource. The resource
    /// writes a temporary file and renames it to the target path. This field makes the file watcher
    /// ignore that rename. Use this field only if no other user can write to the temporary file.
    /// Otherwise, a change that another user made before the rename would go unnoticed.
    pub mover: MoveAnnouncer,
    /// Caches the handle of an open directory. The next resource that runs on the same thread can
    /// then reuse the handle.
    pub directories: OpenDirectories,
    /// If set, the resource's path must be inside this directory. The directory's path is absolute
    /// and normalized. A collect rule can set this directory, so that an exporting host cannot
    /// choose a path outside it.
    pub within: Option<Arc<Path>>,
    /// The place of the resource in its graph.
    pub in_graph: InGraph,
    /// Set if the changes of the run may have to be undone.
    pub recorder: Option<Arc<Recorder>>,
    /// Set if a command judges the changes of the run.
    pub validation: Option<Arc<dyn Validation>>,
    /// Set if the edit of the run takes the place of old lines or settings.
    pub replaces: Option<Arc<dyn OldEdits>>,
    /// Set if the edit of the run shares its read and its write with others.
    pub edits: Option<Arc<EditGroup>>,
    /// If this token is cancelled, the resource kills its child processes and returns soon.
    pub cancel: CancellationToken,
}

impl Context {
    /// The context of a dry run that knows no labels and no managed paths.
    pub fn dry(
        store: Arc<dyn Store>,
        host: HostName,
        state_dir: Arc<Path>,
        in_graph: InGraph,
    ) -> Context {
        Context {
            store,
            host,
            labels: None,
            state_dir,
            apply: false,
            refresh: false,
            outbox: SentValues::default(),
            managed: PathsInGraph::default(),
            mover: MoveAnnouncer::default(),
            directories: OpenDirectories::default(),
            within: None,
            recorder: None,
            validation: None,
            replaces: None,
            edits: None,
            in_graph,
            cancel: CancellationToken::new(),
        }
    }
}

/// The values that one run sends to other resources. A value is sent only if its key is listed in
/// [`Kind::sends`].
#[derive(Clone, Debug, Default)]
pub struct SentValues(Arc<Mutex<Outbox>>, Option<Previews>);

/// The last part has the replaced files, and the size of their content.
type Outbox = (Fields, Withheld, (Vec<Replaced>, u64));

/// Explains why some values cannot be sent to other resources. Each key is the name of a value,
/// such as `stdout`. The text for that key gives the reason, and advice for the user.
pub type Withheld = BTreeMap<&'static str, &'static str>;

impl SentValues {
    /// For a dry run that also says which content it would write.
    pub fn with_previews(previews: Previews) -> Self {
        SentValues(Arc::default(), Some(previews))
    }

    /// Set if the agent wants the content that a dry run would write.
    pub(crate) fn previews(&self) -> Option<&Previews> {
        self.1.as_ref()
    }

    /// Stores a value under the name `key`. If the run succeeds, other resources can receive the
    /// value.
    pub fn put(&self, key: &str, value: Value) {
        self.lock().0.insert(key.to_owned(), value);
    }

    /// Records that the value named `key` cannot be sent to other resources. The parameter `why`
    /// gives the reason, such as `is longer than 64 KiB; write it to a file`. The error message
    /// shows this reason directly after `key`.
    pub fn withhold(&self, key: &'static str, why: &'static str) {
        self.lock().1.insert(key, why);
    }

    /// Removes and returns all values that [`SentValues::put`] has stored.
    pub fn take(&self) -> Fields {
        std::mem::take(&mut self.lock().0)
    }

    /// Notes a file whose content the run has replaced. Holds no more content than the agent could
    /// keep.
    pub(crate) fn replaced(&self, mut file: Replaced) {
        let (all, bytes) = &mut self.lock().2;
        *bytes += file.content.len() as u64;
        if *bytes > COPIES_BYTES_MAX {
            file.content = Vec::new();
        }
        all.push(file);
    }

    /// Removes and returns the sent values, the withheld values and the replaced files.
    pub fn take_all(&self) -> (Fields, Withheld, Vec<Replaced>) {
        let (sent, withheld, (replaced, _)) = std::mem::take(&mut *self.lock());
        (sent, withheld, replaced)
    }

    fn lock(&self) -> MutexGuard<'_, Outbox> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The normalized absolute paths that the resources of the graph manage. A resource checks this
/// list so that it does not remove the path of another resource. The list is computed when first
/// needed.
#[derive(Clone)]
pub struct PathsInGraph {
    paths: Arc<LazyLock<BTreeSet<PathBuf>, ManagedPaths>>,
    copies: Arc<LazyLock<BTreeSet<PathBuf>, ManagedPaths>>,
    whole: bool,
    sure: bool,
}

type ManagedPaths = Box<dyn FnOnce() -> BTreeSet<PathBuf> + Send>;

impl PathsInGraph {
    /// Creates the list of managed paths. The closure `make` computes the paths when they are first
    /// needed.
    pub fn new(make: impl FnOnce() -> BTreeSet<PathBuf> + Send + 'static) -> Self {
        PathsInGraph {
            paths: Arc::new(LazyLock::new(Box::new(make))),
            copies: Arc::new(LazyLock::new(Box::new(BTreeSet::new))),
            whole: true,
            sure: true,
        }
    }

    /// Sets `PathsInGraph::copies` to the directories that `make` returns.
    #[must_use]
    pub fn with_copies(self, make: impl FnOnce() -> BTreeSet<PathBuf> + Send + 'static) -> Self {
        PathsInGraph { copies: Arc::new(LazyLock::new(Box::new(make))), ..self }
    }

    /// The managed directories that are copies of a source directory. The resource that makes such
    /// a copy also manages everything inside the copy.
    pub(crate) fn copies(&self) -> &BTreeSet<PathBuf> {
        &self.copies
    }

    /// Sets whether the list of managed paths is complete. Pass false while this host may still
    /// collect more resources from other hosts.
    #[must_use]
    pub fn as_known(self, whole: bool) -> Self {
        PathsInGraph { whole, ..self }
    }

    /// Sets the value of [`PathsInGraph::is_sure`]. Pass false if the graph might lack files that
    /// this host collected earlier. That can happen if the state directory was lost or `--collect`
    /// was omitted.
    #[must_use]
    pub fn as_sure(self, sure: bool) -> Self {
        PathsInGraph { sure, ..self }
    }

    /// Whether `purge` may treat every file that is not in the graph as unmanaged. The result is
    /// false if the graph might lack files that this host collected earlier, for example because
    /// the state directory was lost (see [`PathsInGraph::as_sure`]). In that case, `purge` spares
    /// the files that it found on its first run, and removes only files that appear later.
    pub fn is_sure(&self) -> bool {
        self.sure
    }

    /// Whether all managed paths are known. False while this host may still collect more resources,
    /// which could manage further paths.
    pub fn is_whole(&self) -> bool {
        self.whole
    }

    /// All managed paths.
    pub fn paths(&self) -> &BTreeSet<PathBuf> {
        &self.paths
    }
}

impl Default for PathsInGraph {
    fn default() -> Self {
        PathsInGraph::new(BTreeSet::new)
    }
}

/// A resource of some kind, ready to be watched and run.
#[async_trait]
pub trait Resource: Send + Sync + Debug {
    /// The events to watch. Called when the resource starts, and again when it receives a new value
    /// from another resource.
    fn watches(&self) -> Vec<Watch>;
    /// Whether [`Resource::watches`] depends on the host, for example on a home directory. The
    /// agent then compares the watches before each run, and replaces outdated ones.
    fn watches_vary(&self) -> bool {
        false
    }
    /// The path that a resource manages. The graph uses it to order resources automatically, for
    /// example a directory before its files.
    fn hints(&self) -> Hints {
        Hints::default()
    }
    /// The names and paths that order this resource against others.
    fn relations(&self) -> Option<Relations> {
        None
    }
    /// A further file that the resource may create, and that `purge` must spare.
    fn second_path(&self) -> Option<PathBuf> {
        None
    }
    /// All files besides that of [`Resource::hints`] that `purge` must spare.
    fn further_paths(&self) -> Vec<PathBuf> {
        Vec::from_iter(self.second_path())
    }
    /// Hides the secrets that the resource has left on the host. Another resource may print them
    /// before this one has run.
    fn recall_secrets(&self, _id: &ResourceId, _state_dir: &Path) {}
    /// The file to which the resource adds only a part. The agent does not let it create that file
    /// while a package may still bring it.
    fn adds_to(&self) -> Option<&Path> {
        None
    }
    /// Names the file that the resource edits. Runs with the same name can share an [`EditGroup`].
    fn edit_group(&self) -> Option<String> {
        None
    }
    /// For a unit that a refresh may only reload: the paths that it reads only when it starts.
    fn restart_paths(&self) -> Option<Vec<PathBuf>> {
        None
    }
    /// The path that a run may write. The agent does not let it write below a missing mount.
    fn writes_at(&self) -> Option<PathBuf> {
        self.hints().path
    }
    /// Whether a refresh runs a command that may write to any disk.
    fn refresh_writes_anywhere(&self) -> bool {
        false
    }
    /// A digest of the state on the machine, for a resource whose failed changes cause events.
    /// After a failed run, the agent drops the resource's events while the digest stays the same.
    /// Runs on the agent's loop, so it must be quick.
    fn observe(&self) -> Option<u64> {
        None
    }
    /// Follows the health of the resource. Its kind must be in [`health::MONITORED_KINDS`].
    fn monitor(&self) -> Option<Box<dyn health::Monitor>> {
        None
    }
    /// Whether a run acts whatever it finds, as a command without a guard does.
    fn acts_each_time(&self) -> bool {
        false
    }
    /// Whether the resource runs again after a change of any resource before it.
    fn follows_changes(&self) -> bool {
        false
    }
    /// Whether a failed run is worth repeating after a resource of `kind` has changed.
    fn is_unblocked_by(&self, _kind: &str) -> bool {
        true
    }
    /// Whether the resource only orders others, so that the log and the events leave it out.
    fn is_border(&self) -> bool {
        false
    }
    /// Whether the engine treats the resource as changed whenever one of its watches reports an
    /// event. For example, a timer counts as changed on every tick.
    fn event_is_change(&self) -> bool {
        false
    }
    /// Whether the resource needs to know all managed paths. For example, a directory with `purge`
    /// must know these paths, because it may remove only unmanaged files. Such a resource runs
    /// again whenever the graph is replaced.
    fn depends_on_managed_paths(&self) -> bool {
        false
    }
    /// Whether the resource copies a whole directory tree. [`Resource::hints`] gives the
    /// destination.
    fn copies_directory(&self) -> bool {
        false
    }
    /// Whether the resource depends on the labels of this host, as a template does. Such a resource
    /// runs again whenever the labels change.
    fn depends_on_labels(&self) -> bool {
        false
    }
    /// Whether [`Resource::run`] blocks its thread instead of awaiting. A blocking run must return
    /// immediately if it was cancelled before it started. Blocking runs share a small thread pool.
    fn blocks(&self) -> bool {
        false
    }
    /// A copy of the resource without the state from earlier runs. `None` if the resource keeps no
    /// such state.
    fn fresh(&self) -> Option<Arc<dyn Resource>> {
        None
    }
    /// Checks the resource, and corrects it if `cx.apply` is set. Two runs of the same resource
    /// never overlap. If the run fails, the error must be one lower-case sentence that names the
    /// problem and the next step.
    async fn run(&self, cx: &Context) -> Result<Outcome, String>;
}

/// Returns the outcome for a run that had nothing to change. Normally the outcome is `Unchanged`.
/// But if the run is a refresh (another resource has notified this one), the outcome reports a
/// change. Reporting a change passes the notification on to this resource's own dependents.
pub(crate) fn passed_on(cx: &Context) -> Outcome {
    match (cx.refresh, cx.apply) {
        (false, _) => Outcome::Unchanged,
        (true, true) => Outcome::Changed("refreshed".to_owned()),
        (true, false) => Outcome::WouldChange("refreshed".to_owned()),
    }
}

/// Fails unless the agent runs as root. `action` completes the sentence "only root can".
pub fn needs_root(action: &str) -> Result<(), String> {
    if nix::unistd::Uid::effective().is_root() {
        return Ok(());
    }
    Err(format!("only root can {action}; run the agent as root"))
}

/// The next step after an attempt to give one resource several names.
pub const REPEAT: &str = "for several names, write `- {name: \"{{ item }}\", for_each: [A, B]}`";

/// Reads a field as text.
pub fn str_field<'a>(fields: &'a Fields, name: &str) -> Option<&'a str> {
    match fields.get(name) {
        Some(Value::Str(text)) => Some(text),
        _ => None,
    }
}
