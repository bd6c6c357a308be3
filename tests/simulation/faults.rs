//! What the operator, the network and the hardware do to the hosts.

use std::time::Duration;

use quorate_base::store::host_settings::{self, HostSettings};
use quorate_exchange::exports::records::keys;

use super::host::HostEvent;
use super::sites::{Edition, Flaw};
use super::world::{Happening, Machine, Simulation, Step, Stop, World};

#[derive(Clone, Copy, Debug)]
enum Fault {
    /// An edit of the host's file, or a deploy.
    Change(Flaw),
    Rollback,
    Label,
    /// The host loses or regains the label that two rules select.
    Zone,
    /// `quorate collect accept` for the rule of `/pool`.
    Accept,
    Crash,
    /// A crash in the middle of the agent's next writes.
    CrashAtWrite,
    Cut,
    /// The store answers nobody, and afterwards ends the leases that nobody could renew.
    Stall,
    DamagedRecord,
    DeletedFile,
}

const FAULTS: [Fault; 21] = [
    Fault::Change(Flaw::None),
    Fault::Change(Flaw::None),
    Fault::Change(Flaw::None),
    Fault::Change(Flaw::Syntax),
    Fault::Change(Flaw::Duplicate),
    Fault::Change(Flaw::DuplicateForRole),
    Fault::Change(Flaw::None),
    Fault::Rollback,
    Fault::Rollback,
    Fault::Zone,
    Fault::Zone,
    Fault::Accept,
    Fault::Label,
    Fault::Label,
    Fault::Crash,
    Fault::Crash,
    Fault::CrashAtWrite,
    Fault::Cut,
    Fault::Stall,
    Fault::DamagedRecord,
    Fault::DeletedFile,
];

impl World {
    pub(crate) fn store_label(&self, machine: &Machine) {
        let mut settings = HostSettings::default();
        let zone = if machine.is_in_zone { "blue" } else { "green" };
        let labels = [("role".into(), machine.role.into()), ("zone".into(), zone.into())].into();
        settings.label(&labels, &[]).expect("the label is valid");
        self.store.lock().put(host_settings::key(&machine.name), settings.encode());
    }

    /// Half of all outages can outlast a lease.
    fn end_of_outage(&mut self) -> Duration {
        let longest = if self.dice.one_in(2) { 100_000 } else { 5_000 };
        self.within(longest)
    }
}

impl Simulation {
    pub(crate) fn fault(&mut self, index: usize) -> Step {
        let world = &mut self.world;
        // Faults come in bursts, so that one meets the effects of another.
        if world.is_unlucky(3) {
            let at = world.within(300);
            let host = world.dice.index(self.machines.len());
            world.plan(at, host, Happening::Fault);
        }

        let fault = FAULTS[world.dice.index(FAULTS.len())];
        world.note(index, format_args!("{fault:?}"));
        let machine = &mut self.machines[index];
        match fault {
            Fault::Change(flaw) => return self.change(index, flaw),
            Fault::Rollback => world.roll_back(),
            Fault::Label => {
                machine.role = if machine.role == "a" { "b" } else { "a" };
                world.store_label(machine);
            }
            Fault::Zone => {
                machine.is_in_zone = !machine.is_in_zone;
                world.store_label(machine);
                self.note_zone(index);
            }
            Fault::Accept => return self.on_host(index, |host| host.handle(HostEvent::Accept)),
            Fault::Crash => return self.on_host(index, |_| Err(Stop::Crash)),
            Fault::CrashAtWrite => {
                if let Some(process) = &mut self.processes[index] {
                    process.is_doomed = true;
                }
            }
            Fault::Cut => {
                let end = world.end_of_outage();
                self.note_own_outage(index, end);
                return self.disconnect(index, end);
            }
            Fault::Stall => {
                let end = world.end_of_outage();
                world.stalled_until = world.stalled_until.max(end);
                for index in 0..self.machines.len() {
                    let delay = Duration::from_millis(self.world.dice.below(2_000));
                    self.disconnect(index, end + delay)?;
                }
            }
            Fault::DamagedRecord => {
                let mut store = world.store.lock();
                let records = store.range(&keys::records_prefix()).entries;
                if let Some(record) = world.dice.pick(&records) {
                    store.put(record.key.clone(), b"{".to_vec());
                }
            }
            Fault::DeletedFile => {
                let chosen = world.dice.index(machine.disk.len());
                if let Some(path) = machine.disk.keys().nth(chosen).cloned() {
                    machine.disk.retain(|other, _| !other.starts_with(&path));
                    machine.loaded.retain(|service, _| !path.starts_with(service));
                    return self.on_host(index, |host| host.handle(HostEvent::Changed(path)));
                }
            }
        }
        Ok(())
    }

    fn change(&mut self, index: usize, flaw: Flaw) -> Step {
        let Some(file) = &mut self.machines[index].file else {
            self.world.deploy(flaw);
            return Ok(());
        };
        *file = Edition { number: file.number + 1, flaw };
        self.on_host(index, |host| host.handle(HostEvent::Edited))
    }

    pub(crate) fn correct(&mut self, index: usize) -> Step {
        // A command from the time of the faults must not change the deploys after the correction.
        if index == 0 {
            self.world.stop_command();
        }
        if self.machines[index].can_run_newest(&self.world) {
            return Ok(());
        }
        self.world.note(index, format_args!("gets a correction"));
        self.change(index, Flaw::None)
    }

    fn disconnect(&mut self, index: usize, end: Duration) -> Step {
        let machine = &mut self.machines[index];
        machine.unreachable_until = machine.unreachable_until.max(end);
        self.world.plan(end, index, Happening::Reconnect);
        self.on_host(index, |host| host.handle(HostEvent::Connect))
    }

    /// Ends an agent. In a power loss, each managed file can also lose its unsynced changes.
    pub(crate) fn crash(&mut self, index: usize) {
        self.processes[index] = None;
        let world = &mut self.world;
        let Machine { disk, synced, loaded, .. } = &mut self.machines[index];
        let loses_power = world.dice.one_in(2);
        if loses_power {
            loaded.clear();
            disk.retain(|path, _| path.ends_with('/') || world.dice.one_in(2));
            for (path, content) in synced.iter() {
                disk.entry(path.clone()).or_insert_with(|| content.clone());
            }
        }
        world.note(index, format_args!("crashes; power loss: {loses_power}"));

        let restart = world.end_of_outage();
        world.plan(restart, index, Happening::Start);
        self.note_own_outage(index, restart);
    }
}
