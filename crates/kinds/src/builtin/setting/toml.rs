//! Plans the change of one value in a TOML file. `toml_edit` finds the places, but does not write
//! the file, because it would change line endings and the order of dotted keys.

use std::ops::Range;

use toml_edit::{Document, Item, Key, TableLike, Value};

use super::{
    ADDED, CHANGED, REMOVED, append_section, indentation, insert_lines, line_start, splice,
};
use crate::kind::file_edit::{Edit, EditPlan};

/// Splits a dotted key. Returns `None` if it is not valid.
pub(super) fn parts(path: &str) -> Option<Vec<String>> {
    Some(Key::parse(path).ok()?.iter().map(|key| key.get().to_owned()).collect())
}

/// Sets `key` in the table at the path `tables`, or removes it if `value` is `None`.
pub(super) fn plan(old: &str, tables: &[String], key: &str, value: Option<&str>) -> EditPlan {
    let Some(edit) = edit(old, tables, key, value)? else { return Ok(None) };
    let new = String::from_utf8_lossy(&edit.content);
    if self::edit(&new, tables, key, value) != Ok(None) {
        return Err(format!("TOML does not allow `{key}` in this place; correct `section`"));
    }
    Ok(Some(edit))
}

fn edit(old: &str, tables: &[String], key: &str, value: Option<&str>) -> EditPlan {
    let document = Document::parse(old).map_err(|error| {
        let before = &old.as_bytes()[..error.span().map_or(0, |span| span.start.min(old.len()))];
        let line = before.split(|byte| *byte == b'\n').count();
        format!("it is not valid TOML (line {line}: {}); correct the file", error.message())
    })?;
    // The tables of the path that exist, starting with the top level.
    let mut chain = vec![document.as_item()];
    for name in tables {
        let Some(item) = chain[chain.len() - 1].get(name) else { break };
        if !item.is_table_like() {
            return Err(format!("`{name}` is not a single table; correct `section` or the file"));
        }
        chain.push(item);
    }
    let table = chain.get(tables.len());
    let found = table.and_then(|table| table.as_table_like()?.get_key_value(key));
    let Some((found_key, found)) = found else {
        return Ok(value.map(|value| add(old, &chain, tables, key, &literal(value, None))));
    };
    let found = found.as_value().filter(|_| !is_dotted(found));
    let Some((found, range)) = found.and_then(|found| Some((found, found.span()?))) else {
        return Err(format!("`{key}` is a table; name one of its keys"));
    };
    let Some(value) = value else {
        if table.is_some_and(|table| table.is_inline_table()) {
            return Err(format!("`{key}` is in an inline table; set the whole table instead"));
        }
        let start = line_start(old, found_key.span().unwrap_or(range.clone()).start);
        return Ok(Some(splice(old.as_bytes(), start..next_line(old, range.end), b"", REMOVED)));
    };
    let new = literal(value, Some(found));
    let same = new.parse().is_ok_and(|new| equal(&new, found));
    Ok((!same).then(|| splice(old.as_bytes(), range, new.as_bytes(), CHANGED)))
}

/// The place of the value of `key` in the table at the path `tables`.
pub(super) fn value_range(text: &str, tables: &[String], key: &str) -> Option<Range<usize>> {
    let document = Document::parse(text).ok()?;
    let table = tables.iter().try_fold(document.as_item(), |item, name| item.get(name))?;
    table.get(key)?.as_value()?.span()
}

fn is_dotted(item: &Item) -> bool {
    item.as_table_like().is_some_and(TableLike::is_dotted)
}

/// The start of the line after the one that contains `offset`.
fn next_line(text: &str, offset: usize) -> usize {
    text[offset..].find('\n').map_or(text.len(), |end| offset + end + 1)
}

fn dotted<'a>(names: impl IntoIterator<Item = &'a str>) -> String {
    names.into_iter().map(|name| Key::new(name).to_string()).collect::<Vec<_>>().join(".")
}

/// Adds a key. `chain` holds the top level and those of `tables` that exist.
fn add(old: &str, chain: &[&Item], tables: &[String], key: &str, value: &str) -> Edit {
    let bytes = old.as_bytes();
    let names = || tables.iter().map(String::as_str);
    // Dotted keys define their tables in the lines of the enclosing table.
    let depth = chain.iter().rposition(|item| !is_dotted(item)).unwrap_or(0);
    let holder = chain[depth];
    let values = holder.as_table_like().map(TableLike::get_values).unwrap_or_default();
    let spans = values.iter().filter_map(|(_, value)| value.span());
    let last: Option<Range<usize>> = spans.max_by_key(|span| span.end);
    let own = holder.span().unwrap_or_default();
    let line = format!("{} = {value}", dotted(names().skip(depth).chain([key])));
    if holder.is_inline_table() {
        let (offset, new) = match last {
            Some(last) => (last.end, format!(", {line}")),
            None => (own.start + 1, line),
        };
        return splice(bytes, offset..offset, new.as_bytes(), ADDED);
    }
    let has_header = depth == 0 || holder.as_table().is_some_and(|table| !table.is_implicit());
    let is_missing = chain.len() <= tables.len() || !has_header;
    if is_missing && depth + 1 == chain.len() {
        let header = format!("[{}]", dotted(names()));
        let line = format!("{} = {value}", dotted([key]));
        return append_section(bytes, header.as_bytes(), line.as_bytes());
    }
    let (offset, indent) = match last {
        Some(last) => (next_line(old, last.end), indentation(old, last.start)),
        None if depth > 0 => (next_line(old, own.start), indentation(old, own.start)),
        None if holder.as_table_like().is_some_and(TableLike::is_empty) => (old.len(), ""),
        None => (0, ""),
    };
    insert_lines(bytes, offset, &[format!("{indent}{line}").as_bytes()])
}

/// The TOML text for `value`. Text that is not a valid value becomes a string. So does a number, a
/// boolean or a date that replaces a string.
fn literal(value: &str, old: Option<&Value>) -> String {
    match value.trim().parse() {
        Ok(Value::String(_) | Value::Array(_) | Value::InlineTable(_)) => value.trim().to_owned(),
        Ok(_) if !old.is_some_and(Value::is_str) => value.trim().to_owned(),
        _ => Value::from(value).to_string(),
    }
}

/// Whether two values mean the same, however they are written.
fn equal(left: &Value, right: &Value) -> bool {
    match (left, right) {
        (Value::String(left), Value::String(right)) => left.value() == right.value(),
        (Value::Integer(left), Value::Integer(right)) => left.value() == right.value(),
        (Value::Float(left), Value::Float(right)) => left.value().total_cmp(right.value()).is_eq(),
        (Value::Boolean(left), Value::Boolean(right)) => left.value() == right.value(),
        (Value::Datetime(left), Value::Datetime(right)) => left.value() == right.value(),
        (Value::Array(left), Value::Array(right)) => {
            left.len() == right.len() && left.iter().zip(right).all(|(a, b)| equal(a, b))
        }
        (Value::InlineTable(left), Value::InlineTable(right)) => {
            left.len() == right.len()
                && left.iter().all(|(key, a)| right.get(key).is_some_and(|b| equal(a, b)))
        }
        _ => false,
    }
}
