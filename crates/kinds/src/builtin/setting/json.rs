//! Plans the change of one member of a JSON object. `serde_json` reads all keys and values, and
//! this module notes where they are.

use std::ops::Range;

use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::{Deserializer, Value};

use super::{ADDED, CHANGED, REMOVED, indentation, splice};
use crate::kind::file_edit::{Edit, EditPlan};
use quorate_machine::line_end;

/// Sets `key` in the object at the path `objects`, or removes it if `value` is `None`.
pub(super) fn plan(old: &str, objects: &[String], key: &str, value: Option<&str>) -> EditPlan {
    if old.trim().is_empty() {
        let end = if old.contains('\r') { "\r\n" } else { "\n" };
        return plan(&format!("{{}}{end}"), objects, key, value);
    }
    serde_json::from_str::<IgnoredAny>(old).map_err(invalid)?;
    let mut object = Object::parse(old, skip_space(old, 0), "the top level")?;
    for (depth, name) in objects.iter().enumerate() {
        let Some(index) = object.find(name)? else {
            let Some(value) = value else { return Ok(None) };
            let inner = objects[depth + 1..].iter().map(String::as_str).chain([key]);
            let nest = |value, name| format!("{{{}: {value}}}", Value::from(name));
            return Ok(Some(object.add(name, &inner.rev().fold(literal(value, None), nest))));
        };
        object = Object::parse(old, object.members[index].value.start, &format!("`{name}`"))?;
    }
    match (object.find(key)?, value) {
        (None, None) => Ok(None),
        (None, Some(value)) => Ok(Some(object.add(key, &literal(value, None)))),
        (Some(index), None) => Ok(Some(object.remove(index))),
        (Some(index), Some(value)) => {
            let range = object.members[index].value.clone();
            let text = &old[range.clone()];
            let found = parse(text);
            let new = literal(value, found.as_ref());
            let same = new == text || (found.is_some() && parse(&new) == found);
            Ok((!same).then(|| splice(old.as_bytes(), range, new.as_bytes(), CHANGED)))
        }
    }
}

/// The place of the value of `key` in the object at the path `objects`.
pub(super) fn value_range(text: &str, objects: &[String], key: &str) -> Option<Range<usize>> {
    serde_json::from_str::<IgnoredAny>(text).ok()?;
    let mut names = objects.iter().map(String::as_str).chain([key]);
    names.try_fold(skip_space(text, 0)..text.len(), |outer, name| {
        let object = Object::parse(text, outer.start, "").ok()?;
        Some(object.members[object.find(name).ok()??].value.clone())
    })
}

fn invalid(error: serde_json::Error) -> String {
    format!("it is not valid JSON ({error}); correct the file")
}

fn parse(text: &str) -> Option<Value> {
    serde_json::from_str(text).ok()
}

/// The JSON text for `value`. Text that is not valid JSON becomes a string. So does a number or a
/// boolean that replaces a string.
fn literal(value: &str, old: Option<&Value>) -> String {
    match (parse(value), old) {
        (None, _) | (Some(Value::Number(_) | Value::Bool(_)), Some(Value::String(_))) => {
            Value::from(value).to_string()
        }
        (Some(_), _) => value.trim().to_owned(),
    }
}

fn skip_space(text: &str, offset: usize) -> usize {
    text.len() - text[offset..].trim_ascii_start().len()
}

/// Reads the value that starts at `offset`. Also returns its end.
fn read<T: DeserializeOwned>(text: &str, offset: usize) -> Result<(T, usize), String> {
    let mut values = Deserializer::from_str(&text[offset..]).into_iter();
    let value = values.next().ok_or("it ends too early; correct the file")?.map_err(invalid)?;
    Ok((value, offset + values.byte_offset()))
}

struct Member {
    name: String,
    key: Range<usize>,
    value: Range<usize>,
}

struct Object<'a> {
    /// The whole file, which is valid JSON.
    text: &'a str,
    /// The place between the braces.
    inside: Range<usize>,
    members: Vec<Member>,
}

impl<'a> Object<'a> {
    fn parse(text: &'a str, start: usize, name: &str) -> Result<Self, String> {
        if !text[start..].starts_with('{') {
            return Err(format!("{name} is not an object; correct `section` or the file"));
        }
        let mut members = Vec::new();
        let mut at = skip_space(text, start + 1);
        while text[at..].starts_with('"') {
            let (name, key_end) = read(text, at)?;
            let value_start = skip_space(text, skip_space(text, key_end) + 1);
            let (IgnoredAny, value_end) = read(text, value_start)?;
            members.push(Member { name, key: at..key_end, value: value_start..value_end });
            at = skip_space(text, value_end);
            if text[at..].starts_with(',') {
                at = skip_space(text, at + 1);
            }
        }
        Ok(Object { text, inside: start + 1..at, members })
    }

    fn find(&self, name: &str) -> Result<Option<usize>, String> {
        let mut found = (0..self.members.len()).filter(|index| self.members[*index].name == name);
        let first = found.next();
        match found.next() {
            Some(_) => Err(format!("an object has the key `{name}` twice; remove one of them")),
            None => Ok(first),
        }
    }

    /// Adds a member after the last one, and with the same white space.
    fn add(&self, name: &str, value: &str) -> Edit {
        let text = self.text;
        let name = Value::from(name);
        let Some(last) = self.members.last() else {
            let end = String::from_utf8_lossy(line_end::of(text.as_bytes()));
            let indent = indentation(text, self.inside.start);
            let new = format!("{end}{indent}  {name}: {value}{end}{indent}");
            return splice(text.as_bytes(), self.inside.clone(), new.as_bytes(), ADDED);
        };
        let before = &text[text[..last.key.start].trim_ascii_end().len()..last.key.start];
        let colon = &text[last.key.end..last.value.start];
        let before = if before.is_empty() && colon.ends_with(' ') { " " } else { before };
        let new = format!(",{before}{name}{colon}{value}");
        splice(text.as_bytes(), last.value.end..last.value.end, new.as_bytes(), ADDED)
    }

    /// Removes a member and one comma.
    fn remove(&self, index: usize) -> Edit {
        let member = &self.members[index];
        let range = match (self.members[..index].last(), self.members.get(index + 1)) {
            (Some(previous), _) => previous.value.end..member.value.end,
            (None, Some(next)) => member.key.start..next.key.start,
            (None, None) => self.inside.clone(),
        };
        splice(self.text.as_bytes(), range, b"", REMOVED)
    }
}
