//! Tests in which `quorate deploy` or a host rejects a deploy.

use std::fs;

use quorate_protocol::verdict::ProblemKind;

use crate::deploy::cluster::{Cluster, put, records};
use crate::deploy::verdicts::status_code;

#[test]
#[ignore = "needs etcd"]
fn mistakes_for_one_host_are_all_listed_and_store_nothing() {
    let cluster = Cluster::new();
    cluster.manages(&["motd"]);
    cluster.write("files/motd", "{{ me.nothing }}");
    for (text, places) in [
        // Mistakes in the graph file itself.
        (
            "graph: two\nresources:\n  net:\n  - name: x\n  file:\n  - name: /a\n    contnet: x\n",
            vec![(3, 3), (7, 5)],
        ),
        // A missing `source` file, a faulty template, and a duplicate resource.
        (
            "graph: two\nresources:\n  file:\n  - name: /a\n    source: files/none\n  - name: \
             /b\n    template: files/motd\n  noop:\n  - {name: x, hosts: [h2]}\n  - {name: x, \
             hosts: [h2]}\n",
            vec![(5, 13), (7, 15), (10, 12)],
        ),
    ] {
        cluster.write("h2.yaml", text);
        let (said, written) = cluster.written_during(|| cluster.deploy(&[]));
        let count = places.len();
        let end = format!("{count} errors in the directory; nothing was deployed");
        let mut said = said.exits(1).says(&end).says("for h2\n");
        for (line, column) in &places {
            said = said.says(&format!("h2.yaml:{line}:{column}\n"));
        }
        let found = cluster.deploy(&["--json"]).exits(1).json();
        let found = found["mistakes"].as_array().unwrap();
        let place = |one: &serde_json::Value| (one["line"].as_i64(), one["column"].as_i64());
        let mut found: Vec<_> = found.iter().map(place).collect();
        found.sort_unstable();
        let places = places.into_iter().map(|(line, column)| (Some(line), Some(column)));
        assert_eq!(found, places.collect::<Vec<_>>());
        assert_eq!(written, Vec::<String>::new());
    }
}

/// Starts a cluster in which h3 runs its own graph file and exports the file `a`. The host h2
/// collects `a`, using a rule from its own `--collect` file.
fn collecting() -> Cluster {
    let mut cluster = Cluster::of(&["h1", "h2", "h3"]);
    cluster.manages(&["motd"]);
    cluster.write("files/motd", "one");
    let rules = cluster.host("h2").folder().join("rules.yaml");
    fs::write(&rules, cluster.fill("collect:\n- {rule: mine, kind: file, into: OUT/h2/}\n"))
        .expect("a file");
    exports(&cluster, &["a"]);
    let own = cluster.host("h3").folder().join("own.yaml");
    cluster.start(&["h1"]);
    cluster.start_with("h2", &["--collect", rules.to_str().expect("a path in UTF-8"), "empty"]);
    cluster.start_with("h3", &["yaml", own.to_str().expect("a path in UTF-8")]);
    cluster.until("all are known", |states| {
        states.len() == 3 && states["h2"] == "converged" && states["h3"] == "own-file"
    });
    cluster.deploy(&[]).exits(0).says("h3        runs its own graph file");
    cluster.gets("h2", "a", "a");
    cluster
}

/// Writes a graph file for `h3` that exports files with these names.
fn exports(cluster: &Cluster, names: &[&str]) {
    let one = |name: &&str| format!("  - {{name: \"@@{name}\", content: {name}}}\n");
    let text: String = names.iter().map(one).collect();
    let folder = cluster.host("h3").folder();
    fs::write(folder.join("draft"), format!("graph: own\nresources:\n  file:\n{text}"))
        .expect("a file");
    fs::rename(folder.join("draft"), folder.join("own.yaml")).expect("a rename");
}

#[test]
#[ignore = "needs etcd"]
fn rejecting_host_keeps_its_graph_which_follows_exports() {
    let cluster = collecting();
    cluster.write("files/motd", "two");
    let clash = "collect:\n- {rule: mine, kind: file, into: OUT/h2/}\n";
    cluster.write("site.yaml", &(cluster.managing(&["motd"]) + clash));
    let said = cluster.deploy(&[]).exits(6).says("deploy 2  stored");
    said.says("h2        rejected, keeps deploy 1: ").says("h1        converged");
    assert_eq!(status_code(&cluster, "h2", ProblemKind::DeployRejected), 1);

    exports(&cluster, &["a", "b"]);
    cluster.gets("h2", "b", "b");
    assert_eq!(cluster.file("h2", "motd").as_deref(), Some("one"));
    // The next valid deploy clears the rejection.
    cluster.manages(&["motd"]);
    cluster.deploy(&[]).exits(0);
    assert_eq!(cluster.file("h2", "motd").as_deref(), Some("two"));
}

/// Writes an invalid graph for h2 directly to the store. Another version of `quorate deploy` could
/// store such a graph. The host h2 must reject the deploy, keep its previous graph, and continue to
/// collect.
#[test]
#[ignore = "needs etcd"]
fn host_rejects_stored_deploy_that_does_not_compile() {
    let cluster = collecting();
    let twice = "  noop:\n  - {name: x, hosts: [h2]}\n  - {name: x, hosts: [h2]}\n";
    let text = cluster.managing(&["motd"]) + twice;
    let files = [("site.yaml", &*text), ("files/motd", "two")];
    cluster.with_store(|store| async move { put(&store, records(2, &files)).await });
    cluster.until("h2 rejects it", |states| states["h2"] == "rejected");
    cluster.ask(&["status"]).says("h2        rejected, keeps deploy 1: ");
    exports(&cluster, &["a", "b"]);
    cluster.gets("h2", "b", "b");
    assert_eq!(cluster.file("h2", "motd").as_deref(), Some("one"));
    cluster.gets("h1", "motd", "two");
}

#[test]
#[ignore = "needs etcd"]
fn nothing_is_stored_if_all_hosts_run_their_own_files() {
    let mut cluster = Cluster::of(&["h1", "h2"]);
    for name in ["h1", "h2"] {
        let file = cluster.host(name).folder().join("own.yaml");
        fs::write(&file, "graph: own\n").unwrap();
        cluster.start_with(name, &["yaml", file.to_str().unwrap()]);
    }
    cluster.until("both are known", |states| {
        states.len() == 2 && states.values().all(|state| state == "own-file")
    });
    cluster.manages(&["motd"]);
    cluster.write("files/motd", "one");
    let (said, written) = cluster.written_during(|| cluster.deploy(&[]));
    assert_eq!(written, Vec::<String>::new());
    let err = said.exits(1).err;
    let line = err.split_once("quorate run ").expect("the line of this host").1.trim();
    assert!(line.ends_with(" empty") && line.contains("--hostname h1 "), "{err}");
    // The error suggests a `quorate run` command. That command must work.
    cluster.kill("h1");
    let words: Vec<String> = line.split(' ').map(str::to_owned).collect();
    let agent = cluster.host("h1").start_with(&words);
    support::host::healthy(&[&agent], 1);
    cluster.agents.insert("h1".to_owned(), agent);
    cluster.until("h1 follows deploys", |states| states["h1"] == "converged");
    cluster.deploy(&[]).exits(0);
    assert_eq!(cluster.file("h1", "motd").as_deref(), Some("one"));
}
