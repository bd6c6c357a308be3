//! Counts the habits of a file, such as its quotes, so that a new setting can follow them.

use super::dialect::assignment;
use super::line::{Found, Line, code, is_plain, unquote};

/// With equal counts, the later one wins.
const QUOTES: [Option<u8>; 3] = [Some(b'"'), Some(b'\''), None];

/// How many lines of a file have each trait.
#[derive(Clone, Default, PartialEq, Eq)]
pub(super) struct LineCounts {
    pub(super) settings: isize,
    pub(super) indented: isize,
    /// The settings that start with a shell's `export`.
    pub(super) exported: isize,
    /// The settings with a space after their `=`.
    pub(super) spaced_equals: isize,
    /// The settings with no space around their `=`.
    pub(super) bare_equals: isize,
    /// The settings that end with `{`.
    pub(super) opening_braces: isize,
    /// The settings that start with `</`.
    pub(super) closing_tags: isize,
    /// The statements that end with `;`, less those that do not.
    pub(super) semicolon_lead: isize,
    /// The lines that are neither a remark nor an assignment of a shell.
    pub(super) unlike_shell: isize,
    /// For each of [`QUOTES`], the values that have it and are not plain.
    quotes: [isize; QUOTES.len()],
}

impl LineCounts {
    /// `weight` is 1 for a new line, and -1 for one that has left the file.
    pub(super) fn add(&mut self, line: &Line, weight: isize) {
        let weight_if = |holds: bool| if holds { weight } else { 0 };
        self.unlike_shell += weight_if(!line.is_remark() && assignment(&line.text).is_none());
        let Some(entry) = line.entry() else { return };

        let code = code((line, entry));
        self.settings += weight;
        self.indented += weight_if(!entry.indent.is_empty());
        self.exported += weight_if(entry.is_exported());
        self.spaced_equals += weight_if(entry.gap.ends_with(b"= "));
        self.bare_equals += weight_if(entry.gap == b"=");
        self.opening_braces += weight_if(code.ends_with(b"{"));
        self.closing_tags += weight_if(code.starts_with(b"</"));

        let is_statement = !matches!(code, [.., b'{' | b'}'] | [b'/' | b'*' | b'<', ..]);
        if is_statement {
            self.semicolon_lead +=
                if ends_with_semicolon((line, entry)) { weight } else { -weight };
        }

        if !entry.value.is_empty() && !is_plain(entry.value) {
            let used = unquote(entry.value).map(|(quote, _)| quote);
            for (quote, count) in QUOTES.into_iter().zip(&mut self.quotes) {
                *count += weight_if(quote == used);
            }
        }
    }

    /// The quote that the file puts around most values that are not plain.
    pub(super) fn usual_quote(&self) -> Option<u8> {
        QUOTES.into_iter().zip(self.quotes).max_by_key(|(_, count)| *count)?.0
    }
}

fn ends_with_semicolon((line, entry): Found<'_>) -> bool {
    let after_value = line.text[entry.value_range().end..].trim_ascii();
    after_value == b";" || code((line, entry)).ends_with(b";")
}
