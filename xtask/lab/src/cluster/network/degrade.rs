//! `cluster loss`, `delay` and `rate`: degrades a node's network, measures the result, and undoes
//! the change if the result does not match the request.
//!
//! The command first records the fault, so that the fault can be applied again whenever the node
//! starts. The record is an empty volume whose labels describe the fault.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use serde_json::Value;

use super::partition::Scene;
use crate::cluster::plan::labels::get;
use crate::cluster::plan::network_faults::{Kind, Shown, Wear};
use crate::cluster::plan::{labels, names, network_faults};
use crate::cluster::{find, lock};
use crate::engine::{Engine, HelperSpec, State};
use crate::image;
use crate::interrupt::Stop;
use crate::paths::Exit;
use crate::ui::Ui;

/// Maximum number of peers that are probed to confirm that a fault works.
const TRIED: usize = 3;

/// Applies one kind of network fault to nodes. If `to` is not empty, the fault affects only traffic
/// with the nodes in `to`.
///
/// # Errors
/// Fails if the cluster or a node does not exist. Also fails if the kernel does not support the
/// fault, or if the measured effect differs from the request. In these last two cases, the function
/// undoes the fault first.
pub(crate) async fn worsen(
    engine: &Engine,
    cluster: &str,
    (nodes, to): (&[String], &[String]),
    (kind, lasting): (Kind, Option<Duration>),
    (stop, ui): (&Stop, &Ui),
) -> anyhow::Result<Vec<Value>> {
    let _lock = lock::lock(cluster)?;
    let mut scene = Scene::look(engine, cluster).await?;
    if engine.is_local() {
        let text = format!(
            "{} is not possible here: the nodes are plain processes, which use the network of this \
             machine. Try pause or kill.",
            kind.word()
        );
        return Err(Exit::error(Exit::NO_EFFECT, text));
    }
    let nodes = scene.named(nodes)?;
    let peers = if to == [names::ALL] { Vec::new() } else { scene.named(to)? };
    let held = scene.wears().0;
    let late = nodes.iter().any(|node| network_faults::late(*node, &held).is_some());
    let tools = image::tools(engine, late || matches!(kind, Kind::Delay(..))).await?;
    // Building the image with the network tools can take a while. Read the clock again, so that the
    // build time does not count towards the fault's duration.
    scene.now = lock::now();
    let (mut done, mut made) = (Vec::new(), Vec::new());
    stop.hold();
    for node in nodes {
        let start = Instant::now();
        let until = network_faults::until(scene.now, lasting);
        let new = Wear { node, kind, peers: peers.clone(), since: scene.now, until };
        made.push(new.clone());
        let seen = match scene.wear(&new, &tools, stop).await {
            Ok(seen) => seen,
            Err(failure) => {
                // Undo the new fault on all nodes, and apply their older faults again. An older
                // fault may have expired in the meantime. `take_back` uses `scene.now` to skip
                // expired faults, so update that time first.
                scene.now = lock::now();
                for new in &made {
                    scene.take_back(new, &tools).await?;
                }
                return Err(failure);
            }
        };
        let host = names::node(node);
        let long = lasting.map(|d| format!(", for {}", humantime::format_duration(d)));
        let way = if matches!(kind, Kind::Rate(_)) { "to" } else { "from" };
        let with = if to.is_empty() { String::new() } else { format!(" {way} {}", to.join(", ")) };
        let long = long.unwrap_or_default();
        ui.line(kind.word(), &format!("{host} {}{with}{long}", kind.words()));
        let seconds = start.elapsed().as_secs_f64();
        match seen {
            Some(seen) => ui.line("checked", &format!("{}  {seconds:.1} s", seen.words(kind))),
            None => ui.line("unchecked", "no other node is available to measure the fault"),
        }
        done.push(new.json("in force"));
    }
    stop.release();
    Ok(done)
}

impl Scene<'_> {
    /// Returns the recorded faults in two lists: active and expired.
    pub(crate) fn wears(&self) -> (Vec<Wear>, Vec<Wear>) {
        network_faults::recorded(&self.ours).into_iter().partition(|wear| wear.holds(self.now))
    }

    /// Records a fault, applies it and measures its effect. After an error or an interrupt, the
    /// caller has to undo the fault.
    async fn wear(&self, new: &Wear, tools: &str, stop: &Stop) -> anyhow::Result<Option<Shown>> {
        let (held, over) = self.wears();
        let (old, mut all): (Vec<Wear>, Vec<Wear>) =
            held.into_iter().partition(|wear| wear.replaces(new));
        all.push(new.clone());
        all.sort();
        self.unwear(over.iter().chain(&old)).await?;
        self.note(new).await?;
        let had = async {
            self.wear_out(new.node, &all, tools)
                .await
                .map_err(|failure| impossible(new, &failure))?;
            self.measure(new, tools).await
        };
        stop.race(had).await
    }

    /// Undoes the fault `new`, and restores the faults that the node had before.
    async fn take_back(&self, new: &Wear, tools: &str) -> anyhow::Result<()> {
        self.end_helpers().await?;
        self.unwear([new].into_iter()).await?;
        let (held, _) = self.wears();
        for old in held.iter().filter(|wear| wear.replaces(new)) {
            self.note(old).await?;
        }
        // Ignore errors while undoing, so that the user sees the original error.
        drop(self.wear_out(new.node, &held, tools).await);
        Ok(())
    }

    /// Records a fault.
    async fn note(&self, wear: &Wear) -> anyhow::Result<()> {
        let network = self.ours.networks.first().map(|n| n.labels.clone()).unwrap_or_default();
        self.engine.create_volume(&wear.volume(self.cluster), &wear.labels(&network)).await?;
        Ok(())
    }

    /// Removes the helper containers that an interrupted command left behind. The caller holds the
    /// cluster's lock, so no other command is using helpers.
    pub(crate) async fn end_helpers(&self) -> anyhow::Result<()> {
        let there = find::all(self.engine).await?.of(self.cluster).containers;
        let at_work =
            |labels| get(labels, labels::ROLE) == "helper" && get(labels, labels::TIMER).is_empty();
        for helper in there.iter().filter(|container| at_work(&container.labels)) {
            self.engine.remove_container(&helper.id).await?;
        }
        Ok(())
    }

    /// Deletes the records of the network faults in `gone`. Each record is an empty volume with
    /// labels. Deleting a record does not change the network of any node.
    pub(crate) async fn unwear<'w>(
        &self,
        gone: impl Iterator<Item = &'w Wear>,
    ) -> anyhow::Result<()> {
        for wear in gone {
            self.engine.remove_volume(&wear.volume(self.cluster)).await?;
        }
        Ok(())
    }

    /// Applies network faults to `node`. The list `all` may include faults of other nodes, which
    /// are skipped. If `node` currently has a fault that is not in the list, that fault is removed.
    pub(crate) async fn wear_out(&self, node: u8, all: &[Wear], tools: &str) -> anyhow::Result<()> {
        let Some(container) = self.node(node) else { return Ok(()) };
        if !matches!(container.state, State::Running | State::Paused) {
            return Ok(());
        }
        let mark = format!("{}/wear", names::node(node));
        // Remove this node's old helper containers. There are two kinds: one delays packets, and
        // the other removes expired faults. Fetch a fresh list of containers, because a helper may
        // have started since this command began.
        let there = find::all(self.engine).await?.of(self.cluster).containers;
        for timer in there.iter().filter(|c| get(&c.labels, labels::TIMER) == mark) {
            self.engine.remove_container(&timer.id).await?;
        }
        let helper = |script: String, timer: &str| HelperSpec {
            image: tools.to_owned(),
            beside: Some(container.id.clone()),
            script,
            probes: false,
            labels: self.helper_labels(timer),
        };
        if let Some(script) = network_faults::timer(node, all, &self.place, self.now) {
            self.engine.start_helper(&helper(script, &mark)).await?;
        }
        let script = network_faults::script(node, all, &self.place);
        let (code, lines) = self.engine.help(&helper(script, "")).await?;
        // Report only the first line. The rest of the output from `nft` just marks the position of
        // the error.
        anyhow::ensure!(code == 0, "{}", lines.first().map_or("no reason", String::as_str));
        let late = network_faults::late(node, all)
            .filter(|_| lines.iter().any(|l| l == network_faults::BY_SHIM));
        if let Some(script) =
            late.and_then(|late| network_faults::hold(late, &self.place, lock::now()))
        {
            let said = self.engine.hear_helper(&helper(script, &mark)).await?;
            anyhow::ensure!(said == network_faults::READY, "{said}");
        }
        Ok(())
    }

    /// Pings other nodes to check that the new fault has the requested effect. Returns the
    /// measurement, or `None` if no other node is running and reachable.
    async fn measure(&self, new: &Wear, tools: &str) -> anyhow::Result<Option<Shown>> {
        let (cuts, _) = self.cuts();
        let cut = |peer: u8| {
            cuts.iter().any(|c| [(new.node, peer), (peer, new.node)].contains(&(c.node, c.peer)))
        };
        let numbers = if new.peers.is_empty() { self.numbers() } else { new.peers.clone() };
        let peers = numbers.into_iter().filter(|n| *n != new.node && self.runs(*n) && !cut(*n));
        let Some(container) = self.node(new.node).filter(|_| self.runs(new.node)) else {
            return Ok(None);
        };
        let mut last = None;
        for peer in peers.take(TRIED) {
            let script = network_faults::probe(new.kind, &self.place.address(peer));
            let helper = HelperSpec {
                image: tools.to_owned(),
                beside: Some(container.id.clone()),
                script,
                probes: true,
                labels: self.helper_labels(""),
            };
            let (_, lines) = self.engine.help(&helper).await?;
            let seen = network_faults::shown(&lines);
            if seen.is_some_and(|seen| seen.fits(new.kind)) {
                return Ok(seen);
            }
            let words = seen.map_or_else(|| lines.join("; "), |seen| seen.words(new.kind));
            last = Some(words);
        }
        let Some(words) = last else { return Ok(None) };
        let (what, host) = (new.kind.word(), names::node(new.node));
        let text = format!(
            "the {what} fault on {host} did not have the expected effect \
             ({words}), so it was removed."
        );
        Err(super::no_effect(text, new.until, lock::now()))
    }

    /// Removes and returns the faults that match the given predicate.
    pub(crate) async fn recover(&self, meant: impl Fn(&Wear) -> bool) -> anyhow::Result<Vec<Wear>> {
        let (held, over) = self.wears();
        let (gone, kept): (Vec<Wear>, Vec<Wear>) = held.into_iter().partition(|wear| meant(wear));
        let nodes: BTreeSet<u8> = gone.iter().chain(&over).map(|wear| wear.node).collect();
        if nodes.is_empty() {
            return Ok(gone);
        }
        let late = nodes.iter().any(|node| network_faults::late(*node, &kept).is_some());
        let tools = image::tools(self.engine, late).await?;
        for node in nodes {
            self.wear_out(node, &kept, &tools).await?;
        }
        self.unwear(gone.iter().chain(&over)).await?;
        Ok(gone)
    }

    /// Applies the recorded faults again to nodes that have just started. A node gets a new network
    /// namespace at each start, and its faults vanish with the old namespace.
    pub(crate) async fn wear_again(&self, started: &[String]) -> anyhow::Result<()> {
        let (held, _) = self.wears();
        let nodes: BTreeSet<u8> = (held.iter())
            .map(|wear| wear.node)
            .filter(|node| started.contains(&names::node(*node)))
            .collect();
        if nodes.is_empty() {
            return Ok(());
        }
        let late = nodes.iter().any(|node| network_faults::late(*node, &held).is_some());
        let tools = image::tools(self.engine, late).await?;
        for node in nodes {
            self.wear_out(node, &held, &tools).await?;
        }
        Ok(())
    }
}

/// Converts the kernel's error to a message for the user.
fn impossible(wear: &Wear, failure: &anyhow::Error) -> anyhow::Error {
    let what = wear.kind.word();
    let lacks = match wear.kind {
        Kind::Loss(_) => "no packet filter that drops packets at random",
        Kind::Delay(..) => "neither netem nor a packet queue",
        Kind::Rate(_) => "no token bucket queue",
    };
    let unknown = ["unknown", "not supported", "No such file or directory"];
    let said = failure.to_string();
    let text = match unknown.iter().any(|sign| said.contains(sign)) {
        true => format!(
            "{what} is not possible here: this kernel has {lacks}. Try partition, pause or kill."
        ),
        false => format!("{what} is not possible here: {said}. Try partition, pause or kill."),
    };
    Exit::error(Exit::NO_EFFECT, text)
}
