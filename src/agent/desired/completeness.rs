//! Tracks whether this host has read all exports that its collect rules could match. Two kinds of
//! resources need the complete set before they can run: a directory with `purge`, and a resource
//! that combines many exports.

use tokio::time::{Duration, Instant};

use crate::agent::exchange::ExportsView;
use crate::protocol::status::StoreState;
use quorate_exchange::exchange::roster::interest::Interest;
use quorate_resources::graph::Program;

/// How long the agent waits for more exports to arrive from the store. The wait begins when the
/// agent starts, loads a new graph file, or reconnects to the store.
///
/// A host may collect its own exports, so it needs time to publish them and read them back. The
/// host also needs time to learn which other hosts are authenticated. That matters because a
/// collect rule can reject the exports of unauthenticated hosts.
const SETTLING: Duration = Duration::from_secs(5);

/// Tracks whether the graph may be incomplete because this host is still reading exports from the
/// store.
#[derive(Default)]
pub(in crate::agent) struct Completeness {
    /// The time when the graph file was loaded or when the store became available, whichever was
    /// later.
    pub(in crate::agent) taken: Option<Instant>,
    /// Whether the agent was receiving updates from the store when it last checked the exports.
    is_live: bool,
    /// The time at which the agent stops waiting for more exports. `None` once that time has
    /// passed.
    pub(in crate::agent) settles_at: Option<Instant>,
    /// True if the graph might lack some exports of other hosts.
    pub(in crate::agent) is_lacking: bool,
    /// Whether the graph has a directory with `purge`. The purge must wait until all exports have
    /// arrived. Otherwise, it would remove the files of the missing exports. This field is
    /// meaningful only while `is_lacking` is true.
    pub(in crate::agent) has_waiting_purge: bool,
}

impl Completeness {
    /// Records whether the store is available, and computes when the agent stops waiting for more
    /// exports (see `SETTLING`).
    pub(in crate::agent) fn look(&mut self, view: &ExportsView, start: Instant) {
        let live = view.state == StoreState::Live;
        if live && !self.is_live {
            // No exports could arrive while the store was unavailable. So restart the wait for more
            // exports (see `SETTLING`).
            self.taken = Some(Instant::now());
        }
        self.is_live = live;
        let until = self.taken.unwrap_or(start) + SETTLING;
        self.settles_at = Some(until).filter(|until| Instant::now() < *until);
    }

    /// Whether this host has finished reading the exports that its rules select. Until then, a
    /// graph may lack some exports, because `view` may be incomplete.
    pub(in crate::agent) fn is_whole(
        &self,
        view: &ExportsView,
        interest: Option<&Interest>,
        hears_itself: impl FnOnce() -> bool,
    ) -> bool {
        let settled = view.known && self.settles_at.is_none();
        settled && view.covers(interest) && (self.is_live || hears_itself())
    }

    /// Whether the agent is delaying the `purge` of a directory to give missing exports time to
    /// arrive.
    pub(in crate::agent) fn holds_up_a_purge(&self) -> bool {
        self.settles_at.is_some() && self.is_lacking && self.has_waiting_purge
    }
}

/// Whether a rule of the program makes one resource from many exports.
pub(in crate::agent) fn gathers(program: &Program) -> bool {
    let gathers = |rule: &quorate_base::spec::CollectRule| match rule {
        quorate_base::spec::CollectRule::Full(rule) => rule.gather.is_some(),
        quorate_base::spec::CollectRule::Legacy { .. } => false,
    };
    program.collect.iter().any(gathers)
}
