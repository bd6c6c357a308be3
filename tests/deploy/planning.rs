//! A property test: what `quorate plan` and `quorate deploy rollback` announce is what
//! happens on disk. It draws random directories, target hosts and histories.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use proptest::prelude::*;
use proptest::strategy::ValueTree as _;
use proptest::test_runner::TestRunner;

use crate::deploy::cluster::Cluster;

const HOSTS: [&str; 3] = ["h1", "h2", "h3"];

/// How a graph declares one file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum File {
    Unmanaged,
    Absent,
    Content(u8),
    Source(u8),
    Template(u8),
}

/// The graph of one host. The `files` are in the directory `d/`, and `www/` is a copied directory.
#[derive(Clone, Debug)]
struct Graph {
    files: [File; 3],
    /// Whether `d/` and `www/` are purged. `None` if the directory is not managed.
    purges: [Option<bool>; 2],
    /// Whether a change of the first file refreshes a command.
    notifies: bool,
}

#[derive(Clone, Debug)]
struct Site {
    graphs: [Graph; 3],
    www: [Option<u8>; 3],
}

#[derive(Clone, Debug)]
enum Action {
    Deploy {
        site: Site,
        on: [bool; 3],
        in_steps: bool,
    },
    /// Undoes this many deploys.
    Rollback(usize),
}

fn action() -> impl Strategy<Value = Action> {
    let file = prop_oneof![
        2 => Just(File::Unmanaged),
        1 => Just(File::Absent),
        2 => (0..2_u8).prop_map(File::Content),
        1 => (0..2_u8).prop_map(File::Source),
        1 => (0..2_u8).prop_map(File::Template),
    ];
    let graph = (prop::array::uniform3(file), any::<([Option<bool>; 2], bool)>())
        .prop_map(|(files, (purges, notifies))| Graph { files, purges, notifies });
    let www = prop::array::uniform3(prop::option::weighted(0.6, 0..2_u8));
    let site = (prop::array::uniform3(graph), www).prop_map(|(graphs, www)| Site { graphs, www });
    let on = prop::array::uniform3(prop::bool::weighted(0.7));
    let deploy = (site, on, prop::bool::weighted(0.2));
    prop_oneof![
        3 => deploy.prop_map(|(site, on, in_steps)| Action::Deploy { site, on, in_steps }),
        1 => (1..3_usize).prop_map(Action::Rollback),
    ]
}

/// Files by their path below a host's folder.
type Disk = BTreeMap<String, String>;

impl Site {
    fn write(&self, cluster: &Cluster, serial: usize) {
        drop(fs::remove_dir_all(cluster.directory()));
        cluster.write("serial", &serial.to_string());
        for name in ["index", "index~", ".git/config"] {
            cluster.write(&format!("www/{name}"), "x");
        }
        for version in 0..2 {
            cluster.write(&format!("files/s{version}"), &format!("v{version}"));
            cluster.write(&format!("files/t{version}"), &format!("{{{{ me.host }}}} {version}"));
        }
        for (at, version) in self.www.iter().enumerate() {
            let link = cluster.directory().join(format!("www/w{at}"));
            if let Some(version) = version {
                std::os::unix::fs::symlink(format!("../files/s{version}"), link).expect("a link");
            }
        }
        for (host, graph) in HOSTS.iter().zip(&self.graphs) {
            cluster.write(&format!("{host}.yaml"), &graph.text(host));
        }
    }

    /// The content of each file that the host with this index manages. `None` means absent.
    fn managed(&self, host: usize) -> BTreeMap<String, Option<String>> {
        let graph = &self.graphs[host];
        let files = graph.files.iter().enumerate().filter_map(|(at, file)| {
            let content = match file {
                File::Unmanaged => return None,
                File::Absent => None,
                File::Content(version) | File::Source(version) => Some(format!("v{version}")),
                File::Template(version) => Some(format!("{} {version}", HOSTS[host])),
            };
            Some((format!("d/f{at}"), content))
        });
        let www = self.www.iter().enumerate().filter(|_| graph.purges[1].is_some());
        let www =
            www.filter_map(|(at, it)| Some((format!("www/w{at}"), Some(format!("v{}", (*it)?)))));
        files.chain(www).collect()
    }
}

impl Graph {
    fn text(&self, host: &str) -> String {
        let mut files = Vec::new();
        for (at, file) in self.files.iter().enumerate() {
            let field = match file {
                File::Unmanaged => continue,
                File::Absent => "state: absent".to_owned(),
                File::Content(version) => format!("content: v{version}"),
                File::Source(version) => format!("source: files/s{version}"),
                File::Template(version) => format!("template: files/t{version}"),
            };
            files.push(format!("{{name: OUT/{host}/d/f{at}, {field}}}"));
        }
        let own = format!("d/, state: exists, recurse: {}", self.purges[0] == Some(true));
        let starts = [&own, "www/, source: www/, recurse: true"];
        for (start, purge) in starts.iter().zip(self.purges) {
            let entry = |purge| format!("{{name: OUT/{host}/{start}, purge: {purge}}}");
            files.extend(purge.map(entry));
        }
        let edge = format!(
            "{{from: {{kind: file, name: OUT/{host}/d/f0}}, to: {{kind: exec, name: reload}}, \
             notify: true}}"
        );
        format!(
            "graph: g\nedges: [{}]\nresources:\n  file: [{}]\n  exec:\n  - {{name: reload, shell: \
             /bin/sh, cmd: 'echo >>OUT/{host}/log', refreshonly: true}}\n",
            if self.notifies && self.files[0] != File::Unmanaged { &edge } else { "" },
            files.join(", "),
        )
    }
}

fn disk(cluster: &Cluster, host: &str) -> Disk {
    let below = |folder: &'static str| {
        let entries = fs::read_dir(cluster.path(host, folder)).expect("a folder").flatten();
        entries.map(move |entry| format!("{folder}/{}", entry.file_name().to_string_lossy()))
    };
    let paths = below("d").chain(below("www")).chain(["log".to_owned()]);
    paths.map(|path| (path.clone(), cluster.file(host, &path).unwrap_or_default())).collect()
}

/// Extracts the announcements for one host from the text of a plan or a rollback. The keys are
/// paths below the host's folder, or `log` for a refresh.
fn announced(text: &str, folder: &Path, host: &str) -> BTreeMap<String, String> {
    let (start, mut is_meant) = (format!(" file[{}", folder.display()), false);
    let one = |line: &str| {
        if !line.starts_with(' ') {
            is_meant = line.split("  ").next()?.split(' ').any(|name| name == host);
        }
        if is_meant && line.contains("~ exec[reload]") && line.contains("refreshed by") {
            return Some(("log".to_owned(), String::new()));
        }
        let (mark, rest) = line.split_once(&start).filter(|_| is_meant)?;
        let (path, what) = rest.split_once(']')?;
        Some((path.to_owned(), format!("{} {}", mark.chars().last()?, what.trim())))
    };
    text.lines().filter_map(one).collect()
}

/// Compares the announcements with the disk of one host. `managed` has the files that the host
/// managed before. A rollback announces only what the host stops managing.
fn verify(
    said: &BTreeMap<String, String>,
    [before, after]: [&Disk; 2],
    managed: &BTreeMap<String, Option<String>>,
    is_plan: bool,
) -> Result<(), String> {
    let says = |path: &str, part: &str| said.get(path).is_some_and(|what| what.contains(part));
    for path in before.keys().chain(after.keys()).chain(said.keys()) {
        let (old, new) = (before.get(path), after.get(path));
        let (folder, name) = path.split_at(path.find('/').map_or(0, |at| at + 1));
        let is_named = says(path, "+") || says(path, "~");
        let is_right = match new {
            // Only the mode is left. The file stays managed, so the caller checks its content.
            _ if says(path, "no longer declares") => new.is_some(),
            _ if says(path, "left in place") => old == new,
            _ if says(path, "deleted by") => new.is_none(),
            _ if old == new || !is_plan => true,
            _ if path == "log" => said.contains_key("log"),
            Some(_) => is_named || says(folder, "+") || says(folder, &format!("{name} ")),
            None if matches!(managed.get(path), Some(Some(_))) => is_named,
            None => is_named || says(folder, "deletes all unmanaged"),
        };
        if !is_right {
            return Err(format!("{path} went from {old:?} to {new:?}"));
        }
    }
    let is_refreshed = before["log"] != after["log"];
    match said.contains_key("log") && before.get("d/f0") != after.get("d/f0") && !is_refreshed {
        true => Err("the announced refresh did not happen".to_owned()),
        false => Ok(()),
    }
}

// tier: repeat with QUORATE_LONG=1
#[test]
#[ignore = "needs etcd"]
fn plan_announces_what_happens_on_disk() {
    let cluster = Cluster::new();
    for folder in HOSTS.iter().flat_map(|host| ["d", "www"].map(|it| cluster.path(host, it))) {
        fs::create_dir_all(folder).unwrap();
    }
    let (mut runner, mut seen) = (TestRunner::deterministic(), BTreeSet::new());
    // The deploys that are not rolled back, each with its number and its target hosts.
    let mut active: Vec<(u64, Site, [bool; 3])> = Vec::new();
    let managed = |active: &[(u64, Site, [bool; 3])], host: usize| {
        let deploy = active.iter().rfind(|(.., on)| on[host]);
        deploy.map(|(_, site, _)| site.managed(host)).unwrap_or_default()
    };
    for serial in 0..support::scaled(30, 60) {
        let action = action().new_tree(&mut runner).unwrap().current();
        let before = [0, 1, 2].map(|host| (disk(&cluster, HOSTS[host]), managed(&active, host)));
        let text = match action.clone() {
            Action::Deploy { site, on, in_steps } if on.contains(&true) => {
                site.write(&cluster, serial);
                let names = HOSTS.iter().zip(on).filter_map(|(name, is)| is.then_some(*name));
                let names = names.collect::<Vec<_>>().join(",");
                let on_flags: &[&str] = if on == [true; 3] { &[] } else { &["--on", &names] };
                let plan = cluster.plan(on_flags).exits(0).out;
                let steps: &[&str] = if in_steps { &["--steps", "1,all"] } else { &[] };
                let done = cluster.deploy(&[on_flags, steps, &["--json"]].concat()).exits(0);
                active.push((done.json()["deploy"].as_u64().unwrap(), site, on));
                plan
            }
            Action::Rollback(count) if count < active.len() => {
                active.truncate(active.len() - count);
                let to = active[active.len() - 1].0.to_string();
                let words = ["rollback", &to];
                let said = cluster.ask(&words[..count]).exits(0);
                said.err
            }
            _ => continue,
        };
        for (at, (host, (before, was_managed))) in HOSTS.iter().zip(&before).enumerate() {
            let said = announced(&text, &cluster.path(host, ""), host);
            let (after, is_plan) = (disk(&cluster, host), matches!(action, Action::Deploy { .. }));
            let context = format!("action {serial} on {host}: {action:?}\n{text}");
            let verdict = verify(&said, [before, &after], was_managed, is_plan);
            assert_eq!(verdict, Ok(()), "{context}");
            for (path, content) in managed(&active, at) {
                assert_eq!(after.get(&path), content.as_ref(), "{path}, {context}");
            }
            assert!(!after.keys().any(|path| path.ends_with('~') || path.contains(".git")));
        }
        let kinds = ["left in place", "deleted by", "refreshed by", "deletes all", "rolled back"];
        seen.extend(kinds.into_iter().filter(|kind| text.contains(kind)));
    }
    assert_eq!(seen.len(), 5, "the history is too tame: {seen:?}");
}
