//! The confirmations that let further users read a copied file.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::Deploy;
use super::history::{History, fingerprint_by_name};
use crate::risk::{Risk, needs_confirmation};
use quorate_base::ident::ResourceId;

/// The confirmations that the copies of a host have, and the copies that wait for one.
#[derive(Debug, Default)]
pub struct Widenings(Mutex<WideningState>);

#[derive(Debug, Default)]
pub(crate) struct WideningState {
    pub(crate) history: Arc<History>,
    /// The resources that the user of `quorate apply` has confirmed.
    pub(crate) confirmed: Arc<BTreeSet<String>>,
    pub(crate) withheld: BTreeSet<ResourceId>,
    /// The deploy that has last taken readers from each path.
    pub(crate) narrowed_by: BTreeMap<PathBuf, Deploy>,
}

impl WideningState {
    /// Only the last deploy or rollback counts. An older confirmation was for an older file.
    pub(crate) fn allows(&self, resource: &str, path: &Path) -> bool {
        let history = &*self.history;
        let Some(running) = &history.running else { return self.confirmed.contains(resource) };

        if let Some(last) = history.rolled_back.last().filter(|_| history.has_returned()) {
            // An automatic rollback takes back only what the failed deploy has done.
            let cause = self.narrowed_by.get(path).filter(|deploy| deploy.id > running.id);
            let trigger = history.trigger(cause, resource);
            return !needs_confirmation(Risk::Exposes, trigger.into())
                || history.has_confirmed_rollback(last, resource);
        }
        let fingerprint = fingerprint_by_name(resource);
        let earlier = 0..=running.id.saturating_sub(1);
        let mut notices = history.notices.iter().flatten();
        notices.any(|notice| notice.follows == earlier && notice.confirmed.contains(&fingerprint))
    }
}

impl Widenings {
    pub(crate) fn state(&self) -> MutexGuard<'_, WideningState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the resources that must run again, because they may have their confirmation now.
    pub fn take_confirmations(
        &self,
        history: &Arc<History>,
        confirmed: &Arc<BTreeSet<String>>,
    ) -> BTreeSet<ResourceId> {
        let mut state = self.state();
        if state.history == *history && state.confirmed == *confirmed {
            return BTreeSet::new();
        }
        state.history = history.clone();
        state.confirmed.clone_from(confirmed);
        std::mem::take(&mut state.withheld)
    }
}
