//! `cluster up`: creates the missing parts of a cluster and waits until it is ready. If that fails
//! or is interrupted, the command removes the parts that it created.

use std::collections::BTreeMap;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, Once};
use std::time::{Duration, Instant};

use futures_util::{FutureExt, StreamExt};
use tokio::sync::OnceCell;

use super::wait::{Deadline, Wait};
use super::{down, graph_source, hosts, marker, token};
use crate::cluster::inside::{command, copy};
use crate::cluster::network::{exchange, partition, unplug};
use crate::cluster::plan::addresses::{Place, Site};
use crate::cluster::plan::chosen::ChosenAddresses;
use crate::cluster::plan::labels::{Lease, Owner};
use crate::cluster::plan::objects::{Agent, Wanted};
use crate::cluster::plan::{Conflict, Listed, Step, addresses, labels, leftovers, names};
use crate::cluster::status::{Goal, Node, View, look};
use crate::cluster::{RECORDED, find, lock, plan};
use crate::engine::{Engine, FileEntry, NetworkSpec, Power, State, Trouble};
use crate::interrupt::Stop;
use crate::paths::Exit;
use crate::project::TOKEN;
use crate::surroundings::Hint;
use crate::ui::{Phase, Ui};

/// How often the newest node is queried while the cluster forms. The toolkit cannot wait on the
/// agent's socket, which is inside the node, so it polls. Each query runs one command in the node
/// and takes about 65 ms on an idle machine. See [`pause_after`] for a busy machine.
const ASK_EVERY: Duration = Duration::from_millis(200);
/// While the cluster forms, the other nodes are asked this often, to show the progress.
const ASK_ALL_EVERY: Duration = Duration::from_secs(5);
/// How often a node is asked whether the name of a lost node is free again.
const ASK_NAME_EVERY: Duration = Duration::from_secs(1);
/// How many spares join at once. With more, their requests time out, and the repetitions keep the
/// machine too busy for any of them.
const JOINS_PER_PROCESSOR: usize = 2;
/// The next spares start after this time, even if the last ones have not joined.
const WAVE_MAX: Duration = Duration::from_secs(20);
/// Podman reports a subnet that is in use like any other failure, so this many others are tried.
const SUBNET_TRIES: usize = 4;
/// An error message shows this many lines from the end of a node's log.
const LAST_LINES: usize = 12;

/// Returns how long to wait after a round of queries. Slow answers usually mean that the machine is
/// busy, and more queries would take processor time from the nodes. So the pause is at least as
/// long as the round.
fn pause_after(round: Duration) -> Duration {
    ASK_EVERY.saturating_sub(round).max(round)
}

/// The options of `up`.
#[derive(Debug, Clone)]
pub(crate) struct UpOptions {
    /// How long to wait for the cluster to become ready. With `None`, the command does not wait.
    pub wait: Option<Wait>,
    /// Keep all created containers, networks and volumes after a failure.
    pub(crate) keep_on_failure: bool,
    /// The state to wait for.
    pub goal: Goal,
    /// Number of nodes that are created at the same time.
    pub parallel: usize,
    /// Files for new nodes. They are copied before the nodes start.
    pub files: BTreeMap<String, Vec<FileEntry>>,
    /// The folder in which the nodes' logs are saved if the cluster does not become ready.
    pub logs: Option<PathBuf>,
}

/// The result of `up`.
pub(crate) struct Made {
    /// Number of nodes that were created or started. 0 if nothing was missing.
    pub nodes: usize,
    /// The status of the cluster at the moment when it became ready. `None` if the command did not
    /// wait.
    pub view: Option<View>,
}

/// An object that this command has created.
enum Object {
    Container(String),
    Network(String),
    Volume(String),
}

struct Run<'a> {
    engine: &'a Engine,
    wanted: &'a Wanted,
    manner: &'a UpOptions,
    stop: &'a Stop,
    owner: Owner,
    made: Mutex<Vec<Object>>,
    token: OnceCell<String>,
    /// Whether a node has failed to start. The others then stop waiting for a token.
    has_failed: AtomicBool,
}

/// Creates the missing parts of the wanted cluster. The caller holds the cluster's lock.
///
/// # Errors
/// Fails if existing objects conflict with the request, or if the container engine reports an
/// error. Also fails if the agents are not ready in time, or if the user interrupts the command.
/// After an error, the newly created objects are removed, unless `keep_on_failure` is set.
pub(crate) async fn up(
    engine: &Engine,
    wanted: &Wanted,
    manner: &UpOptions,
    stop: &Stop,
    ui: &Ui,
) -> anyhow::Result<Made> {
    let listed = sweep(engine, &wanted.cluster).await?;
    let steps = plan::plan(wanted, &listed).map_err(|c: Conflict| c.into_error(&wanted.cluster))?;
    if steps.is_empty() {
        return Ok(Made { nodes: 0, view: None });
    }
    make(engine, wanted, manner, &steps, &listed, (stop, ui)).await
}

/// Adds nodes to an existing cluster. The caller holds the cluster's lock.
///
/// # Errors
/// The same as for [`up`]. Objects that existed before are kept.
pub(crate) async fn add(
    engine: &Engine,
    wanted: &Wanted,
    manner: &UpOptions,
    numbers: &[u8],
    watched: (&Stop, &Ui),
) -> anyhow::Result<Made> {
    let listed = find::all(engine).await?;
    let steps: Vec<Step> = numbers.iter().map(|number| Step::Make(*number)).collect();
    make(engine, wanted, manner, &steps, &listed, watched).await
}

/// Waits until a cluster reaches `manner.goal`, without changing anything.
///
/// # Errors
/// The cluster does not reach the goal in time.
pub(crate) async fn wait_for(
    engine: &Engine,
    wanted: &Wanted,
    manner: &UpOptions,
    (stop, ui): (&Stop, &Ui),
) -> anyhow::Result<()> {
    let run = Run::new(engine, wanted, manner, stop);
    match manner.wait {
        Some(wait) => run.ready(wait, &manner.goal, ui).await.map(|_| ()),
        None => Ok(()),
    }
}

async fn make(
    engine: &Engine,
    wanted: &Wanted,
    manner: &UpOptions,
    steps: &[Step],
    listed: &Listed,
    (stop, ui): (&Stop, &Ui),
) -> anyhow::Result<Made> {
    mention_missing_limits(engine).await?;
    stop.hold();
    let run = Run::new(engine, wanted, manner, stop);
    match run.all(steps, listed, ui).await {
        Ok(made) => {
            stop.release();
            Ok(made)
        }
        Err(failure) if manner.keep_on_failure => {
            // Mark the cluster as complete, so that the next `gc` does not remove it as a leftover.
            if let Some(place) = find::all(engine).await?.of(&wanted.cluster).place() {
                run.marker(&place).await?;
            }
            Err(failure)
        }
        Err(failure) => {
            if let Some(folder) = &manner.logs {
                run.keep_logs(folder).await;
            }
            let left = run.undo().await;
            match left.is_empty() {
                true => Err(failure),
                false => Err(failure.context(format!(
                    "{} could not be removed; try {}",
                    left.join(", "),
                    Hint::Clean
                ))),
            }
        }
    }
}

/// Says once which limits the nodes of this engine lack.
async fn mention_missing_limits(engine: &Engine) -> anyhow::Result<()> {
    static MENTION: Once = Once::new();
    if engine.is_local() || std::env::var_os(RECORDED).is_some() {
        return Ok(());
    }
    if let Some(shortfall) = engine.limits().await?.shortfall() {
        MENTION.call_once(|| eprintln!("note: {shortfall}"));
    }
    Ok(())
}

/// Removes this cluster's containers, networks and volumes if a killed command left them behind.
/// Returns everything that the container engine still lists.
pub(crate) async fn sweep(engine: &Engine, cluster: &str) -> anyhow::Result<Listed> {
    let listed = find::all(engine).await?;
    let ours = listed.of(cluster);
    if !leftovers::left_over(&ours, lock::now(), leftovers::OLDER_THAN, &lock::owned) {
        return Ok(listed);
    }
    down::remove(engine, &ours.without_state()).await?;
    Ok(find::all(engine).await?)
}

impl<'a> Run<'a> {
    fn new(engine: &'a Engine, wanted: &'a Wanted, manner: &'a UpOptions, stop: &'a Stop) -> Self {
        let (owner, made, token) = (lock::me(), Mutex::default(), OnceCell::new());
        Run { engine, wanted, manner, stop, owner, made, token, has_failed: AtomicBool::new(false) }
    }

    async fn all(&self, steps: &[Step], listed: &Listed, ui: &Ui) -> anyhow::Result<Made> {
        let start = Instant::now();
        let place = match listed.of(&self.wanted.cluster).place() {
            Some(place) => place,
            None => self.network().await?,
        };
        ui.line("network", &format!("{}  {}", names::network(&self.wanted.cluster), place.cidr()));
        let (voters, spares): (Vec<&Step>, Vec<&Step>) =
            steps.iter().partition(|step| step.number().is_none_or(|n| n <= self.wanted.voters));
        let count = steps.iter().filter(|step| step.number().is_some()).count();
        let phase = ui.phase("nodes", count as u64);
        let founded = self.manner.goal == Goal::All
            && voters.iter().any(|step| matches!(step, Step::Make(_)));
        self.nodes(&voters, &place, listed, steps, &phase).await?;
        let ours = listed.of(&self.wanted.cluster);
        if self.wanted.agent.has_tls() && ours.nodes().is_empty() && ours.stored().0.is_empty() {
            let first = names::container(&self.wanted.cluster, &names::node(1));
            let decline = token::decline_authentication(self.engine, &first);
            self.stop.race(decline.map(anyhow::Ok)).await?;
        }
        if let Some(wait) = self.manner.wait
            && founded
            && !spares.is_empty()
        {
            // The nodes that join first become voters. So start the intended spares only after the
            // intended voters have joined. This way, the same nodes become voters in each run.
            self.ready(wait, &Goal::All, &Ui::new(true, true)).await?;
        }
        let paced = self.manner.wait.filter(|_| founded);
        let processors = std::thread::available_parallelism().map_or(1, usize::from);
        let size = paced.map_or(usize::MAX, |_| JOINS_PER_PROCESSOR * processors);
        for (number, wave) in spares.chunks(size).enumerate() {
            if let Some(wait) = paced.filter(|_| number > 0) {
                self.stop.race(self.follow_newest(wait.limit().min(WAVE_MAX))).await?;
            }
            self.nodes(wave, &place, listed, steps, &phase).await?;
        }
        drop(phase);
        let seconds = start.elapsed().as_secs_f64();
        ui.line("nodes", &format!("{count} of {count} started  {seconds:.1} s"));
        let view = match self.manner.wait {
            Some(wait) => Some(self.ready(wait, &self.manner.goal, ui).await?),
            None => None,
        };
        self.check()?;
        if !ours.finished() {
            self.marker(&place).await?;
        } else if self.wanted.lease == Lease::Keep {
            let mut numbers = ours.intended_nodes();
            if self.manner.goal == Goal::All {
                // `up` has made exactly the nodes that it was asked for.
                numbers = (1..=self.wanted.nodes).collect();
            }
            numbers.extend(steps.iter().filter_map(Step::number));
            marker::record_nodes(self.engine, &self.wanted.cluster, &ours, &numbers).await?;
        }
        self.check()?;
        Ok(Made { nodes: count, view })
    }

    /// Creates or starts nodes. If one node fails, the function still waits for the other nodes, so
    /// that the cleanup can remove every object that was created.
    async fn nodes(
        &self,
        wave: &[&Step],
        place: &Place,
        listed: &Listed,
        steps: &[Step],
        phase: &Phase,
    ) -> anyhow::Result<()> {
        let mut nodes = futures_util::stream::iter(wave)
            .map(|step| self.node(step, place, listed, steps).map(|done| (step.number(), done)))
            .buffer_unordered(self.manner.parallel);
        let mut result = Ok(());
        while let Some((number, done)) = nodes.next().await {
            // The bar counts nodes, and some steps are about the whole cluster.
            if number.is_some() {
                phase.step();
            }
            if result.is_ok() {
                result = done;
            }
            self.has_failed.store(result.is_err(), Ordering::Relaxed);
        }
        result
    }

    fn check(&self) -> anyhow::Result<()> {
        if self.stop.requested() { Err(self.stop.error()) } else { Ok(()) }
    }

    fn remember(&self, object: Object) {
        let mut made = self.made.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
        made.push(object);
    }

    /// Creates the parent of the nodes' network, if a bridge would not pass all their traffic.
    async fn parent_network(&self) -> anyhow::Result<Option<String>> {
        let is_possible = self.wanted.internal && self.engine.filters_bridges();
        let has_chosen_addresses = self.wanted.chosen().is_some();
        // On any other network, a packet for a chosen address could reach this machine.
        anyhow::ensure!(
            is_possible || !has_chosen_addresses,
            "only isolated nodes on Docker can have addresses of their own"
        );
        if !is_possible || !(self.wanted.net_admin || has_chosen_addresses) {
            return Ok(None);
        }

        let name = names::switch(&self.wanted.cluster);
        let labels = self.wanted.labels("switch", &self.owner, lock::now());
        let network = self.engine.create_parent(&name, &labels).await?;
        self.remember(Object::Network(network.clone()));

        let carrier = self.engine.create_carrier(&name, &self.wanted.image, &labels).await?;
        self.remember(Object::Container(carrier.clone()));
        self.engine.power(&carrier, Power::Start).await?;
        Ok(Some(network))
    }

    /// Creates the network in the first free subnet. The container engine decides whether a subnet
    /// is free.
    async fn network(&self) -> anyhow::Result<Place> {
        let parent = self.parent_network().await?;
        let _turn = lock::turn().await?;
        let listed = find::all(self.engine).await?;
        let cluster = &self.wanted.cluster;
        let chosen = self.wanted.chosen();
        let mut cidrs = Vec::from_iter(listed.networks.iter().flat_map(|n| n.subnets.clone()));
        cidrs.extend(chosen.iter().flat_map(ChosenAddresses::taken_subnets));
        let taken: Vec<u16> = (listed.networks.iter())
            .filter_map(|n| labels::get(&n.labels, labels::PORTS).parse().ok())
            .collect();
        let free = |base: &u16| {
            let place = Place::new([0; 3], *base);
            let clients = (1..=self.wanted.nodes).map(|number| place.port(number));
            let web = self.wanted.has_web_port().then(|| place.web_port());
            self.wanted.machines.is_some() || clients.chain(web).all(port_free)
        };
        let site = &self.wanted.site;
        let stored = listed.of(cluster).stored().1;
        let site = &stored
            .map_or(*site, |place| Site { subnet: Some(place.subnet), ports: Some(place.ports) });
        let blocks =
            site.ports.map_or_else(|| addresses::blocks(cluster, &taken), |ports| vec![ports]);
        let ports = blocks.into_iter().find(free).ok_or_else(|| no_ports(site))?;
        let subnets = site.subnet.map_or_else(
            || addresses::subnets(cluster, &cidrs, self.engine.is_local()),
            |subnet| vec![subnet],
        );
        let mut unexplained = Vec::new();
        for subnet in subnets {
            self.check()?;
            let place = Place { subnet, ports, chosen };
            let spec = self.wanted.network(&place, &self.owner, lock::now());
            let spec = NetworkSpec { parent: parent.clone(), ..spec };
            match self.engine.create_network(&spec).await {
                Ok(id) => {
                    self.remember(Object::Network(id));
                    return Ok(place);
                }
                Err(failure) if failure.trouble == Trouble::Refused => {}
                Err(failure) if unexplained.len() < SUBNET_TRIES => unexplained.push(failure),
                Err(_) => break,
            }
        }
        Err(unexplained.into_iter().next().map_or_else(|| no_subnet(site), Into::into))
    }

    async fn node(
        &self,
        step: &Step,
        place: &Place,
        listed: &Listed,
        steps: &[Step],
    ) -> anyhow::Result<()> {
        self.check()?;
        let ours = listed.of(&self.wanted.cluster);
        let id = |number: u8| {
            let nodes = ours.nodes();
            let found = nodes.iter().find(|(node, _)| *node == names::node(number));
            found.map(|(_, container)| container.id.clone()).unwrap_or_default()
        };
        match step {
            Step::Start(number) => {
                let host = [names::node(*number)];
                unplug::startable(self.engine, &self.wanted.cluster, &host).await?;
                self.engine.power(&id(*number), Power::Start).await?;
                exchange::addresses(self.engine, &self.wanted.cluster, &host).await?;
                partition::again(self.engine, &self.wanted.cluster, &host).await
            }
            Step::Unpause(number) => Ok(self.engine.power(&id(*number), Power::Unpause).await?),
            Step::Make(number) => {
                // A node that is recreated with its old data is still a member, so it needs no
                // seeds.
                let back = self.wanted.persist && ours.stored().0.contains(&names::node(*number));
                let seeds = if back { Vec::new() } else { seeds(*number, place, steps, &ours) };
                let is_lost = !back && ours.intended_nodes().contains(number);
                if is_lost && self.manner.wait.is_some() {
                    self.stop.race(self.await_free_name(*number, &ours)).await?;
                }
                self.make(*number, place, &seeds, back, &ours).await?;
                partition::again(self.engine, &self.wanted.cluster, &[names::node(*number)]).await
            }
            Step::Network | Step::Marker => Ok(()),
        }
    }

    /// Waits until the cluster has noticed that the agent of a lost node is gone. Until then, it
    /// would reject a new agent with that name.
    async fn await_free_name(&self, number: u8, ours: &Listed) -> anyhow::Result<()> {
        let nodes = ours.nodes();
        let running = nodes.iter().find(|(_, node)| node.state == State::Running);
        let Some((_, asked)) = running else { return Ok(()) };
        let start = Instant::now();
        while start.elapsed() < self.engine.step_limit() {
            let states = look::host_states(self.engine, &asked.id).await;
            if states.get(&names::node(number)).is_none_or(|state| state == "offline") {
                break;
            }
            tokio::time::sleep(ASK_NAME_EVERY).await;
        }
        Ok(())
    }

    async fn make(
        &self,
        number: u8,
        place: &Place,
        seeds: &[String],
        back: bool,
        ours: &Listed,
    ) -> anyhow::Result<()> {
        let spec = self.wanted.node(number, place, seeds, &self.owner, lock::now());
        if self.wanted.persist && !back {
            let (name, labels) = self.wanted.state(number, place, &self.owner, lock::now());
            self.engine.create_volume(&name, &labels).await?;
            self.remember(Object::Volume(name));
        }
        let id = match self.engine.create_container(&spec).await {
            Ok(id) => id,
            // The container's name is taken. The cluster's lock does not prevent this, because each
            // user has a separate lock. Another user may be running `up` with the same cluster
            // name.
            Err(failure) if failure.trouble == Trouble::Conflict => {
                let text = format!(
                    "container {} was created by another program in the meantime. Wait, or use \
                     another --name.",
                    spec.name
                );
                return Err(Exit::error(Exit::CONFLICT, text));
            }
            Err(failure) => return Err(failure.into()),
        };
        self.remember(Object::Container(id.clone()));
        if let Some(machines) = &self.wanted.machines {
            hosts::create(self.engine, &id, &spec, &machines.hosts_file(place)).await?;
        }
        if self.wanted.agent == Agent::Switchable {
            let files = graph_source::first_files(self.engine, ours).await?;
            self.engine.upload(&id, "/", &files).await?;
        }
        if let Some(files) = self.manner.files.get(&spec.host) {
            self.engine.upload(&id, "/", files).await?;
        }
        if self.wanted.agent.has_tls() && !seeds.is_empty() {
            let made = || token::from(self.engine, self.wanted, place, seeds, &self.has_failed);
            let token = self.stop.race(self.token.get_or_try_init(made)).await?;
            let file = copy::entries(TOKEN, token.as_bytes(), 0o600);
            self.engine.upload(&id, "/", &file).await?;
        }
        self.check()?;
        self.engine.power(&id, Power::Start).await.map_err(|failure| {
            let what = format!("{} does not start: {failure}", spec.host);
            Exit::error(Exit::FAILED, what)
        })?;
        if place.chosen.is_some() {
            exchange::addresses(self.engine, &self.wanted.cluster, &[names::node(number)]).await?;
        }
        if hosts::needs_parking(&spec.labels) {
            hosts::restore(self.engine, &id).await?;
        }
        match self.manner.wait {
            Some(wait) if spec.systemd => {
                self.stop.race(self.booted(&id, &spec.host, wait.limit())).await
            }
            _ => Ok(()),
        }
    }

    /// Waits until systemd in a node can start services.
    async fn booted(&self, id: &str, host: &str, wait: Duration) -> anyhow::Result<()> {
        // Nothing tells a process outside the node that systemd has opened its socket.
        let script =
            "until systemctl is-active --quiet basic.target 2>/dev/null; do sleep 0.1; done";
        if command::shell(self.engine, id, script, wait).await.is_ok_and(|done| done.exit == 0) {
            return Ok(());
        }
        let mut text = format!("systemd does not start in {host}; run {}", Hint::Doctor);
        for line in crate::cluster::inside::logs::all(self.engine, id).await.unwrap_or_default() {
            text.push_str(&format!("\n{host} | {}", line.text));
        }
        Err(Exit::error(Exit::FAILED, text))
    }

    async fn marker(&self, place: &Place) -> anyhow::Result<()> {
        let (name, labels) = self.wanted.marker(place, &self.owner, lock::now());
        self.engine.create_volume(&name, &labels).await?;
        self.remember(Object::Volume(name));
        Ok(())
    }

    async fn ready(&self, wait: Wait, goal: &Goal, ui: &Ui) -> anyhow::Result<View> {
        let start = Instant::now();
        let phase = ui.phase("quorum", 0);
        let mut deadline = Deadline::new(wait);
        let mut left = wait.limit();
        loop {
            if *goal == Goal::All {
                self.stop.race(self.follow_newest(left.min(ASK_ALL_EVERY))).await?;
            }
            let round = Instant::now();
            let view = self.stop.race(async { self.view().await }).await?;
            let Some(missing) = view.lacks(goal) else {
                drop(phase);
                if let Some(leader) = view.leader() {
                    let seconds = start.elapsed().as_secs_f64();
                    let seats = view.seats();
                    ui.line("quorum", &format!("{seats}, leader {leader}  {seconds:.1} s"));
                }
                return Ok(view);
            };
            phase.say(&missing);
            let died = |node: &Node| node.ended.is_some() && goal.needs(&node.node);
            let died = view.nodes.iter().any(died);
            left = deadline.left(start.elapsed(), round.elapsed(), view.progress());
            if died || left.is_zero() {
                drop(phase);
                return Err(self.not_ready(&view, &missing, start.elapsed()).await);
            }
            let pause = pause_after(round.elapsed()).min(left);
            self.stop.race(tokio::time::sleep(pause).map(anyhow::Ok)).await?;
        }
    }

    /// Asks only the newest node, until it reports a whole cluster or `limit` has passed.
    async fn follow_newest(&self, limit: Duration) -> anyhow::Result<()> {
        let cluster = &self.wanted.cluster;
        let start = Instant::now();
        while start.elapsed() < limit {
            let round = Instant::now();
            if !look::is_forming(self.engine, cluster, &find::cluster(self.engine, cluster).await?)
                .await
            {
                break;
            }
            tokio::time::sleep(pause_after(round.elapsed())).await;
        }
        Ok(())
    }

    async fn view(&self) -> anyhow::Result<View> {
        let ours = find::cluster(self.engine, &self.wanted.cluster).await?;
        Ok(look::view(self.engine, &self.wanted.cluster, &ours).await)
    }

    async fn not_ready(&self, view: &View, missing: &str, after: Duration) -> anyhow::Error {
        let mut text = format!("not ready after {} s: {missing}.", after.as_secs());
        let kept = match self.manner.keep_on_failure {
            true => &format!(
                "All nodes were kept; remove them with cargo xtask cluster{} down.",
                names::flag(&self.wanted.cluster)
            ),
            false => {
                "This command removes everything that it created, unless you pass \
                 --keep-on-failure."
            }
        };
        let suspects = view.suspects();
        if suspects.is_empty() {
            text.push_str(&format!(" {kept}"));
        } else {
            let names: Vec<&str> = suspects.iter().map(|node| node.node.as_str()).collect();
            text.push_str(&format!(
                " The last log lines of {} follow. {kept}",
                names.join(" and ")
            ));
        }
        for node in suspects {
            let lines =
                crate::cluster::inside::logs::all(self.engine, &node.id).await.unwrap_or_default();
            for line in &lines[lines.len().saturating_sub(LAST_LINES)..] {
                text.push_str(&format!("\n{} | {}", node.node, line.text));
            }
        }
        Exit::error(Exit::TIMED_OUT, text)
    }

    /// Saves the log of each node as `NODE.log` in `folder`. Ignores errors, so that they do not
    /// hide why `up` failed.
    async fn keep_logs(&self, folder: &Path) {
        let Ok(ours) = find::cluster(self.engine, &self.wanted.cluster).await else { return };
        if std::fs::create_dir_all(folder).is_err() {
            return;
        }
        for (node, container) in ours.nodes() {
            let lines = crate::cluster::inside::logs::all(self.engine, &container.id)
                .await
                .unwrap_or_default();
            let text: String = lines.iter().flat_map(|line| [line.text.as_str(), "\n"]).collect();
            drop(std::fs::write(folder.join(format!("{node}.log")), text));
        }
    }

    /// Removes the objects that this command has created. Containers are removed first. The other
    /// objects follow, from newest to oldest. Returns the objects that could not be removed.
    async fn undo(&self) -> Vec<String> {
        let made: Vec<Object> = {
            let mut made = self.made.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
            made.drain(..).collect()
        };
        let mut left = Vec::new();
        let containers = made.iter().filter_map(|object| match object {
            Object::Container(id) => Some(id),
            _ => None,
        });
        let removed = futures_util::future::join_all(
            containers.map(|id| async move { (id, self.engine.remove_container(id).await) }),
        );
        for (id, done) in removed.await {
            if done.is_err() {
                left.push(format!("container {id}"));
            }
        }
        for object in made.iter().rev() {
            let (what, done) = match object {
                Object::Container(_) => continue,
                Object::Network(id) => {
                    (format!("network {id}"), self.engine.remove_network(id).await)
                }
                Object::Volume(name) => {
                    (format!("volume {name}"), self.engine.remove_volume(name).await)
                }
            };
            if done.is_err() {
                left.push(what);
            }
        }
        left
    }
}

/// The seeds of a new node: the addresses of all existing nodes. If no node exists yet, the first
/// new node gets no seeds and creates the cluster. The other new nodes then use that first node as
/// their seed.
fn seeds(number: u8, place: &Place, steps: &[Step], ours: &Listed) -> Vec<String> {
    let there = ours.nodes();
    let old = there.iter().filter_map(|(node, _)| names::number(node));
    let old: Vec<String> =
        old.filter(|n| !steps.contains(&Step::Make(*n))).map(|n| place.address(n)).collect();
    if !old.is_empty() {
        return old;
    }
    let founder = steps.iter().find_map(|step| match step {
        Step::Make(n) => Some(*n),
        _ => None,
    });
    match founder {
        Some(founder) if founder != number => vec![place.address(founder)],
        _ => Vec::new(),
    }
}

fn no_ports(site: &Site) -> anyhow::Error {
    let text = match site.ports {
        Some(ports) => format!(
            "a port that a node needs is already in use (node hN uses port {ports} + N, and h1 \
             also {ports} + 31). Choose another --publish-base, or leave it out."
        ),
        None => "no range of 32 ports is free between 24000 and 32191. Choose other ports with \
                 --publish-base."
            .to_owned(),
    };
    Exit::error(Exit::CONFLICT, text)
}

fn no_subnet(site: &Site) -> anyhow::Error {
    let text = match site.subnet {
        Some([a, b, c]) => format!(
            "{a}.{b}.{c}.0/24 overlaps an existing network of the container engine or this \
             machine. Pick another --subnet, or leave it out."
        ),
        None => {
            "no subnet is left in 10.91.0.0/16. Remove clusters: cargo xtask cluster down --all"
                .to_owned()
        }
    };
    Exit::error(Exit::CONFLICT, text)
}

/// Whether a port can be published on this machine's loopback address. This is only a hint, because
/// the container engine may run on another machine.
fn port_free(port: u16) -> bool {
    TcpListener::bind(("127.0.0.1", port)).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::plan::objects::tests::{PLACE, owner, wanted};
    use crate::engine::Container;

    #[test]
    fn slow_answers_make_queries_less_frequent() {
        for (round, pause) in [(65, 135), (100, 100), (500, 500), (3000, 3000)] {
            assert_eq!(pause_after(Duration::from_millis(round)), Duration::from_millis(pause));
        }
    }

    #[test]
    fn only_the_first_new_node_creates_a_cluster() {
        let node = |n: u8| {
            let spec = wanted(3).node(n, &PLACE, &[], &owner(), 0);
            Container {
                id: spec.name.clone(),
                name: spec.name,
                image: spec.image,
                labels: spec.labels,
                state: State::Running,
                created: 0,
            }
        };
        let none = Listed::default();
        let all = [Step::Network, Step::Make(1), Step::Make(2), Step::Make(3)];
        assert_eq!(seeds(1, &PLACE, &all, &none), Vec::<String>::new());
        assert_eq!(seeds(3, &PLACE, &all, &none), ["10.91.12.11"]);
        let two = Listed { containers: vec![node(2), node(3)], ..Listed::default() };
        let first = [Step::Make(1)];
        assert_eq!(seeds(1, &PLACE, &first, &two), ["10.91.12.12", "10.91.12.13"]);
    }
}
