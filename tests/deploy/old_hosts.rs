//! Draws a history of edits, labels, outputs, rollbacks and full disks for one host. After each
//! step, its files must have the bytes, the order, the modes and the attributes of a new host's.
//!
//! `QUORATE_SEED` chooses another history.

use std::collections::BTreeMap;
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use dice::Dice;
use rustix::fs::{XattrFlags, getxattr, setxattr};
use support::{PROGRAM, Said, StatusExt, tree, wait_for};

use crate::deploy::cluster::Cluster;
use crate::deploy::undoing::{on_h1, pair};

/// The texts that each line of the ordered file can have after its name. The first leaves it out.
const TEXTS: [&str; 5] = ["", "one", "two", "{{ me.labels.tier }}", "{{ outputs.value }}"];
const LINES: [&str; 4] = ["a", "b", "c", "d"];
/// The spellings of the resource for a file with an ACL, which every host has from the start.
const WITH_ACL: [(&str, &str); 4] = [
    ("noop", "name: nothing"),
    ("file", "name: 'HOME/acl', content: replaced"),
    ("line", "name: added, file: 'HOME/acl', content: added"),
    ("setting", "name: port, file: 'HOME/acl', value: 2"),
];
const MODES: [u32; 3] = [0o644, 0o755, 0o600];

const ACL_NAME: &str = "system.posix_acl_access";
/// `u::rw,u:12345:r,g::-,m::r,o::-` as the kernel stores it.
const ACL: [u8; 44] = [
    2, 0, 0, 0, 1, 0, 6, 0, 255, 255, 255, 255, 2, 0, 4, 0, 57, 48, 0, 0, 4, 0, 0, 0, 255, 255,
    255, 255, 16, 0, 4, 0, 255, 255, 255, 255, 32, 0, 0, 0, 255, 255, 255, 255,
];

/// The mode, the content and the ACL of each path.
type Files = BTreeMap<String, (u32, String, Vec<u8>)>;

#[derive(Clone, Debug)]
struct Version {
    texts: [&'static str; LINES.len()],
    with_acl: (&'static str, &'static str),
    /// The mode of the source of a copy.
    mode: u32,
}

/// A small file system, for as long as this value exists.
struct Disk(PathBuf);

impl Disk {
    fn mount(path: PathBuf) -> Option<Disk> {
        fs::create_dir_all(&path).expect("a folder");
        let mut mount = Command::new("mount");
        mount.args(["-t", "tmpfs", "-o", "size=256k,mode=755", "none"]).arg(&path);
        mount.output().is_ok_and(|ended| ended.status.success()).then(|| Disk(path))
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        drop(Command::new("umount").arg("--lazy").arg(&self.0).status());
    }
}

struct World {
    dice: Dice,
    /// It must go before the cluster's folder does.
    disk: Disk,
    cluster: Cluster,
    tier: String,
    /// The versions that were not rolled back.
    versions: Vec<Version>,
    steps: usize,
}

fn prepare_host(root: &Path) {
    fs::create_dir_all(root).expect("a folder");
    fs::write(root.join("ordered"), "theirs\n").expect("a file");
    fs::write(root.join("acl"), "port = 1\n").expect("a file");
    setxattr(root.join("acl"), ACL_NAME, &ACL, XattrFlags::empty()).expect("an ACL");
}

fn files(root: &Path) -> Files {
    let mut all = Files::new();
    for (name, (mode, content)) in tree(root) {
        let mut acl = vec![0; 256];
        let length = getxattr(root.join(&name), ACL_NAME, &mut acl[..]).unwrap_or(0);
        acl.truncate(length);
        all.insert(name, (mode, content, acl));
    }
    all
}

impl World {
    fn draw(&mut self) -> Version {
        Version {
            texts: LINES.map(|_| TEXTS[self.dice.index(TEXTS.len())]),
            with_acl: WITH_ACL[self.dice.index(WITH_ACL.len())],
            mode: MODES[self.dice.index(MODES.len())],
        }
    }

    fn write(&self, Version { texts, with_acl, mode }: &Version) {
        let mut resources = vec![
            ("noop", format!("name: step{}", self.steps)),
            ("output", "name: value, file: OUT/value".to_owned()),
            ("file", "name: 'HOME/copy', source: source".to_owned()),
            (with_acl.0, with_acl.1.to_owned()),
        ];
        for (name, text) in LINES.iter().zip(texts).filter(|(_, text)| !text.is_empty()) {
            let fields = format!("name: {name}, file: 'HOME/ordered', content: '{name} {text}'");
            resources.push(("line", fields));
        }

        let mut by_kind: BTreeMap<&str, String> = BTreeMap::new();
        for (kind, fields) in resources {
            *by_kind.entry(kind).or_default() += &format!("  - {{{fields}}}\n");
        }
        let mut text = "language: 3\ngraph: g\nresources:\n".to_owned();
        text.extend(by_kind.iter().map(|(kind, items)| format!("  {kind}:\n{items}")));
        self.cluster.write("site.yaml", &text.replace("HOME", "OUT/{{ me.host }}"));

        self.cluster.write("source", "copied");
        let source = self.cluster.directory().join("source");
        fs::set_permissions(source, Permissions::from_mode(*mode)).expect("a mode");
    }

    fn set_output(&self) {
        let draft = self.cluster.path("", "draft");
        fs::write(&draft, format!("value{}", self.steps)).expect("a file");
        fs::set_permissions(&draft, Permissions::from_mode(0o644)).expect("a mode");
        fs::rename(draft, self.cluster.path("", "value")).expect("a rename");
    }

    fn set_label(&mut self) {
        self.tier = format!("tier=tier{}", self.steps);
        on_h1(&self.cluster, &["host", "label", "h2", &self.tier]).exits(0);
    }

    fn deploy_new_version(&mut self) -> Said {
        let version = self.draw();
        println!("deploys {version:?}");
        self.write(&version);
        self.versions.push(version);
        self.cluster.deploy(&["--on", "h2", "--confirm", "all"])
    }

    /// The files of a host that gets only the present version, label and output.
    fn new_host(&self) -> Files {
        let host = format!("new{}", self.steps);
        let root = self.cluster.path(&host, "");
        prepare_host(&root);
        let mut command = PROGRAM.command();
        command.args(["apply", "--local", "--hostname", &host, "--label", &self.tier, "--prefix"]);
        command.arg(self.cluster.path("state", &host)).arg(self.cluster.directory());
        Said::run(&mut command).exits(0);
        files(&root)
    }

    /// Makes the change with this number.
    fn step(&mut self, change: usize) {
        self.steps += 1;
        match change {
            0 => self.set_label(),
            1 => self.set_output(),
            2 if self.versions.len() > 1 => {
                self.versions.pop();
                println!("rolls back");
                self.write(self.versions.last().expect("one is left"));
                self.cluster.ask(&["rollback", "--confirm", "all"]).exits(0);
            }
            3 => {
                println!("the disk is full");
                let filler = self.disk.0.join("filler");
                assert!(fs::write(&filler, vec![0; 1 << 20]).is_err(), "the disk has room");
                self.deploy_new_version();
                fs::remove_file(filler).expect("a file");
            }
            _ => drop(self.deploy_new_version().exits(0)),
        }

        // A label, an output and a retry have no command that would wait for them.
        let wanted = self.new_host();
        let what = format!("step {} to end with {wanted:?}", self.steps);
        wait_for(&what, || (files(&self.disk.0) == wanted).then_some(()));
        let status = self.cluster.agent("h2").until(|it| it.converged && it.errors().is_empty());
        assert_eq!(status.held_undos, None);
    }
}

// tier: repeat with QUORATE_LONG=1
#[test]
#[ignore = "needs etcd, needs root"]
fn old_host_has_the_order_modes_and_acls_of_a_new_one() {
    let seed =
        std::env::var("QUORATE_SEED").map_or(1 + dice::seed_offset(), |seed| seed.parse().unwrap());
    println!("QUORATE_SEED={seed}");
    let cluster = pair();
    let Some(disk) = Disk::mount(cluster.path("h2", "")) else {
        return support::skip("needs root, to mount a small disk");
    };
    prepare_host(&disk.0);

    let (dice, tier) = (Dice::new(seed), String::new());
    let mut world = World { dice, disk, cluster, tier, versions: Vec::new(), steps: 0 };
    world.set_label();
    world.set_output();
    // Each kind of change comes once, before the dice choose.
    for change in [4, 4, 0, 1, 2, 3] {
        world.step(change);
    }
    for _ in 0..support::scaled(6, 60) {
        let change = world.dice.index(7);
        world.step(change);
    }
}
