//! The time, the machines and the store of one simulation.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{Arguments, Write as _};
use std::time::Duration;

use dice::Dice;
use quorate::ident::{HostName, ResourceId};
use quorate_agent::desired::StateFile;
use quorate_exchange::deploys::RunningDeploy;
use tokio::runtime::{Builder, Runtime};

use super::deploys::Deployer;
use super::host::{Host, HostEvent, Process};
use super::promise::{History, Ledger};
use super::services::Loaded;
use super::sites::Edition;
use super::store::SharedStore;

pub(crate) const HOSTS_MAX: usize = 3;
/// No fault begins after this time.
pub(crate) const FAULTS_END: Duration = Duration::from_secs(200);
/// By then, all faults, leases and timers have ended.
const SIMULATION_END: Duration = Duration::from_secs(400);

pub(crate) enum Happening {
    /// An event for the process with this number. It is dropped if that process has ended.
    Event(u64, HostEvent),
    Start,
    Fault,
    /// The operator replaces the files that a host rejects.
    Correction,
    /// A cut or a stall may have ended.
    Reconnect,
    /// The operator's command may have something to do.
    Deployer,
}

/// Why a step has ended early.
pub(crate) enum Stop {
    Crash,
    Violation(String),
}

pub(crate) type Step = Result<(), Stop>;

/// All of a host that outlasts its agent.
pub(crate) struct Machine {
    pub(crate) index: usize,
    pub(crate) name: HostName,
    pub(crate) role: &'static str,
    /// Whether it has the label that the rules for `/in/` and `/pool` select.
    pub(crate) is_in_zone: bool,
    /// The graph file. `None` if the host follows the deploys.
    pub(crate) file: Option<Edition>,
    pub(crate) collects: bool,
    /// The content of each managed file. The path of a directory ends with a slash.
    pub(crate) disk: BTreeMap<String, String>,
    /// The same at the last sync. A power loss can bring it back.
    pub(crate) synced: BTreeMap<String, String>,
    pub(crate) loaded: Loaded,
    pub(crate) state: StateDirectory,
    pub(crate) starts: u64,
    pub(crate) unreachable_until: Duration,
    pub(crate) history: History,
}

#[derive(Default)]
pub(crate) struct StateDirectory {
    pub(crate) files: BTreeMap<StateFile, Vec<u8>>,
    pub(crate) exports: Vec<u8>,
    pub(crate) labels: Vec<u8>,
    pub(crate) deploy: Option<RunningDeploy>,
    pub(crate) abandoned: Vec<RunningDeploy>,
    /// The sender and the target of each owed refresh.
    pub(crate) refreshes: BTreeSet<(ResourceId, ResourceId)>,
}

/// What all hosts share.
pub(crate) struct World {
    pub(crate) dice: Dice,
    pub(crate) now: Duration,
    pub(crate) store: SharedStore,
    pub(crate) stalled_until: Duration,
    pub(crate) deployer: Deployer,
    pub(crate) ledger: Ledger,
    /// Gives the publishers a paused clock. It runs no task.
    pub(crate) runtime: Runtime,
    pub(crate) epoch: tokio::time::Instant,
    /// The happenings with their hosts, by their time and a serial number.
    agenda: BTreeMap<(Duration, u64), (usize, Happening)>,
    planned: u64,
    trace: Option<String>,
}

impl World {
    pub(crate) fn plan(&mut self, at: Duration, host: usize, happening: Happening) {
        self.planned += 1;
        self.agenda.insert((at.max(self.now), self.planned), (host, happening));
    }

    /// A random time in the next `millis` milliseconds.
    pub(crate) fn within(&mut self, millis: u64) -> Duration {
        self.now + Duration::from_millis(self.dice.below(millis))
    }

    /// True in one of `count` cases, until the faults end.
    pub(crate) fn is_unlucky(&mut self, count: u64) -> bool {
        self.now < FAULTS_END && self.dice.one_in(count)
    }

    pub(crate) fn note(&mut self, host: usize, text: Arguments<'_>) {
        if let Some(trace) = &mut self.trace {
            writeln!(trace, "{:.3?} h{host} {text}", self.now).expect("a string has room");
        }
    }
}

pub(crate) struct Simulation {
    pub(crate) world: World,
    pub(crate) machines: Vec<Machine>,
    pub(crate) processes: Vec<Option<Process>>,
}

/// Runs one seed, and returns the first violation. Adds a line for each step to `trace`.
pub(crate) fn simulate(seed: u64, trace: &mut Option<String>) -> Result<(), String> {
    let mut simulation = Simulation::new(seed, trace.take());
    let result = simulation.run();
    *trace = simulation.world.trace;
    match result {
        Err(Stop::Violation(text)) => Err(format!("at {:.3?}, {text}", simulation.world.now)),
        Ok(()) | Err(Stop::Crash) => Ok(()),
    }
}

impl Simulation {
    fn new(seed: u64, trace: Option<String>) -> Self {
        let runtime = Builder::new_current_thread().enable_time().start_paused(true).build();
        let runtime = runtime.expect("a runtime without threads");
        let mut world = World {
            dice: Dice::new(seed),
            now: Duration::ZERO,
            store: SharedStore::default(),
            stalled_until: Duration::ZERO,
            deployer: Deployer::default(),
            ledger: Ledger::default(),
            epoch: runtime.block_on(async { tokio::time::Instant::now() }),
            runtime,
            agenda: BTreeMap::new(),
            planned: 0,
            trace,
        };
        world.store_first_deploy();

        let mut machines = Vec::new();
        for index in 0..HOSTS_MAX - 1 + usize::from(world.dice.one_in(4)) {
            let has_file = world.dice.one_in(2);
            let machine = Machine {
                index,
                name: HostName::parse(&format!("h{index}")).expect("a valid name"),
                role: "a",
                is_in_zone: true,
                file: has_file.then_some(Edition::FIRST),
                collects: index == 0 || !has_file || world.dice.one_in(2),
                disk: BTreeMap::new(),
                synced: BTreeMap::new(),
                loaded: Loaded::new(),
                state: StateDirectory {
                    deploy: Some(Edition::FIRST.deploy()),
                    ..Default::default()
                },
                starts: 0,
                unreachable_until: Duration::ZERO,
                history: History::default(),
            };
            world.store_label(&machine);
            world.deployer.hosts.push(machine.name.clone());
            let start = world.within(5_000);
            world.plan(start, index, Happening::Start);
            for _ in 0..4 {
                let at = world.within(FAULTS_END.as_millis() as u64);
                world.plan(at, index, Happening::Fault);
            }
            world.plan(SIMULATION_END - Duration::from_secs(90), index, Happening::Correction);
            machines.push(machine);
        }
        Simulation { world, processes: machines.iter().map(|_| None).collect(), machines }
    }

    fn run(&mut self) -> Step {
        while let Some(((time, _), (index, happening))) = self.world.agenda.pop_first()
            && time < SIMULATION_END
        {
            self.world.now = time;
            self.world.store.lock().now = time;
            if time >= self.world.stalled_until {
                self.world.store.lock().expire();
            }
            self.spread_news()?;
            match self.happen(index, happening) {
                Err(Stop::Crash) => self.crash(index),
                step => step?,
            }
            self.spread_news()?;
            self.on_host(index, |host| host.check())?;
        }
        for index in 0..self.machines.len() {
            assert!(self.processes[index].is_some(), "each agent starts again");
            self.on_host(index, |host| host.check_end())?;
        }
        Ok(())
    }

    /// Does nothing while the host has no agent.
    pub(crate) fn on_host(
        &mut self,
        index: usize,
        act: impl FnOnce(&mut Host<'_>) -> Step,
    ) -> Step {
        let Some(process) = &mut self.processes[index] else { return Ok(()) };
        act(&mut Host { world: &mut self.world, machine: &mut self.machines[index], process })
    }

    fn happen(&mut self, index: usize, happening: Happening) -> Step {
        match happening {
            Happening::Event(start, _) if start != self.machines[index].starts => Ok(()),
            Happening::Event(_, event) => self.on_host(index, |host| host.handle(event)),
            Happening::Reconnect => self.on_host(index, |host| host.handle(HostEvent::Connect)),
            Happening::Fault => self.fault(index),
            Happening::Correction => self.correct(index),
            Happening::Deployer => self.world.run_deployer(),
            Happening::Start => {
                self.world.note(index, format_args!("starts"));
                self.processes[index] = Some(Process::new(&self.world, &mut self.machines[index]));
                self.on_host(index, |host| host.start())
            }
        }
    }

    fn spread_news(&mut self) -> Step {
        let news = std::mem::take(&mut self.world.store.lock().news);
        for batch in news {
            self.record(&batch)?;
            self.world.tell_deployer(&batch);
            for index in 0..self.machines.len() {
                self.on_host(index, |host| {
                    host.send_changes(&batch);
                    Ok(())
                })?;
            }
        }
        Ok(())
    }
}
