//! Checks new labels or a new export policy before they are stored, as a deploy is checked.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::Checked;
use super::losses::newest_deploy;
use super::parts::Parts;
use crate::CommandError;
use crate::known::{Known, read_directory};
use crate::plan::preview::{Preview, Programs, Scene};
use quorate_base::diag::Diagnostic;
use quorate_base::ident::HostName;
use quorate_base::store::Store;
use quorate_base::store::host_settings::HostWithdrawals;
use quorate_exchange::deploys::Directory;
use quorate_exchange::deploys::destructive::DestructiveChanges;
use quorate_exchange::exports::OperatorSettings;

/// What new settings take away from the collecting hosts.
#[derive(Default)]
pub struct SettingsCheck {
    pub harms: DestructiveChanges,
    /// What to note in the record of each exporting host.
    pub withdrawals: BTreeMap<String, HostWithdrawals>,
}

/// Compares what the hosts that follow deploys export and select, now and with the settings `next`.
pub async fn check_settings(
    store: &dyn Store,
    mut known: Known,
    next: OperatorSettings,
) -> Result<SettingsCheck, CommandError> {
    if next == *known.site {
        return Ok(SettingsCheck::default());
    }
    let mut users: BTreeMap<u64, Vec<HostName>> = BTreeMap::new();
    for (name, host) in known.hosts.iter().filter(|(_, host)| host.follows()) {
        if let Some(id) = host.has(name, &known.deploys) {
            users.entry(id).or_default().push(name.clone());
        }
    }

    let mut scene = Scene {
        site: Arc::new(next),
        earlier_site: Some(known.site.clone()),
        exports: known.exports.clone(),
        ..Scene::default()
    };
    let mut collectors = BTreeSet::new();
    for (id, hosts) in users {
        // Without its files, a host counts with the exports that it has published.
        let Ok(directory) = read_directory(store, &known.deploys, id).await? else { continue };
        let before = expand(&directory, &hosts, &known);
        let is_relabelled = |host: &&HostName| known.site.labels(host) != scene.site.labels(host);
        let relabelled = Vec::from_iter(hosts.iter().filter(is_relabelled).cloned());
        let present = std::mem::replace(&mut known.site, scene.site.clone());
        let after = expand(&directory, &relabelled, &known);
        known.site = present;

        for host in hosts {
            let Some(old) = before.of_host(&host) else { continue };
            let Some(program) = &old.program else { continue };
            // A declaration that fails with the new labels keeps its exports.
            let new = after.of_host(&host).filter(|part| {
                relabelled.contains(&host) && !part.findings.iter().any(Diagnostic::is_error)
            });
            let new_program = new.and_then(|part| part.program.as_ref()).unwrap_or(program);
            let programs = Programs { before: program.clone(), after: new_program.clone() };
            if old.is_site {
                collectors.insert(host.clone());
            }
            scene.hosts.insert(host, programs);
        }
    }

    let mut checked = Checked::default();
    checked.note_withdrawals(&mut Preview::of(&scene), &known, &Vec::from_iter(&collectors));
    let mut withdrawals: BTreeMap<String, HostWithdrawals> = BTreeMap::new();
    for (path, has_left) in checked.withdrawals {
        let Some((host, _)) = path.split_once('/') else { continue };
        let record = withdrawals.entry(host.to_owned()).or_default();
        record.after_deploy = newest_deploy(&known);
        record.exports.insert(path, has_left);
    }
    Ok(SettingsCheck { harms: checked.harms, withdrawals })
}

fn expand(directory: &Directory, hosts: &[HostName], known: &Known) -> Parts {
    Parts::of(directory.clone(), None, hosts, &Vec::from_iter(hosts), known)
}
