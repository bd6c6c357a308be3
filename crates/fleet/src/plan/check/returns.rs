//! Warns if a new deploy brings back a change that was rolled back.

use std::collections::{BTreeMap, BTreeSet};

use super::parts::Parts;
use crate::CommandError;
use crate::deploy::source::paths;
use crate::known::{Known, read_directory};
use quorate_base::ident::{HostName, ResourceId, shown};
use quorate_base::spec::Fields;
use quorate_base::store::Store;
use quorate_exchange::deploys::Directory;
use quorate_template::matching::ThisHost;

/// A rollback counts while its deploy is among this many of the newest ones.
const RECENT_DEPLOYS: usize = 10;
/// How many rolled-back deploys are compared. Each costs up to two expansions for every host.
const COMPARED_MAX: usize = 3;

type Resources<'p> = BTreeMap<&'p ResourceId, &'p Fields>;

/// A rolled-back deploy of one host, and the deploys to compare it with.
struct Comparison<'h> {
    host: &'h HostName,
    rolled_back: u64,
    earlier: Option<u64>,
    current: Option<u64>,
}

impl Comparison<'_> {
    fn deploys(&self) -> [Option<u64>; 3] {
        [self.earlier, Some(self.rolled_back), self.current]
    }
}

/// The warnings for giving the directory `new` to `hosts`, as lines for a terminal.
pub async fn returning_changes(
    store: &dyn Store,
    known: &Known,
    new: &Directory,
    hosts: &[HostName],
) -> Result<String, CommandError> {
    let comparisons = comparisons(known, hosts);
    if comparisons.is_empty() {
        return Ok(String::new());
    }
    let users = Vec::from_iter(BTreeSet::from_iter(comparisons.iter().map(|it| it.host)));
    let new = Parts::of(new.clone(), None, hosts, &users, known);
    let mut stored = BTreeMap::new();
    for id in BTreeSet::from_iter(comparisons.iter().flat_map(Comparison::deploys).flatten()) {
        if let Ok(directory) = read_directory(store, &known.deploys, id).await? {
            stored.insert(id, Parts::of(directory, None, hosts, &users, known));
        }
    }

    let mut returning: BTreeMap<u64, BTreeSet<String>> = BTreeMap::new();
    for comparison in &comparisons {
        let me = known.preview(comparison.host, |host| host.me.clone());
        let versions = comparison.deploys().map(|id| match id {
            Some(id) => resources(stored.get(&id)?, &me),
            None => Some(Resources::new()),
        });
        let [Some(earlier), Some(bad), Some(current)] = versions else { continue };
        let Some(new) = resources(&new, &me) else { continue };
        for id in earlier.keys().chain(bad.keys()) {
            if returns([&earlier, &bad, &current, &new].map(|all| all.get(id).copied())) {
                returning.entry(comparison.rolled_back).or_default().insert(id.to_string());
            }
        }
    }

    let mut warnings = String::new();
    for (id, resources) in returning {
        let back = known.deploys.get(id).and_then(|record| record.rolled_back.as_ref());
        warnings += &format!(
            "warning: this repeats a change of deploy {id}, which was rolled back by {}: {}\n",
            back.map(|back| shown(&back.by)).unwrap_or_default(),
            paths(&resources)
        );
    }
    Ok(warnings)
}

fn comparisons<'h>(known: &Known, hosts: &'h [HostName]) -> Vec<Comparison<'h>> {
    let recent = known.deploys.iter().rev().take(RECENT_DEPLOYS);
    let mut all = Vec::new();
    for (id, record) in recent.filter(|(_, it)| it.rolled_back.is_some()).take(COMPARED_MAX) {
        for host in hosts.iter().filter(|host| record.is_for(host)) {
            let earlier =
                known.deploys.active().rfind(|(other, it)| *other < id && it.is_for(host));
            all.push(Comparison {
                host,
                rolled_back: id,
                earlier: earlier.map(|(id, _)| id),
                current: known.deploys.of_host(host).map(|(id, _)| id),
            });
        }
    }
    all
}

/// The resources that a deploy gives to a host. `None` if its graph file has errors.
fn resources<'p>(parts: &'p Parts, me: &ThisHost) -> Option<Resources<'p>> {
    let Some(part) = parts.of_host(&me.host) else { return Some(Resources::new()) };
    let own = part.program.as_ref()?.resources.iter().filter(|spec| spec.exists_on(me));
    Some(own.map(|spec| (&spec.id, &spec.fields)).collect())
}

/// Whether a resource, or one of its fields, becomes again what the rolled-back deploy made of it.
/// The versions are those of the earlier, the rolled-back, the current and the new deploy.
fn returns(versions: [Option<&Fields>; 4]) -> bool {
    fn is_repeated<T: PartialEq>([earlier, bad, current, new]: [T; 4]) -> bool {
        new == bad && bad != earlier && bad != current
    }
    let [Some(earlier), Some(bad), Some(current), Some(new)] = versions else {
        return is_repeated(versions);
    };
    let mut names = earlier.keys().chain(bad.keys());
    names.any(|name| is_repeated([earlier, bad, current, new].map(|fields| fields.get(name))))
}
