//! Chooses how the nodes run: in containers or as plain processes. Each way is called an engine.
//! `--engine` forces the choice. By default, an existing cluster keeps its engine, and a new
//! cluster uses containers if possible.

use clap::ValueEnum;

use crate::cluster::find;
use crate::engine::Engine;

/// The values of `--engine`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Choice {
    /// Use containers if possible, otherwise plain processes. An existing cluster keeps its engine
    Auto,
    /// Containers in Docker, or in Podman (through Podman's socket)
    Docker,
    /// Plain processes on loopback addresses of this machine, without containers
    Local,
}

/// The chosen engine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Pick {
    /// The container engine.
    Engine,
    /// Run the nodes as plain processes. Either the user asked for that, or the cluster already
    /// runs that way.
    Local,
    /// Fall back to running the nodes as plain processes, because no container engine answers.
    Instead,
    /// The command fails, because no container engine answers.
    Nothing,
}

/// Chooses an engine. The three boolean parameters say:
/// - whether the cluster already exists as plain processes (`has`)
/// - whether the container engine responds (`answers`)
/// - whether the command creates a cluster (`makes`)
fn pick(choice: Choice, has: bool, answers: bool, makes: bool) -> Pick {
    match choice {
        Choice::Docker if answers => Pick::Engine,
        Choice::Docker => Pick::Nothing,
        Choice::Local => Pick::Local,
        Choice::Auto if has => Pick::Local,
        Choice::Auto if answers => Pick::Engine,
        Choice::Auto if makes => Pick::Instead,
        Choice::Auto => Pick::Nothing,
    }
}

/// Chooses the engine that runs the nodes of `cluster`: a container engine or plain processes.
/// `makes` is true if the command creates the cluster.
///
/// # Errors
/// No suitable engine is available.
pub(super) async fn one(choice: Choice, cluster: &str, makes: bool) -> anyhow::Result<Engine> {
    let local = Engine::local();
    let has = match &local {
        Ok(local) => !find::all(local).await?.of(cluster).is_empty(),
        Err(_) => false,
    };
    if choice == Choice::Local || (choice == Choice::Auto && has) {
        return local;
    }
    let engine = Engine::connect().await;
    match pick(choice, has, engine.is_ok(), makes && local.is_ok()) {
        Pick::Engine | Pick::Nothing => engine,
        Pick::Local => local,
        Pick::Instead => {
            if let Err(failure) = engine {
                eprintln!("notice: {failure}");
            }
            warn();
            local
        }
    }
}

/// Warns that some features are missing when the nodes run as plain processes.
pub(crate) fn warn() {
    eprintln!(
        "notice: the nodes are plain processes on this machine (--engine local): their graphs \
         change files of this machine, --memory and --cpus have no effect, and network faults \
         are not possible"
    );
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn owner_of_the_cluster_is_chosen_first() {
        use Choice::{Auto, Docker, Local};
        for (choice, has, answers, makes, wanted) in [
            (Auto, false, true, true, Pick::Engine),
            (Auto, true, true, true, Pick::Local),
            (Auto, true, false, false, Pick::Local),
            (Auto, false, false, true, Pick::Instead),
            (Auto, false, false, false, Pick::Nothing),
            (Docker, true, true, true, Pick::Engine),
            (Docker, true, false, true, Pick::Nothing),
            (Local, false, true, false, Pick::Local),
        ] {
            let case = format!("{choice:?} {has} {answers} {makes}");
            assert_eq!(pick(choice, has, answers, makes), wanted, "{case}");
        }
    }
}
