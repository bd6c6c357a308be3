//! Tests what works without Puppet: the check of a site with classes, and a missing Puppet.

use support::{PROGRAM, Said, Site};

fn graph(body: &str) -> Said {
    let site = Site::new();
    assert!(std::fs::create_dir_all(site.path("puppet/modules/p/manifests")).is_ok());
    let file = site.write("site.yaml", &format!("language: 3\ngraph: g\n{body}\n"));
    Said::run(PROGRAM.command().arg("graph").arg(file))
}

#[test]
fn class_is_one_resource_with_the_edges_of_its_role() {
    let said = graph("roles: [{role: a, puppet: 'p::a', notify: 'role:b'}, {role: b, puppet: q}]");
    said.exits(0)
        .says("after puppet[Class[P::A]] (notify)")
        .says("create puppet/modules/p/manifests/a.pp");
}

#[test]
fn mistakes_around_classes_are_named() {
    for (body, message) in [
        ("roles: [{role: a, puppet: 'ü::'}]", "is not the name of a class"),
        ("roles: [{role: a, puppet: q}, {role: a, puppet: r}]", "cannot be the class r"),
        (
            "roles: [{role: a, puppet: q}, {role: b, puppet: q, params: {x: 1}}]",
            "different `params`",
        ),
        (
            "roles: [{role: a, puppet: q, after: 'role:b'}, {role: b, puppet: r, after: 'role:a'}]",
            "cycle",
        ),
        (
            "resources: {output: [{name: o, cmd: id}]}\n\
             roles: [{role: a, puppet: q, params: {x: '{{ outputs.o }}'}}]",
            "cannot read an output",
        ),
        ("resources: {puppet: [{name: a}]}", "unknown kind"),
        ("collect: [{kind: puppet}]", "allow: [power]"),
        ("collect: [{kind: puppet, allow: [power], set: {data: x}}]", "takes no `set`"),
        ("collect: [{kind: puppet, allow: [power, remove], gone: remove}]", "kind puppet"),
        ("puppet: {export: {seal: [data]}}", "exact host names"),
    ] {
        graph(body).exits(1).says(message);
    }
}

#[test]
fn missing_puppet_is_named_and_yaml_stays_yaml() {
    let site = Site::new();
    for words in [&["check"][..], &["graph"], &["run", "--tmp-prefix", "puppet"]] {
        let file = site.write("site.pp", "notify { 'a': }\n");
        let said = Said::run(PROGRAM.command().args(words).arg(file).arg("--puppet=/missing"));
        said.exits(1).says("cannot find Puppet 8; install puppet-agent");
    }
    let file = site.write("site.pp", "graph: g\n");
    Said::run(PROGRAM.command().args(["check", "--puppet=/missing"]).arg(file)).exits(0);
}
