//! Tests that a host runs only an `undocmd` that somebody has confirmed.

use std::fs;
use std::process::Command;

use support::{PROGRAM, Said, StatusExt};

use crate::deploy::cluster::{Cluster, put, records};
use crate::deploy::sites::site;
use crate::deploy::undoing::{deploy, on_h1, pair};

const CONSENT: [&str; 2] = ["--confirm", "all"];
const DATABASE: &str = "exec: [{name: db, cmd: 'mkdir HOME/db', ifcmd: 'test ! -e HOME/db', \
                        undocmd: 'rm -r HOME/db', cwd: 'HOME', env: {B: '1', A: a} }]";

/// Two hosts whose first deploy has created a database with rows.
fn with_rows(keys: &str, resources: &str) -> Cluster {
    let cluster = pair();
    deploy(&cluster, keys, resources, &[]).exits(0);
    write_rows(&cluster);
    cluster
}

fn write_rows(cluster: &Cluster) {
    for host in ["h1", "h2"] {
        fs::write(cluster.path(host, "db/rows"), "orders").expect("a database");
    }
}

fn have_rows(cluster: &Cluster) -> [bool; 2] {
    ["h1", "h2"].map(|host| cluster.path(host, "db/rows").exists())
}

/// The flag that a command has advised.
pub(super) fn advised_flag(said: &Said) -> String {
    let text = said.all();
    let (_, rest) = text.split_once("--confirm ").expect("a flag");
    format!("--confirm={}", rest.split_whitespace().next().expect("a code"))
}

fn held_on_h2(cluster: &Cluster, deploy: u64) -> Option<usize> {
    cluster.agent("h2").until(|it| it.converged && it.deploy_id() == Some(deploy)).held_undos
}

#[test]
#[ignore = "needs etcd"]
fn outdated_copy_needs_consent_for_exactly_its_commands() {
    let cluster = with_rows("", DATABASE);
    let refused = deploy(&cluster, "", "", &["--on", "h1"]).exits(1);
    let for_h1 = advised_flag(&refused.says("/h1/db` to undo exec[db] on h1\n"));
    let answer = cluster.deploy(&[&for_h1, "--json"]).exits(1).says("other commands").json();
    assert_eq!(answer["undocmds"][1]["command"], cluster.fill("rm -r OUT/h2/db"));
    assert_eq!(cluster.stored()[0], [1]);

    let plan = cluster.plan(&[]).exits(0).says("will be undone; runs `rm -r ");
    let for_all = advised_flag(&plan);
    cluster.deploy(&[&for_all, "--steps", "1"]).exits(0);
    assert_eq!(have_rows(&cluster), [false, true]);
    cluster.deploy(&[&for_all, "--steps", "1,all"]).exits(0);
    assert_eq!(have_rows(&cluster), [false, false]);
}

#[test]
#[ignore = "needs etcd, needs script"]
fn deploy_asks_at_a_terminal() {
    if Command::new("script").arg("--version").output().is_err() {
        return support::skip("a test on a terminal needs `script`");
    }
    let cluster = with_rows("", DATABASE);
    site(&cluster, "");
    for (answer, code, stays) in [("", 1, true), ("y", 0, false)] {
        let line = r#"echo $ANSWER | script -qec '"$AGENT" deploy --prefix "$STATE" .' /dev/null"#;
        let mut command = Command::new("sh");
        command.args(["-c", line]).current_dir(cluster.directory()).env("SHELL", "/bin/sh");
        command
            .env("ANSWER", answer)
            .env("AGENT", PROGRAM)
            .env("STATE", cluster.host("h1").state());
        Said::run(&mut command).exits(code).says("Run these commands? [y/N]");
        assert_eq!(have_rows(&cluster), [stays; 2]);
    }
}

#[test]
#[ignore = "needs etcd"]
fn host_that_was_off_holds_an_undocmd_that_nobody_saw() {
    let mut cluster = with_rows("", DATABASE);
    // What was confirmed for an earlier database does not count.
    deploy(&cluster, "", "", &CONSENT).exits(0);
    deploy(&cluster, "", DATABASE, &[]).exits(0);
    write_rows(&cluster);
    cluster.stop("h2");
    let renamed = DATABASE.replace("name: db", "name: shop");
    deploy(&cluster, "", &renamed, &[]).exits(0);
    deploy(&cluster, "", &renamed.replace("mkdir", "mkdir -p"), &[]).exits(0);

    cluster.start(&["h2"]);
    assert_eq!(held_on_h2(&cluster, 5), Some(1));
    assert_eq!(have_rows(&cluster), [true, true]);
    cluster.all_converge();
    on_h1(&cluster, &["undo", "--on", "h2"]).says("it needs confirmation");
    on_h1(&cluster, &["undo", "--on", "h2", "--apply"]).exits(0);
    assert_eq!(held_on_h2(&cluster, 5), None);
    assert_eq!(have_rows(&cluster), [true, false]);
}

#[test]
#[ignore = "needs etcd"]
fn host_that_was_off_runs_a_confirmed_undocmd() {
    let mut cluster = with_rows("", DATABASE);
    cluster.stop("h2");
    deploy(&cluster, "", &DATABASE.replace("name: db", "name: shop"), &[]).exits(0);
    deploy(&cluster, "", "", &CONSENT).exits(0);
    deploy(&cluster, "", "noop: [{name: later}]", &[]).exits(0);

    cluster.start(&["h2"]);
    assert_eq!(held_on_h2(&cluster, 4), None);
    assert_eq!(have_rows(&cluster), [false, false]);
}

#[test]
#[ignore = "needs etcd"]
fn undocmd_of_an_older_deployer_is_held() {
    let cluster = with_rows("", DATABASE);
    let older = records(2, &[("site.yaml", "language: 2\ngraph: site\n")]);
    cluster.with_store(|store| async move { put(&store, older).await });
    assert_eq!(held_on_h2(&cluster, 2), Some(1));
    assert_eq!(have_rows(&cluster), [true, true]);
}

#[test]
#[ignore = "needs etcd"]
fn deploy_names_the_unmatched_name_that_causes_an_undo() {
    let on = |hosts: &str| DATABASE.replace("{name", &format!("{{hosts: {hosts}, name"));
    let groups = |text: &str| format!("groups: {{{text}}}");
    let cluster = with_rows(&groups("db: [h1, h2, planned]"), &on("{groups: db}"));
    for (members, hosts, name) in [
        ("db: [h1, h22], web: [w1]", "{groups: db}", "`h22`"),
        ("db: ['hh*']", "{groups: db}", "`hh*`"),
        ("", "[h1, h3]", "`h3`"),
        ("", "{labels: {role: bd}}", "bd}}`"),
    ] {
        let said = deploy(&cluster, &groups(members), &on(hosts), &[]).exits(1);
        said.says(&format!("{name} matches no host"));
    }
    let members = groups("db: [h1, planned], web: [w1]");
    let said = deploy(&cluster, &members, &on("{groups: db}"), &CONSENT).exits(0);
    assert!(!said.all().contains("check its spelling"), "{said:?}");
    assert_eq!(have_rows(&cluster), [true, false]);
}

#[test]
#[ignore = "needs etcd"]
fn named_rollback_has_a_plan_and_happens_once() {
    let cluster = with_rows("", DATABASE);
    deploy(&cluster, "", &format!("{DATABASE}, noop: [{{name: bad}}]"), &[]).exits(0);
    cluster.ask(&["rollback", "--from", "1"]).exits(1).says("the newest deploy is 2");
    cluster.ask(&["rollback", "--from", "2"]).exits(0).says("deploy 2  rolled back");

    let (plan, written) = cluster.written_during(|| {
        cluster.ask(&["rollback", "--from", "2"]).exits(0).says("already rolled back by");
        cluster.ask(&["rollback"]).exits(1).says("needs confirmation");
        assert_eq!(cluster.ask(&["rollback", "--dry-run", "--json"]).json()["rolls_back"][0], 1);
        cluster.ask(&["rollback", "--dry-run"]).exits(0).says("runs `rm -r ").says("--from 1")
    });
    assert_eq!(written, [""; 0]);
    cluster.ask(&["rollback", &advised_flag(&plan)]).exits(0);
    assert_eq!(have_rows(&cluster), [false, false]);
}

#[test]
#[ignore = "needs etcd"]
fn rollback_over_several_deploys_holds_what_it_did_not_show() {
    let cluster = pair();
    for resources in ["", DATABASE, ""] {
        deploy(&cluster, "gone: forget", resources, &[]).exits(0);
    }
    write_rows(&cluster);
    cluster.ask(&["rollback", "1"]).exits(6).says("undos are held");
    assert_eq!(have_rows(&cluster), [true, true]);
}

#[test]
#[ignore = "needs etcd"]
fn failed_step_holds_the_undocmd_of_its_new_command() {
    let cluster = pair();
    let failing = DATABASE.replace("}]", "}, {name: 'false'}]");
    let said = deploy(&cluster, "", &failing, &["--steps", "1,all"]).exits(6);
    said.says("held, because it needs confirmation: exec[db]: run `undocmd`");
    assert!(cluster.path("h1", "db").exists());
}

#[test]
#[ignore = "needs etcd"]
fn undocmd_with_an_output_is_confirmed_without_its_value() {
    let cluster = pair();
    let database = DATABASE.replace("rm -r", "env PW={{ outputs.pw }} rm -r");
    let resources = format!("{database}, output: [{{name: pw, value: hunter2}}]");
    deploy(&cluster, "", &resources, &[]).exits(0);
    write_rows(&cluster);

    let refused = deploy(&cluster, "", "", &[]).exits(1);
    assert!(!refused.all().contains("hunter2"));
    cluster.deploy(&[&advised_flag(&refused)]).exits(0);
    assert_eq!(have_rows(&cluster), [false, false]);
}

#[test]
#[ignore = "needs etcd"]
fn plan_says_what_stops_in_plain_words() {
    let mut cluster = pair();
    cluster.stop("h2");
    let old = "svc: [{name: postgresql, state: running}]";
    deploy(&cluster, "", old, &["--on", "h2"]).exits(0);
    let plan = deploy(&cluster, "", "svc: [{name: exim, state: stopped}]", &["--dry-run"]).exits(0);
    plan.says("will be undone; stops postgresql, unless it ran before").says("  stops exim\n");
}
