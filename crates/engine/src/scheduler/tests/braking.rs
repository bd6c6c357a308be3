//! Simulates a machine around the engine and its brake: loops, busy inputs and other programs.
//!
//! `conf` keeps a file, `check` tests it, and `reload` loads it. Each test runs with many seeds,
//! which choose how long the steps take.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use dice::Dice;

use super::super::brake::{Brake, End, Nature, Reach};
use super::super::{Command, Engine, Event, Options, RunId, Timestamp, VertexId};
use super::test_engine::{graph, id};
use quorate_base::spec::Fields;
use quorate_kinds::kind::{Outcome, Watch};

const SEEDS: std::ops::Range<u64> = 0..24;
const CHAIN: &str = "conf check reload conf>>check check>>reload";

/// Who else writes to the file.
#[derive(Clone, Copy)]
enum Writer {
    Nobody,
    /// The service, this long after each reload.
    Service(u64),
    /// The resource `line`.
    Line,
    /// A program, at this interval.
    Periodic(u64),
    /// A program, this long after each repair.
    Reactive(u64),
}

enum Happening {
    Write,
    Notify(&'static str),
    Ends { vertex: VertexId, run: RunId, acts: bool, may_act: bool },
}

struct Machine {
    engine: Engine,
    brake: Brake,
    /// In milliseconds, as all times here.
    now: u64,
    future: BTreeMap<(u64, usize), Happening>,
    planned: usize,
    vertices: BTreeMap<String, VertexId>,
    durations: BTreeMap<&'static str, u64>,
    writer: Writer,
    /// Whether the file is the source of `conf`, and not what `conf` manages.
    is_input: bool,
    is_wrong: bool,
    writes: u64,
    /// When each resource has acted.
    acts: BTreeMap<String, Vec<u64>>,
}

impl Machine {
    fn new(seed: u64, text: &str, writer: Writer) -> Machine {
        let mut dice = Dice::new(seed);
        let mut pick = |all: &[u64]| all[dice.index(all.len())];
        let durations = [
            ("conf", pick(&[1, 20])),
            ("line", pick(&[1, 20])),
            ("check", pick(&[1, 300, 1_500])),
            ("reload", pick(&[5, 700, 3_000])),
        ];
        let mut machine = Machine {
            engine: Engine::new(Options::default()),
            brake: Brake::default(),
            now: 0,
            future: BTreeMap::new(),
            planned: 0,
            vertices: BTreeMap::new(),
            durations: durations.into(),
            writer,
            is_input: false,
            is_wrong: true,
            writes: 0,
            acts: BTreeMap::new(),
        };
        machine.feed(Event::Graph(Arc::new(graph(text))));
        if let Writer::Periodic(every) = writer {
            machine.plan(every, Happening::Write);
        }
        machine
    }

    fn time(&self) -> Timestamp {
        Timestamp(Duration::from_millis(self.now))
    }

    fn plan(&mut self, wait: u64, happening: Happening) {
        self.planned += 1;
        self.future.insert((self.now + wait, self.planned), happening);
    }

    fn feed(&mut self, event: Event) {
        for command in self.engine.step(self.time(), event) {
            match command {
                Command::Watch(vertex) => {
                    self.vertices.insert(vertex.resource.name().to_owned(), vertex.clone());
                    self.feed(Event::Watching { vertex, error: None });
                }
                Command::Run { vertex, run, refresh, .. } => self.start(vertex, run, refresh),
                _ => {}
            }
        }
    }

    fn start(&mut self, vertex: VertexId, run: RunId, refresh: bool) {
        let (id, now, writes) = (&vertex.resource, self.time(), self.writes);
        let (reach, acts) = match id.name() {
            "conf" => (Reach::Path("/conf".into()), self.is_wrong),
            "line" => (Reach::Path("/conf".into()), !self.is_wrong),
            _ => (Reach::Anywhere, refresh),
        };
        let wakes_itself = reach == Reach::Anywhere;
        let nature = || Nature { reach, wakes_itself, watches_code: false };
        let senders = self.engine.notifiers_of(id);
        let start = self.brake.begin(now, (id, refresh), senders, nature, |_| writes);
        let wait = u64::try_from(start.delay.as_millis()).unwrap() + self.durations[id.name()];
        self.plan(wait, Happening::Ends { vertex, run, acts, may_act: !start.only_checks });
    }

    fn write(&mut self, is_wrong: bool) {
        (self.is_wrong, self.writes) = (is_wrong, self.writes + 1);
        self.plan(1, Happening::Notify("conf"));
        self.plan(1, Happening::Notify("line"));
    }

    fn act(&mut self, name: &str) -> End {
        self.acts.entry(name.to_owned()).or_default().push(self.now);
        match (name, self.writer) {
            ("conf", Writer::Reactive(lag)) | ("reload", Writer::Service(lag)) => {
                self.plan(lag, Happening::Write);
            }
            _ => {}
        }
        match name {
            "conf" | "line" => self.write(name == "line"),
            _ => return End::Changed,
        }
        if self.is_input { End::Changed } else { End::Repaired }
    }

    fn take(&mut self, happening: Happening) {
        match happening {
            Happening::Write if matches!(self.writer, Writer::Nobody) => {}
            Happening::Write => {
                self.write(true);
                if let Writer::Periodic(every) = self.writer {
                    self.plan(every, Happening::Write);
                }
            }
            Happening::Notify(name) => {
                let Some(vertex) = self.vertices.get(name).cloned() else { return };
                let watch = Watch::Path { path: Path::new("/conf").into(), children: false };
                if self.brake.admits(self.time(), &vertex, || vec![watch]) {
                    self.feed(Event::Touched(vertex));
                }
            }
            Happening::Ends { vertex, run, acts, may_act } => {
                let (end, outcome) = match (acts, may_act) {
                    (false, _) => (End::Unchanged, Outcome::Unchanged),
                    (true, false) => (End::Differs, Outcome::WouldChange(String::new())),
                    (true, true) => {
                        (self.act(vertex.resource.name()), Outcome::Changed(String::new()))
                    }
                };
                let writes = self.writes;
                self.brake.end(self.time(), &vertex, end, |_| writes);
                self.feed(Event::Finished {
                    vertex,
                    run,
                    result: Ok(outcome),
                    sent: Fields::new(),
                });
            }
        }
    }

    fn pass(&mut self, seconds: u64) {
        let end = self.now + seconds * 1_000;
        loop {
            for vertex in self.brake.release(self.time()) {
                self.feed(Event::Touched(vertex));
            }
            let due = self.brake.next_due().map(|due| u64::try_from(due.0.as_millis()).unwrap());
            let next = self.future.keys().next().map(|(at, _)| *at);
            let Some(at) = due.into_iter().chain(next).min().filter(|at| *at <= end) else { break };
            self.now = self.now.max(at);
            if next == Some(at) {
                let (_, happening) = self.future.pop_first().unwrap();
                self.take(happening);
            }
        }
        self.now = end;
    }

    fn count(&self, name: &str) -> usize {
        self.acts.get(name).map_or(0, Vec::len)
    }

    /// The longest time in which a resource has not acted.
    fn longest_gap(&self, name: &str) -> u64 {
        let times: Vec<u64> = [&[0], &self.acts[name][..], &[self.now]].concat();
        times.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap()
    }

    fn loops(&self) -> Vec<String> {
        let members = self.vertices.values().filter_map(|vertex| self.brake.loop_of(vertex));
        members.map(|all| all.iter().map(|it| it.name()).collect::<Vec<_>>().join(" ")).collect()
    }

    /// Ends the other program, and checks that its last change has had all its effects.
    fn settles(&mut self, seed: u64) {
        self.writer = Writer::Nobody;
        self.pass(60);
        assert!(!self.is_wrong && self.loops().is_empty(), "seed {seed}");
        assert!(self.acts["reload"].last() > self.acts["conf"].last(), "seed {seed}");
    }
}

#[test]
fn loop_stops_after_a_few_rounds_however_slow_it_is() {
    for seed in SEEDS {
        let lag = [0, 50, 1_500, 5_000, 40_000][seed as usize % 5];
        let mut machine = Machine::new(seed, CHAIN, Writer::Service(lag));
        machine.pass(3_600);
        assert!(machine.count("reload") <= 8, "seed {seed}: {:?}", machine.acts);
        assert_eq!(machine.loops(), ["check conf reload"], "seed {seed}");

        machine.writer = Writer::Nobody;
        machine.brake.forget(machine.time(), &id("reload"));
        machine.settles(seed);
    }
}

#[test]
fn two_resources_stop_undoing_each_other() {
    for seed in SEEDS {
        let mut machine = Machine::new(seed, &format!("{CHAIN} line"), Writer::Line);
        machine.pass(3_600);
        assert!(machine.count("conf") <= 8, "seed {seed}: {:?}", machine.acts);
        assert!(machine.loops().concat().contains("line"), "seed {seed}");
    }
}

#[test]
fn busy_input_is_combined_and_its_refresh_keeps_running() {
    for seed in SEEDS {
        let every = [9, 70, 500, 3_000, 7_000][seed as usize % 5];
        let mut machine = Machine::new(seed, CHAIN, Writer::Periodic(every));
        machine.is_input = true;
        machine.pass(300);
        assert!(machine.longest_gap("reload") <= 15_000, "seed {seed}: {:?}", machine.acts);
        assert!(machine.count("reload") <= 650, "seed {seed}: {}", machine.count("reload"));
        machine.settles(seed);
    }
}

#[test]
fn repairs_against_another_program_slow_down_but_go_on() {
    let writers = [9, 70, 1_000, 3_000, 7_000].map(Writer::Periodic);
    let writers = [&writers[..], &[2, 100, 900].map(Writer::Reactive)].concat();
    for seed in SEEDS {
        let mut machine = Machine::new(seed, CHAIN, writers[seed as usize % writers.len()]);
        machine.pass(300);
        assert!(machine.longest_gap("conf") <= 15_000, "seed {seed}: {:?}", machine.acts);
        assert!(machine.count("conf") <= 450, "seed {seed}: {}", machine.count("conf"));
        assert!(machine.brake.fight_of(machine.time(), &id("conf")).is_some(), "seed {seed}");
        machine.settles(seed);
    }
}
