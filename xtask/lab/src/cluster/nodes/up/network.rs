//! The first step of `cluster up`: finds free ports and a free subnet, and creates the network.
//!
//! A [`Site`] holds the subnet and the ports that the user has asked for, if any. The result is a
//! [`Place`], which has both. Each published port is at a fixed offset from the *base port*.

use std::net::TcpListener;

use super::Startup;
use super::created::Object;
use crate::cluster::plan::addresses::{self, Place, Site};
use crate::cluster::plan::{Listed, labels, names};
use crate::cluster::{find, lock};
use crate::engine::{NetworkSpec, Power, Trouble};
use crate::paths::Exit;

/// Podman reports a subnet that is in use like any other failure, so this many others are tried.
const SUBNET_RETRIES_MAX: usize = 4;

impl Startup<'_> {
    /// Creates the network of the nodes, and returns its subnet and ports.
    pub(super) async fn create_network(&self) -> anyhow::Result<Place> {
        let parent = self.create_parent_network().await?;

        // Ports look free until the nodes start. So only one process at a time may choose them,
        // and it records its choice in a label of the network.
        let _choice_lock = lock::turn().await?;
        let listed = find::all(self.engine).await?;

        // Nodes that have kept their data must return at their old addresses.
        let (_, stored_place) = listed.of(&self.wanted.cluster).stored();
        let site = match stored_place {
            Some(place) => Site { subnet: Some(place.subnet), ports: Some(place.ports) },
            None => self.wanted.site,
        };
        let ports = self.choose_base_port(&site, &listed)?;

        // Only the container engine knows whether a subnet is free, so try one after the other.
        let mut unexplained = Vec::new();
        for subnet in self.candidate_subnets(&site, &listed) {
            self.fail_if_interrupted()?;
            let place = Place { subnet, ports, chosen: self.wanted.chosen() };
            let spec = self.wanted.network(&place, &self.owner, lock::now());
            let spec = NetworkSpec { parent: parent.clone(), ..spec };
            match self.engine.create_network(&spec).await {
                Ok(id) => {
                    self.created.remember(Object::Network(id));
                    return Ok(place);
                }
                // The subnet overlaps with another one.
                Err(failure) if failure.trouble == Trouble::Refused => {}
                Err(failure) if unexplained.len() < SUBNET_RETRIES_MAX => unexplained.push(failure),
                Err(_) => break,
            }
        }

        match unexplained.into_iter().next() {
            Some(first_failure) => Err(first_failure.into()),
            None => Err(no_subnet_error(&site)),
        }
    }

    /// Creates a parent for the nodes' network, if a bridge would not pass all their traffic.
    /// `engine/switch.rs` explains the parts. Returns the parent's ID.
    async fn create_parent_network(&self) -> anyhow::Result<Option<String>> {
        let is_possible = self.wanted.internal && self.engine.filters_bridges();
        let has_chosen_addresses = self.wanted.chosen().is_some();
        // On any other network, a packet for a chosen address could reach this machine.
        anyhow::ensure!(
            is_possible || !has_chosen_addresses,
            "only isolated nodes on Docker can have addresses of their own"
        );
        let is_needed = self.wanted.net_admin || has_chosen_addresses;
        if !is_possible || !is_needed {
            return Ok(None);
        }

        let name = names::switch(&self.wanted.cluster);
        let labels = self.wanted.labels("switch", &self.owner, lock::now());
        let network = self.engine.create_parent(&name, &labels).await?;
        self.created.remember(Object::Network(network.clone()));

        // The parent has a carrier only while a container is connected to it.
        let carrier = self.engine.create_carrier(&name, &self.wanted.image, &labels).await?;
        self.created.remember(Object::Container(carrier.clone()));
        self.engine.power(&carrier, Power::Start).await?;
        Ok(Some(network))
    }

    fn choose_base_port(&self, site: &Site, listed: &Listed) -> anyhow::Result<u16> {
        let candidates = match site.ports {
            Some(base) => vec![base],
            None => {
                let taken: Vec<u16> = (listed.networks.iter())
                    .filter_map(|network| labels::get(&network.labels, labels::PORTS).parse().ok())
                    .collect();
                addresses::blocks(&self.wanted.cluster, &taken)
            }
        };
        let free_base = candidates.into_iter().find(|base| self.can_publish_from(*base));
        free_base.ok_or_else(|| no_ports_error(site))
    }

    /// Whether all ports that the nodes would publish with this base port are free.
    fn can_publish_from(&self, base: u16) -> bool {
        // Nodes that act as whole machines publish no ports.
        if self.wanted.machines.is_some() {
            return true;
        }

        // The ports do not depend on the subnet.
        let place = Place::new([0; 3], base);
        let mut client_ports = (1..=self.wanted.nodes).map(|number| place.port(number));
        if !client_ports.all(is_port_free) {
            return false;
        }
        !self.wanted.has_web_port() || is_port_free(place.web_port())
    }

    fn candidate_subnets(&self, site: &Site, listed: &Listed) -> Vec<[u8; 3]> {
        if let Some(subnet) = site.subnet {
            return vec![subnet];
        }

        let mut taken: Vec<String> =
            listed.networks.iter().flat_map(|network| network.subnets.clone()).collect();
        if let Some(chosen) = self.wanted.chosen() {
            taken.extend(chosen.taken_subnets());
        }
        addresses::subnets(&self.wanted.cluster, &taken, self.engine.is_local())
    }
}

fn no_ports_error(site: &Site) -> anyhow::Error {
    let text = match site.ports {
        Some(ports) => format!(
            "a port that a node needs is already in use (node hN uses port {ports} + N, and h1 \
             also {ports} + 31). Choose another --publish-base, or leave it out."
        ),
        None => "no range of 32 ports is free between 24000 and 32191. Choose other ports with \
                 --publish-base."
            .to_owned(),
    };
    Exit::error(Exit::CONFLICT, text)
}

fn no_subnet_error(site: &Site) -> anyhow::Error {
    let text = match site.subnet {
        Some([a, b, c]) => format!(
            "{a}.{b}.{c}.0/24 overlaps an existing network of the container engine or this \
             machine. Pick another --subnet, or leave it out."
        ),
        None => {
            "no subnet is left in 10.91.0.0/16. Remove clusters: cargo xtask cluster down --all"
                .to_owned()
        }
    };
    Exit::error(Exit::CONFLICT, text)
}

/// Whether a port can be published on this machine's loopback address. This is only a hint, because
/// the container engine may run on another machine.
fn is_port_free(port: u16) -> bool {
    TcpListener::bind(("127.0.0.1", port)).is_ok()
}
