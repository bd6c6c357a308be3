//! Finds the services of a graph: each resource with a lock or a `while` export, together with the
//! resources whose change would restart it, its package, its probes and those exports.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::Duration;

use sha2::{Digest as _, Sha256};

use super::record::{Definitions, RecordedExport, fields_to_json};
use quorate_base::ident::{HostName, ResourceId};
use quorate_base::secrets;
use quorate_base::spec::Value;
use quorate_base::spec::rule::duration;
use quorate_exchange::gate::backends::Backends;
use quorate_resources::graph::{Graph, Origin, Vertex};
use quorate_resources::kind::ledger::UNDO;
use quorate_resources::kind::puppet::PUPPET;
use quorate_resources::kind::{gives_access, probe_timeout, restart_lock, str_field};

/// The number of hex digits in a digest. It only has to tell a few versions apart.
const DIGEST_DIGITS: usize = 16;

/// A service as the site declares it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Service {
    pub(super) lock: Option<String>,
    pub(super) definitions: Definitions,
    /// The digest of the parts, without their secrets.
    pub(super) public_digest: String,
    /// The same without the name of this host, if that makes a difference.
    pub(super) neutral_digest: Option<String>,
    /// The resources that must not change before the host's turn.
    pub(super) parts: BTreeMap<ResourceId, PartRole>,
    /// The undos in the graph. Each has the name of the resource that it undoes.
    pub(super) undos: BTreeSet<ResourceId>,
    /// The site wants the service stopped.
    pub(super) stays_stopped: bool,
    /// An `exec` without a probe or an export, such as a migration. Only its command takes turns.
    pub(super) is_command: bool,
    /// For a command: the resources that can make it run.
    pub(super) notifiers: BTreeSet<ResourceId>,
    /// The longest `every` and the longest `timeout` of its probes.
    pub(super) probe_interval: Duration,
    pub(super) probe_timeout: Duration,
}

/// How a resource affects its service.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct PartRole {
    /// A reload applies its change, if the unit can reload.
    pub(super) is_reloaded: bool,
    /// It can change although its own definition has not, as an undo or a `purge` can.
    pub(super) follows_others: bool,
}

pub(super) type Services = BTreeMap<ResourceId, Service>;

/// The edges of a graph, in both directions.
#[derive(Default)]
struct Neighbours<'g> {
    after: BTreeMap<&'g ResourceId, Vec<&'g ResourceId>>,
    /// With `true`, the earlier resource notifies the later one.
    before: BTreeMap<&'g ResourceId, Vec<(&'g ResourceId, bool)>>,
}

impl<'g> Neighbours<'g> {
    fn of(graph: &'g Graph) -> Self {
        let mut all = Neighbours::default();
        for ((from, to), edge) in graph.edges.iter().filter(|(_, edge)| !edge.is_written_order()) {
            all.after.entry(from).or_default().push(to);
            all.before.entry(to).or_default().push((from, edge.notify));
        }
        all
    }

    /// The resources before this one, or with `only_notifiers` those that can refresh it.
    fn earlier(&self, id: &'g ResourceId, only_notifiers: bool) -> BTreeSet<&'g ResourceId> {
        let mut seen = BTreeSet::new();
        let mut open = vec![id];
        while let Some(id) = open.pop() {
            for &(earlier, notifies) in self.before.get(id).into_iter().flatten() {
                if (notifies || !only_notifiers) && seen.insert(earlier) {
                    open.push(earlier);
                }
            }
        }
        seen
    }

    /// Stops at the next `svc` or locked command, and at the border of a role or class. Later
    /// probes check other things.
    fn probes_after(&self, id: &'g ResourceId, graph: &Graph) -> BTreeSet<&'g ResourceId> {
        // A unit owns the probes after a migration that follows it.
        let is_command = id.kind() != "svc";
        let is_border = |next: &ResourceId| {
            let lock =
                graph.vertices.get(next).and_then(|own| restart_lock::of(next.kind(), &own.fields));
            matches!(next.kind(), "svc" | "noop" | PUPPET) || (is_command && lock.is_some())
        };
        let mut seen = BTreeSet::new();
        let mut open = vec![id];
        while let Some(id) = open.pop() {
            for &next in self.after.get(id).into_iter().flatten() {
                if !is_border(next) && seen.insert(next) {
                    open.push(next);
                }
            }
        }
        seen.retain(|id| id.kind() == "probe");
        seen
    }
}

fn of_kind<'g>(graph: &'g Graph, kind: &'g str) -> impl Iterator<Item = &'g Vertex> {
    let from_here = graph.vertices.range(ResourceId::new(kind, "")..);
    from_here.map(|(_, vertex)| &**vertex).take_while(move |vertex| vertex.id.kind() == kind)
}

pub(super) fn services(graph: &Graph, backends: &Backends, me: &HostName) -> Services {
    let mut heads = BTreeMap::new();
    for vertex in restart_lock::KINDS.into_iter().flat_map(|kind| of_kind(graph, kind)) {
        if restart_lock::of(vertex.id.kind(), &vertex.fields).is_some() {
            heads.insert(&vertex.id, vertex);
        }
    }
    for id in backends.values().flat_map(|backend| &backend.services) {
        heads.extend(graph.vertices.get(id).map(|vertex| (id, &**vertex)));
    }
    heads.retain(|_, vertex| !vertex.meta.noop);
    if heads.is_empty() {
        return Services::new();
    }

    let neighbours = Neighbours::of(graph);
    let describe = |(id, head): (&ResourceId, &Vertex)| {
        (id.clone(), describe(head, graph, &neighbours, backends, me))
    };
    heads.into_iter().map(describe).collect()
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
    let mut service = Service {
        lock: restart_lock::of(id.kind(), &head.fields)
            .map(|lock| secrets::hide(lock).into_owned()),
        stays_stopped: state == Some("stopped"),
        ..Service::default()
    };

    let mut checks = neighbours.probes_after(id, graph);
    for (address, backend) in backends.iter().filter(|(_, backend)| backend.services.contains(id)) {
        checks.insert(&backend.terms.check);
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
        }
        let probe = vertex.filter(repeats);
        let fields = probe.filter(|probe| probe.receives.is_empty()).map(|probe| &probe.fields);
        service.definitions.checks.insert(check.to_string(), fields.map(fields_to_json));
    }

    add_parts(&mut service, head, graph, neighbours, me);
    service.undos = of_kind(graph, UNDO).map(|undo| undo.id.clone()).collect();
    service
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
    let direct = neighbours.before.get(&head.id).into_iter().flatten().map(|(id, _)| *id);
    ids.extend(direct.filter(|id| id.kind() == "pkg" && id.name() == head.id.name()));

    let restart_paths = head.resource.restart_paths();
    let mut defined = vec![head];
    for part in ids.into_iter().filter_map(|id| graph.vertices.get(id)) {
        // A unit must be able to start at any time, and a collected value belongs to no release.
        let is_exempt = matches!(part.id.kind(), "svc" | "timer" | "output" | "noop" | PUPPET);
        if is_exempt || part.origin != Origin::Local || part.meta.noop {
            continue;
        }

        let path = part.resource.writes_at();
        let is_read_at_start = |paths: &Vec<PathBuf>| {
            path.iter().any(|path| paths.iter().any(|top| path.starts_with(top)))
        };
        let is_undo = part.id.kind() == UNDO;
        let role = PartRole {
            is_reloaded: part.id.kind() != "pkg"
                && restart_paths.as_ref().is_some_and(|paths| !is_read_at_start(paths)),
            follows_others: is_undo || part.resource.depends_on_managed_paths(),
        };
        service.parts.insert(part.id.clone(), role);
        if !is_undo {
            defined.push(part);
        }
    }

    let mut public = Sha256::new();
    let mut neutral = Sha256::new();
    let mut add_public = |text: &str| {
        public.update(text);
        neutral.update(text.replace(me.as_str(), ""));
    };
    for vertex in defined {
        let mut own = Sha256::new();
        let counts = |name: &str| name != "lock" && name != quorate_resources::kind::private::MARK;
        for (name, value) in vertex.fields.iter().filter(|(name, _)| counts(name)) {
            let value = value.to_json();
            let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
            own.update(format!("{name}\0{text}\0"));
            add_public(&format!("{name}\0{}\0", secrets::hide(&text)));
        }
        add_public(&secrets::hide(&vertex.id.to_string()));
        service.definitions.parts.insert(vertex.id.to_string(), short(own));
    }
    service.public_digest = short(public);
    service.neutral_digest = Some(short(neutral)).filter(|own| *own != service.public_digest);

    let earlier = neighbours.earlier(&head.id, false).into_iter();
    let needed = earlier.filter(|id| id.kind() != UNDO && !gives_access(id));
    service.definitions.needs = needed.map(ToString::to_string).collect();
}

fn short(hash: Sha256) -> String {
    hex::encode(&hash.finalize()[..DIGEST_DIGITS / 2])
}
