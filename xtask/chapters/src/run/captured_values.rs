//! A code block with the option `capture=` saves a value from its output. This module inserts such
//! values into later commands. A value can contain anything, so the shell must treat it as plain
//! text. For example, the shell must not run a `$(reboot)` in a value.

use std::collections::BTreeMap;

/// A command for a node's shell.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Line {
    /// Shell lines that set variables. Each line ends with a newline.
    pub before: String,
    /// The command.
    pub text: String,
}

impl Line {
    /// The assignments and the command.
    pub(crate) fn whole(self) -> String {
        self.before + &self.text
    }
}

/// Whether a value has no character that is special to a shell.
fn plain(value: &str) -> bool {
    let fine = |c: char| c.is_ascii_alphanumeric() || "_./:=@%+,-".contains(c);
    value.chars().all(fine)
}

/// The first `${NAME}` in `text` that has no value.
pub(crate) fn missing<'t>(text: &'t str, values: &BTreeMap<String, String>) -> Option<&'t str> {
    let is_name = |name: &str| name.chars().all(|c| matches!(c, 'A'..='Z' | '0'..='9' | '_'));
    let mut names = text.split("${").skip(1).filter_map(|rest| Some(rest.split_once('}')?.0));
    names.find(|name| is_name(name) && !values.contains_key(*name))
}

/// Replaces names like `${NAME}` in a command with their values. If a value has characters that are
/// special to the shell, the value is first assigned to a shell variable.
pub(crate) fn line(command: &str, values: &BTreeMap<String, String>) -> Line {
    let mut line = Line { before: String::new(), text: command.to_owned() };
    for (name, value) in values {
        let place = format!("${{{name}}}");
        if plain(value) {
            line.text = line.text.replace(&place, value);
        } else if line.text.contains(&place) {
            let raw = value;
            let value = value.replace('\'', r"'\''");
            let variable = format!("${{captured_{name}}}");
            line.text = quoted(&line.text, &place, (&value, raw), &variable);
            line.before.push_str(&format!("captured_{name}='{value}'\n"));
        }
    }
    line
}

/// Replaces each `${NAME}` in a command. The replacement depends on the shell quoting around
/// `${NAME}`:
///
/// - Between single quotes, the function inserts `value`. This argument holds the captured text
///   with its single quotes escaped.
/// - In a here-document with a quoted delimiter, the function inserts `raw`. This argument holds
///   the captured text without any escaping.
/// - Elsewhere, the function inserts `variable`. This argument holds a reference to a shell
///   variable, such as `${captured_NAME}`.
///
/// The first two cases need the text itself, because a shell does not expand variables there.
fn quoted(text: &str, name: &str, (value, raw): (&str, &str), variable: &str) -> String {
    let (mut done, mut quote, mut rest) = (String::new(), None, text);
    let mut here: Option<(String, bool)> = None;
    while let Some(first) = rest.chars().next() {
        if quote.is_none() && here.is_none() {
            here = rest.strip_prefix("<<").and_then(here_document);
        }
        if first == '\n'
            && quote.is_none()
            && let Some((end, literal)) = here.take()
        {
            let lines = rest[1..].split_inclusive('\n').take_while(|line| line.trim() != end);
            let length = 1 + lines.map(str::len).sum::<usize>();
            done.push_str(&rest[..length].replace(name, if literal { raw } else { variable }));
            rest = &rest[length..];
            continue;
        }
        if let Some(after) = rest.strip_prefix(name) {
            done.push_str(if quote == Some('\'') { value } else { variable });
            rest = after;
            continue;
        }
        let escaped = first == '\\' && quote != Some('\'');
        let length = rest.chars().take(if escaped { 2 } else { 1 }).map(char::len_utf8).sum();
        match (first, quote) {
            ('\'' | '"', None) => quote = Some(first),
            (first, Some(open)) if first == open => quote = None,
            _ => {}
        }
        done.push_str(&rest[..length]);
        rest = &rest[length..];
    }
    done
}

/// Parses the delimiter of a here-document. Also returns whether the delimiter is quoted. A quoted
/// delimiter disables expansion.
fn here_document(after: &str) -> Option<(String, bool)> {
    let word = after.trim_start_matches(['-', ' ']);
    let word = word.split(|c: char| c.is_whitespace() || ";|&<>()".contains(c)).next()?;
    let end = word.replace(['\'', '"', '\\'], "");
    let literal = end != word;
    (!end.is_empty()).then_some((end, literal))
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    fn printed(command: &str, value: &str) -> String {
        let values = BTreeMap::from([("PATH".to_owned(), value.to_owned())]);
        let line = line(command, &values);
        let script = format!("{}{}", line.before, line.text);
        let output = Command::new("sh").args(["-c", &script]).output().expect("a shell");
        assert!(output.status.success(), "{script}\n{}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).expect("text")
    }

    #[test]
    fn shell_does_not_run_captured_values() {
        let value = "$(echo ran); `echo ran` it's \"a\" \\ & b";
        for command in [
            r#"printf %s "${PATH}""#,
            r#"printf %s '${PATH}'"#,
            r#"printf %s "it's \" ""${PATH}" | sed "s/^it's \" //""#,
            "cat <<E | tr -d '\\n'\n${PATH}\nE",
            "cat <<'E' | tr -d '\\n'\n${PATH}\nE",
            "cat <<E | sed \"s/^it's //\" | tr -d '\\n'\nit's ${PATH}\nE",
        ] {
            assert_eq!(printed(command, value), value, "{command}");
        }
        assert_eq!(printed("printf %s- ${PATH}", "a b"), "a-b-");
    }

    #[test]
    fn plain_value_is_inserted_into_the_command() {
        let values = BTreeMap::from([("ID".to_owned(), "8e9e:/x-1".to_owned())]);
        let wanted = Line { before: String::new(), text: "show 8e9e:/x-1 '8e9e:/x-1'".to_owned() };
        assert_eq!(line("show ${ID} '${ID}'", &values), wanted);
    }
}
