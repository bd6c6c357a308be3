//! Finds the keys and the rules that all pages of a directory, or of a book, have in common.

use std::io::ErrorKind;

use crate::document::markup::Part;
use crate::document::source::{self, Read};
use crate::document::{At, Problem, Rules, Source, header, problem, retired, settings};

/// The dot keeps site generators from publishing the file.
pub(crate) const FILE: &str = ".quorate-book.toml";
/// The file with the rules.
pub(crate) const RULES_FILE: &str = "redactions.toml";
/// The search goes up at most so many directories.
const DEPTH_MAX: usize = 16;

/// The defaults for the header of a page.
#[derive(Debug)]
pub(crate) struct Shared {
    /// Their paths start at the page.
    pub(crate) keys: toml::Table,
    /// Whether a [`FILE`] exists.
    pub(crate) has_file: bool,
    pub(super) rules: Rules,
    /// The files that the keys and the rules come from.
    pub(super) files: Vec<String>,
    /// The script that runs on each node before the page, and where it starts.
    setup: Option<(String, At)>,
}

impl Shared {
    /// Reads the nearest [`FILE`] and [`RULES_FILE`], and the `book.toml` if the page is in the
    /// sources of a book.
    pub(crate) fn of(page: &str, read: Read<'_>) -> Result<Shared, Vec<Problem>> {
        let parse_rules = |path: &str, text: &str| {
            Rules::parse(text)
                .map_err(|why| problem::single(&At { file: path.into(), line: 1 }, why))
        };
        let (keys, rules) = (toml::Table::new(), parse_rules(page, "")?);
        let mut shared = Shared { keys, has_file: false, rules, files: Vec::new(), setup: None };
        let (mut own, mut has_rules, mut summary_depth) = (None, false, None);
        for depth in 0..DEPTH_MAX {
            let up = "../".repeat(depth);
            let path = |name: &str| source::beside(page, &format!("{up}{name}"));
            match read(&path(FILE)) {
                Ok(text) if own.is_none() => {
                    own = Some((shared.parse(&path(FILE), &text)?, up.clone()));
                    shared.files.push(path(FILE));
                }
                // The search has left the repository.
                Err(error) if error.kind() != ErrorKind::NotFound => break,
                _ => {}
            }

            if !has_rules && let Ok(text) = read(&path(RULES_FILE)) {
                (shared.rules, has_rules) = (parse_rules(&path(RULES_FILE), &text)?, true);
                shared.files.push(path(RULES_FILE));
            }
            summary_depth = summary_depth.or(read(&path("SUMMARY.md")).is_ok().then_some(depth));
            if summary_depth.is_some()
                && let Ok(text) = read(&path("book.toml"))
            {
                let book = settings::parse(&text, &path("book.toml"))?;
                let start = book.root.map_or(up.clone(), |root| format!("{up}{root}/"));
                inherit(&mut shared.keys, book.defaults, &start);
                shared.files.push(path("book.toml"));
                break;
            }
        }

        if let Some((keys, start)) = own {
            inherit(&mut shared.keys, keys, &start);
            shared.has_file = true;
        }
        // A `scope` calls a page as its book does, however a command has named it.
        let parts = Vec::from_iter(page.trim_end_matches(".md").split('/'));
        let first = parts.len().saturating_sub(summary_depth.unwrap_or(0) + 1);
        shared.rules = shared.rules.within(&parts[first..].join("-"));
        Ok(shared)
    }

    fn parse(&mut self, path: &str, text: &str) -> Result<toml::Table, Vec<Problem>> {
        let at = |offset: usize| {
            let breaks = text.bytes().take(offset).filter(|byte| *byte == b'\n');
            At { file: path.into(), line: breaks.count() + 1 }
        };
        let mut keys: toml::Table = text.parse().map_err(|error: toml::de::Error| {
            problem::single(&at(error.span().map_or(0, |span| span.start)), error.message())
        })?;

        if let Some(setup) = keys.remove("setup") {
            let script = setup
                .as_str()
                .ok_or_else(|| problem::single(&at(0), "`setup` must be a string"))?;
            let start = script.lines().next().and_then(|line| text.find(line));
            self.setup = Some((script.to_owned(), at(start.unwrap_or(0))));
        }
        if keys.contains_key("after") {
            return Err(problem::single(
                &at(0),
                "only the header of a page can have `after`; use `setup`",
            ));
        }

        header::check_defaults(&keys, &at(0))?;
        Ok(keys)
    }

    /// Appends the script of `setup` to the source, and returns it as a block.
    pub(super) fn append_setup(&self, source: &mut Source) -> Option<Part> {
        let (script, at) = self.setup.as_ref().filter(|(script, _)| !script.trim().is_empty())?;
        let body = Vec::from_iter(script.lines().map(str::to_owned));
        let open = source.lines.len();

        // This line stands for the fence.
        source.lines.push(String::new());
        source.origins.push(at.clone());
        for (line, text) in (at.line..).zip(&body) {
            source.lines.push(text.clone());
            source.origins.push(At { line, ..at.clone() });
        }

        let mut script = Part::new(open, "", "", "");
        (script.span.1, script.is_closed) = (open + body.len(), true);
        script.frame.body = body;
        Some(script)
    }
}

/// Adds the keys of a page to those of the pages before it. Its files start beside `page`.
pub(super) fn inherit(keys: &mut toml::Table, own: toml::Table, page: &str) {
    for (key, mut value) in retired::current_keys(&own) {
        for item in value.as_array_mut().into_iter().flatten() {
            let is_file = |name: &&str| key == "programs" || name.ends_with(".deb");
            if let Some(name) = item.as_str().filter(is_file).filter(|_| page.contains('/')) {
                *item = source::beside(page, name).into();
            }
        }
        if key == "directory"
            && let Some(path) = value.as_str().filter(|path| !path.is_empty())
            && let Some((start, _)) = page.rsplit_once('/')
        {
            // The path stays as it is written, because dots at its end have a meaning.
            value = format!("{start}/{path}").into();
        }
        match (keys.get_mut(&key), value) {
            (Some(toml::Value::Array(all)), toml::Value::Array(more)) if key != "nodes" => {
                all.retain(|item| !more.contains(item));
                all.extend(more);
            }
            (Some(toml::Value::Table(all)), toml::Value::Table(more)) => all.extend(more),
            (_, value) => drop(keys.insert(key, value)),
        }
    }
}
