//! What a command returns, and how that becomes its output and its exit code.

use std::borrow::Cow;
use std::io::{self, Write as _};
use std::process::ExitCode;

use serde::Serialize;

use super::EXIT_FAILED;
use super::request::document;
use quorate_base::stderr::tell;
use quorate_fleet::CommandError;

/// The result of every command.
pub(super) type CommandResult = Result<Completed, CommandError>;

/// A command that has run to its end. Its exit code can still report a problem that it has found.
#[derive(Default)]
#[must_use]
pub(super) struct Completed {
    output: Vec<u8>,
    code: u8,
}

impl Completed {
    pub(super) fn text(text: impl AsRef<str>) -> Self {
        Completed::bytes(without_high_controls(text.as_ref()).into_owned().into_bytes())
    }

    /// The content of a file, which must stay as it is.
    pub(super) fn bytes(output: Vec<u8>) -> Self {
        Completed { output, code: 0 }
    }

    pub(super) fn json(value: &impl Serialize) -> CommandResult {
        document(value).map(Completed::text)
    }

    pub(super) fn with_code(self, code: u8) -> Self {
        Completed { code, ..self }
    }

    pub(super) fn failed_if(self, has_failed: bool) -> Self {
        if has_failed { self.with_code(EXIT_FAILED) } else { self }
    }
}

/// Prints the output or the error of a command.
pub(super) fn finish(result: CommandResult) -> ExitCode {
    let error = match result {
        Ok(Completed { output, code }) => match write(&output) {
            Ok(()) => return code.into(),
            Err(error) => CommandError { code: code.max(error.code), ..error },
        },
        Err(error) => error,
    };
    if !error.sentence.is_empty() {
        tell(format_args!("error: {}\n", error.sentence));
    }
    error.code.into()
}

/// Prints a part of the output before the command goes on.
pub(super) fn print_early(text: &str) -> Result<(), CommandError> {
    write(without_high_controls(text).as_bytes())
}

/// A broken pipe, as in `quorate ... | head`, does not count as an error.
fn write(output: &[u8]) -> Result<(), CommandError> {
    match io::stdout().write_all(output) {
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
        written => written.map_err(CommandError::of("write the output")),
    }
}

/// Writes a text to standard output. JSON may contain DEL and the controls after it, which a
/// terminal obeys. Their escapes mean the same to a reader of JSON.
pub(super) fn write_stdout(text: &str) -> io::Result<()> {
    io::stdout().write_all(without_high_controls(text).as_bytes())
}

fn without_high_controls(text: &str) -> Cow<'_, str> {
    let is_control = |letter: char| ('\u{7f}'..='\u{9f}').contains(&letter);
    if !text.contains(is_control) {
        return text.into();
    }
    let escape = |letter: char| match is_control(letter) {
        true => format!("\\u{:04x}", u32::from(letter)),
        false => letter.to_string(),
    };
    text.chars().map(escape).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_keeps_its_meaning_without_raw_controls() {
        let text = "a\u{7f}\u{9b}\u{e9}";
        let json = serde_json::json!(text).to_string();
        assert_eq!(without_high_controls(&json), "\"a\\u007f\\u009b\u{e9}\"");
        assert_eq!(serde_json::from_str::<String>(&without_high_controls(&json)).unwrap(), text);
    }
}
