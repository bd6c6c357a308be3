//! `cluster node add` and `node rm`: adds and removes nodes while the cluster runs.
//!
//! A new node joins as a spare. It becomes a voter when the cluster has fewer voters than desired.
//! Before a node is removed, its agent leaves the cluster. Otherwise, the node would remain a
//! member until it is declared dead.

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::time::Duration;

use super::marker;
use super::up::{self, UpOptions};
use super::wait::Wait;
use crate::cluster::args::ResizeArgs;
use crate::cluster::inside::command;
use crate::cluster::network::partition;
use crate::cluster::plan::addresses::Site;
use crate::cluster::plan::labels::{Lease, get};
use crate::cluster::plan::objects::{Agent, Wanted};
use crate::cluster::plan::{Listed, Step, labels, limits, names};
use crate::cluster::status::{Goal, View, look};
use crate::cluster::{find, lock, plan};
use crate::engine::{Container, Engine, State};
use crate::interrupt::Stop;
use crate::paths::Exit;
use crate::project::STATE;
use crate::ui::{Ui, counted};

/// The agents allow no more voters than this.
const MOST_VOTERS: usize = 7;

/// Options for adding or removing nodes.
pub(crate) struct ResizeOptions {
    /// Only print the steps.
    pub plan: bool,
    /// Remove a node even if it cannot leave the cluster.
    pub(crate) force: bool,
    /// Add one voter to the cluster's desired size for each new node.
    pub voter: bool,
    /// How long to wait for the cluster to reach its new size. With `None`, the command does not
    /// wait.
    pub wait: Option<Wait>,
}

impl ResizeOptions {
    pub(crate) fn new(args: &ResizeArgs) -> ResizeOptions {
        let wait = Wait::of_flags(args.wait, args.no_wait);
        ResizeOptions { plan: args.plan, force: false, voter: false, wait }
    }
}

/// Reads the settings of an existing cluster from its labels, so that new nodes get the same
/// settings.
fn wanted(cluster: &str, ours: &Listed) -> Wanted {
    let nodes = ours.nodes();
    let labels = ours.networks.first().map(|n| n.labels.clone()).unwrap_or_default();
    let first = nodes.first().map(|(_, c)| (*c).clone());
    let of_first = |label| first.as_ref().map(|c| get(&c.labels, label)).unwrap_or_default();
    let mut wanted = Wanted {
        cluster: cluster.to_owned(),
        nodes: nodes.iter().filter_map(|(node, _)| names::number(node)).max().unwrap_or(0),
        voters: u8::try_from(ours.voters()).unwrap_or(u8::MAX),
        lease: if get(&labels, labels::LEASE) == "book" { Lease::Book } else { Lease::Keep },
        agent: Agent::parse(of_first(labels::AGENT)),
        debian: of_first(labels::OS) == "debian",
        machines: None,
        net_admin: ours.has_net_admin(),
        internal: true,
        persist: get(&labels, labels::PERSIST) == "yes",
        memory: get(&labels, labels::MEMORY).parse().unwrap_or(limits::MEMORY),
        nano_cpus: get(&labels, labels::NANO_CPUS).parse().unwrap_or(limits::NANO_CPUS),
        site: Site::default(),
        image: first.as_ref().map(|c| c.image.clone()).unwrap_or_default(),
        image_key: of_first(labels::IMAGE_KEY).to_owned(),
    };
    wanted.internal = get(&labels, labels::SPEC) == wanted.network_digest();
    wanted
}

/// Returns the numbers of the nodes in `named` that do not exist yet. If `named` is empty, picks
/// `count` unused numbers, starting with the lowest.
///
/// # Errors
/// Fails if a node name is invalid, or if too few unused numbers are left.
fn new(ours: &Listed, named: &[String], count: u8) -> anyhow::Result<Vec<u8>> {
    let there: Vec<u8> = ours.nodes().iter().filter_map(|(node, _)| names::number(node)).collect();
    let number = |node: &String| {
        names::number(node).ok_or_else(|| {
            let text = format!("{node} is not a valid node name; use h1 to h{}", names::MOST_NODES);
            Exit::error(Exit::USAGE, text)
        })
    };
    let mut asked: Vec<u8> = named.iter().map(number).collect::<anyhow::Result<_>>()?;
    if named.is_empty() {
        let free = (1..=names::MOST_NODES).filter(|number| !there.contains(number));
        asked = free.take(usize::from(count)).collect();
        if asked.len() < usize::from(count) {
            let text = format!("a cluster has {} nodes at most", names::MOST_NODES);
            return Err(Exit::error(Exit::USAGE, text));
        }
    }
    asked.retain(|number| !there.contains(number));
    asked.sort_unstable();
    asked.dedup();
    Ok(asked)
}

/// `cluster node add`: adds nodes to a running cluster.
///
/// # Errors
/// Fails if the cluster does not exist. If a new node is not ready in time, removes all new nodes
/// and fails.
pub(crate) async fn add(
    engine: &Engine,
    cluster: &str,
    (named, count): (&[String], u8),
    how: &ResizeOptions,
    (stop, ui): (&Stop, &Ui),
) -> anyhow::Result<ExitCode> {
    let _lock = lock::lock(cluster)?;
    let ours = find::cluster(engine, cluster).await?;
    let numbers = new(&ours, named, count)?;
    let wanted = wanted(cluster, &ours);
    if numbers.is_empty() {
        ui.line("unchanged", &format!(" {} already exists", named.join(", ")));
        return Ok(ExitCode::SUCCESS);
    }
    if how.plan {
        let step = |number: &u8| plan::describe(&Step::Make(*number), &wanted);
        numbers.iter().for_each(|number| println!("would {}", step(number)));
        return Ok(ExitCode::SUCCESS);
    }
    let hosts: Vec<String> = numbers.iter().map(|number| names::node(*number)).collect();
    let size = match how.voter {
        true => size(&look::view(engine, cluster, &ours).await, numbers.len())?,
        false => None,
    };
    let manner = UpOptions {
        wait: how.wait,
        keep_on_failure: false,
        goal: Goal::There(hosts.clone()),
        parallel: limits::PARALLEL,
        files: BTreeMap::new(),
        logs: None,
    };
    up::add_nodes(engine, &wanted, &manner, &numbers, stop, ui).await?;
    hosts.iter().for_each(|host| ui.line("added", host));
    // Ask one of the old nodes, because the agents of new nodes may not answer yet.
    let nodes = ours.nodes();
    let asked = nodes.iter().find(|(_, container)| container.state == State::Running);
    if let (Some(size), Some((host, _))) = (size, asked) {
        resize(engine, cluster, host, size, how.wait.map(Wait::limit)).await?;
        ui.line("voters", &format!("desired number set to {size}"));
    }
    Ok(ExitCode::SUCCESS)
}

/// Raises the desired number of voters of a cluster that `up` has grown, unless it is that high
/// already. Returns whether it has done so.
pub(crate) async fn grow_voters(
    engine: &Engine,
    view: &View,
    voters: u8,
    (wait, ui): (Option<Wait>, &Ui),
) -> anyhow::Result<bool> {
    // Agents do not grow a cluster to an even number of voters.
    let size = usize::from(voters - u8::from(voters.is_multiple_of(2)));
    let Some(leader) = view.leader().filter(|_| view.desired().is_some_and(|now| now < size))
    else {
        return Ok(false);
    };
    resize(engine, &view.cluster, leader, size, wait.map(Wait::limit)).await?;
    ui.line("voters", &format!("desired number set to {size}"));
    Ok(true)
}

/// Computes a new desired size for the cluster, so that all new nodes become voters. `added` is the
/// number of new nodes. Returns `None` if the current desired size is already large enough.
///
/// # Errors
/// Fails if no agent reports the desired size, or if the new size would exceed [`MOST_VOTERS`].
/// Also fails if the new size would be an even number. Agents do not grow a cluster to an even
/// number of voters.
fn size(view: &View, added: usize) -> anyhow::Result<Option<usize>> {
    let Some(now) = view.desired() else {
        let text = "cannot raise the desired number of voters: no agent reports its current \
             value. Leave out --voter, or check the status of the cluster.";
        return Err(Exit::error(Exit::CONFLICT, text));
    };
    let size = now.min(view.nodes.len()) + added;
    if size <= now {
        return Ok(None);
    }
    if size > MOST_VOTERS {
        let text = format!("a cluster has {MOST_VOTERS} voters at most");
        return Err(Exit::error(Exit::USAGE, text));
    }
    if size.is_multiple_of(2) {
        let text = format!(
            "one new node would not become a voter, because {size} voters tolerate no more \
             failures than {}. Add {} instead: --count {}",
            counted(size - 1, "voter"),
            counted(added + 1, "node"),
            added + 1
        );
        return Err(Exit::error(Exit::USAGE, text));
    }
    Ok(Some(size))
}

/// Sets the desired size through a node's agent, and waits until the cluster has that many voters.
async fn resize(
    engine: &Engine,
    cluster: &str,
    host: &str,
    size: usize,
    wait: Option<Duration>,
) -> anyhow::Result<()> {
    let (timeout, waits) = match wait {
        Some(wait) => (wait, format!("--wait {}s", wait.as_secs().max(1))),
        None => (engine.step_limit(), "--no-wait".to_owned()),
    };
    let command = format!("quorate cluster size {size} --prefix {STATE} {waits}");
    for (_, container) in find::nodes(engine, cluster, &[host.to_owned()]).await? {
        let said =
            command::shell(engine, &container.id, &command, timeout + engine.step_limit()).await?;
        if said.exit != 0 {
            let code = if said.exit == 4 { Exit::TIMED_OUT } else { Exit::FAILED };
            let why = said.lines.last().map_or("no reason was given", String::as_str);
            let text = format!(
                "the nodes were added, but the cluster does not have {size} voters yet: {why}. Try \
                 again: cargo xtask cluster{} exec {host} -- quorate cluster size {size}",
                names::flag(cluster)
            );
            return Err(Exit::error(code, text));
        }
    }
    Ok(())
}

/// `cluster node rm`: removes nodes from a running cluster.
///
/// # Errors
/// The cluster does not exist, a node cannot leave in time, or the remaining nodes have no quorum.
pub(crate) async fn remove(
    engine: &Engine,
    cluster: &str,
    named: &[String],
    how: &ResizeOptions,
    (stop, ui): (&Stop, &Ui),
) -> anyhow::Result<ExitCode> {
    let named = Vec::from_iter(named.iter().flat_map(|list| list.split(',')).map(str::to_owned));
    if named.iter().any(|host| host == names::ALL) {
        let down = format!("cargo xtask cluster{} down", names::flag(cluster));
        let text = format!("a cluster needs one node. To remove all of them: {down}");
        return Err(Exit::error(Exit::CONFLICT, text));
    }

    for host in &named {
        let lock = lock::lock(cluster)?;
        let ours = find::cluster(engine, cluster).await?;
        let nodes = ours.nodes();
        let mut remaining = ours.intended_nodes();
        let was_intended = names::number(host).is_some_and(|number| remaining.remove(&number));
        let Some((_, container)) = nodes.iter().find(|(node, _)| node == host) else {
            if was_intended && !how.plan {
                marker::record_nodes(engine, cluster, &ours, &remaining).await?;
                ui.line("removed", &format!("{host}, whose container was already gone"));
            } else {
                ui.line("unchanged", &format!(" there is no {host}"));
            }
            continue;
        };
        if nodes.len() == 1 {
            let down = format!("cargo xtask cluster{} down", names::flag(cluster));
            let text = format!("{host} is the only node. Remove the whole cluster instead: {down}");
            return Err(Exit::error(Exit::CONFLICT, text));
        }
        let wanted = wanted(cluster, &ours);
        let leaves = wanted.agent != Agent::Manual && !how.force;
        if how.plan {
            let first = if leaves { "leave the cluster, then " } else { "" };
            println!("would {first}remove container {}", container.name);
            continue;
        }
        if leaves {
            leave(engine, cluster, host, container).await?;
        }
        drop(lock);
        // Before this node's address is released, heal the network partitions that involve the
        // node.
        partition::heal(engine, cluster, std::slice::from_ref(host), &Ui::new(true, true)).await?;
        engine.remove_container(&container.id).await?;
        marker::record_nodes(engine, cluster, &ours, &remaining).await?;
        engine.remove_volume(&names::state(cluster, host)).await?;
        ui.line("removed", host);
        let goal = if leaves { Goal::Gone(host.clone()) } else { Goal::There(Vec::new()) };
        let manner = UpOptions {
            wait: how.wait,
            keep_on_failure: true,
            goal,
            parallel: limits::PARALLEL,
            files: BTreeMap::new(),
            logs: None,
        };
        up::wait_for_goal(engine, &wanted, &manner, stop, ui).await?;
    }
    Ok(ExitCode::SUCCESS)
}

/// Tells a node's agent to leave its cluster, and waits until it has left.
async fn leave(
    engine: &Engine,
    cluster: &str,
    host: &str,
    container: &Container,
) -> anyhow::Result<()> {
    if container.state != State::Running {
        let text = format!(
            "{host} is not running, so it cannot leave the cluster. Start it, or add --force to \
             remove it anyway. The other nodes then replace it once they consider it dead."
        );
        return Err(Exit::error(Exit::CONFLICT, text));
    }
    match tokio::time::timeout(engine.step_limit(), interrupt_agent(engine, container)).await {
        Ok(done) => done,
        Err(_) => {
            let text = format!(
                "{host} did not leave the cluster within {} s. See its log: cargo xtask cluster{} \
                 logs --node {host}. Add --force to remove it anyway.",
                engine.step_limit().as_secs(),
                names::flag(cluster)
            );
            Err(Exit::error(Exit::TIMED_OUT, text))
        }
    }
}

/// Sends SIGINT to a node's agent, and waits until the agent has ended.
async fn interrupt_agent(engine: &Engine, container: &Container) -> anyhow::Result<()> {
    if get(&container.labels, labels::OS).is_empty() {
        return Ok(engine.interrupt(&container.id).await?);
    }
    let script = "systemctl kill --signal INT --kill-whom main quorate || exit; \
                  pidwait --parent 1 --exact quorate; true";
    let output = command::shell(engine, &container.id, script, engine.step_limit() * 2).await?;
    let why = output.lines.join("; ");
    anyhow::ensure!(output.exit == 0, "the agent cannot leave: {why}; start it, or add --force");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::plan::objects::tests::{PLACE, owner, wanted as any};
    use crate::engine::Network;

    fn listed(wanted: &Wanted, numbers: &[u8]) -> Listed {
        let network = wanted.network(&PLACE, &owner(), 0);
        let node = |number: &u8| {
            let spec = wanted.node(*number, &PLACE, &[], &owner(), 0);
            Container {
                id: spec.name.clone(),
                name: spec.name,
                image: spec.image,
                labels: spec.labels,
                state: State::Running,
                created: 0,
            }
        };
        Listed {
            containers: numbers.iter().map(node).collect(),
            networks: vec![Network {
                id: String::new(),
                name: network.name,
                labels: network.labels,
                subnets: vec![network.subnet],
            }],
            volumes: vec![],
        }
    }

    #[test]
    fn added_node_has_the_settings_of_existing_nodes() {
        for options in [
            any(3),
            any(5),
            Wanted { internal: true, ..any(3) },
            Wanted { persist: true, ..any(3) },
            Wanted { debian: true, ..any(3) },
            Wanted { net_admin: true, ..any(3) },
            Wanted { memory: 64 << 20, nano_cpus: 1, ..any(3) },
            Wanted { agent: Agent::Manual, lease: Lease::Book, voters: 1, ..any(2) },
            Wanted { agent: Agent::Empty, ..any(3) },
        ] {
            let all: Vec<u8> = (1..=options.nodes).collect();
            assert_eq!(wanted("demo", &listed(&options, &all)), options);
        }
        let without_h2 = listed(&any(3), &[1, 3]);
        assert_eq!(wanted("demo", &without_h2), any(3));
    }

    #[test]
    fn added_voters_keep_the_number_odd() {
        for (nodes, wanted, added, seen) in [
            (3, 3, 2, Ok(Some(5))),
            (5, 3, 2, Ok(Some(5))),
            (2, 3, 1, Ok(None)),
            (1, 5, 2, Ok(None)),
            (
                3,
                3,
                1,
                Err("one new node would not become a voter, because 4 voters tolerate no more \
                     failures than 3 voters. Add 2 nodes instead: --count 2"),
            ),
            (7, 7, 2, Err("a cluster has 7 voters at most")),
        ] {
            let all: Vec<u8> = (1..=nodes).collect();
            let mut view = View::new("demo", &listed(&any(nodes), &all), 0);
            view.nodes[0].agent =
                serde_json::json!({"cluster": {"leader": "h1", "desired": wanted}});
            let size = size(&view, added).map_err(|failure| failure.to_string());
            assert_eq!(size, seen.map_err(str::to_owned), "{nodes} {wanted} {added}");
        }
        let silent = View::new("demo", &listed(&any(1), &[1]), 0);
        let why = size(&silent, 1).unwrap_err().to_string();
        assert!(why.starts_with("cannot raise the desired number of voters"), "{why}");
    }

    #[test]
    fn new_nodes_take_the_lowest_free_numbers() {
        let ours = listed(&any(5), &[1, 3, 5]);
        let names = |names: &[&str]| names.iter().map(|n| (*n).to_owned()).collect::<Vec<_>>();
        for (named, count, wanted) in [
            (names(&[]), 1, Ok(vec![2])),
            (names(&[]), 3, Ok(vec![2, 4, 6])),
            (names(&["h7", "h4", "h3", "h7"]), 1, Ok(vec![4, 7])),
            (names(&["h3"]), 1, Ok(vec![])),
            (names(&["x3"]), 1, Err("x3 is not a valid node name; use h1 to h30")),
            (names(&[]), 28, Err("a cluster has 30 nodes at most")),
        ] {
            let seen = new(&ours, &named, count).map_err(|failure| failure.to_string());
            assert_eq!(seen, wanted.map_err(str::to_owned), "{named:?} {count}");
        }
    }
}
