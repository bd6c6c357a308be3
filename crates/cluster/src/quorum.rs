//! How many votes a cluster needs, and how many of its voters may fail.

/// Returns how many votes form a quorum: more than half of `voters`.
pub fn quorum(voters: usize) -> usize {
    voters / 2 + 1
}

/// The voters of a cluster, and how many of them answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Votes {
    /// All voters.
    pub voters: usize,
    /// How many of the voters answer.
    pub up: usize,
}

impl Votes {
    /// Whether more than half of the voters answer.
    pub fn has_quorum(self) -> bool {
        self.up >= quorum(self.voters)
    }

    /// How many more voters can fail before writes stop.
    pub fn tolerance(self) -> usize {
        self.up.saturating_sub(quorum(self.voters))
    }

    /// Returns the voter counts after a reachable learner has become a voter.
    #[must_use]
    pub fn promoted(self) -> Votes {
        Votes { voters: self.voters + 1, up: self.up + 1 }
    }

    /// Returns the voter counts after the removal of one voter. Set `up` to true if the voter to be
    /// removed is reachable.
    #[must_use]
    pub fn without(self, up: bool) -> Votes {
        let up = self.up.saturating_sub(usize::from(up));
        Votes { voters: self.voters.saturating_sub(1), up }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quorum_and_tolerance_follow_from_voters_that_answer() {
        for (voters, up, has_quorum, tolerance) in [
            (0, 0, false, 0),
            (1, 1, true, 0),
            (2, 2, true, 0),
            (3, 2, true, 0),
            (3, 3, true, 1),
            (4, 2, false, 0),
            (5, 5, true, 2),
        ] {
            let votes = Votes { voters, up };
            assert_eq!(
                (votes.has_quorum(), votes.tolerance()),
                (has_quorum, tolerance),
                "{votes:?}"
            );
        }
    }
}
