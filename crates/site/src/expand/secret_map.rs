//! A secret that holds a map in YAML, as a vault of Ansible does.
//!
//! The site decides which secrets are maps, because a text may look like YAML by chance. A deploy
//! stores the *outline* of such a secret: its keys without the values. So a later deploy finds a
//! misspelt key, although it decrypts nothing.

use serde_json::Value as Json;

use super::values::Action;
use super::{Secret, Source};
use crate::yaml::parse_tree;
use crate::yaml::tree::node::{Data, Node};
use quorate_template::Value;

/// What a secret holds.
pub(super) enum SecretContent {
    Text,
    /// A map, with its outline if a deploy has stored that.
    Map(Option<Json>),
}

/// Reads the text of a secret. The error never quotes it, and continues a sentence about it.
pub(super) fn parse(text: &str) -> Result<Value, String> {
    let (root, findings) = parse_tree(text);
    if let Some(error) = findings.iter().find(|found| found.is_error()) {
        return Err(format!("has a mistake in its YAML, in line {}", error.span.line));
    }
    match root.as_deref().map(value_of) {
        Some(map @ Value::Map(_)) => Ok(map),
        _ => Err("holds no map with lines such as `NAME: VALUE`".to_owned()),
    }
}

/// A secret stays a text, whatever it spells.
fn value_of(node: &Node) -> Value {
    match &node.data {
        Data::Scalar { text, .. } => Value::Str(text.clone()),
        Data::List(items) => Value::List(items.iter().map(|item| value_of(item)).collect()),
        Data::Map(entries) => {
            let entries = entries.iter().map(|it| ((*it.key.text).into(), value_of(&it.value)));
            Value::Map(entries.collect())
        }
    }
}

/// The keys of a secret map, with null for each value.
///
/// # Errors
/// Says why the text is no map, in words that continue a sentence about the secret.
pub fn outline_of_secret(text: &str) -> Result<Json, String> {
    fn outline(value: Value) -> Json {
        match value {
            Value::List(items) => items.into_iter().map(outline).collect(),
            Value::Map(map) => {
                map.into_iter().map(|(key, value)| (key.into_text(), outline(value))).collect()
            }
            _ => Json::Null,
        }
    }
    parse(text).map(outline)
}

/// The values in a secret map. Each of them must be hidden in messages.
pub fn values_of_secret(text: &str) -> Vec<String> {
    let mut values = Vec::new();
    let mut open = Vec::from_iter(parse(text));
    while let Some(value) = open.pop() {
        match value {
            Value::List(items) => open.extend(items),
            Value::Map(map) => open.extend(map.into_iter().map(|(_, value)| value)),
            other => values.push(other.into_text()),
        }
    }
    values
}

/// The value of a secret map in a preview.
pub(super) fn with_placeholders(outline: &Json, placeholder: &str) -> Value {
    let inner = |outline| with_placeholders(outline, placeholder);
    match outline {
        Json::Array(items) => Value::List(items.iter().map(inner).collect()),
        Json::Object(map) => {
            Value::Map(map.iter().map(|(key, value)| (key.as_str().into(), inner(value))).collect())
        }
        _ => Value::Str(placeholder.to_owned()),
    }
}

impl Source {
    /// The secrets that hold a map.
    pub fn secret_maps(&self) -> impl Iterator<Item = &Secret> {
        let changes = self.overrides.iter().flat_map(|from| &from.changes);
        changes.filter_map(|change| match &change.action {
            Action::Secret(secret, SecretContent::Map(_)) => Some(secret),
            _ => None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn outline_has_the_keys_and_none_of_the_values() {
        let text = "---\npin: 0123\ndb: {users: [ann], password: 'a: b'}\n";
        let outline = serde_json::json!({"pin": null, "db": {"users": [null], "password": null}});
        assert_eq!(outline_of_secret(text), Ok(outline));

        let mut values = values_of_secret(text);
        values.sort();
        assert_eq!(values, ["0123", "a: b", "ann"]);
    }

    #[test]
    fn error_does_not_quote_the_secret() {
        for text in ["hunter2", "a: 1\nb: [hunter2", "hunter2: 1\nhunter2: 2", "- hunter2", ""] {
            assert!(!parse(text).unwrap_err().contains("hunter2"), "{text}");
        }
    }
}
