//! Tests that plain files and language 2 keep their released results, and warn about surprises.

use super::*;
use quorate_template::matching::{Scope, Template, Vars};

const VARS: &str = "vars: {f: False, n: no, z: null, r: 1.5, m: {b: 1, a: [x, ~], 10: ~, 9: 0}}";

/// Each template with its results at commit 4c59ce8: in a plain file, and in language 2.
const RELEASED: &[(&str, Option<&str>, Option<&str>)] = &[
    ("{{ true }} {{ 1 if 'no' else 2 }}", Some("true 1"), Some("true 1")),
    ("{{ vars.f }} {{ vars.n }} {{ 1 if vars.f }}", None, Some("False no 1")),
    ("{{ vars.z is defined }} {{ vars.r == '1.5' }}", None, Some("false true")),
    ("{{ none }}", None, None),
    ("{{ 1.5 }}", None, None),
    ("{{ 1 / 2 }}", None, None),
    ("{{ 7 // -2 }}", Some("-3"), Some("-3")),
    ("{{ {'b': 1, 'a': 2} | join }}", Some("ab"), Some("ab")),
    ("{{ {'b': me.host, 'a': 2} | join }}", None, Some("ab")),
    ("{{ vars.m | join(',') }}", None, Some("10,9,a,b")),
    ("a{{ [1] }}", None, None),
    ("{{ [1] != [] }}", None, None),
    (" {% if 1 %}\na\n {% endif %}\n", Some(" \na\n \n"), Some("a\n")),
    ("#jinja2: a\n{{ 1 }}", Some("#jinja2: a\n1"), Some("#jinja2: a\n1")),
    ("{{ 'a\\n' }}\r\n", Some("a\n\r\n"), Some("a\n\r\n")),
    ("a{% if 1 %}{% endif %}\n", Some("a\n"), Some("a")),
    ("{{ vars.m | to_json }}", None, Some("{\"10\":\"\",\"9\":0,\"a\":[\"x\"],\"b\":1}")),
    ("{{ {'a': [1]} | to_yaml }}", None, Some("a:\n- 1\n")),
    ("{{ ['a', 'B', 'A'] | unique | sort | join }}", Some("ABa"), Some("ABa")),
    ("{{ 'x' | int }}", None, None),
    ("{{ 'x' | bool }}", None, None),
    ("{{ me.labels.a | upper | default(1) }}", Some("1"), Some("1")),
    ("{% for a in [] %}{% else %}{% set b = 1 %}{% endfor %}{{ b }}", Some("1"), Some("1")),
    ("{{ n }}", None, None),
    ("{% set a, b = [1, 2] %}", None, None),
    ("{% block a %}{% endblock %}", None, None),
    ("{% macro a() %}{% endmacro %}", None, None),
    ("{% include 'site.yaml' %}", None, None),
];

fn reading(text: &str) -> Reading {
    super::reading(&format!("language: 2\n{text}"))
}

fn findings(text: &str) -> String {
    super::findings(&format!("language: 2\n{text}"))
}

#[test]
fn older_dialects_keep_their_released_results() {
    let host = Machine::new("h1");
    for (source, in_plain_file, in_site) in RELEASED {
        let plain = Template::new(source, Scope::Host).ok();
        let plain = plain.and_then(|template| template.text(&Vars::of_host(&host.me)).ok());
        assert_eq!(plain.as_deref(), *in_plain_file, "{source}");
        let site = reading(&format!("{VARS}\n{FILE}{source}")).source;
        let program = site.and_then(|it| it.for_host(host.preview(), &mut Memo::default()).program);
        let text = program.and_then(|program| field(&program, "file[/f]", "content"));
        assert_eq!(text.as_deref(), *in_site, "{source}");
    }
}

const SWITCH: &str = "a string such as \"false\", \"no\" or \"0\" counts as true; add `| bool`";

#[test]
fn false_text_as_switch_gets_one_warning_without_a_host() {
    let file = |vars: &str, source: &str| format!("vars: {vars}\n{FILE}{source}");
    for text in [
        file("{a: False}", "{% if vars.a %}{% endif %}"),
        file("{a: nO}", "{{ vars.a or 1 }}"),
        file("{a: OFF}", "{% if false and vars.a | default(1) %}{% endif %}"),
        file("{a: no, b: '{{ vars.a }}'}", "{% set c = vars.b %}{{ not c }}"),
        file("{a: no, b: '{{ 1 if vars.a }}'}", "{{ vars.b }}"),
        file("{a: [{b: no}]}", "{% for c in vars.a if c.b %}{% endfor %}"),
        file("{a: [{b: no}]}", "{{ vars.a | selectattr('b') | length }}"),
        file("{a: {b: no}}", "{% for k, v in vars.a | items %}{{ k if v }}{% endfor %}"),
        file("{a: x}\noverrides: [{hosts: [h9], set: {a: no}}]", "{{ not vars.a }}"),
        "resources: {noop: [{name: n, for_each: [no], if: not item}]}".into(),
        "vars: {a: no}\ncollect: [{rule: r, kind: noop, where: {if: not vars.a}}]".into(),
        "roles: [{role: r, params: {a: no}}]\n--- roles/r/role.yaml\nparams: {a: x}\n\
         resources: {noop: [{name: n, if: not params.a}]}"
            .into(),
    ] {
        let messages: Vec<_> = reading(&text).findings.into_iter().map(|it| it.message).collect();
        assert_eq!(messages, [SWITCH], "{text}");
        assert_eq!(findings(&text).lines().count(), 1, "{text}");
    }
    assert_eq!(findings(&file("{a: no}", "{{ vars.a }}{{ 1 if vars.a | bool }}")), "");
}

#[test]
fn computed_false_text_gets_a_warning_on_its_host() {
    for (text, place) in [
        (format!("vars: {{a: \"{{{{ not 'NO' | lower }}}}\"}}\n{FILE}{{{{ vars.a }}}}"), "3:12"),
        ("overrides: [{if: not 'no'}]".into(), "3:18"),
        ("resources: {noop: [{name: n, if: not 'no'}]}".into(), "3:34"),
        ("resources: {noop: [{name: n, for_each: \"[] if 'no'\", if: item}]}".into(), "3:41"),
    ] {
        assert_eq!(findings(&text), format!("site.yaml:{place}: {SWITCH}"));
    }
}

#[test]
fn header_gets_a_warning_in_older_dialects() {
    let source = "#jinja2: trim_blocks: False\n";
    let warning = "the line `#jinja2:` stays in the result; remove it, or use `language: 3`";
    assert_eq!(findings(&format!("{FILE}{source}")), format!("t:1:1: {warning}"));
    assert_eq!(
        Template::new(source, Scope::Host).unwrap().findings(Scope::Host)[0].message,
        warning
    );
}
