//! Resolves the relative paths of input files. For example, a graph file may contain
//! `source: files/motd`.
//!
//! The parser does not know the directory of the graph file, so it keeps these paths relative.
//! [`ResourceSpec::locate`] makes them absolute before the resources are used.

use crate::diag::Diagnostic;
use crate::graph::ResourceSpec;
use crate::kind::{self, Kind};
use crate::spec::{Fields, Value};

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
    let clean = kind::file::clean(path);
    if clean == ".." || clean.starts_with("../") {
        return Err(format!("{path} is outside the graph file's directory"));
    }
    Ok(if path.ends_with('/') { clean + "/" } else { clean })
}

#[cfg(test)]
mod tests {
    use crate::yaml;

    /// Parses a graph file with these resources. Returns the resolved input paths, or the mistakes.
    fn located(resources: &str) -> Result<Vec<String>, Vec<String>> {
        let text = format!("graph: g\nresources:\n{resources}");
        let (program, found) = yaml::parse(&text);
        let mut program = program.unwrap_or_else(|| panic!("{found:?}"));
        let path_of = |path: &str| match path {
            "missing" => Err("missing does not exist".to_owned()),
            path => Ok(format!("/site/{path}")),
        };
        let found = program.resources.iter_mut().flat_map(|one| one.locate(&path_of));
        let found: Vec<String> =
            found.map(|one| format!("{}: {}", one.span.line, one.message)).collect();
        if !found.is_empty() {
            return Err(found);
        }
        let compiled = crate::graph::compile(&program, &[]).unwrap();
        let fields = compiled.graph.vertices.into_values().flat_map(|one| one.fields.clone());
        let paths = fields.filter(|(name, _)| name != "path" && name != "recurse");
        Ok(paths.map(|(name, value)| format!("{name}: {value:?}")).collect())
    }

    #[test]
    fn relative_inputs_start_in_the_directory_of_the_file() {
        let files = "  file:\n  - name: /a\n    source: ./files//a\n  - name: /b/\n    \
                     source: tree/\n    recurse: true\n  - name: /c\n    fragments: [/x, y/]\n  \
                     gzip:\n  - name: /g\n    input: files/../g\n";
        let wanted = [
            "source: Str(\"/site/files/a\")",
            "source: Str(\"/site/tree/\")",
            "fragments: List([Str(\"/x\"), Str(\"/site/y/\")])",
            "input: Str(\"/site/g\")",
        ];
        assert_eq!(located(files).unwrap(), wanted);
        let link = "  file:\n  - name: /a\n    source: b\n    symlink: true\n";
        let fields = located(link).unwrap();
        assert!(fields.contains(&"source: Str(\"b\")".to_owned()), "{fields:?}");
    }

    #[test]
    fn template_text_instead_of_a_path_gets_a_hint() {
        let text = "graph: g\nresources:\n  file:\n  - {name: /a, template: 'Hi {{ me.host }}'}\n";
        let mut program = yaml::parse(text).0.unwrap();
        let found = program.resources[0].locate(&|_| Err("it does not exist".to_owned()));
        let wanted = "`template` takes a fixed path; use `{{ }}` only inside that file";
        assert_eq!(found[0].help.as_deref(), Some(wanted));
    }

    #[test]
    fn relative_path_that_leads_nowhere_is_a_mistake() {
        for (resources, wanted) in [
            ("  file:\n  - name: /a\n    source: ../a\n", "is outside the graph file's directory"),
            ("  file:\n  - name: /a\n    source: missing\n", "missing does not exist"),
            ("  exec:\n  - name: a\n    script: missing\n", "missing does not exist"),
            (
                "  file:\n  - name: /a\n    source: a\n    export: true\n",
                "an exported resource cannot have a relative `source`",
            ),
        ] {
            let found = located(resources).unwrap_err();
            assert!(found.len() == 1 && found[0].contains(wanted), "{found:?}");
            assert!(found[0].starts_with("5: "), "{found:?}");
        }
    }
}
