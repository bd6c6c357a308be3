//! The fields of `exec`, and the settings that are built from them.
//!
//! Fields that contradict each other or have no effect are reported as errors.

use std::collections::BTreeMap;
use std::time::Duration;

use nix::sys::signal::Signal;

use super::guard::Equals;
use super::{Fallback, Settings};
use crate::kind::fields::Reader;
use crate::kind::{FieldDef, FieldError, FieldType, restart_lock};
use quorate_base::ident::ResourceId;
use quorate_base::spec::Fields;
use quorate_machine::process::{Limits, Line, OUTPUT_MAX};

/// The longest `timeout` in seconds: about 136 years.
const TIMEOUT_MAX: i64 = u32::MAX as i64;

/// All fields.
pub(super) const FIELDS: &[FieldDef] = &[
    FieldDef::text(
        "cmd",
        "the command to run; it is split at white space unless `args` or `shell` is set; default: \
         the resource name",
    )
    .also_called("command job run exec"),
    FieldDef::text(
        "script",
        "a file of the site to run instead of `cmd`, and again when a deploy changes it; it must \
         be executable unless you set `shell`, and cannot use the files next to it",
    ),
    FieldDef::list("args", "arguments, passed unchanged; `cmd` is then only the program"),
    FieldDef::text(
        "shell",
        "a shell such as `/bin/sh`; the command then runs as `SHELL -c CMD` or `SHELL SCRIPT`",
    )
    .also_called("executable provider"),
    FieldDef::text("cwd", "the working directory, as an absolute path")
        .also_called("chdir dir directory workdir working_dir"),
    FieldDef::map(
        "env",
        "environment variables, in addition to the agent's own, which under systemd include \
         `HOME` and those in `/etc/default/quorate`; `QUORATE_TOKEN` is never passed on",
    )
    .also_called("environment"),
    FieldDef::seconds(
        "timeout",
        "seconds after which a command or guard and its child processes are killed; 0 means \
             no limit",
    ),
    FieldDef::text("sig", "the signal that a command gets before it is killed; default: `SIGTERM`"),
    FieldDef::text("user", "run all commands as this user (name or ID); needs root")
        .also_called("become_user runas run_as owner"),
    FieldDef::flag("supplementary_groups", "also give the commands the other groups of `user`"),
    FieldDef::text("group", "run all commands with this group (name or ID); needs root"),
    FieldDef::flag("refreshonly", "run only when another resource notifies this one"),
    FieldDef::text("ifcmd", "a guard command; `cmd` runs only if the guard exits with 0")
        .also_called("onlyif only_if"),
    FieldDef::text("ifshell", "like `shell`, for `ifcmd`"),
    FieldDef::text("ifcwd", "like `cwd`, for `ifcmd`"),
    FieldDef::text(
        "ifequals",
        "`cmd` does not run if `ifcmd` prints this text; a final line break is ignored",
    ),
    FieldDef::text("ifequals_stdout", "like `ifequals`, but only for standard output"),
    FieldDef::text("nifcmd", "a guard command; `cmd` does not run if the guard exits with 0")
        .also_called("unless not_if"),
    FieldDef::text("nifshell", "like `shell`, for `nifcmd`"),
    FieldDef::text("nifcwd", "like `cwd`, for `nifcmd`"),
    FieldDef::text(
        "creates",
        "absolute path; the command runs only if the path is missing, and runs again if the path \
         is removed",
    ),
    FieldDef::list(
        "mtimes",
        "absolute paths of files; if one was modified since the command last ran, the command \
         runs despite its guards",
    ),
    FieldDef::text(
        "donecmd",
        "a command to run after `cmd` has succeeded; if `donecmd` fails, the resource fails",
    ),
    FieldDef::text("doneshell", "like `shell`, for `donecmd`"),
    FieldDef::text("donecwd", "like `cwd`, for `donecmd`"),
    FieldDef::text("undocmd", "a command that reverses `cmd` when the resource is undone"),
    FieldDef::text("undoshell", "like `shell`, for `undocmd`"),
    FieldDef::text(
        "watchcmd",
        "a long-running command; whenever it prints a line or exits with 0, the resource runs",
    ),
    FieldDef::text("watchshell", "like `shell`, for `watchcmd`"),
    FieldDef::text("watchcwd", "like `cwd`, for `watchcmd`"),
    FieldDef::list(
        "watchfiles",
        "absolute paths; the resource runs when a path or one of its direct entries changes",
    ),
    FieldDef::text(
        "send_output",
        "the `output` that `recv` delivers until the command has run once",
    ),
    FieldDef::text("send_stdout", "like `send_output`, for `stdout`"),
    FieldDef::text("send_stderr", "like `send_output`, for `stderr`"),
    restart_lock::FIELD,
    restart_lock::MIN_UP,
];

/// The values that an `exec` can send to other resources.
pub(super) const SENDS: &[FieldDef] = &[
    FieldDef::text(
        "output",
        "standard output and standard error of the command, in the order of arrival",
    ),
    FieldDef::text("stdout", "standard output of the command"),
    FieldDef::text("stderr", "standard error of the command"),
];

/// The names of the fields that configure a secondary command, such as `ifcmd`.
struct Part {
    cmd: &'static str,
    shell: &'static str,
    cwd: &'static str,
}

const IF: Part = Part { cmd: "ifcmd", shell: "ifshell", cwd: "ifcwd" };
const NIF: Part = Part { cmd: "nifcmd", shell: "nifshell", cwd: "nifcwd" };
const DONE: Part = Part { cmd: "donecmd", shell: "doneshell", cwd: "donecwd" };
const WATCH: Part = Part { cmd: "watchcmd", shell: "watchshell", cwd: "watchcwd" };

/// Builds the settings of an `exec` from its fields. If any fields are invalid, returns all their
/// errors.
pub(super) fn build(id: &ResourceId, fields: &Fields) -> Result<Settings, Vec<FieldError>> {
    let mut reader = Reader::new(fields);
    let texts: Vec<&'static str> = FIELDS
        .iter()
        .filter(|field| field.ty == FieldType::Str && !field.name.contains("equals"))
        .filter(|field| !field.name.starts_with("send_"))
        .map(|field| field.name)
        .collect();
    reader.no_nul(&texts);
    let main = match reader.text("script") {
        Some(script) => script_line(script, &mut reader),
        None => cmd_line(reader.text("cmd").unwrap_or(id.name()), &mut reader),
    };
    let cwd = reader.absolute("cwd");
    let limits = Limits { time: timeout(&mut reader), signal: signal(&mut reader) };
    let settings = shared_settings(&mut reader);
    let guard = line(&IF, &settings, &mut reader);
    let equals = equals(&mut reader);
    let nif = line(&NIF, &settings, &mut reader);
    let creates = reader.absolute("creates");
    let mtimes = reader.absolutes("mtimes");
    let after = line(&DONE, &settings, &mut reader);
    reader.need(&["undoshell"], "undocmd");
    let undo = command(["undocmd", "undoshell"], &settings, &mut reader)
        .map(|line| Line { cwd: cwd.clone(), ..line });
    let watch = line(&WATCH, &settings, &mut reader);
    let watch_files = reader.absolutes("watchfiles");
    let fallback = Fallback {
        output: reader.raw("send_output"),
        stdout: reader.raw("send_stdout"),
        stderr: reader.raw("send_stderr"),
    };
    let refresh_only = reader.flag("refreshonly");
    restart_lock::check(&mut reader);
    reader.done(Settings {
        id: id.clone(),
        command: Line {
            program: main.program,
            args: main.args,
            script: main.script,
            cwd,
            ..settings
        },
        limits,
        refresh_only,
        guard,
        equals,
        nif,
        creates,
        mtimes,
        after,
        undo,
        watch,
        watch_files,
        fallback,
    })
}

/// Reads `timeout`.
pub(crate) fn timeout(reader: &mut Reader) -> Option<Duration> {
    let seconds = reader.number("timeout", 0..=TIMEOUT_MAX, " seconds").unwrap_or(0);
    (seconds > 0).then(|| Duration::from_secs(seconds.unsigned_abs()))
}

/// Reads `cmd` with all fields that say how it runs, for another kind that has them.
pub(crate) fn main_command(cmd: &str, reader: &mut Reader) -> Line {
    reader.no_nul(&["cmd", "shell", "cwd", "user", "group"]);
    let Line { program, args, .. } = cmd_line(cmd, reader);
    let cwd = reader.absolute("cwd");
    Line { program, args, cwd, ..shared_settings(reader) }
}

/// Reads the account and the variables, which all commands of a resource share.
fn shared_settings(reader: &mut Reader) -> Line {
    let user = reader.owned("user");
    let group = reader.owned("group");
    let supplementary_groups = reader.flag("supplementary_groups");
    if supplementary_groups {
        reader.need(&["supplementary_groups"], "user");
    }
    Line { env: env(reader), user, group, supplementary_groups, ..Line::default() }
}

/// Reads the program and the arguments of a main command that is given as `cmd`.
fn cmd_line(cmd: &str, reader: &mut Reader) -> Line {
    let line = match (reader.text("shell"), reader.list("args")) {
        (Some(shell), args) => {
            if args.is_some() {
                let message = "`args` and `shell` cannot be used together".to_owned();
                reader.refuse("args", message, "write the arguments into `cmd`");
            }
            Line::shell(shell, cmd)
        }
        (None, Some(args)) => Line { program: cmd.to_owned(), args, ..Line::default() },
        (None, None) => Line::split(cmd),
    };
    if line.program.is_empty() {
        reader.refuse("cmd", "`cmd` contains no program".to_owned(), "write the command to run");
    }
    line
}

/// Reads a main command that is given as `script`.
fn script_line(script: &str, reader: &mut Reader) -> Line {
    reader.absolute("script");
    if reader.text("cmd").is_some() {
        let message = "`cmd` and `script` cannot be used together".to_owned();
        reader.refuse("cmd", message, "remove `cmd`, and list the script's arguments in `args`");
    }
    if script.ends_with('/') {
        reader.refuse("script", "`script` names a directory".to_owned(), "name a file");
    }
    Line::script(script, reader.text("shell"), reader.list("args").unwrap_or_default())
}

/// Reads a secondary command, such as `ifcmd`. The command inherits the settings of the main
/// command, except for the working directory.
fn line(part: &Part, settings: &Line, reader: &mut Reader) -> Option<Line> {
    let cwd = reader.absolute(part.cwd);
    reader.need(&[part.shell, part.cwd], part.cmd);
    Some(Line { cwd, ..command([part.cmd, part.shell], settings, reader)? })
}

/// Reads the command in the field `name`, with the shell in the field `shell`.
pub(crate) fn command(
    [name, shell]: [&'static str; 2],
    settings: &Line,
    reader: &mut Reader,
) -> Option<Line> {
    let cmd = reader.text(name)?;
    let line = match reader.text(shell) {
        Some(shell) => Line::shell(shell, cmd),
        None => Line::split(cmd),
    };
    if line.program.is_empty() {
        let message = format!("`{name}` contains no program");
        reader.refuse(name, message, "write the command to run, or remove the field");
    }
    Some(Line { program: line.program, args: line.args, ..settings.clone() })
}

fn equals(reader: &mut Reader) -> Equals {
    reader.need(&["ifequals", "ifequals_stdout"], "ifcmd");
    for name in ["ifequals", "ifequals_stdout"] {
        if reader.raw(name).is_some_and(|text| text.len() >= OUTPUT_MAX) {
            let message = format!("`{name}` must be shorter than {OUTPUT_MAX} bytes");
            reader.refuse(name, message, "for longer text, let `ifcmd` do the comparison");
        }
    }
    Equals { output: reader.raw("ifequals"), stdout: reader.raw("ifequals_stdout") }
}

fn env(reader: &mut Reader) -> BTreeMap<String, String> {
    let env = reader.map("env");
    for (name, value) in &env {
        if name.is_empty() || name.contains(['=', '\0']) || value.contains('\0') {
            let message = format!("`env` has the invalid variable `{name}`");
            reader.refuse(
                "env",
                message,
                "a name must not be empty or contain `=`; names and values must not contain a NUL \
                 byte",
            );
        }
    }
    env
}

fn signal(reader: &mut Reader) -> Signal {
    let Some(name) = reader.text("sig") else { return Signal::SIGTERM };
    let full = if name.starts_with("SIG") { name.to_owned() } else { format!("SIG{name}") };
    full.parse().unwrap_or_else(|_| {
        let help = "write the name of a signal, for example `SIGINT`";
        reader.refuse("sig", format!("`sig` is `{name}`, which is not a signal"), help);
        Signal::SIGTERM
    })
}
