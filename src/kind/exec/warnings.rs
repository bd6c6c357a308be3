//! Warnings for `exec` fields that probably do not do what the user expects.

use super::super::FieldError;
use super::super::fields::{Reader, mistake};
use crate::ident::ResourceId;
use crate::spec::Fields;

/// Each pair names two fields: a command, and the shell for that command.
const COMMANDS: [(&str, &str); 5] = [
    ("cmd", "shell"),
    ("ifcmd", "ifshell"),
    ("nifcmd", "nifshell"),
    ("donecmd", "doneshell"),
    ("watchcmd", "watchshell"),
];

/// Returns all warnings.
pub(super) fn all(id: &ResourceId, fields: &Fields) -> Vec<FieldError> {
    let reader = Reader::new(fields);
    let mut doubts = Vec::new();
    for (field, shell) in COMMANDS {
        let named = if field == "cmd" { Some(id.name()) } else { None };
        let command = reader.text(field).or(named);
        let split = reader.text(shell).is_none() && (field != "cmd" || !reader.has("args"));
        if let Some(word) = command.filter(|_| split).and_then(for_a_shell) {
            let message = format!("`{word}` in `{field}` is passed to the program as an argument");
            let help = format!("to run the command in a shell, add `{shell}: /bin/sh`");
            doubts.push(FieldError { field: Some(field), message, help: Some(help) });
        }
    }
    if let Some(path) = reader.text("creates").filter(|path| path.contains('*')) {
        let message =
            format!("`creates` does not expand patterns: it checks for a file named `{path}`");
        let help = "name one file; for a pattern use `nifcmd: ls PATTERN` with `nifshell: /bin/sh`";
        doubts.push(mistake("creates", message, help));
    }
    for (name, value) in reader.map("env") {
        if value.contains(&format!("${name}")) || value.contains(&format!("${{{name}}}")) {
            let message =
                format!("`env` sets {name} to the text `{value}`: ${name} is not expanded");
            let help = "write the whole value, or set it in the command with `shell: /bin/sh`";
            doubts.push(mistake("env", message, help));
        }
    }
    doubts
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
}
