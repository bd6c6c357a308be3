//! Tests the messages for mistakes. Each has its file, line and column.

use super::*;

#[track_caller]
fn expect(cases: &[(&str, &str)]) {
    let wrong = cases.iter().map(|(text, wanted)| (text, wanted, findings(text)));
    let wrong = wrong.filter(|(_, wanted, found)| *wanted != found);
    let wrong: Vec<String> = wrong.map(|(text, _, found)| format!("{text}\n=> {found}")).collect();
    assert!(wrong.is_empty(), "{}", wrong.join("\n\n"));
}

#[track_caller]
fn expect_in_language_2(cases: &[(&str, &str)]) {
    for (text, wanted) in cases {
        expect(&[(&format!("language: 2\n{text}"), wanted)]);
    }
}

#[test]
fn misspelt_name_is_found_in_an_unused_place() {
    expect(&[
        (
            "vars: {workers: 1}\noverrides: [{hosts: [none], set: {wokers: 2}}]",
            "site.yaml:4:35: unknown variable `wokers`; did you mean `workers`?",
        ),
        (
            "vars: {workers: 1}\nroles: [{role: r, hosts: [none]}]\n--- roles/r/role.yaml\n\
             resources: {file: [{name: /f, template: t}]}\n--- roles/r/t\n\
             {{ vars.workers }}\n{% if false %}\n  é {{ vars.wokers }}\n{% endif %}",
            "roles/r/t:3:8: unknown variable `wokers`; did you mean `workers`?",
        ),
        (
            "resources:\n  file:\n  - name: /f\n    content: |\n      {{ me.facts.ip }}\n      \
             {{ me.facts.cpu }}",
            "site.yaml:8:10: unknown fact `cpu`; did you mean `cpus`?",
        ),
        (
            "roles: [wbe]\n--- roles/web/role.yaml",
            "site.yaml:3:9: unknown role `wbe`; did you mean `web`?",
        ),
        (
            "roles: [{role: r, params: {prot: 1}}]\n--- roles/r/role.yaml\nparams: {port: }",
            "site.yaml:3:28: unknown parameter `prot`; did you mean `port`?",
        ),
        (
            "resources: {file: [{name: '/{{ me.host }}', if: 'false', contnet: x}]}",
            "site.yaml:3:58: unknown key `contnet` in `file`; did you mean `content`?",
        ),
        (
            "resources: {pkg: [{name: '{{ item }}', for_each: [nginx]}],\n  noop: [{name: a, \
             after: 'pkg[ngnix]', if: 'false'}]}",
            "site.yaml:4:27: pkg[ngnix] is not declared; did you mean pkg[nginx]?",
        ),
        (
            "groups: {web: [a]}\nresources: {noop: [{name: a, hosts: {groups: [wbe]}}]}",
            "site.yaml:4:47: unknown group `wbe`; did you mean `web`?",
        ),
    ]);
}

#[test]
fn field_that_the_exports_lack_is_found_without_a_host() {
    let rule = |template| {
        let gather = "{kind: file, name: f, path: /a/f, template: t}";
        format!("collect: [{{kind: value, gather: {gather}}}]\n--- t\n{template}")
    };
    let unknown = "unknown field of the exports `value`; known names: `any`";
    let in_loop = "{% for e in exports %}\n{{ e.fields.value }}\n{% endfor %}";
    expect(&[
        (&rule(in_loop), &format!("t:2:6: {unknown}")),
        (&rule("{{ exports | join(',', 'fields.value') }}"), &format!("t:1:25: {unknown}")),
        (&rule("fields.value {{ exports | join(',', 'fields.any') }}"), ""),
    ]);
}

#[test]
fn text_is_no_condition() {
    expect(&[(
        "vars: {tls: 'false'}\nresources: {noop: [{name: a, if: vars.tls}]}",
        "site.yaml:4:34: `if` gives a string, not true or false; compare it, or convert it with `| \
         bool`",
    )]);
}

#[test]
fn foreign_braces_need_raw() {
    let file = |content| format!("resources: {{file: [{{name: /f, content: '{content}'}}]}}");
    let raw = "to keep the braces, put them between {% raw %} and {% endraw %}";
    expect(&[
        (
            &file("a {{ $labels.id }}"),
            &format!("site.yaml:3:43: not a valid template: unexpected character; {raw}"),
        ),
        (
            &file("{{ job }}"),
            &format!("site.yaml:3:44: unknown variable `job`; declare it under `vars`; {raw}"),
        ),
    ]);
    let program = program(&file("{% raw %}{{ $labels.id }}{% endraw %}"), "h1");
    assert_eq!(field(&program, "file[/f]", "content").unwrap(), "{{ $labels.id }}");
}

#[test]
fn mistakes_in_variables_are_named() {
    let read = "\nresources: {value: [{name: v, any: '{{ vars.a }}'}]}";
    expect_in_language_2(&[
        (
            &format!("vars: {{a: }}{read}"),
            "site.yaml:4:40: vars.a has no value on this host; give it a default, or add an \
             override for this host",
        ),
        (
            &format!("vars: {{a: '{{{{ me.labels.env }}}}'}}{read}"),
            "site.yaml:3:15: this host has no label `env`; set it with `quorate host label`, or \
             add `| default(VALUE)` [site.yaml:4]",
        ),
        (
            &format!("vars: {{a: true}}\noverrides: [{{set: {{a: no}}}}]{read}"),
            "site.yaml:4:23: vars.a is true or false, but this value is `no`; write `false`, \
             without quotes [site.yaml:3]",
        ),
        (
            "vars: {a: '{{ vars.b }}', b: '{{ vars.a }}'}",
            "site.yaml:3:30: vars.a reads vars.b, which reads vars.a; to extend a value, use \
             `add` in an override",
        ),
        (
            "vars: {a: [x]}\noverrides: [{set: {a: '{{ vars.a + [1] }}'}}]",
            "site.yaml:4:23: vars.a reads vars.a; to extend a value, use `add` in an override",
        ),
        (
            "vars: {a: '{{ me.host.upper() }}'}",
            "site.yaml:3:12: unknown method `upper`; write `| upper`",
        ),
        ("vars: {a: 1, b: '{{ a }}'}", "site.yaml:3:21: unknown variable `a`; write `vars.a`"),
        (
            "vars: {port: 1}",
            "site.yaml:3:8: nothing reads vars.port; read it with `{{ vars.port }}`, or remove it",
        ),
        (
            "vars: {db-host: a}",
            "site.yaml:3:8: `db-host` cannot be the name of a variable; use letters, digits and \
             `_`, and start with a letter",
        ),
    ]);
}

#[test]
fn mistakes_in_the_structure_are_named() {
    expect(&[
        (
            "resources: {noop: [{name: a, notify: 'role:web'}]}\nroles: [web]\n--- \
             roles/web/role.yaml",
            "site.yaml:3:38: role web cannot be notified; list its resources under `refresh`",
        ),
        (
            "resources: {output: [{name: disks, cmd: /bin/ls}],\n  noop: [{name: a, for_each: \
             outputs.disks}]}",
            "site.yaml:4:30: `for_each` cannot read outputs.disks; use a variable, a label or a \
             fact",
        ),
        (
            "resources: {file: [{name: /f, for_each: [a, b], content: '{{ item }}'}]}",
            "site.yaml:3:27: file[/f] is declared twice, with different `content`; give each item \
             and each use of a role its own `name`",
        ),
        (
            "vars: {all: [a]}\nresources: {noop: [{name: 'x{{ item }}', for_each: vars.all}, \
             {name: z, after: 'noop[xb]'}]}",
            "site.yaml:4:80: noop[xb] is not declared; did you mean noop[xa]?",
        ),
        (
            "roles: [a]\n--- roles/a/role.yaml\nroles: [b]\n--- roles/b/role.yaml\nroles: [a]",
            "roles/b/role.yaml:1:9: the role a uses itself: a uses b uses a; remove one of \
             these uses",
        ),
        (
            "resources: {noop: [{name: a, after: 'noop[b]'}, {name: b, after: 'noop[a]'}]}",
            "site.yaml:3:66: dependency cycle: noop[a] -> noop[b] -> noop[a]; remove one of these \
             edges; resources in a cycle can never start [site.yaml:3]",
        ),
        (
            "resources: {file: [{name: /f, template: ../t}]}",
            "site.yaml:3:41: `template` needs a relative path inside the site's directory; move \
             the file into that directory, and write its path from there",
        ),
        (
            "resources: {file: [{name: '/{{ me.host }}', source: gone, if: 'false'}]}",
            "site.yaml:3:53: `source`: gone is not in the directory to deploy; correct the path, \
             or use an absolute path",
        ),
        (
            "roles: [{role: r, hosts: [h2]}]\n--- roles/r/role.yaml",
            "site.yaml:3:16: this host gets no role; add the host to a group, or give it a label",
        ),
        (
            "resources: {noop: [{name: '{{ item }}', for_each: range(100001)}]}",
            "site.yaml:3:51: `for_each` can have at most 100000 items",
        ),
    ]);
}

#[test]
fn secret_goes_only_where_it_stays_hidden() {
    let with = |resources: &str| {
        format!(
            "vars: {{pw: , url: 'x:{{{{ vars.pw }}}}'}}\noverrides: [{{hosts: [h1], secrets: \
             {{pw: s.age}}}}]\n\
             {resources}\n--- s.age\n"
        )
    };
    let unused = "site.yaml:4:41: this host receives the secret pw but does not use it; select \
        fewer hosts in this override";
    expect(&[
        (
            &with("resources: {exec: [{name: e, cmd: 'a {{ vars.url }}'}]}"),
            "site.yaml:5:41: `cmd` cannot contain the secret pw; write the secret to a file, and \
             read it there",
        ),
        (&with("resources: {file: [{name: /f, content: '{{ vars.url }}'}]}"), ""),
        (
            &with(
                "resources: {file: [{name: /f, mode: '0600', content: '{{ vars.url }}', export: \
                 true}]}",
            ),
            "site.yaml:5:54: file[/f] exports the secret pw in `content`, which is private; name \
             its readers with `to: [HOST]` under `export`; to let every host read it, write \
             `seal: []`",
        ),
        (
            &with("resources: {noop: [{name: a, if: vars.url == 'x'}]}"),
            "site.yaml:5:34: `if` cannot read the secret pw; use a variable, a label or a fact",
        ),
        (
            &with(
                "collect: [{kind: value, gather: {kind: file, name: f, path: /a/f, content: '{{ \
                 vars.url }}{{ exports | length }}'}}]",
            ),
            "",
        ),
        (&with("resources: {noop: [{name: a, if: vars.url is defined}]}"), unused),
        (
            "vars: {pw: }\noverrides: [{hosts: [h1], if: 'true', secrets: {pw: pw.txt}}]\n--- \
             pw.txt\nplain",
            "site.yaml:4:48: `secrets` needs `hosts`, and no `if`; a host could change its facts \
             to get the secret\n\
             site.yaml:4:53: pw.txt is not encrypted with age; every host could read it; run `age \
             -R admins.txt -o pw.txt`",
        ),
    ]);
}

#[track_caller]
fn expect_error_with_secret(cases: &[(&str, &str)]) {
    for (resources, wanted) in cases {
        let found = findings(&format!(
            "language: 2\nvars: {{pw: }}\noverrides: [{{hosts: [h1], secrets: {{pw: s.age}}}}]\n\
             {resources}\n--- s.age\n"
        ));
        assert!(found.contains(wanted), "{resources}\n=> {found}");
    }
}

#[test]
fn secret_cannot_escape_its_tracking() {
    let exec = |cmd| format!("resources: {{exec: [{{name: e, cmd: '{cmd}'}}]}}");
    expect_error_with_secret(&[
        (
            "resources: {output: [{name: o, value: '{{ vars.pw }}'}]}",
            "`value` cannot contain the secret pw",
        ),
        (
            &exec("{% if false %}{% set vars = 1 %}{% endif %}a {{ vars.pw }}"),
            "a template cannot assign `vars`; choose another name",
        ),
        (&exec("{% set item = 1 %}"), "cannot assign `item`"),
        (&exec("{% for me in [1] %}{% endfor %}"), "cannot assign `me`"),
    ]);
    expect(&[(&exec("a{% for item in [1] %} {{ item }}{% endfor %}"), "")]);
}

#[test]
fn missing_field_is_found_beside_a_secret() {
    expect_error_with_secret(&[
        ("resources: {setting: [{name: k, value: '{{ vars.pw }}'}]}", "needs `file`"),
        ("resources: {'ssh:authorized_key': [{name: k, key: '{{ vars.pw }}'}]}", "`user` is miss"),
    ]);
}

#[test]
fn length_of_a_shell_variable_starts_no_comment() {
    let file = |content| format!("resources: {{file: [{{name: /f, content: '{content}'}}]}}");
    let found = findings(&file("echo ${#a} ${b%#}"));
    assert!(found.contains("the `{#` in `${#` starts a comment; to keep the braces"), "{found}");
    let program = program(&file("{% raw %}${#a} #}{% endraw %}{# c #}"), "h1");
    assert_eq!(field(&program, "file[/f]", "content").unwrap(), "${#a} #}");
}

#[test]
fn empty_selection_is_an_error() {
    let empty =
        |place, key| format!("site.yaml:{place}: `{key}` is empty; give it a value, or remove it");
    expect(&[
        ("resources: {noop: [{name: a, hosts: }]}", &empty("3:30", "hosts")),
        ("resources: {noop: [{name: a, hosts: {}}]}", &empty("3:37", "hosts")),
        ("resources: {noop: [{name: a, if: }]}", &empty("3:30", "if")),
        ("overrides: [{hosts: }]", &empty("3:14", "hosts")),
    ]);
}

#[test]
fn template_without_quotes_gives_one_error() {
    let file = |content| format!("resources:\n  file:\n  - name: /f\n    content: {content}\n");
    let wanted = "site.yaml:6:14: a value that starts with `{{` needs quotes; write \"{{ … }}\"";
    expect(&[(&file("{{ me.host }}"), wanted), (&file("{{ me.host }} and more"), wanted)]);
}

#[test]
fn misspelt_end_beside_a_removed_loop_gets_a_warning() {
    let text = |end| {
        format!(
            "vars: {{all: [nginx]}}\nresources:\n  \
             pkg: [{{name: '{{{{ item }}}}', for_each: vars.all, hosts: [h2]}}]\n  \
             noop: [{{name: a, after: 'pkg[{end}]'}}]"
        )
    };
    let wanted = "site.yaml:6:27: pkg[ngnix] is not declared for this host, so the edge is \
                  dropped; correct the name, or limit the edge with `hosts` or `if`";
    expect(&[(&text("nginx"), ""), (&text("ngnix"), wanted)]);
}

#[test]
fn links_between_large_roles_are_stopped_early() {
    // All members are in both ends, so these links give no edges.
    let found = findings(
        "roles: [{role: r, name: '{{ item }}', for_each: range(2000), after: 'role:r'}]\n\
         --- roles/r/role.yaml\nresources: {noop: [{name: a}]}",
    );
    assert!(found.contains("a host can have at most 100000 edges"), "{found}");
}
