//! Decides whether somebody has confirmed an undo, so that a host may run it.
//!
//! A fingerprint from before the resource was last declared does not count, so that an old
//! confirmation cannot delete new data.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use super::History;
use crate::kinds::pkg;
use crate::ledger::{self, Entry, Fate, Hold, Owner, Reason};
use quorate_base::spec::Fields;

/// The fields that decide what an `undocmd` destroys.
pub const COMMAND_FIELDS: [&str; 4] = ["undocmd", "cwd", "env", "user"];

/// What one deploy or rollback has let its user confirm for this host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Notice {
    /// The deploy or rollback lies between each of these deploys and the running one.
    pub follows: RangeInclusive<u64>,
    /// The fingerprints of the undos.
    pub confirmed: BTreeSet<String>,
}

/// Identifies an `undocmd` under any name of its resource. Stored deploys have this value.
pub fn fingerprint(fields: &Fields) -> String {
    let mut command = serde_json::json!(ledger::stored(fields, &COMMAND_FIELDS));
    command.sort_all_objects();
    format!("{:.16}", ledger::digest(command.to_string()))
}

/// Identifies any other undo, and an `undocmd` whose real text only the host knows.
pub fn fingerprint_by_name(resource: &str) -> String {
    format!("{:.16}", ledger::digest(resource))
}

/// What a user confirms to let another site replace the one with this name.
pub fn site_subject(graph: &str) -> String {
    format!("the site `{graph}`")
}

fn has_notice(entry: &Entry, history: &History, fingerprint: &str) -> bool {
    let mut notices = history.notices.iter().flatten();
    notices
        .any(|it| it.follows.contains(&entry.last_deploy()) && it.confirmed.contains(fingerprint))
}

pub(super) fn is_confirmed(entry: &Entry, history: &History) -> bool {
    let owner = &entry.owner;
    has_notice(entry, history, &fingerprint_by_name(&owner.resource))
        || (owner.undocmd().is_some() && has_notice(entry, history, &fingerprint(&owner.fields())))
}

/// Whether a user has agreed that another site replaces that of the entry.
pub(super) fn is_site_replaced(entry: &Entry, history: &History) -> bool {
    has_notice(entry, history, &fingerprint_by_name(&site_subject(&entry.owner.graph)))
}

/// Holds an undo that needs consent whatever a dry run finds, unless it has that consent.
pub(super) fn hold(entry: &Entry, history: &History) -> Option<Hold> {
    let deploy = entry.deploy.as_ref();
    let needs_consent = if entry.owner.undocmd().is_some() {
        // An automatic rollback takes back its own commands. Without deploys, the host asks itself.
        history.notices.is_some() && (entry.inherited || !history.has_failed(deploy))
    } else {
        // The store may merely be down, and the host may be unable to get the package again.
        entry.kind == pkg::KIND.name && entry.is_creation() && history.has_abandoned(deploy)
    };
    (needs_consent && !is_confirmed(entry, history)).then_some(Hold::Unconfirmed)
}

/// Holds the new undos of the `surprising` resources, and those of the resources that they need:
/// a service that runs on keeps its files. The end of an access never waits.
pub(super) fn hold_surprises(entries: &mut [Entry], surprising: Vec<&str>) {
    let is_new = |entry: &Entry| entry.fate == Fate::Due(Reason::Gone);
    let mut owners: BTreeMap<&str, &Owner> = BTreeMap::new();
    for entry in entries.iter().filter(|entry| is_new(entry)) {
        owners.insert(&entry.owner.resource, &entry.owner);
    }

    let mut needed = BTreeSet::new();
    let mut open = surprising.clone();
    while let Some(resource) = open.pop() {
        if let Some(owner) = owners.remove(resource) {
            needed.insert(resource.to_owned());
            open.extend(owner.after.iter().map(String::as_str));
        }
    }

    for entry in entries.iter_mut().filter(|entry| is_new(entry)) {
        let resource = entry.owner.resource.as_str();
        if needed.contains(resource)
            && (surprising.contains(&resource) || !ledger::profile(entry).concerns_access)
        {
            entry.fate = Fate::Held(Hold::Unconfirmed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_base::spec::Value;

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
