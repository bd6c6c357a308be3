//! Carries out the steps of a plan on the hosts, and waits for their effects.

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::bail;
use dice::Dice;
use etcd_client::LeaseStatus;

use super::fleet::Fleet;
use super::goals::shortfalls;
use super::plan::{Outage, Plan, Step};
use super::recorder::Recorder;
use super::timeline::{Event, Goal, Layout};
use crate::chaos::recipes::{Recipe, SHORT_LIFETIME};
use crate::processes::member::Member;

/// Time limit for the store to answer, and for all files to be right, after a repair.
pub(super) const RECOVERY_LIMIT: Duration = Duration::from_secs(90);
/// Time limit for an agent to restore a deleted file.
const REPAIR_LIMIT: Duration = Duration::from_secs(30);
/// How long a dead host may stay in a list beyond its lifetime, on a busy machine.
const DEPARTURE_MARGIN: Duration = Duration::from_secs(15);
/// How long a collector may wait for hosts to register again, after an election or its own restart.
/// Their lifetime starts anew after that.
const REGISTRATION_GRACE: Duration = Duration::from_secs(20);
/// Time limit for one request to etcd.
const REQUEST_LIMIT: Duration = Duration::from_secs(2);
/// Time between two checks of the store, and between two checks for agents that have exited.
pub(super) const CHECK_INTERVAL: Duration = Duration::from_millis(200);
/// Time between two edits while a fault lasts.
const EDIT_INTERVAL: Duration = Duration::from_secs(2);
/// The number of edits just before a fault.
const EDITS_BEFORE_FAULT: usize = 3;

pub(super) struct Player {
    layout: Layout,
    fleet: Fleet,
    recorder: Arc<Recorder>,
    /// Chooses the edits.
    dice: Dice,
    /// The IDs of the leases before the last pause.
    leases: Vec<i64>,
    /// The Raft term at the start of the episode.
    term: u64,
    /// Whether an agent was started during the episode.
    has_restarted: bool,
}

impl Player {
    /// Plays all episodes. Stops after the first one that leaves a wrong file.
    pub(super) fn play(plan: &Plan, fleet: Fleet, recorder: &Arc<Recorder>) -> anyhow::Result<()> {
        let mut player = Player {
            layout: plan.layout.clone(),
            fleet,
            recorder: recorder.clone(),
            dice: Dice::new(!plan.seed),
            leases: Vec::new(),
            term: 0,
            has_restarted: false,
        };
        player.form_cluster()?;
        for episode in &plan.episodes {
            if !player.settle()? {
                return Ok(());
            }
            player.term = player.current_term()?;
            player.has_restarted = false;
            episode.steps.iter().try_for_each(|step| player.take(step))?;
        }
        player.settle().map(drop)
    }

    fn form_cluster(&mut self) -> anyhow::Result<()> {
        self.fleet.start(1)?;
        self.await_store()?;
        (2..=self.layout.hosts).try_for_each(|host| self.fleet.start(host))?;
        let voters = usize::from(self.layout.voters);
        self.ask_members("all voters", |_, member| (member.voters() == voters).then_some(()))
    }

    fn take(&mut self, step: &Step) -> anyhow::Result<()> {
        match step {
            Step::Edit => (0..EDITS_BEFORE_FAULT).try_for_each(|_| self.edit())?,
            Step::Wait(time) => self.edit_for(*time)?,
            Step::Kill(hosts) => hosts.iter().for_each(|host| self.fleet.kill(*host)),
            Step::Stop(host) => self.fleet.stop(*host)?,
            Step::Start(hosts) => {
                self.has_restarted = true;
                hosts.iter().try_for_each(|host| self.fleet.start(*host))?;
            }
            Step::Pause(host) => self.fleet.pause(*host)?,
            Step::PauseLeader => {
                self.note_leases()?;
                let leader = self.ask_members("a leader", |host, it| it.leads().then_some(host))?;
                self.fleet.pause(leader)?;
            }
            Step::Resume => self.fleet.resume()?,
            Step::BeginOutage(outage) => self.begin_outage(*outage)?,
            Step::EndOutage(outage) => self.end_outage(*outage)?,
            Step::RevokeLeases => self.revoke_leases()?,
            Step::LoseStateDirectory(host) => self.fleet.lose_state_directory(*host)?,
            Step::LoseKey(host) => self.fleet.lose_key(*host)?,
            Step::DeleteFile(file) => {
                self.fleet.delete(*file)?;
                self.demand(&Goal::Repaired(*file), REPAIR_LIMIT)?;
            }
            Step::AwaitDeparture(dead) => self.await_departure(dead)?,
        }
        Ok(())
    }

    /// Changes or withdraws a random export.
    fn edit(&mut self) -> anyhow::Result<()> {
        let hosts = self.layout.all();
        let host = hosts[self.dice.index(hosts.len())];
        let recipe = Recipe::ALL[self.dice.index(Recipe::ALL.len())];
        if self.dice.one_in(4) {
            self.fleet.withdraw(host, recipe)
        } else {
            self.fleet.export(host, recipe)
        }
    }

    fn edit_for(&mut self, time: Duration) -> anyhow::Result<()> {
        let end = Instant::now() + time;
        let mut next_edit = Instant::now() + EDIT_INTERVAL;
        while let Some(left) = end.checked_duration_since(Instant::now()) {
            if Instant::now() >= next_edit {
                self.edit()?;
                next_edit += EDIT_INTERVAL;
            }
            self.fleet.supervise()?;
            std::thread::sleep(left.min(CHECK_INTERVAL));
        }
        Ok(())
    }

    fn begin_outage(&mut self, outage: Outage) -> anyhow::Result<()> {
        self.note_leases()?;
        self.recorder.record(Event::OutageBegan);
        for (voter, _) in self.fleet.members() {
            match outage {
                Outage::PausedEtcd => self.fleet.pause_etcd(voter),
                Outage::PausedVoters => self.fleet.pause(voter)?,
                Outage::KilledVoters => self.fleet.kill(voter),
            }
        }
        Ok(())
    }

    fn end_outage(&mut self, outage: Outage) -> anyhow::Result<()> {
        if outage == Outage::KilledVoters {
            self.layout.voters().into_iter().try_for_each(|voter| self.fleet.start(voter))?;
        } else {
            self.fleet.resume()?;
        }
        self.await_store()?;
        self.recorder.record(Event::OutageEnded);
        Ok(())
    }

    fn note_leases(&mut self) -> anyhow::Result<()> {
        let answer = self.ask_members("the leases", |_, member| {
            member.ask(REQUEST_LIMIT, async |etcd| etcd.leases().await).ok()
        })?;
        self.leases = answer.leases().iter().map(LeaseStatus::id).collect();
        Ok(())
    }

    fn revoke_leases(&mut self) -> anyhow::Result<()> {
        self.recorder.record(Event::LeasesRevoked);
        for id in std::mem::take(&mut self.leases) {
            self.ask_members("the end of a lease", |_, member| {
                match member.ask(REQUEST_LIMIT, async |etcd| etcd.lease_revoke(id).await) {
                    Ok(_) => Some(()),
                    Err(error) => error.to_string().contains("lease not found").then_some(()),
                }
            })?;
        }
        Ok(())
    }

    fn await_departure(&mut self, dead: &[u8]) -> anyhow::Result<()> {
        let goal = Goal::Departed(dead.to_vec());
        let is_reached = self.reaches(&goal, SHORT_LIFETIME + DEPARTURE_MARGIN)?;
        // A busy machine also causes elections that no plan contains.
        let has_grace = !is_reached && (self.has_restarted || self.current_term()? != self.term);
        self.demand(&goal, if has_grace { REGISTRATION_GRACE } else { Duration::ZERO }).map(drop)
    }

    /// Waits until all files are right. A new backend of each host proves that it has registered.
    fn settle(&mut self) -> anyhow::Result<bool> {
        for host in self.layout.all() {
            self.fleet.export(host, Recipe::Backends)?;
        }
        self.demand(&Goal::Settled, RECOVERY_LIMIT)
    }

    /// Waits for a goal, and records the end of the wait for the judge.
    fn demand(&mut self, goal: &Goal, limit: Duration) -> anyhow::Result<bool> {
        let end = Instant::now() + limit;
        loop {
            self.reaches(goal, end.saturating_duration_since(Instant::now()))?;
            let mut moments = self.recorder.moments();
            let is_reached = shortfalls(&self.layout, &moments, goal).is_empty();
            if is_reached || Instant::now() >= end {
                self.recorder.record_in(&mut moments, Event::Awaited(goal.clone()));
                return Ok(is_reached);
            }
        }
    }

    /// Waits for a goal, and returns whether it was reached in time.
    fn reaches(&mut self, goal: &Goal, limit: Duration) -> anyhow::Result<bool> {
        let end = Instant::now() + limit;
        // The check works on a copy, because the watcher of the files must never wait for it.
        let mut past = Vec::new();
        while Instant::now() < end {
            let known = past.len();
            past.extend_from_slice(&self.recorder.moments()[known..]);
            if past.len() > known && shortfalls(&self.layout, &past, goal).is_empty() {
                return Ok(true);
            }
            self.fleet.supervise()?;
            self.recorder.await_more_than(past.len(), CHECK_INTERVAL);
        }
        Ok(false)
    }

    fn await_store(&mut self) -> anyhow::Result<()> {
        self.ask_members("the store", |_, member| member.serves(REQUEST_LIMIT).then_some(()))
    }

    fn current_term(&mut self) -> anyhow::Result<u64> {
        let status = self.ask_members("the term", |_, member| {
            member.ask(REQUEST_LIMIT, async |etcd| etcd.status().await).ok()
        })?;
        Ok(status.raft_term())
    }

    /// Asks one running member after the other, until one gives an answer.
    fn ask_members<T>(
        &mut self,
        awaited: &str,
        ask: impl Fn(u8, &Member) -> Option<T>,
    ) -> anyhow::Result<T> {
        let start = Instant::now();
        while start.elapsed() < RECOVERY_LIMIT {
            let members = self.fleet.members();
            if let Some(answer) = members.iter().find_map(|(host, member)| ask(*host, member)) {
                return Ok(answer);
            }
            self.fleet.supervise()?;
            std::thread::sleep(CHECK_INTERVAL);
        }
        bail!("timed out after {} s while waiting for {awaited}", RECOVERY_LIMIT.as_secs())
    }
}
