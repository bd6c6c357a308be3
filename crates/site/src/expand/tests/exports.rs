//! Tests the mistakes in exports that need no host, and the mark of a secret `value`.

use super::*;
use quorate_kinds::names::SECRET;

/// The export mistakes of a site whose role no host gets. An agent must accept that site.
#[track_caller]
fn mistakes(file: &str, role: &str) -> String {
    let source = site(&format!(
        "groups: {{some: ['db*'], none: }}\nroles: [{{role: a, hosts: {{labels: {{a: b}}}}}}]\n\
         --- roles/a/{file}\n{role}"
    ));
    lines_of(source.export_mistakes(), source.sources())
}

#[test]
fn mistake_in_an_export_is_found_without_a_host() {
    for (kind, keys, wanted) in [
        ("kv", "value: x, export: {to: [db], seal: [value]}", "cannot be sealed"),
        ("kv", "export: {to: ['{{ me.host }}'], seal: [value]}", "cannot be sealed"),
        ("value", "any: '{{ me.host }}', export: {seal: [any]}", "`to` is missing"),
        ("value", "export: {to: {groups: some}, seal: [any]}", "the pattern `db*`"),
        ("value", "export: {to: ['{{ me.host }}', 'a*'], seal: [any]}", "the pattern `a*`"),
        ("value", "export: {to: [db], seal: [all]}", "has no field `all`"),
        ("value", "export: {to: [db], seal: [any], only: []}", "not listed in `only`"),
        ("value", "export: {to: 'db*', seal: any}", "the pattern `db*`"),
        ("value", "export: {to: [db], lifetime: soon}", "`lifetime` must be"),
        ("value", "export: {to: [db], channel: A}", "a channel name"),
        ("value", "export: {labels: {a: '{{ me.host }}', B: c}}", "the key of a label"),
        ("value", "hidden: true, export: {to: [db], when: ready}", "has no effect"),
        ("value", "any: '{{ me.host }}', hidden: true", "unless it is exported"),
        ("value", "any: '{{ me.host }}', export: [db]", "does not take a list"),
        ("file", "path: /a, mode: rwx, export: {to: [db]}", "`mode`"),
        ("value", "export: {to: [db], seal: [any]}", ""),
        ("value", "export: {to: {groups: none}, seal: [any]}", ""),
        ("value", "export: {to: '{{ me.groups }}', seal: [any], only: ['{{ me.host }}']}", ""),
        ("value", "hidden: true, export: '{{ me.host == 1 }}'", ""),
        ("file", "path: '/{{ me.host }}', export: {lifetime: '{{ me.host }}'}", ""),
    ] {
        let found = mistakes("role.yaml", &format!("resources: {{{kind}: [{{name: a, {keys}}}]}}"));
        assert!(found.contains(wanted) && found.is_empty() == wanted.is_empty(), "{keys}: {found}");
    }
}

#[test]
fn mistake_in_an_mcl_export_is_found_without_a_host() {
    for (kind, to, field, wanted) in [
        ("kv", r#"["db"]"#, "value", "cannot be sealed"),
        ("kv", "$me.groups", "value", "cannot be sealed"),
        ("value", r#"["*"]"#, "any", "the pattern `*`"),
        ("value", "$me.groups", "any", ""),
    ] {
        let role = format!(r#"{kind} "a" {{ Meta:export => {to}, Meta:seal => ["{field}"] }}"#);
        let found = mistakes("role.mcl", &role);
        assert!(found.contains(wanted) && found.is_empty() == wanted.is_empty(), "{role}: {found}");
    }
}

#[test]
fn rejected_site_shows_each_export_mistake_once() {
    let found = findings("resources: {kv: [{name: a, export: {to: [b], seal: [value], ttl: 1}}]}");
    assert_eq!(found.lines().count(), 2, "{found}");
}

const WITH_SECRET: &str = "vars: {pw: }\noverrides: [{hosts: [h1], secrets: {pw: s.age}}]\n";

#[test]
fn value_is_marked_if_it_is_sealed_or_has_a_secret() {
    let values = "[{name: open, any: a, export: true}, {name: made, any: '{{ vars.pw }}'}, \
                  {name: sealed, any: a, export: {to: [db], seal: [any]}}]";
    let text = format!("{WITH_SECRET}resources: {{value: {values}}}\n--- s.age\n");
    let program = program(&text, "h1");
    let is_marked = |id| field(&program, id, SECRET).is_some();
    assert_eq!(["value[open]", "value[made]", "value[sealed]"].map(is_marked), [false, true, true]);
}

#[test]
fn secret_leaves_in_a_value_only_if_it_is_sealed() {
    for (text, wanted) in [
        ("resources: {value: [{name: a, any: '{{ vars.pw }}', export: true}]}", "name its readers"),
        (
            "collect: [{kind: value, set: {any: '{{ vars.pw }}'}}]",
            "`any` cannot contain the secret",
        ),
    ] {
        let found = findings(&format!("{WITH_SECRET}{text}\n--- s.age\n"));
        assert!(found.contains(wanted), "{found}");
    }
}

#[test]
fn value_that_an_export_cannot_carry_gets_a_way_out() {
    for (keys, advice) in [
        ("any: {port: 80}, export: true", "`to_json`"),
        ("export: {labels: {day: '{{ outputs.day }}'}}", "use `any`"),
    ] {
        let resources = format!("output: [{{name: day, cmd: date}}], value: [{{name: a, {keys}}}]");
        let found = findings(&format!("language: 3\nresources: {{{resources}}}"));
        assert!(found.contains(advice), "{found}");
    }
}

#[test]
fn unknown_name_in_a_rule_lists_what_an_export_has() {
    let gather = |text| format!("gather: {{kind: file, name: a, path: /a/b, content: '{text}'}}");
    for keys in [
        gather("{% for e in exports %}{{ e.address }}{% endfor %}"),
        gather("{{ host }}"),
        "set: {any: '{{ export.host }}'}".to_owned(),
    ] {
        let found = findings(&format!("language: 3\ncollect: [{{kind: value, {keys}}}]"));
        assert!(found.contains("`host`, `channel`, `fields.FIELD`"), "{keys}: {found}");
    }
}
