//! What a host knows about its deploys and rollbacks, and what their users have confirmed.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::Arc;

use super::Deploy;
use crate::ledger;
use crate::risk::Trigger;
use quorate_base::spec::Fields;

/// An entry that only a rollback can undo ends after this many deploys. The store keeps as many.
const DEPLOYS_KEPT: u64 = 50;

/// What a host knows about its deploys.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct History {
    pub running: Option<Deploy>,
    /// The deploys that were rolled back, or that have cut this host off.
    pub rolled_back: BTreeSet<Deploy>,
    /// Those of them that were rolled back automatically.
    pub failed: BTreeSet<Deploy>,
    /// Those of them that have cut this host off.
    pub abandoned: BTreeSet<Deploy>,
    /// For a deploy that this host has gone back from without the store: the resources with an
    /// `undocmd` that may have cut it off, as `KIND[NAME]`. Without a list, any may have.
    pub suspects: BTreeMap<Deploy, BTreeSet<String>>,
    /// What the deploys and rollbacks have shown. `None` with a local graph file.
    pub notices: Option<Vec<Notice>>,
    /// The resources whose undos the user of `quorate apply` has seen, and has confirmed.
    pub confirmed: Arc<BTreeSet<String>>,
    /// Whether the host has started without its store. A newer deploy than the running one has then
    /// not passed its trial.
    pub is_fallback: bool,
    /// How many resources may leave at once, if the user has allowed more than usual.
    pub allowed: usize,
}

impl History {
    pub fn is_rolled_back(&self, deploy: Option<&Deploy>) -> bool {
        deploy.is_some_and(|it| self.rolled_back.contains(it) || self.failed.contains(it))
            || self.has_abandoned(deploy)
    }

    /// What has caused a change of this resource, which takes back the work of `deploy`.
    pub fn trigger(&self, deploy: Option<&Deploy>, resource: &str) -> Trigger {
        match deploy {
            Some(deploy) if self.has_abandoned(Some(deploy)) => {
                let is_suspect = self.suspects.get(deploy).is_none_or(|all| all.contains(resource));
                Trigger::LostStore { is_suspect }
            }
            Some(deploy) if self.failed.contains(deploy) => Trigger::FailedStep,
            Some(deploy) if self.rolled_back.contains(deploy) => Trigger::Rollback,
            _ => Trigger::Site,
        }
    }

    /// Whether a rollback that has taken back `deploy` was confirmed for this resource.
    pub fn has_confirmed_rollback(&self, deploy: &Deploy, resource: &str) -> bool {
        let running = self.running.as_ref().map_or(0, |running| running.id);
        let fingerprint = fingerprint_by_name(resource);
        self.notices.iter().flatten().any(|Notice { follows, confirmed }| {
            *follows.start() > running
                && *follows.end() >= deploy.id
                && confirmed.contains(&fingerprint)
        })
    }

    /// Whether the host has gone back from a deploy without the store.
    fn has_abandoned(&self, deploy: Option<&Deploy>) -> bool {
        let is_newer =
            |it: &Deploy| self.running.as_ref().is_some_and(|running| it.id > running.id);
        deploy.is_some_and(|it| self.abandoned.contains(it) || (self.is_fallback && is_newer(it)))
    }

    /// Whether the host runs its deploy because a later one was rolled back.
    pub fn has_returned(&self) -> bool {
        let id = |deploy: &Deploy| deploy.id;
        self.rolled_back.last().map(id) > self.running.as_ref().map(id)
    }

    /// Whether the host has gone back from the deploy `last` without a rollback.
    pub fn has_lost(&self, last: Option<&Deploy>) -> bool {
        last.map(|it| it.id) > self.running.as_ref().map(|it| it.id) && !self.is_rolled_back(last)
    }

    pub fn may_roll_back(&self, deploy: Option<&Deploy>) -> bool {
        let running = self.running.as_ref().map_or(0, |running| running.id);
        deploy.is_some_and(|deploy| running.saturating_sub(deploy.id) <= DEPLOYS_KEPT)
    }
}

/// The fields that decide what an `undocmd` destroys.
pub const COMMAND_FIELDS: [&str; 4] = ["undocmd", "cwd", "env", "user"];

/// What one deploy or rollback has let its user confirm for this host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Notice {
    /// The deploy or rollback lies between each of these deploys and the running one.
    pub follows: RangeInclusive<u64>,
    /// The fingerprints of the undos.
    pub confirmed: BTreeSet<String>,
}

/// Identifies an `undocmd` under any name of its resource. Stored deploys have this value.
pub fn fingerprint(fields: &Fields) -> String {
    let mut command = serde_json::json!(ledger::stored(fields, &COMMAND_FIELDS));
    command.sort_all_objects();
    format!("{:.16}", ledger::digest(command.to_string()))
}

/// Identifies any other undo, and an `undocmd` whose real text only the host knows.
pub fn fingerprint_by_name(resource: &str) -> String {
    format!("{:.16}", ledger::digest(resource))
}

/// What a user confirms to let another site replace the one with this name.
pub fn site_subject(graph: &str) -> String {
    format!("the site `{graph}`")
}
