//! Decides which deploy a host runs. Also decides whether a deploy may be stored, rolled back or
//! removed.
//!
//! A host runs the newest deploy that targets it and has not been rolled back.

use std::collections::{BTreeMap, BTreeSet};

use thiserror::Error;

use super::record::{self, DeployRecord, RunningDeploy};
use crate::ident::{HostName, shown};
use crate::matching::Globs;
use crate::store::{Change, Entry};

/// How many of the newest deploys the store keeps.
const KEPT: usize = 50;
/// The maximum total size of the deploys that the store keeps, in bytes.
const KEPT_BYTES: u64 = 256 << 20;

/// The deploys in the store, by number.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Deploys {
    known: BTreeMap<u64, DeployRecord>,
    /// The numbers of the deploys whose format is unknown to this version of quorate.
    unknown: BTreeSet<u64>,
}

/// The deploy that a host runs next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Next {
    /// The host runs this deploy.
    Run(RunningDeploy),
    /// The host manages nothing, because no deploy targets it.
    Nothing,
    /// The host keeps its current deploy, although that deploy is missing from the store. This
    /// happens after the store was emptied or restored.
    Keep,
}

/// The change that `quorate deploy` makes in the store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Submission {
    /// No change: the deploy with this number already has the same content.
    Nothing(u64),
    /// The newest deploy already has the same files, but does not target all of the requested
    /// hosts. The remaining hosts are added to that deploy. The variant holds the deploy's number
    /// and its updated record.
    Extend(u64, Box<DeployRecord>),
    /// The directory is stored as a new deploy, with a new number.
    Store,
}

/// Why a request to deploy a directory is rejected.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum Refused {
    /// The newest deploy is not the deploy given in `--after`.
    #[error(
        "{}, but the command expected deploy {after}; run `quorate deploy plan` to compare your \
         files with the current state",
        match newest {
            Some((id, by)) => format!("the newest deploy is {id} (by {})", shown(by)),
            None => "no deploy is active".to_owned(),
        }
    )]
    Other {
        /// The number and the author of the newest deploy that was not rolled back.
        newest: Option<(u64, String)>,
        /// The deploy number given in `--after`.
        after: u64,
    },
    /// The store holds a deploy that this version of quorate cannot read. A newer version wrote it.
    #[error("deploy {0} has a newer format; update quorate on this machine")]
    NewFormat(u64),
    /// An earlier deploy with the same content was rolled back.
    #[error(
        "these files match deploy {id}, which was rolled back by {}; fix the files, or pass \
         --again to deploy them anyway",
        shown(by)
    )]
    RolledBack {
        /// The number of the rolled-back deploy.
        id: u64,
        /// The user who rolled the deploy back.
        by: String,
    },
}

/// Why nothing is rolled back.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum RollbackRefused {
    /// The store has no deploys, or all of them were already rolled back.
    #[error("there is no deploy to roll back")]
    Nothing,
    /// The target deploy does not exist.
    #[error("there is no deploy {0}; see `quorate deploy list`")]
    Unknown(u64),
    /// The target deploy has already been rolled back.
    #[error(
        "cannot return to deploy {0}: an earlier rollback discarded it; choose another from \
         `quorate deploy list`"
    )]
    RolledBack(u64),
    /// The target is already the current deploy: no later deploy is left to roll back.
    #[error("cannot return to deploy {0}: it is already the current deploy")]
    Newest(u64),
}

impl Deploys {
    /// Reads the records of deploys, and skips all other entries.
    pub fn new(entries: &[Entry]) -> Self {
        let mut deploys = Deploys::default();
        entries.iter().for_each(|entry| deploys.put(entry));
        deploys
    }

    /// Applies a change from the store.
    pub fn change(&mut self, change: &Change) {
        match change {
            Change::Put(entry) => self.put(entry),
            Change::Delete { key } => {
                if let Some(id) = record::id_of(key) {
                    self.known.remove(&id);
                    self.unknown.remove(&id);
                }
            }
        }
    }

    fn put(&mut self, entry: &Entry) {
        let Some(id) = record::id_of(&entry.key) else { return };
        self.unknown.remove(&id);
        match DeployRecord::decode(&entry.value) {
            Some(record) => drop(self.known.insert(id, record)),
            None => {
                self.known.remove(&id);
                self.unknown.insert(id);
            }
        }
    }

    /// Returns a copy in which these records are added or replaced.
    #[must_use]
    pub fn with(&self, records: impl IntoIterator<Item = (u64, DeployRecord)>) -> Self {
        let mut deploys = self.clone();
        deploys.known.extend(records);
        deploys
    }

    /// All deploys, the oldest first.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = (u64, &DeployRecord)> {
        self.known.iter().map(|(id, record)| (*id, record))
    }

    /// The deploy with this number.
    pub fn get(&self, id: u64) -> Option<&DeployRecord> {
        self.known.get(&id)
    }

    /// Whether there is a deploy with this number, even in an unknown format.
    pub fn is_known(&self, id: u64) -> bool {
        self.known.contains_key(&id) || self.unknown.contains(&id)
    }

    /// The newest deploy that was not rolled back, even if it targets only some hosts.
    pub fn newest(&self) -> Option<(u64, &DeployRecord)> {
        self.iter().rfind(|(_, one)| one.rolled_back.is_none())
    }

    /// The deploy that this host should run.
    pub fn of_host(&self, host: &HostName) -> Option<(u64, &DeployRecord)> {
        self.iter().rfind(|(_, one)| one.rolled_back.is_none() && one.is_for(host))
    }

    /// The newest rolled-back deploy that targets this host.
    pub fn newest_rolled_back(&self, host: &HostName) -> Option<u64> {
        self.iter()
            .rfind(|(_, one)| one.rolled_back.is_some() && one.is_for(host))
            .map(|(id, _)| id)
    }

    /// Decides which deploy a host runs next.
    ///
    /// If the host's current deploy is missing from the store, the host keeps running it. There are
    /// two exceptions. First, the host switches if a deploy with a higher number targets it.
    /// Second, the host gives up its current deploy if the flag `accepted` is true. That flag means
    /// that an operator has accepted the loss of the deploy.
    pub fn next_for(
        &self,
        host: &HostName,
        running: Option<&RunningDeploy>,
        accepted: bool,
    ) -> Next {
        let wanted = self.of_host(host);
        let is_known = |running: &RunningDeploy| {
            self.get(running.id).is_some_and(|one| one.sha256 == running.sha256)
        };
        let newer = |running: &RunningDeploy| wanted.is_some_and(|(id, _)| id > running.id);
        if running.is_some_and(|one| !accepted && !is_known(one) && !newer(one)) {
            return Next::Keep;
        }
        wanted.map_or(Next::Nothing, |(id, one)| {
            Next::Run(RunningDeploy { id, sha256: one.sha256.clone() })
        })
    }

    /// Returns the number for the next deploy: one more than the highest number in use. A deploy's
    /// number is in use while the deploy is in the store, or while a host still runs it. The
    /// parameter `running` lists the deploys that hosts run.
    pub fn next_id(&self, running: impl IntoIterator<Item = u64>) -> u64 {
        let known = self.known.keys().chain(&self.unknown).copied().chain(running);
        known.max().unwrap_or_default().saturating_add(1)
    }

    /// Decides how to deploy a directory. There are three possible results: create a new deploy,
    /// add hosts to the newest deploy, or change nothing. The directory is identified by its
    /// SHA-256. The parameter `on` holds the target hosts.
    ///
    /// The parameter `after` guards against concurrent deploys. With `Some(7)`, the call fails
    /// unless the newest active deploy is deploy 7. With `Some(0)`, the call fails if any deploy is
    /// active. A deploy is active until it is rolled back.
    ///
    /// # Errors
    /// See [`Refused`].
    pub fn submit(
        &self,
        sha256: &str,
        on: Option<&[String]>,
        (again, after): (bool, Option<u64>),
    ) -> Result<Submission, Refused> {
        if let Some(unknown) = self.unknown.last() {
            return Err(Refused::NewFormat(*unknown));
        }
        let newest = self.newest().map(|(id, newest)| (id, newest.by.clone()));
        let in_force = newest.as_ref().map_or(0, |(id, _)| *id);
        if let Some(after) = after.filter(|after| *after != in_force) {
            return Err(Refused::Other { newest, after });
        }
        if let Some((id, newest)) = self.newest().filter(|(_, one)| one.sha256 == sha256) {
            let Some(before) = &newest.on else { return Ok(Submission::Nothing(id)) };
            let on = on.map(|on| {
                let more = on.iter().filter(|one| !before.contains(one));
                before.iter().chain(more).cloned().collect::<Vec<_>>()
            });
            return Ok(match on == newest.on {
                true => Submission::Nothing(id),
                false => Submission::Extend(id, Box::new(DeployRecord { on, ..newest.clone() })),
            });
        }
        let rolled_back = self.iter().rev().find_map(|(id, one)| {
            let by = one.rolled_back.as_ref().filter(|_| one.sha256 == sha256)?;
            Some(Refused::RolledBack { id, by: by.by.clone() })
        });
        match rolled_back.filter(|_| !again) {
            Some(refused) => Err(refused),
            None => Ok(Submission::Store),
        }
    }

    /// Returns the deploys to roll back. If `to` is `Some(5)`, returns all deploys after deploy 5.
    /// If `to` is `None`, returns only the newest deploy. Both cases ignore deploys that were
    /// already rolled back. After the rollback, each host runs the newest remaining deploy that
    /// targets it.
    ///
    /// # Errors
    /// See [`RollbackRefused`].
    pub fn roll_back(&self, to: Option<u64>) -> Result<Vec<u64>, RollbackRefused> {
        let open = self.iter().filter(|(_, one)| one.rolled_back.is_none());
        let Some(to) = to else {
            let (newest, _) = self.newest().ok_or(RollbackRefused::Nothing)?;
            return Ok(vec![newest]);
        };
        let target = self.get(to).ok_or(RollbackRefused::Unknown(to))?;
        if target.rolled_back.is_some() {
            return Err(RollbackRefused::RolledBack(to));
        }
        let later: Vec<u64> = open.map(|(id, _)| id).filter(|id| *id > to).collect();
        if later.is_empty() { Err(RollbackRefused::Newest(to)) } else { Ok(later) }
    }

    /// Returns the old deploys that can be removed. A deploy stays if it is in `running`, or if one
    /// of `hosts` should run it.
    pub fn removable(&self, hosts: &[HostName], running: &BTreeSet<u64>) -> Vec<u64> {
        let wanted = hosts.iter().filter_map(|host| self.of_host(host)).map(|(id, _)| id);
        // Also keep the newest deploy that targets all hosts: a host that joins later needs it.
        let open = || self.iter().rev().filter(|(_, one)| one.rolled_back.is_none());
        let for_all = open().find(|(_, one)| one.on.is_none()).or_else(|| open().next());
        let for_all = for_all.map(|(id, _)| id);
        let needed: BTreeSet<u64> = running.iter().copied().chain(wanted).chain(for_all).collect();
        let (mut count, mut bytes) = (0, 0_u64);
        let old = self.iter().rev().filter(|(id, one)| {
            count += 1;
            bytes = bytes.saturating_add(one.size);
            (count > KEPT || bytes > KEPT_BYTES) && !needed.contains(id)
        });
        old.map(|(id, _)| id).collect()
    }
}

impl DeployRecord {
    /// Whether the deploy targets `host`. Invalid patterns select no host.
    pub fn is_for(&self, host: &HostName) -> bool {
        self.on
            .as_ref()
            .is_none_or(|on| Globs::new(on).is_ok_and(|patterns| patterns.matches(host.as_str())))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::deploy::RolledBack;

    fn host(name: &str) -> HostName {
        HostName::parse(name).unwrap()
    }

    /// Builds a list of deploys, numbered from 1. Each tuple describes one deploy: its hash, its
    /// target hosts, and whether it was rolled back.
    fn deploys(all: &[(&str, &[&str], bool)]) -> Deploys {
        let one = |(at, (sha256, on, gone)): (usize, &(&str, &[&str], bool))| {
            let mut record = DeployRecord::new(sha256, 1 << 20, 1, "ann@h1", 7);
            record.on = (!on.is_empty()).then(|| on.iter().map(|one| (*one).to_owned()).collect());
            record.rolled_back = gone.then(|| RolledBack { by: "bob@h2".into(), at: 8 });
            (at as u64 + 1, record)
        };
        Deploys { known: all.iter().enumerate().map(one).collect(), ..Deploys::default() }
    }

    fn running(id: u64, sha256: &str) -> RunningDeploy {
        RunningDeploy { id, sha256: sha256.to_owned() }
    }

    #[test]
    fn host_runs_the_newest_deploy_that_is_for_it() {
        let all =
            deploys(&[("a", &[], false), ("b", &["h1", "web*"], false), ("c", &["h1"], true)]);
        for (name, wanted) in [("h1", 2), ("h10", 1), ("web7", 2), ("db", 1)] {
            assert_eq!(all.of_host(&host(name)).map(|(id, _)| id), Some(wanted), "{name}");
        }
        assert_eq!(deploys(&[("a", &[], true)]).of_host(&host("h1")), None);
    }

    #[test]
    fn emptied_or_restored_store_takes_no_deploy_from_a_host() {
        let (h1, before) = (host("h1"), running(3, "c"));
        let (empty, older) = (Deploys::default(), deploys(&[("a", &[], false), ("b", &[], false)]));
        for store in [&empty, &older] {
            assert_eq!(store.next_for(&h1, Some(&before), false), Next::Keep);
        }
        assert_eq!(empty.next_for(&h1, Some(&before), true), Next::Nothing);
        assert_eq!(older.next_for(&h1, Some(&before), true), Next::Run(running(2, "b")));
        // A host still runs deploy 3, which the store has lost, so the next number is 4.
        assert_eq!(older.next_id([3]), 4);
        let all = [("a", &[][..], false), ("b", &[], false), ("x", &[], false), ("d", &[], false)];
        assert_eq!(deploys(&all).next_for(&h1, Some(&before), false), Next::Run(running(4, "d")));
        assert_eq!(deploys(&all[..3]).next_for(&h1, Some(&before), false), Next::Keep);
    }

    #[test]
    fn rolled_back_deploy_is_replaced_by_the_one_before_it() {
        let all = deploys(&[("a", &[], false), ("b", &[], true)]);
        let next = all.next_for(&host("h1"), Some(&running(2, "b")), false);
        assert_eq!(next, Next::Run(running(1, "a")));
    }

    #[test]
    fn equal_content_is_stored_only_once() {
        let usual = (false, None);
        let on = |names: &[&str]| names.iter().map(|one| (*one).to_owned()).collect::<Vec<_>>();
        let all = deploys(&[("a", &[], false), ("b", &["h1"], false)]);
        assert_eq!(all.submit("b", Some(&on(&["h1"])), usual), Ok(Submission::Nothing(2)));
        assert_eq!(all.submit("a", None, usual), Ok(Submission::Store), "h1 runs the other one");
        for (more, wanted) in [(None, None), (Some(on(&["h2"])), Some(on(&["h1", "h2"])))] {
            let Ok(Submission::Extend(2, record)) = all.submit("b", more.as_deref(), usual) else {
                panic!("{more:?}")
            };
            assert_eq!(record.on, wanted);
        }
    }

    #[test]
    fn outdated_plan_and_rolled_back_content_are_rejected() {
        let all = deploys(&[("a", &[], false), ("b", &[], true)]);
        let other = all.submit("c", None, (false, Some(2))).unwrap_err();
        let wanted = "the newest deploy is 1 (by ann@h1), but the command expected deploy 2; run \
             `quorate deploy plan`";
        assert!(other.to_string().starts_with(wanted), "{other}");
        assert_eq!(all.submit("c", None, (false, Some(1))), Ok(Submission::Store));
        assert_eq!(Deploys::default().submit("c", None, (false, Some(0))), Ok(Submission::Store));
        let again = Refused::RolledBack { id: 2, by: "bob@h2".into() };
        assert_eq!(all.submit("b", None, (false, None)), Err(again));
        assert_eq!(all.submit("b", None, (true, None)), Ok(Submission::Store));
    }

    #[test]
    fn rollback_undoes_the_newest_deploy_or_all_after_one() {
        let all = [("a", &[][..], false), ("b", &[], false), ("a", &["h1"], false)];
        let all = deploys(&all);
        assert_eq!(all.roll_back(None), Ok(vec![3]));
        assert_eq!(all.roll_back(Some(1)), Ok(vec![2, 3]));
        assert_eq!(all.roll_back(Some(3)), Err(RollbackRefused::Newest(3)));
        assert_eq!(all.roll_back(Some(9)), Err(RollbackRefused::Unknown(9)));
        assert_eq!(Deploys::default().roll_back(None), Err(RollbackRefused::Nothing));
    }

    #[test]
    fn record_in_a_newer_format_stops_commands_and_not_hosts() {
        let newer =
            Entry { key: record::key(2), value: br#"{"v":2}"#.to_vec(), revision: 1, lease: None };
        let mut all = deploys(&[("a", &[], false)]);
        all.change(&Change::Put(newer));
        assert_eq!(all.submit("b", None, (false, None)), Err(Refused::NewFormat(2)));
        assert_eq!((all.next_id([]), all.is_known(2)), (3, true));
        assert_eq!(all.of_host(&host("h1")).map(|(id, _)| id), Some(1));
    }

    #[test]
    fn old_deploys_go_unless_a_host_needs_them() {
        let all = deploys(&vec![("x", &[][..], false); 300]);
        let gone = all.removable(&[host("h1")], &BTreeSet::from([5]));
        assert_eq!(gone.len(), 300 - KEPT - 1);
        assert!(!gone.contains(&5) && !gone.contains(&251) && gone.contains(&250));
        let mut large = deploys(&[("a", &["h9"], false), ("b", &[], false), ("c", &[], false)]);
        large.known.values_mut().for_each(|one| one.size = 200 << 20);
        assert_eq!(large.removable(&[host("h1")], &BTreeSet::new()), [2, 1]);
        assert_eq!(large.removable(&[host("h9")], &BTreeSet::new()), [2, 1], "c is newer");
    }
}
