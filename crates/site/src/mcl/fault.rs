//! Why an expression has no value.
//!
//! `<|>` does not catch overflows, exceeded limits, type errors, or files that exist but cannot be
//! read.

use std::sync::Arc;

use super::value::{Data, Origins, Value};
use quorate_base::diag::{Diagnostic, Span};

pub(super) const TOO_MUCH: &str = "the program needs too much time or memory";

pub(super) type Outcome<T = Value> = Result<T, Fault>;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Cause {
    /// An operand is unknown. The expression around it turns this into an unknown value.
    Unknown,
    /// `<|>` catches only this.
    Missing,
    Fatal,
}

#[derive(Clone)]
pub(crate) struct Fault {
    pub(super) cause: Cause,
    /// What has decided that the expression fails.
    pub(super) origins: Origins,
    /// It is in line 0 until the innermost expression adds its place.
    pub(super) found: Arc<Diagnostic>,
}

impl Fault {
    fn new(cause: Cause, message: impl Into<String>, help: &str) -> Self {
        let found = Diagnostic::error(Span::default(), message).with_help(help).into();
        Fault { cause, origins: Origins::default(), found }
    }

    pub(super) fn unknown() -> Self {
        Fault::new(Cause::Unknown, "", "")
    }

    /// Something is not there, or a text cannot be parsed.
    pub(crate) fn missing(message: impl Into<String>) -> Self {
        Fault::new(Cause::Missing, message, "correct it, or give a default with `<|>`")
    }

    pub(crate) fn fatal(message: impl Into<String>, help: &str) -> Self {
        Fault::new(Cause::Fatal, message, help)
    }

    pub(super) fn overflow() -> Self {
        Fault::fatal("the result is not a number of 64 bits", "use smaller numbers")
    }

    pub(crate) fn too_much() -> Self {
        Fault::fatal(TOO_MUCH, "use shorter loops and strings")
    }

    /// Replaces the message.
    #[must_use]
    pub(crate) fn saying(self, found: Diagnostic) -> Self {
        Fault { found: found.into(), ..self }
    }

    #[must_use]
    pub(super) fn with(mut self, origins: &Origins) -> Self {
        self.origins.add(origins);
        self
    }

    pub(crate) fn diagnostic(&self, span: Span) -> Diagnostic {
        Diagnostic { span, ..(*self.found).clone() }
    }
}

/// Rejects a divisor of zero.
pub(in crate::mcl) fn nonzero(divisor: &Value) -> Outcome<()> {
    match divisor.data {
        Data::Int(0) | Data::Float(0.0) => Err(Fault::missing("the divisor is zero")),
        _ => Ok(()),
    }
}
