//! Parses the graph files of a deploy, and checks them against the deploy's other files.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use super::parallel;
use crate::deploy::source::shown_path;
use crate::findings::{diagnostics, template_of};
use crate::known::Known;
use crate::plan::preview::Inputs;
use quorate_agent::graph_file::read;
use quorate_base::diag::{Diagnostic, Sources, Span};
use quorate_base::ident::{HostName, ResourceId};
use quorate_base::spec::{UndoPolicy, Value};
use quorate_engine::graph::{Program, ResourceSpec};
use quorate_exchange::deploys::{DeployedFiles, Directory, Input};
use quorate_kinds::builtin::file::template;
use quorate_site::expand::mcl::Mode;
use quorate_site::expand::{Expansion, Files, Memo, Roles, Source, is_site};
use quorate_site::yaml;
use quorate_template::matching::ThisHost;

/// During the check, this placeholder stands for the directory that holds a deploy's input files. A
/// real host keeps the files in its state directory.
pub(super) const PLACE: &str = "/deployed";

const FIRST_LINE: Span = Span { start: 0, end: 0, line: 1, column: 1 };

/// One graph file of a deploy, parsed for all hosts or expanded for one.
pub(super) struct Part {
    pub(super) name: String,
    pub(super) sources: Arc<Sources>,
    /// The parsed file. It is kept even if input files are missing, so that one check finds all
    /// mistakes.
    pub(super) program: Option<Arc<Program>>,
    pub(super) findings: Vec<Diagnostic>,
    pub(super) undo: Arc<UndoPolicy>,
    /// False for a plain graph file.
    pub(super) is_site: bool,
}

/// The graph files of a directory, and the input files that they refer to.
pub(super) struct Parts {
    pub(super) directory: Directory,
    /// The graph files by name. A site has no program here.
    pub(super) files: BTreeMap<String, Part>,
    /// The expansion for each host whose graph file is a site.
    pub(super) expanded: BTreeMap<HostName, Part>,
    pub(super) sites: BTreeMap<String, Source>,
    pub(super) inputs: Inputs,
    /// For each key of `inputs`, the paths in the directory. Equal files can share a key.
    pub(super) origins: Origins,
}

type Origins = BTreeMap<String, BTreeSet<String>>;

impl Part {
    /// The text of the graph file.
    pub(super) fn text(&self) -> &str {
        self.sources.locate(Span::default()).1
    }
}

/// The files of a new deploy. Messages name them as the user's shell would.
struct LocalFiles {
    files: Arc<DeployedFiles>,
    /// The directory or the single file, as the user has named it.
    path: PathBuf,
}

impl Files for LocalFiles {
    fn read(&self, path: &str) -> Result<Vec<u8>, String> {
        self.files.read(path)
    }

    fn roles(&self) -> Vec<String> {
        self.files.roles()
    }

    fn locate(&self, path: &str) -> Result<String, String> {
        self.files.locate(path)
    }

    fn names_in(&self, directory: &str) -> Vec<String> {
        self.files.names_in(directory)
    }

    fn flaw_of(&self, place: &str) -> Option<quorate_site::expand::SourceFlaw> {
        self.files.flaw_of(place)
    }

    fn outline_of(&self, secret: &quorate_site::expand::Secret) -> Option<serde_json::Value> {
        self.files.outline_of(secret)
    }

    fn shown(&self, path: &str) -> String {
        let whole = if self.path.is_dir() { self.path.join(path) } else { self.path.clone() };
        whole.trim_prefix(".").display().to_string()
    }
}

/// Expands a site for a host. Without facts, the result would be a guess.
fn expand(source: &Source, memo: &mut Memo, host: &HostName, known: &Known) -> Expansion {
    if known.facts.contains_key(host) {
        memo.mcl.mode = Mode::Plan;
        return known.preview(host, |host| source.for_host(host, memo));
    }
    let message = "this host has not reported its facts, so the site is not checked for it";
    let found = Diagnostic::warning(FIRST_LINE, message);
    Expansion { findings: vec![found], ..Expansion::default() }
}

impl Parts {
    /// Reads the graph files of all `hosts`. A site is expanded only for the `users` among them.
    /// `local` is the path of a deploy that is not stored yet.
    pub(super) fn of(
        directory: Directory,
        local: Option<&Path>,
        hosts: &[HostName],
        users: &[&HostName],
        known: &Known,
    ) -> Self {
        let found = Arc::new(Mutex::new((Inputs::new(), Origins::new())));
        let placed = found.clone();
        let place = move |input: &Input<'_>, relative: &str| {
            let place = format!("{PLACE}/{}/{}", input.address, input.name);
            let (inputs, origins) = &mut *placed.lock().unwrap_or_else(PoisonError::into_inner);
            for (below, bytes, _) in &input.files {
                let path = joined(&place, below);
                inputs.entry(path.clone()).or_insert_with(|| bytes.to_vec());
                origins.entry(path).or_default().insert(joined(relative, below));
            }
            Ok(place)
        };
        let deployed = Arc::new(DeployedFiles::new(directory.clone(), Box::new(place)));
        let site_files: Arc<dyn Files> = match local {
            Some(path) => Arc::new(LocalFiles { files: deployed.clone(), path: path.to_owned() }),
            None => deployed.clone(),
        };
        let (mut files, mut sites) = (BTreeMap::new(), BTreeMap::new());
        let names: BTreeSet<&str> =
            hosts.iter().filter_map(|host| directory.graph_file(host)).collect();
        for name in names {
            let bytes = directory.read(name).unwrap_or_default();
            let (sources, program, findings) = match read::text(Path::new(name), bytes) {
                Ok(text) if is_site(&text) => {
                    let roles = if local.is_some() { Roles::Reviewed } else { Roles::Used };
                    let reading = Source::read(name, text, site_files.clone(), roles);
                    sites.extend(reading.source.map(|source| (name.to_owned(), source)));
                    (reading.sources, None, reading.findings)
                }
                Ok(text) => {
                    let parsed = yaml::parse(&text);
                    let (program, found) = read::locate(parsed, &|it| deployed.locate(it));
                    (Arc::new(Sources::of(name, text)), program.map(Arc::new), found)
                }
                // The error needs no position (`Span`), because its message contains the line
                // number.
                Err(why) => {
                    let found = vec![Diagnostic::error(Span::default(), why)];
                    (Arc::new(Sources::of(name, String::new())), None, found)
                }
            };
            files.insert(
                name.to_owned(),
                Part {
                    name: name.to_owned(),
                    sources,
                    program,
                    findings,
                    undo: Arc::default(),
                    is_site: false,
                },
            );
        }
        let mut expanded = BTreeMap::new();
        for (name, source) in &sites {
            let mut users = users.to_vec();
            users.retain(|host| directory.graph_file(host) == Some(name));
            // A memo has only the results of the previous host, so similar hosts must be adjacent.
            users.sort_by_cached_key(|host| known.site.labels(host));
            expanded.extend(parallel::map(&users, |memo: &mut Memo, &host| {
                let Expansion { program, findings, .. } = expand(source, memo, host, known);
                let (name, sources) = (name.clone(), source.sources().clone());
                let findings = [&files[&name].findings[..], &findings].concat();
                let undo = memo.undo.clone();
                (host.clone(), Part { name, sources, program, findings, undo, is_site: true })
            }));
        }
        let (inputs, origins) =
            std::mem::take(&mut *found.lock().unwrap_or_else(PoisonError::into_inner));
        Parts { directory, files, expanded, sites, inputs, origins }
    }

    /// The paths of the files that a graph file or a resource names.
    pub(super) fn used_paths(&self) -> BTreeSet<&str> {
        let read = self.sites.values().flat_map(Source::paths);
        let used = self.origins.values().flatten().chain(read).chain(self.files.keys());
        used.map(String::as_str).collect()
    }

    /// The graph file of this host.
    pub(super) fn of_host(&self, host: &HostName) -> Option<&Part> {
        self.expanded.get(host).or_else(|| self.files.get(self.directory.graph_file(host)?))
    }

    pub(super) fn site_of(&self, host: &HostName) -> Option<&Source> {
        self.sites.get(self.directory.graph_file(host)?)
    }

    /// For each host with a site, what identifies the change of each resource.
    pub(super) fn signatures(
        &self,
        known: &Known,
    ) -> BTreeMap<HostName, BTreeMap<ResourceId, u64>> {
        let mut all = BTreeMap::new();
        for (name, source) in &self.sites {
            let mut memo = Memo::default();
            memo.mcl.mode = Mode::Plan;
            for (host, _) in self.expanded.iter().filter(|(_, part)| part.name == *name) {
                all.insert(
                    host.clone(),
                    known.preview(host, |it| source.signatures(it, &mut memo)),
                );
            }
        }
        all
    }

    /// Finds the mistakes in the input files that a host uses.
    pub(super) fn review(&self, part: &Part, me: &ThisHost) -> Vec<Diagnostic> {
        let resources = part.program.iter().flat_map(|program| &program.resources);
        let mut found = Vec::new();
        for resource in resources.filter(|one| one.exists_on(me)) {
            found.extend(self.wrong_type(resource));
            let warning =
                |text| Diagnostic::warning(resource.span, format!("{}: {text}", resource.id));
            found.extend(resource.export_surprises(me).into_iter().map(warning));
            let Some(path) = template_of(resource) else { continue };
            let name = self.origins.get(path).and_then(BTreeSet::first);
            let Some((name, text)) = name.zip(self.inputs.get(path)) else { continue };
            let review = template::review(text, Some(me));
            found.extend(diagnostics(resource, &shown_path(name), review));
        }
        found
    }

    /// Finds a field that takes a deployed file for a directory, or a directory for a file.
    fn wrong_type(&self, resource: &ResourceSpec) -> Option<Diagnostic> {
        let fields = ["source", "template", "fragments", "input", "script", "key_file"];
        paths_in(resource, &fields).find_map(|(field, path)| {
            let name = path.trim_end_matches('/');
            let start = format!("{name}/");
            let below = || self.inputs.range(start.clone()..).next();
            let (is, help) = match path.ends_with('/') {
                true if self.inputs.contains_key(name) => ("a file", "remove the slash at the end"),
                false if path.starts_with(PLACE) && below()?.0.starts_with(&start) => {
                    ("a directory", "name a file, or end the path with a slash for all its files")
                }
                _ => return None,
            };
            let message = format!("{}: `{field}` names {is}", resource.id);
            Some(Diagnostic::error(resource.place(Some(field)), message).with_help(help))
        })
    }
}

/// The paths in these fields of a resource, each with its field.
pub(super) fn paths_in<'a>(
    resource: &'a ResourceSpec,
    fields: &'a [&'static str],
) -> impl Iterator<Item = (&'static str, &'a String)> {
    fields.iter().flat_map(|field| {
        let values = match resource.fields.get(field) {
            Some(Value::List(items)) => items.as_slice(),
            value => value.map(std::slice::from_ref).unwrap_or_default(),
        };
        values.iter().filter_map(|value| match value {
            Value::Str(path) => Some((*field, path)),
            _ => None,
        })
    })
}

/// Appends `below`, which may be empty, to a path. The path `.` stands for the whole directory.
fn joined(path: &str, below: &str) -> String {
    match (path.trim_end_matches('/'), below) {
        (path, "") => path.to_owned(),
        (".", below) => below.to_owned(),
        (path, below) => format!("{path}/{below}"),
    }
}
