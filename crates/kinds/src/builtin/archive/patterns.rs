//! The patterns of `include`, `exclude` and `once`, and the warnings about those without a match.

use std::io;
use std::path::Path;

use crate::kind::FieldError;
use crate::kind::fields::{Reader, list, mistake};
use quorate_base::ident::{ResourceId, shown};
use quorate_base::spec::Fields;
use quorate_machine::path::clean;
use quorate_template::matching::Globs;

const ADVICE: &str = "write the path as it is after `strip_components`, without a leading slash";

pub(super) fn read(reader: &mut Reader<'_>, field: &'static str) -> Vec<String> {
    let patterns = Vec::from_iter(reader.list(field).iter().flatten().map(|it| clean(it)));
    if let Err(why) = Globs::new(&patterns) {
        reader.refuse(field, format!("`{field}`: {why}"), "write a pattern such as `bin/*`");
    }
    patterns
}

/// Finds the patterns that match nothing in any archive.
pub(super) fn warnings(_: &ResourceId, fields: &Fields) -> Vec<FieldError> {
    let mut warnings = Vec::new();
    for field in ["include", "exclude", "once"] {
        for pattern in list(fields, field).unwrap_or_default() {
            if pattern.starts_with('/') {
                warnings.push(mistake(field, no_match(field, &pattern), ADVICE));
            }
        }
    }
    warnings
}

fn no_match(field: &str, pattern: &str) -> String {
    format!("the pattern {} in `{field}` matches nothing in the archive", shown(pattern))
}

/// The patterns of one field, which remember whether they have matched.
pub(super) struct Patterns<'a> {
    field: &'static str,
    all: Vec<Pattern<'a>>,
}

struct Pattern<'a> {
    text: &'a str,
    glob: Globs,
    has_matched: bool,
}

impl<'a> Patterns<'a> {
    pub(super) fn new(field: &'static str, texts: &'a [String]) -> io::Result<Self> {
        let mut all = Vec::new();
        for text in texts {
            let glob = Globs::new(std::slice::from_ref(text)).map_err(io::Error::other)?;
            all.push(Pattern { text, glob, has_matched: false });
        }
        Ok(Patterns { field, all })
    }

    /// Whether a pattern matches the path, or a directory above it.
    pub(super) fn cover(&mut self, path: &Path) -> bool {
        let mut is_covered = false;
        for pattern in &mut self.all {
            if path.ancestors().any(|it| pattern.glob.matches(&it.to_string_lossy())) {
                pattern.has_matched = true;
                is_covered = true;
            }
        }
        is_covered
    }

    /// The warning about the first pattern that has never matched.
    pub(super) fn warning(&self) -> Option<String> {
        let unused = self.all.iter().find(|pattern| !pattern.has_matched)?;
        Some(format!("{}; {ADVICE}", no_match(self.field, unused.text)))
    }
}
