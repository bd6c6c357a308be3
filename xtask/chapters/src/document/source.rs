//! Loads the text of a chapter and expands its `{{#include}}` lines. Remembers which file each line
//! came from.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, LazyLock};

use pulldown_cmark::{Event, Parser, Tag};
use regex::Regex;

use super::{At, Problem};

/// The maximum nesting depth of `{{#include}}` lines.
const MAX_DEPTH: usize = 4;

/// Reads a file by its path from the repository's root.
pub type Read<'a> = &'a dyn Fn(&str) -> io::Result<String>;

/// A chapter's text, line by line.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Source {
    /// The lines without line endings.
    pub lines: Vec<String>,
    /// For each element of `lines`, the file and the line number where it was written.
    pub(crate) origins: Vec<At>,
    /// The lines that only plain Markdown shows, with their start. The key is the index of the
    /// element of `lines` after them.
    pub(crate) plain: BTreeMap<usize, (At, Vec<String>)>,
}

impl Source {
    /// One file, without its includes.
    pub(crate) fn of(path: &str, text: &str) -> Source {
        let file: Arc<str> = Arc::from(path);
        let lines = Vec::from_iter(text.lines().map(str::to_owned));
        let origins = (1..=lines.len()).map(|line| At { file: file.clone(), line }).collect();
        Source { lines, origins, plain: BTreeMap::new() }
    }

    /// The text as one string, a newline after each line.
    pub fn text(&self) -> String {
        self.lines.iter().flat_map(|line| [line.as_str(), "\n"]).collect()
    }

    /// Whether the lines from `first` to `last` are written one after the other, in one file.
    pub(crate) fn is_in_one_piece(&self, (first, last): (usize, usize)) -> bool {
        let follows =
            |pair: &[At]| pair[0].file == pair[1].file && pair[0].line + 1 == pair[1].line;
        self.origins[first..=last].windows(2).all(follows)
    }

    /// Returns the file and line number that `self.lines[index]` came from. If `index` is past the
    /// end, returns the origin of the last line.
    pub fn at(&self, index: usize) -> At {
        let last = self.origins.last();
        let at = self.origins.get(index).or(last).cloned();
        at.unwrap_or_else(|| At { file: Arc::from(""), line: 1 })
    }
}

/// Reads `path` and the files that it includes. A line `{{#include PATH}}` includes a file. The
/// path is relative to the file that contains the line.
pub fn load(path: &str, read: Read<'_>) -> Result<Source, Problem> {
    let mut source = Source::default();
    let start = At { file: Arc::from(path), line: 1 };
    append(&mut source, path, &start, 0, read)?;
    if source.lines.is_empty() {
        return Err(Problem::new(start, "the file is empty"));
    }
    Ok(source)
}

fn append(
    source: &mut Source,
    path: &str,
    asked: &At,
    depth: usize,
    read: Read<'_>,
) -> Result<(), Problem> {
    if depth > MAX_DEPTH {
        return Err(Problem::new(asked.clone(), format!("includes nest deeper than {MAX_DEPTH}")));
    }
    let text = read(path)
        .map_err(|error| Problem::new(asked.clone(), format!("cannot read {path}: {error}")))?;
    let Source { lines, origins, .. } = Source::of(path, &text);
    for (line, at) in lines.into_iter().zip(origins) {
        match included(&line) {
            Some(target) => append(source, &beside(path, target), &at, depth + 1, read)?,
            None => {
                source.lines.push(line);
                source.origins.push(at);
            }
        }
    }
    Ok(())
}

/// Returns `PATH` if the line consists only of `{{#include PATH}}`.
fn included(line: &str) -> Option<&str> {
    line.strip_prefix("{{#include ")?.strip_suffix("}}").map(str::trim)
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

#[cfg(test)]
mod tests {

    use super::*;

    fn files(path: &str) -> io::Result<String> {
        match path {
            "book/src/a.md" => Ok("one\n{{#include ../../examples/x/README.md}}\nthree\n".into()),
            "examples/x/README.md" => Ok("inner 1\ninner 2\n".into()),
            "loop.md" => Ok("{{#include loop.md}}\n".into()),
            _ => Err(io::Error::other("no such file")),
        }
    }

    #[test]
    fn an_included_line_knows_its_own_file() {
        let source = load("book/src/a.md", &files).expect("loads");
        assert_eq!(source.lines, ["one", "inner 1", "inner 2", "three"]);
        assert_eq!(source.at(2).to_string(), "examples/x/README.md:2");
        assert_eq!(source.at(3).to_string(), "book/src/a.md:3");
    }

    #[test]
    fn endless_and_missing_includes_are_reported_with_line() {
        let endless = load("loop.md", &files).expect_err("refused");
        assert!(endless.to_string().starts_with("loop.md:1: includes nest"), "{endless}");
        let missing = load("nothing.md", &files).expect_err("refused");
        assert!(missing.to_string().contains("cannot read nothing.md"), "{missing}");
    }
}
