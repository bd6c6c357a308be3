//! What goes wrong, and what the operator does, until the faults end.

use quorate_base::ident::HostName;
use quorate_base::store::{Op, Txn};
use quorate_exchange::locks::waiting_key;
use quorate_services::Subject;

use super::agent::Agent;
use super::judge::needs_repair;
use super::machine::StateDirectory;
use super::site::{Files, Quality, Release, Version};
use super::{Cluster, Host, Shop};

/// After this many seconds without a sign of life, a host is offline.
pub(super) const CLAIM_LEASE: u64 = 10;

impl Host {
    fn repair_by_hand(&mut self, files: Files, cluster: &Cluster) {
        let Host { machine, agent } = self;
        machine.pause.get_or_insert(false);
        agent.iter_mut().for_each(|agent| agent.follow_pause(machine.pause));
        machine.files = files;
        machine.start_all(cluster);
        agent.iter_mut().for_each(Agent::notice_drift);
    }
}

impl Shop {
    pub(super) fn suffer(&mut self) {
        let at = self.dice.index(self.hosts.len());
        if self.hosts[at].machine.is_removed {
            return;
        }
        let what = match self.dice.below(300) {
            0..12 => return self.deploy_new_release(),
            12 => return self.deployer.deploy_other_change(&mut self.dice, &mut self.cluster),
            13..16 => return self.deployer.roll_back(&mut self.dice, &mut self.cluster),
            16..34 => self.break_something(at),
            34..48 => return self.intervene(at),
            48..78 if self.balancer.is_paused && self.dice.one_in(2) => {
                self.balancer.is_paused = false;
                Some("the balancer is resumed")
            }
            48..78 if self.cluster.is_stalled || self.cluster.is_database_down => {
                self.cluster.is_stalled = false;
                self.cluster.is_database_down = false;
                Some("the store and the database work")
            }
            78..150 => self.mend(at).then_some("it is mended"),
            _ => None,
        };
        if let Some(what) = what {
            self.cluster.note(format_args!("-- {}: {what}", self.hosts[at].machine.name));
        }
    }

    fn deploy_new_release(&mut self) {
        use Quality::{Bad, Good, Late, Refused, Rejected, Slow, Unmigratable};
        // A probe of the whole cluster would fail on all hosts because of one wrong probe.
        let choices = if self.cluster.shape.is_clustered { 4 } else { 5 };
        let file = ["unit", "unit", "conf", "env", "probe"][self.dice.index(choices)];
        let qualities = [Good, Good, Good, Slow, Bad, Bad, Late, Rejected, Refused, Unmigratable];
        let quality = match qualities[self.dice.index(qualities.len())] {
            Good | Slow if file == "probe" => Good,
            _ if file == "probe" => Bad,
            Refused | Unmigratable if file != "unit" => Bad,
            Unmigratable if !self.cluster.shape.has_migration => Good,
            quality => quality,
        };
        let release = self.deployer.new_release(file, quality);
        self.deployer.deploy(release, &mut self.dice, &mut self.cluster);
    }

    fn break_something(&mut self, at: usize) -> Option<&'static str> {
        let Shop { dice, cluster, hosts, balancer, judge, .. } = self;
        let Host { machine, agent } = &mut hosts[at];
        Some(match dice.below(19) {
            0..2 => {
                cluster.is_stalled = true;
                "the store stalls"
            }
            2..5 => {
                *agent = None;
                "its agent is killed"
            }
            5..7 => {
                *machine.files.get_mut("conf")? = Version { number: 0, quality: Quality::Good };
                agent.iter_mut().for_each(Agent::notice_drift);
                "a file drifts"
            }
            11..13 => {
                judge.note_power_loss(machine, cluster);
                *agent = None;
                machine.is_powered = false;
                machine.processes.clear();
                "it loses power"
            }
            // A probe of the whole cluster cannot tell which member has failed by itself.
            _ if cluster.shape.is_clustered => return None,
            7 => {
                cluster.is_database_down = true;
                "the database fails"
            }
            8..11 => {
                cluster.database = cluster.database % 2 + 1;
                "the database fails over"
            }
            13..15 => {
                machine.processes.get_mut("app")?.is_hung = true;
                "its service hangs until a restart"
            }
            15 => {
                machine.is_damaged = true;
                "its machine breaks"
            }
            16 => {
                balancer.is_paused = true;
                "the balancer is paused"
            }
            _ => {
                balancer.stalled_until = cluster.now + dice.below(20);
                "the balancer stalls"
            }
        })
    }

    /// The operator prefers a host on which something has failed.
    fn intervene(&mut self, any: usize) {
        let is_troubled = |host: &Host| {
            let Host { machine, .. } = host;
            let has_lock = !self.cluster.locks_of(&machine.name).is_empty();
            !machine.is_removed && (has_lock || !machine.works("app", &self.cluster))
        };
        let at =
            self.hosts.iter().position(is_troubled).filter(|_| self.dice.one_in(2)).unwrap_or(any);
        let name = self.hosts[at].machine.name.clone();
        if let Some(what) = self.operate(at, &name) {
            self.cluster.note(format_args!("-- {name}: {what}"));
        }
    }

    fn operate(&mut self, at: usize, name: &HostName) -> Option<&'static str> {
        let is_spare = self.hosts.len() - self.cluster.removed.len() > 2;
        // A careful operator restarts no working member of a service that needs a quorum.
        let may_repair =
            !self.cluster.shape.is_clustered || !self.hosts[at].machine.works("app", &self.cluster);
        let Shop { dice, cluster, hosts, .. } = self;
        let Host { machine, agent } = &mut hosts[at];
        Some(match dice.below(14) {
            0..3 => {
                machine.pause = Some(true);
                "maintenance begins"
            }
            3..5 if machine.is_powered && !machine.files.is_empty() && may_repair => {
                hosts[at].repair_by_hand(Release::first().files, cluster);
                "the operator pauses it, and puts the first release back by hand"
            }
            5 if cluster.is_stalled => return None,
            5 => {
                self.follow_advice(at).ok()?;
                return None;
            }
            _ if cluster.shape.is_clustered || cluster.is_stalled => return None,
            6 | 7 if is_spare => {
                *agent = None;
                machine.is_removed = true;
                machine.processes.clear();
                cluster.removed.insert(name.clone());
                cluster.exports.remove(name);
                let then = cluster.table().removal(name);
                cluster.store.txn(Txn { when: Vec::new(), then });
                "the operator removes it"
            }
            8 | 9 => {
                *agent = None;
                machine.state = StateDirectory::default();
                machine.is_new = true;
                "the operator reinstalls its agent"
            }
            10 | 12 if is_spare => {
                self.deployer.regroup(name, &mut self.dice, &mut self.cluster);
                return None;
            }
            11 => return self.release(name).ok().map(|()| "the operator releases it"),
            _ => return self.back_up_or_restore(),
        })
    }

    fn back_up_or_restore(&mut self) -> Option<&'static str> {
        let Some(backup) = self.backup.take() else {
            self.backup = Some(self.cluster.store.clone());
            return Some("the operator backs up the store");
        };
        // A restore forgets what only the store knew, and the locks of running turns.
        self.cluster.store.restore(backup);
        self.judge.note_restore();
        for Host { machine, agent } in &mut self.hosts {
            machine.is_released = true;
            *agent = None;
        }
        Some("the operator restores the store")
    }

    fn release(&mut self, name: &HostName) -> Result<(), String> {
        let (_, txn) = self.cluster.table().release(name)?;
        self.cluster.store.txn(txn);
        self.judge.forget_stops();
        for host in self.hosts.iter_mut().filter(|host| host.machine.name == *name) {
            host.machine.is_released = true;
        }
        Ok(())
    }

    /// Repairs the hosts that do not work, and retries the commands that ask for it.
    pub(super) fn repair_all(&mut self) {
        for host in &mut self.hosts {
            if needs_repair(host, &self.cluster) {
                // The service must answer on the port that its probe asks.
                let mut files = host.machine.files.clone();
                let port = host.agent.as_ref().and_then(Agent::probed_port);
                files.extend(port.map(|number| ("unit", Version { number, ..Version::FIRST })));
                host.machine.bears_bad_files = true;
                host.repair_by_hand(files, &self.cluster);
                self.cluster.note(format_args!("-- the operator repairs {}", host.machine.name));
            }
            host.agent.iter_mut().filter(|agent| agent.asks_for_retry()).for_each(Agent::retry);
        }
    }

    /// Runs the command that the status of a host advises.
    fn follow_advice(&mut self, at: usize) -> Result<(), String> {
        let Some(agent) = &mut self.hosts[at].agent else { return Ok(()) };
        if agent.asks_for_retry() {
            agent.retry();
            self.cluster
                .note(format_args!("-- the operator retries {}", self.hosts[at].machine.name));
            return Ok(());
        }
        let advised = agent.reasons().into_iter().find_map(|reason| {
            let advice = reason.advice?;
            let (name, _) = advice.split_once("`quorate lock release ")?.1.split_once('`')?;
            HostName::parse(name).ok()
        });
        let Some(name) = advised else { return Ok(()) };
        self.cluster.note(format_args!("-- the operator releases {name}, as advised"));
        self.release(&name).map_err(|why| format!("the advised command fails: {why}"))
    }

    /// Returns whether there was anything to mend. A machine boots with the files that it has.
    fn mend(&mut self, at: usize) -> bool {
        let Host { machine, agent } = &mut self.hosts[at];
        let had_fault = agent.is_none() || machine.is_damaged || machine.pause.is_some();
        machine.is_damaged = false;
        let was_stopped = machine.pause.take().is_some() && machine.processes.is_empty();
        if !machine.is_powered || was_stopped {
            machine.boot(&self.cluster);
        }
        agent.get_or_insert_with(|| Agent::start(machine));
        had_fault
    }

    /// Ends all faults, and deploys a good release. A hung service stays hung.
    pub(super) fn recover(&mut self) -> Release {
        self.cluster.note(format_args!("-- the faults end"));
        self.cluster.is_stalled = false;
        self.cluster.is_database_down = false;
        self.balancer.stalled_until = 0;
        self.balancer.is_paused = false;
        for at in 0..self.hosts.len() {
            if !self.hosts[at].machine.is_removed {
                self.mend(at);
            }
        }
        let release = self.deployer.last_release();
        self.deployer.deploy(release.clone(), &mut self.dice, &mut self.cluster);
        release
    }

    pub(super) fn expire_leases(&mut self) {
        let cluster = &mut self.cluster;
        if cluster.is_stalled {
            return;
        }
        let now = cluster.now;
        for (name, _) in
            cluster.claims.extract_if(.., |_, claim| claim.heard_at + CLAIM_LEASE < now)
        {
            let then = vec![Op::Delete { key: waiting_key(&name) }];
            cluster.store.txn(Txn { when: Vec::new(), then });
            cluster.exports.remove(&name);
        }

        // A careful operator stops a member only once `pause --drain` has returned.
        for Host { machine, agent } in self.hosts.iter_mut().filter(|_| cluster.shape.is_clustered)
        {
            let state =
                agent.as_ref().and_then(|own| own.services.drain_state(&Subject::Maintenance));
            if machine.pause == Some(true) && state.is_some_and(|state| !state.is_waiting()) {
                machine.processes.clear();
            }
        }
    }
}
