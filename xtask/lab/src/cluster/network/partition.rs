//! `cluster partition`, `isolate`, `heal` and `faults`: block and restore traffic between nodes.
//!
//! A "cut" means that one node cannot send to another. To create a cut, the toolkit adds a route on
//! the sending node. This route discards the packets. A restart clears a node's routes, so the
//! toolkit also records each cut and restores it after a restart. The command reports a cut only
//! after a probe has confirmed it.
//!
//! Restoring takes a few hundred milliseconds, during which the node can reach all others. If this
//! gap matters to a test, pause the node instead of killing it.

use std::collections::BTreeSet;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use futures_util::future::{join_all, try_join_all};
use serde_json::{Value, json};

use crate::cluster::args::CutArgs;
use crate::cluster::inside::command;
use crate::cluster::plan::addresses::Place;
use crate::cluster::plan::cuts::{Cut, Mode, frames};
use crate::cluster::plan::labels::get;
use crate::cluster::plan::network_faults::Wear;
use crate::cluster::plan::objects::PEER_PORT;
use crate::cluster::plan::{Listed, cuts, labels, names, network_faults};
use crate::cluster::{find, lock};
use crate::engine::{Container, Engine, HelperSpec, Labels, State};
use crate::image;
use crate::interrupt::Stop;
use crate::paths::Exit;
use crate::project::DEBIAN_IMAGE;
use crate::ui::{Ui, table};

/// The options of a command that cuts the network.
#[derive(Debug, Clone, Copy)]
pub(crate) struct CutOptions {
    /// How the traffic is blocked.
    pub mode: Mode,
    /// How long the cut lasts. `None` if it lasts until it is healed.
    pub(crate) lasting: Option<Duration>,
    /// Whether to block only one direction: from the first group of nodes to the second group.
    pub(crate) one_way: bool,
}

impl CutOptions {
    pub(crate) fn new(args: &CutArgs, one_way: bool) -> CutOptions {
        CutOptions { mode: args.mode, lasting: args.lasting, one_way }
    }
}

/// A cluster's current containers, networks, volumes and addresses. Used to create and remove
/// network faults.
pub(crate) struct Scene<'a> {
    pub engine: &'a Engine,
    pub cluster: &'a str,
    pub ours: Listed,
    pub place: Place,
    pub now: u64,
}

impl<'a> Scene<'a> {
    pub(crate) async fn look(engine: &'a Engine, cluster: &'a str) -> anyhow::Result<Scene<'a>> {
        let ours = find::cluster(engine, cluster).await?;
        let place = ours.place().ok_or_else(|| {
            let text = format!(
                "cluster {cluster} has no network; create it again: cargo xtask cluster --name \
                 {cluster} up --recreate"
            );
            Exit::error(Exit::CONFLICT, text)
        })?;
        Ok(Scene { engine, cluster, ours, place, now: lock::now() })
    }

    pub(crate) fn node(&self, number: u8) -> Option<&Container> {
        let nodes = self.ours.nodes();
        nodes.into_iter().find(|(node, _)| *node == names::node(number)).map(|(_, c)| c)
    }

    /// Whether a node is running and not unplugged, so that it can answer probes.
    pub(crate) fn runs(&self, number: u8) -> bool {
        let unplugged = self.cuts().0.iter().any(|cut| (cut.node, cut.peer) == (number, number));
        !unplugged && self.up(number)
    }

    fn up(&self, number: u8) -> bool {
        self.node(number).is_some_and(|node| node.state == State::Running)
    }

    pub(crate) fn numbers(&self) -> Vec<u8> {
        self.ours.nodes().iter().filter_map(|(node, _)| names::number(node)).collect()
    }

    /// Converts node names to node numbers. An entry may list several nodes, as in `h1,h2`.
    pub(crate) fn named(&self, named: &[String]) -> anyhow::Result<Vec<u8>> {
        let there = Vec::from_iter(self.numbers().into_iter().map(names::node));
        let number = |node: &String| {
            let known = names::number(node).filter(|_| there.contains(node));
            known.ok_or_else(|| names::no_node(self.cluster, node, &there))
        };
        names::expand(named, &there).iter().map(number).collect()
    }

    /// Whether the nodes belong to a book or to the test of a site.
    fn has_machines(&self) -> bool {
        self.ours.containers.iter().any(|node| node.labels.contains_key(labels::HOST))
    }

    /// Whether cuts need the filters of [`frames`]. The agent itself sends no multicast.
    fn has_filters(&self) -> bool {
        self.ours.has_net_admin() || self.has_machines()
    }

    /// The nodes that have a route or a filter for one of these cuts.
    fn enforcing<'c>(&self, cuts: impl IntoIterator<Item = &'c Cut>) -> BTreeSet<u8> {
        let mut nodes = BTreeSet::new();
        for cut in cuts {
            nodes.insert(cut.node);
            if self.has_filters() {
                nodes.insert(cut.peer);
            }
        }
        nodes
    }

    /// Returns the recorded cuts in two sets: active and expired.
    pub(crate) fn cuts(&self) -> (BTreeSet<Cut>, BTreeSet<Cut>) {
        cuts::recorded(&self.ours).into_iter().partition(|cut| cut.holds(self.now))
    }

    pub(crate) async fn record(&self, cuts: &BTreeSet<Cut>) -> anyhow::Result<()> {
        let network = self.ours.networks.first().map(|n| n.labels.clone()).unwrap_or_default();
        for cut in cuts {
            let name = cut.volume(self.cluster);
            // The labels of a volume cannot be changed, so replace the volume.
            self.engine.remove_volume(&name).await?;
            self.engine.create_volume(&name, &cut.labels(&network)).await?;
        }
        Ok(())
    }

    pub(crate) async fn forget(&self, cuts: &BTreeSet<Cut>) -> anyhow::Result<()> {
        for cut in cuts {
            self.engine.remove_volume(&cut.volume(self.cluster)).await?;
        }
        Ok(())
    }

    /// Changes the routes of these nodes, so that only the connections in `wanted` are blocked.
    /// Skips nodes that are neither running nor paused.
    pub(crate) async fn apply(
        &self,
        nodes: &BTreeSet<u8>,
        wanted: &BTreeSet<Cut>,
    ) -> anyhow::Result<()> {
        // The images with the agent lack `tc`. The machines of `dev` and `test` run one of them.
        let has_agent_image = !self.has_machines()
            || self.ours.containers.iter().any(|node| node.image.starts_with(DEBIAN_IMAGE));
        let needs_tools = self.ours.has_net_admin() && has_agent_image;
        let tools = if needs_tools { Some(image::tools(self.engine, false).await?) } else { None };

        let work = nodes.iter().map(|node| self.route(*node, wanted, tools.as_ref()));
        try_join_all(work).await.map(|_| ())
    }

    /// The script that gives a node its routes and its filters.
    fn script(&self, node: u8, wanted: &BTreeSet<Cut>) -> String {
        let routes = cuts::script(node, wanted, &self.place);
        if !self.has_filters() {
            return routes;
        }

        // Without floating addresses, routes are enough for an image that lacks `tc`.
        let on_failure = if self.ours.has_net_admin() { "exit" } else { "true" };
        let filters = frames::script(node, &self.numbers(), wanted, &self.place);
        format!("{filters} || {on_failure}; {routes}")
    }

    async fn route(
        &self,
        node: u8,
        wanted: &BTreeSet<Cut>,
        tools: Option<&String>,
    ) -> anyhow::Result<()> {
        let Some(container) = self.node(node) else { return Ok(()) };
        if !matches!(container.state, State::Running | State::Paused) {
            return Ok(());
        }
        if self.engine.is_local() && !wanted.iter().any(|cut| cut.node == node) {
            // This node is a plain process, and the toolkit cannot block its traffic. So the node
            // has no blocking routes to remove.
            return Ok(());
        }
        let host = names::node(node);
        let impossible = |why: &str| {
            let text = format!("{host} cannot be cut off here: {why}. Try pause or kill.");
            Exit::error(Exit::NO_EFFECT, text)
        };
        // Remove the node's old timers. A timer is a helper container that ends the node's cuts
        // when they expire. Fetch a fresh list of containers, because a timer may have started
        // since this command began.
        let there = find::all(self.engine).await?.of(self.cluster).containers;
        for timer in there.iter().filter(|c| get(&c.labels, labels::TIMER) == host) {
            self.engine.remove_container(&timer.id).await?;
        }
        let helper = |script: String, timer: &str| HelperSpec {
            image: tools.unwrap_or(&container.image).clone(),
            beside: Some(container.id.clone()),
            script,
            probes: false,
            labels: self.helper_labels(timer),
        };
        let start_timer = async |now: u64| {
            let Some(script) = cuts::timer(node, wanted, &self.place, now, self.has_filters())
            else {
                return Ok(());
            };
            let timer = self.engine.start_helper(&helper(script, &host)).await;
            timer.map(drop).map_err(|failure| impossible(&failure.to_string()))
        };
        // When a cut expires, a timer removes it. Start the timer first, so that the cut ends even
        // if this command is killed.
        let start = Instant::now();
        start_timer(self.now).await?;
        let script = self.script(node, wanted);
        let (code, lines) = (self.engine.help(&helper(script, "")).await)
            .map_err(|failure| impossible(&failure.to_string()))?;
        // The script above adds the blocking routes. On a busy machine, a cut can expire before its
        // route is added. The first timer then finds no route to remove. Start a second timer, or
        // the route would stay for ever.
        let now = self.now + start.elapsed().as_secs();
        if wanted.iter().any(|cut| !cut.holds(now) && self.enforcing([cut]).contains(&node)) {
            start_timer(now).await?;
        }
        let asked = wanted.iter().filter(|cut| cut.node == node && cut.mode != Mode::Unplug);
        let asked: BTreeSet<(u8, Mode)> = asked.map(|cut| (cut.peer, cut.mode)).collect();
        match code == 0 && cuts::routed(&lines, &self.place) == asked {
            true => Ok(()),
            false => Err(impossible(&lines.join("; "))),
        }
    }

    pub(crate) fn helper_labels(&self, timer: &str) -> Labels {
        let network = self.ours.networks.first().map(|n| n.labels.clone()).unwrap_or_default();
        let mut labels = cuts::inherited(&network);
        labels.insert(labels::ROLE.to_owned(), "helper".to_owned());
        labels.insert(labels::TIMER.to_owned(), timer.to_owned());
        labels
    }

    /// Checks that the connections in `cuts` are really blocked. A connection is probed only if the
    /// nodes at both ends are running. Returns the number of probes, and the connections that still
    /// worked.
    pub(crate) async fn probe(&self, cuts: &BTreeSet<Cut>) -> anyhow::Result<(usize, Vec<String>)> {
        let nodes: BTreeSet<u8> = cuts.iter().map(|cut| cut.node).collect();
        let (mut tried, mut through) = (0, Vec::new());
        let work = nodes.iter().filter(|node| self.runs(**node)).filter_map(|node| {
            let peers: Vec<u8> = (cuts.iter())
                .filter(|cut| cut.node == *node && self.runs(cut.peer))
                .map(|cut| cut.peer)
                .collect();
            (!peers.is_empty()).then(|| self.try_peers(*node, peers))
        });
        for done in join_all(work).await {
            let (node, count, reached) = done?;
            tried += count;
            through
                .extend(reached.iter().map(|peer| format!("{} reached {peer}", names::node(node))));
        }
        Ok((tried, through))
    }

    async fn try_peers(
        &self,
        node: u8,
        peers: Vec<u8>,
    ) -> anyhow::Result<(u8, usize, Vec<String>)> {
        let id = self.node(node).map(|c| c.id.as_str()).unwrap_or_default();
        let script = cuts::probe(&peers, PEER_PORT, &self.place);
        let output = command::shell(self.engine, id, &script, self.engine.step_limit()).await?;
        let mut reached = cuts::reached(&output.lines);
        if output.lines.len() != peers.len() {
            reached.push(format!("unexpected output of the probe: {}", output.lines.join("; ")));
        }
        Ok((node, peers.len(), reached))
    }
}

/// `cluster partition`: cuts one group of nodes off from another group, or from all other nodes.
///
/// # Errors
/// Fails if the cluster or a node does not exist, a side is empty, or a node is on both sides. Also
/// fails if this machine cannot block the traffic, or if a probe still gets through. In these last
/// two cases, the function undoes the cut first.
pub(crate) async fn partition(
    engine: &Engine,
    cluster: &str,
    sides: (&[String], &[String]),
    manner: CutOptions,
    (stop, ui): (&Stop, &Ui),
) -> anyhow::Result<Vec<Value>> {
    let _lock = lock::lock(cluster)?;
    let scene = Scene::look(engine, cluster).await?;

    // On one side, `all` means the nodes that are not on the other side.
    let mut one = scene.named(sides.0)?;
    let mut other = scene.named(sides.1)?;
    if sides.1.is_empty() || sides.1 == [names::ALL] {
        other = scene.numbers().into_iter().filter(|number| !one.contains(number)).collect();
    } else if sides.0 == [names::ALL] {
        one.retain(|number| !other.contains(number));
    }

    let pairs = cuts::between(&one, &other, manner.one_way)?;
    scene.cut(pairs, manner, &[(one, other)], (stop, ui)).await
}

/// `cluster isolate`: cuts each named node off from all other nodes of the cluster.
///
/// # Errors
/// The same as for [`partition`].
pub(crate) async fn isolate(
    engine: &Engine,
    cluster: &str,
    named: &[String],
    manner: CutOptions,
    (stop, ui): (&Stop, &Ui),
) -> anyhow::Result<Vec<Value>> {
    let _lock = lock::lock(cluster)?;
    let scene = Scene::look(engine, cluster).await?;
    let (mut pairs, mut sides) = (BTreeSet::new(), Vec::new());
    for node in scene.named(named)? {
        let others: Vec<u8> = scene.numbers().into_iter().filter(|other| *other != node).collect();
        pairs.extend(cuts::between(&[node], &others, manner.one_way)?);
        sides.push((vec![node], others));
    }
    scene.cut(pairs.into_iter().collect(), manner, &sides, (stop, ui)).await
}

/// `cluster ring`: lets each node reach only its two neighbours.
///
/// # Errors
/// The same as for [`partition`].
pub(crate) async fn ring(
    engine: &Engine,
    cluster: &str,
    manner: CutOptions,
    (stop, ui): (&Stop, &Ui),
) -> anyhow::Result<Vec<Value>> {
    let _lock = lock::lock(cluster)?;
    let scene = Scene::look(engine, cluster).await?;
    let sides = cuts::ring(&scene.numbers())?;
    let mut pairs = BTreeSet::new();
    for (one, other) in &sides {
        pairs.extend(cuts::between(one, other, false)?);
    }
    scene.cut(pairs.into_iter().collect(), manner, &sides, (stop, ui)).await
}

/// `cluster bridge`: splits the cluster into two halves. Only the node `over` still reaches both.
///
/// # Errors
/// The same as for [`partition`].
pub(crate) async fn bridge(
    engine: &Engine,
    cluster: &str,
    over: &str,
    manner: CutOptions,
    (stop, ui): (&Stop, &Ui),
) -> anyhow::Result<Vec<Value>> {
    let _lock = lock::lock(cluster)?;
    let scene = Scene::look(engine, cluster).await?;
    let [over] = scene.named(&[over.to_owned()])?[..] else {
        return Err(Exit::error(
            Exit::USAGE,
            "name exactly one node as the bridge between the two sides",
        ));
    };
    let sides = cuts::bridge(over, &scene.numbers())?;
    let pairs = cuts::between(&sides.0, &sides.1, false)?;
    scene.cut(pairs, manner, &[sides], (stop, ui)).await
}

/// Prints one line for each pair of separated groups. For example, `cut h3 from h1, h2` means that
/// h3 is cut off from h1 and h2. The line may end with the method and the duration of the cut.
pub(crate) fn say(sides: &[(Vec<u8>, Vec<u8>)], manner: CutOptions, ui: &Ui) {
    let list = |numbers: &[u8]| {
        let names: Vec<String> = numbers.iter().map(|n| names::node(*n)).collect();
        names.join(", ")
    };
    let what = if manner.one_way { "to" } else { "from" };
    let how = match manner.mode {
        Mode::Drop => "",
        Mode::Reject => ", packets are rejected",
        Mode::Unplug => ", unplugged",
    };
    let long = manner.lasting.map(|d| format!(", for {}", humantime::format_duration(d)));
    let long = long.unwrap_or_default();
    for (one, other) in sides {
        ui.line("cut", &format!("{} {what} {}{how}{long}", list(one), list(other)));
    }
}

/// `cluster heal`: ends the network faults that involve the named nodes. If no node is named, ends
/// all network faults.
///
/// # Errors
/// The cluster or a node does not exist, or a route cannot be removed.
pub(crate) async fn heal(
    engine: &Engine,
    cluster: &str,
    named: &[String],
    ui: &Ui,
) -> anyhow::Result<Vec<Value>> {
    let _lock = lock::lock(cluster)?;
    let scene = Scene::look(engine, cluster).await?;
    let chosen = scene.named(named)?;
    scene.end_helpers().await?;
    let (held, over) = scene.cuts();
    let meant =
        |cut: &Cut| chosen.is_empty() || chosen.contains(&cut.node) || chosen.contains(&cut.peer);
    let (healed, kept): (BTreeSet<Cut>, BTreeSet<Cut>) = held.into_iter().partition(meant);
    let plugged = scene.plug_in(&healed).await?;
    let touched = scene.enforcing(healed.iter().chain(&over));
    // If no node is named, reset the routes of every node. This removes all blocking routes, even
    // those that the toolkit has not recorded.
    let nodes = if named.is_empty() { scene.numbers().into_iter().collect() } else { touched };
    scene.apply(&nodes, &kept).await?;
    scene.forget(&healed).await?;
    scene.forget(&over).await?;
    let lines = healed.iter().filter(|cut| cut.mode != Mode::Unplug);
    let pairs: BTreeSet<(u8, u8)> =
        lines.map(|cut| (cut.node.min(cut.peer), cut.node.max(cut.peer))).collect();
    plugged
        .iter()
        .for_each(|node| ui.line("healed", &format!("{node} is connected to the network again")));
    for (one, other) in &pairs {
        ui.line("healed", &format!("{} and {}", names::node(*one), names::node(*other)));
    }
    let better = scene
        .recover(|wear| {
            let with = wear.peers.iter().any(|peer| chosen.contains(peer));
            chosen.is_empty() || chosen.contains(&wear.node) || with
        })
        .await?;
    for wear in &better {
        ui.line("healed", &format!("{} of {}", wear.kind.word(), names::node(wear.node)));
    }
    if healed.is_empty() && better.is_empty() {
        ui.line("nothing to heal", "");
    }
    let mut entries: Vec<Value> = healed.iter().map(|cut| cut.json("healed")).collect();
    entries.extend(better.iter().map(|wear| wear.json("healed")));
    Ok(entries)
}

/// Applies the recorded network faults again to nodes that have just started. A restart removes a
/// node's faults, such as the routes that block its traffic to other nodes.
///
/// # Errors
/// Fails if the cluster does not exist, or if a fault cannot be applied again.
pub(crate) async fn again(
    engine: &Engine,
    cluster: &str,
    started: &[String],
) -> anyhow::Result<()> {
    let ours = find::all(engine).await?.of(cluster);
    if cuts::recorded(&ours).is_empty() && network_faults::recorded(&ours).is_empty() {
        return Ok(());
    }
    let scene = Scene::look(engine, cluster).await?;
    let (held, _) = scene.cuts();
    let mut nodes = scene.enforcing(&held);
    nodes.retain(|node| started.contains(&names::node(*node)));
    scene.apply(&nodes, &held).await?;
    let off = held.iter().filter(|cut| cut.mode == Mode::Unplug).map(|cut| cut.node);
    let off: BTreeSet<u8> = off.filter(|node| nodes.contains(node)).collect();
    scene.take_off(&off).await?;
    // Apply the other recorded faults again: packet loss, delays and rate limits. Skip unplugged
    // nodes, because they have no network interface.
    let there = started.iter().filter(|node| names::number(node).is_none_or(|n| !off.contains(&n)));
    scene.wear_again(&there.cloned().collect::<Vec<_>>()).await
}

/// A fault and its current state.
struct Fault {
    node: u8,
    what: What,
    state: &'static str,
}

/// The kind of fault.
enum What {
    /// The node does not run.
    Power,
    /// The node cannot send to another node.
    Cut(Cut),
    /// The node's network is degraded.
    Wear(Wear),
}

/// `cluster faults`: lists all blocked connections, degraded networks and stopped nodes.
///
/// # Errors
/// The cluster does not exist, or the engine fails.
pub(crate) async fn faults(engine: &Engine, cluster: &str, json: bool) -> anyhow::Result<ExitCode> {
    let scene = Scene::look(engine, cluster).await?;
    let faults = scene.faults().await?;
    if json {
        let faults: Vec<Value> = (faults.iter())
            .map(|fault| match &fault.what {
                What::Cut(cut) => cut.json(fault.state),
                What::Wear(wear) => wear.json(fault.state),
                What::Power => json!({"node": names::node(fault.node), "fault": fault.state}),
            })
            .collect();
        println!("{}", json!({"schema": 1, "cluster": cluster, "faults": faults}));
        return Ok(ExitCode::SUCCESS);
    }
    if faults.is_empty() {
        println!("no faults");
        return Ok(ExitCode::SUCCESS);
    }
    let mut rows = vec![["NODE", "FAULT", "STATE", "TIME"].map(str::to_owned).to_vec()];
    rows.extend(faults.iter().map(|fault| fault.row(scene.now)));
    table(&rows).iter().for_each(|line| println!("{line}"));
    Ok(ExitCode::SUCCESS)
}

impl Scene<'_> {
    /// Records a cut for each (sender, receiver) pair in `pairs`, and then blocks that traffic. As
    /// a check, each sender tries to connect to its receiver. Undoes the cuts if a connection
    /// succeeds or if the command is interrupted.
    async fn cut(
        &self,
        pairs: Vec<(u8, u8)>,
        manner: CutOptions,
        sides: &[(Vec<u8>, Vec<u8>)],
        (stop, ui): (&Stop, &Ui),
    ) -> anyhow::Result<Vec<Value>> {
        if manner.mode == Mode::Unplug {
            return self.unplug(&pairs, manner, sides, (stop, ui)).await;
        }
        let start = Instant::now();
        let until = manner.lasting.map(|lasting| self.now + lasting.as_secs().max(1));
        let new = |(node, peer): &(u8, u8)| Cut {
            node: *node,
            peer: *peer,
            mode: manner.mode,
            since: self.now,
            until,
        };
        let new: BTreeSet<Cut> = pairs.iter().map(new).collect();
        let (held, over) = self.cuts();
        self.forget(&over).await?;
        let (replaced, kept): (BTreeSet<Cut>, BTreeSet<Cut>) =
            held.iter().cloned().partition(|cut| pairs.contains(&(cut.node, cut.peer)));
        let all: BTreeSet<Cut> = kept.union(&new).cloned().collect();
        let nodes = self.enforcing(&new);
        stop.hold();
        let cut = async {
            self.record(&new).await?;
            self.bring_about(&nodes, &all, &new).await
        };
        let tried = match stop.race(cut).await {
            Ok(tried) => tried,
            Err(failure) => {
                self.end_helpers().await?;
                self.forget(&new).await?;
                self.record(&replaced).await?;
                // Ignore errors while undoing, so that the user sees the original error.
                drop(self.apply(&nodes, &held).await);
                return Err(failure);
            }
        };
        stop.release();
        say(sides, manner, ui);
        let seconds = start.elapsed().as_secs_f64();
        ui.line(
            "checked",
            &format!("{tried} of {tried} probes were blocked, as expected  {seconds:.1} s"),
        );
        Ok(new.iter().map(|cut| cut.json("in force")).collect())
    }

    async fn bring_about(
        &self,
        nodes: &BTreeSet<u8>,
        all: &BTreeSet<Cut>,
        new: &BTreeSet<Cut>,
    ) -> anyhow::Result<usize> {
        self.apply(nodes, all).await?;
        let (tried, through) = self.probe(new).await?;
        if through.is_empty() {
            return Ok(tried);
        }
        let text = format!("the network cut had no effect and was undone: {}", through.join(", "));
        let until = new.iter().filter_map(|cut| cut.until).min();
        Err(super::no_effect(text, until, lock::now()))
    }

    async fn faults(&self) -> anyhow::Result<Vec<Fault>> {
        let (held, _) = self.cuts();
        let nodes: BTreeSet<u8> = held.iter().map(|cut| cut.node).collect();
        let asked = nodes.iter().filter(|node| self.up(**node));
        let routes = try_join_all(asked.map(|node| self.routes(*node))).await?;
        let drawn = self.drawn(&held).await?;
        let mut faults = Vec::new();
        for number in self.numbers() {
            let state = self.node(number).map_or(State::Other, |node| node.state);
            let word = match state {
                State::Running => None,
                State::Paused => Some("paused"),
                _ => Some("stopped"),
            };
            faults.extend(word.map(|state| Fault { node: number, what: What::Power, state }));
            let worn = self.wears().0.into_iter().filter(|wear| wear.node == number);
            faults.extend(worn.map(|wear| {
                let runs = matches!(state, State::Running | State::Paused);
                let state = if runs { "in force" } else { "when it starts" };
                Fault { node: number, what: What::Wear(wear), state }
            }));
            for cut in held.iter().filter(|cut| cut.node == number) {
                let routed = |(node, set): &(u8, BTreeSet<(u8, Mode)>)| {
                    *node == number && set.contains(&(cut.peer, cut.mode))
                };
                let there = routes.iter().any(routed) || drawn.contains(cut);
                let state = match state {
                    State::Running if there => "in force",
                    // The cut is recorded, but its blocking route is missing. This happens if
                    // another program has restarted the node or removed the route.
                    State::Running => "not in force",
                    State::Paused => "in force",
                    _ => "when it starts",
                };
                faults.push(Fault { node: number, what: What::Cut(cut.clone()), state });
            }
        }
        Ok(faults)
    }

    async fn routes(&self, node: u8) -> anyhow::Result<(u8, BTreeSet<(u8, Mode)>)> {
        let id = self.node(node).map(|c| c.id.as_str()).unwrap_or_default();
        let output = command::shell(self.engine, id, "ip route", self.engine.step_limit()).await?;
        Ok((node, cuts::routed(&output.lines, &self.place)))
    }
}

impl Fault {
    fn row(&self, now: u64) -> Vec<String> {
        let node = names::node(self.node);
        let time = |since: u64, until: Option<u64>| {
            let more = until.map(|until| format!(", {} s more", until.saturating_sub(now)));
            format!("for {} s{}", now.saturating_sub(since), more.unwrap_or_default())
        };
        let state = self.state.to_owned();
        match &self.what {
            What::Power => vec![node, state, "in force".to_owned(), "-".to_owned()],
            What::Wear(wear) => {
                vec![node, wear.kind.words(), state, time(wear.since, wear.until)]
            }
            What::Cut(cut) => {
                vec![node, cut.phrase(), state, time(cut.since, cut.until)]
            }
        }
    }
}
