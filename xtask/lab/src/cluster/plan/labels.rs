//! The labels on containers, networks and volumes. These labels are the toolkit's only record of a
//! cluster.

use crate::engine::Labels;

/// Version of the labels' format.
pub(crate) const SCHEMA: &str = "dev.quorate.schema";
/// Name of the cluster.
pub(crate) const CLUSTER: &str = "dev.quorate.cluster";
/// Host name of the node.
pub(crate) const NODE: &str = "dev.quorate.node";
/// The name that a book or a site has given to a node, such as `web`. The toolkit's own nodes do
/// not have this label.
pub(crate) const HOST: &str = "dev.quorate.host";
/// The purpose of the object. The values are:
///
/// - `voter` or `spare`: a node.
/// - `helper`: a helper container.
/// - `network`: the cluster's network.
/// - `switch`: the parent of a macvlan network, or the container that gives it a carrier.
/// - `state`: a volume with a node's state.
/// - `marker`: a volume that marks the cluster as fully created.
/// - `choice`: a volume that records `--engine local`.
/// - `cut`: a volume that records a blocked connection.
/// - `wear`: a volume that records packet loss, a delay or a rate limit.
pub(crate) const ROLE: &str = "dev.quorate.role";
/// Digest of the object's settings.
pub(crate) const SPEC: &str = "dev.quorate.spec";
/// The label that holds the digest of an image's content. It is on the image, and on each node that
/// runs the image.
pub(crate) use crate::image::IMAGE_KEY;
/// Identifies the process that created a container, network or volume. [`Owner::to_label`] defines
/// the format.
pub(crate) const OWNER: &str = "dev.quorate.owner";
/// How long the cluster lives (see [`Lease`]). The value is `keep` for a user's cluster, and `book`
/// for a temporary cluster.
pub(crate) const LEASE: &str = "dev.quorate.lease";
/// The time when the object was created, in seconds of Unix time. The toolkit stores this time
/// itself, because container engines report no usable creation time for networks and volumes.
pub(crate) const MADE: &str = "dev.quorate.made";
/// A label on the cluster's network and on each state volume. It holds the cluster's base port: the
/// client port of node n is published on the base port plus n.
pub(crate) const PORTS: &str = "dev.quorate.ports";
/// The number of nodes in the cluster. This label is on the network, and on the volume that marks
/// the cluster as fully created.
pub(crate) const NODES: &str = "dev.quorate.nodes";

/// A label on the marker once nodes have been added or removed. It lists the nodes, with commas.
pub(crate) const HOSTS: &str = "dev.quorate.hosts";
/// The label that is `yes` on the marker if the cluster's network is cut off from others.
pub(crate) const INTERNAL: &str = "dev.quorate.internal";

/// A label on the cluster's network. It holds the addresses that a tutorial has chosen.
pub(crate) const ADDRESSES: &str = "dev.quorate.addresses";
/// Label of a state volume and of the marker: the cluster's subnet when the volume was created.
pub(crate) const SUBNET: &str = "dev.quorate.subnet";
/// A label on the cluster's network. It is `yes` if a node's state directory is kept when the node
/// is removed.
pub(crate) const PERSIST: &str = "dev.quorate.persist";
/// A label on the cluster's network. It holds the number of voters that the cluster was created
/// with.
pub(crate) const VOTERS: &str = "dev.quorate.voters";
/// A label on the cluster's network. It holds the memory limit of each node, in bytes.
pub(crate) const MEMORY: &str = "dev.quorate.memory";
/// A label on the cluster's network. It holds each node's CPU limit, in billionths of a processor.
pub(crate) const NANO_CPUS: &str = "dev.quorate.nano-cpus";
/// The peer or peers that a network fault affects. The toolkit records each fault as an empty
/// volume, and puts this label on the volume. For example, if h1 cannot send to h2, the volume's
/// [`NODE`] label is `h1` and this label is `h2`. For loss, delay and rate faults, this label lists
/// the affected peers.
pub(crate) const PEER: &str = "dev.quorate.peer";
/// How a network cut blocks the traffic: `drop`, `reject` or `unplug`. The toolkit creates an empty
/// volume to record each cut, and puts this label on the volume. For loss, delay and rate faults,
/// the label names the kind of fault.
pub(crate) const MODE: &str = "dev.quorate.mode";
/// The strength of a network fault (packet loss, delay or rate limit), as numbers separated by
/// spaces. The toolkit records each such fault as an empty volume with this label.
pub(crate) const AMOUNT: &str = "dev.quorate.amount";
/// The label that holds the end time of a network fault, in seconds of Unix time. The value is
/// empty if the fault lasts until it is healed.
pub(crate) const UNTIL: &str = "dev.quorate.until";
/// The job of a helper container. For a helper of node h1, the value is:
///
/// - `h1`: the helper unblocks the node's connections at the end of a timed partition.
/// - `h1/wear`: the helper handles the node's loss, delay or rate faults. Two kinds of helper have
///   this value: one delays packets, and the other removes expired faults.
/// - Empty: the helper has any other job.
pub(crate) const TIMER: &str = "dev.quorate.timer";

/// How the node's container runs an agent:
///
/// - `running`: with TLS and a graph file.
/// - `insecure`: with a graph file, but without TLS.
/// - `empty`: with TLS, but without a graph file.
/// - `switchable`: with TLS, and with a graph file if the node has one.
/// - `manual`: no agent runs until a user starts one.
pub(crate) const AGENT: &str = "dev.quorate.agent";

/// The label that is `debian` on a node with Debian and systemd. Other nodes do not have it.
pub(crate) const OS: &str = "dev.quorate.os";

/// The label that is `yes` on the network if the nodes may change their own network settings.
pub(crate) const NET_ADMIN: &str = "dev.quorate.net-admin";

/// The format version that this toolkit writes into the label [`SCHEMA`].
pub(crate) const SCHEMA_NOW: &str = "1";

/// Whether a cluster belongs to a user or is temporary. This determines whether `gc` may remove the
/// cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Lease {
    /// A user's cluster. Only `cluster down` removes it.
    Keep,
    /// The cluster is temporary: it belongs to a test, an example or a chapter of the project's
    /// book. `gc` removes the cluster after the process that created it has ended.
    Book,
}

impl Lease {
    /// The text that is stored in the label.
    pub fn as_str(self) -> &'static str {
        match self {
            Lease::Keep => "keep",
            Lease::Book => "book",
        }
    }
}

/// The process that created an object. Together, the fields identify the process even after a
/// reboot or after its pid is reused.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Owner {
    /// The kernel's boot ID and the pid namespace. After a reboot or in another namespace, the same
    /// pid means a different process.
    pub place: String,
    /// The pid of the process in its pid namespace.
    pub pid: u32,
    /// The start time in clock ticks since boot. It distinguishes processes that had the same pid.
    pub started: u64,
}

impl Owner {
    /// The text that is stored in the label.
    pub(crate) fn to_label(&self) -> String {
        format!("{}/{}/{}", self.place, self.pid, self.started)
    }

    /// Reads the label's value. `None` if it has another format.
    pub(crate) fn from_label(text: &str) -> Option<Owner> {
        let (rest, started) = text.rsplit_once('/')?;
        let (place, pid) = rest.rsplit_once('/')?;
        let (pid, started) = (pid.parse().ok()?, started.parse().ok()?);
        Some(Owner { place: place.to_owned(), pid, started })
    }
}

/// The labels that every object of a cluster has. `gc` finds leftovers by them.
pub(crate) fn common(cluster: &str, role: &str, lease: Lease, owner: &Owner, now: u64) -> Labels {
    let pairs = [
        (SCHEMA, SCHEMA_NOW.to_owned()),
        (CLUSTER, cluster.to_owned()),
        (ROLE, role.to_owned()),
        (OWNER, owner.to_label()),
        (LEASE, lease.as_str().to_owned()),
        (MADE, now.to_string()),
    ];
    pairs.into_iter().map(|(name, value)| (name.to_owned(), value)).collect()
}

/// The label's value, or an empty text if the label is missing.
pub(crate) fn get<'a>(labels: &'a Labels, name: &str) -> &'a str {
    labels.get(name).map_or("", String::as_str)
}

#[cfg(test)]
mod tests {
    use super::Owner;

    #[test]
    fn owner_is_read_back_from_its_label() {
        let owner = Owner { place: "7f0a/4026531836".to_owned(), pid: 41, started: 99 };
        assert_eq!(Owner::from_label(&owner.to_label()), Some(owner));
        for wrong in ["", "a/b", "a/1/x", "a/x/1", "1/2"] {
            assert_eq!(Owner::from_label(wrong), None, "{wrong}");
        }
    }
}
