//! Tells the open parts of a list or a map from its secret parts.
//!
//! A mask is the value with [`Value::Hidden`] for each secret. A template reads no secret if the
//! masks give the same result as the values. Its result then comes from the masks, so no mistake in
//! this comparison can show a secret.

use std::sync::Arc;

use super::evaluate::{Failure, Names, Note, Scope, Taint};
use super::form::{Form, Text};
use quorate_template::{Value, Wanted, Work};

/// What one template reads, with masks in place of the values that have secrets.
pub(super) struct Masks {
    vars: Names,
    params: Names,
    item: Option<Arc<Value>>,
}

impl Masks {
    fn of(scope: Scope<'_>, text: &Text) -> Self {
        let item = match scope.item_note {
            Some(Note::Tainted(taint)) => Some(mask_of(taint)),
            _ => None,
        };
        let (vars, params) = (scope.vars.read_by(text), scope.params.read_by(text));
        Masks { vars: masked(vars), params: masked(params), item }
    }

    pub(super) fn scope<'a>(&'a self, real: Scope<'a>) -> Scope<'a> {
        let item = self.item.as_deref().or(real.item);
        Scope { vars: &self.vars, params: &self.params, item, item_note: None, ..real }
    }
}

pub(super) fn mask_of(taint: &Taint) -> Arc<Value> {
    taint.masked.clone().unwrap_or_else(|| Arc::new(Value::Hidden))
}

fn masked(mut names: Names) -> Names {
    for (name, note) in names.notes.extract_if(.., |_, note| matches!(note, Note::Tainted(_))) {
        if let (Note::Tainted(taint), Some(value)) = (note, names.values.get_mut(&name)) {
            *value = mask_of(&taint);
        }
    }
    names
}

pub(super) fn hides_something(mask: &Value) -> bool {
    match mask {
        Value::Hidden => true,
        Value::List(items) => items.iter().any(hides_something),
        Value::Map(map) => map.iter().any(|(_, value)| hides_something(value)),
        _ => false,
    }
}

/// Whether `value` has all the open parts of `mask`, and no others.
fn fits(mask: &Value, value: &Value) -> bool {
    match (mask, value) {
        (Value::Hidden, _) => true,
        (Value::List(masks), Value::List(values)) => {
            masks.len() == values.len() && masks.iter().zip(values).all(|(a, b)| fits(a, b))
        }
        (Value::Map(masks), Value::Map(values)) => {
            let mut pairs = masks.iter().zip(values.iter());
            pairs.len() == masks.iter().len().max(values.iter().len())
                && pairs.all(|(mask, value)| mask.0 == value.0 && fits(mask.1, value.1))
        }
        _ => mask == value,
    }
}

impl Scope<'_> {
    /// Returns the masks if a template reads values with secrets, but only their open parts.
    pub(super) fn open_parts(self, text: &Text, work: &mut Work) -> Option<Masks> {
        let mut has_mask = false;
        for read in self.reads(text) {
            match self.note(read) {
                Some(Note::Tainted(Taint { masked: Some(_), .. })) => has_mask = true,
                Some(Note::Tainted(_)) if !read.is_only_tested => return None,
                _ => {}
            }
        }
        if !has_mask {
            return None;
        }
        let masks = Masks::of(self, text);
        let [open, real] = [masks.scope(self), self].map(|scope| {
            let result =
                work.aside(|work| text.template.evaluate(scope.bound(), text.wanted, work));
            result.map_err(|failure| failure.error)
        });
        (open == real && !work.aside(|work| work.is_spent())).then_some(masks)
    }

    /// The mask of `value`, which is the result of `form`. `None` if all of it is secret.
    pub(super) fn mask(self, form: &Form, value: &Value, work: &mut Work) -> Option<Arc<Value>> {
        if !matches!(value, Value::List(_) | Value::Map(_)) {
            return None;
        }
        let mask = form.value(&mut |text| {
            let (value, taint) = self.text(text, work)?;
            if taint.is_empty() {
                return Ok::<_, Failure>(value);
            }
            Ok(value.map(|value| self.mask_of_text(text, &value, work)))
        });
        mask.ok()?.filter(|mask| *mask != Value::Hidden).map(Arc::new)
    }

    fn mask_of_text(self, text: &Text, value: &Value, work: &mut Work) -> Value {
        let masks = Masks::of(self, text);
        let bound = masks.scope(self).bound();
        match work.aside(|work| text.template.evaluate(bound, Wanted::Value, work)) {
            Ok(mask @ (Value::List(_) | Value::Map(_))) if fits(&mask, value) => mask,
            _ => Value::Hidden,
        }
    }
}
