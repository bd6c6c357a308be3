//! `cluster down` and `gc` remove clusters. Both commands kill the nodes, because a clean stop
//! takes longer and has no benefit here.

use std::process::ExitCode;
use std::time::Instant;

use futures_util::future::join_all;

use crate::cluster::plan::{Listed, labels, leftovers};
use crate::cluster::{choose, find, lock};
use crate::engine::Engine;
use crate::image;
use crate::paths::Exit;
use crate::ui::{Ui, counted};

/// How many containers, networks and volumes were removed.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Removed {
    containers: usize,
    networks: usize,
    volumes: usize,
}

impl Removed {
    fn text(self) -> String {
        format!(
            "{}, {}, {}",
            counted(self.containers, "container"),
            counted(self.networks, "network"),
            counted(self.volumes, "volume")
        )
    }
}

/// Runs `cluster down` for one cluster. The nodes' persistent state is removed only if `volumes` is
/// set.
pub(crate) async fn down(
    engine: &Engine,
    cluster: &str,
    volumes: bool,
    ui: &Ui,
) -> anyhow::Result<ExitCode> {
    let mut left = Vec::new();
    if !one(engine, cluster, volumes, ui, &mut left).await? {
        ui.line("nothing to remove", "");
        choose::mention_others(cluster).await;
    }
    whole(&left)
}

/// `cluster down --all`: removes all clusters, whether they run in containers or as plain
/// processes.
pub(crate) async fn down_all(
    engines: &[Engine],
    volumes: bool,
    ui: &Ui,
) -> anyhow::Result<ExitCode> {
    let (mut nothing, mut left) = (true, Vec::new());
    for engine in engines {
        for name in find::all(engine).await?.clusters() {
            nothing &= !one(engine, &name, volumes, ui, &mut left).await?;
        }
    }
    if nothing {
        ui.line("nothing to remove", "");
    }
    whole(&left)
}

/// Removes a cluster, and returns whether it existed. If an object cannot be removed, it is added
/// to the list `left`.
async fn one(
    engine: &Engine,
    name: &str,
    volumes: bool,
    ui: &Ui,
    left: &mut Vec<String>,
) -> anyhow::Result<bool> {
    let start = Instant::now();
    let _lock = lock::lock(name)?;
    let ours = find::all(engine).await?.of(name);
    let going = if volumes { ours.clone() } else { ours.without_state() };
    let kept = ours.volumes.len() - going.volumes.len();
    if going.is_empty() && kept == 0 {
        return Ok(false);
    }
    let removed = take(engine, &going, left).await;
    let seconds = start.elapsed().as_secs_f64();
    ui.line("removed", &format!("{name}: {}  {seconds:.1} s", removed.text()));
    if kept > 0 {
        let text = "with the nodes' data; `up --persist` reuses the data, `down --volumes` removes";
        ui.line("kept", &format!("{} {text} it", counted(kept, "volume")));
    }
    Ok(true)
}

/// Removes all listed objects.
///
/// # Errors
/// Some objects could not be removed. The error names each object and gives the reason.
pub(crate) async fn remove(engine: &Engine, listed: &Listed) -> anyhow::Result<Removed> {
    let mut left = Vec::new();
    let removed = take(engine, listed, &mut left).await;
    whole(&left).map(|_| removed)
}

/// Removes all listed containers, networks and volumes. The volume that marks a cluster as complete
/// goes first. If the removal is interrupted, `gc` then sees an incomplete cluster and removes
/// the rest. If an object cannot be removed, it is added to `left` with the reason, and the removal
/// continues.
async fn take(engine: &Engine, listed: &Listed, left: &mut Vec<String>) -> Removed {
    let (markers, volumes): (Vec<_>, Vec<_>) =
        listed.volumes.iter().partition(|v| labels::get(&v.labels, labels::ROLE) == "marker");
    let mut note = |what: &str, done: crate::engine::Answer<()>| match done {
        Ok(()) => 1,
        Err(failure) => {
            left.push(format!("{what}: {failure}"));
            0
        }
    };
    let mut removed = Removed::default();
    for volume in markers {
        removed.volumes += note(&volume.name, engine.remove_volume(&volume.name).await);
    }
    // Podman keeps a node while a helper uses its network.
    let (helpers, nodes): (Vec<_>, Vec<_>) =
        listed.containers.iter().partition(|c| labels::get(&c.labels, labels::ROLE) == "helper");
    for containers in [helpers, nodes] {
        let results = join_all(containers.iter().map(|c| engine.remove_container(&c.id))).await;
        for (container, done) in containers.iter().zip(results) {
            removed.containers += note(&container.name, done);
        }
    }
    for network in &listed.networks {
        removed.networks += note(&network.name, engine.remove_network(&network.id).await);
    }
    for volume in volumes {
        removed.volumes += note(&volume.name, engine.remove_volume(&volume.name).await);
    }
    removed
}

/// Returns success if `left` is empty, and otherwise an error that lists the remaining objects.
pub(crate) fn whole(left: &[String]) -> anyhow::Result<ExitCode> {
    if left.is_empty() {
        return Ok(ExitCode::SUCCESS);
    }
    let text = format!("not everything could be removed: {}", left.join("; "));
    Err(Exit::error(Exit::PARTIAL, text))
}

/// `cluster gc`: removes old images. It also removes the clusters that a killed command left
/// behind.
pub(crate) async fn collect(
    engines: &[Engine],
    older_than: std::time::Duration,
    dry_run: bool,
    ui: &Ui,
) -> anyhow::Result<ExitCode> {
    let (mut nothing, mut left) = (true, Vec::new());
    for engine in engines {
        nothing &= !collect_from(engine, older_than, dry_run, ui, &mut left).await?;
    }
    if nothing {
        ui.line("nothing to remove", "");
    }
    whole(&left)
}

/// Removes leftover clusters and old images from one engine. Returns whether there was anything to
/// remove. If an object cannot be removed, it is added to the list `left`, and the removal
/// continues.
pub(crate) async fn collect_from(
    engine: &Engine,
    older_than: std::time::Duration,
    dry_run: bool,
    ui: &Ui,
    left: &mut Vec<String>,
) -> anyhow::Result<bool> {
    let listed = find::all(engine).await?;
    let verb = if dry_run { "removable" } else { "removed" };
    let mut nothing = true;
    for name in leftovers::leftovers(&listed, lock::now(), older_than, &lock::owned) {
        // Skip a cluster that another command has locked, because that cluster is still in use.
        let Ok(_lock) = lock::lock(&name) else {
            continue;
        };
        nothing = false;
        let ours = listed.of(&name).without_state();
        let removed = match dry_run {
            true => Removed {
                containers: ours.containers.len(),
                networks: ours.networks.len(),
                volumes: ours.volumes.len(),
            },
            false => take(engine, &ours, left).await,
        };
        ui.line(verb, &format!("{name}: {}", removed.text()));
    }
    for tag in image::old::tags(engine).await? {
        if !dry_run {
            match engine.remove_image(&tag).await {
                Ok(true) => {}
                Ok(false) => continue,
                Err(failure) => {
                    left.push(format!("{tag}: {failure}"));
                    nothing = false;
                    continue;
                }
            }
        }
        nothing = false;
        ui.line(verb, &tag);
    }
    Ok(!nothing)
}
