//! A balancer that lists the backends with the real collector, reports its lists, and answers
//! their drains.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use dice::Dice;
use quorate_base::ident::HostName;
use quorate_engine::graph::{Collected, Program};
use quorate_exchange::deploys::progress::KnownHost;
use quorate_exchange::exports::Address;
use quorate_exchange::exports::acks::Absence;
use quorate_exchange::exports::collector::kept::KeepCause;
use quorate_exchange::exports::collector::{Collector, Input};
use quorate_exchange::exports::convergence::{ConvergenceRecord, Pause};
use quorate_exchange::exports::drains::collectors::{Collectors, Standing};
use quorate_exchange::exports::drains::lists::shared_lists;
use quorate_kinds::kind::str_field;
use quorate_template::matching::ThisHost;

use super::site::Shape;
use super::{Cluster, Host, site};

const RULE: &str = "\
- {rule: NAME, kind: value, where: {host: HOSTS}, GUARD
   gather: {kind: file, name: NAME, path: /etc/lb/NAME,
            content: '{% for e in exports %}{{ e.host }}:{{ e.fields.any }} {% endfor %}'}}
";

/// The input of one step of the collector.
#[derive(Default, PartialEq)]
struct Sight {
    exports: BTreeMap<HostName, usize>,
    draining: BTreeSet<Address>,
    /// The hosts that the operator has removed, or whose service an undo has stopped.
    departed: BTreeSet<HostName>,
    is_paused: bool,
}

pub(super) struct Balancer {
    program: Arc<Program>,
    collector: Collector,
    seen: Sight,
    /// The result of the last step.
    collected: Vec<Collected>,
    pub(super) stalled_until: u64,
    /// A paused agent collects and reports, but writes no file.
    pub(super) is_paused: bool,
}

fn name() -> HostName {
    HostName::parse("lb").expect("a host name")
}

impl Balancer {
    pub(super) fn new(shape: Shape, guarded_min: usize) -> Self {
        let guard = format!("expect: {{min: {guarded_min}}},");
        let pools: &[_] = match shape.has_pools {
            true => &[("production", "[w1, w2]"), ("staging", "[w3, w4, w5]")],
            false => &[("backends", "'w*'")],
        };
        let mut text = "graph: g\ncollect:\n".to_owned();
        for (name, hosts) in pools {
            text += &RULE.replace("NAME", name).replace("HOSTS", hosts).replace("GUARD", &guard);
        }

        let (program, mistakes) = quorate_site::yaml::parse(&text);
        Balancer {
            program: Arc::new(program.unwrap_or_else(|| panic!("{mistakes:?}"))),
            collector: Collector::default(),
            seen: Sight::default(),
            collected: Vec::new(),
            stalled_until: 0,
            is_paused: false,
        }
    }

    pub(super) fn work(&mut self, cluster: &mut Cluster, hosts: &mut [Host], dice: &mut Dice) {
        if cluster.is_stalled || cluster.now < self.stalled_until || dice.one_in(3) {
            return;
        }
        let mut sight = Sight {
            exports: cluster.exports.clone(),
            is_paused: self.is_paused,
            ..Sight::default()
        };
        for Host { machine, agent } in hosts.iter() {
            if machine.is_removed || !machine.files.contains_key("unit") {
                sight.departed.insert(machine.name.clone());
            }
            if let Some(agent) =
                agent.as_ref().filter(|_| !cluster.exports.contains_key(&machine.name))
            {
                sight.draining.extend(agent.services.gate().round().exports.clone());
            }
        }
        if self.seen != sight {
            self.seen = sight;
            self.collect(cluster);
            self.report(cluster, hosts);
        }

        for Host { machine, agent } in hosts {
            let Some(agent) = agent else { continue };
            let round = agent.services.gate().round();
            if round.exports.is_empty() || self.seen.exports.contains_key(&machine.name) {
                continue;
            }
            let standing = if self.is_paused {
                Standing::Absent(Absence::Paused)
            } else if cluster.is_listed(&machine.name) {
                Standing::Kept(KeepCause::Guard)
            } else {
                Standing::Dropped
            };
            agent
                .services
                .take_collector_answers(round.number, Collectors([(name(), standing)].into()));
            agent.wake();
        }
    }

    fn collect(&mut self, cluster: &mut Cluster) {
        let Sight { exports, draining, departed, .. } = &self.seen;
        let exports = exports.iter().map(|(host, port)| site::export(host, "backend", *port));
        let exports: Vec<_> = exports.collect();
        let withdrawn = departed.iter().map(|host| site::address(host, "backend").path());
        self.collector.withdrawn = Arc::new(withdrawn.collect());
        self.collector.draining.clone_from(draining);

        let me = ThisHost::new(name());
        let site = Arc::default();
        let mut input = Input::new(&self.program, &me, &site, &exports);
        input.applied = &self.collected;
        self.collected = self.collector.step(cluster.time(), input).resources;

        if !self.is_paused {
            let files = self.collected.iter();
            cluster.entries = files.filter_map(|file| str_field(&file.fields, "content")).collect();
        }
        cluster.once_listed.extend(self.seen.exports.keys().cloned());
        cluster
            .once_listed
            .retain(|host| !departed.contains(host) || cluster.exports.contains_key(host));
    }

    fn report(&self, cluster: &mut Cluster, hosts: &[Host]) {
        let mut record = ConvergenceRecord::new(0, "", true);
        record.lists.clone_from(&self.collector.lists);
        record.deploy.paused = self.is_paused.then(Pause::default);
        let reports = [(name(), KnownHost { online: true, record: Some(record) })].into();
        let exports = hosts.iter().map(|host| site::address(&host.machine.name, "backend"));
        cluster.lists = shared_lists(&reports, &exports.collect());
    }
}
