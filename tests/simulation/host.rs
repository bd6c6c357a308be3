//! Connects the agent's decisions to the simulated store and disk, as the agent's tasks connect
//! them to real ones. Each message between them has a delay of its own.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use quorate_agent::deploys::selection::{Choice, Selection};
use quorate_agent::desired::{Desired, Effect, Inputs, Memory, Options, StateFile};
use quorate_agent::exchange::{
    ExportsView, OwnRecords, Publisher, PublisherState, Sealer, Tracker,
};
use quorate_agent::graph_file::read::{FileChange, FileRefused, ParsedFile, change_to};
use quorate_base::store::follow::FollowEvent;
use quorate_base::store::{Batch, StoreError, host_settings};
use quorate_engine::scheduler::{Event, RunId};
use quorate_exchange::deploys::{self, Deploys, RunningDeploy};
use quorate_exchange::exports::acks::deployer_prefix;
use quorate_exchange::exports::operator_settings::hosts::SettingsRecords;
use quorate_exchange::exports::operator_settings::policy;
use quorate_exchange::exports::publish::presence::AgentInstance;
use quorate_exchange::exports::publish::wanted::WantedExport;
use quorate_exchange::exports::working_set::saved::{self, Header};
use quorate_protocol::status::RejectedDeploy;
use quorate_template::ThisHost;
use tokio::sync::watch;

use super::reports::Reports;
use super::runs::Runs;
use super::sites::Flaw;
use super::store::{Link, key_of};
use super::world::{Happening, Machine, Step, Stop, World};

/// The time that one answer of the store counts for.
const STORE_CLOCK_STEP: Duration = Duration::from_secs(2);
/// How long a starting agent waits for the newest deploy.
const FALLBACK_DELAY: Duration = Duration::from_secs(10);

pub(crate) enum HostEvent {
    Watched(Reader, FollowEvent),
    Timer(Timer),
    Engine(Event),
    RunEnds(RunId),
    /// This path has changed on the disk.
    Changed(String),
    Edited,
    /// The operator accepts the drop that the guard of `/pool` holds back.
    Accept,
    /// The store may have become reachable or unreachable.
    Connect,
}

/// Who gets the events of a watch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Reader {
    Tracker(u64),
    Labels,
    Policy,
    Deploys,
    Requests,
}

/// Setting a timer again never postpones it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Timer {
    // These stand for channels between the tasks.
    NewLabels,
    NewExports,
    NewEvents,
    NewOwnRecords,
    NewDeploys,

    Desired,
    Tracker,
    Publisher,
    StoreClock,
    ConnectionTimeout,
    Fallback,
    TrialAnswer,
    TrialLimit,
}

struct Watch {
    prefix: String,
    state: WatchState,
    /// When its last event arrives.
    arrival: Duration,
}

enum WatchState {
    Unread,
    Live,
    /// With the changes that it has missed.
    Interrupted(Batch),
}

/// One agent from its start to its crash.
pub(crate) struct Process {
    pub(crate) start: Duration,
    pub(crate) desired: Desired,
    pub(crate) runs: Runs,
    pub(crate) reports: Reports,
    tracker: Tracker,
    view: ExportsView,
    saved_header: Option<Header>,
    labels: SettingsRecords,
    selection: Selection,
    publisher: Publisher,
    publisher_state: PublisherState,
    sealer: Sealer,
    wanted: watch::Sender<Option<Vec<WantedExport>>>,
    own_records: watch::Sender<OwnRecords>,
    watches: BTreeMap<Reader, Watch>,
    events_under_way: usize,
    timers: BTreeMap<Timer, Duration>,
    /// Whether the watches have been told that the store does not answer.
    pub(crate) knows_outage: bool,
    pub(crate) is_doomed: bool,
}

fn read_file(machine: &Machine, active: &ParsedFile) -> Result<FileChange, FileRefused> {
    let Some(file) = machine.file else { return Ok(FileChange::Same) };
    change_to(Path::new("/site.yaml"), file.text(machine.name.as_str(), machine.collects), active)
}

impl Process {
    pub(crate) fn new(world: &World, machine: &mut Machine) -> Process {
        machine.starts += 1;
        // An agent does not start with a syntax error, so the operator corrects it.
        if let Some(file) = machine.file.as_mut().filter(|file| file.flaw == Flaw::Syntax) {
            file.flaw = Flaw::None;
        }
        let source = match read_file(machine, &ParsedFile::empty()).expect("the file parses") {
            FileChange::Whole(source, _) => source,
            FileChange::Same => ParsedFile::empty(),
        };

        let state = &machine.state;
        let mut memory = Memory::new(world.now);
        for (file, bytes) in &state.files {
            memory.recall(*file, bytes).expect("a state file is replaced as a whole");
        }
        let me = ThisHost::new(machine.name.clone());
        let saved = saved::read(&state.exports);
        let saved_header = saved.as_ref().map(|saved| saved.header.clone());
        let (mut tracker, view) = Tracker::new(&me, saved, false);
        tracker.set_needs_digest(false);
        let options = Options {
            follows_deploys: machine.file.is_none(),
            has_lasting_store: true,
            ..Options::default()
        };

        let wanted = watch::Sender::default();
        let own_records = watch::Sender::default();
        let reports = Reports::default();
        let publisher = Publisher {
            store: Arc::new(world.store.clone()),
            host: machine.name.clone(),
            me: AgentInstance {
                instance: machine.name.to_string(),
                run: machine.starts.to_string(),
                named_at: None,
            },
            name_claim: constant(),
            noop: false,
            wanted: wanted.subscribe(),
            own_records: own_records.subscribe(),
            own_convergence: reports.record.subscribe(),
            operator_settings: constant(),
            view: watch::Sender::default(),
        };
        Process {
            start: world.now,
            desired: Desired::new(source, Inputs::new(options, me, Arc::default()), memory),
            runs: Runs::new(state),
            reports,
            tracker,
            view,
            saved_header,
            labels: SettingsRecords::of_kept(&state.labels),
            selection: Selection {
                running: state.deploy.clone(),
                abandoned: state.abandoned.clone(),
                ..Selection::default()
            },
            publisher,
            publisher_state: PublisherState::default(),
            sealer: Sealer::new(machine.name.clone(), None, constant(), watch::Sender::default()),
            wanted,
            own_records,
            watches: BTreeMap::new(),
            events_under_way: 0,
            timers: BTreeMap::new(),
            knows_outage: false,
            is_doomed: false,
        }
    }

    /// Whether a message from the store or between the tasks has not arrived yet.
    pub(crate) fn has_messages(&self) -> bool {
        self.events_under_way > 0
            || self.timers.keys().next().is_some_and(|timer| *timer < Timer::Desired)
    }

    /// Whether the agent has had a graph since its start. One that its labels have spoilt before it
    /// could list its exports does not count.
    pub(crate) fn has_had_graph(&self) -> bool {
        let is_spoilt = self.wanted.borrow().is_none() && self.desired.error().is_some();
        self.runs.engine.graph().is_some() && !is_spoilt
    }

    pub(crate) fn is_connected(&self) -> bool {
        self.watches.values().all(|watch| matches!(watch.state, WatchState::Live))
    }

    /// Publishes a delayed export.
    pub(crate) fn release(&self, index: usize) {
        self.wanted
            .send_modify(|list| list.as_mut().expect("a list was sent")[index].awaits = None);
    }
}

fn constant<T: Default>() -> watch::Receiver<T> {
    watch::channel(T::default()).1
}

/// A machine with a running agent.
pub(crate) struct Host<'a> {
    pub(crate) world: &'a mut World,
    pub(crate) machine: &'a mut Machine,
    pub(crate) process: &'a mut Process,
}

impl Host<'_> {
    pub(crate) fn start(&mut self) -> Step {
        self.watch(Reader::Labels, host_settings::prefix());
        self.watch(Reader::Policy, policy::key());
        self.watch(Reader::Requests, deployer_prefix());
        if self.machine.file.is_none() {
            self.watch(Reader::Deploys, deploys::prefix());
            self.set(Timer::Fallback, self.world.now + FALLBACK_DELAY);
        }
        for timer in [Timer::NewLabels, Timer::NewExports, Timer::NewEvents] {
            self.soon(timer);
        }
        self.handle(HostEvent::Connect)
    }

    pub(crate) fn uptime(&self) -> Duration {
        self.world.now - self.process.start
    }

    fn reaches_store(&self) -> bool {
        self.world.now >= self.machine.unreachable_until
    }

    pub(crate) fn plan(&mut self, at: Duration, event: HostEvent) {
        self.world.plan(at, self.machine.index, Happening::Event(self.machine.starts, event));
    }

    fn set(&mut self, timer: Timer, at: Duration) {
        let at = at.max(self.world.now);
        if self.process.timers.get(&timer).is_none_or(|set| at < *set) {
            self.process.timers.insert(timer, at);
            self.plan(at, HostEvent::Timer(timer));
        }
    }

    pub(crate) fn soon(&mut self, timer: Timer) {
        let at = self.world.within(30);
        self.set(timer, at);
    }

    /// A moment at which a doomed agent may crash.
    pub(crate) fn may_crash(&mut self) -> Step {
        if self.process.is_doomed && self.world.is_unlucky(4) { Err(Stop::Crash) } else { Ok(()) }
    }

    pub(crate) fn handle(&mut self, event: HostEvent) -> Step {
        match event {
            HostEvent::Watched(reader, event) => self.take(reader, event),
            HostEvent::Timer(timer) if self.process.timers.get(&timer) == Some(&self.world.now) => {
                self.process.timers.remove(&timer);
                self.handle_timers(timer)?;
            }
            HostEvent::Timer(_) => {}
            HostEvent::Engine(event) => self.feed(event)?,
            HostEvent::RunEnds(run) => self.end_run(run)?,
            HostEvent::Changed(path) => self.touch(&path)?,
            HostEvent::Edited => self.offer(read_file(self.machine, self.process.desired.source())),
            HostEvent::Accept => {
                if self.process.desired.accept_rule(&self.process.runs.edition.rule_name("pool")) {
                    self.machine.history.has_accepted = true;
                }
            }
            HostEvent::Connect => self.connect(),
        }

        self.carry_out_effects()?;
        self.process.desired.stop_waiting_for_stuck_exports(&self.process.runs.engine);
        self.carry_out_effects()?;
        if let Some(due) = self.process.desired.next_due() {
            self.set(Timer::Desired, self.process.start + due);
        }
        self.report();
        Ok(())
    }

    fn carry_out_effects(&mut self) -> Step {
        let uptime = self.uptime();
        while let Some(effect) = self.process.desired.next_effect(uptime, &self.process.runs.engine)
        {
            match effect {
                Effect::Subscribe(interest) => {
                    let topics = interest.slots().into_iter().map(|topic| topic.to_string());
                    self.process.reports.topics = topics.collect();
                    self.process.tracker.set_interest(interest);
                    self.soon(Timer::NewEvents);
                }
                Effect::Save(file, content) => self.save(file, content)?,
                Effect::Run(run) => self.run_graph(run)?,
                Effect::Publish(wanted) => {
                    self.process.tracker.set_wanted(&wanted);
                    self.process.wanted.send_replace(Some(wanted));
                    self.soon(Timer::NewEvents);
                    self.soon(Timer::NewOwnRecords);
                }
                Effect::Accepted if self.machine.file.is_none() => self.start_trial(),
                Effect::Rejected(why) => {
                    self.world.note(self.machine.index, format_args!("rejects: {why}"));
                    if let Some(id) = self.process.reports.offered {
                        self.process.reports.rejected = Some(RejectedDeploy::new(id, &why));
                    }
                    if self.process.timers.contains_key(&Timer::Fallback) {
                        self.soon(Timer::Fallback);
                    }
                }
                Effect::WholenessChecked { .. } => self.prune_refreshes(),
                // The sites use neither mcl, Puppet nor `purge`.
                _ => {}
            }
        }
        Ok(())
    }

    fn save(&mut self, file: StateFile, content: Option<Vec<u8>>) -> Step {
        self.may_crash()?;
        self.world.note(self.machine.index, format_args!("saves {file:?}"));
        if file == StateFile::Removals {
            self.machine.synced.clone_from(&self.machine.disk);
        }
        match content {
            Some(content) => self.machine.state.files.insert(file, content),
            None => self.machine.state.files.remove(&file),
        };
        Ok(())
    }

    fn handle_timers(&mut self, timer: Timer) -> Step {
        let uptime = self.uptime();
        let reaches_store = self.reaches_store();
        let process = &mut *self.process;
        match timer {
            Timer::NewLabels => {
                if let Some(bytes) = process.labels.keep() {
                    self.machine.state.labels = bytes;
                    let site = process.labels.settings();
                    if site != *process.desired.inputs().operator_settings {
                        process.desired.set_operator_settings(Arc::new(site));
                    }
                }
            }
            Timer::NewExports => process.desired.set_exports(process.view.clone()),
            Timer::NewEvents | Timer::Tracker => return self.update_view(),
            Timer::NewOwnRecords | Timer::Publisher => self.publish(),
            Timer::Desired => process.desired.handle_timers(uptime),
            Timer::StoreClock => {
                process.tracker.add_store_uptime(reaches_store.then_some(STORE_CLOCK_STEP), uptime);
                return self.update_view();
            }
            Timer::ConnectionTimeout => {
                process.knows_outage = true;
                for reader in Vec::from_iter(process.watches.keys().copied()) {
                    self.send(reader, FollowEvent::Lost(StoreError::Unavailable(String::new())));
                }
            }
            Timer::NewDeploys => self.choose_deploy(),
            Timer::Fallback => {
                if let Choice::Load(deploy) = process.selection.substitute() {
                    process.reports.offered = None;
                    self.load(deploy);
                }
            }
            Timer::TrialAnswer if reaches_store => {
                process.timers.remove(&Timer::TrialLimit);
                self.machine.state.deploy.clone_from(&process.selection.running);
            }
            Timer::TrialAnswer => self.set(timer, self.machine.unreachable_until),
            Timer::TrialLimit => {
                process.selection.abandoned.extend(process.selection.running.clone());
                self.machine.state.abandoned.clone_from(&process.selection.abandoned);
                process.selection.sent = Some(self.machine.state.deploy.clone());
                process.reports.offered = None;
                self.load(self.machine.state.deploy.clone());
                self.soon(Timer::NewDeploys);
            }
        }
        Ok(())
    }

    fn choose_deploy(&mut self) {
        let Process { selection, reports, .. } = &mut *self.process;
        let name = &self.machine.name;
        reports.rolled_back = selection.known.as_ref().and_then(|all| all.newest_rolled_back(name));
        match selection.choose(name, false) {
            Choice::Keep | Choice::Sent => {}
            Choice::Load(deploy) => {
                selection.sent = Some(deploy.clone());
                reports.offered = deploy.as_ref().map(|deploy| deploy.id);
                self.load(deploy);
            }
            Choice::Abandoned(deploy) => {
                reports.offered = Some(deploy.id);
                selection.sent = Some(Some(deploy));
                self.offer(Err(FileRefused::new("it has failed its trial".to_owned())));
            }
        }
    }

    fn offer(&mut self, loaded: Result<FileChange, FileRefused>) {
        match loaded {
            Ok(change) => self.process.desired.offer_source(change),
            Err(refused) => self.process.desired.set_unreadable_source(refused),
        }
    }

    fn load(&mut self, deploy: Option<RunningDeploy>) {
        let id = deploy.expect("the first deploy is for all hosts").id;
        self.world.note(self.machine.index, format_args!("loads deploy {id}"));
        let loaded = self.world.deployer.editions[&id].load();
        self.offer(loaded.map(|source| FileChange::Whole(source, String::new())));
    }

    fn start_trial(&mut self) {
        let Process { selection, timers, desired, reports, .. } = &mut *self.process;
        if reports.offered.is_some() {
            reports.rejected = None;
        }
        selection.set_running(desired.source().deploy.clone());
        for timer in [Timer::Fallback, Timer::TrialAnswer, Timer::TrialLimit] {
            timers.remove(&timer);
        }
        match selection.trial_limit(self.machine.state.deploy.as_ref()) {
            Some(limit) => {
                let answer = self.world.within(3_000);
                self.set(Timer::TrialAnswer, answer);
                self.set(Timer::TrialLimit, answer + limit);
            }
            None => self.machine.state.deploy.clone_from(&selection.running),
        }
        self.soon(Timer::NewDeploys);
    }

    fn update_view(&mut self) -> Step {
        self.update_watches();
        if let Some(own) = self.process.tracker.take_own_records() {
            self.process.own_records.send_replace(own);
            self.soon(Timer::NewOwnRecords);
        }

        let uptime = self.uptime();
        if let Some(update) = self.process.tracker.update(uptime, None, self.world.now.as_secs()) {
            let used = &self.process.tracker.used;
            let line = match &self.process.saved_header {
                Some(saved) if saved.covers(&update.header) && update.changed.is_empty() => None,
                Some(_) => Some(used.line(&update.header, update.changed.iter()).to_bytes()),
                None => {
                    self.machine.state.exports.clear();
                    Some(used.first_line(&update.header).to_bytes())
                }
            };
            if let Some(line) = line {
                self.append_exports(&line)?;
                self.process.saved_header = Some(update.header.clone());
            }
            if self.process.tracker.update_view(&mut self.process.view, &update, None) {
                self.soon(Timer::NewExports);
            }
        }

        if let Some(due) = self.process.tracker.next_due() {
            self.set(Timer::Tracker, self.process.start + due);
        }
        if self.process.tracker.needs_store_clock() {
            self.set(Timer::StoreClock, self.world.now + STORE_CLOCK_STEP);
        } else {
            self.process.timers.remove(&Timer::StoreClock);
        }
        Ok(())
    }

    fn append_exports(&mut self, line: &[u8]) -> Step {
        if let Err(crash) = self.may_crash() {
            if self.world.dice.one_in(2) {
                self.world.note(self.machine.index, format_args!("tears its saved exports"));
                self.machine.state.exports.extend(&line[..line.len() / 2]);
                self.machine.history.has_lost_exports = true;
            }
            return Err(crash);
        }
        self.machine.state.exports.extend(line);
        Ok(())
    }

    fn publish(&mut self) {
        self.world.store.lock().link = match () {
            () if !self.reaches_store() || self.world.is_unlucky(20) => Link::LosesRequests,
            () if self.world.is_unlucky(20) => Link::LosesAnswers,
            () => Link::Works,
        };
        let World { runtime, epoch, now, .. } = &*self.world;
        let Process { publisher, publisher_state, sealer, desired, .. } = &mut *self.process;
        let next = runtime.block_on(async {
            tokio::time::advance(*now - epoch.elapsed()).await;
            publisher.step(publisher_state, sealer).await
        });
        desired.set_published(publisher.view.borrow().clone());

        match next {
            Ok(None) => {}
            Ok(Some(at)) => self.set(Timer::Publisher, at - *epoch),
            Err(_) if self.reaches_store() => self.soon(Timer::NewOwnRecords),
            Err(_) => self.set(Timer::Publisher, self.machine.unreachable_until),
        }
    }

    fn watch(&mut self, reader: Reader, prefix: String) {
        let watch = Watch { prefix, state: WatchState::Unread, arrival: Duration::ZERO };
        self.process.watches.insert(reader, watch);
    }

    fn update_watches(&mut self) {
        let mut wanted = self.process.tracker.watches();
        self.process.watches.retain(|reader, _| match reader {
            Reader::Tracker(number) => wanted.remove(number).is_some(),
            _ => true,
        });
        let new = Vec::from_iter(wanted.into_iter().map(|(number, it)| (number, it.to_owned())));
        for (number, prefix) in new {
            self.watch(Reader::Tracker(number), prefix);
            self.connect();
        }
    }

    /// Interrupts all watches, or lets them catch up.
    fn connect(&mut self) {
        if !self.reaches_store() {
            for watch in self.process.watches.values_mut() {
                if let WatchState::Live = watch.state {
                    watch.state =
                        WatchState::Interrupted(Batch { revision: 0, changes: Vec::new() });
                }
            }
            // A stalled store can look like a quiet one for a long time.
            let longest = if self.world.dice.one_in(3) { 200_000 } else { 3_000 };
            let timeout = self.world.within(longest);
            return self.set(Timer::ConnectionTimeout, timeout);
        }

        self.process.timers.remove(&Timer::ConnectionTimeout);
        self.process.knows_outage = false;
        let mut events = Vec::new();
        for (reader, watch) in &mut self.process.watches {
            let event = match std::mem::replace(&mut watch.state, WatchState::Live) {
                WatchState::Live => continue,
                WatchState::Unread => {
                    FollowEvent::Reset(self.world.store.lock().range(&watch.prefix))
                }
                WatchState::Interrupted(missed) => FollowEvent::Changes(missed),
            };
            events.push((*reader, event));
        }
        for (reader, event) in events {
            self.send(reader, event);
        }
    }

    pub(crate) fn send_changes(&mut self, batch: &Batch) {
        let mut batches = Vec::new();
        for (reader, Watch { prefix, state, .. }) in &mut self.process.watches {
            let changes = batch.changes.iter().filter(|it| key_of(it).starts_with(&**prefix));
            let changes = Vec::from_iter(changes.cloned());
            match state {
                WatchState::Live if !changes.is_empty() => {
                    batches.push((*reader, Batch { revision: batch.revision, changes }))
                }
                WatchState::Interrupted(missed) => {
                    missed.revision = batch.revision;
                    missed.changes.extend(changes);
                }
                WatchState::Live | WatchState::Unread => {}
            }
        }
        for (reader, batch) in batches {
            self.send(reader, FollowEvent::Changes(batch));
        }
    }

    /// The events of one watch arrive in order, but watches overtake each other.
    fn send(&mut self, reader: Reader, event: FollowEvent) {
        let longest = if self.world.is_unlucky(10) { 500 } else { 20 };
        let watch = self.process.watches.get_mut(&reader).expect("the reader has a watch");
        let arrival = self.world.within(longest).max(watch.arrival);
        watch.arrival = arrival;
        self.process.events_under_way += 1;
        self.plan(arrival, HostEvent::Watched(reader, event));
    }

    fn take(&mut self, reader: Reader, event: FollowEvent) {
        self.process.events_under_way -= 1;
        let Process { tracker, labels, selection, watches, reports, .. } = &mut *self.process;
        match (reader, event) {
            (Reader::Tracker(number), event) => tracker.handle_watch_event(number, event, None),
            (_, FollowEvent::Lost(_)) => return,
            (Reader::Deploys, FollowEvent::Reset(all)) => {
                selection.replace(Deploys::new(&all.entries))
            }
            (Reader::Deploys, FollowEvent::Changes(batch)) => {
                for change in &batch.changes {
                    selection.known.get_or_insert_default().change(change);
                }
            }
            (Reader::Requests, FollowEvent::Reset(all)) => {
                reports.requests.replace(&self.machine.name, &deployer_prefix(), &all.entries);
            }
            (Reader::Requests, FollowEvent::Changes(batch)) => {
                for change in &batch.changes {
                    reports.requests.change(&self.machine.name, change);
                }
            }
            (_, FollowEvent::Reset(all)) => labels.replace(&watches[&reader].prefix, all),
            (_, FollowEvent::Changes(batch)) => labels.apply(batch.changes),
        }
        self.soon(match reader {
            Reader::Tracker(_) | Reader::Requests => Timer::NewEvents,
            Reader::Deploys => Timer::NewDeploys,
            Reader::Labels | Reader::Policy => Timer::NewLabels,
        });
    }
}
