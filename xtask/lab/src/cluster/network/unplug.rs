//! Disconnects nodes from their network, as if their cable were unplugged, and reconnects them at
//! the same address.
//!
//! Not even this machine can reach an unplugged node. An agent cannot start in such a node, because
//! the node has no address.

use std::collections::BTreeSet;
use std::time::Instant;

use serde_json::Value;

use super::partition;
use super::partition::{CutOptions, Scene};
use crate::cluster::find;
use crate::cluster::plan::cuts::{Cut, Mode};
use crate::cluster::plan::labels::get;
use crate::cluster::plan::objects::Agent;
use crate::cluster::plan::{cuts, labels, names};
use crate::engine::Engine;
use crate::interrupt::Stop;
use crate::paths::Exit;
use crate::ui::Ui;

/// Checks that these nodes can be started. An unplugged node has no IP address, and its agent
/// cannot start without one.
///
/// # Errors
/// Fails if one of the nodes is unplugged.
pub(crate) async fn startable(
    engine: &Engine,
    cluster: &str,
    hosts: &[String],
) -> anyhow::Result<()> {
    let ours = find::all(engine).await?.of(cluster);
    let cuts = cuts::recorded(&ours);
    let unplugged = |host: &str| {
        cuts.iter().any(|cut| cut.mode == Mode::Unplug && names::node(cut.node) == host)
    };
    for (host, container) in ours.nodes() {
        let by_hand = Agent::parse(get(&container.labels, labels::AGENT)) == Agent::Manual;
        if !by_hand && hosts.contains(&host) && unplugged(&host) {
            let text = format!(
                "{host} is unplugged from the network, and its agent cannot start without an IP \
                 address. Reconnect the node first: cargo xtask cluster{} heal {host}",
                names::flag(cluster)
            );
            return Err(Exit::error(Exit::CONFLICT, text));
        }
    }
    Ok(())
}

impl Scene<'_> {
    /// Disconnects nodes from the network, and then checks that they cannot reach any other node.
    /// Each entry of `sides` holds two lists: the nodes to unplug, and the nodes that they must no
    /// longer reach.
    pub(crate) async fn unplug(
        &self,
        pairs: &[(u8, u8)],
        manner: CutOptions,
        sides: &[(Vec<u8>, Vec<u8>)],
        (stop, ui): (&Stop, &Ui),
    ) -> anyhow::Result<Vec<Value>> {
        let start = Instant::now();
        if manner.lasting.is_some() {
            let text = "an unplugged node cannot reconnect itself. Leave out --for, and use cargo \
                        xtask cluster heal.";
            return Err(Exit::error(Exit::USAGE, text));
        }
        let cut = |(node, peer): (u8, u8)| Cut {
            node,
            peer,
            mode: Mode::Unplug,
            since: self.now,
            until: None,
        };
        let nodes = cuts::alone(pairs, sides, &self.numbers())?;
        let (held, _) = self.cuts();
        // An unplugged node is recorded as a `Cut` from the node to itself. Skip the nodes that
        // already have such a record.
        let there = |node: &u8| held.iter().any(|cut| (cut.node, cut.peer) == (*node, *node));
        let new: BTreeSet<Cut> =
            nodes.iter().filter(|node| !there(node)).map(|node| cut((*node, *node))).collect();
        let tried: BTreeSet<Cut> = pairs.iter().copied().map(cut).collect();
        stop.hold();
        let drawn = async {
            self.record(&new).await?;
            self.draw(&new, &tried).await
        };
        let tried = match stop.race(drawn).await {
            Ok(tried) => tried,
            Err(failure) => {
                self.end_helpers().await?;
                // Ignore errors while undoing, so that the user sees the original error.
                drop(self.plug_in(&new).await);
                drop(self.apply(&nodes, &held).await);
                self.forget(&new).await?;
                let hosts: Vec<String> = nodes.iter().map(|node| names::node(*node)).collect();
                drop(self.wear_again(&hosts).await);
                return Err(failure);
            }
        };
        stop.release();
        partition::say(sides, manner, ui);
        let seconds = start.elapsed().as_secs_f64();
        ui.line(
            "checked",
            &format!("{tried} of {tried} probes were blocked, as expected  {seconds:.1} s"),
        );
        Ok(new.iter().map(|cut| cut.json("in force")).collect())
    }

    async fn draw(&self, new: &BTreeSet<Cut>, tried: &BTreeSet<Cut>) -> anyhow::Result<usize> {
        self.take_off(&new.iter().map(|cut| cut.node).collect()).await?;
        let (tried, through) = self.probe(tried).await?;
        if through.is_empty() {
            return Ok(tried);
        }
        let text = format!("the network cut had no effect and was undone: {}", through.join(", "));
        Err(Exit::error(Exit::NO_EFFECT, text))
    }

    /// Disconnects nodes from the network, if they are connected.
    pub(crate) async fn take_off(&self, nodes: &BTreeSet<u8>) -> anyhow::Result<()> {
        for number in nodes {
            let Some(node) = self.node(*number) else { continue };
            if !self.engine.plugged(&node.id).await? {
                continue;
            }
            self.engine.unplug(&node.id, self.network()).await.map_err(|why| {
                let host = names::node(*number);
                let text = format!("{host} cannot be cut off here: {why}. Try pause or kill.");
                Exit::error(Exit::NO_EFFECT, text)
            })?;
        }
        Ok(())
    }

    /// Reconnects the nodes that `cuts` lists as unplugged. Returns their names.
    pub(crate) async fn plug_in(&self, cuts: &BTreeSet<Cut>) -> anyhow::Result<Vec<String>> {
        let mut hosts = Vec::new();
        for cut in cuts.iter().filter(|cut| cut.mode == Mode::Unplug) {
            let host = names::node(cut.node);
            if let Some(node) = self.node(cut.node)
                && !self.engine.plugged(&node.id).await?
            {
                // First remove the routes that block the node's peers. While these routes exist,
                // the container engine cannot assign the node's address.
                self.apply(&BTreeSet::from([cut.node]), &BTreeSet::new()).await?;
                let end = (self.place.engine_ip(cut.node).to_string(), host.clone());
                self.engine.plug_in(&node.id, self.network(), end).await?;
                self.exchange_address(cut.node).await?;
            }
            hosts.push(host);
        }
        Ok(hosts)
    }

    /// `cuts` records which nodes should be unplugged. This function asks the container engine
    /// which of these nodes really are disconnected, and returns their entries.
    pub(crate) async fn drawn(&self, cuts: &BTreeSet<Cut>) -> anyhow::Result<BTreeSet<Cut>> {
        let mut drawn = BTreeSet::new();
        for cut in cuts.iter().filter(|cut| cut.mode == Mode::Unplug) {
            if let Some(node) = self.node(cut.node)
                && !self.engine.plugged(&node.id).await?
            {
                drawn.insert(cut.clone());
            }
        }
        Ok(drawn)
    }

    /// The network's id. The name is not used, because some container engines allow duplicate
    /// network names.
    fn network(&self) -> &str {
        self.ours.networks.first().map_or("", |network| network.id.as_str())
    }
}
