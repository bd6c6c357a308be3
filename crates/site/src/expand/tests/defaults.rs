//! Tests defaults and inventories as Ansible's users bring them.

use super::*;

/// A site with the role `r`, which has these defaults and renders one template.
fn role(keys: &str, defaults: &str, template: &str) -> String {
    format!(
        "language: 3\nroles: [r]\n{keys}\n--- roles/r/role.yaml\nparams: main.yml\n\
         resources: {{file: [{{name: /f, template: t}}]}}\n--- roles/r/main.yml\n{defaults}\n\
         --- roles/r/templates/t\n{template}"
    )
}

#[track_caller]
fn content(text: &str, host: &str) -> String {
    field(&program(text, host), "file[/f]", "content").unwrap()
}

fn errors(text: &str) -> String {
    let source = site(text);
    let mut found = source.for_host(Machine::new("h1").preview(), &mut Memo::default()).findings;
    found.retain(Diagnostic::is_error);
    lines_of(&found, source.sources())
}

const UNUSABLE: [&str; 8] = [
    "x: '{{ elsewhere }}'",
    "x: \"{{ lookup('env', 'HOME') }}\"",
    "x: !unsafe '{{ .Name }}'",
    "x: [{a: !vault text}]",
    "x: '{{ 1 | ipaddr }}'",
    "x: '{% if %}'",
    "x: {a: 1, a: 2}",
    "x: '{{ x }}'",
];

#[test]
fn unread_default_is_no_error() {
    for default in UNUSABLE.into_iter().chain(["name: mine", "a-b: 1"]) {
        let text = role("", &format!("port: 80\n{default}\ny: '{{{{ x }}}}'"), "{{ port }}");
        assert_eq!(findings(&text), "", "{default}");
        assert_eq!(content(&text, "h1"), "80");
    }
}

#[test]
fn unusable_default_fails_where_it_is_evaluated() {
    for default in UNUSABLE {
        let defaults = format!("{default}\ny: '{{{{ x }}}}'");
        for template in ["{{ x }}", "{{ y | default(1) }}", "{{ x is defined }}", "{{ params.y }}"]
        {
            let text = role("", &defaults, template);
            assert!(errors(&text).starts_with("roles/r/main.yml:1:"), "{default} {template}");
            assert!(findings(&text).contains("a host that reads this value of x fails"));
        }
        assert_eq!(content(&role("", &defaults, "{{ y if false else 2 }}"), "h1"), "2");
        for keys in ["vars: {x: 3}", "overrides: [{set: {x: 3}}]"] {
            assert_eq!(content(&role(keys, &defaults, "{{ y }}"), "h1"), "3", "{default}");
        }
    }
}

#[test]
fn misspelt_names_are_still_errors() {
    for text in [
        role("", "port: 80", "{{ prot }}"),
        role("vars: {a: '{{ prot }}'}", "port: 80", "{{ a }}"),
        role("overrides: [{set: {prot: 1}}]", "port: 80", "{{ port }}"),
    ] {
        assert!(reading(&text).source.is_none(), "{text}");
        assert!(findings(&text).contains("unknown variable `prot`; did you mean `port`?"));
    }
}

#[test]
fn site_sets_extends_and_reads_the_defaults_of_a_role() {
    let keys = "vars: {link: '{{ url }}/'}\n\
                overrides: [{hosts: [h2], set: {port: 81}, add: {names: [b]}}]";
    let defaults = "port: 80\nurl: 'h:{{ port }}'\nnames: [a]";
    let text = role(keys, defaults, "{{ link }} {{ url }} {{ params.port }} {{ names | join }}");
    assert_eq!(findings(&text), "");
    assert_eq!(content(&text, "h1"), "h:80/ h:80 80 a");
    assert_eq!(content(&text, "h2"), "h:81/ h:81 81 ab");
    let given = text.replace("roles: [r]", "roles: [{role: r, params: {port: 82}}]");
    assert_eq!(content(&given, "h2"), "h:81/ h:82 82 ab");
}

#[test]
fn default_of_two_roles_can_be_set_but_not_read() {
    let both = |keys| {
        let text = role(keys, "port: 80", "{{ port }}").replace("roles: [r]", "roles: [r, s]");
        text + "--- roles/s/role.yaml\nparams: {port: 22}"
    };
    let set = both("overrides: [{hosts: [h2], set: {port: 1}}]");
    assert_eq!([content(&set, "h1"), content(&set, "h2")], ["80", "1"]);
    let read = both("vars: {a: '{{ port }}'}\nresources: {value: [{name: v, any: '{{ a }}'}]}");
    assert!(errors(&read).contains("the roles r and s each have a default for port"));
}

#[test]
fn later_file_of_params_wins() {
    let text = role("", "a: 1\nb: 1", "{{ a }}{{ b }}");
    let text = text.replace("params: main.yml", "params: [main.yml, vars.yml]");
    assert_eq!(content(&(text.clone() + "--- roles/r/vars.yml\nb: '{{ a + 1 }}'"), "h1"), "12");
    assert_eq!(findings(&text).lines().count(), 1, "a missing file is one error");
}

#[test]
fn unquoted_numeral_is_a_number_beside_a_number() {
    let defaults = "half: 0.50\nmode: 0644\ntext: '0.50'";
    for (template, wanted) in [
        ("{{ 4 * half }} {{ half * 4 }} {{ 1 - half }} {{ mode + 1 }}", "2.0 2.0 0.5 421"),
        ("{{ half * half }} {{ half < 1 }} {{ -half }}", "0.25 True -0.5"),
        (
            "{{ half }} {{ half ~ 1 }} {{ text * 2 }} {{ [half] | to_yaml }}",
            "0.50 0.501 0.500.50 ['0.50']\n",
        ),
    ] {
        assert_eq!(content(&role("", defaults, template), "h1"), wanted);
    }
}

#[test]
fn difference_warns_only_where_it_changes_the_result() {
    let merged = "base: &base {a: 1}\nx: {<<: *base, b: 2}";
    for (defaults, loud, quiet) in [
        (merged, "{{ x | join }}", "{{ x | sort | join }}{{ x.a }}"),
        ("x: '{{ 16 + 1 }}'", "{{ 1 if x == '17' }}", "{{ x }}{{ 1 if x | int == 17 }}"),
        ("x: 1.10", "{{ 1 if x == 1.1 }}", "{{ x }}"),
        ("x:", "{{ 1 if x is defined }}", "{{ x | default('', true) }}"),
    ] {
        let said = findings(&role("", defaults, loud));
        assert!(said.starts_with("roles/r/templates/t:1:") && said.contains("Ansible"), "{said}");
        assert_eq!(findings(&role("", defaults, quiet)), "");
    }
}

const USERS: &str = "language: 3
vars: {pw: , users: [{name: a, password: '{{ pw }}'}, {name: b, password: open}]}
overrides: [{hosts: [h1], secrets: {pw: pw.age}, add: {users: [{name: c, password: 'c{{ pw }}'}]}}]
resources: {file: [{for_each: LIST, FIELDS}]}
--- pw.age
";

fn with_users(list: &str, fields: &str) -> (Source, Expansion) {
    let source = site(&USERS.replace("LIST", list).replace("FIELDS", fields));
    let secrets = [("pw.age".to_owned(), Ok("hunter2".to_owned()))].into();
    let private = Private { secrets, ..Private::default() };
    let expansion = source.for_host(Machine::new("h1").with(&private), &mut Memo::default());
    (source, expansion)
}

#[test]
fn loop_restricts_only_the_secret_parts() {
    let fields = "name: '/{{ item.name }}', if: item.password is defined, mode: '0600', \
                  owner: '{{ item.owner | default(item.name) }}', content: '{{ item.password }}'";
    for list in ["users", "\"{{ users | selectattr('name') | reverse | list }}\""] {
        let (_, expansion) = with_users(list, fields);
        assert_eq!(expansion.findings, []);
        let program = expansion.program.unwrap();
        let contents =
            ["a", "b", "c"].map(|it| field(&program, &format!("file[/{it}]"), "content"));
        assert_eq!(contents.map(Option::unwrap), ["hunter2", "open", "chunter2"]);
        assert!(expansion.secret_holders.resources.contains(&ResourceId::new("file", "/a")));
    }
}

#[test]
fn secret_part_of_an_item_shows_nowhere() {
    for (list, fields) in [
        ("users", "name: '/{{ item.password }}'"),
        ("users", "name: '/{{ item | to_json }}'"),
        ("users", "name: \"/{{ item.get('password') | length }}\""),
        ("users", "name: '/{{ item.name }}', if: \"item.password == 'x'\""),
        ("users", "name: '/{{ item.name }}', owner: '{{ item.values() | join }}'"),
        ("users", "name: '/{{ item.name }}', mode: '{{ item.missing }}'"),
        ("\"{{ users | map(attribute='password') }}\"", "name: '/{{ item }}'"),
        ("\"{{ users | sort(attribute='password') }}\"", "name: '/{{ item.name }}'"),
        ("\"{{ pw | list }}\"", "name: /f"),
    ] {
        let (source, expansion) = with_users(list, fields);
        assert!(expansion.findings.iter().any(Diagnostic::is_error), "{list} {fields}");
        let names = expansion.program.as_deref().map(ids).unwrap_or_default();
        let shown = format!("{} {names:?}", source.sources().render(&expansion.findings, false));
        assert!(!shown.contains("hunter2"), "{shown}");
    }
}

#[test]
fn star_names_all_resources_of_a_loop() {
    let text = "language: 3
vars: {sites: [a, b]}
resources:
  file: [{name: '/s/{{ item }}', for_each: sites, state: present}, {name: /t}]
  svc: [{name: web, state: started, after: 'file[/s/*]'}]";
    let program = program(text, "h1");
    assert_eq!(edges(&program), ["/s/a -> web", "/s/b -> web"]);
    assert_eq!(field(&program, "svc[web]", "state").unwrap(), "running");
    assert_eq!(findings(&text.replace("[a, b]", "[]")), "");
    assert!(findings(&text.replace("/s/*", "/x/*")).contains("file[/x/*] is not declared"));
}

#[test]
fn groups_without_a_common_host_get_a_warning() {
    let text =
        "groups: {db: [a], app: [b*]}\nresources: {noop: [{name: n, hosts: {groups: [db, app]}}]}";
    assert!(findings(text).contains("no host is in all of these groups"));
    assert_eq!(findings(&text.replace("[a]", "[a, b1]")), "");
}

#[test]
fn node_blocks_run_only_with_their_key() {
    let text = |keys| format!("language: 3\n{keys}\n--- puppet/manifests/site.pp\n");
    assert!(findings(&text("")).contains("write `puppet: {nodes: true}`"));
    assert_eq!(ids(&program(&text(""), "h1")), [""; 0]);
    assert_eq!(findings(&text("puppet: {nodes: false}")), "");
    assert_eq!(ids(&program(&text("puppet: {nodes: true}"), "h1")), ["puppet[Stage[main]]"]);
}

#[test]
fn override_without_a_value_takes_the_default_away() {
    let site = |template| role("overrides: [{set: {proxy: }}]", "proxy: old", template);
    assert_eq!(content(&site("{{ proxy | default('none') }}"), "h1"), "none");
    assert!(errors(&site("{{ proxy }}")).contains("proxy has no value"));
}

#[test]
fn fraction_finds_its_key_and_an_octal_mode_its_format() {
    let defaults = "php: 8.2\nall: {7.4: old, 8.2: new}\nmode: 0640";
    let template = "{{ all[php] }} {{ all.get(php) }} {{ php in all }} {{ '%04o' | format(mode) }}";
    assert_eq!(content(&role("", defaults, template), "h1"), "new new True 0640");
}
