//! Reads typed fields when a resource is built, and formats error messages that several kinds
//! share.
//!
//! The code that created the fields has already checked their types. If a value nevertheless has
//! the wrong type, the field counts as absent.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::path::PathBuf;

use super::{FieldError, str_field};
use quorate_base::spec::{Fields, Value};
use quorate_machine::path::clean;

/// The longest path that the kernel accepts, in bytes, without the final NUL byte.
const PATH_BYTES_MAX: usize = 4095;

/// Returns an error message if the path is too long. The length limit also bounds the number of
/// inotify watches, because the agent needs one for each directory in a path.
pub(crate) fn too_long(path: &str) -> Option<String> {
    let bytes = path.len();
    (bytes > PATH_BYTES_MAX)
        .then(|| format!("the path has {bytes} bytes; the limit is {PATH_BYTES_MAX}"))
}

/// The text of a field. Empty text counts as absent, as in mgmt. Do not use this function for
/// fields such as `content`, where empty text is a valid value.
pub(crate) fn text<'a>(fields: &'a Fields, name: &str) -> Option<&'a str> {
    str_field(fields, name).filter(|text| !text.is_empty())
}

/// The value of a boolean field. An absent field is false.
pub fn flag(fields: &Fields, name: &str) -> bool {
    matches!(fields.get(name), Some(Value::Bool(true)))
}

/// The value of a number field.
pub(crate) fn int(fields: &Fields, name: &str) -> Option<i64> {
    match fields.get(name) {
        Some(Value::Int(number)) => Some(*number),
        _ => None,
    }
}

/// The texts in a list field.
pub(crate) fn list(fields: &Fields, name: &str) -> Option<Vec<String>> {
    let Some(Value::List(items)) = fields.get(name) else {
        return None;
    };
    Some(items.iter().filter_map(as_text).collect())
}

fn as_text(value: &Value) -> Option<String> {
    match value {
        Value::Str(text) => Some(text.clone()),
        _ => None,
    }
}

/// The same fields with `state: absent`. For most kinds, these describe the opposite resource.
pub(crate) fn with_state_absent(fields: &Fields) -> Option<Fields> {
    let mut inverse = fields.clone();
    inverse.insert("state", Value::Str("absent".to_owned()));
    Some(inverse)
}

/// A mistake in one field, with advice on how to fix it.
pub(crate) fn mistake(field: &'static str, message: String, help: &str) -> FieldError {
    FieldError { field: Some(field), message, help: Some(help.to_owned()) }
}

/// Rejects each field in `names` whose value contains a NUL byte. The kernel would ignore the text
/// after that byte, which would change the value's meaning.
pub(crate) fn no_nul(fields: &Fields, names: &[&'static str], errors: &mut Vec<FieldError>) {
    for name in names {
        if str_field(fields, name).is_some_and(has_nul) {
            errors.push(mistake(name, format!("`{name}` contains a NUL byte"), "remove it"));
        }
    }
}

pub(crate) fn has_nul(text: &str) -> bool {
    memchr::memchr(0, text.as_bytes()).is_some()
}

/// Reads the fields of one resource and collects every mistake in them.
pub(crate) struct Reader<'a> {
    fields: &'a Fields,
    errors: Vec<FieldError>,
}

impl<'a> Reader<'a> {
    pub(crate) fn new(fields: &'a Fields) -> Self {
        Reader { fields, errors: Vec::new() }
    }

    /// Records a mistake in a field.
    pub(crate) fn refuse(&mut self, field: &'static str, message: String, help: &str) {
        self.errors.push(mistake(field, message, help));
    }

    /// Checks the field `validate` of a resource that edits a file.
    pub(crate) fn validate(&mut self) {
        self.errors
            .extend(super::validation::check(self.fields, super::validation::Changes::Content));
    }

    /// Returns the resource, or the mistakes if there were any.
    pub(crate) fn done<T>(self, made: T) -> Result<T, Vec<FieldError>> {
        if self.errors.is_empty() { Ok(made) } else { Err(self.errors) }
    }

    /// The text of a field. Empty text counts as absent.
    pub(crate) fn text(&self, name: &str) -> Option<&'a str> {
        text(self.fields, name)
    }

    /// An owned copy of a field's text. Empty text counts as absent.
    pub(crate) fn owned(&self, name: &str) -> Option<String> {
        self.text(name).map(str::to_owned)
    }

    /// The text of a field, even if the text is empty.
    pub(crate) fn raw(&self, name: &str) -> Option<String> {
        str_field(self.fields, name).map(str::to_owned)
    }

    /// The value of a boolean field. An absent field is false.
    pub(crate) fn flag(&self, name: &str) -> bool {
        flag(self.fields, name)
    }

    /// The value of a boolean field, or `default` if the field is absent.
    pub(crate) fn flag_or(&self, name: &str, default: bool) -> bool {
        if self.has(name) { self.flag(name) } else { default }
    }

    /// Whether `state` is `exists`, which is the default, and not `absent`.
    pub(crate) fn present(&mut self) -> bool {
        self.choice("state", &[("exists", true), ("absent", false)], true)
    }

    /// Whether the field is given at all.
    pub(crate) fn has(&self, name: &str) -> bool {
        self.fields.contains_key(name)
    }

    /// Reads the field `name` as a number, and records a mistake if it is outside `range`. The
    /// parameter `what` is the unit to show in the error message.
    pub(crate) fn number(
        &mut self,
        name: &'static str,
        range: RangeInclusive<i64>,
        what: &str,
    ) -> Option<i64> {
        let number = int(self.fields, name)?;
        if range.contains(&number) {
            return Some(number);
        }
        let (least, most) = (range.start(), range.end());
        let message = format!("`{name}` is {number}; it must be between {least} and {most}{what}");
        self.refuse(name, message, "write a whole number in this range");
        None
    }

    /// Reads the field `name` as a list of strings. `None` if the field is absent or is not a list.
    pub(crate) fn list(&self, name: &str) -> Option<Vec<String>> {
        list(self.fields, name)
    }

    /// The texts in a map field. An absent field gives an empty map.
    pub(crate) fn map(&self, name: &str) -> BTreeMap<String, String> {
        let Some(Value::Map(items)) = self.fields.get(name) else { return BTreeMap::new() };
        let items = items.iter();
        items
            .filter_map(|(key, value)| Some((key.clone(), as_text(value)?)))
            .collect::<BTreeMap<_, _>>()
    }

    /// Rejects each field in `names` whose value contains a NUL byte. The kernel would ignore the
    /// text after that byte.
    pub(crate) fn no_nul(&mut self, names: &[&'static str]) {
        no_nul(self.fields, names, &mut self.errors);
    }

    /// The normalized path in a field. Records a mistake if the path is not absolute.
    pub(crate) fn absolute(&mut self, name: &'static str) -> Option<PathBuf> {
        let path = self.text(name)?;
        self.check_absolute(name, path);
        Some(PathBuf::from(clean(path)))
    }

    /// The normalized paths in a list field. Records a mistake for each path that is not absolute.
    pub(crate) fn absolutes(&mut self, name: &'static str) -> Vec<PathBuf> {
        let paths = self.list(name).unwrap_or_default();
        for path in &paths {
            self.check_absolute(name, path);
        }
        paths.iter().map(|path| PathBuf::from(clean(path))).collect()
    }

    /// The path in this field, or the name of the resource if the field is absent.
    pub(crate) fn path_or_name(&mut self, field: &'static str, name: &str) -> PathBuf {
        if let Some(path) = self.absolute(field) {
            return path;
        }
        if let Some(message) = too_long(name) {
            self.refuse(field, message, "choose a shorter path");
        } else if !name.starts_with('/') || name.contains('\0') {
            let message = format!("the path `{name}` is not absolute");
            let help =
                format!("set `{field}` or the resource name to a path that starts with a slash");
            self.refuse(field, message, &help);
        }
        PathBuf::from(clean(name))
    }

    fn check_absolute(&mut self, name: &'static str, path: &str) {
        if let Some(message) = too_long(path) {
            return self.refuse(name, format!("`{name}`: {message}"), "choose a shorter path");
        }
        if path.contains('\0') {
            self.refuse(name, format!("`{name}` contains a NUL byte"), "remove it");
        }
        if !path.starts_with('/') {
            let message = format!("`{name}` is `{path}`, which is not absolute");
            self.refuse(name, message, "give a path that starts with a slash");
        }
    }

    /// Looks up the field's text in `choices`. Returns `absent` if the field is not set.
    pub(crate) fn choice<T: Copy>(
        &mut self,
        name: &'static str,
        choices: &[(&str, T)],
        absent: T,
    ) -> T {
        let Some(word) = self.text(name) else { return absent };
        if let Some((_, choice)) = choices.iter().find(|(known, _)| *known == word) {
            return *choice;
        }
        let words: Vec<String> = choices.iter().map(|(word, _)| format!("`{word}`")).collect();
        let help = match words.as_slice() {
            [first @ .., last] if !first.is_empty() => {
                format!("write {} or {last}", first.join(", "))
            }
            words => format!("write {}", words.join(", ")),
        };
        self.refuse(name, format!("`{name}` has the unknown value `{word}`"), &help);
        absent
    }

    /// Rejects all but the first of these text fields. Returns the name of that one.
    pub(crate) fn at_most_one(&mut self, names: &[&'static str]) -> Option<&'static str> {
        let fields = self.fields;
        let mut given = names.iter().copied().filter(|name| text(fields, name).is_some());
        let first = given.next()?;
        for other in given {
            let message = format!("`{first}` and `{other}` cannot be used together");
            self.refuse(other, message, "keep only one of them");
        }
        Some(first)
    }

    /// Rejects the fields in `names` if the field `other` is absent. Without `other`, these fields
    /// would have no effect.
    pub(crate) fn need(&mut self, names: &[&'static str], other: &str) {
        if self.fields.get(other).is_some_and(|value| *value != Value::Str(String::new())) {
            return;
        }
        for name in names {
            let empty = Value::Str(String::new());
            if self.fields.get(name).is_some_and(|value| *value != empty) {
                let message =
                    format!("`{name}` has no effect, because `{other}` is missing or empty");
                self.refuse(name, message, &format!("set `{other}`, or remove `{name}`"));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fields(given: &[(&str, &str)]) -> Fields {
        given
            .iter()
            .map(|(key, text)| ((*key).to_owned(), Value::Str((*text).to_owned())))
            .collect()
    }

    #[test]
    fn all_mistakes_are_reported_with_next_steps() {
        let fields = fields(&[("state", "here"), ("path", "rel"), ("cwd", "x\0"), ("shell", "sh")]);
        let mut reader = Reader::new(&fields);
        reader.choice("state", &[("exists", 1), ("absent", 2), ("any", 3)], 1);
        reader.absolute("path");
        reader.no_nul(&["cwd"]);
        reader.need(&["shell", "not given"], "cmd");
        let errors = reader.done(()).unwrap_err();
        let said: Vec<_> = errors
            .into_iter()
            .map(|one| (one.field.unwrap(), one.message + "; " + &one.help.unwrap()))
            .collect();
        let expected = [
            ("state", "`state` has the unknown value `here`; write `exists`, `absent` or `any`"),
            (
                "path",
                "`path` is `rel`, which is not absolute; give a path that starts with a slash",
            ),
            ("cwd", "`cwd` contains a NUL byte; remove it"),
            (
                "shell",
                "`shell` has no effect, because `cmd` is missing or empty; set `cmd`, or \
                remove `shell`",
            ),
        ];
        assert_eq!(said, expected.map(|(field, text)| (field, text.to_owned())));
    }
}
