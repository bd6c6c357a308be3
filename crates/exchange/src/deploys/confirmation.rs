//! Records what the preview of a deploy or a rollback has settled: the undos that its user has
//! confirmed for each host, and the exports that it withdraws.
//!
//! An undo is recorded as a fingerprint. That of a command is a digest of `undocmd`, `cwd`, `env`
//! and `user`. If these contain the value of an output, it is a digest of the resource's name, as
//! for any other undo. The operator's machine does not know that value, and its digest could help
//! to guess a password.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::destructive::DestructiveChanges;
use super::{Deploys, RunningDeploy};
use crate::exports::collector::deselection::parse_confirmed_drop;
use quorate_base::ident::{HostName, ResourceId};
use quorate_kinds::ledger::history::{Notice, fingerprint_by_name};
use quorate_kinds::risk::Risk;

/// An `undocmd` that a deploy or a rollback would run on one host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UndoCommand {
    pub host: HostName,
    pub resource: ResourceId,
    /// The command, with placeholders for secrets and outputs.
    pub text: String,
    pub fingerprint: String,
}

/// The names of the hosts for each fingerprint.
type Fingerprints = BTreeMap<String, BTreeSet<String>>;

/// For each export or whole topic of a host: true if a change withdraws it, and false if it brings
/// it back. The keys are `HOST/CHANNEL/KIND/NAME` and `HOST/CHANNEL/KIND`, and the
/// [confirmed drops](crate::exports::collector::deselection::confirmed_drop) of these. A
/// [`departure`] is a key too.
pub type Withdrawals = BTreeMap<String, bool>;

/// Among the withdrawals of a change, this entry says that `host` loses the service with this lock,
/// while another host keeps or gets it.
pub fn departure(host: &HostName, lock: &str) -> String {
    format!("{host} leaves {lock}")
}

/// Takes the confirmed drops out of a change that asks nobody, so that the guards still hold.
pub fn remove_confirmed_drops(withdrawals: &mut Withdrawals) {
    withdrawals.retain(|entry, has_left| !*has_left || parse_confirmed_drop(entry).is_none());
}

/// What the hosts must know about the preview of a change.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PreviewRecord {
    /// The commands that a record of generation 1 has only warned about. They are no consent.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    shown: Fingerprints,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    confirmed: Fingerprints,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub withdrawals: Withdrawals,
}

impl PreviewRecord {
    /// Notes that the user has confirmed all these changes.
    pub fn confirm(&mut self, harms: &DestructiveChanges) {
        for command in &harms.commands {
            self.add(&command.host, command.fingerprint.clone());
        }
        // No host asks for the other changes, and there may be thousands of them.
        let is_on_host =
            |effect| !matches!(effect, Risk::UndoesByName | Risk::UndoesMany | Risk::RevertsCommit);
        for change in harms.demanding().filter(|change| is_on_host(change.effect)) {
            self.confirm_undo(&change.host, &change.subject);
        }
    }

    pub fn confirm_undo(&mut self, host: &HostName, subject: &str) {
        self.add(host, fingerprint_by_name(subject));
    }

    fn add(&mut self, host: &HostName, fingerprint: String) {
        self.confirmed.entry(fingerprint).or_default().insert(host.to_string());
    }

    /// Adds what another command has found for the same deploy.
    pub fn merge(&mut self, other: &PreviewRecord) {
        for (fingerprint, hosts) in &other.confirmed {
            self.confirmed.entry(fingerprint.clone()).or_default().extend(hosts.iter().cloned());
        }
        self.withdrawals.extend(other.withdrawals.clone());
    }

    /// Whether the user has confirmed this command.
    pub fn allows(&self, command: &UndoCommand) -> bool {
        let hosts = self.confirmed.get(&command.fingerprint);
        hosts.is_some_and(|hosts| hosts.contains(command.host.as_str()))
    }
}

/// The exports and topics that the stored deploys and rollbacks have withdrawn, and not brought
/// back. A collecting host cannot tell that from an expiry, or from a failed check.
pub fn withdrawn(deploys: &Deploys) -> BTreeSet<String> {
    // A rollback follows the deploy that was the newest then, and the rollbacks of later deploys.
    let mut previews = BTreeMap::new();
    for (id, record) in deploys.iter() {
        previews.insert((id, None), &record.undocmds);
        if let Some(back) = &record.rolled_back {
            previews.insert((back.highest.unwrap_or(id), Some(Reverse(id))), &back.undocmds);
        }
    }

    let mut all = BTreeSet::new();
    for (export, is_withdrawn) in previews.into_values().flatten().flat_map(|it| &it.withdrawals) {
        if *is_withdrawn {
            all.insert(export.clone());
        } else {
            all.remove(export);
        }
    }
    all
}

/// The rolled-back deploys for which a user has confirmed an undo.
pub fn revoked(deploys: &Deploys) -> Vec<RunningDeploy> {
    let mut all = Vec::new();
    for (id, record) in deploys.iter().filter(|(_, record)| record.rolled_back.is_some()) {
        if record.undocmds.as_ref().is_some_and(|it| !it.confirmed.is_empty()) {
            all.push(RunningDeploy { id, sha256: record.sha256.clone() });
        }
    }
    all
}

/// What the deploys and rollbacks that lead `host` to the deploy `running` have confirmed for it.
/// `revoked` has the earlier results of [`revoked`], which a restored store has forgotten.
pub fn notices(
    deploys: &Deploys,
    host: &HostName,
    running: Option<u64>,
    revoked: &[RunningDeploy],
) -> Vec<Notice> {
    let own = |all: &Fingerprints| -> BTreeSet<String> {
        let chosen = all.iter().filter(|(_, hosts)| hosts.contains(host.as_str()));
        chosen.map(|(fingerprint, _)| fingerprint.clone()).collect()
    };
    let mut notices = Vec::new();
    for (id, record) in deploys.iter() {
        let (follows, commands) = match &record.rolled_back {
            // The rollback also takes back the consent that was given for the deploy.
            Some(back) => (id..=back.highest.unwrap_or(id), back.undocmds.as_ref()),
            None if revoked.iter().any(|it| it.id == id && it.sha256 == record.sha256) => continue,
            None if Some(id) <= running && record.is_for(host) => {
                (0..=id.saturating_sub(1), record.undocmds.as_ref())
            }
            None => continue,
        };
        let confirmed = commands.map(|it| own(&it.confirmed)).unwrap_or_default();
        notices.push(Notice { follows, confirmed });
    }
    notices
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::deploys::DeployRecord;

    const STORED: &[u8] = include_bytes!("../../../../tests/compat/deploy-1-undocmds.json");

    #[test]
    fn stored_record_keeps_its_commands() {
        assert_eq!(DeployRecord::decode(STORED).unwrap().encode(), STORED.trim_ascii());
    }

    #[test]
    fn latest_change_decides_whether_an_export_is_withdrawn() {
        let stored = include_bytes!("../../../../tests/compat/deploy-2-withdrawals.json");
        let rolled_back = DeployRecord::decode(stored).unwrap();
        assert_eq!(rolled_back.encode(), stored.trim_ascii());

        let active = DeployRecord { rolled_back: None, ..rolled_back.clone() };
        let withdrawn = |records: &[&DeployRecord]| {
            let records = (2..).zip(records.iter().copied().cloned());
            Vec::from_iter(withdrawn(&Deploys::default().with(records)))
        };
        assert_eq!(withdrawn(&[&active]), ["h1/default/file/old"]);
        assert_eq!(withdrawn(&[&rolled_back]), ["h1/default/kv"]);
        assert_eq!(withdrawn(&[&rolled_back, &active]), ["h1/default/file/old", "h1/default/kv"]);
    }

    #[test]
    fn restored_store_revives_no_consent() {
        let record = DeployRecord::decode(STORED).unwrap();
        let before = Deploys::default().with([(2, record.clone())]);
        let restored = before.with([(2, DeployRecord { rolled_back: None, ..record })]);
        let host = HostName::parse("h1").unwrap();
        assert_eq!(notices(&restored, &host, Some(2), &revoked(&before)), []);
    }

    #[test]
    fn host_gets_only_the_notices_on_its_way() {
        let rolled_back = DeployRecord::decode(STORED).unwrap();
        let active = DeployRecord { rolled_back: None, ..rolled_back.clone() };
        let elsewhere = DeployRecord { on: Some(vec!["h2".to_owned()]), ..active.clone() };
        let older = DeployRecord { undocmds: None, ..active.clone() };
        let records = [older, rolled_back, elsewhere, active.clone(), active];
        let deploys = Deploys::default().with((1..).zip(records));

        let set = |end: &str| BTreeSet::from([format!("{end:0>16}")]);
        assert_eq!(
            notices(&deploys, &HostName::parse("h1").unwrap(), Some(4), &[]),
            [
                Notice { follows: 0..=0, confirmed: BTreeSet::new() },
                Notice { follows: 2..=3, confirmed: BTreeSet::new() },
                Notice { follows: 0..=3, confirmed: set("a1") },
            ]
        );
    }
}
