//! Tests that hosts keep their deployed graphs when the cluster loses its quorum or the store loses
//! its content.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use quorate_agent::api::socket::{self, Accept};
use support::StatusExt;
use support::etcd::etcd;

use crate::deploy::cluster::Cluster;

#[test]
#[ignore = "needs etcd"]
fn restarted_host_applies_its_deploy_without_a_quorum() {
    let mut cluster = Cluster::of_voters();
    cluster.manages(&["motd"]);
    cluster.write("files/motd", "one");
    cluster.deploy(&[]).exits(0);
    cluster.kill("h2");
    cluster.kill("h3");
    cluster.agent("h1").until(|status| status.lacks_quorum());
    cluster.write("files/motd", "two");
    cluster.deploy(&[]).exits(1).says("the store is unavailable");
    cluster.kill("h1");
    fs::remove_file(cluster.path("h1", "motd")).unwrap();
    let agent = cluster.hosts[0].start(&[]);
    cluster.agents.insert("h1".to_owned(), agent);
    cluster.gets("h1", "motd", "one");
    for at in [1, 2] {
        let host = &cluster.hosts[at];
        let agent = host.start(&[&cluster.hosts[0]]);
        cluster.agents.insert(cluster.hosts[at].name.clone(), agent);
    }
    cluster.all_converge();
    assert_eq!(cluster.stored(), [vec![1], vec![1]]);
    cluster.all_have("motd", "one");
}

/// An external etcd that listens on the client URL of a host.
pub(super) struct Etcd {
    child: Child,
    folder: PathBuf,
    port: u16,
}

impl Etcd {
    pub(super) fn start(folder: &Path, port: u16) -> Etcd {
        let url = |port: u16| format!("http://127.0.0.1:{port}");
        let (client, peer) = (url(port), url(port + 1));
        let mut command = Command::new(etcd());
        command.args(["--name", "one", "--data-dir"]).arg(folder.join("data"));
        command.args(["--listen-client-urls", &client, "--advertise-client-urls", &client]);
        command.args(["--listen-peer-urls", &peer, "--initial-advertise-peer-urls", &peer]);
        command.args(["--initial-cluster", &format!("one={peer}")]);
        let child =
            command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().expect("etcd starts");
        Etcd { child, folder: folder.to_owned(), port }
    }

    /// Stops etcd, replaces its data with a copy of the directory `before`, and starts etcd again.
    /// With `None`, etcd starts without data.
    pub(super) fn restart_with(&mut self, before: Option<&Path>) {
        self.end();
        let data = self.folder.join("data");
        fs::remove_dir_all(&data).expect("its data");
        if let Some(before) = before {
            copy(before, &data);
        }
        *self = Etcd::start(&self.folder.clone(), self.port);
    }

    /// Stops etcd, copies its data to the new directory `backup`, and starts etcd again.
    pub(super) fn back_up(&mut self, backup: &Path) {
        self.end();
        copy(&self.folder.join("data"), backup);
        *self = Etcd::start(&self.folder.clone(), self.port);
    }

    fn end(&mut self) {
        self.child.kill().expect("it is ours to kill");
        self.child.wait().expect("it is ours to wait for");
    }
}

impl Drop for Etcd {
    fn drop(&mut self) {
        self.end();
    }
}

fn copy(from: &Path, to: &Path) {
    let done = Command::new("cp").arg("-r").args([from, to]).status().expect("cp runs");
    assert!(done.success());
}

#[test]
#[ignore = "needs etcd"]
fn emptied_or_restored_store_takes_no_graph_from_a_host() {
    let mut cluster = Cluster::of(&["h1", "h2"]);
    let (folder, port) = (cluster.hosts[0].folder().to_owned(), cluster.hosts[0].client);
    let mut store = Etcd::start(&folder, port);
    for host in &cluster.hosts {
        let agent = host.client(&[&cluster.hosts[0]], &["empty"]);
        cluster.agents.insert(host.name.clone(), agent);
    }
    cluster.all_converge();
    cluster.manages(&["motd"]);
    let deploy = |cluster: &Cluster, text: &str, id: u64| {
        cluster.write("files/motd", text);
        cluster.deploy(&[]).exits(0).says(&format!("deploy {id}  stored"));
        cluster.all_have("motd", text);
    };
    deploy(&cluster, "one", 1);
    let old = folder.join("old");
    store.back_up(&old);
    cluster.all_converge();
    deploy(&cluster, "two", 2);
    for (before, next) in [(Some(&*old), 3), (None, 4)] {
        store.restart_with(before);
        cluster.until("the hosts have noticed it", |states| {
            states.len() == 2 && states.values().all(|state| state == "kept")
        });
        for host in &cluster.hosts {
            let text = cluster.file(&host.name, "motd").unwrap();
            fs::remove_file(cluster.path(&host.name, "motd")).unwrap();
            cluster.gets(&host.name, "motd", &text);
        }
        deploy(&cluster, &format!("the next is {next}"), next);
    }
    for host in &cluster.hosts {
        let log = cluster.agent(&host.name).log();
        let applied = log.lines().filter(|line| line.contains("deploy applied"));
        let ids: Vec<&str> = applied.filter_map(|line| line.split("id=").nth(1)).collect();
        assert_eq!(ids, ["1", "2", "3", "4"], "{log}");
        assert!(!log.contains("this host is no longer part of any deploy"), "{log}");
    }
}

#[test]
#[ignore = "needs etcd"]
fn restarted_host_keeps_a_rollback_that_the_store_has_lost() {
    let mut cluster = Cluster::of(&["h1"]);
    let backup = cluster.hosts[0].folder().join("backup");
    let mut store = Etcd::start(cluster.hosts[0].folder(), cluster.hosts[0].client);
    let start = |cluster: &mut Cluster| {
        let agent = cluster.hosts[0].client(&[&cluster.hosts[0]], &["empty"]);
        cluster.agents.insert("h1".to_owned(), agent);
    };
    start(&mut cluster);
    cluster.all_converge();
    cluster.manages(&["motd"]);
    for text in ["good", "bad"] {
        cluster.write("files/motd", text);
        cluster.deploy(&[]).exits(0);
    }
    store.back_up(&backup);
    cluster.all_converge();
    cluster.ask(&["rollback"]).exits(0);

    cluster.kill("h1");
    store.restart_with(Some(&backup));
    start(&mut cluster);
    cluster.agent("h1").until(|status| status.converged && status.deploy_id().is_some());
    cluster.all_have("motd", "good");

    let state = cluster.hosts[0].path("state");
    socket::ask_to_accept(&state, Accept::Store).unwrap();
    cluster.gets("h1", "motd", "bad");
}

#[test]
#[ignore = "needs etcd"]
fn restored_store_does_not_reuse_a_number() {
    let mut cluster = Cluster::of(&["h1"]);
    let backup = cluster.hosts[0].folder().join("backup");
    let mut store = Etcd::start(cluster.hosts[0].folder(), cluster.hosts[0].client);
    let start = |cluster: &mut Cluster| {
        let agent = cluster.hosts[0].client(&[&cluster.hosts[0]], &["empty"]);
        cluster.agents.insert("h1".to_owned(), agent);
        cluster.all_converge();
    };
    start(&mut cluster);
    store.back_up(&backup);
    cluster.all_converge();
    cluster.manages(&["motd"]);
    cluster.write("files/motd", "one");
    cluster.deploy(&[]).exits(0);
    cluster.ask(&["rollback"]).exits(0);

    cluster.kill("h1");
    store.restart_with(Some(&backup));
    start(&mut cluster);
    cluster.deploy(&[]).exits(0).says("deploy 2  stored");
}
