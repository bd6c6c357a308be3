//! Tests what deploys and rollbacks undo, and when a host holds that.

use std::fs;

use support::{Said, StatusExt, quorate, tree, wait_for};

use crate::deploy::cluster::Cluster;
use crate::deploy::consent::advised_flag;
use crate::deploy::sites::site;

pub(crate) fn pair() -> Cluster {
    let mut cluster = Cluster::of(&["h1", "h2"]);
    cluster.start(&["h1", "h2"]);
    cluster.all_converge();
    cluster
}

/// Runs `quorate WORDS` on h1.
pub(crate) fn on_h1(cluster: &Cluster, words: &[&str]) -> Said {
    quorate(&[words, &["--prefix", cluster.host("h1").state().to_str().expect("text")]].concat())
}

pub(crate) fn deploy(cluster: &Cluster, key: &str, resources: &str, flags: &[&str]) -> Said {
    site(cluster, &format!("{key}\nresources: {{{resources}}}\n"));
    cluster.deploy(flags)
}

fn count(cluster: &Cluster, host: &str) -> usize {
    tree(&cluster.path(host, "")).len()
}

#[test]
#[ignore = "needs etcd"]
fn rollback_undoes_only_what_its_deploy_has_done() {
    let mut cluster = pair();
    let base = "{name: 'HOME/base', content: x}, {name: 'HOME/d/', source: d/, recurse: true}";
    cluster.write("d/good", "x");
    let left = "{name: 'HOME/left', content: x}, {name: 'HOME/f', content: \"a = 1\\nb\\nc\\n\"}";
    deploy(&cluster, "gone: forget", &format!("file: [{base}, {left}]"), &[]).exits(0);
    deploy(&cluster, "gone: forget", &format!("file: [{base}]"), &[]).exits(0);
    let before = tree(&cluster.path("", ""));
    cluster.write("d/bad", "x");
    let resources = format!(
        "file: [{}, {{name: 'HOME/left', state: absent}}, \
         {{name: 'HOME/own', content: x, gone: forget}}], exec: [{{name: 'true'}}], \
         line: [{{name: 'HOME/f', content: b, state: absent}}], \
         setting: [{{name: a, file: 'HOME/f', state: absent}}]",
        base.replace("content: x", "content: y, mode: '0600'")
    );
    deploy(&cluster, "gone: forget", &resources, &[]).exits(0);
    cluster.all_have("f", "c\n");
    // h2 misses the rollback, and returns after the next deploy.
    cluster.kill("h2");
    let said = cluster
        .ask(&["rollback", "--confirm", "all"])
        .says("not undone: exec[true] kept: no `undocmd`");
    said.says(", setting[a]\n").says("/h1/own]  no longer managed, but left in place");
    fs::remove_file(cluster.directory().join("d/bad")).unwrap();
    deploy(&cluster, "gone: forget", &format!("file: [{base}]"), &[]);
    cluster.start(&["h2"]);
    cluster.all_converge();
    ["h1", "h2"].into_iter().for_each(|host| fs::remove_file(cluster.path(host, "own")).unwrap());
    assert_eq!(tree(&cluster.path("", "")), before);
}

#[test]
#[ignore = "needs etcd"]
fn rollback_to_a_whole_file_leaves_no_setting() {
    let cluster = pair();
    for resources in [
        "file: [{name: 'HOME/a.ini', content: a = 1}]",
        "setting: [{name: a, file: 'HOME/a.ini', value: 5}]",
    ] {
        deploy(&cluster, "gone: forget", resources, &[]).exits(0);
    }
    let said = cluster.ask(&["rollback"]).exits(0).all();
    assert!(!said.contains("left"), "{said}");
    cluster.all_have("a.ini", "a = 1");
}

#[test]
#[ignore = "needs etcd"]
fn many_undos_need_a_permission() {
    let cluster = pair();
    let files = "file: [{name: 'HOME/{{ item }}', content: x, for_each: [a,b,c,d,e,f,g,h,i,j,k]}]";
    deploy(&cluster, "", files, &[]).exits(0);
    let refused = deploy(&cluster, "", "", &[]).exits(1);
    refused.says("11 resources");
    assert_eq!(cluster.stored()[0], [1]);
    let plan = cluster.plan(&["--live"]).exits(0);
    let plan = plan.says("/h2/k]  will be undone").says("/h2/k]]: delete");
    assert_eq!(count(&cluster, "h2"), 11);
    cluster.deploy(&["--allow-undo", "10"]).exits(1);
    cluster.deploy(&[&advised_flag(&plan)]).exits(0);
    assert_eq!(count(&cluster, "h2"), 0);
}

#[test]
#[ignore = "needs etcd"]
fn revoked_key_does_not_wait_for_many_undos() {
    let mut cluster = pair();
    let files = |count: usize| {
        let items = Vec::from_iter(0..count);
        format!("file: [{{name: 'HOME/{{{{ item }}}}', content: x, for_each: {items:?}}}]")
    };
    let user = nix::unistd::User::from_uid(nix::unistd::geteuid()).unwrap().unwrap().name;
    let user = if user == "root" { "nobody" } else { &user };
    let key = format!(
        "'ssh:authorized_key': [{{name: leaver, user: {user}, file: 'HOME/keys', content: \
         'ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8g'}}]"
    );
    deploy(&cluster, "", &format!("{}, {key}", files(13)), &[]).exits(0);
    cluster.stop("h2");
    for count in [7, 1] {
        deploy(&cluster, "", &files(count), &[]).exits(0);
    }

    cluster.start(&["h2"]);
    cluster.agent("h2").until(|it| it.converged && it.deploy_id() == Some(3));
    assert_eq!(cluster.file("h2", "keys").unwrap_or_default(), "");
    assert_eq!(cluster.file("h2", "12").as_deref(), Some("x"));
}

#[test]
#[ignore = "needs etcd"]
fn removed_label_is_held_also_on_a_host_that_was_off() {
    let mut cluster = pair();
    let label = |cluster: &Cluster, word| {
        ["h1", "h2"].map(|host| on_h1(cluster, &["host", "label", host, word]).exits(0))
    };
    label(&cluster, "db=yes");
    let file = "file: [{name: 'HOME/f', content: x, hosts: {labels: {db: 'yes'}}}]";
    deploy(&cluster, "", file, &[]).exits(0);
    cluster.gets("h2", "f", "x");
    cluster.kill("h2");
    label(&cluster, "db-");
    cluster.agent("h1").until(|status| status.held_undos == Some(1));
    deploy(&cluster, "# new", file, &[]).exits(6).says("undos are held");
    cluster.start(&["h2"]);
    cluster.agent("h2").until(|status| status.held_undos == Some(1));
    cluster.all_converge();
    on_h1(&cluster, &["undo", "--on", "h2"]).exits(0).says("held, because a label has changed");
    cluster.all_have("f", "x");
    on_h1(&cluster, &["undo", "--on", "all", "--apply"]).exits(0);
    cluster.all_converge();
    assert_eq!([count(&cluster, "h1"), count(&cluster, "h2")], [0, 0]);
}

#[test]
#[ignore = "needs etcd"]
fn collecting_host_undoes_before_it_converges() {
    let cluster = pair();
    let key = "collect: [{kind: file, into: 'HOME/'}]";
    let files = "file: [{name: 'HOME/own', content: x}, {name: '@@/shared', content: x}]";
    deploy(&cluster, key, files, &[]).exits(0);
    cluster.gets("h2", "shared", "x");
    deploy(&cluster, key, "file: [{name: '@@/shared', content: x}]", &[]).exits(0);
    assert_eq!(Vec::from_iter(tree(&cluster.path("h2", "")).into_keys()), ["shared"]);
}

#[test]
#[ignore = "needs etcd"]
fn host_that_is_cut_off_runs_undocmd() {
    let mut cluster = pair();
    deploy(&cluster, "", "", &[]).exits(0);
    let exec = "exec: [{name: wall, shell: /bin/sh, undocmd: 'rm HOME/wall', \
                cmd: 'touch HOME/wall; until test -e HOME/go; do sleep 0.05; done'}]";
    deploy(&cluster, "gone: forget", exec, &["--on", "h2", "--return-after", "2", "--wait", "0"]);
    cluster.gets("h2", "wall", "");
    cluster.kill("h1");
    cluster.agent("h2").until(|status| status.deploy_id() == Some(1));
    fs::write(cluster.path("h2", "go"), "").unwrap();
    wait_for("the undo", || cluster.file("h2", "wall").is_none().then_some(()));
}

/// Gives h2 its first deploy, and kills the only voter during the trial.
fn cut_off_by_first_deploy(return_after: &str) -> Cluster {
    let mut cluster = pair();
    let resources = "file: [{name: 'HOME/wall', content: x}], exec: [{name: slow, shell: /bin/sh, \
                     cmd: 'while test -d HOME -a ! -e HOME/go; do sleep 0.05; done'}]";
    let flags = ["--on", "h2", "--return-after", return_after, "--wait", "0"];
    deploy(&cluster, "gone: forget", resources, &flags);
    cluster.gets("h2", "wall", "x");
    cluster.kill("h1");
    cluster.agent("h2").until(|status| status.lacks_quorum());
    fs::write(cluster.path("h2", "go"), "").expect("a file");
    cluster
}

#[test]
#[ignore = "needs etcd"]
fn first_deploy_that_cuts_a_host_off_is_undone() {
    let mut cluster = cut_off_by_first_deploy("2");
    wait_for("the undo", || cluster.file("h2", "wall").is_none().then_some(()));
    cluster.start(&["h1"]);
    cluster.until("h2 rejects", |states| states.get("h2").is_some_and(|it| it == "rejected"));
}

#[test]
#[ignore = "needs etcd"]
fn restart_without_the_store_undoes_an_untried_first_deploy() {
    let mut cluster = cut_off_by_first_deploy("600");
    let note = cluster.host("h2").state().join("deploy/running.json");
    wait_for("the note of the trial", || note.exists().then_some(()));
    cluster.kill("h2");
    cluster.start(&["h2"]);
    wait_for("the undo", || cluster.file("h2", "wall").is_none().then_some(()));
}

#[test]
#[ignore = "needs etcd"]
fn deploy_names_its_undos_and_a_misspelt_forget() {
    let cluster = pair();
    let files =
        "file: [{name: 'HOME/f', content: x}], exec: [{name: db, cmd: 'true', undocmd: 'true'}]";
    deploy(&cluster, "", files, &[]).exits(0);
    let key = "forget: ['exec[bd]']";
    let said = deploy(&cluster, key, "file: [{name: 'HOME/f', content: x}]", &["--confirm", "all"])
        .exits(0);
    said.says("undoes    exec[db] on h1 h2").says("`forget` has exec[bd], but no host");

    let later = deploy(&cluster, key, "", &["--json"]).exits(0);
    assert!(!later.err.contains("forget"), "{}", later.err);
    assert_eq!(later.json()["undoes"][1]["host"], "h2");
}

#[test]
#[ignore = "needs etcd"]
fn rollback_passes_a_failure_and_repeats_a_lost_refresh() {
    let cluster = pair();
    cluster.write("d/page", "x");
    let tree = |more| format!("{{name: 'HOME/d/', source: d/, recurse: true, {more}}}");
    deploy(&cluster, "gone: forget", &format!("file: [{}]", tree("")), &[]).exits(0);
    let owner = if nix::unistd::geteuid().is_root() { "owner: nobody" } else { "" };
    let bad = format!(
        "file: [{}, {{name: 'HOME/bad', content: x, notify: 'exec[reload]'}}], \
         exec: [{{name: reload, refreshonly: true, shell: /bin/sh, cmd: 'ls HOME >HOME/loaded'}}, \
         {{name: 'true', undocmd: 'false', after: 'file[HOME/bad]'}}]",
        tree(owner)
    );
    deploy(&cluster, "gone: forget", &bad, &[]).exits(0);

    cluster.ask(&["rollback", "--confirm", "all"]).exits(6).says("undo[exec[true]]");
    cluster.all_have("loaded", "d\nloaded\n");
    let page = fs::metadata(cluster.path("h2", "d/page")).unwrap();
    assert_eq!(std::os::unix::fs::MetadataExt::uid(&page), nix::unistd::geteuid().as_raw());
}

#[test]
#[ignore = "needs etcd"]
fn rollback_undoes_nothing_for_a_lost_label() {
    for (key, is_off) in [("", false), ("gone: forget", false), ("", true)] {
        let mut cluster = pair();
        let file = "file: [{name: 'HOME/db', content: x, hosts: {labels: {db: 'yes'}}}]";
        deploy(&cluster, key, file, &[]).exits(0);
        deploy(&cluster, &format!("{key} # new"), file, &[]).exits(0);
        on_h1(&cluster, &["host", "label", "h2", "db=yes"]).exits(0);
        cluster.gets("h2", "db", "x");
        cluster.agent("h2").until(|status| status.converged);
        if is_off {
            cluster.kill("h2");
        }
        on_h1(&cluster, &["host", "label", "h2", "db-"]).exits(0);
        if !is_off {
            cluster.agent("h2").until(|status| status.converged && status.resources.is_empty());
        }

        cluster.ask(&["rollback", "--wait", "0"]).says("deploy 2  rolled back");
        if is_off {
            cluster.start(&["h2"]);
        }
        let status = cluster.agent("h2").until(|it| it.converged && it.deploy_id() == Some(1));
        assert_eq!(
            (status.held_undos, cluster.file("h2", "db")),
            (Some(1), Some("x".into())),
            "{key}"
        );
    }
}

#[test]
#[ignore = "needs etcd"]
fn file_of_a_source_becomes_a_directory_and_back() {
    let cluster = pair();
    let tree = "file: [{name: 'HOME/d/', source: d/, recurse: true}]";
    cluster.write("d/a", "file");
    deploy(&cluster, "", tree, &[]).exits(0);
    fs::remove_file(cluster.directory().join("d/a")).unwrap();
    cluster.write("d/a/b", "inside");
    deploy(&cluster, "", tree, &[]).exits(0);
    cluster.all_have("d/a/b", "inside");
    cluster.ask(&["rollback"]).exits(0);
    cluster.all_have("d/a", "file");
}

#[test]
#[ignore = "needs etcd"]
fn command_that_rejects_everything_stops_no_rollback() {
    let cluster = pair();
    let files = |text: &str, set: &str, single: &str| {
        format!(
            "file: [{{name: 'HOME/set', content: {text}, {set}}}, \
             {{name: 'HOME/single', content: {text}, {single}}}]"
        )
    };
    let good =
        files("good", "validate: 'test ! -e HOME/down'", "validate: 'test ! -e HOME/down -a %s'");
    deploy(&cluster, "", &good, &[]).exits(0);
    deploy(&cluster, "", &files("bad", "", ""), &[]).exits(0);
    ["h1", "h2"].into_iter().for_each(|host| fs::write(cluster.path(host, "down"), "").unwrap());

    cluster.ask(&["rollback"]).exits(0);
    cluster.all_have("set", "good");
    cluster.all_have("single", "good");
}

#[test]
#[ignore = "needs etcd"]
fn rollback_swaps_a_line_that_its_judge_requires() {
    let cluster = pair();
    for size in [1, 2] {
        let line =
            format!("{{name: l, file: 'HOME/f', content: size {size}, validate: grep size %s}}");
        deploy(&cluster, "", &format!("line: [{line}]"), &[]).exits(0);
    }
    cluster.ask(&["rollback"]).exits(0);
    cluster.all_have("f", "size 1\n");
}
