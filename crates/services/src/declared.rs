//! Finds the services of a graph: each resource with a lock or a `while` export, together with the
//! resources whose change would restart it, its packages, its probes and those exports.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::Duration;

use sha2::{Digest as _, Sha256};

use super::record::{
    Definitions, RecordedExport, RecordedProbe, RecordedTemplate, fields_to_json, resource_id,
};
use quorate_base::ident::{HostName, ResourceId};
use quorate_base::secrets;
use quorate_base::spec::Value;
use quorate_base::spec::rule::duration;
use quorate_engine::graph::Graph;
use quorate_engine::scheduler::Engine;
use quorate_exchange::exports::drains::backends::Backends;
use quorate_exchange::locks::turns::{Neighbours, ServiceLock, of_kind, service_locks};
use quorate_kinds::builtin::probe::{probe_fall, probe_timeout};
use quorate_kinds::kind::restart_lock::{self, is_term};
use quorate_kinds::kind::{Origin, Vertex, gives_access, primary, private, str_field};
use quorate_kinds::names::{PUPPET, UNDO};
use quorate_protocol::status::State;

/// The number of hex digits in a digest. It only has to tell a few versions apart.
const DIGEST_DIGITS: usize = 16;

/// A service as the site declares it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Service {
    pub(super) lock: Option<String>,
    /// Whether the site names the lock. Messages name only such a one.
    pub(super) is_lock_declared: bool,
    pub(super) min_up: Option<usize>,
    pub(super) definitions: Definitions,
    /// The digest of the parts and the probes, without their secrets.
    pub(super) public_digest: String,
    /// The same without the name of this host, if that makes a difference.
    pub(super) neutral_digest: Option<String>,
    /// The resources that must not change before the host's turn.
    pub(super) parts: BTreeMap<ResourceId, PartRole>,
    /// The undos in the graph. Each has the name of the resource that it undoes.
    pub(super) undos: BTreeSet<ResourceId>,
    /// The command that hands the role of the primary over.
    pub(super) switchover: Option<String>,
    /// The site wants the service stopped.
    pub(super) stays_stopped: bool,
    /// An `exec` without a probe or an export, such as a migration. Only its command takes turns.
    pub(super) is_command: bool,
    /// For a command: the resources that can make it run.
    pub(super) notifiers: BTreeSet<ResourceId>,
    /// The longest `every` and the longest `timeout` of its probes.
    pub(super) probe_interval: Duration,
    pub(super) probe_timeout: Duration,
    /// How long its slowest probe needs to notice a failure.
    pub(super) probe_delay: Duration,
}

/// How a resource affects its service.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct PartRole {
    /// A reload applies its change, if the unit can reload.
    pub(super) is_reloaded: bool,
    /// It can change although its own definition has not, as an undo or a `purge` can.
    pub(super) follows_others: bool,
    /// It is gathered, and the graph has it as an earlier template makes it.
    pub(super) has_old_template: bool,
}

impl PartRole {
    /// An undo that stops the service.
    pub(super) const UNDO: PartRole =
        PartRole { is_reloaded: false, follows_others: true, has_old_template: false };
}

pub(super) type Services = BTreeMap<ResourceId, Service>;

pub(super) fn services(graph: &Graph, backends: &Backends, me: &HostName) -> Services {
    let mut locks = service_locks(graph, backends);
    let exporting = backends.values().flat_map(|backend| &backend.services);
    let heads = locks.keys().chain(exporting).filter_map(|id| graph.vertices.get_key_value(id));
    let heads = BTreeMap::from_iter(heads.filter(|(_, head)| !head.meta.noop));
    if heads.is_empty() {
        return Services::new();
    }

    let neighbours = Neighbours::of(graph);
    let mut services = Services::new();
    for (id, head) in heads {
        let mut service = describe(head, graph, &neighbours, backends, me);
        if let Some(ServiceLock { name, min_up }) = locks.remove(id) {
            service.lock = Some(name);
            service.is_lock_declared = restart_lock::of(id.kind(), &head.fields).is_some();
            service.min_up = min_up;
        } else {
            service.definitions.probes = None;
        }
        services.insert(id.clone(), service);
    }
    services
}

/// Describes a resource of the running graph that has not taken turns so far. `None` unless it
/// works.
pub(super) fn running_service(id: &ResourceId, engine: &Engine, me: &HostName) -> Option<Service> {
    let graph = engine.graph()?;
    let head = graph.vertices.get(id)?;
    let service = describe(head, graph, &Neighbours::of(graph), &Backends::new(), me);
    let checks = service.definitions.checks.keys().map(|check| resource_id(check));
    let mut all = checks.chain(service.parts.keys().cloned()).chain([id.clone()]);
    let is_applied = all.all(|own| engine.state_of(&own) == Some(State::Ok));
    (is_applied && !service.stays_stopped).then_some(service)
}

fn describe<'g>(
    head: &'g Vertex,
    graph: &'g Graph,
    neighbours: &Neighbours<'g>,
    backends: &'g Backends,
    me: &HostName,
) -> Service {
    let id = &head.id;
    let state = str_field(&head.fields, "state").filter(|_| id.kind() == "svc");
    let mut service = Service { stays_stopped: state == Some("stopped"), ..Service::default() };

    let mut checks = neighbours.probes_after(id, graph);
    // A migration does not own the probes of a backend after it, even if that has no `lock`.
    for later in backends.values().flat_map(|backend| &backend.services) {
        if id.kind() != "svc" && neighbours.earlier(later, false).contains(id) {
            checks = &checks - &neighbours.probes_after(later, graph);
        }
    }
    for (address, backend) in backends.iter().filter(|(_, backend)| backend.services.contains(id)) {
        if !backend.follows_role {
            checks.insert(&backend.terms.check);
        }
        service.definitions.exports.push(RecordedExport::of(address, backend));
    }
    if state == Some("running") {
        checks.insert(id);
    }
    service.is_command = id.kind() != "svc" && checks.is_empty();
    if service.is_command {
        service.notifiers = neighbours.earlier(id, true).into_iter().cloned().collect();
    }
    for check in checks.into_iter().filter(|_| !service.stays_stopped) {
        let repeats = |probe: &&Vertex| probe.fields.contains_key("every");
        let vertex = graph.vertices.get(check).map(|vertex| &**vertex);
        if let Some(probe) = vertex.filter(|_| check.kind() == "probe") {
            service.probe_interval = service.probe_interval.max(interval(probe));
            service.probe_timeout = service.probe_timeout.max(probe_timeout(Some(&probe.fields)));
            let delay = interval(probe).saturating_mul(probe_fall(&probe.fields) + 1);
            service.probe_delay = service.probe_delay.max(delay);
        }
        let probe = vertex.filter(repeats);
        let fields = probe.filter(|probe| probe.receives.is_empty()).map(|probe| &probe.fields);
        service.definitions.checks.insert(check.to_string(), fields.map(fields_to_json));
    }

    let role_probe = primary::probe(id.kind(), &head.fields);
    if let Some(probe) = role_probe.and_then(|probe| graph.vertices.get(&probe)) {
        let recorded =
            RecordedProbe { id: probe.id.to_string(), fields: fields_to_json(&probe.fields) };
        service.definitions.primary = Some(recorded);
        service.switchover = primary::switchover_command(&head.fields).map(str::to_owned);
    }

    add_parts(&mut service, head, graph, neighbours, me);
    service.undos = undos(graph);
    service
}

pub(super) fn undos(graph: &Graph) -> BTreeSet<ResourceId> {
    of_kind(graph, UNDO).map(|undo| undo.id.clone()).collect()
}

/// The `every` of a probe. A bare number means seconds.
fn interval(probe: &Vertex) -> Duration {
    let every = match probe.fields.get("every") {
        Some(Value::Int(seconds)) => Some(Duration::from_secs(seconds.unsigned_abs())),
        Some(Value::Str(text)) => {
            duration(text.trim()).or_else(|| text.trim().parse().ok().map(Duration::from_secs))
        }
        _ => None,
    };
    every.unwrap_or_default()
}

fn add_parts<'g>(
    service: &mut Service,
    head: &'g Vertex,
    graph: &'g Graph,
    neighbours: &Neighbours<'g>,
    me: &HostName,
) {
    let mut ids = BTreeSet::new();
    if str_field(&head.fields, "refresh") != Some("none") {
        ids = neighbours.earlier(&head.id, true);
    }
    ids.extend(neighbours.directly_before(&head.id).filter(|id| id.kind() == "pkg"));

    let restart_paths = head.resource.restart_paths();
    let mut defined = vec![(&head.id, fields_to_json(&head.fields))];
    for id in ids {
        let part = graph.vertices.get(id);
        let is_local = part.is_some_and(|part| part.origin == Origin::Local);
        let gathered = graph.gathered.get(id).filter(|_| !is_local);
        // A unit must be able to start at any time, and a collected value belongs to no release.
        let is_exempt = matches!(id.kind(), "svc" | "timer" | "output" | "noop" | PUPPET);
        if is_exempt || (!is_local && gathered.is_none()) || part.is_some_and(|it| it.meta.noop) {
            continue;
        }

        let path = part.and_then(|part| part.resource.writes_at());
        let is_read_at_start = |paths: &Vec<PathBuf>| {
            path.iter().any(|path| paths.iter().any(|top| path.starts_with(top)))
        };
        let is_undo = id.kind() == UNDO;
        let role = PartRole {
            is_reloaded: id.kind() != "pkg"
                && restart_paths.as_ref().is_some_and(|paths| !is_read_at_start(paths)),
            follows_others: is_undo
                || part.is_some_and(|part| part.resource.depends_on_managed_paths()),
            has_old_template: gathered.is_some_and(|gathered| gathered.is_outdated),
        };
        service.parts.insert(id.clone(), role);
        if let Some(gathered) = gathered {
            let template = RecordedTemplate::of(&gathered.template);
            defined.push((id, template.definition()));
            service.definitions.templates.insert(id.to_string(), template);
        } else if let Some(part) = part.filter(|_| !is_undo) {
            defined.push((id, fields_to_json(&part.fields)));
        }
    }

    let mut public = Sha256::new();
    let mut neutral = Sha256::new();
    let mut add_public = |text: &str| {
        public.update(text);
        neutral.update(text.replace(me.as_str(), ""));
    };
    for (id, fields) in defined {
        let mut own = Sha256::new();
        let counts = |name: &str| !is_term(id.kind(), name) && name != private::MARK;
        for (name, value) in fields.iter().filter(|(name, _)| counts(name)) {
            let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
            own.update(format!("{name}\0{text}\0"));
            add_public(&format!("{name}\0{}\0", secrets::hide(&text)));
        }
        add_public(&secrets::hide(&id.to_string()));
        service.definitions.parts.insert(id.to_string(), short(own));
    }

    let mut probes = Sha256::new();
    for (check, fields) in &service.definitions.checks {
        for (name, value) in fields.iter().flatten() {
            let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
            probes.update(format!("{check}\0{name}\0{text}\0"));
            add_public(&format!("{name}\0{}\0", secrets::hide(&text)));
        }
    }
    service.definitions.probes = Some(short(probes));
    service.public_digest = short(public);
    service.neutral_digest = Some(short(neutral)).filter(|own| *own != service.public_digest);

    let earlier = neighbours.earlier(&head.id, false).into_iter();
    let needed = earlier.filter(|id| id.kind() != UNDO && !gives_access(id));
    service.definitions.needs = needed.map(ToString::to_string).collect();
}

fn short(hash: Sha256) -> String {
    hex::encode(&hash.finalize()[..DIGEST_DIGITS / 2])
}
