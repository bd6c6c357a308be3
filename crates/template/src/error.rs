//! The errors of compiling and of evaluating a template, and warnings about likely mistakes.

use thiserror::Error as ThisError;

use super::read::ROOTS;

/// Why a text is not a valid template.
#[derive(Clone, Debug, PartialEq, Eq, ThisError)]
pub enum CompileError {
    /// The text uses a variable that its [`crate::Scope`] does not have.
    #[error("unknown variable {0}")]
    UnknownVariable(String),
    /// The text is not in Jinja's syntax.
    #[error("not a valid template: {0}")]
    Syntax(String),
    /// Any other error, with its message.
    #[error("{0}")]
    Other(String),
}

impl From<String> for CompileError {
    fn from(message: String) -> Self {
        CompileError::Other(message)
    }
}

impl From<&str> for CompileError {
    fn from(message: &str) -> Self {
        CompileError::Other(message.to_owned())
    }
}

impl From<CompileError> for String {
    fn from(error: CompileError) -> Self {
        error.to_string()
    }
}

/// An error, with the line of the template that causes it.
#[derive(Clone, Debug, PartialEq, Eq, ThisError)]
#[error("{error} (template line {line})")]
pub struct AtLine<E> {
    /// The line, counted from 1.
    pub line: usize,
    /// The error.
    pub error: E,
}

/// A likely mistake in a template or an expression that compiles.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Finding {
    /// The line, counted from 1.
    pub line: usize,
    /// What is wrong, and how to correct it.
    pub message: String,
    /// Whether every evaluation fails that reaches this place.
    pub always_fails: bool,
    /// Whether the result cannot be meant, so that a new site is rejected.
    pub is_mistake: bool,
}

impl Finding {
    pub(super) fn warning(line: usize, message: &str) -> Self {
        Finding { line, message: message.to_owned(), always_fails: false, is_mistake: false }
    }

    pub(super) fn mistake(line: usize, message: &str) -> Self {
        Finding { is_mistake: true, ..Finding::warning(line, message) }
    }
}

/// Why a template has no result.
#[derive(Clone, Debug, PartialEq, Eq, ThisError)]
pub enum TemplateError {
    /// The template would insert this value into a path, but the value is not a plain file or
    /// directory name.
    #[error("the template cannot insert \"{}\" into a path: {}", .0, segment_fault(.0))]
    Segment(String),
    /// A variable in the template is undefined.
    #[error("{0} is undefined")]
    Undefined(String),
    /// The result is `omit`, which leaves a field unset.
    #[error("`omit` cannot be used here")]
    Omitted,
    /// The evaluation exceeds a limit on its work, size or depth. No single value is to blame.
    #[error("{0}")]
    Limit(String),
    /// Any other error, with its message.
    #[error("{0}")]
    Other(String),
}

impl TemplateError {
    /// Whether a value is undefined that may come from an export. The values below `me` describe
    /// this host, so they never come from an export.
    pub fn is_undefined_in_export(&self) -> bool {
        matches!(self, TemplateError::Undefined(path) if !path.starts_with("me."))
    }

    /// The undefined name, unless it belongs to this host or to the site.
    pub fn missing_from_export(&self) -> Option<&str> {
        let TemplateError::Undefined(path) = self else { return None };
        let root = path.split(['.', '[']).next()?;
        (root != "item" && !ROOTS.contains(&root)).then_some(path)
    }
}

/// Says why a template cannot insert this value into a path.
fn segment_fault(value: &str) -> &'static str {
    if value.is_empty() {
        "the value is empty"
    } else if value.split('/').any(|name| matches!(name, "." | "..")) {
        "the names `.` and `..` are not allowed"
    } else if value.starts_with('/') {
        "the value starts with a slash"
    } else if value.ends_with('/') {
        "the value ends with a slash"
    } else if value.contains("//") {
        "the value contains a double slash"
    } else if value.contains(char::REPLACEMENT_CHARACTER) {
        // The caller has replaced each control character with U+FFFD. So we cannot tell whether the
        // original character was NUL.
        "the value contains a slash or a NUL character"
    } else if value.contains('/') {
        "the value contains a slash"
    } else {
        "the value is not a valid file name"
    }
}
