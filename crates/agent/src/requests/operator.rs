//! Answers a [`Query`], whether it has come through the socket or through the store.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use serde_json::json;
use tokio::sync::{mpsc, oneshot, watch};

use super::socket::{self, Request};
use crate::api::socket::Topic;
use crate::collected_files::CollectedFiles;
use crate::deploys::DryRun;
use crate::executor::since_1970;
use crate::undo::Waiting;
use crate::{copies, pause};
use quorate_base::events::journal;
use quorate_base::ident::{shown, shown_up_to};
use quorate_base::task;
use quorate_exchange::deploys::Directory;
use quorate_exchange::exports::convergence::{Pause, WHY_MAX};
use quorate_exchange::questions::{Decision, DrainQuery, DrainState, Query, Reply, ServiceGap};
use quorate_protocol::status::Status;

const STOPPING: &str = "the agent is stopping";

/// How long `quorate undo` may take for its dry runs.
const PREVIEW: Duration = Duration::from_secs(2);
/// How long an answer waits for the end of a drain. The shortest `--wait` is a second.
const DRAIN_WAIT: Duration = Duration::from_millis(700);

/// Work for the agent's loop.
pub(crate) enum Control {
    OwnStatus(oneshot::Sender<Box<Status>>),
    Retry(oneshot::Sender<Reply>),
    RetryAll(oneshot::Sender<Reply>),
    /// Begins a pause, or ends it with `None`.
    Pause(Option<Pause>, oneshot::Sender<Reply>),
    Drain(DrainQuery, oneshot::Sender<watch::Receiver<Option<DrainState>>>),
    /// See [`Query::ServiceGaps`].
    ServiceGaps(bool, oneshot::Sender<Vec<ServiceGap>>),
    /// Asks for the inputs of a dry run.
    DryRun(oneshot::Sender<Box<DryRun>>),
    /// Asks for the undos that wait.
    Undos(oneshot::Sender<Waiting>),
    Decide(Decision, Box<Waiting>, oneshot::Sender<Result<(), String>>),
}

/// The ways to the agent's loop and to its files.
#[derive(Clone)]
pub(crate) struct Answerer {
    pub(super) requests: mpsc::Sender<Request>,
    pub(super) controls: mpsc::Sender<Control>,
    pub(super) state_dir: Arc<Path>,
    pub(super) settings: super::operator_settings::SettingsRequests,
    /// Signals that the status may have changed.
    pub(super) changes: watch::Receiver<u64>,
}

impl Answerer {
    /// Answers a query. Only a dry run or a forecast needs `directory`.
    pub(super) async fn answer(&self, query: Query, directory: Option<Directory>) -> Reply {
        let drain = matches!(query, Query::PauseAndDrain { .. });
        match query {
            Query::Status => self.topic(Topic::Status).await,
            Query::Collect => self.topic(Topic::Collect).await,
            Query::CollectedFiles => {
                let graph = self.topic(Topic::Graph).await?;
                Ok(json!(serde_json::from_value::<CollectedFiles>(graph).unwrap_or_default()))
            }
            Query::Events(selection) => Ok(json!(journal::read(selection).await)),
            Query::Copy { n, diff } => {
                let folder = self.state_dir.clone();
                let read = task::spawn_blocking(move || copies::read(&folder, n, diff));
                Ok(json!(read.await.map_err(|_| STOPPING)??))
            }
            Query::Retry => self.control(Control::Retry).await?,
            Query::RetryAll => self.control(Control::RetryAll).await?,
            Query::Resume => self.control(|reply| Control::Pause(None, reply)).await?,
            Query::Pause { seconds, message, by }
            | Query::PauseAndDrain { seconds, message, by } => {
                let until = since_1970().as_secs() + 1 + seconds.min(pause::LONGEST.as_secs());
                let message = message.map(|text| shown_up_to(&text, WHY_MAX));
                let pause = Pause { until, by: shown(&by), message, drain };
                self.control(|reply| Control::Pause(Some(pause), reply)).await?
            }
            Query::Drain(query) => {
                let mut state = self.control(|reply| Control::Drain(query, reply)).await?;
                let end = state.wait_for(|it| !it.as_ref().is_some_and(DrainState::is_waiting));
                drop(tokio::time::timeout(DRAIN_WAIT, end).await);
                Ok(json!(*state.borrow()))
            }
            Query::ServiceGaps { recheck } => {
                Ok(json!(self.control(|reply| Control::ServiceGaps(recheck, reply)).await?))
            }
            Query::Undo(decision) => {
                let mut waiting = self.control(Control::Undos).await?;
                if decision == Some(Decision::LockOut) {
                    waiting.retain_lockouts();
                }
                let limit = if decision.is_some() { Duration::ZERO } else { PREVIEW };
                let list = waiting.list(limit).await;
                if let Some(decision) = decision.filter(|_| !list.is_empty()) {
                    let shown = Box::new(waiting);
                    self.control(|reply| Control::Decide(decision, shown, reply)).await??;
                }
                Ok(json!(list))
            }
            Query::StartJob(_)
            | Query::Job { .. }
            | Query::JobTask(_)
            | Query::CancelJob { .. }
            | Query::Follow(_)
            | Query::ForDeployer { .. }
            | Query::HostToken { .. }
            | Query::Label { .. } => Err("this question must come through the store".to_owned()),
            Query::DryRun { diff, .. } => {
                let run = self.control(Control::DryRun).await?;
                Ok(json!(
                    run.of(directory.ok_or("the directory has not arrived whole")?, diff).await?
                ))
            }
            Query::ForecastUndos(change) => {
                let run = self.control(Control::DryRun).await?;
                Ok(json!(run.forecast(&change, directory).await?))
            }
            Query::Lines => {
                Ok(json!(self.control(Control::DryRun).await?.of_running_files().await))
            }
        }
    }

    /// The status without the reports of other hosts.
    pub(super) async fn own_status(&self) -> Reply {
        Ok(self.control(Control::OwnStatus).await?.to_json())
    }

    async fn topic(&self, topic: Topic) -> Reply {
        let text = socket::from_loop(&self.requests, topic).await;
        let text = text.map_err(|_| "the agent is too busy to answer")?;
        serde_json::from_str(&text).map_err(|why| why.to_string())
    }

    async fn control<T>(
        &self,
        make: impl FnOnce(oneshot::Sender<T>) -> Control,
    ) -> Result<T, String> {
        let (reply, answer) = oneshot::channel();
        self.controls.send(make(reply)).await.map_err(|_| STOPPING)?;
        Ok(answer.await.map_err(|_| STOPPING)?)
    }
}
