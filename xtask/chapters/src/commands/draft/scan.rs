//! Finds the blocks of a page, each with the text that leads to it.

use std::sync::LazyLock;

use regex::Regex;

use super::clients::Session;
use super::own_programs::OwnPrograms;
use super::{files, prose, shape};
use crate::document::directives::comments::{self, after_front_matter, directive_text};
use crate::document::directives::steps::{self, Prompt};
use crate::document::header::FenceKind;
use crate::document::markup::{self, Part, margin};
use crate::document::notation::{is_directive, name_and_words};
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
        let is_directive = |line: &String| line.contains(" quorate:");
        let first_code = self.codes.first().map_or(self.lines.len(), |code| code.first_line);
        let marked = self.lines[self.start..first_code].iter().position(is_directive);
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
    pub(super) has_directive: bool,
    /// The heading, if the block is the first one below it.
    pub(super) heading: Option<String>,
    /// The text since the last block or heading.
    pub(super) prose: String,
    /// The commands, or why they cannot be read. `None` for other code.
    pub(super) commands: Option<Steps>,
    /// Whether its commands follow prompts.
    pub(super) has_prompts: bool,
    /// The prompt, if a directive must name it.
    pub(super) prompt: Option<&'static str>,
}

impl Code {
    /// Whether a check would run the block, or reject it, if it had no directive.
    pub(super) fn runs_without_directive(&self) -> bool {
        self.part.is_shell() || self.part.needs_directive()
    }

    /// The line of the block that has this index in the page.
    pub(super) fn line(&self, index: usize) -> Option<&str> {
        Some(self.part.frame.body.get(index.checked_sub(self.part.span.0 + 1)?)?.trim_start())
    }

    /// The text of the comments between the commands.
    pub(super) fn comments(&self) -> Vec<&str> {
        let mut comments = Vec::new();
        let mut free = self.part.span.0 + 1;
        for step in self.all_steps() {
            comments
                .extend((free..step.line).filter_map(|index| self.line(index)?.strip_prefix('#')));
            free = step.first + step.expected.len();
        }
        comments
    }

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
    let (mut heading, mut prose, mut has_directive) = (None, String::new(), false);
    let mut line = page.start;
    while line < lines.len() {
        if let Some(part) = Part::fence(lines, line).or_else(|| indented(source, line, own)) {
            let part = part.with_kind_from(page.header.as_ref().unwrap_or(&page.defaults));
            let first_line = line;
            line = part.span.1;
            let prompt = own_prompt(&part);
            let first = part.frame.body.iter().find(|line| !markup::is_blank_or_comment(line));
            let has_login = first
                .and_then(|line| markup::NamedPrompt::of(line))
                .is_some_and(|prompt| prompt.user.is_some());
            let is_transcript = part.unindented().is_transcript() || has_login;
            let session = Session::of(&part.frame.body, is_transcript).filter(|_| prompt.is_none());
            let has_prompts = is_transcript || prompt.is_some();
            let introduction = prose::last_paragraph(&prose);
            let is_declared_text = part.declared.is_some_and(|kind| kind != FenceKind::Run);
            page.codes.push(Code {
                commands: commands(&part, prompt, session.as_ref())
                    .filter(|steps| has_prompts || is_script(&part, steps, &introduction, own)),
                part,
                first_line,
                session,
                has_expectation: false,
                has_directive: std::mem::take(&mut has_directive) || is_declared_text,
                heading: heading.take(),
                prose: std::mem::take(&mut prose),
                has_prompts,
                prompt,
            });
        } else if let Some((comment, true)) = Part::comment(lines, line) {
            match directive_text(&comment) {
                Some(text) if is_directive(&text) => {
                    let (name, words) = name_and_words(text.trim_start());
                    let is_hidden = words.split_whitespace().any(|word| word == "hide");
                    has_directive =
                        ["run", "output", "skip"].contains(&name) || (name == "file" && !is_hidden);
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
        } else if let Some(other) = comments::indented_code(lines, line)
            && !other.frame.body.iter().any(|text| markup::is_fence(text))
        {
            // Such text is no sentence that leads to a block.
            line = other.span.1;
        } else {
            has_directive &= margin(&lines[line]).1.is_empty();
            prose.extend([margin(&lines[line]).1, "\n"]);
        }
        line += 1;
    }
    page
}

/// A wrong header counts as one with a single node. A check reports it.
fn header(keys: &str, source: &Source, shared: &toml::Table) -> Header {
    use crate::document::header::{keys_of_page, of_table, without_nodes};
    let at = source.at(0);
    let header = keys_of_page(keys, &at).and_then(|mut table| {
        table.remove("after");
        for (key, value) in shared {
            table.entry(key).or_insert_with(|| value.clone());
        }
        of_table(&table, &at)
    });
    header.unwrap_or_else(|_| without_nodes())
}

/// The indented code that starts at this line, after an empty one.
fn indented(source: &Source, line: usize, own: &OwnPrograms) -> Option<Part> {
    let lines = &source.lines;
    let code = comments::indented_code(lines, line)?;
    let text = lines[line].trim_start();
    let has_commands = markup::starts_commands(&lines[line])
        || own.are_called_by(text)
        || markup::client_prompt(text).is_some();

    // MDX indents the text of its components, and an unknown sort of tab may hold fences.
    let may_be_text = source.at(line).file.ends_with(".mdx")
        || Part::comment(lines, line).is_some_and(|(_, is_alone)| is_alone)
        || code.frame.body.iter().any(|text| markup::is_fence(text));
    (has_commands || !may_be_text).then_some(code)
}

/// The prompt of a block, if the checker does not know it.
fn own_prompt(part: &Part) -> Option<&'static str> {
    let mut lines = part.frame.body.iter().filter(|line| !line.trim().is_empty());
    let first = lines.next()?;
    let named =
        ["Shell > ", "shell> ", "bash> "].into_iter().find(|prompt| first.starts_with(prompt));

    // Below a comment, there would be commands without that sign.
    let has_other = |line: &String| line.starts_with("$ ") || markup::looks_like_command(line);
    let is_typed =
        |prompt: &&str| first.strip_prefix(prompt).is_some_and(markup::looks_like_command);
    let sign = ["# ", "% "].into_iter().find(is_typed).filter(|_| !lines.any(has_other));
    named.or(sign).filter(|_| part.is_bare() || part.names_shell())
}

type Steps = Result<Vec<Step>, &'static str>;

/// The block, read as commands for a shell. `None` if it is for another program.
fn commands(part: &Part, prompt: Option<&str>, session: Option<&Session>) -> Option<Steps> {
    let is_for_client =
        markup::FOR_CLIENTS.contains(&part.stated_language().as_str()) && !part.is_transcript();
    if is_for_client || session.is_some_and(|session| session.is_implied) {
        return None;
    }
    let part = &part.unindented();
    let own = prompt.and_then(|prompt| Regex::new(&format!("^{prompt}")).ok());
    let prompt = Prompt::of(part, own.as_ref(), &|_| true);
    let dialogue = session.and_then(|client| Regex::new(&format!("^(?:{})", client.prompt)).ok());
    Some(steps::of(part, &prompt, dialogue.as_ref()).map_err(|(_, why)| why))
}

/// Whether a block without prompts consists of commands for the reader to type.
fn is_script(part: &Part, steps: &Steps, introduction: &str, own: &OwnPrograms) -> bool {
    let Ok(steps) = steps else { return false };
    let is_file = part.frame.body.first().is_some_and(|line| line.starts_with("#!"))
        || files::begins_with_path(part)
        || files::label(part).is_some_and(|_| !markup::looks_like_command(&steps[0].command));
    // A prompt such as `web# ` has only a name.
    let has_prompts = matches!(Prompt::of(part, None, &|_| true), Prompt::Named(_));
    let may_be_script = part.names_shell() || part.is_bare() || !part.is_data();
    !is_file
        && may_be_script
        && part.option("output-only").is_none()
        && (has_prompts || shape::are_commands(steps, part.names_shell(), introduction, own))
}
