//! Decides whether somebody has seen an `undocmd`, so that a host may run it.
//!
//! A fingerprint from before the resource was last declared does not count, so that an old
//! confirmation cannot delete new data.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use super::plan::Situation;
use crate::ledger::{self, Entry, Hold};
use quorate_base::spec::Fields;

/// The fields that decide what an `undocmd` destroys.
pub const COMMAND_FIELDS: [&str; 4] = ["undocmd", "cwd", "env", "user"];

/// What one deploy or rollback has told its user about this host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Notice {
    /// The deploy or rollback lies between each of these deploys and the running one.
    pub follows: RangeInclusive<u64>,
    /// The fingerprints of the commands. `None` if an older version has written the record.
    pub shown: Option<BTreeSet<String>>,
    /// Those that the user has confirmed.
    pub confirmed: BTreeSet<String>,
}

/// Identifies an `undocmd` under any name of its resource. Stored deploys have this value.
pub fn fingerprint(fields: &Fields) -> String {
    let mut command = serde_json::json!(ledger::stored(fields, &COMMAND_FIELDS));
    command.sort_all_objects();
    format!("{:.16}", ledger::digest(command.to_string()))
}

/// Identifies an `undocmd` with a secret or an output, whose real text only the host knows.
pub fn fingerprint_by_name(resource: &str) -> String {
    format!("{:.16}", ledger::digest(resource))
}

/// Why the `undocmd` of an entry that has become due must wait for an operator.
pub(super) fn hold(entry: &Entry, now: &Situation<'_>) -> Option<Hold> {
    entry.owner.undocmd()?;
    let notices = now.history.notices.as_ref()?;
    if now.history.has_failed(entry.deploy.as_ref()) && !entry.inherited {
        return None;
    }

    let own = [fingerprint(&entry.owner.fields()), fingerprint_by_name(&entry.owner.resource)];
    let is_among = |all: &BTreeSet<String>| own.iter().any(|it| all.contains(it));
    let mut between = notices.iter().filter(|it| it.follows.contains(&entry.last_deploy()));
    if entry.owner.demands_consent || now.owners.policy.demands_consent {
        let is_confirmed = between.any(|notice| is_among(&notice.confirmed));
        return (!is_confirmed).then_some(Hold::Unconfirmed);
    }
    let is_seen = between.any(|notice| notice.shown.as_ref().is_none_or(is_among));
    (!is_seen).then_some(Hold::Unseen)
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
