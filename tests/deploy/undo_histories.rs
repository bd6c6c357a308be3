//! Draws start states and histories of sites, with hand edits, rollbacks and killed agents. When
//! all resources have left, the disk must be as at the start, plus the hand edits.
//!
//! One site holds many histories, each in its own directory. `QUORATE_SEED` chooses other ones.

use std::fs;
use std::path::{Path, PathBuf};

use proptest::prelude::*;
use proptest::test_runner::{RngAlgorithm, TestRng};
use support::{StatusExt, tree};

use crate::deploy::cluster::{Cluster, put, records};
use crate::deploy::undoing::{on_h1, pair};

const HISTORIES: usize = 12;
/// Resources edit only parts of the first two files. They can replace the others as a whole.
const FILES: [&str; 5] = ["lines", "a.ini", "mixed.ini", "a.json", "sub/file"];

struct World {
    random: TestRng,
    cluster: Cluster,
    /// The managed directory, and a twin that gets only the start state and the hand edits.
    roots: [PathBuf; 2],
}

impl World {
    fn pick<T: Copy>(&mut self, all: &[T]) -> T {
        all[self.random.next_u32() as usize % all.len()]
    }

    fn one_in(&mut self, count: u32) -> bool {
        self.random.next_u32().is_multiple_of(count)
    }

    fn by_hand(&self, name: &str, edit: impl Fn(String) -> String) {
        for path in self.roots.iter().map(|root| root.join(name)) {
            fs::create_dir_all(path.parent().expect("a folder")).expect("a folder");
            let draft = self.cluster.path("", "draft");
            fs::write(&draft, edit(fs::read_to_string(&path).unwrap_or_default())).expect("a file");
            fs::rename(draft, path).expect("a rename");
        }
    }

    fn start_state(&mut self, history: usize) {
        self.by_hand(&format!("{history}/foreign"), |_| "x".into());
        for file in FILES {
            let text = match file {
                "lines" => self.pick(&["", "mine\n", "one\nmine\n", "mine\r\ntwo\r\n"]),
                "a.json" => self.pick(&["", "{}", "{\"s\": {\"a\": \"0\"}}\n"]),
                _ => self.pick(&["", "z = 0", "[s]\na = 1\n", "[t]\nb=\"0\" # why\n;a=0\n"]),
            };
            if !self.one_in(3) {
                self.by_hand(&format!("{history}/{file}"), |_| text.into());
            }
        }
    }

    /// The resources for one file, each with its kind.
    fn resources(&mut self, path: &Path) -> Vec<(&'static str, String)> {
        let name = format!("{}{}", path.display(), self.pick(&["", "-renamed"]));
        let is_whole = path.ends_with("file") || (path.ends_with("mixed.ini") && self.one_in(2));
        let is_lines = path.ends_with("lines");
        let more = self.pick(&["", "", "", "", "validate: 'true'", "validate: 'true %s'"]);
        let path = path.display();
        let mut all = Vec::new();
        if is_whole {
            let content = self.pick(&["z = 0", "[s]\\na = 1\\n", "[s]\\na = 7\\n"]);
            let mode = self.pick(&["null", "'0600'", "'0640'"]);
            let fields = format!("content: \"{content}\", mode: {mode}, parents: true");
            all.push(("file", format!("name: {name}, path: {path}, {fields}, {more}")));
        } else if is_lines {
            let line = |text| {
                ("line", format!("name: {name}{text}, file: {path}, content: {text}, {more}"))
            };
            all.extend(["one", "two", "three"].map(line));
        } else {
            for [section, key] in [["s", "a"], ["s", "b"], ["t", "a"], ["t", "b"]] {
                let fields =
                    format!("section: {section}, key: {key}, value: {}", self.pick(&[1, 2]));
                all.push((
                    "setting",
                    format!("name: {name}{section}{key}, file: {path}, {fields}, {more}"),
                ));
            }
        }
        all.retain(|_| self.one_in(2));
        all
    }

    fn write_site(&mut self) {
        let paths =
            (0..HISTORIES).flat_map(|history| FILES.map(|file| format!("{history}/{file}")));
        let all: Vec<_> =
            paths.flat_map(|path| self.resources(&self.roots[0].join(path))).collect();
        let mut text = "language: 2\ngraph: g\nresources:\n".to_owned();
        for kind in ["file", "line", "setting"] {
            text += &format!("  {kind}:\n");
            text.extend(
                all.iter().filter(|it| it.0 == kind).map(|it| format!("  - {{{}}}\n", it.1)),
            );
        }
        self.cluster.write("site.yaml", &text);
    }

    /// Stores the site, and returns the number of its deploy.
    fn deploy(&self) -> Option<u64> {
        let flags = ["--on", "h2", "--confirm", "all", "--wait", "0", "--json"];
        self.cluster.deploy(&flags).json()["deploy"].as_u64()
    }

    fn converge(&self, deploy: Option<u64>) {
        let status = self.cluster.agent("h2").until(|it| it.converged && it.deploy_id() == deploy);
        assert_eq!(status.errors(), "");
    }

    /// A kill during any write can leave its temporary file.
    fn kill(&mut self) {
        self.cluster.kill("h2");
        let temporary = tree(&self.roots[0]).into_keys().filter(|name| name.contains(".quorate-"));
        temporary.for_each(|name| fs::remove_file(self.roots[0].join(name)).expect("a file"));
    }

    fn round(&mut self, round: usize) {
        self.write_site();
        let mut deploy = self.deploy();
        let is_killed = self.one_in(2);
        if is_killed {
            let left = self.pick(&[200, 100, 50, 10]);
            self.cluster
                .agent("h2")
                .until(|it| it.deploy_id() == deploy && it.waits_for.len() < left);
            self.kill();
        } else {
            self.converge(deploy);
        }
        if self.one_in(3) {
            deploy =
                self.cluster.ask(&["rollback", "--confirm", "all", "--wait", "0", "--json"]).json()
                    ["deploy"]
                    .as_u64();
        }
        if is_killed {
            self.cluster.start(&["h2"]);
        }
        self.converge(deploy);
        for history in 0..HISTORIES {
            match self.pick(&[0, 1, 2, 3, 4, 5, 6, 7, 8, 9]) {
                0 => {
                    self.by_hand(&format!("{history}/lines"), |old| format!("{old}hand {round}\n"))
                }
                1 => self.by_hand(&format!("{history}/a.ini"), |old| format!("# {round}\n{old}")),
                2 if self.one_in(3) => self.by_hand(&format!("{history}/sub/own"), |old| old + "x"),
                _ => {}
            }
        }
    }
}

// tier: repeat with QUORATE_LONG=1
#[test]
#[ignore = "needs etcd"]
fn any_history_ends_in_its_start_state() {
    let seed =
        std::env::var("QUORATE_SEED").map_or(1 + dice::seed_offset(), |seed| seed.parse().unwrap());
    println!("QUORATE_SEED={seed}");
    let bytes = seed.to_le_bytes().repeat(4);
    let cluster = pair();
    let roots = ["h2", "twin"].map(|name| cluster.path("", name));
    let mut world =
        World { random: TestRng::from_seed(RngAlgorithm::ChaCha, &bytes), cluster, roots };
    (0..HISTORIES).for_each(|history| world.start_state(history));
    (0..support::scaled(7, 14)).for_each(|round| world.round(round));
    // The host holds all undos for a deploy of another site that nobody has confirmed.
    let id = world.cluster.stored()[0].last().unwrap() + 1;
    let other = records(id, &[("site.yaml", "graph: other\n")]);
    world.cluster.with_store(|store| async move { put(&store, other).await });
    let deploy = Some(id);
    world.converge(deploy);
    let held = on_h1(&world.cluster, &["undo", "--on", "h2"]).exits(0).out;
    let whole = (0..HISTORIES).map(|history| format!("/h2/{history}/sub/file"));
    let edited: Vec<String> = whole.filter(|path| held.contains(path)).step_by(2).collect();
    edited.iter().for_each(|path| world.by_hand(&path["/h2/".len()..], |_| "by hand".into()));
    on_h1(&world.cluster, &["undo", "--on", "h2", "--apply"]).exits(0);
    world.converge(deploy);
    let events = on_h1(&world.cluster, &["events", "--on", "h2"]).exits(0).out;
    for path in &edited {
        assert!(
            events.lines().any(|it| it.contains(path) && it.contains("changed by others")),
            "{path}"
        );
    }
    let [found, wanted] = world.roots.each_ref().map(|root| tree(root));
    for name in found.keys().chain(wanted.keys()) {
        let story: Vec<_> = events.lines().filter(|it| it.contains(&format!("/{name}"))).collect();
        assert_eq!(found.get(name), wanted.get(name), "{name}: {story:#?}");
    }
}
