//! Resolves the relative paths of input files. For example, a graph file may contain
//! `source: files/motd`.
//!
//! The parser does not know the directory of the graph file, so it keeps these paths relative.
//! [`ResourceSpec::locate`] makes them absolute before the resources are used.

use super::ResourceSpec;
use quorate_base::diag::Diagnostic;
use quorate_base::spec::{Fields, Value};
use quorate_kinds::kind::{self, Kind};
use quorate_machine::path;

/// A function that turns the normalised relative path of an input file into an absolute path. If
/// the user wrote the path with a trailing slash, the normalised path has one too. The error says
/// why the path cannot be resolved.
pub type PathOf<'a> = &'a (dyn Fn(&str) -> Result<String, String> + Sync);

impl ResourceSpec {
    /// Makes the relative paths of input files absolute, and builds the resource with the absolute
    /// paths. Returns the mistakes.
    pub fn locate(&mut self, path_of: PathOf<'_>) -> Vec<Diagnostic> {
        let Some(kind) = kind::find(self.id.kind()) else { return Vec::new() };
        let mut found = Vec::new();
        let mut located = Vec::new();
        for field in relative_inputs(kind, &self.fields) {
            let Some(value) = self.fields.get(field) else { continue };
            let path = match self.publishes(field) {
                // A relative path in an export is normally an error, because other hosts may lack
                // the file. For an export-only resource (`@@`), a warning is enough: this host
                // never applies the resource, and a collecting host can still replace the path.
                true if self.export.as_ref().is_some_and(|export| export.hidden) => {
                    let message =
                        format!("{}: the exported `{field}` should be an absolute path", self.id);
                    let help = "other hosts might not have this file; use `content`";
                    let place = self.place(Some(field));
                    let found_here = Diagnostic::warning(place, message).with_help(help);
                    found.push(found_here);
                    continue;
                }
                true => Err((
                    format!("an exported resource cannot have a relative `{field}`"),
                    "other hosts might not have this file; use `content`",
                )),
                false => replaced(value, &|path| path_of(&inside(path)?)).map_err(|why| {
                    let help = match value {
                        Value::Str(text) if field == "template" && text.contains("{{") => {
                            "`template` takes a fixed path; use `{{ }}` only inside that file"
                        }
                        _ => "correct the path, or use an absolute path",
                    };
                    (format!("`{field}`: {why}"), help)
                }),
            };
            match path {
                Ok(value) => located.push((field, value)),
                Err((message, help)) => {
                    let message = format!("{}: {message}", self.id);
                    found.push(Diagnostic::error(self.place(Some(field)), message).with_help(help));
                }
            }
        }
        if located.is_empty() || found.iter().any(Diagnostic::is_error) {
            return found;
        }
        self.fields.extend(located);
        if self.export.as_ref().is_some_and(|export| export.hidden) {
            return found;
        }
        found.extend(self.build(&[kind]).into_iter().map(|mistake| mistake.diagnostic));
        found
    }

    /// Warns about each input file of an exported `file`, because only its path is published.
    /// [`ResourceSpec::locate`] reports the relative paths.
    pub fn unsent_inputs(&self, kind: &Kind) -> Vec<Diagnostic> {
        let mut found = Vec::new();
        if self.export.is_none() || kind.name() != "file" {
            return found;
        }

        let relative = relative_inputs(kind, &self.fields);
        for &field in kind.inputs(&self.fields) {
            let is_absolute = self.fields.contains_key(field) && !relative.contains(&field);
            if is_absolute && self.publishes(field) {
                let message = format!(
                    "only the path in `{field}` is exported, so a collecting host reads its own \
                     file"
                );
                let help = format!(
                    "to send the content, read the file with an `output` and use that in \
                     `content`; to send just the path, move `{field}` to `export.set`"
                );
                found.push(Diagnostic::mistake(self.place(Some(field)), message).with_help(help));
            }
        }
        found
    }

    /// Whether this resource exports `field` unchanged. False if the resource is not exported, or
    /// if its export omits or overrides the field.
    fn publishes(&self, field: &str) -> bool {
        self.export.as_ref().is_some_and(|export| {
            let terms = &export.terms;
            let listed = terms.only.as_ref().is_none_or(|only| only.iter().any(|one| one == field));
            listed && !terms.set.contains_key(field)
        })
    }
}

/// A placeholder directory. Validation puts it in front of relative paths to make them absolute. No
/// resource manages a path in this directory, so a placeholder path never collides with a real one.
pub(super) const SOMEWHERE: &str = "/.../";

/// Prefixes each relative input path with [`SOMEWHERE`], and returns the resulting fields.
/// Validation needs absolute paths, but runs before the real ones are known. Returns `None` if no
/// path is relative.
pub(super) fn provisional(kind: &Kind, fields: &Fields) -> Option<Fields> {
    let relative = relative_inputs(kind, fields);
    let mut checked = (!relative.is_empty()).then(|| fields.clone())?;
    for field in relative {
        // Remove each `../`, so that the path stays below `SOMEWHERE`. If the real path leads out
        // of the graph file's directory, `locate` reports the mistake later.
        let absolute = |path: &str| Ok(SOMEWHERE.to_owned() + &path.replace("../", ""));
        if let Some(Ok(value)) = fields.get(field).map(|value| replaced(value, &absolute)) {
            checked.insert(field, value);
        }
    }
    Some(checked)
}

fn relative_inputs(kind: &Kind, fields: &Fields) -> Vec<&'static str> {
    let relative = |value: &Value| matches!(value, Value::Str(path) if is_relative(path));
    let has = |field: &&'static str| match fields.get(field) {
        Some(Value::List(items)) => items.iter().any(relative),
        value => value.is_some_and(relative),
    };
    kind.inputs(fields).iter().copied().filter(has).collect()
}

fn is_relative(path: &str) -> bool {
    !path.is_empty() && !path.starts_with('/')
}

fn replaced(value: &Value, path_of: PathOf<'_>) -> Result<Value, String> {
    match value {
        Value::Str(path) if is_relative(path) => path_of(path).map(Value::Str),
        Value::List(items) => {
            let items = items.iter().map(|item| replaced(item, path_of));
            items.collect::<Result<_, _>>().map(Value::List)
        }
        value => Ok(value.clone()),
    }
}

/// Normalises a relative path. Fails if the path leads out of the graph file's directory.
fn inside(path: &str) -> Result<String, String> {
    let clean = path::clean(path);
    if clean == ".." || clean.starts_with("../") {
        return Err(format!("{path} is outside the graph file's directory"));
    }
    Ok(if path.ends_with('/') { clean + "/" } else { clean })
}
