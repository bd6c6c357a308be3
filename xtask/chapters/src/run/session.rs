//! Talks to one shell on a node: starts it, types into it, and reads its output line by line.
//!
//! The runner has two kinds of [`Session`]. A node's *lasting shell* stays open for the whole page,
//! and gets one command at a time. Other shells run a fixed [`Script`] and exit, for example when a
//! command needs a terminal.
//!
//! Both kinds print *marks* between the lines of their commands: lines that start with a random
//! word, and report an event such as a command's exit code. [`super::script`] writes the shell text
//! that prints them. This file separates them from the output, which the runner then masks and
//! passes to the judge.

use std::hash::{BuildHasher as _, RandomState};
use std::mem;
use std::sync::LazyLock;
use std::time::{Duration, Instant};

use regex::Regex;

use super::answers::Answers;
use super::ending::{Ended, Progress};
use super::script::{self, Script};
use super::single::Echo;
use super::{Cluster, traps};
use crate::document::colour;
use crate::document::console::{SECOND, Stderr};
use crate::record::Sign;
use crate::record::real::VARIES;
use lab::{Attachment, Next, Process};

/// How many lines [`Session::between`] keeps.
const JOB_LINES_MAX: usize = 10_000;
/// An unfinished line with more bytes than this is not tested for being a prompt.
const PROMPT_BYTES_MAX: usize = 4096;

/// A running shell.
pub(crate) struct Session {
    process: Process,
    /// The random word at the start of this shell's marks.
    mark: String,
    /// Output whose line is not complete, or has not been parsed yet.
    unread: Vec<u8>,
    /// The lines of the current command. They keep their colours.
    pub(crate) lines: Vec<String>,
    /// The events that the shell's [`traps`] have reported during the current command.
    pub(crate) signs: Vec<Sign>,
    /// The last lines that the jobs of a lasting shell have printed between its commands.
    pub(crate) between: Vec<String>,
    /// Whether the last line was empty. That line is held back, because each mark starts with a
    /// line break.
    has_pending_blank: bool,
    /// The shell's process ID in the node, once the shell has reported it.
    pub(crate) pid: Option<i64>,
    /// When the shell reported its process ID.
    started: Option<Instant>,
    /// The end of the command, if it has been read but [`Session::wait`] has not returned it yet.
    pending_end: Option<Progress>,
    /// Also receives each line, as soon as it is read.
    pub(super) echo: Option<Echo>,
    /// The replies to type when a command asks a question.
    pub(super) answers: Answers,
    /// Whether the terminal shows what is typed.
    has_echo: bool,
    /// Whether this session has ended the line of a question, so that the program's own line break
    /// would be a second one.
    skips_line_break: bool,
}

/// Starting a shell, and giving it input.
impl Session {
    /// Starts a shell that runs `script` and exits.
    pub(crate) fn start(
        cluster: &dyn Cluster,
        node: &str,
        script: &Script,
    ) -> anyhow::Result<Session> {
        let mark = new_mark();
        let attachment = Attachment {
            has_terminal: script.terminal.is_some(),
            has_input: false,
            user: script.user.as_deref(),
        };
        let environment = script.environment(&mark);
        let process = cluster.spawn(node, &script.launcher(), &environment, attachment)?;

        let answers = Answers::new(&script.answers);
        Ok(Session { answers, has_echo: script.has_echo, ..Session::new(process, mark) })
    }

    /// Starts a lasting shell, which restores `state_file` and waits for [`Session::enter`].
    pub(crate) fn start_lasting(
        cluster: &dyn Cluster,
        node: &str,
        user: Option<&str>,
        state_file: Option<&str>,
    ) -> anyhow::Result<Session> {
        let attachment = Attachment { has_terminal: false, has_input: true, user };
        let launcher = script::lasting_launcher();
        let process = cluster.spawn(node, &launcher, &script::lasting_environment(), attachment)?;

        let mut shell = Session::new(process, new_mark());
        let preparation = script::start(state_file, user, &shell.mark);
        shell.send(&format!("{preparation}; {}", traps::install()));
        Ok(shell)
    }

    fn new(process: Process, mark: String) -> Session {
        Session {
            process,
            mark,
            unread: Vec::new(),
            lines: Vec::new(),
            signs: Vec::new(),
            between: Vec::new(),
            has_pending_blank: false,
            pid: None,
            started: None,
            pending_end: None,
            echo: None,
            answers: Answers::default(),
            has_echo: false,
            skips_line_break: false,
        }
    }

    /// Gives a lasting shell its next command. The shell then saves its state in `state_file`.
    pub(crate) fn enter(&mut self, command: &str, stderr: Stderr, state_file: &str) {
        self.set_aside();
        self.send(&script::lasting_command(command, stderr, state_file));
    }

    /// Lets a lasting shell continue from the state and the exit code that another shell has left.
    pub(crate) fn take_over(
        &mut self,
        state_file: Option<&str>,
        user: Option<&str>,
        last_exit: i64,
    ) {
        let restore = script::restore(state_file, user);
        // The state has the other shell's functions, among them the one that prints its mark.
        let define_mark = script::define_mark(&self.mark);
        self.send(&format!("{restore} || :; {define_mark}; __code={last_exit}"));
    }

    /// Moves the output of a lasting shell's jobs to `between`, so that it does not count as the
    /// output of the next command.
    pub(crate) fn set_aside(&mut self) {
        if self.pid.is_some() && self.peek(Instant::now()).is_none() {
            self.between.append(&mut self.lines);
            self.between.drain(..self.between.len().saturating_sub(JOB_LINES_MAX));
        }
    }

    /// Asks a lasting shell for the exit code of a job that has exited.
    pub(crate) fn exit_of_job(&mut self, pid: i64, deadline: Instant) -> Option<i64> {
        self.set_aside();
        self.send(&format!("{{ wait {pid} && :; __mark done $?; }} 2>/dev/null"));
        let Ended { end: Progress::Done(code), mut lines, .. } = self.finish(deadline) else {
            return None;
        };
        self.between.append(&mut lines);
        Some(code)
    }

    pub(crate) fn type_in(&mut self, text: &str) {
        self.process.type_in(text);
    }

    /// Lets a lasting shell run `text`. That shell reads its input up to a null byte.
    fn send(&mut self, text: &str) {
        self.type_in(&format!("{text}\n\0"));
    }

    /// Kills the shell and every process that it has started.
    pub(crate) fn kill(&mut self) {
        self.process.kill();
    }
}

/// Waiting for output. No method waits beyond its `deadline`.
impl Session {
    /// Waits until the command has ended, and takes its output. Kills a command that takes too
    /// long, or prints too much.
    pub(crate) fn finish(&mut self, deadline: Instant) -> Ended {
        let mut end = self.wait(deadline);
        while end == Progress::Printed {
            end = self.wait(deadline);
        }

        if matches!(end, Progress::Late | Progress::TooMuch) {
            self.process.kill();
            // The last line may be a question that nobody answers.
            let unfinished = mem::take(&mut self.unread);
            if !unfinished.is_empty() {
                self.lines.push(as_on_screen(&unfinished));
            }
        }
        Ended { end, lines: mem::take(&mut self.lines), signs: mem::take(&mut self.signs) }
    }

    /// Waits until more lines have arrived, or the command has ended.
    pub(crate) fn wait(&mut self, deadline: Instant) -> Progress {
        if let Some(progress) = self.pending_end.take().or_else(|| self.parse_complete_lines()) {
            return progress;
        }
        while let Some(time_left) = deadline.checked_duration_since(Instant::now()) {
            if let Some(progress) = self.receive(time_left) {
                return progress;
            }
        }
        Progress::Late
    }

    /// Reads everything that arrives before the deadline. If the command ends, returns that end and
    /// also keeps it for the next wait.
    pub(crate) fn peek(&mut self, deadline: Instant) -> Option<Progress> {
        while self.pending_end.is_none() {
            match self.receive(deadline.saturating_duration_since(Instant::now())) {
                Some(Progress::Late) => break,
                None | Some(Progress::Printed) => {}
                end => self.pending_end = end,
            }
        }
        self.pending_end
    }

    /// Waits until the unfinished line is a prompt, drops that prompt, and returns `None`. If the
    /// command ends or the time runs out first, returns that reason.
    pub(crate) fn wait_for_prompt(
        &mut self,
        is_prompt: &dyn Fn(&str) -> bool,
        deadline: Instant,
    ) -> Option<Progress> {
        while self.unread.len() > PROMPT_BYTES_MAX || !is_prompt(&self.unfinished_line()) {
            match self.receive(deadline.saturating_duration_since(Instant::now())) {
                None | Some(Progress::Printed) => {}
                end => {
                    self.pending_end = end;
                    self.lines = self.finish(deadline).lines;
                    return end;
                }
            }
        }
        self.unread.clear();
        None
    }

    /// Waits until the shell has started its first command, and returns when it did.
    pub(crate) fn wait_for_start(&mut self, deadline: Instant) -> Option<Instant> {
        while self.pid.is_none() && self.pending_end.is_none() && Instant::now() < deadline {
            match self.wait(deadline) {
                Progress::Printed | Progress::Late => {}
                end => self.pending_end = Some(end),
            }
        }
        self.started
    }

    /// Reads one piece of output. Returns `None` if that piece completes no line.
    fn receive(&mut self, timeout: Duration) -> Option<Progress> {
        // A command that falls silent may be asking a question, so wake up in time to answer it.
        let answer_delay = self.answer_delay().filter(|delay| *delay < timeout);
        match self.process.next(answer_delay.unwrap_or(timeout)) {
            Next::Bytes(bytes) => {
                let completes_line = bytes.contains(&b'\n');
                self.unread.extend(bytes);
                if completes_line { self.parse_complete_lines() } else { None }
            }
            Next::TooMuch => Some(Progress::TooMuch),
            Next::Ended => Some(Progress::Exited(None)),
            Next::Late if answer_delay.is_some() => {
                self.type_next_answer();
                None
            }
            Next::Late => Some(Progress::Late),
        }
    }

    /// How long the command must be silent before the next answer is typed.
    fn answer_delay(&self) -> Option<Duration> {
        if self.answers.left.is_empty() {
            return None;
        }
        self.answers.due_after(&self.unfinished_line())
    }

    fn type_next_answer(&mut self) {
        let Some(answer) = self.answers.take(&self.unfinished_line()) else { return };
        self.type_in(&format!("{answer}\n"));

        // Without an echo, nothing else would end the line of the question.
        if !self.has_echo {
            self.unread.push(b'\n');
            self.parse_complete_lines();
            self.skips_line_break = true;
        }
    }

    /// The text before the cursor, without colours.
    fn unfinished_line(&self) -> String {
        colour::plain(&as_on_screen(&self.unread))
    }
}

/// Separating the output from the marks.
impl Session {
    /// Parses the complete lines in `unread`, but none after the end of the command. Returns `None`
    /// if there is no complete line.
    fn parse_complete_lines(&mut self) -> Option<Progress> {
        let unread = mem::take(&mut self.unread);
        let mut progress = None;
        let mut parsed_bytes = 0;
        for line in unread.split_inclusive(|byte| *byte == b'\n') {
            let Some(line) = line.strip_suffix(b"\n") else { break };
            parsed_bytes += line.len() + 1;
            progress = Some(self.parse_line(as_on_screen(line)));
            if progress != Some(Progress::Printed) {
                break;
            }
        }
        self.unread = unread[parsed_bytes..].to_vec();
        progress
    }

    fn parse_line(&mut self, line: String) -> Progress {
        if let Some(report) = line.strip_prefix(&self.mark) {
            return self.parse_mark(report.trim());
        }
        self.add_output(line);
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
            ("stderr", _) => self.push_line(SECOND.to_owned()),
            ("sign", _) => self.signs.extend(Sign::parse(argument)),
            ("done", Some(code)) => return Progress::Done(code),
            // The shell's `EXIT` trap reports `exit CODE`.
            (_, code) => return Progress::Exited(code),
        }
        Progress::Printed
    }

    /// Handles a line that the command has printed.
    fn add_output(&mut self, line: String) {
        let follows_answer = mem::take(&mut self.skips_line_break);
        if follows_answer && line.is_empty() {
            return;
        }
        self.answers.note_line(&line);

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
        if let Some(Echo { audience, node }) = &self.echo {
            audience.line(node, &line);
        }
        self.lines.push(line);
    }
}

/// A random word, which no command prints by chance.
fn new_mark() -> String {
    format!("mark-{:016x}", RandomState::new().hash_one(0))
}

/// Removes the line number from an error of bash. A reader who types the command would see none.
pub(crate) fn without_line_number(line: &str) -> String {
    static PREFIX: LazyLock<Regex> =
        LazyLock::new(|| Regex::new(r"^bash: (?:eval: )?line \d+: ").expect("a constant"));
    PREFIX.replace(line, "bash: ").into_owned()
}

/// A line as a terminal leaves it: only the text after its last carriage return. Colours stay.
/// Other control characters, and the characters that [`crate::render`] reserves, are replaced.
fn as_on_screen(line: &[u8]) -> String {
    let line = String::from_utf8_lossy(line);
    let visible = line.trim_end_matches('\r').rsplit('\r').next().unwrap_or_default();
    let is_unsafe = |character: char| {
        let is_other_control = character.is_control() && !"\t\u{1b}".contains(character);
        is_other_control || VARIES.contains(&character)
    };
    colour::kept(visible).concat().replace(is_unsafe, "\u{fffd}")
}
