//! Splits the bytes that a shell prints into the lines of its commands, and its *marks*.
//!
//! A mark is a line that starts with a random word and reports an event, such as
//! `mark-3f… done 0` for a command that has exited with code 0. [`super::script`] writes the shell
//! text that prints the marks, and [`super::session`] passes the shell's output to this file.

use std::mem;
use std::time::Instant;

use super::answers::Answers;
use super::ending::Progress;
use super::single::Listener;
use crate::document::colour;
use crate::document::console::STDERR_HEADING;
use crate::record::TrapEvent;
use crate::record::real::VARYING_VALUE_MARKERS;

/// An unfinished line with more bytes than this is not tested for being a prompt.
const PROMPT_BYTES_MAX: usize = 4096;

/// The output of one shell, as far as it has arrived.
#[derive(Default)]
pub(super) struct OutputParser {
    /// The random word at the start of this shell's marks.
    pub(super) mark: String,
    /// Output whose line is not complete, or has not been parsed yet.
    unread: Vec<u8>,
    /// The lines of the current command. They keep their colours.
    pub(super) lines: Vec<String>,
    /// The events that the shell's [`super::traps`] have reported during the current command.
    pub(super) trap_events: Vec<TrapEvent>,
    /// The shell's process ID in the node, once the shell has reported it.
    pub(super) pid: Option<i64>,
    /// When the shell reported its process ID.
    pub(super) started: Option<Instant>,
    /// Also receives each line, as soon as it is read.
    pub(super) listener: Option<Listener>,
    /// Whether the last line was empty. That line is held back, because each mark starts with a
    /// line break.
    has_pending_blank: bool,
    /// Whether the line of a question has been completed here, so that the program's own line break
    /// would be a second one.
    skips_line_break: bool,
}

impl OutputParser {
    pub(super) fn new(mark: String) -> OutputParser {
        OutputParser { mark, ..OutputParser::default() }
    }

    /// Adds a piece of output, and parses the lines that it completes. Returns `None` if it
    /// completes no line.
    pub(super) fn feed(&mut self, bytes: &[u8], answers: &mut Answers) -> Option<Progress> {
        self.unread.extend_from_slice(bytes);
        if bytes.contains(&b'\n') { self.parse_complete_lines(answers) } else { None }
    }

    /// The text before the cursor, without colours.
    pub(super) fn unfinished_line(&self) -> String {
        colour::plain(&as_on_screen(&self.unread))
    }

    /// Whether the output stops at a prompt.
    pub(super) fn is_at_prompt(&self, is_prompt: &dyn Fn(&str) -> bool) -> bool {
        self.unread.len() <= PROMPT_BYTES_MAX && is_prompt(&self.unfinished_line())
    }

    pub(super) fn discard_unfinished_line(&mut self) {
        self.unread.clear();
    }

    /// Adds the unfinished line to `lines`, although it has no line break.
    pub(super) fn flush_unfinished_line(&mut self) {
        let unfinished = mem::take(&mut self.unread);
        if !unfinished.is_empty() {
            self.lines.push(as_on_screen(&unfinished));
        }
    }

    /// Completes the line of a question that has been answered.
    pub(super) fn complete_question_line(&mut self, answers: &mut Answers) {
        self.feed(b"\n", answers);
        self.skips_line_break = true;
    }

    /// Parses the complete lines in `unread`, but none after the end of the command. Returns `None`
    /// if there is no complete line.
    pub(super) fn parse_complete_lines(&mut self, answers: &mut Answers) -> Option<Progress> {
        let unread = mem::take(&mut self.unread);
        let mut progress = None;
        let mut parsed_bytes = 0;
        for line in unread.split_inclusive(|byte| *byte == b'\n') {
            let Some(line) = line.strip_suffix(b"\n") else { break };
            parsed_bytes += line.len() + 1;
            progress = Some(self.parse_line(as_on_screen(line), answers));
            if progress != Some(Progress::Printed) {
                break;
            }
        }
        self.unread = unread[parsed_bytes..].to_vec();
        progress
    }

    fn parse_line(&mut self, line: String, answers: &mut Answers) -> Progress {
        if let Some(report) = line.strip_prefix(&self.mark) {
            return self.parse_mark(report.trim());
        }
        self.add_output(line, answers);
        Progress::Printed
    }

    /// Handles the text after a mark, such as `done 0`.
    fn parse_mark(&mut self, report: &str) -> Progress {
        // An empty line directly before the mark was printed by the mark itself.
        self.has_pending_blank = false;

        let (event, argument) = report.split_once(' ').unwrap_or((report, ""));
        match (event, argument.parse().ok()) {
            ("pid", pid) => {
                self.pid = pid;
                self.started = Some(Instant::now());
            }
            ("stderr", _) => self.push_line(STDERR_HEADING.to_owned()),
            ("sign", _) => self.trap_events.extend(TrapEvent::parse(argument)),
            ("done", Some(code)) => return Progress::Done(code),
            // The shell's `EXIT` trap reports `exit CODE`.
            (_, code) => return Progress::Exited(code),
        }
        Progress::Printed
    }

    /// Handles a line that the command has printed.
    fn add_output(&mut self, line: String, answers: &mut Answers) {
        let follows_answer = mem::take(&mut self.skips_line_break);
        if follows_answer && line.is_empty() {
            return;
        }
        answers.note_line(&line);

        // No mark has followed the empty line that was held back, so it belongs to the output.
        if self.has_pending_blank {
            self.push_line(String::new());
        }
        self.has_pending_blank = line.is_empty();
        if !line.is_empty() {
            self.push_line(line);
        }
    }

    fn push_line(&mut self, line: String) {
        if let Some(Listener { audience, node }) = &self.listener {
            audience.line(node, &line);
        }
        self.lines.push(line);
    }
}

/// A line as a terminal leaves it: only the text after its last carriage return. Colours stay.
/// Other control characters, and the characters that [`crate::render`] reserves, are replaced.
fn as_on_screen(line: &[u8]) -> String {
    let line = String::from_utf8_lossy(line);
    let visible = line.trim_end_matches('\r').rsplit('\r').next().unwrap_or_default();
    let is_unsafe = |character: char| {
        let is_other_control = character.is_control() && !"\t\u{1b}".contains(character);
        is_other_control || VARYING_VALUE_MARKERS.contains(&character)
    };
    colour::lines_with_colours_only(visible).concat().replace(is_unsafe, "\u{fffd}")
}
