//! Follows a cluster: the engine reports the state of the nodes, and each agent reports its events.
//!
//! Polling the status would not do, because a whole rollout can finish between two updates.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, SystemTime};

use futures_util::StreamExt as _;
use futures_util::future::join_all;
use serde_json::Value;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::{AbortHandle, JoinHandle, JoinSet};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::node;
use super::observation::{
    Action, Cause, Kind, Observation, Power, Role, STATUS_LAG, Settings, Status, VERSION, What,
    event_of,
};
use super::questions::{NodeFaults, Questioner};
use crate::cluster::inside::command;
use crate::cluster::plan::{Listed, cuts, names};
use crate::cluster::{find, lock};
use crate::engine::{Change, Container, Engine, ExecRequest, State};
use crate::project::EVENTS;

/// How many observations may wait. The agents keep further events until there is room.
const QUEUE: usize = 1_024;
/// The command in a node ends after this many seconds, so a killed toolkit leaves nothing for long.
const LIFETIME: &str = "600";
/// The longest line of an agent. A status with 10,000 resources has about 3 MB.
pub(super) const LINE_MAX: usize = 64 << 20;
/// The shortest and the longest pause before an agent is asked again. Nothing tells the toolkit
/// that an agent has opened its socket.
const PAUSES: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(2));
/// The pause for a node that runs other software. It will probably never have an agent.
const FOREIGN_PAUSE: Duration = Duration::from_secs(30);
/// After this time without an answer, a node counts as one without an agent.
const PATIENCE: Duration = Duration::from_secs(10);
/// The engine may report a change before it lists the new state. So the list is read again.
const LOOK_AGAIN: Duration = Duration::from_millis(300);

/// The present, in Unix milliseconds.
pub fn now_ms() -> u64 {
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    u64::try_from(now.as_millis()).unwrap_or(u64::MAX)
}

impl Observation {
    /// An observation about the whole cluster, at the present time.
    pub fn now(what: What) -> Observation {
        Observation { t: now_ms(), host: String::new(), what }
    }
}

/// Yields the observations of one cluster, which need not exist yet.
#[derive(Debug)]
pub struct Follower {
    observations: mpsc::Receiver<Observation>,
    end: oneshot::Sender<()>,
    task: JoinHandle<()>,
}

impl Follower {
    /// Begins to follow a cluster. Also returns what is known about it: the state of its nodes, and
    /// the earlier events and the status of each agent.
    pub async fn start(engine: &Engine, cluster: &str) -> (Follower, Vec<Observation>) {
        let (sender, mut observations) = mpsc::channel(QUEUE);
        let (end, ended) = oneshot::channel();
        let mut watcher = Watcher {
            engine: engine.clone(),
            cluster: cluster.to_owned(),
            sender,
            mark: command::mark(),
            nodes: BTreeMap::new(),
            tasks: JoinSet::new(),
            ended: BTreeMap::new(),
            settings: None,
            cuts: BTreeSet::new(),
            faults: watch::Sender::default(),
            store_news: watch::Sender::default(),
        };
        let began = now_ms();
        watcher.look(0).await;
        let running = watcher.nodes.iter().filter(|(_, node)| node.power == Power::Running);
        let mut silent: BTreeSet<String> = running.map(|(name, _)| name.clone()).collect();
        let task = tokio::spawn(async move {
            tokio::select! {
                () = watcher.follow(began) => {}
                _ = ended => {}
            }
            watcher.end().await;
        });
        let (mut known, deadline) = (Vec::new(), Instant::now() + PATIENCE);
        while !(silent.is_empty() && observations.is_empty()) {
            let Ok(Some(next)) = timeout_at(deadline, observations.recv()).await else { break };
            if matches!(next.what, What::Status(_)) {
                silent.remove(&next.host);
            }
            known.push(next);
        }
        (Follower { observations, end, task }, known)
    }

    /// Waits for the next observations, and returns all that are ready.
    pub async fn next(&mut self) -> Option<Vec<Observation>> {
        let mut ready = Vec::new();
        (self.observations.recv_many(&mut ready, QUEUE).await > 0).then_some(ready)
    }

    /// Ends the commands in the nodes.
    pub async fn end(self) {
        drop(self.end);
        drop(self.task.await);
    }
}

struct Watcher {
    engine: Engine,
    cluster: String,
    sender: mpsc::Sender<Observation>,
    /// Marks the commands in the nodes.
    mark: String,
    nodes: BTreeMap<String, Node>,
    tasks: JoinSet<()>,
    /// The containers whose end the engine has reported. Its list follows up to a second later.
    ended: BTreeMap<String, Power>,
    settings: Option<Settings>,
    cuts: BTreeSet<(String, String)>,
    faults: watch::Sender<NodeFaults>,
    /// Says that the exports in the store may have changed.
    store_news: watch::Sender<()>,
}

struct Node {
    id: String,
    power: Power,
    /// The time of the last change of `power`.
    since: u64,
    reader: Option<AbortHandle>,
}

impl Watcher {
    async fn follow(&mut self, began: u64) {
        let mut changes = self.engine.changes(names::container(&self.cluster, ""), began);
        let mut again = Some(LOOK_AGAIN);
        loop {
            let (t, change) = match timeout(again.unwrap_or(Duration::MAX), changes.next()).await {
                Ok(Some((t, change))) => (t.unwrap_or_else(now_ms), Some(change)),
                Ok(None) => return,
                Err(_) => (now_ms(), None),
            };
            let is_reported = change.as_ref().is_some_and(|change| *change != Change::Unknown);
            match change {
                Some(Change::Killed(id)) => drop(self.ended.insert(id, Power::Killed)),
                Some(Change::Ended(id)) => drop(self.ended.entry(id).or_insert(Power::Stopped)),
                Some(Change::Started(id)) => drop(self.ended.remove(&id)),
                // The engine may have missed a start.
                Some(Change::Unknown) => self.ended.clear(),
                Some(Change::Other) | None => {}
            }
            let next_end = self.look(t).await;
            again = if is_reported { Some(LOOK_AGAIN) } else { next_end };
        }
    }

    /// Reports what has changed in the engine's lists. Returns the time until a cut ends by itself.
    async fn look(&mut self, t: u64) -> Option<Duration> {
        let Ok(all) = find::all(&self.engine).await else { return Some(PAUSES.1) };
        let ours = all.of(&self.cluster);
        let settings = self.settings_of(&ours);
        if self.settings.replace(settings.clone()).as_ref() != Some(&settings) {
            send(&self.sender, t, "", What::Cluster(settings)).await;
        }
        let listed = ours.nodes();
        let is_gone = |_: &String, node: &mut Node| listed.iter().all(|(_, it)| it.id != node.id);
        for (name, node) in Vec::from_iter(self.nodes.extract_if(.., is_gone)) {
            node.reader.iter().for_each(AbortHandle::abort);
            self.ended.remove(&node.id);
            send(&self.sender, t, &name, What::Power(Power::Removed)).await;
        }
        for (numbered, container) in listed {
            self.look_at(numbered, container, t).await;
        }
        while self.tasks.try_join_next().is_some() {}
        let next_end = self.look_at_cuts(&ours, t).await;

        let down = self.nodes.iter().filter(|(_, node)| node.power != Power::Running);
        let down = down.map(|(name, _)| name.clone()).collect();
        let faults = NodeFaults { down, cuts: self.cuts.clone() };
        if *self.faults.borrow() != faults {
            self.faults.send_replace(faults);
        }
        next_end
    }

    fn settings_of(&self, ours: &Listed) -> Settings {
        let mut settings = Settings {
            v: VERSION,
            name: self.cluster.clone(),
            voters: ours.voters(),
            local: self.engine.is_local(),
            ..Settings::default()
        };
        for (numbered, container) in ours.nodes() {
            settings.manual |= node::is_manual(container);
            if node::is_foreign(container) {
                settings.foreign.insert(node::name(container).to_owned(), numbered);
            }
        }
        settings
    }

    async fn look_at(&mut self, numbered: String, container: &Container, t: u64) {
        let name = node::name(container).to_owned();
        let id = container.id.clone();
        let old = self.nodes.get(&name).map(|node| node.power);
        let power = match (self.ended.get(&id), container.state, old) {
            (Some(power), ..) => *power,
            (_, State::Running, _) => Power::Running,
            (_, State::Paused, _) => Power::Paused,
            (_, State::Exited, None | Some(Power::Running | Power::Paused)) => {
                let ended = self.engine.ended(&id).await.ok().flatten();
                let is_killed = ended.is_some_and(|ended| ended.code == 137);
                if is_killed { Power::Killed } else { Power::Stopped }
            }
            _ => return,
        };
        if old == Some(power) {
            return;
        }
        send(&self.sender, t, &name, What::Power(power)).await;
        // A new container can have the events of an earlier one, if the cluster keeps its data.
        let created = u64::try_from(container.created).unwrap_or_default() * 1_000;
        let known = self.nodes.remove(&name).map(|it| (it.since, it.reader));
        let (since, mut reader) = known.unwrap_or((created.min(t), None));
        if matches!(power, Power::Killed | Power::Stopped) {
            reader.take().iter().for_each(AbortHandle::abort);
        } else if power == Power::Running && reader.is_none() {
            let words = ["timeout", "-s", "KILL", LIFETIME].into_iter().chain(EVENTS.split(' '));
            let argv = words.chain(node::agent_flags(container)).map(str::to_owned).collect();
            let is_unlikely = node::is_foreign(container) && old.is_none();
            let (has_news, news) = watch::channel(());
            let (leads, leadership) = watch::channel(false);
            let questioner = Questioner {
                engine: self.engine.clone(),
                container: id.clone(),
                host: name.clone(),
                numbered: numbered.clone(),
                agent_flags: node::agent_flags(container).into_iter().map(str::to_owned).collect(),
                mark: self.mark.clone(),
                sender: self.sender.clone(),
            };
            let agent = Agent {
                host: name.clone(),
                numbered,
                is_expected: old.is_some() || !node::is_manual(container),
                longest_pause: if is_unlikely { FOREIGN_PAUSE } else { PAUSES.1 },
                sender: self.sender.clone(),
                newest: (since, 0),
                status: None,
                sources: BTreeSet::new(),
                has_news,
                store_news: self.store_news.clone(),
                leads,
                member_id: None,
                elected: 0,
            };
            let request = ExecRequest { argv, env: vec![self.mark.clone()] };
            let events = agent.follow(self.engine.clone(), id.clone(), request);
            let store_news = self.store_news.subscribe();
            let faults = self.faults.subscribe();
            reader = Some(self.tasks.spawn(async move {
                let store = questioner.follow_store(leadership, store_news, faults);
                tokio::join!(events, questioner.follow_files(news), store);
            }));
        }
        self.nodes.insert(name, Node { id, power, since: t, reader });
    }

    async fn look_at_cuts(&mut self, ours: &Listed, t: u64) -> Option<Duration> {
        let now = lock::now();
        let holding =
            BTreeSet::from_iter(cuts::recorded(ours).into_iter().filter(|it| it.holds(now)));
        let mut shown = BTreeMap::new();
        for (numbered, container) in ours.nodes() {
            shown.extend(names::number(&numbered).map(|number| (number, node::name(container))));
        }
        shown.retain(|_, name| self.nodes.contains_key(*name));
        let pairs = shown.keys().flat_map(|a| shown.keys().map(move |b| (*a, *b)));
        let is_cut = |(a, b): &(u8, u8)| {
            a < b && (cuts::parts(*a, *b, &holding) || cuts::parts(*b, *a, &holding))
        };
        let cuts =
            pairs.filter(is_cut).map(|(a, b)| (shown[&a].into(), shown[&b].into())).collect();
        if self.cuts != cuts {
            self.cuts = cuts;
            send(&self.sender, t, "", What::Cuts(self.cuts.clone())).await;
        }
        let end = holding.iter().filter_map(|cut| cut.until).min()?;
        Some(Duration::from_secs(end - now))
    }

    /// A paused node runs no command. Its reader ends with its [`LIFETIME`].
    async fn end(mut self) {
        self.tasks.shutdown().await;
        let running = self.nodes.values().filter(|node| node.power == Power::Running);
        let sweeps = running.map(|node| self.engine.exec(&node.id, command::sweep(&self.mark)));
        drop(timeout(PATIENCE, join_all(sweeps)).await);
    }
}

pub(super) async fn send(sender: &mpsc::Sender<Observation>, t: u64, host: &str, what: What) {
    // If nobody listens, the task is about to end.
    drop(sender.send(Observation { t, host: host.to_owned(), what }).await);
}

/// The agent of one running node.
struct Agent {
    host: String,
    /// The toolkit's name for the node, such as `h1`.
    numbered: String,
    /// Whether an agent that does not answer may just be starting.
    is_expected: bool,
    /// The limit of the pause before the agent is asked again.
    longest_pause: Duration,
    sender: mpsc::Sender<Observation>,
    /// The time and the number of the newest event. The number alone would not do: an agent with
    /// a new state directory counts from 1 again.
    newest: (u64, u64),
    /// The last status, unless an event has made it outdated.
    status: Option<Status>,
    /// The hosts that it collects from, according to the last status.
    sources: BTreeSet<String>,
    /// Says that the agent may now collect something else.
    has_news: watch::Sender<()>,
    store_news: watch::Sender<()>,
    /// Whether its host is the leader.
    leads: watch::Sender<bool>,
    /// The ID with which its etcd has asked for votes.
    member_id: Option<String>,
    /// When it has last won an election, in Unix milliseconds.
    elected: u64,
}

impl Agent {
    async fn follow(mut self, engine: Engine, id: String, request: ExecRequest) {
        let (mut pause, mut heard) = (PAUSES.0, Instant::now());
        loop {
            if self.read(&engine, &id, request.clone()).await == Some(true) {
                (pause, heard) = (PAUSES.0, Instant::now());
                self.is_expected = true;
                self.longest_pause = PAUSES.1;
            } else if !self.is_expected || heard.elapsed() >= PATIENCE / 2 {
                self.report(Status { role: Role::NoAgent, ..Status::default() }).await;
            }
            sleep(pause).await;
            pause = (pause * 2).min(self.longest_pause);
        }
    }

    /// Runs the command once. Returns whether the agent has answered.
    async fn read(&mut self, engine: &Engine, id: &str, request: ExecRequest) -> Option<bool> {
        let turn = lock::freezing(&self.numbered).await;
        let mut output = engine.stream(id, request).await.ok()?.peekable();
        // The first output shows that the command has started.
        drop(timeout(PATIENCE, std::pin::Pin::new(&mut output).peek()).await);
        drop(turn);
        let (mut line, mut has_answered) = (Vec::new(), false);
        while let Some(Ok(bytes)) = output.next().await {
            for part in bytes.split_inclusive(|byte| *byte == b'\n') {
                line.extend_from_slice(if line.len() < LINE_MAX { part } else { &[] });
                if part.ends_with(b"\n")
                    && let Ok(value) = serde_json::from_slice(&std::mem::take(&mut line))
                {
                    has_answered = true;
                    self.take(&value).await;
                }
            }
        }
        Some(has_answered)
    }

    async fn take(&mut self, line: &Value) {
        if line.get("resources").is_some() {
            return self.report(Status::of(line)).await;
        }
        let Some(stamp) = line["at_ms"].as_u64().zip(line["n"].as_u64()) else { return };
        let Some(event) = event_of(line).filter(|_| stamp > self.newest) else { return };
        self.newest = stamp;
        if matches!(event.kind.known(), Some(Kind::Resource | Kind::Deploy)) {
            self.status = None;
        }
        let is_collected = event.action == Action::Changed
            && matches!(event.known_cause(), Some(Cause::Export | Cause::Deploy | Cause::Edit));
        if is_collected && !self.sources.is_empty() {
            self.has_news.send_replace(());
        }
        if event.action == Action::Candidate {
            self.member_id = Some(event.subject.clone());
        } else if event.action == Action::Elected && self.member_id.as_ref() == Some(&event.subject)
        {
            self.elected = stamp.0;
            self.leads.send_replace(true);
        }
        if is_collected || event.kind == Kind::Export {
            self.store_news.send_replace(());
        }
        send(&self.sender, stamp.0, &self.host, What::Event(event)).await;
    }

    async fn report(&mut self, status: Status) {
        let is_just_elected = now_ms() < self.elected + STATUS_LAG;
        if *self.leads.borrow() != status.leads && !is_just_elected {
            self.leads.send_replace(status.leads);
        }
        if status.role != Role::NoAgent && self.sources != status.collects_from {
            self.sources.clone_from(&status.collects_from);
            self.store_news.send_replace(());
            self.has_news.send_replace(());
        }
        if self.status.replace(status.clone()).as_ref() != Some(&status) {
            send(&self.sender, now_ms(), &self.host, What::Status(Box::new(status))).await;
        }
    }
}
