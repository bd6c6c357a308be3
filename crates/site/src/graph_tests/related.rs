//! Tests the automatic edges between packages, files, services and outputs.

use quorate_engine::graph::compile;

/// The edges of a graph with these resources. `~>` marks a refresh.
fn edges(resources: &str, declared: &str) -> Vec<String> {
    let text = format!("graph: g\nresources: {{{resources}}}\nedges: [{declared}]\n");
    let program = crate::yaml::parse(&text).0.unwrap();
    let graph = compile(&program, &[]).unwrap().graph;
    let arrow = |notify| if notify { "~>" } else { "->" };
    let edges = graph.edges.iter();
    edges.map(|((from, to), edge)| format!("{from} {} {to}", arrow(edge.notify))).collect()
}

#[test]
fn package_comes_before_configuration_and_service() {
    let resources = "pkg: [{name: nginx}], svc: [{name: nginx}], file: [\
        {name: /etc/nginx/a/b, content: x}, {name: /etc/nginx2, content: x}, \
        {name: /etc/apt/sources.list, content: x}]";
    let expected = [
        "file[/etc/apt/sources.list] -> pkg[nginx]",
        "file[/etc/nginx/a/b] ~> svc[nginx]",
        "pkg[nginx] -> file[/etc/nginx/a/b]",
        "pkg[nginx] -> svc[nginx]",
    ];
    assert_eq!(edges(resources, ""), expected);
}

#[test]
fn package_file_waits_for_the_other_files() {
    let resources = "file: [{name: /a.deb, source: /x}], pkg: [{name: a, source: /a.deb}, \
        {name: b, source: /b.deb}, {name: c}, {name: d, source: /d.deb, meta: {autogroup: false}}]";
    assert_eq!(edges(resources, ""), ["file[/a.deb] -> pkg[a]", "file[/a.deb] -> pkg[b]"]);
}

#[test]
fn source_follows_what_its_trial_needs() {
    let resources = "repository: [{name: v, url: 'file:///srv/v/', suites: ./}], file: [\
        {name: /etc/apt/auth.conf.d/v.conf, content: x}, {name: /srv/v/Packages, content: x}]";
    let expected = [
        "file[/etc/apt/auth.conf.d/v.conf] -> repository[v]",
        "file[/srv/v/Packages] -> repository[v]",
    ];
    assert_eq!(edges(resources, ""), expected);
}

#[test]
fn declared_edge_gets_the_refresh_or_wins() {
    let resources = "svc: [{name: a}], file: [{name: /etc/a.conf, content: x}]";
    let file = "{kind: file, name: /etc/a.conf}";
    let along = format!("{{from: {file}, to: {{kind: svc, name: a}}}}");
    assert_eq!(edges(resources, &along), ["file[/etc/a.conf] ~> svc[a]"]);
    let against = format!("{{to: {file}, from: {{kind: svc, name: a}}}}");
    assert_eq!(edges(resources, &against), ["svc[a] -> file[/etc/a.conf]"]);
}

#[test]
fn accounts_are_ordered_by_name() {
    for (resources, expected) in [
        ("user: [{name: a}], group: [{name: a}]", &["group[a] -> user[a]"][..]),
        ("user: [{name: a, gid: 7}], group: [{name: b, gid: 7}]", &["group[b] -> user[a]"]),
        ("user: [{name: a}], exec: [{name: e, cmd: id, user: a}]", &["user[a] -> exec[e]"]),
        (
            "user: [{name: a, state: absent}], group: [{name: a, state: absent}]",
            &["user[a] -> group[a]"],
        ),
        ("user: [{name: a, state: absent, group: b}], group: [{name: b}]", &[]),
        ("user: [{name: a, meta: {autoedge: false}}], group: [{name: a}]", &[]),
        // Automatic edges alone would form a cycle here.
        ("user: [{name: a, groups: [b]}, {name: b, groups: [a]}]", &["user[b] -> user[a]"]),
    ] {
        assert_eq!(edges(resources, ""), expected, "{resources}");
    }
}

#[test]
fn output_runs_after_its_file_or_its_sender() {
    let text = "graph: g\nresources:\n  file: [{name: /f, content: x}]\n  \
        exec: [{name: id}]\n  output:\n  - {name: a, file: /f}\n  \
        - {name: b, recv: {value: {kind: exec, name: id, key: stdout}}}\n";
    let (program, findings) = crate::yaml::parse(text);
    let program = program.unwrap_or_else(|| panic!("{findings:?}"));
    let graph = compile(&program, &[]).unwrap().graph;
    let edges: Vec<_> = graph.edges.iter().map(|((from, to), _)| format!("{from} {to}")).collect();
    assert_eq!(edges, ["exec[id] output[b]", "file[/f] output[a]"]);
}

#[test]
fn service_follows_its_unit_in_each_place() {
    for path in [
        "/lib/systemd/system/a-b@.service",
        "/usr/local/lib/systemd/system/a-b@c.service",
        "/run/systemd/system/a-.service.d/x.conf",
        "/usr/lib/systemd/system/service.d/x.conf",
    ] {
        let resources = format!("svc: [{{name: a-b@c}}], file: [{{name: {path}, content: x}}]");
        assert_eq!(edges(&resources, ""), [format!("file[{path}] ~> svc[a-b@c]")]);
    }
}

#[test]
fn package_waits_for_each_key_that_a_source_names() {
    let resources = "pkg: [{name: a}], exec: [{name: gpg, creates: /k2}], \
        file: [{name: /k1, content: x}, {name: /k3, content: x}], \
        line: [{name: l, file: /etc/apt/sources.list, content: 'deb [signed-by=/k1,/k2] x y'}]";
    assert_eq!(
        edges(resources, ""),
        ["exec[gpg] -> pkg[a]", "file[/k1] -> pkg[a]", "line[l] -> pkg[a]"]
    );
}

#[test]
fn archive_runs_between_its_source_and_its_files() {
    let resources = "archive: [{name: /d, source: /d/a.zip}], \
        file: [{name: /d/a.zip, content: x}], line: [{name: /d/f, content: x}]";
    assert_eq!(
        edges(resources, ""),
        ["archive[/d] -> line[/d/f]", "file[/d/a.zip] -> archive[/d]"]
    );
}
