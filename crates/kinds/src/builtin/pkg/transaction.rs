//! Brings the packages of one batch to their goals, and gives each goal its own result.
//!
//! The database decides whether a goal was reached. An exit code cannot: one broken package makes
//! every later transaction of apt fail, although it installs the other packages.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

use super::command::Session;
use super::database::{Database, Package};
use super::goal::{Goal, Mark, State};
use super::manager::{Failure, Manager};
use super::review::{Rejection, Review, review};
use super::{lists, parts};
use crate::kind::Outcome;

/// One result for each goal, or an error that concerns all of them.
type Results = Result<Vec<Result<Outcome, String>>, String>;

/// The digest of the database after the last transaction.
static LEFT_AT: AtomicU64 = AtomicU64::new(0);

static FAILED_CHANGES: AtomicU64 = AtomicU64::new(0);

/// How often the package manager has failed after it may have run the scripts of a package.
pub(super) fn failed_changes() -> u64 {
    FAILED_CHANGES.load(Ordering::Relaxed)
}

/// Whether some work on packages is unfinished, and no transaction has tried to finish it yet.
pub(super) fn needs_repair(database: &Database) -> bool {
    !database.is_whole() && LEFT_AT.load(Ordering::Relaxed) != database.digest
}

/// The goals that may need other files on the host.
fn open_goals<'a>(goals: &[&'a Goal], database: &Database) -> Vec<&'a Goal> {
    let may_upgrade =
        |goal: &Goal| goal.state == State::Newest && database.present(&goal.name).is_some();
    goals.iter().copied().filter(|goal| !goal.is_met(database) || may_upgrade(goal)).collect()
}

/// Words the changes of a goal. `replaced` says whether its files change.
fn steps(goal: &Goal, replaced: bool, version: Option<&str>, before: &Database) -> Vec<String> {
    let files = replaced.then(|| match version {
        _ if goal.removes() => "uninstalled".to_owned(),
        Some(version) => format!("version {version} installed"),
        None => "installed".to_owned(),
    });
    let new = Package::default();
    let marks = match before.present(&goal.name) {
        None if version.is_none() => Vec::new(),
        package => goal.marks_of(package.unwrap_or(&new)),
    };
    files.into_iter().chain(marks.into_iter().map(|mark| mark.step().to_owned())).collect()
}

fn outcome(steps: &[String], changed: fn(String) -> Outcome) -> Outcome {
    if steps.is_empty() { Outcome::Unchanged } else { changed(steps.join(", ")) }
}

/// The dry run. It takes no lock, and changes neither packages, marks nor lists.
pub(super) fn preview(manager: &dyn Manager, goals: &[&Goal]) -> Results {
    let database = manager.look()?;
    let open = parts::complete(manager, &open_goals(goals, &database), &database, true);
    let review = review(manager, &Vec::from_iter(&open), &database, true)?;
    let result = |goal: &&Goal| match review.rejected.get(goal.name.as_str()) {
        // A real run updates the lists, perhaps after another resource has added a source.
        Some(Rejection::Unknown(why)) => {
            Ok(Outcome::NotYet(format!("{why} (a dry run does not update the lists)")))
        }
        Some(Rejection::Refused(why)) => Err(why.clone()),
        None => {
            let version = review.new_version(goal, &database);
            let upgraded = goal.state == State::Newest && version.is_some();
            let steps = steps(goal, upgraded || !goal.is_met(&database), version, &database);
            Ok(outcome(&steps, Outcome::WouldChange))
        }
    };
    Ok(goals.iter().map(result).collect())
}

pub(super) fn apply(manager: &dyn Manager, goals: &[&Goal], session: &Session) -> Results {
    let before = manager.look()?;
    let mut transaction = Transaction { manager, session, update: None, errors: BTreeMap::new() };
    // A transaction configures the unfinished packages by itself.
    let needs_files = before.unfinished().any(|(_, it)| it.is_damaged || it.is_leaving);
    let is_idle = open_goals(goals, &before).iter().all(|goal| goal.is_met(&before));
    if before.interrupted || needs_files || (is_idle && needs_repair(&before)) {
        tracing::info!("finishing an interrupted run of dpkg");
        let repaired = manager.repair(session);
        if repaired.is_err() {
            FAILED_CHANGES.fetch_add(1, Ordering::Relaxed);
        }
        match repaired {
            // Packages that are right must not block their services.
            Err(why) if is_idle => tracing::warn!("{why}"),
            result => result?,
        }
    }
    transaction.change_files(goals)?;
    transaction.set_marks(goals)?;
    let after = manager.look()?;
    let is_new = LEFT_AT.swap(after.digest, Ordering::Relaxed) != after.digest;
    if let Some((name, _)) =
        after.unfinished().next().filter(|_| is_new && transaction.errors.is_empty())
    {
        tracing::warn!(
            "dpkg cannot finish {name}; see `dpkg --audit` and {}",
            session.log.display()
        );
    }
    let result = |goal: &&Goal| {
        if let Some(why) = transaction.errors.remove(goal.name.as_str()) {
            return Err(why);
        }
        let old = before.present(&goal.name).map(|package| package.version.as_str());
        let new = after.present(&goal.name).map(|package| package.version.as_str());
        let steps = steps(goal, old != new || !goal.is_met(&before), new, &before);
        Ok(outcome(&steps, Outcome::Changed))
    };
    Ok(goals.iter().map(result).collect())
}

struct Transaction<'a> {
    manager: &'a dyn Manager,
    session: &'a Session<'a>,
    /// The result of updating the lists, which happens at most once.
    update: Option<Result<(), String>>,
    /// By the name of the goal.
    errors: BTreeMap<String, String>,
}

impl Transaction<'_> {
    /// Updates the lists. Returns false if this transaction has done so before. A failure does not
    /// end the transaction, because the other sources may have the packages.
    fn update_lists(&mut self) -> bool {
        let is_first = self.update.is_none();
        self.update.get_or_insert_with(|| {
            let result = self.manager.update_lists(self.session);
            lists::note(&self.session.failed_update, &result);
            result.inspect_err(|why| tracing::warn!("{why}"))
        });
        is_first
    }

    fn change_files(&mut self, goals: &[&Goal]) -> Result<(), String> {
        let database = self.manager.look()?;
        let goals = open_goals(goals, &database);
        if goals.is_empty() {
            return Ok(());
        }
        let are_stale = self.manager.lists_are_stale() || self.session.failed_update.exists();
        if are_stale && !goals.iter().all(|goal| goal.removes()) {
            self.update_lists();
        }
        // A simulation can take as long as the installation. New packages need none, unless the
        // package manager refuses them.
        let is_plain = |goal: &&Goal| {
            database.present(&goal.name).is_none()
                && !database.is_held(&goal.name)
                && !goal.allow_downgrade
        };
        if self.manager.guards_installations() && goals.iter().all(is_plain) {
            let result = self.run(&goals, &database);
            if !matches!(result, Err(Failure { began: false, .. })) {
                return self.verify(&goals, &Review::default(), result);
            }
        }
        loop {
            let database = self.manager.look()?;
            let completed = parts::complete(self.manager, &goals, &database, false);
            let mut review = review(self.manager, &Vec::from_iter(&completed), &database, false)?;
            let is_unknown = |rejection| matches!(rejection, &Rejection::Unknown(_));
            // The lists may lack what a package from a file depends on.
            let has_refused_file =
                goals.iter().any(|it| it.file.is_some() && review.rejected.contains_key(&*it.name));
            if (has_refused_file || review.rejected.values().any(is_unknown)) && self.update_lists()
            {
                continue;
            }
            let mut changes = std::mem::take(&mut review.accepted);
            changes.retain(|goal| !is_reached(goal, &review, &database));
            self.remember_upgrades(&changes, &review, &database)?;
            let result = self.run(&changes, &database);
            // After a good simulation, the likely cause is a download that the mirror has dropped.
            if matches!(result, Err(Failure { began: false, .. })) && self.update_lists() {
                continue;
            }
            self.reject(&review);
            return self.verify(&changes, &review, result);
        }
    }

    /// Notes which other packages each upgrade changes, for a rollback.
    fn remember_upgrades(
        &self,
        changes: &[&Goal],
        review: &Review<'_>,
        database: &Database,
    ) -> Result<(), String> {
        let state_dir = self.session.state_dir;
        for goal in
            changes.iter().filter(|it| !it.removes() && database.present(&it.name).is_some())
        {
            if changes.len() == 1 {
                parts::remember(goal, &review.simulation, database, state_dir)?;
            } else if let Ok(alone) = self.manager.simulate(&[goal], false) {
                parts::remember(goal, &alone, database, state_dir)?;
            }
        }
        Ok(())
    }

    fn run(&self, goals: &[&Goal], database: &Database) -> Result<(), Failure> {
        if goals.is_empty() {
            return Ok(());
        }
        if !(self.session.is_wanted)() {
            return Err(Failure { began: true, ..Failure::from("it was cancelled".to_owned()) });
        }
        // Only a package that is on hold needs the permission that `hold` gives.
        let goals: Vec<Goal> = goals
            .iter()
            .map(|&goal| Goal {
                hold: goal.hold.filter(|_| database.is_held(&goal.name)),
                ..goal.clone()
            })
            .collect();
        let result = self.manager.apply(&goals.iter().collect::<Vec<_>>(), self.session);
        if matches!(result, Err(Failure { began: true, .. })) {
            FAILED_CHANGES.fetch_add(1, Ordering::Relaxed);
        }
        result
    }

    fn reject(&mut self, review: &Review<'_>) {
        for (name, rejection) in &review.rejected {
            let why = match (rejection, &self.update) {
                (Rejection::Unknown(why), Some(Err(update))) => format!("{why} ({update})"),
                (Rejection::Unknown(why) | Rejection::Refused(why), _) => why.clone(),
            };
            self.errors.insert((*name).to_owned(), why);
        }
    }

    /// Records an error for each goal that was not reached. A goal that may have failed only
    /// because of another one gets a transaction of its own.
    fn verify(
        &mut self,
        goals: &[&Goal],
        review: &Review,
        result: Result<(), Failure>,
    ) -> Result<(), String> {
        for goal in goals {
            let database = self.manager.look()?;
            if is_reached(goal, review, &database) {
                continue;
            }
            let why = match &result {
                Ok(()) => "the package manager reported success without the change".to_owned(),
                Err(failure) => match failure.culprits.get(database.key(&goal.name)) {
                    Some(why) => why.clone(),
                    None if goals.len() == 1 => failure.reason.clone(),
                    None => {
                        self.verify(&[goal], review, self.run(&[goal], &database))?;
                        continue;
                    }
                },
            };
            let log = self.session.log.display();
            let error = format!("{} failed: {why}; see {log}", goal.action());
            self.errors.insert(goal.name.clone(), error);
        }
        Ok(())
    }

    fn set_marks(&mut self, goals: &[&Goal]) -> Result<(), String> {
        let database = self.manager.look()?;
        for mark in Mark::ALL {
            // A new version clears a hold, even if its installation fails.
            let is_due = |goal: &&&Goal| {
                goal.marks(&database).contains(&mark)
                    && (mark == Mark::Hold || !self.errors.contains_key(goal.name.as_str()))
            };
            let names: Vec<&str> = goals.iter().filter(is_due).map(|goal| &*goal.name).collect();
            if !names.is_empty()
                && let Err(why) = self.manager.mark(mark, &names, self.session)
            {
                for name in names {
                    self.errors.entry(name.to_owned()).or_insert_with(|| why.clone());
                }
            }
        }
        Ok(())
    }
}

fn is_reached(goal: &Goal, review: &Review, database: &Database) -> bool {
    let newer = review.new_version(goal, database).filter(|_| goal.state == State::Newest);
    let has = |version| database.present(&goal.name).is_some_and(|now| now.has_version(version));
    goal.is_met(database) && newer.is_none_or(has)
}
