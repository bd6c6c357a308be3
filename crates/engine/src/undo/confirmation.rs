//! Holds the undos that need confirmation, until an operator has given it.
//!
//! A fingerprint from before the resource was last declared does not count, so that an old
//! confirmation cannot delete new data.

use std::collections::{BTreeMap, BTreeSet};

use quorate_kinds::builtin::pkg;
use quorate_kinds::kind;
use quorate_kinds::ledger::history::{History, fingerprint, fingerprint_by_name, site_subject};
use quorate_kinds::ledger::{Entry, Fate, Hold, Owner, Reason};
use quorate_kinds::risk::{Risk, Trigger, needs_confirmation};

fn has_notice(entry: &Entry, history: &History, fingerprint: &str) -> bool {
    let mut notices = history.notices.iter().flatten();
    notices
        .any(|it| it.follows.contains(&entry.last_deploy()) && it.confirmed.contains(fingerprint))
}

pub(super) fn is_confirmed(entry: &Entry, history: &History) -> bool {
    let owner = &entry.owner;
    history.confirmed.contains(&owner.resource)
        || has_notice(entry, history, &fingerprint_by_name(&owner.resource))
        || (owner.undocmd().is_some() && has_notice(entry, history, &fingerprint(&owner.fields())))
}

/// Whether a user has agreed that another site replaces that of the entry.
pub(super) fn is_site_replaced(entry: &Entry, history: &History) -> bool {
    has_notice(entry, history, &fingerprint_by_name(&site_subject(&entry.owner.graph)))
}

/// Whether the gate stops an undo with this risk.
fn is_stopped(entry: &Entry, risk: Risk, history: &History) -> bool {
    let trigger = match history.trigger(entry.deploy.as_ref(), &entry.owner.resource) {
        // The command has run before that deploy, so it cannot have cut the host off.
        Trigger::LostStore { .. } if entry.inherited => Trigger::LostStore { is_suspect: false },
        trigger => trigger,
    };
    needs_confirmation(risk, trigger.into()) && !is_confirmed(entry, history)
}

/// Holds an undo whose risk is known without a dry run.
pub(super) fn hold(entry: &Entry, history: &History) -> Option<Hold> {
    let trigger = history.trigger(entry.deploy.as_ref(), &entry.owner.resource);
    // A host without deploys may have a user to ask, so its dry run decides. The dry run of a
    // package may need the network that the host has just lost.
    let risk = if entry.owner.undocmd().is_some() && history.notices.is_some() {
        Risk::RunsUndocmd
    } else if entry.kind == pkg::KIND.name
        && entry.is_creation()
        && matches!(trigger, Trigger::LostStore { .. })
    {
        Risk::RemovesPackage
    } else {
        return None;
    };
    is_stopped(entry, risk, history).then_some(Hold::Unconfirmed)
}

/// Whether only a dry run can tell the risks of an undo that has just become due. `old` is the
/// entry before that. A rollback must be quick, so it examines only what may give an access back.
pub(super) fn needs_dry_run(entry: &Entry, old: &Entry, history: &History) -> bool {
    let is_unknown = match entry.fate {
        Fate::Due(Reason::Gone) => !old.is_waiting(),
        Fate::Due(Reason::Rollback) => !old.in_rollback && kind::profile_of(entry).concerns_access,
        _ => false,
    };
    is_unknown && !is_confirmed(entry, history)
}

/// Holds the new undos that the gate stops, with the `risks` that a dry run has found for each
/// resource. What they need is held with them.
pub(super) fn hold_unconfirmed(
    entries: &mut [Entry],
    risks: &BTreeMap<String, Vec<Risk>>,
    history: &History,
) {
    let mut stopped = BTreeSet::new();
    for entry in entries.iter().filter(|entry| is_newly_due(entry)) {
        let mut own = risks.get(&entry.owner.resource).into_iter().flatten();
        if own.any(|risk| is_stopped(entry, *risk, history)) {
            stopped.insert(entry.owner.resource.clone());
        }
    }

    let needed = needed_by(entries, &stopped);
    for entry in entries.iter_mut().filter(|entry| is_newly_due(entry)) {
        let resource = &entry.owner.resource;
        // The end of an access never waits for another undo.
        let waits = || needed.contains(resource) && !kind::profile_of(entry).concerns_access;
        if stopped.contains(resource) || waits() {
            entry.fate = Fate::Held(Hold::Unconfirmed);
        }
    }
}

fn is_newly_due(entry: &Entry) -> bool {
    matches!(entry.fate, Fate::Due(Reason::Gone | Reason::Rollback))
}

/// The removed resources that these `resources` need: a service that runs on keeps its files. A
/// rollback returns the older files all the same.
fn needed_by(entries: &[Entry], resources: &BTreeSet<String>) -> BTreeSet<String> {
    let mut owners: BTreeMap<&str, &Owner> = BTreeMap::new();
    for entry in entries.iter().filter(|entry| entry.fate == Fate::Due(Reason::Gone)) {
        owners.insert(&entry.owner.resource, &entry.owner);
    }

    let mut needed = BTreeSet::new();
    let mut open = Vec::from_iter(resources.iter().map(String::as_str));
    while let Some(resource) = open.pop() {
        if let Some(owner) = owners.remove(resource) {
            needed.insert(resource.to_owned());
            open.extend(owner.after.iter().map(String::as_str));
        }
    }
    needed
}

/// Keeps a rollback from deleting a path that a held `undocmd` names, such as its script.
pub(super) fn hold_paths_of_commands(entries: &mut [Entry]) {
    let mut named = BTreeSet::new();
    for entry in entries.iter().filter(|entry| entry.fate == Fate::Held(Hold::Unconfirmed)) {
        named.extend(kind::profile_of(entry).reads);
    }

    for entry in entries.iter_mut().filter(|entry| entry.fate == Fate::Due(Reason::Rollback)) {
        let is_named = entry.claim.path().is_some_and(|path| named.contains(path));
        if is_named && entry.is_creation() && !kind::profile_of(entry).concerns_access {
            entry.fate = Fate::Held(Hold::Unconfirmed);
        }
    }
}

#[cfg(test)]
mod tests {

    use quorate_base::spec::{Fields, Value};
    use quorate_kinds::ledger::history::{fingerprint, fingerprint_by_name};

    #[test]
    fn fingerprints_are_the_same_in_all_versions() {
        let mut fields = Fields::new();
        for (name, text) in [("undocmd", "dropdb shop"), ("cwd", "/srv"), ("cmd", "ignored")] {
            fields.insert(name, Value::Str(text.to_owned()));
        }
        assert_eq!(fingerprint(&fields), "7efb0cd5e4c12ebc");
        assert_eq!(fingerprint_by_name("exec[db]"), "44b872646c779336");
    }
}
