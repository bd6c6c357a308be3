//! Finds clusters and nodes by asking the [`Engine`] for its containers, networks and volumes. The
//! engine is either a container engine or the local engine, which runs plain processes.

use super::plan::{Listed, names};
use crate::engine::{Answer, Container, Engine};

/// All containers, networks and volumes that `engine` lists.
pub(crate) async fn all(engine: &Engine) -> Answer<Listed> {
    let (containers, networks, volumes) =
        tokio::try_join!(engine.containers(), engine.networks(), engine.volumes())?;
    Ok(Listed { containers, networks, volumes })
}

/// The containers, networks and volumes of one cluster.
///
/// # Errors
/// There is no such cluster.
pub(crate) async fn cluster(engine: &Engine, cluster: &str) -> anyhow::Result<Listed> {
    let ours = all(engine).await?.of(cluster);
    match ours.containers.is_empty() {
        true => Err(names::no_cluster(cluster)),
        false => Ok(ours),
    }
}

/// Finds the nodes in `named`, or all nodes if `named` is empty. An entry may list several nodes,
/// as in `h1,h2` or `all`.
///
/// # Errors
/// There is no such cluster or node.
pub(crate) async fn nodes(
    engine: &Engine,
    cluster: &str,
    named: &[String],
) -> anyhow::Result<Vec<(String, Container)>> {
    let ours = self::cluster(engine, cluster).await?;
    let all: Vec<(String, Container)> =
        ours.nodes().into_iter().map(|(node, c)| (node, c.clone())).collect();
    if named.is_empty() {
        return Ok(all);
    }
    let there: Vec<String> = all.iter().map(|(name, _)| name.clone()).collect();
    let mut chosen = Vec::new();
    for node in &names::expand(named, &there) {
        let Some(found) = all.iter().find(|(name, _)| name == node) else {
            return Err(names::no_node(cluster, node, &there));
        };
        chosen.push(found.clone());
    }
    Ok(chosen)
}
