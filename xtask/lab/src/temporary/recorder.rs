//! Collects the observations of a temporary cluster, for a recording.

use std::time::Duration;

use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::timeout;

use super::{Lab, runtime};
use crate::view::{Follower, Observation, Story};

/// Later observations are dropped. They would not fit into a recording anyway.
const OBSERVATIONS_MAX: usize = 100_000;
/// A cluster at rest has been silent for this time. An agent probes the members once a second.
const SILENCE: Duration = Duration::from_millis(1_500);
/// How long to wait for a cluster to come to rest.
const PATIENCE: Duration = Duration::from_secs(45);

/// Collects observations until it is dropped. Its commands in the nodes end with the nodes.
#[derive(Debug)]
pub struct Recorder {
    observations: watch::Receiver<Vec<Observation>>,
    task: JoinHandle<()>,
}

impl Lab {
    /// Begins to observe the cluster.
    pub fn record(&self) -> anyhow::Result<Recorder> {
        let runtime = runtime()?;
        let (mut follower, known) = runtime.block_on(Follower::start(&self.engine, self.name()));
        let (sender, observations) = watch::channel(known);
        let task = runtime.spawn(async move {
            while let Some(next) = follower.next().await {
                sender.send_modify(|all| {
                    all.extend(next);
                    all.truncate(OBSERVATIONS_MAX);
                });
            }
        });
        Ok(Recorder { observations, task })
    }
}

impl Recorder {
    /// Waits until the cluster is at rest, and returns all observations so far.
    pub fn at_rest(&self) -> anyhow::Result<Vec<Observation>> {
        let mut observations = self.observations.clone();
        runtime()?.block_on(async {
            let rest = async {
                loop {
                    while let Ok(Ok(())) = timeout(SILENCE, observations.changed()).await {}
                    let all = observations.borrow_and_update().clone();
                    if Story::of_recording(all).0.is_at_rest()
                        || observations.changed().await.is_err()
                    {
                        break;
                    }
                }
            };
            // A busy cluster is recorded as it is.
            drop(timeout(PATIENCE, rest).await);
        });
        Ok(self.observations.borrow().clone())
    }
}

impl Drop for Recorder {
    fn drop(&mut self) {
        self.task.abort();
    }
}
