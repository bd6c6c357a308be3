//! The shell that runs a block of version 2.
//!
//! One shell runs all commands of the block. It passes each to `eval`, and then prints a line with
//! a random mark and the exit code. The commands travel in the environment, so that `ps` and
//! `pkill -f` do not find them. The shell saves its directory and exported variables in a file that
//! a restart of the node removes.

use std::fmt::Write as _;
use std::hash::{BuildHasher as _, RandomState};
use std::time::Instant;

use lab::{COMMAND_MARK, Next};

use super::stage::{Process, Stage};
use crate::chapter::block::{SECOND, Stderr};
use crate::output::colour;

/// Sets `$s` to the best shell of a node.
const CHOOSE: &str = "s=sh; command -v bash >/dev/null && s=bash";

/// What a shell has to do.
#[derive(Clone, Debug)]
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
}

impl Script {
    /// The text for the shell. It is one line, so that the shell's messages count from line 1.
    fn text(&self, mark: &str) -> String {
        let mut text = String::from("unset QUORATE_BLOCK; ");
        for number in 0..self.commands.len() {
            let name = format!("QUORATE_COMMAND_{number}");
            let _ok = write!(text, "__command_{number}=${name}; unset {name}; ");
        }
        // The trap lets the shell survive Ctrl-C, so that it can report the command's exit code.
        let _ok = write!(
            text,
            "{}; __mark() {{ printf '\\n{mark} %s\\n' \"$*\"; }}; __status() {{ return $1; }}; \
             trap : INT TERM; trap '__mark exit $?' EXIT; __code=0; __mark pid $$",
            restore(self.restore.as_deref())
        );
        for (number, (_, expected)) in self.commands.iter().enumerate() {
            let run = format!(
                "{{ __status $__code && :; }} 2>/dev/null; command eval \"$__command_{number}\""
            );
            let (redirect, afterwards) = match self.stderr {
                Stderr::Join => ("", ""),
                Stderr::Drop => (" 2>/dev/null", ""),
                Stderr::Split => (
                    " 2>\"$__errors\"",
                    "[ ! -s \"$__errors\" ] || { __mark stderr; cat \"$__errors\"; }; \
                     rm \"$__errors\";",
                ),
            };
            let prepare = if self.stderr == Stderr::Split { "__errors=$(mktemp); " } else { "" };
            let save = self.save.as_ref().filter(|_| number + 1 == self.commands.len());
            let save = save.map_or_else(String::new, |file| {
                format!("unset {COMMAND_MARK} SHLVL TERM; export PWD; export -p >|{file};")
            });
            let stop =
                expected.map_or_else(String::new, |code| format!("[ $__code = {code} ] || exit;"));
            // `set -x` must not show these lines.
            let _ok = write!(
                text,
                "; {prepare}{run}{redirect}; {{ __code=$?; {afterwards} {save} \
                 __mark done $__code; {stop} }} 2>/dev/null"
            );
        }
        text
    }

    /// The script that starts the shell.
    fn launcher(&self) -> String {
        let shell = "$s -c 'eval \"$QUORATE_BLOCK\"'";
        match self.terminal {
            Some((width, height)) => {
                format!("{CHOOSE}; stty cols {width} rows {height} -echo; exec {shell}")
            }
            // A command that ends with `&` may print after the runner has stopped reading. The
            // second `cat` then takes its output, or it would die of a broken pipe.
            None => format!(
                "{CHOOSE}; {shell} 2>&1 </dev/null | {{ cat; exec cat >/dev/null; }} 2>/dev/null"
            ),
        }
    }
}

/// Shell text that gives a shell the state in `file`, or that of a new node if the file is gone.
fn restore(file: Option<&str>) -> String {
    let saved = file.map_or_else(String::new, |file| {
        format!("[ ! -f {file} ] || {{ . {file}; cd \"$PWD\"; }};")
    });
    format!("{{ cd /root; {saved} }} 2>/dev/null")
}

/// A script that opens an interactive shell with the state in `file`.
pub(crate) fn interactive(file: Option<&str>) -> String {
    let inner = lab::quoted(&format!("{}; exec \"$0\"", restore(file)));
    format!("{CHOOSE}; exec $s -c {inner} $s")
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
    process: Box<dyn Process>,
    mark: String,
    /// Output whose line is not complete or not read yet.
    unread: Vec<u8>,
    /// The lines of the current command. They keep their colours.
    pub(crate) lines: Vec<String>,
    /// Whether the last line was empty. That line is held back, because each mark starts with a
    /// line break.
    has_blank: bool,
    /// The shell's process ID in the node.
    pub(crate) pid: Option<i64>,
}

impl Session {
    /// Starts a shell in a node.
    pub(crate) fn start(stage: &dyn Stage, node: &str, script: &Script) -> anyhow::Result<Session> {
        let mark = format!("mark-{:016x}", RandomState::new().hash_one(0));
        let mut variables = vec![format!("QUORATE_BLOCK={}", script.text(&mark))];
        let commands = script.commands.iter().enumerate();
        variables.extend(commands.map(|(at, (text, _))| format!("QUORATE_COMMAND_{at}={text}")));
        variables.push(script.terminal.map_or("COLUMNS=80", |_| "TERM=xterm-256color").to_owned());
        let process =
            stage.spawn(node, &script.launcher(), &variables, script.terminal.is_some())?;
        Ok(Session {
            process,
            mark,
            unread: Vec::new(),
            lines: Vec::new(),
            has_blank: false,
            pid: None,
        })
    }

    /// Waits until more lines have arrived or the command has ended, but not beyond `until`.
    pub(crate) fn wait(&mut self, until: Instant) -> Progress {
        let mut progress = self.read_lines();
        while progress.is_none() {
            let Some(left) = until.checked_duration_since(Instant::now()) else { break };
            progress = match self.process.next(left) {
                Next::Bytes(bytes) => {
                    let has_line = bytes.contains(&b'\n');
                    self.unread.extend(bytes);
                    if has_line { self.read_lines() } else { None }
                }
                Next::TooMuch => Some(Progress::TooMuch),
                Next::Ended => Some(Progress::Exited(None)),
                Next::Late => break,
            };
        }
        progress.unwrap_or(Progress::Late)
    }

    /// Waits until the command has ended, but not beyond `until`. Returns its lines too.
    pub(crate) fn finish(&mut self, until: Instant) -> (Progress, Vec<String>) {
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
        (progress, std::mem::take(&mut self.lines))
    }

    /// Waits until the shell has started its first command, but not beyond `until`.
    pub(crate) fn wait_for_start(&mut self, until: Instant) {
        while self.pid.is_none() && self.wait(until) == Progress::Printed {}
    }

    /// Types Ctrl-C.
    pub(crate) fn interrupt(&mut self) {
        self.process.interrupt();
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

    fn read(&mut self, line: String) -> Progress {
        let Some(words) = line.strip_prefix(&self.mark) else {
            let had_blank = std::mem::replace(&mut self.has_blank, line.is_empty());
            self.lines.extend(had_blank.then(String::new));
            self.lines.extend(Some(line).filter(|line| !line.is_empty()));
            return Progress::Printed;
        };
        self.has_blank = false;
        let (word, number) = words.trim().split_once(' ').unwrap_or((words.trim(), ""));
        match (word, number.parse().ok()) {
            ("pid", pid) => self.pid = pid,
            ("stderr", _) => self.lines.push(SECOND.to_owned()),
            ("done", Some(code)) => return Progress::Done(code),
            (_, code) => return Progress::Exited(code),
        }
        Progress::Printed
    }
}

/// A line as a terminal leaves it: only the text after its last carriage return. Colours stay.
/// Other control characters, and the marks of [`crate::pages`], are replaced.
fn on_screen(line: &[u8]) -> String {
    let line = String::from_utf8_lossy(line);
    let last = line.trim_end_matches('\r').rsplit('\r').next().unwrap_or_default();
    let is_unsafe =
        |c: char| (c.is_control() && !"\t\u{1b}".contains(c)) || crate::pages::VARIES.contains(&c);
    colour::kept(last).concat().replace(is_unsafe, "\u{fffd}")
}
