//! Warnings for `exec` fields that probably do not do what the user expects.

use crate::kind::FieldError;
use crate::kind::fields::{Reader, mistake};
use quorate_base::ident::ResourceId;
use quorate_base::spec::Fields;
use quorate_machine::process::{USE_SCRIPT, assigned_variable, is_relative_path};

/// Each pair names two fields: a command, and the shell for that command.
const COMMANDS: [(&str, &str); 6] = [
    ("cmd", "shell"),
    ("ifcmd", "ifshell"),
    ("nifcmd", "nifshell"),
    ("donecmd", "doneshell"),
    ("undocmd", "undoshell"),
    ("watchcmd", "watchshell"),
];

/// Returns all warnings.
pub(super) fn all(id: &ResourceId, fields: &Fields) -> Vec<FieldError> {
    let reader = Reader::new(fields);
    let mut warnings = Vec::new();
    for (field, shell) in COMMANDS {
        let named = (field == "cmd" && reader.text("script").is_none()).then(|| id.name());
        let command = reader.text(field).or(named);
        if field == "cmd" && reader.text("cwd").is_none() {
            warnings.extend(command.and_then(relative_program));
        }
        let split = reader.text(shell).is_none() && (field != "cmd" || !reader.has("args"));
        if let Some(command) = command.filter(|_| split) {
            warnings.extend(without_shell(field, shell, command));
        }
        warnings.extend(reader.text(shell).and_then(|text| not_a_shell(shell, text)));
    }
    if reader.has("args")
        && reader.text("shell").is_none()
        && reader.text("cmd").is_some_and(has_option)
    {
        let message = "`args` is set, so quorate reads all of `cmd` as the name of a program";
        warnings.push(mistake("cmd", message.to_owned(), "move the options from `cmd` to `args`"));
    }
    if let Some(path) = reader.text("creates").filter(|path| path.contains('*')) {
        let message =
            format!("`creates` does not expand patterns: it checks for a file named `{path}`");
        let help = "name one file; for a pattern use `nifcmd: ls PATTERN` with `nifshell: /bin/sh`";
        warnings.push(mistake("creates", message, help));
    }
    for (name, value) in reader.map("env") {
        if value.contains(&format!("${name}")) || value.contains(&format!("${{{name}}}")) {
            let message =
                format!("`env` sets {name} to the text `{value}`: ${name} is not expanded");
            let help = "write the whole value, or set it in the command with `shell: /bin/sh`";
            warnings.push(mistake("env", message, help));
        }
    }
    warnings
}

/// The warnings for a kind that has only the fields `cmd` and `shell` of an `exec`.
pub(crate) fn command_warnings(fields: &Fields) -> Vec<FieldError> {
    let reader = Reader::new(fields);
    let Some(command) = reader.text("cmd") else { return Vec::new() };

    let mut warnings = Vec::from_iter(relative_program(command));
    match reader.text("shell") {
        Some(shell) => warnings.extend(not_a_shell("shell", shell)),
        None => warnings.extend(without_shell("cmd", "shell", command)),
    }
    warnings
}

/// Warns about the syntax of a shell in a command that is only split at white space.
fn without_shell(field: &'static str, shell: &str, command: &str) -> Vec<FieldError> {
    let mut warnings = Vec::new();
    let help = format!(
        "to run the command in a shell, add `{shell}: /bin/sh`; there, quotes keep a word as it is"
    );
    if command.trim().contains(['\n', '\r']) {
        let message =
            format!("`{field}` has several lines, which all become arguments of its first program");
        warnings.push(mistake(
            field,
            message,
            &format!("add `{shell}: /bin/sh`, or write one line"),
        ));
    } else if let Some(word) = for_a_shell(command) {
        let message = format!("`{word}` in `{field}` is passed to the program as an argument");
        warnings.push(mistake(field, message, &help));
    } else if command.contains(['"', '\'']) {
        let message = format!("the quotes in `{field}` are passed to the program as they are");
        warnings.push(mistake(field, message, &help));
    }

    warnings.extend(not_a_program(field, shell, command));
    warnings
}

/// Warns if the main command starts with a relative path. Unlike `source`, that path does not start
/// in the directory of the graph file.
fn relative_program(command: &str) -> Option<FieldError> {
    let word = command.split_whitespace().next().filter(|word| is_relative_path(word))?;
    let message = format!("`cmd` looks for `{word}` in the working directory of the agent");
    Some(mistake("cmd", message, USE_SCRIPT))
}

/// Warns if a command without a shell starts with `cd` or with an assignment such as `LANG=C`.
fn not_a_program(field: &'static str, shell: &str, command: &str) -> Option<FieldError> {
    let word = command.split_whitespace().next()?;
    let (start, instead) = match assigned_variable(word) {
        // Do not show the value, which may be secret.
        Some(name) => (format!("{name}="), "env".to_owned()),
        None if word == "cd" => {
            (word.to_owned(), field.trim_start_matches("undo").replace("cmd", "cwd"))
        }
        None => return None,
    };
    let message = format!("`{field}` starts with `{start}`, which works only in a shell");
    Some(mistake(field, message, &format!("use `{instead}` instead, or add `{shell}: /bin/sh`")))
}

/// Warns if a field such as `shell` holds a boolean or a command line instead of a program.
fn not_a_shell(field: &'static str, text: &str) -> Option<FieldError> {
    if ["true", "false", "yes", "no", "on", "off"].contains(&text.to_ascii_lowercase().as_str()) {
        let message = format!("`{field}` takes a program, so quorate runs `{text}` as the shell");
        let help = format!("write `{field}: /bin/sh` to use a shell, or remove `{field}`");
        return Some(mistake(field, message, &help));
    }
    let message = format!("`{field}` takes only the path of a shell, without options");
    let help =
        "quorate adds `-c` itself; set other options in the command, as in `set -e; COMMAND`";
    has_option(text).then(|| mistake(field, message, help))
}

/// Whether a program's name is followed by an option. A space alone may be part of a path.
fn has_option(text: &str) -> bool {
    text.split_whitespace().skip(1).any(|word| word.starts_with('-') && word != "-")
}

/// Searches the arguments of `command` for shell syntax, such as `|` or `~`. Returns the first such
/// argument.
fn for_a_shell(command: &str) -> Option<&str> {
    const SIGNS: [&str; 12] =
        [">", ">>", "<", "<<", "|", "||", "&&", "&", "2>", "2>&1", "&>", "2>>"];
    let is_meant = |word: &&str| {
        let variable = word.strip_prefix('$').and_then(|rest| rest.chars().next());
        SIGNS.contains(word)
            || *word == "~"
            || word.starts_with("~/")
            || (word.contains('*') && word.starts_with(['/', '.']))
            || [">/", ">>/", "2>/", "&>/"].iter().any(|sign| word.starts_with(sign))
            || variable.is_some_and(|c| c.is_ascii_alphabetic() || "_{(".contains(c))
    };
    command.split_whitespace().skip(1).find(is_meant)
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_base::spec::Value;

    #[test]
    fn only_shell_syntax_causes_a_warning() {
        for (command, word) in [
            ("echo ready > /f", Some(">")),
            ("echo ready >/f", Some(">/f")),
            ("a | b", Some("|")),
            ("a && b", Some("&&")),
            ("rm /tmp/*.log", Some("/tmp/*.log")),
            ("cat ~/x", Some("~/x")),
            ("echo $HOME", Some("$HOME")),
            ("find /srv -name *.log -size +1M", None),
            ("awk {print$1} /etc/passwd", None),
            ("expr 2 * 3", None),
            ("date +%s", None),
            (">", None),
        ] {
            assert_eq!(for_a_shell(command), word, "{command}");
        }
    }

    #[test]
    fn lines_and_quotes_need_a_shell_in_every_command() {
        let id = ResourceId::new("exec", "true");
        for (field, shell) in COMMANDS {
            for (command, count) in [("rm a\ncp b c\n", 1), ("grep 'a b' f", 1), ("rm a\n", 0)] {
                let mut fields = Fields::from([(field, Value::Str(command.to_owned()))]);
                assert_eq!(all(&id, &fields).len(), count, "{field}: {command}");

                fields.insert(shell, Value::Str("/bin/sh".to_owned()));
                assert_eq!(all(&id, &fields), []);
            }
        }
    }
}
