//! The state that is built up while a page is read, and the one place where a block is added to it.

use super::words::Words;
use crate::document::console::InPage;
use crate::document::markup::{Part, Skipped};
use crate::document::parser::{BlockParser, Commands};
use crate::document::source::Read;
use crate::document::{
    Action, At, Block, Header, Making, Problem, Rules, Shown, Source, Step, digest, header,
    problem, retired,
};

/// Collects the blocks of a page, after those of the pages that run before it.
pub(super) struct PageReader<'s> {
    pub(super) source: &'s Source,
    pub(super) rules: &'s Rules,
    pub(super) read_file: Read<'s>,
    /// The lines of the source, up to the end of the current page.
    pub(super) lines: &'s [String],
    /// The header in force. Above the header's comment, this is a header that runs nothing.
    pub(super) header: Header,
    /// The current page's header, until its comment is reached.
    pub(super) pending_header: Option<Header>,
    /// The script of the shared settings, until it has become a block.
    pub(super) pending_setup: Option<Part>,
    /// The first line of the code that is being read, unless that code is in a comment.
    pub(super) code_line: Option<usize>,
    /// The line after the most recent indented code.
    pub(super) indented_code_end: usize,
    /// The first shell block that stands above any header.
    pub(super) shell_before_header: Option<At>,
    /// How many blocks run before this page: the shared script, and those of earlier pages.
    pub(super) prelude_len: usize,
    pub(super) blocks: Vec<Block>,
    pub(super) skipped: Vec<Skipped>,
    pub(super) problems: Vec<Problem>,
}

impl<'s> PageReader<'s> {
    pub(super) fn new(
        source: &'s Source,
        rules: &'s Rules,
        read_file: Read<'s>,
        setup: Option<Part>,
    ) -> Self {
        PageReader {
            source,
            rules,
            read_file,
            lines: &[],
            header: header::without_nodes(),
            pending_header: None,
            pending_setup: setup,
            code_line: None,
            indented_code_end: 0,
            shell_before_header: None,
            prelude_len: 0,
            blocks: Vec::new(),
            skipped: Vec::new(),
            problems: Vec::new(),
        }
    }

    pub(super) fn has_header(&self) -> bool {
        self.header.making != Making::Nothing
    }

    /// The nodes that a directive names. The default is the header's first node.
    pub(super) fn nodes_of(&self, words: &Words) -> Vec<String> {
        match words.value("node") {
            Some("all") => self.header.names.clone(),
            Some(list) => list.split(',').map(str::to_owned).collect(),
            None => self.header.names[..1].to_vec(),
        }
    }

    /// An error that points at the source line with this index.
    pub(super) fn problem_at(&self, line: usize, message: impl Into<String>) -> Vec<Problem> {
        problem::single(&self.source.at(line), message)
    }

    pub(super) fn check_closed(&self, code: &Part) -> Result<(), Vec<Problem>> {
        if !code.is_closed {
            return Err(self.problem_at(code.span.0, "the code block is not closed"));
        }
        Ok(())
    }

    /// Adds a block that has no commands.
    pub(super) fn add_block(&mut self, words: Words, code: &Part) -> Result<(), Vec<Problem>> {
        self.parse_and_add(&words, code, Commands::default())
    }

    /// Adds a block that runs `steps`.
    pub(super) fn add_console(
        &mut self,
        words: Words,
        code: &Part,
        steps: Vec<Step>,
        page: InPage,
    ) -> Result<(), Vec<Problem>> {
        self.parse_and_add(&words, code, Commands { steps, page })
    }

    fn parse_and_add(
        &mut self,
        words: &Words,
        code: &Part,
        commands: Commands,
    ) -> Result<(), Vec<Problem>> {
        let mut block = self.parser(words, code).parse(code.language(), commands)?;
        block.digest = initial_digest(words, code, &block.action);
        block.shown_at = if block.hide { None } else { self.code_line };
        self.blocks.push(block);
        Ok(())
    }

    /// A parser for these words, in which retired words are replaced by their successors.
    pub(super) fn parser<'p>(&'p self, words: &'p Words, code: &Part) -> BlockParser<'p> {
        BlockParser {
            source: self.source,
            header: &self.header,
            rules: self.rules,
            at: &words.at,
            words: retired::current_options(&words.values),
            span: code.span,
            frame: code.frame.clone(),
            problems: Vec::new(),
        }
    }
}

/// The digest of a directive's words and, for most actions, of the lines of its code.
fn initial_digest(words: &Words, code: &Part, action: &Action) -> String {
    let mut parts = Vec::new();
    for (key, value) in &words.values {
        parts.push(format!("{key}={}", value.as_deref().unwrap_or_default()));
    }

    match action {
        // `finish_block` adds the commands, once their expected output is known.
        Action::Console(_) => {}
        // The code is only a copy of a project file, and changes with that file.
        Action::File(Shown { is_inline: false, .. }) => {}
        _ => parts.extend_from_slice(&code.frame.body),
    }
    digest(&parts)
}
