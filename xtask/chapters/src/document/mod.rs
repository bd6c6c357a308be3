//! Reads the blocks of a page, and reports every mistake with its line number.

pub(crate) mod attributes;
pub mod block;
pub(crate) mod braces;
mod chapter;
pub(crate) mod colour;
pub(crate) mod console;
pub(crate) mod databases;
mod digests;
pub mod directives;
pub(crate) mod doubts;
pub(crate) mod edit;
mod figures;
pub mod header;
pub(crate) mod markup;
mod masked_failure;
pub(crate) mod migration;
pub(crate) mod node_values;
pub(crate) mod notation;
pub(crate) mod pattern;
pub mod problem;
pub(crate) mod redact;
pub(crate) mod retired;
pub(crate) mod sequence;
pub(crate) mod settings;
pub mod source;
pub(crate) mod step;
pub(crate) mod syntax;
#[cfg(test)]
pub(crate) mod tests;
pub(crate) mod values;

use std::time::Duration;

use self::block::Saving;
pub(crate) use self::block::Shown;
pub use self::block::{Action, Block, Place};
pub use self::chapter::Chapter;
pub(crate) use self::chapter::duplicate_ids;
pub(crate) use self::console::Capture;
pub use self::console::{Console, Mode};
use self::console::{InPage, Stderr};
pub(crate) use self::digests::{digest, sum};
pub(crate) use self::edit::Edit;
pub(crate) use self::figures::FigureNode;
pub use self::figures::{Clip, Figure, Made};
pub(crate) use self::header::{Header, Making, Need};
pub(crate) use self::markup::Frame;
pub(crate) use self::masked_failure::MaskedFailure;
pub(crate) use self::pattern::{Match, Op, Pattern};
pub(crate) use self::problem::{At, Problem, printable};
pub(crate) use self::redact::Rules;
pub(crate) use self::source::Source;
pub use self::step::Step;
pub(crate) use self::step::{Layout, Role};

/// The width and the height of the terminal for `tty` without a size.
const TERMINAL: (u16, u16) = (80, 24);

/// Turns the words of a directive into a block, and collects every mistake in them.
struct Reader<'a> {
    source: &'a Source,
    header: &'a Header,
    at: &'a At,
    words: attributes::Values,
    open: usize,
    close: usize,
    frame: Frame,
    rules: &'a Rules,
    /// The commands, if the block has any.
    in_page: Option<(Vec<Step>, InPage)>,
    problems: Vec<Problem>,
}

impl Reader<'_> {
    fn read(mut self, language: String) -> Result<Block, Vec<Problem>> {
        let hide = self.flag("hide");
        let id = self.id();
        let mut place = self.place();
        let has_default_place = place == Place::Nowhere;
        if has_default_place {
            place = self.default_place();
        }
        let caption = self.text("caption").unwrap_or_default();
        let action = if self.has("file") {
            self.file(&place)
        } else if self.has("event") {
            self.event()
        } else if self.flag("picture") {
            self.figure(caption)
        } else if self.flag("topology") {
            Action::Topology { caption }
        } else if self.flag("timeline") {
            Action::Timeline { caption }
        } else if self.flag("recording") {
            self.recording(caption)
        } else if self.flag("provenance") {
            Action::Provenance
        } else if let Some(made) = self.made() {
            Action::Made { made, caption }
        } else if self.flag("norun") {
            Action::NotRun(self.text("reason").unwrap_or_default())
        } else {
            self.console(&place)
        };
        let stops = matches!(&action, Action::Console(Console { mode: Mode::Stop { .. }, .. }));
        let is_built =
            matches!(action, Action::Provenance | Action::Recording(_) | Action::Replay { .. });
        if place == Place::Nowhere && action.has_output() && !stops && !is_built {
            self.wrong("the block has neither `host` nor `node=`");
        }
        let asks_agent = matches!(
            action,
            Action::Topology { .. }
                | Action::Timeline { .. }
                | Action::Made { .. }
                | Action::Recording(_)
        );
        if self.header.machines.is_some() && (place == Place::Host || asks_agent) {
            self.wrong(
                "this block works only under `cargo xtask book`, with `agent` in the header",
            );
        }
        if is_built && !self.frame.body.is_empty() {
            self.wrong("this mark has no further lines, because the build writes its content");
        }
        if let (Place::Host, Action::Console(console)) = (&place, &action) {
            let foreign = console.steps.iter().any(|s| !s.command.starts_with("cargo xtask "));
            if foreign || console.mode != Mode::Run {
                self.wrong(
                    "a host block may run only `cargo xtask ...`, and cannot use `bg` or `stop`",
                );
            }
            if console.stderr != Stderr::Join || console.terminal.is_some() {
                self.wrong("`stderr` and `tty` work only for commands in nodes");
            }
        }
        for left in std::mem::take(&mut self.words).keys() {
            self.wrong(&format!("word `{left}` has no meaning in this block"));
        }
        if !self.problems.is_empty() {
            return Err(self.problems);
        }
        let span = (self.open, self.close);
        Ok(Block {
            at: self.at.clone(),
            span,
            extent: span,
            shown_at: None,
            frame: self.frame,
            language,
            rules: self.rules.within(id.as_deref().unwrap_or_default()),
            id,
            key: None,
            digest: String::new(),
            hide,
            place,
            has_default_place,
            action,
        })
    }

    fn wrong(&mut self, message: &str) {
        self.problems.push(Problem::new(self.at.clone(), message));
    }

    fn has(&self, key: &str) -> bool {
        self.words.contains_key(key)
    }

    fn flag(&mut self, key: &str) -> bool {
        let found = self.words.remove(key);
        if matches!(found, Some(Some(_))) {
            self.wrong(&format!("word `{key}` takes no value"));
        }
        found.is_some()
    }

    fn text(&mut self, key: &str) -> Option<String> {
        let found = self.words.remove(key)?;
        if found.as_deref().unwrap_or_default().is_empty() {
            self.wrong(&format!("word `{key}` needs a value"));
        }
        found
    }

    fn duration(&mut self, key: &str) -> Option<Duration> {
        let text = self.text(key)?;
        match header::parse_duration(&text) {
            Ok(duration) => Some(duration),
            Err(error) => {
                self.wrong(&format!("word `{key}`: {error}"));
                None
            }
        }
    }

    fn choice<T: Copy>(&mut self, key: &str, words: &[(&str, T)], default: T) -> T {
        let Some(text) = self.text(key) else { return default };
        if let Some((_, value)) = words.iter().find(|(word, _)| *word == text) {
            return *value;
        }
        let known: Vec<&str> = words.iter().map(|(word, _)| *word).collect();
        let what = format!("value of `{key}`");
        self.problems.push(Problem::unknown(self.at.clone(), &what, &text, &known));
        default
    }

    fn id(&mut self) -> Option<String> {
        let id = self.text("id")?;
        let good = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
        if !id.chars().all(good) {
            self.wrong(&format!("id `{id}`: only a-z, 0-9 and - are allowed"));
        }
        Some(id)
    }

    fn place(&mut self) -> Place {
        let host = self.flag("host");
        match self.text("node") {
            Some(_) if host => {
                self.wrong("the block has both `host` and `node=`");
                Place::Host
            }
            Some(all) if all == "all" => Place::All,
            Some(list) => Place::Nodes(list.split(',').map(str::to_owned).collect()),
            None if host => Place::Host,
            None => Place::Nowhere,
        }
    }

    /// Where a block runs if it does not say so. A block with `stop` gets the node of
    /// its background command later.
    fn default_place(&self) -> Place {
        let runs_nowhere =
            ["event", "norun", "provenance", "recording", "stop"].iter().any(|key| self.has(key))
                || (self.has("file") && !self.has("to"));
        if runs_nowhere || self.header.making == Making::Page {
            Place::Nowhere
        } else if self.has("picture") {
            Place::All
        } else {
            Place::Nodes(self.header.names.iter().take(1).cloned().collect())
        }
    }

    fn event(&mut self) -> Action {
        let words = self.text("event").unwrap_or_default();
        let mut parts = attributes::split(&words).unwrap_or_default();
        let is_reset = parts.first().is_some_and(|first| first == "reset");
        if is_reset {
            if parts.len() > 1 {
                self.wrong("`reset` replaces all nodes, so it takes no names");
            }
            if self.header.needs_toolkit() {
                self.wrong("`reset` works only for nodes without an agent");
            }
            parts = vec!["restart".to_owned(), "all".to_owned()];
        }
        match lab::Event::parse(&parts) {
            Ok(event) => Action::Event { event, words, is_reset },
            Err(why) => {
                self.wrong(&format!(
                    "`event`: {why}; write it like `event kill web`, with kill, stop, \
                     start, restart, pause, partition, delay, loss, heal or reset"
                ));
                Action::NotRun(String::new())
            }
        }
    }

    fn figure(&mut self, caption: String) -> Action {
        let (figure, mistakes) = Figure::parse(&self.frame.body, caption, &self.header.names);
        for (line, why) in mistakes {
            self.problems.push(Problem::new(self.source.at(self.open + 1 + line), why));
        }
        Action::Figure(figure)
    }

    fn recording(&mut self, caption: String) -> Action {
        if let Some(of) = self.text("of") {
            return Action::Replay { of, caption };
        }
        Action::Recording(Clip { from: self.text("from"), to: self.text("to"), caption })
    }

    fn file(&mut self, place: &Place) -> Action {
        let path = self.words.remove("file").flatten();
        let is_inline = path.is_none();
        if path.as_ref().is_some_and(|path| path.starts_with('/')) {
            self.wrong("`file` must be relative to the page");
        }
        let path = match path {
            Some(path) => source::beside(&self.at.file, &path),
            None => self.source.at(self.open).to_string(),
        };
        let lines = self.text("lines").and_then(|text| {
            let found = range(&text);
            if found.is_none() {
                self.wrong("`lines` must be FIRST..LAST, counted from 1");
            }
            found
        });
        let to = self.text("to");
        if to.as_ref().is_some_and(|to| !to.starts_with('/')) {
            self.wrong("`to` must be an absolute path in the node");
        }
        if to.is_some() && *place == Place::Nowhere {
            self.wrong("`to` needs `node=`");
        }
        // Without `to`, these two remain, and are reported as meaningless.
        let mode = to.as_ref().and_then(|_| self.text("mode"));
        let is_mode = |mode: &String| {
            (3..=4).contains(&mode.len()) && mode.chars().all(|digit| digit.is_digit(8))
        };
        if mode.as_ref().is_some_and(|mode| !is_mode(mode)) {
            self.wrong("`mode` must be three or four octal digits, like 755");
        }
        let owner = to.as_ref().and_then(|_| self.text("user"));
        Action::File(Shown { path, is_inline, to, lines, mode, owner, saving: self.saving() })
    }

    /// The words `append` and `replace`.
    fn saving(&mut self) -> Saving {
        match (self.flag("append"), self.words.remove("replace")) {
            (false, None) => Saving::Whole,
            (true, None) => Saving::Append,
            (false, Some(None)) => Saving::ReplaceSettings,
            (false, Some(Some(regex))) => {
                if let Err(error) = regex::Regex::new(&regex) {
                    self.wrong(&format!("`replace`: {error}"));
                }
                Saving::ReplaceMatch(regex)
            }
            (true, Some(_)) => {
                self.wrong("a block cannot have both `append` and `replace`");
                Saving::Whole
            }
        }
    }

    /// Reads the directives `commands`, `schema` and `graph`, whose content the agent generates.
    fn made(&mut self) -> Option<Made> {
        if self.flag("commands") {
            return Some(Made::Commands);
        }
        self.text("schema").map(Made::Fields).or_else(|| self.text("graph").map(Made::Graph))
    }

    fn console(&mut self, place: &Place) -> Action {
        let mode = if let Some(name) = self.text("stop") {
            let words = [("INT", "INT"), ("TERM", "TERM")];
            Mode::Stop { name, signal: self.choice("signal", &words, "INT").to_owned() }
        } else {
            self.text("bg").map_or(Mode::Run, Mode::Start)
        };
        let exits = self.exits();
        let exit = exits.last().copied();
        let timeout = self.duration("timeout").unwrap_or(self.header.timeout);
        let eventually = self.eventually(timeout);
        let is_exact = self.words.get("match") == Some(&Some("exact".to_owned()));
        let how = self.how();
        let streams = [("join", Stderr::Join), ("split", Stderr::Split), ("drop", Stderr::Drop)];
        let stderr = self.choice("stderr", &streams, Stderr::Join);
        if eventually.is_some() && exit == Some(None) {
            self.wrong("`eventually` with `exit=any` would match at once; remove one of them");
        }
        let captures = self.captures();
        let answers = self.answers();
        let mut terminal = self.terminal();
        if !answers.is_empty() {
            terminal.get_or_insert(TERMINAL);
        }
        if terminal.is_some() && mode != Mode::Run {
            self.wrong("`tty` and `answers` cannot be combined with `bg` or `stop`");
        }
        if stderr != Stderr::Join && (terminal.is_some() || mode != Mode::Run) {
            self.wrong("`stderr` cannot be combined with `bg`, `stop`, `tty` or `answers`");
        }
        let (mut steps, page) = self.in_page.take().unwrap_or_default();
        if exits.len() > 1 && exits.len() != steps.len() {
            self.wrong("a list in `exit` needs one code for each command");
        }
        let exits = if exits.is_empty() { vec![Some(0)] } else { exits };
        for (step, exit) in steps.iter_mut().rev().zip(exits.into_iter().rev()) {
            step.exit = exit;
        }
        let nodes = match place {
            Place::Nodes(nodes) => nodes.as_slice(),
            Place::All | Place::Running => &self.header.names,
            Place::Host | Place::Survivor | Place::Nowhere => &[],
        };
        let has_labels = nodes.len() > 1;
        let labels = nodes.iter().filter(|_| has_labels).map(|node| format!("{node}:")).collect();
        Action::Console(Console {
            steps,
            mode,
            eventually,
            follows_event: false,
            timeout,
            how,
            stderr,
            captures,
            answers,
            terminal,
            labels,
            is_lenient: self.flag("lenient"),
            page: Box::new(InPage { is_exact, ..page }),
        })
    }

    /// The word `eventually`. Without a time, the block waits as long as a command may take.
    fn eventually(&mut self, timeout: Duration) -> Option<Duration> {
        if self.words.get("eventually") == Some(&None) {
            self.words.remove("eventually");
            return Some(timeout);
        }
        self.duration("eventually")
    }

    /// The word `answers`: a list with commas. `\,` is a comma inside an answer.
    fn answers(&mut self) -> Vec<String> {
        let Some(list) = self.words.remove("answers") else { return Vec::new() };
        let Some(list) = list else {
            self.wrong("`answers` needs a list, like answers=secret,secret,Y");
            return Vec::new();
        };
        let mut answers: Vec<String> = Vec::new();
        for piece in list.split(',') {
            match answers.last_mut().filter(|answer| answer.ends_with('\\')) {
                Some(answer) => {
                    answer.pop();
                    answer.extend([",", piece]);
                }
                None => answers.push(piece.to_owned()),
            }
        }
        answers
    }

    /// The word `match`.
    fn how(&mut self) -> Match {
        let ways = [
            ("exact", Match::Exact),
            ("subset", Match::Subset),
            ("unordered", Match::Unordered),
            ("json", Match::Json),
        ];
        self.choice("match", &ways, Match::Exact)
    }

    /// The word `tty`: width and height of a terminal.
    fn terminal(&mut self) -> Option<(u16, u16)> {
        let Some(text) = self.words.remove("tty")? else { return Some(TERMINAL) };
        let number = |text: &str| text.parse().ok().filter(|n| (20..=300).contains(n));
        let size = text.split_once('x').and_then(|(w, h)| Some((number(w)?, number(h)?)));
        if size.is_none() {
            self.wrong("`tty` must be WIDTHxHEIGHT, each from 20 to 300");
        }
        size
    }

    /// The words `capture`.
    fn captures(&mut self) -> Vec<Capture> {
        let all = self.text("capture").unwrap_or_default();
        all.split_terminator(attributes::REPEATED).filter_map(|text| self.capture(text)).collect()
    }

    /// Reads a name, a colon, and a regular expression.
    fn capture(&mut self, text: &str) -> Option<Capture> {
        let (name, regex) = text.split_once(':').unwrap_or((text, ""));
        let good = |c: char| c.is_ascii_uppercase() || c.is_ascii_digit() || c == '_';
        if name.is_empty() || regex.is_empty() || !name.chars().all(good) {
            self.wrong("`capture` must be NAME:REGEX; NAME may contain only A-Z, 0-9 and _");
            return None;
        }
        match regex::Regex::new(regex) {
            Ok(regex) if regex.captures_len() <= 2 => {
                Some(Capture { name: name.to_owned(), is_node: regex.captures_len() == 1, regex })
            }
            Ok(_) => {
                self.wrong("`capture` takes at most one group in its expression");
                None
            }
            Err(error) => {
                self.wrong(&format!("`capture`: {error}"));
                None
            }
        }
    }

    /// The codes in the word `exit`, with `None` for `any`.
    fn exits(&mut self) -> Vec<Option<i64>> {
        let Some(text) = self.text("exit") else { return Vec::new() };
        let code = |word: &str| if word == "any" { Ok(None) } else { word.parse().map(Some) };
        text.split(',').map(code).collect::<Result<_, _>>().unwrap_or_else(|_| {
            self.wrong(&format!("`exit={text}` is neither a number nor `any`"));
            Vec::new()
        })
    }
}

fn range(text: &str) -> Option<(usize, usize)> {
    let (first, last) = text.split_once("..")?;
    let (first, last) = (first.parse().ok()?, last.parse().ok()?);
    (first >= 1 && first <= last).then_some((first, last))
}
