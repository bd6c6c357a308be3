//! Installs package files that need each other in one transaction.
//!
//! The package manager knows only the files on its command line. So the resource that runs first
//! takes the related files of the graph along, as its companions. Each companion still records and
//! reports its own change when it runs. None is installed before its prerequisites have succeeded.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::database::Database;
use super::goal::Goal;
use super::local::PackageFile;
use super::manager::Manager;
use super::{KIND, sources};
use crate::kind::{Context, InGraph};
use quorate_base::ident::ResourceId;

/// What the runs of package files tell each other, by the name of the package.
struct Runs {
    /// The goals whose resources have started and not succeeded. Their prerequisites are met.
    started: BTreeMap<String, Goal>,
    /// The database from before another resource took the package along.
    before: BTreeMap<String, Arc<Database>>,
}

fn runs() -> MutexGuard<'static, Runs> {
    static RUNS: Mutex<Runs> =
        Mutex::new(Runs { started: BTreeMap::new(), before: BTreeMap::new() });
    RUNS.lock().unwrap_or_else(PoisonError::into_inner)
}

pub(super) fn note_start(goal: &Goal) {
    runs().started.insert(goal.name.clone(), goal.clone());
}

/// Returns whether another resource has taken the package along.
pub(super) fn note_success(name: &str) -> bool {
    let mut runs = runs();
    runs.started.remove(name);
    runs.before.remove(name).is_some()
}

/// The database from before another resource took the package along.
pub(super) fn database_before(name: &str) -> Option<Arc<Database>> {
    runs().before.get(name).cloned()
}

/// Another package file that is not installed.
struct Candidate<'g> {
    id: &'g ResourceId,
    file: PackageFile,
    prerequisites: Vec<&'g ResourceId>,
}

/// The candidates that are related to `own`, directly or through each other. `done` has the
/// resources that no candidate needs to wait for.
fn related<'g>(
    own: &PackageFile,
    mut candidates: Vec<Candidate<'g>>,
    mut done: BTreeSet<&'g ResourceId>,
) -> Vec<&'g ResourceId> {
    let mut files = vec![own.clone()];
    let mut chosen = Vec::new();
    loop {
        let next = candidates.iter().position(|candidate| {
            candidate.prerequisites.iter().all(|id| done.contains(id))
                && files.iter().any(|file| file.is_related_to(&candidate.file))
        });
        let Some(at) = next else { return chosen };

        let Candidate { id, file, .. } = candidates.remove(at);
        done.insert(id);
        chosen.push(id);
        files.push(file);
    }
}

/// The companions of the running resource, whose goal this is. This blocks.
pub(super) fn find(goal: &Goal, database: &Database, cx: &Context) -> Vec<Goal> {
    let read_file = |goal: &Goal| PackageFile::read(&goal.name, goal.file.as_ref()?).ok();
    let Some(own) = read_file(goal) else { return Vec::new() };

    let mut done = BTreeSet::from([cx.in_graph.id()]);
    let mut goals = BTreeMap::new();
    let mut candidates = Vec::new();
    for declared in cx.in_graph.graph.package_files_beside(cx.in_graph.id()) {
        // The other resource reports its own mistakes.
        let Ok(other) = super::read(declared.id, declared.fields) else { continue };
        let Some(file) = read_file(&other) else { continue };
        let other = file.with_version(other);

        if other.is_met(database) {
            done.insert(declared.id);
        } else if other.allow_untrusted == goal.allow_untrusted
            && sources::awaited_by(&other, database, cx).is_none()
        {
            let is_ready = !cx.apply || runs().started.get(&other.name) == Some(&other);
            let prerequisites = if is_ready { Vec::new() } else { declared.prerequisites };
            candidates.push(Candidate { id: declared.id, file, prerequisites });
            goals.insert(declared.id, other);
        }
    }
    related(&own, candidates, done).into_iter().filter_map(|id| goals.remove(id)).collect()
}

/// Notes that the companions are about to change, and which refreshes they will owe. This blocks.
pub(super) fn announce(
    companions: &[Goal],
    manager: &dyn Manager,
    cx: &Context,
) -> Result<(), String> {
    for goal in companions {
        let database = manager.look()?;
        if goal.is_met(&database) {
            continue;
        }
        runs().before.entry(goal.name.clone()).or_insert(database);

        let id = ResourceId::new(KIND.name, goal.name.as_str());
        let in_graph = InGraph { id, ..cx.in_graph.clone() };
        Context { in_graph, recorder: None, ..cx.clone() }.before_change()?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_related_files_that_are_ready_go_along() {
        let file = |text| PackageFile::parse(text).unwrap();
        let [base, client, plugin, server, other] =
            ["base", "client", "plugin", "server", "other"].map(|it| ResourceId::new("pkg", it));
        let backup = ResourceId::new("exec", "backup");
        let candidates = [
            (&plugin, "plugin 2\n\nlibc6, old | api:any (>= 2)\n", vec![&client]),
            (&client, "client 2\napi (= 2)\nbase (= 2),,\n", vec![&base]),
            (&server, "server 2\n\nbase (= 2)\n", vec![&backup]),
            (&other, "other 2\n\nlibc6,,\n", vec![]),
        ]
        .map(|(id, text, prerequisites)| Candidate { id, file: file(text), prerequisites });

        let chosen = related(&file("base 2\n\nlibc6,,\n"), candidates.into(), [&base].into());
        assert_eq!(chosen, [&client, &plugin]);
    }
}
