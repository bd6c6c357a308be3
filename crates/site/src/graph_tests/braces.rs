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

#[test]
fn warning_about_a_variable_names_the_language() {
    for name in ["a", "@@a"] {
        let resource = format!("{{name: '{name}', value: '{{{{ me.facts.ip }}}}'}}");
        let (_, found) = crate::yaml::parse(&format!("graph: g\nresources: {{kv: [{resource}]}}"));
        assert!(found[0].help.as_ref().unwrap().contains("`language: 3`"), "{found:?}");
    }
}

#[test]
fn exported_path_of_an_input_file_gets_a_warning() {
    for (fields, count) in [
        ("source: /b, export: true", 1),
        ("fragments: [/b], export: true, hidden: true", 1),
        ("source: /b", 0),
        ("source: /b, symlink: true, export: true", 0),
        ("source: /b, export: {only: [path]}", 0),
        ("hidden: true, export: {set: {source: /b}}", 0),
    ] {
        let found = warnings(&format!("{{file: [{{name: /a, state: exists, {fields}}}]}}"));
        assert_eq!(found.len(), count, "{fields}: {found:?}");
        assert!(found.iter().all(|it| it.contains("only the path")), "{found:?}");
    }
}
