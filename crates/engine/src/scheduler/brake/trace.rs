//! Decides whether one of the agent's own runs can have caused an event.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use crate::scheduler::Timestamp;
use quorate_base::ident::ResourceId;
use quorate_kinds::kind::Watch;

/// How long after a write its event may arrive.
const DELIVERY: Duration = Duration::from_millis(15);
/// How long after a command its service may still change a managed thing.
const AFTERMATH: Duration = Duration::from_secs(2);
/// The most members that a chain remembers.
const MEMBERS_MAX: usize = 32;

/// What a run can change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reach {
    Nothing,
    Path(PathBuf),
    /// It runs other programs.
    Anywhere,
}

/// The resources whose changes have led to a run.
#[derive(Debug, Default)]
pub(super) struct Chain {
    pub(super) members: BTreeSet<ResourceId>,
    /// How often these changes have come back to their start.
    pub(super) rounds: u32,
    /// When the latest round has begun.
    pub(super) begun: Timestamp,
}

impl Chain {
    pub(super) fn with(&self, member: &ResourceId, rounds: u32) -> Arc<Chain> {
        let mut members = self.members.clone();
        if members.len() < MEMBERS_MAX {
            members.insert(member.clone());
        }
        Arc::new(Chain { members, rounds, begun: self.begun })
    }
}

/// A run that has changed something, or that is under way.
#[derive(Debug)]
pub(super) struct Trace {
    pub(super) id: ResourceId,
    pub(super) reach: Reach,
    pub(super) chain: Arc<Chain>,
    pub(super) begun: Timestamp,
    pub(super) ended: Option<Timestamp>,
    /// A digest of its path, as the run has left that.
    pub(super) left: Option<u64>,
}

impl Trace {
    /// Whether the run can have caused an event that these watches report now. An input, such as
    /// the source of a copy, gets less suspicion than a thing that the agent has had to repair.
    pub(super) fn explains(&self, now: Timestamp, watches: &[Watch], is_repaired: bool) -> bool {
        let window = match &self.reach {
            Reach::Anywhere if is_repaired => AFTERMATH,
            Reach::Anywhere => DELIVERY,
            Reach::Path(path) if watches.iter().any(|watch| sees(watch, path)) => DELIVERY * 10,
            Reach::Path(_) | Reach::Nothing => return false,
        };
        self.begun <= now && self.ended.is_none_or(|ended| now <= ended.after(window))
    }
}

fn sees(watch: &Watch, written: &Path) -> bool {
    match watch {
        Watch::Path { path, children } => {
            path.starts_with(written) || (*children && written.parent() == Some(path))
        }
        Watch::Tree(path) | Watch::PartOfTree(path, _) => {
            path.starts_with(written) || written.starts_with(path)
        }
        Watch::Key(_) | Watch::Every(_) | Watch::Command(_) | Watch::Source(_) => false,
    }
}
