//! Decides the first step of a starting agent, such as creating a cluster or restarting etcd.
//!
//! `runtime::start` gathers the [`StartFacts`] and calls [`decide`]. The resulting [`Start`] either
//! stops the agent with an error, or is the first input of the state machine in
//! [`crate::membership`].
//!
//! The *phase* says how far this host's membership had come when the agent last stopped. A *seed*
//! is the client URL of a host through which this host joins. The agent never creates a cluster if
//! it has seeds, or if its state directory already belongs to a cluster.

use std::fmt;

use crate::state_folder::Phase;

/// The advice for a member that meets another cluster. The other server may only have been
/// reinstalled, so this must not advise a reset.
pub(crate) const KEEP_THE_DATA: &str = "this host may have the last copy of its cluster's data: if \
    the quorum is lost, start the other voters, or run `quorate cluster recover --lost-quorum` \
    here; if you have restored the cluster, follow the output of the restore";

/// Chooses the first step of a starting agent.
pub fn decide(facts: StartFacts) -> Start {
    use Start::{
        ArchiveData, CreateCluster, CreateClusterAgain, FinishLeaving, ReplaceLostMember, StartEtcd,
    };

    match (facts.etcd, decide_as_if_etcd_can_run(facts)) {
        (EtcdAvailability::Forbidden, CreateCluster) => Start::RefuseNoSeeds,
        (EtcdAvailability::Missing, CreateCluster | CreateClusterAgain) => Start::RefuseNoEtcd,
        // A host that cannot run etcd acts as a client. The host keeps any old etcd data, since
        // someone may install etcd again.
        (
            EtcdAvailability::Forbidden | EtcdAvailability::Missing,
            CreateClusterAgain | StartEtcd | ArchiveData | ReplaceLostMember | FinishLeaving,
        ) => Start::FindCluster,
        (_, first_step) => first_step,
    }
}

/// The decision table, by phase. [`decide`] corrects its result for a host that cannot run etcd.
fn decide_as_if_etcd_can_run(facts: StartFacts) -> Start {
    use Contact::{Answers, Foreign, Silent};

    // etcd must never run on another member's data, so such data counts as missing.
    let has_own_data = facts.data == DataOwner::Ours;

    match facts.phase {
        // This host is not a member: it is new, or it was a client or a spare.
        Phase::None if facts.data != DataOwner::None => Start::RefuseUnknownData,
        Phase::None if facts.contact == Foreign => Start::RefuseForeignCluster,
        Phase::None if facts.has_seeds || facts.knows_cluster => Start::FindCluster,
        Phase::None => Start::CreateCluster,

        // The agent stopped while it was creating a cluster.
        Phase::Bootstrapping => Start::CreateClusterAgain,

        // In the remaining phases this host has a member, and `Listed` says whether the cluster's
        // member list still contains that member.
        Phase::Joining => match facts.contact {
            Answers(Listed::Yes) if facts.data == DataOwner::Foreign => Start::ArchiveData,
            // A new member needs no data yet, because it copies the data from the leader.
            Answers(Listed::Yes) => Start::StartEtcd,
            Answers(Listed::No) => Start::ArchiveData,
            Silent | Foreign if has_own_data => Start::StartEtcd,
            Silent => Start::FindCluster,
            Foreign => Start::RefuseForeignCluster,
        },

        Phase::Member => match facts.contact {
            Answers(Listed::No) => Start::ArchiveData,
            // Start etcd even if only another cluster answers: the real peers may not be up yet.
            // This does no harm, because etcd rejects peers with a different cluster ID.
            _ if has_own_data => Start::StartEtcd,
            Answers(Listed::Yes) => Start::ReplaceLostMember,
            Silent => Start::RefuseLostData,
            Foreign => Start::RefuseForeignCluster,
        },

        Phase::Leaving => match facts.contact {
            Answers(Listed::No) => Start::ArchiveData,
            // The member may not have been removed yet, and the cluster may need its vote to commit
            // that removal.
            _ if has_own_data => Start::StartEtcd,
            Answers(Listed::Yes) => Start::FinishLeaving,
            Silent | Foreign => Start::FindCluster,
        },
    }
}

/// The first step of the membership state machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Start {
    /// Create a cluster, with a new UUID and a new `--initial-cluster-token`.
    CreateCluster,
    /// Resume an interrupted creation of the cluster, with the stored UUID and token. This is safe,
    /// because no host can have joined yet.
    CreateClusterAgain,
    /// Contact the seeds and stored endpoints until one answers. Then offer to become a member.
    FindCluster,
    /// Start etcd with the stored list of members.
    StartEtcd,
    /// This host's etcd data is no longer valid. Archive it, then offer to join as a new member.
    ArchiveData,
    /// The etcd data is missing. Ask the cluster to remove this host's old member, then offer to
    /// join as a new member.
    ReplaceLostMember,
    /// This host began to leave the cluster before the agent last stopped. The host has lost its
    /// etcd data, but is still in the member list. Ask the cluster to remove the old member, then
    /// offer to join as a new member.
    FinishLeaving,
    /// Reject the start: the state directory has etcd data, but no record of a membership.
    RefuseUnknownData,
    /// Reject the start: this member's etcd data is missing, and no host answers.
    RefuseLostData,
    /// Reject the start: all hosts that answer belong to another cluster.
    RefuseForeignCluster,
    /// Reject the start: `--no-server` is set, but the host has neither seeds nor a saved cluster
    /// to contact.
    RefuseNoSeeds,
    /// Reject the start: the host would create a cluster, but has no etcd.
    RefuseNoEtcd,
}

impl Start {
    /// Describes the action for the log.
    pub fn describe(self) -> &'static str {
        match self {
            Start::CreateCluster => "create a cluster",
            Start::CreateClusterAgain => {
                "create the cluster again, because the last attempt was interrupted"
            }
            Start::FindCluster => "look for the cluster",
            Start::StartEtcd => "start etcd with its existing data",
            Start::ArchiveData => "archive the outdated etcd data",
            Start::ReplaceLostMember => {
                "ask to join as a new member, because this host has lost its etcd data"
            }
            Start::FinishLeaving => "finish leaving the cluster",
            Start::RefuseUnknownData => {
                "exit, because the origin of the existing etcd data is unknown"
            }
            Start::RefuseLostData => "exit, because the etcd data is missing and no host answers",
            Start::RefuseForeignCluster => "exit, because the seeds belong to another cluster",
            Start::RefuseNoSeeds => "exit, because --no-server needs --seeds",
            Start::RefuseNoEtcd => "exit, because no usable etcd is installed",
        }
    }
}

/// The facts that determine the agent's first step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StartFacts {
    /// The stage of this host's membership, as recorded in the state directory.
    pub phase: Phase,
    /// Whether the state directory has etcd data, and which etcd member wrote that data.
    pub data: DataOwner,
    /// The state directory belongs to a cluster.
    pub knows_cluster: bool,
    /// Whether `--seeds` contains at least one other host.
    pub has_seeds: bool,
    /// What the agent learned when it asked other hosts for the member list.
    pub contact: Contact,
    /// Whether this host can run etcd.
    pub etcd: EtcdAvailability,
}

impl fmt::Display for StartFacts {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let phase = match self.phase {
            Phase::None if self.knows_cluster => "was a client or a spare",
            Phase::None => "belongs to no cluster yet",
            Phase::Bootstrapping => "was creating a cluster",
            Phase::Joining => "was joining",
            Phase::Member => "was a member",
            Phase::Leaving => "was leaving",
        };
        let data = match self.data {
            DataOwner::None => "it has no etcd data",
            DataOwner::Ours => "it has etcd data",
            DataOwner::Foreign => "its etcd data has the wrong member ID",
        };
        let seeds = if self.has_seeds { "seeds are set" } else { "no seeds are set" };
        let contact = match self.contact {
            Contact::Silent => "no other host answers",
            Contact::Foreign => "the hosts that answer are in another cluster",
            Contact::Answers(Listed::Yes) => "the cluster lists this host as a member",
            Contact::Answers(Listed::No) => "the cluster does not list this host as a member",
        };
        let etcd = match self.etcd {
            EtcdAvailability::Usable => "etcd is installed",
            EtcdAvailability::Forbidden => "--no-server is set",
            EtcdAvailability::Missing => "no usable etcd is installed",
        };
        write!(formatter, "this host {phase}; {data}; {seeds}; {contact}; {etcd}")
    }
}

/// Whether a host can run etcd.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EtcdAvailability {
    /// The host has an etcd program.
    Usable,
    /// `--no-server` forbids running etcd.
    Forbidden,
    /// The host has no etcd program.
    Missing,
}

/// Whether the etcd data in a state directory was written by this host's member or by another
/// member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DataOwner {
    /// The directory has no etcd data.
    None,
    /// The data belongs to this member, as far as the agent can tell.
    Ours,
    /// The data belongs to another member: somebody has replaced the directory.
    Foreign,
}

impl DataOwner {
    /// Describes what is wrong with the etcd data, for an error message. The caller must supply the
    /// subject, because the text starts with a verb, as in "is missing".
    pub fn found_instead(self) -> &'static str {
        if self == DataOwner::Foreign { "belongs to another member" } else { "is missing" }
    }
}

/// The result of asking for the member list at startup. The agent sends the request both to the
/// seeds and to the URLs saved in an earlier run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Contact {
    /// No host answers.
    Silent,
    /// Only members of another cluster answer.
    Foreign,
    /// The cluster answers. The value says whether this host is in the cluster's member list.
    Answers(Listed),
}

/// Whether this host is in the cluster's member list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Listed {
    /// The member list contains this host's member ID.
    Yes,
    /// The member list lacks this host's member ID, or this host has no such ID.
    No,
}

/// The reply of one seed or remembered voter to the request for its member list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SeedReply {
    /// The host does not answer.
    Silent,
    /// The host is in another cluster.
    Foreign,
    /// The host is in this host's cluster.
    Ours { listed: Listed, has_leader: bool },
}

/// A host that the agent has asked at startup.
#[derive(Clone, Copy, Debug)]
pub(crate) struct AskedHost {
    pub(crate) reply: SeedReply,
    /// Whether the state directory lists the host as a voter. If not, the host is only a seed.
    pub(crate) is_voter: bool,
}

impl Contact {
    /// Sums up the replies of all hosts. `has_member_id` says whether this host has been a member.
    pub(crate) fn from_replies(hosts: &[AskedHost], phase: Phase, has_member_id: bool) -> Contact {
        let mut is_unlisted = false;
        for host in hosts {
            let SeedReply::Ours { listed, has_leader } = host.reply else { continue };

            // One list with this member is enough. If it was in fact removed, etcd detects that.
            if listed == Listed::Yes {
                return Contact::Answers(Listed::Yes);
            }
            // Without a leader, a list that lacks this member may be out of date.
            if has_leader || !has_member_id {
                is_unlisted = true;
            }
        }
        if is_unlisted {
            return Contact::Answers(Listed::No);
        }

        // A client or spare that remembers voters keeps managing its host while it waits for them,
        // even if another cluster answers instead.
        let can_wait = phase == Phase::None && hosts.iter().any(|host| host.is_voter);
        let has_foreign_reply = hosts.iter().any(|host| host.reply == SeedReply::Foreign);
        if has_foreign_reply && !can_wait { Contact::Foreign } else { Contact::Silent }
    }
}

#[cfg(test)]
mod tests {
    use Contact::{Answers, Foreign, Silent};

    use super::*;

    const PHASES: [Phase; 5] =
        [Phase::None, Phase::Bootstrapping, Phase::Joining, Phase::Member, Phase::Leaving];
    const CONTACTS: [Contact; 4] = [Silent, Foreign, Answers(Listed::Yes), Answers(Listed::No)];

    const SERVERS: [EtcdAvailability; 3] =
        [EtcdAvailability::Usable, EtcdAvailability::Forbidden, EtcdAvailability::Missing];
    const DATA: [DataOwner; 3] = [DataOwner::None, DataOwner::Ours, DataOwner::Foreign];

    fn all() -> Vec<StartFacts> {
        let mut all = Vec::new();
        for bits in 0..4 {
            let bit = |n: u8| bits >> n & 1 == 1;
            for phase in PHASES {
                for (data, etcd) in DATA.into_iter().flat_map(|d| SERVERS.map(|s| (d, s))) {
                    all.extend(CONTACTS.map(|contact| StartFacts {
                        phase,
                        data,
                        knows_cluster: bit(0),
                        has_seeds: bit(1),
                        contact,
                        etcd,
                    }));
                }
            }
        }
        all
    }

    #[test]
    fn only_an_empty_state_directory_creates_a_cluster() {
        for facts in all() {
            let clean = facts.phase == Phase::None && facts.data == DataOwner::None;
            let alone = !facts.has_seeds && !facts.knows_cluster && facts.contact != Foreign;
            let able = facts.etcd == EtcdAvailability::Usable;
            assert_eq!(decide(facts) == Start::CreateCluster, clean && alone && able, "{facts:?}");
        }
    }

    #[test]
    fn client_keeps_old_data_and_looks_for_the_cluster() {
        for facts in all().into_iter().filter(|f| f.etcd != EtcdAvailability::Usable) {
            let served = decide(StartFacts { etcd: EtcdAvailability::Usable, ..facts });
            let never = facts.etcd == EtcdAvailability::Forbidden;
            let want = match served {
                Start::RefuseUnknownData | Start::RefuseLostData | Start::RefuseForeignCluster => {
                    served
                }
                Start::CreateCluster if never => Start::RefuseNoSeeds,
                Start::CreateCluster | Start::CreateClusterAgain if !never => Start::RefuseNoEtcd,
                _ => Start::FindCluster,
            };
            assert_eq!(decide(facts), want, "{facts:?}");
        }
    }

    #[test]
    fn member_without_data_never_starts_etcd_as_existing() {
        for facts in all().into_iter().filter(|f| f.phase == Phase::Member) {
            let spawned = decide(facts) == Start::StartEtcd;
            assert!(!spawned || facts.data == DataOwner::Ours, "{facts:?}");
        }
    }

    #[test]
    fn etcd_never_starts_with_data_of_another_member() {
        let joined = |phase| matches!(phase, Phase::Joining | Phase::Member | Phase::Leaving);
        for facts in all().into_iter().filter(|f| f.data == DataOwner::Foreign && joined(f.phase)) {
            assert_ne!(decide(facts), Start::StartEtcd, "{facts:?}");
        }
    }

    #[test]
    fn one_foreign_seed_changes_no_start() {
        let mut kinds = vec![SeedReply::Silent];
        for listed in [Listed::Yes, Listed::No] {
            kinds.extend([true, false].map(|has_leader| SeedReply::Ours { listed, has_leader }));
        }
        let hosts = [
            (Phase::None, DataOwner::None),
            (Phase::Joining, DataOwner::Ours),
            (Phase::Member, DataOwner::Ours),
            (Phase::Leaving, DataOwner::Ours),
        ];
        // Every combination of one to three remembered voters, with the seed at every place.
        let mut clusters = Vec::from_iter(kinds.iter().map(|reply| vec![(*reply, true)]));
        while let Some(voters) = clusters.pop() {
            if voters.len() < 3 {
                clusters.extend(kinds.iter().map(|next| [&voters[..], &[(*next, true)]].concat()));
            }
            for (phase, data) in hosts {
                let start = |replies: &[(SeedReply, bool)]| {
                    let asked = Vec::from_iter(
                        replies.iter().map(|&(reply, is_voter)| AskedHost { reply, is_voter }),
                    );
                    let contact = Contact::from_replies(&asked, phase, phase != Phase::None);
                    let etcd = EtcdAvailability::Usable;
                    decide(StartFacts {
                        phase,
                        data,
                        knows_cluster: true,
                        has_seeds: true,
                        contact,
                        etcd,
                    })
                };
                for place in 0..=voters.len() {
                    for was_voter in [true, false] {
                        let mut all = voters.clone();
                        all.insert(place, (SeedReply::Foreign, was_voter));
                        assert_eq!(start(&all), start(&voters), "{phase:?} {all:?}");
                    }
                }
            }
        }
    }

    #[test]
    fn each_situation_has_its_designed_start() {
        let facts = |phase, data, contact| StartFacts {
            phase,
            data,
            knows_cluster: phase != Phase::None,
            has_seeds: true,
            contact,
            etcd: EtcdAvailability::Usable,
        };
        use DataOwner::Ours;
        for (phase, data, contact, want) in [
            (Phase::None, DataOwner::None, Silent, Start::FindCluster),
            (Phase::None, DataOwner::None, Answers(Listed::No), Start::FindCluster),
            (Phase::None, Ours, Silent, Start::RefuseUnknownData),
            (Phase::None, Ours, Foreign, Start::RefuseUnknownData),
            (Phase::Bootstrapping, DataOwner::None, Silent, Start::CreateClusterAgain),
            (Phase::Bootstrapping, Ours, Silent, Start::CreateClusterAgain),
            (Phase::Joining, DataOwner::None, Answers(Listed::Yes), Start::StartEtcd),
            (Phase::Joining, Ours, Answers(Listed::Yes), Start::StartEtcd),
            (Phase::Joining, DataOwner::None, Answers(Listed::No), Start::ArchiveData),
            (Phase::Member, Ours, Silent, Start::StartEtcd),
            (Phase::Member, Ours, Foreign, Start::StartEtcd),
            (Phase::Member, Ours, Answers(Listed::Yes), Start::StartEtcd),
            (Phase::Member, Ours, Answers(Listed::No), Start::ArchiveData),
            (Phase::Member, DataOwner::None, Answers(Listed::Yes), Start::ReplaceLostMember),
            (Phase::Member, DataOwner::None, Silent, Start::RefuseLostData),
            (Phase::Member, DataOwner::Foreign, Answers(Listed::Yes), Start::ReplaceLostMember),
            (Phase::Member, DataOwner::Foreign, Silent, Start::RefuseLostData),
            (Phase::Leaving, Ours, Answers(Listed::Yes), Start::StartEtcd),
            (Phase::Leaving, DataOwner::None, Answers(Listed::Yes), Start::FinishLeaving),
            (Phase::None, DataOwner::None, Foreign, Start::RefuseForeignCluster),
        ] {
            let got = decide(facts(phase, data, contact));
            assert_eq!(got, want, "{phase:?} {data:?} {contact:?}");
        }
    }
}
