//! Walks over the lines of a page, and finds its header, its directives and its code.
//!
//! Directives are passed on to [`super::dispatch`]. Code without a directive is handled here: a
//! shell block runs, and other code that may hold commands is noted as [`Skipped`], so that `check`
//! can tell the author what it has not tested.

use super::chain::Link;
use super::reader::PageReader;
use super::words::Words;
use super::{comments, includes};
use crate::document::header::{self, FenceKind, NO_HEADER};
use crate::document::markup::{
    self, Part, Skipped, is_blank_or_comment, is_fence, margin, starts_commands,
};
use crate::document::notation::{PLAIN_ONLY_SUFFIX, name_and_words};
use crate::document::{Action, At, Block, Layout, Made, Problem, problem};

/// The reasons why commands are skipped.
const NO_SHELL_BLOCK: &str = "it is no fenced shell block";
const INCLUDED: &str = "it is included from another file";

/// The advice for code that cannot run without a directive.
const ADD_DIRECTIVE: &str = "add the directive `run` or `skip \"REASON\"`";

impl PageReader<'_> {
    /// Reads one page: the chapter itself, or one of the pages that run before it.
    ///
    /// Most mistakes are collected in `problems`. An error is returned only for an unclosed
    /// comment, and for a mistake in the header, above the header, or in the shared setup script.
    pub(super) fn scan_page(&mut self, page: Link) -> Result<(), Vec<Problem>> {
        let all_lines = &self.source.lines;
        self.header = header::without_nodes();
        self.pending_header = page.header;
        self.lines = &all_lines[..page.lines.end];
        // The earlier pages report their own skipped code.
        self.skipped.clear();

        let mut line = page.lines.start + comments::after_front_matter(&all_lines[page.lines]);
        while line < self.lines.len() {
            line = self.scan_part(line)? + 1;
        }
        Ok(())
    }

    /// Reads the code, comment or prose that starts at `line`, and returns its last line.
    fn scan_part(&mut self, line: usize) -> Result<usize, Vec<Problem>> {
        self.code_line = None;
        if let Some(code) = Part::fence(self.lines, line) {
            self.code_line = Some(line);
            let code = code.with_kind_from(&self.header);
            let new_block = self.blocks.len();
            if let Err(problems) = self.read_code_without_directive(&code, &self.source.at(line)) {
                self.problems.extend(problems);
            }
            self.extend_block_extent(new_block, line);
            Ok(code.last_line())
        } else if let Some((comment, is_alone)) = Part::comment(self.lines, line) {
            self.scan_comment(line, &comment, is_alone)
        } else {
            self.scan_prose(line);
            Ok(line)
        }
    }

    /// Reads a comment, and returns its last line, or that of the code to which it applies.
    /// `is_alone` says that the comment shares its lines with no other text.
    fn scan_comment(
        &mut self,
        line: usize,
        comment: &Part,
        is_alone: bool,
    ) -> Result<usize, Vec<Problem>> {
        if !comment.is_closed && (self.has_header() || comment.is_meant_as_directive()) {
            return Err(self.problem_at(line, "the comment is not closed"));
        }

        let new_block = self.blocks.len();
        let mut last_line = comment.last_line();
        if is_alone && let Some(text) = comments::directive_text(comment) {
            if !self.has_header() && !works_without_header(&text) {
                self.activate_header(&self.source.at(line))?;
                return Ok(last_line);
            }
            if let Err(problems) = self.read_directive(text.trim_start(), comment, &mut last_line) {
                self.problems.extend(problems);
            }
        } else if comment.is_meant_as_directive()
            || (!is_alone && self.lines[last_line].contains("> <!-- quorate:"))
        {
            let message =
                "a header or a directive starts with `<!-- quorate: `, on lines of its own";
            self.problems.push(Problem::new(self.source.at(line), message));
        }
        self.extend_block_extent(new_block, line);
        Ok(last_line)
    }

    /// Puts the page's header in force, and adds the script of the shared settings.
    fn activate_header(&mut self, at: &At) -> Result<(), Vec<Problem>> {
        if !self.problems.is_empty() {
            return Err(std::mem::take(&mut self.problems));
        }
        self.header = self.pending_header.take().ok_or_else(|| problem::single(at, NO_HEADER))?;
        if let Some(shell) = &self.shell_before_header {
            let message = format!("the header must stand before the shell block at {shell}");
            return Err(problem::single(at, message));
        }

        if let Some(script) = self.pending_setup.take() {
            self.add_commands(Words::parse("node=all hide", "node hide", at)?, &script)?;
        }
        self.prelude_len = self.blocks.len();
        Ok(())
    }

    /// Looks for commands in a line outside fences and comments. They never run.
    fn scan_prose(&mut self, line: usize) {
        let lines = self.lines;
        let at = self.source.at(line);
        let has_prompt = |text: &String| starts_commands(text);

        self.note_included_commands(line, &lines[line]);
        // Several commands in a row are noted once.
        if has_prompt(&lines[line]) && !lines[..line].last().is_some_and(has_prompt) {
            let command = markup::first_command(&[margin(&lines[line]).1.to_owned()]);
            self.skipped.push(Skipped { at, command, why: NO_SHELL_BLOCK });
        } else if let Some(code) = comments::indented_code(lines, line)
            && !lines[line..=code.last_line()].iter().any(has_prompt)
        {
            self.indented_code_end = code.last_line() + 1;
            // MDX indents the text of its components, and an unknown tab may hold fences.
            let is_prose =
                at.file.ends_with(".mdx") || code.frame.body.iter().any(|text| is_fence(text));
            if !is_prose && !code.is_data() {
                self.skipped.push(Skipped { at, ..code.skipped(self.source, NO_SHELL_BLOCK) });
            }
        }

        if line >= self.indented_code_end
            && let Some(problem) = markup::foreign_directive(self.source, line)
        {
            self.problems.push(problem);
        }
    }

    /// Notes the commands that `text` includes from another file. Returns whether there are any.
    fn note_included_commands(&mut self, line: usize, text: &str) -> bool {
        let at = self.source.at(line);
        let commands = includes::commands(&at.file, text, self.read_file);
        let has_commands = !commands.is_empty();
        for command in commands {
            self.skipped.push(Skipped { at: at.clone(), command, why: INCLUDED });
        }
        has_commands
    }

    /// Reads fenced code that has no directive. Its language decides what happens to it.
    fn read_code_without_directive(&mut self, code: &Part, at: &At) -> Result<(), Vec<Problem>> {
        let words = Words::parse("", "", at)?;
        if self.has_header() {
            self.check_closed(code)?;
        }

        if code.declared == Some(FenceKind::Output) {
            if self.blocks.last().is_some_and(|block| self.awaits_output(block, code)) {
                self.attach_output(words, code, Layout::Visible)?;
            }
        } else if code.declared == Some(FenceKind::File) {
            match code.title().filter(|title| title.starts_with('/')) {
                Some(path) => {
                    self.add_inline_file(&words.with("to", Some(path)), &code.without_options())?;
                }
                None => self.skipped.push(code.skipped(self.source, "no title names its path")),
            }
        } else if code.is_shell() {
            self.read_shell_without_directive(words, code)?;
        } else if self.has_header() && code.needs_directive() {
            let message = format!("the block has commands, but is no shell block; {ADD_DIRECTIVE}");
            return Err(words.problem(message));
        } else {
            self.note_other_code(code);
        }
        Ok(())
    }

    /// Whether `block` has commands without expected output, and is the last fence above `output`.
    fn awaits_output(&self, block: &Block, output: &Part) -> bool {
        let Some(console) = block.console() else { return false };
        let between = self.lines.get(block.last_line() + 1..output.first_line());
        console.steps.iter().all(|step| !step.is_checked)
            && between.is_some_and(|lines| Part::fences(lines).next().is_none())
    }

    fn read_shell_without_directive(
        &mut self,
        words: Words,
        code: &Part,
    ) -> Result<(), Vec<Problem>> {
        if !self.has_header() {
            self.shell_before_header.get_or_insert(words.at);
            self.skipped.push(code.skipped(self.source, "the page has no header"));
            return Ok(());
        }

        let body = &code.frame.body;
        let is_include =
            |line: &String| line.trim().starts_with("--8<--") || includes::target(line).is_some();
        if body.is_empty()
            || body.iter().find(|line| !is_blank_or_comment(line)).is_some_and(is_include)
        {
            let words = words.with("norun", None).with("reason", Some("an include"));
            return self.add_block(words, code);
        }

        if self.header.machines.as_ref().is_some_and(|machines| machines.internet) {
            let message =
                format!("with `internet = true`, no block runs by itself; {ADD_DIRECTIVE}");
            return Err(words.problem(message));
        }
        self.add_commands(words, code)
    }

    /// Notes code in another language than the shell's, unless it is evidently data.
    fn note_other_code(&mut self, code: &Part) {
        // MyST names an included file in the fence's line, and other generators in the body.
        let lines = self.lines;
        let include = match code.frame.body.first() {
            Some(first_line) if code.is_bare() => first_line,
            _ => &lines[code.first_line()],
        };
        if !self.note_included_commands(code.first_line(), include) && !code.is_data() {
            self.skipped.push(code.skipped(self.source, NO_SHELL_BLOCK));
        }
    }

    /// Completes the [`Block::extent`] of the block at `index`, if one was added: upwards to its
    /// directive in the line `start`, and downwards over the text that belongs to the block.
    fn extend_block_extent(&mut self, index: usize, start: usize) {
        let lines = self.lines;
        let Some((earlier, [block, ..])) = self.blocks.split_at_mut_checked(index) else { return };

        // A generated label for readers of the plain Markdown may stand above the directive.
        let is_line_above_free = earlier.last().is_none_or(|before| before.extent.1 + 1 != start);
        let has_label = is_line_above_free
            && lines[..start].last().is_some_and(|above| above.ends_with(PLAIN_ONLY_SUFFIX));
        block.extent.0 = start - usize::from(has_label);

        let below = block.last_line() + 1..lines.len();
        let text_of = |line: &usize| lines[*line].trim_start_matches([' ', '\t', '>']);
        block.extent.1 += match &block.action {
            // Plain Markdown shows the generated table below the directive.
            Action::Made { made: Made::Fields(_) | Made::Commands, .. } => {
                below.take_while(|line| text_of(line).starts_with('|')).count()
            }
            // One line stands in for a file that a fence cannot hold.
            Action::File(_) if !block.hide && block.shown_at.is_none() => 1,
            // The paragraph directly below the directive describes the event.
            Action::Event { .. } => {
                let is_paragraph = |line: &usize| {
                    comments::is_prose(text_of(line)) && Part::comment(lines, *line).is_none()
                };
                let paragraph = below.take_while(is_paragraph);
                block.frame.body = paragraph.map(|line| text_of(&line).to_owned()).collect();
                block.frame.body.len()
            }
            _ => 0,
        };
    }
}

/// Whether a directive asks for nothing that needs nodes.
fn works_without_header(text: &str) -> bool {
    let (name, words) = name_and_words(text.trim_start());
    let is_listing =
        name == "file" && !words.split_whitespace().any(|word| word.starts_with("to="));
    is_listing || ["skip", "provenance", "recording"].contains(&name)
}
