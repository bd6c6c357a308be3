//! Warns if a resource has changed a file of a running service, and nothing refreshes the service.
//!
//! The graph knows a service's files only by their usual names. The host knows more: the paths in
//! the unit, and the files of the unit's package. Both are read only after a change, and are kept
//! until systemd reloads or the packages change.
//!
//! The agent does not refresh such a service by itself, because `plan` could not show the restart,
//! and an upgrade of quorate could restart a database.

mod ownership;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use self::ownership::PackageFiles;
use super::{KIND, changes, unit_name};
use crate::builtin::pkg;
use crate::kind::fields::text;
use crate::kind::{GraphView, Origin, Resource, Vertex};
use crate::names::ARCHIVE;
use quorate_base::ident::ResourceId;
use quorate_base::task;
use quorate_machine::systemd::{Error, Phase, Unit, UnitInputs, definitions_version};

/// A `file` without these fields changes only attributes, as for a log or a socket.
const CONTENT_FIELDS: [&str; 5] = ["content", "source", "template", "fragments", "url"];

/// A change of a file that a service may have missed.
#[derive(Debug)]
pub struct ChangedFile {
    id: ResourceId,
    path: PathBuf,
    /// Whether the change may be anywhere below the path.
    is_tree: bool,
    is_collected: bool,
    /// The resources that the change refreshes, directly or through others.
    refreshed: BTreeSet<ResourceId>,
    time: SystemTime,
}

impl ChangedFile {
    /// The change that the resource `id` has just made. `None` if it cannot deserve a warning.
    pub fn of(graph: &dyn GraphView, id: &ResourceId, resource: &dyn Resource) -> Option<Self> {
        services(graph).next()?;
        let vertex = graph.vertices().get(id)?;
        if !writes_content(vertex) || !vertex.meta.autoedge || vertex.is_of_catalog() {
            return None;
        }

        let mut refreshed = BTreeSet::new();
        let mut open = graph.notified_by(id);
        while let Some(target) = open.pop() {
            // A command may reload the service in its own way.
            if target.kind() == "exec" {
                return None;
            }
            if refreshed.insert(target.clone()) {
                open.extend(graph.notified_by(&target));
            }
        }
        services(graph)
            .find(|service| wants_warning(service) && !refreshed.contains(&service.id))?;

        Some(ChangedFile {
            id: id.clone(),
            path: resource.hints().path?,
            is_tree: id.kind() == ARCHIVE || resource.copies_directory(),
            is_collected: vertex.origin != Origin::Local,
            refreshed,
            time: SystemTime::now(),
        })
    }

    /// `needs_restart` says that the service's usual refresh would not read the file.
    fn warning(&self, service: &ResourceId, needs_restart: bool) -> String {
        let ChangedFile { id, path, .. } = self;
        let path = path.display();
        let mut fix = if self.is_collected {
            format!("add `notify: {service}` to its collect rule")
        } else {
            format!("add `config: [{path}]` to the service")
        };
        if needs_restart {
            fix += ", and give the service `refresh: restart`";
        }
        format!("{id}: {service} uses {path}, but nothing refreshes it after a change; {fix}")
    }
}

fn services(graph: &dyn GraphView) -> impl Iterator<Item = &Vertex> {
    let from_first = graph.vertices().range(ResourceId::new(KIND.name, "")..);
    from_first.map(|(_, vertex)| &**vertex).take_while(|vertex| vertex.id.kind() == KIND.name)
}

fn writes_content(vertex: &Vertex) -> bool {
    let has =
        |field: &&str| vertex.fields.contains_key(field) || vertex.receives.contains_key(*field);
    match vertex.id.kind() {
        "file" => CONTENT_FIELDS.iter().any(has) || text(&vertex.fields, "state") == Some("absent"),
        "line" | "setting" | ARCHIVE => true,
        _ => false,
    }
}

/// Each of these keys says that the user wants no refresh.
fn wants_warning(service: &Vertex) -> bool {
    service.meta.autoedge
        && text(&service.fields, "refresh") != Some("none")
        && text(&service.fields, "state") != Some("stopped")
}

/// What systemd knows about the files of a service.
struct Definition {
    version: (u64, u64),
    unit: Unit,
    /// The unit file, or the init script.
    file: PathBuf,
    inputs: UnitInputs,
}

/// Finds the services that changed files belong to.
#[derive(Default)]
pub struct ServiceFiles {
    definitions: BTreeMap<ResourceId, Definition>,
    /// With the digest of the packages.
    packages: Option<(u64, PackageFiles)>,
}

impl ServiceFiles {
    /// The warnings about each change, in the same order.
    pub async fn warnings(
        &mut self,
        graph: &dyn GraphView,
        changes: &[ChangedFile],
    ) -> Vec<Vec<String>> {
        self.definitions.retain(|id, _| graph.has(id));
        for service in services(graph) {
            // The run of the service reports a problem with systemd.
            if self.read_definition(service).await.is_err() {
                self.definitions.remove(&service.id);
            }
        }
        if !self.definitions.is_empty()
            && changes.iter().any(|change| ownership::may_be_of_package(&change.path))
        {
            self.read_packages().await;
        }

        let mut all = Vec::new();
        for change in changes {
            let mut warnings = Vec::new();
            for (id, definition) in self.users_of(change) {
                let service = &graph.vertices()[id];
                if wants_warning(service) && !change.refreshed.contains(id) {
                    warnings.extend(warning(change, service, definition).await);
                }
            }
            all.push(warnings);
        }
        all
    }

    async fn read_definition(&mut self, service: &Vertex) -> Result<(), Error> {
        let Ok(name) = unit_name(&service.id, &service.fields) else { return Ok(()) };
        let version = definitions_version(name.scope()).await?;
        let known = self.definitions.get(&service.id);
        if known.is_some_and(|known| known.version == version && known.unit.name == name) {
            return Ok(());
        }

        let unit = Unit::load(&name).await?;
        let status = unit.status().await?;
        let file = status.init_script.unwrap_or(status.file.into());
        let inputs = unit.inputs().await?;
        self.definitions.insert(service.id.clone(), Definition { version, unit, file, inputs });
        Ok(())
    }

    async fn read_packages(&mut self) {
        let known = self.packages.as_ref().map(|(digest, _)| *digest);
        let read = task::spawn_blocking(move || {
            let digest = pkg::installed_digest().filter(|digest| Some(*digest) != known)?;
            Some((digest, PackageFiles::new(pkg::installed_files(&ownership::is_relevant))))
        });
        if let Ok(Some(packages)) = read.await {
            self.packages = Some(packages);
        }
    }

    /// A package may have several services. So it counts only if neither a unit nor the graph says
    /// which service has the file.
    fn users_of(&self, change: &ChangedFile) -> Vec<(&ResourceId, &Definition)> {
        let names_it = |definition: &Definition| {
            ownership::named_by_unit(&definition.inputs, &change.path, change.is_tree).count() > 0
        };
        let by_unit = Vec::from_iter(self.definitions.iter().filter(|(_, unit)| names_it(unit)));
        let Some((_, packages)) = self.packages.as_ref().filter(|_| by_unit.is_empty()) else {
            return by_unit;
        };

        let all = self.definitions.iter();
        let by_package =
            Vec::from_iter(all.filter(|(_, unit)| packages.configures(&change.path, &unit.file)));
        if by_package.iter().any(|(id, _)| change.refreshed.contains(id)) {
            return Vec::new();
        }
        by_package
    }
}

/// `None` unless the service has been running since before the change.
async fn warning(
    change: &ChangedFile,
    service: &Vertex,
    definition: &Definition,
) -> Option<String> {
    let status = definition.unit.status().await.ok()?;
    let started = status.started.filter(|_| status.phase == Phase::Up)?;
    if started > change.time {
        return None;
    }

    // A tree may have changed anywhere, so the unit's own file in it must be new.
    let mut named =
        Vec::from_iter(ownership::named_by_unit(&definition.inputs, &change.path, change.is_tree));
    if change.is_tree && !named.is_empty() {
        let is_configuration =
            |path: &Path| ownership::may_be_of_package(path) && change.path.starts_with(path);
        named.retain(|path| is_configuration(path) || is_newer_file(path, started));
        named.first()?;
    }

    let reloads = status.can_reload && text(&service.fields, "refresh") != Some("restart");
    let is_read_at_start = named.iter().any(|path| definition.inputs.read_at_start.contains(path));
    Some(change.warning(&service.id, reloads && is_read_at_start))
}

fn is_newer_file(path: &Path, time: SystemTime) -> bool {
    path.metadata().is_ok_and(|file| file.is_file() && changes::changed(&file) > Some(time))
}
