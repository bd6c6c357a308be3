//! The text of a page. Remembers which file each line came from.

use std::io;
use std::sync::{Arc, LazyLock};

use pulldown_cmark::{Event, Parser, Tag};
use regex::Regex;

use super::At;

/// Reads a file by its path from the repository's root.
pub type Read<'a> = &'a dyn Fn(&str) -> io::Result<String>;

/// A chapter's text, line by line.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Source {
    /// The lines without line endings.
    pub lines: Vec<String>,
    /// For each element of `lines`, the file and the line number where it was written.
    pub(crate) origins: Vec<At>,
}

impl Source {
    /// One file, without its includes.
    pub(crate) fn of(path: &str, text: &str) -> Source {
        let file: Arc<str> = Arc::from(path);
        let lines = Vec::from_iter(text.lines().map(str::to_owned));
        let origins = (1..=lines.len()).map(|line| At { file: file.clone(), line }).collect();
        Source { lines, origins }
    }

    /// The text as one string, a newline after each line.
    pub fn text(&self) -> String {
        self.lines.iter().flat_map(|line| [line.as_str(), "\n"]).collect()
    }

    /// Returns the file and line number that `self.lines[index]` came from. If `index` is past the
    /// end, returns the origin of the last line.
    pub fn at(&self, index: usize) -> At {
        let last = self.origins.last();
        let at = self.origins.get(index).or(last).cloned();
        at.unwrap_or_else(|| At { file: Arc::from(""), line: 1 })
    }
}

/// Finds each place where mdBook might insert a file, even if it reads only some lines of `text`.
/// Returns the start of the directive, and the path in it.
pub(crate) fn directives(text: &str) -> impl Iterator<Item = (&str, &str)> {
    static DIRECTIVE: LazyLock<Regex> = LazyLock::new(|| {
        let kinds = r"(?:rustdoc_)?include\s+([^}\s:]*)|play(?:ground|pen)\s+([^}\s]*)";
        Regex::new(&format!(r"^\{{\{{(?:\s|.*ANCHOR.*\n)*#(?:{kinds})")).expect("a constant")
    });
    text.match_indices('{').filter_map(|(at, _)| {
        let (before, rest) = text.split_at(at);
        let found = DIRECTIVE.captures(rest)?;
        let is_escaped = before.ends_with('\\')
            && rest.starts_with("{{#")
            && rest.lines().next()?.contains("}}");
        let path = found.get(1).or(found.get(2)).filter(|_| !is_escaped)?;
        Some((&rest[..path.end()], path.as_str()))
    })
}

/// Resolves `target` relative to the folder of `path`. Also resolves `.` and `..` components.
pub fn beside(path: &str, target: &str) -> String {
    let mut parts: Vec<&str> = path.split('/').collect();
    parts.pop();
    for part in target.split('/') {
        match part {
            "" | "." => {}
            ".." if parts.last().is_some_and(|last| *last != "..") => {
                parts.pop();
            }
            name => parts.push(name),
        }
    }
    parts.join("/")
}

/// The targets of all links in a Markdown text.
pub(crate) fn links(text: &str) -> Vec<String> {
    let target = |event| match event {
        Event::Start(Tag::Link { dest_url, .. }) => Some(dest_url.into_string()),
        _ => None,
    };
    Parser::new(text).filter_map(target).collect()
}
