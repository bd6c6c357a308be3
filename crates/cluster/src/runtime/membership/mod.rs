//! Does the I/O for the membership state machine in [`crate::membership`].
//!
//! [`run`] starts after the startup checks, and loops for as long as the agent runs: it waits for
//! an event, passes the event to the state machine, and carries out the resulting commands.
//!
//! A host that wants to become a member writes an *offer* to the store, which makes it a *spare*.
//! The controller answers with a *nomination*, a record that asks the host to start etcd. The offer
//! expires together with the host's *name claim*, the reservation of its name in the store.

mod adopt;
mod etcd;
mod messages;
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
use crate::membership::{Command, Event, Membership, Nomination, ProbeTiming};
use crate::records::keys::NominateRecord;
use crate::startup::Start;
use quorate_base::deadline::until as sleep_until;

/// Runs the membership state machine until this future is dropped.
pub(super) async fn run(context: &Arc<Context>, first_step: Start) {
    let identity = context.folder.identity();
    let begin = Event::Begin { start: first_step, phase: identity.phase, member: identity.member };
    let mut runner = MembershipRunner::new(context, begin);
    loop {
        let input = match runner.queued.pop_front() {
            Some(input) => input,
            None => runner.wait_for_input().await,
        };
        if let Some(claim) = input.offer_claim {
            runner.offer_claim = Some(claim);
        }
        for command in runner.machine.step(runner.epoch.elapsed(), input.event) {
            runner.carry_out(command, input.message.as_deref());
        }
    }
}

/// The [`Membership`] state machine, and the futures that produce its events.
struct MembershipRunner<'a> {
    context: &'a Arc<Context>,
    machine: Membership,
    /// The zero point of the state machine's times.
    epoch: Instant,
    /// Inputs that the state machine gets before the runner waits for anything else.
    queued: VecDeque<Input>,

    /// Lets a slow command report why it is still waiting. The reports arrive in
    /// `progress_reports`.
    progress: Progress,
    progress_reports: mpsc::UnboundedReceiver<Input>,
    /// The slow command that is running, and the future that yields its result.
    running: Option<(Command, BoxFuture<'a, Input>)>,
    /// Completes when the etcd process exits.
    etcd_exit: Option<BoxFuture<'a, Exit>>,

    /// Completes with the result of the next probe of the local etcd.
    next_probe: Option<BoxFuture<'a, Option<MemberStatus>>>,
    /// The timing with which `next_probe` was scheduled.
    probe_timing: Option<ProbeTiming>,
    /// The answer of the local etcd to the last probe.
    last_status: Option<MemberStatus>,

    /// Completes when this host's nomination changes after `nomination_revision`.
    nomination_change: Option<BoxFuture<'a, (Option<NominateRecord>, i64)>>,
    /// The store revision at which `nomination` was read.
    nomination_revision: Option<i64>,
    /// This host's nomination, as last read from the store.
    nomination: Option<NominateRecord>,

    /// The name claim under which this host has written its offer.
    offer_claim: Option<NameClaim>,
    /// Completes when `offer_claim` expires or is replaced.
    offer_claim_loss: Option<BoxFuture<'a, ()>>,
}

impl<'a> MembershipRunner<'a> {
    fn new(context: &'a Arc<Context>, first_event: Event) -> Self {
        let (progress, progress_reports) = mpsc::unbounded_channel();
        MembershipRunner {
            context,
            machine: Membership::new(context.etcd.program.is_some(), context.settings.no_rejoin),
            epoch: Instant::now(),
            queued: VecDeque::from([first_event.into()]),
            progress: Progress { reports: progress },
            progress_reports,
            running: None,
            etcd_exit: None,
            next_probe: None,
            probe_timing: None,
            last_status: None,
            nomination_change: None,
            nomination_revision: None,
            nomination: None,
            offer_claim: None,
            offer_claim_loss: None,
        }
    }

    /// Runs a quick command to completion, or starts a slow one. `event_message` came with the
    /// event that has caused the command.
    fn carry_out(&mut self, command: Command, event_message: Option<&str>) {
        let context = self.context;
        let progress = self.progress.clone();
        match command {
            // These commands have no result.
            Command::SetRole(role, wording) => {
                context.set_role(role, messages::render(context, wording, event_message));
            }
            Command::LogFailure(wording, next_step) => {
                let why = messages::render(context, wording, event_message).unwrap_or_default();
                messages::log_failure(&why, next_step);
            }
            Command::KillEtcd => {
                if let Some(process) = context.etcd_process() {
                    process.signal(Signal::SIGKILL);
                }
            }
            Command::UseLocalEtcd => etcd::add_local_endpoint(context),

            // These commands only write to the state directory, so their result is known at once.
            Command::CreateCluster => self.queue_result(steps::prepare_new_cluster(context)),
            Command::SaveNomination => match &self.nomination {
                Some(nomination) => self.queue_result(steps::save_nomination(context, nomination)),
                None => {
                    self.start_command(command, async {
                        Input::from_bug("the request to start etcd is missing")
                    });
                }
            },
            Command::ArchiveDataOnly(reason) => self.queue_result(context.folder.archive(reason)),
            Command::ArchiveAndForgetMember(reason) => {
                self.queue_result(steps::archive_and_forget_member(context, reason))
            }

            // These commands wait for etcd or for other hosts.
            Command::FindCluster => self.start_command(command, async move {
                steps::find_cluster(context, &progress).await;
                Event::Done.into()
            }),
            Command::Offer { since, not_before } => self.start_command(command, async move {
                // Other hosts compare the offers, so convert the time to seconds since 1970.
                let since = context.started + since.as_secs();
                let claim = steps::offer_as_spare(context, since, not_before).await;
                Input { offer_claim: Some(claim), ..Event::Done.into() }
            }),
            Command::UpdateUrlsViaPeers => self.start_command(command, async move {
                readdress::update_via_peers(context).await;
                Event::Done.into()
            }),
            Command::SpawnEtcd(_) if etcd::has_lost_data(context) => {
                self.start_command(command, report_lost_data(context, progress));
            }
            Command::SpawnEtcd(mode) => self.start_command(command, async move {
                Input::from_write(context, etcd::spawn(context, mode).await)
            }),
            Command::SaveMemberIds { mode, votes } => {
                let status = self.last_status.clone();
                self.start_command(command, async move {
                    let Some(status) = status else {
                        return Input::from_bug("the member ID is unknown");
                    };
                    Input::from_write(
                        context,
                        etcd::save_member_ids(context, mode, votes, &status).await,
                    )
                });
            }
            Command::UpdateUrlsViaLocalEtcd => self.start_command(command, async move {
                let is_correct = readdress::update_via_local_etcd(context).await;
                Input::from(if is_correct { Event::Done } else { Event::Failed })
            }),
            Command::RequestRemoval(reason) => self.start_command(command, async move {
                steps::request_removal(context, reason, &progress).await;
                Event::Done.into()
            }),
        }
    }

    /// Makes `command` the running command, which cancels the previous one.
    fn start_command(&mut self, command: Command, work: impl Future<Output = Input> + Send + 'a) {
        self.running = Some((command, Box::pin(work)));
    }

    /// Passes the result of a write to the state machine as its next event.
    fn queue_result(&mut self, result: io::Result<()>) {
        self.queued.push_back(Input::from_write(self.context, result));
    }

    /// Waits for the next event. The futures that do work live in `self`, so the ones that lose the
    /// race continue in the next call.
    async fn wait_for_input(&mut self) -> Input {
        self.update_futures();
        let context = self.context;
        let deadline = self.machine.deadline().map(|deadline| self.epoch + deadline);
        let command_result = async {
            match &mut self.running {
                Some((_, work)) => work.await,
                None => std::future::pending().await,
            }
        };

        tokio::select! {
            biased;
            Some(report) = self.progress_reports.recv() => report,
            exit = outcome_of(&mut self.etcd_exit) => self.handle_exit(&exit),
            result = command_result => {
                self.running = None;
                result
            }
            (nomination, revision) = outcome_of(&mut self.nomination_change) => {
                self.handle_nomination(nomination, revision)
            }
            () = outcome_of(&mut self.offer_claim_loss) => Event::NameClaimChanged.into(),
            () = context.signals.was_removed.notified() => Event::RemovedFromCluster.into(),
            status = outcome_of(&mut self.next_probe) => self.handle_probe(status),
            () = sleep_until(deadline) => Event::TimerFired.into(),
        }
    }

    /// Starts the futures that the state machine waits for, and drops all other futures.
    fn update_futures(&mut self) {
        let context = self.context;

        // Cancel a command whose result the state machine no longer needs.
        if let Some((command, _)) = self.running
            && self.machine.pending_command() != Some(command)
        {
            self.running = None;
        }

        if self.etcd_exit.is_none()
            && let Some(process) = context.etcd_process()
        {
            self.etcd_exit = Some(Box::pin(async move { process.wait_for_exit().await }));
        }

        // The first probe with a new timing is sent at once. Later probes wait for their interval.
        let timing = self.machine.probe_timing();
        if timing != self.probe_timing {
            self.probe_timing = timing;
            self.next_probe = timing.map(|_| etcd::probe(context, None));
        } else if timing.is_some() && self.next_probe.is_none() {
            self.next_probe = Some(etcd::probe(context, timing));
        }

        if !self.machine.awaits_nomination() {
            self.nomination_change = None;
            self.nomination_revision = None;
        } else if self.nomination_change.is_none() {
            let change = steps::next_nomination(context, self.nomination_revision);
            self.nomination_change = Some(Box::pin(change));
        }

        if !self.machine.watches_name_claim() {
            self.offer_claim_loss = None;
        } else if self.offer_claim_loss.is_none() {
            let mut claims = context.signals.claim.subscribe();
            let offer_claim = self.offer_claim;
            self.offer_claim_loss = Some(Box::pin(async move {
                drop(claims.wait_for(|claim| *claim != offer_claim).await);
            }));
        }
    }

    fn handle_exit(&self, exit: &Exit) -> Input {
        // Tell the other tasks that the local etcd no longer serves clients.
        self.context.signals.serving.send_replace(None);
        self.context.set_etcd_process(None);
        let others_have_quorum = self.context.others_have_quorum();
        Input::with_message(
            Event::EtcdExited { cause: exit.cause(), others_have_quorum },
            exit.describe(),
        )
    }

    fn handle_nomination(&mut self, record: Option<NominateRecord>, revision: i64) -> Input {
        let nomination =
            record.as_ref().map(|record| Nomination { seq: record.seq, member: record.member });
        self.nomination = record;
        self.nomination_revision = Some(revision);
        Event::Nomination(nomination).into()
    }

    fn handle_probe(&mut self, status: Option<MemberStatus>) -> Input {
        let context = self.context;
        let health = status.as_ref().map(|status| etcd::health(context, status));
        let has_quorum = context.status.borrow().cluster.as_ref().is_some_and(|view| view.quorum);
        self.last_status = status;

        let event = Event::Probed { health, quorum: has_quorum };
        match health {
            Some(health) if !health.has_expected_ids => {
                Input::with_message(event, etcd::wrong_ids_message(context))
            }
            _ => event.into(),
        }
    }
}

/// Runs instead of etcd if the member's data is lost. Waits until the other voters have a quorum,
/// and then reports the loss as an exit of etcd.
async fn report_lost_data(context: &Context, progress: Progress) -> Input {
    let message = etcd::wait_to_report_lost_data(context, &progress).await;

    // An operator may have restored the data during the wait.
    let is_still_lost = etcd::has_lost_data(context);
    // `Amnesia` is the error class for a member that has lost data which it once acknowledged.
    let cause = if is_still_lost { Cause::Logged(Class::Amnesia) } else { Cause::Unknown };
    Input::with_message(Event::EtcdExited { cause, others_have_quorum: true }, message)
}

/// An event for the state machine, with the details that only the runner needs.
struct Input {
    event: Event,
    /// A message for the operator, which the state machine may ask to show.
    message: Option<String>,
    /// In the result of [`Command::Offer`], the name claim under which the offer was written.
    offer_claim: Option<NameClaim>,
}

impl From<Event> for Input {
    fn from(event: Event) -> Self {
        Input { event, message: None, offer_claim: None }
    }
}

impl Input {
    fn with_message(event: Event, message: String) -> Self {
        Input { event, message: Some(message), offer_claim: None }
    }

    /// Converts the result of a write to the state directory.
    fn from_write(context: &Context, result: io::Result<()>) -> Self {
        match result {
            Ok(()) => Event::Done.into(),
            Err(error) => {
                let path = context.folder.path().display();
                Input::with_message(Event::WriteFailed, format!("cannot write to {path}: {error}"))
            }
        }
    }

    /// Reports that a command needs a value which no earlier command has stored.
    fn from_bug(problem: &str) -> Self {
        let message = format!("cannot join: {problem}; this is a bug in quorate, please report it");
        Input::with_message(Event::WriteFailed, message)
    }
}

/// The channel through which a running [`Command`] reports why it is taking long.
#[derive(Clone)]
pub(super) struct Progress {
    reports: mpsc::UnboundedSender<Input>,
}

impl Progress {
    /// Reports that no member answers yet.
    pub(super) fn report_unreachable(&self, why: String) {
        self.reports.send(Input::with_message(Event::ClusterUnreachable, why)).ok();
    }

    /// Reports why the command is blocked, for example because a member rejects this host.
    pub(super) fn report_blocked(&self, why: String) {
        self.reports.send(Input::with_message(Event::Blocked, why)).ok();
    }
}

/// Waits for the future in `slot`, and then empties the slot. Never returns if the slot is empty.
pub(super) async fn outcome_of<T>(slot: &mut Option<BoxFuture<'_, T>>) -> T {
    let Some(future) = slot else { return std::future::pending().await };
    let value = future.await;
    *slot = None;
    value
}
