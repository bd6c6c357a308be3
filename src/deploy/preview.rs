//! Computes what a deploy changes on each host, by comparing the host's graphs before and after the
//! deploy.
//!
//! The preview first computes the exports of all hosts, and then the resources that each host
//! collects. One pass is enough, because collected resources are never exported again. The preview
//! assumes that every resource succeeds.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use crate::diag::Diagnostic;
use crate::exchange::collector::KnownExports;
use crate::exchange::publish::plan::WantedExport;
use crate::exchange::{Content, Export, Exports, Site};
use crate::graph::{Graph, Program, Vertex};
use crate::ident::{HostName, ResourceId};
use crate::matching::ThisHost;
use crate::planner::{self, Input, Overrides, Planner};
use crate::spec::Value;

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
    pub site: Arc<Site>,
    /// The exports that are published now. If a host is in [`Self::hosts`], the preview ignores
    /// that host's published exports. Instead, the preview computes them from the host's graph
    /// file.
    pub exports: Exports,
    /// For each host, its parsed graph file before and after the deploy.
    pub hosts: BTreeMap<HostName, Programs>,
}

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
    /// The resource.
    pub id: ResourceId,
    /// How the resource changes.
    pub what: Difference,
}

/// How a deploy changes one resource on a host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Difference {
    /// The host begins to manage the resource.
    Added,
    /// Each entry holds the name of a changed field, its old value and its new value. The list is
    /// empty if the only changes are in the meta parameters or in `recv`.
    Changed(Vec<(String, Option<Value>, Option<Value>)>),
    /// The host stops managing the resource, but does not remove it.
    Dropped,
    /// The host removes the resource, because no host exports it any more.
    Removed,
}

/// The changes on one host, or the errors that would make the host reject its graph file.
pub type HostChanges = Result<Vec<ResourceChange>, Vec<Diagnostic>>;

/// Computes how the deploy would change the resources of each host.
pub fn changes(scene: &Scene) -> BTreeMap<HostName, HostChanges> {
    let before = exports(scene, |one| &one.before);
    let after = exports(scene, |one| &one.after);
    let one = |(host, programs): (&HostName, &Programs)| {
        (host.clone(), host_changes(scene, host, programs, [&before, &after]))
    };
    scene.hosts.iter().map(one).collect()
}

/// The graph that each host runs after the deploy, or the errors in the host's graph file.
pub fn graphs(scene: &Scene) -> BTreeMap<HostName, Result<Arc<Graph>, Vec<Diagnostic>>> {
    let after = exports(scene, |one| &one.after);
    let one = |(host, programs): (&HostName, &Programs)| {
        let planner = &mut Planner::default();
        (host.clone(), settled(planner, scene, host, &programs.after, &after, Duration::ZERO))
    };
    scene.hosts.iter().map(one).collect()
}

fn this_host(site: &Site, host: &HostName) -> ThisHost {
    ThisHost { labels: site.labels(host), ..ThisHost::new(host.clone()) }
}

/// Returns the exports of all hosts, either before or after the deploy. The closure `program`
/// selects the old or the new graph file of each host.
fn exports(scene: &Scene, program: impl Fn(&Programs) -> &Arc<Program>) -> Vec<Arc<Export>> {
    let others = scene.exports.iter().filter(|one| !scene.hosts.contains_key(&one.address.from));
    let mut all: BTreeMap<_, _> =
        others.map(|one| (one.address.clone(), Arc::clone(one))).collect();
    for (host, programs) in &scene.hosts {
        let me = this_host(&scene.site, host);
        let own = planner::exports(program(programs), &me, &scene.site.policy);
        for WantedExport { channel, kind, name, fields, labels, to, problem, .. } in own {
            if problem.is_some() || scene.site.is_decommissioned(host) {
                continue;
            }
            let address = crate::exchange::Address { channel, kind, from: host.clone(), name };
            // Treat this simulated export as authenticated. An export counts as authenticated if it
            // was written after etcd authentication was enabled. The check compares revisions, so
            // use the highest possible revision.
            let (content, revision) = (Content::Fields(fields), i64::MAX);
            let export = Export { address: address.clone(), content, revision, labels, to };
            all.insert(address, Arc::new(export));
        }
    }
    all.into_values().collect()
}

fn host_changes(
    scene: &Scene,
    host: &HostName,
    programs: &Programs,
    [before, after]: [&[Arc<Export>]; 2],
) -> HostChanges {
    let mut planner = Planner::default();
    // If the old graph file has errors, the host never ran it. Use an empty graph as the old graph
    // in that case.
    let old = settled(&mut planner, scene, host, &programs.before, before, Duration::ZERO);
    let old = old.unwrap_or_default();
    let new = settled(&mut planner, scene, host, &programs.after, after, LATER)?;
    let removed: BTreeSet<&ResourceId> =
        planner.collected().iter().filter(|one| one.gone).map(|one| &one.id).collect();
    Ok(differences(&old, &new, &removed))
}

/// Computes the host's graph from its graph file and from `exports`. A collect rule with `wait`
/// applies changed exports only after a delay. The function advances the simulated clock until that
/// delay is over.
fn settled(
    planner: &mut Planner,
    scene: &Scene,
    host: &HostName,
    program: &Arc<Program>,
    exports: &[Arc<Export>],
    mut now: Duration,
) -> Result<Arc<Graph>, Vec<Diagnostic>> {
    let me = this_host(&scene.site, host);
    let (site, overrides) = (&scene.site, &Overrides::default());
    let known = KnownExports { now: true, once: true };
    let input = Input { program, me: &me, site, exports, known, overrides };
    let mut graph = planner.step(now, input)?.graph;
    for _ in 0..WAITS_MAX {
        let Some(next) = planner.next_look().filter(|_| planner.is_waiting()) else { break };
        now = next.max(now);
        graph = planner.step(now, input)?.graph;
    }
    Ok(graph)
}

fn differences(old: &Graph, new: &Graph, removed: &BTreeSet<&ResourceId>) -> Vec<ResourceChange> {
    let ids: BTreeSet<&ResourceId> = old.vertices.keys().chain(new.vertices.keys()).collect();
    let what = |id: &ResourceId| match (old.vertices.get(id), new.vertices.get(id)) {
        (Some(_), _) if removed.contains(id) => Some(Difference::Removed),
        (None, Some(_)) => Some(Difference::Added),
        (Some(_), None) => Some(Difference::Dropped),
        (Some(old), Some(new)) => changed(old, new),
        (None, None) => None,
    };
    let change = |id: &ResourceId| Some(ResourceChange { id: id.clone(), what: what(id)? });
    ids.into_iter().filter_map(change).collect()
}

fn changed(old: &Vertex, new: &Vertex) -> Option<Difference> {
    let names: BTreeSet<&str> = old.fields.keys().chain(new.fields.keys()).collect();
    let field = |name: &str| {
        let (old, new) = (old.fields.get(name), new.fields.get(name));
        (old != new).then(|| (name.to_owned(), old.cloned(), new.cloned()))
    };
    let fields: Vec<_> = names.into_iter().filter_map(field).collect();
    let same = old.meta == new.meta && old.receives == new.receives;
    (!fields.is_empty() || !same).then_some(Difference::Changed(fields))
}

#[cfg(test)]
mod random;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::yaml;

    fn host(name: &str) -> HostName {
        HostName::parse(name).unwrap()
    }

    fn program(resources: &str) -> Arc<Program> {
        let (program, found) = yaml::parse(&format!("graph: g\n{resources}"));
        Arc::new(program.unwrap_or_else(|| panic!("{found:?}")))
    }

    fn scene(hosts: &[(&str, &str, &str)]) -> Scene {
        let one = |(name, before, after): &(&str, &str, &str)| {
            (host(name), Programs { before: program(before), after: program(after) })
        };
        let site = Arc::new(Site { complete: true, ..Site::default() });
        Scene { site, hosts: hosts.iter().map(one).collect(), ..Scene::default() }
    }

    /// Formats each resource change on the host `name` as one line, such as `+ file[a]` for an
    /// added resource or `~ file[a] mode` for a changed field.
    fn shown(changes: &BTreeMap<HostName, HostChanges>, name: &str) -> Vec<String> {
        let one = |change: &ResourceChange| match &change.what {
            Difference::Added => format!("+ {}", change.id),
            Difference::Dropped => format!("- {}", change.id),
            Difference::Removed => format!("x {}", change.id),
            Difference::Changed(fields) => {
                let fields: Vec<&str> = fields.iter().map(|(name, ..)| name.as_str()).collect();
                format!("~ {} {}", change.id, fields.join(" "))
            }
        };
        changes[&host(name)].as_ref().unwrap().iter().map(one).collect()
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
    fn mistake_for_one_host_is_found() {
        let twice = "resources:\n  noop:\n  - name: a\n    hosts: [h1, h2]\n  - name: a\n    \
                     hosts: [h2]\n";
        let all = changes(&scene(&[("h1", "", twice), ("h2", "", twice)]));
        assert_eq!(shown(&all, "h1"), ["+ noop[a]"]);
        let found = all[&host("h2")].as_ref().unwrap_err();
        assert!(found[0].message.contains("declared twice"), "{found:?}");
    }
}
