//! Decides which directories must be watched to cover the requested paths. Also maps each event to
//! the affected requests. The caller identifies each request by a watch ID.
//!
//! This module makes no system calls. Instead, the caller gets each operation from
//! [`PathRegistry::next_command`], carries it out, and reports the result.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ffi::{OsStr, OsString};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::error::{Refusal, WatchError};
use super::id_map::IdMap;
use super::id_set::IdSet;
use quorate_base::disk::TEMPORARY;
use quorate_kinds::kind::PathFilter;

/// The kernel's number for a watch. The kernel does not reuse it.
pub(super) type Wd = i32;

/// An operation that the caller must carry out for the registry. The caller gets each operation
/// from [`PathRegistry::next_command`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum WatchCommand {
    /// Watch this directory, and report the result with [`PathRegistry::armed`].
    Arm {
        dir: PathBuf,
        /// Whether to also report changes to the content of entries. New and removed entries are
        /// always reported.
        content: bool,
        /// Whether to follow a symbolic link at the end of the path. This is true only for a path
        /// that was passed to [`PathRegistry::add`], and for its ancestors. Links below a
        /// recursively watched directory are not followed, since other users could have created
        /// them.
        follow: bool,
    },
    /// Remove this watch. It may already be gone.
    Disarm(Wd),
    /// List the subdirectories of this watched directory, and pass their names to
    /// [`PathRegistry::listed`].
    List {
        dir: PathBuf,
        /// Whether to follow a symbolic link at the end of the path; see [`WatchCommand::Arm`].
        follow: bool,
    },
}

/// How deep a watch reaches below its path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// The path itself: whether it exists, its content and its attributes.
    Entry,
    /// The path and its direct entries.
    Children,
    /// The path and everything below it. Symbolic links are not followed.
    Tree,
}

/// What happened in a watched directory, according to an inotify event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Happened {
    /// An entry was created, removed or moved.
    Entry,
    /// A subdirectory was created, removed or moved.
    Directory,
    /// An entry, or the directory itself, has new content or new attributes.
    Content,
    /// The watched directory was moved or removed, or its watch is gone.
    Gone,
    /// The kernel's queue was full, so events are lost.
    Overflow,
}

#[derive(Debug, Default)]
enum Watch {
    #[default]
    None,
    Armed {
        wd: Wd,
        content: bool,
    },
    Refused(Refusal),
}

/// A directory to watch.
#[derive(Debug, Default)]
struct Dir {
    /// The reference count. A watch on the file `/a/b/f` adds 1 to the count of `/a/b`. A watch on
    /// all entries of `/a/b` also adds 1 to the count of `/a/b`. Each directory with a count above
    /// 0 adds 1 to the count of its parent.
    requests: usize,
    /// How many recursive watches ([`Scope::Tree`]) include this directory as a subdirectory. For
    /// example, a recursive watch on `/a` adds 1 to this field for `/a/b`, but not for `/a` itself.
    found: usize,
    /// For each file name in this directory, the watch IDs that receive the events of that file.
    names: HashMap<Box<OsStr>, IdSet>,
    /// The IDs of the watches that cover every entry in this directory, whatever its name.
    all: BTreeSet<u64>,
    watch: Watch,
}

impl Dir {
    fn wd(&self) -> Option<Wd> {
        match self.watch {
            Watch::Armed { wd, .. } => Some(wd),
            Watch::None | Watch::Refused(_) => None,
        }
    }

    fn content(&self) -> bool {
        !self.names.is_empty() || !self.all.is_empty()
    }

    /// Replaces the watch, updates the number of refused watches, and returns the previous watch.
    fn set_watch(&mut self, watch: Watch, refused: &mut usize) -> Watch {
        let is_refused = |watch: &Watch| usize::from(matches!(watch, Watch::Refused(_)));
        *refused += is_refused(&watch);
        *refused -= is_refused(&self.watch);
        std::mem::replace(&mut self.watch, watch)
    }

    /// Returns the IDs of all watches that cover the entry `name` in this directory.
    fn watchers_of(&self, name: &OsStr) -> impl Iterator<Item = u64> {
        let all = self.all.iter().filter(move |_| !is_ours(name));
        self.names.get(name).into_iter().flat_map(IdSet::as_slice).chain(all).copied()
    }

    fn ids(&self) -> impl Iterator<Item = u64> {
        self.names.values().flat_map(IdSet::as_slice).chain(&self.all).copied()
    }
}

/// A requested path.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Want {
    path: Arc<Path>,
    scope: Scope,
    /// The subdirectories found so far, at any depth. Used only with [`Scope::Tree`].
    #[expect(clippy::box_collection, reason = "saves memory: most paths are not trees")]
    found: Option<Box<BTreeSet<PathBuf>>>,
}

impl Want {
    /// The deepest directory that needs a watch for this path.
    fn deepest(&self) -> Option<&Path> {
        if self.scope == Scope::Entry { self.path.parent() } else { Some(&self.path) }
    }

    /// The directories to watch, from `/` down to the path.
    fn dirs(&self) -> Vec<&Path> {
        let skip = usize::from(self.scope == Scope::Entry);
        let mut dirs: Vec<&Path> = self.path.ancestors().skip(skip).collect();
        dirs.reverse();
        dirs
    }
}

/// Tracks the paths that callers want to watch. Also tracks the directories that need an inotify
/// watch to cover these paths.
#[derive(Debug, Default)]
pub(super) struct PathRegistry {
    wants: IdMap<Want>,
    /// The trees of which only some paths matter.
    filters: BTreeMap<u64, PathFilter>,
    /// Sorted, so that a directory comes before its entries. The paths are normalized, so they can
    /// be compared as text. A comparison of their components takes ten times as long.
    dirs: BTreeMap<OsString, Dir>,
    /// For each directory name, the number of tracked directories with that name. For example,
    /// `/a/x` and `/b/x` give the name `x` a count of 2.
    ///
    /// This map speeds up events about plain files, which are the most common. If an event's file
    /// name is not in the map, the event cannot be about a tracked directory. The registry then
    /// does not need to look up the file's full path in `dirs`.
    last_names: HashMap<OsString, usize>,
    /// For each kernel watch, all known paths that lead to the watched directory. Symbolic links
    /// can give one directory several paths.
    paths: HashMap<Wd, BTreeSet<PathBuf>>,
    to_arm: BTreeSet<PathBuf>,
    to_disarm: Vec<Wd>,
    /// The directories that still have to be listed, so that a recursive watch can find their
    /// subdirectories.
    to_list: BTreeSet<PathBuf>,
    /// Directories that could not be watched because the kernel's limit on watches was reached.
    /// They are tried again when a watch is freed.
    starved: BTreeSet<PathBuf>,
    /// How many directories cannot be watched. This is usually zero, which lets `error` return
    /// early.
    refused: usize,
}

impl PathRegistry {
    /// Watches an absolute, normalized path for `id`. After every call, the caller must run the
    /// commands of [`PathRegistry::next_command`].
    ///
    /// If `id` already has a path, the new path replaces it. Removing the old path may free an
    /// inotify watch. The method then returns the IDs that were waiting for a free watch.
    pub(super) fn add(&mut self, id: u64, path: Arc<Path>, scope: Scope) -> BTreeSet<u64> {
        let retried = self.remove(id);
        let want = Want { path, scope, found: None };
        let deepest = want.deepest();
        if let Some(deepest) = deepest {
            self.request(deepest);
        }
        let parent = if scope == Scope::Entry { deepest } else { want.path.parent() };
        if let (Some(parent), Some(name)) = (parent, want.path.file_name()) {
            self.request_entry(parent, |dir| {
                dir.names
                    .entry(name.into())
                    .and_modify(|ids| ids.push(id))
                    .or_insert(IdSet::One(id));
            });
        }
        if scope != Scope::Entry || parent.is_none() {
            self.request_entry(&want.path, |dir| {
                dir.all.insert(id);
            });
        }
        if scope == Scope::Tree
            && matches!(
                self.dirs.get(want.path.as_os_str()),
                Some(Dir { watch: Watch::Armed { .. }, .. })
            )
        {
            self.to_list.insert(want.path.to_path_buf());
        }
        self.wants.insert(id, want);
        retried
    }

    /// Reports the tree of `id` only for the paths that the filter admits.
    pub(super) fn restrict(&mut self, id: u64, filter: PathFilter) {
        self.filters.insert(id, filter);
    }

    /// Increments the reference count of this directory. If the count was zero, the parent's count
    /// is incremented too, and so on up the tree. If one of these directories is not watched yet,
    /// queues an inotify watch for it.
    fn request(&mut self, path: &Path) {
        let mut next = Some(path);
        while let Some(path) = next {
            let dir = match self.dirs.get_mut(path.as_os_str()) {
                Some(known) => known,
                None => {
                    count_last_name(&mut self.last_names, path);
                    self.dirs.entry(path.into()).or_default()
                }
            };
            dir.requests += 1;
            if matches!(dir.watch, Watch::None) {
                self.to_arm.insert(path.to_path_buf());
            }
            next = if dir.requests > 1 { None } else { path.parent() };
        }
        if !self.starved.is_empty() {
            let starved = path.ancestors().filter(|path| self.starved.contains(*path));
            self.to_arm.extend(starved.map(Path::to_path_buf));
        }
    }

    /// Decrements the reference count of a directory, and so undoes [`PathRegistry::request`].
    /// Returns true if a kernel watch was freed.
    fn drop_request(&mut self, path: &Path) -> bool {
        let mut freed = false;
        for path in path.ancestors() {
            let Some(dir) = self.dirs.get_mut(path.as_os_str()) else { break };
            dir.requests -= 1;
            if dir.requests > 0 {
                break;
            }
            freed |= self.forget_unused(path);
        }
        freed
    }

    /// Removes a directory from the recursive watch `id`. Returns true if a kernel watch was freed.
    fn remove_from_tree(&mut self, id: u64, path: &Path) -> bool {
        let Some(dir) = self.dirs.get_mut(path.as_os_str()) else { return false };
        dir.found -= 1;
        dir.all.remove(&id);
        self.forget_unused(path)
    }

    /// Subscribes a watch ID to events about files in the directory `path`. The closure `note` adds
    /// the ID to the directory's subscribers.
    ///
    /// Subscribers need to know about writes to files. If the directory's inotify watch does not
    /// report writes yet, this method queues an update of the watch.
    fn request_entry(&mut self, path: &Path, note: impl FnOnce(&mut Dir)) {
        let Some(dir) = self.dirs.get_mut(path.as_os_str()) else { return };
        note(dir);
        if matches!(dir.watch, Watch::Armed { content: false, .. }) {
            self.to_arm.insert(path.to_path_buf());
        }
    }

    /// Removes the path of this ID. If that frees a kernel watch, returns the IDs that were waiting
    /// for a free watch.
    pub(super) fn remove(&mut self, id: u64) -> BTreeSet<u64> {
        let Some(want) = self.wants.remove(&id) else { return BTreeSet::new() };
        self.filters.remove(&id);
        let mut freed = false;
        if let (Some(parent), Some(name)) = (want.path.parent(), want.path.file_name())
            && let Some(dir) = self.dirs.get_mut(parent.as_os_str())
            && let Some(ids) = dir.names.get_mut(name)
            && ids.remove(id)
        {
            dir.names.remove(name);
        }
        if let Some(dir) = self.dirs.get_mut(want.path.as_os_str()) {
            dir.all.remove(&id);
        }
        if let Some(deepest) = want.deepest() {
            freed |= self.drop_request(deepest);
        }
        for path in want.found.iter().flat_map(|found| found.iter()) {
            freed |= self.remove_from_tree(id, path);
        }
        if freed { self.retry_starved() } else { BTreeSet::new() }
    }

    /// Removes a directory from the registry if it is no longer needed. Returns true if this frees
    /// a kernel watch.
    fn forget_unused(&mut self, path: &Path) -> bool {
        let Some(dir) = self.dirs.get(path.as_os_str()) else { return false };
        if dir.requests > 0 || dir.found > 0 {
            return false;
        }
        let freed = matches!(dir.watch, Watch::Armed { .. });
        self.release(path);
        self.dirs.remove(path.as_os_str());
        if let Some(name) = path.file_name()
            && let Some(count) = self.last_names.get_mut(name)
        {
            *count -= 1;
            if *count == 0 {
                self.last_names.remove(name);
            }
        }
        self.to_arm.remove(path);
        self.to_list.remove(path);
        self.starved.remove(path);
        freed
    }

    /// Adds a new directory to all watched trees that contain its parent.
    fn add_to_trees(&mut self, parent: &Path, child: PathBuf) {
        let owners =
            self.dirs.get(parent.as_os_str()).map(|dir| dir.all.clone()).unwrap_or_default();
        for id in owners {
            let Some(want) = self.wants.get_mut(&id) else { continue };
            if want.scope != Scope::Tree
                || !want.found.get_or_insert_default().insert(child.clone())
            {
                continue;
            }
            let dir = self.dirs.entry(child.clone().into()).or_insert_with(|| {
                count_last_name(&mut self.last_names, &child);
                Dir::default()
            });
            dir.found += 1;
            dir.all.insert(id);
            match dir.watch {
                Watch::Armed { content: true, .. } => {
                    self.to_list.insert(child.clone());
                }
                _ => {
                    self.to_arm.insert(child.clone());
                }
            }
        }
    }

    /// Handles the result of [`WatchCommand::List`].
    pub(super) fn listed(&mut self, dir: &Path, directories: Vec<OsString>) {
        for name in directories.into_iter().filter(|name| !is_ours(name)) {
            self.add_to_trees(dir, dir.join(name));
        }
    }

    /// Removes a missing directory from all watched trees. An explicitly requested path stays
    /// registered, so that it is watched again when it reappears.
    fn remove_missing(&mut self, path: &Path) {
        let owners = self.dirs.get(path.as_os_str()).map(|dir| dir.all.clone()).unwrap_or_default();
        for id in owners {
            let Some(want) = self.wants.get_mut(&id) else { continue };
            if want.found.as_mut().is_some_and(|found| found.remove(path)) {
                self.remove_from_tree(id, path);
            }
        }
    }

    fn in_tree(&self, path: &Path) -> bool {
        let ids = self.dirs.get(path.as_os_str()).into_iter().flat_map(|dir| &dir.all);
        let mut wants = ids.filter_map(|id| self.wants.get(id));
        wants.any(|want| want.scope == Scope::Tree)
    }

    /// Queues another attempt for each directory that hit the kernel's limit on watches. Returns
    /// the watch IDs that depend on these directories.
    pub(super) fn retry_starved(&mut self) -> BTreeSet<u64> {
        let starved = std::mem::take(&mut self.starved);
        let ids = starved.iter().flat_map(|dir| self.below(dir)).collect();
        self.to_arm.extend(starved);
        ids
    }

    /// The next command, or `None` if there is nothing left to do.
    ///
    /// All removals come before the additions, because the opposite order could lose a watch.
    /// Adding a watch for an already watched directory returns the existing descriptor. A pending
    /// removal of that descriptor would then delete the watch that was just added.
    pub(super) fn next_command(&mut self) -> Option<WatchCommand> {
        if let Some(wd) = self.to_disarm.pop() {
            return Some(WatchCommand::Disarm(wd));
        }
        while let Some(path) = self.to_arm.pop_first() {
            let parent = path.parent().and_then(|parent| self.dirs.get(parent.as_os_str()));
            let parent_is_missing =
                parent.is_some_and(|dir| matches!(dir.watch, Watch::Refused(Refusal::Missing)));
            if parent_is_missing {
                // This directory is missing as well. It may still have a watch from before a mount.
                self.armed(&path, false, Err(Refusal::Missing));
                match self.to_disarm.pop() {
                    Some(wd) => return Some(WatchCommand::Disarm(wd)),
                    None => continue,
                }
            }
            let Some(dir) = self.dirs.get(path.as_os_str()) else { continue };
            let content = dir.content();
            let follow = self.is_requested(&path);
            return Some(WatchCommand::Arm { dir: path, content, follow });
        }
        let dir = self.to_list.pop_first()?;
        let follow = self.is_requested(&dir);
        Some(WatchCommand::List { dir, follow })
    }

    /// Whether this directory is a path that was passed to [`PathRegistry::add`], or an ancestor of
    /// such a path. If a path was added with [`Scope::Entry`], its ancestors count, but the path
    /// itself does not. Returns false for a directory that was only found by listing a watched
    /// tree.
    fn is_requested(&self, path: &Path) -> bool {
        self.dirs.get(path.as_os_str()).is_some_and(|dir| dir.requests > 0)
    }

    /// Handles the result of [`WatchCommand::Arm`].
    pub(super) fn armed(&mut self, path: &Path, content: bool, result: Result<Wd, Refusal>) {
        let Some(dir) = self.dirs.get_mut(path.as_os_str()) else {
            self.to_disarm.extend(result);
            return;
        };
        if let Watch::Armed { wd, .. } = dir.watch
            && result.as_ref() != Ok(&wd)
        {
            self.release(path);
        }
        let Some(dir) = self.dirs.get_mut(path.as_os_str()) else { return };
        match result {
            Ok(wd) => {
                let before = dir.set_watch(Watch::Armed { wd, content }, &mut self.refused);
                let is_new = !matches!(before, Watch::Armed { content: had, .. } if had == content);
                self.paths.entry(wd).or_default().insert(path.to_path_buf());
                // First watch the directory, and then list its entries. In the opposite order, an
                // entry created between the two steps would be missed.
                if is_new && self.in_tree(path) {
                    self.to_list.insert(path.to_path_buf());
                }
            }
            Err(refusal) => {
                let missing = refusal == Refusal::Missing;
                if refusal == Refusal::Limit {
                    self.starved.insert(path.to_path_buf());
                }
                dir.set_watch(Watch::Refused(refusal), &mut self.refused);
                if missing {
                    self.remove_missing(path);
                }
            }
        }
    }

    /// Returns the path and the scope that were registered under this watch ID.
    pub(super) fn wanted(&self, id: u64) -> Option<(&Path, Scope)> {
        self.wants.get(&id).map(|want| (&*want.path, want.scope))
    }

    /// Why the path registered under `id` is not fully watched; `None` if there is no problem.
    pub(super) fn error(&self, id: u64) -> Option<WatchError> {
        let want = self.wants.get(&id).filter(|_| self.refused > 0)?;
        let mut deepest = None;
        for path in want.dirs() {
            match self.refused(path) {
                None => deepest = None,
                // Suppose the path is `/a/b/f`, and `/a` is unreadable. If `/a/b` can be watched,
                // that watch still sees changes to `f`. So do not return the error for `/a` yet.
                // The loop discards that error if it finds a watch on a deeper directory such as
                // `/a/b`.
                Some(Refusal::Denied) => deepest = Some(WatchError::of(path, &Refusal::Denied)),
                Some(Refusal::Missing) => {}
                Some(refusal) => return Some(WatchError::of(path, refusal)),
            }
        }
        let found = want.found.iter().flat_map(|found| found.iter());
        let mut below = found.filter_map(|path| Some((path, self.refused(path)?)));
        deepest.or_else(|| below.next().map(|(path, refusal)| WatchError::of(path, refusal)))
    }

    fn refused(&self, path: &Path) -> Option<&Refusal> {
        match self.dirs.get(path.as_os_str()).map(|dir| &dir.watch) {
            Some(Watch::Refused(refusal)) => Some(refusal),
            _ => None,
        }
    }

    /// Handles an inotify event, and returns the affected watch IDs.
    ///
    /// The caller must run all commands from [`PathRegistry::next_command`] before it reports the
    /// IDs. Otherwise, a new directory may have no watch yet, and a change in it could be missed.
    pub(super) fn event(
        &mut self,
        wd: Wd,
        happened: Happened,
        name: Option<&OsStr>,
    ) -> BTreeSet<u64> {
        if happened == Happened::Overflow {
            self.rearm(Path::new("/"));
            return self.wants.keys().copied().collect();
        }
        if self.filters.is_empty() || name.is_some_and(is_ours) {
            return self.unfiltered_event(wd, happened, name);
        }

        // The event may end the watch, and with it the knowledge of its paths.
        let dirs = self.paths.get(&wd).into_iter().flatten();
        let places = Vec::from_iter(dirs.map(|dir| dir.join(name.unwrap_or_default())));
        let mut ids = self.unfiltered_event(wd, happened, name);
        ids.retain(|id| match self.filters.get(id).zip(self.wants.get(id)) {
            Some((filter, want)) => places.iter().any(|place| filter.admits(&want.path, place)),
            None => true,
        });
        ids
    }

    fn unfiltered_event(
        &mut self,
        wd: Wd,
        happened: Happened,
        name: Option<&OsStr>,
    ) -> BTreeSet<u64> {
        if let Some(name) = name
            && let Some(ids) = self.entry_event_only(wd, happened, name)
        {
            return ids;
        }
        let mut ids = BTreeSet::new();
        // A removed watch can still have events in the queue. `paths` has no entry for such a
        // watch, so its events are ignored.
        for path in self.paths.get(&wd).cloned().unwrap_or_default() {
            match (happened, name) {
                (Happened::Gone, _) => {
                    ids.extend(self.below(&path));
                    self.rearm(&path);
                }
                (_, Some(name)) => ids.extend(self.entry_event(&path, happened, name)),
                (_, None) => {
                    ids.extend(
                        self.dirs.get(path.as_os_str()).into_iter().flat_map(|dir| &dir.all),
                    );
                }
            }
        }
        ids
    }

    /// The fast path of [`PathRegistry::event`], for the usual event about a plain file. Returns
    /// `None` if the event needs the slow path.
    ///
    /// An event needs the slow path if the entry that changed is itself a watched directory. To
    /// detect that quickly, this method compares only names, not full paths. So a plain file named
    /// `x` also takes the slow path if any watched directory is named `x`.
    fn entry_event_only(&self, wd: Wd, happened: Happened, name: &OsStr) -> Option<BTreeSet<u64>> {
        let simple = matches!(happened, Happened::Entry | Happened::Content);
        if !simple || self.last_names.contains_key(name) {
            return None;
        }
        let paths = self.paths.get(&wd).into_iter().flatten();
        let dirs = paths.filter_map(|path| self.dirs.get(path.as_os_str()));
        Some(dirs.flat_map(|dir| dir.watchers_of(name)).collect())
    }

    fn entry_event(&mut self, path: &Path, happened: Happened, name: &OsStr) -> BTreeSet<u64> {
        let ours = is_ours(name);
        let dir = self.dirs.get(path.as_os_str()).into_iter();
        let mut ids: BTreeSet<u64> = dir.flat_map(|dir| dir.watchers_of(name)).collect();
        let child = path.join(name);
        if !ours && happened == Happened::Directory && self.in_tree(path) {
            self.add_to_trees(path, child.clone());
        }
        if !self.dirs.contains_key(child.as_os_str()) {
            return ids;
        }
        ids.extend(self.below(&child));
        if matches!(happened, Happened::Entry | Happened::Directory) {
            self.rearm(&child);
        } else {
            self.retry_refused(&child);
        }
        ids
    }

    /// Returns the IDs of all watches that cover anything below the directory `path`, at any depth.
    fn below(&self, path: &Path) -> BTreeSet<u64> {
        self.under(path).flat_map(|(_, dir)| dir.ids()).collect()
    }

    fn under<'a>(&'a self, path: &'a Path) -> impl Iterator<Item = (&'a Path, &'a Dir)> + 'a {
        let prefix = path.as_os_str().as_encoded_bytes();
        let from = self.dirs.range(path.as_os_str().to_owned()..);
        // As text, `/a-b` lies between `/a` and `/a/b`.
        from.take_while(move |(dir, _)| dir.as_encoded_bytes().starts_with(prefix))
            .map(|(dir, state)| (Path::new(dir), state))
            .filter(move |(dir, _)| dir.starts_with(path))
    }

    /// Replaces the watches of this directory and of all directories below it. Call this when the
    /// paths may lead to different directories than before, for example after a move.
    fn rearm(&mut self, path: &Path) {
        let paths: Vec<PathBuf> = self.under(path).map(|(dir, _)| dir.to_path_buf()).collect();
        for path in paths {
            self.release(&path);
            self.to_arm.insert(path);
        }
    }

    /// Asks the kernel again for each watch, without removing it first. Returns the present watches
    /// for [`PathRegistry::moved_since`].
    pub(super) fn arm_again(&mut self) -> Vec<(PathBuf, Option<Wd>)> {
        self.to_arm.extend(self.dirs.keys().map(PathBuf::from));
        self.dirs.iter().map(|(path, dir)| (path.into(), dir.wd())).collect()
    }

    /// Returns the paths that lead to another directory than at [`PathRegistry::arm_again`].
    pub(super) fn moved_since(&self, before: Vec<(PathBuf, Option<Wd>)>) -> Vec<PathBuf> {
        let now = |path: &Path| self.dirs.get(path.as_os_str()).and_then(Dir::wd);
        before.into_iter().filter(|(path, wd)| now(path) != *wd).map(|(path, _)| path).collect()
    }

    /// Returns the IDs of all watches that cover `path` or anything below it.
    pub(super) fn affected_by(&self, path: &Path) -> BTreeSet<u64> {
        let mut ids = self.below(path);
        if let (Some(parent), Some(name)) = (path.parent(), path.file_name())
            && let Some(dir) = self.dirs.get(parent.as_os_str())
        {
            ids.extend(dir.watchers_of(name));
        }
        ids
    }

    /// Retries the failed watches in and below this directory, since permissions may have changed.
    fn retry_refused(&mut self, path: &Path) {
        let refused = |dir: &Dir| matches!(dir.watch, Watch::Refused(_));
        let paths: Vec<PathBuf> = self
            .under(path)
            .filter(|(_, dir)| refused(dir))
            .map(|(path, _)| path.to_path_buf())
            .collect();
        self.to_arm.extend(paths);
    }

    /// Detaches this path from its kernel watch. Removes the kernel watch too, unless another path
    /// uses it.
    fn release(&mut self, path: &Path) {
        let Some(dir) = self.dirs.get_mut(path.as_os_str()) else { return };
        let before = dir.set_watch(Watch::None, &mut self.refused);
        let Watch::Armed { wd, .. } = before else { return };
        if let Some(paths) = self.paths.get_mut(&wd) {
            paths.remove(path);
            if paths.is_empty() {
                self.paths.remove(&wd);
                self.to_disarm.push(wd);
            }
        }
    }

    /// How many kernel watches are in use.
    #[cfg(test)]
    pub(super) fn watches(&self) -> usize {
        self.paths.len()
    }
}

/// Increments the counter in `last_names` for the final component of this path.
fn count_last_name(last_names: &mut HashMap<OsString, usize>, path: &Path) {
    if let Some(name) = path.file_name() {
        *last_names.entry(name.to_os_string()).or_default() += 1;
    }
}

/// Whether `name` belongs to one of the agent's temporary files. Such a file is reported only if it
/// is watched by its exact name. A watch on the whole directory ignores it. Otherwise, a failing
/// resource could loop forever: each attempt would write a temporary file, and that file would
/// trigger the next attempt.
fn is_ours(name: &OsStr) -> bool {
    name.as_encoded_bytes().starts_with(TEMPORARY.as_bytes())
}

#[cfg(test)]
mod tests;
