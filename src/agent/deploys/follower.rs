//! Follows the deploys in the store, fetches the newest one that is meant for this host, and
//! prepares it for the agent's loop.

use std::collections::BTreeSet;
use std::io;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::storage::Storage;
use super::{InForce, Prepared};
use crate::agent::graph_file::read::{self, FileRefused};
use crate::cluster::shell::fault;
use crate::deploy::{self, DeployRecord, Deploys, Directory, Next, RunningDeploy};
use crate::ident::HostName;
use crate::spec::CollectRule;
use crate::store::Store;
use crate::store::follow::{FollowEvent, follow};

/// How long the newest deploy may take after the start. Then the host continues with the one in its
/// state directory.
const PATIENCE: Duration = Duration::from_secs(10);
/// The pause after a deploy could not be fetched or written.
const RETRY: Duration = Duration::from_secs(1);

pub(super) struct Follower {
    pub(super) reader: Reader,
    pub(super) prepared: mpsc::Sender<Prepared>,
    /// The graph that the agent runs.
    pub(super) in_force: watch::Receiver<InForce>,
    /// Counts how often an operator has accepted the current store.
    pub(super) accepted: watch::Receiver<u64>,
}

/// Fetches and reads deploys.
#[derive(Clone)]
pub(super) struct Reader {
    pub(super) store: Arc<dyn Store>,
    pub(super) host: HostName,
    pub(super) storage: Storage,
    /// Further collect rules, from a file of this host.
    pub(super) rules: Arc<[CollectRule]>,
}

/// A deploy that is being fetched and read.
struct UnderWay {
    wanted: Option<RunningDeploy>,
    task: JoinHandle<Result<Prepared, String>>,
}

impl Drop for UnderWay {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Follower {
    /// Runs until the agent ends.
    pub(super) async fn run(mut self) {
        let mut events = follow(self.reader.store.clone(), &deploy::prefix());
        let (mut known, mut accepts) = (None::<Deploys>, false);
        let mut running = self.reader.storage.running();
        // The last deploy that was sent. An inner `None` means that there is no deploy.
        let mut sent: Option<Option<RunningDeploy>> = None;
        let mut under_way: Option<UnderWay> = None;
        let mut fallback = Some(Instant::now() + PATIENCE);
        let (mut retry, mut trouble) = (None, String::new());
        loop {
            tokio::select! {
                event = events.recv() => match event {
                    None => return,
                    Some(FollowEvent::Reset(all)) => known = Some(Deploys::new(&all.entries)),
                    Some(FollowEvent::Changes(batch)) => {
                        let known = known.get_or_insert_default();
                        batch.changes.iter().for_each(|change| known.change(change));
                    }
                    Some(FollowEvent::Lost(_)) => {}
                },
                Ok(()) = self.accepted.changed() => accepts = true,
                Ok(()) = self.in_force.changed() => {
                    let in_force = self.in_force.borrow_and_update().clone();
                    match in_force {
                        InForce::Deploy(deploy, inputs) => {
                            fallback = None;
                            running.clone_from(&deploy);
                            let is_newest = sent.as_ref() == Some(&deploy) && under_way.is_none();
                            self.reader.record(deploy, inputs, is_newest).await;
                        }
                        // There is no graph yet, so an earlier deploy is better than none.
                        InForce::Nothing => fallback = fallback.map(|_| Instant::now()),
                    }
                }
                done = finished(&mut under_way) => {
                    let wanted = under_way.take().and_then(|one| one.wanted.clone());
                    match done {
                        Ok(prepared) => {
                            sent = Some(wanted);
                            if self.prepared.send(prepared).await.is_err() {
                                return;
                            }
                        }
                        Err(why) => {
                            if trouble != why {
                                tracing::warn!(error = %why, "cannot get a deploy, retrying");
                                trouble = why;
                            }
                            retry = Some(Instant::now() + RETRY);
                        }
                    }
                }
                () = until(fallback) => {
                    fallback = None;
                    let stored = running.clone().filter(|one| sent != Some(Some(one.clone())));
                    let is_new = running.is_none() && known.is_none();
                    let substitute = match is_new {
                        // A host that never had a deploy, and cannot ask for one.
                        true => self.reader.load(None, None).await.ok(),
                        false => self.reader.stored(stored).await,
                    };
                    if let Some(prepared) = substitute
                        && self.prepared.send(prepared.into_substitute()).await.is_err()
                    {
                        return;
                    }
                }
                () = until(retry) => retry = None,
            }
            if retry.is_some() {
                continue;
            }
            let Some(known) = &known else { continue };
            let wanted = match known.next_for(&self.reader.host, running.as_ref(), accepts) {
                Next::Keep if sent.is_none() => running.clone(),
                Next::Keep => continue,
                Next::Nothing => None,
                Next::Run(deploy) => Some(deploy),
            };
            if sent.as_ref() == Some(&wanted) {
                (accepts, under_way) = (false, None);
            } else if under_way.as_ref().is_none_or(|one| one.wanted != wanted) {
                let record = wanted.as_ref().and_then(|one| known.get(one.id)).cloned();
                let task = tokio::spawn(self.reader.clone().prepare(wanted.clone(), record));
                under_way = Some(UnderWay { wanted, task });
            }
        }
    }
}

/// The result of the deploy that is being fetched; waits for ever if there is none.
async fn finished(under_way: &mut Option<UnderWay>) -> Result<Prepared, String> {
    match under_way {
        Some(one) => (&mut one.task).await.unwrap_or_else(|failure| Err(failure.to_string())),
        None => std::future::pending().await,
    }
}

async fn until(at: Option<Instant>) {
    match at {
        Some(at) => tokio::time::sleep_until(at).await,
        None => std::future::pending().await,
    }
}

impl Reader {
    /// The deploy in the state directory, to replace a newer one that cannot be used now.
    async fn stored(&self, deploy: Option<RunningDeploy>) -> Option<Prepared> {
        let (storage, wanted) = (self.storage.clone(), deploy.clone()?);
        let read = tokio::task::spawn_blocking(move || storage.data(&wanted));
        let data = read.await.ok().flatten()?;
        match self.load(deploy, Some(data)).await {
            Ok(prepared) => Some(prepared),
            Err(why) => {
                tracing::warn!(error = %why, "cannot use the deploy in the state directory");
                None
            }
        }
    }

    /// Fetches a deploy and reads the part of this host. An error means that the caller has to try
    /// again. A deploy with mistakes is not an error.
    async fn prepare(
        self,
        wanted: Option<RunningDeploy>,
        record: Option<DeployRecord>,
    ) -> Result<Prepared, String> {
        let Some(deploy) = wanted else { return self.load(None, None).await };
        let (storage, of) = (self.storage.clone(), deploy.clone());
        let stored = tokio::task::spawn_blocking(move || storage.data(&of)).await.ok().flatten();
        if stored.is_some() {
            return self.load(Some(deploy), stored).await;
        }
        // The store does not have it any more, and neither has the disk.
        let record = record.ok_or_else(|| format!("deploy {} is gone", deploy.id))?;
        let fetched = super::fetch(&*self.store, &deploy, &record).await;
        match fetched.map_err(|error| error.to_string())? {
            Ok(directory) => {
                fault::point("deploy-fetched");
                let (storage, id, data) = (self.storage.clone(), deploy.id, directory.clone());
                let save = tokio::task::spawn_blocking(move || storage.save(id, &data));
                let saved = save.await.unwrap_or_else(|failure| Err(io::Error::other(failure)));
                saved.map_err(|why| format!("cannot write to the state directory: {why}"))?;
                fault::point("deploy-saved");
                self.load(Some(deploy), Some(directory)).await
            }
            Err(why) => {
                let loaded = Err(FileRefused::new(format!("deploy {}: {why}", deploy.id)));
                let (deploy, inputs) = (Some(deploy), BTreeSet::new());
                Ok(Prepared { deploy, inputs, loaded, is_substitute: false })
            }
        }
    }

    /// Reads the graph file of this host, and writes the input files that it names. The error is
    /// one of the disk.
    async fn load(
        &self,
        deploy: Option<RunningDeploy>,
        data: Option<Directory>,
    ) -> Result<Prepared, String> {
        let Reader { storage, host, rules, .. } = self.clone();
        let read = move || {
            let (inputs, trouble) = (Mutex::new(BTreeSet::new()), Mutex::new(None));
            let path_of = |relative: &str| {
                let input = data.as_ref().and_then(|one| one.input(relative));
                let input = input.ok_or_else(|| format!("{relative} is not in the deploy"))?;
                let mut inputs = inputs.lock().unwrap_or_else(PoisonError::into_inner);
                let place = storage.place(&input).map_err(|why| {
                    let why = format!("cannot write {relative} to the state directory: {why}");
                    *trouble.lock().unwrap_or_else(PoisonError::into_inner) = Some(why.clone());
                    why
                })?;
                inputs.insert(input.address);
                let end = if relative.ends_with('/') { "/" } else { "" };
                let place = place.to_str().ok_or("the state directory has no UTF-8 name")?;
                Ok(format!("{place}{end}"))
            };
            let loaded = read::of_directory(data.as_ref(), &host, &path_of, &rules);
            let trouble = trouble.into_inner().unwrap_or_else(PoisonError::into_inner);
            let inputs = inputs.into_inner().unwrap_or_else(PoisonError::into_inner);
            trouble.map_or(Ok((loaded, inputs)), Err)
        };
        let read = tokio::task::spawn_blocking(read).await;
        let (loaded, inputs) = read.map_err(|failure| failure.to_string())??;
        fault::point("deploy-loaded");
        let loaded = loaded.map(|(mut source, warnings)| {
            source.forget_text();
            source.deploy.clone_from(&deploy);
            (source, warnings)
        });
        Ok(Prepared { deploy, inputs, loaded, is_substitute: false })
    }

    /// Records what the agent runs. With `clean`, also removes what nobody needs any more.
    async fn record(&self, deploy: Option<RunningDeploy>, inputs: BTreeSet<String>, clean: bool) {
        let storage = self.storage.clone();
        let record = move || storage.record(deploy.as_ref(), &inputs, clean);
        let recorded = tokio::task::spawn_blocking(record).await;
        fault::point("deploy-recorded");
        if let Err(error) = recorded.unwrap_or_else(|failure| Err(io::Error::other(failure))) {
            let problem = "cannot save the deploy; after a restart, the agent needs the store";
            tracing::warn!(%error, "{problem}");
        }
    }
}
