//! Gets a join token from a running node. A command uses the same token for all nodes that it
//! creates.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::cluster::plan::addresses::Place;
use crate::cluster::plan::names;
use crate::cluster::plan::objects::Wanted;
use crate::engine::{Engine, ExecRequest};
use crate::paths::Exit;
use crate::project::{AGENT_PATH, STATE};

/// How long to wait until the first member can create tokens. The member usually needs one second.
const FOUNDING: Duration = Duration::from_secs(30);
/// The shortest pause between two attempts to get a join token. Polling is necessary, because the
/// toolkit is not notified when a node is ready.
const ASK_EVERY: Duration = Duration::from_millis(50);
/// How long the token is valid. `cluster up` never takes this long.
const GOOD: &str = "1h";

/// Gets one join token for all new nodes. Keeps asking the nodes in `seeds` until one of them
/// creates the token.
///
/// # Errors
/// Fails if no node creates a token in time. The error includes the message from the last attempt.
pub(crate) async fn from(
    engine: &Engine,
    wanted: &Wanted,
    place: &Place,
    seeds: &[String],
) -> anyhow::Result<String> {
    let numbers = (1..=u8::MAX).filter(|number| seeds.contains(&place.address(*number)));
    let nodes: Vec<String> =
        numbers.map(|number| names::container(&wanted.cluster, &names::node(number))).collect();
    let uses = u16::from(wanted.nodes.max(1)).to_string();
    let words = [AGENT_PATH, "cluster", "token", "--prefix", STATE, "--ttl", GOOD, "--uses", &uses];
    let argv: Vec<String> = words.map(str::to_owned).to_vec();
    let begun = Instant::now();
    let mut last = String::from("no node is running");
    while begun.elapsed() < FOUNDING {
        let round = Instant::now();
        for node in &nodes {
            let request = ExecRequest { argv: argv.clone(), env: Vec::new() };
            match engine.exec(node, request).await {
                Ok((0, said)) => return Ok(String::from_utf8_lossy(&said).trim().to_owned()),
                Ok((_, said)) => last = String::from_utf8_lossy(&said).trim().to_owned(),
                // The container may not exist yet, so try again.
                Err(failure) => last = failure.to_string(),
            }
        }
        sleep(ASK_EVERY.max(round.elapsed())).await;
    }
    let text = format!("no node can create a join token for the new nodes: {last}");
    Err(Exit::error(Exit::TIMED_OUT, text))
}
