//! `cluster snapshot save` and `restore`: `save` writes the store of a cluster to a file, and
//! `restore` creates a new cluster from that file. The new cluster needs an unused name.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::ExitCode;
use std::time::Instant;

use serde_json::{Value, json};

use super::up::{self, UpOptions};
use super::wait::Wait;
use crate::cluster::find;
use crate::cluster::inside::{command, copy};
use crate::cluster::plan::names::no_cluster;
use crate::cluster::plan::objects::Wanted;
use crate::cluster::plan::{Conflict, Listed, limits, names};
use crate::cluster::status::Goal;
use crate::engine::{Container, Engine, FileEntry, NO_LIMIT, State};
use crate::interrupt::Stop;
use crate::paths::Exit;
use crate::project::{AGENT_PATH, STATE};
use crate::ui::Ui;

/// The path in node h1 to which `restore` copies the snapshot file. That node restores the data
/// before the other nodes join.
const GIVEN: &str = "/var/lib/quorate-restore.db";

/// `cluster snapshot save`: tries the running nodes in turn until one has saved a snapshot.
///
/// # Errors
/// The cluster does not exist, no node can save the store, or the file cannot be written. An
/// existing file at the target path is then left unchanged.
pub(crate) async fn save(
    engine: &Engine,
    cluster: &str,
    file: &Path,
    json: bool,
) -> anyhow::Result<ExitCode> {
    let start = Instant::now();
    let mut last = "no node is running".to_owned();
    for (node, container) in find::nodes(engine, cluster, &[]).await? {
        if container.state != State::Running {
            continue;
        }
        let argv = [AGENT_PATH, "cluster", "snapshot", "save", "--prefix", STATE, "--json"];
        let output =
            command::program(engine, &container.id, &argv.map(str::to_owned), NO_LIMIT).await?;
        let Some((path, bytes)) = saved(&output.lines).filter(|_| output.exit == 0) else {
            last = format!("{node}: {}", output.lines.join("; "));
            continue;
        };
        copy::fetch(engine, &node, &container.id, &path, file).await.map_err(|failure| {
            let text = format!("{} cannot be written: {failure:#}", file.display());
            Exit::error(Exit::FAILED, format!("{text}. Name a file in an existing directory."))
        })?;
        let seconds = start.elapsed().as_secs_f64();
        match json {
            true => println!(
                "{}",
                json!({"schema": 1, "cluster": cluster, "node": node, "bytes": bytes,
                       "file": file.display().to_string()})
            ),
            false => Ui::new(false, false).line(
                "saved",
                &format!("{}  {bytes} bytes, from {node}  {seconds:.1} s", file.display()),
            ),
        }
        return Ok(ExitCode::SUCCESS);
    }
    let text = format!("nothing was saved: no node of {cluster} can save a snapshot: {last}");
    Err(Exit::error(Exit::FAILED, text))
}

/// The path and size of a snapshot, from the agent's output.
fn saved(lines: &[String]) -> Option<(String, u64)> {
    let answer: Value = serde_json::from_str(lines.first()?).ok()?;
    Some((answer["file"].as_str()?.to_owned(), answer["bytes"].as_u64()?))
}

/// `cluster snapshot restore`: creates a cluster with the data in the file. The caller holds the
/// cluster's lock.
///
/// # Errors
/// The cluster already exists, the file is not a snapshot, or the cluster is not ready in time.
/// After an error, the containers, networks and volumes that this call created are removed.
pub(crate) async fn restore(
    engine: &Engine,
    wanted: &Wanted,
    file: &Path,
    stop: &Stop,
    ui: &Ui,
) -> anyhow::Result<()> {
    let bytes = std::fs::read(file).map_err(|failure| {
        let text = format!("{} cannot be read: {failure}", file.display());
        let next = "Use a file written by `cargo xtask cluster snapshot save`.";
        Exit::error(Exit::FAILED, format!("{text}. {next}"))
    })?;
    let listed = up::clean_up_and_list(engine, &wanted.cluster).await?;
    let cluster = &wanted.cluster;
    if !listed.of(cluster).is_empty() {
        let text = format!(
            "cluster {cluster} already exists. Choose another name with --name NAME, or remove it: \
             cargo xtask cluster --name {cluster} down"
        );
        return Err(Conflict::Foreign(text).into_error(cluster));
    }
    let first = Wanted { nodes: 1, ..wanted.clone() };
    let given = FileEntry { path: GIVEN.trim_start_matches('/').to_owned(), bytes, mode: 0o600 };
    let files = BTreeMap::from([(names::node(1), vec![given])]);
    let manner = UpOptions {
        wait: Some(Wait::WhileProgress(engine.step_limit())),
        keep_on_failure: false,
        goal: Goal::All,
        parallel: limits::PARALLEL,
        files,
        logs: None,
    };
    up::up(engine, &first, &manner, stop, ui).await?;
    // The first node now exists. `up::up` has returned, so it will not remove that node if a later
    // step fails. From here on, this function must remove the cluster after an error or interrupt.
    stop.hold();
    let done = begin(engine, wanted, &manner, (file, stop, ui)).await;
    if done.is_err() {
        super::down::remove(engine, &find::all(engine).await?.of(cluster)).await?;
    }
    stop.release();
    done
}

/// Restores the snapshot on the first node, and then adds the other nodes.
async fn begin(
    engine: &Engine,
    wanted: &Wanted,
    manner: &UpOptions,
    (file, stop, ui): (&Path, &Stop, &Ui),
) -> anyhow::Result<()> {
    let ours = find::cluster(engine, &wanted.cluster).await?;
    let (host, first) = only(&ours).ok_or_else(|| no_cluster(&wanted.cluster))?;
    let words = [AGENT_PATH, "cluster", "snapshot", "restore", GIVEN, "--prefix", STATE];
    let argv = words.map(str::to_owned);
    let output =
        stop.race(async { Ok(command::program(engine, &first.id, &argv, NO_LIMIT).await?) });
    let output = output.await?;
    if output.exit != 0 {
        let text = format!("{} was not restored: {}", file.display(), output.lines.join("; "));
        return Err(Exit::error(Exit::FAILED, text));
    }
    command::shell(engine, &first.id, &format!("rm -f {GIVEN}"), engine.step_limit()).await?;
    ui.line("restored", &format!("{host} from {}", file.display()));
    // The rest of the agent's answer is about old hosts, which this cluster does not have.
    for warning in output.lines.iter().flat_map(|line| line.split("Warning: ").skip(1)) {
        ui.line("notice", warning.split(". ").next().unwrap_or(warning));
    }
    let manner = UpOptions { files: BTreeMap::new(), ..manner.clone() };
    up::up(engine, wanted, &manner, stop, ui).await?;
    match wanted.nodes {
        // A one-node cluster needs an explicit wait. Its only node already exists, so the call to
        // `up` above had nothing to create and returned without waiting.
        1 => up::wait_for_goal(engine, wanted, &manner, stop, ui).await,
        _ => Ok(()),
    }
}

fn only(ours: &Listed) -> Option<(String, Container)> {
    ours.nodes().into_iter().next().map(|(node, container)| (node, container.clone()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn snapshot_answer_has_file_and_size() {
        let answer =
            r#"{"file":"/var/lib/quorate/snapshots/x.db","at":1,"bytes":20512,"whole":true}"#;
        let wanted = Some(("/var/lib/quorate/snapshots/x.db".to_owned(), 20_512));
        assert_eq!(saved(&[answer.to_owned()]), wanted);
        for other in [vec![], vec!["error: no agent".to_owned()], vec!["{}".to_owned()]] {
            assert_eq!(saved(&other), None, "{other:?}");
        }
    }
}
