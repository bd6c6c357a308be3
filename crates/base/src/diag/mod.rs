//! Diagnostics about a text, such as a graph file: what is wrong, where, and how to fix it.

pub mod render;
mod secret;
mod sources;

use std::collections::BTreeMap;

pub use render::{render, render_for_log};
pub use secret::without_details;
pub use sources::Sources;

/// A range in a text. Lines and columns count from 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default, PartialOrd, Ord)]
pub struct Span {
    /// The first byte.
    pub start: usize,
    /// The offset just past the last byte of the range.
    pub end: usize,
    /// The line, counted from 1.
    pub line: usize,
    /// The column in characters, counted from 1.
    pub column: usize,
}

/// The severity of a diagnostic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Severity {
    /// The checked text, such as a graph file, is rejected.
    Error,
    /// The text will not do what it says. [`refuse_mistakes`] makes that an error for a new text.
    /// A text that a host already runs keeps loading, with a warning.
    Mistake,
    /// The text is accepted, but probably contains a mistake.
    Warning,
}

/// One problem in a text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Diagnostic {
    /// Whether this is an error or a warning.
    pub severity: Severity,
    /// The description of the problem, in lower case and without a full stop.
    pub message: String,
    /// Where the problem is.
    pub span: Span,
    /// Related places with a label, such as `first declared here`.
    pub related: Vec<(Span, String)>,
    /// A hint on how to fix the problem, such as ``did you mean `content`?``.
    pub help: Option<String>,
    /// Whether the input exceeds a limit on its size.
    pub is_about_size: bool,
}

impl Diagnostic {
    /// Creates an error.
    pub fn error(span: Span, message: impl Into<String>) -> Self {
        let message = message.into();
        Diagnostic {
            severity: Severity::Error,
            message,
            span,
            related: Vec::new(),
            help: None,
            is_about_size: false,
        }
    }

    /// Creates the error for an input that exceeds a limit on its size.
    pub fn too_large(span: Span, message: impl Into<String>) -> Self {
        Diagnostic { is_about_size: true, ..Diagnostic::error(span, message) }
    }

    /// Creates a warning.
    pub fn warning(span: Span, message: impl Into<String>) -> Self {
        Diagnostic { severity: Severity::Warning, ..Diagnostic::error(span, message) }
    }

    /// Creates a finding with [`Severity::Mistake`].
    pub fn mistake(span: Span, message: impl Into<String>) -> Self {
        Diagnostic { severity: Severity::Mistake, ..Diagnostic::error(span, message) }
    }

    /// Turns a mistake into a warning. mgmt's files load as they are.
    pub fn tolerate(&mut self) {
        if self.severity == Severity::Mistake {
            self.severity = Severity::Warning;
        }
    }

    /// Adds a hint on how to fix the problem.
    #[must_use]
    pub fn with_help(mut self, help: impl Into<String>) -> Self {
        self.help = Some(help.into());
        self
    }

    /// Adds another source location with a label, such as `first declared here`.
    #[must_use]
    pub fn with_related(mut self, span: Span, label: impl Into<String>) -> Self {
        self.related.push((span, label.into()));
        self
    }

    /// Whether this is an error.
    pub fn is_error(&self) -> bool {
        self.severity == Severity::Error
    }
}

/// Turns the mistakes into errors. Returns whether there are any.
pub fn refuse_mistakes<'a>(findings: impl IntoIterator<Item = &'a mut Diagnostic>) -> bool {
    let mut has_any = false;
    for found in findings.into_iter().filter(|found| found.severity == Severity::Mistake) {
        found.severity = Severity::Error;
        has_any = true;
    }
    has_any
}

/// Sorts diagnostics by position and removes duplicates. Duplicates arise when a YAML alias is used
/// more than once.
pub fn sort(diagnostics: &mut Vec<Diagnostic>) {
    diagnostics.sort_by(|a, b| (a.span, &a.message).cmp(&(b.span, &b.message)));
    diagnostics.dedup();
}

/// Returns the candidate that the user probably meant. That candidate differs from `typed` only in
/// letter case, in separators or in a few letters. The first of several equally good candidates
/// wins. The search stops after a limited number of comparisons.
pub fn nearest<'a>(typed: &str, candidates: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let plain = normalised(typed);
    let length = plain.chars().count();
    let mut work = MAX_COMPARISON_COST;
    let allowed = (length / 3).max(1);
    let mut best: Option<(usize, &str)> = None;
    for candidate in candidates {
        // Reading a candidate counts as work, even if the comparison below is skipped.
        match work.checked_sub(candidate.len()) {
            Some(rest) => work = rest,
            None => break,
        }
        let other = normalised(candidate);
        // Skip names whose length differs too much. This avoids most comparisons.
        let other_length = other.chars().count();
        if other_length.abs_diff(length) > allowed {
            continue;
        }
        match work.checked_sub(length.saturating_mul(other_length)) {
            Some(rest) => work = rest,
            None => break,
        }
        let distance = strsim::osa_distance(&plain, &other);
        let near = distance <= allowed && distance < other.chars().count().max(1);
        if near && best.is_none_or(|(least, _)| distance < least) {
            best = Some((distance, candidate));
        }
    }
    best.map(|(_, candidate)| candidate)
}

/// Returns a hint for a misspelt name: the nearest candidate, or all candidates if there are few.
pub fn suggest<'a>(
    typed: &str,
    candidates: impl IntoIterator<Item = &'a str> + Clone,
    what: &str,
) -> Option<String> {
    if let Some(name) = nearest(typed, candidates.clone()) {
        return Some(format!("did you mean `{name}`?"));
    }
    let known: BTreeMap<&str, ()> = candidates.into_iter().map(|name| (name, ())).collect();
    if known.is_empty() || known.len() > MAX_LISTED {
        return None;
    }
    let list: Vec<String> = known.keys().map(|name| format!("`{name}`")).collect();
    Some(format!("{what}: {}", list.join(", ")))
}

/// The maximum work to spend on finding a "did you mean" hint for a mistyped name. One unit of work
/// is reading one character or comparing two characters. The limit is enough for thousands of names
/// of usual length. Without a limit, comparing two huge names would take days.
const MAX_COMPARISON_COST: usize = 4_000_000;

/// The maximum number of names in a hint. They fill about two lines of a terminal.
const MAX_LISTED: usize = 28;

fn normalised(name: &str) -> String {
    name.chars().filter(|c| !matches!(c, '_' | '-')).flat_map(char::to_lowercase).collect()
}

#[cfg(test)]
mod tests;
