//! Checks a directory before a deploy. The check covers the hosts that get their graph from
//! deploys. It compiles the graph of each such host, and computes what would change.

use std::collections::{BTreeMap, HashMap};
use std::io::IsTerminal as _;
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};

use serde::Serialize;

use super::site::{Known, read_directory};
use crate::agent::graph_file::read;
use crate::cli::site::CommandError;
use crate::deploy::preview::{self, Difference, Programs, ResourceChange, Scene};
use crate::deploy::{Deploys, Directory};
use crate::diag::{self, Diagnostic, Span};
use crate::graph::Program;
use crate::ident::{HostName, counted, shown};
use crate::kind::file::template;
use crate::matching::ThisHost;
use crate::spec::Value;
use crate::store::Store;

/// During the check, this placeholder stands for the directory that holds a deploy's input files. A
/// real host keeps the files in its state directory.
const PLACE: &str = "/deployed";
/// The maximum number of changed files that a plan lists for one directory. Removed files come
/// first.
const NAMED_FILES: usize = 5;

/// One parsed graph file of a deploy. Several hosts can use the same file.
struct Part {
    name: String,
    text: Arc<str>,
    /// The parsed file. It is kept even if input files are missing, so that one check finds all
    /// mistakes.
    program: Option<Arc<Program>>,
    findings: Vec<Diagnostic>,
}

/// The graph files of a directory, and the contents of the input files that they refer to.
struct Parts {
    files: BTreeMap<String, Part>,
    inputs: BTreeMap<String, Vec<u8>>,
}

impl Parts {
    /// Reads the graph files of these hosts.
    fn of<'a>(directory: &Directory, hosts: impl Iterator<Item = &'a HostName>) -> Self {
        let inputs = Mutex::new(BTreeMap::new());
        let path_of = |relative: &str| {
            let input = directory.input(relative);
            let input =
                input.ok_or_else(|| format!("{relative} is not in the directory to deploy"))?;
            let place = format!("{PLACE}/{}/{}", input.address, input.name);
            let mut inputs = inputs.lock().unwrap_or_else(PoisonError::into_inner);
            for (below, bytes, _) in &input.files {
                let path =
                    if below.is_empty() { place.clone() } else { format!("{place}/{below}") };
                inputs.insert(path, bytes.to_vec());
            }
            Ok(if relative.ends_with('/') { place + "/" } else { place })
        };
        let mut files = BTreeMap::new();
        for name in hosts.filter_map(|host| directory.graph_file(host)) {
            if files.contains_key(name) {
                continue;
            }
            let bytes = directory.read(name).unwrap_or_default().to_vec();
            let (text, program, findings) = match read::text(Path::new(name), bytes) {
                Ok(text) => {
                    let (program, findings) = read::check_with(&text, &path_of);
                    (text, program, findings)
                }
                // The error needs no position (`Span`), because its message contains the line
                // number.
                Err(why) => (String::new(), None, vec![Diagnostic::error(Span::default(), why)]),
            };
            let (text, program) = (text.into(), program.map(Arc::new));
            let part = Part { name: name.to_owned(), text, program, findings };
            files.insert(name.to_owned(), part);
        }
        let inputs = inputs.into_inner().unwrap_or_else(PoisonError::into_inner);
        Parts { files, inputs }
    }
}

/// A mistake that prevents a deploy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(super) struct Mistake {
    hosts: Vec<String>,
    file: String,
    line: usize,
    column: usize,
    message: String,
    help: Option<String>,
}

/// The result of a check.
#[derive(Default)]
pub(super) struct Checked {
    /// The hosts that the checked deploy or rollback is meant for.
    pub(super) hosts: Vec<HostName>,
    pub(super) mistakes: Vec<Mistake>,
    /// The mistakes as text for a terminal.
    pub(super) report: String,
    /// Warnings about a new deploy, as lines for a terminal.
    pub(super) warnings: String,
    pub(super) changes: BTreeMap<HostName, Vec<ResourceChange>>,
    inputs: BTreeMap<String, Vec<u8>>,
}

/// A change to check: a new deploy or a rollback.
pub(super) struct Change<'a> {
    pub(super) after: &'a Deploys,
    /// The new deploy, which is not in the store yet: its deploy number and its files.
    pub(super) new: Option<(u64, &'a Directory)>,
    /// Whether to list the changed resources. This needs the files of the previous deploys.
    pub(super) lists_changes: bool,
}

/// Checks a deploy or rollback, by compiling the graph that each host would run afterwards. If
/// [`Change::lists_changes`] is set, also lists how that graph differs from the host's current one.
pub(super) async fn check(
    store: &dyn Store,
    known: &Known,
    change: Change<'_>,
) -> Result<Checked, CommandError> {
    let follows = known.hosts.iter().filter(|(_, host)| host.follows());
    let hosts: Vec<HostName> = follows.map(|(host, _)| host.clone()).collect();
    let mut directories = BTreeMap::new();
    let ids = hosts.iter().flat_map(|host| {
        let before = part_of(&known.deploys, host).filter(|_| change.lists_changes);
        [before, part_of(change.after, host)]
    });
    for id in ids.flatten() {
        if directories.contains_key(&id) {
            continue;
        }
        let directory = match change.new {
            Some((new, directory)) if new == id => directory.clone(),
            _ => read_directory(store, &known.deploys, id).await?,
        };
        let parts = Parts::of(&directory, hosts.iter());
        directories.insert(id, (directory, parts));
    }
    Ok(compare(known, &hosts, &change, &directories))
}

/// The deploy that a host runs.
fn part_of(deploys: &Deploys, host: &HostName) -> Option<u64> {
    deploys.of_host(host).map(|(id, _)| id)
}

type Directories = BTreeMap<u64, (Directory, Parts)>;

fn compare(
    known: &Known,
    hosts: &[HostName],
    change: &Change<'_>,
    directories: &Directories,
) -> Checked {
    let part = |deploys: &Deploys, host: &HostName| {
        let (id, _) = deploys.of_host(host)?;
        let (directory, parts) = directories.get(&id)?;
        parts.files.get(directory.graph_file(host)?)
    };
    let program =
        |part: Option<&Part>| part.and_then(|part| part.program.clone()).unwrap_or_default();
    let mut scene =
        Scene { site: known.site.clone(), exports: known.exports.clone(), ..Scene::default() };
    let mut found = Mistakes::default();
    for host in hosts {
        let after = part(change.after, host);
        if let Some(part) = after {
            found.add(host, part, part.findings.iter().filter(|one| one.is_error()));
        }
        let before = program(part(&known.deploys, host));
        scene.hosts.insert(host.clone(), Programs { before, after: program(after) });
    }
    let is_concerned = |host: &&HostName| {
        change.new.is_none_or(|(new, _)| part_of(change.after, host) == Some(new))
    };
    let hosts = hosts.iter().filter(is_concerned).cloned().collect();
    let mut checked = Checked { hosts, ..Checked::default() };
    if let Some((_, parts)) = change.new.and_then(|(id, _)| directories.get(&id)) {
        checked.warnings = (parts.files.values())
            .flat_map(|part| [unused_entries(part, known), exposed_secret(part)])
            .flatten()
            .collect();
    }
    for (_, parts) in directories.values() {
        checked.inputs.extend(parts.inputs.clone());
    }
    let results = if change.lists_changes {
        preview::changes(&scene)
    } else {
        let graphs = preview::graphs(&scene).into_iter();
        graphs.map(|(host, graph)| (host, graph.map(|_| Vec::new()))).collect()
    };
    for (host, changes) in results {
        let Some(part) = part(change.after, &host) else {
            checked.changes.extend(changes.ok().map(|changes| (host, changes)));
            continue;
        };
        let labels = known.site.labels(&host);
        let templates = template_mistakes(part, &host, &labels, &checked.inputs);
        found.add(&host, part, templates.iter());
        match changes {
            Ok(changes) => drop(checked.changes.insert(host, changes)),
            // `part.findings` holds the errors that were found earlier. Do not report a second
            // error at the same position in the file. Otherwise, a missing input file would be
            // reported twice.
            Err(mistakes) => {
                let known = |one: &&Diagnostic| {
                    part.findings.iter().any(|other| other.is_error() && other.span == one.span)
                };
                found.add(&host, part, mistakes.iter().filter(|one| !known(one)));
            }
        }
    }
    (checked.mistakes, checked.report) = found.finish();
    checked
}

/// Warns about resources whose `hosts` field selects no known host. This is not a mistake, because
/// a matching host may join later. But the cause is often a misspelt name or label.
fn unused_entries(part: &Part, known: &Known) -> Option<String> {
    let hosts: Vec<ThisHost> = (known.hosts.keys())
        .map(|host| ThisHost { labels: known.site.labels(host), ..ThisHost::new(host.clone()) })
        .collect();
    let resources = part.program.as_ref()?.resources.iter();
    let mut unused = resources.filter(|one| !hosts.iter().any(|host| one.exists_on(host)));
    let first = unused.next()?;
    let others = match unused.count() {
        0 => String::new(),
        count => format!(" and of {}", counted(count, "other resource")),
    };
    let (line, id) = (first.place(None).line, shown(&first.id.to_string()));
    Some(format!(
        "warning: {}:{line}: no host matches the `hosts` setting of {id}{others}; see `quorate \
         host list`\n",
        shown(&part.name)
    ))
}

/// Returns a warning for the first resource that uses `seal` to encrypt exported fields. In a
/// deploy, `seal` protects nothing: the graph file contains the values in plain text, and every
/// host can read that file.
fn exposed_secret(part: &Part) -> Option<String> {
    let mut resources = part.program.as_ref()?.resources.iter();
    let first =
        resources.find(|one| one.export.as_ref().is_some_and(|it| !it.terms.seal.is_empty()))?;
    Some(format!(
        "warning: {}:{}: `seal` does not protect {} here, because every host can read every file \
         of a deploy; export secrets from a host that runs its own graph file\n",
        shown(&part.name),
        first.place(None).line,
        shown(&first.id.to_string())
    ))
}

/// Returns a mistake for each template that cannot be rendered for this host.
fn template_mistakes(
    part: &Part,
    host: &HostName,
    labels: &BTreeMap<String, String>,
    inputs: &BTreeMap<String, Vec<u8>>,
) -> Vec<Diagnostic> {
    let Some(program) = &part.program else { return Vec::new() };
    let me = ThisHost { labels: labels.clone(), ..ThisHost::new(host.clone()) };
    let here = program.resources.iter().filter(|one| one.exists_on(&me));
    let mistake = |one: &crate::graph::ResourceSpec| {
        let Some(Value::Str(path)) = one.fields.get("template") else { return None };
        let why = template::fill(inputs.get(path)?, host, Some(labels)).err()?;
        let name = path.rsplit('/').next().unwrap_or(path);
        let message = format!("{}: cannot render the template {name}: {why}", one.id);
        Some(Diagnostic::error(one.place(Some("template")), message))
    };
    here.filter_map(mistake).collect()
}

/// The mistakes found so far. Each mistake is listed once, with all hosts that it affects.
#[derive(Default)]
struct Mistakes {
    all: Vec<(Mistake, Diagnostic, Arc<str>)>,
    /// Maps the file, line, column and message of each mistake to its index in `all`.
    places: HashMap<(String, usize, usize, String), usize>,
}

impl Mistakes {
    fn add<'a>(
        &mut self,
        host: &HostName,
        part: &Part,
        found: impl Iterator<Item = &'a Diagnostic>,
    ) {
        for one in found {
            let (line, column, name) = (one.span.line, one.span.column, host.to_string());
            let key = (part.name.clone(), line, column, one.message.clone());
            if let Some((known, ..)) = self.places.get(&key).and_then(|at| self.all.get_mut(*at)) {
                if known.hosts.last() != Some(&name) {
                    known.hosts.push(name);
                }
                continue;
            }
            self.places.insert(key, self.all.len());
            let (file, message, help) = (part.name.clone(), one.message.clone(), one.help.clone());
            let mistake = Mistake { hosts: vec![name], file, line, column, message, help };
            self.all.push((mistake, one.clone(), Arc::clone(&part.text)));
        }
    }

    /// Returns the mistakes, and a report to print on a terminal. Adjacent mistakes share one
    /// section of the report if they are in the same file and affect the same hosts.
    fn finish(self) -> (Vec<Mistake>, String) {
        let colour = std::io::stderr().is_terminal() && std::env::var_os("NO_COLOR").is_none();
        let mut report = String::new();
        let alike = |(a, ..): &(Mistake, Diagnostic, Arc<str>), (b, ..): &(Mistake, _, _)| {
            (&a.file, &a.hosts) == (&b.file, &b.hosts)
        };
        for some in self.all.chunk_by(alike) {
            let Some((first, _, text)) = some.first() else { continue };
            let found: Vec<Diagnostic> = some.iter().map(|(_, one, _)| one.clone()).collect();
            report.push_str(&diag::render(&first.file, text, &found, colour));
            report.push_str(&format!("  for {}\n", first.hosts.join(", ")));
        }
        (self.all.into_iter().map(|(mistake, ..)| mistake).collect(), report)
    }
}

impl Checked {
    /// Describes a change of a resource: a mark (`+`, `-` or `~`), the resource's name, and the
    /// difference.
    pub(super) fn describe(&self, change: &ResourceChange) -> [String; 3] {
        let (mark, what) = match &change.what {
            Difference::Added => ("+", String::new()),
            Difference::Dropped => ("-", "no longer managed, but left in place".to_owned()),
            Difference::Removed => ("-", "removed, because no host exports it".to_owned()),
            Difference::Changed(fields) if fields.is_empty() => {
                ("~", "meta parameters differ".to_owned())
            }
            Difference::Changed(fields) => {
                let fields = fields.iter().map(|(name, old, new)| {
                    format!("{name}: {}", self.difference(old.as_ref(), new.as_ref()))
                });
                ("~", fields.collect::<Vec<_>>().join("; "))
            }
        };
        [mark.to_owned(), shown(&change.id.to_string()), what]
    }

    fn difference(&self, old: Option<&Value>, new: Option<&Value>) -> String {
        let text = |value: Option<&Value>| match value {
            Some(Value::Str(text)) => Some(match self.inputs.get(text) {
                Some(bytes) => String::from_utf8_lossy(bytes).into_owned(),
                None => text.clone(),
            }),
            _ => None,
        };
        let is_file = |value: Option<&Value>| match value {
            Some(Value::Str(path)) => path.starts_with(PLACE),
            _ => false,
        };
        if let (Some(Value::Str(old)), Some(Value::Str(new))) = (old, new)
            && let Some(files) = differing_files(&self.inputs, old, new)
        {
            return files;
        }
        match (old, new, text(old), text(new)) {
            (None, ..) => "new".to_owned(),
            (_, None, ..) => "removed".to_owned(),
            (.., Some(old_text), Some(new_text))
                if is_file(old) || is_file(new) || old_text.contains('\n') =>
            {
                match differing_lines(&old_text, &new_text) {
                    0 => "differs".to_owned(),
                    1 => "1 line differs".to_owned(),
                    n => format!("{n} lines differ"),
                }
            }
            (.., Some(old), Some(new)) if old.len() + new.len() < 60 => {
                format!("{} -> {}", shown(&old), shown(&new))
            }
            _ => "differs".to_owned(),
        }
    }
}

/// Compares two deployed directories, and names the files that were added, changed or removed.
/// Returns `None` if `old` or `new` is not a directory in `inputs`.
fn differing_files(inputs: &BTreeMap<String, Vec<u8>>, old: &str, new: &str) -> Option<String> {
    let files = |directory: &str| {
        let prefix = format!("{}/", directory.trim_end_matches('/'));
        let below = inputs.range(prefix.clone()..);
        let files: BTreeMap<&str, &Vec<u8>> =
            below.map_while(|(path, bytes)| Some((path.strip_prefix(&prefix)?, bytes))).collect();
        (directory.starts_with(PLACE) && !files.is_empty()).then_some(files)
    };
    let (old, new) = (files(old)?, files(new)?);
    let removed = old.keys().filter(|path| !new.contains_key(*path)).map(|path| (path, "removed"));
    let written = new.iter().filter_map(|(path, bytes)| match old.get(path) {
        None => Some((path, "added")),
        Some(before) => (before != bytes).then_some((path, "changed")),
    });
    let mut all = removed.chain(written).map(|(path, what)| format!("{} {what}", shown(path)));
    let named = all.by_ref().take(NAMED_FILES).collect::<Vec<_>>().join(", ");
    Some(match all.count() {
        // No file was added, changed or removed. So either the directory was renamed, or a file's
        // executable bit changed.
        _ if named.is_empty() => "differs".to_owned(),
        0 => named,
        more => format!("{named}, and {more} more"),
    })
}

/// Counts the lines in which two texts differ. A changed line counts once.
fn differing_lines(old: &str, new: &str) -> usize {
    let mut counts: BTreeMap<&str, i64> = BTreeMap::new();
    old.lines().for_each(|line| *counts.entry(line).or_default() -= 1);
    new.lines().for_each(|line| *counts.entry(line).or_default() += 1);
    let more: i64 = counts.values().filter(|count| **count > 0).sum();
    let fewer: i64 = counts.values().filter(|count| **count < 0).sum();
    usize::try_from(more.max(-fewer)).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changed_line_counts_once() {
        for (old, new, wanted) in [
            ("a\nb\nc\n", "a\nx\nc\n", 1),
            ("a\n", "a\nb\nc\n", 2),
            ("a\na\n", "a\n", 1),
            ("a\n", "a\n", 0),
        ] {
            assert_eq!(differing_lines(old, new), wanted, "{old:?} {new:?}");
        }
    }
}
