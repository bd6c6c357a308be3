//! Tries whether an engine can run nodes. It starts them with the code and the settings of
//! `cluster up`, because an engine's description of itself does not tell that.

use std::collections::BTreeMap;

use anyhow::{Context as _, bail, ensure};

use crate::cluster::inside::{command, logs};
use crate::cluster::nodes::down;
use crate::cluster::nodes::up::{self, UpOptions};
use crate::cluster::plan::addresses::Site;
use crate::cluster::plan::objects::Wanted;
use crate::cluster::plan::{limits, names};
use crate::cluster::status::Goal;
use crate::cluster::{find, lock};
use crate::engine::Engine;
use crate::image::trial;
use crate::interrupt::Stop;
use crate::ui::Ui;
use crate::{Agent, Lease};

/// The results of the trial.
pub(super) struct Tried {
    /// Whether plain nodes start and reach each other.
    pub(super) plain: anyhow::Result<()>,
    /// Whether a node gets the rights that systemd needs.
    pub(super) systemd: anyhow::Result<()>,
}

/// Starts nodes of both sorts, and removes them.
///
/// # Errors
/// Fails if their image cannot be built or loaded.
pub(super) async fn try_nodes(engine: &Engine, stop: &Stop, ui: &Ui) -> anyhow::Result<Tried> {
    let cluster = format!("doctor-{}", std::process::id());
    let _lock = lock::lock(&cluster)?;
    let image = trial::load(engine, &cluster, ui).await?;
    let _phase = ui.phase("nodes", 0);

    let plain = Wanted {
        cluster: cluster.clone(),
        nodes: 2,
        voters: 2,
        lease: Lease::Book,
        agent: Agent::Manual,
        debian: false,
        machines: None,
        net_admin: false,
        internal: false,
        persist: false,
        memory: limits::MEMORY,
        nano_cpus: limits::NANO_CPUS,
        site: Site::default(),
        image: image.clone(),
        image_key: cluster.clone(),
    };
    let systemd = Wanted { nodes: 1, debian: true, ..plain.clone() };
    let tried = Tried {
        plain: with_nodes(engine, &plain, stop, reach_each_other(engine, &cluster)).await,
        systemd: with_nodes(engine, &systemd, stop, boots(engine, &cluster)).await,
    };

    engine.remove_image(&image).await?;
    stop.release();
    Ok(tried)
}

/// Runs `check` while the nodes exist. Even after Ctrl-C, the caller can clean up.
async fn with_nodes(
    engine: &Engine,
    wanted: &Wanted,
    stop: &Stop,
    check: impl Future<Output = anyhow::Result<()>>,
) -> anyhow::Result<()> {
    let options = UpOptions {
        wait: None,
        keep_on_failure: false,
        goal: Goal::All,
        parallel: limits::PARALLEL,
        files: BTreeMap::new(),
        logs: None,
    };
    up::up(engine, wanted, &options, stop, &Ui::new(true, true)).await?;

    stop.hold();
    let result = stop.race(check).await;
    down::remove(engine, &find::all(engine).await?.of(&wanted.cluster)).await?;
    result
}

async fn reach_each_other(engine: &Engine, cluster: &str) -> anyhow::Result<()> {
    let run = async |node: &str, script: &str| {
        command::shell(engine, &names::container(cluster, node), script, engine.step_limit()).await
    };
    let place = find::cluster(engine, cluster).await?.place().context("the network is missing")?;
    let address = place.address(1);

    run("h1", "while nc -l -p 2380 -e true; do :; done </dev/null >/dev/null 2>&1 &").await?;
    // The first attempt may come before h1 listens, and a slow machine needs the later ones.
    let connect = format!(
        "for s in 1 2 4 8; do nc -w $s {address} 2380 </dev/null && exit; sleep $s; done; false"
    );
    ensure!(
        run("h2", &connect).await?.exit == 0,
        "nodes cannot connect to each other; let this machine's firewall forward their packets"
    );
    Ok(())
}

async fn boots(engine: &Engine, cluster: &str) -> anyhow::Result<()> {
    let node = names::container(cluster, "h1");
    let script = format!("until [ -e {} ]; do sleep 1; done", trial::BOOTED);
    let waited = command::shell(engine, &node, &script, engine.step_limit()).await;
    if waited.is_ok_and(|output| output.exit == 0) {
        return Ok(());
    }

    let log = logs::all(engine, &node).await?;
    bail!("{}", log.last().map_or("the node stopped without a message", |line| &line.text))
}
