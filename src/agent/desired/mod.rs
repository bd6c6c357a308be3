//! Tracks which resources should run on this host. Also tracks whether the host has read all the
//! exports that it needs.

pub(crate) mod collected_before;
mod completeness;
mod guards_file;
pub(crate) mod removals_file;

use std::path::Path;
use std::time::Duration;

use tokio::time::Instant;

use self::collected_before::CollectedBefore;
use self::completeness::Completeness;
use self::guards_file::GuardsFile;
use crate::protocol::status::StoreState;
use quorate_base::ident::ResourceId;
use quorate_base::store::Store;
use quorate_exchange::desired::Planner;
use quorate_exchange::desired::own_exports::OwnExports;
use quorate_exchange::exchange::collector::{Problems, SavedGuards};
use quorate_resources::graph::{Collected, Program};

/// The data that the running graph was made from.
pub(super) struct DesiredState {
    /// Makes the next graph.
    pub(super) planner: Planner,
    /// Messages that explain why the collect rules do not apply certain exports.
    pub(super) messages: Vec<String>,
    /// The problems that `messages` reports.
    pub(super) problems: Problems,
    /// All resources that were collected with `gone: remove`, as saved in the state directory.
    /// Suppose an export is withdrawn while the agent is stopped. After the restart, the agent uses
    /// this list to find the resource that it must remove.
    pub(super) pending_removals: Vec<Collected>,
    pub(super) guards: GuardsFile,
    pub(super) own_exports: OwnExports,
    /// The state of the connection to the store (syncing, live or stale) when the exports were
    /// read.
    pub(super) store_state: StoreState,
    /// The value of `ExportsView::digest` when the exports were read.
    pub(super) exports_digest: String,
    pub(super) completeness: Completeness,
    pub(super) collected_before: CollectedBefore,
}

impl DesiredState {
    /// Creates the initial state from the data that the previous agent saved in the state
    /// directory. `start` is the Unix time at which the planner's clock is zero.
    pub(super) fn recall(
        store: &dyn Store,
        state_dir: &Path,
        has_rules_option: bool,
        start: Duration,
    ) -> Self {
        let mut guards = GuardsFile::new(state_dir, start);
        // The store of a standalone agent is empty after a restart.
        let saved = if store.leases_expire() { guards.recall() } else { SavedGuards::default() };
        let pending_removals = removals_file::recall(store, state_dir);
        DesiredState {
            planner: Planner::new(pending_removals.clone(), saved),
            guards,
            own_exports: OwnExports::default(),
            messages: Vec::new(),
            problems: Problems::default(),
            pending_removals,
            store_state: StoreState::default(),
            exports_digest: String::new(),
            completeness: Completeness::default(),
            collected_before: CollectedBefore::recall(state_dir, has_rules_option),
        }
    }

    /// Whether the agent is waiting for exports that it has not read from the store yet. It waits
    /// only if the graph has a directory with `purge`, or if a collect rule uses `gather`.
    pub(super) fn waits_for_more(&self, program: &Program) -> bool {
        let gathers = self.planner.is_unread() && completeness::gathers(program);
        self.completeness.holds_up_a_purge() || gathers
    }

    /// The time at which the exports must be checked again, even if none has changed.
    pub(super) fn next_look(&self, start: Instant) -> Option<Instant> {
        let rules = self.planner.next_look().and_then(|at| start.checked_add(at));
        rules.into_iter().chain(self.completeness.settles_at).min()
    }

    /// Notifies the planner that these collected resources have been removed from this host.
    pub(super) fn removed(&mut self, ids: &[ResourceId]) {
        ids.iter().for_each(|id| self.planner.removed(id));
    }
}
