//! Drives the gate through random histories of reboots, failing hosts and killed callers.
//!
//! The model has the protocol of `fleet::roll` and `agent::jobs`: a question vanishes with its
//! caller's lock, a busy mark outlives it, and a host that has started may go down much later.

use std::time::Duration;

use proptest::prelude::*;

use super::gate::{Gate, Next, View};
use quorate_base::ident::HostName;
use quorate_cluster::Role;
use quorate_cluster::report::{AgentReport, Cluster, Health, HostReport, MemberReport, Report};

const HOSTS: usize = 8;

#[derive(Clone, Default)]
struct Host {
    is_asked: bool,
    is_marked: bool,
    /// The job has started, but the host still looks healthy.
    is_doomed: bool,
    is_rebooting: bool,
    has_failed: bool,
    runs: usize,
}

impl Host {
    fn is_up(&self) -> bool {
        !self.is_rebooting && !self.has_failed
    }
}

struct World {
    hosts: Vec<Host>,
    voters: usize,
    /// The hosts that the caller still has to start. `None` until it has asked them all.
    left: Option<Vec<HostName>>,
    heeds_marks: bool,
    is_quorum_at_risk: bool,
}

fn name(index: usize) -> HostName {
    HostName::parse(&format!("h{index}")).unwrap()
}

impl World {
    fn new(voters: usize) -> World {
        let hosts = vec![Host::default(); HOSTS];
        World { hosts, voters, left: None, heeds_marks: true, is_quorum_at_risk: false }
    }

    fn names(&self, is_meant: impl Fn(&Host) -> bool) -> Vec<HostName> {
        (0..HOSTS).filter(|index| is_meant(&self.hosts[*index])).map(name).collect()
    }

    fn report(&self) -> Report {
        let row = |(index, host): (usize, &Host)| HostReport {
            host: name(index).to_string(),
            role: Some(if index < self.voters { Role::Voter } else { Role::Client }),
            agent: host.is_up().then(|| AgentReport {
                version: String::new(),
                started: 0,
                pid: 1,
                etcd: None,
            }),
            member: (index < self.voters).then(|| MemberReport {
                id: String::new(),
                up: host.is_up(),
                leader: index == 0,
                since: 0,
                health: Some(Health::default()),
                client: Vec::new(),
                peer: Vec::new(),
            }),
            why: Vec::new(),
        };
        let up = self.hosts[..self.voters].iter().filter(|host| host.is_up()).count();
        let tolerance = up.checked_sub(self.voters / 2 + 1);
        let hosts = self.hosts.iter().enumerate().map(row).collect();
        let cluster = Cluster {
            quorum: tolerance.is_some(),
            readable: true,
            tolerance,
            hosts,
            ..Cluster::default()
        };
        Report {
            v: 1,
            at: 0,
            host: String::new(),
            role: Role::Client,
            reason: None,
            instance: String::new(),
            etcd: None,
            cluster: Some(cluster),
        }
    }

    fn step_caller(&mut self, serial: usize) {
        if self.hosts.iter().any(|host| host.is_asked) {
            return;
        }
        for host in &mut self.hosts {
            host.is_marked &= !host.is_up() || host.is_doomed;
        }
        if self.left.is_none() && self.hosts.iter().all(Host::is_up) {
            self.left = Some(self.names(|host| host.runs == 0));
        }
        let busy = self.names(|host| host.is_marked && self.heeds_marks);
        let report = self.report();
        let Some(left) = &mut self.left else { return };
        let view = View { busy: &busy, report: &report, left, calm: Duration::ZERO };
        let Next::Start(batch) = Gate::default().next(&view, serial) else { return };
        left.retain(|host| !batch.contains(host));
        for index in (0..HOSTS).filter(|index| batch.contains(&name(*index))) {
            self.hosts[index].is_asked = true;
            self.hosts[index].is_marked = true;
            let stays = |host: &&Host| host.is_up() && !host.is_doomed && !host.is_asked;
            let staying = self.hosts[..self.voters].iter().filter(stays).count();
            self.is_quorum_at_risk |= staying <= self.voters / 2;
        }
    }

    fn step_host(&mut self, index: usize) {
        let host = &mut self.hosts[index];
        if !host.is_up() {
            host.is_rebooting = false;
            host.has_failed = false;
        } else if std::mem::take(&mut host.is_doomed) {
            host.is_rebooting = true;
        } else if std::mem::take(&mut host.is_asked) {
            host.runs += 1;
            host.is_doomed = true;
        }
    }

    fn kill_caller(&mut self) {
        self.left = None;
        self.hosts.iter_mut().for_each(|host| host.is_asked = false);
    }
}

proptest! {
    #[test]
    fn roll_keeps_the_quorum_and_runs_each_job_once(
        voters in 3..=5_usize,
        serial in 1..=HOSTS,
        steps in prop::collection::vec((0..40, 0..HOSTS), 0..600),
    ) {
        let mut world = World::new(voters);
        for (kind, index) in steps {
            match kind {
                0 => world.hosts[index].has_failed = true,
                1 | 2 => world.kill_caller(),
                3..12 => world.step_caller(serial),
                _ => world.step_host(index),
            }
        }
        for _ in 0..5 * HOSTS {
            world.step_caller(serial);
            (0..HOSTS).for_each(|index| world.step_host(index));
        }
        prop_assert!(!world.is_quorum_at_risk);
        prop_assert_eq!(world.names(|host| host.runs != 1), []);
    }
}

#[test]
fn only_the_mark_protects_against_a_killed_caller() {
    for heeds_marks in [true, false] {
        let mut world = World { heeds_marks, ..World::new(3) };
        world.hosts[3..].iter_mut().for_each(|client| client.runs = 1);
        world.step_caller(1);
        world.step_host(1);
        world.kill_caller();
        world.step_caller(1);
        assert_eq!(world.is_quorum_at_risk, !heeds_marks);
    }
}

#[test]
fn members_go_alone_and_the_own_host_goes_last() {
    let world = World::new(3);
    let order = |gate: Gate| {
        let batches = gate.batches(&world.report(), &world.names(|_| true), 3);
        let words = batches.iter().map(|batch| batch.iter().map(HostName::as_str).collect());
        words.collect::<Vec<String>>().join(" ")
    };
    assert_eq!(order(Gate::default()), "h3h4h5 h6h7 h1 h2 h0");
    assert_eq!(order(Gate { own: Some(name(3)), ..Gate::default() }), "h4h5h6 h7 h1 h2 h0 h3");
    assert_eq!(order(Gate { members_first: true, ..Gate::default() }), "h1 h2 h0 h3h4h5 h6h7");
}
