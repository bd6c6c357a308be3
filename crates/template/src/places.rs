//! The texts of a template, and the places of its lines and names in the files of a site.

use std::sync::Arc;

use super::Read;
use quorate_base::diag::{Sources, Span};

/// The source of a template, and each file that it includes. Lines and offsets are counted through
/// all of them, so that one number also names its file.
#[derive(Clone, Debug)]
pub struct Texts(Vec<Text>);

#[derive(Clone, Debug, Default)]
pub(crate) struct Text {
    /// Empty for a string in a YAML file.
    pub(super) path: String,
    pub(super) source: Arc<str>,
    span: Span,
    pub(super) lines_before: usize,
    pub(super) bytes_before: usize,
}

impl Texts {
    pub fn new(source: &str, origin: Origin<'_>, span: Span) -> Self {
        let path = if let Origin::File(path) = origin { path.to_owned() } else { String::new() };
        Texts(vec![Text { path, source: source.into(), span, ..Text::default() }])
    }

    pub(super) fn first(&self) -> &Text {
        &self.0[0]
    }

    /// The template itself.
    pub fn source(&self) -> &str {
        &self.first().source
    }

    pub(super) fn add(&mut self, path: String, source: &str, span: Span) -> Text {
        let last = &self.0[self.0.len() - 1];
        let lines_before = last.lines_before + last.source.split('\n').count();
        let bytes_before = last.bytes_before + last.source.len();
        let text = Text { path, source: source.into(), span, lines_before, bytes_before };
        self.0.push(text.clone());
        text
    }

    /// The path and the text of each file.
    pub fn files(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().filter(|text| !text.path.is_empty()).map(|text| (&*text.path, &*text.source))
    }

    /// The text that has a line, and the number of the line in it.
    pub(super) fn at_line(&self, line: usize) -> (&Text, usize) {
        let text = self.0.iter().rfind(|text| text.lines_before < line).unwrap_or(self.first());
        (text, line - text.lines_before)
    }

    fn at_offset(&self, offset: usize) -> (&Text, usize) {
        let text = self.0.iter().rfind(|text| text.bytes_before <= offset).unwrap_or(self.first());
        (text, offset - text.bytes_before)
    }

    /// The rest of the text that starts with a name.
    pub fn rest(&self, read: &Read) -> &str {
        let (text, offset) = self.at_offset(read.offset);
        text.source.get(offset..).unwrap_or_default()
    }

    /// The place of a name that the template reads.
    pub fn place_of(&self, read: &Read, sources: &Sources) -> Span {
        let (text, offset) = self.at_offset(read.offset);
        let name = read.written();
        let root = name.split('.').next().unwrap_or_default();
        text.place(offset, if self.rest(read).starts_with(&name) { &name } else { root }, sources)
    }

    /// The place of the first tag in a line.
    pub fn place_of_line(&self, line: usize, sources: &Sources) -> Span {
        let (file, line) = self.at_line(line);
        let above = file.source.split_inclusive('\n').take(line.saturating_sub(1));
        let start: usize = above.map(str::len).sum();
        let text = file.source[start..].lines().next().unwrap_or_default();
        let tag = ["{{", "{%", "{#"].iter().filter_map(|tag| text.find(tag)).min();
        let from = tag.unwrap_or(text.len() - text.trim_start().len());
        let end = ["}}", "%}"].iter().filter_map(|tag| Some(text[from..].rfind(tag)? + 2)).max();
        let needle = end.map_or(&text[from..], |end| &text[from..from + end]);
        file.place(start + from, needle, sources)
    }
}

impl Text {
    /// Finds `needle`, which starts at `offset`, in the file. The file spells a string with other
    /// quotes and indentation, so the matches are counted.
    fn place(&self, offset: usize, needle: &str, sources: &Sources) -> Span {
        let skipped = self.source.get(..offset).map_or(0, |before| before.matches(needle).count());
        sources.find(self.span, needle, skipped).unwrap_or(self.span)
    }
}

/// Where the text of a template comes from.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Origin<'a> {
    /// A file, with its path in the site.
    File(&'a str),
    /// A string in a declaration.
    Field,
    /// A string in a variable or a parameter.
    Variable,
    /// A single expression without braces, as in `if`.
    Expression,
}
