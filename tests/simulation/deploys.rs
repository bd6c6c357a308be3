//! The operator's deploys and rollbacks. Each command is the real [`RolloutMachine`], which judges
//! the hosts by their reports. A command can be killed between any two effects, and be repeated.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use quorate::ident::HostName;
use quorate_base::store::{Batch, LeaseId, Op, Txn};
use quorate_exchange::deploys::progress::{KnownHost, KnownHosts};
use quorate_exchange::deploys::{self, DeployRecord, Deploys};
use quorate_exchange::exports::acks::deployer_prefix;
use quorate_exchange::exports::convergence::ConvergenceRecord;
use quorate_exchange::exports::records::keys::{self, Key};
use quorate_exchange::exports::roster::{export_prefixes, roster_of};
use quorate_fleet::rollout::steps::{Changes, Step as RolloutStep};
use quorate_fleet::rollout::{
    CheckRequest, DeployRequest, RollbackRequest, RolloutCluster, RolloutEffect, RolloutEvent,
    RolloutGoal, RolloutMachine, RolloutPrediction, RolloutSettings,
};

use super::sites::{Edition, Flaw};
use super::store::key_of;
use super::world::{FAULTS_END, Happening, Step, Stop, World};

/// The value of `--wait`.
const WAIT: Duration = Duration::from_secs(10);
/// All waits of one command together are shorter.
const COMMAND_LIMIT: Duration = Duration::from_secs(150);
const STEPS: [&[RolloutStep]; 4] = [
    &[],
    &[],
    &[RolloutStep::Count(1), RolloutStep::All],
    &[RolloutStep::Count(1), RolloutStep::Count(2), RolloutStep::All],
];

/// The operator runs one command at a time, and stops it for the next one.
#[derive(Default)]
pub(crate) struct Deployer {
    /// The members of the cluster.
    pub(crate) hosts: Vec<HostName>,
    /// The records in the store.
    deploys: Deploys,
    /// The files of each deploy.
    pub(crate) editions: BTreeMap<u64, Edition>,
    /// Each host with the editions that it has run so far.
    pub(crate) tried: BTreeSet<(HostName, u64)>,
    command: Option<DeployCommand>,
}

struct DeployCommand {
    goal: RolloutGoal,
    settings: RolloutSettings,
    start: Duration,
    /// `None` until the command has read the cluster.
    machine: Option<RolloutMachine>,
    effects: VecDeque<RolloutEffect>,
    /// Whether a host or a deploy has changed since the machine last heard of them.
    has_news: bool,
    due: Duration,
}

impl DeployCommand {
    fn new(goal: RolloutGoal, settings: RolloutSettings, start: Duration) -> Self {
        let effects = VecDeque::new();
        DeployCommand { goal, settings, start, machine: None, effects, has_news: false, due: start }
    }
}

/// Only the deployer has this key and this lease, which never expires.
fn request_key() -> (String, LeaseId) {
    (deployer_prefix() + "ann", LeaseId(-1))
}

fn record_of(edition: Edition) -> DeployRecord {
    DeployRecord {
        return_after: Some(20),
        ..DeployRecord::new(&edition.deploy().sha256, 0, 1, "ann", 0)
    }
}

impl World {
    /// The newest deploy for this host. A host keeps a rolled-back deploy until its step, but only
    /// if that is the number which it is `running`.
    pub(crate) fn deploy_for(&self, host: &HostName, running: u64) -> Edition {
        let is_own =
            |record: &DeployRecord| record.is_for(host) && !record.is_rolled_back_for(host);
        let newest_first = self.deployer.deploys.iter().rev();
        let mut own = newest_first.filter(|(_, record)| is_own(record)).peekable();
        let active = own.next_if(|(id, _)| *id == running);
        let active = active.or_else(|| own.find(|(_, record)| record.rolled_back.is_none()));
        self.deployer.editions[&active.expect("the first deploy is never rolled back").0]
    }

    /// The hosts have this deploy before the simulation begins.
    pub(crate) fn store_first_deploy(&mut self) {
        self.deployer.editions.insert(Edition::FIRST.number, Edition::FIRST);
        self.store_records(vec![(Edition::FIRST.number, record_of(Edition::FIRST))]);
    }

    pub(crate) fn deploy(&mut self, flaw: Flaw) {
        let edition = Edition { number: self.deployer.deploys.next_id([]), flaw };
        self.deployer.editions.insert(edition.number, edition);
        self.begin_command(RolloutGoal::Deploy(Box::new(DeployRequest::new(record_of(edition)))));
    }

    pub(crate) fn roll_back(&mut self) {
        let deploys = &self.deployer.deploys;
        let newest = deploys.newest().map(|(id, _)| id);
        let from = newest.max(deploys.unfinished_rollback(&self.known_hosts()));
        if from > Some(Edition::FIRST.number) {
            self.begin_command(RolloutGoal::Rollback(RollbackRequest {
                from,
                ..Default::default()
            }));
        }
    }

    fn begin_command(&mut self, goal: RolloutGoal) {
        self.stop_command();
        // A correction must reach all hosts, whatever they report.
        let steps = if self.now < FAULTS_END { STEPS[self.dice.index(STEPS.len())] } else { &[] };
        let settings = RolloutSettings {
            by: "ann".to_owned(),
            steps: steps.to_vec(),
            wait: WAIT,
            quiet_time: WAIT,
            ..RolloutSettings::default()
        };
        self.deployer.command = Some(DeployCommand::new(goal, settings, self.now));
        self.plan(self.now, 0, Happening::Deployer);
    }

    pub(crate) fn stop_command(&mut self) {
        self.deployer.command = None;
        self.withdraw_request();
    }

    /// Stands for the command's watches.
    pub(crate) fn tell_deployer(&mut self, batch: &Batch) {
        let prefixes = [keys::convergence_prefix(), keys::presence_prefix()];
        let is_watched = |key: &str| prefixes.iter().any(|prefix| key.starts_with(prefix));
        if let Some(command) = &mut self.deployer.command
            && batch.changes.iter().map(key_of).any(is_watched)
        {
            command.has_news = true;
            self.wake_deployer();
        }
    }

    fn wake_deployer(&mut self) {
        let at = self.within(20);
        self.plan(at, 0, Happening::Deployer);
    }

    fn is_stalled(&self) -> bool {
        self.now < self.stalled_until
    }

    /// Carries out the command's next effect, or else tells it what has happened.
    pub(crate) fn run_deployer(&mut self) -> Step {
        let begun = self.deployer.command.take_if(|command| command.start <= self.now);
        let Some(mut command) = begun else { return Ok(()) };
        if self.now > command.start + COMMAND_LIMIT {
            return Err(Stop::Violation("a deploy command does not end".to_owned()));
        }

        let event = match command.effects.pop_front() {
            Some(RolloutEffect::Finish(result)) => {
                let end = format!("{result:?}");
                self.note(0, format_args!("command ends: {end:.100}"));
                return Ok(());
            }
            Some(_) if self.is_unlucky(60) => {
                self.kill(command);
                return Ok(());
            }
            Some(effect) => self.carry_out(effect, &mut command)?,
            None if command.machine.is_none() => {
                let machine = RolloutMachine::new(command.goal.clone(), command.settings.clone());
                command.machine = Some(machine);
                Some(RolloutEvent::Cluster(self.cluster()))
            }
            None if command.has_news && !self.is_stalled() => {
                command.has_news = false;
                Some(RolloutEvent::Hosts(self.known_hosts()))
            }
            None => (self.now >= command.due).then_some(RolloutEvent::Due),
        };

        if let Some((event, machine)) = event.zip(command.machine.as_mut()) {
            command.effects.extend(machine.step(self.now, event));
        }
        if !command.effects.is_empty() || (command.has_news && !self.is_stalled()) {
            self.wake_deployer();
        }
        self.deployer.command = Some(command);
        Ok(())
    }

    /// The operator repeats half of the killed commands.
    fn kill(&mut self, command: DeployCommand) {
        self.note(0, format_args!("command is killed"));
        self.withdraw_request();
        if self.dice.one_in(2) {
            let start = self.within(5_000);
            self.deployer.command = Some(DeployCommand::new(command.goal, command.settings, start));
            self.plan(start, 0, Happening::Deployer);
        }
    }

    fn carry_out(
        &mut self,
        effect: RolloutEffect,
        command: &mut DeployCommand,
    ) -> Result<Option<RolloutEvent>, Stop> {
        let answer = match effect {
            RolloutEffect::WakeAt(at) => {
                if command.due != at || at <= self.now {
                    self.plan(at, 0, Happening::Deployer);
                }
                command.due = at;
                return Ok(None);
            }
            RolloutEffect::Unwatch => {
                self.withdraw_request();
                return Ok(None);
            }
            RolloutEffect::Unlock
            | RolloutEffect::NoteOutcomes(_)
            | RolloutEffect::Clean
            | RolloutEffect::Report(_)
            | RolloutEffect::Finish(_) => return Ok(None),
            RolloutEffect::Confirm(seen) => RolloutEvent::Confirmed(seen),
            RolloutEffect::Watch(_) => {
                command.has_news = true;
                RolloutEvent::Watching
            }
            RolloutEffect::WatchHealth { .. } => unreachable!("no command has --healthy-for"),

            _ if self.is_stalled() => RolloutEvent::Failed("no answer".to_owned()),
            RolloutEffect::ReadCluster | RolloutEffect::Lock => {
                RolloutEvent::Cluster(self.cluster())
            }
            RolloutEffect::ReadDeploys(_) => RolloutEvent::Deploys(self.deployer.deploys.clone()),
            RolloutEffect::ReadDigest => RolloutEvent::Digest(self.cluster().digest),
            RolloutEffect::Check(request) => {
                RolloutEvent::Checked(Box::new(self.predict(&request)))
            }
            RolloutEffect::AskErrors(_) => RolloutEvent::Errors(Vec::new()),
            RolloutEffect::TryStore(_) if self.dice.one_in(4) => RolloutEvent::NeedsLock,
            RolloutEffect::TryStore(upload) | RolloutEffect::Store(upload) => {
                self.check_step(upload.id, &upload.record)?;
                self.store_records(vec![(upload.id, upload.record)]);
                RolloutEvent::Stored
            }
            RolloutEffect::StoreRecords(records) => {
                self.store_records(records);
                RolloutEvent::Stored
            }
            RolloutEffect::AskCollectors(request, _) => {
                let (key, lease) = request_key();
                let put = Op::Put { key, value: request.encode(), lease: Some(lease) };
                command.has_news = true;
                RolloutEvent::Asked(self.commit(vec![put]))
            }
        };
        Ok(Some(answer))
    }

    /// A deploy in steps reaches a further host only after all earlier ones have really run it.
    fn check_step(&self, id: u64, record: &DeployRecord) -> Step {
        let Some(earlier) = self.deployer.deploys.get(id) else { return Ok(()) };
        if record.step.is_none() || earlier.on == record.on {
            return Ok(());
        }
        for host in earlier.on.iter().flatten() {
            let name = HostName::parse(host).expect("the steps name hosts");
            if !self.deployer.tried.contains(&(name, id)) {
                return Err(Stop::Violation(format!(
                    "deploy {id} goes on, but {host} has not run it"
                )));
            }
        }
        Ok(())
    }

    fn commit(&self, then: Vec<Op>) -> i64 {
        self.store.lock().txn(Txn { when: Vec::new(), then }).revision
    }

    fn store_records(&mut self, records: Vec<(u64, DeployRecord)>) {
        let mut puts = Vec::new();
        for (id, record) in &records {
            let later = record.rolled_back.as_ref().map(|back| &back.later);
            self.note(
                0,
                format_args!("stores deploy {id} for {:?}, back but {later:?}", record.on),
            );
            puts.push(Op::Put { key: deploys::key(*id), value: record.encode(), lease: None });
        }
        self.commit(puts);
        self.deployer.deploys = self.deployer.deploys.with(records);
    }

    fn withdraw_request(&mut self) {
        let (key, _) = request_key();
        let is_stored = !self.store.lock().range(&key).entries.is_empty();
        if is_stored {
            self.commit(vec![Op::Delete { key }]);
        }
    }

    /// A host counts as online while it has the lease of its exports.
    fn known_hosts(&self) -> KnownHosts {
        let store = self.store.lock();
        let mut hosts = KnownHosts::new();
        for name in &self.deployer.hosts {
            hosts.insert(name.clone(), KnownHost::default());
        }
        for entry in store.range(&keys::convergence_prefix()).entries {
            let name = keys::convergence_of(&entry.key).expect("only hosts report");
            hosts.entry(name).or_default().record = ConvergenceRecord::decode(&entry.value);
        }
        for entry in store.range(&keys::presence_prefix()).entries {
            if let Some(Key::Presence(name)) = keys::parse(&entry.key) {
                hosts.entry(name).or_default().online = true;
            }
        }
        hosts
    }

    fn cluster(&self) -> RolloutCluster {
        let snapshots = export_prefixes().map(|prefix| self.store.lock().range(&prefix));
        let [_, publishers, ..] = &snapshots;
        let published = publishers.entries.iter().map(|entry| entry.revision).max();
        let roster = roster_of(snapshots);
        RolloutCluster {
            deploys: self.deployer.deploys.clone(),
            hosts: self.known_hosts(),
            exports: roster.exports(),
            digest: roster.digest(),
            published: published.unwrap_or_default(),
        }
    }

    /// The check finds no flaw, so that the hosts must. Each edition changes all hosts alike.
    fn predict(&self, request: &CheckRequest) -> RolloutPrediction {
        let mut prediction = RolloutPrediction::default();
        for (name, host) in &self.known_hosts() {
            let gets = request.after.of_host(name).map(|(id, _)| id);
            if host.follows() && (request.new.is_none() || gets == request.new) {
                prediction.hosts.push(name.clone());
                prediction.tries.insert(name.clone(), Changes::from(["version".to_owned()]));
            }
        }
        prediction
    }
}
