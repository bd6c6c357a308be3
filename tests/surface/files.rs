//! Tests that the agent creates, keeps, restores and removes files and directories.

use std::io::{Read, Write};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::os::unix::net::UnixStream;
use std::process::Command;

use support::{Agent, PROGRAM, Site, State, Status, StatusExt, wait_for};

use super::{converged, refused};

/// Waits until a file in the test's folder has this content.
fn holds(site: &Site, name: &str, text: &str) {
    wait_for(&format!("{name} holds {text:?}"), || site.read(name).filter(|found| found == text));
}

/// Waits until a resource has this state. `DIR` in `id` stands for the test's folder.
fn has_state(site: &Site, agent: &Agent, id: &str, state: State) -> Status {
    let id = site.fill(id);
    agent.status_where(&format!("{id} is {state}"), |status| status.is(&id, state))
}

fn error_of<'a>(status: &'a Status, id: &str) -> &'a str {
    status.resource(id).expect("it is there").error.as_deref().unwrap_or_default()
}

/// The total number of runs of all resources, according to the agent's metrics.
fn runs(site: &Site) -> u64 {
    let mut stream = UnixStream::connect(site.path("state/agent.sock")).expect("a socket");
    stream.write_all(b"{\"get\":\"metrics\"}\n").expect("a question");
    let mut text = String::new();
    stream.read_to_string(&mut text).expect("an answer");
    let lines = text.lines().filter(|line| line.starts_with("quorate_runs_total{"));
    let counts = lines.filter_map(|line| line.rsplit(' ').next()?.parse::<u64>().ok());
    counts.sum()
}

#[test]
fn files_come_after_their_managed_directory() {
    let site = Site::new();
    let file = site.write(
        "site.yaml",
        "graph: g\nresources:\n  file:\n  - name: deep\n    path: DIR/foo/bar/f1\n    content: \
         deep\n  - name: directory\n    path: DIR/foo/\n    state: exists\n  - name: inner\n    \
         path: DIR/foo/inner\n    content: inner\n",
    );
    let picture = Command::new(PROGRAM).arg("graph").arg(file).output().expect("it runs");
    let shown = String::from_utf8_lossy(&picture.stdout);
    assert!(shown.find("file[directory]") < shown.find("file[inner]"), "{shown}");
    let agent = site.agent(&["yaml", "DIR/site.yaml"]);
    holds(&site, "foo/inner", "inner");
    let status = has_state(&site, &agent, "file[deep]", State::Failed);
    assert!(error_of(&status, "file[deep]").contains(&site.fill("DIR/foo/bar")), "{status:?}");
    std::fs::create_dir(site.path("foo/bar")).expect("a directory");
    holds(&site, "foo/bar/f1", "deep");
}

#[test]
fn missing_parent_blocks_only_its_own_file() {
    let site = Site::new();
    site.write(
        "site.yaml",
        "graph: g\nresources:\n  file:\n  - name: deep\n    path: DIR/a/b/c/f\n    content: \
        deep\n  \
         - name: flat\n    path: DIR/f\n    content: flat\n",
    );
    let agent = site.agent(&["yaml", "DIR/site.yaml"]);
    let status = has_state(&site, &agent, "file[deep]", State::Failed);
    assert!(error_of(&status, "file[deep]").contains(&site.fill("DIR/a")), "{status:?}");
    holds(&site, "f", "flat");
    std::fs::create_dir_all(site.path("a/b/c")).expect("directories");
    holds(&site, "a/b/c/f", "deep");
    has_state(&site, &agent, "file[deep]", State::Ok);
}

#[test]
fn file_has_exactly_its_content() {
    let site = converged(
        "graph: g\nresources:\n  file:\n  - name: first\n    path: DIR/f\n    content: |\n      \
         i am a file\n    state: exists\n  - name: second\n    path: DIR/hello\n    content: hi\n",
    );
    assert_eq!(site.read("f").as_deref(), Some("i am a file\n"));
    assert_eq!(site.read("hello").as_deref(), Some("hi"));
}

/// A graph with four files. The first three form a chain, and the fourth has `state: absent`.
const FOUR: &str = "graph: g\nresources:\n  file:\n  - {name: f1, path: DIR/f1, content: one}\n  - \
                    {name: f2, path: DIR/f2, content: two}\n  - {name: f3, path: DIR/f3, content: \
                    three}\n  - name: f4\n    path: DIR/f4\n    content: four\n    state: absent\n\
                    edges:\n- {from: {kind: file, name: f1}, to: {kind: file, name: f2}}\n- {from: \
                    {kind: file, name: f2}, to: {kind: file, name: f3}}\n";

#[test]
fn content_of_absent_file_is_rejected() {
    let said = refused(FOUR);
    assert!(said.contains("file[f4]") && said.contains("`state: absent`"), "{said}");
    let site = Site::new();
    std::fs::write(site.path("f4"), "old").expect("a file");
    site.write("site.yaml", &FOUR.replace("    content: four\n", ""));
    let mut agent = site.agent(&["--converged-timeout", "0", "yaml", "DIR/site.yaml"]);
    assert_eq!(agent.end().code(), Some(0), "{}", agent.log());
    let made = |name: &str| site.path(name).metadata().expect(name).mtime_nsec();
    let seconds = |name: &str| site.path(name).metadata().expect(name).mtime();
    let moments = ["f1", "f2", "f3"].map(|name| (seconds(name), made(name)));
    assert!(moments.is_sorted(), "{moments:?}");
    assert_eq!(site.read("f4"), None);
}

#[test]
fn missing_source_leaves_mirrored_tree_untouched() {
    let site = Site::new();
    std::fs::create_dir_all(site.path("source/sub")).expect("directories");
    std::fs::write(site.path("source/a"), "a").expect("a file");
    std::fs::write(site.path("source/sub/b"), "b").expect("a file");
    site.write(
        "site.yaml",
        "graph: g\nresources:\n  file:\n  - name: tree\n    path: DIR/tree/\n    source: \
         DIR/source/\n    recurse: true\n    force: true\n",
    );
    let agent = site.agent(&["yaml", "DIR/site.yaml"]);
    holds(&site, "tree/a", "a");
    holds(&site, "tree/sub/b", "b");
    std::fs::write(site.path("tree/sub/b"), "edited").expect("a file");
    holds(&site, "tree/sub/b", "b");
    std::fs::rename(site.path("source"), site.path("away")).expect("a move");
    // The agent may not have noticed that `source/` is gone. Delete a copied file, so that the
    // agent tries to restore it from `source/`.
    std::fs::remove_file(site.path("tree/a")).expect("it was there");
    let status = has_state(&site, &agent, "file[tree]", State::Failed);
    assert!(error_of(&status, "file[tree]").contains(&site.fill("DIR/source")), "{status:?}");
    assert_eq!(site.read("tree/sub/b").as_deref(), Some("b"), "nothing was emptied");
    std::fs::rename(site.path("away"), site.path("source")).expect("a move");
    holds(&site, "tree/a", "a");
}

#[test]
fn file_after_noop_is_created() {
    let site = converged(
        "---\ngraph: g\ncomment: {of: [any, form]}\nresources:\n  noop:\n  - name: n\n  file:\n  - \
         name: f\n    path: DIR/hello\n    content: world\n    state: exists\nedges:\n- name: e\n  \
         from: {kind: noop, name: n}\n  to: {kind: file, name: f}\n",
    );
    assert_eq!(site.read("hello").as_deref(), Some("world"));
}

#[test]
fn smallest_graph_converges() {
    converged("graph: g\nresources:\n  noop:\n  - name: n\n");
    converged("graph: g\nresources:\n  noop:\n  - name: n\n    comment: says nothing\nedges:\n");
}

/// Returns a graph with two files and an exec. The parameter `file` is the name of the first file.
/// The other two resources are always the same.
fn half(file: &str) -> String {
    format!(
        "graph: g\nresources:\n  file:\n  - {{name: {file}, path: DIR/{file}, content: \
        {file}}}\n  - \
         {{name: kept, path: DIR/kept, content: kept}}\n  exec:\n  - name: once\n    shell: \
         /bin/sh\n    cmd: echo run >> DIR/runs\n"
    )
}

#[test]
fn new_graph_leaves_files_of_old_one_on_disk() {
    let site = Site::new();
    site.write("site.yaml", &half("old"));
    let agent = site.agent(&["yaml", "DIR/site.yaml"]);
    holds(&site, "old", "old");
    holds(&site, "kept", "kept");
    holds(&site, "runs", "run\n");
    let about = || site.path("kept").metadata().map(|of| (of.ino(), of.mtime(), of.mtime_nsec()));
    let before = about().expect("it is there");
    site.write("site.yaml", &half("new"));
    holds(&site, "new", "new");
    agent.status_where("old is gone", |one| one.resource("file[old]").is_none());
    assert_eq!(site.read("old").as_deref(), Some("old"), "left on disk");
    std::fs::write(site.path("old"), "edited").expect("a file");
    std::fs::write(site.path("new"), "edited").expect("a file");
    holds(&site, "new", "new");
    assert_eq!(site.read("old").as_deref(), Some("edited"), "not watched any more");
    assert_eq!(about().expect("it is there"), before);
    assert_eq!(
        site.read("runs").as_deref(),
        Some("run\n"),
        "an unchanged resource does not run again"
    );
}

#[test]
fn graph_creates_and_removes_files() {
    let site = Site::new();
    std::fs::write(site.path("f4"), "old").expect("a file");
    site.write(
        "site.yaml",
        "graph: g\nresources:\n  file:\n  - {name: f1, path: DIR/f1, content: '', state: \
        exists}\n  \
         - {name: f2, path: DIR/f2, state: exists}\n  - {name: f3, path: DIR/f3, content: \
         three}\n  \
         - {name: f4, path: DIR/f4, state: absent}\n  - {name: dir1, path: DIR/dir1/, state: \
         exists}\n",
    );
    let mut agent = site.agent(&["--converged-timeout", "1", "yaml", "DIR/site.yaml"]);
    assert_eq!(agent.end().code(), Some(0), "{}", agent.log());
    assert!(["f1", "f2", "f3"].iter().all(|name| site.path(name).is_file()));
    assert!(site.path("dir1").is_dir() && !site.path("f4").exists());
}

#[test]
fn agent_without_resources_exits_with_0_on_interrupt() {
    let site = Site::new();
    let mut agent = site.agent(&["empty"]);
    agent.status();
    agent.signal(nix::sys::signal::Signal::SIGINT);
    assert_eq!(agent.end().code(), Some(0));
}

#[test]
fn octal_mode_works_with_and_without_quotes() {
    let site = converged(
        "graph: g\nresources:\n  file:\n  - {name: DIR/plain, content: x, mode: 0741}\n  - {name: \
         DIR/quoted, content: x, mode: '0614'}\n",
    );
    let mode = |name: &str| site.path(name).metadata().expect(name).permissions().mode() & 0o7777;
    assert_eq!((mode("plain"), mode("quoted")), (0o741, 0o614));
}

#[test]
fn file_owner_can_be_name_or_number() {
    let site = Site::new();
    site.write(
        "site.yaml",
        "graph: g\nresources:\n  file:\n  - {name: DIR/named, content: x, owner: root, group: \
         root}\n  - {name: DIR/numbered, content: x, owner: 1, group: 2}\n",
    );
    let mut agent = site.agent(&["--converged-timeout", "0", "yaml", "DIR/site.yaml"]);
    let code = agent.end().code();
    if !nix::unistd::geteuid().is_root() {
        assert_eq!(code, Some(5), "only root can change the owner: {}", agent.log());
        return;
    }
    assert_eq!(code, Some(0), "{}", agent.log());
    let owner = |name: &str| site.path(name).metadata().map(|of| (of.uid(), of.gid())).expect(name);
    assert_eq!((owner("named"), owner("numbered")), ((0, 0), (1, 2)));
}

#[test]
fn moved_file_is_created_again() {
    let site = Site::new();
    std::fs::create_dir(site.path("d")).expect("a directory");
    site.write("site.yaml", "graph: g\nresources:\n  file:\n  - {name: DIR/d/f1, content: x}\n");
    let agent = site.agent(&["yaml", "DIR/site.yaml"]);
    has_state(&site, &agent, "file[DIR/d/f1]", State::Ok);
    std::fs::rename(site.path("d/f1"), site.path("d/f2")).expect("a move");
    holds(&site, "d/f1", "x");
    // The agent also receives an event for its own write. Wait until it has handled that event.
    agent.status_where("it is quiet", |one| one.converged);
    let before = wait_for("the count stays", || {
        let first = runs(&site);
        (0..20).all(|_| runs(&site) == first).then_some(first)
    });
    for _ in 0..20 {
        std::fs::write(site.path("d/f2"), "written").expect("a file");
    }
    // Make sure that the agent has seen all the writes to `f2`: delete `f1`, and wait until it is
    // restored. This works because the agent handles file events in order.
    std::fs::remove_file(site.path("d/f1")).expect("it was there");
    holds(&site, "d/f1", "x");
    let after = runs(&site) - before;
    assert!((1..10).contains(&after), "{after} runs for one event");
}

#[test]
fn moved_parent_directory_is_noticed_and_heals_on_return() {
    let site = Site::new();
    std::fs::create_dir_all(site.path("a/b")).expect("directories");
    site.write("site.yaml", "graph: g\nresources:\n  file:\n  - {name: DIR/a/b/f, content: x}\n");
    let agent = site.agent(&["yaml", "DIR/site.yaml"]);
    has_state(&site, &agent, "file[DIR/a/b/f]", State::Ok);
    std::fs::rename(site.path("a"), site.path("moved")).expect("a move");
    has_state(&site, &agent, "file[DIR/a/b/f]", State::Failed);
    std::fs::write(site.path("moved/b/f"), "edited meanwhile").expect("a file");
    std::fs::rename(site.path("moved"), site.path("a")).expect("a move");
    holds(&site, "a/b/f", "x");
}

#[test]
fn edit_of_one_in_10000_files_touches_only_that_file() {
    let site = Site::new();
    let count = 10_000;
    std::fs::create_dir(site.path("many")).expect("a directory");
    let graph = |changed: Option<usize>| {
        let mut text = String::from("graph: g\nresources:\n  file:\n");
        for number in 0..count {
            let content = if changed == Some(number) { "changed" } else { "same" };
            text.push_str(&format!("  - {{name: DIR/many/{number}, content: {content}}}\n"));
        }
        text
    };
    let about = || -> Vec<(u64, i64, i64, i64, i64)> {
        let of = |number: usize| site.path(&format!("many/{number}")).metadata();
        let of = |number| of(number).unwrap_or_else(|why| panic!("{number}: {why}"));
        let all = (0..count).map(of);
        all.map(|of| (of.ino(), of.mtime(), of.mtime_nsec(), of.ctime(), of.ctime_nsec())).collect()
    };
    site.write("site.yaml", &graph(None));
    let agent = site.agent(&[
        "--converged-timeout",
        "0",
        "--converged-timeout-no-exit",
        "yaml",
        "DIR/site.yaml",
    ]);
    wait_for("all are made", || Some(()).filter(|()| agent.log().contains("converged")));
    let before = about();
    site.write("site.yaml", &graph(Some(7_777)));
    holds(&site, "many/7777", "changed");
    agent.status_where("it is quiet", |one| one.converged);
    let after = about();
    let touched: Vec<usize> = (0..count).filter(|at| before[*at] != after[*at]).collect();
    assert_eq!(touched, [7_777]);
    assert_ne!(before[7_777].0, after[7_777].0, "written beside and renamed");
}

mod timing {
    use support::{assert_within, timed};

    use super::*;

    #[test]
    fn changed_files_heal_within_a_second() {
        let site = Site::new();
        site.write("site.yaml", "graph: g\nresources:\n  file:\n  - {name: DIR/f, content: x}\n");
        let mut agent = site.agent(&["yaml", "DIR/site.yaml"]);
        holds(&site, "f", "x");
        for round in 0..4 {
            match round {
                2 => std::fs::write(site.path("f"), "edited").expect("a file"),
                _ => std::fs::remove_file(site.path("f")).expect("it was there"),
            }
            assert_within(1, "the repair", timed(|| holds(&site, "f", "x")).1);
        }
        agent.signal(nix::sys::signal::Signal::SIGINT);
        assert_eq!(agent.end().code(), Some(0));
    }
}
