//! The texts of several files. A [`Span`] counts bytes across all of them, so that a diagnostic
//! needs no file name.

use super::Span;

/// The files that diagnostics refer to. The spans of the first file start at 0.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Sources(Vec<File>);

#[derive(Clone, Debug, PartialEq, Eq)]
struct File {
    name: String,
    text: String,
    start: usize,
}

impl Sources {
    /// Creates the list for a single file.
    pub fn of(name: &str, text: String) -> Self {
        let mut sources = Sources::default();
        sources.add(name, text);
        sources
    }

    /// Adds a file, and returns the offset at which its spans start.
    pub fn add(&mut self, name: &str, text: String) -> usize {
        self.add_aligned(name, text, 1)
    }

    /// Like [`Sources::add`], but the offset is a multiple of `alignment`, which must not be 0.
    pub fn add_aligned(&mut self, name: &str, text: String, alignment: usize) -> usize {
        // The gap keeps the end of one file apart from the start of the next.
        let end = self.0.last().map_or(0, |last| last.start + last.text.len() + 1);
        let start = end.next_multiple_of(alignment);
        self.0.push(File { name: name.to_owned(), text, start });
        start
    }

    /// The name and the text of the file that has this span, and the span within that file.
    pub fn locate(&self, span: Span) -> (&str, &str, Span) {
        let after = self.0.partition_point(|file| file.start <= span.start);
        let Some(file) = self.0.get(after.wrapping_sub(1)) else { return ("", "", span) };
        let (start, end) = (span.start - file.start, span.end.saturating_sub(file.start));
        (&file.name, &file.text, Span { start, end, ..span })
    }

    /// The texts of all files.
    pub fn texts(&self) -> impl Iterator<Item = &str> {
        self.0.iter().map(|file| file.text.as_str())
    }

    /// The file and the line of a span, as in `site.yaml:6`.
    pub fn place(&self, span: Span) -> String {
        format!("{}:{}", self.locate(span).0, span.line)
    }

    /// The span of `needle` inside the span `within`, after `skipped` other matches.
    pub fn find(&self, within: Span, needle: &str, skipped: usize) -> Option<Span> {
        let (_, text, local) = self.locate(within);
        let text = text.get(local.start..local.end)?;
        let (at, _) = text.match_indices(needle).nth(skipped)?;
        let (line, column) = match text[..at].rsplit_once('\n') {
            Some((above, before)) => {
                (within.line + above.matches('\n').count() + 1, before.chars().count() + 1)
            }
            None => (within.line, within.column + text[..at].chars().count()),
        };
        let start = within.start + at;
        Some(Span { start, end: start + needle.len(), line, column })
    }
}
