//! Writes the shell text that a [`super::session::Session`] runs on a node.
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

use super::{curl, daemons, traps};
use crate::document::console::Stderr;
use lab::COMMAND_MARK;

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
    /// The environment of the shell, which carries the script and each of its commands.
    pub(super) fn environment(&self, mark: &str) -> Vec<String> {
        let mut variables = vec![format!("QUORATE_BLOCK={}", self.text(mark))];
        for (number, (command, _)) in self.commands.iter().enumerate() {
            let command = if self.is_watched { &traps::completed(command) } else { command };
            variables.push(format!("QUORATE_COMMAND_{number}={command}"));
        }
        let terminal = match self.terminal {
            None => "COLUMNS=80",
            Some(_) if self.is_dumb => "TERM=dumb",
            Some(_) => "TERM=xterm-256color",
        };
        variables.push(terminal.to_owned());
        variables
    }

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
            let is_last = number + 1 == self.commands.len();
            let mut save = if is_last { self.save_state() } else { String::new() };
            let mut depth = String::new();
            if self.is_watched {
                depth = traps::depth(command);
                save = format!("{} {} {save}", traps::REPORT, daemons::REPORT);
            }
            let before_mark = format!("{} {save}", curl::REPORT);
            let stop = expected.map_or_default(|code| format!("[ $__code = {code} ] || exit;"));
            let command = format!("{}\"$__command_{number}\"", traps::replay(command));
            let _ok = write!(text, "; {depth}{}", run(&command, self.stderr, &before_mark, &stop));
        }
        text
    }

    /// Shell text that saves the state after the last command, if a file is given for it.
    fn save_state(&self) -> String {
        match &self.save {
            None => String::new(),
            Some(file) if self.is_continued => copy_state(file),
            Some(file) => {
                format!("unset {COMMAND_MARK} SHLVL TERM; export PWD; export -p >|{file};")
            }
        }
    }

    /// The script that starts the shell.
    pub(super) fn launcher(&self) -> String {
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

/// The script that starts a lasting shell.
pub(super) fn lasting_launcher() -> String {
    format!("{CHOOSE}; {}; {RUN_BLOCK}", daemons::below_reaper())
}

/// The environment of a lasting shell, whose script reads the commands from its input.
pub(super) fn lasting_environment() -> [String; 4] {
    let block = format!("QUORATE_BLOCK={PREAMBLE}{READ_INPUT}");
    ["COLUMNS=80", "USER=root", "LOGNAME=root", &block].map(str::to_owned)
}

/// The input with which a lasting shell runs `command`, and then saves its state in a file.
pub(super) fn lasting_command(command: &str, stderr: Stderr, state_file: &str) -> String {
    let text = lab::quoted(&traps::completed(command));
    let quoted = format!("{}{text} </dev/null", traps::replay(command));
    let before = [traps::REPORT, daemons::REPORT, curl::REPORT, &copy_state(state_file)].join(" ");
    format!("{}{}", traps::depth(command), run(&quoted, stderr, &before, ""))
}

/// Shell text that prepares a shell for [`run`].
pub(super) fn start(state: Option<&str>, user: Option<&str>, mark: &str) -> String {
    // The trap lets the shell survive Ctrl-C, so that it can report the command's exit code.
    format!(
        "{}; {}; __status() {{ return $1; }}; \
         trap : INT TERM; trap '__mark exit $?' EXIT; __code=0; __mark pid $$",
        restore(state, user),
        define_mark(mark)
    )
}

pub(super) fn define_mark(mark: &str) -> String {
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
pub(super) fn restore(file: Option<&str>, user: Option<&str>) -> String {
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
