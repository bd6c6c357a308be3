//! One simulated agent. It runs the decision code of the real agent, but does no real I/O. This
//! module sends events to that code, and simulates the resulting commands.

use std::collections::VecDeque;
use std::time::Duration;

use quorate_base::store::{Committed, Txn};
use quorate_cluster::etcd::flags::Mode;
use quorate_cluster::etcd::log::Class;
use quorate_cluster::leader::writes::NameClaim;
use quorate_cluster::leader::{plan, writes};
use quorate_cluster::leave::{Leave, RoleAtLeave};
use quorate_cluster::membership::after_exit::Cause;
use quorate_cluster::membership::{Command, Event, Health, Membership, Nomination};
use quorate_cluster::quorum::quorum;
use quorate_cluster::records::keys;
use quorate_cluster::records::keys::{
    AwayRecord, ClusterRecord, HostRecord, LeaveRecord, NominateRecord, PerHost, SizeRecord,
    SpareRecord, VERSION,
};
use quorate_cluster::startup::{Contact, DataOwner, EtcdAvailability, Listed, Start, StartFacts};
use quorate_cluster::state_folder::Phase;
use quorate_cluster::{leave, startup};
use quorate_protocol::status::Role;

use super::decider::{Decider, clocks};
use super::world::{Luck, World};

/// The desired cluster size, which the first host sets.
pub(crate) const IDEAL: u16 = 3;
/// A stopping agent announces that it will be away for this many seconds.
const AWAY: u64 = 30;

/// A simulated agent process. Each restart creates a new one.
pub(crate) struct Agent {
    pub(crate) born: u64,
    membership: Membership,
    pub(crate) role: Role,
    pub(crate) claim: Option<NameClaim>,
    refresh_at: u64,
    /// Why the agent's etcd exited. Cleared when the agent receives the exit event.
    pub(crate) child_ended: Option<Cause>,
    /// The value of `claim` at the time when the agent offered to become a member. `claim` is the
    /// reservation of the agent's host name. If `claim` has changed since then, the offer is out of
    /// date.
    held: Option<NameClaim>,
    order: Option<NominateRecord>,
    pub(crate) wish: Option<leave::Mode>,
    ladder: Option<Leave>,
    /// The time at which the agent made its shutdown plan, and whether the plan is to leave the
    /// cluster.
    plan: Option<(u64, bool)>,
    /// Whether this agent was asked to stop during a calm period. A period is calm if the last
    /// fault is more than `SETTLED` milliseconds old. That is enough time for the controller to
    /// notice the fault.
    pub(crate) calm: bool,
    /// Becomes true during the shutdown. From then on, the agent does not act as the controller,
    /// and does not refresh the lease on its host name.
    ceased: bool,
    pub(crate) decider: Option<Decider>,
}

impl World {
    /// The time since the agent started.
    pub(crate) fn clock(&self, agent: &Agent) -> Duration {
        Duration::from_millis(self.now - agent.born)
    }

    /// Starts an agent. The agent's first step is chosen by the real `startup` module.
    pub(crate) fn start(&mut self, i: usize) {
        let host = &self.hosts[i];
        let listed = host.folder.member.is_some_and(|id| self.etcd.member(id).is_some());
        let anybody = self.etcd.members.iter().any(|m| self.probe(host.group, m.id).is_some());
        let contact = match (anybody, listed) {
            (false, _) => Contact::Silent,
            (true, true) => Contact::Answers(Listed::Yes),
            (true, false) => Contact::Answers(Listed::No),
        };
        let facts = StartFacts {
            phase: host.folder.phase,
            data: if host.folder.data.is_some() { DataOwner::Ours } else { DataOwner::None },
            knows_cluster: host.folder.uuid.is_some(),
            has_seeds: i > 0,
            contact,
            etcd: EtcdAvailability::Usable,
        };
        let first = startup::decide(facts);
        if matches!(
            first,
            Start::RefuseUnknownData | Start::RefuseLostData | Start::RefuseForeignCluster
        ) {
            // A supervisor starts the agent again later.
            return;
        }
        let name = host.name.clone();
        self.note(format_args!("{name}: starts: {first:?}"));
        // Another agent may be shutting down now, with a plan to leave the cluster or to stay a
        // member. The start of this agent can change the outcome, so `judge_plan` must not check
        // the other agent's plan. `judge_plan` skips every plan that was made at or before the time
        // in `unlucky`.
        self.unlucky = self.now;
        let mut agent = Agent {
            born: self.now,
            membership: Membership::new(true, false),
            role: Role::Starting,
            claim: None,
            refresh_at: 0,
            child_ended: None,
            held: None,
            order: None,
            wish: None,
            ladder: None,
            plan: None,
            calm: false,
            ceased: false,
            decider: None,
        };
        let member = self.hosts[i].folder.member;
        self.tell(i, &mut agent, Event::Begin { start: first, phase: facts.phase, member });
        self.hosts[i].agent = Some(agent);
    }

    /// Feeds an event to the agent's [`Membership`] state machine, and runs the resulting commands.
    fn tell(&mut self, i: usize, agent: &mut Agent, event: Event) {
        let mut events = VecDeque::from([event]);
        while let Some(event) = events.pop_front() {
            for command in agent.membership.step(self.clock(agent), event) {
                events.extend(self.obey(i, agent, command));
            }
        }
    }

    fn obey(&mut self, i: usize, agent: &mut Agent, command: Command) -> Option<Event> {
        use Command::{
            ArchiveAndForgetMember, ArchiveDataOnly, CreateCluster, SaveMemberIds, SaveNomination,
            SpawnEtcd,
        };
        let writes = matches!(
            command,
            CreateCluster
                | SaveNomination
                | SpawnEtcd(_)
                | SaveMemberIds { .. }
                | ArchiveDataOnly(_)
                | ArchiveAndForgetMember(_)
        );
        if writes && self.disk_is_full() {
            let name = self.hosts[i].name.clone();
            self.note(format_args!("{name}: no space for {command:?}"));
            return Some(Event::WriteFailed);
        }
        match command {
            Command::SetRole(role, _) => {
                agent.role = role;
                return None;
            }
            // These commands wait for an answer from the cluster, so they produce no event yet.
            Command::FindCluster | Command::Offer { .. } | Command::RequestRemoval(_) => {
                return None;
            }
            Command::LogFailure(..) | Command::UseLocalEtcd => return None,
            Command::CreateCluster => {
                let uuid = self.uuid();
                let folder = &mut self.hosts[i].folder;
                (folder.data, folder.member, folder.uuid) = (None, None, Some(uuid));
                folder.phase = Phase::Bootstrapping;
            }
            Command::SaveNomination => {
                let order = agent.order.take()?;
                let folder = &mut self.hosts[i].folder;
                let url = |one: &String| one.split_once('=').map(|(_, url)| url.to_owned());
                folder.list = order.initial_cluster.iter().filter_map(url).collect();
                (folder.data, folder.member) = (None, Some(order.member));
                (folder.uuid, folder.phase) = (Some(order.uuid), Phase::Joining);
            }
            Command::SpawnEtcd(mode) => self.spawn(i, mode),
            Command::SaveMemberIds { mode, .. } => {
                let host = &mut self.hosts[i];
                host.folder.member = host.child.as_ref().and_then(|c| c.member);
                // With `Mode::New`, the host is creating the cluster. It counts as a member only
                // after it has written the cluster's records to the store.
                if mode == Mode::New {
                    return None;
                }
                host.folder.phase = Phase::Member;
            }
            Command::KillEtcd => {
                self.hosts[i].child = None;
                return Some(self.end(i, Cause::Signal));
            }
            Command::ArchiveDataOnly(_) => self.hosts[i].folder.data = None,
            Command::ArchiveAndForgetMember(_) => self.archive(i),
            // Hosts do not change their addresses in this simulation.
            Command::UpdateUrlsViaPeers | Command::UpdateUrlsViaLocalEtcd => {}
        }
        Some(Event::Done)
    }

    /// The event that reports the exit of the host's etcd.
    fn end(&self, i: usize, cause: Cause) -> Event {
        let host = &self.hosts[i];
        let voters = self.etcd.voters();
        let others = voters.iter().filter(|id| Some(**id) != host.folder.member);
        let up = others.filter(|id| self.probe(host.group, **id).is_some()).count();
        Event::EtcdExited { cause, others_have_quorum: up >= quorum(voters.len()) }
    }

    fn archive(&mut self, i: usize) {
        let folder = &mut self.hosts[i].folder;
        (folder.data, folder.member, folder.phase) = (None, None, Phase::None);
        folder.list.clear();
    }

    /// Runs an agent for one tick. Returns false when the agent has stopped.
    pub(crate) fn live_agent(&mut self, i: usize, agent: &mut Agent) -> bool {
        if let Some(mode) = agent.wish.take() {
            self.set_out(i, agent, mode);
        }
        if agent.ladder.is_some() {
            let goes_on = self.climb(i, agent);
            if goes_on && !agent.ceased {
                self.claim(i, agent);
                self.decide(i, agent);
            }
            return goes_on;
        }
        if let Some(cause) = agent.child_ended.take() {
            let ended = self.end(i, cause);
            self.tell(i, agent, ended);
        }
        if agent.membership.deadline().is_some_and(|until| until <= self.clock(agent)) {
            self.tell(i, agent, Event::TimerFired);
        }
        if agent.membership.probe_timing().is_some() {
            let look = Event::Probed { health: self.health(i), quorum: self.led(i) };
            self.tell(i, agent, look);
        }
        self.go_on(i, agent);
        self.claim(i, agent);
        self.follow_orders(i, agent);
        self.decide(i, agent);
        true
    }

    fn health(&self, i: usize) -> Option<Health> {
        let host = &self.hosts[i];
        let probe = self.probe(host.group, host.child.as_ref()?.member?)?;
        Some(Health { has_expected_ids: true, led: probe.leader != 0, learner: probe.learner })
    }

    /// Advances the agent's current command, if that command is waiting for an answer from the
    /// cluster.
    fn go_on(&mut self, i: usize, agent: &mut Agent) {
        let done = match agent.membership.pending_command() {
            Some(Command::SaveMemberIds { .. }) if self.ask(i) == Some(Luck::Good) => {
                self.found(i);
                Some(Event::Done)
            }
            Some(Command::RequestRemoval(reason)) => {
                let taken = self.give_up(i, reason, agent.claim);
                Some(if taken { Event::Done } else { Event::ClusterUnreachable })
            }
            Some(Command::FindCluster) if self.led(i) => {
                let known = self.etcd.get(&keys::cluster());
                let record: Option<ClusterRecord> = known.and_then(|e| keys::read(&e.value));
                record.map(|record| {
                    let ours = self.hosts[i].folder.uuid.get_or_insert(record.uuid.clone());
                    if *ours == record.uuid { Event::Done } else { Event::Blocked }
                })
            }
            Some(Command::Offer { since, not_before }) => {
                let since = agent.born / 1_000 + since.as_secs();
                let offered = self.offer(i, agent.claim, since, not_before);
                agent.held = agent.claim;
                offered.then_some(Event::Done)
            }
            _ => None,
        };
        if let Some(event) = done {
            self.tell(i, agent, event);
        }
    }

    fn give_up(&mut self, i: usize, reason: &str, claim: Option<NameClaim>) -> bool {
        let Some(member) = self.hosts[i].folder.member else { return true };
        let Some(claim) = claim else { return false };
        let wish = self.wish_of(i, member, reason);
        let name = self.hosts[i].name.clone();
        self.write(i, &writes::disk_lost(&name, &wish, claim)).is_ok_and(|done| done.applied)
    }

    fn offer(&mut self, i: usize, claim: Option<NameClaim>, since: u64, not_before: u64) -> bool {
        let Some(claim) = claim else { return false };
        let host = &self.hosts[i];
        let name = host.name.clone();
        let offer = SpareRecord {
            v: VERSION,
            instance: host.folder.instance.clone(),
            peer: vec![host.peer()],
            client: vec![host.client()],
            since,
            not_before,
            etcd: "3.5.30".into(),
        };
        self.write(i, &writes::offer_as_spare(&name, &offer, claim)).is_ok_and(|done| done.applied)
    }

    fn found(&mut self, i: usize) {
        let uuid = self.hosts[i].folder.uuid.clone().unwrap_or_default();
        let cluster = ClusterRecord {
            v: VERSION,
            uuid,
            token: "token".into(),
            created: 0,
            epoch: 0,
            timers: None,
        };
        let size = SizeRecord {
            v: VERSION,
            n: IDEAL,
            floor: 1,
            allow_even: false,
            by: String::new(),
            at: 0,
        };
        self.etcd.txn(&writes::create_cluster_records(&cluster, &size));
        self.hosts[i].folder.phase = Phase::Member;
    }

    fn claim(&mut self, i: usize, agent: &mut Agent) {
        if self.now < agent.refresh_at || self.etcd.get(&keys::cluster()).is_none() {
            return;
        }
        let Some(luck) = self.ask(i) else { return };
        if let Some(claim) = agent.claim {
            agent.refresh_at = self.now + 3_000;
            if luck != Luck::Lost && !self.etcd.refresh(claim.lease, self.now) {
                agent.claim = None;
                agent.refresh_at = 0;
            }
            return;
        }
        let name = self.hosts[i].name.clone();
        let record = self.host_record(i);
        let earlier = self.etcd.get(&PerHost::Host.of(&name)).map(|e| e.revision);
        let lease = self.etcd.grant(self.now);
        let done = self.write(i, &writes::claim(&name, &record, earlier, lease));
        if let Ok(Committed { applied: true, revision, .. }) = done {
            agent.claim = Some(NameClaim { lease, revision });
            agent.refresh_at = self.now + 3_000;
        }
    }

    fn host_record(&self, i: usize) -> HostRecord {
        let host = &self.hosts[i];
        HostRecord {
            v: VERSION,
            instance: host.folder.instance.clone(),
            machine: String::new(),
            place: String::new(),
            boot: String::new(),
            pid: 1,
            started: 0,
            client: vec![host.client()],
            peer: vec![host.peer()],
            zone: None,
            version: String::new(),
            etcd: None,
            key: String::new(),
            lacks_restore_tool: false,
            members_only: false,
            trust: None,
        }
    }

    /// Handles a host that has offered to become a member. Checks whether the offer is still valid,
    /// and whether the controller has chosen this host.
    fn follow_orders(&mut self, i: usize, agent: &mut Agent) {
        if agent.membership.watches_name_claim() && agent.claim != agent.held {
            self.tell(i, agent, Event::NameClaimChanged);
        }
        if !agent.membership.awaits_nomination() || !self.led(i) {
            return;
        }
        let order = self.etcd.get(&PerHost::Nominate.of(&self.hosts[i].name));
        agent.order = order.and_then(|e| keys::read(&e.value));
        let order = agent.order.as_ref();
        let order = order.map(|o| Nomination { seq: o.seq, member: o.member });
        self.tell(i, agent, Event::Nomination(order));
    }

    /// Writes to the store. After an error, the write may still have happened.
    pub(crate) fn write(&mut self, i: usize, txn: &Txn) -> Result<Committed, ()> {
        match self.ask(i).ok_or(())? {
            Luck::Lost => Err(()),
            Luck::Mute => {
                self.etcd.txn(txn);
                Err(())
            }
            Luck::Good => Ok(self.etcd.txn(txn)),
        }
    }

    fn wish_of(&self, i: usize, member: u64, reason: &str) -> LeaveRecord {
        LeaveRecord {
            v: VERSION,
            instance: self.hosts[i].folder.instance.clone(),
            member,
            reason: reason.into(),
            deadline: None,
        }
    }

    fn set_out(&mut self, i: usize, agent: &mut Agent, mode: leave::Mode) {
        let now = self.clock(agent);
        if let Some(mut ladder) = agent.ladder.take() {
            let commands = ladder.step(now, leave::Event::Wish(mode));
            agent.ladder = Some(ladder);
            self.go(i, agent, commands);
            return;
        }
        let child = self.hosts[i].child.as_ref();
        let member = child.is_some_and(|child| child.member.is_some());
        let standing = RoleAtLeave { child: child.is_some(), member };
        let (ladder, commands) = Leave::begin(mode, standing, now);
        agent.ladder = Some(ladder);
        self.go(i, agent, commands);
    }

    /// Continues the shutdown. Returns whether the agent is still running afterwards.
    fn climb(&mut self, i: usize, agent: &mut Agent) -> bool {
        let now = self.clock(agent);
        let ended = agent.child_ended.take();
        let Some(mut ladder) = agent.ladder.take() else { return true };
        let mut commands = Vec::new();
        if let Some(cause) = ended {
            let removed = cause == Cause::Logged(Class::Removed);
            commands.extend(ladder.step(now, leave::Event::EtcdExited { removed }));
        }
        if ladder.until().is_some_and(|until| until <= now) {
            commands.extend(ladder.step(now, leave::Event::Time));
        }
        agent.ladder = Some(ladder);
        self.go(i, agent, commands);
        agent.ladder.as_ref().is_some_and(|ladder| ladder.until().is_some())
    }

    fn go(&mut self, i: usize, agent: &mut Agent, commands: Vec<leave::Command>) {
        let mut commands = VecDeque::from(commands);
        while let Some(command) = commands.pop_front() {
            let now = self.clock(agent);
            let event = self.leave_step(i, agent, command);
            if let (Some(event), Some(ladder)) = (event, &mut agent.ladder) {
                commands.extend(ladder.step(now, event));
            }
        }
    }

    fn leave_step(
        &mut self,
        i: usize,
        agent: &mut Agent,
        command: leave::Command,
    ) -> Option<leave::Event> {
        let name = self.hosts[i].name.clone();
        let member = self.hosts[i].child.as_ref().and_then(|c| c.member);
        let claim = agent.claim;
        let outcome = |well: bool| {
            Some(match well {
                true => leave::Event::Done,
                false => leave::Event::Failed,
            })
        };
        match command {
            leave::Command::Look => Some(self.look_around(i, agent, member)),
            leave::Command::Prepare => {
                self.hosts[i].folder.phase = Phase::Leaving;
                outcome(true)
            }
            leave::Command::Cease => {
                (agent.ceased, agent.decider) = (true, None);
                outcome(true)
            }
            leave::Command::Ask => {
                let wish = self.wish_of(i, member?, "leave");
                let txn = writes::leave(&name, &wish, claim.map(|c| c.revision));
                outcome(self.write(i, &txn).is_ok_and(|done| done.applied))
            }
            leave::Command::Note => {
                let note = AwayRecord { v: VERSION, seconds: AWAY, why: String::new() };
                outcome(self.write(i, &writes::away(&name, &note, claim)).is_ok())
            }
            leave::Command::HandOver => {
                let leads = member.is_some() && self.etcd.leader == member;
                let group = self.hosts[i].group;
                let voters = self.etcd.voters();
                let able = |id: &&u64| Some(**id) != member && self.probe(group, **id).is_some();
                let to = voters.iter().find(able).copied().filter(|_| leads);
                if let Some(to) = to {
                    self.etcd.elect(to, self.now);
                }
                outcome(to.is_some())
            }
            leave::Command::RemoveSelf => outcome(self.remove_self(i, member?)),
            leave::Command::Archive => {
                self.archive(i);
                outcome(true)
            }
            leave::Command::Revoke => {
                if let (Some(claim), true) = (claim, self.led(i)) {
                    self.etcd.revoke(claim.lease);
                }
                outcome(true)
            }
            leave::Command::Term | leave::Command::Kill => {
                self.hosts[i].child = None;
                Some(leave::Event::EtcdExited { removed: false })
            }
            leave::Command::Tell(_) => None,
            leave::Command::Exit => {
                self.note(format_args!("{name}: exits"));
                self.judge_plan(i, agent);
                None
            }
        }
    }

    /// Reads the state of the cluster for a stopping agent. Also records in `agent.plan` whether
    /// the agent expects to leave the cluster.
    fn look_around(&mut self, i: usize, agent: &mut Agent, member: Option<u64>) -> leave::Event {
        let alone = member.is_some_and(|id| self.etcd.voters() == [id]);
        let seen = member.and_then(|id| self.see(i, id));
        let goes = seen.is_some_and(|seen| {
            let id = seen.local_member.member;
            plan::lets_go(&clocks().observe(&seen, Duration::ZERO), id)
        });
        let votes = member.is_some_and(|id| self.etcd.voters().contains(&id));
        agent.plan = (votes && self.led(i)).then_some((self.now, goes));
        match alone && goes {
            true => leave::Event::Heir,
            false => leave::Event::Seen { alone, quorum: self.led(i) },
        }
    }

    /// Checks that a stopped agent followed its plan to leave the cluster or to stay a member.
    /// Skips the check if a fault happened during the shutdown or just before it.
    fn judge_plan(&mut self, i: usize, agent: &Agent) {
        let Some((since, goes)) = agent.plan else { return };
        if !agent.calm || self.disturbed > since || self.unlucky >= since {
            return;
        }
        self.plans += 1;
        let left = self.hosts[i].folder.phase == Phase::None;
        if left != goes {
            let name = self.hosts[i].name.clone();
            self.blame(format!("{name}: planned to leave: {goes}, actually left: {left}"));
        }
    }

    fn remove_self(&mut self, i: usize, member: u64) -> bool {
        let group = self.hosts[i].group;
        let others: Vec<u64> = self.etcd.voters().into_iter().filter(|id| *id != member).collect();
        let answer = |id: &&u64| self.probe(group, **id).is_some_and(|p| p.leader != 0);
        let up = others.iter().filter(answer).count();
        if up <= others.len() / 2 || !self.led(i) {
            return false;
        }
        self.note(format_args!("member {member} removes itself"));
        self.etcd.remove(member).is_ok()
    }
}
