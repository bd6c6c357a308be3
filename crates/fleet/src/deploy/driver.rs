//! Carries out the effects of a [`RolloutMachine`] on a real cluster.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use tokio::time::{Instant, timeout};

use super::source::Source;
use super::watch::{OPTIONAL_REQUEST_LIMIT, RolloutWatch};
use super::writer::{self, Upload, Writer};
use super::{failed, healthy, inquiry, moves, secrets};
use crate::CommandError;
use crate::connection::Connected;
use crate::known::{Known, read_deploys, silent};
use crate::plan::check::{ANSWER_LIMIT, Change, Checked, Depth, HostAnswers, check};
use crate::rollout::{
    CheckPurpose, CheckRequest, DeployUpload, RolloutCluster, RolloutEffect, RolloutError,
    RolloutEvent, RolloutMachine, RolloutOutcome, RolloutPrediction, RolloutProgress,
};
use quorate_base::stderr::tell;
use quorate_exchange::deploys::confirmation::PreviewRecord;
use quorate_exchange::deploys::export_move::ExportMove;
use quorate_exchange::exports::roster::{outline_of, outline_prefixes};
use quorate_protocol::status::Status;

/// The side of a rollout that faces the operator. `checked` is always the last check.
pub trait RolloutConsole {
    fn report(&self, progress: RolloutProgress, checked: &Checked);

    /// Shows how much of a large deploy is in the store.
    fn report_upload(&self, bytes: usize, all: usize);

    /// Shows the mistakes that a check has found. Fails if they forbid the change.
    fn review(&self, purpose: CheckPurpose, checked: &Checked) -> Result<(), CommandError>;

    /// See [`RolloutEffect::Confirm`].
    fn confirm(
        &mut self,
        known: &Known,
        checked: &Checked,
        seen: PreviewRecord,
    ) -> impl Future<Output = Result<PreviewRecord, CommandError>>;

    /// The lines that explain the failures of a host.
    fn errors(&self, status: &Status) -> Vec<String>;
}

pub struct RolloutDriver<'a> {
    connected: &'a Connected,
    /// The files of a new deploy.
    source: Option<&'a Source>,
    /// The cluster as it was read last.
    pub known: Known,
    /// The last check.
    pub checked: Checked,
    /// What the hosts have said about the undos of the deploy. Its later checks use that again.
    answers: Option<HostAnswers>,
    /// The moves away from offline hosts whose withdrawal the command has not seen yet.
    moves: Vec<ExportMove>,
    has_stored: bool,
    writer: Option<Writer>,
    watch: Option<RolloutWatch>,
    due: Instant,
    start: Instant,
    /// The time since 1970 at `start`. The machine's clock ignores later jumps of the system's.
    start_time: Duration,
}

impl<'a> RolloutDriver<'a> {
    pub fn new(connected: &'a Connected, known: Known, source: Option<&'a Source>) -> Self {
        let start = Instant::now();
        RolloutDriver {
            connected,
            source,
            known,
            checked: Checked::default(),
            answers: None,
            moves: Vec::new(),
            has_stored: false,
            writer: None,
            watch: None,
            due: start,
            start,
            start_time: SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default(),
        }
    }

    /// Runs the machine to its end.
    pub async fn run(
        &mut self,
        mut machine: RolloutMachine,
        console: &mut impl RolloutConsole,
    ) -> Result<RolloutOutcome, RolloutError> {
        let mut event = self.cluster();
        loop {
            let mut answer = Ok(None);
            for effect in machine.step(self.start_time + self.start.elapsed(), event) {
                if let RolloutEffect::Finish(result) = effect {
                    self.await_moves().await;
                    for one in self.moves.iter().filter(|_| self.has_stored) {
                        tell(moves::pending(one));
                    }
                    return *result;
                }
                answer = self.carry_out(effect, console).await;
            }

            let next = match answer.transpose() {
                Some(answer) => answer,
                None => {
                    let watch = self.watch.as_mut().expect("a rollout asks, watches or finishes");
                    watch.next_event(self.due).await
                }
            };
            event = next.unwrap_or_else(|error| RolloutEvent::Failed(error.sentence));
        }
    }

    /// Returns the answer, if the effect has one.
    async fn carry_out(
        &mut self,
        effect: RolloutEffect,
        console: &mut impl RolloutConsole,
    ) -> Result<Option<RolloutEvent>, CommandError> {
        let Connected { store, by, .. } = self.connected;
        let answer = match effect {
            RolloutEffect::ReadCluster => {
                // The collecting hosts are asked about the exports that this reads.
                self.await_moves().await;
                self.read_cluster().await?
            }
            RolloutEffect::ReadDeploys(limit) => {
                let deploys = timeout(limit, read_deploys(&**store)).await.map_err(failed)??;
                RolloutEvent::Deploys(deploys)
            }
            RolloutEffect::ReadDigest => {
                let prefixes = outline_prefixes();
                let outline = timeout(OPTIONAL_REQUEST_LIMIT, store.ranges(&prefixes)).await;
                RolloutEvent::Digest(outline_of(outline.map_err(failed)?.map_err(silent)?).digest())
            }
            RolloutEffect::Check(request) => self.check(request, console).await?,
            RolloutEffect::Confirm(seen) => {
                RolloutEvent::Confirmed(console.confirm(&self.known, &self.checked, seen).await?)
            }

            RolloutEffect::TryStore(upload) => {
                let is_stored =
                    self.upload(*upload).store_without_lock(&**store, &self.known).await?;
                if is_stored { RolloutEvent::Stored } else { RolloutEvent::NeedsLock }
            }
            RolloutEffect::Lock => {
                self.writer = Some(Writer::lock(store, by).await?);
                self.read_cluster().await?
            }
            RolloutEffect::Store(upload) => {
                let upload = self.upload(*upload);
                let progress = |bytes| console.report_upload(bytes, upload.data.len());
                self.writer().store(&upload, progress).await?;
                RolloutEvent::Stored
            }
            RolloutEffect::StoreRecords(records) => {
                self.writer().records(&records).await?;
                RolloutEvent::Stored
            }

            RolloutEffect::Watch(hosts) => {
                self.watch = Some(RolloutWatch::of_hosts(store, hosts).with_deploys());
                RolloutEvent::Watching
            }
            RolloutEffect::AskCollectors(request, hosts) => {
                self.watch.insert(RolloutWatch::of_hosts(store, hosts)).post(request).await?
            }
            RolloutEffect::WatchHealth { hosts, expected, time } => {
                match healthy::observe(store, &hosts, &expected, time).await? {
                    Some(states) => RolloutEvent::Unhealthy(states),
                    // Silence is good news only if the store still answers.
                    None => self.read_cluster().await?,
                }
            }
            RolloutEffect::AskErrors(hosts) => {
                let mut errors = Vec::new();
                for (host, status) in inquiry::statuses(&hosts, self.connected).await? {
                    errors.extend(
                        console.errors(&status).into_iter().map(|text| (host.clone(), text)),
                    );
                }
                RolloutEvent::Errors(errors)
            }

            RolloutEffect::Unlock => {
                if let Some(writer) = self.writer.take() {
                    writer.unlock().await;
                }
                return Ok(None);
            }
            RolloutEffect::Unwatch => {
                if let Some(watch) = self.watch.take() {
                    watch.end().await;
                }
                return Ok(None);
            }
            RolloutEffect::NoteOutcomes(records) => {
                writer::note_outcomes(&**store, records).await;
                return Ok(None);
            }
            RolloutEffect::Clean => {
                if let Err(error) = writer::clean(store, by, &self.known).await {
                    tell(format_args!(
                        "warning: old deploys were not removed: {}\n",
                        error.sentence
                    ));
                }
                return Ok(None);
            }
            RolloutEffect::WakeAt(time) => {
                self.due = self.start + time.saturating_sub(self.start_time);
                return Ok(None);
            }
            RolloutEffect::Report(progress) => {
                console.report(progress, &self.checked);
                return Ok(None);
            }
            RolloutEffect::Finish(_) => return Ok(None),
        };
        self.has_stored |= matches!(answer, RolloutEvent::Stored);
        Ok(Some(answer))
    }

    async fn await_moves(&mut self) {
        if self.has_stored {
            let open = std::mem::take(&mut self.moves);
            self.moves = moves::await_withdrawals(&self.connected.store, open).await;
        }
    }

    fn cluster(&self) -> RolloutEvent {
        RolloutEvent::Cluster(RolloutCluster {
            deploys: self.known.deploys.clone(),
            hosts: self.known.hosts.clone(),
            exports: self.known.exports.clone(),
            digest: self.known.digest.clone(),
            published: self.known.published,
        })
    }

    async fn read_cluster(&mut self) -> Result<RolloutEvent, CommandError> {
        self.known = Known::read(&*self.connected.store).await?;
        Ok(self.cluster())
    }

    async fn check(
        &mut self,
        request: CheckRequest,
        console: &impl RolloutConsole,
    ) -> Result<RolloutEvent, CommandError> {
        let store = &*self.connected.store;
        let depth = match request.purpose {
            CheckPurpose::Deploy => Depth::Mistakes,
            CheckPurpose::DeployInSteps { begun } => Depth::Steps { begun },
            CheckPurpose::OneStep => Depth::OneStep,
            CheckPurpose::Rollback => Depth::Changes,
            CheckPurpose::RollbackInSteps => Depth::ChangesAndSteps,
        };
        let change = Change::new(&request.after, request.new.zip(self.source), depth);
        self.checked = check(store, &self.known, change).await?;
        console.review(request.purpose, &self.checked)?;
        self.ask_about_undos(&request).await;
        if depth != Depth::OneStep {
            self.moves.clone_from(&self.checked.offline_moves);
        }
        if request.new.is_none() {
            self.moves.clear();
            // A failure to warn must not prevent a rollback.
            drop(secrets::warn_about_lacking_secrets(&self.known, &request.after, store).await);
        }

        let checked = &self.checked;
        Ok(RolloutEvent::Checked(Box::new(RolloutPrediction {
            hosts: checked.hosts.clone(),
            tries: checked.tries.clone(),
            shifts: checked.shifts.clone(),
            probe_timeouts: checked.probe_timeouts.clone(),
            old_failures: checked.old_failures.clone(),
            collectors: checked.collectors.clone(),
            damaged: checked.damaged.clone(),
            most_undone: checked.most_undone,
            withdrawals: checked.withdrawals.clone(),
            moves: checked.moves.clone(),
            harms: checked.harms.clone(),
        })))
    }

    /// Corrects the last check with the answers of the hosts.
    async fn ask_about_undos(&mut self, request: &CheckRequest) {
        let is_rollback = request.new.is_none();
        let answers = match self.answers.take() {
            Some(answers) if !is_rollback => answers,
            _ => {
                // Nobody is asked about the rollback of a failed step, and the hosts wait for it.
                let is_automatic = is_rollback && self.source.is_some();
                let limit = if is_automatic { inquiry::ANSWER_LIMIT } else { ANSWER_LIMIT };
                let new = self.source.filter(|_| !is_rollback).map(|source| &source.directory);
                let store = &*self.connected.store;
                HostAnswers::ask(store, &self.known, &self.checked, (&request.after, new), limit)
                    .await
            }
        };
        self.checked.take_answers(&answers);
        self.answers = Some(answers);
    }

    fn upload(&self, upload: DeployUpload) -> Upload<'a> {
        let source = self.source.filter(|_| upload.has_files);
        let data = source.map_or(&[][..], |source| source.directory.data());
        Upload { id: upload.id, record: upload.record, data }
    }

    fn writer(&self) -> &Writer {
        self.writer.as_ref().expect("a rollout takes the lock before it writes with it")
    }
}
