//! Turns the words of one directive into a [`Block`], and collects every mistake in them.
//!
//! A directive such as `<!-- quorate: run node=db hide -->` has *words*: here `node=db` and `hide`.
//! [`super::directives`] passes them to this parser, together with the code below the directive.
//!
//! Each `take_*` method removes the words that it understands. A word that is left at the end has
//! no meaning for this kind of block, and is reported. After a mistake, a method returns a default,
//! so that the author learns of all mistakes at once.

mod console;
mod file;

use std::time::Duration;

use super::console::{InPage, Stderr};
use super::{
    Action, At, Block, Clip, Console, Figure, Frame, Header, Made, Making, Mode, Place, Problem,
    Rules, Source, Step, attributes, header,
};

/// The input for one block, and the mistakes that were found in it so far.
pub(super) struct BlockParser<'a> {
    pub(super) source: &'a Source,
    pub(super) header: &'a Header,
    pub(super) rules: &'a Rules,
    /// The location of the directive.
    pub(super) at: &'a At,
    /// The words that have not been taken yet.
    pub(super) words: attributes::Values,
    /// The indices of the first and the last line of the code.
    pub(super) span: (usize, usize),
    pub(super) frame: Frame,
    pub(super) problems: Vec<Problem>,
}

/// The commands in the code of a block, and how they are written.
#[derive(Default)]
pub(super) struct Commands {
    pub(super) steps: Vec<Step>,
    pub(super) page: InPage,
}

impl BlockParser<'_> {
    /// Builds the block. The caller fills in its key, its digest and where readers see it.
    pub(super) fn parse(
        mut self,
        language: String,
        commands: Commands,
    ) -> Result<Block, Vec<Problem>> {
        let hide = self.take_flag("hide");
        let id = self.take_id();

        // The default depends on the words that select the action, so they must still be there.
        let named_place = self.take_place();
        let has_default_place = named_place.is_none();
        let place = named_place.unwrap_or_else(|| self.default_place());
        let action = self.take_action(&place, commands);

        self.check_action(&action, &place);
        for unused in std::mem::take(&mut self.words).keys() {
            self.report(&format!("word `{unused}` has no meaning in this block"));
        }
        if !self.problems.is_empty() {
            return Err(self.problems);
        }

        Ok(Block {
            at: self.at.clone(),
            span: self.span,
            extent: self.span,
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

    fn take_id(&mut self) -> Option<String> {
        let id = self.take_text("id")?;
        let is_allowed = |letter: char| matches!(letter, 'a'..='z' | '0'..='9' | '-');
        if !id.chars().all(is_allowed) {
            self.report(&format!("id `{id}`: only a-z, 0-9 and - are allowed"));
        }
        Some(id)
    }

    /// Reads the words `host` and `node`.
    fn take_place(&mut self) -> Option<Place> {
        let is_host = self.take_flag("host");
        match self.take_text("node") {
            Some(_) if is_host => {
                self.report("the block has both `host` and `node=`");
                Some(Place::Host)
            }
            Some(list) if list == "all" => Some(Place::All),
            Some(list) => Some(Place::Nodes(list.split(',').map(str::to_owned).collect())),
            None if is_host => Some(Place::Host),
            None => None,
        }
    }

    /// Where a block runs if its directive does not say. A `stop` later gets the node of its
    /// background command.
    fn default_place(&self) -> Place {
        let needs_no_node =
            ["event", "norun", "provenance", "recording", "stop"].iter().any(|key| self.has(key));
        let is_listing = self.has("file") && !self.has("to");
        if needs_no_node || is_listing || self.header.making == Making::Page {
            Place::Nowhere
        } else if self.has("picture") {
            Place::All
        } else {
            Place::Nodes(self.header.names.iter().take(1).cloned().collect())
        }
    }

    fn take_action(&mut self, place: &Place, commands: Commands) -> Action {
        let caption = self.take_text("caption").unwrap_or_default();
        if self.has("file") {
            Action::File(self.take_file(place))
        } else if self.has("event") {
            self.take_event()
        } else if self.take_flag("picture") {
            Action::Figure(self.parse_figure(caption))
        } else if self.take_flag("topology") {
            Action::Topology { caption }
        } else if self.take_flag("timeline") {
            Action::Timeline { caption }
        } else if self.take_flag("recording") {
            self.take_recording(caption)
        } else if self.take_flag("provenance") {
            Action::Provenance
        } else if let Some(made) = self.take_generated() {
            Action::Made { made, caption }
        } else if self.take_flag("norun") {
            Action::NotRun(self.take_text("reason").unwrap_or_default())
        } else {
            Action::Console(self.take_console(place, commands))
        }
    }

    fn take_event(&mut self) -> Action {
        let words = self.take_text("event").unwrap_or_default();
        let mut arguments = attributes::split(&words).unwrap_or_default();

        let is_reset = arguments.first().is_some_and(|first| first == "reset");
        if is_reset {
            if arguments.len() > 1 {
                self.report("`reset` replaces all nodes, so it takes no names");
            }
            if self.header.needs_toolkit() {
                self.report("`reset` works only for nodes without an agent");
            }
            // For the processes on the nodes, a reset is like a restart.
            arguments = vec!["restart".to_owned(), "all".to_owned()];
        }

        match lab::Event::parse(&arguments) {
            Ok(event) => Action::Event { event, words, is_reset },
            Err(why) => {
                self.report(&format!(
                    "`event`: {why}; write it like `event kill web`, with kill, stop, \
                     start, restart, pause, partition, delay, loss, heal or reset"
                ));
                Action::NotRun(String::new())
            }
        }
    }

    fn parse_figure(&mut self, caption: String) -> Figure {
        let (figure, mistakes) = Figure::parse(&self.frame.body, caption, &self.header.names);
        for (body_line, why) in mistakes {
            self.problems.push(Problem::new(self.source.at(self.span.0 + 1 + body_line), why));
        }
        figure
    }

    fn take_recording(&mut self, caption: String) -> Action {
        if let Some(of) = self.take_text("of") {
            return Action::Replay { of, caption };
        }
        Action::Recording(Clip { from: self.take_text("from"), to: self.take_text("to"), caption })
    }

    /// Reads the directives `commands`, `schema` and `graph`, whose content the agent generates.
    fn take_generated(&mut self) -> Option<Made> {
        if self.take_flag("commands") {
            Some(Made::Commands)
        } else if let Some(definition) = self.take_text("schema") {
            Some(Made::Fields(definition))
        } else {
            self.take_text("graph").map(Made::Graph)
        }
    }

    /// Reports an action that does not fit its place, the header or the lines of its directive.
    fn check_action(&mut self, action: &Action, place: &Place) {
        let is_stop = matches!(action, Action::Console(Console { mode: Mode::Stop { .. }, .. }));
        let is_written_by_build =
            matches!(action, Action::Provenance | Action::Recording(_) | Action::Replay { .. });
        let needs_place = action.has_output() && !is_stop && !is_written_by_build;
        if needs_place && *place == Place::Nowhere {
            self.report("the block has neither `host` nor `node=`");
        }

        let asks_agent = matches!(
            action,
            Action::Topology { .. }
                | Action::Timeline { .. }
                | Action::Made { .. }
                | Action::Recording(_)
        );
        // Only the toolkit, `cargo xtask`, starts nodes with an agent. `machines` have none.
        let needs_toolkit = asks_agent || *place == Place::Host;
        if needs_toolkit && self.header.machines.is_some() {
            self.report(
                "this block works only under `cargo xtask book`, with `agent` in the header",
            );
        }

        if is_written_by_build && !self.frame.body.is_empty() {
            self.report("this directive takes no more lines, because the build writes its content");
        }
        if let (Place::Host, Action::Console(console)) = (place, action) {
            self.check_host_commands(console);
        }
    }

    /// Restricts the commands that run on the reader's own machine.
    fn check_host_commands(&mut self, console: &Console) {
        let runs_only_toolkit =
            console.steps.iter().all(|step| step.command.starts_with("cargo xtask "));
        if !runs_only_toolkit || console.mode != Mode::Run {
            self.report(
                "a host block may run only `cargo xtask ...`, and cannot use `bg` or `stop`",
            );
        }
        if console.stderr != Stderr::Join || console.terminal.is_some() {
            self.report("`stderr` and `tty` work only for commands in nodes");
        }
    }

    fn report(&mut self, message: &str) {
        self.problems.push(Problem::new(self.at.clone(), message));
    }

    pub(super) fn has(&self, key: &str) -> bool {
        self.words.contains_key(key)
    }

    /// Takes a word that must have no value. Returns whether it was there.
    fn take_flag(&mut self, key: &str) -> bool {
        let Some(value) = self.words.remove(key) else { return false };
        if value.is_some() {
            self.report(&format!("word `{key}` takes no value"));
        }
        true
    }

    /// Takes a word that must have a value.
    fn take_text(&mut self, key: &str) -> Option<String> {
        let value = self.words.remove(key)?;
        if value.as_deref().is_none_or(str::is_empty) {
            self.report(&format!("word `{key}` needs a value"));
        }
        value
    }

    fn take_duration(&mut self, key: &str) -> Option<Duration> {
        let text = self.take_text(key)?;
        match header::parse_duration(&text) {
            Ok(duration) => Some(duration),
            Err(error) => {
                self.report(&format!("word `{key}`: {error}"));
                None
            }
        }
    }

    /// Takes a word whose value must be one of the names in `choices`.
    fn take_choice<T: Copy>(&mut self, key: &str, choices: &[(&str, T)], default: T) -> T {
        let Some(text) = self.take_text(key) else { return default };
        if let Some((_, value)) = choices.iter().find(|(name, _)| *name == text) {
            return *value;
        }

        let names = Vec::from_iter(choices.iter().map(|(name, _)| *name));
        let subject = format!("value of `{key}`");
        self.problems.push(Problem::unknown(self.at.clone(), &subject, &text, &names));
        default
    }
}
