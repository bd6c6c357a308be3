//! Finds the parts of a package: the other packages that must change their version with it, as
//! `nginx-common` does with `nginx`.
//!
//! The dependencies name the parts that a version needs. Only the host's memory of an upgrade has
//! the others, which a rollback returns too.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::KIND;
use super::database::Database;
use super::goal::{Goal, State};
use super::manager::{Manager, Simulation};
use super::versions::{Upgrade, Versions, fits};
use quorate_base::ident::ResourceId;
use quorate_machine::resource_state::{state_file, write_state};

/// The format version of the file with the upgrades of a package.
const VERSION: u32 = 1;
/// How many upgrades of a package are remembered. The store keeps as many deploys.
const UPGRADES_KEPT: usize = 50;

#[derive(Serialize, Deserialize)]
struct StoredUpgrades {
    v: u32,
    /// The oldest first.
    upgrades: Vec<Upgrade>,
}

fn file_of(name: &str, state_dir: &Path) -> PathBuf {
    state_file(state_dir, &ResourceId::new(KIND.name, name)).with_extension("upgrades")
}

fn decode(bytes: &[u8]) -> Vec<Upgrade> {
    let stored = serde_json::from_slice::<StoredUpgrades>(bytes).ok();
    stored.filter(|stored| stored.v == VERSION).map(|stored| stored.upgrades).unwrap_or_default()
}

/// The remembered upgrades of a package. This blocks.
pub(super) fn upgrades(name: &str, state_dir: &Path) -> Vec<Upgrade> {
    decode(&std::fs::read(file_of(name, state_dir)).unwrap_or_default())
}

/// Remembers what the simulated change of one goal is about to do. This blocks.
pub(super) fn remember(
    goal: &Goal,
    simulation: &Simulation,
    database: &Database,
    state_dir: &Path,
) -> Result<(), String> {
    let own = database.key(&goal.name);
    let Some(package) = database.present(own) else { return Ok(()) };
    if !simulation.installs.contains_key(own) || simulation.downgrades.iter().any(|it| it == own) {
        return Ok(());
    }

    let mut from = package.other_versions.clone();
    from.push(package.version.clone());
    let mut parts = BTreeMap::new();
    for (name, new) in simulation.installs.iter().filter(|(name, _)| *name != own) {
        if let Some(old) = database.present(name) {
            parts.insert(name.clone(), [old.version.clone(), new.clone()]);
        }
    }

    // An earlier upgrade from this version has failed or was rolled back, and so were all after it.
    let mut upgrades = upgrades(&goal.name, state_dir);
    if let Some(repeated) = upgrades.iter().position(|upgrade| upgrade.from == from) {
        upgrades.truncate(repeated);
    }
    upgrades.push(Upgrade { from, parts });
    upgrades.drain(..upgrades.len().saturating_sub(UPGRADES_KEPT));

    let bytes = serde_json::to_vec(&StoredUpgrades { v: VERSION, upgrades });
    write_state(&file_of(&goal.name, state_dir), &bytes.expect("all keys are text"))
}

/// The versions that the parts had when the package last had a version that fits `pattern`. A part
/// that others have changed since then stays as it is.
fn earlier_versions(upgrades: &[Upgrade], pattern: &str, database: &Database) -> Versions {
    let starts_there = |upgrade: &Upgrade| upgrade.from.iter().any(|from| fits(pattern, from));
    let Some(first) = upgrades.iter().rposition(starts_there) else { return Versions::new() };

    let mut earlier = Versions::new();
    for (name, [old, new]) in upgrades[first..].iter().rev().flat_map(|upgrade| &upgrade.parts) {
        let installed = database.present(name).map(|package| &package.version);
        if earlier.get(name).or(installed) == Some(new) {
            earlier.insert(name.clone(), old.clone());
        }
    }
    earlier
}

/// The goals, each with its parts. This blocks.
pub(super) fn complete(
    manager: &dyn Manager,
    goals: &[&Goal],
    database: &Database,
    dry_run: bool,
) -> Vec<Goal> {
    let mut all = Vec::new();
    for &goal in goals {
        let mut goal = goal.clone();
        if let State::Version(pattern) = &goal.state {
            // A package with a goal of its own gets the version of that goal.
            let is_free = |name: &str| {
                let mut others = goals.iter().filter(|other| other.state != State::Installed);
                others.all(|other| database.key(&other.name) != name)
            };
            let search = PartSearch { manager, database, dry_run, is_free: &is_free };
            goal.parts = search.parts_of(&goal, pattern);
        }
        all.push(goal);
    }
    all
}

struct PartSearch<'a> {
    manager: &'a dyn Manager,
    database: &'a Database,
    dry_run: bool,
    is_free: &'a dyn Fn(&str) -> bool,
}

impl PartSearch<'_> {
    fn parts_of(&self, goal: &Goal, pattern: &str) -> Versions {
        let mut needed = self.manager.needed_versions(goal, self.dry_run);
        needed.retain(|name, _| (self.is_free)(name));
        let Some(installed) = self.database.present(&goal.name) else { return needed };

        // The upgrade of a library must stay if another package has come to need it.
        let mut all = earlier_versions(&goal.upgrades, pattern, self.database);
        all.retain(|name, version| (self.is_free)(name) && self.is_offered(name, version));
        if !all.is_empty() {
            all.extend(needed.clone());
            if self.simulate(goal, &all).is_some_and(|result| result.removals.is_empty()) {
                return all;
            }
        }

        // A module needs the package in its own version, so it would be removed.
        let Some(simulation) = self.simulate(goal, &needed) else { return needed };
        let Some(version) = simulation.installs.get(self.database.key(&goal.name)) else {
            return needed;
        };
        for name in simulation.removals {
            let module = self.database.present(&name);
            if module.is_some_and(|module| module.version == installed.version)
                && (self.is_free)(&name)
                && self.is_offered(&name, version)
            {
                needed.insert(name, version.clone());
            }
        }
        needed
    }

    fn simulate(&self, goal: &Goal, parts: &Versions) -> Option<Simulation> {
        let goal = Goal { parts: parts.clone(), ..goal.clone() };
        self.manager.simulate(&[&goal], self.dry_run).ok()
    }

    fn is_offered(&self, name: &str, version: &str) -> bool {
        is_offered(self.manager, name, version, self.dry_run)
    }
}

fn is_offered(manager: &dyn Manager, name: &str, pattern: &str, dry_run: bool) -> bool {
    let versions = manager.offer(name, dry_run).map(|offer| offer.versions).unwrap_or_default();
    versions.iter().any(|version| fits(pattern, version))
}

/// Warns if the installed version could not come back after the change to `goal`. This blocks.
pub(super) fn one_way(manager: &dyn Manager, goal: &Goal, database: &Database) -> Option<String> {
    let own = database.key(&goal.name);
    let installed = &database.present(own)?.version;
    if goal.state != State::Newest && goal.is_met(database) {
        return None;
    }

    // The deploy is going to update these lists, and the old version may then be gone.
    if let State::Version(pattern) = &goal.state
        && goal.file.is_none()
        && !is_offered(manager, own, pattern, true)
        && is_offered(manager, own, installed, true)
    {
        return Some(format!(
            "the package lists do not have version {pattern} yet, so it is unknown whether a \
             rollback can return to {installed}"
        ));
    }

    let completed = complete(manager, &[goal], database, true);
    let changed = manager.simulate(&[&completed[0]], true).map(|result| result.installs).ok();
    if goal.state == State::Newest && !changed.as_ref().is_some_and(|all| all.contains_key(own)) {
        return None;
    }

    // The packages of one build have the same version, and usually need each other in it.
    let has_same_version =
        |name: &&str| database.present(name).is_some_and(|part| part.version == *installed);
    let parts =
        changed.iter().flat_map(BTreeMap::keys).map(String::as_str).filter(has_same_version);
    let lost =
        [own].into_iter().chain(parts).find(|it| !is_offered(manager, it, installed, true))?;
    Some(format!(
        "there is no way back: no package source has the installed version {installed} of {lost}"
    ))
}

#[cfg(test)]
mod tests {
    use super::super::database::{Package, Status};
    use super::*;

    const SAMPLE: &str = r#"{"v":1,"upgrades":[
        {"from":["1.0"],"parts":{"common":["1.0","2.0"],"libc":["5","6"]}},
        {"from":["2.0"],"parts":{"common":["2.0","3.0"],"libssl":["7","8"]}}]}"#;

    fn returning(pattern: &str, installed: [(&str, &str); 3]) -> String {
        let mut database = Database::default();
        for (name, version) in installed {
            let package = Package {
                status: Status::Installed,
                version: version.into(),
                ..Package::default()
            };
            database.packages.insert(name.to_owned(), package);
        }
        let earlier = earlier_versions(&decode(SAMPLE.as_bytes()), pattern, &database);
        Vec::from_iter(earlier.iter().map(|(name, version)| format!("{name}={version}"))).join(" ")
    }

    #[test]
    fn parts_return_through_all_upgrades_since_a_version() {
        let installed = [("common", "3.0"), ("libc", "6"), ("libssl", "8")];
        assert_eq!(returning("2.0", installed), "common=2.0 libssl=7");
        assert_eq!(returning("1.*", installed), "common=1.0 libc=5 libssl=7");
        assert_eq!(returning("0.9", installed), "");
    }

    #[test]
    fn part_that_others_have_upgraded_stays() {
        let installed = [("common", "3.0"), ("libc", "6"), ("libssl", "9")];
        assert_eq!(returning("2.0", installed), "common=2.0");
    }

    #[test]
    fn upgrades_in_a_newer_format_are_ignored() {
        assert_eq!(decode(SAMPLE.replace(":1,", ":2,").as_bytes()), []);
    }
}
