//! Decides which deploy a host runs. Also decides whether a deploy may be stored, rolled back or
//! removed.
//!
//! A host runs the newest deploy that targets it and has not been rolled back. In a rollback in
//! steps, a deploy counts as rolled back for a host once that host's step has begun.

use std::collections::{BTreeMap, BTreeSet};

use thiserror::Error;

use super::record::{self, Before, DeployRecord, RunningDeploy};
use quorate_base::ident::{HostName, shown};
use quorate_base::store::{Change, Entry};
use quorate_template::matching::Globs;

/// How many of the newest deploys the store keeps.
const KEPT: usize = 50;
/// The maximum total size of the deploys that the store keeps, in bytes.
const KEPT_BYTES: u64 = 256 << 20;
/// How far a number that a host reports may lie above the stored deploys, and still count. Without
/// this limit, one false report could use up all numbers.
const AHEAD_MAX: u64 = 1_000_000;

/// The deploys in the store, by number.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Deploys {
    known: BTreeMap<u64, DeployRecord>,
    /// The numbers of the deploys whose format is unknown to this version of quorate.
    unknown: BTreeSet<u64>,
    /// The numbers of the records that are in no format at all.
    damaged: BTreeSet<u64>,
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
        "{}, but the command expected deploy {after}; run `quorate plan` to compare your \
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
    /// The highest possible number is taken.
    #[error("no deploy number is left; restore a snapshot from before deploy {}", u64::MAX)]
    NoNumber,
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
    /// The deploy that the user wants to take back is not the newest one.
    #[error(
        "cannot roll back from deploy {from}: the newest deploy is {newest} (by {}); see `quorate \
         deploy list`",
        shown(by)
    )]
    NotNewest {
        /// The number given in `--from`.
        from: u64,
        /// The newest deploy that was not rolled back.
        newest: u64,
        /// Its author.
        by: String,
    },
    /// This version of quorate cannot read the record of a deploy that the rollback would undo.
    #[error(
        "cannot roll back: the record of deploy {0} is damaged or too new; fetch the files that \
         you want with `quorate deploy get`, and deploy them"
    )]
    Unreadable(u64),
    /// A host would not get the deploy that it had.
    #[error(
        "cannot roll back: {host} {}, but would get {}; deploy the files that you want, or name a \
         deploy for {host} from `quorate deploy list`, as in `quorate deploy rollback NUMBER`",
        match had {
            Some(id) => format!("had {}", deploy_named(*id)),
            None => "may have had a deploy that the store no longer keeps".to_owned(),
        },
        deploy_named(*gets)
    )]
    Inexact {
        /// The host.
        host: HostName,
        /// The deploy that the host had, or 0 for none. `None` if the records do not tell.
        had: Option<u64>,
        /// The deploy that the host would get, or 0 for none.
        gets: u64,
    },
}

fn deploy_named(id: u64) -> String {
    if id == 0 { "no deploy".to_owned() } else { format!("deploy {id}") }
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
                    self.damaged.remove(&id);
                }
            }
        }
    }

    fn put(&mut self, entry: &Entry) {
        let Some(id) = record::id_of(&entry.key) else { return };
        self.change(&Change::Delete { key: entry.key.clone() });
        match DeployRecord::decode(&entry.value) {
            Some(record) => drop(self.known.insert(id, record)),
            None if record::is_newer(&entry.value) => drop(self.unknown.insert(id)),
            None => drop(self.damaged.insert(id)),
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
        self.known.contains_key(&id) || self.unknown.contains(&id) || self.damaged.contains(&id)
    }

    /// The newest deploy that was not rolled back, even if it targets only some hosts.
    pub fn newest(&self) -> Option<(u64, &DeployRecord)> {
        self.iter().rfind(|(_, one)| one.rolled_back.is_none())
    }

    /// The deploy that this host should run.
    pub fn of_host(&self, host: &HostName) -> Option<(u64, &DeployRecord)> {
        self.iter().rfind(|(_, one)| !one.is_rolled_back_for(host) && one.is_for(host))
    }

    /// Whether the store has this deploy. Agents of older versions report no digest.
    pub fn has(&self, id: u64, sha256: Option<&str>) -> bool {
        let is_same = |record: &DeployRecord| sha256.is_none_or(|sha256| sha256 == record.sha256);
        self.get(id).is_some_and(is_same) || self.unknown.contains(&id)
    }

    /// The deploys that were not rolled back, the oldest first.
    pub fn active(&self) -> impl DoubleEndedIterator<Item = (u64, &DeployRecord)> {
        self.iter().filter(|(_, record)| record.rolled_back.is_none())
    }

    /// Returns a copy without these deploys.
    #[must_use]
    pub fn without(&self, ids: &[u64]) -> Self {
        let mut deploys = self.clone();
        deploys.known.retain(|id, _| !ids.contains(id));
        deploys
    }

    /// Summarises which deploy each host has now, for the record of the next deploy.
    pub fn before(&self, hosts: impl Iterator<Item = (HostName, Option<u64>)>) -> Before {
        let all = self.active().rfind(|(_, record)| record.on.is_none()).map_or(0, |(id, _)| id);
        let hosts = hosts.map(|(host, id)| (host.to_string(), id.unwrap_or_default()));
        Before { all, hosts: hosts.filter(|(_, id)| *id != all).collect::<BTreeMap<_, _>>() }
    }

    /// The newest rolled-back deploy that targets this host.
    pub fn newest_rolled_back(&self, host: &HostName) -> Option<u64> {
        self.iter()
            .rfind(|(_, one)| one.is_rolled_back_for(host) && one.is_for(host))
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
    /// parameter `running` lists the numbers that hosts report. Implausible ones are ignored.
    pub fn next_id(&self, running: impl IntoIterator<Item = u64>) -> u64 {
        let stored = self
            .known
            .keys()
            .chain(&self.unknown)
            .chain(&self.damaged)
            .copied()
            .max()
            .unwrap_or_default();
        let plausible = running.into_iter().filter(|id| id.saturating_sub(stored) <= AHEAD_MAX);
        plausible.fold(stored, u64::max).saturating_add(1)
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
        after: Option<u64>,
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
        if self.is_known(u64::MAX) { Err(Refused::NoNumber) } else { Ok(Submission::Store) }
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
        let unreadable = self.unknown.last().max(self.damaged.last()).copied();
        if let Some(id) = unreadable.filter(|id| Some(*id) > self.newest().map(|(id, _)| id)) {
            return Err(RollbackRefused::Unreadable(id));
        }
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

    /// Like [`Deploys::roll_back`], but `from` must be the newest deploy. The list is empty if
    /// this rollback has happened already.
    ///
    /// # Errors
    /// See [`RollbackRefused`].
    pub fn roll_back_from(&self, from: u64, to: Option<u64>) -> Result<Vec<u64>, RollbackRefused> {
        if let Some(id) = to.into_iter().chain([from]).find(|id| !self.is_known(*id)) {
            return Err(RollbackRefused::Unknown(id));
        }
        let record = self.get(from).ok_or(RollbackRefused::Unreadable(from))?;
        let left = self.active().map(|(id, _)| id).rfind(|id| *id < from);
        if record.rolled_back.is_some() && (to.is_none() || to == left) {
            return Ok(Vec::new());
        }

        match self.newest() {
            Some((newest, record)) if newest != from => {
                Err(RollbackRefused::NotNewest { from, newest, by: record.by.clone() })
            }
            _ => self.roll_back(to),
        }
    }

    /// Checks that undoing the deploys `ids` gives each of `hosts` the deploy that it had. `to` is
    /// the deploy that the user wants to return to.
    ///
    /// # Errors
    /// A host had another deploy: the store no longer keeps it, or the host had rejected the one
    /// that it would get.
    pub fn check_return<'a>(
        &self,
        ids: &[u64],
        to: Option<u64>,
        hosts: impl Iterator<Item = &'a HostName>,
    ) -> Result<(), RollbackRefused> {
        // `rollback 7` returns to the moment after deploy 7, and `rollback` to the moment before
        // the newest deploy. In both cases, that deploy's record says what the hosts had.
        let Some(moment) = to.or(ids.first().copied()) else { return Ok(()) };
        let (after, before) =
            (self.without(ids), self.get(moment).and_then(|it| it.before.as_ref()));
        for host in hosts.filter(|host| self.of_host(host).is_some_and(|(id, _)| ids.contains(&id)))
        {
            let gets = after.of_host(host).map_or(0, |(id, _)| id);
            let had = match before {
                // The next record tells whether the host had rejected that deploy.
                _ if to == Some(gets) => {
                    let next = ids.first().and_then(|id| self.get(*id)?.before.as_ref());
                    let had = next.and_then(|next| next.hosts.get(host.as_str()).copied());
                    Some(had.map_or(gets, |had| had.min(gets)))
                }
                // A host that is not listed may have joined later, and then gets what targets it.
                Some(Before { all, hosts }) => {
                    Some(hosts.get(host.as_str()).copied().unwrap_or(gets.max(*all)))
                }
                // Without such a record, any missing number may have been a deploy for this host.
                None => (gets + 1..moment).all(|id| self.is_known(id)).then_some(gets),
            };
            if had != Some(gets) {
                return Err(RollbackRefused::Inexact { host: host.clone(), had, gets });
            }
        }
        Ok(())
    }

    /// Returns the old deploys that can be removed. A deploy stays if it is in `running`, if one of
    /// `hosts` should run it, or if a rollback to a kept deploy would give it to a host.
    pub fn removable(&self, hosts: &[HostName], running: &BTreeSet<u64>) -> Vec<u64> {
        let finished = self.with_finished_rollbacks();
        let wanted = hosts.iter().flat_map(|host| [self.of_host(host), finished.of_host(host)]);
        let wanted = wanted.flatten().map(|(id, _)| id);
        // Also keep the newest deploy that targets all hosts: a host that joins later needs it.
        let open = || self.iter().rev().filter(|(_, one)| one.rolled_back.is_none());
        let for_all = open().find(|(_, one)| one.on.is_none()).or_else(|| open().next());
        let for_all = for_all.map(|(id, _)| id);
        let mut needed: BTreeSet<u64> =
            running.iter().copied().chain(wanted).chain(for_all).collect();
        let (mut count, mut bytes) = (0, 0_u64);
        let (kept, old): (Vec<_>, Vec<_>) = self.iter().rev().partition(|(_, record)| {
            count += 1;
            bytes = bytes.saturating_add(record.size);
            count <= KEPT && bytes <= KEPT_BYTES
        });
        // A failed step may still undo the newest deploy.
        if let Some(Before { all, hosts }) = self.newest().and_then(|(_, it)| it.before.as_ref()) {
            needed.extend(hosts.values().chain([all]));
        }
        let partial = |record: &&DeployRecord| record.on.is_some() && record.rolled_back.is_none();
        for record in kept.iter().map(|(_, record)| *record).filter(partial) {
            let Some(Before { all, hosts }) = &record.before else { continue };
            let is_left =
                |host: &str| HostName::parse(host).is_ok_and(|host| !record.is_for(&host));
            needed.insert(*all);
            needed.extend(hosts.iter().filter(|(host, _)| is_left(host)).map(|(_, id)| *id));
        }
        old.into_iter().map(|(id, _)| id).filter(|id| !needed.contains(id)).collect()
    }
}

impl DeployRecord {
    /// Whether the deploy targets `host`. Invalid patterns select no host.
    pub fn is_for(&self, host: &HostName) -> bool {
        let Some(on) = &self.on else { return true };
        // A list can name a thousand hosts, and compiling so many patterns is slow.
        let is_name = |text: &String| !text.contains(['*', '?', '[', '{', '\\']);
        match on.iter().all(is_name) {
            true => on.iter().any(|name| name == host.as_str()),
            false => Globs::new(on).is_ok_and(|patterns| patterns.matches(host.as_str())),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::deploys::RolledBack;

    fn host(name: &str) -> HostName {
        HostName::parse(name).unwrap()
    }

    /// Builds a list of deploys, numbered from 1. Each tuple describes one deploy: its hash, its
    /// target hosts, and whether it was rolled back.
    fn deploys(all: &[(&str, &[&str], bool)]) -> Deploys {
        let one = |(at, (sha256, on, gone)): (usize, &(&str, &[&str], bool))| {
            let mut record = DeployRecord::new(sha256, 1 << 20, 1, "ann@h1", 7);
            record.on = (!on.is_empty()).then(|| on.iter().map(|one| (*one).to_owned()).collect());
            record.rolled_back =
                gone.then(|| RolledBack { by: "bob@h2".into(), at: 8, ..RolledBack::default() });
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
        let usual = None;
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
    fn outdated_plan_is_rejected() {
        let all = deploys(&[("a", &[], false), ("b", &[], true)]);
        let other = all.submit("c", None, Some(2)).unwrap_err();
        let wanted = "the newest deploy is 1 (by ann@h1), but the command expected deploy 2; run \
             `quorate plan`";
        assert!(other.to_string().starts_with(wanted), "{other}");
        assert_eq!(all.submit("c", None, Some(1)), Ok(Submission::Store));
        assert_eq!(Deploys::default().submit("c", None, Some(0)), Ok(Submission::Store));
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
    fn named_rollback_takes_back_only_its_deploy() {
        let all = [("a", &[][..], false), ("b", &[], false), ("c", &[], true), ("d", &[], false)];
        let outdated =
            |from| Err(RollbackRefused::NotNewest { from, newest: 4, by: "ann@h1".into() });
        for (from, to, wanted) in [
            (4, None, Ok(vec![4])),
            (4, Some(1), Ok(vec![2, 4])),
            (3, None, Ok(vec![])),
            (3, Some(2), Ok(vec![])),
            (3, Some(1), outdated(3)),
            (2, None, outdated(2)),
            (9, None, Err(RollbackRefused::Unknown(9))),
        ] {
            assert_eq!(deploys(&all).roll_back_from(from, to), wanted, "{from} to {to:?}");
        }
    }

    #[test]
    fn record_in_a_newer_format_stops_commands_and_not_hosts() {
        let newer =
            Entry { key: record::key(2), value: br#"{"v":4}"#.to_vec(), revision: 1, lease: None };
        let mut all = deploys(&[("a", &[], false)]);
        all.change(&Change::Put(newer));
        assert_eq!(all.submit("b", None, None), Err(Refused::NewFormat(2)));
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

    #[test]
    fn implausible_number_of_a_host_is_ignored() {
        let all = deploys(&[("a", &[], false)]);
        assert_eq!(all.next_id([7, u64::MAX, u64::MAX - 1]), 8);
        let full = all.with([(u64::MAX, DeployRecord::new("b", 1, 1, "ann@h1", 7))]);
        assert_eq!(full.submit("c", None, None), Err(Refused::NoNumber));
    }

    /// Deploys to these hosts in turn, and removes old deploys as the command does. `*` is all.
    fn history(targets: &[&str], hosts: &[HostName]) -> Deploys {
        let mut all = Deploys::default();
        for (id, on) in (1..).zip(targets) {
            let has = |host: &HostName| (host.clone(), all.of_host(host).map(|(id, _)| id));
            let record = DeployRecord {
                on: (*on != "*").then(|| vec![(*on).to_owned()]),
                before: Some(all.before(hosts.iter().map(has))),
                ..DeployRecord::new("x", 1, 1, "ann@h1", 7)
            };
            all = all.with([(id, record)]);
            all = all.without(&all.removable(hosts, &BTreeSet::new()));
        }
        all
    }

    #[test]
    fn newest_deploy_can_be_undone_after_old_ones_went() {
        let hosts = [host("h1"), host("h2")];
        let all = history(&[&["*", "h2"][..], &["h1"; 60]].concat(), &hosts);
        let mut all = all.with([(63, history(&["*", "h2", "*"], &hosts).known[&3].clone())]);
        all.known.range_mut(3..63).for_each(|(_, record)| record.before = None);
        assert!(!all.removable(&hosts, &BTreeSet::new()).contains(&2));
    }

    #[test]
    fn rollback_to_a_kept_deploy_is_exact_after_old_ones_went() {
        let hosts = [host("h1"), host("h2")];
        let targets = [&["*", "h2"][..], &["h1"; 60], &["h2", "h1"]].concat();
        let all = history(&targets, &hosts);
        assert_eq!(all.iter().count(), KEPT + 2, "deploys 1 and 2 stay");
        for to in 15..=62 {
            let ids = all.roll_back(Some(to)).unwrap();
            assert_eq!(all.check_return(&ids, Some(to), hosts.iter()), Ok(()));
            assert_eq!(all.without(&ids).of_host(&hosts[1]).map(|(id, _)| id), Some(2));
        }
    }

    #[test]
    fn rollback_is_refused_if_a_host_would_get_another_deploy() {
        let hosts = [host("h1"), host("h2")];
        let mut all = history(&["*", "h2", "h1", "h2"], &hosts).without(&[2]);
        let refused = |had| Err(RollbackRefused::Inexact { host: host("h2"), had, gets: 1 });
        assert_eq!(all.check_return(&[4], None, hosts.iter()), refused(Some(2)));
        assert_eq!(all.check_return(&[4], Some(3), hosts.iter()), refused(Some(2)));
        assert_eq!(all.check_return(&[3, 4], Some(1), hosts.iter()), Ok(()));
        all.known.values_mut().for_each(|record| record.before = None);
        assert_eq!(all.check_return(&[4], Some(3), hosts.iter()), refused(None));
    }
}
