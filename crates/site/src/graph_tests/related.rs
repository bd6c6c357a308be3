//! Tests the automatic edges between packages, files, services and outputs.

use quorate_resources::graph::compile;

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
