//! Finds the pages that must run before a page, and gives each its header.

use std::ops::Range;

use super::comments;
use super::shared::{Shared, inherit};
use crate::document::header::NO_HEADER;
use crate::document::markup::Part;
use crate::document::notation;
use crate::document::source::{self, Read};
use crate::document::{At, Header, Problem, Rules, Source, header};

/// The most pages that may run before one.
const EARLIER_MAX: usize = 16;

/// One of the pages that run on the same nodes.
pub(super) struct Link {
    /// Its lines in the common source.
    pub(super) lines: Range<usize>,
    /// `None` if the page has no header.
    pub(super) header: Option<Header>,
}

/// A page with all that runs before it.
pub(super) struct Chain {
    pub(super) source: Source,
    pub(super) links: Vec<Link>,
    /// The script of the shared settings.
    pub(super) setup: Option<Part>,
    pub(super) rules: Rules,
    /// The files with shared settings.
    pub(super) settings_files: Vec<String>,
}

/// The keys of a header, and where it stands.
type Keys = (toml::Table, At);

/// Returns the pages in the order in which they run. The source starts with the page at `path`.
/// It has the shared settings of a page at `place`.
pub(super) fn load(
    path: &str,
    place: &str,
    text: &str,
    read: Read<'_>,
) -> Result<Chain, Vec<Problem>> {
    let mut source = Source::of(path, text);
    let shared = Shared::of(place, read)?;
    let rules = shared.rules.clone();
    let settings_files = shared.files.clone();
    let Some(keys) = keys_of(&source)? else {
        let links = vec![Link { lines: 0..source.lines.len(), header: None }];
        return Ok(Chain { source, links, setup: None, rules, settings_files });
    };
    let mut pages = vec![(0..source.lines.len(), keys)];
    while let Some((_, (table, at))) = pages.last_mut()
        && let Some(after) = table.remove("after")
    {
        let at = at.clone();
        let wrong =
            |why: String| vec![Problem::new(at.clone(), format!("header key `after`: {why}"))];
        let name = after.as_str().ok_or_else(|| wrong("expected a page, like \"a.md\"".into()))?;
        if pages.len() > EARLIER_MAX {
            return Err(wrong(format!("the pages form a circle, or are more than {EARLIER_MAX}")));
        }
        let earlier = source::beside(&at.file, name);
        let text = read(&earlier).map_err(|why| wrong(format!("cannot read {earlier}: {why}")))?;
        let earlier = Source::of(&earlier, &text);
        let keys = keys_of(&earlier)?.ok_or_else(|| wrong(format!("{name}: {NO_HEADER}")))?;
        pages.push((source.lines.len()..source.lines.len() + earlier.lines.len(), keys));
        source.lines.extend(earlier.lines);
        source.origins.extend(earlier.origins);
    }

    let mut keys = shared.keys.clone();
    for (_, (own, _)) in &pages {
        let excluded = header::excluded_by(own);
        keys.retain(|key, _| !excluded.contains(&key));
    }

    let mut links = Vec::new();
    for (lines, (own, at)) in pages.into_iter().rev() {
        inherit(&mut keys, own, &relative(path, &at.file));
        links.push(Link { lines, header: Some(header::of_table(&keys, &at)?) });
    }
    let setup = shared.append_setup(&mut source);
    Ok(Chain { source, links, setup, rules, settings_files })
}

/// The path of `other`, seen from the directory of `page`.
pub(crate) fn relative(page: &str, other: &str) -> String {
    let (page, other) = (Vec::from_iter(page.split('/')), Vec::from_iter(other.split('/')));
    let directory = &page[..page.len() - 1];
    let common = directory.iter().zip(&other).take_while(|(a, b)| a == b).count();
    "../".repeat(directory.len() - common) + &other[common..].join("/")
}

/// The keys in the first comment of this program, unless it is a directive. Refuses old braces.
pub(crate) fn keys_of(source: &Source) -> Result<Option<Keys>, Vec<Problem>> {
    if let Some(problem) = crate::document::braces::refusal(source) {
        return Err(vec![problem]);
    }
    let first = comments::own_comments(source).into_iter().next();
    let header = first.filter(|(comment, text)| comment.is_closed && !notation::is_directive(text));
    let Some((comment, keys)) = header else { return Ok(None) };
    let at = source.at(comment.span.0);
    Ok(Some((header::keys_of_page(&keys, &at)?, at)))
}
