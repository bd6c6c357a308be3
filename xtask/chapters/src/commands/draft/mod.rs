//! Implements `draft`: writes the comments that a page states, and its open questions. It runs
//! nothing.

mod clients;
mod directives;
mod files;
mod header;
mod machines;
mod network;
mod own_programs;
mod programs;
mod prose;
mod scan;
mod shape;
mod site;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::Context as _;
use similar::TextDiff;

use self::directives::Proposal;
use self::site::Site;
use crate::document::directives::comments;
use crate::document::directives::shared::Shared;
use crate::document::source::Read;
use crate::document::{self, Edit, Problem, Source, edit, markup, printable, problem};
use crate::project::{Project, git};

/// The arguments of `draft`.
#[derive(Clone, Debug, clap::Args)]
pub struct Args {
    /// Markdown files, or directories that contain them
    #[arg(value_name = "PATH", required = true)]
    pub paths: Vec<PathBuf>,
    /// Write the comments into the files, instead of printing a diff
    #[arg(long)]
    write: bool,
}

/// The text of each file, by its path.
type Texts = BTreeMap<String, String>;

/// Runs the command.
pub fn run(project: &Project, args: &Args) -> anyhow::Result<ExitCode> {
    let mut old = Texts::new();
    let is_ignored = |path: &str| git::is_ignored(&project.root().join(path));
    for path in project.page_files() {
        if is_ignored(path) {
            eprintln!("left out: git ignores {}", printable(path));
            continue;
        }
        match project.read(path).with_context(|| format!("cannot read {path}")) {
            Ok(text) => drop(old.insert(path.to_owned(), text)),
            Err(error) if project.page_files().count() == 1 => return Err(error),
            Err(error) => eprintln!("left out: {}", printable(&format!("{error:#}"))),
        }
    }

    let mut site = Site::find(project, &args.paths);
    site.settings = site.settings.filter(|path| !is_ignored(path));
    let Drafted { new, questions } =
        drafted(&old, site, &|path| project.read(path), args.write).map_err(problem::error)?;
    for (path, text) in &new {
        let diff = TextDiff::from_lines(old.get(path).map_or("", String::as_str), text.as_str());
        for line in diff.unified_diff().header(path, path).to_string().lines() {
            println!("{}", printable(line));
        }
        if args.write {
            project.write(path, text)?;
        }
    }

    for question in &questions {
        eprintln!("{}", printable(question));
    }
    let result = match (new.is_empty(), args.write) {
        (true, _) => "there is no comment to add",
        (false, true) => "the comments are written",
        (false, false) => "--write adds these comments",
    };
    match questions.len() {
        0 => eprintln!("{result}"),
        count => eprintln!(
            "{result}; open questions: {count}. To answer one, write its directive above the \
             block, in place of any `skip`"
        ),
    }
    Ok(ExitCode::SUCCESS)
}

/// The result of a draft.
struct Drafted {
    /// The new text of each page that lacks comments, and of the file with their shared settings.
    new: Texts,
    /// Each with its place, and with the marks to choose from.
    questions: Vec<String>,
}

/// What one page gets.
struct Draft<'s> {
    path: &'s str,
    source: &'s Source,
    page: scan::Page<'s>,
    /// One for each block of the page.
    proposals: Vec<Proposal>,
    /// The keys of a new header.
    keys: Option<toml::Table>,
}

/// `is_written` says whether the new texts will replace the old ones.
fn drafted(
    texts: &Texts,
    mut site: Site,
    read: Read<'_>,
    is_written: bool,
) -> Result<Drafted, Vec<Problem>> {
    let mut pages = Vec::new();
    for (path, text) in texts {
        let source = Source::of(path, text);
        if let Some(problem) = document::braces::refusal(&source) {
            return Err(vec![problem]);
        }
        let shared = Shared::of(path, read)?;
        site.learn(&source, &shared);
        pages.push((path, source, shared));
    }

    let mut drafts = Vec::new();
    let mut questions = Vec::new();
    for (path, source, shared) in &pages {
        let page = scan::page(source, &site.programs, &shared.keys);
        let machines = machines::of(&page);
        let proposals = directives::of(&page, &machines, &site);
        let needs_header = page.header.is_none() && directives::has_commands(&page, &proposals);
        if page.header.is_none() && !needs_header {
            continue;
        }

        let mut keys = header::keys(&page, &machines, &proposals);
        site.add_own_programs(&page, &proposals, path, &mut keys);
        site::remove_shared(&mut keys, &shared.keys);
        let mut draft = Draft { path, source, page, proposals, keys: needs_header.then_some(keys) };
        match draft.make_valid(&texts[*path], &site, read) {
            Ok(()) => drafts.push(draft),
            Err(why) => questions
                .push(format!("{path} gets no comments, because a check would reject it: {why}")),
        }
    }

    let mut new = Texts::from_iter(site.share(&mut drafts));
    for draft in drafts {
        let text = draft.applied(&texts[draft.path], &site);
        if text != texts[draft.path] {
            new.insert(draft.path.to_owned(), text);
        }
        questions.extend(draft.questions(&site, is_written));
    }
    Ok(Drafted { new, questions })
}

impl Draft<'_> {
    /// Withdraws each proposal that the checker rejects. Fails if the page stays invalid.
    fn make_valid(&mut self, text: &str, site: &Site, read: Read<'_>) -> Result<(), String> {
        let mut withdrawn = BTreeSet::new();
        loop {
            let new = self.applied(text, site);
            let Err(problems) = document::directives::read(self.path, &new, read) else {
                return Ok(());
            };

            let ends = self.new_spans(site);
            let known = withdrawn.len();
            let held = Vec::from_iter(self.proposals.iter().map(Proposal::is_held));
            for problem in problems.iter().filter(|problem| *problem.at.file == *self.path) {
                let line = problem.at.line - 1;
                let index = ends.iter().position(|(_, last)| line <= *last);
                if let Some(index) = index.filter(|index| !self.page.codes[*index].has_directive)
                    && withdrawn.insert((index, held[index]))
                {
                    let code = &self.page.codes[index];
                    self.proposals[index] =
                        Proposal::after_rejection(code, &problem.message, held[index]);
                }
            }
            if withdrawn.len() == known {
                return Err(problems
                    .first()
                    .map(|problem| problem.message.clone())
                    .unwrap_or_default());
            }
        }
    }

    /// The indices of the first and the last line of each block, once the comments are written.
    fn new_spans(&self, site: &Site) -> Vec<(usize, usize)> {
        let edits = self.edits(site);
        let span = |code: &scan::Code| {
            let above = edits.iter().filter(|edit| edit.at.line - 1 <= code.first_line);
            let added: usize = above.map(|edit| edit.lines.len() - edit.remove).sum();
            (code.first_line + added, code.part.span.1 + added)
        };
        self.page.codes.iter().map(span).collect()
    }

    /// The open questions. They have the line numbers of the new text if that `is_written`.
    fn questions(&self, site: &Site, is_written: bool) -> Vec<String> {
        let mut questions = Vec::new();
        let blocks = self.page.codes.iter().zip(&self.proposals);
        for ((code, proposal), (first, _)) in blocks.zip(self.new_spans(site)) {
            let Some(question) = &proposal.question else { continue };
            let line = if is_written { first } else { code.first_line } + 1;
            let start: String =
                markup::first_command(&code.part.frame.body).chars().take(60).collect();
            let choices = question.choices.join("\n    ");
            questions
                .push(format!("{}:{line}: `{start}`: {}\n    {choices}", self.path, question.text));
        }
        questions
    }

    fn applied(&self, text: &str, site: &Site) -> String {
        edit::apply(text, &Vec::from_iter(&self.edits(site)))
    }

    fn edits(&self, site: &Site) -> Vec<Edit> {
        let mut edits = Vec::new();
        for (code, proposal) in self.page.codes.iter().zip(&self.proposals) {
            if let Some(directive) = &proposal.written() {
                edits.push(comments::before(
                    self.source,
                    code.first_line,
                    directive,
                    site.has_inline_fences,
                ));
            }
        }

        let header_line = self.page.header_line();
        if let Some(keys) = &self.keys {
            let [open, close] = comments::signs(self.path);
            let keys = key_lines(keys);
            let mut lines = vec![format!("{open} {} {close}", keys.join(", "))];
            if lines[0].len() > 100 {
                lines = [vec![open.to_owned()], keys, vec![close.to_owned()]].concat();
            }

            let at = self.source.at(header_line);
            match edits.first_mut().filter(|first| first.at == at) {
                Some(first) => drop(first.lines.splice(..0, lines)),
                None => edits.push(Edit { at, remove: 0, lines }),
            }
        }
        edits
    }
}

/// One line of TOML for each key, the most important ones first.
fn key_lines(keys: &toml::Table) -> Vec<String> {
    const ORDER: &str = "nodes packages programs systemd ssh net_admin hosts values";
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
