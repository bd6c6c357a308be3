//! The stages of the membership state machine.

use std::time::Duration;

/// The current activity of the state machine. Most stages wait for the result of one command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stage {
    /// The first event has not arrived yet.
    Idle,
    /// The host is looking for a member of its cluster.
    Seeking,
    /// The host is writing its offer to run etcd. `since` is the timestamp of the offer.
    Offering { since: Duration },
    /// The host is a spare, and waits for a nomination.
    Offered { since: Duration },
    /// The host is preparing its state directory for a new cluster.
    CreatingCluster,
    /// The host is saving its nomination in the state directory.
    SavingNomination,
    /// The host is correcting its URLs in the member list, before it starts etcd.
    UpdatingUrls { until: Duration },
    /// The agent is starting the etcd process.
    Spawning,
    /// etcd is running, but has yet to report a leader and the expected cluster ID and member ID.
    Starting {
        since: Duration,
        /// When the state machine last checked whether to show the status "waiting for quorum".
        quorum_checked_at: Duration,
    },
    /// The host is saving the IDs that etcd has reported.
    SavingIds { votes: bool },
    /// The host is a member, and its etcd serves clients.
    Serving {
        /// The last time at which etcd reported that it has a leader.
        leader_seen_at: Duration,
        votes: bool,
        /// The member list has this host's current URLs.
        has_current_urls: bool,
    },
    /// The agent is killing etcd.
    Killing(AfterKill),
    /// The state machine waits before it starts etcd again.
    Pausing { until: Duration },
    /// The host is archiving the data of a failed attempt to create the cluster.
    ArchivingFailedCluster,
    /// The host is archiving its etcd data and forgetting its membership, for this reason.
    Archiving(&'static str),
    /// The host is asking the controller to remove its member, for this reason.
    RequestingRemoval(&'static str),
    /// The state machine does nothing more until an operator acts.
    AwaitingOperator,
}

/// The next step once a killed etcd has exited.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum AfterKill {
    /// Restart etcd after the usual pause.
    Restart,
    /// Restart etcd after a longer pause, because a write to the state directory failed.
    RestartLater,
    /// Archive etcd's data, and create the cluster again.
    CreateAgain,
    /// Ask the controller to remove the member, because the join has failed.
    GiveUp,
    /// Archive etcd's data, because the member was removed from the cluster.
    Removed,
}
