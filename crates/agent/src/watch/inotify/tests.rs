//! Tests of the file watcher with the real kernel, in temporary directories. Each wait ends as soon
//! as its condition holds.

use std::fs;
use std::io::Write;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use tempfile::TempDir;
use tokio::time::timeout;

use super::*;
use crate::test_run::context;
use quorate_base::ident::ResourceId;
use quorate_base::spec::Value;
use quorate_kinds::kind::{self, Context, Resource};

const PATIENCE: Duration = Duration::from_secs(120);

struct Scene {
    dir: TempDir,
    watcher: FileWatcherHandle,
    events: mpsc::Receiver<WatchEvent>,
}

impl Scene {
    fn new() -> Self {
        let (watcher, events) = FileWatcher::start().unwrap();
        Scene { dir: tempfile::tempdir().unwrap(), watcher, events }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().canonicalize().unwrap().join(name)
    }

    async fn add(&self, id: u64, name: &str) {
        self.watcher.add(id, self.path(name).into(), Scope::Entry).await.unwrap();
    }

    /// Waits for an event with this ID. Skips events with other IDs.
    async fn expect(&mut self, id: u64) -> WatchEvent {
        let next = async {
            loop {
                let event = self.events.recv().await.unwrap();
                if event.id == id {
                    return event;
                }
            }
        };
        timeout(PATIENCE, next).await.unwrap_or_else(|_| panic!("{id} was not reported"))
    }

    /// Returns the IDs of all events up to now. To know when to stop reading, the function writes a
    /// marker file and waits for the event of that file.
    async fn drain(&mut self, marker: u64, name: &str) -> BTreeSet<u64> {
        fs::write(self.path(name), "marker").unwrap();
        let mut seen = BTreeSet::new();
        let all = async {
            loop {
                let event = self.events.recv().await.unwrap();
                if event.id == marker {
                    return;
                }
                seen.insert(event.id);
            }
        };
        timeout(PATIENCE, all).await.unwrap();
        seen
    }
}

const UNLISTED_WATCHES: &str = "two tests need a kernel that lists inotify watches in /proc";

/// Finds the inotify instance that has a watch on `dir`, and returns its total number of watches.
fn kernel_watches(dir: &std::path::Path) -> usize {
    let inode = std::os::unix::fs::MetadataExt::ino(&fs::metadata(dir).unwrap());
    let mine = format!(" ino:{inode:x} ");
    let infos = fs::read_dir("/proc/self/fdinfo").unwrap().flatten();
    let texts = infos.filter_map(|info| fs::read_to_string(info.path()).ok());
    let watches = |text: String| text.lines().filter(|one| one.starts_with("inotify wd:")).count();
    texts.filter(|text| text.contains(&mine)).map(watches).sum()
}

#[tokio::test]
async fn ended_watcher_frees_its_watches_and_rejects_requests() {
    let scene = Scene::new();
    scene.add(1, "a").await;
    if kernel_watches(scene.dir.path()) == 0 {
        return harness::skip(UNLISTED_WATCHES);
    }
    timeout(PATIENCE, scene.watcher.end()).await.unwrap();
    assert_eq!(kernel_watches(scene.dir.path()), 0);
    let error = scene.watcher.add(2, scene.path("b").into(), Scope::Entry).await.unwrap_err();
    assert_eq!(error.message, FileWatcherError::Ended.to_string());
}

#[tokio::test]
async fn unclosed_file_is_reported_unless_a_directory_is_watched() {
    let mut scene = Scene::new();
    fs::create_dir(scene.path("d")).unwrap();
    for name in ["f", "d/log"] {
        fs::write(scene.path(name), "12345").unwrap();
    }
    scene.add(1, "f").await;
    scene.watcher.add(2, scene.path("d").into(), Scope::Children).await.unwrap();
    let mut log = fs::File::options().append(true).open(scene.path("d/log")).unwrap();
    log.write_all(b"6").unwrap();
    nix::unistd::truncate(&scene.path("f"), 2).unwrap();
    let event = timeout(PATIENCE, scene.events.recv()).await.unwrap().unwrap();
    assert_eq!((event.id, event.unclosed), (1, true));
    drop(log);
    assert!(!scene.expect(2).await.unclosed);
}

#[tokio::test]
async fn link_that_replaces_a_directory_in_a_tree_is_not_followed() {
    let mut scene = Scene::new();
    let far = tempfile::tempdir().unwrap();
    for round in 0..50 {
        fs::create_dir(far.path().join(round.to_string())).unwrap();
    }
    fs::create_dir(scene.path("t")).unwrap();
    scene.watcher.add(1, scene.path("t").into(), Scope::Tree).await.unwrap();
    scene.add(2, "marker").await;
    let before = kernel_watches(&scene.path("t"));
    if before == 0 {
        return harness::skip(UNLISTED_WATCHES);
    }
    assert!(before >= 2, "{before}");
    // The three calls below create the directory `t/d`, remove it, and put a symbolic link in its
    // place. The watcher reads all three events in one batch. So when the watcher handles the
    // creation of the directory, `t/d` is already a link.
    for _ in 0..20 {
        fs::create_dir(scene.path("t/d")).unwrap();
        fs::remove_dir(scene.path("t/d")).unwrap();
        std::os::unix::fs::symlink(far.path(), scene.path("t/d")).unwrap();
        scene.drain(2, "marker").await;
        assert_eq!(kernel_watches(&scene.path("t")), before);
        fs::remove_file(scene.path("t/d")).unwrap();
    }
    assert_eq!(directories(&scene.path("t"), false), Vec::<OsString>::new());
    std::os::unix::fs::symlink(far.path(), scene.path("link")).unwrap();
    assert_eq!(directories(&scene.path("link"), false), Vec::<OsString>::new());
    assert_eq!(directories(&scene.path("link"), true).len(), 50, "a tree's root may be a link");
}

#[tokio::test]
async fn path_without_a_watch_is_polled() {
    let (watcher, events) = FileWatcher::with_watches_max(0).unwrap();
    let mut scene = Scene { dir: tempfile::tempdir().unwrap(), watcher, events };
    let path = scene.path("f");
    let error = scene.watcher.add(1, path.as_path().into(), Scope::Entry).await.unwrap_err();
    assert!(error.exhausted, "{}", error.message);
    scene.watcher.add(2, scene.path("g").into(), Scope::Entry).await.unwrap_err();
    tokio::time::pause();
    let looks = tokio::time::timeout(10 * POLL, scene.events.recv()).await;
    assert!(looks.is_err(), "an unchanged path causes no event: {looks:?}");
    fs::write(&path, "1").unwrap();
    let event = timeout(2 * POLL, scene.events.recv()).await.unwrap().unwrap();
    assert_eq!((event.id, event.error.map(|error| error.exhausted)), (1, Some(true)));
}

#[tokio::test]
async fn polled_path_is_reported_when_it_gets_a_watch() {
    let dir = tempfile::tempdir().unwrap();
    // Allow just enough watches for `dir`, its ancestors and one subdirectory.
    let room = 1 + dir.path().canonicalize().unwrap().ancestors().count();
    let (watcher, events) = FileWatcher::with_watches_max(room).unwrap();
    let mut scene = Scene { dir, watcher, events };
    fs::create_dir(scene.path("a")).unwrap();
    fs::create_dir(scene.path("b")).unwrap();
    scene.add(1, "a/f").await;
    let error = scene.watcher.add(2, scene.path("b/f").into(), Scope::Entry).await.unwrap_err();
    assert!(error.exhausted, "{}", error.message);
    scene.watcher.remove(1).await;
    // A mount elsewhere on the machine can report the path while it still has no watch.
    let mut event = scene.expect(2).await;
    while event.error.is_some() {
        event = scene.expect(2).await;
    }
    assert_eq!(event, WatchEvent { id: 2, happened: true, error: None, unclosed: false });
}

#[tokio::test]
async fn every_kind_of_file_change_is_reported() {
    let mut scene = Scene::new();
    let file = scene.path("f");
    scene.add(1, "f").await;
    fs::write(&file, "1").unwrap();
    scene.expect(1).await;
    fs::write(&file, "2").unwrap();
    scene.expect(1).await;
    let mode = std::os::unix::fs::PermissionsExt::from_mode(0o600);
    fs::set_permissions(&file, mode).unwrap();
    scene.expect(1).await;
    fs::rename(&file, scene.path("g")).unwrap();
    scene.expect(1).await;
    fs::write(scene.path("h"), "3").unwrap();
    fs::rename(scene.path("h"), &file).unwrap();
    scene.expect(1).await;
    fs::remove_file(&file).unwrap();
    scene.expect(1).await;
}

#[tokio::test]
async fn open_file_is_reported_when_its_writer_closes_it() {
    let mut scene = Scene::new();
    fs::write(scene.path("f"), "old").unwrap();
    scene.add(1, "f").await;
    scene.add(2, "marker").await;
    let mut writer = fs::OpenOptions::new().write(true).open(scene.path("f")).unwrap();
    writer.write_all(b"half").unwrap();
    assert_eq!(scene.drain(2, "marker").await, BTreeSet::new());
    writer.write_all(b" and half").unwrap();
    drop(writer);
    scene.expect(1).await;
}

#[tokio::test]
async fn announced_move_is_reported_to_other_ids_only() {
    let mut scene = Scene::new();
    scene.add(1, "f").await;
    scene.add(2, "f").await;
    scene.add(3, "marker").await;
    let (temporary, mover) = (scene.path(".quorate-1"), scene.watcher.mover(1));
    let (file, elsewhere) = (scene.path("f"), scene.path("elsewhere"));
    let put = || {
        fs::write(&temporary, "new").unwrap();
        fs::rename(&temporary, &file)
    };
    mover.announced(Path::new(".quorate-1"), put).unwrap();
    assert_eq!(scene.drain(3, "marker").await, BTreeSet::from([2]));
    put().unwrap();
    assert_eq!(scene.drain(3, "marker").await, BTreeSet::from([1, 2]), "the same name again");
    // The watcher expects the agent to rename `.quorate-1` to `f`. But another process moves the
    // agent's file away, writes its own `.quorate-1`, and renames that file to `f`.
    let stolen = || {
        fs::write(&temporary, "ours").unwrap();
        fs::rename(&temporary, &elsewhere).unwrap();
        fs::write(&temporary, "theirs").unwrap();
        fs::rename(&temporary, &file)
    };
    mover.announced(Path::new(".quorate-1"), stolen).unwrap();
    assert_eq!(scene.drain(3, "marker").await, BTreeSet::from([1, 2]));
    mover.announced(Path::new(".quorate-1"), put).unwrap();
    fs::write(&file, "changed at once").unwrap();
    assert_eq!(scene.drain(3, "marker").await, BTreeSet::from([1, 2]));
}

#[tokio::test]
async fn other_files_in_the_directory_are_not_reported() {
    let mut scene = Scene::new();
    scene.add(1, "mine").await;
    scene.add(2, "marker").await;
    fs::write(scene.path("other"), "").unwrap();
    assert_eq!(scene.drain(2, "marker").await, BTreeSet::new());
}

#[tokio::test]
async fn file_in_missing_directories_is_found() {
    let mut scene = Scene::new();
    scene.add(1, "a/b/c/f").await;
    fs::create_dir_all(scene.path("a/b/c")).unwrap();
    scene.expect(1).await;
    scene.add(2, "marker").await;
    scene.drain(2, "marker").await;
    fs::write(scene.path("a/b/c/f"), "").unwrap();
    scene.expect(1).await;
}

#[tokio::test]
async fn moved_ancestor_is_reported_and_not_followed() {
    let mut scene = Scene::new();
    fs::create_dir_all(scene.path("a/b")).unwrap();
    fs::write(scene.path("a/b/f"), "").unwrap();
    scene.add(1, "a/b/f").await;
    scene.add(2, "marker").await;
    fs::rename(scene.path("a"), scene.path("z")).unwrap();
    scene.expect(1).await;
    scene.drain(2, "marker").await;
    fs::write(scene.path("z/b/f"), "elsewhere").unwrap();
    assert_eq!(scene.drain(2, "marker").await, BTreeSet::new());
    fs::rename(scene.path("z"), scene.path("a")).unwrap();
    scene.expect(1).await;
    scene.drain(2, "marker").await;
    fs::write(scene.path("a/b/f"), "here").unwrap();
    scene.expect(1).await;
}

#[tokio::test]
async fn changed_entry_is_reported_to_scope_children() {
    let mut scene = Scene::new();
    fs::create_dir(scene.path("d")).unwrap();
    scene.watcher.add(1, scene.path("d").into(), Scope::Children).await.unwrap();
    fs::write(scene.path("d/any"), "").unwrap();
    scene.expect(1).await;
}

#[tokio::test]
async fn change_in_a_new_subdirectory_of_a_tree_is_reported() {
    let mut scene = Scene::new();
    fs::create_dir(scene.path("t")).unwrap();
    scene.watcher.add(1, scene.path("t").into(), Scope::Tree).await.unwrap();
    scene.add(2, "marker").await;
    for round in 0..20 {
        let deep = scene.path(&format!("t/{round}/b/c"));
        fs::create_dir_all(&deep).unwrap();
        scene.expect(1).await;
        scene.drain(2, "marker").await;
        fs::write(deep.join("f"), "").unwrap();
        scene.expect(1).await;
        scene.drain(2, "marker").await;
    }
    fs::rename(scene.path("t"), scene.path("z")).unwrap();
    scene.expect(1).await;
    scene.drain(2, "marker").await;
    fs::write(scene.path("z/0/b/c/f"), "elsewhere").unwrap();
    assert_eq!(scene.drain(2, "marker").await, BTreeSet::new(), "the file has left the tree");
}

#[tokio::test]
async fn removed_id_gets_no_events() {
    let mut scene = Scene::new();
    scene.add(1, "f").await;
    scene.add(2, "marker").await;
    scene.watcher.remove(1).await;
    fs::write(scene.path("f"), "").unwrap();
    assert_eq!(scene.drain(2, "marker").await, BTreeSet::new());
}

#[tokio::test]
async fn slow_reader_gets_an_event_for_every_id() {
    let mut scene = Scene::new();
    let count = 2 * EVENT_QUEUE as u64;
    for id in 0..count {
        scene.add(id, &format!("f{id}")).await;
    }
    for round in 0..20 {
        for id in 0..count {
            // Appending is faster than overwriting. Overwriting truncates the file, and some file
            // systems then flush the file to disk on close.
            let mut file =
                fs::File::options().create(true).append(true).open(scene.path(&format!("f{id}")));
            writeln!(file.as_mut().unwrap(), "{round}").unwrap();
        }
    }
    let mut missing: BTreeSet<u64> = (0..count).collect();
    while !missing.is_empty() {
        let event = timeout(PATIENCE, scene.events.recv()).await.unwrap().unwrap();
        missing.remove(&event.id);
    }
}

#[tokio::test]
async fn watcher_ends_with_its_last_handle() {
    let Scene { dir, watcher, mut events } = Scene::new();
    watcher.add(1, dir.path().join("f").into(), Scope::Entry).await.unwrap();
    drop(watcher);
    assert_eq!(timeout(PATIENCE, events.recv()).await.unwrap(), None);
}

/// Works like the agent's loop, but without the engine: it runs the resource after every event.
async fn heal(resource: Arc<dyn Resource>, cx: Context, mut events: mpsc::Receiver<WatchEvent>) {
    resource.run(&cx).await.unwrap();
    while events.recv().await.is_some() {
        resource.run(&cx).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn deleted_or_edited_file_is_restored_a_hundred_times() {
    let Scene { dir, watcher, events } = Scene::new();
    let path = dir.path().canonicalize().unwrap().join("f");
    let fields = [("content".to_owned(), Value::Str("right".to_owned()))].into();
    let id = ResourceId::new("file", path.to_str().unwrap());
    let file = kind::find("file").unwrap().build(&id, &fields).unwrap();
    let cx = context();
    watcher.add(1, path.as_path().into(), Scope::Entry).await.unwrap();
    let healing = tokio::spawn(heal(file, cx, events));
    let mut latencies = Vec::new();
    for round in 0..=100 {
        let begin = Instant::now();
        // A separate thread waits for the file by reading it repeatedly, as a user would.
        let looked = path.clone();
        let back = tokio::task::spawn_blocking(move || {
            while fs::read_to_string(&looked).ok().as_deref() != Some("right") {
                assert!(begin.elapsed() < PATIENCE, "the file did not come back");
                std::thread::yield_now();
            }
            begin.elapsed()
        });
        latencies.push(back.await.unwrap());
        if round % 2 == 0 {
            fs::remove_file(&path).unwrap()
        } else {
            fs::write(&path, "wrong").unwrap()
        }
    }
    healing.abort();
    let mut healed = latencies.split_off(1);
    healed.sort();
    println!("healed: median {:?}, 95th {:?}, worst {:?}", healed[50], healed[95], healed[99]);
}

/// Runs the resource after every event until `done` returns true.
async fn healed(scene: &mut Scene, resource: &dyn Resource, done: impl Fn() -> bool) {
    let heal = async {
        while !done() {
            resource.run(&context()).await.ok();
            if !done() {
                scene.events.recv().await.unwrap();
            }
        }
    };
    timeout(PATIENCE, heal).await.expect("it was not healed");
}

async fn watched(scene: &Scene, name: &str, fields: &[(&str, Value)]) -> Arc<dyn Resource> {
    let fields = fields.iter().map(|(key, value)| ((*key).to_owned(), value.clone())).collect();
    let path = format!("{}/{name}", scene.path("").display()).replace("//", "/");
    let resource =
        kind::find("file").unwrap().build(&ResourceId::new("file", path), &fields).unwrap();
    for (id, watch) in (1..).zip(resource.watches()) {
        let (path, scope) = match watch {
            kind::Watch::Path { path, children: true } => (path, Scope::Children),
            kind::Watch::Path { path, .. } => (path, Scope::Entry),
            kind::Watch::Tree(path) => (path, Scope::Tree),
            other => panic!("{other:?}"),
        };
        scene.watcher.add(id, path, scope).await.unwrap();
    }
    resource
}

#[tokio::test]
async fn changed_source_or_target_tree_is_synchronized() {
    let mut scene = Scene::new();
    fs::create_dir_all(scene.path("src/a")).unwrap();
    let source = format!("{}/src/", scene.path("").display()).replace("//", "/");
    let fields = [("source", Value::Str(source)), ("recurse", Value::Bool(true))];
    let tree = watched(&scene, "dst/", &fields).await;
    let (from, to) = (scene.path("src/a/b/f"), scene.path("dst/a/b/f"));
    healed(&mut scene, &*tree, || to.parent().unwrap().parent().unwrap().is_dir()).await;
    fs::create_dir(from.parent().unwrap()).unwrap();
    fs::write(&from, "one").unwrap();
    let holds = |text: &str| fs::read_to_string(&to).is_ok_and(|content| content == text);
    healed(&mut scene, &*tree, || holds("one")).await;
    fs::write(&from, "two").unwrap();
    healed(&mut scene, &*tree, || holds("two")).await;
    fs::write(&to, "wrong").unwrap();
    healed(&mut scene, &*tree, || holds("two")).await;
    fs::remove_dir_all(to.parent().unwrap()).unwrap();
    healed(&mut scene, &*tree, || holds("two")).await;
    fs::rename(scene.path("dst"), scene.path("moved")).unwrap();
    healed(&mut scene, &*tree, || holds("two")).await;
}

#[tokio::test]
async fn changed_source_file_or_fragment_updates_the_file() {
    let mut scene = Scene::new();
    fs::create_dir(scene.path("parts")).unwrap();
    fs::write(scene.path("head"), "h").unwrap();
    let at = |name: &str| Value::Str(scene.path(name).display().to_string());
    let parts =
        Value::List(vec![at("head"), Value::Str(format!("{}/", scene.path("parts").display()))]);
    let file = watched(&scene, "f", &[("fragments", parts)]).await;
    let target = scene.path("f");
    let holds = |text: &str| fs::read_to_string(&target).is_ok_and(|content| content == text);
    healed(&mut scene, &*file, || holds("h")).await;
    fs::write(scene.path("parts/a"), "a").unwrap();
    healed(&mut scene, &*file, || holds("ha")).await;
    fs::write(scene.path("head"), "H").unwrap();
    healed(&mut scene, &*file, || holds("Ha")).await;

    let mut scene = Scene::new();
    let fields = [("source", Value::Str(scene.path("s").display().to_string()))];
    let copy = watched(&scene, "f", &fields).await;
    let (source, target) = (scene.path("s"), scene.path("f"));
    let holds = |text: &str| fs::read_to_string(&target).is_ok_and(|content| content == text);
    copy.run(&context()).await.expect_err("there is no source yet");
    fs::write(&source, "one").unwrap();
    healed(&mut scene, &*copy, || holds("one")).await;
    fs::rename(&source, scene.path("t")).unwrap();
    fs::write(&source, "two").unwrap();
    healed(&mut scene, &*copy, || holds("two")).await;
}
