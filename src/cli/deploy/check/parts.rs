//! Parses the graph files of a deploy, and checks them against the deploy's other files.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};

use crate::agent::graph_file::read;
use crate::cli::check::{diagnostics, template_of};
use crate::cli::deploy::source::shown_path;
use crate::deploy::Directory;
use crate::deploy::preview::Inputs;
use crate::diag::{Diagnostic, Span};
use crate::graph::{Program, ResourceSpec};
use crate::ident::HostName;
use crate::kind::file::template;
use crate::matching::{Finding, Scope, Template, ThisHost, Vars};
use crate::spec::Value;
use crate::yaml;

/// During the check, this placeholder stands for the directory that holds a deploy's input files. A
/// real host keeps the files in its state directory.
pub(super) const PLACE: &str = "/deployed";

/// One parsed graph file of a deploy. Several hosts can use the same file.
pub(super) struct Part {
    pub(super) name: String,
    pub(super) text: Arc<str>,
    /// The parsed file. It is kept even if input files are missing, so that one check finds all
    /// mistakes.
    pub(super) program: Option<Arc<Program>>,
    pub(super) findings: Vec<Diagnostic>,
}

/// The graph files of a directory, and the input files that they refer to.
pub(super) struct Parts {
    pub(super) directory: Directory,
    pub(super) files: BTreeMap<String, Part>,
    pub(super) inputs: Inputs,
    /// For each key of `inputs`, the paths in the directory. Equal files can share a key.
    pub(super) origins: BTreeMap<String, BTreeSet<String>>,
}

impl Parts {
    /// Reads the graph files of these hosts.
    pub(super) fn of(directory: Directory, hosts: &[HostName]) -> Self {
        let found = Mutex::new((Inputs::new(), BTreeMap::<String, BTreeSet<String>>::new()));
        let path_of = |relative: &str| {
            let input = directory.input(relative);
            let input =
                input.ok_or_else(|| format!("{relative} is not in the directory to deploy"))?;
            let place = format!("{PLACE}/{}/{}", input.address, input.name);
            let (inputs, origins) = &mut *found.lock().unwrap_or_else(PoisonError::into_inner);
            for (below, bytes, _) in &input.files {
                let path = joined(&place, below);
                inputs.entry(path.clone()).or_insert_with(|| bytes.to_vec());
                origins.entry(path).or_default().insert(joined(relative, below));
            }
            Ok(if relative.ends_with('/') { place + "/" } else { place })
        };
        let mut files = BTreeMap::new();
        for name in hosts.iter().filter_map(|host| directory.graph_file(host)) {
            if files.contains_key(name) {
                continue;
            }
            let bytes = directory.read(name).unwrap_or_default().to_vec();
            let (text, (program, findings)) = match read::text(Path::new(name), bytes) {
                Ok(text) => {
                    let parsed = read::locate(yaml::parse(&text), &path_of);
                    (text, parsed)
                }
                // The error needs no position (`Span`), because its message contains the line
                // number.
                Err(why) => (String::new(), (None, vec![Diagnostic::error(Span::default(), why)])),
            };
            let (text, program) = (text.into(), program.map(Arc::new));
            let part = Part { name: name.to_owned(), text, program, findings };
            files.insert(name.to_owned(), part);
        }
        let (inputs, origins) = found.into_inner().unwrap_or_else(PoisonError::into_inner);
        Parts { directory, files, inputs, origins }
    }

    /// The graph file of this host.
    pub(super) fn of_host(&self, host: &HostName) -> Option<&Part> {
        self.files.get(self.directory.graph_file(host)?)
    }

    /// Finds the mistakes in the input files that a host uses.
    pub(super) fn review(&self, part: &Part, me: &ThisHost) -> Vec<Diagnostic> {
        let resources = part.program.iter().flat_map(|program| &program.resources);
        let mut found = Vec::new();
        for resource in resources.filter(|one| one.exists_on(me)) {
            found.extend(self.wrong_type(resource));
            found.extend(export_surprises(resource, me));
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
        let fields = ["source", "template", "fragments", "input", "script"];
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

/// Warns where the templates in `export.set` give this host a result that cannot be meant.
fn export_surprises(resource: &ResourceSpec, me: &ThisHost) -> Vec<Diagnostic> {
    let values = resource.export.iter().flat_map(|export| export.terms.set.values());
    let templates = values.filter_map(|value| match value {
        Value::Str(text) if text.contains('{') => Template::new(text, Scope::Host).ok(),
        _ => None,
    });
    let surprises = templates.flat_map(|template| template.render(&Vars::of_host(me)).surprises);
    let message = |found: Finding| format!("{}: in `export.set`, {}", resource.id, found.message);
    surprises.map(|found| Diagnostic::warning(resource.span, message(found))).collect()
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
