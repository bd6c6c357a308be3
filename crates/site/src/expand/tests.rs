//! Tests the expansion of sites whose files are in memory.

mod changes;
mod defaults;
mod exports;
mod exposure;
mod language3;
mod mcl;
mod mistakes;
mod older_dialects;
mod structure;
mod tasks;
mod templates;

use std::path::Path;

use serde_json::json;

use super::files::Files;
use super::*;
use quorate_base::ident::HostName;
use quorate_base::spec::Value;

/// The start of an age file. The expansion never decrypts one.
const AGE: &str = "age-encryption.org/v1\n";

/// Declares a file, and starts its template.
const FILE: &str = "resources: {file: [{name: /f, template: t}]}\n--- t\n";

/// Compiles a site. A line `--- PATH` starts the next file. `site.yaml` gets its first two lines,
/// with language 3 unless the text starts with `language: 2`.
fn reading(text: &str) -> Reading {
    let (number, text) = match text.strip_prefix("language: 2") {
        Some(rest) => (2, rest),
        None => (3, text.trim_prefix("language: 3")),
    };
    let text =
        format!("--- site.yaml\nlanguage: {number}\ngraph: g\n{}", text.trim_start_matches('\n'));
    let files = InMemory::new(&text);
    Source::read("site.yaml", files.0["site.yaml"].clone(), Arc::new(files), Roles::All)
}

/// The content of each file, by its path.
struct InMemory(BTreeMap<String, String>);

impl InMemory {
    fn new(text: &str) -> InMemory {
        let file = |part: &str| {
            let (path, text) = part.split_once('\n').unwrap_or((part, ""));
            let start = if path.ends_with(".age") { AGE } else { "" };
            (path.to_owned(), format!("{start}{text}"))
        };
        InMemory(text.split("--- ").skip(1).map(file).collect())
    }
}

fn missing(path: &str) -> String {
    format!("{path} is not in the directory to deploy")
}

impl Files for InMemory {
    fn read(&self, path: &str) -> Result<Vec<u8>, String> {
        self.0.get(path).map(|text| text.clone().into_bytes()).ok_or_else(|| missing(path))
    }

    fn roles(&self) -> Vec<String> {
        let role = |path: &String| Some(path.strip_prefix("roles/")?.split_once('/')?.0.to_owned());
        let roles: BTreeSet<String> = self.0.keys().filter_map(role).collect();
        roles.into_iter().collect()
    }

    fn names_in(&self, directory: &str) -> Vec<String> {
        let below = self.0.keys().filter_map(|path| path.strip_prefix(directory));
        let names = BTreeSet::from_iter(below.filter_map(|rest| rest.split('/').next()));
        names.into_iter().map(str::to_owned).collect()
    }

    fn locate(&self, path: &str) -> Result<String, String> {
        let name = path.trim_end_matches('/');
        let exists = name == "." || self.0.keys().any(|it| Path::new(it).starts_with(name));
        if exists { Ok(format!("/in/{path}")) } else { Err(missing(path)) }
    }
}

#[track_caller]
fn site(text: &str) -> Source {
    let Reading { source, findings, sources } = reading(text);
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

#[track_caller]
fn program(text: &str, host: &str) -> Arc<Program> {
    program_of(&site(text), Machine::new(host).preview())
}

fn ids(program: &Program) -> Vec<String> {
    program.resources.iter().map(|spec| spec.id.to_string()).collect()
}

/// The edges, sorted. `~>` sends a refresh.
fn edges(program: &Program) -> Vec<String> {
    let graph = quorate_engine::graph::compile(program, &[]).unwrap().graph;
    let declared = graph
        .edges
        .iter()
        .filter(|(_, it)| it.origin == quorate_engine::graph::EdgeOrigin::Declared);
    let line = |((from, to), edge): (&(ResourceId, ResourceId), &quorate_engine::graph::Edge)| {
        format!("{} {} {}", from.name(), if edge.notify { "~>" } else { "->" }, to.name())
    };
    declared.map(line).collect()
}

#[track_caller]
fn field(program: &Program, id: &str, name: &str) -> Option<String> {
    let spec = program.resources.iter().find(|spec| spec.id.to_string() == id);
    match spec.unwrap_or_else(|| panic!("no {id} in {:?}", ids(program))).fields.get(name)? {
        Value::Str(text) => Some(without_stamps(text).into_owned()),
        other => Some(values::one_line(&other.into())),
    }
}

/// The findings without a host, or else those for the host `h1`, one line each.
fn findings(text: &str) -> String {
    let Reading { source, mut findings, sources } = reading(text);
    let host = Machine::new("h1");
    findings.extend(
        source.iter().flat_map(|it| it.for_host(host.preview(), &mut Memo::default()).findings),
    );
    lines_of(&findings, &sources)
}

fn lines_of(findings: &[Diagnostic], sources: &Sources) -> String {
    let line = |found: &Diagnostic| {
        let help = found.help.as_ref().map(|help| format!("; {help}")).unwrap_or_default();
        let related = found.related.iter().map(|(span, _)| format!(" [{}]", sources.place(*span)));
        let (place, related) = (sources.place(found.span), String::from_iter(related));
        format!("{place}:{}: {}{help}{related}", found.span.column, found.message)
    };
    findings.iter().map(line).collect::<Vec<_>>().join("\n")
}

#[test]
fn only_the_first_key_makes_a_site() {
    for start in ["", "\u{feff}", "# a\n\n", "%YAML 1.2\r\n---\r\n", "--- # b\n  ", "{", "{\n "] {
        for key in ["language:", "\"language\" :"] {
            assert!(is_site(&format!("{start}{key} 2")), "{start:?}{key}");
        }
    }
    for text in ["", "graph: g\nlanguage: 2", "# language: 2", "languages: 2", "- language: 2"] {
        assert!(!is_site(text), "{text}");
    }
    let (program, found) = crate::yaml::parse("graph: g\nvars: {}\n");
    let help = found[0].help.as_deref();
    assert_eq!((program, help), (None, Some("write `language: 3` as the first key of the file")));
}

#[test]
fn plain_resources_mean_the_same_in_a_site() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/yaml");
    let mut compared = 0;
    for path in std::fs::read_dir(root).unwrap().map(|entry| entry.unwrap().path()) {
        let text = std::fs::read_to_string(&path).unwrap_or_default();
        let Some(old) = crate::yaml::parse(&text).0.filter(|old| old.collect.is_empty()) else {
            continue;
        };
        let rest = text.lines().filter(|line| !line.starts_with("graph:") && *line != "---");
        let rest: String = rest.map(|line| format!("{line}\n")).collect();
        let Some(source) = reading(&rest).source.filter(|_| !quorate_template::is_template(&text))
        else {
            continue;
        };
        let host = Machine::new("h1");
        let graph = |program: &Program| {
            let graph =
                quorate_engine::graph::compile(&program.on_host(&host.me), &[]).unwrap().graph;
            (graph.vertices, graph.edges)
        };
        assert_eq!(graph(&program_of(&source, host.preview())), graph(&old), "{}", path.display());
        compared += 1;
    }
    assert!(compared >= 8, "{compared}");
}
