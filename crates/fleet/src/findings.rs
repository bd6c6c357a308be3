//! Collects the errors and warnings of many hosts. Each is listed once, with all hosts that it
//! affects.

use std::collections::HashMap;
use std::sync::Arc;

use serde::Serialize;

use quorate_base::colour::Palette;
use quorate_base::diag::{self, Diagnostic, Sources};
use quorate_base::ident::HostName;
use quorate_base::spec::Value;
use quorate_engine::graph::ResourceSpec;
use quorate_kinds::builtin::file::template::Review;

/// How many hosts a report names for one finding.
const NAMED_MAX: usize = 30;

/// A finding as JSON shows it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Mistake {
    hosts: Vec<String>,
    file: String,
    line: usize,
    column: usize,
    message: String,
    help: Option<String>,
}

/// A finding, the hosts that have it, and the files that it refers to.
pub struct Finding {
    pub diagnostic: Diagnostic,
    pub hosts: Vec<String>,
    pub(crate) sources: Arc<Sources>,
}

/// The errors and warnings found so far.
#[derive(Default)]
pub struct Findings {
    all: Vec<Finding>,
    /// Maps the file, line, column and message of each finding to its index in `all`.
    places: HashMap<(String, usize, usize, String), usize>,
}

/// Whether messages on standard error should have colours.
pub fn has_colour() -> bool {
    Palette::stderr().has_colour()
}

impl Finding {
    pub fn file(&self) -> &str {
        self.sources.locate(self.diagnostic.span).0
    }

    /// The diagnostic for the user. If only one host has it, the message names that host.
    pub fn shown(&self) -> Diagnostic {
        let mut shown = self.diagnostic.clone();
        if let [host] = self.hosts.as_slice() {
            shown.message = shown.message.replace("this host", host);
        }
        shown
    }
}

impl Findings {
    /// Adds the findings of a host. Without a host, they concern the files alone.
    pub fn add<'a>(
        &mut self,
        host: Option<&HostName>,
        sources: &Arc<Sources>,
        found: impl IntoIterator<Item = &'a Diagnostic>,
    ) {
        for one in found {
            let file = sources.locate(one.span).0.to_owned();
            let key = (file, one.span.line, one.span.column, one.message.clone());
            let at = *self.places.entry(key).or_insert(self.all.len());
            if at == self.all.len() {
                let (diagnostic, sources) = (one.clone(), sources.clone());
                self.all.push(Finding { diagnostic, hosts: Vec::new(), sources });
            }
            let hosts = &mut self.all[at].hosts;
            hosts.extend(host.map(HostName::to_string).filter(|name| hosts.last() != Some(name)));
        }
    }

    /// Makes each mistake an error. Call this for files that no host runs yet.
    pub fn refuse_mistakes(&mut self) {
        diag::refuse_mistakes(self.all.iter_mut().map(|finding| &mut finding.diagnostic));
    }

    pub fn iter(&self) -> impl Iterator<Item = &Finding> {
        self.all.iter()
    }

    /// Returns the chosen findings, and a report to print on a terminal. Adjacent findings share
    /// one section of the report if they are in the same file and affect the same hosts.
    pub fn report(&self, is_chosen: impl Fn(&Diagnostic) -> bool) -> (Vec<Mistake>, String) {
        let all: Vec<&Finding> = self.all.iter().filter(|it| is_chosen(&it.diagnostic)).collect();
        let mut report = String::new();
        for some in all.chunk_by(|a, b| Arc::ptr_eq(&a.sources, &b.sources) && a.hosts == b.hosts) {
            let Finding { hosts, sources, .. } = some[0];
            let found: Vec<Diagnostic> = some.iter().map(|finding| finding.shown()).collect();
            report += &sources.render(&found, has_colour());
            let named = hosts[..hosts.len().min(NAMED_MAX)].join(", ");
            report += &match hosts.len() {
                0 => String::new(),
                1..=NAMED_MAX => format!("  for {named}\n"),
                count => format!("  for {named}, and {} more\n", count - NAMED_MAX),
            };
        }
        let mistake = |finding: &Finding| {
            let Diagnostic { message, span, help, .. } = finding.shown();
            let (hosts, file) = (finding.hosts.clone(), finding.file().to_owned());
            Mistake { hosts, file, line: span.line, column: span.column, message, help }
        };
        (all.into_iter().map(mistake).collect(), report)
    }
}

/// The path of the template file that a resource renders on its own host.
pub fn template_of(resource: &ResourceSpec) -> Option<&str> {
    let is_hidden = resource.export.as_ref().is_some_and(|export| export.hidden);
    match resource.fields.get("template") {
        Some(Value::Str(path)) if !is_hidden => Some(path),
        _ => None,
    }
}

/// Reports the mistakes in the template file `name` at the resource that uses it.
pub fn diagnostics(resource: &ResourceSpec, name: &str, review: Review) -> Vec<Diagnostic> {
    let (id, place) = (&resource.id, resource.place(Some("template")));
    let error =
        |why| Diagnostic::error(place, format!("{id}: cannot render the template {name}: {why}"));
    let warning = |why| Diagnostic::warning(place, format!("{id}: in the template {name}, {why}"));
    review.errors.into_iter().map(error).chain(review.warnings.into_iter().map(warning)).collect()
}
