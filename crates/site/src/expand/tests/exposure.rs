//! Tests the warnings about the ways of secrets.

use super::*;

/// The warnings for a site with the secret `pw`, which ends with a line break.
fn warnings(more_overrides: &str, resources: &str) -> String {
    warnings_with("word\n", more_overrides, resources)
}

fn warnings_with(secret: &str, more_overrides: &str, resources: &str) -> String {
    let reading = reading(&format!(
        "vars: {{pw: , copy: '{{{{ vars.pw }}}}', peer: 'h{{{{ me.facts.cpus }}}}'}}\n\
         overrides: [{{hosts: [h1], secrets: {{pw: pw.age}}}}, {more_overrides}]\n\
         resources: {{{resources}}}\n--- pw.age\n"
    ));
    let secrets = [("pw.age".to_owned(), Ok(secret.to_owned()))].into();
    let private = Private { secrets, ..Private::default() };
    let source = reading.source.unwrap();
    let expansion = source.for_host(Machine::new("h1").with(&private), &mut Memo::default());
    let all = reading.findings.into_iter().chain(expansion.findings).map(|found| found.message);
    all.filter(|message| !message.starts_with("nothing reads") && !message.ends_with("not use it"))
        .collect()
}

#[test]
fn risky_way_of_a_secret_gets_a_warning() {
    let line = "line: [{name: /f, content: '{{ vars.copy }}'}]";
    let file = |fields: &str| format!("file: [{{name: /f, mode: '0600', {fields}}}]");
    for (overrides, resources, warning) in [
        ("", line, ""),
        ("{if: me.facts.cpus < 2, set: {pw: a}}", "", "a fact in `if` decides who gets the secret"),
        ("{if: me.host == 'h2', set: {pw: a}}", "", ""),
        ("", &file("content: a, export: {to: ['{{ vars.peer }}'], seal: [content]}"), "a fact"),
        ("", &file("content: 'u:{{ vars.pw }}@db'"), "the secret pw ends with a line break"),
        ("", &file("content: 'u:{{ vars.pw | string }}@db'"), ""),
        ("", &file("content: 'u:{{ vars.pw | trim }}@db {{ vars.pw }}'"), ""),
    ] {
        let found = warnings(overrides, resources);
        assert!(found.contains(warning) && found.is_empty() == warning.is_empty(), "{found}");
    }
}

#[test]
fn line_break_after_a_map_cuts_none_of_its_values() {
    let file = "file: [{name: /f, mode: '0600', content: 'u:{{ vars.pw.key }}@db'}]";
    assert_eq!(warnings_with("key: word\n", "", file), "");
}

#[test]
fn exported_source_gets_one_warning_even_without_a_host() {
    for fields in [
        "name: /a, source: /b",
        "name: '/{{ me.host }}', source: /b",
        "name: /a, source: '/{{ me.host }}'",
    ] {
        let resources = format!("file: [{{{fields}, export: true}}]");
        let found = reading(&format!("resources: {{{resources}}}")).findings;
        assert!(found.len() == 1 && found[0].message.starts_with("only the path"), "{found:?}");
        assert_eq!(warnings("", &resources), found[0].message);
    }
}

/// The sealed fields of a `value` with a private output, or the error.
fn sealed_fields(export: &str) -> Result<Vec<String>, String> {
    let source = reading(&format!(
        "resources: {{output: [{{name: key, file: /key}}], \
         value: [{{name: v, any: '{{{{ outputs.key }}}}', export: {export}}}]}}"
    ));
    let id = quorate_base::ident::ResourceId::new("output", "key");
    let outputs = [(id.clone(), "sesame".to_owned())].into();
    let private = Private { outputs, private_outputs: [id].into(), ..Private::default() };
    let source = source.source.unwrap();
    let expansion = source.for_host(Machine::new("h1").with(&private), &mut Memo::default());

    let program = expansion.program.unwrap();
    let spec = program.resources.iter().find(|spec| spec.id.kind() == "value").unwrap();
    match expansion.findings.into_iter().find(|found| found.is_error()) {
        Some(error) if spec.is_stand_in() => Err(error.message),
        _ => Ok(Vec::from_iter(spec.export.as_ref().unwrap().terms.seal.clone())),
    }
}

#[test]
fn private_output_is_sealed_or_not_exported() {
    assert_eq!(sealed_fields("{to: [h2]}"), Ok(vec!["any".to_owned()]));
    assert_eq!(sealed_fields("{seal: []}"), Ok(Vec::new()));
    for export in ["true", "{to: ['h*']}"] {
        assert!(sealed_fields(export).unwrap_err().ends_with("which is private"), "{export}");
    }
}
