//! Parses the words that say how commands run and are compared, such as `exit`, `bg` and `match`.

use std::time::Duration;

use regex::Regex;

use super::{BlockParser, Commands};
use crate::document::console::{InPage, Stderr};
use crate::document::{Capture, Console, Match, Mode, Place, Step, attributes};

/// The width and the height of the terminal for `tty` without a size.
const DEFAULT_TERMINAL_SIZE: (u16, u16) = (80, 24);

impl BlockParser<'_> {
    pub(super) fn take_console(&mut self, place: &Place, commands: Commands) -> Console {
        let Commands { mut steps, page } = commands;
        let mode = self.take_mode();
        let exits = self.take_exits();
        let timeout = self.take_duration("timeout").unwrap_or(self.header.timeout);
        let eventually = self.take_eventually(timeout);
        // `exact` is the default, but only an explicit one also compares an empty output.
        let is_exact = matches!(self.words.get("match"), Some(Some(value)) if value == "exact");
        let match_mode = self.take_match();
        let streams = [("join", Stderr::Join), ("split", Stderr::Split), ("drop", Stderr::Drop)];
        let stderr = self.take_choice("stderr", &streams, Stderr::Join);
        if eventually.is_some() && exits.last() == Some(&None) {
            self.report("`eventually` with `exit=any` would match at once; remove one of them");
        }

        let captures = self.take_captures();
        let answers = self.take_answers();
        let mut terminal = self.take_terminal();
        if !answers.is_empty() {
            terminal.get_or_insert(DEFAULT_TERMINAL_SIZE);
        }
        if terminal.is_some() && mode != Mode::Run {
            self.report("`tty` and `answers` cannot be combined with `bg` or `stop`");
        }
        if stderr != Stderr::Join && (terminal.is_some() || mode != Mode::Run) {
            self.report("`stderr` cannot be combined with `bg`, `stop`, `tty` or `answers`");
        }
        self.assign_exits(&mut steps, exits);

        Console {
            steps,
            mode,
            eventually,
            follows_event: false,
            timeout,
            match_mode,
            stderr,
            captures,
            answers,
            terminal,
            labels: self.node_labels(place),
            is_lenient: self.take_flag("lenient"),
            page: Box::new(InPage { is_exact, ..page }),
        }
    }

    /// Reads the words `stop`, `signal` and `bg`.
    fn take_mode(&mut self) -> Mode {
        if let Some(name) = self.take_text("stop") {
            let signal = self.take_choice("signal", &[("INT", "INT"), ("TERM", "TERM")], "INT");
            return Mode::Stop { name, signal: signal.to_owned() };
        }
        self.take_text("bg").map_or(Mode::Run, Mode::Start)
    }

    /// Reads the codes in the word `exit`, with `None` for `any`.
    fn take_exits(&mut self) -> Vec<Option<i64>> {
        let Some(text) = self.take_text("exit") else { return Vec::new() };
        let parse = |code: &str| if code == "any" { Ok(None) } else { code.parse().map(Some) };
        text.split(',').map(parse).collect::<Result<_, _>>().unwrap_or_else(|_| {
            self.report(&format!("`exit={text}` is neither a number nor `any`"));
            Vec::new()
        })
    }

    /// Gives each step its code from a list. A single code, by default 0, is for the last step.
    fn assign_exits(&mut self, steps: &mut [Step], mut exits: Vec<Option<i64>>) {
        if exits.len() > 1 && exits.len() != steps.len() {
            self.report("a list in `exit` needs one code for each command");
        }
        if exits.is_empty() {
            exits.push(Some(0));
        }
        for (step, exit) in steps.iter_mut().rev().zip(exits.into_iter().rev()) {
            step.exit = exit;
        }
    }

    /// Reads `eventually`. Without a time, the block waits as long as a command may take.
    fn take_eventually(&mut self, timeout: Duration) -> Option<Duration> {
        if self.words.get("eventually") == Some(&None) {
            self.words.remove("eventually");
            return Some(timeout);
        }
        self.take_duration("eventually")
    }

    pub(in crate::document) fn take_match(&mut self) -> Match {
        let choices = [
            ("exact", Match::Exact),
            ("subset", Match::Subset),
            ("unordered", Match::Unordered),
            ("json", Match::Json),
        ];
        self.take_choice("match", &choices, Match::Exact)
    }

    /// Reads the word `capture`, which may occur several times.
    fn take_captures(&mut self) -> Vec<Capture> {
        let values = self.take_text("capture").unwrap_or_default();
        let values = values.split_terminator(attributes::REPEATED);
        values.filter_map(|value| self.parse_capture(value)).collect()
    }

    /// Parses `NAME:REGEX`.
    fn parse_capture(&mut self, text: &str) -> Option<Capture> {
        let (name, regex) = text.split_once(':').unwrap_or((text, ""));
        let is_allowed = |letter: char| matches!(letter, 'A'..='Z' | '0'..='9' | '_');
        let is_valid_name = !name.is_empty() && name.chars().all(is_allowed);
        if !is_valid_name || regex.is_empty() {
            self.report("`capture` must be NAME:REGEX; NAME may contain only A-Z, 0-9 and _");
            return None;
        }

        // `captures_len` also counts the whole match.
        match Regex::new(regex) {
            Ok(regex) if regex.captures_len() <= 2 => {
                Some(Capture { name: name.to_owned(), is_node: regex.captures_len() == 1, regex })
            }
            Ok(_) => {
                self.report("`capture` takes at most one group in its expression");
                None
            }
            Err(error) => {
                self.report(&format!("`capture`: {error}"));
                None
            }
        }
    }

    /// Reads `answers`, a list with commas. `\,` is a comma inside an answer.
    fn take_answers(&mut self) -> Vec<String> {
        let Some(value) = self.words.remove("answers") else { return Vec::new() };
        let Some(list) = value else {
            self.report("`answers` needs a list, like answers=secret,secret,Y");
            return Vec::new();
        };

        let mut answers: Vec<String> = Vec::new();
        for piece in list.split(',') {
            match answers.last_mut() {
                Some(answer) if answer.ends_with('\\') => {
                    answer.pop();
                    answer.extend([",", piece]);
                }
                _ => answers.push(piece.to_owned()),
            }
        }
        answers
    }

    /// Reads `tty`, and returns the width and the height of the terminal.
    fn take_terminal(&mut self) -> Option<(u16, u16)> {
        let Some(size) = self.words.remove("tty")? else { return Some(DEFAULT_TERMINAL_SIZE) };
        if let Some((width, height)) = size.split_once('x')
            && let (Ok(width @ 20..=300), Ok(height @ 20..=300)) = (width.parse(), height.parse())
        {
            return Some((width, height));
        }
        self.report("`tty` must be WIDTHxHEIGHT, each from 20 to 300");
        None
    }

    /// The lines that head each node's output, such as `web:`. A single node needs none.
    fn node_labels(&self, place: &Place) -> Vec<String> {
        let nodes = match place {
            Place::Nodes(nodes) => nodes.as_slice(),
            Place::All | Place::Running => &self.header.names,
            Place::Host | Place::Survivor | Place::Nowhere => &[],
        };
        if nodes.len() <= 1 {
            return Vec::new();
        }
        nodes.iter().map(|node| format!("{node}:")).collect()
    }
}
