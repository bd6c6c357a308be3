//! The simulated controller. It reads the cluster state, claims the controller role and changes the
//! membership, sometimes slowly. It has only the information that a real controller has. The test
//! checks the controller's changes against the true state of the cluster.

use std::time::Duration;

use quorate_cluster::leader::change::TicketOutcome;
use quorate_cluster::leader::clocks::{Clocks, Settings};
use quorate_cluster::leader::decide::{Action, DecisionInput, decide};
use quorate_cluster::leader::writes::{ClosingUpdates, LeaderClaim};
use quorate_cluster::leader::{change, writes};
use quorate_cluster::records::keys;
use quorate_cluster::records::keys::{ChangeKind, ChangeRecord, ControllerRecord, PerHost};
use quorate_cluster::topology::Topology;
use quorate_cluster::topology::records::{Records, Versioned};

use super::agent::{Agent, IDEAL};
use super::world::{Luck, TICK, World};

/// Maximum age of an observation that a decision may use, in milliseconds.
const FRESH: u64 = 2_000;
/// Time until a voter that does not answer counts as dead, in milliseconds.
const DEAD_AFTER: u64 = 10_000;
/// How long the controller may need to notice a fault or a change of the desired size. The
/// controller runs once per tick, and its data can be up to `FRESH` milliseconds old.
pub(crate) const SETTLED: u64 = FRESH + TICK;

/// The state of a controller.
pub(crate) struct Decider {
    clocks: Clocks,
    look_at: u64,
    /// The controller's next action, and when it runs. The delay simulates a slow machine.
    pending: Option<(Pending, u64)>,
}

/// Creates the timers of a new controller. They track, for example, how long a voter is down.
pub(crate) fn clocks() -> Clocks {
    let dead_after = Duration::from_millis(DEAD_AFTER);
    Clocks::new(Settings { dead_after, ideal: IDEAL, strict: false })
}

struct Pending {
    seen: Topology,
    observation: DecisionInput,
    fence: LeaderClaim,
    at: u64,
    what: What,
}

enum What {
    Act(Action),
    Order(ChangeRecord, i64),
}

impl World {
    /// Runs an agent's controller for one tick, if the agent's etcd is the leader.
    pub(crate) fn decide(&mut self, i: usize, agent: &mut Agent) {
        let member = self.hosts[i].child.as_ref().and_then(|c| c.member);
        let leads = member.is_some() && member == self.etcd.leader && self.led(i);
        // A controller with a pending action keeps running, even if its member is no longer the
        // leader. This is realistic: during an action, a real controller does not notice that the
        // leader has changed.
        let busy = agent.decider.as_ref().is_some_and(|decider| decider.pending.is_some());
        if !leads && !busy {
            agent.decider = None;
            return;
        }
        let now = self.now;
        let new = || Decider { clocks: clocks(), look_at: 0, pending: None };
        let mut decider = agent.decider.take().unwrap_or_else(new);
        match decider.pending.take() {
            Some((pending, due)) if due > now => decider.pending = Some((pending, due)),
            Some((pending, _)) => {
                self.act(i, &mut decider, agent, pending);
                decider.look_at = now;
            }
            None if decider.look_at <= now => {
                decider.look_at = now + 1_000;
                self.look(i, &mut decider, agent, member.unwrap_or_default());
            }
            None => {}
        }
        agent.decider = Some(decider);
    }

    fn look(&mut self, i: usize, decider: &mut Decider, agent: &Agent, member: u64) {
        if self.ask(i) != Some(Luck::Good) {
            return;
        }
        let Some(seen) = self.see(i, member) else { return };
        let Some(fence) = self.take_control(i, agent, &seen) else { return };
        let now = self.clock(agent);
        let void = |_: &_| false;
        let kept = seen.records.endpoints.as_ref().map(|kept| kept.revision);
        let list = seen.updated_endpoints_record();
        let tidy = writes::sweep(seen.stale_keys(void), fence)
            .into_iter()
            .chain(list.and_then(|list| writes::endpoints(&list, kept, fence)));
        for txn in tidy {
            let _unanswered = self.write(i, &txn);
        }
        let observation = decider.clocks.observe(&seen, now);
        let what = match seen.records.change.clone() {
            Some(Versioned { record: ticket, revision, .. }) => {
                let age = decider.clocks.age(revision, now);
                match change::check_ticket(&seen, &ticket, &observation, age) {
                    TicketOutcome::Send => What::Order(ticket, revision),
                    TicketOutcome::Done(order) => {
                        let closing = change::closing_updates(&seen, &ticket, order);
                        self.close(i, decider, (&ticket, revision), &closing, fence);
                        return;
                    }
                    TicketOutcome::Cancel => {
                        let none = ClosingUpdates::default();
                        self.close(i, decider, (&ticket, revision), &none, fence);
                        return;
                    }
                }
            }
            None => match decide(&observation).action {
                Some(action) => What::Act(action),
                None => {
                    // Check more often until the learner is ready.
                    let forming = observation.learners.iter().any(|l| !l.ready);
                    decider.look_at = self.now + if forming { 100 } else { 1_000 };
                    return;
                }
            },
        };
        let pause = if self.dice.one_in(10) { self.dice.below(3_000) } else { 0 };
        let pending = Pending { seen, observation, fence, at: self.now, what };
        if pause == 0 {
            self.act(i, decider, agent, pending);
            decider.look_at = self.now;
        } else {
            decider.pending = Some((pending, self.now + pause));
        }
    }

    /// The state of the cluster, as seen by host `i` when it asks its etcd member.
    pub(crate) fn see(&self, i: usize, member: u64) -> Option<Topology> {
        let group = self.hosts[i].group;
        let own = self.probe(group, member)?;
        let prefixes = Records::for_decisions();
        let lists = self.etcd.read(&prefixes);
        let records = Records::parse(&prefixes, &lists, self.etcd.revision);
        records.cluster.as_ref()?;
        let mut members = self.etcd.members.clone();
        members.iter_mut().for_each(|m| m.status = self.probe(group, m.id));
        Some(Topology { local_member: own, records, members })
    }

    fn take_control(&mut self, i: usize, agent: &Agent, seen: &Topology) -> Option<LeaderClaim> {
        let claim = agent.claim?;
        let wanted = ControllerRecord {
            v: keys::VERSION,
            host: self.hosts[i].name.clone(),
            instance: self.hosts[i].folder.instance.clone(),
            member: seen.local_member.member,
            term: seen.local_member.term,
        };
        let earlier = seen.records.controller.as_ref();
        if let Some(earlier) = earlier
            && earlier.record == wanted
            && earlier.lease == Some(claim.lease)
        {
            return Some(LeaderClaim { revision: earlier.revision });
        }
        let earlier = earlier.map(|earlier| earlier.revision);
        let done = self.write(i, &writes::control(&wanted, earlier, claim.lease)).ok()?;
        done.applied.then_some(LeaderClaim { revision: done.revision })
    }

    fn act(&mut self, i: usize, decider: &mut Decider, agent: &Agent, pending: Pending) {
        let Pending { seen, observation, fence, at, what } = pending;
        let looked = (&seen, &observation);
        let fresh = self.now - at <= FRESH;
        match what {
            What::Act(Action::MoveLeader { to }) if fresh && self.can_lead(i, to) => {
                self.etcd.elect(to, self.now);
                let _unanswered = self.write(i, &writes::release_controller_role(fence));
                self.note(format_args!("{to} leads now, handed over"));
            }
            What::Act(action) if fresh => {
                let name = self.hosts[i].name.clone();
                let seconds = self.now / 1000;
                let Some(ticket) = change::new_ticket(&action, &seen, &name, seconds) else {
                    return;
                };
                let busy = self.etcd.get(&keys::change()).is_some();
                let Ok(opened) = self.write(i, &writes::open_ticket(&ticket, fence)) else {
                    return;
                };
                if opened.applied && busy {
                    self.blame("a second change is opened".into());
                }
                if opened.applied {
                    self.judge_claim(fence);
                    decider.clocks.age(opened.revision, self.clock(agent));
                    self.order(i, decider, looked, (&ticket, opened.revision), fence);
                }
            }
            What::Order(ticket, revision) if fresh => {
                self.order(i, decider, looked, (&ticket, revision), fence);
            }
            _ => {}
        }
    }

    fn can_lead(&self, i: usize, to: u64) -> bool {
        self.probe(self.hosts[i].group, to).is_some() && self.etcd.member(to).is_some()
    }

    fn order(
        &mut self,
        i: usize,
        decider: &mut Decider,
        looked: (&Topology, &DecisionInput),
        (ticket, revision): (&ChangeRecord, i64),
        fence: LeaderClaim,
    ) {
        let (seen, observation) = looked;
        // Drop the messages of a membership change more often than other messages. The test must
        // cover the case in which such a message is lost and the cluster has to recover.
        let luck = match (self.ask(i), self.dice.below(10)) {
            (Some(Luck::Lost) | None, _) | (_, 0) => Luck::Lost,
            (_, 1) => Luck::Mute,
            (Some(luck), _) => luck,
        };
        if luck != Luck::Good {
            self.unlucky = self.now;
        }
        if luck == Luck::Lost {
            return;
        }
        if ticket.kind == ChangeKind::Remove {
            self.judge_removal(ticket);
        }
        let made = match ticket.kind {
            ChangeKind::Add => {
                let peer = ticket.peer.first().cloned().unwrap_or_default();
                self.etcd
                    .add_learner(&peer)
                    .map(|id| Some(change::build_nomination(seen, ticket, id, &self.etcd.members)))
            }
            ChangeKind::Promote => {
                let ready = self.caught_up(ticket.member);
                self.etcd.promote(ticket.member, ready).map(|()| None)
            }
            ChangeKind::Remove => self.etcd.remove(ticket.member).map(|()| None),
        };
        let voters = self.etcd.voters();
        let (kind, host) = (ticket.kind, &ticket.host);
        self.note(format_args!("{kind:?} {host} ({}): {:?}", ticket.why, made.is_ok()));
        let Ok(order) = made else { return };
        self.changes += 1;
        self.note(format_args!("voters {voters:?}"));
        if luck == Luck::Good {
            let next = change::follow_up_change(ticket, seen, observation, self.now / 1000);
            let closing = ClosingUpdates { next, ..change::closing_updates(seen, ticket, order) };
            let closed = self.close(i, decider, (ticket, revision), &closing, fence);
            if let (Some(next), Some(revision)) = (&closing.next, closed) {
                self.order(i, decider, looked, (next, revision), fence);
            }
        }
    }

    fn close(
        &mut self,
        i: usize,
        decider: &mut Decider,
        (ticket, revision): (&ChangeRecord, i64),
        closing: &ClosingUpdates,
        fence: LeaderClaim,
    ) -> Option<i64> {
        let ended = change::history_entry(ticket, change::DONE, self.now / 1000);
        let done = self.write(i, &writes::close_ticket(&ended, revision, closing, fence)).ok();
        let closed = done.filter(|done| done.applied);
        if closed.is_some() {
            self.judge_claim(fence);
        }
        decider.look_at = self.now;
        closed.map(|done| done.revision)
    }

    /// Checks that only the controller with the newest claim starts or finishes a membership
    /// change.
    fn judge_claim(&mut self, fence: LeaderClaim) {
        let newest = self.etcd.get(&keys::controller()).map(|e| e.revision);
        if newest.is_none_or(|newest| newest != fence.revision) {
            self.blame("a controller made a change after losing its claim".into());
        }
    }

    /// Checks that the controller was right to remove a voter, given the real state of the
    /// simulated cluster. The removed voter must be dead, leaving or surplus, and the other voters
    /// must keep a quorum. Skips the check if the last fault is so recent that the controller
    /// cannot know about it.
    fn judge_removal(&mut self, ticket: &ChangeRecord) {
        let id = ticket.member;
        let voters = self.etcd.voters();
        if !voters.contains(&id) || self.now - self.disturbed < SETTLED {
            return;
        }
        let group = self.etcd.leader.and_then(|l| self.host_of(l)).map(|i| self.hosts[i].group);
        let up = |id: &&u64| self.probe(group.unwrap_or_default(), **id).is_some();
        let left = voters.iter().filter(|one| **one != id).filter(up).count();
        let well = |i: usize| self.well_since(i) + SETTLED <= self.now;
        let healthy = up(&&id) && self.host_of(id).is_some_and(well);
        let wishes = self.etcd.range(&PerHost::Leave.all());
        let asked = wishes.iter().any(|e| {
            keys::read::<keys::LeaveRecord>(&e.value).is_some_and(|wish| wish.member == id)
        });
        if voters.len() < 2 || left <= (voters.len() - 1) / 2 {
            self.blame(format!("without a quorum, {id} of {voters:?} is removed, {left} answer"));
        }
        let early = self.host_with(id).is_some_and(|i| self.is_brief(i));
        if (healthy || early) && !asked && voters.len() <= self.desired() {
            self.blame(format!("without a reason, {id} of {voters:?} is removed: {}", ticket.why));
        }
        if self.etcd.leader == Some(id) {
            self.blame(format!("the leader {id} is removed"));
        }
    }

    /// Whether it is too early to treat host `i` as dead. A host counts as dead once its etcd has
    /// been unreachable for `DEAD_AFTER` milliseconds. If the host's agent has kept running, the
    /// timeout is `10 * DEAD_AFTER` instead.
    fn is_brief(&self, i: usize) -> bool {
        let host = &self.hosts[i];
        let silent = self.now - host.reached_at;
        let claimed = self.etcd.get(&PerHost::Host.of(&host.name)).is_some();
        let lives = host.agent.as_ref().is_some_and(|agent| agent.born < host.reached_at);
        let patience = if claimed && lives { 10 * DEAD_AFTER } else { DEAD_AFTER };
        silent + SETTLED < patience
    }
}
