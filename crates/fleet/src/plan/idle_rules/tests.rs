//! Checks small sites with one rule, for invented and for real hosts.

use super::*;
use quorate_agent::graph_file::directory::{AskedPaths, read_site};
use quorate_site::expand::Roles;

const GATHER: &str = "gather: {kind: file, name: list, path: /srv/list, content: x}";
const GROUPS: &str = "groups: {lb: [lb1], web: ['web*'], eu: ['*-eu'], db: [db1]}";
const BACKEND: &str = "value: [{name: backend, any: x, export: true, hosts: {groups: web}}]";
const PER_HOST: &str = "value: [{name: 'at-{{ me.host }}', any: x, export: true}]";
const REAL: &[&str] = &["lb1", "web1", "web2-eu"];

/// The help of the warning about the rule, if there is one.
fn help(resources: &str, rule: &str, hosts: &[&str]) -> Option<String> {
    let text = format!(
        "language: 3\ngraph: g\n{GROUPS}\nresources: {{{resources}}}\n\
         collect: [{{rule: r, hosts: [lb1], {rule}}}]\n"
    );
    let reading = read_site("site.yaml".as_ref(), text, Roles::Used, AskedPaths::default());
    let source = reading.source.unwrap_or_else(|| panic!("{rule}: {:?}", reading.findings));
    let facts = &Facts::default();
    let named = Vec::from_iter(hosts.iter().map(|it| ThisHost::new(HostName::parse(it).unwrap())));
    let hosts = Vec::from_iter(named.iter().map(|me| Host { me, facts, private: None }));

    let mut found = Findings::default();
    of_site(&source, &hosts, facts, &mut found);
    assert!(found.iter().count() <= 1);
    found.iter().next().and_then(|finding| finding.diagnostic.help.clone())
}

fn values(conditions: &str) -> String {
    format!("kind: value, {conditions}, {GATHER}")
}

#[test]
fn warning_names_the_nearest_export_and_its_condition() {
    let exported = |terms: &str| format!("value: [{{name: backend, any: x, export: {terms}}}]");
    let two =
        "value: [{name: other, any: x, export: true}, {name: back-end, any: x, export: true}]";
    let forgotten = "value: [{name: other, any: x, export: true}, {name: backend, any: x}]";
    let file = "file: [{name: /srv/a, content: x, hosts: {groups: web}}]";
    for (resources, rule, wanted) in [
        (BACKEND, values("where: {name: bakend}"), r#"name is "backend", expected "bakend""#),
        (two, values("where: {name: backend}"), "value[back-end]"),
        (forgotten, values("where: {name: backend}"), "not exported; add `export: true`"),
        (file, "kind: file, into: /pool/".to_owned(), "file[/srv/a]"),
        (BACKEND, values("where: {host_groups: [web, lb]}"), "`any: [{host_groups: web}, "),
        (BACKEND, values("where: {host_groups: db}"), "not in the group db"),
        (BACKEND, values("where: {name: backend, host: 'wbe*'}"), r#"expected "wbe*""#),
        (PER_HOST, values("where: {name: 'ta-*'}"), r#"expected "ta-*""#),
        (BACKEND, format!("kind: kv, where: {{name: backend}}, {GATHER}"), "`kind: kv`"),
        (&exported("{channel: pool}"), values("where: {name: backend}"), "its channel is `pool`"),
        (&exported("{to: [db1]}"), values("where: {name: backend}"), "its `to` selects no host"),
        (&exported("{labels: {env: prod}}"), values("where: {labels: {env: prd}}"), "labels.env"),
    ] {
        for hosts in [&[], REAL] {
            let help = help(resources, &rule, hosts).unwrap_or_default();
            assert!(help.contains(wanted), "{rule} on {hosts:?}: {help}");
        }
    }
}

#[test]
fn real_hosts_decide_what_invented_ones_leave_open() {
    let all_hosts = [REAL, &["db1"]].concat();
    for (resources, conditions) in [
        (PER_HOST, "where: {host: wbe1}"),
        (PER_HOST, "where: {name: at-wbe1}"),
        (PER_HOST, "where: {host_labels: {a: b}}"),
        (BACKEND, "self: only"),
    ] {
        assert_eq!(help(resources, &values(conditions), &[]), None, "{conditions}");
        assert!(help(resources, &values(conditions), &all_hosts).is_some(), "{conditions}");
    }
}

#[test]
fn rule_that_may_find_its_export_gets_no_warning() {
    let on = |keys: &str| format!("value: [{{name: backend, any: x, export: true, {keys}}}]");
    let output = "output: [{name: o, cmd: 'true'}], \
                  value: [{name: backend, any: '{{ outputs.o }}', export: true}]";
    let own_files =
        "file: [{name: /pool/, state: exists}, {name: /etc/a, content: x, hosts: [lb1]}]";
    for (resources, rule) in [
        (BACKEND, values("where: {name: backend}")),
        (BACKEND, values("where: {host_groups: [web, eu]}")),
        (BACKEND, values("where: {any: [{host_groups: web}, {host_groups: lb}]}")),
        (BACKEND, values("where: {not: {host: web1}}")),
        (PER_HOST, values("where: {name: 'a*-eu'}")),
        (output, values("where: {fields: {any: primary}}")),
        // Hosts that join later.
        (&on("hosts: {groups: db}"), values("where: {name: backend, host: db1}")),
        (&on("hosts: {labels: {role: db}}"), values("where: {host: db7}")),
        (&on("if: me.host == 'new'"), values("where: {name: backend}")),
        (&on("hosts: [lb1]"), values("self: exclude")),
        // Other sites.
        ("", values("where: {name: backend}")),
        (own_files, "kind: file, into: /pool/".to_owned()),
        (BACKEND, values("where: {name: database, host: pg1}")),
        (BACKEND, values("where: {name: database}, channel: storage")),
    ] {
        for hosts in [&[], REAL] {
            assert_eq!(help(resources, &rule, hosts), None, "{resources} {rule} on {hosts:?}");
        }
    }
}
