//! Tests the engine with random sequences of steps, called schedules. The steps include graph
//! changes, failures, pauses, events and shutdowns. After each step, the engine is compared with a
//! reference model.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use proptest::prelude::*;

use dice::Dice;

use super::super::{Event, RunId};
use super::model::{Model, ensure};
use super::test_engine::{edge, id, sent, vertex};
use crate::graph::Graph;
use quorate_base::spec::{Fields, Limit, Meta, Receive, Retry, Semaphore};
use quorate_kinds::kind::Outcome;

/// The names of all vertices. An edge always leads to a name later in this list.
const NAMES: [&str; 8] = ["a", "b", "c", "d", "e", "f", "g", "h"];
/// The vertex `NAMES[NOOP]` always has the meta parameter `noop`.
const NOOP: usize = 2;
/// The vertex `NAMES[TICKS]` acts like a timer: it counts as changed whenever it receives an event.
const TICKS: usize = 1;

/// Each vertex of a random graph comes in this many variants, called versions. The version number
/// determines the vertex's meta parameters.
const VERSIONS: usize = 5;

/// Number of steps in a schedule, not counting the steps of `finish_schedule`.
const STEPS: usize = 100;

/// The result with which a run ends.
#[derive(Clone, Copy, Debug)]
enum End {
    Unchanged,
    Changed,
    WouldChange,
    Failed,
}

/// One step of a random test case. A test case is also called a schedule. Some steps act on a
/// vertex or on a run. Such a step carries a number, which selects one of the vertices or runs that
/// currently exist. Every step is therefore valid in every state.
#[derive(Clone, Copy, Debug)]
enum Op {
    /// A new random graph.
    Graph(u64),
    /// Adds, removes or changes one vertex or edge, and sends the resulting graph to the engine.
    Change(u64),
    SameGraph,
    Arm(usize),
    Break(usize),
    Touch(usize),
    Finish(usize, End),
    Pause,
    Resume,
    Pass(u64),
    /// Time passes, but the engine receives no event.
    PassSilently(u64),
    OutdatedEvents(usize),
    RetryFailed,
    Complete(bool),
    Stop,
    Hurry,
}

fn op(dice: &mut Dice) -> Op {
    let (kind, seed) = (dice.index(100), dice.roll());
    let pick = seed as usize & 0xFFFF;
    match kind {
        0..2 => Op::Graph(seed),
        2..12 => Op::Change(seed),
        12..14 => Op::SameGraph,
        14..32 => Op::Arm(pick),
        32..34 => Op::Break(pick),
        34..46 => Op::Touch(pick),
        46..54 => Op::Finish(pick, End::Unchanged),
        54..68 => Op::Finish(pick, End::Changed),
        68..70 => Op::Finish(pick, End::WouldChange),
        70..78 => Op::Finish(pick, End::Failed),
        78..82 => Op::Pause,
        82..89 => Op::Resume,
        89..94 => Op::Pass(seed % 1_500),
        94..96 => Op::PassSilently(seed % 1_500),
        96 => Op::RetryFailed,
        97 => Op::Complete(seed % 3 > 0),
        _ => Op::OutdatedEvents(pick),
    }
}

/// Describes a test graph. The `versions` field selects a variant of each vertex. An entry of
/// `None` leaves the vertex out of the graph.
#[derive(Clone, Default)]
struct Plan {
    versions: [Option<i64>; NAMES.len()],
    edges: BTreeMap<(usize, usize), Link>,
}

/// The type of an edge in a test graph. Every edge orders two vertices. A `Notify` edge also sends
/// a refresh, and a `Receive` edge also passes a value.
#[derive(Clone, Copy)]
enum Link {
    Order,
    Notify,
    Receive,
}

impl Link {
    fn of(dice: &mut Dice) -> Link {
        [Link::Order, Link::Order, Link::Notify, Link::Notify, Link::Receive][dice.index(5)]
    }
}

/// Derives random meta parameters from a vertex's index and version number. The vertex at index
/// [`NOOP`] always gets `noop`. In half of the cases, all other parameters keep their defaults.
fn meta(at: usize, version: i64) -> Meta {
    let mut dice = Dice::new(at as u64 * 1_000 + version as u64);
    let mut meta = Meta { noop: at == NOOP, ..Meta::default() };
    if dice.index(2) == 0 {
        return meta;
    }
    let millis = |n: usize| Duration::from_millis(n as u64);
    meta.retry = [Retry::Unset, Retry::Times(1), Retry::Times(3), Retry::Forever][dice.index(4)];
    meta.delay = [Duration::ZERO, millis(400), millis(2_500)][dice.index(3)];
    meta.retryreset = dice.index(3) > 0;
    meta.rewatch = dice.index(3) == 0;
    meta.timeout = (dice.index(3) == 0).then(|| millis(700));
    meta.poll = (dice.index(4) == 0).then(|| millis(1_300));
    let burst = 1 + dice.index(3) as u32;
    meta.limit = (dice.index(3) == 0).then(|| Limit { every: millis(900), burst });
    for lock in ["x", "y", "z:2"] {
        if dice.index(3) == 0 {
            meta.hold(Semaphore::parse(lock).unwrap());
        }
    }
    meta
}

impl Plan {
    fn random(seed: u64) -> Plan {
        let mut dice = Dice::new(seed);
        let mut plan = Plan::default();
        for version in &mut plan.versions {
            *version = (dice.index(4) > 0).then(|| dice.index(VERSIONS) as i64);
        }
        for to in 1..NAMES.len() {
            for from in 0..to {
                if dice.index(4) == 0 {
                    plan.edges.insert((from, to), Link::of(&mut dice));
                }
            }
        }
        plan
    }

    /// Adds, removes or changes one vertex or one edge.
    fn change(&mut self, seed: u64) {
        let mut dice = Dice::new(seed);
        let to = dice.index(NAMES.len());
        let version = &mut self.versions[to];
        if dice.index(2) == 0 || to == 0 {
            *version = if dice.index(3) == 0 { None } else { Some(dice.index(VERSIONS) as i64) };
            return;
        }
        let pair = (dice.index(to), to);
        match dice.index(3) {
            0 => drop(self.edges.remove(&pair)),
            _ => drop(self.edges.insert(pair, Link::of(&mut dice))),
        }
    }

    fn graph(&self) -> Arc<Graph> {
        let mut graph = Graph::default();
        for (at, version) in self.versions.iter().enumerate() {
            if let Some(version) = version {
                let made = vertex(NAMES[at], *version, meta(at, *version), at == TICKS);
                graph.vertices.insert(id(NAMES[at]), Arc::new(made));
            }
        }
        for ((from, to), link) in &self.edges {
            if self.versions[*from].is_none() {
                continue;
            }
            let (from, to) = (id(NAMES[*from]), id(NAMES[*to]));
            let Some(receiver) = graph.vertices.get_mut(&to) else { continue };
            if matches!(link, Link::Receive) {
                let receive = Receive { from: from.clone(), key: "out".to_owned() };
                Arc::make_mut(receiver).receives.insert(from.name().to_owned(), receive);
            }
            graph.edges.insert((from, to), edge(matches!(link, Link::Notify)));
        }
        Arc::new(graph)
    }
}

/// The state of one random test case while it runs.
struct Schedule {
    model: Model,
    plan: Plan,
}

impl Schedule {
    fn apply(&mut self, op: Op) -> Result<(), String> {
        match op {
            Op::Graph(seed) => {
                self.plan = Plan::random(seed);
                self.send(Event::Graph(self.plan.graph()))
            }
            Op::Change(seed) => {
                self.plan.change(seed);
                self.send(Event::Graph(self.plan.graph()))
            }
            Op::SameGraph => self.send_equal_graph(),
            Op::Arm(pick) => self.arm(pick),
            Op::Break(pick) => self.watching(pick, Some("no watches left".into())),
            Op::Touch(pick) => match self.pick(pick) {
                Some(vertex) => self.send(Event::Touched(vertex)),
                None => Ok(()),
            },
            Op::Finish(pick, end) => self.finish(pick, end),
            Op::Pause => self.send_twice(Event::Pause),
            Op::Resume => self.send_twice(Event::Resume),
            Op::Pass(millis) => {
                self.advance_clock(millis);
                self.send(Event::Due)
            }
            Op::PassSilently(millis) => {
                self.advance_clock(millis);
                Ok(())
            }
            Op::OutdatedEvents(pick) => self.send_outdated_events(pick),
            Op::RetryFailed => self.send_twice(Event::RetryFailed),
            Op::Complete(complete) => self.send_twice(Event::Complete(complete)),
            Op::Stop => self.send_twice(Event::Stop),
            Op::Hurry => self.send_twice(Event::Hurry),
        }
    }

    fn send(&mut self, event: Event) -> Result<(), String> {
        self.model.send(event).map(drop)
    }

    /// Sends an event twice. The second one must have no effect.
    fn send_twice(&mut self, event: Event) -> Result<(), String> {
        self.send(event.clone())?;
        let count = self.model.send(event.clone())?;
        ensure!(count == 0, "{event:?} is not idempotent: {count} commands");
        Ok(())
    }

    fn send_equal_graph(&mut self) -> Result<(), String> {
        self.send(Event::Due)?;
        if self.model.graph.is_none() {
            return Ok(());
        }
        let count = self.model.send(Event::Graph(self.plan.graph()))?;
        ensure!(count == 0, "an equal graph gave {count} commands");
        Ok(())
    }

    fn advance_clock(&mut self, millis: u64) {
        self.model.now = self.model.now.after(Duration::from_millis(millis));
    }

    fn pick(&self, pick: usize) -> Option<super::super::VertexId> {
        let vertices = self.model.vertices();
        vertices.get(pick % vertices.len().max(1)).map(|(vertex, _)| vertex.clone())
    }

    /// Picks a vertex that has no active watch, and reports to the engine that the watch is set up.
    ///
    /// If all watches are active, this function sometimes repeats that report for one vertex. A
    /// real agent does the same after it has replaced a watch.
    fn arm(&mut self, pick: usize) -> Result<(), String> {
        let vertices = self.model.vertices();
        let unarmed: Vec<_> = vertices.iter().filter(|(_, armed)| !armed).collect();
        match unarmed.get(pick % unarmed.len().max(1)) {
            Some((vertex, _)) => self.send(Event::Watching { vertex: vertex.clone(), error: None }),
            None if pick.is_multiple_of(5) => self.watching(pick, None),
            None => Ok(()),
        }
    }

    fn watching(&mut self, pick: usize, error: Option<String>) -> Result<(), String> {
        match self.pick(pick) {
            Some(vertex) => self.send(Event::Watching { vertex, error }),
            None => Ok(()),
        }
    }

    fn finish(&mut self, pick: usize, end: End) -> Result<(), String> {
        let open_runs = &self.model.open_runs;
        let Some(open_run) = open_runs.get(pick % open_runs.len().max(1)) else { return Ok(()) };
        let (vertex, run) = (open_run.vertex.clone(), open_run.run);
        let result = match end {
            End::Unchanged => Ok(Outcome::Unchanged),
            End::Changed => Ok(Outcome::Changed("made right".into())),
            End::WouldChange => Ok(Outcome::WouldChange("would be made right".into())),
            End::Failed => Err("out of order".into()),
        };
        let sent = match pick / 16 % 4 {
            0 => Fields::new(),
            number => sent(number as i64 % 2),
        };
        self.send(Event::Finished { vertex, run, result, sent })
    }

    /// Sends events that refer to a removed vertex or to an unknown run. These events must have no
    /// effect.
    fn send_outdated_events(&mut self, pick: usize) -> Result<(), String> {
        self.send(Event::Due)?;
        let here = self.model.vertices();
        let gone = self.model.ever.iter().filter(|old| !here.iter().any(|(now, _)| now == *old));
        let gone: Vec<_> = gone.cloned().collect();
        let mut events: Vec<Event> = Vec::new();
        if let Some(vertex) = gone.get(pick % gone.len().max(1)).cloned() {
            events.push(Event::Touched(vertex.clone()));
            events.push(Event::Watching { vertex: vertex.clone(), error: None });
            let (result, sent) = (Err("old".into()), Fields::new());
            events.push(Event::Finished { vertex, run: RunId(0), result, sent });
        }
        if let Some(vertex) = self.pick(pick) {
            let result = Ok(Outcome::Changed("never asked for".into()));
            let (run, sent) = (RunId(u64::MAX), sent(7));
            events.push(Event::Finished { vertex, run, result, sent });
        }
        for event in events {
            let text = format!("{event:?}");
            let count = self.model.send(event)?;
            ensure!(count == 0, "{text} gave {count} commands");
        }
        Ok(())
    }

    /// Simulates the agent until the engine converges. Activates every watch and finishes every
    /// run. The parameter `end` selects the result of these runs.
    ///
    /// If a vertex uses `poll`, the engine may never report convergence. The function then returns
    /// as soon as the engine has only routine checks left, such as polls.
    fn settle(&mut self, end: End) -> Result<(), String> {
        self.send(Event::Complete(true))?;
        for _ in 0..10_000 {
            let unarmed = self.model.vertices().iter().any(|(_, armed)| !armed);
            let polls = self.model.vertices.values().any(|life| life.poll.is_some());
            if !self.model.open_runs.is_empty() || unarmed {
                self.arm(1)?;
                self.finish(0, end)?;
            } else if self.model.converged || polls && self.model.is_quiet() {
                return Ok(());
            } else {
                let wake = self.model.wake.ok_or("not converged, but no wake-up requested")?;
                self.model.now = self.model.now.max(wake);
                self.send(Event::Due)?;
            }
        }
        Err("the engine never converges".into())
    }

    /// Runs the final checks of a test case. First, the test makes all remaining runs fail. Then it
    /// triggers every resource and lets the runs succeed. The engine must converge both times.
    /// Finally the engine is stopped, and must report the stop exactly once.
    fn finish_schedule(&mut self) -> Result<(), String> {
        if !self.model.stopping && self.model.graph.is_some() {
            self.send(Event::Resume)?;
            for end in [End::Failed, End::Unchanged] {
                self.settle(end)?;
                for (vertex, _) in self.model.vertices() {
                    self.send(Event::Touched(vertex))?;
                }
            }
            self.settle(End::Unchanged)?;
            self.model.check_events()?;
            ensure!(self.model.engine.summary().is_clean(), "a failure remains after good runs");
        }
        self.send(Event::Stop)?;
        for _ in 0..self.model.open_runs.len() {
            self.finish(0, End::Failed)?;
        }
        ensure!(self.model.stops == 1, "stopped {} times", self.model.stops);
        Ok(())
    }
}

/// Runs the steps of one test case. If a step fails, the error says which step it was.
fn play(ops: &[Op]) -> Result<(), String> {
    let mut trial = Schedule { model: Model::new(), plan: Plan::default() };
    for (step, op) in ops.iter().enumerate() {
        trial.apply(*op).map_err(|error| format!("step {step}, {op:?}: {error}"))?;
    }
    trial.finish_schedule().map_err(|error| format!("at the end: {error}"))
}

/// Generates the steps of a test case from a seed. A quarter of the cases stop the engine at a
/// random step. Half of those cases also send `Hurry`, which cancels all runs.
fn schedule(seed: u64) -> Vec<Op> {
    let mut dice = Dice::new(seed);
    let mut ops = vec![Op::Graph(dice.roll())];
    ops.extend((0..STEPS).map(|_| op(&mut dice)));
    if dice.index(4) == 0 {
        ops.insert(dice.index(STEPS) + 1, Op::Stop);
        if dice.index(2) == 0 {
            ops.insert(dice.index(STEPS) + 1, Op::Hurry);
        }
    }
    ops
}

/// Prints the seed if a step panics.
struct SeedOnPanic(u64);

impl Drop for SeedOnPanic {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("seed {}", self.0);
        }
    }
}

/// The random seeds to test, one for each test case. `QUORATE_SCHEDULES=N` tests N seeds, and
/// `QUORATE_SCHEDULE=N` tests only seed N.
fn schedules() -> std::ops::Range<u64> {
    let asked = |name| {
        let text = std::env::var(name).ok()?;
        Some(text.parse::<u64>().unwrap_or_else(|_| panic!("{name}: {text} is not a number")))
    };
    match asked("QUORATE_SCHEDULE") {
        Some(seed) => seed..seed + 1,
        None => dice::shifted(0..asked("QUORATE_SCHEDULES").unwrap_or(100)),
    }
}

/// Compares the engine with the model on random combinations of locks, timeouts, rate limits,
/// retries and sent values.
// tier: repeat with QUORATE_SCHEDULES=1000
#[test]
fn random_schedules_match_the_model() {
    for seed in schedules() {
        let _named = SeedOnPanic(seed);
        if let Err(error) = play(&schedule(seed)) {
            panic!("{error}");
        }
    }
}

fn any_op() -> impl Strategy<Value = Op> {
    let rare = prop_oneof![20 => Just(None), 1 => Just(Some(Op::Stop)), 1 => Just(Some(Op::Hurry))];
    (any::<u64>(), rare).prop_map(|(seed, rare)| rare.unwrap_or_else(|| op(&mut Dice::new(seed))))
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(100))]

    #[test]
    fn arbitrary_schedules_match_the_model(
        first in any::<u64>(),
        rest in proptest::collection::vec(any_op(), 0..60),
    ) {
        let ops: Vec<Op> = std::iter::once(Op::Graph(first)).chain(rest).collect();
        let found = play(&ops);
        prop_assert!(found.is_ok(), "{}", found.unwrap_err());
    }
}
