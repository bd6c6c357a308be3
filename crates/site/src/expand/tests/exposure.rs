//! Tests the warnings about the ways of secrets.

use super::*;

/// The warnings for a site with the secret `pw`, which ends with a line break.
fn warnings(more_overrides: &str, resources: &str) -> String {
    let reading = reading(&format!(
        "vars: {{pw: , copy: '{{{{ vars.pw }}}}', peer: 'h{{{{ me.facts.cpus }}}}'}}\n\
         overrides: [{{hosts: [h1], secrets: {{pw: pw.age}}}}, {more_overrides}]\n\
         resources: {{{resources}}}\n--- pw.age\n"
    ));
    let secrets = [("pw.age".to_owned(), Ok("word\n".to_owned()))].into();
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
        ("", line, "all users may be able to read the secret in /f"),
        ("", &format!("{line}, {}", file("state: exists")), ""),
        ("{if: me.facts.cpus < 2, set: {pw: a}}", "", "a fact in `if` decides who gets the secret"),
        ("", &format!("{line}, file: [{{name: /f, mode: '0644'}}]"), "all users"),
        ("{if: me.host == 'h2', set: {pw: a}}", "", ""),
        ("", &file("content: a, export: {to: ['{{ vars.peer }}'], seal: [content]}"), "a fact"),
        ("", "file: [{name: /f, content: a, export: {to: [h2], seal: [content]}}]", "all users"),
        ("", &file("content: 'u:{{ vars.pw }}@db'"), "the secret pw ends with a line break"),
        ("", &file("content: 'u:{{ vars.pw | trim }}@db {{ vars.pw }}'"), ""),
    ] {
        let found = warnings(overrides, resources);
        assert!(found.contains(warning) && found.is_empty() == warning.is_empty(), "{found}");
    }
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
