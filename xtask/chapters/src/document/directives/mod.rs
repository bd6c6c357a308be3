//! Reads a page: a Markdown file whose directives stand in comments.

mod chain;
pub(crate) mod comments;
pub(crate) mod editors;
pub(crate) mod includes;
pub(crate) mod patterns;
pub(crate) mod places;
pub(crate) mod sessions;
pub(crate) mod shared;
pub(crate) mod steps;
#[cfg(test)]
mod tests;

use regex::Regex;

pub(crate) use self::chain::{keys_of, relative};
use self::comments::{after_front_matter, own_text};
use self::editors::{Opened, Section};
use self::places::{Divider, Share};
use self::steps::Prompt;
use super::attributes;
use super::console::{Client, Failure, InPage};
use super::databases::{self, Database};
use super::header::{FenceKind, NO_HEADER};
use super::markup::Skipped;
use super::markup::{self, Part, after_dollar, is_fence, is_remark, margin, starts_commands};
use super::notation::{DIRECTIVES, ONLY_PLAIN, name_and_words};
use super::source::Read;
use super::syntax::{Command, Login};
use super::{
    Action, At, Block, Chapter, Header, Layout, Made, Making, MaskedFailure, Match, Mode, Need,
    Pattern, Place, Problem, Reader, Role, Rules, Source, Step, digest, header, retired, sequence,
};

const NO_SHELL_BLOCK: &str = "it is no fenced shell block";

const INCLUDED: &str = "it is included from another file";

/// Reads a page, with the pages that run before it. A page without a header runs nothing.
pub fn read(path: &str, text: &str, read: Read<'_>) -> Result<Chapter, Vec<Problem>> {
    read_as(path, path, text, read)
}

/// Like [`read`], with the shared settings that a page at `place` would have.
pub(crate) fn read_as(
    path: &str,
    place: &str,
    text: &str,
    read: Read<'_>,
) -> Result<Chapter, Vec<Problem>> {
    let chain::Chain { source, links, setup, rules, settings_files } =
        chain::load(path, place, text, read)?;
    let mut page = Page {
        source: &source,
        rules: &rules,
        read,
        code_line: None,
        prelude: 0,
        lines: &[],
        header: header::idle(),
        coming: None,
        blocks: Vec::new(),
        skipped: Vec::new(),
        first_shell: None,
        setup,
        indented_end: 0,
        problems: Vec::new(),
    };
    for link in links {
        (page.header, page.coming) = (header::idle(), link.header);
        page.lines = &source.lines[..link.lines.end];
        page.skipped.clear();
        let mut line = link.lines.start + after_front_matter(&source.lines[link.lines]);
        while line < page.lines.len() {
            line = page.part(line)? + 1;
        }
    }
    let Page { mut header, mut blocks, skipped, mut problems, .. } = page;

    sessions::join(&mut blocks);
    if problems.is_empty() {
        problems = sequence::resolve(&header, &mut blocks);
    }
    let mut keys = Vec::new();
    for block in &mut blocks {
        block.at = source.at(block.span.0);
        problems.extend(finish(&source, block));
        let is_wanted = block.action.has_output() && (!block.hide || block.id.is_some());
        if is_wanted && *block.at.file == *path {
            // Equal blocks differ by their number. No ID has an underscore.
            let number = keys.iter().filter(|digest| **digest == block.digest).count();
            block.key = block.id.clone().or(Some(format!("_{}{number}", &block.digest[..8])));
            keys.push(block.digest.clone());
        }
    }
    for block in &blocks {
        match &block.action {
            Action::Recording(clip) => problems.extend(clip.blocks(&blocks, block).err()),
            Action::Event { event, .. } => {
                let need = Need::of_event(event.kind);
                header.needs.extend(need.filter(|need| !header.needs.contains(need)));
            }
            _ => {}
        }
    }
    if let Some(machines) = &mut header.machines {
        // A hidden `apt install` only says that the test needs the package, on any node.
        let shown = blocks.iter().filter(|block| !block.hide);
        let installed = shown.flat_map(Block::installed_packages);
        machines.offered = installed.filter(|name| machines.packages.contains(name)).collect();
    }
    if !problems.is_empty() {
        problems.sort_by(|a, b| a.at.cmp(&b.at));
        return Err(problems);
    }
    let name = path.to_owned();
    Ok(Chapter { name, header, source, blocks, skipped, rules, settings_files, is_recorded: false })
}

struct Page<'s> {
    source: &'s Source,
    rules: &'s Rules,
    read: Read<'s>,
    /// The first line of the code that is being read, unless it is in a comment.
    code_line: Option<usize>,
    /// How many blocks run before this page: the shared script, and those of earlier pages.
    prelude: usize,
    /// The lines of the source, up to the end of this page.
    lines: &'s [String],
    header: Header,
    /// The header, until its comment is reached.
    coming: Option<Header>,
    blocks: Vec<Block>,
    skipped: Vec<Skipped>,
    /// The line after the last indented code.
    indented_end: usize,
    /// The script of the shared settings, until it has become a block.
    setup: Option<Part>,
    /// A shell block that stands before any header.
    first_shell: Option<At>,
    problems: Vec<Problem>,
}

/// The words of a directive.
#[derive(Clone)]
struct Words {
    at: At,
    values: attributes::Values,
}

impl Words {
    fn parse(text: &str, known: &str, at: &At) -> Result<Words, Vec<Problem>> {
        let values = attributes::parse(text, &Vec::from_iter(known.split(' ')), at)?;
        Ok(Words { at: at.clone(), values })
    }

    fn with(mut self, key: &str, value: Option<&str>) -> Words {
        self.values.insert(key.to_owned(), value.map(str::to_owned));
        self
    }

    fn take(&mut self, key: &str) -> Option<String> {
        self.values.remove(key).map(Option::unwrap_or_default)
    }

    fn check_dialogue(&self) -> Result<(), Vec<Problem>> {
        if ["bg", "stderr"].iter().any(|word| self.values.contains_key(*word)) {
            return Err(one(&self.at, "`prompt` cannot be combined with `bg` or `stderr`"));
        }
        Ok(())
    }

    /// The regular expression of a word, after `start`, as the first group.
    fn regex(&mut self, key: &str, start: &str) -> Result<Option<Regex>, Vec<Problem>> {
        let Some(text) = self.take(key) else { return Ok(None) };
        match Regex::new(&text).and_then(|_| Regex::new(&format!("{start}({text})"))) {
            Ok(regex) if text.is_empty() || (key == "prompt" && regex.is_match("")) => {
                Err(one(&self.at, format!("`{key}` needs a regular expression that matches text")))
            }
            found => found.map(Some).map_err(|error| one(&self.at, format!("`{key}`: {error}"))),
        }
    }
}

/// [`sessions::join`] completes the client.
fn new_client(command: &str, is_implied: bool) -> Client {
    Client { command: command.to_owned(), session: None, is_implied, since: 0, stays_open: false }
}

/// Whether a directive asks for nothing that needs nodes.
fn needs_no_header(text: &str) -> bool {
    let (name, words) = name_and_words(text.trim_start());
    let is_listing = name == "file" && !words.split_whitespace().any(|it| it.starts_with("to="));
    is_listing || ["skip", "provenance", "recording"].contains(&name)
}

fn one(at: &At, message: impl Into<String>) -> Vec<Problem> {
    vec![Problem::new(at.clone(), message)]
}

impl Page<'_> {
    fn has_header(&self) -> bool {
        self.header.making != Making::Nothing
    }

    /// Reads what starts at this line, and returns its last line. Fails if the header is wrong.
    fn part(&mut self, line: usize) -> Result<usize, Vec<Problem>> {
        let (lines, at) = (self.lines, self.source.at(line));
        let first = self.blocks.len();
        self.code_line = None;
        if let Some(code) = Part::fence(lines, line) {
            self.code_line = Some(line);
            let code = code.declared_by(&self.header);
            let read = self.read_bare_code(&code, &at);
            self.problems.extend(read.err().unwrap_or_default());
            self.widen(first, line);
            return Ok(code.span.1);
        }
        let Some((comment, is_alone)) = Part::comment(lines, line) else {
            let is_prompt = |line: &String| starts_commands(line);
            self.note_included(line, &lines[line]);
            if is_prompt(&lines[line]) && !lines[..line].last().is_some_and(is_prompt) {
                let command = markup::first_command(&[margin(&lines[line]).1.to_owned()]);
                self.skipped.push(Skipped { at, command, why: NO_SHELL_BLOCK });
            } else if let Some(code) = comments::indented_code(lines, line)
                && !lines[line..=code.span.1].iter().any(is_prompt)
            {
                self.indented_end = code.span.1 + 1;
                // MDX indents the text of its components, and an unknown tab may hold fences.
                let is_text =
                    at.file.ends_with(".mdx") || code.frame.body.iter().any(|it| is_fence(it));
                if !is_text && !code.is_data() {
                    self.skipped.push(Skipped { at, ..code.skipped(self.source, NO_SHELL_BLOCK) });
                }
            }
            let is_code = line < self.indented_end;
            self.problems.extend(markup::foreign_directive(self.source, line).filter(|_| !is_code));
            return Ok(line);
        };
        if !comment.is_closed && (self.has_header() || comment.is_meant()) {
            return Err(one(&at, "the comment is not closed"));
        }
        let mut last = comment.span.1;
        let read = match own_text(&comment).filter(|_| is_alone) {
            Some(text) if !self.has_header() && !needs_no_header(&text) => {
                return self.begin(&at).map(|()| last);
            }
            Some(text) => self.mark(text.trim_start(), &comment, &mut last),
            None if comment.is_meant()
                || (!is_alone && lines[last].contains("> <!-- quorate:")) =>
            {
                Err(one(
                    &at,
                    "a header or a mark starts with `<!-- quorate: `, and has its lines to itself",
                ))
            }
            None => Ok(()),
        };
        self.problems.extend(read.err().unwrap_or_default());
        self.widen(first, line);
        Ok(last)
    }

    /// Gives the block at `index` its directive in the line `start`, and the lines that belong to
    /// it.
    fn widen(&mut self, index: usize, start: usize) {
        let lines = self.lines;
        let Some((earlier, [block, ..])) = self.blocks.split_at_mut_checked(index) else { return };
        let is_free = earlier.last().is_none_or(|before| before.extent.1 + 1 != start);
        let has_label = is_free && lines[..start].last().is_some_and(|it| it.ends_with(ONLY_PLAIN));
        block.extent.0 = start - usize::from(has_label);

        let below = block.span.1 + 1..lines.len();
        let text = |line: &usize| lines[*line].trim_start_matches([' ', '\t', '>']);
        block.extent.1 += match &block.action {
            Action::Made { made: Made::Fields(_) | Made::Commands, .. } => {
                below.take_while(|line| text(line).starts_with('|')).count()
            }
            Action::File(_) if !block.hide && block.shown_at.is_none() => 1,
            // The paragraph directly below the directive tells the event.
            Action::Event { .. } => {
                let is_told = |line: &usize| {
                    comments::is_prose(text(line)) && Part::comment(lines, *line).is_none()
                };
                let told = below.take_while(is_told).map(|line| text(&line).to_owned());
                block.frame.body = told.collect();
                block.frame.body.len()
            }
            _ => 0,
        };
    }

    fn begin(&mut self, at: &At) -> Result<(), Vec<Problem>> {
        if !self.problems.is_empty() {
            return Err(std::mem::take(&mut self.problems));
        }
        self.header = self.coming.take().ok_or_else(|| one(at, NO_HEADER))?;
        if let Some(first) = &self.first_shell {
            return Err(one(
                at,
                format!("the header must stand before the shell block at {first}"),
            ));
        }
        if let Some(script) = self.setup.take() {
            self.run(Words::parse("node=all hide", "node hide", at)?, &script)?;
        }
        self.prelude = self.blocks.len();
        Ok(())
    }

    /// Counts the steps that `text` includes as not run, at this line. Returns whether it has any.
    fn note_included(&mut self, line: usize, text: &str) -> bool {
        let at = self.source.at(line);
        let commands = includes::commands(&at.file, text, self.read);
        let has_steps = !commands.is_empty();
        for command in commands {
            self.skipped.push(Skipped { at: at.clone(), command, why: INCLUDED });
        }
        has_steps
    }

    /// Adds the directive `event`. After a reset, the new nodes get what the first ones got before
    /// the page.
    fn add_event(&mut self, words: Words, comment: &Part) -> Result<(), Vec<Problem>> {
        self.add(words, comment, None)?;
        if matches!(
            self.blocks.last(),
            Some(Block { action: Action::Event { is_reset: true, .. }, .. })
        ) {
            // Whatever an earlier page did before its own last reset is gone anyway.
            let is_reset = |it: &Block| matches!(it.action, Action::Event { is_reset: true, .. });
            let first =
                self.blocks[..self.prelude].iter().rposition(is_reset).map_or(0, |at| at + 1);
            self.blocks.extend_from_within(first..self.prelude);
        }
        Ok(())
    }

    fn read_bare_code(&mut self, code: &Part, at: &At) -> Result<(), Vec<Problem>> {
        const CHOICE: &str = "mark it with `run`, or with `skip \"REASON\"`";
        let words = Words::parse("", "", at)?;
        let is_include =
            |line: &String| line.trim().starts_with("--8<--") || includes::target(line).is_some();
        if self.has_header() {
            self.check_closed(code)?;
        }
        if code.declared == Some(FenceKind::Output) {
            let is_open = |block: &Block| {
                let between = self.lines.get(block.span.1 + 1..code.span.0);
                block.console().is_some_and(|run| run.steps.iter().all(|step| !step.is_checked))
                    && between.is_some_and(|lines| Part::fences(lines).next().is_none())
            };
            if self.blocks.last().is_some_and(is_open) {
                self.output(words, code, Layout::Visible)?;
            }
        } else if code.declared == Some(FenceKind::File) {
            match code.title().filter(|title| title.starts_with('/')) {
                Some(to) => self.add_file(&words.with("to", Some(to)), &code.without_options())?,
                None => self.skipped.push(code.skipped(self.source, "no title names its path")),
            }
        } else if !code.is_shell() {
            if self.has_header() && code.needs_directive() {
                return Err(one(
                    at,
                    format!("the block has commands, but is no shell block; {CHOICE}"),
                ));
            }
            // MyST names the file in the fence's line, and the others in the body.
            let first = code.frame.body.first().filter(|_| code.is_bare());
            let text = first.unwrap_or(&self.lines[code.span.0]);
            if !self.note_included(code.span.0, text) && !code.is_data() {
                self.skipped.push(code.skipped(self.source, NO_SHELL_BLOCK));
            }
        } else if !self.has_header() {
            self.first_shell.get_or_insert_with(|| at.clone());
            self.skipped.push(code.skipped(self.source, "the page has no header"));
        } else if code.frame.body.is_empty()
            || code.frame.body.iter().find(|line| !is_remark(line)).is_some_and(is_include)
        {
            self.add(words.with("norun", None).with("reason", Some("an include")), code, None)?;
        } else if self.header.machines.as_ref().is_some_and(|machines| machines.internet) {
            return Err(one(
                at,
                format!("with `internet = true`, no block runs by itself; {CHOICE}"),
            ));
        } else {
            self.run(words, code)?;
        }
        Ok(())
    }

    fn check_closed(&self, code: &Part) -> Result<(), Vec<Problem>> {
        let at = self.source.at(code.span.0);
        if code.is_closed { Ok(()) } else { Err(one(&at, "the code block is not closed")) }
    }

    /// Reads a directive. Moves `last` to the end of its block.
    fn mark(&mut self, text: &str, comment: &Part, last: &mut usize) -> Result<(), Vec<Problem>> {
        let (lines, at) = (self.lines, self.source.at(comment.span.0));
        let (name, rest) = name_and_words(text);
        let Some((_, known)) = DIRECTIVES.iter().find(|(mark, _)| *mark == name) else {
            return Err(vec![Problem::unknown(
                at,
                "mark",
                name,
                &DIRECTIVES.map(|(mark, _)| mark),
            )]);
        };
        let words = |text: &str| Words::parse(text, known, &at);
        let first_line = rest.lines().next().unwrap_or_default();
        match name {
            "setup" => return self.run(words(first_line)?.with("hide", None), comment),
            "picture" | "provenance" | "topology" | "timeline" | "recording" | "commands" => {
                return self.add(words(first_line)?.with(name, None), comment, None);
            }
            "schema" | "graph" if text == rest => return self.add(words(rest)?, comment, None),
            "schema" | "graph" => return Err(one(&at, format!("write `{name}=NAME`"))),
            // For a file that a fence cannot hold, `accept` writes a line in place of the block.
            "file"
                if words(rest).is_ok_and(|words| words.values.contains_key("hide"))
                    || lines.get(*last + 1).is_some_and(|next| next.ends_with(ONLY_PLAIN)) =>
            {
                return self.add_project_file(words(rest)?, comment);
            }
            "expect" => {
                let expectation =
                    comments::Expectation::read(comment).map_err(|why| one(&at, why))?;
                let mut code = comment.clone();
                code.frame.body = expectation.lines;
                return self.output(words(&expectation.words)?, &code, expectation.layout);
            }
            "event" => return self.add_event(words("")?.with("event", Some(rest.trim())), comment),
            "stop" => {
                let step = Step { is_checked: false, ..Step::new(String::new(), comment.span.0) };
                let code_start = Some(comment.span.0);
                let page = InPage { is_plain_transcript: true, code_start, ..InPage::default() };
                let commands = Some((vec![step], page));
                return self.add(words(&format!("stop={}", rest.trim()))?, comment, commands);
            }
            _ => {}
        }
        let next = (*last + 1..lines.len()).find(|next| !margin(&lines[*next]).1.is_empty());
        let code = next.and_then(|next| {
            let column = comments::content_column(lines, next);
            Part::fence(lines, next)
                .or_else(|| Part::indented(lines, next, &comment.frame.prefix, column))
        });
        let text = format!("the mark `{name}` has no block; only empty lines may stand between");
        let code = code.ok_or_else(|| one(&at, text))?;
        *last = code.span.1;
        self.code_line = next;
        self.check_closed(&code)?;
        let words = words(rest)?;
        let has = |key: &str| words.values.contains_key(key);
        match name {
            "run" => self.run(words, &code),
            "output" => self.output(words, &code, Layout::Visible),
            "file" if has("file") || has("lines") => {
                self.add_project_file(words, &code.without_options())
            }
            "file" if has("to") => self.add_file(&words, &code.without_options()),
            "file" => Err(one(&at, "`file` needs `to=/PATH`")),
            _ => self.add(words.with("norun", None), &code, None),
        }
    }

    fn run(&mut self, mut words: Words, code: &Part) -> Result<(), Vec<Problem>> {
        let code = &code.unindented();
        let user = words.take("user").filter(|user| user != "root");
        let is_plain = |c: char| c.is_ascii_alphanumeric() || "_.-".contains(c);
        if user.as_ref().is_some_and(|user| user.is_empty() || !user.chars().all(is_plain)) {
            return Err(one(&words.at, "`user` needs the name of a user"));
        }
        let (own, vary) = (words.regex("prompt", "^")?, words.regex("vary", "")?);
        let is_fenced = Part::fence(&self.source.lines, code.span.0).is_some();
        let code_start = Some(code.span.0 + usize::from(!is_fenced));
        let mut page = InPage { user, code_start, vary: Vec::from_iter(vary), ..InPage::default() };
        if let Some(client) = self.client(&mut words, code, own.as_ref(), &mut page) {
            return self.add_for_client(words, code, &client, InPage { prompt: own, ..page });
        }

        if words.values.contains_key("session") {
            return Err(one(&words.at, "`session` needs `into=COMMAND`"));
        }
        let is_node = |host: &str| self.header.node_called(host).is_some();
        let prompt = Prompt::of(code, own.as_ref(), &is_node);
        let dialogue = own.clone().filter(|_| !matches!(prompt, Prompt::Own(_)));
        let steps = steps::of(code, &prompt, dialogue.as_ref())
            .map_err(|(line, why)| one(&self.source.at(line), why))?;
        if dialogue.is_some() && steps.iter().all(|step| step.role != Role::Typed) {
            return Err(one(&words.at, "no line below a `$ ` command starts with this `prompt`"));
        }
        if dialogue.is_some() {
            words.check_dialogue()?;
        }
        let names_no_node = !words.values.contains_key("node");
        let has_places = !places::comments(code, &steps, &self.header, false).is_empty();
        let divider = if words.take("split").is_some() {
            Divider::Sentences
        } else if names_no_node && matches!(prompt, Prompt::Named(_)) {
            Divider::Prompts
        } else if names_no_node && has_places && self.header.names.len() > 1 {
            Divider::Comments
        } else {
            Divider::Nothing
        };
        page.is_split = divider == Divider::Sentences;
        page.has_prompts = !matches!(prompt, Prompt::None);
        page.is_plain_transcript = code.frame.body.first().is_some_and(|it| it.starts_with("$ "))
            && (dialogue.is_none() && page.user.is_none() && divider == Divider::Nothing)
            && !code.frame.body.iter().any(|it| it.starts_with('(') && after_dollar(it).is_some())
            && steps.iter().flat_map(|step| &step.remarks).all(|line| !line.starts_with('#'));
        page.prompt = dialogue;
        if page.has_prompts
            && !words.values.contains_key("bg")
            && let Some(Some(exit)) = words.values.get("exit")
            && !exit.contains(',')
        {
            page.failure = Some(Failure { code: exit.parse().ok(), may_be_elsewhere: false });
        }
        if divider == Divider::Nothing {
            let nodes = self.nodes_of(&words);
            page.masked_failures.extend(places::ignored_comment(
                code,
                &steps,
                &self.header,
                &nodes,
            ));
        }
        if matches!(prompt, Prompt::Dollar) {
            self.note_root_commands(code, &steps);
        }
        let shares = places::divide(code, steps, &self.header, divider)
            .map_err(|(line, why)| one(&self.source.at(line), why))?;
        self.add_shares(&words, code, shares, page)
    }

    /// The command of the client that a block is for, if the block does not show it. A block that
    /// continues a session inherits its node and its user.
    fn client(
        &self,
        words: &mut Words,
        code: &Part,
        prompt: Option<&Regex>,
        page: &mut InPage,
    ) -> Option<String> {
        if let Some(client) = words.take("into") {
            return Some(client);
        }
        let Prompt::Own(prompt) = Prompt::of(code, prompt, &|_| false) else { return None };
        let earlier = sessions::with_prompt(&self.blocks, prompt)?;
        let session = &earlier.console()?.page;

        if let Place::Nodes(nodes) = &earlier.place {
            words.values.entry("node".to_owned()).or_insert(Some(nodes.join(",")));
        }
        if page.user.is_none() {
            page.user.clone_from(&session.user);
            page.is_user_optional = session.is_user_optional;
        }
        Some(session.client.as_ref()?.command.clone())
    }

    /// Adds a block that is the input of a client. With a prompt, its lines are typed.
    fn add_for_client(
        &mut self,
        words: Words,
        code: &Part,
        command: &str,
        mut page: InPage,
    ) -> Result<(), Vec<Problem>> {
        if command.trim().is_empty() {
            return Err(one(&words.at, "`into` needs a command"));
        }
        if words.values.contains_key("session") {
            return self.add_to_session(words, code, command, page);
        }
        let Some(prompt) = &page.prompt else {
            return self.add(words, code, Some((vec![steps::fed(code, command)], page)));
        };

        let steps = steps::of(code, &Prompt::Client(command), Some(prompt))
            .map_err(|(line, why)| one(&self.source.at(line), why))?;
        if steps[0].role != Role::Dialogue {
            return Err(one(&words.at, "with `into`, the first command must follow the `prompt`"));
        }
        words.check_dialogue()?;
        page.client = Some(new_client(command, true));
        self.add(words, code, Some((steps, page)))
    }

    /// Adds a block without prompts, whose lines are typed into a client that stays open.
    fn add_to_session(
        &mut self,
        mut words: Words,
        code: &Part,
        command: &str,
        mut page: InPage,
    ) -> Result<(), Vec<Problem>> {
        words.check_dialogue()?;
        let database = Database::of(command);
        page.prompt = page.prompt.or(database.map(|database| database.prompt.clone()));
        if page.prompt.is_none() {
            return Err(one(&words.at, "a `session` of this client needs its `prompt='REGEX'`"));
        }
        if self.nodes_of(&words).len() > 1 {
            return Err(one(&words.at, "`session` needs exactly one node"));
        }

        let steps = sessions::typed_into(command, code);
        let [_, .., last] = &steps[..] else {
            return Err(one(&words.at, "the block has nothing to type"));
        };
        if database.is_some_and(|it| it.needs_semicolon)
            && !databases::ends_statement(&last.command)
        {
            let text = "the client does not run this statement, because it has no end".to_owned();
            page.masked_failures.push(MaskedFailure::new(last.line, text, "add a semicolon"));
        }
        page.client = Some(Client { session: words.take("session"), ..new_client(command, true) });
        self.add(words, code, Some((steps, page)))
    }

    /// Adds a block with the directive `file=PATH`.
    fn add_project_file(&mut self, words: Words, code: &Part) -> Result<(), Vec<Problem>> {
        let Some(path) = words.values.get("file").cloned().flatten().filter(|it| !it.is_empty())
        else {
            return Err(one(&words.at, "`hide` and `lines` need `file=PATH`"));
        };
        let mut code = code.clone();
        if self.code_line.is_none() {
            path.rsplit_once('.').unwrap_or_default().1.clone_into(&mut code.info);
        }
        self.add(words, &code, None)
    }

    /// Adds a block with the directive `file`. If it shows how an editor opens that file, only the
    /// text below that command is saved, and the other commands run.
    fn add_file(&mut self, words: &Words, code: &Part) -> Result<(), Vec<Problem>> {
        let to = words.values.get("to").cloned().flatten().unwrap_or_default();
        let sections = editors::divide(code);
        let is_meant = |it: &Opened| it.path.rsplit('/').next() == to.rsplit('/').next();
        let Some(meant) = sections.iter().filter_map(|it| it.file.as_ref()).find(|it| is_meant(it))
        else {
            return self.add(words.clone().with("file", None), code, None);
        };

        let mut only_node = words.clone();
        only_node.values.retain(|key, _| key == "node");
        let mut start = code.span.0;
        for Section { part, file } in &sections {
            let first = self.blocks.len();
            if let Some(file) = file {
                let mut words = if file.path == meant.path {
                    words.clone()
                } else {
                    only_node.clone().with("to", Some(&file.path))
                };
                if let Some(host) = file.host.as_ref().filter(|_| self.header.names.len() > 1) {
                    let node = self.header.node_called(host).unwrap_or(host);
                    words.values.entry("node".to_owned()).or_insert(Some(node.clone()));
                }
                self.add(words.with("file", None), part, None)?;
            } else {
                self.run(only_node.clone(), part)?;
            }

            (self.blocks[first].span.0, self.blocks[first].extent.0) = (start, start);
            start = part.span.1 + 1;
            // No comment `expect` can follow these commands, since they end within the fence.
            if let Some(Action::Console(console)) = self.blocks.last_mut().map(|it| &mut it.action)
            {
                (console.page.code_start, console.page.is_plain_transcript) = (None, false);
            }
        }
        Ok(())
    }

    /// The nodes that a directive names.
    fn nodes_of(&self, words: &Words) -> Vec<String> {
        match words.values.get("node").and_then(Option::as_deref) {
            Some("all") => self.header.names.clone(),
            Some(list) => list.split(',').map(str::to_owned).collect(),
            None => self.header.names[..1].to_vec(),
        }
    }

    /// Counts the commands after `# ` that a transcript takes for comments.
    fn note_root_commands(&mut self, code: &Part, steps: &[Step]) {
        for (line, text) in (code.span.0 + 1..).zip(&code.frame.body) {
            let is_read =
                |step: &Step| (step.line..step.first + step.expected.len()).contains(&line);
            let command = text.strip_prefix("# ").filter(|it| markup::looks_like_command(it));
            if let Some(command) = command.filter(|_| !steps.iter().any(is_read)) {
                let (at, command) = (self.source.at(line), command.to_owned());
                self.skipped.push(Skipped { at, command, why: "a line after `# ` is a comment" });
            }
        }
    }

    /// Adds a block for each share. `exit`, `capture`, `answers` and `id` belong to the last one,
    /// and `bg` to the last one of each node.
    fn add_shares(
        &mut self,
        words: &Words,
        code: &Part,
        mut shares: Vec<Share>,
        mut page: InPage,
    ) -> Result<(), Vec<Problem>> {
        for share in shares.iter_mut().filter(|share| share.nodes.is_empty()) {
            share.nodes = self.nodes_of(words);
        }
        let (mut code, close, is_divided) = (code.clone(), code.span.1, shares.len() > 1);
        let mut has_shown_output = false;
        while !shares.is_empty() {
            let Share { mut steps, nodes, user } = shares.remove(0);
            let mut words = words.clone();
            if is_divided || nodes != self.nodes_of(&words) {
                words = words.with("node", Some(&nodes.join(",")));
            }
            if !shares.is_empty() {
                words
                    .values
                    .retain(|key, _| !["exit", "capture", "answers", "id"].contains(&key.as_str()));
            }
            if shares.iter().any(|later| later.nodes.iter().any(|it| nodes.contains(it))) {
                words.values.remove("bg");
            }
            // With its `&`, the command would end at once, and nobody would notice its failure.
            if let Some(last) = steps.last_mut().filter(|_| words.values.contains_key("bg"))
                && let Some(command) = last.command.trim_end().strip_suffix(" &")
            {
                last.command = command.to_owned();
            }
            let dialogue = steps.iter().rfind(|step| step.role == Role::Dialogue);
            let may_be_elsewhere = has_shown_output || !shares.is_empty();
            has_shown_output |= steps.iter().any(Step::expects_text);
            let own = InPage {
                client: dialogue.map(|step| new_client(&step.command, false)),
                failure: page.failure.map(|failure| Failure { may_be_elsewhere, ..failure }),
                code_start: page.code_start.filter(|_| shares.is_empty()),
                is_user_optional: page.user.is_none(),
                user: page.user.clone().or(user),
                masked_failures: std::mem::take(&mut page.masked_failures),
                ..page.clone()
            };
            let next = shares.first().map(|next| next.steps[0].line);
            code.span.1 = next.map_or(close, |next| next - 1);
            self.add(words, &code, Some((steps, own)))?;
            code.span.0 = next.unwrap_or(close);
        }
        Ok(())
    }

    fn reader<'r>(&'r self, words: &'r Words, code: &Part) -> Reader<'r> {
        Reader {
            source: self.source,
            header: &self.header,
            rules: self.rules,
            at: &words.at,
            words: retired::current_options(&words.values),
            open: code.span.0,
            close: code.span.1,
            frame: code.frame.clone(),
            in_page: None,
            problems: Vec::new(),
        }
    }

    fn add(
        &mut self,
        words: Words,
        code: &Part,
        in_page: Option<(Vec<Step>, InPage)>,
    ) -> Result<(), Vec<Problem>> {
        let mut block = Reader { in_page, ..self.reader(&words, code) }.read(code.language())?;
        // `finish` adds the commands. A copy of a file follows that file.
        let word = |(key, value): (&String, &Option<String>)| {
            format!("{key}={}", value.as_deref().unwrap_or_default())
        };
        let mut parts = Vec::from_iter(words.values.iter().map(word));
        match &block.action {
            Action::Console(_) | Action::File(super::Shown { is_inline: false, .. }) => {}
            _ => parts.extend_from_slice(&code.frame.body),
        }
        block.digest = digest(&parts);
        block.shown_at = self.code_line.filter(|_| !block.hide);
        self.blocks.push(block);
        Ok(())
    }

    /// Gives the last block with commands its expected output.
    fn output(
        &mut self,
        mut words: Words,
        code: &Part,
        layout: Layout,
    ) -> Result<(), Vec<Problem>> {
        let vary = words.regex("vary", "")?;
        let mut reader = self.reader(&words, code);
        let how = reader.has("match").then(|| reader.how());
        // After a mistake, the block of this output may be missing.
        if !reader.problems.is_empty() || !self.problems.is_empty() {
            return Err(reader.problems);
        }
        let mark = if layout == Layout::Visible { "output" } else { "expect" };
        let wrong = |why: &str| Err(one(&words.at, format!("`{mark}` {why}")));
        let Some(block) = self.blocks.iter_mut().rfind(|block| block.console().is_some()) else {
            return wrong("needs a block before it that runs");
        };
        let Action::Console(console) = &mut block.action else { return Ok(()) };
        let shows_output = console.steps.iter().any(|step| step.is_checked);
        if console.page.expectation.is_some() || (shows_output && layout == Layout::Visible) {
            return wrong("needs a block before it that runs, and shows no output");
        }

        // Text that stands between a block and its output stays on the built page.
        let between = self.lines.get(block.extent.1 + 1..code.span.0);
        let is_blank = |line: &String| margin(line).1.is_empty() || line.contains(" quorate: ");
        let is_stop = matches!(console.mode, Mode::Stop { .. });
        let is_near = between.is_some_and(|lines| lines.iter().all(is_blank));
        if layout == Layout::Visible {
            console.page.is_plain_transcript &= is_stop && is_near;
            console.page.output_span = Some(code.span);
            block.shown_at = block.shown_at.or(self.code_line).filter(|_| !block.hide);
        } else {
            console.page.expectation = Some(code.span);
        }
        if is_near && (is_stop || layout != Layout::Visible) {
            block.extent.1 = code.span.1;
        }

        if shows_output {
            console.page.patterns.clone_from(&code.frame.body);
            while console.page.patterns.pop_if(|line| line.trim().is_empty()).is_some() {}
            let has_words = how.is_some() || vary.is_some();
            return if has_words { wrong("has no words below shown output") } else { Ok(()) };
        }
        let waits = matches!(console.mode, Mode::Start(_)) && console.how == Match::Exact;
        console.how = how.unwrap_or(if waits { Match::Subset } else { console.how });
        if let (Mode::Run, Some(last)) = (&console.mode, console.steps.last()) {
            console.steps.push(last.whole_output(layout));
        }
        if let Some(step) = console.steps.last_mut() {
            step.expected.clone_from(&code.frame.body);
            step.first = code.span.0 + usize::from(layout != Layout::HiddenList);
            step.layout = layout;
            step.is_checked = true;
            steps::trim(step, false);
        }
        console.page.output = Some(code.frame.clone());
        console.page.vary.extend(vary);
        Ok(())
    }
}

/// Completes the expected output and the digest, and reports the commands that cannot work.
fn finish(source: &Source, block: &mut Block) -> Vec<Problem> {
    let mut problems = Vec::new();
    let Action::Console(console) = &mut block.action else { return problems };
    let has_one_node = block.place == Place::Survivor
        || matches!(&block.place, Place::Nodes(nodes) if nodes.len() == 1);
    if !has_one_node && console.page.prompt.is_some() {
        problems.extend(one(&block.at, "`prompt` needs exactly one node"));
    }
    for line in console.steps.iter_mut().flat_map(|step| &mut step.expected) {
        *line = block.rules.masked(&retired::mark_varying(line, &console.page.vary));
    }
    if let Err(pattern) = patterns::apply(console, &block.rules) {
        let at = source.at(console.page.expectation.map_or(block.span.0, |(first, _)| first));
        let text = format!("`{pattern}` matches no further line of the output above; correct it");
        problems.extend(one(&at, text));
    }

    let how = ["exact", "subset", "unordered", "json"][console.how as usize];
    let mut parts = vec![block.digest.clone(), how.to_owned()];
    parts.extend(console.page.vary.iter().map(|regex| regex.as_str().to_owned()));
    let must_be_silent = console.page.is_exact && console.page.output.is_none();
    for step in &mut console.steps {
        step.is_checked |= must_be_silent;
        parts.push(format!("$ {}", step.command));
        parts.extend(step.expected.iter().map(|line| patterns::without_widths(line)));
        if !console.page.vary.is_empty() {
            retired::ignore_varying(&mut step.expected);
        }
        if let Err((line, why)) = Pattern::parse(&step.expected) {
            problems.extend(one(&source.at(step.line_of(line)), why));
        }
        let is_plain = step.role == Role::Command && step.exit.is_none_or(|exit| exit == 0);
        if let Some(login) = Command::of(&step.command).login().filter(|_| is_plain) {
            let word = if login == Login::User { "user" } else { "node" };
            let text = format!(
                "the next commands would not run in this new shell; put it into a block with \
                 `skip`, and mark them with `run {word}=NAME`"
            );
            problems.extend(one(&source.at(step.line), text));
        }
    }
    block.digest = digest(&parts);
    problems
}
