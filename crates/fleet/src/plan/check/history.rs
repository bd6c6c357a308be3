//! Finds the deployed changes that a deploy from Git would revert.
//!
//! An amend, a rebase and a squash merge all replace the deployed commit, and a shallow clone may
//! not have it. So unless that commit is an ancestor, the files decide. As in a three-way merge,
//! the deployed changes are the difference from a base, which is an earlier deploy in the store.

mod lines;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use self::lines::{Lines, Survival};
use super::{Change, Checked, Switch};
use crate::CommandError;
use crate::deploy::source::{self, FileVersion, GitHistory, Since, Source};
use crate::known::{Known, read_directory};
use quorate_base::ident::{HostName, shown};
use quorate_base::store::Store;
use quorate_exchange::deploys::sealed::SEALED_FILE;
use quorate_exchange::deploys::{Checkout, Directory};
use quorate_kinds::risk::Risk;

/// How many earlier deploys are fetched in search of a base.
const EARLIER_MAX: usize = 20;

/// A deploy before the one that a host runs.
struct EarlierDeploy {
    files: Directory,
    /// When it was stored, in seconds since 1970.
    at: u64,
    /// Its commit, if that is an ancestor of the new one.
    ancestor: Option<String>,
}

impl Checked {
    /// Notes each host that runs a change which the files of the `new` deploy lack.
    pub(super) async fn note_reverted_commits(
        &mut self,
        store: &dyn Store,
        known: &Known,
        new: &Source,
        change: &Change<'_>,
        switches: &BTreeMap<&HostName, Switch>,
    ) -> Result<(), CommandError> {
        let Some(own) = &new.checkout else { return Ok(()) };
        let mut moves: BTreeMap<(u64, Option<u64>), Vec<&HostName>> = BTreeMap::new();
        for (host, switch) in switches.iter().filter(|(_, switch)| switch.is_target) {
            if let Some(before) = switch.before {
                moves.entry((before, switch.after)).or_default().push(host);
            }
        }

        for ((id, next), hosts) in moves {
            let Some(record) = known.deploys.get(id) else { continue };
            let Some(deployed) = &record.git else { continue };
            let next = next.and_then(|next| change.after.get(next));
            if next.is_some_and(|next| next.has_files_of(record))
                || own.commit == deployed.commit
                || GitHistory::of(&new.path).includes(&deployed.commit)
            {
                continue;
            }

            let lacking = match read_directory(store, &known.deploys, id).await? {
                Ok(files) => {
                    let earlier = earlier_deploys(store, known, (id, hosts[0]), new).await?;
                    let git = GitHistory::of(&new.path);
                    let paths = lacking_paths(&git, &new.directory, (deployed, &files), &earlier);
                    if paths.is_empty() {
                        continue;
                    }
                    format!("and your files lack its changes to {}", source::paths(paths))
                }
                // Without the deployed files, only the commit can tell.
                Err(_) => "which is not in your Git checkout".to_owned(),
            };
            self.warnings += &format!(
                "warning: {} created deploy {id} from commit {:.10}, {lacking}; to keep its \
                 changes, run `git pull` first\n",
                shown(&record.by),
                shown(&deployed.commit)
            );
            for host in hosts {
                let subject = format!("commit {}", deployed.title());
                self.add_harm(host, Risk::RevertsCommit, subject, false);
            }
        }
        Ok(())
    }
}

/// The deploys of `host` before `id`, the newest first, as far back as an ancestor of `new`.
async fn earlier_deploys(
    store: &dyn Store,
    known: &Known,
    (id, host): (u64, &HostName),
    new: &Source,
) -> Result<Vec<EarlierDeploy>, CommandError> {
    let git = GitHistory::of(&new.path);
    let before = known.deploys.iter().rev().filter(|(number, record)| {
        *number < id && record.rolled_back.is_none() && record.is_for(host)
    });
    let mut earlier = Vec::new();
    for (number, record) in Vec::from_iter(before.take(EARLIER_MAX)) {
        let Ok(files) = read_directory(store, &known.deploys, number).await? else { continue };
        // A deploy with uncommitted changes has other files than its commit.
        let clean = record.git.as_ref().filter(|checkout| !checkout.changed);
        let ancestor = clean.map(|clean| clean.commit.clone()).filter(|hash| git.includes(hash));
        let is_last = ancestor.is_some();
        earlier.push(EarlierDeploy { files, at: record.at, ancestor });
        if is_last {
            break;
        }
    }
    Ok(earlier)
}

/// The paths at which the `new` files lack a change of the `deployed` ones.
fn lacking_paths(
    git: &GitHistory,
    new: &Directory,
    (commit, deployed): (&Checkout, &Directory),
    earlier: &[EarlierDeploy],
) -> BTreeSet<String> {
    let ancestor = earlier.last().and_then(|last| Some((&last.files, last.ancestor.as_deref()?)));
    let since_ancestor = ancestor.map_or(Since::Start, |(_, hash)| Since::Commit(hash));

    // A third version of a deployed line is either its successor, or a conflict with it.
    let tolerated = if git.has_rewritten(commit, since_ancestor) {
        Survival::Displaced
    } else if ancestor.is_none() && git.is_shallow() {
        // The clone cannot show which it is, and in CI, most are successors.
        Survival::Edited
    } else {
        Survival::Kept
    };

    // The checkout may have got a later deploy than its ancestor, through a squash merge. The
    // closest deploy is then the one that it has started from.
    let others = earlier.iter().filter(|other| distance(&other.files, deployed) > 0);
    let closest = others.min_by_key(|other| distance(&other.files, new));
    let mut bases = Vec::new();
    if let Some(closest) = closest.filter(|closest| closest.ancestor.is_none()) {
        bases.push((Some(&closest.files), Since::Time(closest.at)));
    }
    if ancestor.is_some() || bases.is_empty() {
        bases.push((ancestor.map(|(files, _)| files), since_ancestor));
    }

    let mut lacking = BTreeSet::new();
    for (base, since) in bases {
        for path in own_paths(base.into_iter().chain([deployed])) {
            let base = base.map(|base| lines_at(base, path)).unwrap_or_default();
            let versions = [base, lines_at(deployed, path), lines_at(new, path)];
            if lacks_change(versions, tolerated, || git.edits_of(path, since)) {
                lacking.insert(path.to_owned());
            }
        }
    }
    lacking
}

/// Whether the new version of a file lacks a deployed change, and none of its `edits` in Git has
/// made that change. Someone who has had the change is free to take it back.
fn lacks_change<I: Iterator<Item = [Option<FileVersion>; 2]>>(
    [base, deployed, new]: [Lines<'_>; 3],
    tolerated: Survival,
    edits: impl FnOnce() -> I,
) -> bool {
    if deployed == base || deployed == new {
        return false;
    }
    let changes = lines::DeployedChanges::between(&base, &deployed);
    let mut lacking = BTreeSet::new();
    for (change, survival) in changes.survival_in(&new).into_iter().enumerate() {
        if survival > tolerated {
            lacking.insert(change);
        }
    }
    if lacking.is_empty() {
        return false;
    }

    for edit in edits() {
        let [before, after] = edit.each_ref().map(|version| match version {
            Some(file) => changes.survival_in(&lines::of(&file.bytes, file.executable)),
            None => changes.survival_in(&[]),
        });
        let is_made = |change: usize| before[change] != after[change];
        lacking.retain(|change| !(is_made(*change) && after[*change] == Survival::Kept));
        if lacking.is_empty() {
            return false;
        }
    }
    true
}

/// The paths of the user's files. The sealed secrets change with the hosts.
fn own_paths<'a>(deploys: impl IntoIterator<Item = &'a Directory>) -> BTreeSet<&'a str> {
    deploys.into_iter().flat_map(Directory::paths).filter(|path| *path != SEALED_FILE).collect()
}

fn lines_at<'a>(files: &'a Directory, path: &str) -> Lines<'a> {
    files.read(path).map(|bytes| lines::of(bytes, files.is_executable(path))).unwrap_or_default()
}

/// How many lines differ between two deploys.
fn distance(one: &Directory, other: &Directory) -> usize {
    let paths = own_paths([one, other]).into_iter();
    paths.map(|path| lines::distance(&lines_at(one, path), &lines_at(other, path))).sum()
}
