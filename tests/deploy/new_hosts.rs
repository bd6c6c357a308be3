//! Draws a history of edits, rollbacks and crashes, and sends it to three hosts: by `deploy`, by
//! `apply`, and to a standalone agent. After each step, each must have the files of a new host.
//!
//! `QUORATE_SEED` chooses another history.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use proptest::prelude::*;
use proptest::test_runner::{RngAlgorithm, TestRng};
use support::{Agent, PROGRAM, Said, StatusExt, Tree, tree, wait_for};

use crate::deploy::cluster::Cluster;
use crate::deploy::undoing::pair;

/// The spellings of each resource. An empty one leaves the resource out.
const RESOURCES: [(&str, &[&str]); 6] = [
    ("file", &["", "name: 'HOME/a', content: x", "name: 'HOME/a', content: y, mode: '0755'"]),
    ("file", &["", "name: 'HOME/b', content: y", "name: 'HOME/b', symlink: true, source: a"]),
    (
        "file",
        &["", "name: 'HOME/d/', state: exists", "name: 'HOME/d/', state: exists, mode: '0775'"],
    ),
    ("file", &["", "name: 'HOME/copy/', source: copy/, recurse: true"]),
    (
        "line",
        &["", "name: l, file: 'HOME/l', content: one", "name: l, file: 'HOME/l', content: two"],
    ),
    (
        "setting",
        &["", "name: a, file: 'HOME/s.ini', value: 1", "name: b, file: 'HOME/s.ini', value: 1"],
    ),
];
/// What the copied directory can contain.
const COPIED: [&str; 4] = ["x", "sub/y", "sub/deep/z", "empty/"];

#[derive(Clone, Debug)]
struct Version {
    resources: Vec<(&'static str, &'static str)>,
    copied: Vec<&'static str>,
}

struct World {
    random: TestRng,
    cluster: Cluster,
    standalone: Option<Agent>,
    /// The versions that were not rolled back, each with its deploy.
    versions: Vec<(Version, u64)>,
    steps: usize,
}

impl World {
    fn below(&mut self, limit: usize) -> usize {
        self.random.next_u32() as usize % limit
    }

    fn draw(&mut self) -> Version {
        let mut version = Version { resources: Vec::new(), copied: COPIED.to_vec() };
        for (kind, spellings) in RESOURCES {
            version.resources.push((kind, spellings[self.below(spellings.len())]));
        }
        version.resources.retain(|(_, fields)| !fields.is_empty());
        version.copied.retain(|_| self.below(2) == 0);
        version
    }

    /// Writes the directory first, because a standalone agent reads it when the site changes.
    fn write(&mut self, version: &Version) {
        let copy = self.cluster.directory().join("copy");
        drop(fs::remove_dir_all(&copy));
        fs::create_dir_all(&copy).expect("a folder");
        for name in &version.copied {
            if name.ends_with('/') {
                fs::create_dir_all(copy.join(name)).expect("a folder");
            } else {
                self.cluster.write(&format!("copy/{name}"), name);
            }
        }

        self.steps += 1;
        let mut text = "language: 3\ngraph: g\nresources:\n".to_owned();
        text += &format!("  noop: [{{name: step{}}}]\n", self.steps);
        for kind in ["file", "line", "setting"] {
            let own = version.resources.iter().filter(|it| it.0 == kind);
            let own = Vec::from_iter(own.map(|(_, fields)| format!("{{{fields}}}")));
            text += &format!("  {kind}: [{}]\n", own.join(", "));
        }
        let draft = self.cluster.path("", "draft");
        let text = self.cluster.fill(&text.replace("HOME", "OUT/{{ me.host }}"));
        fs::write(&draft, text).expect("a file");
        fs::rename(draft, self.cluster.directory().join("site.yaml")).expect("a rename");
    }

    fn state(&self, host: &str) -> PathBuf {
        self.cluster.path("state", host)
    }

    fn files(&self, host: &str) -> Tree {
        tree(&self.cluster.path(host, ""))
    }

    fn command(&self, host: &str, words: &[&str]) -> Command {
        fs::create_dir_all(self.cluster.path(host, "")).expect("a folder");
        let mut command = PROGRAM.command();
        command.args(words).args(["--hostname", host, "--prefix"]).arg(self.state(host));
        command.arg(self.cluster.directory().join("site.yaml"));
        command
    }

    /// The files of a host that gets only the present version.
    fn new_host(&self) -> Tree {
        let host = format!("new{}", self.steps);
        Said::run(&mut self.command(&host, &["apply", "--local"])).exits(0);
        self.files(&host)
    }

    fn apply(&mut self, crashes: bool) {
        if crashes {
            let before = self.files("once");
            let mut command = self.command("once", &["apply", "--local"]);
            let mut child = command.stdout(Stdio::null()).spawn().expect("a process");
            while child.try_wait().expect("a process").is_none() && self.files("once") == before {}
            child.kill().and_then(|()| child.wait()).expect("a process");
            remove_temporary_files(&self.cluster.path("once", ""));
        }

        let preview = Said::run(&mut self.command("once", &["apply", "--local", "--dry-run"]));
        let before = self.files("once");
        let result = Said::run(&mut self.command("once", &["apply", "--local"])).exits(0);
        let touched = touched(&before, &self.files("once"));
        assert_eq!(named_in(&preview.all(), "once"), touched, "{preview:?} {result:?}");
    }

    fn run(&mut self, crashes: bool) {
        if crashes && let Some(mut agent) = self.standalone.take() {
            agent.kill();
            remove_temporary_files(&self.cluster.path("alone", ""));
        }
        let (command, state) = (self.command("alone", &["run"]), self.state("alone"));
        let log = self.cluster.path("", &format!("log{}", self.steps));
        let agent = self.standalone.get_or_insert_with(|| Agent::spawn(command, state, log));
        let step = format!("noop[step{}]", self.steps);
        agent.until(|status| status.converged && status.resource(&step).is_some());
    }

    /// Runs a deploy or a rollback, and returns the deploy that h2 then runs.
    fn submit(&mut self, words: &[&str], crashes: bool) -> u64 {
        let before = self.files("h2");
        let preview = self.cluster.ask(&[words, &["--dry-run"]].concat()).exits(0);
        let answer = self.cluster.ask(&[words, &["--wait", "0", "--json"]].concat());
        let deploy = answer.json()["deploy"].as_u64();
        if crashes {
            self.cluster.agent("h2").until(|status| status.deploy_id() == deploy);
            self.cluster.kill("h2");
            remove_temporary_files(&self.cluster.path("h2", ""));
            self.cluster.start(&["h2"]);
        }
        self.cluster.agent("h2").until(|it| it.converged && it.deploy_id() == deploy);
        wait_for("the hosts", || (self.cluster.ask(&["status"]).code == 0).then_some(()));

        let touched = touched(&before, &self.files("h2"));
        assert_eq!(named_in(&preview.out, "h2"), touched, "{preview:?}");
        deploy.expect("a deploy")
    }

    fn step(&mut self) {
        let crashes = self.below(3) == 0;
        let rolls_back = self.versions.len() > 1 && self.below(3) == 0;
        if rolls_back {
            let kept = 1 + self.below(self.versions.len() - 1);
            self.versions.truncate(kept);
            let (version, deploy) = self.versions[kept - 1].clone();
            println!("rollback to {version:?}, with a crash: {crashes}");
            self.write(&version);
            self.submit(&["rollback", &deploy.to_string()], crashes);
        } else {
            let version = self.draw();
            println!("{version:?}, with a crash: {crashes}");
            self.write(&version);
            let deploy = self.submit(&["site", "--on", "h2"], crashes);
            self.versions.push((version, deploy));
        }
        self.run(crashes);
        self.apply(crashes);

        let wanted = self.new_host();
        for host in ["h2", "once", "alone"] {
            assert_eq!(self.files(host), wanted, "{host}");
        }
    }
}

/// A kill during any write can leave its temporary file.
fn remove_temporary_files(root: &Path) {
    for name in tree(root).into_keys().filter(|name| name.contains(".quorate-")) {
        fs::remove_file(root.join(name)).expect("a file");
    }
}

/// The names at the top of a host's folder below which something differs.
fn touched(before: &Tree, after: &Tree) -> BTreeSet<String> {
    let all = before.keys().chain(after.keys());
    let changed = all.filter(|name| before.get(*name) != after.get(*name));
    changed.map(|name| name.split('/').next().unwrap_or(name).to_owned()).collect()
}

/// The same names, for the resources of which a preview announces a change.
fn named_in(preview: &str, host: &str) -> BTreeSet<String> {
    // A crash can leave an entry in the ledger without its change.
    let changes = preview.lines().filter(|line| !line.ends_with("nothing to undo"));
    let preview = String::from_iter(changes);
    let resources = [
        (format!("/{host}/a]"), "a"),
        (format!("/{host}/b]"), "b"),
        (format!("/{host}/d/]"), "d"),
        (format!("/{host}/copy/"), "copy"),
        ("line[l]".to_owned(), "l"),
        ("setting[".to_owned(), "s.ini"),
    ];
    let named = resources.into_iter().filter(|(resource, _)| preview.contains(resource));
    named.map(|(_, name)| name.to_owned()).collect()
}

// tier: repeat with QUORATE_LONG=1
#[test]
#[ignore = "needs etcd"]
fn old_host_ends_as_a_new_one_and_previews_are_true() {
    let seed =
        std::env::var("QUORATE_SEED").map_or(1 + dice::seed_offset(), |seed| seed.parse().unwrap());
    println!("QUORATE_SEED={seed}");
    let random = TestRng::from_seed(RngAlgorithm::ChaCha, &seed.to_le_bytes().repeat(4));
    let cluster = pair();
    fs::create_dir_all(cluster.path("h2", "")).unwrap();
    let mut world = World { random, cluster, standalone: None, versions: Vec::new(), steps: 0 };
    for _ in 0..support::scaled(10, 60) {
        world.step();
    }
}
