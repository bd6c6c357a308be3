//! Finds the blocks of a page, each with the text that leads to it.

use std::sync::LazyLock;

use regex::Regex;

use super::clients::Session;
use crate::document::marks::steps::{self, Prompt};
use crate::document::marks::{after_front_matter, comments, is_mark, own_text};
use crate::document::markup::{self, Part, margin};
use crate::document::own_programs::OwnPrograms;
use crate::document::{Header, Role, Source, Step};

/// What a draft needs to know of a page.
pub(super) struct Page<'s> {
    pub(super) lines: &'s [String],
    /// The index of the first line after the front matter.
    pub(super) start: usize,
    /// The header that the page has.
    pub(super) header: Option<Header>,
    /// What the shared settings alone say.
    pub(super) defaults: Header,
    pub(super) codes: Vec<Code>,
}

impl Page<'_> {
    /// The index of the line before which a header goes. MkDocs finds its `Key: value` lines and
    /// its title only if nothing stands before them.
    pub(super) fn header_line(&self) -> usize {
        static KEY: LazyLock<Regex> =
            LazyLock::new(|| Regex::new(r"^ {0,3}[\w-]+:").expect("a constant"));
        let is_mark = |line: &String| line.contains(" quorate:");
        let first_code = self.codes.first().map_or(self.lines.len(), |code| code.first_line);
        let marked = self.lines[self.start..first_code].iter().position(is_mark);
        let lines = &self.lines[..marked.map_or(first_code, |at| self.start + at)];

        let mut start = self.start;
        if start == 0 && lines.first().is_some_and(|line| KEY.is_match(line)) {
            start =
                lines.iter().take_while(|it| KEY.is_match(it) || it.starts_with("    ")).count();
            start += usize::from(lines.get(start).is_some_and(|line| line.trim().is_empty()));
        }

        let mut line = start;
        while let Some(text) = lines.get(line).map(|text| text.trim()) {
            let next = lines.get(line + 1).map_or("", |next| next.trim_end());
            let is_underlined = !next.is_empty() && next.trim_matches(['=', '-']).is_empty();
            // These lines leave nothing before the title in the built page.
            let is_unseen = text.is_empty()
                || text.starts_with("import ")
                || (text.starts_with(['[', '*']) && text.contains("]: "));
            if let Some((comment, true)) = Part::comment(lines, line) {
                line = comment.span.1;
            } else if ["#", "--8<-- ", "{{#include", "{!", "{% include"]
                .iter()
                .any(|it| text.starts_with(it))
            {
                return line + 1;
            } else if !is_unseen {
                return if is_underlined { line + 2 } else { start };
            }
            line += 1;
        }
        start
    }
}

/// A block of code.
pub(super) struct Code {
    pub(super) part: Part,
    pub(super) first_line: usize,
    /// The lines that it types into a client.
    pub(super) session: Option<Session>,
    /// Whether a comment after it holds its output.
    pub(super) has_expectation: bool,
    pub(super) has_mark: bool,
    /// The heading, if the block is the first one below it.
    pub(super) heading: Option<String>,
    /// The text since the last block or heading.
    pub(super) prose: String,
    /// The commands, or why they cannot be read. `None` for other code.
    pub(super) commands: Option<Result<Vec<Step>, &'static str>>,
    /// Whether `# ` is the prompt.
    pub(super) has_root_prompt: bool,
}

impl Code {
    /// The commands for the shell.
    pub(super) fn steps(&self) -> Vec<&Step> {
        self.all_steps().iter().filter(|step| step.role != Role::Typed).collect()
    }

    /// The commands, and the lines that are typed into them.
    pub(super) fn all_steps(&self) -> &[Step] {
        self.commands.as_ref().and_then(|it| it.as_deref().ok()).unwrap_or_default()
    }
}

/// `shared` has the keys that the page need not repeat.
pub(super) fn page<'s>(source: &'s Source, own: &OwnPrograms, shared: &toml::Table) -> Page<'s> {
    let lines = source.lines.as_slice();
    let mut page = Page {
        lines,
        start: after_front_matter(lines),
        header: None,
        defaults: header("", source, shared),
        codes: Vec::new(),
    };
    let (mut heading, mut prose, mut has_mark) = (None, String::new(), false);
    let mut line = page.start;
    while line < lines.len() {
        if let Some(part) = Part::fence(lines, line).or_else(|| indented(lines, line, own)) {
            let (first_line, has_root_prompt) = (line, has_root_prompt(&part));
            line = part.span.1;
            let first = part.frame.body.iter().find(|line| !markup::is_remark(line));
            let has_login = first
                .and_then(|it| markup::NamedPrompt::of(it))
                .is_some_and(|it| it.user.is_some());
            let session = Session::of(&part.frame.body, part.is_transcript() || has_login);
            page.codes.push(Code {
                commands: commands(&part, has_root_prompt, own, session.as_ref()),
                part,
                first_line,
                session,
                has_expectation: false,
                has_mark: std::mem::take(&mut has_mark),
                heading: heading.take(),
                prose: std::mem::take(&mut prose),
                has_root_prompt,
            });
        } else if let Some((comment, true)) = Part::comment(lines, line) {
            match own_text(&comment) {
                Some(text) if is_mark(&text) => {
                    let name = text.split_whitespace().next().unwrap_or_default();
                    has_mark = ["run", "output", "file", "skip"].contains(&name);
                    if let Some(last) = page.codes.last_mut() {
                        last.has_expectation |= name == "expect";
                    }
                }
                Some(keys) => page.header = Some(header(&keys, source, shared)),
                None => {}
            }
            line = comment.span.1;
        } else if lines[line].starts_with('#') {
            (heading, prose) =
                (Some(lines[line].trim_matches(['#', ' ']).to_owned()), String::new());
        } else {
            prose.extend([margin(&lines[line]).1, "\n"]);
        }
        line += 1;
    }
    page
}

/// A wrong header counts as one with a single node. A check reports it.
fn header(keys: &str, source: &Source, shared: &toml::Table) -> Header {
    use crate::document::header::{Language, idle, keys_of_page, of_table};
    let at = source.at(0);
    let header = keys_of_page(keys, &at).and_then(|mut table| {
        table.remove("after");
        for (key, value) in shared {
            table.entry(key).or_insert_with(|| value.clone());
        }
        of_table(&table, &at)
    });
    header.unwrap_or_else(|_| idle(Language::Two))
}

/// The indented commands that start at this line, after an empty one.
fn indented(lines: &[String], line: usize, own: &OwnPrograms) -> Option<Part> {
    let code = comments::indented_code(lines, line)?;
    let text = lines[line].trim_start();
    let has_commands = markup::starts_commands(&lines[line])
        || own.are_called_by(text)
        || markup::client_prompt(text).is_some();
    has_commands.then_some(code)
}

/// The file whose name is the first line of a block, as in `# redis.conf`.
pub(super) fn file_in_comment(part: &Part) -> Option<&str> {
    let name = part.frame.body.first()?.strip_prefix("# ")?.split_whitespace().next()?;
    let is_file = [".conf", ".cnf", ".cfg", ".ini", ".toml", ".yml", ".yaml"]
        .iter()
        .any(|it| name.ends_with(it));
    let has_command = part.frame.body.iter().any(|line| markup::looks_like_command(line));
    (is_file && !has_command).then_some(name)
}

fn has_root_prompt(part: &Part) -> bool {
    let mut lines = part.frame.body.iter().filter(|line| !line.trim().is_empty());
    let first = lines.next().and_then(|line| line.strip_prefix("# "));
    let has_other = |line: &String| line.starts_with("$ ") || markup::looks_like_command(line);
    first.is_some_and(markup::looks_like_command) && !lines.any(has_other)
}

fn commands(
    part: &Part,
    has_root_prompt: bool,
    own: &OwnPrograms,
    session: Option<&Session>,
) -> Option<Result<Vec<Step>, &'static str>> {
    let is_for_client =
        markup::FOR_CLIENTS.contains(&part.language().as_str()) && !part.is_transcript();
    if is_for_client || session.is_some_and(|it| it.is_implied) || file_in_comment(part).is_some() {
        return None;
    }
    let part = &part.unindented();
    let is_bare = part.is_bare() || part.language() == "cli";
    let first = markup::first_command(&part.frame.body);
    let words = crate::document::attributes::split(&first);
    let is_known =
        words.is_some_and(|words| super::programs::is_known(&words)) || own.are_called_by(&first);
    if !(part.is_shell() || part.looks_runnable() || has_root_prompt || (is_bare && is_known)) {
        return None;
    }
    let root = Regex::new("^# ").ok().filter(|_| has_root_prompt);
    let prompt = Prompt::of(part, root.as_ref(), &|_| true);
    let dialogue = session.and_then(|it| Regex::new(&format!("^(?:{})", it.prompt)).ok());
    Some(steps::of(part, &prompt, dialogue.as_ref()).map_err(|(_, why)| why))
}
