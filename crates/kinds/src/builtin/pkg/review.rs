//! Decides from simulations which goals of a batch may go ahead.

use std::collections::BTreeMap;

use super::database::Database;
use super::goal::{Goal, State};
use super::manager::{Manager, Offer, Simulation};
use super::versions::fits;

/// How many packages or versions an error lists.
const LISTED_MAX: usize = 8;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Rejection {
    /// The lists lack the name or the version. Newer lists may have it.
    Unknown(String),
    Refused(String),
}

#[derive(Debug, Default)]
pub(super) struct Review<'a> {
    pub(super) accepted: Vec<&'a Goal>,
    /// By the name of the goal.
    pub(super) rejected: BTreeMap<&'a str, Rejection>,
    /// What the accepted goals would do together.
    pub(super) simulation: Simulation,
}

impl Review<'_> {
    /// The version that the goal's package would get.
    pub(super) fn new_version(&self, goal: &Goal, database: &Database) -> Option<&str> {
        self.simulation.installs.get(database.key(&goal.name)).map(String::as_str)
    }
}

/// Simulates all goals together. If that fails, finds the goals that are to blame.
pub(super) fn review<'a>(
    manager: &dyn Manager,
    goals: &[&'a Goal],
    database: &Database,
    dry_run: bool,
) -> Result<Review<'a>, String> {
    let attempt = |together: &[&Goal]| {
        let Some(last) = together.last() else { return Ok(Simulation::default()) };
        let simulation = manager.simulate(together, dry_run).map_err(|why| {
            format!("{} is not possible: {why}; check its dependencies and sources", last.action())
        })?;
        match objection(&simulation, goals, database) {
            Some(objection) => Err(format!("{} {objection}", last.action())),
            None => Ok(simulation),
        }
    };
    let mut review = Review::default();
    if let Ok(simulation) = attempt(goals) {
        return Ok(Review { accepted: goals.to_vec(), simulation, ..review });
    }
    let mut known = Vec::new();
    for goal in goals {
        let is_new = goal.file.is_none() && !goal.removes() && !goal.is_met(database);
        let offer = is_new.then(|| manager.offer(&goal.name, dry_run)).transpose()?;
        match offer.and_then(|offer| unavailable(goal, &offer)) {
            Some(rejection) => drop(review.rejected.insert(&goal.name, rejection)),
            None => known.push(*goal),
        }
    }
    // Some goals work only together, such as two packages that need the same version.
    if known.len() < goals.len()
        && let Ok(simulation) = attempt(&known)
    {
        return Ok(Review { accepted: known, simulation, ..review });
    }
    for &goal in &known {
        if review.accepted.contains(&goal) {
            continue;
        }
        let mut together = review.accepted.clone();
        together.extend(known.iter().filter(|other| {
            !review.accepted.contains(other)
                && goal.companions.iter().any(|it| it.name == other.name)
        }));
        together.push(goal);
        let mut result = attempt(&together);

        // If the goal fails without its companions too, the first error is nearer to the cause.
        let alone = [&review.accepted[..], &[goal]].concat();
        if result.is_err()
            && alone.len() < together.len()
            && let Ok(simulation) = attempt(&alone)
        {
            together = alone;
            result = Ok(simulation);
        }

        match result {
            Ok(simulation) => {
                review.rejected.retain(|name, _| together.iter().all(|it| it.name != *name));
                review.accepted = together;
                review.simulation = simulation;
            }
            Err(why) => drop(review.rejected.insert(&goal.name, Rejection::Refused(why))),
        }
    }
    Ok(review)
}

/// Finds an effect that no goal allows. The text continues a sentence such as `installing nginx`.
pub(super) fn objection<'a>(
    simulation: &'a Simulation,
    goals: &[&'a Goal],
    database: &Database,
) -> Option<String> {
    let allows = |name: &str, permits: fn(&Goal) -> bool| {
        goals.iter().any(|goal| database.key(&goal.name) == database.key(name) && permits(goal))
    };
    let removed: Vec<&String> =
        simulation.removals.iter().filter(|name| !allows(name, Goal::removes)).collect();
    if !removed.is_empty() {
        let subject = if removed.len() == 1 { removed[0] } else { "them" };
        return Some(format!(
            "would remove {}; declare {subject} with `state: uninstalled` to allow this",
            listed(&removed)
        ));
    }
    let mut changed = simulation.installs.keys().chain(&simulation.removals);
    let is_held = |name: &&String| database.is_held(name) && !allows(name, |g| g.hold.is_some());
    if let Some(name) = changed.find(is_held) {
        return Some(format!(
            "would change {name}, which is on hold; declare {name} with `hold: true` to keep the \
             hold on a new version, or with `hold: false` to remove the hold"
        ));
    }

    // A part follows its package, so the permission for that one counts.
    let package_of = |name: &'a String| {
        let owner = goals.iter().find(|goal| goal.parts.contains_key(name));
        owner.map_or(name, |goal| &goal.name)
    };
    let mut downgrades = simulation.downgrades.iter().map(package_of);
    let name = downgrades.find(|name| !allows(name, |goal| goal.allow_downgrade))?;
    Some(format!(
        "would downgrade {name}; declare {name} with `allowdowngrade: true` to allow this"
    ))
}

/// Says why the package sources cannot serve the goal.
pub(super) fn unavailable(goal: &Goal, offer: &Offer) -> Option<Rejection> {
    let name = &goal.name;
    if offer.versions.is_empty() {
        return match offer.providers.len() {
            0 => Some(Rejection::Unknown(format!(
                "no package source has {name}; check the name or add a source"
            ))),
            1 => None,
            _ => Some(Rejection::Refused(format!(
                "several packages provide {name}; declare one of them instead: {}",
                listed(&offer.providers)
            ))),
        };
    }
    let State::Version(pattern) = &goal.state else { return None };
    (!offer.versions.iter().any(|version| fits(pattern, version))).then(|| {
        Rejection::Unknown(format!(
            "no package source has version {pattern} of {name}; add a source, or choose from {}",
            listed(&offer.versions)
        ))
    })
}

fn listed(items: &[impl AsRef<str>]) -> String {
    let shown: Vec<&str> = items.iter().take(LISTED_MAX).map(AsRef::as_ref).collect();
    match items.len() - shown.len() {
        0 => shown.join(", "),
        more => format!("{} and {more} more", shown.join(", ")),
    }
}
