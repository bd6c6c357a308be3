//! Finds the resources that a deploy or a rollback undoes on a host, and those that it leaves.

use std::collections::BTreeSet;

use super::parts::Part;
use crate::plan::preview::{Difference, ResourceChange};
use quorate_base::ident::{ResourceId, shown};
use quorate_base::spec::rule::Gather;
use quorate_base::spec::{UndoWhen, Value};
use quorate_engine::graph::Program;
use quorate_engine::undo::Coverage;
use quorate_kinds::kind;

/// The resources of `before` with a part that `after` does not claim, each with its fate.
pub(super) fn of(before: &Part, after: Option<&Part>, is_rollback: bool) -> Vec<ResourceChange> {
    let Some(old) =
        before.program.as_ref().filter(|_| is_rollback || !before.undo.resources.is_empty())
    else {
        return Vec::new();
    };
    let nothing = Program::default();
    let Some(new) = after.map_or(Some(&nothing), |part| part.program.as_deref()) else {
        return Vec::new();
    };
    let coverage = Coverage::of_program(new);
    let leaving = coverage.left_of(old).into_iter();
    let fates = leaving
        .filter(|it| kind::find_undo(it.id.kind()).is_some_and(|undo| undo.acts(&it.fields)))
        .filter_map(|spec| {
            let is_undone = before.undo.resources.get(&spec.id).is_some_and(|terms| {
                let is_due = match terms.when {
                    UndoWhen::Never => false,
                    UndoWhen::RolledBack => is_rollback,
                    UndoWhen::Gone => is_rollback || !kind::removes(&spec.fields),
                };
                is_due
                    && !after.is_some_and(|it| it.undo.forgets(&spec.id.to_string(), &terms.roles))
            });
            let what = if is_undone {
                Difference::Undone { is_partial: true }
            } else {
                Difference::PartLeft
            };
            (is_undone || is_rollback).then(|| ResourceChange { id: spec.id.clone(), what })
        });
    let mut fates = Vec::from_iter(fates);

    for gather in old.full_rules().filter_map(|rule| rule.gather.as_ref()) {
        let Some(terms) = before.undo.resources.get(&gather.id) else { continue };
        let is_forgotten =
            after.is_some_and(|part| part.undo.forgets(&gather.id.to_string(), &terms.roles));
        let is_due = (is_rollback || terms.when == UndoWhen::Gone) && !is_forgotten;
        if is_due && before.undo.gathered.contains(&gather.id) && !still_manages(new, gather) {
            let what = Difference::Undone { is_partial: true };
            fates.push(ResourceChange { id: gather.id.clone(), what });
        }
    }
    fates
}

/// Why a host that gets the deploy `after` holds the undo of a resource, as far as the files tell.
pub(super) fn hold(before: &Part, after: &Part, id: &ResourceId) -> Option<&'static str> {
    let roles = &before.undo.resources.get(id)?.roles;
    after.undo.is_emptied(roles).then_some("the file of a role is empty")
}

fn path_of<'a>(id: &'a ResourceId, field: Option<&'a Value>) -> &'a str {
    match field {
        Some(Value::Str(path)) => path,
        _ => id.name(),
    }
}

/// Whether a program declares or gathers the resource of `gather`. A file counts by its path.
pub(super) fn still_manages(program: &Program, gather: &Gather) -> bool {
    let declared = program.resources.iter().map(|it| (&it.id, it.fields.get("path")));
    let gathered = program.full_rules().filter_map(|rule| rule.gather.as_ref());
    let mut all = declared.chain(gathered.map(|it| (&it.id, it.fields.get("path"))));
    if gather.id.kind() != "file" {
        return all.any(|(id, _)| *id == gather.id);
    }
    let path = path_of(&gather.id, gather.fields.get("path"));
    all.any(|(id, field)| id.kind() == "file" && path_of(id, field) == path)
}

/// The entries of `forget` in a new deploy, and those that are known to mean something.
#[derive(Default)]
pub(super) struct Forgotten {
    entries: BTreeSet<String>,
    known: BTreeSet<String>,
}

impl Forgotten {
    /// Takes the files of one host. An entry that an earlier deploy had waits for other hosts.
    pub(super) fn add(&mut self, before: Option<&Part>, after: &Part) {
        let entries = &after.undo.forget;
        if entries.is_empty() {
            return;
        }
        let Some(before) = before else { return };
        self.entries.extend(entries.iter().cloned());
        self.known.extend(before.undo.forget.iter().cloned());
        // The exports decide the names of collected resources, so any name of their kind may exist.
        let rules = before.program.iter().flat_map(|program| program.full_rules());
        for kind in rules.filter(|rule| rule.gather.is_none()).flat_map(|rule| &rule.kinds) {
            let start = format!("{kind}[");
            self.known.extend(entries.iter().filter(|entry| entry.starts_with(&start)).cloned());
        }
        for part in [before, after] {
            let resources = part.program.iter().flat_map(|program| &program.resources);
            let roles = part.undo.resources.values().flat_map(|terms| terms.roles.iter().cloned());
            let roles = roles.chain(part.undo.rules.values().flat_map(|all| all.iter().cloned()));
            let ids = resources.map(|spec| &spec.id).chain(&part.undo.gathered);
            let names = ids.map(ResourceId::to_string).chain(roles);
            self.known.extend(names.filter(|name| entries.contains(name)));
        }
    }

    pub(super) fn warnings(&self) -> String {
        let warning = |entry: &String| {
            let entry = shown(entry);
            format!(
                "warning: `forget` has {entry}, but no host runs or gets that; check its spelling\n"
            )
        };
        self.entries.difference(&self.known).map(warning).collect()
    }
}

/// Adds the result of [`of`] to the sorted changes of a host.
pub(super) fn merge(changes: &mut Vec<ResourceChange>, fates: Vec<ResourceChange>) {
    let mut more = Vec::new();
    for fate in fates {
        let at = changes.partition_point(|change| change.id < fate.id);
        let Some(own) = changes.get_mut(at).filter(|change| change.id == fate.id) else { continue };
        match (&own.what, &fate.what) {
            (Difference::Dropped, Difference::Undone { .. }) => {
                own.what = Difference::Undone { is_partial: false }
            }
            (Difference::Changed(_) | Difference::Replaced(_), _) => more.push(fate),
            _ => {}
        }
    }
    changes.extend(more);
    changes.sort_by(|left, right| left.id.cmp(&right.id));
}
