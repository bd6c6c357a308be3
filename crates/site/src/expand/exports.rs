//! Finds the mistakes in the literal parts of exports, also if no host gets the resource.
//!
//! Only `quorate check` rejects a site for them. An agent must still run a stored site that has
//! such a mistake in a role for other hosts.

use std::rc::Rc;

use super::declaration::own;
use super::form::{entry, has_templates, node, scalar};
use super::reader::{Reader, find};
use super::{Source, resource};
use crate::mcl;
use crate::yaml::findings::Findings;
use crate::yaml::program::export;
use crate::yaml::program::resource::MARK;
use crate::yaml::tree::node::{Data, Entry, Node};
use quorate_base::diag::{Diagnostic, Span};
use quorate_kinds::kind::{self, Kind};

impl Source {
    /// The errors that each host would report for an export, if it got that resource.
    pub fn export_mistakes(&self) -> &[Diagnostic] {
        &self.export_mistakes
    }
}

/// Stands for recipients that only a host knows.
fn some_host(span: Span) -> Rc<Node> {
    Rc::new(scalar(span, "host", false))
}

/// The items of a list or the entries of a map that have no templates.
fn literal_part(value: &Node) -> Option<Node> {
    let data = match &value.data {
        Data::List(items) => {
            Data::List(items.iter().filter(|item| !has_templates(item)).cloned().collect())
        }
        Data::Map(entries) => {
            Data::Map(entries.iter().filter(|it| !has_templates(&it.value)).cloned().collect())
        }
        Data::Scalar { .. } => return None,
    };
    Some(node(value.span, data))
}

impl Reader<'_> {
    /// Checks a resource that is filled for each host, if it is exported.
    pub(super) fn check_export(&mut self, kind: &'static Kind, span: Span, entries: &[Entry]) {
        let is_marked = find(entries, "name").is_some_and(
            |name| matches!(&name.data, Data::Scalar { text, .. } if text.starts_with(MARK)),
        );
        if !is_marked && find(entries, "export").or(find(entries, "hidden")).is_none() {
            return;
        }

        let mut literal = Vec::new();
        let mut has_all_fields = true;
        for one @ Entry { key, value } in own(entries) {
            match (&*key.text, &value.data) {
                ("export", Data::Map(terms)) => {
                    let terms = terms.iter().filter_map(|term| self.literal_term(term)).collect();
                    literal.push(entry("export", key.span, node(value.span, Data::Map(terms))));
                }
                ("export", _) if has_templates(value) => return,
                ("name", _) if has_templates(value) => {
                    let name = format!("{}name", if is_marked { MARK } else { "" });
                    literal.push(entry("name", key.span, scalar(value.span, &name, false)));
                    has_all_fields = false;
                }
                ("source", Data::Scalar { text, .. })
                    if kind.name() == "file" && text.starts_with('/') && has_templates(value) =>
                {
                    literal.push(entry("source", key.span, scalar(value.span, "/path", false)));
                    has_all_fields = false;
                }
                (name, _) if name == "template" || has_templates(value) => has_all_fields = false,
                _ => literal.push(one.clone()),
            }
        }

        let mut sink = Findings::expanded();
        let read = resource::read_resource(kind, &node(span, Data::Map(literal)), &mut sink);
        for warning in read.iter().flat_map(|(spec, _)| spec.unsent_inputs(kind)) {
            self.sink.add(warning);
        }
        if let Some((mut spec, is_damaged)) = read
            && has_all_fields
        {
            let folder = (self.files, self.frame.folder.as_str());
            sink.found.extend(resource::build(kind, &mut spec, is_damaged, folder));
        }
        self.note_export_mistakes(sink);
    }

    /// The part of a key of `export` that is the same for all hosts.
    fn literal_term(&mut self, term: &Entry) -> Option<Entry> {
        let Entry { key, value } = term;
        let value = match &*key.text {
            "to" => self.literal_recipients(value),
            _ if !has_templates(value) => return Some(term.clone()),
            "seal" | "set" | "labels" => literal_part(value)?,
            _ => return None,
        };
        Some(entry(&key.text, key.span, value))
    }

    fn literal_recipients(&mut self, written: &Node) -> Node {
        // The declaration reports the mistakes in the names of groups itself.
        let sink = std::mem::take(&mut self.sink);
        let to = self.recipients(written);
        self.sink = sink;

        let is_group = matches!(written.data, Data::Map(_));
        let hosts = match &to.data {
            // A group may get its hosts later.
            Data::List(items) if items.is_empty() && is_group => vec![some_host(to.span)],
            _ if !has_templates(&to) => return to,
            Data::List(items) => items
                .iter()
                .map(|item| if has_templates(item) { some_host(item.span) } else { item.clone() })
                .collect(),
            _ => vec![some_host(to.span)],
        };
        node(to.span, Data::List(hosts))
    }

    /// Checks `Meta:seal` and `Meta:export` in all branches of a program.
    pub(super) fn check_mcl_exports(&mut self, program: &mcl::Program) {
        let nodes = |texts: &[(&str, Span)]| -> Vec<Rc<Node>> {
            texts.iter().map(|(text, span)| Rc::new(scalar(*span, text, false))).collect()
        };
        for mcl::WrittenExport { kind, span, to, seal } in program.exports() {
            let Some(kind) = kind::find(kind) else { continue };
            let hosts = if to.is_empty() { vec![some_host(span)] } else { nodes(&to) };
            let terms = [
                entry("to", span, node(span, Data::List(hosts))),
                entry("seal", span, node(span, Data::List(nodes(&seal)))),
            ];
            let mut sink = Findings::expanded();
            export::read(kind, &terms, &mut sink);
            self.note_export_mistakes(sink);
        }
    }

    fn note_export_mistakes(&mut self, sink: Findings) {
        for found in sink.found.into_iter().filter(Diagnostic::is_error) {
            self.export_mistakes.add(found);
        }
    }
}
