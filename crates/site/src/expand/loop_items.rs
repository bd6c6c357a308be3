//! Evaluates the list or map of `for_each`.

use std::sync::Arc;

use super::evaluate::{Note, Scope, Taint};
use super::form::{Form, Purpose, Usage};
use super::limits::RESOURCES_MAX;
use super::masks::hides_something;
use quorate_base::diag::{Diagnostic, Span};
use quorate_template::{Value, Work};

/// One item of `for_each`.
pub(super) struct LoopItem {
    value: Value,
    /// Set if a part of the value is secret.
    note: Option<Note>,
}

impl LoopItem {
    pub(super) fn scope<'a>(&'a self, outer: Scope<'a>) -> Scope<'a> {
        Scope { item: Some(&self.value), item_note: self.note.as_ref(), ..outer }
    }

    /// The value without its secrets.
    pub(super) fn shown(&self) -> &Value {
        match &self.note {
            Some(Note::Tainted(taint)) => taint.masked.as_deref().unwrap_or(&Value::Hidden),
            _ => &self.value,
        }
    }

    pub(super) fn into_shown(self) -> Value {
        if self.note.is_some() { self.shown().clone() } else { self.value }
    }
}

pub(super) fn evaluate_loop_items(
    list: &Form,
    scope: Scope<'_>,
    work: &mut Work,
) -> Result<Vec<LoopItem>, Diagnostic> {
    let (value, mut taint) = scope.value(list, work)?;
    if taint.is_empty() {
        let values = values_of(value, list.span)?.into_iter();
        return Ok(values.map(|value| LoopItem { value, note: None }).collect());
    }
    let Some(mask) = taint.masked.take() else {
        return Err(Purpose::new("for_each", Usage::Items).cannot_read(list.span, &taint.names()));
    };
    let masks = values_of(Some(Arc::unwrap_or_clone(mask)), list.span)?;
    let mut items = Vec::with_capacity(masks.len());
    for (value, mask) in values_of(value, list.span)?.into_iter().zip(masks) {
        let note = hides_something(&mask).then(|| {
            let masked = (mask != Value::Hidden).then(|| Arc::new(mask));
            Note::Tainted(Taint { masked, ..taint.clone() })
        });
        items.push(LoopItem { value, note });
    }
    Ok(items)
}

/// The items of a list, or the entries of a map.
fn values_of(all: Option<Value>, span: Span) -> Result<Vec<Value>, Diagnostic> {
    let pair = |(key, value)| {
        Value::Map([("key".into(), key), ("value".into(), value)].into_iter().collect())
    };
    let message = match all {
        Some(Value::List(items)) if items.len() <= RESOURCES_MAX => return Ok(items),
        Some(Value::Map(map)) if map.iter().len() <= RESOURCES_MAX => {
            return Ok(map.into_iter().map(pair).collect());
        }
        Some(Value::List(_) | Value::Map(_)) => {
            format!("`for_each` can have at most {RESOURCES_MAX} items")
        }
        _ => {
            let found =
                Diagnostic::error(span, "`for_each` gives a single value, not a list or a map");
            return Err(found.with_help("write the value as a list, as in `[A, B]`"));
        }
    };
    Err(Diagnostic::error(span, message))
}
