//! Tests the plans and the exports of deployed sites.

use std::sync::Arc;

use proptest::prelude::*;
use serde_json::json;

use super::preview::{self, Difference, Programs, Scene};
use quorate_base::diag::Diagnostic;
use quorate_base::facts::Facts;
use quorate_base::ident::{HostName, ResourceId};
use quorate_base::spec::Value;
use quorate_engine::graph::Program;
use quorate_exchange::deploys::{DeployedFiles, Directory, Input, SourceFile};
use quorate_exchange::exports::{HostInfo, OperatorSettings};
use quorate_site::expand::{Host, Memo, Private, Reading, Roles, Source, without_stamps};
use quorate_template::matching::ThisHost;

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

/// Compiles a site. A line `--- PATH` starts the next file. `site.yaml` gets its first two lines.
#[track_caller]
fn site(text: &str) -> Source {
    let text = format!("--- site.yaml\nlanguage: 2\ngraph: g\n{}", text.trim_start_matches('\n'));
    let file = |part: &str| {
        let (path, text) = part.split_once('\n').unwrap_or((part, ""));
        let start = if path.ends_with(".age") { "age-encryption.org/v1\n" } else { "" };
        let bytes = format!("{start}{text}").into();
        SourceFile { path: path.to_owned(), executable: false, bytes }
    };
    let directory = Directory::new(text.split("--- ").skip(1).map(file).collect()).unwrap();
    let (name, text) = directory.site("site.yaml").unwrap();
    let place = |_: &Input<'_>, path: &str| Ok(format!("/in/{}", path.trim_end_matches('/')));
    let files = Arc::new(DeployedFiles::new(directory, Box::new(place)));
    let Reading { source, findings, sources } = Source::read(name, text, files, Roles::All);
    source.unwrap_or_else(|| panic!("{}", sources.render(&findings, false)))
}

/// A host with its facts, such as `web1 env=prod`.
struct Machine {
    me: ThisHost,
    facts: Facts,
}

impl Machine {
    fn new(text: &str) -> Self {
        let mut words = text.split(' ');
        let mut me = ThisHost::new(HostName::parse(words.next().unwrap()).unwrap());
        me.labels =
            words.flat_map(|it| it.split_once('=')).map(|(k, v)| (k.into(), v.into())).collect();
        Machine { me, facts: Facts::default() }.at("10.0.0.1")
    }

    fn at(self, ip: &str) -> Self {
        Machine {
            facts: Facts::from_json(&json!({"ip": ip, "cpus": 8, "os_version": "12"})),
            ..self
        }
    }

    fn preview(&self) -> Host<'_> {
        Host { me: &self.me, facts: &self.facts, private: None }
    }

    fn with<'a>(&'a self, private: &'a Private) -> Host<'a> {
        Host { private: Some(private), ..self.preview() }
    }
}

/// Expands a site for a host that must get no errors.
#[track_caller]
fn program_of(source: &Source, host: Host<'_>) -> Arc<Program> {
    let expansion = source.for_host(host, &mut Memo::default());
    let report = source.sources().render(&expansion.findings, false);
    assert!(!expansion.findings.iter().any(Diagnostic::is_error), "{report}");
    quorate_engine::graph::compile(expansion.program.as_ref().unwrap(), &[]).unwrap();
    expansion.program.unwrap()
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
    let site = Arc::new(OperatorSettings {
        complete: true,
        hosts: hosts.iter().map(info).collect(),
        ..OperatorSettings::default()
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
fn placeholder_of_a_failed_export_is_never_published() {
    let (host, private) = (Machine::new("h1"), Private::default());
    let program = site(TEXT).for_host(host.with(&private), &mut Memo::default()).program.unwrap();
    let exports = quorate_exchange::desired::exports(&program, &host.me, &Default::default());
    assert_eq!(exports[0].awaits.as_ref().map(ResourceId::kind), Some(quorate_kinds::kind::WAITS));
}

proptest! {
    #![proptest_config(ProptestConfig {
        rng_seed: proptest::test_runner::RngSeed::Fixed(2),
        ..ProptestConfig::with_cases(128)
    })]

    /// A value passes through a variable into a field and into an export, whose text is a template.
    #[test]
    fn result_is_never_evaluated_again(value in "(\\{\\{|\\{%|\\{#|\\}\\}|[{}a:'\" ~\r\n-]){0,8}") {
        let source = site("
vars: {a: '{{ me.labels.x }}'}
resources: {file: [{name: /f, content: '{{ vars.a }}', export: {set: {content: '{{ vars.a }}'}}}]}
");
        let mut host = Machine::new("h1");
        host.me.labels.insert("x".to_owned(), value.clone());
        let program = program_of(&source, host.preview());
        let content = program.resources[0].fields.get("content");
        prop_assert_eq!(content, Some(&Value::Str(value.clone())));
        let exports = quorate_exchange::desired::exports(&program, &host.me, &Default::default());
        prop_assert_eq!(exports[0].fields.get("content"), Some(&Value::Str(value)));
    }
}
