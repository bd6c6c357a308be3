//! Compares the requested cluster with the objects that exist, and plans the steps of `cluster up`.

pub(crate) mod addresses;
pub(crate) mod chosen;
pub(crate) mod compose;
pub(crate) mod cuts;
pub(crate) mod example;
mod hosts;
pub(crate) mod labels;
pub(crate) mod leftovers;
pub(crate) mod limits;
pub(crate) mod measure;
pub(crate) mod names;
pub(crate) mod network_faults;
pub(crate) mod objects;

use std::collections::BTreeSet;

use self::addresses::Place;
use self::objects::Wanted;
use crate::engine::{Container, Network, State, Volume};
use crate::paths::Exit;

/// All objects that the container engine lists.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Listed {
    /// Containers, running or not.
    pub containers: Vec<Container>,
    /// Networks.
    pub networks: Vec<Network>,
    /// Volumes.
    pub(crate) volumes: Vec<Volume>,
}

impl Listed {
    /// The objects that have this cluster's name in their labels.
    pub fn of(&self, cluster: &str) -> Listed {
        let ours = |labels: &crate::engine::Labels| labels::get(labels, labels::CLUSTER) == cluster;

        // The network of the nodes comes first, because its labels describe the cluster.
        let mut networks =
            Vec::from_iter(self.networks.iter().filter(|n| ours(&n.labels)).cloned());
        networks.sort_by_key(|network| labels::get(&network.labels, labels::ROLE) == "switch");

        Listed {
            containers: self.containers.iter().filter(|c| ours(&c.labels)).cloned().collect(),
            networks,
            volumes: self.volumes.iter().filter(|v| ours(&v.labels)).cloned().collect(),
        }
    }

    /// Returns all objects except the volumes that hold the nodes' state. By default, those volumes
    /// survive the removal of the cluster.
    pub(crate) fn without_state(&self) -> Listed {
        let mut listed = self.clone();
        listed.volumes.retain(|v| labels::get(&v.labels, labels::ROLE) != "state");
        listed
    }

    /// The nodes that have a state volume, and the subnet and ports that are recorded on these
    /// volumes. Call this only on one cluster's objects, as returned by [`Listed::of`].
    pub fn stored(&self) -> (Vec<String>, Option<Place>) {
        let state = |v: &&Volume| labels::get(&v.labels, labels::ROLE) == "state";
        let mut volumes: Vec<&Volume> = self.volumes.iter().filter(state).collect();
        volumes.sort_by_key(|v| names::number(labels::get(&v.labels, labels::NODE)));
        let place = volumes.first().and_then(|v| {
            let subnet = addresses::subnet_of(labels::get(&v.labels, labels::SUBNET))?;
            Some(Place::new(subnet, labels::get(&v.labels, labels::PORTS).parse().ok()?))
        });
        let node = |v: &&Volume| labels::get(&v.labels, labels::NODE).to_owned();
        (volumes.iter().map(node).collect(), place)
    }

    /// Whether nothing is listed.
    pub fn is_empty(&self) -> bool {
        self.containers.is_empty() && self.networks.is_empty() && self.volumes.is_empty()
    }

    /// The sorted names of all clusters that the listed objects belong to.
    pub fn clusters(&self) -> Vec<String> {
        let labels = (self.containers.iter().map(|c| &c.labels))
            .chain(self.networks.iter().map(|n| &n.labels))
            .chain(self.volumes.iter().map(|v| &v.labels));
        let mut names: Vec<String> =
            labels.filter_map(|l| l.get(labels::CLUSTER)).cloned().collect();
        names.sort();
        names.dedup();
        names
    }

    /// The nodes in the order of their numbers. Call this only on the result of [`Listed::of`].
    pub fn nodes(&self) -> Vec<(String, &Container)> {
        let mut nodes: Vec<(String, &Container)> = (self.containers.iter())
            .map(|c| (labels::get(&c.labels, labels::NODE).to_owned(), c))
            .filter(|(node, _)| names::number(node).is_some())
            .collect();
        nodes.sort_by_key(|(node, _)| names::number(node));
        nodes
    }

    /// The subnet and ports of the cluster. Call this only on one cluster's objects, as returned by
    /// [`Listed::of`].
    pub fn place(&self) -> Option<Place> {
        let network = self.networks.first()?;
        let subnet = network.subnets.iter().find_map(|cidr| addresses::subnet_of(cidr))?;
        let ports = labels::get(&network.labels, labels::PORTS).parse().ok()?;
        let label = labels::get(&network.labels, labels::ADDRESSES);
        Some(Place { subnet, ports, chosen: chosen::ChosenAddresses::from_label(label) })
    }

    /// The number of voters that the cluster was created with. Call this only on the result of
    /// [`Listed::of`].
    pub fn voters(&self) -> usize {
        // The marker has a copy of the network's labels, and survives `docker network prune`.
        let on_network = self.networks.first().map(|network| &network.labels);
        let recorded = on_network.or_else(|| Some(&self.marker()?.labels));
        recorded.and_then(|recorded| recorded.get(labels::VOTERS)?.parse().ok()).unwrap_or(0)
    }

    /// Whether the nodes may change their network. Call this only on the result of [`Listed::of`].
    pub(crate) fn has_net_admin(&self) -> bool {
        self.networks.iter().any(|network| network.labels.contains_key(labels::NET_ADMIN))
    }

    /// Whether `up` finished creating the cluster. Call this only on the result of [`Listed::of`].
    pub fn finished(&self) -> bool {
        self.marker().is_some()
    }

    /// The volume that `up` creates last. Call this only on the result of [`Listed::of`].
    pub(crate) fn marker(&self) -> Option<&Volume> {
        self.volumes.iter().find(|volume| labels::get(&volume.labels, labels::ROLE) == "marker")
    }

    /// Whether the user has passed `--engine local`. Call this only on the result of
    /// [`Listed::of`].
    pub(crate) fn is_local_chosen(&self) -> bool {
        self.volumes.iter().any(|volume| labels::get(&volume.labels, labels::ROLE) == "choice")
    }

    /// The numbers of the nodes that a user's cluster should have. A temporary cluster has none,
    /// because its owner keeps track of them. Call this only on the result of [`Listed::of`].
    pub(crate) fn intended_nodes(&self) -> BTreeSet<u8> {
        let Some(marker) = self.marker() else { return BTreeSet::new() };
        if labels::get(&marker.labels, labels::LEASE) != labels::Lease::Keep.as_str() {
            return BTreeSet::new();
        }
        match marker.labels.get(labels::HOSTS) {
            Some(hosts) => hosts.split(',').filter_map(names::number).collect(),
            None => (1..=labels::get(&marker.labels, labels::NODES).parse().unwrap_or(0)).collect(),
        }
    }
}

/// One step of `up`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Step {
    /// Create the network, in the first free subnet.
    Network,
    /// Create and start the n-th node.
    Make(u8),
    /// Start the n-th node again.
    Start(u8),
    /// Resume the n-th node.
    Unpause(u8),
    /// Create an empty volume with labels, as a sign that `up` has created the whole cluster.
    Marker,
}

impl Step {
    /// The number of the node that this step acts on.
    pub(crate) fn number(&self) -> Option<u8> {
        match self {
            Step::Make(number) | Step::Start(number) | Step::Unpause(number) => Some(*number),
            Step::Network | Step::Marker => None,
        }
    }
}

/// Why `up` stops before it changes anything.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Conflict {
    /// An unrelated container, network or volume already has a name that the cluster needs. The
    /// string is the error message.
    Foreign(String),
    /// The existing cluster has other settings. Each string describes one difference.
    Differs(Vec<String>),
}

impl Conflict {
    /// The error that the user sees.
    pub(crate) fn into_error(self, cluster: &str) -> anyhow::Error {
        let text = match self {
            Conflict::Foreign(text) => text,
            Conflict::Differs(what) => format!(
                "cluster {cluster} exists with other settings: {}. Add --recreate to replace it \
                 (its data is lost), or choose another --name. To start it as it is: cargo xtask \
                 cluster{} start --all",
                what.join("; "),
                names::flag(cluster)
            ),
        };
        Exit::error(Exit::CONFLICT, text)
    }
}

/// Lists the steps that `up` needs to create the cluster `wanted`. `listed` holds the containers,
/// networks and volumes that already exist.
///
/// # Errors
/// Fails if an unrelated container, network or volume has a name that the cluster needs. Also fails
/// if the cluster already exists with different settings. In both cases, `up` changes nothing.
pub(crate) fn plan(wanted: &Wanted, listed: &Listed) -> Result<Vec<Step>, Conflict> {
    if let Some(text) = foreign(wanted, listed) {
        return Err(Conflict::Foreign(text));
    }
    let ours = listed.of(&wanted.cluster);
    let differs = differences(wanted, &ours);
    if !differs.is_empty() {
        return Err(Conflict::Differs(differs));
    }
    let nodes = ours.nodes();
    let mut steps = Vec::new();
    if ours.networks.is_empty() {
        steps.push(Step::Network);
    }
    for number in 1..=wanted.nodes {
        let node = names::node(number);
        match nodes.iter().find(|(n, _)| *n == node).map(|(_, c)| c.state) {
            None => steps.push(Step::Make(number)),
            Some(State::Running | State::Other) => {}
            Some(State::Paused) => steps.push(Step::Unpause(number)),
            Some(State::Created | State::Exited) => steps.push(Step::Start(number)),
        }
    }
    if !ours.finished() {
        steps.push(Step::Marker);
    }
    Ok(steps)
}

/// Describes a step for a dry run. The text starts with a verb, so that the caller can print "would
/// create network …".
pub(crate) fn describe(step: &Step, wanted: &Wanted) -> String {
    let container = |number: &u8| names::container(&wanted.cluster, &names::node(*number));
    match step {
        Step::Network => format!("create network {}", names::network(&wanted.cluster)),
        Step::Make(number) => {
            format!("create container {} from {}", container(number), wanted.image)
        }
        Step::Start(number) => format!("start container {}", container(number)),
        Step::Unpause(number) => format!("unpause container {}", container(number)),
        Step::Marker => format!("create volume {}", names::marker(&wanted.cluster)),
    }
}

fn foreign(wanted: &Wanted, listed: &Listed) -> Option<String> {
    let not_ours =
        |labels: &crate::engine::Labels| labels::get(labels, labels::CLUSTER) != wanted.cluster;
    let sentence = |what: &str, name: &str| {
        format!(
            "{what} {name} exists, but does not belong to this cluster. Remove it, or choose \
             another --name."
        )
    };
    for node in wanted.names() {
        let name = names::container(&wanted.cluster, &node);
        if listed.containers.iter().any(|c| c.name == name && not_ours(&c.labels)) {
            return Some(sentence("container", &name));
        }
    }
    let name = names::network(&wanted.cluster);
    if listed.networks.iter().any(|n| n.name == name && not_ours(&n.labels)) {
        return Some(sentence("network", &name));
    }
    // Docker 20.10 allows two networks with the same name. Reject that, because the nodes could end
    // up in different networks.
    if listed.networks.iter().filter(|n| n.name == name).count() > 1 {
        return Some(format!(
            "two networks are called {name}. Remove them: cargo xtask cluster down --name {}",
            wanted.cluster
        ));
    }
    let name = names::marker(&wanted.cluster);
    if listed.volumes.iter().any(|v| v.name == name && not_ours(&v.labels)) {
        return Some(sentence("volume", &name));
    }
    None
}

fn differences(wanted: &Wanted, ours: &Listed) -> Vec<String> {
    let mut differs = Vec::new();
    let nodes = ours.nodes();
    let (stored, _) = ours.stored();
    if !stored.is_empty() && !wanted.persist {
        differs.push(format!(
            "volumes with old data of {} exist; add --persist to reuse them",
            stored.join(", ")
        ));
    }
    let beyond = |node: &&String| names::number(node).is_some_and(|n| n > wanted.nodes);
    if let Some(node) = stored.iter().find(beyond) {
        differs.push(format!(
            "a volume with old data of {node} exists, but {node} is not among the requested nodes"
        ));
    }
    if let Some(network) = ours.networks.first() {
        if labels::get(&network.labels, labels::SPEC) != wanted.network_digest() {
            differs.push("its network was created with other options".to_owned());
        } else if ours.has_net_admin() != wanted.net_admin {
            let how = if wanted.net_admin { "without" } else { "with" };
            differs.push(format!("it was started {how} --allow-net-admin"));
        } else if ours.place().is_none() {
            differs.push("its network has no /24 subnet".to_owned());
        }
    }
    let Some(place) = ours.place() else {
        if !nodes.is_empty() && differs.is_empty() {
            differs.push("its network is missing".to_owned());
        }
        return differs;
    };
    if wanted.site.subnet.is_some_and(|subnet| subnet != place.subnet) {
        differs.push(format!("its subnet is {}", place.cidr()));
    }
    if wanted.site.ports.is_some_and(|ports| ports != place.ports) {
        differs.push(format!("its published ports start at {}", place.ports));
    }
    let extra: Vec<&str> = (nodes.iter())
        .filter(|(node, _)| names::number(node).is_some_and(|n| n > wanted.nodes))
        .map(|(node, _)| node.as_str())
        .collect();
    if !extra.is_empty() {
        differs.push(format!("it also has {}", extra.join(", ")));
    }
    let kept = || nodes.iter().filter_map(|(node, c)| Some((names::number(node)?, node, c)));
    let list = |which: Vec<&str>, what: &str| match which.len() {
        0 => None,
        _ => Some(format!("{}: {what}", which.join(", "))),
    };
    let image: Vec<&str> = kept()
        .filter(|(_, _, c)| labels::get(&c.labels, labels::IMAGE_KEY) != wanted.image_key)
        .map(|(_, node, _)| node.as_str())
        .collect();
    differs.extend(list(image, "created from a different image"));
    let spec = kept()
        .filter(|(n, _, _)| *n <= wanted.nodes)
        .filter(|(n, _, c)| labels::get(&c.labels, labels::SPEC) != wanted.node_digest(*n, &place))
        .map(|(_, node, _)| node.as_str());
    differs.extend(list(spec.collect(), "made with other options"));
    differs
}

#[cfg(test)]
mod tests;
