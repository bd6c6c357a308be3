//! Talks to one shell on a node: starts it, types into it, and reads its output line by line.
//!
//! The runner has two kinds of [`Session`]. A node's *lasting shell* stays open for the whole page,
//! and gets one command at a time. Other shells run a fixed [`Script`] and exit, for example when a
//! command needs a terminal.
//!
//! Both kinds print *marks* between the lines of their commands: lines that start with a random
//! word, and report an event such as a command's exit code. [`OutputParser`] separates them from
//! the output. The runner then masks that output, and passes it to the judge.

use std::hash::{BuildHasher as _, RandomState};
use std::mem;
use std::sync::LazyLock;
use std::time::{Duration, Instant};

use regex::Regex;

use super::answers::Answers;
use super::ending::{Ended, Progress};
use super::output_parser::OutputParser;
use super::script::{self, Script};
use super::{Cluster, traps};
use crate::document::console::Stderr;
use lab::{Attachment, Next, Process};

/// How many lines [`Session::job_output`] keeps.
const JOB_LINES_MAX: usize = 10_000;

/// A running shell.
pub(crate) struct Session {
    process: Process,
    /// The lines and marks that the shell has printed.
    pub(super) output: OutputParser,
    /// The last lines that background jobs (`COMMAND &`) have printed while no command was running.
    pub(crate) job_output: Vec<String>,
    /// How the command has ended, if that was noticed before [`Session::wait`] could return it.
    pending_end: Option<Progress>,
    /// The replies to type when a command asks a question.
    pub(super) answers: Answers,
    /// Whether the terminal shows what is typed.
    terminal_echoes: bool,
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
        Ok(Session { answers, terminal_echoes: script.has_echo, ..Session::new(process, mark) })
    }

    /// Starts a lasting shell, which waits for [`Session::send_command`]. It first restores the
    /// directory, variables and functions that an earlier shell has saved in `state_file`.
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
        let preparation = script::start(state_file, user, &shell.output.mark);
        shell.send(&format!("{preparation}; {}", traps::install()));
        Ok(shell)
    }

    fn new(process: Process, mark: String) -> Session {
        Session {
            process,
            output: OutputParser::new(mark),
            job_output: Vec::new(),
            pending_end: None,
            answers: Answers::default(),
            terminal_echoes: false,
        }
    }

    /// Gives a lasting shell its next command. The shell then saves its state in `state_file`.
    pub(crate) fn send_command(&mut self, command: &str, stderr: Stderr, state_file: &str) {
        self.stash_job_output();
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
        let define_mark = script::define_mark(&self.output.mark);
        self.send(&format!("{restore} || :; {define_mark}; __code={last_exit}"));
    }

    /// Moves the output of a lasting shell's jobs to `job_output`, so that it does not count as the
    /// output of the next command.
    pub(crate) fn stash_job_output(&mut self) {
        let has_started = self.output.pid.is_some();
        if has_started && self.poll_end(Instant::now()).is_none() {
            self.job_output.append(&mut self.output.lines);
            self.job_output.drain(..self.job_output.len().saturating_sub(JOB_LINES_MAX));
        }
    }

    /// Asks a lasting shell for the exit code of a job that has exited.
    pub(crate) fn exit_of_job(&mut self, pid: i64, deadline: Instant) -> Option<i64> {
        self.stash_job_output();
        // The shell function `__mark` prints a mark, here with the exit code of `wait`.
        self.send(&format!("{{ wait {pid} && :; __mark done $?; }} 2>/dev/null"));
        let Ended { end: Progress::Done(code), mut lines, .. } = self.finish(deadline) else {
            return None;
        };
        self.job_output.append(&mut lines);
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
        self.collect_output(end)
    }

    /// Takes the output of a command. First kills the command if it has exceeded a limit.
    fn collect_output(&mut self, end: Progress) -> Ended {
        if matches!(end, Progress::Late | Progress::TooMuch) {
            self.process.kill();
            // The last line may be a question that nobody answers.
            self.output.flush_unfinished_line();
        }
        let lines = mem::take(&mut self.output.lines);
        let trap_events = mem::take(&mut self.output.trap_events);
        Ended { end, lines, trap_events }
    }

    /// Waits until more lines have arrived, or the command has ended.
    pub(crate) fn wait(&mut self, deadline: Instant) -> Progress {
        if let Some(end) = self.pending_end.take() {
            return end;
        }
        if let Some(progress) = self.output.parse_complete_lines(&mut self.answers) {
            return progress;
        }
        while let Some(time_left) = deadline.checked_duration_since(Instant::now()) {
            if let Received::Progress(progress) = self.receive(time_left) {
                return progress;
            }
        }
        Progress::Late
    }

    /// Reads all output that arrives before the deadline. Returns how the command has ended, or
    /// `None` if it still runs. The next [`Session::wait`] returns the same end.
    pub(crate) fn poll_end(&mut self, deadline: Instant) -> Option<Progress> {
        while self.pending_end.is_none() {
            match self.receive(deadline.saturating_duration_since(Instant::now())) {
                Received::NoFullLine | Received::Progress(Progress::Printed) => {}
                Received::Progress(Progress::Late) => break,
                Received::Progress(end) => self.pending_end = Some(end),
            }
        }
        self.pending_end
    }

    /// Waits until a program shows its prompt, and drops that prompt from the output. Fails if the
    /// program exits or exceeds a limit first. Its lines then stay in `output`.
    pub(crate) fn wait_for_prompt(
        &mut self,
        is_prompt: &dyn Fn(&str) -> bool,
        deadline: Instant,
    ) -> Result<(), Progress> {
        while !self.output.is_at_prompt(is_prompt) {
            match self.receive(deadline.saturating_duration_since(Instant::now())) {
                Received::NoFullLine | Received::Progress(Progress::Printed) => {}
                Received::Progress(end) => {
                    // The caller learns of the end here, so no later wait must report it again.
                    self.pending_end = None;
                    self.output.lines = self.collect_output(end).lines;
                    return Err(end);
                }
            }
        }
        self.output.discard_unfinished_line();
        Ok(())
    }

    /// Waits until the shell has started its first command, and returns when it did.
    pub(crate) fn wait_for_start(&mut self, deadline: Instant) -> Option<Instant> {
        while self.output.pid.is_none() && self.pending_end.is_none() && Instant::now() < deadline {
            match self.wait(deadline) {
                Progress::Printed | Progress::Late => {}
                end => self.pending_end = Some(end),
            }
        }
        self.output.started
    }

    /// Reads one piece of output, or answers a question.
    fn receive(&mut self, timeout: Duration) -> Received {
        // A command that falls silent may be asking a question, so wake up in time to answer it.
        let answer_delay = self.answer_delay().filter(|delay| *delay < timeout);
        match self.process.next(answer_delay.unwrap_or(timeout)) {
            Next::Bytes(bytes) => match self.output.feed(&bytes, &mut self.answers) {
                Some(progress) => Received::Progress(progress),
                None => Received::NoFullLine,
            },
            Next::TooMuch => Received::Progress(Progress::TooMuch),
            Next::Ended => Received::Progress(Progress::Exited(None)),
            Next::Late if answer_delay.is_some() => {
                self.type_next_answer();
                Received::NoFullLine
            }
            Next::Late => Received::Progress(Progress::Late),
        }
    }

    /// How long the command must be silent before the next answer is typed.
    fn answer_delay(&self) -> Option<Duration> {
        if self.answers.left.is_empty() {
            return None;
        }
        self.answers.due_after(&self.output.unfinished_line())
    }

    fn type_next_answer(&mut self) {
        let Some(answer) = self.answers.take(&self.output.unfinished_line()) else { return };
        self.type_in(&format!("{answer}\n"));

        // Without an echo, nothing else would end the line of the question.
        if !self.terminal_echoes {
            self.output.complete_question_line(&mut self.answers);
        }
    }
}

/// The result of one read from the shell.
enum Received {
    /// There is nothing to report yet, so the caller reads on.
    NoFullLine,
    /// Lines have arrived, the command has ended, or it has exceeded a limit.
    Progress(Progress),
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
