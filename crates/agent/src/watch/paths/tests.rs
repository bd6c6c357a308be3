//! Tests of the path registry with a simulated file system. The registry's commands are run
//! immediately.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::path::{Path, PathBuf};

use proptest::prelude::*;

use super::*;

/// A simulated file system: directories with their inodes, and the watches that the kernel would
/// have.
#[derive(Default)]
struct World {
    registry: PathRegistry,
    dirs: BTreeMap<PathBuf, u32>,
    inodes: u32,
    watches: HashMap<Wd, u32>,
    last_wd: Wd,
    denied: BTreeSet<PathBuf>,
    limit: Option<usize>,
    arms: usize,
    /// The directories whose watches must not follow a symbolic link (`follow: false`).
    unfollowed: BTreeSet<PathBuf>,
}

impl World {
    fn new(dirs: &[&str]) -> Self {
        let mut world = World::default();
        for dir in dirs {
            world.mkdir(dir);
        }
        world.settle();
        world
    }

    fn settle(&mut self) {
        while let Some(command) = self.registry.next_command() {
            match command {
                WatchCommand::Disarm(wd) => {
                    self.watches.remove(&wd);
                }
                WatchCommand::List { dir, .. } => {
                    let in_dir = self.dirs.keys().filter(|one| one.parent() == Some(&dir));
                    let names = in_dir.filter_map(|one| one.file_name()).map(OsStr::to_owned);
                    self.registry.listed(&dir, names.collect());
                }
                WatchCommand::Arm { dir, content, follow } => {
                    self.arms += 1;
                    if !follow {
                        self.unfollowed.insert(dir.clone());
                    }
                    let result = self.arm(&dir);
                    self.registry.armed(&dir, content, result);
                }
            }
        }
    }

    fn arm(&mut self, dir: &Path) -> Result<Wd, Refusal> {
        let inode = *self.dirs.get(dir).ok_or(Refusal::Missing)?;
        if self.denied.contains(dir) {
            return Err(Refusal::Denied);
        }
        if let Some((wd, _)) = self.watches.iter().find(|(_, watched)| **watched == inode) {
            return Ok(*wd);
        }
        if self.limit == Some(self.watches.len()) {
            return Err(Refusal::Limit);
        }
        self.last_wd += 1;
        self.watches.insert(self.last_wd, inode);
        Ok(self.last_wd)
    }

    fn add(&mut self, id: u64, path: &str) {
        self.registry.add(id, Path::new(path).into(), Scope::Entry);
        self.settle();
    }

    /// Sends an event as the kernel would: only if the directory is watched.
    fn happen(&mut self, dir: &Path, happened: Happened, name: &str) -> BTreeSet<u64> {
        let Some(inode) = self.dirs.get(dir).copied() else { return BTreeSet::new() };
        let Some((&wd, _)) = self.watches.iter().find(|(_, watched)| **watched == inode) else {
            return BTreeSet::new();
        };
        let touched = self.registry.event(wd, happened, Some(OsStr::new(name)));
        self.settle();
        touched
    }

    fn entry(&mut self, path: &str) -> BTreeSet<u64> {
        self.entry_of(path, Happened::Entry)
    }

    fn entry_of(&mut self, path: &str, happened: Happened) -> BTreeSet<u64> {
        let path = Path::new(path);
        let (Some(parent), Some(name)) = (path.parent(), path.file_name()) else {
            return BTreeSet::new();
        };
        self.happen(parent, happened, name.to_str().unwrap())
    }

    fn tree(&mut self, id: u64, path: &str) {
        self.registry.add(id, Path::new(path).into(), Scope::Tree);
        self.settle();
    }

    fn mkdir(&mut self, path: &str) -> BTreeSet<u64> {
        self.inodes += 1;
        self.dirs.insert(path.into(), self.inodes);
        self.entry_of(path, Happened::Directory)
    }

    /// Simulates moving a directory and its content to a place that is not watched. As in a real
    /// move, the kernel keeps its watches on the directory.
    fn take(&mut self, path: &str) -> BTreeSet<u64> {
        self.dirs.retain(|dir, _| !dir.starts_with(path));
        self.entry_of(path, Happened::Directory)
    }
}

fn ids(ids: &[u64]) -> BTreeSet<u64> {
    ids.iter().copied().collect()
}

#[test]
fn mount_that_hides_an_ancestor_removes_the_watches_below_it() {
    let mut world = World::new(&["/", "/a", "/a/b"]);
    world.add(1, "/a/b/f");
    world.dirs.retain(|dir, _| !dir.starts_with("/a"));
    world.registry.arm_again();
    world.settle();
    assert_eq!(world.watches.len(), 1);
}

#[test]
fn files_need_one_watch_per_directory() {
    let mut world = World::new(&["/", "/srv"]);
    for dir in 0..10 {
        world.mkdir(&format!("/srv/{dir}"));
    }
    for id in 0..10_000 {
        world.add(id, &format!("/srv/{}/f{id}", id % 10));
    }
    assert_eq!(world.registry.watches(), 12);
    assert!(world.arms <= 12 + 10, "armed {} times: directories are armed once each", world.arms);
    for id in 0..10_000 {
        world.registry.remove(id);
    }
    world.settle();
    assert_eq!((world.registry.watches(), world.watches.len()), (0, 0), "nothing is left behind");
}

#[test]
fn event_concerns_only_ids_that_watch_its_name() {
    let mut world = World::new(&["/", "/d"]);
    world.add(1, "/d/a");
    world.add(2, "/d/b");
    world.add(3, "/d/a");
    world.registry.add(4, Path::new("/d").into(), Scope::Children);
    world.settle();
    assert_eq!(world.happen(Path::new("/d"), Happened::Content, "a"), ids(&[1, 3, 4]));
    assert_eq!(world.entry("/d/b"), ids(&[2, 4]));
    assert_eq!(world.entry("/d/other"), ids(&[4]));
    assert_eq!(world.happen(Path::new("/"), Happened::Content, "d"), ids(&[1, 2, 3, 4]));
    assert_eq!(world.happen(Path::new("/"), Happened::Content, "tmp"), ids(&[]));
}

#[test]
fn missing_path_is_found_when_it_appears() {
    let mut world = World::new(&["/"]);
    world.add(1, "/a/b/c/f");
    assert_eq!(world.registry.watches(), 1);
    assert_eq!(world.registry.error(1), None);
    assert_eq!(world.mkdir("/a"), ids(&[1]));
    // `mkdir -p` can create nested directories before their parent is watched.
    world.inodes += 1;
    world.dirs.insert("/a/b".into(), world.inodes);
    world.dirs.insert("/a/b/c".into(), world.inodes + 1);
    world.inodes += 1;
    assert_eq!(world.entry("/a/b"), ids(&[1]));
    assert_eq!(world.registry.watches(), 4);
    assert_eq!(world.entry("/a/b/c/f"), ids(&[1]));
}

#[test]
fn watch_of_a_moved_directory_is_removed() {
    let mut world = World::new(&["/", "/a", "/a/b"]);
    world.add(1, "/a/b/f");
    let old = world.dirs[Path::new("/a/b")];
    assert_eq!(world.take("/a"), ids(&[1]));
    assert_eq!(world.watches.len(), 1, "only the root is watched");
    assert!(world.watches.values().all(|inode| *inode != old));
    world.mkdir("/a");
    world.mkdir("/a/b");
    assert_eq!(world.entry("/a/b/f"), ids(&[1]));
}

#[test]
fn removed_directory_affects_no_sibling_with_its_prefix() {
    let mut world = World::new(&["/", "/a", "/a-b", "/a/b", "/ab"]);
    world.add(1, "/a/b/f");
    world.add(2, "/a-b/f");
    world.add(3, "/ab/f");
    assert_eq!(world.take("/a"), ids(&[1]));
}

#[test]
fn links_to_one_directory_share_its_watch() {
    let mut world = World::new(&["/", "/real"]);
    let inode = world.dirs[Path::new("/real")];
    world.dirs.insert("/link".into(), inode);
    world.add(1, "/real/f");
    world.add(2, "/link/f");
    assert_eq!(world.registry.watches(), 2);
    assert_eq!(world.entry("/real/f"), ids(&[1, 2]));
    world.registry.remove(1);
    world.settle();
    assert_eq!(world.entry("/link/f"), ids(&[2]), "/link still uses the shared watch");
}

#[test]
fn overflow_reports_every_id_and_sets_all_watches_again() {
    let mut world = World::new(&["/", "/a"]);
    world.add(1, "/a/f");
    world.add(2, "/b/f");
    world.inodes += 1;
    world.dirs.insert("/b".into(), world.inodes);
    assert_eq!(world.registry.event(-1, Happened::Overflow, None), ids(&[1, 2]));
    world.settle();
    assert_eq!(world.entry("/b/f"), ids(&[2]), "a directory whose event was lost is watched");
}

#[test]
fn path_without_a_watch_gets_the_next_free_one() {
    let mut world = World::new(&["/", "/a", "/b"]);
    world.limit = Some(2);
    world.add(1, "/a/f");
    world.add(2, "/b/f");
    assert_eq!(world.registry.error(1), None);
    assert!(world.registry.error(2).unwrap().message.contains("max_user_watches"));
    assert_eq!(world.registry.remove(1), ids(&[2]));
    world.settle();
    assert_eq!(world.registry.error(2), None);
}

#[test]
fn unreadable_directory_is_an_error_only_if_its_entries_matter() {
    let mut world = World::new(&["/", "/home", "/home/me"]);
    world.denied.insert("/home".into());
    world.add(1, "/home/me/f");
    world.add(2, "/home/f");
    world.add(3, "/home/you/f");
    assert_eq!(world.registry.error(1), None);
    for id in [2, 3] {
        assert!(world.registry.error(id).unwrap().message.contains("/home: permission denied"));
    }
    world.denied.clear();
    assert_eq!(world.happen(Path::new("/"), Happened::Content, "home"), ids(&[1, 2, 3]));
    assert_eq!(world.registry.error(2), None);
}

#[test]
fn tree_is_watched_at_every_depth() {
    let mut world = World::new(&["/", "/t", "/t/a", "/t/a/b", "/other"]);
    world.tree(1, "/t");
    assert_eq!(world.registry.watches(), 4, "the root, the tree and two below it");
    assert_eq!(world.entry("/t/a/b/f"), ids(&[1]));
    assert_eq!(world.entry("/other/f"), ids(&[]));
    // When a directory is moved in, there are no events for its subdirectories.
    for dir in ["/t/new", "/t/new/x", "/t/new/x/y"] {
        world.inodes += 1;
        world.dirs.insert(dir.into(), world.inodes);
    }
    assert_eq!(world.entry_of("/t/new", Happened::Directory), ids(&[1]));
    assert_eq!(world.registry.watches(), 7);
    assert_eq!(world.entry("/t/new/x/y/f"), ids(&[1]));
    assert_eq!(world.take("/t/new"), ids(&[1]));
    assert_eq!(world.registry.watches(), 4, "removed directories are not watched");
    assert_eq!(world.take("/t"), ids(&[1]));
    assert_eq!(world.registry.watches(), 1);
    world.mkdir("/t");
    world.mkdir("/t/z");
    assert_eq!(world.entry("/t/z/f"), ids(&[1]), "the tree came back");
    world.registry.remove(1);
    world.settle();
    assert_eq!((world.registry.watches(), world.watches.len()), (0, 0), "nothing is left behind");
    assert!(world.registry.dirs.is_empty());
}

#[test]
fn nested_trees_and_files_share_watches() {
    let mut world = World::new(&["/", "/t", "/t/a", "/t/a/b"]);
    world.tree(1, "/t");
    world.tree(2, "/t/a");
    world.add(3, "/t/a/b/f");
    assert_eq!(world.registry.watches(), 4);
    assert_eq!(world.entry("/t/a/b/f"), ids(&[1, 2, 3]));
    assert_eq!(world.entry("/t/a/b/g"), ids(&[1, 2]));
    assert_eq!(world.mkdir("/t/a/b/c"), ids(&[1, 2]));
    world.registry.remove(1);
    world.settle();
    assert_eq!(world.entry("/t/a/b/c/f"), ids(&[2]));
    world.registry.remove(2);
    world.settle();
    assert_eq!(world.registry.watches(), 4, "only the file's ancestors are watched");
    assert_eq!(world.entry("/t/a/b/f"), ids(&[3]));
}

#[test]
fn tree_without_enough_watches_is_an_error() {
    let mut world = World::new(&["/", "/t", "/t/a", "/t/b"]);
    world.limit = Some(3);
    world.tree(1, "/t");
    assert!(world.registry.error(1).unwrap().exhausted);
    world.limit = None;
    world.registry.event(-1, Happened::Overflow, None);
    world.settle();
    assert_eq!(world.registry.error(1), None);
}

#[test]
fn links_are_followed_only_in_requested_paths() {
    let mut world = World::new(&["/", "/t", "/t/a", "/t/a/b", "/t/c"]);
    world.add(2, "/t/c/f");
    world.tree(1, "/t");
    let found = ["/t/a", "/t/a/b"].map(PathBuf::from);
    assert_eq!(world.unfollowed, BTreeSet::from(found));
}

#[test]
fn temporary_files_of_the_agent_are_not_reported() {
    let mut world = World::new(&["/", "/t", "/d", "/t/.quorate-0123"]);
    world.tree(1, "/t");
    world.registry.add(2, Path::new("/d").into(), Scope::Children);
    world.settle();
    world.add(3, "/d/.quorate-asked");
    assert_eq!(world.registry.watches(), 3, "a leftover temporary directory is not watched");
    for happened in [Happened::Entry, Happened::Content] {
        assert_eq!(world.entry_of("/t/.quorate-4567", happened), ids(&[]));
        assert_eq!(world.entry_of("/d/.quorate-4567", happened), ids(&[]));
    }
    assert_eq!(world.mkdir("/t/.quorate-89ab"), ids(&[]));
    assert_eq!(world.registry.watches(), 3);
    assert_eq!(world.entry("/d/.quorate-asked"), ids(&[3]), "only the ID that requested this name");
    assert_eq!(world.entry("/t/f"), ids(&[1]), "the final name is reported");
}

proptest! {
    /// Creates and removes directories at random. Each change to a requested path must be reported.
    /// Each existing directory on the way to a requested path must be watched. No other directory
    /// may be watched.
    #[test]
    fn every_change_to_a_requested_path_is_reported(
        steps in prop::collection::vec((0..3u8, 0..14usize), 1..60),
    ) {
        let names = [
            "/a", "/b", "/a/a", "/a/b", "/b/a", "/b/b", "/a/a/a", "/a/a/b", "/a/b/a", "/a/b/b",
            "/b/a/a", "/b/a/b", "/b/b/a", "/b/b/b",
        ];
        let mut world = World::new(&["/"]);
        for (step, index) in steps {
            let name = names[index];
            let id = index as u64;
            let there = world.dirs.contains_key(Path::new(name));
            match step {
                0 if world.registry.wants.contains_key(&id) => {
                    world.registry.remove(id);
                    world.settle();
                }
                0 => world.add(id, name),
                1 if there => {
                    let touched = world.take(name);
                    for (id, want) in &world.registry.wants {
                        prop_assert_eq!(touched.contains(id), want.path.starts_with(name));
                    }
                }
                1 => {}
                _ if !there && world.dirs.contains_key(Path::new(name).parent().unwrap()) => {
                    let touched = world.mkdir(name);
                    for (id, want) in &world.registry.wants {
                        prop_assert_eq!(touched.contains(id), want.path.starts_with(name));
                    }
                }
                _ => {}
            }
            let wants = world.registry.wants.values();
            let needed: BTreeSet<&Path> = wants.flat_map(Want::dirs).collect();
            let existing = needed.iter().filter(|dir| world.dirs.contains_key(**dir)).count();
            prop_assert_eq!(world.watches.len(), existing);
            prop_assert_eq!(world.registry.watches(), existing);
        }
    }

    /// Makes random changes in watched trees. Each change must be reported. Each existing directory
    /// in or above a watched tree must have a watch. No other directory may have a watch.
    #[test]
    fn every_change_in_a_tree_is_reported(
        steps in prop::collection::vec((0..4u8, 0..14usize), 1..60),
    ) {
        let names = [
            "/a", "/b", "/a/a", "/a/b", "/b/a", "/b/b", "/a/a/a", "/a/a/b", "/a/b/a", "/a/b/b",
            "/b/a/a", "/b/a/b", "/b/b/a", "/b/b/b",
        ];
        let mut world = World::new(&["/"]);
        for (step, index) in steps {
            let name = names[index];
            let id = index as u64;
            let there = world.dirs.contains_key(Path::new(name));
            let concerned = |want: &Want| {
                want.path.starts_with(name) || Path::new(name).starts_with(&want.path)
            };
            let touched = match step {
                0 if world.registry.wants.contains_key(&id) => {
                    world.registry.remove(id);
                    world.settle();
                    continue;
                }
                0 => {
                    world.tree(id, name);
                    continue;
                }
                1 if there => world.take(name),
                2 | 3 if !there && world.dirs.contains_key(Path::new(name).parent().unwrap()) => {
                    // If `step` is 3, the new directory gets a subdirectory before the registry
                    // receives the event.
                    if step == 3 {
                        world.inodes += 1;
                        world.dirs.insert(format!("{name}/deep").into(), world.inodes);
                    }
                    world.mkdir(name)
                }
                _ => continue,
            };
            for (id, want) in &world.registry.wants {
                prop_assert_eq!(touched.contains(id), concerned(want), "{} {:?}", name, want);
            }
            let wants = &world.registry.wants;
            let needed = |dir: &Path| wants.values().any(|want| {
                want.path.starts_with(dir) || dir.starts_with(&want.path)
            });
            let existing = world.dirs.keys().filter(|dir| needed(dir)).count();
            prop_assert_eq!(world.registry.watches(), existing);
            prop_assert_eq!(world.watches.len(), existing);
        }
    }
}

#[test]
fn filtered_tree_reports_only_its_own_paths() {
    let mut world = World::new(&["/", "/a", "/a/lib", "/a/cache"]);
    let filter = PathFilter::default();
    filter.set(["lib", "lib/code"].into_iter().map(Path::new));
    world.registry.add(1, Path::new("/a").into(), Scope::Tree);
    world.registry.restrict(1, filter);

    for (dir, happened, name, is_reported) in [
        ("/a/lib", Happened::Content, Some("code"), true),
        ("/a/lib", Happened::Content, Some("log"), false),
        ("/a", Happened::Directory, Some("cache"), false),
        ("/a/cache", Happened::Gone, None, false),
        ("/a/lib", Happened::Gone, None, true),
        ("/", Happened::Directory, Some("a"), true),
        ("/a/cache", Happened::Overflow, None, true),
    ] {
        world.settle();
        let wd = world.arm(Path::new(dir)).unwrap();
        let ids = world.registry.event(wd, happened, name.map(OsStr::new));
        assert_eq!(ids.contains(&1), is_reported, "{dir} {name:?}");
    }
}
