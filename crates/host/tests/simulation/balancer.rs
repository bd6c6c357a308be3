//! A balancer that lists the backends with the real collector, and answers their drains.

use std::collections::BTreeMap;
use std::sync::Arc;

use dice::Dice;
use quorate_base::ident::HostName;
use quorate_exchange::exchange::collector::{Collector, Input};
use quorate_exchange::gate::collectors::{Collectors, Standing};
use quorate_resources::graph::{Collected, Program};
use quorate_resources::kind::str_field;
use quorate_template::matching::ThisHost;

use super::machine::Machine;
use super::{Cluster, Host, site};

const SITE: &str = "\
graph: g
collect:
- {rule: backends, kind: value, GUARD
   gather: {kind: file, name: list, path: /etc/lb/list,
            content: '{% for e in exports %}{{ e.host }}:{{ e.fields.any }} {% endfor %}'}}
";

pub(super) struct Balancer {
    program: Arc<Program>,
    collector: Collector,
    /// The exports of the last step, and its result.
    seen: BTreeMap<HostName, usize>,
    applied: Vec<Collected>,
    list: String,
    pub(super) stalled_until: u64,
}

fn name() -> HostName {
    HostName::parse("lb").expect("a host name")
}

impl Balancer {
    pub(super) fn new(has_guard: bool) -> Self {
        let guard = if has_guard { "expect: {min: 1}," } else { "" };
        let (program, mistakes) = quorate_site::yaml::parse(&SITE.replace("GUARD", guard));
        Balancer {
            program: Arc::new(program.unwrap_or_else(|| panic!("{mistakes:?}"))),
            collector: Collector::default(),
            seen: BTreeMap::new(),
            applied: Vec::new(),
            list: String::new(),
            stalled_until: 0,
        }
    }

    pub(super) fn lists(&self, host: &HostName) -> bool {
        self.list.contains(&format!("{host}:"))
    }

    /// Whether the list has the port on which the backend listens.
    pub(super) fn reaches(&self, machine: &Machine) -> bool {
        machine.port().is_some_and(|port| self.list.contains(&format!("{}:{port} ", machine.name)))
    }

    pub(super) fn work(&mut self, cluster: &Cluster, hosts: &mut [Host], dice: &mut Dice) {
        if cluster.is_stalled || cluster.now < self.stalled_until || dice.one_in(3) {
            return;
        }
        if self.seen != cluster.exports {
            self.seen.clone_from(&cluster.exports);
            self.collect(cluster);
        }
        for Host { machine, agent } in hosts {
            let Some(agent) = agent else { continue };
            let round = agent.services.gate().round();
            if round.exports.is_empty() || self.seen.contains_key(&machine.name) {
                continue;
            }
            let standing =
                if self.lists(&machine.name) { Standing::Failed } else { Standing::Dropped };
            agent
                .services
                .hear_collectors(round.number, Collectors(BTreeMap::from([(name(), standing)])));
            agent.wake();
        }
    }

    fn collect(&mut self, cluster: &Cluster) {
        let exports = self.seen.iter().map(|(host, port)| site::export(host, "backend", *port));
        let exports: Vec<_> = exports.collect();
        let me = ThisHost::new(name());
        let site = Arc::default();
        let mut input = Input::new(&self.program, &me, &site, &exports);
        input.applied = &self.applied;

        self.applied = self.collector.step(cluster.time(), input).resources;
        let list = self.applied.first().and_then(|list| str_field(&list.fields, "content"));
        self.list = list.unwrap_or_default().to_owned();
    }
}
