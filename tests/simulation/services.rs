//! The services that the rules notify, and what they have loaded. A service is an `exec` whose name
//! is the file or directory that it reads.
//!
//! The owed refreshes outlast a crash, as they do in the executor's `refreshes.jsonl`.

use std::collections::BTreeMap;

use quorate::ident::ResourceId;
use quorate_kinds::kind::GraphView;

use super::host::Host;
use super::world::{Machine, Step};

pub(crate) const SERVICES: [&str; 3] = ["/in/", "/list", "/pool"];

/// What each service has loaded. A service is missing after somebody else has changed its files,
/// because the agent then owes it no reload until its own next change.
pub(crate) type Loaded = BTreeMap<String, String>;

impl Machine {
    fn files_of(&self, service: &str) -> String {
        let files = self.disk.iter().filter(|(path, _)| path.starts_with(service));
        files.map(|(_, content)| &**content).collect()
    }
}

impl Host<'_> {
    /// Call this just before a resource changes `path`.
    pub(crate) fn announce_change(&mut self, id: &ResourceId, path: &str) {
        for service in SERVICES.into_iter().filter(|service| path.starts_with(service)) {
            let before = self.machine.files_of(service);
            self.machine.loaded.entry(service.to_owned()).or_insert(before);
        }
        let mut targets = self.process.runs.graph.notified_by(id);
        targets.extend_from_slice(self.process.runs.engine.notified_by_old_run(id));
        for target in targets {
            self.machine.state.refreshes.insert((id.clone(), target));
        }
    }

    /// A service reads its files at the start of a reload, and misses later changes.
    pub(crate) fn start_service(&mut self, id: &ResourceId, is_refresh: bool) -> Step {
        let service = id.name();
        if service == "/list" && self.machine.starts == 1 && !self.machine.history.has_listed {
            return self.violation(format!("runs {id} before the first result of its rule"));
        }
        if is_refresh {
            let files = self.machine.files_of(service);
            self.world.note(self.machine.index, format_args!("reloads {service}: {files:?}"));
            self.machine.loaded.insert(service.to_owned(), files);
            self.machine.state.refreshes.retain(|(_, target)| target != id);
        }
        Ok(())
    }

    /// Forgets the refreshes of the last agent that a whole graph has no use for.
    pub(crate) fn prune_refreshes(&mut self) {
        let desired = &self.process.desired;
        let engine = &mut self.process.runs.engine;
        if desired.is_whole() && desired.error().is_none() && engine.graph().is_some() {
            engine.drop_inherited_refreshes();
        }
    }

    pub(crate) fn check_services(&self) -> Step {
        for (service, loaded) in &self.machine.loaded {
            let files = self.machine.files_of(service);
            if *loaded != files {
                return self
                    .violation(format!("has {files:?} in {service}, but loaded {loaded:?}"));
            }
        }
        Ok(())
    }
}
