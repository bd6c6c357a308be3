//! The shells on a node.
//!
//! A shell passes each command to `eval`, and then prints a line with a random mark and the exit
//! code. It saves its state in a file that a restart of the node removes.
//!
//! The lasting shell of a node reads its commands from its input. A command that needs a terminal
//! gets a shell of its own, and travels in the environment, so that `pkill -f` does not find it.
//!
//! bash runs with `-i`, because a `.bashrc` does nothing in any other shell. It gets all text from
//! inside a sourced file, where it prints no prompts and announces no jobs.

use std::fmt::Write as _;
use std::hash::{BuildHasher as _, RandomState};
use std::sync::LazyLock;
use std::time::{Duration, Instant};

use regex::Regex;

use super::answers::Answers;
use super::single::Echo;
use super::{Cluster, curl, daemons, traps};
use crate::document::colour;
use crate::document::console::{SECOND, Stderr};
use crate::record::Sign;
use crate::record::real::VARIES;
use lab::{Attachment, COMMAND_MARK, Next, Process};

/// Sets `$s` to the best shell of a node.
const CHOOSE: &str = "s=sh; command -v bash >/dev/null && s=bash";

/// Starts `$s` for the text in `QUORATE_BLOCK`. An interactive bash first complains that it has no
/// job control, so its errors are lost until [`PREAMBLE`]. The number is one that no page uses.
const RUN_BLOCK: &str = r#"case $s in
*bash) exec $s --norc -i -c '. /dev/fd/47 47<<<"$QUORATE_BLOCK"' 2>/dev/null;;
*) exec $s -c 'eval "$QUORATE_BLOCK"';;
esac"#;
/// The start of that text.
const PREAMBLE: &str = "exec 2>&1; unset QUORATE_BLOCK HISTFILE; [ -z \"${BASH-}\" ] || set +mH; ";

/// The rest of it for a lasting shell, which runs each text up to a null byte. After `set -x`, this
/// loop must not show. Other shells than bash read their input as they are, and skip those bytes.
const READ_INPUT: &str = r#"[ -n "${BASH-}" ] || exec $0
while { IFS= read -r -d '' __text; } 2>/dev/null; do
{ eval "$__text" 2>&47 47>&-; } 47>&2 2>/dev/null; done"#;

/// Reads the files that bash reads when its user logs in. `/etc/profile` is left out, because it
/// would replace the `PATH` of the image.
const LOG_IN: &str = "[ -z \"${BASH-}\" ] || { export SHELL=$BASH; \
    for __file in /etc/bash.bashrc /etc/profile.d/*.sh; do [ ! -r $__file ] || . $__file; done; \
    for __file in ~/.bash_profile ~/.bash_login ~/.profile; do \
    [ ! -r $__file ] || { . $__file; break; }; done; } </dev/null >/dev/null";

/// What a shell has to do.
#[derive(Clone, Debug, Default)]
pub(crate) struct Script {
    /// Each command with its expected exit code. After another code, the shell runs no more.
    pub(crate) commands: Vec<(String, Option<i64>)>,
    pub(crate) stderr: Stderr,
    /// The width and height of the shell's terminal, if it has one.
    pub(crate) terminal: Option<(u16, u16)>,
    /// The file with the state that the shell starts from.
    pub(crate) restore: Option<String>,
    /// The file in which the shell saves its state.
    pub(crate) save: Option<String>,
    /// Whether another shell goes on with the block, and so needs all variables and functions.
    pub(crate) is_continued: bool,
    /// The value of `$?` for the first command.
    pub(crate) last_exit: i64,
    /// Whether programs must not redraw the lines of the terminal.
    pub(crate) is_dumb: bool,
    /// Whether the terminal shows what is typed.
    pub(crate) has_echo: bool,
    /// What to type when the commands ask.
    pub(crate) answers: Vec<String>,
    /// Another user than root.
    pub(crate) user: Option<String>,
    /// Whether the shell reports what happens inside each command; see [`traps`].
    pub(crate) is_watched: bool,
}

impl Script {
    /// The text for the shell. It is one line, so that the shell's messages count from line 1.
    fn text(&self, mark: &str) -> String {
        let mut text = String::from(PREAMBLE);
        for number in 0..self.commands.len() {
            let name = format!("QUORATE_COMMAND_{number}");
            let _ok = write!(text, "__command_{number}=${name}; unset {name}; ");
        }
        text.push_str(&start(self.restore.as_deref(), self.user.as_deref(), mark));
        let _ok = write!(text, "; __code={}", self.last_exit);
        if self.is_watched {
            let _ok = write!(text, "; {}", traps::install());
        } else {
            let _ok = write!(text, "; {}", curl::open_notes());
        }
        for (number, (command, expected)) in self.commands.iter().enumerate() {
            let save = self.save.as_ref().filter(|_| number + 1 == self.commands.len());
            let save = save.map_or_default(|file| {
                if self.is_continued {
                    return copy_state(file);
                }
                format!("unset {COMMAND_MARK} SHLVL TERM; export PWD; export -p >|{file};")
            });
            let stop = expected.map_or_default(|code| format!("[ $__code = {code} ] || exit;"));
            let (depth, save) = match self.is_watched {
                true => {
                    (traps::depth(command), format!("{} {} {save}", traps::REPORT, daemons::REPORT))
                }
                false => (String::new(), save),
            };
            let save = format!("{} {save}", curl::REPORT);
            let command = format!("{}\"$__command_{number}\"", traps::replay(command));
            let _ok = write!(text, "; {depth}{}", run(&command, self.stderr, &save, &stop));
        }
        text
    }

    /// The script that starts the shell.
    fn launcher(&self) -> String {
        let reaper = if self.is_watched { daemons::below_reaper() } else { ":".to_owned() };
        match self.terminal {
            Some((width, height)) => {
                let echo = if self.has_echo { "echo" } else { "-echo" };
                format!("{CHOOSE}; stty cols {width} rows {height} {echo}; {RUN_BLOCK}")
            }
            // A command that ends with `&` may print after the runner has stopped reading. The
            // second `cat` then takes its output, or it would die of a broken pipe.
            None => format!(
                "{CHOOSE}; {reaper}; \
                 ({RUN_BLOCK}) 2>&1 </dev/null | {{ cat; exec cat >/dev/null; }} 2>/dev/null"
            ),
        }
    }
}

/// Shell text that prepares a shell for [`run`].
fn start(state: Option<&str>, user: Option<&str>, mark: &str) -> String {
    // The trap lets the shell survive Ctrl-C, so that it can report the command's exit code.
    format!(
        "{}; {}; __status() {{ return $1; }}; \
         trap : INT TERM; trap '__mark exit $?' EXIT; __code=0; __mark pid $$",
        restore(state, user),
        define_mark(mark)
    )
}

fn define_mark(mark: &str) -> String {
    format!("__mark() {{ printf '\\n{mark} %s\\n' \"$*\"; }}")
}

/// Shell text that runs a quoted command, then `before`, prints the mark, and runs `after`.
fn run(command: &str, stderr: Stderr, before: &str, after: &str) -> String {
    let (prepare, redirect, errors) = match stderr {
        Stderr::Join => ("", "", ""),
        Stderr::Drop => ("", " 2>/dev/null", ""),
        Stderr::Split => (
            "__errors=$(mktemp); ",
            " 2>\"$__errors\"",
            "[ ! -s \"$__errors\" ] || { __mark stderr; cat \"$__errors\"; }; rm \"$__errors\";",
        ),
    };
    // `set -x` must not show the lines in braces.
    format!(
        "{prepare}{{ __old=$__code __code=; \
         __status $__old \"${{__last-}}\" && : \"${{__last-}}\"; }} 2>/dev/null; \
         command eval {command}{redirect}; \
         {{ __code=${{__code:-$?}}; {errors} {before} __mark done $__code; {after} }} 2>/dev/null"
    )
}

/// A command that saves the directory, variables, functions and aliases of its shell in `file`.
/// It leaves out the runner's own variables, which would replace the commands of the next shell.
fn copy_state(file: &str) -> String {
    format!(
        "(set +eux; unset IFS {COMMAND_MARK} SHLVL TERM COLUMNS; \
         [ \"$BASH\" ] || {{ unset $(set | sed -n '/^__[a-z_0-9]*=/s/=.*//p'); \
         set | sed /^PPID=/d; export -p; exit; }}; \
         trap - DEBUG ERR EXIT; for __name in $(compgen -v); do case $__name in \
         BASH*|*RANDOM|SECONDS|LINENO|GROUPS|DIRSTACK|PIPESTATUS|_|__*) ;; \
         *) declare -p $__name;; esac; done; \
         shopt -p extglob expand_aliases; shopt -po pipefail; declare -f; \
         alias -p; :) >|{file} || :;"
    )
}

/// Shell text that gives a shell the state in `file`, or that of a new node if the file is gone.
fn restore(file: Option<&str>, user: Option<&str>) -> String {
    let home = user.map_or("cd /root".to_owned(), |user| {
        format!("HOME=~{user}; export HOME USER={user} LOGNAME={user}; cd || cd /")
    });
    let state = match file {
        Some(file) => format!("if [ -f {file} ]; then . {file}; cd \"$PWD\"; else {LOG_IN}; fi"),
        None => LOG_IN.to_owned(),
    };
    format!("{{ {home}; {state}; }} 2>/dev/null")
}

/// A script that opens an interactive shell with the state in `file`.
pub(crate) fn interactive(file: Option<&str>, user: Option<&str>) -> String {
    let state = restore(file, user);
    // Only the start file of bash can bring back functions, and variables that are not exported.
    let start = lab::quoted(&format!("[ ! -f ~/.bashrc ] || . ~/.bashrc; {state}"));
    let bash = lab::quoted(&format!("exec bash --rcfile <(printf %s {start})"));
    let other = lab::quoted(&format!("{state}; exec sh"));
    let script = format!("{CHOOSE}; [ $s = sh ] || exec bash -c {bash}; exec sh -c {other}");
    match user {
        Some(user) => {
            format!("exec su -s /bin/sh {user} --session-command {}", lab::quoted(&script))
        }
        None => script,
    }
}

/// How a command has ended on one node.
#[derive(Clone, Debug)]
pub(crate) struct Ended {
    pub(crate) end: Progress,
    pub(crate) lines: Vec<String>,
    pub(crate) signs: Vec<Sign>,
}

impl Ended {
    pub(crate) fn new(end: Progress, lines: Vec<String>) -> Ended {
        Ended { end, lines, signs: Vec::new() }
    }
}

/// The end of a wait for output.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Progress {
    /// More lines have arrived.
    Printed,
    /// The command has ended with this exit code.
    Done(i64),
    /// The shell has ended before the command, with this exit code if it is known.
    Exited(Option<i64>),
    /// The command has printed more than the runner keeps.
    TooMuch,
    /// The time is over.
    Late,
}

/// A running shell.
pub(crate) struct Session {
    process: Process,
    mark: String,
    /// Output whose line is not complete or not read yet.
    unread: Vec<u8>,
    /// The lines of the current command. They keep their colours.
    pub(crate) lines: Vec<String>,
    /// What the traps have seen during the current command.
    pub(crate) signs: Vec<Sign>,
    /// The last lines that the jobs of a lasting shell have printed between its commands.
    pub(crate) between: Vec<String>,
    /// Whether the last line was empty. That line is held back, because each mark starts with a
    /// line break.
    has_blank: bool,
    /// The shell's process ID in the node.
    pub(crate) pid: Option<i64>,
    /// When the shell has told it.
    started: Option<Instant>,
    /// The end of the command, if only [`Session::peek`] has seen it.
    end: Option<Progress>,
    /// Also gets each line, as soon as it is read.
    pub(super) echo: Option<Echo>,
    pub(super) answers: Answers,
    /// Whether the terminal shows what is typed.
    has_echo: bool,
    /// Whether a question was ended here, so that the program's own line break would be a second.
    skips_line_break: bool,
}

impl Session {
    /// Starts a shell in a node.
    pub(crate) fn start(
        cluster: &dyn Cluster,
        node: &str,
        script: &Script,
    ) -> anyhow::Result<Session> {
        let mark = new_mark();
        let mut variables = vec![format!("QUORATE_BLOCK={}", script.text(&mark))];
        let commands = script.commands.iter().enumerate();
        for (at, (text, _)) in commands {
            let text = if script.is_watched { &traps::completed(text) } else { text };
            variables.push(format!("QUORATE_COMMAND_{at}={text}"));
        }
        let term = if script.is_dumb { "TERM=dumb" } else { "TERM=xterm-256color" };
        variables.push(script.terminal.map_or("COLUMNS=80", |_| term).to_owned());
        let (has_terminal, user) = (script.terminal.is_some(), script.user.as_deref());
        let attachment = Attachment { has_terminal, has_input: false, user };
        let process = cluster.spawn(node, &script.launcher(), &variables, attachment)?;
        let answers = Answers::new(&script.answers);
        Ok(Session { answers, has_echo: script.has_echo, ..Session::of(process, mark) })
    }

    /// Starts a shell that waits for [`Session::enter`], with the state in a file.
    pub(crate) fn lasting(
        cluster: &dyn Cluster,
        node: &str,
        user: Option<&str>,
        state: Option<&str>,
    ) -> anyhow::Result<Session> {
        let attachment = Attachment { has_terminal: false, has_input: true, user };
        let launcher = format!("{CHOOSE}; {}; {RUN_BLOCK}", daemons::below_reaper());
        let block = format!("QUORATE_BLOCK={PREAMBLE}{READ_INPUT}");
        let variables = ["COLUMNS=80", "USER=root", "LOGNAME=root", &block].map(str::to_owned);
        let mut shell =
            Session::of(cluster.spawn(node, &launcher, &variables, attachment)?, new_mark());
        let (start, traps) = (start(state, user, &shell.mark), traps::install());
        shell.send(&format!("{start}; {traps}"));
        Ok(shell)
    }

    fn of(process: Process, mark: String) -> Session {
        let (unread, lines, signs, between, pid, started, end) = Default::default();
        Session {
            process,
            mark,
            unread,
            lines,
            signs,
            between,
            has_blank: false,
            echo: None,
            answers: Answers::default(),
            has_echo: false,
            skips_line_break: false,
            pid,
            started,
            end,
        }
    }

    /// Gives a lasting shell its next command. It then saves its state in the file `save`.
    pub(crate) fn enter(&mut self, command: &str, stderr: Stderr, save: &str) {
        self.set_aside();
        let text = lab::quoted(&traps::completed(command));
        let quoted = format!("{}{text} </dev/null", traps::replay(command));
        let before = [traps::REPORT, daemons::REPORT, curl::REPORT, &copy_state(save)].join(" ");
        self.send(&format!("{}{}", traps::depth(command), run(&quoted, stderr, &before, "")));
    }

    /// Lets a lasting shell go on from the state and the exit code that another shell has left.
    pub(crate) fn take_over(&mut self, state: Option<&str>, user: Option<&str>, last_exit: i64) {
        // The state has the other shell's functions, among them the one that prints its mark.
        let (state, mark) = (restore(state, user), define_mark(&self.mark));
        self.send(&format!("{state} || :; {mark}; __code={last_exit}"));
    }

    /// Moves what the jobs of a lasting shell have printed since its last command to `between`.
    pub(crate) fn set_aside(&mut self) {
        const LINES_MAX: usize = 10_000;
        if self.pid.is_some() && self.peek(Instant::now()).is_none() {
            self.between.append(&mut self.lines);
            self.between.drain(..self.between.len().saturating_sub(LINES_MAX));
        }
    }

    /// Asks a lasting shell for the exit code of a job that has ended.
    pub(crate) fn exit_of_job(&mut self, pid: i64, until: Instant) -> Option<i64> {
        self.set_aside();
        self.send(&format!("{{ wait {pid} && :; __mark done $?; }} 2>/dev/null"));
        let Ended { end: Progress::Done(code), mut lines, .. } = self.finish(until) else {
            return None;
        };
        self.between.append(&mut lines);
        Some(code)
    }

    /// Kills the shell and all that it has started.
    pub(crate) fn kill(&mut self) {
        self.process.kill();
    }

    /// Waits until more lines have arrived or the command has ended, but not beyond `until`.
    pub(crate) fn wait(&mut self, until: Instant) -> Progress {
        let mut progress = self.end.take().or_else(|| self.read_lines());
        while progress.is_none() {
            let Some(left) = until.checked_duration_since(Instant::now()) else { break };
            progress = self.receive(left);
        }
        progress.unwrap_or(Progress::Late)
    }

    /// Reads one piece of output. `None` if it completes no line.
    fn receive(&mut self, limit: Duration) -> Option<Progress> {
        let due = self.answer_due_after().filter(|silence| *silence < limit);
        match self.process.next(due.unwrap_or(limit)) {
            Next::Bytes(bytes) => {
                let has_line = bytes.contains(&b'\n');
                self.unread.extend(bytes);
                if has_line { self.read_lines() } else { None }
            }
            Next::TooMuch => Some(Progress::TooMuch),
            Next::Ended => Some(Progress::Exited(None)),
            Next::Late if due.is_some() => self.answer(),
            Next::Late => Some(Progress::Late),
        }
    }

    /// The text before the cursor.
    fn unfinished(&self) -> String {
        colour::plain(&on_screen(&self.unread))
    }

    fn answer_due_after(&self) -> Option<Duration> {
        if self.answers.left.is_empty() {
            return None;
        }
        self.answers.due_after(&self.unfinished())
    }

    /// Types the next answer. Without an echo, nothing else would end the line of its question.
    fn answer(&mut self) -> Option<Progress> {
        let answer = self.answers.take(&self.unfinished())?;
        self.type_in(&format!("{answer}\n"));
        if !self.has_echo {
            self.unread.push(b'\n');
            self.read_lines();
            self.skips_line_break = true;
        }
        None
    }

    /// Reads all that arrives before `until`. Returns the end of the command, and keeps it for the
    /// next wait.
    pub(crate) fn peek(&mut self, until: Instant) -> Option<Progress> {
        while self.end.is_none() {
            match self.receive(until.saturating_duration_since(Instant::now())) {
                Some(Progress::Late) => break,
                progress => self.end = progress.filter(|it| *it != Progress::Printed),
            }
        }
        self.end
    }

    /// Waits until the line without an end is a prompt, and drops it. Otherwise returns what has
    /// happened instead.
    pub(crate) fn wait_for_prompt(
        &mut self,
        is_prompt: &dyn Fn(&str) -> bool,
        until: Instant,
    ) -> Option<Progress> {
        const PROMPT_MAX: usize = 4096;
        while self.unread.len() > PROMPT_MAX || !is_prompt(&self.unfinished()) {
            match self.receive(until.saturating_duration_since(Instant::now())) {
                None | Some(Progress::Printed) => {}
                end => {
                    self.end = end;
                    self.lines = self.finish(until).lines;
                    return end;
                }
            }
        }
        self.unread.clear();
        None
    }

    /// Waits until the command has ended, but not beyond `until`. Returns its lines too.
    pub(crate) fn finish(&mut self, until: Instant) -> Ended {
        let mut progress = self.wait(until);
        while progress == Progress::Printed {
            progress = self.wait(until);
        }
        if matches!(progress, Progress::Late | Progress::TooMuch) {
            self.process.kill();
            // The last line may be a question that nobody answers.
            let last = Some(std::mem::take(&mut self.unread)).filter(|line| !line.is_empty());
            self.lines.extend(last.map(|line| on_screen(&line)));
        }
        let (lines, signs) = (std::mem::take(&mut self.lines), std::mem::take(&mut self.signs));
        Ended { end: progress, lines, signs }
    }

    /// Waits until the shell has started its first command, but not beyond `until`.
    pub(crate) fn wait_for_start(&mut self, until: Instant) -> Option<Instant> {
        while self.pid.is_none() && self.end.is_none() && Instant::now() < until {
            self.end = Some(self.wait(until))
                .filter(|it| !matches!(it, Progress::Printed | Progress::Late));
        }
        self.started
    }

    pub(crate) fn type_in(&mut self, text: &str) {
        self.process.type_in(text);
    }

    /// Lets a lasting shell run a text.
    fn send(&mut self, text: &str) {
        self.type_in(&format!("{text}\n\0"));
    }

    /// Reads the complete lines up to the end of the command.
    fn read_lines(&mut self) -> Option<Progress> {
        let unread = std::mem::take(&mut self.unread);
        let mut progress = None;
        let mut done = 0;
        for line in unread.split_inclusive(|byte| *byte == b'\n') {
            let Some(line) = line.strip_suffix(b"\n") else { break };
            done += line.len() + 1;
            progress = Some(self.read(on_screen(line)));
            if progress.is_some_and(|progress| progress != Progress::Printed) {
                break;
            }
        }
        self.unread = unread[done..].to_vec();
        progress
    }

    fn add(&mut self, line: String) {
        if let Some(Echo { audience, node }) = &self.echo {
            audience.line(node, &line);
        }
        self.lines.push(line);
    }

    fn read(&mut self, line: String) -> Progress {
        let Some(words) = line.strip_prefix(&self.mark) else {
            if std::mem::take(&mut self.skips_line_break) && line.is_empty() {
                return Progress::Printed;
            }
            self.answers.note_line(&line);
            let had_blank = std::mem::replace(&mut self.has_blank, line.is_empty());
            if had_blank {
                self.add(String::new());
            }
            if !line.is_empty() {
                self.add(line);
            }
            return Progress::Printed;
        };
        self.has_blank = false;
        let (word, number) = words.trim().split_once(' ').unwrap_or((words.trim(), ""));
        match (word, number.parse().ok()) {
            ("pid", pid) => (self.pid, self.started) = (pid, Some(Instant::now())),
            ("stderr", _) => self.add(SECOND.to_owned()),
            ("sign", _) => self.signs.extend(Sign::parse(number)),
            ("done", Some(code)) => return Progress::Done(code),
            (_, code) => return Progress::Exited(code),
        }
        Progress::Printed
    }
}

fn new_mark() -> String {
    format!("mark-{:016x}", RandomState::new().hash_one(0))
}

/// A message of the shell as a reader gets it, who has no script with line numbers.
pub(crate) fn as_interactive(line: &str) -> String {
    static PLACE: LazyLock<Regex> =
        LazyLock::new(|| Regex::new(r"^bash: (?:eval: )?line \d+: ").expect("a constant"));
    PLACE.replace(line, "bash: ").into_owned()
}

/// A line as a terminal leaves it: only the text after its last carriage return. Colours stay.
/// Other control characters, and the marks of [`crate::render`], are replaced.
fn on_screen(line: &[u8]) -> String {
    let line = String::from_utf8_lossy(line);
    let last = line.trim_end_matches('\r').rsplit('\r').next().unwrap_or_default();
    let is_unsafe = |c: char| (c.is_control() && !"\t\u{1b}".contains(c)) || VARIES.contains(&c);
    colour::kept(last).concat().replace(is_unsafe, "\u{fffd}")
}
