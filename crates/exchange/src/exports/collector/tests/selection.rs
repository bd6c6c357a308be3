//! Tests which exports a rule selects.

use super::*;

fn roles() -> Vec<Export> {
    vec![
        export("web1", "file[a]", &[("role", "web")], &[("path", "/etc/a")]),
        export("db1", "file[b]", &[("role", "db")], &[("path", "/etc/b")]),
    ]
}

#[test]
fn rule_takes_export_by_name_at_its_own_path() {
    let found = files(superposition(), &["where: {name: dir_a}"]).run();
    assert_eq!(places(&found), [("file[dir_a]".to_owned(), "/tmp/mgmtA/".to_owned())]);
    assert_eq!(found.messages, Vec::<String>::new());
}

#[test]
fn two_rules_apply_exports_differently() {
    let rules = "collect:\n- {rule: r1, kind: file, within: /, where: {name: \"dir_*\"}}\n\
        - {rule: r2, kind: file, where: {name: \"file*\"}, into: /tmp/mgmtA/,\n   \
           after: [\"file[dir_a]\"]}\n";
    let found = site(superposition(), rules).run();
    let wanted = [
        ("file[dir_a]", "/tmp/mgmtA/"),
        ("file[dir_b]", "/tmp/mgmtB/"),
        ("file[dir_c]", "/tmp/mgmtC/"),
        ("file[dir_d]", "/tmp/mgmtD/"),
        ("file[dir_e]", "/tmp/mgmtE/"),
        ("file[filea]", "/tmp/mgmtA/fA"),
    ];
    assert_eq!(places(&found), wanted.map(|(id, path)| (id.to_owned(), path.to_owned())));
    let edges: Vec<_> = found.edges.iter().map(|one| (one.from.name(), one.to.name())).collect();
    assert_eq!(edges, [("dir_a", "filea")]);
}

#[test]
fn collected_directory_precedes_file_inside_it() {
    let rules = "collect:\n- {kind: file, within: /, where: {name: \"dir_*\"}}\n\
        - {kind: file, where: {name: \"file*\"}, into: /tmp/mgmtA/}\n";
    let site = site(superposition(), rules);
    let compiled = quorate_engine::graph::compile(&site.program, &site.run().resources).unwrap();
    let edges: Vec<_> =
        compiled.graph.edges.keys().map(|(from, to)| (from.name(), to.name())).collect();
    assert_eq!(edges, [("dir_a", "filea")]);
}

#[test]
fn label_matches_one_of_several_values() {
    let found = files(roles(), &["where: {labels: {role: [web, cache]}}"]).run();
    assert_eq!(names(&found), ["a"]);
}

#[test]
fn missing_label_does_not_match_negation() {
    let found = files(roles(), &["where: {labels: {tier: {not: x}}}"]).run();
    assert_eq!(names(&found), Vec::<&str>::new());
}

#[test]
fn exists_false_matches_missing_label() {
    let found = files(roles(), &["where: {labels: {tier: {exists: false}}}"]).run();
    assert_eq!(names(&found), ["a", "b"]);
}

#[test]
fn rule_excludes_hosts_and_own_exports() {
    let mut exports = roles();
    exports.push(file("lb1", "c", "/etc/c"));
    let found = files(exports, &["where: {host: {not: \"db*\"}}, self: exclude"]).run();
    assert_eq!(names(&found), ["a"]);
}

#[test]
fn star_in_path_does_not_match_slash() {
    let exports = vec![file("h1", "a", "/etc/a"), file("h1", "b", "/etc/n/b")];
    let found = files(exports, &["where: {fields: {path: \"/etc/*\"}}"]).run();
    assert_eq!(names(&found), ["a"]);
}

#[test]
fn undefined_name_in_condition_skips_export() {
    let mut exports = roles();
    exports.push(file("web3", "c", "/etc/c"));
    let site =
        files(exports, &["rule: r, where: {if: \"host != me.host and labels.role == 'web'\"}"]);
    let found = site.run();
    assert_eq!(names(&found), ["a"]);
    assert_eq!(found.messages, Vec::<String>::new(), "health does not change");
    let why = site.explain("c").steps;
    let wanted = ("rule r".to_owned(), "no: skipped: labels.role is undefined".to_owned());
    assert!(why.contains(&wanted), "{why:?}");
    assert_eq!(site.explain("c").result, "the condition `if` of rule r is not met");
}

#[test]
fn condition_without_truth_value_skips_exports() {
    let site = files(roles(), &["where: {if: labels.role}"]);
    assert_eq!(names(&site.run()), Vec::<&str>::new());
    let steps = site.explain("a").steps;
    let said =
        |one: &(String, String)| one.1.contains("`if` returned a string, expected true or false");
    assert!(steps.iter().any(said), "{steps:?}");
}

#[test]
fn unknown_variable_in_condition_rejects_the_file() {
    let rule = "collect:\n- {rule: r, kind: file, within: /, where: {if: \"rolle == 'web'\"}}\n";
    assert_eq!(mistakes(rule), ["XC10 rule `r`: unknown variable rolle"]);
}

#[test]
fn pattern_for_kind_rejects_the_file() {
    let found = mistakes("collect:\n- {rule: r, kind: \"*\", within: /}\n");
    assert_eq!(found, ["XC10 rule `r`: `*` is a pattern; list each kind by name"]);
}

#[test]
fn conditions_can_be_combined_and_negated() {
    let any = files(roles(), &["where: {any: [{name: a}, {host: db1}]}"]).run();
    assert_eq!(names(&any), ["a", "b"]);
    assert_eq!(names(&files(roles(), &["where: {not: {name: a}}"]).run()), ["b"]);
    let all = files(roles(), &["where: {all: [{name: a}, {host: db1}]}"]).run();
    assert_eq!(names(&all), Vec::<&str>::new());
}

#[test]
fn regex_matches_whole_name() {
    let exports =
        ["vhost-1", "xvhost-1", "vhost-12"].map(|name| file("h1", name, &format!("/etc/{name}")));
    let found = files(exports.to_vec(), &["where: {name: {regex: \"vhost-[0-9]\"}}"]).run();
    assert_eq!(names(&found), ["vhost-1"]);
}

#[test]
fn export_for_another_host_is_ignored() {
    let mut only = file("h1", "a", "/etc/a");
    only.to = HostSelector::Names(vec!["lb2".into()]);
    let mut site = files(vec![only], &["rule: r"]);
    let found = site.run();
    assert_eq!(
        found.messages,
        ["XC14 file[a] from h1 is ignored: the export's `to` list does not include lb1"]
    );
    assert!(!found.held[0].code.degrades());
    site.me = ThisHost::new(host("lb2"));
    assert_eq!(names(&site.run()), ["a"]);
}

#[test]
fn export_for_absent_host_is_collected_by_nobody() {
    let mut only = file("h1", "a", "/etc/a");
    only.to = HostSelector::Names(vec!["lb9".into()]);
    let mut nobody = file("h1", "b", "/etc/b");
    nobody.to = HostSelector::Names(Vec::new());
    let mut site = files(vec![only, nobody], &["rule: r"]);
    for name in ["lb1", "lb2", "h1"] {
        site.me = ThisHost::new(host(name));
        assert_eq!(names(&site.run()), Vec::<&str>::new(), "{name}");
    }
}

#[test]
fn rule_selects_exporters_by_host_labels() {
    let mut site = files(roles(), &["where: {host_labels: {site: a}}"]);
    assert_eq!(names(&site.run()), Vec::<&str>::new(), "no host has the label yet");
    let labels = BTreeMap::from([("site".to_owned(), "a".to_owned())]);
    site.hosts.insert(host("db1"), HostInfo { labels, ..HostInfo::default() });
    assert_eq!(names(&site.run()), ["b"]);
}

#[test]
fn rule_takes_only_channels_it_names() {
    let mut other = file("h1", "a", "/etc/a");
    other.address.channel = "logs".to_owned();
    assert_eq!(names(&files(vec![other.clone()], &["rule: r"]).run()), Vec::<&str>::new());
    let found = files(vec![other], &["channel: [default, logs]"]).run();
    assert_eq!(names(&found), ["a"]);
}
