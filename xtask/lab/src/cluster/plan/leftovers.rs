//! Finds leftovers: containers, networks and volumes that a killed command has left behind. They
//! can be removed without asking the user.

use std::time::Duration;

use super::labels::{Lease, Owner};
use super::{Listed, labels};
use crate::engine::Labels;

/// The age at which a temporary or unfinished cluster counts as a leftover. Normally, the toolkit
/// checks whether the process that created the cluster is still running. The age is the fallback
/// when that check is impossible.
pub(crate) const OLDER_THAN: Duration = Duration::from_secs(3600);

/// Whether the process that created an object is still running.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Owned {
    /// The owning process is running.
    Alive,
    /// The owning process has ended.
    Dead,
    /// The owning process was started in another boot or another PID namespace, so the toolkit
    /// cannot check it.
    Elsewhere,
}

/// The names of the clusters that `gc` may remove. A cluster is removed as a whole, so all of its
/// objects must qualify; see [`left_over`].
pub(crate) fn leftovers(
    listed: &Listed,
    now: u64,
    older_than: Duration,
    owned: &impl Fn(&Owner) -> Owned,
) -> Vec<String> {
    let left = |name: &String| left_over(&listed.of(name), now, older_than, owned);
    listed.clusters().into_iter().filter(left).collect()
}

/// Whether `gc` may remove a cluster as abandoned. `ours` lists the cluster's containers, networks
/// and volumes. `gc` never removes a user's cluster ([`Lease::Keep`]) once `up` has finished
/// creating it.
pub(crate) fn left_over(
    ours: &Listed,
    now: u64,
    older_than: Duration,
    owned: &impl Fn(&Owner) -> Owned,
) -> bool {
    // The volumes that hold the nodes' state never count as leftovers.
    let ours = ours.without_state();
    let all: Vec<&Labels> = (ours.containers.iter().map(|c| &c.labels))
        .chain(ours.networks.iter().map(|n| &n.labels))
        .chain(ours.volumes.iter().map(|v| &v.labels))
        .collect();
    if all.is_empty() {
        return false;
    }
    let kept = all.iter().any(|labels| labels::get(labels, labels::LEASE) != Lease::Book.as_str());
    if kept && ours.finished() {
        return false;
    }
    let may_go = |labels: &&Labels| {
        let owner = Owner::from_label(labels::get(labels, labels::OWNER));
        match owner.map_or(Owned::Elsewhere, |owner| owned(&owner)) {
            Owned::Alive => false,
            Owned::Dead => true,
            Owned::Elsewhere => {
                let made: u64 = labels::get(labels, labels::MADE).parse().unwrap_or(0);
                now.saturating_sub(made) >= older_than.as_secs()
            }
        }
    };
    all.iter().all(may_go)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::plan::objects::Wanted;
    use crate::cluster::plan::objects::tests::{PLACE, owner, wanted};
    use crate::engine::{Network, Volume};

    const HOUR: Duration = Duration::from_secs(3600);

    /// Builds a fake listing of the container engine's objects: one cluster's network, and no
    /// containers. If `finished` is set, adds the volume that marks the cluster as fully created.
    fn listed(lease: Lease, finished: bool, made: u64) -> Listed {
        let wanted = Wanted { lease, ..wanted(1) };
        let labels = wanted.network(&PLACE, &owner(), made).labels;
        let network =
            Network { id: String::new(), name: "quorate-demo".to_owned(), labels, subnets: vec![] };
        let (name, labels) = wanted.marker(&PLACE, &owner(), made);
        let volumes = if finished { vec![Volume { name, labels }] } else { vec![] };
        Listed { networks: vec![network], volumes, ..Listed::default() }
    }

    #[test]
    fn only_unused_clusters_are_leftovers() {
        for (lease, finished, owned, age, gone) in [
            (Lease::Keep, true, Owned::Dead, 9999, false),
            (Lease::Keep, false, Owned::Dead, 0, true),
            (Lease::Keep, false, Owned::Alive, 9999, false),
            (Lease::Book, true, Owned::Dead, 0, true),
            (Lease::Book, true, Owned::Alive, 9999, false),
            (Lease::Book, false, Owned::Elsewhere, 3599, false),
            (Lease::Book, true, Owned::Elsewhere, 3600, true),
            (Lease::Keep, true, Owned::Elsewhere, 9999, false),
        ] {
            let listed = listed(lease, finished, 1000);
            let seen = leftovers(&listed, 1000 + age, HOUR, &|_| owned);
            assert_eq!(!seen.is_empty(), gone, "{lease:?} {finished} {owned:?} {age}");
        }
    }

    #[test]
    fn kept_data_of_nodes_is_never_a_leftover() {
        let mut listed = listed(Lease::Keep, false, 0);
        let wanted = Wanted { persist: true, ..wanted(1) };
        let (name, labels) = wanted.state(1, &PLACE, &owner(), 0);
        listed.volumes.push(Volume { name, labels });
        let seen = leftovers(&listed, 9999, HOUR, &|_| Owned::Dead);
        assert_eq!(seen, ["demo"], "the network of the unfinished cluster is a leftover");
        listed.networks.clear();
        assert!(leftovers(&listed, 9999, HOUR, &|_| Owned::Dead).is_empty());
        assert_eq!(listed.of("demo").stored(), (vec!["h1".to_owned()], Some(PLACE)));
    }

    #[test]
    fn objects_without_our_labels_are_never_considered() {
        let mut listed = listed(Lease::Book, false, 0);
        listed.networks[0].labels.clear();
        assert!(leftovers(&listed, 9999, HOUR, &|_| Owned::Dead).is_empty());
    }

    #[test]
    fn cluster_with_a_running_owner_is_no_leftover() {
        let mut listed = listed(Lease::Book, true, 0);
        let living = Owner { pid: 8, ..owner() };
        listed.volumes[0].labels.insert(labels::OWNER.to_owned(), living.to_label());
        let owned = |o: &Owner| {
            if o.pid == 8 { Owned::Alive } else { Owned::Dead }
        };
        assert!(leftovers(&listed, 9999, HOUR, &owned).is_empty());
    }
}
