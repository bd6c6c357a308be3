//! Loads and parses the files of a site.
//!
//! All texts share one range of offsets, so a [`Span`] identifies both a file and a place in it.

use std::rc::Rc;

use super::form::node;
use super::missing_files;
use super::reader::Reader;
use crate::yaml::tree::node::{Data, Entry, Node};
use crate::yaml::{self, TEXT_BYTES_MAX, scalar};
use quorate_base::diag::{Diagnostic, Span};
use quorate_machine::path::clean;
use quorate_template::Includes;

impl Reader<'_> {
    /// Adds a text to the sources, and returns its span.
    pub(super) fn add_source(&mut self, path: &str, text: String) -> Span {
        let length = text.len();
        let alignment = self.reuse.as_mut().map_or(1, |reuse| reuse.alignment(path));
        let start = self.sources.add_aligned(&self.files.shown(path), text, alignment);
        let span = Span { start, end: start + length, line: 1, column: 1 };
        self.file_spans.insert(path.to_owned(), span);
        span
    }

    /// Parses a file that [`Reader::add_source`] has added.
    pub(super) fn parse(&mut self, file: Span) -> Option<Rc<Node>> {
        let text = self.sources.locate(file).1;
        let (mut root, mut findings) = yaml::parse_tree(text);
        if root.is_none()
            && let Some(indented) = yaml::tree::margin::indented(text)
        {
            let name = self.sources.locate(file).0.to_owned();
            let length = indented.len();
            let start = self.sources.add(&name, indented);
            return self.parse(Span { start, end: start + length, ..file });
        }

        let unquoted: Vec<_> =
            findings.iter().filter_map(|found| unquoted_template(text, found.span)).collect();
        if !unquoted.is_empty() {
            // YAML has read a map in a map, which would cause further errors.
            (root, findings) = (None, unquoted);
        }
        for mut found in findings {
            found.span = shifted(found.span, file.start);
            found.related.iter_mut().for_each(|(span, _)| *span = shifted(*span, file.start));
            self.sink.add(found);
        }
        let mut root = root?;
        if file.start > 0 {
            shift_node(&mut root, file.start);
        }
        Some(root)
    }

    /// Parses a file that may be empty.
    pub(super) fn parse_optional(&mut self, file: Span) -> Option<Rc<Node>> {
        match is_blank(self.sources.locate(file).1) {
            true => Some(Rc::new(node(file, Data::Map(Vec::new())))),
            false => self.parse(file),
        }
    }

    /// Reads a path that is relative to the current file's directory.
    pub(super) fn read_path(&mut self, key: &str, value: &Node) -> Option<String> {
        if !self.is_literal(key, value) {
            return None;
        }
        let path = clean(&scalar::text(key, value, &mut self.sink)?);
        if path.starts_with('/') || path.split('/').next() == Some("..") {
            let whose = if self.frame.folder.is_empty() { "site" } else { "role" };
            let message = format!("`{key}` needs a relative path inside the {whose}'s directory");
            let help = "move the file into that directory, and write its path from there";
            self.sink.add(Diagnostic::error(value.span, message).with_help(help));
            return None;
        }
        Some(format!("{}{path}", self.frame.folder))
    }

    pub(super) fn read_bytes(&mut self, path: &str, named: Span) -> Option<Vec<u8>> {
        self.paths.insert(path.to_owned());
        let read = self.files.read(path);
        read.map_err(|why| self.report_unreadable(path, named, why)).ok()
    }

    fn report_unreadable(&mut self, path: &str, named: Span, why: String) {
        let folder = self.frame.folder.as_str();
        let relative = path.strip_prefix(folder);
        self.sink.add_with_hint(Diagnostic::error(named, why), || {
            missing_files::help_for_input(relative?, (self.files, folder))
        });
    }

    /// Reads a text file once, and returns the span of its text. `named` is the place of its name.
    pub(super) fn load(&mut self, path: &str, named: Span) -> Option<Span> {
        self.try_load(path).map_err(|why| self.report_unreadable(path, named, why)).ok()
    }

    pub(super) fn try_load(&mut self, path: &str) -> Result<Span, String> {
        let span = match self.file_spans.get(path) {
            Some(span) => *span,
            None => self.read_text(path)?,
        };
        if let Some(reuse) = &mut self.reuse {
            reuse.note_text(path, span);
        }
        Ok(span)
    }

    fn read_text(&mut self, path: &str) -> Result<Span, String> {
        self.paths.insert(path.to_owned());
        let why = match String::from_utf8(self.files.read(path)?) {
            Ok(text) if text.len() <= TEXT_BYTES_MAX => return Ok(self.add_source(path, text)),
            Ok(_) => format!("it is larger than {} MiB", TEXT_BYTES_MAX >> 20),
            Err(error) => {
                let good = &error.as_bytes()[..error.utf8_error().valid_up_to()];
                let line = good.split(|byte| *byte == b'\n').count();
                format!("line {line} is not UTF-8 text; save the file as UTF-8")
            }
        };
        Err(format!("cannot read {path}: {why}"))
    }
}

impl Includes for Reader<'_> {
    fn role(&self) -> &str {
        self.open_roles.last().map_or("", String::as_str)
    }

    fn text_of(&mut self, path: &str) -> Option<(String, Span)> {
        if !self.file_spans.contains_key(path) {
            self.files.read(path).ok()?;
        }
        let file = self.load(path, self.template)?;
        Some((self.sources.locate(file).1.to_owned(), file))
    }
}

/// Whether a file has at most comments.
pub(super) fn is_blank(text: &str) -> bool {
    let lines = text.trim_start_matches('\u{feff}').lines();
    let mut lines = lines.map(|line| line.trim_start_matches("---").trim());
    lines.all(|line| line.is_empty() || line.starts_with('#'))
}

/// The error for a template without quotes, if `inner` starts at its second brace.
fn unquoted_template(text: &str, inner: Span) -> Option<Diagnostic> {
    let start = inner.start.checked_sub(1)?;
    text.get(start..)?.starts_with("{{").then(|| {
        let span = Span { start, end: start + 2, column: inner.column.saturating_sub(1), ..inner };
        let found = Diagnostic::error(span, "a value that starts with `{{` needs quotes");
        found.with_help("write \"{{ … }}\"")
    })
}

fn shifted(span: Span, by: usize) -> Span {
    Span { start: span.start + by, end: span.end + by, ..span }
}

/// Moves all positions of a tree. Only the nodes that an alias shares are copied.
fn shift_node(node: &mut Rc<Node>, by: usize) {
    let node = Rc::make_mut(node);
    node.span = shifted(node.span, by);
    match &mut node.data {
        Data::List(items) => items.iter_mut().for_each(|item| shift_node(item, by)),
        Data::Map(entries) => {
            for Entry { key, value } in entries {
                key.span = shifted(key.span, by);
                shift_node(value, by);
            }
        }
        Data::Scalar { .. } => {}
    }
}
