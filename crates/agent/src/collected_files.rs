//! Lists the files that this host makes from exports, for `quorate graph --json` and the dashboard.

use serde::{Deserialize, Serialize};

use quorate_base::secrets;
use quorate_engine::graph::{Graph, Program};
use quorate_engine::picture::Picture;
use quorate_kinds::builtin::file::result_path;
use quorate_kinds::kind::{Origin, Vertex, str_field};
use quorate_kinds::shared::paths::mode::lets_all_read;
use quorate_protocol::snapshot::FileReport;

/// A longer content is left out.
const CONTENT_BYTES_MAX: usize = 64 << 10;
/// How many files that come from a single export are listed.
const COLLECTED_MAX: usize = 20;
/// How many files the store learns of, and how many hosts of each. Each deploy reads these records.
const REPORTED_FILES_MAX: usize = 5;
const REPORTED_HOSTS_MAX: usize = 5;

/// The graph of a running agent.
#[derive(Serialize, Deserialize)]
pub struct RunningPicture {
    #[serde(flatten)]
    pub picture: Picture,
    #[serde(flatten)]
    pub files: CollectedFiles,
}

#[derive(Default, Serialize, Deserialize)]
pub struct CollectedFiles {
    /// The files that a rule makes from several exports.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    gathered: Vec<FileContent>,
    /// The first files that come from one export each.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    collected: Vec<FileContent>,
}

#[derive(Serialize, Deserialize)]
struct FileContent {
    id: String,
    path: String,
    /// `None` if the file is large, has a secret, or is not for all users to read.
    content: Option<String>,
}

pub(super) fn with_contents(
    program: &Program,
    graph: &Graph,
    may_hold_secret: impl Fn(&Vertex) -> bool,
) -> CollectedFiles {
    let content = |vertex| content(vertex, may_hold_secret(vertex));
    let gathered = gathered(program, graph);
    let collected = collected(graph, &gathered).take(COLLECTED_MAX).map(content).collect();
    CollectedFiles { gathered: gathered.into_iter().map(content).collect(), collected }
}

/// What a reader of the store may know of the files.
pub(super) fn reports(program: &Program, graph: &Graph) -> Vec<FileReport> {
    if program.collect.is_empty() {
        return Vec::new();
    }
    let gathered = gathered(program, graph);
    let all = gathered.iter().copied().chain(collected(graph, &gathered));
    all.take(REPORTED_FILES_MAX).map(report).collect()
}

fn gathered<'a>(program: &Program, graph: &'a Graph) -> Vec<&'a Vertex> {
    let targets = program.full_rules().filter_map(|rule| rule.gather.as_ref());
    let vertices = targets.filter_map(|gather| graph.vertices.get(&gather.id));
    vertices.map(|vertex| -> &Vertex { vertex }).filter(|vertex| is_file(vertex)).collect()
}

fn collected<'a>(graph: &'a Graph, gathered: &[&Vertex]) -> impl Iterator<Item = &'a Vertex> {
    let vertices = graph.vertices.values().map(|vertex| -> &Vertex { vertex });
    vertices.filter(|vertex| {
        vertex.origin != Origin::Local
            && is_file(vertex)
            && gathered.iter().all(|other| other.id != vertex.id)
    })
}

fn is_file(vertex: &Vertex) -> bool {
    vertex.id.kind() == "file" && !path(vertex).ends_with('/')
}

fn path(vertex: &Vertex) -> String {
    result_path(vertex.id.name(), &vertex.fields)
}

fn content(vertex: &Vertex, may_hold_secret: bool) -> FileContent {
    let is_public = !may_hold_secret && str_field(&vertex.fields, "mode").is_none_or(lets_all_read);
    let content = str_field(&vertex.fields, "content").filter(|content| {
        is_public && content.len() <= CONTENT_BYTES_MAX && secrets::hide(content) == *content
    });
    let FileReport { id, path, .. } = report(vertex);
    FileContent { id, path, content: content.map(str::to_owned) }
}

fn report(vertex: &Vertex) -> FileReport {
    let hosts = match &vertex.origin {
        Origin::Collected { from, .. } => from.as_slice(),
        Origin::Local => &[],
    };
    FileReport {
        id: secrets::hide(&vertex.id.to_string()).to_string(),
        path: secrets::hide(&path(vertex)).to_string(),
        from: hosts.iter().take(REPORTED_HOSTS_MAX).map(ToString::to_string).collect(),
        hosts: hosts.len(),
    }
}
