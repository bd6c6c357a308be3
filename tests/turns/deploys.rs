//! The operator's deploys and rollbacks. Each command is the real [`RolloutMachine`], and can be
//! killed between any two effects.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use dice::Dice;
use quorate_base::ident::HostName;
use quorate_exchange::deploys::progress::{KnownHost, KnownHosts};
use quorate_exchange::deploys::{DeployRecord, Deploys};
use quorate_fleet::rollout::steps::{Changes, Step};
use quorate_fleet::rollout::{
    CheckRequest, DeployRequest, RollbackRequest, RolloutCluster, RolloutEffect, RolloutEvent,
    RolloutGoal, RolloutMachine, RolloutPrediction, RolloutSettings,
};

use super::machine::Machine;
use super::site::{Quality, Release, Version};
use super::{Cluster, Host};

/// The value of `--wait`. It is enough for one turn, but not for those of all hosts.
const WAIT: Duration = Duration::from_secs(30);
const STEPS: [&[Step]; 3] =
    [&[], &[Step::Count(1), Step::All], &[Step::Count(1), Step::Count(2), Step::All]];

/// The deploy that the store has for a host.
#[derive(Clone, PartialEq)]
pub(super) struct HostDeploy {
    pub(super) id: u64,
    pub(super) sha256: String,
    pub(super) release: Release,
    pub(super) rolled_back: Option<u64>,
}

/// The operator runs one command at a time, and stops it for the next one.
pub(super) struct Deployer {
    deploys: Deploys,
    /// The release in the files with each digest.
    releases: BTreeMap<String, Release>,
    command: Option<DeployCommand>,
    /// Whether a command may go in steps.
    pub(super) uses_steps: bool,
}

struct DeployCommand {
    machine: RolloutMachine,
    effects: VecDeque<RolloutEffect>,
    has_begun: bool,
    /// The hosts as the machine has last heard of them.
    hosts: KnownHosts,
    due: Duration,
}

impl Deployer {
    pub(super) fn new() -> Self {
        let mut deployer = Deployer {
            deploys: Deploys::default(),
            releases: BTreeMap::new(),
            command: None,
            uses_steps: true,
        };
        let first = deployer.record_of(Release::first(), 0);
        deployer.deploys = deployer.deploys.with([(1, first)]);
        deployer
    }

    fn record_of(&mut self, release: Release, other_change: usize) -> DeployRecord {
        let digest = format!(
            "{:?}-{:?}-{other_change}",
            Vec::from_iter(release.versions().map(|own| own.number)),
            release.without
        );
        self.releases.insert(digest.clone(), release);
        DeployRecord::new(&digest, 0, 1, "ann", 0)
    }

    pub(super) fn is_busy(&self) -> bool {
        self.command.is_some()
    }

    pub(super) fn deploy_for(&self, host: &HostName) -> HostDeploy {
        let (id, record) = self.deploys.of_host(host).expect("the first deploy stays");
        HostDeploy {
            id,
            sha256: record.sha256.clone(),
            release: self.releases[&record.sha256].clone(),
            rolled_back: self.deploys.newest_rolled_back(host),
        }
    }

    fn newest_release(&self) -> Release {
        let (_, newest) = self.deploys.newest().expect("the first deploy stays");
        self.releases[&newest.sha256].clone()
    }

    fn new_version(&self, quality: Quality) -> Version {
        let versions = self.releases.values().flat_map(Release::versions);
        Version { number: versions.map(|version| version.number).max().unwrap_or(0) + 1, quality }
    }

    /// Changes one file or the probe, and fixes the others.
    pub(super) fn new_release(&self, file: &'static str, quality: Quality) -> Release {
        let mut release = self.newest_release();
        let versions = release.files.values_mut().chain([&mut release.probe]);
        for version in versions.filter(|own| own.quality > Quality::Slow) {
            *version = self.new_version(Quality::Good);
        }
        if file == "probe" {
            release.probe = self.new_version(quality);
        } else {
            release.files.insert(file, self.new_version(quality));
        }
        release
    }

    /// Restarts every service of every host.
    pub(super) fn last_release(&self) -> Release {
        let mut release = Release::first();
        release.files.values_mut().for_each(|version| *version = self.new_version(Quality::Good));
        release
    }

    /// Takes a host out of the group. The one that was out returns.
    pub(super) fn regroup(&mut self, host: &HostName, dice: &mut Dice, cluster: &mut Cluster) {
        let mut release = self.newest_release();
        release.without = release.without.is_none().then(|| host.clone());
        self.deploy(release, dice, cluster);
    }

    pub(super) fn deploy(&mut self, release: Release, dice: &mut Dice, cluster: &mut Cluster) {
        cluster.note(format_args!("-- deploy {release:?}"));
        cluster.confs.insert(release.files["conf"].number, release.files["conf"]);
        let request =
            DeployRequest { again: true, ..DeployRequest::new(self.record_of(release, 0)) };
        self.begin(RolloutGoal::Deploy(Box::new(request)), dice, cluster);
    }

    /// Deploys the newest release again, with a change that has nothing to do with the service.
    pub(super) fn deploy_other_change(&mut self, dice: &mut Dice, cluster: &mut Cluster) {
        let release = self.newest_release();
        cluster.note(format_args!("-- deploy another change with {release:?}"));
        let request = DeployRequest::new(self.record_of(release, self.releases.len()));
        self.begin(RolloutGoal::Deploy(Box::new(request)), dice, cluster);
    }

    pub(super) fn roll_back(&mut self, dice: &mut Dice, cluster: &mut Cluster) {
        let from = self.deploys.newest().map(|(id, _)| id);
        if from > Some(1) {
            cluster.note(format_args!("-- roll back from {from:?}"));
            let request = RollbackRequest { from, ..RollbackRequest::default() };
            self.begin(RolloutGoal::Rollback(request), dice, cluster);
        }
    }

    fn begin(&mut self, goal: RolloutGoal, dice: &mut Dice, cluster: &mut Cluster) {
        let steps =
            if self.uses_steps { STEPS[dice.index(STEPS.len())].to_vec() } else { Vec::new() };
        cluster.note(format_args!("   in the steps {steps:?}"));
        let settings = RolloutSettings {
            by: "ann".to_owned(),
            steps,
            wait: WAIT,
            quiet_time: WAIT,
            ..Default::default()
        };
        self.command = Some(DeployCommand {
            machine: RolloutMachine::new(goal, settings),
            effects: VecDeque::new(),
            has_begun: false,
            hosts: KnownHosts::new(),
            due: Duration::ZERO,
        });
    }

    /// Lets the command do all that it can do in this second.
    pub(super) fn work(&mut self, cluster: &mut Cluster, hosts: &[Host], dice: &mut Dice) {
        let Some(mut command) = self.command.take() else { return };
        let known = |own: &Machine| {
            let online = cluster.claims.contains_key(&own.name);
            (own.name.clone(), KnownHost { online, record: own.report.clone() })
        };
        let hosts: KnownHosts = hosts
            .iter()
            .map(|host| &host.machine)
            .filter(|own| !own.is_removed)
            .map(known)
            .collect();

        loop {
            let event = match command.effects.pop_front() {
                Some(RolloutEffect::Finish(result)) => {
                    let end = format!("{result:?}");
                    return cluster.note(format_args!("   the command ends: {end:.90}"));
                }
                Some(_) if cluster.is_at_risk && dice.one_in(300) => {
                    return cluster.note(format_args!("-- the command is killed"));
                }
                Some(effect) => self.carry_out(effect, &mut command, &hosts, cluster),
                None if !std::mem::replace(&mut command.has_begun, true) => Some(self.read(&hosts)),
                None if command.hosts != hosts && !cluster.is_stalled => {
                    command.hosts.clone_from(&hosts);
                    Some(RolloutEvent::Hosts(hosts.clone()))
                }
                None if command.due <= cluster.time() => {
                    command.due = Duration::MAX;
                    Some(RolloutEvent::Due)
                }
                None => break,
            };
            if let Some(event) = event {
                command.effects.extend(command.machine.step(cluster.time(), event));
            }
        }
        self.command = Some(command);
    }

    fn read(&self, hosts: &KnownHosts) -> RolloutEvent {
        let deploys = self.deploys.clone();
        RolloutEvent::Cluster(RolloutCluster {
            deploys,
            hosts: hosts.clone(),
            ..RolloutCluster::default()
        })
    }

    fn carry_out(
        &mut self,
        effect: RolloutEffect,
        command: &mut DeployCommand,
        hosts: &KnownHosts,
        cluster: &mut Cluster,
    ) -> Option<RolloutEvent> {
        Some(match effect {
            RolloutEffect::WakeAt(at) => {
                command.due = at;
                return None;
            }
            RolloutEffect::Unwatch
            | RolloutEffect::Unlock
            | RolloutEffect::NoteOutcomes(_)
            | RolloutEffect::Clean
            | RolloutEffect::Report(_)
            | RolloutEffect::Finish(_) => return None,
            RolloutEffect::Confirm(seen) => RolloutEvent::Confirmed(seen),
            RolloutEffect::Watch(_) => {
                command.hosts.clear();
                RolloutEvent::Watching
            }
            RolloutEffect::WatchHealth { .. } => unreachable!("no command has --healthy-for"),

            _ if cluster.is_stalled => RolloutEvent::Failed("no answer".to_owned()),
            RolloutEffect::ReadCluster | RolloutEffect::Lock => self.read(hosts),
            RolloutEffect::ReadDeploys(_) => RolloutEvent::Deploys(self.deploys.clone()),
            RolloutEffect::ReadDigest => RolloutEvent::Digest(String::new()),
            RolloutEffect::Check(request) => {
                RolloutEvent::Checked(Box::new(predict(&request, hosts)))
            }
            RolloutEffect::AskErrors(_) => RolloutEvent::Errors(Vec::new()),
            RolloutEffect::AskCollectors(..) => RolloutEvent::Asked(1),
            RolloutEffect::TryStore(upload) | RolloutEffect::Store(upload) => {
                self.store(vec![(upload.id, upload.record)], cluster)
            }
            RolloutEffect::StoreRecords(records) => self.store(records, cluster),
        })
    }

    fn store(&mut self, records: Vec<(u64, DeployRecord)>, cluster: &mut Cluster) -> RolloutEvent {
        for (id, record) in &records {
            let later = record.rolled_back.as_ref().map(|back| &back.later);
            cluster.note(format_args!("   deploy {id} is for {:?}, back but {later:?}", record.on));
        }
        self.deploys = self.deploys.with(records);
        RolloutEvent::Stored
    }
}

/// The check finds no flaw, so that the hosts must. Each deploy changes all hosts alike.
fn predict(request: &CheckRequest, hosts: &KnownHosts) -> RolloutPrediction {
    let mut prediction = RolloutPrediction::default();
    for name in hosts.keys() {
        if request.new.is_none() || request.after.of_host(name).map(|(id, _)| id) == request.new {
            prediction.hosts.push(name.clone());
            prediction.tries.insert(name.clone(), Changes::from(["release".to_owned()]));
        }
    }
    prediction
}
