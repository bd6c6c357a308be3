//! Which hosts may vote. An operator excludes hosts with `quorate host`; by default, all hosts may
//! vote.

use serde::{Deserialize, Serialize};

use crate::records::keys::SiteRecord;
use crate::topology::records::{ByHost, Versioned};

/// The label that controls which hosts may vote. A host labelled `no` cannot be a voter. If at
/// least one host is labelled `yes`, only hosts labelled `yes` can become new voters. Existing
/// voters without the label keep their votes.
pub const LABEL: &str = "quorate/vote";

/// Why a host may not vote.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Excluded {
    /// The host was decommissioned.
    Decommissioned,
    /// The host has the label `quorate/vote=no`.
    ByLabel,
    /// Other hosts have the label `quorate/vote=yes`, and this host does not.
    NotChosen,
    /// The host's agent is too old to support member certificates.
    Older,
}

impl Excluded {
    /// Returns the reason as human-readable text.
    pub fn why(self) -> &'static str {
        match self {
            Excluded::Decommissioned => "was decommissioned",
            Excluded::ByLabel => "is not allowed to vote: it has the label quorate/vote=no",
            Excluded::Older => {
                "cannot become a member: its version of quorate is too old for this cluster; \
                 upgrade quorate on that host"
            }
            Excluded::NotChosen => {
                "is not allowed to vote: it lacks the required label quorate/vote=yes"
            }
        }
    }
}

/// Returns why a member must give up its vote, or `None` if the member may stay a voter.
pub fn must_leave(site: &ByHost<SiteRecord>, host: &str) -> Option<Excluded> {
    let said = &site.get(host)?.record;
    match said.labels.get(LABEL).map(String::as_str) {
        _ if said.decommissioned => Some(Excluded::Decommissioned),
        Some("no") => Some(Excluded::ByLabel),
        _ => None,
    }
}

/// Returns why a host cannot become a voter, or `None` if it can.
pub fn may_not_join(site: &ByHost<SiteRecord>, host: &str) -> Option<Excluded> {
    let chosen =
        |one: &Versioned<SiteRecord>| one.record.labels.get(LABEL).is_some_and(|it| it == "yes");
    let others = site.values().any(chosen) && !site.get(host).is_some_and(chosen);
    must_leave(site, host).or(others.then_some(Excluded::NotChosen))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    fn said(host: &str, vote: &str, decommissioned: bool) -> (String, Versioned<SiteRecord>) {
        let labels = BTreeMap::from([(LABEL.to_owned(), vote.to_owned())]);
        let record = SiteRecord { labels, decommissioned };
        (host.to_owned(), Versioned { record, revision: 1, lease: None })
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
