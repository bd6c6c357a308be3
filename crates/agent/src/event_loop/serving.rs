//! Tells a job whether this host is healthy, and systemd what must outlast the drain at a shutdown.

use std::collections::BTreeSet;

use super::Agent;
use crate::shutdown::hook::HookSettings;
use quorate_base::ident::ResourceId;
use quorate_exchange::questions::ServiceGap;
use quorate_kinds::builtin::probe::probe_timeout;
use quorate_kinds::builtin::svc::system_unit;

impl Agent {
    pub(super) fn service_gaps(&self, recheck: bool) -> Vec<ServiceGap> {
        let graph = &self.executor.running.graph;
        let board = self.executor.notes.health();
        let backends = self.executor.services.gate().backends();
        let gap = |subject: &ResourceId, check: &ResourceId| {
            let limit = probe_timeout(graph.vertices.get(check).map(|vertex| &vertex.fields));
            ServiceGap { subject: subject.to_string(), limit_seconds: limit.as_secs() }
        };

        // A probe that runs only once has no verdict.
        let probes = graph.vertices.keys().filter(|id| id.kind() == "probe");
        let mut checks = BTreeSet::from_iter(probes.filter(|id| board.verdict(id).is_some()));
        checks.extend(backends.values().map(|backend| &backend.terms.check));
        checks.retain(|check| !self.executor.is_role_probe(check));

        let mut gaps = Vec::new();
        for check in checks {
            if recheck {
                board.recheck(check);
            }
            if !board.is_confirmed(check) {
                gaps.push(gap(check, check));
            }
        }
        for (export, backend) in backends.iter().filter(|(_, backend)| backend.content.is_some()) {
            if !backend.follows_role && !self.desired.is_published(export) {
                gaps.push(gap(&export.id(), &backend.terms.check));
            }
        }
        gaps
    }

    pub(super) fn update_shutdown_hook(&mut self) {
        let running = &self.executor.running;
        if !self.shutdown_hook.is_outdated(running.graph_number) || self.settings.noop {
            return;
        }
        let terms = self.executor.services.gate().backends().values().map(|backend| &backend.terms);
        let Some(limit) = terms.map(|terms| terms.drain_limit + terms.linger).max() else { return };

        let vertices = running.graph.vertices.values();
        let units = vertices.filter_map(|vertex| system_unit(&vertex.id, &vertex.fields)).collect();
        self.shutdown_hook.install(HookSettings { units, limit }, &self.state_dir);
    }
}
