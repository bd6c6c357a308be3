//! The key `assert`, with which a site or a role states what it needs.
//!
//! A host that fails an assertion gets no program at all, so that nothing changes on it.

use super::declaration::{Declaration, DeclarationKind, TemplatedBody, own, structure};
use super::evaluate::{Failure, Scope};
use super::form::{Form, Shape};
use super::placed::{Walk, with_role_backtrace};
use super::reader::{Reader, find};
use crate::yaml::keys::ASSERTION_KEYS;
use crate::yaml::tree::node::{Data, Entry, Node};
use crate::yaml::{expect, habits};
use quorate_base::diag::{Diagnostic, Span};
use quorate_base::ident::shown_up_to;
use quorate_template::Work;

pub(super) const ASSERT: &str = "assert";

/// How many characters of `msg` an error shows.
const MESSAGE_MAX: usize = 500;

impl Reader<'_> {
    pub(super) fn assertion(&mut self, item: &Node) -> Option<Declaration> {
        let entries = expect::map(item, "an assertion", "with `that`", &mut self.sink)?;
        self.check_keys(entries, " in an assertion", &ASSERTION_KEYS, habits::for_declaration_key);
        let Some(that) = find(entries, "that") else {
            let found = Diagnostic::error(item.span, "an assertion needs `that`");
            self.sink.add(found.with_help("to fail whenever `if` holds, write `that: false`"));
            return None;
        };

        Some(self.declaration(DeclarationKind::Assertion, that.span, entries, |reader| {
            reader.map(item.span, own(entries), Self::assertion_key)
        }))
    }

    fn assertion_key(&mut self, Entry { key, value }: &Entry) -> Form {
        let purpose = structure(&key.text);
        match (&*key.text, &value.data) {
            ("that", Data::List(items)) => {
                let conditions = items.iter().map(|item| self.expression(item, &purpose));
                Form { span: value.span, shape: Shape::List(conditions.collect()) }
            }
            ("that", _) => self.expression(value, &purpose),
            _ => self.form(value, &purpose),
        }
    }
}

/// Fails at the first condition that does not hold, so a later one may rely on the earlier ones.
pub(super) fn check(
    templated: &TemplatedBody,
    scope: Scope<'_>,
    work: &mut Work,
) -> Result<(), Failure> {
    for condition in templated.field("that").map(Form::items).unwrap_or_default() {
        if scope.holds(condition, work)? {
            continue;
        }

        let message = templated.field("msg").map(|msg| scope.value(msg, work)).transpose()?;
        let message = match (message.and_then(|(value, _)| value), &condition.shape) {
            (Some(value), _) => value.into_text(),
            (None, Shape::Text(text)) => text.source().to_owned(),
            (None, _) => String::new(),
        };
        return Err(failed(condition.span, &message));
    }
    Ok(())
}

fn failed(span: Span, message: &str) -> Failure {
    let line = shown_up_to(&Vec::from_iter(message.split_whitespace()).join(" "), MESSAGE_MAX);
    Failure::Other(Diagnostic::error(span, format!("assertion failed: {line}")))
}

/// The errors of all assertions of a host.
pub(super) fn failures(walk: &Walk<'_>) -> Vec<Diagnostic> {
    let mut all = Vec::new();
    for placed in
        walk.placed.iter().filter(|it| matches!(it.declaration.kind, DeclarationKind::Assertion))
    {
        let errors = placed.expanded.findings.iter().filter(|found| found.is_error());
        all.extend(errors.map(|found| with_role_backtrace(walk, placed.frame, found.clone())));
    }
    all
}
