//! Decides whether a recovery is allowed, and which host's data to use. A recovery creates the
//! cluster again after it has lost its quorum. A recovery is rejected if enough voters survive to
//! form a quorum. In that case, the operator only has to start the agents of those voters.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use super::quorum::quorum;
use quorate_base::ident::counted;

/// The kind of recovery.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Recovery {
    /// Create the cluster again from this host's data.
    LostQuorum {
        /// The host whose data the recovery uses (`--from`).
        from: Option<String>,
        /// The new peer URLs of the recovered member. If the list is empty, the old URLs stay.
        peer: Vec<String>,
        /// Whether the addresses of all hosts have changed.
        ///
        /// If this is true and `peer` is empty, the agent fills `peer` with its current peer URLs.
        addresses_changed: bool,
    },
    /// Create a new cluster with the data of a snapshot.
    Snapshot {
        /// The absolute path of the snapshot file.
        file: PathBuf,
    },
}

/// Why a recovery did not succeed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Failure {
    /// The recovery was rejected.
    #[error("{0}")]
    Refused(String),
    /// The recovery was tried and failed.
    #[error("{0}")]
    Failed(String),
}

impl From<String> for Failure {
    fn from(why: String) -> Self {
        Failure::Failed(why)
    }
}

/// The log position of a surviving member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Survivor {
    /// The member's host.
    pub host: String,
    /// The member's raft term.
    pub term: u64,
    /// The last log entry that the member knows to be committed.
    pub index: u64,
}

/// The state of the cluster before a recovery.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Survey {
    /// How many voters the cluster has.
    pub voters: usize,
    /// Whether this host is a voter; `false` if it is a learner.
    pub votes: bool,
    /// This host.
    pub own: Survivor,
    /// The voters on other hosts that answered a status request.
    pub others: Vec<Survivor>,
    /// The host whose data the recovery uses (`--from`).
    pub named: Option<String>,
}

/// Whether the cluster may be created again from this host's data.
///
/// # Errors
/// The reason for the rejection, in one sentence.
pub fn judge(found: &Survey) -> Result<(), String> {
    let own = &found.own;
    if let Some(named) = found.named.as_ref().filter(|named| **named != own.host) {
        return Err(format!(
            "--from names {named}, but this host is {}; run this command on {named}",
            own.host
        ));
    }
    let others = found.others.iter().map(|one| one.host.as_str());
    let hosts: Vec<&str> =
        found.votes.then_some(own.host.as_str()).into_iter().chain(others).collect();
    let (reached, needed) = (hosts.len(), quorum(found.voters));
    if reached >= needed {
        return Err(format!(
            "{reached} of {} ({}) can still form a quorum, so recovery is not needed. To continue \
             without data loss, make sure that their agents are running.",
            counted(found.voters, "voter"),
            hosts.join(", ")
        ));
    }
    if found.named.is_some() {
        return Ok(());
    }
    if let Some(voter) = found.others.first().filter(|_| !found.votes) {
        return Err(format!(
            "the voter {1} may have newer data than the learner {0}. Run this command on {1} \
             instead, or pass `--from {0}` to discard any newer data on {1}.",
            own.host, voter.host
        ));
    }
    if let Some(mute) = found.others.iter().find(|one| (one.term, one.index) == (0, 0)) {
        return Err(format!(
            "cannot tell whether {0} has newer data than {1}, which is {2}. Run the same command \
             on {0}, to see its term and index. Then choose the host with the newer data, and run \
             the command there with `--from HOST`.",
            mute.host,
            own.host,
            place(own)
        ));
    }
    let ahead = found.others.iter().filter(|one| (one.term, one.index) > (own.term, own.index));
    match ahead.max_by_key(|one| (one.term, one.index)) {
        Some(best) => Err(format!(
            "{0} has newer data ({1}) than {2} ({3}). Run this command on {0} instead, or pass \
             `--from {2}` to discard the newer data.",
            best.host,
            place(best),
            own.host,
            place(own)
        )),
        None => Ok(()),
    }
}

fn place(one: &Survivor) -> String {
    format!("at term {} and index {}", one.term, one.index)
}

/// Describes a successful recovery in a message for the user.
pub fn sentence(found: &Survey, copy: &str) -> String {
    let own = &found.own;
    let was = match found.votes {
        true => format!("one of {}", counted(found.voters, "voter")),
        false => "a learner".to_owned(),
    };
    format!(
        "recovered the cluster from the data of {} ({was}) {}. The last writes before the outage \
         may be missing. The old data is in {copy}",
        own.host,
        place(own)
    )
}

/// The result of a recovery, as saved in the state directory. The agent restarts during a recovery,
/// so the result cannot stay in memory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outcome {
    /// The ID of the recovery request.
    pub request: String,
    /// The recovery succeeded.
    pub done: bool,
    /// The result, or the reason why the recovery failed.
    pub said: String,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn survivor(host: &str, term: u64, index: u64) -> Survivor {
        Survivor { host: host.into(), term, index }
    }

    fn found(voters: usize, others: &[(u64, u64)]) -> Survey {
        let other = |(n, (term, index)): (usize, &(u64, u64))| {
            survivor(&format!("h{}", n + 2), *term, *index)
        };
        Survey {
            voters,
            votes: true,
            own: survivor("h1", 4, 100),
            others: others.iter().enumerate().map(other).collect(),
            named: None,
        }
    }

    #[test]
    fn recovery_is_rejected_if_a_quorum_is_possible() {
        for voters in 1..=7 {
            for others in 0..voters {
                let answers = vec![(4, 50); others];
                let refused = judge(&found(voters, &answers)).is_err();
                assert_eq!(refused, others + 1 >= quorum(voters), "{others} more of {voters}");
            }
        }
        let said = judge(&found(3, &[(4, 50)])).unwrap_err();
        assert!(said.starts_with("2 of 3 voters (h1, h2) can still form a quorum"));
    }

    #[test]
    fn host_with_older_data_recovers_only_if_named() {
        let mut behind = found(5, &[(4, 101)]);
        let said = judge(&behind).unwrap_err();
        assert!(
            said.starts_with("h2 has newer data (at term 4 and index 101) than h1 (at"),
            "{said}"
        );
        behind.named = Some("h1".into());
        assert_eq!(judge(&behind), Ok(()));
        behind.named = Some("h2".into());
        assert!(judge(&behind).is_err_and(|why| why.contains("run this command on h2")));
    }

    #[test]
    fn learner_recovers_only_if_no_voter_is_left_or_if_named() {
        let follower = |others: &[(u64, u64)]| Survey { votes: false, ..found(3, others) };
        assert_eq!(judge(&follower(&[])), Ok(()));
        let said = judge(&follower(&[(4, 50)])).unwrap_err();
        assert!(said.starts_with("the voter h2 may have newer data than the learner h1"), "{said}");
        let named = Survey { named: Some("h1".into()), ..follower(&[(4, 50)]) };
        assert_eq!(judge(&named), Ok(()));
        let quorum = Survey { named: Some("h1".into()), ..follower(&[(4, 50), (4, 50)]) };
        assert!(judge(&quorum).is_err_and(|why| why.contains("2 of 3 voters (h2, h3) can still")));
        let said = sentence(&follower(&[]), "/copy");
        assert!(
            said.starts_with("recovered the cluster from the data of h1 (a learner) at"),
            "{said}"
        );
    }

    #[test]
    fn members_with_unknown_logs_are_left_to_a_person() {
        let said = judge(&found(5, &[(0, 0)])).unwrap_err();
        assert!(said.contains("Run the same command on h2"), "{said}");
        assert!(said.contains("than h1, which is at term 4 and index 100."), "{said}");
        let named = Survey { named: Some("h1".into()), ..found(5, &[(0, 0)]) };
        assert_eq!(judge(&named), Ok(()));
    }

    #[test]
    fn later_term_outranks_a_longer_log() {
        assert!(judge(&found(5, &[(5, 1)])).is_err_and(|why| why.starts_with("h2 has newer data")));
        assert_eq!(judge(&found(5, &[(3, 900)])), Ok(()));
        assert_eq!(judge(&found(5, &[(4, 100)])), Ok(()));
        assert_eq!(judge(&found(3, &[])), Ok(()));
    }
}
