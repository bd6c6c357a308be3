//! These tests kill `quorate deploy` or an agent in the middle of a deploy.

use std::fs;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use quorate::deploy;
use quorate::store::Store;
use serde_json::Value;

use crate::cluster::{Cluster, noise};
use crate::support::etcd::etcd;
use crate::support::host::WITH_FAULTS;
use crate::support::{Agent, LONG, wait_with};

/// The time limit for the next deploy after `quorate deploy` was killed. The etcd lease of the
/// killed command takes up to 30 s to expire. The limit adds 2 s to that.
const NEXT: Duration = Duration::from_secs(30 + 2);

#[test]
fn killed_upload_is_not_noticed_and_is_removed_by_the_next() {
    let cluster = Cluster::new();
    cluster.manages(&["motd"]);
    cluster.write("files/motd", "one");
    cluster.deploy(&[]).exits(0);
    let seen = || {
        let status = cluster.agent("h2").status();
        (status["deploy"].clone(), status["graph"].clone(), cluster.agent("h2").log())
    };
    let before = seen();
    cluster.write("files/motd", "two");
    fs::write(cluster.directory().join("files/more"), noise(12 << 20)).unwrap();
    let mut command = cluster.command(&[cluster.directory().to_str().unwrap()]);
    let mut upload = command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
    cluster.with_store(|store| async move {
        let pieces = deploy::data_prefix(Some(2));
        while store.keys(&pieces).await.expect("etcd answers").entries.is_empty() {
            assert!(matches!(upload.try_wait(), Ok(None)), "it ended before its first write");
        }
        upload.kill().expect("it is ours to kill");
        upload.wait().expect("it is ours to wait for");
    });
    let killed = Instant::now();
    assert_eq!(cluster.stored(), [vec![1], vec![1, 2]], "killed during the upload");
    fs::remove_file(cluster.directory().join("files/more")).unwrap();
    assert_eq!(seen(), before);
    cluster.deploy(&[]).exits(0).says("deploy 2  stored");
    println!("deployed again after {:?}", killed.elapsed());
    assert!(killed.elapsed() < NEXT, "{:?}", killed.elapsed());
    cluster.all_have("motd", "two");
    let [records, data] = cluster.stored();
    assert_eq!((&records, &data), (&vec![1, 2], &vec![1, 2]));
    let pieces = cluster.with_store(|store| async move {
        store.keys(&deploy::data_prefix(Some(2))).await.expect("etcd answers").entries.len()
    });
    assert_eq!(pieces, 1, "the others are removed");
}

/// The steps that an agent takes between seeing a new deploy and reporting its progress.
const STEPS: [&str; 5] =
    ["deploy-fetched", "deploy-saved", "deploy-loaded", "deploy-swapped", "deploy-recorded"];

/// Starts an agent that kills itself when it reaches `step`, but only if the file `armed` exists in
/// its folder.
fn start(cluster: &Cluster, step: &str) -> Agent {
    let (host, seed) = (cluster.host(step), cluster.hosts[0].client_url());
    let mut command = Command::new(WITH_FAULTS);
    command.args(["run", "--hostname", step, "--no-server", "--seeds", &seed, "--prefix"]);
    command.arg(host.state()).arg("empty").env("QUORATE_ETCD", etcd());
    command.env("QUORATE_FAULT", format!("{step}@{}", host.folder().join("armed").display()));
    host.spawn(command)
}

#[test]
fn killed_agent_runs_old_or_new_deploy_as_a_whole() {
    let names: Vec<&str> = [&["h1"][..], &STEPS].concat();
    let mut cluster = Cluster::of(&names);
    cluster.start(&["h1"]);
    for step in STEPS {
        cluster.agents.insert(step.to_owned(), start(&cluster, step));
    }
    cluster.all_converge();
    let files = ["a", "b", "c"];
    let write = |cluster: &Cluster, text: &str| {
        files.iter().for_each(|name| cluster.write(&format!("files/{name}"), text));
        cluster.manages(&files);
    };
    write(&cluster, "old");
    cluster.deploy(&[]).exits(0);
    for step in STEPS {
        fs::write(cluster.host(step).folder().join("armed"), "").unwrap();
    }
    write(&cluster, "new");
    // Do not wait for the hosts: their agents die before they finish the deploy.
    cluster.deploy(&["--wait", "0"]).says("deploy 2  stored");
    for step in STEPS {
        let mut agent = cluster.agents.remove(step).unwrap();
        assert_eq!(agent.exit_code(LONG), 137, "{step}: {}", agent.log());
        files.iter().for_each(|name| drop(fs::remove_file(cluster.path(step, name))));
    }
    // Kill h1, which runs the store. Each agent then has to use the deploy that it saved in its
    // state directory.
    cluster.kill("h1");
    for step in STEPS {
        cluster.agents.insert(step.to_owned(), start(&cluster, step));
    }
    for step in STEPS {
        let what = || format!("{step} has all files:\n{}", cluster.agent(step).log());
        let found = wait_with(LONG, what, || {
            let found = files.map(|name| cluster.file(step, name));
            found.iter().all(Option::is_some).then_some(found)
        });
        let is_new = step == "deploy-recorded";
        let wanted = if is_new { "new" } else { "old" };
        assert_eq!(found, files.map(|_| Some(wanted.to_owned())), "{step}");
        let status: Value = cluster.agent(step).status();
        assert_eq!(status["deploy"]["id"], if is_new { 2 } else { 1 }, "{step}");
    }
    cluster.start(&["h1"]);
    cluster.all_converge();
    files.iter().for_each(|name| cluster.all_have(name, "new"));
}
