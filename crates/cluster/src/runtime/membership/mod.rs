//! Runs the state machine of [`crate::membership`]. This module carries out the commands
//! that the state machine returns, and passes events back to the state machine.

mod adopt;
mod etcd;
mod readdress;
pub(crate) mod steps;
mod unreachable;

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::time::Instant;

use futures_util::future::BoxFuture;
use nix::sys::signal::Signal;
use tokio::sync::mpsc;

use super::Context;
use super::etcd::process::Exit;
use super::etcd::rpc::MemberStatus;
use crate::etcd::log::Class;
use crate::leader::writes::NameClaim;
use crate::membership::after_exit::Cause;
use crate::membership::{Command, Event, Follows, Membership, Nomination, ProbeTiming, Wording};
use crate::records::keys::NominateRecord;
use crate::startup::Start;
use quorate_base::deadline::until;

/// An event for the state machine, with optional details.
struct EventWithWords {
    event: Event,
    words: Option<String>,
    /// The agent's reservation of its host name. This field is set only in the result of
    /// [`Command::Offer`], which offers to run etcd on this host. The offer expires together with
    /// this reservation.
    claim: Option<NameClaim>,
}

impl From<Event> for EventWithWords {
    fn from(event: Event) -> Self {
        EventWithWords { event, words: None, claim: None }
    }
}

impl EventWithWords {
    fn with(event: Event, words: String) -> Self {
        EventWithWords { event, words: Some(words), claim: None }
    }
}

/// A channel to the state machine. A running [`Command`] uses it to report the cause of a delay.
#[derive(Clone)]
pub(super) struct Tell(mpsc::UnboundedSender<EventWithWords>);

impl Tell {
    /// Reports that no member answers yet.
    pub(super) fn silent(&self, why: String) {
        self.0.send(EventWithWords::with(Event::Silent, why)).ok();
    }

    /// Reports why the current command is blocked, for example because a member rejects this host.
    pub(super) fn barred(&self, why: String) {
        self.0.send(EventWithWords::with(Event::Barred, why)).ok();
    }
}

/// Runs the membership state machine until this future is dropped.
pub(super) async fn run(agent: &Arc<Context>, first: Start) {
    let (tell, events) = mpsc::unbounded_channel();
    let identity = agent.folder.identity();
    let begin = Event::Begin { start: first, phase: identity.phase, member: identity.member };
    let mut shell = MembershipRunner {
        agent,
        machine: Membership::new(agent.etcd.program.is_some(), agent.settings.no_rejoin),
        clock: Instant::now(),
        happened: VecDeque::from([begin.into()]),
        tell: Tell(tell),
        events,
        work: None,
        child: None,
        look: None,
        pace: None,
        probe: None,
        order: None,
        revision: None,
        nomination: None,
        held: None,
        lost: None,
    };
    loop {
        let heard = match shell.happened.pop_front() {
            Some(heard) => heard,
            None => shell.wait().await,
        };
        shell.held = heard.claim.or(shell.held);
        for command in shell.machine.step(shell.clock.elapsed(), heard.event) {
            shell.act(command, heard.words.as_deref());
        }
    }
}

/// Drives the [`Membership`] state machine. The runner holds the futures that carry out the
/// machine's commands and produce events for the machine.
struct MembershipRunner<'a> {
    agent: &'a Arc<Context>,
    machine: Membership,
    clock: Instant,
    /// Queued events for the state machine. The runner delivers them all before it waits for
    /// anything else.
    happened: VecDeque<EventWithWords>,
    tell: Tell,
    events: mpsc::UnboundedReceiver<EventWithWords>,
    /// The command that is running.
    work: Option<(Command, BoxFuture<'a, EventWithWords>)>,
    /// Completes when the etcd process exits.
    child: Option<BoxFuture<'a, Exit>>,
    /// Completes with the result of the next status request to the local etcd. The field `pace`
    /// determines how often such a request is sent.
    look: Option<BoxFuture<'a, Option<MemberStatus>>>,
    pace: Option<ProbeTiming>,
    /// The status that this host's etcd last returned to a probe.
    probe: Option<MemberStatus>,
    /// Completes when this host's nomination changes. A nomination is a record in which the
    /// controller asks a host to start etcd. `self.revision` is the store revision at which the
    /// nomination was last read. Only changes after that revision count.
    order: Option<BoxFuture<'a, (Option<NominateRecord>, i64)>>,
    revision: Option<i64>,
    nomination: Option<NominateRecord>,
    /// The agent's reservation of its host name. This field is set when the agent offers to run
    /// etcd. The offer expires together with the reservation. The next field, `lost`, holds a
    /// future that completes when the reservation expires or is replaced.
    held: Option<NameClaim>,
    lost: Option<BoxFuture<'a, ()>>,
}

impl<'a> MembershipRunner<'a> {
    /// Runs a quick command to completion, or starts a slow command in the background.
    fn act(&mut self, command: Command, heard: Option<&str>) {
        let agent = self.agent;
        let work: BoxFuture<'a, EventWithWords> = match command {
            Command::Say(role, why) => return agent.say(role, words(agent, why, heard)),
            Command::Tell(why, follows) => {
                return tell(&words(agent, why, heard).unwrap_or_default(), follows);
            }
            Command::Kill => {
                return agent.child().into_iter().for_each(|c| c.signal(Signal::SIGKILL));
            }
            Command::UseOwn => return etcd::use_own(agent),
            Command::Found => return self.stored(steps::found(agent)),
            Command::Follow => match &self.nomination {
                Some(order) => return self.stored(steps::follow(agent, order)),
                None => Box::pin(async { internal_error("the request to start etcd is missing") }),
            },
            Command::Clear(reason) => return self.stored(agent.folder.archive(reason)),
            Command::Archive(reason) => return self.stored(steps::abandon(agent, reason)),
            Command::Seek => {
                let tell = self.tell.clone();
                Box::pin(async move {
                    steps::seek(agent, &tell).await;
                    Event::Done.into()
                })
            }
            Command::Offer { since, not_before } => {
                let since = agent.started + since.as_secs();
                Box::pin(async move {
                    let claim = steps::volunteer(agent, since, not_before).await;
                    EventWithWords { claim: Some(claim), ..Event::Done.into() }
                })
            }
            Command::Readdress => Box::pin(async move {
                readdress::through_others(agent).await;
                Event::Done.into()
            }),
            Command::Spawn(_) if etcd::is_forgetful(agent) => {
                let tell = self.tell.clone();
                Box::pin(async move {
                    let words = etcd::forgotten(agent, &tell).await;
                    // Check whether etcd's data is still lost. An operator may have restored the
                    // data while the call above was waiting for a quorum.
                    let gone = etcd::is_forgetful(agent);
                    let cause = if gone { Cause::Logged(Class::Amnesia) } else { Cause::Unknown };
                    EventWithWords::with(Event::ChildEnded { cause, others: true }, words)
                })
            }
            Command::Spawn(mode) => {
                Box::pin(async move { outcome(agent, etcd::spawn(agent, mode).await) })
            }
            Command::Accept { mode, votes } => {
                let probe = self.probe.clone();
                Box::pin(async move {
                    match probe {
                        Some(probe) => {
                            outcome(agent, etcd::accept(agent, mode, votes, &probe).await)
                        }
                        None => internal_error("the member ID is unknown"),
                    }
                })
            }
            Command::Correct => Box::pin(async move {
                let right = readdress::through_own(agent).await;
                if right { Event::Done.into() } else { Event::Failed.into() }
            }),
            Command::GiveUp(reason) => {
                let tell = self.tell.clone();
                Box::pin(async move {
                    steps::give_up_member(agent, reason, &tell).await;
                    Event::Done.into()
                })
            }
        };
        self.work = Some((command, work));
    }

    fn stored(&mut self, result: io::Result<()>) {
        self.happened.push_back(outcome(self.agent, result));
    }

    /// Waits for the next event for the state machine.
    async fn wait(&mut self) -> EventWithWords {
        self.arm();
        let due = self.machine.until().map(|until| self.clock + until);
        let agent = self.agent;
        tokio::select! {
            biased;
            Some(heard) = self.events.recv() => heard,
            exit = outcome_of(&mut self.child) => {
                agent.signals.serving.send_replace(None);
                agent.set_child(None);
                let others = agent.others_have_quorum();
                let event = Event::ChildEnded { cause: exit.cause(), others };
                EventWithWords::with(event, exit.sentence())
            }
            heard = async {
                match &mut self.work {
                    Some((_, work)) => work.await,
                    None => std::future::pending().await,
                }
            } => {
                self.work = None;
                heard
            }
            (nomination, revision) = outcome_of(&mut self.order) => {
                self.revision = Some(revision);
                self.nomination = nomination;
                let order = self.nomination.as_ref();
                let order = order.map(|o| Nomination { seq: o.seq, member: o.member });
                Event::Order(order).into()
            }
            () = outcome_of(&mut self.lost) => Event::Claim.into(),
            () = agent.signals.unlisted.notified() => Event::Unlisted.into(),
            probe = outcome_of(&mut self.look) => {
                self.probe = probe;
                let health = self.probe.as_ref().map(|probe| etcd::health(agent, probe));
                let quorum = agent.status.borrow().cluster.as_ref().is_some_and(|c| c.quorum);
                let words = health.filter(|h| !h.ours).map(|_| etcd::stranger(agent));
                EventWithWords { words, ..Event::Look { health, quorum }.into() }
            }
            () = until(due) => Event::Time.into(),
        }
    }

    /// Starts the futures that the state machine waits for, and drops all other futures.
    fn arm(&mut self) {
        let agent = self.agent;
        let in_hand = self.machine.in_hand();
        self.work = self.work.take().filter(|(command, _)| Some(*command) == in_hand);
        if self.child.is_none() {
            let running = agent.child();
            self.child = running.map(|running| Box::pin(async move { running.ended().await }) as _);
        }
        let pace = self.machine.looks();
        if pace != self.pace {
            (self.pace, self.look) = (pace, pace.map(|_| etcd::look(agent, None)));
        } else if self.look.is_none() {
            self.look = pace.map(|pace| etcd::look(agent, Some(pace)));
        }
        if !self.machine.awaits_order() {
            (self.order, self.revision) = (None, None);
        } else if self.order.is_none() {
            self.order = Some(Box::pin(steps::nominated(agent, self.revision)));
        }
        if !self.machine.awaits_claim() {
            self.lost = None;
        } else if self.lost.is_none() {
            let (mut claim, held) = (agent.signals.claim.subscribe(), self.held);
            self.lost = Some(Box::pin(async move {
                drop(claim.wait_for(|claim| *claim != held).await);
            }));
        }
    }
}

/// Waits for the future in `of`, and then sets `of` to `None`. Never returns if `of` is `None`.
pub(super) async fn outcome_of<T>(of: &mut Option<BoxFuture<'_, T>>) -> T {
    let Some(future) = of else { return std::future::pending().await };
    let value = future.await;
    *of = None;
    value
}

/// Turns the result of a write to the state directory into an event.
fn outcome(agent: &Context, result: io::Result<()>) -> EventWithWords {
    match result {
        Ok(()) => Event::Done.into(),
        Err(error) => {
            let path = agent.folder.path().display();
            EventWithWords::with(Event::Refused, format!("cannot write to {path}: {error}"))
        }
    }
}

/// Returns the event that reports a bug: a step needs a value, but no earlier step has stored it.
fn internal_error(what: &str) -> EventWithWords {
    let words = format!("cannot join: {what}; this is a bug in quorate, please report it");
    EventWithWords::with(Event::Refused, words)
}

/// Returns a message that explains this host's role. `why` selects the message.
fn words(agent: &Context, why: Wording, heard: Option<&str>) -> Option<String> {
    match why {
        Wording::Nothing => None,
        Wording::Text(text) => Some(text.into()),
        Wording::Heard => match &agent.etcd.missing {
            // The store may be unavailable only because this member's etcd cannot run.
            Some(missing) if agent.folder.identity().member.is_some() => {
                heard.map(|heard| format!("{heard}; {missing}"))
            }
            _ => heard.map(Into::into),
        },
        Wording::NoEtcd => agent.etcd.missing.clone(),
        Wording::Mend { class, times } => {
            let mut sentence = heard.unwrap_or_default().to_owned();
            if let (Some(Class::Version), Some(etcd)) = (class, &agent.etcd.program) {
                sentence = format!("etcd {} cannot join this cluster. {sentence}", etcd.version);
            }
            let tried =
                if times > 1 { format!(" etcd has failed {times} times.") } else { String::new() };
            let log = agent.folder.path().join("etcd.log");
            if matches!(class, Some(Class::Disk | Class::Amnesia | Class::Panic)) {
                return Some(format!(
                    "{sentence}.{tried} The etcd data is unchanged, but probably damaged; see {}. \
                     Start the other voters, or run `quorate cluster snapshot restore FILE`.",
                    log.display()
                ));
            }
            Some(format!(
                "{sentence}.{tried} The etcd data is unchanged. Fix the error shown in {}, then \
                 restart the agent or wait for the next retry.",
                log.display()
            ))
        }
    }
}

fn tell(why: &str, follows: Follows) {
    match follows {
        Follows::CreateAgain => {
            tracing::warn!("this host failed to create the cluster and will start over: {why}");
        }
        Follows::AskAgain => tracing::warn!("this host failed to join and will try again: {why}"),
        Follows::Volunteer => {
            tracing::warn!(
                "this host cannot join now, because its list of members is outdated: {why}"
            );
        }
        Follows::GiveUp => {
            tracing::error!("this host will try to rejoin as a new member, because {why}");
        }
    }
}
