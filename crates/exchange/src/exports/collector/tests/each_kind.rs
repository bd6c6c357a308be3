//! Tests that a rule collects each kind, and that `within` confines each kind that has a path.

use super::*;
use quorate_kinds::builtin;
use quorate_kinds::kind::Kind;

const KEY: &str =
    "content: ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8g";

/// A usual resource of the kind. Its paths are in `/srv/`.
fn sample(kind: &Kind) -> String {
    match kind.name() {
        "archive" => "name: /srv/app/, source: /tmp/app.tar.gz",
        "cron" => "name: a, time: daily, cmd: /bin/true",
        "exec" | "output" => "name: a, cmd: /bin/true",
        "file" => "name: /srv/a, content: x",
        "gzip" => "name: /srv/a.gz, content: x",
        "hostname" => "name: a, hostname: a",
        "kv" => "name: a, value: x",
        "line" => "name: a, file: /srv/a, content: x",
        "mount" => "name: /srv/data, device: 'nas:/export', type: nfs",
        "msg" => "name: a, body: x",
        "probe" => "name: a, port: 80",
        "repository" => "name: a, url: 'https://example.org/', suites: stable, components: main",
        "setting" => "name: a, file: /srv/a.ini, value: x",
        "ssh:authorized_key" => return format!("name: a, user: ann, file: /srv/keys, {KEY}"),
        "svc" => "name: a, state: running",
        "sysctl" => "name: vm.swappiness, value: 1, path: /srv/a.conf",
        "tar" => "name: /srv/a.tar, inputs: [/tmp/a]",
        "timer" => "name: a, interval: 1",
        "group" | "noop" | "password" | "pkg" | "print" | "test" | "user" | "value" => "name: a",
        other => panic!("add a sample of the kind `{other}`"),
    }
    .to_owned()
}

/// Lets web1 export a resource, and collects it with a rule that has these further keys.
fn collect(kind: &str, resource: &str, keys: &str) -> Collection {
    let exporter = program(&format!("resources: {{'{kind}': [{{{resource}, export: true}}]}}"));
    let spec = &exporter.resources[0];
    let content = Content::Fields(spec.fields.clone());
    let export = Export { content, ..export("web1", &spec.id.to_string(), &[], &[]) };
    let trust = "where: {host: web1}, allow: [power, unauthenticated]";
    site(vec![export], &format!("collect: [{{kind: '{kind}', {trust}, {keys}}}]")).run()
}

#[track_caller]
fn assert_collected(kind: &str, resource: &str, keys: &str) -> Collected {
    let Collection { mut resources, messages, .. } = collect(kind, resource, keys);
    assert!(resources.len() == 1 && messages.is_empty(), "{kind} {resource}: {messages:?}");
    resources.remove(0)
}

#[track_caller]
fn assert_outside(kind: &str, resource: &str, keys: &str, path: &str) {
    let Collection { resources, messages, .. } = collect(kind, resource, keys);
    let is_named = messages.concat().contains(&format!("the path {path}"));
    assert!(resources.is_empty() && is_named, "{kind} {resource}: {messages:?}");
}

#[test]
fn rule_collects_each_kind() {
    for kind in builtin::all() {
        let keys = if kind.paths.is_some() { "within: /srv/" } else { "" };
        assert_collected(kind.name(), &sample(kind), keys);
    }
}

#[test]
fn within_confines_each_kind_that_is_given_a_path() {
    for kind in builtin::all() {
        let sample = sample(kind);
        assert_eq!(kind.paths.is_some(), sample.contains("/srv/"), "{}", kind.name());
        if kind.paths.is_some() {
            assert_outside(kind.name(), &sample, "within: /opt/", "/srv/");
        }
    }
}

#[test]
fn key_without_file_is_confined_when_it_runs() {
    let key = format!("name: a, user: ann, {KEY}");
    let collected = assert_collected("ssh:authorized_key", &key, "within: /home/ann/");
    assert_eq!(collected.within.as_deref(), Some("/home/ann".as_ref()));
}

#[test]
fn rule_sets_user_and_file_of_a_key_independently() {
    let key = format!("name: a, user: ann, file: /srv/keys, {KEY}");
    for (keys, user, file) in [
        ("within: /srv/, set: {user: bob}", "bob", "/srv/keys"),
        ("set: {file: '/etc/keys/{{ host }}'}", "ann", "/etc/keys/web1"),
    ] {
        let Collected { fields, .. } = assert_collected("ssh:authorized_key", &key, keys);
        assert_eq!(fields.get("user"), Some(&value(user)));
        assert_eq!(fields.get("file"), Some(&value(file)));
    }
}

#[test]
fn within_confines_mount_point_and_source_of_a_bind() {
    let within = "within: /srv/data/";
    assert_collected("mount", "name: /srv/data, device: /dev/sdb1", within);
    assert_outside("mount", "name: /srv/data/../../etc, device: tmpfs", within, "/srv/data/..");
    assert_outside("mount", "name: /etc, state: absent", within, "/etc");

    let bind = |source| format!("name: /srv/data/a, device: {source}, options: {{bind: true}}");
    assert_collected("mount", &bind("/srv/data/b"), within);
    assert_outside("mount", &bind("/etc"), within, "/etc");
}

#[test]
fn mount_stays_absent_if_the_rule_sets_its_device() {
    let keys = "within: /srv/, set: {device: '{{ host }}:/export'}";
    let collected = assert_collected("mount", "name: /srv/a, state: absent", keys);
    assert_eq!(collected.fields.get("state"), Some(&value("absent")));
}

#[test]
fn within_confines_the_default_file_of_a_sysctl() {
    let parameter = "name: vm.swappiness, value: 1";
    assert_collected("sysctl", parameter, "within: /etc/sysctl.d/");
    assert_outside("sysctl", parameter, "within: /srv/", "/etc/sysctl.d/99-vm.swappiness.conf");
    assert_collected("sysctl", &format!("{parameter}, persist: false"), "within: /srv/");
}

#[test]
fn undefined_name_lists_what_the_export_has() {
    for keys in ["set: {value: '{{ labels.ip }}'}", "as: {name: '{{ fields.key }}'}"] {
        let messages = collect("kv", "name: a, value: x", keys).messages.concat();
        let names = "is undefined; this export has name, kind, host, channel, fields.value";
        assert!(messages.ends_with(names), "{messages}");
    }
}
