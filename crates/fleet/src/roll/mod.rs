//! Takes a job from host to host, for `exec`, `host reboot` and `host upgrade`.
//!
//! `link` reaches the hosts, `turn` keeps other callers out, and `gate` chooses each batch.
//! `seen` knows the failures that `--resume` may pass.
//! `restart` takes a restart from agent to agent. Both rolls `wait` for a healthy cluster.

pub mod gate;
pub mod link;
pub mod restart;
mod seen;
#[cfg(test)]
mod simulation;
pub(crate) mod turn;
mod wait;

use std::collections::BTreeMap;
use std::time::Duration;

use serde::Serialize;

use self::gate::{Gate, Next, View};
use self::link::{Link, SshHost};
use self::turn::Turn;
use self::wait::{Look, until_open};
use super::CommandError;
use super::ask::{self, Answers, NoAnswer, plain};
use super::known::{Known, silent};
use super::progress::{Waiting, say};
use super::summary::converged;
use quorate_base::ident::{HostName, counted, listed};
use quorate_base::seal::PublicKey;
use quorate_cluster::report::Report;
use quorate_cluster::requests::{StoreAccess, roll};
use quorate_cluster::runtime::store_access;
use quorate_exchange::jobs::{Job, JobState, Outcome, Task};
use quorate_protocol::status::Status;
use quorate_protocol::verdict::Purpose;

/// How long a host waits for the end of a job, before it answers that the job still runs.
const POLL_SECONDS: u64 = 3;
/// How long a silent host counts as busy at least. An agent may take five minutes to stop.
const MARK: Duration = Duration::from_secs(600);
/// How long the store may take for the note about shown failures.
const NOTE: Duration = Duration::from_secs(5);

/// How far a host has got.
#[derive(Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Stage {
    NotStarted,
    Skipped,
    /// The host was asked to start, and its result is not known.
    Started,
    Done,
    Failed,
}

/// The result of one host.
#[derive(Serialize)]
pub struct Row {
    pub state: Stage,
    pub text: String,
    pub result: Option<Outcome>,
    /// What is wrong with the host, in words that are the same for each caller.
    #[serde(skip)]
    failures: Vec<String>,
}

impl Row {
    pub fn new(state: Stage, text: impl Into<String>) -> Row {
        Row { state, text: text.into(), result: None, failures: Vec::new() }
    }

    /// The row of a job that has ended. `if_well` is its state after a success.
    fn ended(outcome: Outcome, if_well: Stage) -> Row {
        let text = outcome.end.to_string();
        let (state, failures) = match outcome.end.is_success() {
            true => (if_well, Vec::new()),
            false => (Stage::Failed, vec![text.clone()]),
        };
        Row { state, text, result: Some(outcome), failures }
    }
}

pub fn has_begun(rows: &BTreeMap<HostName, Row>) -> bool {
    rows.values().any(|row| !matches!(row.state, Stage::NotStarted | Stage::Skipped))
}

/// A job on its way over the hosts.
pub struct Roll<'a> {
    pub access: StoreAccess,
    pub link: &'a Link,
    pub job: Job,
    /// The package that travels through the store.
    pub package: &'a [u8],
    /// Without a gate, the job runs also in an unhealthy cluster.
    pub gate: Option<Gate>,
    pub serial: usize,
    pub wait: Duration,
    pub is_resumed: bool,
    pub keep_going: bool,
    pub skip_unavailable: bool,
    /// The selected hosts. The rows are valid also after an error or Ctrl-C.
    pub rows: BTreeMap<HostName, Row>,
    /// Gets each final row.
    pub print: &'a dyn Fn(&HostName, &Row),
}

impl Roll<'_> {
    pub(crate) fn hosts(&self, state: Stage) -> Vec<HostName> {
        self.rows
            .iter()
            .filter(|(_, row)| row.state == state)
            .map(|(host, _)| host.clone())
            .collect()
    }

    /// Call this after the user has got the rows. Without the note, `--resume` stops once more.
    pub async fn note_shown_failures(&self) {
        let note = seen::note(&*self.link.store, &self.job.id, &self.rows);
        drop(tokio::time::timeout(NOTE, note).await);
    }

    fn finish(&mut self, host: HostName, row: Row) {
        (self.print)(&host, &row);
        self.rows.insert(host, row);
    }

    /// Returns the batches, and starts nothing.
    pub async fn plan(&mut self) -> Result<Vec<Vec<HostName>>, CommandError> {
        self.admit().await?;
        let left = self.hosts(Stage::NotStarted);
        Ok(match &self.gate {
            Some(gate) => gate.batches(&self.may_begin(gate).await?, &left, self.serial),
            None => left.chunks(self.serial).map(<[_]>::to_vec).collect(),
        })
    }

    /// Runs the job. The caller releases the lock afterwards.
    pub async fn run(&mut self) -> Result<(), CommandError> {
        ask::check_right(&*self.link.store).await?;
        let mut turn = None;
        if let Some(gate) = &self.gate {
            turn = Some(Turn::take(self.link, &self.job.by, self.wait).await?);
            self.may_begin(gate).await?;
        }
        let turn = turn.as_ref();
        let keys = self.admit().await?;

        let hosts = counted(self.hosts(Stage::NotStarted).len(), "host");
        say("job", &format!("{} on {hosts}, {} at a time", self.job.id, self.serial));
        let accepted = if self.is_resumed { self.resume().await? } else { Vec::new() };
        if let Some(turn) = turn.filter(|_| !self.package.is_empty()) {
            say("storing", "the package");
            let id = self.job.id.to_string();
            ask::upload(&*self.link.store, &id, self.package, turn.lock.lease)
                .await
                .map_err(silent)?;
        }
        while !self.hosts(Stage::NotStarted).is_empty()
            && (self.keep_going || self.hosts(Stage::Failed).iter().all(|it| accepted.contains(it)))
        {
            let mut done = self.run_batch(turn, &keys).await;
            if done.is_ok() && turn.is_some() && self.skip_unavailable {
                done = self.admit().await.map(drop);
            }
            done.map_err(|error| {
                if has_begun(&self.rows) { CommandError::late(error.sentence) } else { error }
            })?;
        }
        Ok(())
    }

    async fn report(&self) -> Result<Report, CommandError> {
        let silence = || CommandError::failed("no member answers; see `quorate cluster status`");
        store_access::report(self.access.clone()).await.ok_or_else(silence)
    }

    async fn may_begin(&self, gate: &Gate) -> Result<Report, CommandError> {
        let report = self.report().await?;
        roll::may_begin(&report, gate.allow_gap).map_err(CommandError::refused)?;
        let uuid = report.cluster.as_ref().map(|cluster| &cluster.uuid);
        match self.link.ssh.iter().find(|(_, host)| host.cluster.as_ref() != uuid) {
            Some((host, _)) => {
                Err(CommandError::failed(format!("{host} is not in this cluster; check --cluster")))
            }
            None => self.link.refuse_copies().await.map(|()| report),
        }
    }

    /// Checks that each host can take the job, and returns their keys.
    async fn admit(&mut self) -> Result<BTreeMap<HostName, PublicKey>, CommandError> {
        let known = Known::read(&*self.link.store).await?;
        let published = known.keys_of(&self.hosts(Stage::NotStarted), &self.link.store).await?;
        let pauses = self.obstructing_pauses(&known).await;
        let mut keys = BTreeMap::new();
        let mut unavailable = Vec::new();
        for host in &self.hosts(Stage::NotStarted) {
            let pause = || pauses.get(host).cloned();
            if self.link.ssh.contains_key(host) {
                unavailable.extend(pause().map(|why| (host.clone(), why)));
                continue;
            }
            match (
                self.obstacle(&known, host).or_else(pause),
                published.get(host, known.auth_since),
            ) {
                (None, Some(key)) => keys.extend([(host.clone(), *key)]),
                (why, _) => {
                    unavailable.push((host.clone(), why.unwrap_or("has no key yet".into())))
                }
            }
        }
        if !unavailable.is_empty() && !self.skip_unavailable {
            unavailable.iter().for_each(|(host, why)| say(host, why));
            let hosts = counted(unavailable.len(), "host");
            let next = "nothing was started; to leave such hosts out, pass --skip-unavailable";
            return Err(CommandError::failed(format!("{hosts} cannot take the job, so {next}")));
        }
        for (host, why) in unavailable {
            self.finish(host, Row::new(Stage::Skipped, format!("skipped: {why}")));
        }
        Ok(keys)
    }

    /// Why a host cannot take this job, apart from a pause.
    fn obstacle(&self, known: &Known, host: &HostName) -> Option<String> {
        if let Some(why) = known.job_obstacle(host) {
            return Some(why);
        }
        if known.hosts[host].is_behind() && !self.job.task.is_upgrade() {
            return Some("its agent is too old; run `quorate host upgrade` first".to_owned());
        }
        None
    }

    /// The hosts whose pause keeps the job away, each with a sentence for the user.
    async fn obstructing_pauses(&self, known: &Known) -> BTreeMap<HostName, String> {
        let mut pauses = BTreeMap::new();
        for (name, host) in known.among(&self.hosts(Stage::NotStarted)) {
            let Some(pause) = host.status().and_then(|status| status.paused.as_ref()) else {
                continue;
            };
            let why = match &self.job.task {
                _ if self.job.passes(pause) => continue,
                Task::Command { .. } => format!("{pause}; to run the command anyway, pass --force"),
                _ => pause.to_string(),
            };
            pauses.insert(name, why);
        }

        // Just after `quorate resume`, the report in the store can still show the pause. It counts
        // only if the host cannot be asked.
        let reachable = pauses.keys().filter(|host| known.job_obstacle(host).is_none());
        let statuses = self.link.statuses(&reachable.cloned().collect::<Vec<_>>()).await;
        for (host, status) in statuses.unwrap_or_default() {
            if status.is_ok_and(|status| status.paused.is_none()) {
                pauses.remove(&host);
            }
        }
        pauses
    }

    /// Collects the results of the hosts that an earlier command has started. Returns those whose
    /// failure does not stop the job: the user has seen it, and wants to go on. A bad package must
    /// never reach a second host.
    async fn resume(&mut self) -> Result<Vec<HostName>, CommandError> {
        let mut states = self.link.states(&self.hosts(Stage::NotStarted), &self.job.id, 0).await?;
        states.retain(|_, state| *state != Ok(JobState::Absent));
        if states.is_empty() {
            let why = "no selected host has started this job; check the ID, or leave out --resume";
            return Err(CommandError::failed(why));
        }
        self.compare_tasks(&states.keys().cloned().collect::<Vec<_>>()).await?;

        self.follow(states, &Answers::new()).await?;
        if self.job.task.is_upgrade() {
            return Ok(Vec::new());
        }
        seen::hosts(&*self.link.store, &self.job.id, &self.rows).await
    }

    /// Fails if these hosts have run something else under the ID of this job.
    async fn compare_tasks(&self, hosts: &[HostName]) -> Result<(), CommandError> {
        let tasks = self.link.tasks(hosts, &self.job.id).await?;
        let tasks: Vec<Task> = tasks.into_values().flatten().flatten().collect();
        if let Some(other) = tasks.iter().find(|task| !task.is_like(&self.job.task)) {
            return Err(CommandError::usage(format!(
                "job {} was another command: {}; repeat that one, or leave out --resume",
                self.job.id,
                plain(&other.to_string())
            )));
        }
        Ok(())
    }

    async fn run_batch(
        &mut self,
        turn: Option<&Turn<'_>>,
        keys: &BTreeMap<HostName, PublicKey>,
    ) -> Result<(), CommandError> {
        let mut batch = self.hosts(Stage::NotStarted);
        let mut before = Answers::new();
        if let Some((gate, turn)) = self.gate.as_ref().zip(turn) {
            batch = self.pass(gate, turn, &batch, &mut before).await?;
            turn.mark(&batch, &self.job.id, self.limit().max(MARK)).await?;
        }
        batch.truncate(self.serial);
        let started =
            batch.iter().map(|host| (host.clone(), Row::new(Stage::Started, "may have started")));
        self.rows.extend(started);
        let mut states =
            self.link.start(&batch, &self.job, keys, turn.map(|turn| &turn.lock)).await?;
        for host in &batch {
            if let Some(Err(NoAnswer::Failed(why))) = states.get(host) {
                self.finish(host.clone(), Row::new(Stage::Failed, format!("refused: {why}")));
                states.remove(host);
            }
        }
        self.follow(states, &before).await?;
        if let Some(turn) = turn {
            batch.retain(|host| self.rows[host].result.is_some());
            // The gate removes a mark that stays.
            drop(turn.unmark(&batch).await);
        }
        Ok(())
    }

    /// Waits until the gate opens, and returns the batch. `before` gets the status of its hosts.
    async fn pass(
        &self,
        gate: &Gate,
        turn: &Turn<'_>,
        left: &[HostName],
        before: &mut Answers<Status>,
    ) -> Result<Vec<HostName>, CommandError> {
        let mut waiting = Waiting::new(self.wait + gate.pause);
        let look = async |calm| {
            loop {
                let next = async {
                    let busy = turn.busy().await?;
                    let view = View { busy: &busy, report: &self.report().await?, left, calm };
                    Ok::<_, CommandError>(gate.next(&view, self.serial))
                };
                let batch = match next.await {
                    Ok(Next::Start(batch)) => batch,
                    Ok(Next::Calming) => {
                        let why = "until the cluster has been healthy for the time in --pause";
                        return Ok(Look::Healthy(why.to_owned()));
                    }
                    Ok(Next::Closed(why)) => return Ok(Look::Unhealthy(why)),
                    Err(error) => return Ok(Look::Unhealthy(error.sentence)),
                };
                if batch.iter().all(|host| before.contains_key(host)) {
                    return Ok(Look::Open(batch));
                }
                // The answers take time, so the gate must decide again.
                before.extend(self.link.statuses(&batch).await?);
                let silent = before.extract_if(.., |_, status| status.is_err()).last();
                if let Some((host, _)) = silent {
                    return Ok(Look::Healthy(format!("{host} does not answer")));
                }
            }
        };
        let again = async |why: String| {
            if waiting.again(&why).await {
                return Ok(());
            }
            Err(CommandError::late(format!("no host may go down: {}", plain(&why))))
        };
        until_open(look, again).await
    }

    /// How long a host may take for the job, and to converge.
    fn limit(&self) -> Duration {
        match self.job.task {
            Task::Command { timeout_seconds, .. } => {
                self.wait + Duration::from_secs(timeout_seconds)
            }
            _ => self.wait,
        }
    }

    /// Waits until each of these hosts has its final row.
    async fn follow(
        &mut self,
        mut states: Answers<JobState>,
        before: &Answers<Status>,
    ) -> Result<(), CommandError> {
        let mut waiting = Waiting::new(self.limit());
        let mut lost_store = None;
        loop {
            for (host, state) in std::mem::take(&mut states) {
                self.note(host, state);
            }
            let (ended, running): (Vec<_>, Vec<_>) = self
                .hosts(Stage::Started)
                .into_iter()
                .partition(|host| self.rows[host].result.is_some());
            let statuses = self.link.statuses(&ended).await;
            for (host, status) in statuses.map_err(|why| lost_store = Some(why)).unwrap_or_default()
            {
                let earlier = before.get(&host).and_then(|status| status.as_ref().ok());
                let Ok(now) = status else { continue };
                let Some((state, text)) = judge(earlier, &now) else { continue };
                let Some(row) = self.rows.remove(&host) else { continue };
                let text = format!("{}, {text}", row.text);
                self.finish(host, Row { state, text, failures: failures(&now), ..row });
            }
            let open = self.hosts(Stage::Started);
            let mut why = format!("for {}", listed(&open));
            if self.job.drain || matches!(self.job.task, Task::Reboot { .. }) {
                why.push_str("; `quorate lock list` shows whether a host waits for its turn");
            }
            if open.is_empty() || !waiting.again(&why).await {
                break;
            }
            let answers = self.link.states(&running, &self.job.id, POLL_SECONDS).await;
            match answers {
                Ok(answers) => {
                    states = answers;
                    lost_store = None;
                }
                Err(error) => lost_store = Some(error),
            }
        }
        lost_store.map_or(Ok(()), |error| Err(CommandError::late(error.sentence)))?;
        for host in self.hosts(Stage::Started) {
            let Some(row) = self.rows.remove(&host) else { continue };
            let missing = if row.result.is_some() { "has not converged" } else { "gave no result" };
            let text = format!("{}, but {missing} within --wait", row.text);
            let failures = vec![missing.to_owned()];
            self.finish(host, Row { state: Stage::Failed, text, failures, ..row });
        }
        Ok(())
    }

    fn note(&mut self, host: HostName, state: Result<JobState, NoAnswer>) {
        let row = match state {
            Ok(JobState::Absent) if self.job.force => {
                Row::new(Stage::Failed, "has not started the job in time, or has rebooted since")
            }
            Ok(JobState::Absent) => Row::new(Stage::Failed, "has not started the job in time"),
            Ok(JobState::Running) => Row::new(Stage::Started, "started"),
            Err(_) if self.rows[&host].state == Stage::Started => return,
            Err(_) => Row::new(Stage::Started, "may have started"),
            Ok(JobState::Ended(outcome)) => {
                Row::ended(outcome, if self.gate.is_some() { Stage::Started } else { Stage::Done })
            }
        };
        if row.state == Stage::Started {
            self.rows.insert(host, row);
        } else {
            self.finish(host, row);
        }
    }
}

/// Runs an upgrade on a host whose agent is down. That needs no cluster, and costs no quorum.
pub async fn revive(name: &HostName, host: &SshHost, job: &Job, wait: Duration) -> Row {
    let mut waiting = Waiting::new(wait);
    let mut state = host.start(job).await;
    loop {
        match state {
            Ok(JobState::Ended(outcome)) => return Row::ended(outcome, Stage::Done),
            Ok(JobState::Absent) => return Row::new(Stage::Failed, "has not started the job"),
            _ if waiting.again(&format!("for {name}, whose agent was down")).await => {}
            _ => {
                return Row::new(
                    Stage::Failed,
                    "may have started, but gave no result within --wait",
                );
            }
        }
        state = host.state(&job.id).await;
    }
}

/// What has failed on a host, as far as that stops a job.
fn failures(status: &Status) -> Vec<String> {
    let verdict = status.verdict();
    let mut names = Vec::from_iter(
        verdict.failures(Purpose::RollingJob).map(|problem| problem.subject.clone()),
    );
    names.dedup();
    names
}

/// Judges a host after its job. Returns `None` until it has converged.
fn judge(before: Option<&Status>, now: &Status) -> Option<(Stage, String)> {
    let old = before.map(failures).unwrap_or_default();
    let new: Vec<String> = failures(now).into_iter().filter(|name| !old.contains(name)).collect();
    now.converged.then(|| match new[..] {
        [] => (Stage::Done, converged(now)),
        _ if before.is_none() => {
            (Stage::Failed, format!("but {} failed, perhaps before the job", listed(new)))
        }
        _ => (Stage::Failed, format!("but {} failed afterwards", listed(new))),
    })
}
