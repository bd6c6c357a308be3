//! Runs the `cron` jobs that have a `lock`. Each has a task, which claims its starts in the store
//! and watches for missed ones.

mod claims;
mod clock;
mod misses;
#[cfg(test)]
mod simulation;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use async_trait::async_trait;
use tokio::sync::watch;
use tokio_util::sync::{CancellationToken, DropGuard};

use quorate_base::ident::{HostName, ResourceId};
use quorate_base::spec::Fields;
use quorate_base::store::Store;
use quorate_base::task;
use quorate_engine::graph::Graph;
use quorate_engine::scheduler::Engine;
use quorate_exchange::jobs::starts::{self, LATENESS_MAX};
use quorate_exchange::locks::turns::of_kind;
use quorate_kinds::builtin::cron::shared_job::SharedJob;
use quorate_protocol::status::State;
use quorate_protocol::verdict::{HostProblem, ProblemKind};

/// The clock, the calendar and the unit of a job. All times are in Unix seconds.
#[async_trait]
trait JobMachine: Send + Sync {
    fn now(&self) -> i64;
    /// Returns early if somebody sets the clock.
    async fn wait_until(&self, time: i64);
    async fn start_after(&self, time: i64) -> Result<Option<i64>, String>;
    async fn wait_until_idle(&self) -> Result<(), String>;
    async fn start(&self, start: i64) -> Result<(), String>;
}

#[async_trait]
impl JobMachine for SharedJob {
    fn now(&self) -> i64 {
        jiff::Timestamp::now().as_second()
    }

    async fn wait_until(&self, time: i64) {
        clock::wait_until(time).await;
    }

    async fn start_after(&self, time: i64) -> Result<Option<i64>, String> {
        SharedJob::start_after(self, time).await
    }

    async fn wait_until_idle(&self) -> Result<(), String> {
        SharedJob::wait_until_idle(self).await
    }

    async fn start(&self, _: i64) -> Result<(), String> {
        SharedJob::start(self).await
    }
}

/// What is wrong with each job.
type Warnings = watch::Sender<BTreeMap<ResourceId, String>>;

/// One job on this host.
struct JobTask {
    id: ResourceId,
    host: HostName,
    key: String,
    store: Arc<dyn Store>,
    machine: Arc<dyn JobMachine>,
    warnings: Warnings,
    /// False if a timer may just have run the last starts.
    may_look_back: bool,
    end: CancellationToken,
}

impl JobTask {
    async fn run(self) {
        let watching = self.end.run_until_cancelled(self.watch_for_misses());
        tokio::join!(self.claim_starts(), watching);
    }

    fn set_warning(&self, text: Option<String>) {
        self.warnings.send_modify(|all| match text {
            Some(text) => drop(all.insert(self.id.clone(), text)),
            None => drop(all.remove(&self.id)),
        });
    }

    /// A record may be from before an edit of the calendar.
    async fn still_scheduled(&self, start: Option<i64>) -> Option<i64> {
        let start = start.filter(|start| (1..=jiff::Timestamp::MAX.as_second()).contains(start))?;
        self.start_after(start - 1).await.filter(|found| *found == start)
    }

    /// Tries until systemd answers. `None` if the calendar has no further start.
    async fn start_after(&self, time: i64) -> Option<i64> {
        while !self.end.is_cancelled() {
            match self.machine.start_after(time).await {
                Ok(start) => return start,
                Err(error) => tracing::warn!("{}: cannot find its next start: {error}", self.id),
            }
            tokio::time::sleep(claims::RETRY_DELAY).await;
        }
        None
    }
}

fn shown_time(start: i64) -> String {
    let time = jiff::Timestamp::from_second(start).unwrap_or_default();
    time.strftime("%Y-%m-%d %H:%M:%S UTC").to_string()
}

pub(super) struct SharedJobs {
    store: Arc<dyn Store>,
    host: HostName,
    /// The fields with which each task has begun, and what ends it.
    running: BTreeMap<ResourceId, (Fields, DropGuard)>,
    /// The jobs that have had a timer, or have been absent, since they last had a task.
    without_lock: BTreeSet<ResourceId>,
    warnings: Warnings,
    changes: watch::Receiver<BTreeMap<ResourceId, String>>,
}

impl SharedJobs {
    pub(super) fn new(store: Arc<dyn Store>, host: HostName) -> Self {
        let (warnings, changes) = watch::channel(BTreeMap::new());
        SharedJobs {
            store,
            host,
            running: BTreeMap::new(),
            without_lock: BTreeSet::new(),
            warnings,
            changes,
        }
    }

    /// A host takes part in a job from the moment at which its resource has written the unit.
    pub(super) fn follow(&mut self, graph: &Graph, engine: &Engine) {
        let is_outdated = |id: &ResourceId, (fields, _): &mut (Fields, DropGuard)| {
            graph.vertices.get(id).is_none_or(|now| now.meta.noop || now.fields != *fields)
        };
        for (id, _) in self.running.extract_if(.., is_outdated) {
            self.warnings.send_modify(|all| drop(all.remove(&id)));
        }

        for vertex in of_kind(graph, "cron").filter(|vertex| !vertex.meta.noop) {
            if self.running.contains_key(&vertex.id)
                || engine.state_of(&vertex.id) != Some(State::Ok)
            {
                continue;
            }
            let Some(job) = SharedJob::of(&vertex.id, &vertex.fields) else {
                self.without_lock.insert(vertex.id.clone());
                continue;
            };
            let end = CancellationToken::new();
            self.running
                .insert(vertex.id.clone(), (vertex.fields.clone(), end.clone().drop_guard()));
            let job = JobTask {
                id: vertex.id.clone(),
                host: self.host.clone(),
                key: starts::key(&job.lock),
                store: self.store.clone(),
                machine: Arc::new(job),
                warnings: self.warnings.clone(),
                may_look_back: !self.without_lock.remove(&vertex.id),
                end,
            };
            task::spawn(job.run());
        }
    }

    /// Waits for a change of [`Self::missed_starts`]. Cancel-safe.
    pub(super) async fn changed(&mut self) {
        drop(self.changes.changed().await);
    }

    pub(super) fn missed_starts(&self) -> Vec<HostProblem> {
        let warn = |(id, text): (&ResourceId, &String)| {
            HostProblem::new(ProblemKind::ResourceWarning, text).of(id)
        };
        self.changes.borrow().iter().map(warn).collect()
    }
}
