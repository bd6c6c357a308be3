//! These tests kill `quorate deploy` or an agent in the middle of a deploy.

use std::fs;
use std::process::Stdio;
use std::time::Instant;

use quorate_base::store::Store;
use quorate_exchange::deploys;
use support::{Agent, StatusExt, wait_with};

use crate::deploy::cluster::{Cluster, noise};

/// The steps that an agent takes between seeing a new deploy and reporting its progress.
const STEPS: [&str; 5] =
    ["deploy-fetched", "deploy-saved", "deploy-loaded", "deploy-swapped", "deploy-recorded"];

/// Starts an agent that kills itself when it reaches `step`, but only if the file `armed` exists in
/// its folder.
fn start(cluster: &Cluster, step: &str) -> Agent {
    let (host, seed) = (cluster.host(step), cluster.hosts[0].client_url());
    let state = host.state().display().to_string();
    let words = ["--hostname", step, "--no-server", "--seeds", &seed, "--prefix", &state, "empty"];
    let fault = format!("{step}@{}", host.path("armed").display());
    host.start_with_fault(&words.map(Into::into), Some(&fault))
}

// tier: quick
#[test]
#[ignore = "needs etcd"]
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
        assert_eq!(agent.exit_code(), 137, "{step}: {}", agent.log());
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
        let found = wait_with(what, || {
            let found = files.map(|name| cluster.file(step, name));
            found.iter().all(Option::is_some).then_some(found)
        });
        let is_new = step == "deploy-recorded";
        let wanted = if is_new { "new" } else { "old" };
        assert_eq!(found, files.map(|_| Some(wanted.to_owned())), "{step}");
        let id = cluster.agent(step).status().deploy_id();
        assert_eq!(id, Some(if is_new { 2 } else { 1 }), "{step}");
    }
    cluster.start(&["h1"]);
    cluster.all_converge();
    files.iter().for_each(|name| cluster.all_have(name, "new"));
}

mod timing {
    use support::assert_within;

    use super::*;

    // tier: long
    #[test]
    #[ignore = "needs etcd"]
    fn killed_upload_is_not_noticed_and_is_removed_by_the_next() {
        let cluster = Cluster::new();
        cluster.manages(&["motd"]);
        cluster.write("files/motd", "one");
        cluster.deploy(&[]).exits(0);
        let seen = || {
            let status = cluster.agent("h2").status();
            (status.deploy, status.graph, cluster.agent("h2").log())
        };
        let before = seen();
        cluster.write("files/motd", "two");
        fs::write(cluster.directory().join("files/more"), noise(12 << 20)).unwrap();
        let mut command = cluster.command(&[cluster.directory().to_str().unwrap()]);
        let mut upload = command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
        cluster.with_store(|store| async move {
            let pieces = deploys::data_prefix(Some(2));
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
        // The etcd lease of the killed command takes up to 30 s to expire.
        assert_within(30 + 2, "the next deploy", killed.elapsed());
        cluster.all_have("motd", "two");
        let [records, data] = cluster.stored();
        assert_eq!((&records, &data), (&vec![1, 2], &vec![1, 2]));
        let pieces = cluster.with_store(|store| async move {
            store.keys(&deploys::data_prefix(Some(2))).await.expect("etcd answers").entries.len()
        });
        assert_eq!(pieces, 1, "the others are removed");
    }
}
