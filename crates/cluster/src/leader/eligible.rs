//! Which hosts may vote. An operator excludes hosts with `quorate host`; by default, all hosts may
//! vote.

use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::topology::records::{ByHost, Versioned};
use quorate_base::diag::nearest;
use quorate_base::ident::shown;
use quorate_base::store::host_settings::HostSettings;

/// The label that controls which hosts may vote. A host labelled `no` cannot be a voter. If at
/// least one host is labelled `yes`, only hosts labelled `yes` can become new voters. Existing
/// voters without the label keep their votes.
pub const LABEL: &str = "quorate/vote";

/// A label that seems to be meant for the vote, but that not every controller would obey.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum VoteLabelError {
    /// The value is neither `yes` nor `no`.
    #[error("the label {LABEL} must be `yes` or `no`, not `{}`", shown(.0))]
    Value(String),
    /// The key is a misspelling of [`LABEL`].
    #[error("the label `{}` does not control the vote; write {LABEL}=yes or {LABEL}=no", shown(.0))]
    Key(String),
}

/// Checks a label before it is stored. A misspelt one would let a host get all data and the CA's
/// key, although the operator has tried to prevent that.
///
/// # Errors
/// See [`VoteLabelError`].
pub fn check_vote_label(key: &str, value: &str) -> Result<(), VoteLabelError> {
    if key == LABEL {
        return match value {
            "yes" | "no" => Ok(()),
            other => Err(VoteLabelError::Value(other.to_owned())),
        };
    }
    let Some((prefix, name)) = key.split_once(['/', '.', '-', '_']) else { return Ok(()) };
    let means_quorate = prefix == "quorate" || nearest(prefix, ["quorate"]).is_some();
    let means_vote = name.starts_with("vot") || name.contains("vote");
    if means_quorate && means_vote {
        return Err(VoteLabelError::Key(key.to_owned()));
    }
    Ok(())
}

/// Whether a host's label lets it vote; `None` if the label does not say. Older versions have
/// stored any value, so this function also understands other spellings.
fn wish(record: &HostSettings) -> Option<bool> {
    match record.labels().get(LABEL)?.trim().to_ascii_lowercase().as_str() {
        "yes" | "y" | "true" | "on" | "1" => Some(true),
        "no" | "n" | "false" | "off" | "0" | "never" => Some(false),
        _ => None,
    }
}

/// Why a host may not vote.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Excluded {
    /// The host was decommissioned.
    Decommissioned,
    /// The host has the label `quorate/vote=no`.
    ByLabel,
    /// Other hosts have the label `quorate/vote=yes`, and this host does not.
    NotChosen,
}

impl Excluded {
    /// Returns the reason as human-readable text.
    pub fn why(self) -> &'static str {
        match self {
            Excluded::Decommissioned => "was removed from the cluster",
            Excluded::ByLabel => "is not allowed to vote: it has the label quorate/vote=no",
            Excluded::NotChosen => {
                "is not allowed to vote: it lacks the required label quorate/vote=yes"
            }
        }
    }
}

/// Returns why a member must give up its vote, or `None` if the member may stay a voter.
pub fn must_leave(site: &ByHost<HostSettings>, host: &str) -> Option<Excluded> {
    let said = &site.get(host)?.record;
    match wish(said) {
        _ if said.decommissioned => Some(Excluded::Decommissioned),
        Some(false) => Some(Excluded::ByLabel),
        _ => None,
    }
}

/// Returns why a host cannot become a voter, or `None` if it can.
pub fn may_not_join(site: &ByHost<HostSettings>, host: &str) -> Option<Excluded> {
    let chosen = |one: &Versioned<HostSettings>| wish(&one.record) == Some(true);
    let others = site.values().any(chosen) && !site.get(host).is_some_and(chosen);
    must_leave(site, host).or(others.then_some(Excluded::NotChosen))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    fn said(host: &str, vote: &str, decommissioned: bool) -> (String, Versioned<HostSettings>) {
        let labels = BTreeMap::from([(LABEL.to_owned(), vote.to_owned())]);
        let mut record = HostSettings::default();
        record.label(&labels, &[]).unwrap();
        record.decommissioned = decommissioned;
        (host.to_owned(), Versioned { record, revision: 1, lease: None })
    }

    #[test]
    fn stored_vote_label_counts_in_any_spelling() {
        for value in ["No", "NO", "false", "off", "0", " no"] {
            let site = ByHost::from([said("h2", value, false)]);
            assert_eq!(must_leave(&site, "h2"), Some(Excluded::ByLabel), "{value}");
        }
        for value in ["Yes", "true", "1"] {
            let site = ByHost::from([said("h2", value, false)]);
            assert_eq!(may_not_join(&site, "h1"), Some(Excluded::NotChosen), "{value}");
        }
    }

    #[test]
    fn misspelt_vote_label_is_rejected() {
        for value in ["No", "false", "true", ""] {
            assert_eq!(check_vote_label(LABEL, value), Err(VoteLabelError::Value(value.into())));
        }
        for key in ["quorate/voter", "quorate/voting", "quorate.vote", "qourate/vote"] {
            assert_eq!(check_vote_label(key, "no"), Err(VoteLabelError::Key(key.into())));
        }
        for key in [LABEL, "vote", "app/vote", "quorate/role", "quorate/removed"] {
            assert_eq!(check_vote_label(key, "no"), Ok(()), "{key}");
        }
    }

    #[test]
    fn hosts_may_vote_unless_labelled_or_decommissioned() {
        let no = ByHost::from([said("h2", "no", false), said("h3", "", true)]);
        assert_eq!(may_not_join(&no, "h1"), None);
        assert_eq!(must_leave(&no, "h2"), Some(Excluded::ByLabel));
        assert_eq!(must_leave(&no, "h3"), Some(Excluded::Decommissioned));
        let yes = ByHost::from([said("h2", "yes", false), said("h3", "other", false)]);
        assert_eq!(may_not_join(&yes, "h2"), None);
        assert_eq!(may_not_join(&yes, "h3"), Some(Excluded::NotChosen));
        assert_eq!(must_leave(&yes, "h3"), None, "existing voters stay");
    }
}
