//! `cluster kill`, `stop`, `start`, `restart`, `pause` and `unpause`: changes the state of several
//! nodes at once.

use futures_util::future::join_all;

use super::{hosts, marker};
use crate::cluster::network::{exchange, partition, unplug};
use crate::cluster::plan::names;
use crate::cluster::{find, lock};
use crate::engine::{Answer, Container, Engine, Power, State};
use crate::paths::Exit;
use crate::ui::Ui;

/// Changes the state of the named nodes, or of all nodes.
///
/// # Errors
/// The cluster or a node does not exist, or the change failed for some nodes.
pub(crate) async fn power(
    engine: &Engine,
    cluster: &str,
    named: &[String],
    power: Power,
    ui: &Ui,
) -> anyhow::Result<()> {
    let nodes = find::nodes(engine, cluster, named).await?;
    let names: Vec<String> = nodes.iter().map(|(node, _)| node.clone()).collect();
    let starts = matches!(power, Power::Start | Power::Restart);
    if starts {
        unplug::startable(engine, cluster, &names).await?;
        marker::restore_network(engine, cluster, &find::all(engine).await?, ui).await?;
    }
    let work = nodes.iter().map(|(node, container)| async move {
        let _turn = if power == Power::Pause { lock::freezing(node).await.ok() } else { None };
        (node, container.state, switch(engine, container, power).await)
    });
    let (past, mut failed) = (past(power), Vec::new());
    for (node, state, done) in join_all(work).await {
        match done {
            Ok(()) => ui.line(past, node),
            Err(failure) => {
                let why = obstacle(cluster, node, state, power);
                failed.push(format!("{node}: {}", why.unwrap_or_else(|| failure.to_string())));
            }
        }
    }
    if starts {
        exchange::addresses(engine, cluster, &names).await?;
        partition::again(engine, cluster, &names).await?;
    }
    if failed.is_empty() {
        return Ok(());
    }
    let code = if failed.len() == nodes.len() { Exit::FAILED } else { Exit::PARTIAL };
    Err(Exit::error(code, format!("not {past}: {}", failed.join("; "))))
}

/// Says why the state of a node rules this change out, if it does.
fn obstacle(cluster: &str, node: &str, state: State, power: Power) -> Option<String> {
    let advice = |verb| format!("run `cargo xtask cluster{} {verb} {node}`", names::flag(cluster));
    match (state, power) {
        (State::Exited | State::Created, Power::Kill | Power::Pause | Power::Unpause) => {
            Some(format!("it is not running; to start it, {}", advice("start")))
        }
        (State::Paused, Power::Pause | Power::Start) => {
            Some(format!("it is paused; to resume it, {}", advice("unpause")))
        }
        (State::Running, Power::Unpause) => Some("it is not paused".to_owned()),
        _ => None,
    }
}

/// Changes the state of one node, which keeps its `/etc/hosts`.
async fn switch(engine: &Engine, node: &Container, power: Power) -> Answer<()> {
    let needs_parking = hosts::needs_parking(&node.labels);
    // A paused node can lose power too, and cannot run a command then.
    let halts = matches!(power, Power::Kill | Power::Stop | Power::Restart | Power::Pause);
    if needs_parking && halts && node.state == State::Running {
        hosts::park(engine, &node.id).await?;
    }

    engine.power(&node.id, power).await?;

    if needs_parking && matches!(power, Power::Start | Power::Restart | Power::Unpause) {
        hosts::restore(engine, &node.id).await?;
    }
    Ok(())
}

fn past(power: Power) -> &'static str {
    match power {
        Power::Kill => "killed",
        Power::Stop => "stopped",
        Power::Start => "started",
        Power::Restart => "restarted",
        Power::Pause => "paused",
        Power::Unpause => "unpaused",
    }
}
