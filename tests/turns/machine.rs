//! A model of what outlasts an agent: the disk, and the processes of the services.

use std::collections::{BTreeMap, BTreeSet};

use quorate_base::ident::{HostName, ResourceId};
use quorate_exchange::exports::convergence::ConvergenceRecord;
use quorate_exchange::locks::Names;

use super::Cluster;
use super::deploys::HostDeploy;
use super::site::{Files, Quality, Release, Version};

/// How many seconds a release with [`Quality::Late`] works.
const LATE_FAILURE: u64 = 7;

#[derive(Clone, Debug)]
pub(super) struct Process {
    /// What it has read at its start, or at its last reload.
    pub(super) files: Files,
    pub(super) database: usize,
    pub(super) ready_at: u64,
    pub(super) loaded_at: u64,
    pub(super) is_hung: bool,
}

impl Process {
    fn has_failed_late(&self, cluster: &Cluster) -> bool {
        cluster.now >= self.loaded_at + LATE_FAILURE
            && self.files.values().any(|version| version.quality == Quality::Late)
    }
}

pub(super) struct Machine {
    pub(super) name: HostName,
    pub(super) files: Files,
    /// The address in the collected file.
    pub(super) database: usize,
    pub(super) processes: BTreeMap<&'static str, Process>,
    /// The versions of `unit` whose migration has run here.
    pub(super) migrated: BTreeSet<Version>,
    /// The locks that the store had for the host at the beginning of its round.
    pub(super) locks: Names,
    pub(super) boots: u32,
    pub(super) is_powered: bool,
    pub(super) is_damaged: bool,
    /// The operator has repaired the machine, so that its service works with any release.
    pub(super) bears_bad_files: bool,
    pub(super) is_removed: bool,
    /// Its agent answers no roll call, like one of version 0.10.
    pub(super) has_old_agent: bool,
    /// `Some(true)` is a pause with a drain.
    pub(super) pause: Option<bool>,
    pub(super) state: StateDirectory,
    /// The last report in the store.
    pub(super) report: Option<ConvergenceRecord>,
    /// Whether the agent has not seen the services work, so that rules 2, 4 and 5 do not apply.
    pub(super) is_new: bool,
    /// Whether an operator has released the host since it was last at rest.
    pub(super) is_released: bool,
}

#[derive(Default)]
pub(super) struct StateDirectory {
    pub(super) services: Vec<u8>,
    pub(super) deploy: Option<HostDeploy>,
    pub(super) highest_deploy: u64,
    pub(super) owed_refreshes: BTreeSet<(ResourceId, ResourceId)>,
    pub(super) begun_refreshes: BTreeSet<ResourceId>,
}

impl StateDirectory {
    pub(super) fn is_rolled_back(&self) -> bool {
        self.deploy.as_ref().is_some_and(|deploy| deploy.id < self.highest_deploy)
    }
}

impl Machine {
    pub(super) fn new(name: HostName, cluster: &Cluster) -> Machine {
        let mut machine = Machine {
            name,
            files: Release::first().files,
            database: cluster.database,
            processes: BTreeMap::new(),
            migrated: BTreeSet::from([Version::FIRST]),
            locks: Names::new(),
            boots: 0,
            is_powered: false,
            is_damaged: false,
            bears_bad_files: false,
            is_removed: false,
            has_old_agent: false,
            pause: None,
            state: StateDirectory::default(),
            report: None,
            is_new: true,
            is_released: false,
        };
        machine.boot(cluster);
        machine
    }

    pub(super) fn boot(&mut self, cluster: &Cluster) {
        self.is_powered = true;
        self.boots += 1;
        self.start_all(cluster);
    }

    pub(super) fn start_all(&mut self, cluster: &Cluster) {
        if self.files.len() == Release::first().files.len() {
            self.start("app", cluster);
            self.start("side", cluster);
        }
    }

    pub(super) fn start(&mut self, service: &'static str, cluster: &Cluster) {
        let mut files = self.files.clone();
        files.retain(|name, _| service == "app" || *name == "env");
        let is_slow = files.values().any(|version| version.quality == Quality::Slow);
        let process = Process {
            files,
            database: self.database,
            ready_at: cluster.now + if is_slow { 8 } else { 2 },
            loaded_at: cluster.now,
            is_hung: false,
        };
        self.processes.insert(service, process);
    }

    pub(super) fn reload(&mut self, cluster: &Cluster) {
        let app = self.processes.get_mut("app").expect("only a running unit reloads");
        app.files.extend(self.files.iter().filter(|(name, _)| **name != "unit"));
        app.database = self.database;
        app.loaded_at = cluster.now;
    }

    pub(super) fn has(&self, quality: Quality) -> bool {
        self.files.values().any(|version| version.quality == quality)
    }

    /// The port on which `app` listens.
    pub(super) fn port(&self) -> Option<usize> {
        Some(self.processes.get("app")?.files.get("unit")?.number)
    }

    pub(super) fn has_failed_late(&self, cluster: &Cluster) -> bool {
        !self.bears_bad_files
            && self.processes.get("app").is_some_and(|app| app.has_failed_late(cluster))
    }

    pub(super) fn works(&self, service: &str, cluster: &Cluster) -> bool {
        let Some(process) = self.processes.get(service) else { return false };
        let is_bad = |own: &Version| matches!(own.quality, Quality::Bad | Quality::Refused);
        let is_fine = !process.files.values().any(is_bad) && !process.has_failed_late(cluster);
        let has_database = service == "side"
            || (!cluster.is_database_down && process.database == cluster.database);
        (is_fine || self.bears_bad_files)
            && has_database
            && !process.is_hung
            && !self.is_damaged
            && cluster.now >= process.ready_at
    }

    pub(super) fn runs(&self, release: &Release, cluster: &Cluster) -> bool {
        let has_all = |service| {
            let process = self.processes.get(service);
            process.is_some_and(|own| own.files.iter().all(|(name, it)| release.files[name] == *it))
        };
        has_all("app") && (!cluster.shape.has_side || has_all("side"))
    }
}
