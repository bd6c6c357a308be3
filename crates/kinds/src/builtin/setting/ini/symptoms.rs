//! Finds out what the content of a file says about its dialect and its separator.
//!
//! Each symptom is a count of lines, so after an edit only the changed lines are counted again.

use super::dialect::{DIALECT_COUNT, DIALECTS, GENERAL, assignment};
use super::line::{Separator, disabled, separator_of};
use crate::shared::lines;

const STYLES: [Separator; 3] = [Separator::Space, Separator::Colon, Separator::Equals];

/// What the content of a file says about its dialect.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Symptoms {
    /// `None` if the file has only comments.
    pub(super) style: Option<Separator>,
    pub(super) has_headers: bool,
    pub(super) has_variables: bool,
    pub(super) has_only_quoted_variables: bool,
    pub(super) has_spaced_equals: bool,
    /// For each of [`DIALECTS`], whether the file has one of its marks.
    pub(super) marks: [bool; DIALECT_COUNT],
}

/// A content, and how many of its lines show each symptom.
#[derive(Default)]
pub(super) struct Examination {
    content: Vec<u8>,
    counts: SymptomCounts,
}

#[derive(Default)]
struct SymptomCounts {
    /// The lines that are neither empty nor a comment. `#!` starts no comment.
    statements: isize,
    headers: isize,
    variables: isize,
    quoted_values: isize,
    spaced_equals: isize,
    marks: [isize; DIALECT_COUNT],
    /// For each of [`STYLES`], the active settings and the disabled ones.
    styles: [(isize, isize); STYLES.len()],
}

impl Examination {
    pub(super) fn update(&mut self, content: &[u8]) {
        if self.content == content {
            return;
        }
        let changed = lines::difference(&self.content, content);
        for line in lines::of(&self.content[changed.old]) {
            self.counts.add(line, -1);
        }
        for line in lines::of(&content[changed.new]) {
            self.counts.add(line, 1);
        }
        content.clone_into(&mut self.content);
    }

    /// The separator that most settings use. Disabled settings count if there are no others.
    pub(super) fn style(&self) -> Separator {
        let most = STYLES.into_iter().zip(self.counts.styles).max_by_key(|(_, counts)| *counts);
        most.map_or(Separator::Equals, |(style, _)| style)
    }

    pub(super) fn symptoms(&self) -> Symptoms {
        let counts = &self.counts;
        let has_only_variables = counts.variables == counts.statements;
        Symptoms {
            style: (counts.statements > 0).then(|| self.style()),
            has_headers: counts.headers > 0,
            has_variables: counts.variables > 0,
            has_only_quoted_variables: has_only_variables && counts.quoted_values > 0,
            has_spaced_equals: counts.spaced_equals > 0,
            marks: counts.marks.map(|count| count > 0),
        }
    }
}

impl SymptomCounts {
    /// `weight` is 1 for a new line, and -1 for one that has left the file.
    fn add(&mut self, line: &[u8], weight: isize) {
        let weight_if = |holds: bool| if holds { weight } else { 0 };

        let text = line.trim_ascii();
        let used = separator_of(text);
        for (style, (active, commented)) in STYLES.into_iter().zip(&mut self.styles) {
            let entry = disabled(text, &GENERAL, style).filter(|_| text.get(1) != Some(&b' '));
            *active += weight_if(used == Some(style));
            *commented += weight_if(entry.is_some_and(|entry| !entry.gap.is_empty()));
        }

        let line = String::from_utf8_lossy(line);
        self.spaced_equals += weight_if(line.contains(" = "));
        let line = line.trim();
        let is_comment = line.starts_with(['#', ';']) && !line.starts_with("#!");
        if line.is_empty() || is_comment {
            return;
        }

        let is_header = line.starts_with('[') && !line.starts_with("[ ") && line.ends_with(']');
        self.statements += weight;
        self.headers += weight_if(is_header);
        self.variables += weight_if(assignment(line.as_bytes()).is_some());
        self.quoted_values += weight_if(line.contains("=\"") || line.contains("='"));
        let word = line.split([' ', '\t', '=']).next().unwrap_or_default();
        for (dialect, count) in DIALECTS.iter().zip(&mut self.marks) {
            *count += weight_if(dialect.marks.iter().any(|mark| word.eq_ignore_ascii_case(mark)));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn items_of_a_list_do_not_choose_the_separator() {
        let mut examination = Examination::default();
        examination.update(b"a: 1\nsteps:\n - one\n - two\n - three\n");
        assert_eq!(examination.style(), Separator::Colon);
    }
}
