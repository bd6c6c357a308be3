//! Tests which harmful changes make a deploy or a rollback ask, warn or stop.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use support::{Said, State, StatusExt, wait_for};

use crate::deploy::cluster::Cluster;
use crate::deploy::consent::advised_flag;
use crate::deploy::sites::site;
use crate::deploy::undoing::{deploy, on_h1, pair};

const FILE: &str = "file: [{name: 'HOME/f', content: x}]";

/// h2 is offline, so its services, packages and users never touch this machine.
fn with_offline_h2() -> Cluster {
    let mut cluster = pair();
    cluster.stop("h2");
    cluster
}

fn git(cluster: &Cluster, words: &[&str]) {
    let mut command = Command::new("git");
    command.current_dir(cluster.directory()).env("GIT_CONFIG_GLOBAL", "/dev/null");
    Said::run(command.args(["-c", "user.name=a", "-c", "user.email=a@b"]).args(words)).exits(0);
}

#[test]
#[ignore = "needs etcd"]
fn stop_and_removal_ask_only_with_confirm() {
    let cluster = with_offline_h2();
    let server = "svc: [{name: shop, state: running, hosts: [h2]}], \
                  pkg: [{name: shop, state: installed, hosts: [h2]}]";
    let list = "stops     svc[shop] on h2\nremoves   pkg[shop] on h2\n";
    let retired = server.replace("running", "stopped").replace("installed", "uninstalled");
    deploy(&cluster, "", &retired, &[]).exits(0).says(list);
    let unrelated = deploy(&cluster, "", &format!("{retired}, {FILE}"), &[]).exits(0);
    assert!(!unrelated.all().contains("stops"), "{unrelated:?}");

    deploy(&cluster, "confirm: true", server, &["--confirm", "all"]).exits(0);
    deploy(&cluster, "", &retired, &[]).exits(1).says(list);
}

#[test]
#[ignore = "needs etcd"]
fn undo_that_stops_or_uninstalls_needs_consent() {
    let cluster = with_offline_h2();
    let server = "svc: [{name: shop, state: running, hosts: [h2]}], \
                  pkg: [{name: shop, state: installed, hosts: [h2]}]";
    let list = "stops     svc[shop] on h2\nremoves   pkg[shop] on h2\n";
    deploy(&cluster, "", "", &[]).exits(0);
    deploy(&cluster, "", server, &[]).exits(0);

    cluster.ask(&["rollback", "--yes"]).exits(1).says(list).says("--yes does not confirm");
    let refused = deploy(&cluster, "", FILE, &["--json"]).exits(1);
    assert_eq!(refused.json()["harms"][0]["effect"], "stops-service");
    let plan = cluster.deploy(&["--dry-run", "--steps", "1,all"]).exits(0).says(list);
    assert_eq!(cluster.stored()[0], [1, 2]);
    cluster.deploy(&[&advised_flag(&plan), "--steps", "1,all"]).exits(0);
}

#[test]
#[ignore = "needs etcd"]
fn removed_user_returns_only_with_consent() {
    let cluster = with_offline_h2();
    let bob = "user: [{name: bob, state: exists, hosts: [h2]}]";
    for resources in [bob, "", FILE] {
        deploy(&cluster, "", resources, &[]).exits(0);
    }

    let line = "restores  the removed user[bob] on h2\n";
    deploy(&cluster, "", bob, &["--dry-run"]).exits(0).says(line);
    deploy(&cluster, "confirm: true", bob, &[]).exits(1).says(line);
    let refused = cluster.ask(&["rollback", "1"]).exits(1).says(line);
    cluster.ask(&["rollback", "1", &advised_flag(&refused)]).exits(0);
}

#[test]
#[ignore = "needs etcd"]
fn state_from_before_returns_only_with_consent() {
    let cluster = pair();
    deploy(&cluster, "", "", &[]).exits(0);
    let path = cluster.path("h2", "f");
    fs::write(&path, "open").unwrap();
    fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).unwrap();
    deploy(&cluster, "", &FILE.replace('x', "x, mode: '0640'"), &[]).exits(0);

    // h1 has no past, so only h2 is named.
    let name = format!("file[{}]", path.display());
    let refused = deploy(&cluster, "", FILE, &[]).exits(1);
    refused.says(&format!("from before quorate: {name} (its old mode 0600) on h2\n"));
    let refused = deploy(&cluster, "", "", &[]).exits(1).says("its old content");
    let advice = refused.all().split_once("add this to site.yaml: ").expect("advice").1.to_owned();
    let forget = advice.lines().next().expect("a line");

    // The advice works for a removed field, and for the whole resource.
    deploy(&cluster, forget, FILE, &[]).exits(0);
    assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, 0o640);
    deploy(&cluster, forget, "", &[]).exits(0);
    assert_eq!([cluster.file("h1", "f"), cluster.file("h2", "f")], [None, Some("x".into())]);
}

#[test]
#[ignore = "needs etcd"]
fn collected_stop_needs_consent() {
    let cluster = with_offline_h2();
    let rule =
        "{rule: r, kind: svc, hosts: [h2], where: {host: h1}, allow: [power, unauthenticated]}";
    let export = "svc: [{name: '@@shop', state: stopped, hosts: [h1]}]";
    let said = deploy(&cluster, &format!("confirm: true\ncollect: [{rule}]"), export, &[]);
    said.exits(1).says("stops     svc[shop] on h2\n");
}

#[test]
#[ignore = "needs etcd, needs git"]
fn deployed_commit_is_reverted_only_with_consent() {
    if Command::new("git").arg("--version").output().is_err() {
        return support::skip("this test needs `git`");
    }
    let cluster = pair();
    let commit = |subject: &str, command: &str| {
        site(&cluster, &format!("resources: {{exec: [{{name: '{command}'}}]}}\n"));
        git(&cluster, &["init"]);
        git(&cluster, &["add", "."]);
        git(&cluster, &["commit", "-m", subject]);
    };
    commit("First", "true 1");
    cluster.deploy(&[]).exits(0);
    commit("Second", "true 2");
    cluster.deploy(&["--on", "h2"]).exits(0);
    cluster.ask(&["list"]).says(" \"Second\")");

    commit("Broken", "false");
    cluster.deploy(&["--steps", "1,all"]).exits(6).says("deploy 3  rolled back");
    let plan = cluster.ask(&["rollback", "--dry-run"]).exits(0);
    assert!(!plan.all().contains("--confirm"), "{plan:?}");
    git(&cluster, &["checkout", "HEAD~2"]);
    cluster.deploy(&["--on", "h1"]).exits(0);
    let refused = cluster.deploy(&[]).exits(1).says("\"Second\" on h2\n").says("`git pull`");
    let refused = refused.says("your files lack its changes to site.yaml;");
    cluster.deploy(&[&advised_flag(&refused)]).exits(0);

    commit("Broken again", "false 2");
    cluster.deploy(&[]).exits(6).says("run `quorate deploy rollback --from 5`");
    cluster.ask(&["rollback", "--from", "5"]).exits(0);
}

#[test]
#[ignore = "needs etcd, needs git"]
fn commit_after_a_squash_merge_needs_no_confirmation() {
    if Command::new("git").arg("--version").output().is_err() {
        return support::skip("this test needs `git`");
    }
    let cluster = pair();
    let commit = |command: &str| {
        site(&cluster, &format!("resources: {{exec: [{{name: '{command}'}}]}}\n"));
        git(&cluster, &["init", "-b", "main"]);
        git(&cluster, &["add", "."]);
        git(&cluster, &["commit", "-m", command]);
    };
    commit("true 1");
    cluster.deploy(&[]).exits(0);
    git(&cluster, &["switch", "-c", "try"]);
    commit("true 2");
    cluster.deploy(&[]).exits(0);

    git(&cluster, &["switch", "main"]);
    git(&cluster, &["merge", "--squash", "try"]);
    git(&cluster, &["commit", "-m", "Squashed"]);
    commit("true 3");
    cluster.deploy(&[]).exits(0).says("deploy 3  stored");
}

#[test]
#[ignore = "needs etcd"]
fn new_selector_without_a_host_undoes_nothing_unasked() {
    let cluster = pair();
    on_h1(&cluster, &["host", "label", "h1", "role=proxy"]).exits(0);
    let keys = "groups: {web: [h1], db: [h2], later: [mail1]}";
    let on = |hosts: &str| FILE.replace("{name", &format!("{{hosts: {hosts}, name"));
    deploy(&cluster, keys, &on("[h1]"), &[]).exits(0).says("`mail1` matches no host; see");

    for (hosts, warning) in [
        ("[hl]", "site.yaml:4: `hl` matches no host; did you mean `h1`?"),
        ("[wbe]", "write `hosts: {groups: web}`"),
        ("{labels: {role: porxy}}", "did you mean `{labels: {role: proxy}}`?"),
        ("{groups: [web, db]}", "because `{groups: [web, db]}` matches no host"),
        ("{groups: later}", "because `{groups: later}` matches no host"),
    ] {
        deploy(&cluster, keys, &on(hosts), &[]).exits(1).says(warning);
    }
    assert!(cluster.path("h1", "f").exists());
    cluster.deploy(&[&advised_flag(&cluster.deploy(&["--dry-run"]))]).exits(0);
    assert!(!cluster.path("h1", "f").exists());
}

#[test]
#[ignore = "needs etcd"]
fn site_replaces_another_only_with_consent() {
    let cluster = pair();
    deploy(&cluster, "", FILE, &[]).exits(0);
    cluster.write("site.yaml", "language: 3\ngraph: other\n");
    let refused = cluster.deploy(&[]).exits(1).says("replaces  the site `site`");
    cluster.all_have("f", "x");

    cluster.deploy(&[&advised_flag(&refused)]).exits(0).says("undoes    file[");
    assert_eq!(cluster.file("h2", "f"), None);
}

#[test]
#[ignore = "needs etcd"]
fn hosts_correct_the_guess_and_keep_its_code_valid() {
    let mut cluster = pair();
    std::fs::create_dir_all(cluster.path("h2", "db")).unwrap();
    let database = "exec: [{name: db, cmd: 'mkdir HOME/db', creates: 'HOME/db', \
                    undocmd: 'rm -r HOME/db'}]";
    deploy(&cluster, "", database, &[]).exits(0);

    cluster.stop("h2");
    let guess = deploy(&cluster, "", "", &[]).exits(1).says("to undo exec[db] on h2\n");
    let guess = guess.says("on h2: what is undone there is a guess from the site: it is offline");

    cluster.start(&["h2"]);
    cluster.all_converge();
    cluster.deploy(&["--dry-run"]).exits(0).says("left in place; nothing to undo");
    cluster.deploy(&[&advised_flag(&guess)]).exits(0).says("undoes    exec[db] on h1\n");
    assert_eq!(["h1", "h2"].map(|host| cluster.path(host, "db").exists()), [false, true]);
}

#[test]
#[ignore = "needs etcd"]
fn only_a_rollback_reopens_a_file_and_asks_first() {
    use std::os::unix::fs::PermissionsExt as _;

    let cluster = pair();
    let file = cluster.path("h1", "f");
    let mode = || file.metadata().unwrap().permissions().mode() & 0o777;
    deploy(&cluster, "", FILE, &[]).exits(0);
    std::fs::set_permissions(&file, std::fs::Permissions::from_mode(0o644)).unwrap();
    deploy(&cluster, "", &FILE.replace("x}", "y, mode: '0600'}"), &[]).exits(0);
    deploy(&cluster, "", &FILE.replace("x}", "z}"), &[]).exits(0).says("it stays private");
    assert_eq!(mode(), 0o600);

    let refused = cluster.ask(&["rollback", "1"]).exits(1).says("restores  earlier access: file[");
    cluster.ask(&["rollback", "1", &advised_flag(&refused)]).exits(0);
    assert_eq!(mode(), 0o644);
}

fn mode_of(cluster: &Cluster, host: &str, name: &str) -> u32 {
    cluster.path(host, name).metadata().expect("a path").permissions().mode() & 0o7777
}

fn set_mode(cluster: &Cluster, host: &str, name: &str, mode: u32) {
    fs::set_permissions(cluster.path(host, name), fs::Permissions::from_mode(mode))
        .expect("a mode");
}

/// Two hosts, of which only h1 has had the file `f` before.
fn with_past(text: &str) -> Cluster {
    let cluster = pair();
    deploy(&cluster, "", "", &[]).exits(0);
    fs::write(cluster.path("h1", "f"), text).expect("a file");
    set_mode(&cluster, "h1", "f", 0o644);
    cluster
}

#[test]
#[ignore = "needs etcd"]
fn deploy_in_a_pause_comes_before_the_repairs() {
    let cluster = with_past("old");
    let both = "file: [{name: 'HOME/f', content: x}, {name: 'HOME/g', content: x}]";
    deploy(&cluster, "", both, &[]).exits(0);

    on_h1(&cluster, &["pause", "1h"]).exits(0);
    for name in ["f", "g"] {
        fs::write(cluster.path("h1", name), "by hand").unwrap();
    }
    wait_for("the drift", || {
        let status = cluster.agent("h1").status();
        let differs = |name| format!("file[{}]", cluster.path("h1", name).display());
        ["f", "g"].iter().all(|name| status.is(&differs(name), State::WouldChange)).then_some(())
    });
    deploy(&cluster, "", &FILE.replace("/f", "/g"), &["--wait", "2"]).says("deploy 3  stored");

    on_h1(&cluster, &["resume"]).exits(0);
    cluster.all_converge();
    cluster.gets("h1", "g", "x");
    assert_eq!(cluster.file("h1", "f").unwrap(), "by hand");
}

#[test]
#[ignore = "needs etcd"]
fn rollback_returns_a_file_as_private_as_it_was() {
    let cluster = with_past("old");
    deploy(&cluster, "", &FILE.replace("x}", "x, mode: '0600'}"), &[]).exits(0);
    deploy(&cluster, "", FILE, &[]).exits(0);
    deploy(&cluster, "", "", &["--confirm", "all"]).exits(0);
    assert_eq!(mode_of(&cluster, "h1", "f"), 0o644);

    cluster.ask(&["rollback"]).exits(0);
    cluster.all_have("f", "x");
    assert_eq!(["h1", "h2"].map(|host| mode_of(&cluster, host, "f")), [0o600; 2]);

    deploy(&cluster, "", "", &["--confirm", "all", "--again"]).exits(0);
    assert_eq!((mode_of(&cluster, "h1", "f"), cluster.file("h2", "f")), (0o644, None));
}

#[test]
#[ignore = "needs etcd"]
fn rollback_creates_a_file_as_private_as_it_was() {
    let cluster = pair();
    let files = |mode: &str| format!("file: [{{name: 'HOME/f', content: x{mode}}}]");
    for resources in [files(""), files(", mode: '0600'"), files(""), String::new()] {
        deploy(&cluster, "", &resources, &["--again"]).exits(0);
    }
    cluster.ask(&["rollback"]).exits(0);
    assert_eq!(mode_of(&cluster, "h2", "f"), 0o600);
}

#[test]
#[ignore = "needs etcd"]
fn rollback_asks_if_a_private_mode_cannot_return() {
    let cluster = with_past("");
    let setting = "setting: [{name: password, file: 'HOME/f', value: x}]";
    let private = format!("file: [{{name: 'HOME/f', state: exists, mode: '0600'}}], {setting}");
    for resources in [&*private, setting, ""] {
        deploy(&cluster, "", resources, &["--confirm", "all"]).exits(0);
    }
    cluster.ask(&["rollback"]).exits(1).says("/h1/f is no longer private");
}

#[test]
#[ignore = "needs etcd"]
fn staying_mode_is_named_once_and_for_its_own_path() {
    let cluster = with_past("");
    fs::create_dir(cluster.path("h1", "d")).unwrap();
    set_mode(&cluster, "h1", "d", 0o2775);
    let files = |mode: &str, content: &str| {
        format!(
            "file: [{{name: 'HOME/d/', state: exists, {mode}}}, \
             {{name: 'HOME/d/e', content: {content}}}, {{name: 'HOME/f', {mode}content: ''}}]"
        )
    };
    deploy(&cluster, "", &files("mode: '2755', ", "x"), &[]).exits(0);
    let said = deploy(&cluster, "", &files("", "x"), &["--confirm", "all"]).exits(0);
    said.says("/h1/d/]: its mode stays 2755, because");

    let with_undo = files("", "y").replace("HOME/f", "HOME/g");
    let later = deploy(&cluster, "", &with_undo, &[]).exits(0);
    assert!(!later.all().contains("stays"), "{later:?}");
}

#[test]
#[ignore = "needs etcd"]
fn older_release_is_named_and_forget_avoids_it() {
    let cluster = with_past("");
    for release in ["v1", "v2"] {
        fs::create_dir(cluster.path("h1", release)).unwrap();
    }
    let link = cluster.path("h1", "current");
    std::os::unix::fs::symlink("v1", &link).unwrap();
    let current = "file: [{name: 'HOME/current', symlink: true, source: v2}]";
    deploy(&cluster, "", current, &[]).exits(0);

    let refused = deploy(&cluster, "", "", &[]).exits(1).says("(it points to v1 again)");
    let advice = refused.all().split_once("add this to site.yaml: ").expect("advice").1.to_owned();
    let forget = advice.lines().next().expect("a line");
    deploy(&cluster, forget, "", &[]).exits(0);
    assert_eq!(fs::read_link(link).unwrap().to_str(), Some("v2"));
}

#[test]
#[ignore = "needs etcd"]
fn setting_takes_over_from_a_line_without_consent() {
    let cluster = with_past("port=1\n");
    let line = "line: [{name: l, file: 'HOME/f', regexp: '^port', content: port=2}]";
    deploy(&cluster, "", line, &[]).exits(0);

    let setting = |key: &str| format!("setting: [{{name: {key}, file: 'HOME/f', value: 2}}]");
    deploy(&cluster, "", &setting("other"), &[]).exits(1).says("its old lines");
    deploy(&cluster, "", &setting("port"), &[]).exits(0);
    assert_eq!(cluster.file("h1", "f").unwrap(), "port=2\n");
}

#[test]
#[ignore = "needs etcd"]
fn what_once_has_protected_is_replaced_only_with_consent() {
    let cluster = pair();
    deploy(&cluster, "", &FILE.replace("x}", "x, once: true}"), &[]).exits(0);
    fs::write(cluster.path("h1", "f"), "by the application").unwrap();

    let refused = deploy(&cluster, "", FILE, &[]).exits(1).says("what `once` has protected");
    assert_eq!(cluster.file("h1", "f").unwrap(), "by the application");
    cluster.deploy(&[&advised_flag(&refused)]).exits(0);
    cluster.all_have("f", "x");
}

const KEY: &str =
    "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8g";

/// A key of the user who runs the test, in the file `f`.
fn own_key(more: &str) -> String {
    let user = nix::unistd::User::from_uid(nix::unistd::geteuid()).expect("a lookup");
    let user = user.expect("a user").name;
    format!(
        "'ssh:authorized_key': [{{name: k, user: {user}, file: 'HOME/f', content: {KEY}{more}}}]"
    )
}

#[test]
#[ignore = "needs etcd"]
fn old_key_loses_its_options_only_with_consent() {
    let cluster = with_past(&format!("{KEY}\n"));
    deploy(&cluster, "", &own_key(", options: [restrict]"), &[]).exits(0);
    let refused = deploy(&cluster, "", &own_key(""), &[]).exits(1);
    let refused = refused.says("[k] (the key works without options again) on h1\n");
    assert!(!refused.all().contains("forget"), "{refused:?}");
}

#[test]
#[ignore = "needs etcd, needs root"]
fn hold_is_announced_beside_an_unrelated_change() {
    if !crate::undo::root_has_no_key() {
        return;
    }
    let cluster = with_past("");
    deploy(&cluster, "", &own_key(""), &[]).exits(0);
    let plan = deploy(&cluster, "", &FILE.replace("/f", "/g"), &["--dry-run"]);
    plan.says("its undo will be held, because it would lock out root");

    let plan = deploy(&cluster, "", "exec: [{name: 'true'}]", &["--dry-run"]);
    plan.says("will be held, unless this deploy gives another way to log in");
}

#[test]
#[ignore = "needs etcd, needs root"]
fn lockout_by_a_rollback_is_held_until_its_code_is_given() {
    if !crate::undo::root_has_no_key() {
        return;
    }
    let cluster = with_past("");
    deploy(&cluster, "", "", &[]).exits(0);
    deploy(&cluster, "", &FILE.replace("/f", "/g"), &[]).exits(0);
    deploy(&cluster, "", &format!("{}, {}", FILE.replace("/f", "/g"), own_key("")), &[]).exits(0);

    let held = cluster.ask(&["rollback"]).exits(6).says("would lock out root");
    assert!(cluster.file("h1", "f").unwrap().contains(KEY));

    cluster.ask(&["rollback", &advised_flag(&held)]).exits(0);
    cluster.all_have("f", "");
    assert!(cluster.file("h1", "g").is_some(), "the code causes no further rollback");
}

#[test]
#[ignore = "needs etcd"]
fn rollback_returns_a_line_to_its_place() {
    let cluster = with_past("top\n");
    // The undos of two lines share one write.
    let lines = "line: [{name: one, file: 'HOME/f', content: one}, \
                 {name: two, file: 'HOME/f', content: two}]";
    let swapped = lines.replace("name: one", "name: b").replace("name: two", "name: one");
    deploy(&cluster, "", &swapped.replace("name: b", "name: two"), &[]).exits(0);
    deploy(&cluster, "", lines, &[]).exits(0);
    fs::write(cluster.path("h1", "f"), "top\none\ntwo\nforeign\n").unwrap();
    deploy(&cluster, "", "", &[]).exits(0);
    cluster.gets("h1", "f", "top\nforeign\n");

    cluster.ask(&["rollback"]).exits(0);
    cluster.gets("h1", "f", "top\none\ntwo\nforeign\n");
}

#[test]
#[ignore = "needs etcd"]
fn plan_promises_no_edit_of_a_file_with_once() {
    let cluster = pair();
    let resources = |content: &str| {
        format!(
            "file: [{{name: 'HOME/f', content: {content}, once: true, notify: 'exec[e]'}}], \
             exec: [{{name: e, cmd: /bin/true, refreshonly: true}}]"
        )
    };
    deploy(&cluster, "", &resources("first"), &[]).exits(0);
    let plan = deploy(&cluster, "", &resources("second"), &["--dry-run"]).exits(0);
    let plan = plan.says("applies only if it is missing").all();
    assert!(!plan.contains("second") && !plan.contains("refreshed"), "{plan}");
}

#[test]
#[ignore = "needs etcd"]
fn copy_follows_its_source_in_a_deploy_and_a_rollback() {
    let cluster = pair();
    cluster.write("x", "x");
    let deploy_with = |mode, flags: &[&str]| {
        let source = cluster.directory().join("x");
        fs::set_permissions(source, fs::Permissions::from_mode(mode)).unwrap();
        deploy(&cluster, "", "file: [{name: 'HOME/f', source: x}]", flags)
    };
    let mode = || mode_of(&cluster, "h2", "f");

    deploy_with(0o600, &[]).exits(0);
    let refused = deploy_with(0o644, &[]).exits(1).says("gets the mode 0644");
    assert_eq!(mode(), 0o600);
    deploy_with(0o644, &[&advised_flag(&refused)]).exits(0);
    assert_eq!(mode(), 0o644);

    deploy_with(0o600, &["--again"]).exits(0);
    assert_eq!(mode(), 0o600);
    cluster.ask(&["rollback"]).exits(1).says("gets the mode 0644");
    cluster.ask(&["rollback", "--confirm", "all"]).exits(0);
    assert_eq!(mode(), 0o644);
}
