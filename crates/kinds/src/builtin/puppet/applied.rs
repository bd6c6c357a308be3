//! A resource of a catalog that Puppet's own provider applies.
//!
//! A resource with a `path` or `target` runs again when that file or its local source changes, and
//! an `Exec` when its `creates` or one of its dependencies changes.

use std::fmt;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use async_trait::async_trait;
use serde::Deserialize;
use serde_json::json;

use super::catalog::Declared;
use super::worker::{Pass, Worker};
use super::{native, quoted};
use crate::builtin::pkg;
use crate::kind::{self, Context, Hints, Name, Outcome, Resource, Watch};
use quorate_base::task;
use quorate_machine::replaced::{Replaced, read_content};

/// How often in a row a resource may change what it has just written. It is then not idempotent,
/// and would wake itself for ever.
const REPEATS_MAX: u8 = 1;

#[derive(Deserialize)]
struct Report {
    state: State,
    text: String,
    #[serde(default)]
    warnings: Vec<String>,
}

#[derive(Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
enum State {
    Unchanged,
    Changed,
    Differs,
    /// The provider lacks its tool. The resource fails, and is retried after another has changed.
    Unsuitable,
    Failed,
}

#[derive(Clone, Copy)]
struct LastRun {
    state: State,
    /// See [`Applied::stamp`].
    stamp: Option<u64>,
    repeats: u8,
    /// See [`Worker::round`].
    round: u64,
}

pub struct Applied {
    worker: Arc<Worker>,
    reference: String,
    declared: Declared,
    /// A resource of quorate that only lends its watches.
    like: Option<Arc<dyn Resource>>,
    last: Mutex<Option<LastRun>>,
}

impl fmt::Debug for Applied {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.reference)
    }
}

impl Applied {
    pub fn new(worker: &Arc<Worker>, reference: &str, declared: &Declared) -> Self {
        let like = native::like(declared);
        Applied {
            worker: worker.clone(),
            reference: reference.to_owned(),
            declared: Declared { plain: None, ..declared.clone() },
            like: like.and_then(|(id, fields)| kind::find(id.kind())?.build(&id, &fields).ok()),
            last: Mutex::default(),
        }
    }

    fn last(&self) -> MutexGuard<'_, Option<LastRun>> {
        self.last.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn name_as(&self, kind: &str) -> Option<&str> {
        self.declared.like.as_ref().filter(|(own, _)| own == kind).map(|(_, name)| name.as_str())
    }

    /// A digest of what the watches see of this resource.
    async fn stamp(&self) -> Option<u64> {
        match self.name_as("pkg") {
            Some(name) => pkg::digest_of(name).await,
            // A unit that has stopped again looks the same.
            None if self.name_as("svc").is_some() => None,
            None if self.declared.is_tree => {
                let paths = self.declared.watches.clone();
                task::spawn_blocking(move || stamp_of(&paths, true)).await.ok()
            }
            None => self.observe(),
        }
    }

    /// The last run, if nothing has happened to the resource since.
    async fn echoed(&self, cx: &Context) -> Option<LastRun> {
        let is_same_round = |last: &LastRun| last.round == self.worker.round();
        let last = self.last().filter(|last| !cx.refresh && is_same_round(last))?;
        (Some(last.stamp?) == self.stamp().await).then_some(last)
    }

    /// Whether this is a repair for which the facts are out of date. The next catalog does it.
    fn must_wait(&self, cx: &Context) -> bool {
        let is_applied = |last: LastRun| {
            matches!(last.state, State::Unchanged | State::Changed)
                && last.round == self.worker.round()
        };
        let is_repair = cx.apply && !cx.refresh && !self.declared.is_command;
        is_repair && self.last().is_some_and(is_applied) && self.worker.puts_off_repairs()
    }

    /// The content of the file that a run may replace.
    async fn content(&self) -> Option<Vec<u8>> {
        let path = self.declared.path.clone().filter(|_| !self.declared.is_sensitive)?;
        task::spawn_blocking(move || read_content(Path::new(&path))).await.ok()?
    }

    async fn ask(&self, cx: &Context) -> Result<Report, String> {
        let request = json!({
            "reference": self.reference, "apply": cx.apply, "refresh": cx.refresh,
            "statefile": cx.state_dir.join("puppet-state.yaml").to_string_lossy(),
            "others": (self.declared.purges && cx.managed.is_whole()).then(|| others(cx)),
        });
        let is_package = self.name_as("pkg").is_some();
        let round = self.worker.round();
        let is_first = self.last().is_none_or(|last| last.round != round);
        // A purge adds the resources of other roles to the catalog of its process.
        let pass = (is_first && !self.declared.purges).then_some(Pass { round, applies: cx.apply });
        tokio::select! {
            report = self.worker.apply(&request, pass) => report.map_err(|why| why.to_string()),
            () = cx.cancel.cancelled(), if !is_package => Err("the run was cancelled".to_owned()),
        }
    }
}

/// What a purge must spare, as Puppet's types and titles.
fn others(cx: &Context) -> Vec<(&'static str, String)> {
    let paths = cx.managed.paths().iter().map(|path| ("file", path.display().to_string()));
    let names = cx.in_graph.declared().into_iter().filter_map(|name| match name {
        Name::User(name) => Some(("user", name)),
        Name::Group(name) => Some(("group", name)),
        Name::Package(name) => Some(("package", name)),
        Name::Key(key) => Some(("key", format!("{} {}", key.user, key.fingerprint))),
        Name::Unit(_) => None,
    });
    let trees = cx.managed.copies().iter().map(|path| ("tree", path.display().to_string()));
    paths.chain(trees).chain(names).collect()
}

pub(super) fn stamp_of(paths: &[String], descends: bool) -> u64 {
    let mut hasher = DefaultHasher::new();
    let mut open: Vec<PathBuf> = paths.iter().map(PathBuf::from).collect();
    while let Some(path) = open.pop() {
        let Ok(about) = path.symlink_metadata() else { continue };
        (about.ino(), about.len(), about.ctime(), about.ctime_nsec()).hash(&mut hasher);
        if descends && about.is_dir() {
            open.extend(path.read_dir().into_iter().flatten().flatten().map(|entry| entry.path()));
        }
    }
    hasher.finish()
}

#[async_trait]
impl Resource for Applied {
    fn watches(&self) -> Vec<Watch> {
        let watch = |path: &String| {
            let path = Path::new(path).into();
            if self.declared.is_tree {
                Watch::Tree(path)
            } else {
                Watch::Path { path, children: false }
            }
        };
        let lent = self.like.iter().flat_map(|like| like.watches());
        self.declared.watches.iter().map(watch).chain(lent).collect()
    }

    fn hints(&self) -> Hints {
        Hints { path: self.declared.path.as_ref().map(PathBuf::from), directory: false }
    }

    fn acts_each_time(&self) -> bool {
        self.declared.is_unguarded
    }

    fn follows_changes(&self) -> bool {
        self.declared.is_command
    }

    fn second_path(&self) -> Option<PathBuf> {
        self.declared.target.clone()
    }

    fn copies_directory(&self) -> bool {
        self.declared.is_tree
    }

    fn observe(&self) -> Option<u64> {
        let paths = &self.declared.watches;
        let own = || (!paths.is_empty()).then(|| stamp_of(paths, false));
        self.like.as_ref().map_or_else(own, |like| like.observe())
    }

    fn depends_on_managed_paths(&self) -> bool {
        self.declared.purges
    }

    /// Puppet postpones such a resource, and repeats no other.
    fn is_unblocked_by(&self, _: &str) -> bool {
        self.last().is_some_and(|last| last.state == State::Unsuitable)
    }

    fn refresh_writes_anywhere(&self) -> bool {
        self.name_as("svc").is_none()
    }

    async fn run(&self, cx: &Context) -> Result<Outcome, String> {
        let is_package = self.name_as("pkg").is_some();
        let round = self.worker.round();
        let echoed = self.echoed(cx).await;
        // Each installation wakes all packages.
        if echoed.is_some_and(|last| is_package || last.repeats >= REPEATS_MAX)
            || self.must_wait(cx)
        {
            return Ok(Outcome::Unchanged);
        }
        if cx.apply && is_package {
            pkg::until_unlocked(cx).await?;
        } else if let Some(unit) = self.name_as("svc").filter(|_| cx.apply) {
            pkg::await_work_on(unit, "", true, cx).await;
        }
        let before = if is_package { self.stamp().await } else { None };
        let old = if cx.apply { self.content().await } else { None };
        let Report { state, text, warnings } = match self.ask(cx).await {
            // A deferred value may need what an earlier resource would make.
            Err(why) if !cx.apply => return Ok(Outcome::NotYet(why)),
            report => report?,
        };
        warnings.iter().for_each(|text| cx.in_graph.warn(&quoted(text)));
        let stamp = match state {
            State::Changed => self.stamp().await,
            State::Unchanged => before,
            _ => None,
        };
        let repeats = echoed.map_or(0, |last| last.repeats + 1);
        if repeats >= REPEATS_MAX && state == State::Changed {
            cx.in_graph.warn("it changes in each run, so the agent ignores its own changes");
        }
        *self.last() = Some(LastRun { state, stamp, repeats, round });
        if let (State::Changed, Some(old), Some(path)) = (state, old, &self.declared.path)
            && self.content().await.as_ref() != Some(&old)
        {
            cx.outbox.replaced(Replaced::new(path.into(), old));
        }
        let text = if text.is_empty() { "applied".to_owned() } else { quoted(&text) };
        match (state, &self.declared.place) {
            (State::Unchanged, _) => Ok(Outcome::Unchanged),
            (State::Changed, _) => Ok(Outcome::Changed(text)),
            (State::Differs, _) => Ok(Outcome::WouldChange(text)),
            (State::Unsuitable, _) if !cx.apply => Ok(Outcome::NotYet(text)),
            (_, Some(place)) => Err(format!("{text} ({})", quoted(place))),
            (_, None) => Err(text),
        }
    }
}
