//! The operator's deploys and rollbacks, at once or one host at a time. A step follows after a
//! random time, so the promise must hold whether or not the hosts have finished the step before.

use quorate::deploy::{self, DeployRecord, RolledBack};

use super::sites::{Edition, Flaw};
use super::world::{HOSTS_MAX, Happening, World};

/// The longest time between two steps.
const STEP_INTERVAL_MS: u64 = 6_000;

pub(crate) struct Deploy {
    pub(crate) edition: Edition,
    /// The hosts that should run it. Without any, it is rolled back.
    hosts: Vec<usize>,
    is_going_back: bool,
}

impl World {
    /// The newest deploy for this host.
    pub(crate) fn deploy_for(&self, host: usize) -> Edition {
        let active = self.deploys.iter().rfind(|deploy| deploy.hosts.contains(&host));
        active.expect("the first deploy is never rolled back").edition
    }

    pub(crate) fn deploy(&mut self, flaw: Flaw) {
        let index = self.deploys.len();
        let edition = Edition { number: index as u64 + 1, flaw };
        self.deploys.push(Deploy { edition, hosts: Vec::new(), is_going_back: false });
        self.begin_rollout(index);
    }

    pub(crate) fn roll_back(&mut self) {
        if let Some(index @ 1..) = self.deploys.iter().rposition(|it| !it.is_going_back) {
            self.deploys[index].is_going_back = true;
            self.begin_rollout(index);
        }
    }

    fn begin_rollout(&mut self, index: usize) {
        if index > 0 && self.is_unlucky(2) {
            return self.take_step(index);
        }
        let deploy = &mut self.deploys[index];
        deploy.hosts = if deploy.is_going_back { Vec::new() } else { (0..HOSTS_MAX).collect() };
        self.store_deploy(index);
    }

    /// Moves one more host, unless all have moved.
    pub(crate) fn take_step(&mut self, index: usize) {
        let Deploy { hosts, is_going_back, .. } = &mut self.deploys[index];
        let left = Vec::from_iter((0..HOSTS_MAX).filter(|it| hosts.contains(it) == *is_going_back));
        let Some(&host) = self.dice.pick(&left) else { return };
        if *is_going_back {
            hosts.retain(|other| *other != host);
        } else {
            hosts.push(host);
        }
        self.store_deploy(index);
        let next = self.within(STEP_INTERVAL_MS);
        self.plan(next, 0, Happening::RolloutStep(index));
    }

    fn store_deploy(&mut self, index: usize) {
        let Deploy { edition, ref hosts, .. } = self.deploys[index];
        let names = Vec::from_iter(hosts.iter().map(|host| format!("h{host}")));
        self.note(0, format_args!("stores deploy {} for {names:?}", edition.number));
        let record = DeployRecord {
            rolled_back: names.is_empty().then(RolledBack::default),
            on: (1..HOSTS_MAX).contains(&names.len()).then_some(names),
            return_after: Some(20),
            ..DeployRecord::new(&edition.deploy().sha256, 0, 1, "ann", 0)
        };
        self.store.lock().put(deploy::key(edition.number), record.encode());
    }
}
