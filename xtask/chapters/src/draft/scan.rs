//! Finds the blocks of a page, each with the text that leads to it.

use crate::chapter::block::Step;
use crate::chapter::header::Header;
use crate::chapter::markup::{self, Part, margin};
use crate::chapter::page::steps::{self, Prompt};
use crate::chapter::page::{after_front_matter, is_mark, own_text};
use crate::chapter::source::Source;

/// What a draft needs to know of a page.
pub(super) struct Page<'s> {
    pub(super) lines: &'s [String],
    /// The index of the first line after the front matter.
    pub(super) start: usize,
    /// The header that the page has.
    pub(super) header: Option<Header>,
    pub(super) codes: Vec<Code>,
}

/// A block of code.
pub(super) struct Code {
    pub(super) part: Part,
    pub(super) first_line: usize,
    pub(super) is_fenced: bool,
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
    pub(super) fn steps(&self) -> &[Step] {
        self.commands.as_ref().and_then(|it| it.as_deref().ok()).unwrap_or_default()
    }

    /// What stands before a comment that belongs to the block.
    pub(super) fn mark_prefix(&self) -> &str {
        let prefix = self.part.frame.prefix.as_str();
        let outer = || prefix.strip_suffix("    ").or(prefix.strip_suffix('\t')).unwrap_or(prefix);
        if self.is_fenced { prefix } else { outer() }
    }
}

pub(super) fn page(source: &Source) -> Page<'_> {
    let lines = source.lines.as_slice();
    let mut page =
        Page { lines, start: after_front_matter(lines), header: None, codes: Vec::new() };
    let (mut heading, mut prose, mut has_mark) = (None, String::new(), false);
    let mut line = page.start;
    while line < lines.len() {
        let fence = Part::fence(lines, line);
        let is_fenced = fence.is_some();
        if let Some(part) = fence.or_else(|| indented(lines, line)) {
            let (first_line, has_root_prompt) = (line, has_root_prompt(&part));
            line = part.span.1;
            page.codes.push(Code {
                commands: commands(&part, has_root_prompt),
                part,
                first_line,
                is_fenced,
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
                }
                Some(keys) => page.header = Some(header(&keys, source, line)),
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
fn header(keys: &str, source: &Source, line: usize) -> Header {
    use crate::chapter::header::{Language, idle, keys_of_page, of_table};
    let at = source.at(line);
    let header = keys_of_page(keys, &at).and_then(|mut table| {
        table.remove("after");
        of_table(&table, &at)
    });
    header.unwrap_or_else(|_| idle(Language::Two))
}

/// The indented commands that start at this line, after an empty one.
fn indented(lines: &[String], line: usize) -> Option<Part> {
    let follows_gap = line > 0 && margin(&lines[line - 1]).1.is_empty();
    if !follows_gap || !markup::starts_commands(&lines[line]) {
        return None;
    }
    Part::indented(lines, line, "")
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

fn commands(part: &Part, has_root_prompt: bool) -> Option<Result<Vec<Step>, &'static str>> {
    if markup::FOR_CLIENTS.contains(&part.language().as_str()) || file_in_comment(part).is_some() {
        return None;
    }
    let part = &part.unindented();
    let is_bare = part.language().is_empty();
    let words = crate::chapter::attributes::split(&markup::first_command(&part.frame.body));
    let is_known = words.is_some_and(|words| super::programs::is_known(&words));
    if !(part.is_shell() || part.looks_runnable() || has_root_prompt || (is_bare && is_known)) {
        return None;
    }
    let root = regex::Regex::new("^# ").ok().filter(|_| has_root_prompt);
    let prompt = Prompt::of(part, root.as_ref(), &|_| true);
    Some(steps::of(part, &prompt, None).map_err(|(_, why)| why))
}
