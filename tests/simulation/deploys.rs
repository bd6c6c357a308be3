//! The operator's deploys and rollbacks, at once or one host at a time. A step follows after a
//! random time, so the promise must hold whether or not the hosts have finished the step before.

use quorate::deploy::{self, DeployRecord, RolledBack};

use super::sites::{Edition, Flaw};
use super::world::{HOSTS_MAX, Happening, World};

/// The longest time between two steps.
const STEP_INTERVAL_MS: u64 = 6_000;

pub(crate) struct Deploy {
    pub(crate) edition: Edition,
    /// The hosts that should run it now.
    hosts: Vec<usize>,
    /// The hosts that it has reached, including those that have gone back.
    reached: Vec<usize>,
    is_going_back: bool,
}

impl World {
    /// The newest deploy for this host. A host keeps a rolled-back deploy until its step, but only
    /// if that is the number which it is `running`.
    pub(crate) fn deploy_for(&self, host: usize, running: u64) -> Edition {
        let mut own = self.deploys.iter().rev().filter(|it| it.hosts.contains(&host)).peekable();
        let active = own.next_if(|it| it.edition.number == running);
        let active = active.or_else(|| own.find(|it| !it.is_going_back));
        active.expect("the first deploy is never rolled back").edition
    }

    pub(crate) fn deploy(&mut self, flaw: Flaw) {
        let index = self.deploys.len();
        let edition = Edition { number: index as u64 + 1, flaw };
        self.deploys.push(Deploy {
            edition,
            hosts: Vec::new(),
            reached: Vec::new(),
            is_going_back: false,
        });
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
        let deploy = &mut self.deploys[index];
        if !deploy.is_going_back {
            deploy.reached.clone_from(&deploy.hosts);
        }
        let edition = deploy.edition;
        let name = |host: &usize| format!("h{host}");
        let later = deploy.hosts.iter().map(|host| vec![name(host)]).collect();
        let record = DeployRecord {
            rolled_back: deploy
                .is_going_back
                .then(|| RolledBack { later, ..RolledBack::default() }),
            on: (deploy.reached.len() < HOSTS_MAX)
                .then(|| deploy.reached.iter().map(name).collect()),
            return_after: Some(20),
            ..DeployRecord::new(&edition.deploy().sha256, 0, 1, "ann", 0)
        };
        let hosts = deploy.hosts.clone();
        self.note(0, format_args!("stores deploy {} for the hosts {hosts:?}", edition.number));
        self.store.lock().put(deploy::key(edition.number), record.encode());
    }
}
