//! The marker is the volume that `up` creates last. Its labels say which nodes and which network
//! the cluster should have, because another program, such as `docker network prune`, may remove
//! them.

use std::collections::BTreeSet;

use sha2::{Digest as _, Sha256};

use crate::cluster::plan::addresses::{self, Place};
use crate::cluster::plan::{Listed, labels, names};
use crate::engine::{Engine, NetworkSpec};
use crate::paths::Exit;
use crate::ui::Ui;

/// Records the numbers of the nodes that the cluster should have. `ours` lists its objects.
pub(super) async fn record_nodes(
    engine: &Engine,
    cluster: &str,
    ours: &Listed,
    numbers: &BTreeSet<u8>,
) -> anyhow::Result<()> {
    let Some(old) = ours.marker().filter(|_| *numbers != ours.intended_nodes()) else {
        return Ok(());
    };
    let hosts = Vec::from_iter(numbers.iter().copied().map(names::node));
    let mut record = old.labels.clone();
    record.insert(labels::HOSTS.to_owned(), hosts.join(","));

    // Labels cannot change. The new marker comes first, because `gc` removes a cluster without one.
    let suffix = hex::encode(&Sha256::digest(hosts.concat())[..4]);
    let name = format!("{}.{suffix}", names::marker(cluster));
    engine.create_volume(&name, &record).await?;
    Ok(engine.remove_volume(&old.name).await?)
}

/// Creates the network again if the cluster's nodes have lost it. Returns whether they had.
pub(crate) async fn restore_network(
    engine: &Engine,
    cluster: &str,
    listed: &Listed,
    ui: &Ui,
) -> anyhow::Result<bool> {
    let ours = listed.of(cluster);
    let is_lost = ours.networks.is_empty() && !ours.nodes().is_empty();
    let Some(marker) = ours.marker().filter(|_| is_lost) else { return Ok(false) };
    let subnet = labels::get(&marker.labels, labels::SUBNET);
    let Some(octets) = addresses::subnet_of(subnet) else { return Ok(false) };

    let mut spec = NetworkSpec {
        name: names::network(cluster),
        subnet: subnet.to_owned(),
        internal: marker.labels.contains_key(labels::INTERNAL),
        parent: None,
        labels: marker.labels.clone(),
    };
    spec.labels.insert(labels::ROLE.to_owned(), "network".to_owned());
    let network = engine.create_network(&spec).await.map_err(|failure| {
        let text = format!(
            "the network of cluster {cluster} is gone, and cannot be created again in {subnet}: \
             {failure}. To replace the cluster and its data: cargo xtask cluster{} up --recreate",
            names::flag(cluster)
        );
        Exit::error(Exit::CONFLICT, text)
    })?;

    // Each container still names the old network by its id. An unplugged one stays unplugged.
    for (host, container) in ours.nodes() {
        if let Some(number) = names::number(&host)
            && engine.plugged(&container.id).await?
        {
            let address = Place::new(octets, 0).address(number);
            engine.plug_in(&container.id, &network, (address, host)).await?;
        }
    }
    ui.line("repaired", &format!("the network {}, which was gone", spec.name));
    Ok(true)
}
