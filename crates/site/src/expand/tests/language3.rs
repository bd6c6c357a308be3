//! Tests the names, values, includes and errors of language 3. `tests/ansible/` has its results.

use super::*;
use quorate_base::spec::Fields;
use quorate_template::CollectRule;
use quorate_template::matching::{Scope, Subject, Template, TemplateError, Vars};

fn with_file(keys: &str, template: &str) -> String {
    format!("language: 3\n{keys}\n{FILE}{template}")
}

fn content(text: &str) -> String {
    field(&program(text, "h1"), "file[/f]", "content").unwrap()
}

#[test]
fn given_parameter_beats_variable_which_beats_default() {
    let text = "language: 3
vars: {a: var, b: var, c: , name: var, ansible_managed: ours}
roles: [{role: r, params: {a: given}}]
--- roles/r/role.yaml
params: {a: default, b: default, c: default, d: '{{ b }}!'}
resources: {file: [{name: /f, template: t}]}
--- roles/r/t
{{ a }} {{ b }} {{ c }} {{ d }} {{ name }} {{ params.b }} {{ vars.a }}
{{ ansible_role_name }} {{ ansible_managed }}{% set a = 1 %} {{ a }}";
    assert_eq!(content(text), "given var default var! var default var\nr ours 1");
}

#[test]
fn facts_have_the_names_and_spelling_of_ansible() {
    let source = site(&with_file(
        "vars: {ansible_facts: {kernel: mine, mounts: []}}",
        "{{ [ansible_facts, ansible_os_family, ansible_kernel, group_names] | to_json }}",
    ));
    let facts = json!({"ip": "10.0.0.1", "os": "ubuntu", "os_version": "24.04", "arch": "x86_64",
        "kernel": "6.8", "cpus": 2, "memory_mb": 512});
    let host = Machine { facts: Facts::from_json(&facts), ..Machine::new("h1.example.org") };
    let text = field(&program_of(&source, host.preview()), "file[/f]", "content").unwrap();
    let wanted = json!({"hostname": "h1", "system": "Linux", "os_family": "Debian",
        "distribution": "Ubuntu", "distribution_version": "24.04",
        "distribution_major_version": "24", "architecture": "x86_64", "kernel": "mine",
        "processor_vcpus": 2, "memtotal_mb": 512, "default_ipv4": {"address": "10.0.0.1"},
        "default_ipv6": {}, "mounts": []});
    assert_eq!(
        text.parse::<serde_json::Value>().unwrap(),
        json!([wanted, "Debian", "mine", ["ungrouped"]])
    );
}

/// The content for each host, with one memo for all.
fn contents<const N: usize>(text: &str, hosts: [Machine; N]) -> [String; N] {
    let source = site(text);
    let mut memo = Memo::default();
    hosts.map(|host| {
        field(&source.for_host(host.preview(), &mut memo).program.unwrap(), "file[/f]", "content")
            .unwrap()
    })
}

#[test]
fn new_address_renders_the_template_again() {
    let addresses = ["10.0.0.1", "10.0.0.2"];
    for name in ["ansible_default_ipv4", "ansible_facts['default_ipv4']"] {
        let text = with_file("", &format!("{{{{ {name}.address }}}}"));
        assert_eq!(contents(&text, addresses.map(|ip| Machine::new("h1").at(ip))), addresses);
        let story = site(&text).explain(Machine::new("h1").preview(), Some("file[/f]")).unwrap();
        assert_eq!(json!(story)["resources"][0]["inputs"], json!({"me.facts.ip": "10.0.0.1"}));
    }
}

#[test]
fn new_order_of_a_map_is_a_change() {
    let keys = "vars: {m: {b: 1, a: 1}}\noverrides: [{hosts: [h2], set: {m: {a: 1, b: 1}}}]";
    assert_eq!(
        contents(&with_file(keys, "{{ m | join }}"), ["h1", "h2"].map(Machine::new)),
        ["ba", "ab"]
    );
}

#[test]
fn branches_of_included_files_have_their_own_signature() {
    let test = |host| format!("{{{{ 1 if me.host == '{host}' }}}}");
    let source =
        site(&with_file("", &format!("{}{{% include 'u' %}}--- u\n{}", test("h1"), test("h2"))));
    let of = |host| source.signatures(Machine::new(host).preview(), &mut Memo::default());
    assert_ne!(of("h1"), of("h2"));
    assert_eq!(of("h3"), of("h4"));
    assert_eq!(Vec::from_iter(source.paths()), ["t", "u"]);
}

#[test]
fn secret_stays_secret_on_every_way() {
    let keys = "vars: {pw: }\noverrides: [{hosts: [h1], secrets: {pw: pw.age}}]";
    let files = "--- pw.age\n--- u\n{{ pw }}{% macro m() %}{{ pw }}{% endmacro %}";
    for template in [
        "{{ pw }}",
        "{% if false %}{% set pw = '' %}{% endif %}{{ pw }}",
        "{% for pw in [] %}{% else %}{% set pw = '' %}{% endfor %}{{ pw }}",
        "{% for pw in [1] %}{% block b %}{{ pw }}{% endblock %}{% endfor %}",
        "{% set pw = pw %}{{ pw }}",
        "{% set ns = namespace() %}{% set ns.a = pw %}{{ ns.a }}",
        "{% macro m(pw=pw) %}{{ pw }}{% endmacro %}{{ m() }}",
        "{% macro m() %}{{ pw }}{% endmacro %}{{ m() }}{% set pw = '' %}",
        "{% include 'u' %}",
        "{% from 'u' import m %}{{ m() }}",
        "{{ pw[0] is defined }}",
    ] {
        let site = with_file(keys, template).replacen("name: /f", "export: true, name: /f", 1);
        let found = findings(&(site + files));
        assert!(found.contains("file[/f] exports the secret pw"), "{template}: {found}");
    }
    let hidden =
        "{% if pw is defined %}{% set pw = 1 %}{% else %}{% set pw = 2 %}{% endif %}{{ pw }}";
    assert_eq!(content(&(with_file(keys, hidden) + files)), "1");
}

#[test]
fn no_error_shows_a_secret() {
    let keys = "vars: {pw: }\noverrides: [{hosts: [h1], secrets: {pw: pw.age}}]";
    let secrets = [("pw.age".to_owned(), Ok("hunter2(%z{".to_owned()))].into();
    let private = Private { secrets, ..Private::default() };
    for wrong in [
        "{}[pw]",
        "[{}] | map(attribute=pw)",
        "[1] | select(pw)",
        "pw | from_json",
        "pw % 1",
        "pw.format()",
        "'' is match(pw)",
        "{}.a | mandatory(pw)",
        "pw + 1",
        "'' | comment(pw)",
    ] {
        let source = site(&with_file(keys, &format!("{{{{ {wrong} }}}}--- pw.age\n")));
        let found =
            source.for_host(Machine::new("h1").with(&private), &mut Memo::default()).findings;
        let report = source.sources().render(&found, false);
        assert!(report.contains("t:1:") && !report.contains("hunter2"), "{wrong}: {report}");
    }
}

#[test]
fn mistakes_name_their_file_line_and_next_step() {
    let path =
        std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("src/expand/tests/language3.txt");
    let recorded = std::fs::read_to_string(&path).unwrap();
    let case = |template: &str| {
        let text = with_file("vars: {port: 80, tls: yes, empty: }", &template.replace('¶', "\n"));
        let found = findings(&text);
        let lines = found.lines().filter(|line| !line.starts_with("site.yaml:3:"));
        lines.fold(format!("{template}\n"), |all, line| all + "    " + line + "\n")
    };
    let found: String = recorded.lines().filter(|line| !line.starts_with(' ')).map(case).collect();
    if std::env::var_os("QUORATE_BLESS").is_some() {
        std::fs::write(&path, &found).unwrap();
    }
    assert_eq!(found, std::fs::read_to_string(&path).unwrap());
}

#[test]
fn fields_take_the_new_values() {
    let text = "language: 3
vars: {nobody: null, tls: Off, numbers: [0644, 1.10, 1.5]}
resources:
  file:
  - {name: /f, content: '{{ numbers }}', owner: '{{ nobody }}', group: '{{ nope | d(omit) }}',
     force: '{{ tls }}'}
  noop: [{name: 'n{{ item.key }}', for_each: {2: yes, 1: no, 0: ~}, if: item.value}]";
    let program = program(text, "h1");
    assert_eq!(ids(&program), ["file[/f]", "noop[n2]"]);
    let fields =
        ["content", "owner", "group", "force"].map(|name| field(&program, "file[/f]", name));
    assert_eq!(fields, [Some("['0644', '1.10', 1.5]".into()), None, None, Some("false".into())]);
}

/// Renders a field that a rule sets, for an export with the name `a/b`.
fn set_by_rule(text: &str, field: &str) -> Result<String, TemplateError> {
    let program = program(text, "h1");
    let CollectRule::Full(rule) = &program.collect[0] else { panic!("{program:?}") };
    let Value::Str(source) = &rule.set[field] else { panic!("{rule:?}") };
    let template = Template::of_rule(source, Scope::Export, rule.bindings.as_ref()).unwrap();
    let me = Machine::new("h2").me;
    let labels = &me.labels;
    let subject = Subject {
        name: "a/b",
        kind: "file",
        host: &me.host,
        channel: "",
        labels,
        host_labels: labels,
        fields: &Fields::new(),
    };
    let vars = Vars::of_export(&subject, &me);
    if field == "path" { template.path(&vars) } else { template.text(&vars) }
}

#[test]
fn rule_keeps_values_and_includes_and_prefers_the_export() {
    let text = "language: 3
vars: {host: mine, m: {b: 1.5, a: ~, 1: no}}
collect: [{rule: r, kind: file, into: /in/, set: {template: sub/t}}]
--- sub/t
{% include 'u' %} {{ m }} {{ vars.host }} {{ inventory_hostname }}
--- sub/u
{{ host }}";
    assert_eq!(
        set_by_rule(text, "content").unwrap(),
        "h2 {'b': 1.5, 'a': None, 1: False} mine h1\n"
    );
    let warning = "sub/u:1:4: in a rule, `host` belongs to the export, and hides vars.host; \
                   write `vars.host`, or rename that value";
    assert_eq!(findings(text), warning);
    let error = set_by_rule(&format!("{text}\n{{{{ labels.a }}}}"), "content").unwrap_err();
    assert_eq!(error.to_string(), "labels.a (sub/u:2) is undefined");
    let error = set_by_rule(&format!("{text}{{{{ m.c }}}}"), "content").unwrap_err();
    assert_eq!(error.to_string(), "vars.m.c (sub/u:1) is undefined");
}

#[test]
fn exported_value_cannot_add_a_segment_to_a_path() {
    let path = |rest: &str| {
        let rule = format!("{{rule: r, kind: file, set: {{path: \"/in/{{{{ host }}}}/{rest}\"}}}}");
        set_by_rule(&format!("language: 3\nvars: {{l: [x/y]}}\ncollect: [{rule}]"), "path")
    };
    assert_eq!(path("{{ l[0] }}").unwrap(), "/in/h2/x/y");
    for rest in [
        "{{ name }}",
        "{% macro m() %}{{ name }}{% endmacro %}{{ m() }}",
        "{% filter lower %}{{ name }}{% endfilter %}",
        "{% if true %}{% set l = name %}{% endif %}{{ l }}",
        "{% set _ = l.append(name) %}{{ l[1] }}",
    ] {
        assert_eq!(path(rest), Err(TemplateError::Segment("a/b".into())), "{rest}");
    }
}
