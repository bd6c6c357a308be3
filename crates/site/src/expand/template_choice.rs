//! A `template` whose name is itself a template, as in `"{{ item }}.cf.j2"`.
//!
//! A site is compiled once, before any host is known. So each file that such a name can mean is
//! compiled then. Its mistakes count only where an item chooses it.

use std::collections::BTreeMap;

use super::form::{Candidate, Form, NO_FILE, Purpose, Shape, TemplateChoice, Usage};
use super::reader::Reader;
use crate::yaml::tree::node::Node;
use quorate_base::diag::Diagnostic;
use quorate_template::Origin;

/// How many directories deep the search for the files goes. A link may form a cycle.
const DEPTH_MAX: usize = 8;

/// The fixed text at the start and at the end of a name.
fn fixed_ends(name: &str) -> (&str, &str) {
    let start = name.find('{').unwrap_or(name.len());
    let end = name.rfind('}').map_or(name.len(), |brace| brace + 1);
    (name[..start].trim_start_matches("./"), &name[end..])
}

impl Reader<'_> {
    pub(super) fn template_choice(&mut self, value: &Node, purpose: &Purpose) -> Form {
        let name = self.form(value, &Purpose::new("template", Usage::Structure));

        // A name without a directory must not mean all files of the site.
        let (start, end) = fixed_ends(value.text().unwrap_or_default());
        let directory = &start[..start.rfind('/').map_or(0, |slash| slash + 1)];
        let mut paths = self.paths_below("templates/", DEPTH_MAX);
        if !directory.starts_with('/') && !directory.contains("..") {
            let depth = if directory.is_empty() { 0 } else { DEPTH_MAX };
            paths.extend(self.paths_below(directory, depth));
        }
        paths.retain(|path| {
            let has_start =
                path.starts_with(start) || path.trim_start_matches("templates/").starts_with(start);
            let is_declaration = !path.contains('/') && path.ends_with(".yaml") && end.is_empty();
            has_start && path.ends_with(end) && !is_declaration
        });
        if paths.is_empty() {
            let found = Diagnostic::error(value.span, "`template` matches no file of the site");
            self.sink.add(found.with_help(NO_FILE));
        }

        let mut files = BTreeMap::new();
        for path in paths {
            files.entry(path).or_insert_with_key(|path| self.candidate(path, value, purpose));
        }
        Form { span: value.span, shape: Shape::Choice(Box::new(TemplateChoice { name, files })) }
    }

    /// The paths of the files in a directory, and in those up to `depth` levels below it.
    fn paths_below(&self, directory: &str, depth: usize) -> Vec<String> {
        let folder = &self.frame.folder;
        let mut paths = Vec::new();
        for name in self.files.names_in(&format!("{folder}{directory}")) {
            let path = format!("{directory}{name}");
            if self.files.names_in(&format!("{folder}{path}/")).is_empty() {
                paths.push(path);
            } else if depth > 0 {
                paths.extend(self.paths_below(&format!("{path}/"), depth - 1));
            }
        }
        paths
    }

    fn candidate(&mut self, path: &str, value: &Node, purpose: &Purpose) -> Candidate {
        let path = format!("{}{path}", self.frame.folder);
        let (content, findings) = self.quietly(|reader| {
            let file = reader.load(&path, value.span)?;
            let source = reader.sources.locate(file).1.to_owned();
            let shape = reader.text(&source, file, purpose, Origin::File(&path));
            Some(Form { span: value.span, shape })
        });
        let content = content.filter(|_| !findings.iter().any(Diagnostic::is_error));
        Candidate { content, findings }
    }
}
