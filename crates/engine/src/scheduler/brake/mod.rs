//! Brings the agent to rest. The brake stands between the watches and the engine.
//!
//! The kernel does not say who has caused an event. So the brake asks whether an own run can have
//! (`trace`), and whether that run goes back to the same resource. That is one round of a loop.
//! Further rounds get growing pauses. An event in a pause shows that another program is at work,
//! and the count starts again. Without such an event, the resource ends up only checking.
//!
//! All other events get through, but a long series is combined (`pace`). An event waits here and
//! not in the engine, so the successors of its resource go on meanwhile.

mod pace;
mod trace;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

pub use self::pace::Series;
pub use self::trace::Reach;
use self::trace::{Chain, Trace};
use super::{Timestamp, VertexId};
use quorate_base::ident::ResourceId;
use quorate_kinds::kind::Watch;

/// The pause in each round of a loop, in seconds. There is no further round.
const PAUSES: [u64; 5] = [0, 0, 1, 2, 4];
/// How many ended runs are remembered.
const TRACES: usize = 64;
/// An event that comes long after a command is its effect only if the lag is this steady. The
/// pauses change the lag of every other event by more.
const JITTER: Duration = Duration::from_millis(500);
/// A run that takes this long counts for its series even if it changes nothing.
const COSTLY: Duration = Duration::from_millis(100);
/// How long after a change its event is expected.
const ECHO: Duration = Duration::from_millis(200);
/// Two repairs are in a row if the second follows within this time.
const IN_A_ROW: Duration = Duration::from_secs(60);
/// So many repairs in a row are a fight.
const FIGHT: u32 = 10;

/// What the brake must know about a resource.
pub struct Nature {
    pub reach: Reach,
    /// Whether its change can give it more to do, as a command's can.
    pub wakes_itself: bool,
    /// Whether people edit what it watches. Then no command is suspected.
    pub watches_code: bool,
}

/// How a run may go on.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Start {
    pub delay: Duration,
    /// The run would continue a loop.
    pub only_checks: bool,
}

/// The result of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    Unchanged,
    /// It has left a difference.
    Differs,
    /// It has undone a change of the thing that it manages.
    Repaired,
    /// It has followed an input or a refresh.
    Changed,
    Failed,
}

/// Where the events since a resource's last start come from. The later variant wins.
#[derive(Debug)]
enum Origin {
    /// Its own change, or an unrelated one of the agent.
    Harmless(Arc<Chain>),
    /// A change that goes back to this resource.
    Loop {
        chain: Arc<Chain>,
        has_command: bool,
    },
    Foreign,
}

#[derive(Debug, Default)]
struct Record {
    /// See [`Nature`].
    wakes_itself: bool,
    watches_code: bool,
    origin: Option<Origin>,
    /// A resource whose change makes this one run, without a refresh.
    leader: Option<ResourceId>,
    /// The chain of its last change.
    chain: Option<Arc<Chain>>,
    last: Option<(End, Timestamp)>,
    /// How long after a command its last late event has come.
    lag: Option<Duration>,
    series: Series,
    repairs: u32,
}

impl Record {
    fn rounds(&self) -> u32 {
        self.chain.as_ref().map_or(0, |chain| chain.rounds)
    }

    fn was(&self, end: End) -> bool {
        self.last.is_some_and(|(last, _)| last == end)
    }
}

/// An event that waits.
#[derive(Debug)]
struct Held {
    vertex: VertexId,
    since: Timestamp,
}

/// The brake of one engine. It remembers only the resources that events have made work.
#[derive(Debug, Default)]
pub struct Brake {
    records: BTreeMap<ResourceId, Record>,
    running: BTreeMap<ResourceId, Trace>,
    ended: VecDeque<Trace>,
    held: BTreeMap<ResourceId, Held>,
    /// The resources that only check, each with the members of its loop.
    stopped: BTreeMap<VertexId, Arc<Chain>>,
}

fn pause(rounds: u32) -> Option<Duration> {
    PAUSES.get(rounds as usize).copied().map(Duration::from_secs)
}

impl Brake {
    /// Takes the event of a watch. Returns whether the engine gets it now. Otherwise,
    /// [`Brake::release`] returns it later.
    pub fn admits(
        &mut self,
        now: Timestamp,
        vertex: &VertexId,
        watches: impl FnOnce() -> Vec<Watch>,
    ) -> bool {
        let id = &vertex.resource;
        let Some(record) = self.records.get(id).filter(|record| record.last.is_some()) else {
            self.records.entry(id.clone()).or_default().origin = Some(Origin::Foreign);
            return true;
        };
        let (origin, lag) = self.origin(now, id, record, &watches());
        let is_at_work = self.is_at_work(id) || self.held.contains_key(id);

        let record = self.records.entry(id.clone()).or_default();
        record.series.arrives(now, is_at_work);
        record.lag = lag.or(record.lag);
        record.origin = match (record.origin.take(), origin) {
            (Some(Origin::Foreign), _) => Some(Origin::Foreign),
            (Some(earlier @ Origin::Loop { .. }), Origin::Harmless(_)) => Some(earlier),
            (_, origin) => Some(origin),
        };
        let since = self.held.remove(id).map_or(now, |held| held.since);
        let held = Held { vertex: vertex.clone(), since };
        let is_due = self.turn_of(&held) <= now;
        if !is_due {
            self.held.insert(id.clone(), held);
        }
        is_due
    }

    /// Also returns the lag, if the event is too late for the usual suspicion.
    fn origin(
        &self,
        now: Timestamp,
        id: &ResourceId,
        record: &Record,
        watches: &[Watch],
    ) -> (Origin, Option<Duration>) {
        let Record { wakes_itself, watches_code, .. } = *record;
        let is_repaired = record.was(End::Repaired);
        let is_suspect = |trace: &&Trace| match trace.reach {
            Reach::Anywhere if watches_code => false,
            _ => trace.id != *id || wakes_itself,
        };
        let suspects = self.running.values().chain(self.ended.iter().rev()).filter(is_suspect);
        // A command that watches its input is often called again by whoever waits for its result.
        let explains = |it: &&Trace| it.explains(now, watches, is_repaired && it.id != *id);
        let causes: Vec<&Trace> = suspects.clone().filter(explains).collect();

        let mut members = BTreeSet::new();
        let mut has_command = false;
        // A command that has followed an earlier repair has had its effects.
        let latest = record.chain.as_ref().map_or(Timestamp::default(), |chain| chain.begun);
        let is_current = |it: &&&Trace| it.reach != Reach::Anywhere || it.chain.begun >= latest;
        for cause in causes.iter().filter(is_current).filter(|it| it.chain.members.contains(id)) {
            members.extend(cause.chain.members.iter().cloned());
            has_command |= cause.reach == Reach::Anywhere;
        }
        if !members.is_empty() {
            let chain = Arc::new(Chain { members, ..Chain::default() });
            return (Origin::Loop { chain, has_command }, None);
        }
        if let Some(cause) = causes.first() {
            return (Origin::Harmless(cause.chain.clone()), None);
        }
        let has_just_changed = record.last.is_some_and(|(_, at)| now <= at.after(ECHO));
        if !wakes_itself && (has_just_changed || self.running.contains_key(id)) {
            return (Origin::Harmless(Arc::default()), None);
        }

        let is_command = |it: &&Trace| it.reach == Reach::Anywhere && it.id != *id;
        let command = suspects.filter(is_command).find(|it| it.chain.members.contains(id));
        let Some((chain, ended)) = command.and_then(|it| Some((it.chain.clone(), it.ended?)))
        else {
            return (Origin::Foreign, None);
        };
        let lag = now.0.saturating_sub(ended.0);
        let is_steady = record.lag.is_some_and(|earlier| earlier.abs_diff(lag) <= JITTER);
        match is_steady && is_repaired {
            true => (Origin::Loop { chain, has_command: true }, Some(lag)),
            false => (Origin::Foreign, Some(lag)),
        }
    }

    /// Whether a resource runs, or one that its change has led to.
    fn is_at_work(&self, id: &ResourceId) -> bool {
        self.running.values().any(|trace| trace.id == *id || trace.chain.members.contains(id))
    }

    fn turn_of(&self, Held { vertex, since }: &Held) -> Timestamp {
        let Some(record) = self.records.get(&vertex.resource) else { return *since };
        let turn = record.series.next_turn(*since, self.is_at_work(&vertex.resource));
        match record.origin {
            Some(Origin::Loop { .. }) => {
                turn.max(since.after(pause(record.rounds() + 1).unwrap_or_default()))
            }
            _ => turn,
        }
    }

    /// When [`Brake::release`] has an event, unless a run ends before.
    pub fn next_due(&self) -> Option<Timestamp> {
        self.held.values().map(|held| self.turn_of(held)).min()
    }

    /// Returns the events whose turn has come. Call this also after a run, once the engine has
    /// started its successors.
    pub fn release(&mut self, now: Timestamp) -> Vec<VertexId> {
        let due = self.held.values().filter(|held| self.turn_of(held) <= now);
        let due: Vec<VertexId> = due.map(|held| held.vertex.clone()).collect();
        for vertex in &due {
            self.held.remove(&vertex.resource);
        }
        due
    }

    /// The resources whose events wait.
    pub fn waiting(&self) -> impl Iterator<Item = &ResourceId> {
        self.held.keys()
    }

    /// Notes that a change of `leader` makes a resource run.
    pub fn follows(&mut self, id: &ResourceId, leader: &ResourceId) {
        self.records.entry(id.clone()).or_default().leader = Some(leader.clone());
    }

    /// Gives a resource one run whatever its loop, because an operator or a schedule asks for it.
    pub fn allow_one_run(&mut self, id: &ResourceId) {
        if let Some(record) = self.records.get_mut(id) {
            record.origin = None;
        }
    }

    /// Call this when a run starts. `senders` have notified the resource, or send it values.
    /// `digest` describes what is at a path now.
    pub fn begin<'a>(
        &mut self,
        now: Timestamp,
        (id, is_refresh): (&ResourceId, bool),
        senders: impl Iterator<Item = &'a ResourceId>,
        nature: impl FnOnce() -> Nature,
        digest: impl Fn(&Path) -> u64,
    ) -> Start {
        let (origin, leader) = match self.records.get_mut(id) {
            Some(record) => (record.origin.take(), record.leader.take()),
            None => (None, None),
        };
        let chain_of = |sender: &ResourceId| self.records.get(sender)?.chain.clone();
        let sent = senders.filter_map(chain_of).next().or_else(|| chain_of(leader.as_ref()?));
        let sent = sent.filter(|_| is_refresh || leader.is_some() || origin.is_none());
        if sent.is_none() && !self.records.contains_key(id) {
            return Start::default();
        }

        let Nature { reach, wakes_itself, watches_code } = nature();
        let is_foreign = match &reach {
            Reach::Path(path) => self.left_at(path).is_some_and(|left| left != digest(path)),
            Reach::Nothing | Reach::Anywhere => false,
        };
        let record = self.records.entry(id.clone()).or_default();
        (record.wakes_itself, record.watches_code) = (wakes_itself, watches_code);
        let mut start = Start::default();
        let anew =
            |members: &BTreeSet<_>| Chain { members: members.clone(), rounds: 0, begun: now };
        let chain = match (sent, origin) {
            (Some(sent), _) => {
                if reach == Reach::Anywhere {
                    start.delay = pause(sent.rounds).unwrap_or_default();
                }
                sent.with(id, sent.rounds)
            }
            (None, Some(Origin::Loop { chain, has_command })) if has_command || !is_foreign => {
                let rounds = record.rounds().saturating_add(1);
                // A check would hide the failure.
                start.only_checks = pause(rounds).is_none() && !record.was(End::Failed);
                anew(&chain.members).with(id, rounds)
            }
            (None, Some(Origin::Harmless(chain))) => anew(&chain.members).with(id, 0),
            (None, Some(_)) => anew(&BTreeSet::new()).with(id, 0),
            // A granted run does not let its loop start again.
            (None, None) => {
                let is_spent = pause(record.rounds() + 1).is_none();
                anew(&BTreeSet::new()).with(id, if is_spent { record.rounds() + 1 } else { 0 })
            }
        };
        let reach = if start.only_checks { Reach::Nothing } else { reach };
        let begun = now.after(start.delay);
        let trace = Trace { id: id.clone(), reach, chain, begun, ended: None, left: None };
        self.running.insert(id.clone(), trace);
        start
    }

    /// The digest with which the agent has left a path in a suspected loop.
    fn left_at(&self, path: &Path) -> Option<u64> {
        let is_there = |trace: &&Trace| matches!(&trace.reach, Reach::Path(own) if own == path);
        self.ended.iter().rev().find(is_there)?.left
    }

    /// Call this when a run has ended, before the engine learns of it. Returns what the user must
    /// hear.
    pub fn end(
        &mut self,
        now: Timestamp,
        vertex: &VertexId,
        end: End,
        digest: impl Fn(&Path) -> u64,
    ) -> Option<Alarm> {
        let id = &vertex.resource;
        let mut trace = self.running.remove(id)?;
        for member in &trace.chain.members {
            if let Some(record) = self.records.get_mut(member) {
                record.series.works(now);
            }
        }
        let record = self.records.get_mut(id)?;
        let has_acted = !matches!(end, End::Unchanged | End::Differs);
        if has_acted || now > trace.begun.after(COSTLY) {
            record.series.count(now);
            record.last.get_or_insert((End::Unchanged, Timestamp::default()));
        }

        let is_stopped = end == End::Differs && pause(trace.chain.rounds).is_none();
        if is_stopped {
            let was_stopped = self.stopped.insert(vertex.clone(), trace.chain).is_some();
            return (!was_stopped).then_some(Alarm::Loop);
        }
        if !has_acted {
            self.stopped.remove(vertex);
            if record.last.is_none() && record.origin.is_none() && record.leader.is_none() {
                self.records.remove(id);
            }
            return None;
        }
        if pause(trace.chain.rounds).is_some() {
            self.stopped.remove(vertex);
        }

        let is_in_a_row = record.last.is_some_and(|(_, at)| now < at.after(IN_A_ROW));
        record.repairs = match end {
            End::Repaired if is_in_a_row => record.repairs.saturating_add(1),
            End::Repaired => 1,
            _ => 0,
        };
        (record.last, record.chain) = (Some((end, now)), Some(trace.chain.clone()));
        let alarm = (record.repairs == FIGHT).then_some(Alarm::Fight(FIGHT));

        if let (Reach::Path(path), 1..) = (&trace.reach, trace.chain.rounds) {
            trace.left = Some(digest(path));
        }
        trace.ended = Some(now);
        if trace.reach != Reach::Nothing {
            self.ended.push_back(trace);
            self.ended.drain(..self.ended.len().saturating_sub(TRACES));
        }
        alarm
    }

    /// Forgets a resource that is edited or removed. The loops that it was in get a new chance.
    pub fn forget(&mut self, now: Timestamp, id: &ResourceId) {
        self.records.remove(id);
        self.held.remove(id);
        self.running.remove(id);
        self.stopped.retain(|vertex, _| vertex.resource != *id);
        self.revive(now, |members| members.contains(id));
    }

    /// Lets the chosen loops start again.
    pub fn revive(&mut self, now: Timestamp, is_chosen: impl Fn(&BTreeSet<ResourceId>) -> bool) {
        for (vertex, _) in self.stopped.extract_if(.., |_, chain| is_chosen(&chain.members)) {
            self.records.remove(&vertex.resource);
            self.held.insert(vertex.resource.clone(), Held { vertex, since: now });
        }
    }

    /// Whether any resource only checks, because it is in a loop.
    pub fn has_stopped_loop(&self) -> bool {
        !self.stopped.is_empty()
    }

    /// The members of the loop in which this resource only checks.
    pub fn loop_of(&self, vertex: &VertexId) -> Option<&BTreeSet<ResourceId>> {
        Some(&self.stopped.get(vertex)?.members)
    }

    /// How many times in a row a resource has had to be repaired, if that is a fight.
    pub fn fight_of(&self, now: Timestamp, id: &ResourceId) -> Option<u32> {
        let Record { repairs, last, .. } = self.records.get(id)?;
        (*repairs >= FIGHT && now < last.as_ref()?.1.after(IN_A_ROW)).then_some(*repairs)
    }
}

/// Something that the brake has just found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Alarm {
    /// See [`Brake::loop_of`].
    Loop,
    /// The resource has had to be repaired so many times in a row.
    Fight(u32),
}
