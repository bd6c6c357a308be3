//! Records which `undocmd`s a deploy or a rollback has shown to its user, and for which hosts.
//!
//! The record is a fingerprint: a digest of `undocmd`, `cwd`, `env` and `user`. If these contain
//! the value of an output, it is a digest of the resource's name instead. The operator's machine
//! does not know that value, and its digest could help to guess a password.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::{Deploys, RunningDeploy};
use quorate_base::ident::{HostName, ResourceId};
use quorate_resources::undo::consent::Notice;

/// An `undocmd` that a deploy or a rollback would run on one host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UndoCommand {
    pub host: HostName,
    pub resource: ResourceId,
    /// The command, with placeholders for secrets and outputs.
    pub text: String,
    pub fingerprint: String,
    /// Why the user must confirm the command. `None` if a warning is enough.
    pub demand: Option<Demand>,
}

/// Why a command or another harmful change needs consent.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Demand {
    /// The host's current or new deploy has `confirm: true`, or `undocmd: confirm` for a command.
    Site,
    /// The undo follows from this name, which matches no host.
    UnmatchedName(String),
}

/// The names of the hosts for each fingerprint.
type Commands = BTreeMap<String, BTreeSet<String>>;

/// The commands that a user has seen. The store gets only their fingerprints.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShownCommands {
    /// Shown with a warning.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    shown: Commands,
    /// Shown, and allowed by the user.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    confirmed: Commands,
}

impl ShownCommands {
    pub fn add(&mut self, commands: &[UndoCommand], is_confirmed: bool) {
        let all = if is_confirmed { &mut self.confirmed } else { &mut self.shown };
        for command in commands {
            all.entry(command.fingerprint.clone()).or_default().insert(command.host.to_string());
        }
    }

    /// Adds what the user of another command has seen for the same deploy.
    pub fn merge(&mut self, other: &ShownCommands) {
        let lists = [(&mut self.shown, &other.shown), (&mut self.confirmed, &other.confirmed)];
        for (own, more) in lists {
            for (fingerprint, hosts) in more {
                own.entry(fingerprint.clone()).or_default().extend(hosts.iter().cloned());
            }
        }
    }

    /// Whether the user has seen this command, and has confirmed it if it needs that.
    pub fn allows(&self, command: &UndoCommand) -> bool {
        let is_in = |all: &Commands| {
            all.get(&command.fingerprint).is_some_and(|hosts| hosts.contains(command.host.as_str()))
        };
        is_in(&self.confirmed) || (command.demand.is_none() && is_in(&self.shown))
    }
}

/// The rolled-back deploys that have shown a command.
pub fn revoked(deploys: &Deploys) -> Vec<RunningDeploy> {
    let mut all = Vec::new();
    for (id, record) in deploys.iter().filter(|(_, record)| record.rolled_back.is_some()) {
        if record.undocmds.as_ref().is_some_and(|it| *it != ShownCommands::default()) {
            all.push(RunningDeploy { id, sha256: record.sha256.clone() });
        }
    }
    all
}

/// What the deploys and rollbacks that lead `host` to the deploy `running` have shown for it.
/// `revoked` has the earlier results of [`revoked`], which a restored store has forgotten.
pub fn notices(
    deploys: &Deploys,
    host: &HostName,
    running: Option<u64>,
    revoked: &[RunningDeploy],
) -> Vec<Notice> {
    let own = |all: &Commands| -> BTreeSet<String> {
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
        let shown = commands.map(|it| &own(&it.shown) | &confirmed);
        notices.push(Notice { follows, shown, confirmed });
    }
    notices
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::deploy::DeployRecord;

    const STORED: &[u8] = include_bytes!("../../../../tests/compat/deploy-1-undocmds.json");

    #[test]
    fn stored_record_keeps_its_commands() {
        assert_eq!(DeployRecord::decode(STORED).unwrap().encode(), STORED.trim_ascii());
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
                Notice { follows: 0..=0, shown: None, confirmed: BTreeSet::new() },
                Notice { follows: 2..=3, shown: Some(set("b2")), confirmed: BTreeSet::new() },
                Notice { follows: 0..=3, shown: Some(set("a1")), confirmed: set("a1") },
            ]
        );
    }
}
