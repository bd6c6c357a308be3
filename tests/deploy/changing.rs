//! Tests the first deploy, repeated and simultaneous deploys, deploys to only some hosts, and
//! rollbacks.

use crate::deploy::cluster::{Cluster, put, records};

// tier: quick
#[test]
#[ignore = "needs etcd"]
fn second_deploy_runs_only_resources_of_changed_files() {
    let cluster = Cluster::new();
    cluster.manages(&["motd", "issue"]);
    cluster.write("files/motd", "one");
    cluster.write("files/issue", "same");
    cluster.deploy(&[]).exits(0);
    let hosts = ["h1", "h2", "h3"];
    let since = |name| hosts.map(|host| cluster.since(host, name));
    let before = [since("motd"), since("issue")];
    cluster.write("files/motd", "two");
    // The command also works if git is not installed.
    let mut command = cluster.command(&[cluster.directory().to_str().unwrap()]);
    let output = command.env("PATH", "").output().unwrap();
    assert_eq!(output.status.code(), Some(0), "{output:?}");
    cluster.all_have("motd", "two");
    assert_eq!(since("issue"), before[1], "its file is the same");
    let other = since("motd").iter().zip(&before[0]).all(|(now, before)| now != before);
    assert!(other, "its file differs");
}

#[test]
#[ignore = "needs etcd"]
fn equal_directory_is_not_stored_again() {
    let cluster = Cluster::new();
    cluster.manages(&["motd"]);
    cluster.write("files/motd", "one");
    cluster.deploy(&[]).exits(0);
    let (said, written) = cluster.written_during(|| cluster.deploy(&[]));
    said.exits(0).says("nothing to deploy");
    assert_eq!(written, Vec::<String>::new());
}

#[test]
#[ignore = "needs etcd"]
fn simultaneous_deploys_get_consecutive_numbers() {
    let cluster = Cluster::new();
    let graph = cluster.managing(&["motd"]);
    let files = [("site.yaml", &*graph), ("files/motd", "41")];
    cluster.with_store(|store| async move { put(&store, records(41, &files)).await });
    cluster.all_converge();
    let directories = ["a", "b", "c", "d"].map(|name| {
        let directory = cluster.directory().join(name);
        cluster.write(&format!("{name}/site.yaml"), &graph);
        cluster.write(&format!("{name}/files/motd"), name);
        directory
    });
    let [a, b, c, d] = &directories;
    let both = |one, other, words: &[&str]| {
        std::thread::scope(|scope| {
            let one = scope.spawn(|| cluster.deploy_from(one, words));
            let other = cluster.deploy_from(other, words);
            let mut both = [one.join().unwrap(), other];
            both.sort_by(|a, b| (a.code, &a.err).cmp(&(b.code, &b.err)));
            both
        })
    };
    let [first, second] = both(a, b, &[]).map(|said| said.exits(0).err);
    let stored =
        |id: u64| [&first, &second].iter().any(|err| err.contains(&format!("{id}  stored")));
    assert!(stored(42) && stored(43), "{first}{second}");
    let [first, second] = both(c, d, &["--after", "43"]);
    first.exits(0).says("deploy 44  stored");
    second
        .exits(1)
        .says("the newest deploy is 44 (by ")
        .says("), but the command expected deploy 43");
    assert_eq!(cluster.stored()[0], [41, 42, 43, 44]);
}

#[test]
#[ignore = "needs etcd"]
fn rollback_after_partial_deploy_changes_only_that_part() {
    let cluster = Cluster::new();
    cluster.manages(&["motd"]);
    cluster.write("files/motd", "one");
    cluster.deploy(&[]).exits(0);
    let others = || ["h1", "h3"].map(|host| cluster.since(host, "motd"));
    let before = others();
    cluster.write("files/motd", "two");
    cluster.deploy(&["--on", "h2"]).exits(0);
    assert_eq!(cluster.file("h2", "motd").as_deref(), Some("two"));
    cluster.ask(&["rollback"]).exits(0).says("deploy 2  rolled back");
    cluster.all_have("motd", "one");
    assert_eq!(others(), before, "they had nothing to do");
    let (said, written) = cluster.written_during(|| cluster.deploy(&[]));
    said.exits(1).says("these files match deploy 2").says("--again");
    assert_eq!(written, Vec::<String>::new());
    cluster.deploy(&["--again"]).exits(0).says("deploy 3  stored");
    cluster.all_have("motd", "two");
}

#[test]
#[ignore = "needs etcd"]
fn plan_shows_what_a_dropped_export_removes_elsewhere() {
    let cluster = Cluster::new();
    cluster.manages(&[]);
    let export = "graph: one\nresources:\n  file:\n  - name: \"@@web\"\n    content: x\n";
    cluster.write("h1.yaml", export);
    let collect = "graph: two\ncollect:\n- {rule: r, kind: file, into: OUT/h2/, gone: remove, \
                   allow: [remove]}\n";
    cluster.write("h2.yaml", collect);
    cluster.write("site.yaml", "graph: site\n");
    cluster.deploy(&[]).exits(0);
    assert_eq!(cluster.file("h2", "web").as_deref(), Some("x"));
    cluster.write("h1.yaml", "graph: one\n");
    let (said, written) = cluster.written_during(|| cluster.plan(&[]));
    let line = "h2        - file[web]  removed, because no host exports it";
    assert_eq!(said.exits(0).out.lines().nth(1), Some(line));
    assert_eq!(written, Vec::<String>::new());
    cluster.deploy(&["--after", "1"]).exits(0);
    assert_eq!(cluster.file("h2", "web"), None);
}

#[test]
#[ignore = "needs etcd"]
fn small_deploy_is_one_transaction_without_a_lock() {
    let cluster = Cluster::before_second_deploy();
    let (_, written) = cluster.written_during(|| cluster.deploy(&[]).exits(0));
    assert_eq!(
        written,
        [quorate_exchange::deploys::data_key(2, 0), quorate_exchange::deploys::key(2)]
    );
}

#[test]
#[ignore = "needs etcd"]
fn damaged_previous_deploy_does_not_prevent_the_next() {
    let cluster = Cluster::before_second_deploy();
    let damaged = vec![(quorate_exchange::deploys::data_key(1, 0), b"damaged".to_vec())];
    cluster.with_store(|store| async move { put(&store, damaged).await });
    cluster.deploy(&[]).exits(0);
    cluster.all_have("motd", "two");
}

#[test]
#[ignore = "needs etcd"]
fn entry_for_no_host_causes_a_warning() {
    let cluster = Cluster::before_second_deploy();
    assert!(!cluster.plan(&[]).exits(0).err.contains("warning"));
    cluster.also_runs(&[("h8", "true"), ("h9", "true")]);
    let warning = "warning: site.yaml:8: no host matches the `hosts` setting of exec[h8] and of 1 \
         other resource";
    cluster.plan(&[]).exits(0).says(warning);
    cluster.deploy(&[]).exits(0).says(warning);
}

#[test]
#[ignore = "needs etcd"]
fn failed_deploy_says_that_it_stays_active() {
    let cluster = Cluster::before_second_deploy();
    cluster.also_runs(&[("h2", "false")]);
    cluster.deploy(&[]).exits(6).says("deploy 2 stays active; to undo it");
}

#[test]
#[ignore = "needs etcd"]
fn rollback_advice_names_the_hosts_left_without_a_deploy() {
    let cluster = Cluster::new();
    cluster.write("files/motd", "one");
    cluster.also_runs(&[("h2", "false")]);
    let said =
        cluster.deploy(&["--on", "h2"]).exits(6).says("deploy 1 stays active; fix the cause");
    said.says("the hosts would manage nothing if you run `quorate deploy rollback --from 1`");

    cluster.also_runs(&[("h1", "false")]);
    let said = cluster.deploy(&[]).exits(6).says("deploy 2 stays active");
    said.says("had no earlier deploy, and would manage nothing after a rollback");
}

#[test]
#[ignore = "needs etcd"]
fn rollback_of_the_last_deploy_causes_a_warning() {
    let cluster = Cluster::before_second_deploy();
    cluster.ask(&["rollback"]).exits(0).says("warning: no deploy is left");
    cluster.ask(&["status"]).says("all deploys were rolled back");
}

#[test]
#[ignore = "needs etcd"]
fn plan_names_the_changed_files_of_a_directory() {
    let cluster = Cluster::before_second_deploy();
    let copy = "{name: OUT/h1/www/, source: www/, recurse: true, hosts: [h1]}";
    cluster.write("site.yaml", &format!("graph: site\nresources:\n  file: [{copy}]\n"));
    ["www/a", "www/b/c", "www/same"].iter().for_each(|name| cluster.write(name, "one"));
    cluster.deploy(&[]).exits(0);
    ["www/a", "www/d"].iter().for_each(|name| cluster.write(name, "two"));
    std::fs::remove_dir_all(cluster.directory().join("www/b")).unwrap();
    cluster.plan(&[]).exits(0).says("source: b/c removed, a changed, d added\n");
}

#[test]
#[ignore = "needs etcd"]
fn template_of_a_rule_that_fails_on_a_host_fails_the_deploy() {
    let cluster = Cluster::before_second_deploy();
    let graph = "graph: site\nresources:\n  kv: [{name: k, value: v, hidden: true, export: true}]\n\
        collect:\n- {rule: r, hosts: [h2], kind: kv, gather: {kind: file, name: all, \
        path: OUT/h2/all, content: '{% for e in exports %}{{ e.host_labels.ip }}{% endfor %}'}}\n";
    cluster.write("site.yaml", graph);
    // Ignore the exit code. The template fails only after h2 has received an export. Until then, h2
    // may report success.
    cluster.deploy(&[]).says("deploy 2  stored");
    cluster.until("h2 fails", |states| states["h2"] == "failed");
    cluster.deploy(&[]).exits(6).says("h2        1 resource failed: file[all]");
}

#[test]
#[ignore = "needs etcd"]
fn sealed_field_in_a_deploy_causes_a_warning() {
    let cluster = Cluster::before_second_deploy();
    let file = "{name: /pw, content: pw, hidden: true, export: {to: [h1], seal: [content]}}";
    cluster.write("h2.yaml", &format!("graph: site\nresources:\n  file: [{file}]\n"));
    let warning = "warning: h2.yaml:3: `seal` does not protect file[/pw] here";
    cluster.plan(&[]).exits(0).says(warning);
}

mod timing {
    use support::{assert_within, timed};

    use super::*;

    // tier: long
    #[test]
    #[ignore = "needs etcd"]
    fn deploy_reaches_three_hosts_within_two_seconds() {
        let cluster = Cluster::of_voters();
        cluster.manages(&["motd"]);
        cluster.write("files/motd", "welcome");
        // A damaged `.git` must not affect the deploy.
        cluster.write(".git/HEAD", "nothing");
        let (said, took) = timed(|| cluster.deploy(&[]).exits(0));
        cluster.all_have("motd", "welcome");
        said.says("checked   2 files").says("deploy 1  stored").says("h1 h2 h3  converged");
        assert_within(2, "the deploy", took);
    }
}
