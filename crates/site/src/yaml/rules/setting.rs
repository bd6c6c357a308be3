//! Reads the fields that are set by a collect rule or by an export. Each value has the type that
//! the kind defines for the field. Text values are templates.

use std::collections::BTreeMap;

use crate::yaml::findings::Findings;
use crate::yaml::tree::node::{Data, Entry, Node};
use crate::yaml::{expect, scalar};
use quorate_base::diag::Diagnostic;
use quorate_base::spec::Value;
use quorate_kinds::kind::{FieldType, Kind};
use quorate_template::matching::{Finding, Scope, Template};
use quorate_template::{CompileError, EXPORT_NAMES};

/// Reads a map of fields, such as `set`.
pub(crate) fn read(
    lead: &str,
    kinds: &[&Kind],
    value: &Node,
    scope: Scope,
    sink: &mut Findings,
) -> BTreeMap<String, Value> {
    let mut set = BTreeMap::new();
    let entries = expect::map(value, lead, "of fields", sink).unwrap_or_default();
    for Entry { key, value } in entries {
        if let Some(made) = field(lead, kinds, &key.text, key.span, value, scope, sink) {
            set.insert(key.text.as_ref().to_owned(), made);
        }
    }
    set
}

/// Reads one field. Every kind in `kinds` must have that field.
pub(crate) fn field(
    lead: &str,
    kinds: &[&Kind],
    name: &str,
    at: quorate_base::diag::Span,
    value: &Node,
    scope: Scope,
    sink: &mut Findings,
) -> Option<Value> {
    let mut first = None;
    for kind in kinds {
        let found = expect::field(kind, &format!("{lead}: "), name, at, sink)?;
        first = first.or(Some(found));
    }
    let field = first?;
    let made = match (&value.data, field.ty) {
        (Data::Scalar { text, .. }, FieldType::Bool | FieldType::Int | FieldType::StrList)
            if text.contains("{{") =>
        {
            Value::Str(text.clone())
        }
        _ => scalar::field(field, value, sink)?,
    };
    if sink.is_expanded {
        return Some(made);
    }
    let mut findings = Vec::new();
    match check(&made, scope, &mut findings) {
        Ok(()) => {
            sink.add_template(lead, value.span, findings);
            Some(made)
        }
        Err(why) => {
            sink.add(Diagnostic::error(value.span, format!("{lead}: {why}")));
            if matches!(why, CompileError::UnknownVariable(_)) && scope != Scope::Host {
                sink.advise(&format!("an export has {EXPORT_NAMES}"));
            }
            None
        }
    }
}

fn check(value: &Value, scope: Scope, found: &mut Vec<Finding>) -> Result<(), CompileError> {
    match value {
        Value::Str(text) => {
            found.extend(Template::new(text, scope)?.findings(scope));
            Ok(())
        }
        Value::List(items) => items.iter().try_for_each(|item| check(item, scope, found)),
        Value::Map(entries) => entries.values().try_for_each(|value| check(value, scope, found)),
        _ => Ok(()),
    }
}
