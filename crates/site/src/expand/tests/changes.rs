//! Tests what follows when an input changes on a host.

use super::*;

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
    Private { secrets, outputs: outputs.into_iter().collect(), ..Private::default() }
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
fn findings_do_not_depend_on_the_previous_expansion() {
    let source = site(
        "
resources:
  file:
  - {name: a, path: /a, content: one}
  - {name: b, path: '/{{ me.labels.path }}', content: '{{ me.labels.text }}'}
  noop:
  - {name: first, before: 'noop[{{ me.labels.next }}]'}
  - {name: second, before: 'noop[first]'}
  - {name: third}
  line: [{name: l, file: /b, content: one, state: '{{ me.labels.state }}'}]
",
    );
    let mut hosts = Vec::new();
    for path in ["a", "b", "c"] {
        for text in ["one", "two"] {
            for next in ["second", "third"] {
                for state in ["exists", "absent"] {
                    let labels = format!("path={path} text={text} next={next} state={state}");
                    hosts.push(Machine::new(&format!("h1 {labels}")));
                }
            }
        }
    }

    let mut clean = 0;
    for host in &hosts {
        let alone = source.for_host(host.preview(), &mut Memo::default());
        clean += usize::from(alone.findings.is_empty());
        for previous in &hosts {
            let memo = &mut Memo::default();
            source.for_host(previous.preview(), memo);
            let after = source.for_host(host.preview(), memo);
            assert_eq!((&after.findings, &after.program), (&alone.findings, &alone.program));
        }
    }
    assert!((5..hosts.len() / 2).contains(&clean), "{clean} hosts have no finding");
}

#[test]
fn patched_program_equals_an_assembled_one() {
    let source = site(
        "
resources:
  file:
  - {name: /a, content: '{{ me.labels.a }}'}
  - {name: /b, content: '{{ me.labels.b }}'}
  - {name: /twice, content: '{{ me.labels.twice }}'}
  - {name: /twice, content: x}
",
    );
    let steps: [(&str, Option<&[usize]>); 7] = [
        ("a=1 b=1 twice=x", None),
        ("a=2 b=1 twice=x", Some(&[0])),
        ("a=2 b=2 twice=x", Some(&[1])),
        ("a=2 b=3 twice=x", Some(&[1])),
        ("a=1 b=1 twice=x", Some(&[0, 1])),
        ("a=1 b=1 twice=y", None),
        ("a=3 b=1 twice=x", None),
    ];
    let private = Private::default();
    let memo = &mut Memo::default();
    for (labels, edited) in steps {
        let host = Machine::new(&format!("h1 {labels}"));
        let version = memo.version;
        let patched = source.for_host(host.with(&private), memo);
        let assembled = source.for_host(host.with(&private), &mut Memo::default());
        assert_eq!(patched.program, assembled.program, "{labels}");
        assert_eq!(patched.findings, assembled.findings, "{labels}");
        assert_eq!(memo.edited_since(version), edited, "{labels}");
    }
}

#[test]
fn failed_declaration_keeps_its_last_result() {
    let (source, memo, private) = (site(TEXT), &mut Memo::default(), private(Some("ssh A")));
    let good = source.for_host(Machine::new("h1 env=a list=a").with(&private), memo);
    let kept = source.for_host(Machine::new("h1").with(&private), memo);
    assert_eq!(
        (kept.program, kept.knows_all_resources, kept.fallback_errors.len()),
        (good.program, true, 2)
    );
    assert!(
        kept.fallback_errors[0].starts_with("site.yaml:9: this host has no label `env`"),
        "{:?}",
        kept.fallback_errors
    );
    assert!(
        source
            .for_host(Machine::new("h1 env=b list=a").with(&private), memo)
            .fallback_errors
            .is_empty()
    );
}

#[test]
fn failure_without_a_last_result_blocks_its_successors() {
    let private = Private { secrets: BTreeMap::new(), ..private(None) };
    let host = Machine::new("h1");
    let expansion = site(TEXT).for_host(host.with(&private), &mut Memo::default());
    let program = expansion.program.unwrap();
    assert!(!expansion.knows_all_resources);
    let wanted = ["file[/env]", "file[/key.pub]", "file[/pw]", "noop[site.yaml:12]"];
    assert_eq!(stand_ins(&program), wanted);
    assert_eq!(edges(&program), ["site.yaml:12 -> last", "key -> /key.pub"]);
    assert_eq!(
        field(&program, "file[/pw]", quorate_kinds::kind::WAITS).unwrap(),
        "site.yaml:4: secret pw is not sealed for this host; run `quorate deploy` again"
    );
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

#[test]
fn site_knows_which_facts_it_can_read() {
    let all = quorate_base::facts::NAMES.len();
    for (text, count) in [
        (format!("{FILE}{{{{ me.host }}}}"), 0),
        (format!("{FILE}{{{{ me.facts.ip }}}}"), 1),
        (format!("{FILE}{{{{ ansible_os_family }}}}"), 2),
        (format!("{FILE}{{{{ me.facts[me.host] }}}}"), all),
        (format!("{FILE}{{{{ me[me.host] }}}}"), all),
        ("vars: {a: 1}\noverrides: [{if: me.facts.cpus > 1, set: {a: 2}}]".to_owned(), 1),
        ("roles: [a]\n--- roles/a/role.mcl\nnoop \"a\" {}".to_owned(), all),
    ] {
        assert_eq!(site(&text).relevant_facts(&Facts::default()).len(), count, "{text}");
    }
}

#[test]
fn deploy_expands_only_what_it_has_changed() {
    let (mut compiled, mut last) = (CompiledRoles::default(), Memo::default());
    let mut deploy = |a: &str, b: &str| {
        let files = InMemory::new(&format!(
            "--- site.yaml\nlanguage: 3\ngraph: g\nvars: {{a: {a}, x: x}}\nroles: [r, s]\n\
             --- roles/r/role.yaml\nresources: {{file: [{{name: /a, content: '{{{{ a }}}}'}}, \
             {{name: /x, content: '{{{{ x }}}}'}}, {{name: /copy, source: '{{{{ x }}}}'}}]}}\n\
             --- roles/r/x\n\
             --- roles/s/role.yaml\nresources: {{file: [{{name: /b, content: '{b}{{{{ x }}}}'}}]}}"
        ));
        let text = files.0["site.yaml"].clone();
        let reading = Source::read_changed("site.yaml", text, Arc::new(files), &mut compiled);
        let mut memo = Memo::default();
        memo.inherit(&last);
        let (host, private) = (Machine::new("h1"), Private::default());
        let expansion = reading.source.unwrap().for_host(host.with(&private), &mut memo);
        last = memo;
        expansion.program.unwrap()
    };

    let (old, new) = (deploy("one", "one"), deploy("two", "two"));
    let pairs = old.resources.iter().zip(&new.resources);
    let kept = pairs.filter(|(old, new)| old.fields.is_copy_of(&new.fields));
    // Each deploy has its own copy of an input file.
    assert_eq!(kept.map(|(old, _)| old.id.name()).collect::<Vec<_>>(), ["/x"]);
    assert_eq!(field(&new, "file[/a]", "content").unwrap(), "two");
    assert_eq!(field(&new, "file[/b]", "content").unwrap(), "twox");
}
