//! Tests that the warnings and the states in the output of `quorate deploy` are true.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use quorate::ident::HostName;
use quorate_exchange::deploys;
use quorate_exchange::exports::records::keys;
use support::{PROGRAM, Said};

use crate::deploy::cluster::{Cluster, put, records};

/// Runs `quorate host label WORDS` on h1.
fn label(cluster: &Cluster, words: &[&str]) {
    let mut command = PROGRAM.command();
    command.args(["host", "label"]).args(words).arg("--prefix").arg(cluster.hosts[0].state());
    Said::run(&mut command).exits(0);
}

#[test]
#[ignore = "needs etcd"]
fn doubtful_files_get_warnings_before_they_are_stored() {
    let cluster = Cluster::before_second_deploy();
    let at = |name: &str| cluster.directory().join(name);
    cluster.write("key", "made up");
    for name in ["key", "files/motd"] {
        fs::set_permissions(at(name), fs::Permissions::from_mode(0o600)).unwrap();
    }
    fs::rename(at("site.yaml"), at("h1.yaml")).unwrap();
    fs::set_permissions(at("h1.yaml"), fs::Permissions::from_mode(0o644)).unwrap();
    cluster.write("h2.yml", "graph: two\n");
    cluster.write("compose.yml", "services: {}\n");
    for said in [cluster.plan(&[]), cluster.deploy(&[])] {
        let said = said.exits(0).says("every host can read it in the deploy: key;");
        let said = said.says("no host uses the graph file h2.yml; h2 looks for h2.yaml");
        assert!(!said.says("no graph file for h2, h3;").err.contains("compose.yml"));
    }
    cluster.deploy_from(&at("h2.yml"), &[]).exits(1).says("add `--on h2`");
    cluster.deploy_from(&at("h2.yml"), &["--on", "h2"]).exits(0);
    cluster.write("h1.yaml", "graph: g\nresources: {file: [{name: OUT/x, source: files}]}\n");
    cluster.deploy(&[]).exits(1).says("`source` names a directory");
}

#[test]
#[ignore = "needs etcd"]
fn error_in_the_old_deploy_does_not_block_its_correction() {
    let cluster = Cluster::new();
    ["h1", "h2", "h3"].into_iter().for_each(|host| label(&cluster, &[host, "role=web"]));
    cluster.write("site.yaml", &cluster.managing(&["motd"]).replace("source:", "template:"));
    cluster.write("files/motd", "{{ me.labels.role }}");
    cluster.deploy(&[]).exits(0);
    label(&cluster, &["h2", "role-"]);
    cluster.write("files/motd", "\n{{ me.labels.role | default('') == 1 }}");
    let said = cluster.deploy(&["--on", "role=web"]).exits(0).says("no errors for h1, h3\n");
    said.says("in the template files/motd, ").says("line 2");
    cluster.deploy(&["--on", "role=db"]).exits(1).says("--on role=db: matches no host");
}

#[test]
#[ignore = "needs etcd"]
fn check_fails_for_an_export_that_is_not_published() {
    let cluster = Cluster::new();
    let export = "{name: a, value: x, hidden: true, export: {set: {value: '{{ me.labels.ip }}'}}}";
    cluster.write("h2.yaml", &format!("graph: g\nresources: {{kv: [{export}]}}\n"));
    cluster.deploy(&[]).says("warning: on h2: ");
    cluster.ask(&["status", "--check"]).exits(6).says("an export is not applied or not published");
}

#[test]
#[ignore = "needs etcd"]
fn damaged_deploy_is_rolled_back_and_a_failed_one_is_listed() {
    let cluster = Cluster::before_second_deploy();
    cluster.also_runs(&[("h2", "exit 1")]);
    cluster.deploy(&[]).exits(6);
    let damage = vec![(deploys::data_key(2, 0), b"damaged".to_vec())];
    cluster.with_store(|store| async move { put(&store, damage).await });
    cluster.ask(&["rollback"]).exits(0).says("cannot compare with deploy 2");
    cluster.all_have("motd", "one");
    cluster.ask(&["list"]).exits(0).says("failed on h2; rolled back by");
}

#[test]
#[ignore = "needs etcd"]
fn rollback_to_damaged_files_is_refused_and_a_damaged_record_is_overcome() {
    let cluster = Cluster::before_second_deploy();
    cluster.deploy(&[]).exits(0);
    let damage = |key: String| {
        cluster.with_store(|store| async move { put(&store, vec![(key, b"{".to_vec())]).await });
    };
    damage(deploys::data_key(1, 0));
    cluster.ask(&["rollback"]).exits(1).says("would get deploy 1, whose files are damaged");
    damage(deploys::key(2));
    cluster.ask(&["rollback"]).exits(1).says("the record of deploy 2 is damaged");
    cluster.deploy(&[]).exits(0).says("deploy 3  stored");
}

#[test]
#[ignore = "needs etcd"]
fn steps_try_each_branch_meta_parameter_and_edge() {
    let cluster = Cluster::new();
    let graph = |meta: &str, edges: &str| {
        let file = "{name: OUT, template: t, meta: {noop: true}}";
        format!("{{graph: g, edges: [{edges}], resources: {{file: [{file}], noop: [{meta}]}}}}")
    };
    let second_step = |text: &str| cluster.deploy(&["--steps", "1,all"]).exits(0).says(text);
    cluster.write("site.yaml", &graph("{name: a}", ""));
    cluster.write("t", "{% if me.host != 'h1' %}new{% endif %}");
    second_step("step 2/3  h1, h2\n");
    let edge = "{from: {kind: noop, name: a}, to: {kind: file, name: OUT}}";
    cluster.write("site.yaml", &graph("{name: a}", edge));
    second_step("step 2/2  all hosts\n");
    cluster.write("site.yaml", &graph("{name: a}, {name: b, meta: {noop: true}}", edge));
    cluster.write("h3.yaml", &graph("{name: a}, {name: b}", edge));
    second_step("step 2/3  h1, h3\n");
}

#[test]
#[ignore = "needs etcd"]
fn host_with_other_content_under_the_same_number_has_not_converged() {
    let cluster = Cluster::before_second_deploy();
    let text = cluster.managing(&["motd"]);
    let files = [("site.yaml", &*text), ("files/motd", "two")];
    // This is the store after a restore, and a deploy that the hosts have missed.
    cluster.with_store(|store| async move { put(&store, records(1, &files)).await });
    cluster.until("all keep their deploy", |states| states.values().all(|it| it == "kept"));
    cluster.deploy(&[]).exits(0).says("deploy 2  stored");
    cluster.all_have("motd", "two");
}

#[test]
#[ignore = "needs etcd"]
fn false_number_in_a_report_does_not_end_deploys() {
    let cluster = Cluster::before_second_deploy();
    let report = format!(
        r#"{{"v":1,"generation":1,"exports":"","converged":true,
            "deploy":{{"follows":true,"id":{}}}}}"#,
        u64::MAX
    );
    let key = keys::convergence(&HostName::parse("h9").unwrap());
    cluster.with_store(|store| async move { put(&store, vec![(key, report.into())]).await });
    cluster.deploy(&[]).exits(0).says("deploy 2  stored");
    cluster.all_have("motd", "two");
}

#[test]
#[ignore = "needs etcd"]
fn busy_host_says_what_it_waits_for() {
    let cluster = Cluster::before_second_deploy();
    cluster.also_runs(&[("h2", "while test -d OUT -a ! -e OUT/h2/go; do sleep 0.05; done")]);
    cluster.deploy(&["--wait", "0"]).exits(6);
    let named = || cluster.ask(&["status"]).out.contains("not ready yet: exec[h2] is running");
    support::wait_with(|| format!("{:?}", cluster.ask(&["status"])), || named().then_some(()));
    fs::write(cluster.path("h2", "go"), "").unwrap();
}

#[test]
#[ignore = "needs etcd"]
fn check_fails_until_an_interrupted_deploy_is_finished() {
    let cluster = Cluster::before_second_deploy();
    cluster.also_runs(&[("h1", "while test -d OUT -a ! -e OUT/h1/go; do sleep 0.05; done")]);
    // The last step adds no host.
    let words = ["--on", "h1,h2", "--steps", "1,2,all", "site"];
    let mut command = cluster.command(&words).spawn().unwrap();
    cluster.gets("h1", "motd", "two");
    command.kill().unwrap();
    command.wait().unwrap();
    fs::write(cluster.path("h1", "go"), "").unwrap();
    cluster.all_converge();

    cluster.ask(&["status", "--check"]).exits(6).says("deploy 2 is unfinished");
    cluster.ask(&words).exits(0);
    cluster.ask(&["status", "--check"]).exits(0);
}

#[test]
#[ignore = "needs etcd"]
fn list_remembers_that_a_failed_deploy_has_converged() {
    let cluster = Cluster::before_second_deploy();
    cluster.also_runs(&[("h2", "test -e OUT/h2/go")]);
    cluster.deploy(&[]).exits(6);
    fs::write(cluster.path("h2", "go"), "").unwrap();
    support::quorate(&["retry", "--prefix", cluster.host("h2").state().to_str().unwrap()]).exits(0);
    cluster.all_converge();

    cluster.write("files/motd", "three");
    let mut command = cluster.command(&["--on", "all", "--wait", "5m"]);
    support::Said::run(command.current_dir(cluster.directory())).exits(0);
    cluster.all_have("motd", "three");
    let list = cluster.ask(&["list"]).says("converged late on h2");
    assert!(!list.out.contains("failed"), "{list:?}");
}
