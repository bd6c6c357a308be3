//! Notices the errors of database clients, which often exit with 0 after them. Their output is
//! then the only sign.
//!
//! `accept` does not record these errors. If one is intended, the author writes a line such as
//! `ERROR: [..]`.

use std::sync::LazyLock;

use regex::Regex;

use crate::document::databases::Database;
use crate::document::syntax::Command;
use crate::document::{Block, Console, MaskedFailure, Mode, Role, Step};
use crate::record::BlockResult;

pub(super) const ADVICE: &str =
    "correct the statement; if this error is right, show it in the output, or add `lenient`";

/// An error in the output of these programs is only quoted, as from a log.
const QUOTING: [&str; 10] =
    ["cat", "tail", "head", "grep", "sed", "awk", "cut", "echo", "printf", "journalctl"];

/// The first error that the text does not show or expect, and that no event explains.
pub(super) fn masked_failure(block: &Block, seen: &BlockResult) -> Option<MaskedFailure> {
    let console = block.console()?;
    // A block that waits is meant to outlast the effect of an event.
    let may_be_cut_off = console.follows_event && console.eventually.is_none();
    let errors = unexpected(block, seen);
    let (number, error) = errors.into_iter().find(|(_, it)| !(may_be_cut_off && is_outage(it)))?;

    let text = format!("a database has answered with an error: {error}");
    let output = seen.steps[number].lines.clone();
    Some(MaskedFailure { output, ..MaskedFailure::new(console.steps[number].line, text, ADVICE) })
}

/// The errors that the text neither shows nor expects, each with the position of its step.
pub(super) fn unexpected<'s>(block: &Block, seen: &'s BlockResult) -> Vec<(usize, &'s str)> {
    let mut errors = Vec::new();
    let Some(console) = block.console().filter(|it| !allows_errors(it)) else { return errors };

    let mut command = "";
    for (number, (step, got)) in console.steps.iter().zip(&seen.steps).enumerate() {
        if step.role != Role::Typed {
            command = &step.command;
        }
        let is_server = console.mode != Mode::Run && number + 1 == console.steps.len();
        // Another exit code is either expected, or fails the block anyway.
        if step.role == Role::Output || got.exit != 0 || is_server || handles_errors(command) {
            continue;
        }

        let database = Database::of(command);
        for line in &got.lines {
            let is_error = match database {
                Some(database) => database.error.is_match(line),
                None => is_unmistakable(line) && !Command::of(command).runs_any(&QUOTING),
            };
            if is_error && !is_shown(console, step, line) {
                errors.push((number, line.as_str()));
            }
        }
    }
    errors
}

/// Whether the block has `lenient` or `exit=any`.
fn allows_errors(console: &Console) -> bool {
    let last = console.steps.iter().rfind(|step| step.role != Role::Output);
    console.is_lenient || last.is_some_and(|step| step.exit.is_none())
}

/// Whether the command tests for an error, tries again after one, or says that it may fail.
fn handles_errors(command: &str) -> bool {
    static HANDLING: LazyLock<Regex> = LazyLock::new(|| {
        let tests = r"^(?:until|if|!|while !) |&& *break\b|(?:2>&1 *\||\|&) *grep +(?:[^-]|-[^v])";
        Regex::new(&format!(r"{tests}|\| *grep .*ERR|\|\| *(?:true\b|echo |:(?:\s|;|$))"))
            .expect("a constant")
    });
    HANDLING.is_match(command)
}

/// Whether a line is an error of a database, even if a script or an alias hides the client.
fn is_unmistakable(line: &str) -> bool {
    static ERROR: LazyLock<Regex> = LazyLock::new(|| {
        Regex::new(r"^(?:(?:psql:.*:\d+: )?ERROR:  \S|ERROR \d+ \(\w{5}\)|\(error\) [A-Z]{3})")
            .expect("a constant")
    });
    ERROR.is_match(line)
}

/// Whether an error says that a server is out of reach.
fn is_outage(error: &str) -> bool {
    static OUTAGE: LazyLock<Regex> = LazyLock::new(|| {
        let signs = "(?i)\\bconnect(?:ion)?\\b|gone away|time(?:d )?out|shutting down|starting up|\
                     WSREP|CLUSTERDOWN|MASTERDOWN|NOREPLICAS|NOQUORUM|LOADING|MongoNetwork";
        Regex::new(signs).expect("a constant")
    });
    OUTAGE.is_match(error) && !error.contains("syntax")
}

/// A wildcard that would match any line shows nothing.
fn is_shown(console: &Console, step: &Step, error: &str) -> bool {
    let whole = console.steps.iter().filter(|step| step.role == Role::Output);
    whole.chain([step]).any(|step| {
        let Some(pattern) = console.pattern(&step.expected) else { return false };
        (0..step.expected.len()).any(|at| pattern.fits(at, error) && !pattern.fits(at, "?"))
    })
}
