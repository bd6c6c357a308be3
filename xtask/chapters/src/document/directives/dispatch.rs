//! Decides by the name of a directive which kind of block it adds.
//!
//! Some directives are complete in their comment, such as `event` and `setup`. The others, such as
//! `run` and `skip`, apply to the code below them.

use super::comments::{self, Expectation};
use super::reader::PageReader;
use super::words::Words;
use crate::document::console::InPage;
use crate::document::markup::{Part, margin};
use crate::document::notation::{DIRECTIVES, PLAIN_ONLY_SUFFIX, name_and_words};
use crate::document::{Action, Block, Layout, Problem, Step, problem};

impl PageReader<'_> {
    /// Reads the directive `text` in `comment`. If it applies to code, `last_line` moves to the end
    /// of that code even after an error, so that the code is not read again as a bare block.
    pub(super) fn read_directive(
        &mut self,
        text: &str,
        comment: &Part,
        last_line: &mut usize,
    ) -> Result<(), Vec<Problem>> {
        let at = self.source.at(comment.span.0);
        let (name, rest) = name_and_words(text);
        let Some((_, known_words)) = DIRECTIVES.iter().find(|(known, _)| *known == name) else {
            let names = DIRECTIVES.map(|(known, _)| known);
            return Err(vec![Problem::unknown(at, "directive", name, &names)]);
        };
        let parse = |words: &str| Words::parse(words, known_words, &at);
        let first_line = rest.lines().next().unwrap_or_default();

        match name {
            "setup" => self.add_commands(parse(first_line)?.with("hide", None), comment),
            "picture" | "provenance" | "topology" | "timeline" | "recording" | "commands" => {
                self.add_block(parse(first_line)?.with(name, None), comment)
            }
            // In `schema=NAME`, the name of the directive is also its first word.
            "schema" | "graph" if text == rest => self.add_block(parse(rest)?, comment),
            "schema" | "graph" => Err(problem::single(&at, format!("write `{name}=NAME`"))),
            // For a file that a fence cannot hold, `accept` writes a line in place of the block.
            "file"
                if parse(rest).is_ok_and(|words| words.has("hide"))
                    || self.is_plain_only(*last_line + 1) =>
            {
                self.add_project_file(parse(rest)?, comment)
            }
            "expect" => {
                let expectation =
                    Expectation::read(comment).map_err(|why| problem::single(&at, why))?;
                let mut code = comment.clone();
                code.frame.body = expectation.lines;
                self.attach_output(parse(&expectation.words)?, &code, expectation.layout)
            }
            "event" => self.add_event(parse("")?.with("event", Some(rest.trim())), comment),
            "stop" => self.add_stop(parse(&format!("stop={}", rest.trim()))?, comment),
            _ => {
                let code = self.take_code_below(name, comment, last_line)?;
                self.apply_to_code(name, parse(rest)?, &code)
            }
        }
    }

    fn is_plain_only(&self, line: usize) -> bool {
        self.lines.get(line).is_some_and(|text| text.ends_with(PLAIN_ONLY_SUFFIX))
    }

    /// Finds the fenced or indented code below the directive `name`, and moves `last_line` past it.
    fn take_code_below(
        &mut self,
        name: &str,
        comment: &Part,
        last_line: &mut usize,
    ) -> Result<Part, Vec<Problem>> {
        let lines = self.lines;
        let start = (*last_line + 1..lines.len()).find(|line| !margin(&lines[*line]).1.is_empty());
        let code = start.and_then(|start| {
            let column = comments::content_column(lines, start);
            Part::fence(lines, start)
                .or_else(|| Part::indented(lines, start, &comment.frame.prefix, column))
        });
        let Some(code) = code else {
            let message =
                format!("the directive `{name}` has no block; only empty lines may stand between");
            return Err(self.problem_at(comment.span.0, message));
        };

        *last_line = code.span.1;
        self.code_line = start;
        self.check_closed(&code)?;
        Ok(code)
    }

    fn apply_to_code(&mut self, name: &str, words: Words, code: &Part) -> Result<(), Vec<Problem>> {
        match name {
            "run" => self.add_commands(words, code),
            "output" => self.attach_output(words, code, Layout::Visible),
            "file" if words.has("file") || words.has("lines") => {
                self.add_project_file(words, &code.without_options())
            }
            "file" if words.has("to") => self.add_inline_file(&words, &code.without_options()),
            "file" => Err(words.problem("`file` needs `to=/PATH`")),
            // Only `skip` is left.
            _ => self.add_block(words.with("norun", None), code),
        }
    }

    /// Adds an `event`. After a reset, the new nodes need the same preparation as the first ones,
    /// so the blocks that ran before the page are added again.
    fn add_event(&mut self, words: Words, comment: &Part) -> Result<(), Vec<Problem>> {
        self.add_block(words, comment)?;

        let is_reset = |block: &Block| matches!(block.action, Action::Event { is_reset: true, .. });
        if self.blocks.last().is_some_and(is_reset) {
            // Whatever an earlier page did before its own last reset is gone anyway.
            let prelude = &self.blocks[..self.prelude_len];
            let start = prelude.iter().rposition(is_reset).map_or(0, |reset| reset + 1);
            self.blocks.extend_from_within(start..self.prelude_len);
        }
        Ok(())
    }

    /// Adds a `stop`. Its one step has no command, and stands for the background command's end.
    fn add_stop(&mut self, words: Words, comment: &Part) -> Result<(), Vec<Problem>> {
        let line = comment.span.0;
        let step = Step { is_checked: false, ..Step::new(String::new(), line) };
        let page =
            InPage { is_plain_transcript: true, code_start: Some(line), ..InPage::default() };
        self.add_console(words, comment, vec![step], page)
    }
}
