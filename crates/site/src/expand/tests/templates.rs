//! Tests variables, and what language 2 adds to templates.

use super::*;
use quorate_template::matching::{Scope, Template, Vars};

const VARS: &str = "language: 2
vars:
  list: [b, a, b]
  map: {y: 2, x: 1}
  empty: ''
  unset:
  users: [{name: ann, admin: true}, {name: bob, admin: false}]
";

/// Renders a template file.
fn render(template: &str) -> String {
    let text = format!("{VARS}resources: {{file: [{{name: /f, template: t}}]}}\n--- t\n{template}");
    field(&program(&text, "h1"), "file[/f]", "content").unwrap()
}

#[test]
fn additions_give_the_results_of_ansible() {
    for (template, wanted) in [
        ("{{ 'a\\nb' | comment }}", "#\n# a\n# b\n#"),
        ("{{ 'a' | comment(decoration='; ') }}", ";\n; a\n;"),
        ("{{ ' a  b ' | split | join('|') }} {{ 'a,b,c'.split(',', 1)[-1] }}", "a|b b,c"),
        ("{{ 'a\\n\\nb' | indent(2) }}|{{ 'a' | indent(1, true) }}", "a\n\n  b| a"),
        ("{{ 'a' | quote }} {{ '' | quote }} {{ \"it's\" | quote }}", r#"a '' 'it'"'"'s'"#),
        ("{% for k, v in vars.map | items %}{{ k }}={{ v }};{% endfor %}", "x=1;y=2;"),
        ("{% for k, v in vars.map.items() if v > 1 %}{{ k }}{% endfor %}", "y"),
        ("{{ vars.map.keys() | join }}{{ vars.map.values() | list | join }}", "xy12"),
        ("{{ (1 | string) + 'a' }} {{ 'hi' | b64encode }}", "1a aGk="),
        ("{{ {'a': [me.host, 1]} | to_json }}", r#"{"a":["h1",1]}"#),
        ("{{ vars.map | to_json(indent=1) }}", "{\n \"x\": 1,\n \"y\": 2\n}"),
        ("{{ {'a': 'no', 'b': me.facts.cpus} | to_yaml }}", "a: \"no\"\nb: 8\n"),
        (r"{{ 'web07' | regex_replace('^([a-z]+)0*', '$\\1-') }}", "$web-7"),
        ("{{ (vars.list + ['c']) | unique | join }}", "bac"),
        ("{{ me.facts.os_version is version('9.13', '>') }}", "true"),
        ("{{ '1.10' is version('1.9', 'lt') }} {{ '12' is version('12.0') }}", "false true"),
        ("{{ vars.unset is undefined }} {{ vars.empty | default('d', true) }}", "true d"),
        ("{{ range(3) | join }} {{ range(7, 1, -3) | join }} {{ vars.list[-2] }}", "012 74 a"),
        ("{{ vars.users | selectattr('name', 'equalto', 'bob') | length }}", "1"),
        ("a\n  {% if true %}\n  b\n  {% endif %}\nc\n", "a\n  b\nc\n"),
        ("{{ me.groups | length }}", "0"),
    ] {
        assert_eq!(render(template), wanted, "{template}");
    }
}

#[test]
fn loop_chooses_its_template() {
    let text = "resources: {file: [{name: '/{{ item.to }}', template: '{{ item.src }}', \
                for_each: [{src: a.j2, to: a}, {src: sub/b.j2, to: b}]}]}\n\
                --- templates/a.j2\na on {{ me.host }}\
                --- templates/sub/b.j2\nb for {{ item.to }}\
                --- templates/broken.j2\n{% if %}";
    let program = program(text, "h1");
    let contents = ["file[/a]", "file[/b]"].map(|id| field(&program, id, "content").unwrap());
    assert_eq!(contents, ["a on h1", "b for b"]);

    let misspelt = findings(&text.replace("src: a.j2", "src: a.j3"));
    assert!(misspelt.contains("no template `a.j3`; did you mean `a.j2`?"), "{misspelt}");
    let broken = findings(&text.replace("src: a.j2", "src: broken.j2"));
    assert!(broken.contains("templates/broken.j2:1"), "{broken}");
    let outside = findings(&text.replace("src: a.j2", "src: ../../etc/passwd"));
    assert!(outside.contains("there is no template"), "{outside}");
}

#[test]
fn other_files_do_not_get_the_additions() {
    for source in
        ["{{ 'a' | quote }}", "{{ range(1) }}", "{{ [me.host] }}", "{{ me is undefined }}"]
    {
        assert!(Template::new(source, Scope::Host).is_err(), "{source}");
    }
    let me = Machine::new("h1").me;
    let text = |source| Template::new(source, Scope::Host).unwrap().text(&Vars::of_host(&me));
    assert_eq!(text("{% if true %}\na{% endif %}").unwrap(), "\na");
    assert!(text("{{ [1][-1] }}").is_err() && text("{{ 'a' + 'b' }}").is_err());
}

#[test]
fn lower_override_wins_and_both_are_explained() {
    let source = site(
        "
vars: {n: '{{ me.facts.cpus }}'}
overrides:
- {hosts: [h1], set: {n: 2}}
- {hosts: {labels: {env: prod}}, set: {n: 3}}
- {hosts: [h2], set: {n: 4}}
resources: {value: [{name: v, any: '{{ vars.n }}'}]}
",
    );
    let story = source.explain(Machine::new("h1 env=prod").preview(), Some("vars.n")).unwrap();
    let step = |line, cause, result| {
        let place = format!("site.yaml:{line}");
        json!({"place": place, "cause": cause, "result": result})
    };
    let steps = [
        step(3, "default", "8, from me.facts.cpus"),
        step(5, "hosts: [h1]", "2"),
        step(6, "hosts: {labels: {env: prod}}", "3"),
    ];
    let readers = ["value[v] at site.yaml:8"];
    assert_eq!(
        json!(story),
        json!({"variable": {"value": "3", "steps": steps, "readers": readers}})
    );
}

#[test]
fn add_extends_and_set_replaces() {
    let text = "
vars: {list: [a], map: {old: 1}, all: '{{ vars.list | join }} {{ vars.map | to_json }}'}
overrides:
- add: {list: [b]}
- {if: me.facts.cpus > 4, add: more.yaml, set: {map: {new: 2}}}
- {if: me.facts.cpus > 8, add: {list: [never]}}
resources: {value: [{name: v, any: '{{ vars.all }}'}]}
--- more.yaml
list: ['{{ me.host }}']
";
    assert_eq!(field(&program(text, "h1"), "value[v]", "any").unwrap(), r#"abh1 {"new": 2}"#);
}

#[test]
fn spelling_survives_a_loop_and_a_parameter() {
    let text = "language: 2
roles:
- role: r
  for_each: [{name: a, mode: 0755, text: 1.10}, {name: b, mode: 644, text: no}]
  name: '{{ item.name }}'
  params: {mode: '{{ item.mode }}', text: '{{ item.text }}'}
--- roles/r/role.yaml
params: {mode: , text: }
resources: {file: [{name: '/{{ params.name }}', mode: '{{ params.mode }}', content: '{{ \
    params.text }}'}]}
";
    let program = program(text, "h1");
    let fields = |id| ["mode", "content"].map(|name| field(&program, id, name).unwrap());
    assert_eq!([fields("file[/a]"), fields("file[/b]")], [["0755", "1.10"], ["644", "no"]]);
}

#[test]
fn template_fills_fields_of_every_type_or_omits_them() {
    let text = "
vars: {env: {A: b}, owner: }
resources:
  exec:
  - name: e
    cmd: /bin/true
    env: '{{ vars.env }}'
    timeout: '{{ me.labels.wait }}'
    user: '{{ vars.owner | default(omit) }}'
    meta: {noop: '{{ me.host == \"h1\" }}'}
  value: [{name: v, any: \"{{ '' }}\"}]
";
    let program = program(text, "h1 wait=30");
    let fields = ["env", "timeout", "user"].map(|name| field(&program, "exec[e]", name));
    assert_eq!(fields, [Some("{A: b}".into()), Some("30".into()), None]);
    assert!(program.resources[0].meta.noop);
    assert_eq!(field(&program, "value[v]", "any").unwrap(), "");
}

#[test]
fn error_of_an_item_is_reported_after_many_warnings() {
    // Each item has three warnings, and the second one also has a relative path.
    let found = findings(
        "resources: {file: [{name: 'f{{ item | length }}', path: '{{ item }}*', content: x,
           mode: '420', force: false, for_each: [/a, b]}]}",
    );
    assert!(found.contains("absolute"), "{found}");
}

#[test]
fn growing_values_are_stopped() {
    let doubling = "{% set x = [1] %}".to_owned() + &"{% set x = [x, x] %}".repeat(200);
    let deep = "{% set x = 1 %}".to_owned() + &"{% set x = [x] %}".repeat(100);
    for (template, wanted) in [
        (&*doubling, "too much time or memory"),
        (&*deep, "nested deeper than 64"),
        ("{{ range(9000000000) | length }}", "too much time or memory"),
        ("{{ 'a\\nb' | indent(9000000000) }}", "too much time or memory"),
        (&"{% if true %}".repeat(33), "nested only 32 deep"),
        (&("{% if false %}".to_owned() + &"{% elif false %}".repeat(500)), "too many branches"),
    ] {
        let found = findings(&format!(
            "resources: {{file: [{{name: /f, template: t}}]}}\n--- t\n{template}"
        ));
        assert!(found.starts_with("t:1:") && found.contains(wanted), "{found}");
    }
}

#[test]
fn result_grows_with_the_variables_that_it_reads() {
    let site = |list: &str| {
        format!(
            "vars: {{ports: '{{{{ range(2000) | list }}}}'}}\n\
             resources: {{file: [{{name: /f, template: t}}]}}\n--- t\n\
             {{% for port in {list} %}}{}{{% endfor %}}",
            "x".repeat(1_000)
        )
    };
    let content = field(&program(&site("vars.ports"), "h1"), "file[/f]", "content");
    assert_eq!(content.unwrap().len(), 2_000_000);
    assert!(findings(&site("range(2000)")).contains("larger than 1 MiB"));
}
