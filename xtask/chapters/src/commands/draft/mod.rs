//! Implements `draft`: proposes the comments that make a page run. It runs nothing.

mod clients;
mod machines;
mod marks;
mod network;
mod programs;
mod scan;
mod site;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::Context as _;
use similar::TextDiff;

use self::site::Site;
use crate::document::marks::comments;
use crate::document::marks::shared::Shared;
use crate::document::source::Read;
use crate::document::{Edit, Problem, Source, edit, printable, problem};
use crate::project::Project;

/// The arguments of `draft`.
#[derive(Clone, Debug, clap::Args)]
pub struct Args {
    /// Markdown files, or directories with them
    #[arg(value_name = "PATH", required = true)]
    pub paths: Vec<PathBuf>,
    /// Write the comments into the pages
    #[arg(long)]
    write: bool,
}

/// The text of each file, by its path.
type Texts = BTreeMap<String, String>;

/// Runs the command.
pub fn run(project: &Project, args: &Args) -> anyhow::Result<ExitCode> {
    let mut old = Texts::new();
    for path in project.page_files() {
        match project.read(path).with_context(|| format!("cannot read {path}")) {
            Ok(text) => drop(old.insert(path.to_owned(), text)),
            Err(error) if project.page_files().count() == 1 => return Err(error),
            Err(error) => eprintln!("left out: {}", printable(&format!("{error:#}"))),
        }
    }

    let site = Site::find(project, &args.paths);
    let new = drafted(&old, site, &|path| project.read(path)).map_err(problem::error)?;
    if new.is_empty() {
        eprintln!("there is no comment to add");
        return Ok(ExitCode::SUCCESS);
    }

    for (path, text) in &new {
        let diff = TextDiff::from_lines(old.get(path).map_or("", String::as_str), text.as_str());
        for line in diff.unified_diff().header(path, path).to_string().lines() {
            println!("{}", printable(line));
        }
        if args.write {
            project.write(path, text)?;
        }
    }
    if args.write {
        eprintln!("these comments are guesses; read them, and then run `write` or `check`");
    } else {
        eprintln!("these comments are guesses; --write adds them");
    }
    Ok(ExitCode::SUCCESS)
}

/// What one page gets.
struct Draft<'s> {
    path: &'s str,
    source: &'s Source,
    marks: Vec<Edit>,
    /// The keys of a new header.
    keys: Option<toml::Table>,
    /// The index of the line before which that header goes.
    header_line: usize,
}

/// The new text of each page that lacks comments, and of the file with their shared settings.
fn drafted(texts: &Texts, mut site: Site, read: Read<'_>) -> Result<Texts, Vec<Problem>> {
    let mut pages = Vec::new();
    for (path, text) in texts {
        let source = Source::of(path, text);
        let shared = Shared::of(path, read)?;
        site.learn(&source, &shared);
        pages.push((path, source, shared));
    }

    let mut drafts = Vec::new();
    for (path, source, shared) in &pages {
        let page = scan::page(source, &site.programs, &shared.keys);
        let (machines, marks) = marks::with_machines(&page, &site);
        let needs_header = page.header.is_none() && marks::has_commands(&page, &marks);
        if page.header.is_none() && !needs_header {
            continue;
        }

        let mut keys = marks::header(&page, &machines, &marks);
        site.add_own_programs(&page, &marks, path, &mut keys);
        site::remove_shared(&mut keys, &shared.keys);
        let edit = |(code, mark): (&scan::Code, &Option<String>)| {
            Some(comments::before(source, code.first_line, mark.as_ref()?, site.has_inline_fences))
        };
        let marks = page.codes.iter().zip(&marks).filter_map(edit).collect();
        drafts.push(Draft {
            path,
            source,
            marks,
            keys: needs_header.then_some(keys),
            header_line: page.header_line(),
        });
    }

    let mut new = Texts::from_iter(site.share(&mut drafts));
    for draft in drafts {
        let path = draft.path;
        let text = draft.applied(&texts[path], &site);
        if text != texts[path] {
            new.insert(path.to_owned(), text);
        }
    }
    Ok(new)
}

impl Draft<'_> {
    fn applied(self, text: &str, site: &Site) -> String {
        let mut edits = self.marks;
        if let Some(keys) = &self.keys {
            let [open, close] = comments::signs(self.path);
            let keys = key_lines(keys);
            let mut lines = vec![format!("{open} {} {close}", keys.join(", "))];
            // In an mdBook, a header of one line at the top would make the page a chapter.
            if lines[0].len() > 100 || (site.is_mdbook && self.header_line == 0) {
                lines = [vec![open.to_owned()], keys, vec![close.to_owned()]].concat();
            }

            let at = self.source.at(self.header_line);
            match edits.first_mut().filter(|first| first.at == at) {
                Some(first) => drop(first.lines.splice(..0, lines)),
                None => edits.push(Edit { at, remove: 0, lines }),
            }
        }
        let (mark, text) = text.split_at(text.len() - text.trim_start_matches('\u{feff}').len());
        format!("{mark}{}", edit::apply(text, &Vec::from_iter(&edits)))
    }
}

/// One line of TOML for each key, the most important ones first.
fn key_lines(keys: &toml::Table) -> Vec<String> {
    const ORDER: &str =
        "nodes strict packages programs systemd ssh net_admin command_timeout timeout hosts values";
    ORDER.split(' ').filter_map(|key| Some(format!("{key} = {}", inline(keys.get(key)?)))).collect()
}

fn inline(value: &toml::Value) -> String {
    match value {
        toml::Value::Array(items) => {
            format!("[{}]", Vec::from_iter(items.iter().map(inline)).join(", "))
        }
        toml::Value::Table(table) => {
            let pairs = table.iter().map(|(key, value)| format!("{key:?} = {}", inline(value)));
            format!("{{ {} }}", Vec::from_iter(pairs).join(", "))
        }
        // TOML writes texts, numbers and switches as JSON does.
        other => serde_json::to_string(other).unwrap_or_default(),
    }
}
