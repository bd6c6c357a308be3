//! Describes the change of a resource in a few words.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use similar::TextDiff;

use super::Checked;
use super::parts::{PLACE, Part};
use crate::ask::plain;
use crate::deploy::source::{paths, shown_path};
use crate::plan::preview::{Difference, ResourceChange};
use quorate_base::ident::{HostName, ResourceId, shown, shown_up_to};
use quorate_base::spec::{Fields, Value};
use quorate_kinds::kind::Damage;
use quorate_kinds::names::SECRET;
use quorate_kinds::steps::UndoForecast;
use quorate_site::expand::without_stamps;

/// The maximum number of changed files that a plan lists for one directory. Removed files come
/// first.
const NAMED_FILES: usize = 5;
/// The maximum length of a line in a diff, in characters.
const LINE_MAX: usize = 500;

/// After this time, a diff gives up on being short.
const DIFF_TIME: Duration = Duration::from_secs(1);

const PURGES: &str = "deletes all unmanaged files in this directory";

/// A whole command on one line. Nobody can consent to a part that is cut off.
pub(crate) fn shown_command(text: &str) -> String {
    shown_up_to(&text.trim_end().replace('\n', "\\n").replace('\t', " "), usize::MAX)
}

fn text_of<'f>(fields: &'f Fields, name: &str) -> Option<&'f str> {
    match fields.get(name)? {
        Value::Str(text) => Some(text),
        _ => None,
    }
}

/// What the undos of these resources of `part` destroy or stop. Only the host knows what was there
/// before, so most texts have a condition.
pub(super) fn undo_effects(part: &Part, fates: &[ResourceChange]) -> BTreeMap<ResourceId, String> {
    let undone: BTreeSet<&ResourceId> = fates.iter().map(|fate| &fate.id).collect();
    let resources = part.program.iter().flat_map(|program| &program.resources);
    let mut harms = BTreeMap::new();
    for spec in resources.filter(|spec| undone.contains(&spec.id)) {
        let harm = match text_of(&spec.fields, "undocmd") {
            Some(command) => Some(format!("runs `{}`", shown_command(&without_stamps(command)))),
            None => Damage::of(spec.id.kind()).of_undo(&shown(spec.id.name()), &spec.fields),
        };
        harms.extend(harm.map(|harm| (spec.id.clone(), harm)));
    }
    harms
}

/// What a resource with this `state` destroys or stops.
fn harm_of_state(id: &ResourceId, state: &str) -> Option<String> {
    Damage::of(id.kind()).of_state(&shown(id.name()), state)
}

impl Checked {
    fn added_fields(&self, host: &HostName, id: &ResourceId) -> Option<&Fields> {
        let added = self.added.get(host)?;
        let at = added.binary_search_by(|(other, _)| other.cmp(id)).ok()?;
        Some(&added[at].1)
    }

    /// If the host has said that an undo changes nothing: its reason after a semicolon, or the
    /// empty text.
    fn why_left(&self, host: &HostName, id: &ResourceId) -> Option<String> {
        match self.forecasts.get(host)?.get(id) {
            Some(forecast) if forecast.changes || forecast.is_uncertain => None,
            // The warnings below the list have the reason.
            Some(forecast) if !forecast.warnings.is_empty() => Some(String::new()),
            Some(UndoForecast { plan: Some(plan), .. }) => Some(format!("; {}", plain(plan))),
            _ => Some("; nothing to undo".to_owned()),
        }
    }

    /// The paths that an undo changes, if it spares the rest of a copied directory.
    pub fn undone_paths(&self, host: &HostName, id: &ResourceId) -> Option<String> {
        let changed = &self.forecasts.get(host)?.get(id)?.paths;
        (id.kind() == "file" && id.name().ends_with('/') && !changed.is_empty())
            .then(|| paths(changed))
    }

    /// What a change destroys or stops, in plain words.
    fn harm(
        &self,
        host: &HostName,
        ResourceChange { id, what }: &ResourceChange,
    ) -> Option<String> {
        match what {
            Difference::Undone { .. } if let Some(answer) = self.forecasts.get(host) => {
                let forecast = answer.get(id).filter(|own| own.changes || own.is_uncertain)?;
                let guess = self.undo_effects.get(host).and_then(|all| all.get(id));
                if self.harms.commands.iter().any(|own| own.host == *host && own.resource == *id) {
                    return guess.cloned();
                }
                let mut plan = plain(forecast.plan.as_deref()?);
                if let Some(only) = self.undone_paths(host, id) {
                    plan += &format!(" {only}");
                }
                Some(if forecast.is_uncertain {
                    format!("as the host is now: {plan}")
                } else {
                    plan
                })
            }
            // A command has only one part, so its undo is always whole.
            Difference::Undone { is_partial } if !is_partial || id.kind() == "exec" => {
                self.undo_effects.get(host)?.get(id).cloned()
            }
            Difference::Added { .. } => {
                harm_of_state(id, text_of(self.added_fields(host, id)?, "state")?)
            }
            Difference::Changed(fields) => {
                match fields.iter().find(|(name, ..)| name == "state")? {
                    (.., Some(Value::Str(state))) => harm_of_state(id, state),
                    _ => None,
                }
            }
            _ => None,
        }
    }

    /// Describes a change of a resource: a mark (`+`, `-` or `~`), the resource's name, and the
    /// difference.
    pub fn describe(&self, host: &HostName, change: &ResourceChange) -> [String; 3] {
        let id = |id: &ResourceId| shown_path(&id.to_string());
        let is_class = change.id.kind() == quorate_kinds::names::PUPPET;
        let (mark, what) = match &change.what {
            Difference::Added { .. } if is_class => ("+", "compiled on the host".to_owned()),
            Difference::Changed(_) if is_class => ("~", "compiled on the host".to_owned()),
            Difference::Added { purges: false } => ("+", String::new()),
            Difference::Added { purges: true } => ("+", PURGES.to_owned()),
            Difference::Deleted { by, is_certain: true } => ("-", format!("deleted by {}", id(by))),
            Difference::Deleted { by, is_certain: false } => {
                ("-", format!("deleted by {}, unless its `source` has this file", id(by)))
            }
            Difference::KeptByOnce => {
                ("~", "has `once`, so the new value applies only if it is missing".to_owned())
            }
            Difference::Reordered => ("~", "edges differ".to_owned()),
            Difference::Replaced(by) => ("-", format!("now managed as {}", id(by))),
            Difference::Refreshed(by) => ("~", format!("refreshed by {}", id(by))),
            Difference::Dropped => ("-", "no longer managed, but left in place".to_owned()),
            Difference::Undone { .. } if let Some(why) = self.hold(host, &change.id) => {
                ("-", format!("its undo will be held, because {why}"))
            }
            Difference::Undone { is_partial }
                if let Some(why) = self.why_left(host, &change.id) =>
            {
                let subject = if *is_partial {
                    "what it no longer declares is"
                } else {
                    "no longer managed, but"
                };
                ("-", format!("{subject} left in place{why}"))
            }
            Difference::Undone { is_partial: false } => ("-", "will be undone".to_owned()),
            Difference::Undone { is_partial: true } => {
                ("-", "what it no longer declares will be undone".to_owned())
            }
            Difference::PartLeft => ("-", "what it no longer declares is left in place".to_owned()),
            Difference::Removed => ("-", "removed, because no host exports it".to_owned()),
            Difference::Changed(fields) if fields.is_empty() => {
                ("~", "meta parameters differ".to_owned())
            }
            Difference::Changed(fields) => {
                let fields = fields.iter().map(|(name, old, new)| match (name.as_str(), new) {
                    ("purge", Some(Value::Bool(true))) => format!("purge: {PURGES}"),
                    (SECRET, Some(_)) => "becomes secret".to_owned(),
                    (SECRET, None) => "is no longer secret".to_owned(),
                    _ => format!("{name}: {}", self.difference(old.as_ref(), new.as_ref())),
                });
                ("~", fields.collect::<Vec<_>>().join("; "))
            }
        };
        let what = match self.harm(host, change) {
            Some(harm) if what.is_empty() => harm,
            Some(harm) => format!("{what}; {harm}"),
            None => what,
        };
        [mark.to_owned(), id(&change.id), what]
    }

    /// The changed lines of a resource, with two lines around them. Each line starts with `+`, `-`
    /// or a space.
    pub fn diff(&self, host: &HostName, change: &ResourceChange) -> Vec<String> {
        let sides: Vec<[Option<&Value>; 2]> = match &change.what {
            Difference::Changed(fields) => {
                let written = fields.iter().filter(|(name, ..)| name != SECRET);
                written.map(|(_, old, new)| [old.as_ref(), new.as_ref()]).collect()
            }
            Difference::Added { .. } => {
                let fields = self.added_fields(host, &change.id).into_iter().flat_map(Fields::iter);
                let is_text = |(name, value): &(&str, &Value)| {
                    *name == "content"
                        || matches!(value, Value::Str(path) if self.inputs.contains_key(path))
                };
                fields.filter(is_text).map(|(_, value)| [None, Some(value)]).collect()
            }
            _ => Vec::new(),
        };
        let mut lines = Vec::new();
        for sides in sides {
            let is_directory = |value: &Value| match value {
                Value::Str(path) => path.starts_with(PLACE) && path.ends_with('/'),
                _ => false,
            };
            if sides.into_iter().flatten().any(is_directory) {
                continue;
            }
            let [old, new] =
                sides.map(|value| value.map(|it| self.lines_of(it)).unwrap_or_default());
            if old.contains('\0') || new.contains('\0') {
                continue;
            }
            let diff = TextDiff::configure().timeout(DIFF_TIME).diff_lines(&old, &new);
            for (number, group) in diff.grouped_ops(2).iter().enumerate() {
                lines.extend((number > 0).then(|| "  …".to_owned()));
                lines.extend(group.iter().flat_map(|op| diff.iter_changes(op)).map(|line| {
                    let text = line.value().trim_end_matches(['\r', '\n']).replace('\t', "    ");
                    format!("{} {}", line.tag(), shown_up_to(&text, LINE_MAX))
                }));
            }
        }
        lines
    }

    /// A value as lines. The path of a deployed file stands for the file's content.
    fn lines_of(&self, value: &Value) -> String {
        match value {
            Value::Str(text) => match self.inputs.get(text) {
                Some(bytes) => String::from_utf8_lossy(bytes).into_owned(),
                None => without_stamps(text).into_owned(),
            },
            Value::Bool(value) => value.to_string(),
            Value::Int(number) => number.to_string(),
            Value::List(items) => items.iter().map(|item| self.lines_of(item) + "\n").collect(),
            Value::Map(map) => {
                map.iter().map(|(key, it)| format!("{key}: {}\n", self.lines_of(it))).collect()
            }
        }
    }

    fn difference(&self, old: Option<&Value>, new: Option<&Value>) -> String {
        let text = |value: Option<&Value>| {
            value.filter(|it| matches!(it, Value::Str(_))).map(|it| self.lines_of(it))
        };
        let is_file = |value: Option<&Value>| match value {
            Some(Value::Str(path)) => path.starts_with(PLACE),
            _ => false,
        };
        if let (Some(Value::Str(old)), Some(Value::Str(new))) = (old, new)
            && let Some(files) = differing_files(&self.inputs, old, new)
        {
            return files;
        }
        match (old, new, text(old), text(new)) {
            (None, ..) => "new".to_owned(),
            (_, None, ..) => "removed".to_owned(),
            (.., Some(old_text), Some(new_text))
                if is_file(old) || is_file(new) || old_text.contains('\n') =>
            {
                match differing_lines(&old_text, &new_text) {
                    0 => "differs".to_owned(),
                    1 => "1 line differs".to_owned(),
                    n => format!("{n} lines differ"),
                }
            }
            (.., Some(old), Some(new)) if old.len() + new.len() < 60 && old != new => {
                format!("{} -> {}", shown(&old), shown(&new))
            }
            _ => "differs".to_owned(),
        }
    }
}

/// Compares two deployed directories, and names the files that were added, changed or removed.
/// Returns `None` if `old` or `new` is not a directory in `inputs`.
fn differing_files(inputs: &BTreeMap<String, Vec<u8>>, old: &str, new: &str) -> Option<String> {
    let files = |directory: &str| {
        let prefix = format!("{}/", directory.trim_end_matches('/'));
        let below = inputs.range(prefix.clone()..);
        let files: BTreeMap<&str, &Vec<u8>> =
            below.map_while(|(path, bytes)| Some((path.strip_prefix(&prefix)?, bytes))).collect();
        (directory.starts_with(PLACE) && !files.is_empty()).then_some(files)
    };
    let (old, new) = (files(old)?, files(new)?);
    let removed = old.keys().filter(|path| !new.contains_key(*path)).map(|path| (path, "removed"));
    let written = new.iter().filter_map(|(path, bytes)| match old.get(path) {
        None => Some((path, "added")),
        Some(before) => (before != bytes).then_some((path, "changed")),
    });
    let mut all = removed.chain(written).map(|(path, what)| format!("{} {what}", shown(path)));
    let named = all.by_ref().take(NAMED_FILES).collect::<Vec<_>>().join(", ");
    Some(match all.count() {
        // No file was added, changed or removed. So either the directory was renamed, or a file's
        // executable bit changed.
        _ if named.is_empty() => "differs".to_owned(),
        0 => named,
        more => format!("{named}, and {more} more"),
    })
}

/// Counts the lines in which two texts differ. A changed line counts once.
fn differing_lines(old: &str, new: &str) -> usize {
    let mut counts: BTreeMap<&str, i64> = BTreeMap::new();
    old.lines().for_each(|line| *counts.entry(line).or_default() -= 1);
    new.lines().for_each(|line| *counts.entry(line).or_default() += 1);
    let more: i64 = counts.values().filter(|count| **count > 0).sum();
    let fewer: i64 = counts.values().filter(|count| **count < 0).sum();
    usize::try_from(more.max(-fewer)).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changed_line_counts_once() {
        for (old, new, wanted) in [
            ("a\nb\nc\n", "a\nx\nc\n", 1),
            ("a\n", "a\nb\nc\n", 2),
            ("a\na\n", "a\n", 1),
            ("a\n", "a\n", 0),
        ] {
            assert_eq!(differing_lines(old, new), wanted, "{old:?} {new:?}");
        }
    }
}
