//! The containers, networks and volumes of a requested cluster, with their addresses, ports and
//! commands.

use sha2::{Digest, Sha256};

use super::addresses::{Place, Site};
use super::chosen::{self, ChosenAddresses};
use super::labels::{Lease, Owner};
use super::{labels, names};
use crate::cluster::web_page::WEB_PORT;
use crate::engine::{ContainerSpec, Labels, MachineSpec, NetworkSpec};
use crate::project::{AGENT_PATH, AWAIT_TOKEN, GRAPH, NODE_INIT, START_SCRIPT, STATE, TOKEN};

/// Port on which each node's etcd serves clients.
pub(crate) const CLIENT_PORT: u16 = 2379;
/// Port on which each node's etcd talks to the other etcd members.
pub(crate) const PEER_PORT: u16 = 2380;

/// A script in Perl that runs a command, and notes the end of each process that detaches from it.
/// It is the first process of [`Machines`] without systemd.
pub const REAPER: &str = include_str!("../../../debian/node-reaper");
/// The files in which [`REAPER`] has its notes, as a pattern of the shell.
pub const REAPER_NOTES: &str = "/dev/shm/.quorate-ends-*";
/// Starts the reaper in `$1`. In a foreign image without Perl, the shell is the first process.
const START_REAPER: &str = "command -v perl >/dev/null && exec perl -e \"$1\" sleep 2147483647; \
                            trap exit TERM; sleep 2147483647 & wait";

/// Whether and how the nodes run an agent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Agent {
    /// `quorate run` is the main process of the container and uses TLS.
    Running,
    /// Like `Running`, but without TLS.
    Insecure,
    /// The agent uses TLS and starts without a graph file. It applies the graphs that
    /// `quorate deploy` sends.
    Empty,
    /// The agent uses TLS. It applies the node's graph file, or deploys if there is none.
    Switchable,
    /// No agent runs. The node sleeps until a user starts an agent.
    Manual,
}

/// Nodes without an agent, for a book about other software.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Machines {
    /// The host name of each node. Labels and messages of the toolkit still call them h1, h2 and so
    /// on.
    pub names: Vec<String>,
    /// Further host names, each with the number of its node.
    pub aliases: Vec<(String, u8)>,
    /// The addresses that they have in place of the engine's. This needs
    /// [`crate::has_own_switches`], and excludes `internet`.
    pub addresses: Option<ChosenAddresses>,
    /// The ID of their image.
    pub image: String,
    /// Whether systemd is their first process.
    pub systemd: bool,
    /// Whether they can reach other networks.
    pub internet: bool,
    /// Whether they may change their own addresses, routes and firewalls.
    pub net_admin: bool,
    /// Whether they can log in to each other. Their image needs [`crate::SSH_PACKAGES`].
    pub ssh: bool,
}

/// The settings of a requested cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Wanted {
    /// The name of the cluster.
    pub cluster: String,
    /// Number of nodes.
    pub nodes: u8,
    /// Number of voters.
    pub voters: u8,
    /// Whether the cluster belongs to a user or is temporary.
    pub lease: Lease,
    /// Whether and how the nodes run an agent.
    pub agent: Agent,
    /// Whether the nodes boot Debian, and run the agent as a service of systemd.
    pub debian: bool,
    /// The nodes, if they run other software than the agent.
    pub(crate) machines: Option<Machines>,
    /// Whether the nodes may change their own addresses, routes and firewalls.
    pub(crate) net_admin: bool,
    /// Whether the cluster's network is isolated from the outside. An isolated network cannot
    /// publish ports.
    pub(crate) internal: bool,
    /// Whether a node's state is kept when the node is removed.
    pub(crate) persist: bool,
    /// Memory of each node in bytes.
    pub memory: i64,
    /// The CPU limit of each node, in billionths of a processor.
    pub(crate) nano_cpus: i64,
    /// The subnet and ports that the user wants.
    pub site: Site,
    /// Tag of the image.
    pub image: String,
    /// The digest of the image's content.
    pub image_key: String,
}

impl Wanted {
    /// Host names of all nodes.
    pub(crate) fn names(&self) -> Vec<String> {
        (1..=self.nodes).map(names::node).collect()
    }

    /// Takes over the number of voters of an existing cluster that was created with fewer. Its
    /// nodes keep their options, and the agents raise the number afterwards.
    pub(crate) fn keep_fewer_voters_of(&mut self, listed: &super::Listed) {
        let ours = listed.of(&self.cluster);
        if let Ok(voters @ 1..) = u8::try_from(ours.voters())
            && !ours.nodes().is_empty()
        {
            self.voters = self.voters.min(voters);
        }
    }

    /// Whether h1 publishes a port for a web server.
    pub(crate) fn has_web_port(&self) -> bool {
        self.agent == Agent::Switchable && !self.internal
    }

    /// The addresses that the nodes have in place of the engine's.
    pub(crate) fn chosen(&self) -> Option<ChosenAddresses> {
        self.machines.as_ref()?.addresses
    }

    /// The settings of the cluster's network. One label records the cluster's base port, so that a
    /// later `up` can read it.
    pub(crate) fn network(&self, place: &Place, owner: &Owner, now: u64) -> NetworkSpec {
        let mut spec = NetworkSpec {
            name: names::network(&self.cluster),
            subnet: place.cidr(),
            internal: self.internal,
            parent: None,
            labels: Labels::new(),
        };
        let mut labels = self.labels("network", owner, now);
        labels.insert(labels::SPEC.to_owned(), self.network_digest());
        labels.insert(labels::PORTS.to_owned(), place.ports.to_string());
        labels.insert(labels::NODES.to_owned(), self.nodes.to_string());
        labels.insert(labels::VOTERS.to_owned(), self.voters.to_string());
        labels.insert(labels::MEMORY.to_owned(), self.memory.to_string());
        labels.insert(labels::NANO_CPUS.to_owned(), self.nano_cpus.to_string());
        if self.persist {
            labels.insert(labels::PERSIST.to_owned(), "yes".to_owned());
        }
        if self.net_admin {
            labels.insert(labels::NET_ADMIN.to_owned(), "yes".to_owned());
        }
        if let Some(chosen) = &place.chosen {
            labels.insert(labels::ADDRESSES.to_owned(), chosen.label());
        }
        spec.labels = labels;
        spec
    }

    /// Returns a digest of the network's settings. It is stored in the label [`labels::SPEC`], so
    /// that `up` can detect changed settings. The digest leaves out the subnet, because any free
    /// subnet is suitable.
    pub(crate) fn network_digest(&self) -> String {
        digest(&(self.internal, self.lease.as_str()))
    }

    /// The container settings of the n-th node. The node joins the cluster through the addresses in
    /// `seeds`. Without seeds, it creates a cluster.
    pub(crate) fn node(
        &self,
        number: u8,
        place: &Place,
        seeds: &[String],
        owner: &Owner,
        now: u64,
    ) -> ContainerSpec {
        let host = names::node(number);
        let role = if number <= self.voters { "voter" } else { "spare" };
        let mut labels = self.labels(role, owner, now);
        labels.insert(labels::NODE.to_owned(), host.clone());
        labels.insert(labels::IMAGE_KEY.to_owned(), self.image_key.clone());
        labels.insert(labels::SPEC.to_owned(), self.node_digest(number, place));
        labels.insert(labels::AGENT.to_owned(), self.agent.as_str().to_owned());
        if self.debian {
            labels.insert(labels::OS.to_owned(), "debian".to_owned());
        }
        if let Some(machines) = &self.machines {
            labels.insert(labels::HOST.to_owned(), machines.names[usize::from(number) - 1].clone());
        }
        let spec = ContainerSpec {
            name: names::container(&self.cluster, &host),
            image: self.image.clone(),
            command: self.command(number, place, seeds),
            network: names::network(&self.cluster),
            address: place.engine_ip(number).to_string(),
            publish: (!self.internal).then(|| (CLIENT_PORT, place.port(number))),
            publish_web: (number == 1 && self.has_web_port()).then(|| (WEB_PORT, place.web_port())),
            state: self.persist.then(|| (names::state(&self.cluster, &host), STATE.to_owned())),
            memory: self.memory,
            nano_cpus: self.nano_cpus,
            systemd: self.debian,
            net_admin: self.net_admin,
            machine: None,
            labels,
            host,
        };
        let Some(machines) = &self.machines else { return spec };
        let entry = |(name, number)| format!("{name}:{}", place.address(number));
        let host = &machines.names[usize::from(number) - 1];
        let others = machines.all_names().filter(|(name, _)| *name != host);
        ContainerSpec {
            host: host.clone(),
            publish: None,
            machine: Some(MachineSpec {
                hosts: others.map(entry).collect(),
                is_offline: !machines.internet,
            }),
            ..spec
        }
    }

    /// Returns a digest of a node's settings. It is stored in the label [`labels::SPEC`], so that
    /// `up` can detect changed settings. The digest leaves out the seeds, because they can differ
    /// when the node is recreated. It also leaves out the image, which has its own label.
    pub(crate) fn node_digest(&self, number: u8, place: &Place) -> String {
        let base = digest(&(
            self.command(number, place, &[]),
            place.address(number),
            (!self.internal).then(|| place.port(number)),
            (self.memory, self.nano_cpus),
            self.lease.as_str(),
        ));
        if self.persist { digest(&(base, "persist")) } else { base }
    }

    /// The name and labels of the volume that holds the n-th node's state.
    pub(crate) fn state(
        &self,
        number: u8,
        place: &Place,
        owner: &Owner,
        now: u64,
    ) -> (String, Labels) {
        let host = names::node(number);
        let mut labels = self.labels("state", owner, now);
        labels.insert(labels::NODE.to_owned(), host.clone());
        labels.insert(labels::SUBNET.to_owned(), place.cidr());
        labels.insert(labels::PORTS.to_owned(), place.ports.to_string());
        (names::state(&self.cluster, &host), labels)
    }

    /// The name and labels of the marker volume. This volume is created last, so its presence shows
    /// that the cluster is complete. Its labels suffice to create the network again.
    pub(crate) fn marker(&self, place: &Place, owner: &Owner, now: u64) -> (String, Labels) {
        let mut labels = self.network(place, owner, now).labels;
        labels.insert(labels::ROLE.to_owned(), "marker".to_owned());
        labels.insert(labels::SUBNET.to_owned(), place.cidr());
        if self.internal {
            labels.insert(labels::INTERNAL.to_owned(), "yes".to_owned());
        }
        (names::marker(&self.cluster), labels)
    }

    /// The labels of an object with this role.
    pub(crate) fn labels(&self, role: &str, owner: &Owner, now: u64) -> Labels {
        labels::common(&self.cluster, role, self.lease, owner, now)
    }

    fn command(&self, number: u8, place: &Place, seeds: &[String]) -> Vec<String> {
        match self.agent {
            Agent::Manual if self.debian && place.chosen.is_some() => {
                let wait = chosen::wait_for_exchange(place.engine_ip(number));
                vec!["/bin/sh".to_owned(), "-c".to_owned(), format!("{wait}; exec {NODE_INIT}")]
            }
            Agent::Manual if self.debian => vec![NODE_INIT.to_owned()],
            _ if self.debian => {
                [vec![NODE_INIT.to_owned()], self.agent_command(number, place, seeds)].concat()
            }
            // A foreign image has a shell, but its `sleep` can be anywhere.
            Agent::Manual if self.machines.is_some() => {
                ["/bin/sh", "-c", START_REAPER, "sh", REAPER].map(str::to_owned).to_vec()
            }
            // `sleep` would ignore a stop signal if it ran as PID 1. Here it runs under the
            // container engine's init process, so the signal ends it immediately.
            Agent::Manual => ["/bin/sleep", "2147483647"].map(str::to_owned).to_vec(),
            _ => self.agent_command(number, place, seeds),
        }
    }

    /// The command line of a node's agent.
    fn agent_command(&self, number: u8, place: &Place, seeds: &[String]) -> Vec<String> {
        let (tls, address) = (self.agent.has_tls(), place.address(number));
        let scheme = if tls { "https" } else { "http" };
        let client_url = |address: &str| format!("{scheme}://{address}:{CLIENT_PORT}");
        let mut command = vec![AGENT_PATH.to_owned(), "run".to_owned()];
        let mut flag = |name: &str, value: String| {
            command.push(name.to_owned());
            command.push(value);
        };
        flag("--hostname", names::node(number));
        flag("--ideal-cluster-size", self.voters.to_string());
        flag("--prefix", STATE.to_owned());
        flag("--client-urls", client_url(&address));
        flag("--server-urls", format!("{scheme}://{address}:{PEER_PORT}"));
        if !seeds.is_empty() {
            let urls: Vec<String> = seeds.iter().map(|seed| client_url(seed)).collect();
            flag("--seeds", urls.join(","));
            if tls {
                flag("--token-file", TOKEN.to_owned());
            }
        }
        flag("--log-format", "text".to_owned());
        if !tls {
            command.push("--insecure-network".to_owned());
        }
        match self.agent {
            Agent::Empty => command.push("empty".to_owned()),
            Agent::Switchable => {
                command.splice(..0, ["/bin/sh", START_SCRIPT].map(str::to_owned));
            }
            _ => command.extend(["yaml".to_owned(), GRAPH.to_owned()]),
        }
        if tls && !seeds.is_empty() {
            command.splice(..0, ["/bin/sh", AWAIT_TOKEN].map(str::to_owned));
        }
        command
    }
}

impl Agent {
    /// Whether the container runs an agent with TLS. Such an agent needs a token to join a cluster.
    pub(crate) fn has_tls(self) -> bool {
        matches!(self, Agent::Running | Agent::Empty | Agent::Switchable)
    }

    /// The text that represents this agent mode in a container label.
    pub fn as_str(self) -> &'static str {
        match self {
            Agent::Running => "running",
            Agent::Insecure => "insecure",
            Agent::Empty => "empty",
            Agent::Switchable => "switchable",
            Agent::Manual => "manual",
        }
    }

    /// Parses the agent mode from the value of a container label.
    pub fn parse(text: &str) -> Agent {
        match text {
            "manual" => Agent::Manual,
            "insecure" => Agent::Insecure,
            "empty" => Agent::Empty,
            "switchable" => Agent::Switchable,
            _ => Agent::Running,
        }
    }
}

/// A digest of a value, with sixteen hex digits.
fn digest(value: &impl serde::Serialize) -> String {
    let text = serde_json::to_vec(value).unwrap_or_default();
    hex::encode(&Sha256::digest(&text)[..8])
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    pub(crate) fn wanted(nodes: u8) -> Wanted {
        Wanted {
            cluster: "demo".to_owned(),
            nodes,
            voters: nodes.min(3),
            lease: Lease::Keep,
            agent: Agent::Running,
            debian: false,
            machines: None,
            net_admin: false,
            internal: false,
            persist: false,
            memory: 256 << 20,
            nano_cpus: 1_000_000_000,
            site: Site::default(),
            image: "localhost/quorate-node:0123456789ab".to_owned(),
            image_key: "0123456789ab".to_owned(),
        }
    }

    pub(crate) fn owner() -> Owner {
        Owner { place: "boot/ns".to_owned(), pid: 7, started: 70 }
    }

    pub(crate) const PLACE: Place = Place::new([10, 91, 12], 24_000);

    #[test]
    fn only_the_first_node_starts_without_seeds() {
        let wanted = wanted(4);
        let first = wanted.node(1, &PLACE, &[], &owner(), 0).command.join(" ");
        assert_eq!(
            first,
            "/usr/bin/quorate run --hostname h1 --ideal-cluster-size 3 --prefix /var/lib/quorate \
             --client-urls https://10.91.12.11:2379 --server-urls https://10.91.12.11:2380 \
             --log-format text yaml /etc/quorate/site.yaml"
        );
        let seeds = ["10.91.12.11".to_owned(), "10.91.12.12".to_owned()];
        let fourth = wanted.node(4, &PLACE, &seeds, &owner(), 0);
        let list = "--seeds https://10.91.12.11:2379,https://10.91.12.12:2379 \
                    --token-file /etc/quorate/token ";
        assert!(fourth.command.join(" ").contains(list));
        assert_eq!(fourth.labels[labels::ROLE], "spare");
        assert_eq!(fourth.publish, Some((2379, 24_004)));
    }

    #[test]
    fn insecure_cluster_has_neither_tls_nor_tokens() {
        let wanted = Wanted { agent: Agent::Insecure, ..wanted(2) };
        let second = wanted.node(2, &PLACE, &["10.91.12.11".to_owned()], &owner(), 0);
        let command = second.command.join(" ");
        assert!(command.contains("--seeds http://10.91.12.11:2379 --log-format"), "{command}");
        assert!(command.contains(" --insecure-network "), "{command}");
        for agent in
            [Agent::Running, Agent::Insecure, Agent::Empty, Agent::Switchable, Agent::Manual]
        {
            assert_eq!(Agent::parse(agent.as_str()), agent);
        }
    }

    #[test]
    fn nodes_that_follow_deploys_have_no_graph_file() {
        let wanted = Wanted { agent: Agent::Empty, ..wanted(2) };
        let second = wanted.node(2, &PLACE, &["10.91.12.11".to_owned()], &owner(), 0);
        let command = second.command.join(" ");
        let end = " --token-file /etc/quorate/token --log-format text empty";
        assert!(command.ends_with(end), "{command}");
    }

    #[test]
    fn internal_network_publishes_no_ports() {
        let wanted = Wanted { internal: true, ..wanted(1) };
        assert_eq!(wanted.node(1, &PLACE, &[], &owner(), 0).publish, None);
        assert!(wanted.network(&PLACE, &owner(), 0).internal);
    }

    #[test]
    fn all_objects_have_the_labels_that_gc_needs() {
        let wanted = wanted(1);
        let network = wanted.network(&PLACE, &owner(), 5).labels;
        let state = wanted.state(1, &PLACE, &owner(), 5).1;
        let node = wanted.node(1, &PLACE, &[], &owner(), 5).labels;
        let marker = wanted.marker(&PLACE, &owner(), 5).1;
        let needed = [
            labels::SCHEMA,
            labels::CLUSTER,
            labels::ROLE,
            labels::OWNER,
            labels::LEASE,
            labels::MADE,
        ];
        for labels in [network, node, marker, state] {
            assert!(needed.iter().all(|name| labels.contains_key(*name)), "{labels:?}");
        }
    }

    #[test]
    fn node_digest_covers_settings_but_not_the_image() {
        let base = wanted(3);
        let digest = base.node_digest(2, &PLACE);
        assert_eq!(
            Wanted { image: "other".to_owned(), ..base.clone() }.node_digest(2, &PLACE),
            digest
        );
        for other in [
            Wanted { voters: 1, ..base.clone() },
            Wanted { memory: 1, ..base.clone() },
            Wanted { nano_cpus: 1, ..base.clone() },
            Wanted { internal: true, ..base.clone() },
            Wanted { persist: true, ..base.clone() },
            Wanted { debian: true, ..base.clone() },
            Wanted { agent: Agent::Manual, ..base.clone() },
            Wanted { agent: Agent::Insecure, ..base.clone() },
            Wanted { agent: Agent::Empty, ..base.clone() },
            Wanted { lease: Lease::Book, ..base.clone() },
        ] {
            assert_ne!(other.node_digest(2, &PLACE), digest, "{other:?}");
        }
        assert_ne!(base.node_digest(1, &PLACE), digest);
        assert_ne!(base.node_digest(2, &Place { subnet: [10, 91, 13], ..PLACE }), digest);
    }
}
