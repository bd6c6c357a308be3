//! Tests what follows from a site without any key about undos.

use std::fs;

use support::age::Age;
use support::{StatusExt, wait_for};

use crate::deploy::cluster::Cluster;
use crate::deploy::consent::advised_flag;
use crate::deploy::sites::site;
use crate::deploy::undoing::{deploy, on_h1, pair};

const FILE: &str = "file: [{name: 'HOME/f', content: x}]";
const RULE: &str = "collect: [{rule: all, hosts: [h1], kind: file, into: 'HOME/'}]";

/// Each of these hosts exports a file with its name.
fn exports(hosts: &str) -> String {
    format!("file: [{{name: '@@/{{{{ me.host }}}}', content: x, hosts: [{hosts}]}}]")
}

#[test]
#[ignore = "needs etcd"]
fn resource_from_before_the_ledger_stays() {
    let mut cluster = pair();
    deploy(&cluster, "", FILE, &[]).exits(0);
    cluster.stop("h2");
    fs::remove_dir_all(cluster.host("h2").state().join("undo")).unwrap();
    cluster.start(&["h2"]);
    cluster.all_converge();

    deploy(&cluster, "", "", &["--dry-run"]).exits(0).says("since before it had a ledger");
    cluster.deploy(&[]).exits(0);
    assert_eq!([cluster.file("h1", "f"), cluster.file("h2", "f")], [None, Some("x".into())]);
}

#[test]
#[ignore = "needs etcd"]
fn collected_file_goes_with_a_deploy_but_not_by_expiry() {
    let mut cluster = Cluster::new();
    deploy(&cluster, RULE, &exports("h1, h2, h3"), &[]).exits(0);
    cluster.gets("h1", "h3", "x");

    // The agent forgets the exports of a host that it no longer sees.
    cluster.stop("h3");
    cluster.with_store(|store| async move { expire(&store, "h3").await });
    cluster.agent("h1").until(|it| it.converged && it.resource("file[/h3]").is_none());
    deploy(&cluster, RULE, &exports("h1, h3"), &[]).exits(0);
    wait_for("the undo", || cluster.file("h1", "h2").is_none().then_some(()));
    assert_eq!(cluster.file("h1", "h3").unwrap(), "x");

    on_h1(&cluster, &["host", "remove", "h3", "--yes"]).exits(0);
    wait_for("the undo", || cluster.file("h1", "h3").is_none().then_some(()));
}

#[test]
#[ignore = "needs etcd"]
fn collected_file_moves_with_its_export() {
    let cluster = pair();
    for name in ["old", "new"] {
        let export = format!("file: [{{name: '@@f', path: /{name}, content: x, hosts: [h2]}}]");
        deploy(&cluster, RULE, &export, &[]).exits(0);
        cluster.gets("h1", name, "x");
    }
    wait_for("the undo", || cluster.file("h1", "old").is_none().then_some(()));
}

/// Deletes the exports of a host, as the end of their lease does.
async fn expire(store: &impl quorate_base::store::Store, host: &str) {
    let all = store.keys("/quorate/1/x/").await.expect("etcd answers").entries;
    let own = all.into_iter().filter(|entry| entry.key.contains(&format!("/{host}/")));
    let then = Vec::from_iter(own.map(|entry| quorate_base::store::Op::Delete { key: entry.key }));
    assert!(!then.is_empty());
    store.txn(quorate_base::store::Txn { when: Vec::new(), then }).await.expect("etcd answers");
}

#[test]
#[ignore = "needs etcd"]
fn rule_loses_its_result_only_with_consent() {
    let cluster = pair();
    deploy(&cluster, RULE, &exports("h2"), &[]).exits(0);
    cluster.gets("h1", "h2", "x");

    let misspelt = RULE.replace("kind:", "where: {name: /h22}, kind:");
    deploy(&cluster, &misspelt, &exports("h2"), &[]).exits(1).says("`expect: {min: 0}`");
    on_h1(&cluster, &["host", "remove", "h2", "--yes"]).exits(1).says("empties");
    deploy(&cluster, RULE, "", &[]).exits(1).says("empties");

    deploy(&cluster, &RULE.replace("kind:", "expect: {min: 0}, kind:"), "", &[]).exits(0);
    wait_for("the undo", || cluster.file("h1", "h2").is_none().then_some(()));
}

#[test]
#[ignore = "needs etcd, needs age"]
fn rollback_asks_for_an_old_secret_and_reaches_new_hosts() {
    let Some(age) = Age::key() else { return };
    let mut cluster = Cluster::of(&["h1", "h2"]);
    cluster.start(&["h1"]);
    let release = |cluster: &Cluster, release: &str, secret: &str| {
        let file =
            format!("{{name: 'HOME/f', mode: '0600', content: '{release} {{{{ vars.pw }}}}'}}");
        let secrets = "vars: {pw: }\noverrides: [{hosts: ['h*'], secrets: {pw: pw.age}}]";
        site(cluster, &format!("{secrets}\nresources: {{file: [{file}]}}"));
        age.encrypt(secret, &cluster.directory().join("pw.age"));
        cluster.deploy(&[&age.flag()]).exits(0);
    };
    cluster.agent("h1").until(|status| status.converged);
    release(&cluster, "one", "leaked");
    release(&cluster, "two", "fresh");

    // The third deploy has the same encrypted file as the second, and also a copy for h2.
    cluster.start(&["h2"]);
    cluster.agent("h2").until(|status| status.deploy_id().is_some());
    let text = fs::read_to_string(cluster.directory().join("site.yaml")).unwrap();
    cluster.write("site.yaml", &text.replace("two {{", "three {{"));
    cluster.deploy(&[&age.flag()]).exits(0);
    cluster.ask(&["rollback"]).exits(0);
    cluster.all_have("f", "two fresh");

    let refused = cluster.ask(&["rollback"]).exits(1).says("restores  the replaced secret");
    cluster.ask(&["rollback", &advised_flag(&refused), "--wait", "0"]);
    cluster.gets("h1", "f", "one leaked");
}
