//! Tests loops, conditions, groups, roles, edges and rules.

use super::*;
use quorate_base::spec::HostSelector;
use quorate_template::{CollectRule, FullRule};

fn rules(program: &Program) -> Vec<&FullRule> {
    let rules = program.collect.iter().filter_map(|rule| match rule {
        CollectRule::Full(rule) => Some(&**rule),
        CollectRule::Mgmt { .. } => None,
    });
    rules.collect()
}

#[test]
fn hosts_for_each_and_if_select_the_resources() {
    let text = "
groups: {web: ['web*'], prod: ['web0*', db01]}
vars: {ports: {b: 2, a: 1, c: 3}}
resources:
  noop:
  - {name: both, hosts: {groups: [web, prod]}}
  - {name: labelled, hosts: {groups: web, labels: {zone: a}}}
  - {name: '{{ item.key }}{{ item.value }}', for_each: vars.ports, if: item.value != 2}
  - {name: 'in-{{ item }}', for_each: '{{ me.groups }}'}
";
    let names = |host| ids(&program(text, host)).join(" ").replace("noop", "");
    assert_eq!(names("web01"), "[both] [a1] [c3] [in-prod] [in-web]");
    assert_eq!(names("web11 zone=a"), "[labelled] [a1] [c3] [in-web]");
    assert_eq!(names("lb01 zone=a"), "[a1] [c3]");
}

#[test]
fn use_without_a_parameter_gets_the_default() {
    let text = "
roles:
- {role: r, name: a, params: {port: 1}}
- {role: r, name: b}
- r
--- roles/r/role.yaml
params: {url: '{{ params.name }}:{{ params.port }}', port: 80}
resources: {value: [{name: '{{ params.name }}', any: '{{ params.url }}'}]}
";
    let program = program(text, "h1");
    let urls =
        ["a", "b", "r"].map(|name| field(&program, &format!("value[{name}]"), "any").unwrap());
    assert_eq!(urls, ["a:1", "b:80", "r:80"]);
}

const SHARED: &str = "
roles: [a, {role: b, after: 'role:a'}]
--- roles/a/role.yaml
resources: {pkg: [{name: curl}], noop: [{name: a}]}
--- roles/b/role.yaml
resources:
  noop: [{name: b}]
  pkg: [{name: curl}]
";

#[test]
fn equal_declarations_are_one_resource() {
    let program = program(SHARED, "h1");
    assert_eq!(ids(&program), ["pkg[curl]", "noop[a]", "noop[b]"]);
    assert_eq!(edges(&program), ["a -> b", "curl -> b"]);
    assert_eq!(
        findings(&SHARED.replace("  pkg: [{name: curl}]", "  pkg: [{name: curl, state: newest}]")),
        "roles/b/role.yaml:3:16: pkg[curl] is declared twice, with different `state`; make both \
         equal, or remove one [roles/a/role.yaml:1] [site.yaml:3] [site.yaml:3]"
    );
}

#[test]
fn notify_to_a_role_reaches_only_its_refresh() {
    let text = "
resources: {noop: [{name: cert, notify: 'role:outer'}, {name: last, after: 'role:inner/x'}]}
roles: [outer]
--- roles/outer/role.yaml
refresh: role:inner
resources: {noop: [{name: config}]}
roles: [{role: inner, name: x}]
--- roles/inner/role.yaml
refresh: 'noop[{{ params.name }}]'
resources: {noop: [{name: '{{ params.name }}'}]}
";
    assert_eq!(edges(&program(text, "h1")), ["cert -> config", "cert ~> x", "x -> last"]);
}

#[test]
fn edge_to_a_removed_end_is_dropped() {
    let text = "
vars: {names: [x]}
resources:
  noop:
  - {name: a, if: 'false'}
  - {name: 'b-{{ item }}', for_each: vars.names, hosts: [h2]}
  - {name: z, after: ['noop[a]', 'noop[b-x]', 'noop[c]', 'role:r', 'rule:files']}
edges: [{from: {kind: noop, name: a}, to: {kind: noop, name: z}}]
roles: [{role: r, hosts: [h2]}]
--- roles/r/role.yaml
resources: {noop: [{name: c}]}
collect: [{rule: files, kind: file, into: /tmp/}]
";
    assert_eq!(edges(&program(text, "h1")), [""; 0]);
    let other = program(text, "h2");
    assert_eq!(edges(&other), ["b-x -> z", "c -> z"]);
    assert_eq!(rules(&other)[0].before[0].to_string(), "noop[z]");
}

#[test]
fn role_has_its_own_files_and_outputs() {
    let text = "
resources: {output: [{name: key, file: /site}]}
roles: [{role: r, name: a, params: {text: '{{ outputs.key }}'}}]
--- roles/r/role.yaml
params: {text: }
resources:
  file:
  - {name: /f, content: '{{ params.text }} {{ outputs.key }}'}
  - {name: /g, source: '{{ me.host }}.conf', after: 'output[key]'}
  output: [{name: key, file: /role}]
--- roles/r/h1.conf
";
    let program = program(text, "h1");
    assert_eq!(edges(&program), ["key -> /f", "r/a/key -> /f", "r/a/key -> /g"]);
    assert_eq!(field(&program, "file[/g]", "source").unwrap(), "/in/roles/r/h1.conf");
}

#[test]
fn groups_become_patterns_in_exports_and_rules() {
    let text = "
groups: {web: [web1, web2]}
vars: {root: /srv/www}
resources: {file: [{name: /f, content: x, export: {to: {groups: web}, seal: [content]}}]}
collect:
- {kind: file, where: {host_groups: web}, set: {path: '{{ vars.root }}/{{ name | slug }}'}}
";
    let program = program(text, "h1");
    let to = &program.resources[0].export.as_ref().unwrap().terms.to;
    assert_eq!(*to, HostSelector::Names(vec!["web1".into(), "web2".into()]));
    let rule = rules(&program)[0];
    let hosts = r#"HostGroup { hosts: Any([Glob("web1"), Glob("web2")]), groups: ["web"] }"#;
    assert!(format!("{:?}", rule.filter).contains(hosts), "{:?}", rule.filter);
    assert_eq!(rule.set["path"], Value::Str("/srv/www/{{ name | slug }}".into()));
}

#[test]
fn absent_resource_is_explained() {
    let source = site(
        "
resources:
  noop: [{name: a, if: 'false'}, {name: b, hosts: [h2]}]
roles: [{role: r, hosts: [h2]}]
--- roles/r/role.yaml
resources: {noop: [{name: c}]}
",
    );
    for (subject, wanted) in [
        ("noop[a]", "site.yaml:4: `if` is false"),
        ("noop[b]", "site.yaml:4: `hosts: [h2]` does not select this host"),
        ("noop[c]", "roles/r/role.yaml:1: this host does not use the role r"),
        ("role:r", "site.yaml:5: `hosts: [h2]` does not select this host"),
        ("noop[d]", "no file of the site declares it"),
    ] {
        let story = source.explain(Machine::new("h1").preview(), Some(subject)).unwrap();
        assert_eq!(json!(story), json!({"absent": [wanted]}));
    }
}

#[test]
fn key_without_a_value_stays_in_its_map() {
    let text = "
vars: {users: {ann: , bob: {shell: zsh}}}
resources: {noop: [{name: \"{{ item.key }}-{{ item.value.shell | default('sh') }}\", for_each: \
    vars.users}]}
";
    assert_eq!(ids(&program(text, "h1")), ["noop[ann-sh]", "noop[bob-zsh]"]);
}

#[test]
fn nested_uses_with_one_name_have_their_own_outputs() {
    let text = "
roles: [{role: outer, name: '{{ item }}', for_each: [a, b]}]
--- roles/outer/role.yaml
roles: [{role: inner, params: {path: '/{{ params.name }}'}}]
--- roles/inner/role.yaml
params: {path: }
resources: {output: [{name: key, file: '{{ params.path }}'}]}
";
    let wanted = ["output[outer/a/inner/key]", "output[outer/b/inner/key]"];
    assert_eq!(ids(&program(text, "h1")), wanted);
}
