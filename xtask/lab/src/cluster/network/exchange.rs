//! Gives nodes the addresses that their tutorial has chosen. The engine gives a node its own
//! address at each start and each new connection, so this follows all of them.
//!
//! The engine never learns these addresses, because Docker rejects two networks with the same
//! subnet, and a bridge adds a route to the reader's machine. So such nodes start on a macvlan
//! network with a free subnet, which has no way out. Isolated nodes with network rights use macvlan
//! too, because Docker drops multicast on an internal bridge, and keepalived needs it.

use futures_util::future::try_join_all;

use super::partition::Scene;
use crate::cluster::find;
use crate::cluster::plan::chosen::LACKS_IP;
use crate::cluster::plan::names;
use crate::engine::{Engine, HelperSpec, State};
use crate::image;
use crate::paths::Exit;

/// Exchanges the addresses of these nodes, if their cluster has chosen ones.
pub(crate) async fn addresses(
    engine: &Engine,
    cluster: &str,
    started: &[String],
) -> anyhow::Result<()> {
    let place = find::all(engine).await?.of(cluster).place();
    if place.is_none_or(|place| place.chosen.is_none()) {
        return Ok(());
    }

    let scene = Scene::look(engine, cluster).await?;
    let numbers = started.iter().filter_map(|node| names::number(node));
    try_join_all(numbers.map(|number| scene.exchange_address(number))).await.map(drop)
}

impl Scene<'_> {
    /// Gives the n-th node its chosen address, if it has one and is not off.
    pub(crate) async fn exchange_address(&self, number: u8) -> anyhow::Result<()> {
        let first = self.place.engine_ip(number);
        let script = self.place.chosen.and_then(|chosen| chosen.script(number, first));
        let node = self.node(number);
        let node = node.filter(|node| matches!(node.state, State::Running | State::Paused));
        let (Some(script), Some(node)) = (script, node) else { return Ok(()) };

        let mut helper = HelperSpec {
            image: node.image.clone(),
            beside: Some(node.id.clone()),
            script,
            probes: false,
            labels: self.helper_labels(""),
        };
        let (mut code, mut lines) = self.engine.help(&helper).await?;
        if code == LACKS_IP {
            helper.image = image::tools(self.engine, false).await.map_err(|_| {
                Exit::error(Exit::MISSING, "the image of the nodes lacks the program `ip`")
            })?;
            (code, lines) = self.engine.help(&helper).await?;
        }

        if code != 0 {
            let address = self.place.address(number);
            let text = format!("cannot give a node the address {address}: {}", lines.join("; "));
            return Err(Exit::error(Exit::FAILED, text));
        }
        Ok(())
    }
}
