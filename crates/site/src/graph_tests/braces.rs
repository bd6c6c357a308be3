//! Tests the warning about variables outside a template.

fn warnings(resource: &str) -> Vec<String> {
    let (program, found) = crate::yaml::parse(&format!("graph: g\nresources: {resource}\n"));
    assert!(program.is_some(), "{found:?}");
    found.into_iter().map(|found| found.message).collect()
}

#[test]
fn variable_outside_a_template_gets_a_warning() {
    for (resource, place) in [
        ("{file: [{name: '/{{ me.host }}', content: x}]}", "the name of a local resource"),
        ("{file: [{name: a, path: '/{{me.host}}', content: x}]}", "`path` of a local resource"),
        ("{exec: [{name: a, cmd: /a, args: ['{{- me.host }}']}]}", "`args` of a local resource"),
        ("{exec: [{name: a, cmd: /a, env: {A: '{{ me.host }}'}}]}", "`env` of a local resource"),
        ("{kv: [{name: '@@a', value: '{{ me.labels.a }}'}]}", "`value` of an export"),
        ("{noop: [{name: a, export: {labels: {a: '{{ me.host }}'}}}]}", "`labels` of an export"),
    ] {
        let found = warnings(resource);
        assert!(found.len() == 1 && found[0].ends_with(place), "{resource}: {found:?}");
    }
    let none = Vec::<String>::new();
    assert_eq!(warnings("{exec: [{name: a, cmd: /a, args: ['{{ .Name }}']}]}"), none);
    assert_eq!(warnings("{kv: [{name: a, export: {set: {value: '{{ me.host }}'}}}]}"), none);
}

#[test]
fn exported_password_gets_a_warning() {
    for name in ["name: '@@a'", "name: a, export: true"] {
        let found = warnings(&format!("{{password: [{{{name}}}]}}"));
        assert!(found.len() == 1 && found[0].contains("makes its own"), "{found:?}");
    }
}
