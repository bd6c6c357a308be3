//! Tests what follows when an input changes, on a host and in a plan.

use super::*;
use crate::deploy::preview::{self, Difference, Programs, Scene};
use crate::exchange::{HostInfo, Site};

const TEXT: &str = "
vars: {pw: }
overrides: [{hosts: [h1], secrets: {pw: s.age}}]
resources:
  output: [{name: key, file: /key}]
  file:
  - {name: /ip, content: '{{ me.facts.ip }}'}
  - {name: /env, content: '{{ me.labels.env }}'}
  - {name: /key.pub, content: '{{ (outputs.key | split)[1] }}', export: true}
  - {name: /pw, mode: '0600', content: 'a {{ vars.pw }}'}
  - {name: '/{{ item }}', for_each: \"me.labels.list | split(',')\"}
  noop: [{name: last, after: 'file[/a]'}]
--- s.age
";

fn private(key: Option<&str>) -> Private {
    let outputs = key.map(|key| (ResourceId::new(OUTPUT, "key"), key.to_owned()));
    let secrets = [("s.age".to_owned(), Ok("x: {{ y }}\n\n".to_owned()))].into();
    Private { secrets, outputs: outputs.into_iter().collect() }
}

fn stand_ins(program: &Program) -> Vec<String> {
    let all = program.resources.iter().filter(|spec| spec.is_stand_in());
    all.map(|spec| spec.id.to_string()).collect()
}

#[test]
fn only_the_readers_of_an_input_are_expanded_again() {
    let (source, memo, private) = (site(TEXT), &mut Memo::default(), private(Some("ssh A")));
    let host = Machine::new("h1 env=a list=a,b");
    let first = source.for_host(host.with(&private), memo).program.unwrap();
    let host = Machine::new("h1 env=a list=a,b unread=c");
    assert!(Arc::ptr_eq(&first, &source.for_host(host.with(&private), memo).program.unwrap()));
    let moved = source.for_host(host.at("10.0.0.2").with(&private), memo).program.unwrap();
    let pairs = first.resources.iter().zip(&moved.resources);
    let again = pairs.filter(|(old, new)| !old.fields.is_copy_of(&new.fields));
    assert_eq!(again.map(|(old, _)| old.id.name()).collect::<Vec<_>>(), ["/ip"]);
    assert_eq!(field(&moved, "file[/pw]", "content").unwrap(), "a x: {{ y }}\n\n");
    assert_eq!(field(&moved, "file[/key.pub]", "content").unwrap(), "A");
}

#[test]
fn failed_declaration_keeps_its_last_result() {
    let (source, memo, private) = (site(TEXT), &mut Memo::default(), private(Some("ssh A")));
    let good = source.for_host(Machine::new("h1 env=a list=a").with(&private), memo);
    let kept = source.for_host(Machine::new("h1").with(&private), memo);
    assert_eq!((kept.program, kept.is_whole, kept.kept.len()), (good.program, true, 2));
    assert!(
        kept.kept[0].starts_with("site.yaml:9: this host has no label `env`"),
        "{:?}",
        kept.kept
    );
    assert!(source.for_host(Machine::new("h1 env=b list=a").with(&private), memo).kept.is_empty());
}

#[test]
fn failure_without_a_last_result_blocks_its_successors() {
    let private = Private { secrets: BTreeMap::new(), ..private(None) };
    let host = Machine::new("h1");
    let expansion = site(TEXT).for_host(host.with(&private), &mut Memo::default());
    let program = expansion.program.unwrap();
    assert!(!expansion.is_whole);
    let wanted = ["file[/env]", "file[/key.pub]", "file[/pw]", "noop[site.yaml:12]"];
    assert_eq!(stand_ins(&program), wanted);
    assert_eq!(edges(&program), ["site.yaml:12 -> last", "key -> /key.pub"]);
    assert_eq!(
        field(&program, "file[/pw]", crate::kind::WAITS).unwrap(),
        "site.yaml:4: secret pw is not sealed for this host; run `quorate deploy` again"
    );
    // No run of any resource publishes the placeholder.
    let exports = crate::planner::exports(&program, &host.me, &Default::default());
    assert_eq!(exports[0].awaits.as_ref().map(ResourceId::kind), Some(crate::kind::WAITS));
}

/// The planned changes of each host, as `HOST NAME WHAT`.
fn plan(sources: [&Source; 2], hosts: &[[Machine; 2]]) -> Vec<String> {
    let programs = |[old, new]: &[Machine; 2]| {
        let before = program_of(sources[0], old.preview());
        (new.me.host.clone(), Programs { before, after: program_of(sources[1], new.preview()) })
    };
    let info = |[_, host]: &[Machine; 2]| {
        (host.me.host.clone(), HostInfo { labels: host.me.labels.clone(), ..HostInfo::default() })
    };
    let site = Arc::new(Site {
        complete: true,
        hosts: hosts.iter().map(info).collect(),
        ..Site::default()
    });
    let scene = Scene { site, hosts: hosts.iter().map(programs).collect(), ..Scene::default() };
    let mut lines = Vec::new();
    for (host, preview) in preview::changes(&scene) {
        let preview = preview.unwrap();
        assert_eq!(preview.problems, [""; 0]);
        lines.extend(preview.changes.iter().map(|change| match &change.what {
            Difference::Changed(fields) => match &fields[0].2 {
                Some(Value::Str(text)) => {
                    format!("{host} {} {}", change.id.name(), without_stamps(text))
                }
                other => panic!("{other:?}"),
            },
            Difference::Refreshed(_) => format!("{host} {} refreshed", change.id.name()),
            other => format!("{host} {} {other:?}", change.id.name()),
        }));
    }
    lines
}

#[test]
fn plan_follows_what_is_behind_a_placeholder() {
    let host = || Machine::new("h1 env=a list=a");
    let changed = |from: &str, to: &str| {
        plan([&site(TEXT), &site(&TEXT.replace(from, to))], &[[host(), host()]])
    };
    assert_eq!(changed("vars:", "# A comment moves every line.\nvars:"), [""; 0]);
    assert_eq!(changed("--- s.age\n", "--- s.age\nnew"), ["h1 /pw a <secret pw>"]);
    assert_eq!(changed("vars.pw }}", "vars.pw | trim }}"), ["h1 /pw a <secret pw>"]);
    assert_eq!(changed("file: /key", "file: /new"), ["h1 /key.pub key>", "h1 key /new"]);
}

#[test]
fn new_address_reloads_only_its_own_balancers() {
    let source = site(
        "
groups: {web: ['web*'], lb: ['lb*']}
vars: {port: 80}
roles: [{role: web, hosts: {groups: web}}, {role: lb, hosts: {groups: lb}}]
--- roles/web/role.yaml
resources:
  value: [{name: backend, any: '{{ me.facts.ip }}', export: true}]
  file: [{name: /etc/motd, content: '{{ me.host }}'}]
--- roles/lb/role.yaml
resources: {noop: [{name: haproxy}]}
collect:
- kind: value
  where: {host_groups: web, if: host_labels.env == me.labels.env and vars.port > 0}
  notify: noop[haproxy]
  gather:
    kind: file
    name: config
    path: /etc/haproxy/{{ me.host }}.cfg
    content: '{% for e in exports %}{{ e.fields.any }}:{{ vars.port }};{% endfor %}'
",
    );
    let same = |host| [Machine::new(host), Machine::new(host)];
    let moved = [Machine::new("web1 env=prod"), Machine::new("web1 env=prod").at("10.0.0.9")];
    let hosts = [moved, same("web2 env=stage"), same("lb1 env=prod"), same("lb2 env=stage")];
    let wanted = ["lb1 config 10.0.0.9:80;", "lb1 haproxy refreshed", "web1 backend 10.0.0.9"];
    assert_eq!(plan([&source, &source], &hosts), wanted);
}

#[test]
fn hosts_that_run_the_same_code_have_the_same_signature() {
    let source = site(
        "
vars: {n: 1}
overrides: [{hosts: [h3], set: {n: 2}}]
resources: {value: [{name: v, any: \"{{ me.host }}{{ vars.n }}{% if me.host == 'h4' %}!{% endif \
    %}\"}]}
",
    );
    let memo = &mut Memo::default();
    let all =
        ["h1", "h2", "h3", "h4"].map(|it| source.signatures(Machine::new(it).preview(), memo));
    assert_eq!(all.each_ref().map(|own| *own == all[0]), [true, true, false, false]);
}

/// The edges on a host that lacks the label `x`.
fn edges_after_a_failure(text: &str) -> Vec<String> {
    let (host, private) = (Machine::new("h1"), Private::default());
    let expansion = site(text).for_host(host.with(&private), &mut Memo::default());
    edges(&expansion.program.unwrap_or_else(|| panic!("{:?}", expansion.findings)))
}

#[test]
fn failed_use_of_a_role_blocks_its_successors() {
    let text = "
roles: [{role: outer, if: me.labels.x == 'y'}]
resources:
  noop:
  - {name: a, after: 'role:outer'}
  - {name: b, after: 'role:inner/x'}
  - {name: c, after: 'noop[first]', before: 'noop[second]'}
--- roles/outer/role.yaml
roles: [{role: inner, name: x}]
--- roles/inner/role.yaml
resources: {noop: [{name: first}, {name: second}]}
";
    let wanted = ["a", "b", "c"].map(|name| format!("site.yaml:3 -> {name}"));
    assert_eq!(edges_after_a_failure(text), wanted);
}

#[test]
fn failed_loop_or_condition_keeps_its_successors() {
    let text = "
resources:
  noop:
  - {name: a, if: me.labels.x == 'y', before: 'noop[one]'}
  - {name: '{{ item }}', for_each: me.labels.x | split, notify: ['noop[one]', 'noop[x{{ item }}]']}
  - {name: b, before: 'noop[x{{ me.labels.x }}]'}
  - name: one
  - name: x1
edges: [{from: {kind: noop, name: x1}, to: {kind: noop, name: one}, if: me.labels.x == 'y'}]
";
    let wanted = ["10 -> one", "5 -> one", "6 -> one", "6 -> x1", "7 -> x1"];
    assert_eq!(edges_after_a_failure(text), wanted.map(|edge| format!("site.yaml:{edge}")));
}
