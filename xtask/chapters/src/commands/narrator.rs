//! Prints the narration of an example while it runs.

use anstyle::{AnsiColor, Style};

use crate::document::{Block, Making, printable};
use crate::project::{Page, Project, inputs};
use crate::record::{BlockResult, Files};
use crate::render::narration::{self, Passage};
use lab::ui::{counted, say};

/// Longer lines of prose are hard to read, even in a wide terminal.
const COLUMNS_MAX: usize = 100;
const HEADING: Style = Style::new().bold();
const ACTION: Style = AnsiColor::Cyan.on_default();
/// Sets commands, files and output apart from the prose.
const INDENT: &str = "    ";

pub(super) struct Narrator<'a> {
    page: &'a Page,
    files: Files,
    columns: usize,
}

impl<'a> Narrator<'a> {
    /// Prints the title and the opening, which the reader can read while the nodes start.
    pub(super) fn begin(project: &Project, page: &'a Page) -> Narrator<'a> {
        let terminal = terminal_size::terminal_size().map(|(width, _)| usize::from(width.0));
        let columns = terminal.unwrap_or(COLUMNS_MAX).min(COLUMNS_MAX);
        let narrator = Narrator { page, files: inputs::files(project, &page.chapter), columns };

        narrator.print(&narrator.opening().0);
        let header = &page.chapter.header;
        if header.making != Making::Page {
            let nodes = counted(header.nodes.into(), "node");
            narrator.print(&[Passage::Paragraph(format!("Starting {nodes} ..."))]);
        }
        narrator
    }

    /// The prose before the first block: the title with its paragraph, and the rest.
    fn opening(&self) -> (Vec<Passage>, Vec<Passage>) {
        let chapter = &self.page.chapter;
        let end = self.first_block().map_or(chapter.own_lines(), |block| block.span.0);
        let mut title = narration::prose_before(chapter, end);
        let rest = title.split_off(title.len().min(2));
        (title, rest)
    }

    fn first_block(&self) -> Option<&Block> {
        self.page.chapter.blocks.iter().find(|block| narration::is_told(block))
    }

    /// Introduces a block that is about to run.
    pub(super) fn announce(&self, block: &Block) {
        if !narration::is_told(block) {
            return;
        }
        if self.first_block().is_some_and(|first| first.span == block.span) {
            self.print(&self.opening().1);
        } else {
            self.print(&narration::prose_before(&self.page.chapter, block.span.0));
        }
        self.print(&narration::announcement(block, &self.files));
    }

    pub(super) fn show_output(&self, block: &Block, seen: &BlockResult) {
        if narration::is_told(block) {
            self.print(&narration::output(block, seen));
            println!();
        }
    }

    /// Prints the end of the text, and what to try next.
    pub(super) fn conclude(&self) {
        let chapter = &self.page.chapter;
        if self.first_block().is_some() {
            self.print(&narration::prose_after(chapter));
        }

        let name = &chapter.name;
        let file = chapter.source.at(0).file;
        self.print(&[
            Passage::Heading("What to try next".to_owned()),
            Passage::Paragraph(format!(
                "All output above came from real nodes, which are now removed. {file} has the \
                 whole text. To repeat its steps by hand, or try your own, start the nodes again:"
            )),
            Passage::Action(format!("$ cargo xtask cluster up --example {name}")),
        ]);
        println!();
        let others = "`cargo xtask examples run --list` names the other examples.";
        self.print(&[Passage::Paragraph(others.to_owned())]);
    }

    fn print(&self, passages: &[Passage]) {
        let mut out = anstream::stdout();
        let mut print = |style: Style, line: &str| {
            say(&mut out, format_args!("{style}{}{style:#}", printable(line.trim_end())));
        };
        let plain = Style::new();

        for passage in passages {
            match passage {
                Passage::Heading(title) => {
                    print(HEADING, title);
                    print(HEADING, &"─".repeat(title.chars().count()));
                    print(plain, "");
                }
                Passage::Paragraph(text) => {
                    print(plain, &wrapped(text, self.columns).join("\n"));
                    print(plain, "");
                }
                Passage::List(items) => {
                    for item in items {
                        let lines = wrapped(item, self.columns.saturating_sub(2));
                        print(plain, &format!("- {}", lines.join("\n  ")));
                    }
                    print(plain, "");
                }
                Passage::Action(text) => {
                    text.lines().for_each(|line| print(ACTION, &format!("{INDENT}{line}")));
                }
                Passage::Lines(lines) => {
                    lines.iter().for_each(|line| print(plain, &format!("{INDENT}{line}")));
                }
            }
        }
    }
}

/// Breaks a text at its spaces.
fn wrapped(text: &str, columns: usize) -> Vec<String> {
    let mut lines: Vec<String> = Vec::new();
    for word in text.split_whitespace() {
        match lines.last_mut() {
            Some(line) if line.chars().count() + word.chars().count() < columns => {
                line.push(' ');
                line.push_str(word);
            }
            _ => lines.push(word.to_owned()),
        }
    }
    lines
}
