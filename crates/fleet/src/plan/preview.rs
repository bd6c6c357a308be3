//! Computes what a deploy changes on each host, by comparing the host's graphs before and after the
//! deploy.
//!
//! The preview first computes the exports of all hosts, and then the resources that each host
//! collects. One pass is enough, because collected resources are never exported again. The preview
//! assumes that every resource succeeds.

mod failures;
mod losses;
mod mismatch;
mod moves;
mod primaries;
mod purge;
mod services;

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

pub use self::losses::RuleLosses;
pub use self::mismatch::Mismatch;
pub use self::moves::StrandedExports;
use self::purge::{Deleted, below_files, deleted};
use super::deadlock::{self, Deadlock};
use super::drain_traps;
use crate::rollout::steps::Changes;
use quorate_base::diag::Diagnostic;
use quorate_base::ident::{HostName, ResourceId};
use quorate_base::spec::{Fields, Value};
use quorate_engine::graph::{self, EdgeOrigin, EdgeSpec, Graph, Program, ResourceSpec};
use quorate_engine::undo::Coverage;
use quorate_exchange::deploys::destructive::{self, Inventory};
use quorate_exchange::deploys::directory::digest;
use quorate_exchange::desired::{self, Input, Overrides, Planner};
use quorate_exchange::exports::collector::outcome::KeptHosts;
use quorate_exchange::exports::collector::{GatherFailure, KnownExports};
use quorate_exchange::exports::publish::wanted::WantedExport;
use quorate_exchange::exports::roster::interest::Interest;
use quorate_exchange::exports::{Content, Export, Exports, OperatorSettings};
use quorate_kinds::builtin::file::{is_kept_by_once, template};
use quorate_kinds::kind;
use quorate_kinds::kind::{Origin, Vertex};
use quorate_template::CollectRule;
use quorate_template::matching::ThisHost;

/// After computing a host's old graph, the preview advances its clock by this much, and then
/// computes the new graph. One year is long enough for the timers of all collect rules to expire.
const LATER: Duration = Duration::from_secs(366 * 24 * 3600);
/// The maximum number of times that the preview advances its clock to skip a delay. Such delays
/// come from the `wait` setting of collect rules.
const WAITS_MAX: usize = 100;

/// The input of a preview: the export policy, the host labels, the exports, and each host's graph
/// file before and after the deploy.
#[derive(Clone, Debug, Default)]
pub struct Scene {
    /// The export policy and the host labels.
    pub site: Arc<OperatorSettings>,
    /// The policy and the labels before the change, if it gives the cluster others.
    pub earlier_site: Option<Arc<OperatorSettings>>,
    /// The exports that are published now. If a host is in [`Self::hosts`], the preview ignores
    /// that host's published exports. Instead, the preview computes them from the host's graph
    /// file.
    pub exports: Exports,
    /// For each host, its parsed graph file before and after the deploy.
    pub hosts: BTreeMap<HostName, Programs>,
    /// The deployed files that the graph files refer to, by the paths in their fields.
    pub inputs: Inputs,
    /// For each host that gets a site, what identifies the change of each resource.
    /// Only [`own_changes`] needs this.
    pub signatures: BTreeMap<HostName, BTreeMap<ResourceId, u64>>,
    /// The host that the change removes from the cluster, together with its exports.
    pub removed_host: Option<HostName>,
}

impl Scene {
    fn site_before(&self) -> &Arc<OperatorSettings> {
        self.earlier_site.as_ref().unwrap_or(&self.site)
    }
}

/// The contents of deployed files, by their absolute paths on a host.
pub type Inputs = BTreeMap<String, Vec<u8>>;

/// The parsed graph files of one host, before and after the deploy.
#[derive(Clone, Debug, Default)]
pub struct Programs {
    /// The parsed graph file that the host runs before the deploy.
    pub before: Arc<Program>,
    /// The parsed graph file that the host runs after the deploy.
    pub after: Arc<Program>,
}

/// A resource that differs between a host's old and new graph.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ResourceChange {
    /// The resource. For [`Difference::Deleted`], it may stand for a file in a copied directory.
    pub id: ResourceId,
    /// How the resource changes.
    pub what: Difference,
}

/// How a deploy changes one resource on a host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Difference {
    /// The host begins to manage the resource.
    Added {
        /// Whether the resource deletes all unmanaged files in its directory.
        purges: bool,
    },
    /// Each entry holds the name of a changed field, its old value and its new value. The list is
    /// empty if the only changes are in the meta parameters or in `recv`. For a deployed
    /// template, the values are the rendered texts.
    Changed(Vec<(String, Option<Value>, Option<Value>)>),
    /// Only the content differs, and `once` keeps that from an existing file.
    KeptByOnce,
    /// The host stops managing the resource, but does not remove it.
    Dropped,
    /// The host undoes the resource, or the parts of it that it no longer declares.
    Undone {
        /// Whether the resource itself stays.
        is_partial: bool,
    },
    /// After a rollback, the resource no longer declares a part, and the host leaves that part.
    PartLeft,
    /// The host removes the resource, because no host exports it any more.
    Removed,
    /// The host stops managing the file, and another resource then deletes it.
    Deleted {
        /// The resource that deletes the file.
        by: ResourceId,
        /// False if the file survives when a `source` on the host contains it.
        is_certain: bool,
    },
    /// The host stops managing the resource, but another resource manages the same object.
    Replaced(ResourceId),
    /// The resource has other declared edges that lead to it.
    Reordered,
    /// The resource gets a refresh if this other resource makes a change.
    Refreshed(ResourceId),
}

/// The effects of a deploy on one host.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HostPreview {
    /// The changes, sorted by resource.
    pub changes: Vec<ResourceChange>,
    /// What the host will fail to publish or to apply, each with the reason.
    pub problems: Vec<String>,
    /// The details of those problems that a `gather` template causes.
    pub gather_failures: Vec<GatherFailure>,
    /// The fields of each resource that the host begins to manage.
    pub added: Vec<(ResourceId, Fields)>,
    /// How many more exports and rules than before the host will not apply.
    pub new_holds: usize,
    /// Whether a rule with `block` will still wait for its `min`.
    pub is_blocked: bool,
    pub kept: KeptHosts,
}

/// What a host fails to publish or to apply.
#[derive(Default)]
struct Omitted {
    problems: Vec<String>,
    gather_failures: Vec<GatherFailure>,
    /// The number of exports and rules that it does not apply.
    held: usize,
    is_blocked: bool,
}

/// The effects on one host, or the errors that would make the host reject its graph file.
pub type HostChanges = Result<HostPreview, Vec<Diagnostic>>;

/// Computes how the deploy would change the resources of each host.
pub fn changes(scene: &Scene) -> BTreeMap<HostName, HostChanges> {
    let preview = Preview::of(scene);
    scene.hosts.keys().map(|host| (host.clone(), preview.changes(host))).collect()
}

/// Like [`changes`], but only finds errors and problems, which is faster.
pub fn problems(scene: &Scene) -> BTreeMap<HostName, HostChanges> {
    let preview = Preview::of(scene);
    scene.hosts.keys().map(|host| (host.clone(), preview.problems(host))).collect()
}

/// A scene with the exports of all its hosts. The hosts can then be previewed independently.
pub struct Preview<'s> {
    scene: &'s Scene,
    before: Vec<Arc<Export>>,
    after: Vec<Arc<Export>>,
    /// What people have withdrawn once the change is made. The guards need that.
    pub withdrawn: Arc<BTreeSet<String>>,
}

impl<'s> Preview<'s> {
    pub fn of(scene: &'s Scene) -> Self {
        let before = exports(scene, scene.site_before(), |programs| &programs.before);
        let mut after = exports(scene, &scene.site, |programs| &programs.after);
        after.retain(|export| Some(&export.address.from) != scene.removed_host.as_ref());
        Preview { scene, before, after, withdrawn: Arc::default() }
    }

    fn planner(&self) -> Planner {
        let mut planner = Planner::default();
        planner.set_withdrawn(self.withdrawn.clone());
        planner
    }

    /// Like [`changes`], for one host of the scene.
    pub fn changes(&self, host: &HostName) -> HostChanges {
        host_changes(self.planner(), self.scene, host, [&self.before, &self.after])
    }

    /// Like [`problems`], for one host of the scene.
    pub fn problems(&self, host: &HostName) -> HostChanges {
        let (planner, program) = (&mut Planner::default(), &self.scene.hosts[host].after);
        let new = settled(planner, self.scene, host, program, &self.after, Duration::ZERO);
        let (_, Omitted { problems, gather_failures, held, is_blocked }) = new?;
        let limits_drops = |rule: &CollectRule| match rule {
            CollectRule::Full(rule) => rule.expect.max_drop.is_some(),
            CollectRule::Mgmt { .. } => false,
        };
        // The result of a guard depends on what the host has collected before.
        if held > 0 || is_blocked || self.interest(host).rules().iter().any(limits_drops) {
            return Ok(HostPreview {
                changes: Vec::new(),
                added: Vec::new(),
                ..self.changes(host)?
            });
        }
        Ok(HostPreview { problems, gather_failures, ..HostPreview::default() })
    }

    /// The services, packages, users and keys that a host collects, before and after the deploy.
    pub fn collected_inventories(&self, host: &HostName) -> [Inventory; 2] {
        let Programs { before, after } = &self.scene.hosts[host];
        let mut planner = self.planner();
        let versions = [(before, &self.before, Duration::ZERO), (after, &self.after, LATER)];
        versions.map(|(program, exports, now)| {
            let mut inventory = Inventory::default();
            let may_harm = |rule: &CollectRule| destructive::kinds().any(|kind| rule.takes(kind));
            if program.collect.iter().any(may_harm)
                && let Ok((new, _)) = settled(&mut planner, self.scene, host, program, exports, now)
            {
                for vertex in new.vertices.values().filter(|it| it.origin != Origin::Local) {
                    inventory.add(&vertex.id, &vertex.fields);
                }
            }
            inventory
        })
    }

    /// The rules whose `block` could never end after the deploy.
    pub fn deadlocks(&self) -> Vec<Deadlock> {
        let Scene { hosts, site, exports, .. } = self.scene;
        let places = Vec::from_iter(hosts.keys().map(|host| this_host(site, host)));
        let programs = hosts.values().map(|programs| &*programs.after);
        deadlock::find(&Vec::from_iter(places.iter().zip(programs)), exports, site)
    }

    /// The warnings about rules that defeat a drain after the deploy.
    pub fn drain_traps(&self) -> Vec<(HostName, Diagnostic)> {
        let Scene { hosts, site, .. } = self.scene;
        let places = Vec::from_iter(hosts.keys().map(|host| this_host(site, host)));
        let programs = hosts.values().map(|programs| &programs.after);
        drain_traps::find(&Vec::from_iter(places.iter().zip(programs)), site)
    }

    /// The exports that the hosts of the scene declare after the deploy.
    pub fn exported(&self) -> impl Iterator<Item = &quorate_exchange::exports::Address> {
        let all = self.after.iter().map(|export| &export.address);
        all.filter(|address| self.scene.hosts.contains_key(&address.from))
    }

    /// The rules that a host has after the deploy.
    pub fn interest(&self, host: &HostName) -> Interest {
        Interest::of(&self.scene.hosts[host].after.collect, this_host(&self.scene.site, host))
    }
}

/// Returns the changes that each host tries by switching to the deploy: those of its resources and
/// of its exports. Changes that only follow from the exports of other hosts are left out.
pub fn own_changes(scene: &Scene) -> BTreeMap<HostName, Changes> {
    let after = exports(scene, &scene.site, |one| &one.after);
    let own = |(host, programs): (&HostName, &Programs)| {
        let preview =
            host_changes(Planner::default(), scene, host, [&after, &after]).unwrap_or_default();
        let me = this_host(&scene.site, host);
        let [old, new] = [&programs.before, &programs.after].map(|program| {
            let here = program.resources.iter().filter(|spec| spec.exists_on(&me));
            here.map(|spec| (&spec.id, spec)).collect::<BTreeMap<_, _>>()
        });
        // A rendered template differs between hosts. So a change is identified by its declaration,
        // and each branch of the template counts as a change of its own.
        let signatures = scene.signatures.get(host);
        let resources = preview.changes.iter().flat_map(|ResourceChange { id, what }| {
            if let Some(signatures) = signatures {
                return vec![format!(
                    "{:?} {}",
                    std::mem::discriminant(what),
                    signed(signatures, id)
                )];
            }
            let Some(ResourceSpec { fields, meta, receives, .. }) = new.get(id) else {
                return vec![format!("{id} {what:?}")];
            };
            let (kind, receives) = (std::mem::discriminant(what), receives.keys());
            let change = format!("{id} {kind:?} {:?} {meta:?} {receives:?}", values(fields));
            let text = match fields.get("template") {
                _ if !matches!(what, Difference::Added { .. } | Difference::Changed(_)) => None,
                Some(Value::Str(path)) => scene.inputs.get(path),
                _ => None,
            };
            let branches = text.into_iter().flat_map(|text| template::branches(text, &me));
            branches.chain([String::new()]).map(|branch| format!("{change} {branch}")).collect()
        });
        let exported = |specs: &BTreeMap<&ResourceId, &ResourceSpec>| -> BTreeSet<_> {
            let text = |spec: &&ResourceSpec| {
                let terms = &spec.export.as_ref()?.terms;
                Some((spec.id.clone(), format!("{} {:?} {terms:?}", spec.id, values(&spec.fields))))
            };
            specs.values().filter_map(text).collect()
        };
        let exports = (&exported(&old) ^ &exported(&new)).into_iter().map(|(id, text)| {
            signatures.map_or(text, |signatures| format!("export {}", signed(signatures, &id)))
        });
        (host.clone(), resources.chain(exports).map(|text| digest(text.as_bytes())).collect())
    };
    scene.hosts.iter().map(own).collect()
}

/// Identifies the change of a resource in a site. The name can differ between hosts, so a resource
/// without a declaration counts only by its kind.
fn signed(signatures: &BTreeMap<ResourceId, u64>, id: &ResourceId) -> String {
    format!("{} {:?}", id.kind(), signatures.get(id))
}

fn values(fields: &Fields) -> Vec<(&str, &Value)> {
    fields.iter().collect()
}

fn this_host(site: &OperatorSettings, host: &HostName) -> ThisHost {
    ThisHost { labels: site.labels(host), ..ThisHost::new(host.clone()) }
}

/// Returns the exports of all hosts, either before or after the deploy. The closure `program`
/// selects the old or the new graph file of each host.
fn exports(
    scene: &Scene,
    site: &OperatorSettings,
    program: impl Fn(&Programs) -> &Arc<Program>,
) -> Vec<Arc<Export>> {
    let others = scene.exports.iter().filter(|one| !scene.hosts.contains_key(&one.address.from));
    let mut all: BTreeMap<_, _> =
        others.map(|one| (one.address.clone(), Arc::clone(one))).collect();
    for (host, programs) in &scene.hosts {
        let me = this_host(site, host);
        let own = desired::exports(program(programs), &me, &site.policy);
        for WantedExport { channel, kind, name, fields, labels, to, problem, .. } in own {
            if problem.is_some() || site.is_decommissioned(host) {
                continue;
            }
            let address =
                quorate_exchange::exports::Address { channel, kind, from: host.clone(), name };
            // Treat this simulated export as authenticated. An export counts as authenticated if it
            // was written after etcd authentication was enabled. The check compares revisions, so
            // use the highest possible revision.
            let (content, revision) = (Content::Fields(fields), i64::MAX);
            let export = Export { address: address.clone(), content, revision, labels, to };
            all.insert(address, Arc::new(export));
        }
    }
    for address in primaries::unpublished_exports(scene, site, |programs| program(programs)) {
        all.remove(&address);
    }
    all.into_values().collect()
}

fn host_changes(
    mut planner: Planner,
    scene: &Scene,
    host: &HostName,
    [before, after]: [&[Arc<Export>]; 2],
) -> HostChanges {
    let programs = &scene.hosts[host];
    // If the old graph file has errors, the host never ran it. Use an empty graph as the old graph
    // in that case.
    let compile_old = |planner: &mut Planner| {
        settled(planner, scene, host, &programs.before, before, Duration::ZERO).unwrap_or_default()
    };
    // Only collect rules make the new graph depend on the old one.
    let collects = !(programs.before.collect.is_empty() && programs.after.collect.is_empty());
    let (old, earlier) = collects.then(|| compile_old(&mut planner)).unzip();
    let (new, Omitted { mut problems, gather_failures, held, is_blocked }) =
        settled(&mut planner, scene, host, &programs.after, after, LATER)?;
    let old = old.or_else(|| graph::amend(&new, &edited(programs)?));
    let old = old.unwrap_or_else(|| compile_old(&mut Planner::default()).0);
    problems.extend(below_files(&new));
    let removed: BTreeSet<&ResourceId> =
        planner.collected().iter().filter(|one| one.gone).map(|one| &one.id).collect();
    let me = this_host(&scene.site, host);
    let added = new.vertices.values().filter(|vertex| !old.vertices.contains_key(&vertex.id));
    let added = added.map(|vertex| (vertex.id.clone(), vertex.fields.clone())).collect();
    let changes = differences([&old, &new], &removed, &me, &scene.inputs);
    let new_holds = held.saturating_sub(earlier.unwrap_or_default().held);
    Ok(HostPreview {
        changes,
        problems,
        gather_failures,
        added,
        new_holds,
        is_blocked,
        kept: planner.kept_hosts().clone(),
    })
}

/// The old versions of the resources that differ, if both programs have the same resources and
/// edges. The old graph can then be made from the new one, which is faster than compiling it.
fn edited(Programs { before, after }: &Programs) -> Option<Vec<ResourceSpec>> {
    let is_same_edge = |(old, new): (&EdgeSpec, &EdgeSpec)| {
        (&old.from, &old.to, old.notify, &old.name) == (&new.from, &new.to, new.notify, &new.name)
    };
    let is_same_resource = |(old, new): (&ResourceSpec, &ResourceSpec)| {
        (&old.id, &old.export) == (&new.id, &new.export)
            && old.hosts.is_none()
            && new.hosts.is_none()
    };
    let pairs = || before.resources.iter().zip(&after.resources);
    let is_alike = before.resources.len() == after.resources.len()
        && before.edges.len() == after.edges.len()
        && pairs().all(is_same_resource)
        && before.edges.iter().zip(&after.edges).all(is_same_edge);
    let differing = pairs().filter(|(old, new)| {
        (&old.fields, &old.meta, &old.receives) != (&new.fields, &new.meta, &new.receives)
    });
    is_alike.then(|| differing.map(|(old, _)| old.clone()).collect())
}

/// Computes the host's graph from its graph file and from `exports`, and the problems with exports.
/// A collect rule with `wait` applies changed exports only after a delay. The function advances the
/// simulated clock until that delay is over.
fn settled(
    planner: &mut Planner,
    scene: &Scene,
    host: &HostName,
    program: &Arc<Program>,
    exports: &[Arc<Export>],
    mut now: Duration,
) -> Result<(Arc<Graph>, Omitted), Vec<Diagnostic>> {
    let me = this_host(&scene.site, host);
    let (site, overrides) = (&scene.site, &Overrides::default());
    let known = KnownExports { is_complete: true, was_complete: true };
    // A preview plans each of its programs at another time.
    let version = now.as_secs();
    let input =
        Input { program, version, me: &me, operator_settings: site, exports, known, overrides };
    let mut plan = planner.step(now, input)?;
    for _ in 0..WAITS_MAX {
        let Some(next) = planner.next_step_at().filter(|_| planner.is_waiting()) else { break };
        now = next.max(now);
        plan = planner.step(now, input)?;
    }
    let own = desired::exports(program, &me, &site.policy).into_iter();
    let collected = plan.messages.into_iter().filter(|_| plan.problems.count > 0);
    let problems = own.filter_map(|export| export.problem).chain(collected).collect();
    let held = plan.problems.count.saturating_sub(plan.problems.template_failures.len());
    let is_blocked = plan.rules.iter().any(|place| place.wait.is_some());
    let gather_failures = plan.problems.gather_failures;
    Ok((plan.graph, Omitted { problems, gather_failures, held, is_blocked }))
}

fn differences(
    [old, new]: [&Graph; 2],
    removed: &BTreeSet<&ResourceId>,
    me: &ThisHost,
    inputs: &Inputs,
) -> Vec<ResourceChange> {
    let Deleted { mut fates, copied } = deleted(old, new, inputs);
    let ids: BTreeSet<&ResourceId> = old.vertices.keys().chain(new.vertices.keys()).collect();
    let reordered = reordered(old, new);
    let coverage = LazyCell::new(|| Coverage::of_graph(new));
    let mut what = |id: &ResourceId| match (old.vertices.get(id), new.vertices.get(id)) {
        (Some(_), _) if removed.contains(id) => Some(Difference::Removed),
        (None, Some(new)) => {
            Some(Difference::Added { purges: new.resource.depends_on_managed_paths() })
        }
        (Some(old), None) => Some(fates.remove(id).unwrap_or_else(|| {
            let successor = coverage.successor(id, &old.fields).cloned();
            successor.map_or(Difference::Dropped, Difference::Replaced)
        })),
        (Some(old), Some(new)) => (!Arc::ptr_eq(old, new))
            .then(|| changed(old, new, me, inputs))
            .flatten()
            .or_else(|| reordered.contains(id).then_some(Difference::Reordered)),
        (None, None) => None,
    };
    let change = |id: &ResourceId| Some(ResourceChange { id: id.clone(), what: what(id)? });
    let mut changes: Vec<ResourceChange> = ids.into_iter().filter_map(change).collect();
    changes.extend(copied);
    changes.extend(refreshes(old, new, &changes));
    changes.retain(|change| change.id.kind() != quorate_kinds::kind::VALIDATE);
    changes.sort_by(|a, b| a.id.cmp(&b.id));
    changes
}

/// The targets of the declared edges that only one graph has, between resources that both have.
fn reordered<'g>(old: &'g Graph, new: &'g Graph) -> BTreeSet<&'g ResourceId> {
    if old.edges == new.edges {
        return BTreeSet::new();
    }
    let only_in = |(one, other): (&'g Graph, &'g Graph)| {
        let edges = one.edges.iter().filter(move |(ends @ (from, _), edge)| {
            edge.origin == EdgeOrigin::Declared
                && other.vertices.contains_key(from)
                && other.edges.get(ends).is_none_or(|same| same.notify != edge.notify)
        });
        edges.map(|((_, to), _)| to)
    };
    [(old, new), (new, old)].into_iter().flat_map(only_in).collect()
}

/// Whether `new` only gives `old` another name, so that it finds nothing to change.
fn is_renamed(old: &Vertex, new: &Vertex) -> bool {
    // The name is the default of these fields, and the claims show what they come to.
    const NAMING: [&str; 3] = ["path", "file", "key"];
    let kind = old.id.kind();
    let claims = |it: &Vertex| kind::find_undo(kind).map(|undo| undo.claims(&it.id, &it.fields));
    let mut names = old.fields.keys().chain(new.fields.keys());
    matches!(kind, "file" | "line" | "setting")
        && kind == new.id.kind()
        && (&old.meta, &old.receives) == (&new.meta, &new.receives)
        && names.all(|name| NAMING.contains(&name) || old.fields.get(name) == new.fields.get(name))
        && claims(old) == claims(new)
}

/// Follows the `notify` edges from each resource that may make a change.
fn refreshes(old: &Graph, new: &Graph, changes: &[ResourceChange]) -> Vec<ResourceChange> {
    let mut notified: BTreeMap<&ResourceId, Vec<&ResourceId>> = BTreeMap::new();
    for ((from, to), _) in new.edges.iter().filter(|(_, edge)| edge.notify) {
        notified.entry(from).or_default().push(to);
    }
    let is_dry = |graph: &Graph, id| graph.vertices.get(id).is_some_and(|vertex| vertex.meta.noop);
    let mut renamed = BTreeSet::new();
    for ResourceChange { id, what } in changes {
        if let Difference::Replaced(by) = what
            && let Some((old, new)) = old.vertices.get(id).zip(new.vertices.get(by))
            && is_renamed(old, new)
        {
            renamed.insert(by);
        }
    }

    let mut open: Vec<&ResourceId> = (changes.iter())
        .filter_map(|ResourceChange { id, what }| match what {
            Difference::Changed(fields) if fields.is_empty() && !is_dry(old, id) => None,
            Difference::Added { .. } if renamed.contains(id) => None,
            Difference::Added { .. } | Difference::Changed(_) | Difference::Removed => Some(id),
            Difference::Deleted { by, .. } => Some(by),
            Difference::Dropped | Difference::Replaced(_) => None,
            Difference::Undone { .. } | Difference::PartLeft => None,
            Difference::Reordered | Difference::Refreshed(_) | Difference::KeptByOnce => None,
        })
        .rev()
        .collect();
    let mut causes: BTreeMap<&ResourceId, &ResourceId> = BTreeMap::new();
    while let Some(from) = open.pop() {
        for to in notified.remove(from).filter(|_| !is_dry(new, from)).unwrap_or_default() {
            causes.entry(to).or_insert(from);
            open.push(to);
        }
    }
    let refresh = |(id, cause): (&ResourceId, &ResourceId)| ResourceChange {
        id: id.clone(),
        what: Difference::Refreshed(cause.clone()),
    };
    causes.into_iter().map(refresh).collect()
}

fn changed(old: &Vertex, new: &Vertex, me: &ThisHost, inputs: &Inputs) -> Option<Difference> {
    let names: BTreeSet<&str> = old.fields.keys().chain(new.fields.keys()).collect();
    // An edit of a template changes only the hosts for which its result differs.
    let rendered = |name: &str, value: &Value| match value {
        Value::Str(path) if name == "template" => {
            template::fill(inputs.get(path)?, &me.host, Some(&me.labels)).ok().map(Value::Str)
        }
        _ => None,
    };
    let field = |name: &str| {
        let values = [old.fields.get(name), new.fields.get(name)];
        let differs = values[0] != values[1];
        let result = |value: &Value| rendered(name, value).unwrap_or_else(|| value.clone());
        let [old, new] = differs.then(|| values.map(|value| value.map(result)))?;
        (old != new).then(|| (name.to_owned(), old, new))
    };
    let all = names.into_iter().filter_map(field);
    let (kept, fields): (Vec<_>, Vec<_>) =
        all.partition(|(name, ..)| is_kept_by_once(&new.fields, name));
    let same = old.meta == new.meta && old.receives == new.receives;
    if fields.is_empty() && same {
        return (!kept.is_empty()).then_some(Difference::KeptByOnce);
    }
    Some(Difference::Changed(fields))
}

#[cfg(test)]
mod random;

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_site::yaml;

    pub(super) fn host(name: &str) -> HostName {
        HostName::parse(name).unwrap()
    }

    fn program(resources: &str) -> Arc<Program> {
        let (program, found) = yaml::parse(&format!("graph: g\n{resources}"));
        Arc::new(program.unwrap_or_else(|| panic!("{found:?}")))
    }

    pub(super) fn scene(hosts: &[(&str, &str, &str)]) -> Scene {
        let one = |(name, before, after): &(&str, &str, &str)| {
            (host(name), Programs { before: program(before), after: program(after) })
        };
        let site = Arc::new(OperatorSettings { complete: true, ..OperatorSettings::default() });
        Scene { site, hosts: hosts.iter().map(one).collect(), ..Scene::default() }
    }

    /// Formats each resource change on the host `name` as one line, such as `+ file[a]` for an
    /// added resource or `~ file[a] mode` for a changed field.
    fn shown(changes: &BTreeMap<HostName, HostChanges>, name: &str) -> Vec<String> {
        let one = |change: &ResourceChange| match &change.what {
            Difference::Added { .. } => format!("+ {}", change.id),
            Difference::Deleted { by, .. } => format!("x {} by {by}", change.id),
            Difference::Replaced(by) => format!("- {} for {by}", change.id),
            Difference::Refreshed(by) => format!("! {} by {by}", change.id),
            Difference::Reordered => format!("> {}", change.id),
            Difference::KeptByOnce => format!("= {}", change.id),
            Difference::Dropped | Difference::PartLeft => format!("- {}", change.id),
            Difference::Removed | Difference::Undone { .. } => format!("x {}", change.id),
            Difference::Changed(fields) => {
                let fields: Vec<&str> = fields.iter().map(|(name, ..)| name.as_str()).collect();
                format!("~ {} {}", change.id, fields.join(" "))
            }
        };
        changes[&host(name)].as_ref().unwrap().changes.iter().map(one).collect()
    }

    const COLLECT: &str = "collect:\n- rule: r\n  kind: file\n  into: /srv/\n  gone: remove\n  \
                           allow: [remove]\n";

    #[test]
    fn dropped_export_changes_the_collecting_host() {
        let export = "resources:\n  file:\n  - name: \"@@web\"\n    content: x\n";
        let all = changes(&scene(&[("h1", export, ""), ("h2", COLLECT, COLLECT)]));
        assert_eq!(shown(&all, "h1"), Vec::<String>::new());
        assert_eq!(shown(&all, "h2"), ["x file[web]"]);
    }

    #[test]
    fn each_host_has_its_own_changes() {
        let before = "resources:\n  file:\n  - name: /a\n    content: x\n  - name: /b\n    \
                      content: x\n    hosts: [h2]\n";
        let after = "resources:\n  file:\n  - name: /a\n    content: y\n  - name: /c\n    \
                     content: x\n    hosts: [h2]\n";
        let all = changes(&scene(&[("h1", before, after), ("h2", before, after)]));
        assert_eq!(shown(&all, "h1"), ["~ file[/a] content"]);
        assert_eq!(shown(&all, "h2"), ["~ file[/a] content", "- file[/b]", "+ file[/c]"]);
    }

    #[test]
    fn dropped_file_is_deleted_only_below_a_purge_or_a_removal() {
        let before = "resources: {file: [{name: /d/e/a, content: x}]}";
        for (after, wanted) in [
            ("{name: /d/, recurse: true, purge: true}", "x file[/d/e/a] by file[/d/]"),
            ("{name: /d/, recurse: true, state: absent}", "x file[/d/e/a] by file[/d/]"),
            ("{name: b, path: /d/e/a, state: absent}", "x file[/d/e/a] by file[b]"),
            ("{name: b, path: /d/e/a, content: y}", "- file[/d/e/a] for file[b]"),
            ("{name: /d/, recurse: true, purge: true, meta: {noop: true}}", "- file[/d/e/a]"),
            ("{name: /d/f/, recurse: true, purge: true}", "- file[/d/e/a]"),
        ] {
            let after = format!("resources: {{file: [{after}]}}");
            let found = shown(&changes(&scene(&[("h1", before, &after)])), "h1");
            assert!(found.contains(&wanted.to_owned()), "{after}: {found:?}");
        }
    }

    #[test]
    fn refreshes_follow_changes_along_notify_edges() {
        let graph = |content: &str| {
            format!(
                "resources:\n  file: [{{name: /a, content: {content}}}]\n  noop: [{{name: b}}, \
                 {{name: c}}, {{name: d}}]\nedges:\n- {{from: {{kind: file, name: /a}}, to: \
                 {{kind: noop, name: b}}, notify: true}}\n- {{from: {{kind: noop, name: b}}, to: \
                 {{kind: noop, name: c}}, notify: true}}\n- {{from: {{kind: file, name: /a}}, to: \
                 {{kind: noop, name: d}}}}\n"
            )
        };
        let all = changes(&scene(&[("h1", &graph("x"), &graph("y"))]));
        let wanted = ["~ file[/a] content", "! noop[b] by file[/a]", "! noop[c] by noop[b]"];
        assert_eq!(shown(&all, "h1"), wanted);
    }

    #[test]
    fn renamed_setting_refreshes_only_with_another_value() {
        let graph = |name: &str, fields: &str| {
            format!(
                "resources: {{setting: [{{name: {name}, file: /a.ini, {fields}}}], \
                 noop: [{{name: n}}]}}\nedges: [{{from: {{kind: setting, name: {name}}}, \
                 to: {{kind: noop, name: n}}, notify: true}}]"
            )
        };
        let plan = |fields| {
            shown(&changes(&scene(&[("h1", &graph("a", "value: 5"), &graph("b", fields))])), "h1")
        };
        let all = ["! noop[n] by setting[b]", "- setting[a] for setting[b]", "+ setting[b]"];
        assert_eq!(plan("key: a, value: 5"), all[1..]);
        assert_eq!(plan("key: a, value: 6"), all);
        assert_eq!(plan("value: 5"), [all[0], "- setting[a]", all[2]]);
    }

    #[test]
    fn failure_is_related_before_and_after_a_change() {
        let graph = |cmd: &str| {
            let edges = ["ab", "bc", "cd", "ed"].map(|ends| {
                let (from, to) = ends.split_at(1);
                format!("{{from: {{kind: exec, name: {from}}}, to: {{kind: exec, name: {to}}}}}")
            });
            let others =
                ["a", "c", "d", "e", "f"].map(|name| format!("{{name: {name}}}")).join(",");
            let edges = edges.join(",");
            format!("resources: {{exec: [{{name: b, cmd: {cmd}}}, {others}]}}\nedges: [{edges}]")
        };
        let scene = scene(&[("h1", &graph("old"), &graph("new"))]);
        let failed = ["a", "b", "d", "e", "f", "unknown"].map(|name| format!("exec[{name}]"));
        assert_eq!(Preview::of(&scene).unrelated(&host("h1"), &failed), ["exec[e]", "exec[f]"]);
    }

    #[test]
    fn own_changes_skip_equal_renderings_and_the_exports_of_others() {
        let file = |name| format!("resources: {{file: [{{name: /a, template: /{name}}}]}}");
        let (old, new) = (file("old"), file("new"));
        let export = "resources: {file: [{name: '@@web', content: x}]}";
        let hosts = [("h1", &*old, &*new), ("h2", &old, &new), ("h3", "", export)];
        let mut scene = scene(&[&hosts[..], &[("h4", COLLECT, COLLECT)]].concat());
        scene.inputs.insert("/old".to_owned(), b"a".to_vec());
        scene.inputs.insert("/new".to_owned(), b"a{{ 'b' if me.host == 'h2' }}".to_vec());
        let counts: Vec<usize> = own_changes(&scene).values().map(BTreeSet::len).collect();
        assert_eq!(counts, [0, 2, 1, 0]);
    }

    #[test]
    fn export_that_cannot_be_published_is_a_problem() {
        let export = "resources: {kv: [{name: a, export: {set: {value: '{{ me.labels.ip }}'}}}]}";
        let found = problems(&scene(&[("h1", "", export)])).remove(&host("h1")).unwrap().unwrap();
        assert_eq!(found.problems, ["XE01 kv[a] is not published: me.labels.ip is undefined"]);
    }

    #[test]
    fn mistake_for_one_host_is_found() {
        let twice = "resources:\n  noop:\n  - name: a\n    hosts: [h1, h2]\n  - name: a\n    \
                     hosts: [h2]\n";
        let all = changes(&scene(&[("h1", "", twice), ("h2", "", twice)]));
        assert_eq!(shown(&all, "h1"), ["+ noop[a]"]);
        let found = all[&host("h2")].as_ref().unwrap_err();
        assert!(found[0].message.contains("declared twice"), "{found:?}");
    }
}
