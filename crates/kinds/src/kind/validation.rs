//! The field `validate`, as the kinds see it.

use std::io;
use std::path::Path;

use super::fields::{mistake, text};
use super::{FieldError, VALIDATE};
use quorate_base::spec::Fields;
use quorate_machine::confine::ConfinedPath;

/// Stands for the file to judge.
pub(crate) const PLACE: &str = "%s";

/// Splits a command into words. Quotes keep a word together, as in Ansible's `validate`.
pub(crate) fn words(command: &str) -> Option<Vec<String>> {
    shlex::split(command).filter(|words| !words.is_empty() && !command.contains('\0'))
}

/// What a resource with the field changes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Changes {
    /// The content of one file.
    Content,
    /// One path, but not its content.
    Path,
    Tree,
}

/// Finds the mistake in the field.
pub(crate) fn check(fields: &Fields, changes: Changes) -> Option<FieldError> {
    let command = text(fields, VALIDATE)?;
    let is_operator = |word: &String| {
        ["|", "||", "&&", ";", "<"].contains(&&**word)
            || word.trim_start_matches('2').starts_with('>')
    };
    let (problem, help) = match words(command) {
        None => ("has no program, or an open quote", "write a command such as `nginx -t`"),
        Some(words) if words.iter().any(is_operator) => {
            ("runs without a shell", "write `sh -c 'COMMANDS'`, or name a script")
        }
        _ if changes == Changes::Tree => {
            ("cannot be used with `recurse` or `purge`", "declare the files with `for_each`")
        }
        _ if command.contains(PLACE) && changes == Changes::Path => {
            ("has `%s`, but the resource writes no content", "name the file instead of `%s`")
        }
        _ => return None,
    };
    Some(mistake(VALIDATE, format!("`validate` {problem}"), help))
}

/// Lets the command in `validate` judge the changes of one run.
pub trait Validation: Send + Sync {
    /// With `%s`, judges the file `temporary` that is about to replace `target`. This blocks.
    fn judge(&self, target: &Path, temporary: &Path) -> io::Result<()>;

    /// Without `%s`, saves the state of a path before it changes. `new` is its next token, if the
    /// content changes.
    fn stage(&self, at: ConfinedPath<'_>, new: Option<&str>) -> Result<(), String>;

    /// Calls `then` as soon as the changes so far are sure to stay.
    fn on_accept(&self, then: Box<dyn FnOnce() + Send>);
}
