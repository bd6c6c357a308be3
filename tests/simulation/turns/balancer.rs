//! A balancer that lists the backends with the real collector, and answers their drains.

use std::collections::BTreeMap;
use std::sync::Arc;

use dice::Dice;
use quorate::exchange::collector::{Collector, Input};
use quorate::exchange::{Content, Export};
use quorate::gate::collectors::{Collectors, Standing};
use quorate::graph::{Collected, Program};
use quorate::ident::HostName;
use quorate::kind::str_field;
use quorate::matching::ThisHost;
use quorate::spec::HostSelector;

use super::Cluster;
use super::backend::{Backend, Release, address};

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
    seen: BTreeMap<HostName, Release>,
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
        let (program, mistakes) = quorate::yaml::parse(&SITE.replace("GUARD", guard));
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
    pub(super) fn reaches(&self, backend: &Backend) -> bool {
        let entry = |release: Release| format!("{}:{} ", backend.name, release.port());
        backend.last_started().is_some_and(|release| self.list.contains(&entry(release)))
    }

    pub(super) fn work(&mut self, cluster: &Cluster, backends: &mut [Backend], dice: &mut Dice) {
        if cluster.is_stalled || cluster.now < self.stalled_until || dice.one_in(3) {
            return;
        }
        if self.seen != cluster.exports {
            self.seen.clone_from(&cluster.exports);
            self.collect(cluster);
        }
        for backend in backends.iter_mut().filter(|own| !self.seen.contains_key(&own.name)) {
            let standing =
                if self.lists(&backend.name) { Standing::Failed } else { Standing::Dropped };
            backend.hear_collectors(Collectors(BTreeMap::from([(name(), standing)])));
        }
    }

    fn collect(&mut self, cluster: &Cluster) {
        let export = |(host, release): (&HostName, &Release)| {
            Arc::new(Export {
                address: address(host),
                content: Content::Fields(release.export_fields()),
                revision: release.port(),
                labels: BTreeMap::new(),
                to: HostSelector::everybody(),
            })
        };
        let exports: Vec<_> = self.seen.iter().map(export).collect();
        let me = ThisHost::new(name());
        let site = Arc::default();
        let mut input = Input::new(&self.program, &me, &site, &exports);
        input.applied = &self.applied;

        self.applied = self.collector.step(cluster.time(), input).resources;
        let list = self.applied.first().and_then(|list| str_field(&list.fields, "content"));
        self.list = list.unwrap_or_default().to_owned();
    }
}
