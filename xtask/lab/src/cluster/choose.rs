//! Chooses how the nodes run: in containers or as plain processes. Each way is called an engine.
//! `--engine` forces the choice. By default, an existing cluster keeps its engine, and a new
//! cluster uses containers if possible. One name is one cluster, whatever its engine.

use std::time::Duration;

use clap::ValueEnum;

use super::find;
use super::plan::{Listed, labels, names};
use crate::engine::Engine;
use crate::paths::Exit;
use crate::surroundings::RECORDED;

/// Plain processes need no container engine, so they do not wait longer than this for one.
const GLANCE_LIMIT: Duration = Duration::from_secs(10);

/// The values of `--engine`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Choice {
    /// Use containers if possible, otherwise plain processes. An existing cluster keeps its engine
    Auto,
    /// Containers in Docker, or in Podman (through Podman's socket)
    Docker,
    /// Plain processes, which apply any site to this machine itself. This lasts until `down`
    Local,
}

/// Chooses the engine of an existing cluster.
///
/// # Errors
/// No suitable engine is available.
pub(super) async fn existing(choice: Choice, cluster: &str) -> anyhow::Result<Engine> {
    let processes = processes_of(cluster).await?;
    match choice {
        Choice::Local => Ok(Engine::local()?.taking_any_site()),
        Choice::Auto if processes.is_local_chosen() => Ok(Engine::local()?.taking_any_site()),
        Choice::Auto if !processes.is_empty() => Engine::local(),
        Choice::Auto | Choice::Docker => Engine::connect().await,
    }
}

/// Chooses the engine for a command that creates the cluster if it is missing. Says so if the nodes
/// are plain processes.
///
/// # Errors
/// No suitable engine is available, or the other engine has a cluster of this name.
pub(super) async fn for_creation(choice: Choice, cluster: &str) -> anyhow::Result<Engine> {
    let engine = match existing(choice, cluster).await {
        Ok(engine) => engine,
        Err(failure) if choice == Choice::Auto => {
            eprintln!("notice: {failure}");
            let local = Engine::local()?;
            mention_plain_processes(&local);
            return Ok(local);
        }
        Err(failure) => return Err(failure),
    };

    let processes = processes_of(cluster).await?;
    if !engine.is_local() {
        if processes.is_empty() {
            return Ok(engine);
        }
        return Err(name_taken(cluster, Choice::Local, &processes));
    }

    let containers = containers_of(cluster).await;
    match &containers {
        // The processes were started while the container engine did not answer.
        Some(containers) if !containers.is_empty() && !processes.is_empty() => {
            return Err(name_taken(cluster, Choice::Local, &processes));
        }
        Some(containers) if !containers.is_empty() => {
            return Err(name_taken(cluster, Choice::Docker, containers));
        }
        _ => mention_plain_processes(&engine),
    }
    if containers.is_some() && !processes.is_empty() && choice == Choice::Auto {
        eprintln!(
            "notice: a container engine answers now. To switch to containers, run `{}`, and then \
             `cargo xtask cluster{} up`",
            down_command(cluster, "", &processes),
            names::flag(cluster)
        );
    }
    Ok(engine)
}

/// The parts of a cluster of plain processes.
async fn processes_of(cluster: &str) -> anyhow::Result<Listed> {
    let Ok(local) = Engine::local() else { return Ok(Listed::default()) };
    Ok(find::all(&local).await?.of(cluster))
}

/// The parts of a cluster in containers. `None` if no container engine answers.
async fn containers_of(cluster: &str) -> Option<Listed> {
    let listing = async { find::all(&Engine::connect().await.ok()?).await.ok() };
    let listed = tokio::time::timeout(GLANCE_LIMIT, listing).await.ok()??;
    Some(listed.of(cluster))
}

fn name_taken(cluster: &str, owner: Choice, parts: &Listed) -> anyhow::Error {
    let (how, flag) = match owner {
        Choice::Local => ("as plain processes on this machine", " --engine local"),
        Choice::Auto | Choice::Docker => ("in containers", " --engine docker"),
    };
    let text = format!(
        "cluster {cluster} already exists {how}, and one name cannot have two engines. Remove it \
         with `{}`, or choose another --name",
        down_command(cluster, flag, parts)
    );
    Exit::error(Exit::CONFLICT, text)
}

/// The command that removes all of these parts of a cluster.
fn down_command(cluster: &str, engine_flag: &str, parts: &Listed) -> String {
    let (stored, _) = parts.stored();
    let volumes = if stored.is_empty() { "" } else { " --volumes" };
    format!("cargo xtask cluster{} down{engine_flag}{volumes}", names::flag(cluster))
}

/// Makes `--engine local` last until `down`, which removes this record with the other volumes.
pub(super) async fn remember(engine: &Engine, cluster: &str) -> anyhow::Result<()> {
    if !engine.is_local() || !engine.takes_any_site() {
        return Ok(());
    }
    let ours = find::all(engine).await?.of(cluster);
    if let Some(network) = ours.networks.first() {
        let mut record = network.labels.clone();
        record.insert(labels::ROLE.to_owned(), "choice".to_owned());
        engine.create_volume(&names::choice(cluster), &record).await?;
    }
    Ok(())
}

/// Says so if the nodes are this machine.
pub(crate) fn mention_plain_processes(engine: &Engine) {
    if !engine.is_local() || std::env::var_os(RECORDED).is_some() {
        return;
    }
    let consequence = if engine.takes_any_site() {
        " (--engine local), so a site changes this machine's own files"
    } else {
        ", so they take only the first site and the etcd example"
    };
    eprintln!("notice: the nodes are plain processes on this machine{consequence}");
}

/// Names the clusters that exist, because the user may have misspelt the name of this one.
pub(super) async fn mention_others(cluster: &str) {
    if std::env::var_os(RECORDED).is_some() {
        return;
    }
    let mut others = Vec::new();
    for engine in all(Choice::Auto).await.unwrap_or_default() {
        let listed = find::all(&engine).await.unwrap_or_default();
        let has_nodes = |name: &String| !listed.of(name).containers.is_empty();
        others.extend(listed.clusters().into_iter().filter(has_nodes));
    }
    others.retain(|name| name != cluster);
    if !others.is_empty() {
        eprintln!("note: --name selects another cluster: {}", others.join(", "));
    }
}

/// Returns the engines that may have clusters. An engine runs a cluster's nodes, either as
/// containers or as plain processes. Commands that list or remove all clusters use this function.
///
/// # Errors
/// Fails if the chosen engine is unavailable. [`Choice::Auto`] fails if both of these are true:
/// no container engine answers, and the local engine (plain processes) has no cluster or image.
pub(super) async fn all(choice: Choice) -> anyhow::Result<Vec<Engine>> {
    match choice {
        Choice::Docker => return Ok(vec![Engine::connect().await?]),
        Choice::Local => return Ok(vec![Engine::local()?]),
        Choice::Auto => {}
    }
    let mut all = Vec::new();
    if let Ok(local) = Engine::local()
        && !(find::all(&local).await?.is_empty() && local.images().await?.is_empty())
    {
        all.push(local);
    }
    match Engine::connect().await {
        Ok(engine) => all.insert(0, engine),
        Err(failure) if all.is_empty() => return Err(failure),
        Err(_) => {}
    }
    Ok(all)
}
