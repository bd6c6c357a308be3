//! Tests what roles from Ansible bring along.

use super::*;

#[test]
fn failed_assertion_leaves_only_its_host_without_a_program() {
    let text = "language: 3\nroles: [r]\nresources: {noop: [{name: n}]}\n--- roles/r/role.yaml\n\
        assert:\n\
        - that: [me.facts.cpus > 1, me.host != 'h1', me.labels.env == 'prod']\n\
        - {that: false, if: me.host == item, for_each: [h1], msg: 'not on {{ item }}'}\n";
    assert_eq!(
        findings(text),
        "roles/r/role.yaml:2:29: assertion failed: me.host != 'h1' [site.yaml:3]\n\
         roles/r/role.yaml:3:10: assertion failed: not on h1 [roles/r/role.yaml:3] [site.yaml:3]"
    );

    let source = site(text);
    let mut memo = Memo::default();
    for (host, has_program) in
        [("h2 env=prod", true), ("h2 env=test", false), ("h2 env=prod", true)]
    {
        let expansion = source.for_host(Machine::new(host).with(&Private::default()), &mut memo);
        assert_eq!(expansion.program.is_some(), has_program, "{host}");
    }
}

#[test]
fn source_is_found_below_files_unless_it_is_beside_the_role() {
    let below = "roles: [r]\n--- roles/r/role.yaml\nresources: {file: [{name: /f, source: motd}]}\n\
        --- roles/r/files/motd\n";
    let both = format!("{below}--- roles/r/motd\n");
    for (text, path) in [(below, "/in/roles/r/files/motd"), (&both, "/in/roles/r/motd")] {
        assert_eq!(field(&program(text, "h1"), "file[/f]", "source").unwrap(), path);
    }
}

#[test]
fn value_may_go_on_at_the_margin() {
    for (value, expected) in [
        ("\"{{\n  2 * 4\n}}\"", "8"),
        ("'é''s\r\nb'", "é's b"),
        ("\"a\\\"\n\nb\"", "a\"\nb"),
        ("[\n1,\n{a: 2\n}\n]", "[1, {'a': 2}]"),
    ] {
        let text = format!("language: 3\nvars:\n  x: {value}\n{FILE}{{{{ x }}}}");
        assert_eq!(field(&program(&text, "h1"), "file[/f]", "content").unwrap(), expected);
    }
}

#[test]
fn text_that_json_would_get_as_a_number_has_a_warning() {
    for (file, value, warns) in [
        ("json", "'3'", true),
        ("toml", "'{{ true | string | lower }}'", true),
        ("json", "'{{ 3 | string | to_json }}'", false),
        ("json", "'{{ 3 }}'", false),
        ("ini", "'3'", false),
    ] {
        let setting = format!("{{name: a, file: /f.{file}, value: {value}}}");
        let found = findings(&format!("language: 3\nresources: {{setting: [{setting}]}}"));
        assert_eq!(found.contains("`value` is a string"), warns, "{value}: {found}");
    }
}

#[test]
fn code_fence_is_named() {
    for role in ["```yaml\nresources:\n```", "resources: {}\n```\n", "~~~yaml\nresources:\n"] {
        let found = findings(&format!("roles: [r]\n--- roles/r/role.yaml\n{role}"));
        assert!(found.contains("code fence"), "{found}");
    }
}

#[test]
fn unsupported_meta_is_named_in_a_branch_that_is_not_taken() {
    for meta in ["Meta:reverse => true", "Meta:poll => -1", "Meta => struct{reverse => true}"] {
        let role = format!("if false {{ noop \"a\" {{ {meta}, }} }}");
        let found = findings(&format!("roles: [r]\n--- roles/r/role.mcl\n{role}"));
        assert!(found.contains("is not supported"), "{meta}: {found}");
    }
}
