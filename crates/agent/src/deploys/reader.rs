//! Reads a deploy from the store or from the state directory, and prepares its graph file.

use std::collections::BTreeSet;
use std::io;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use thiserror::Error;

use super::Prepared;
use super::storage::Storage;
use crate::graph_file::read::{self, FileRefused, ParsedFile};
use crate::graph_file::site::{self, LoadedSite, Secrets};
use quorate_base::ident::HostName;
use quorate_base::store::Store;
use quorate_base::task;
use quorate_cluster::runtime::fault;
use quorate_exchange::deploys::{DeployRecord, DeployedFiles, Directory, Input, RunningDeploy};
use quorate_protocol::verdict::{WaitCause, WaitReason};
use quorate_site::expand::{CompiledRoles, Source};
use quorate_template::CollectRule;

/// A parsed graph file with its warnings, or the reason why it is rejected.
type Loaded = Result<(ParsedFile, String), FileRefused>;

/// Why an attempt to get a deploy has failed. The caller retries.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub(crate) enum DeployTrouble {
    /// The state directory does not take the deploy, for example because its disk is full.
    #[error("{0}")]
    Unwritable(String),
    /// A cause that can end by itself, such as an outage of the store.
    #[error("{0}")]
    Temporary(String),
}

impl DeployTrouble {
    pub(crate) fn reason(&self, since: Duration) -> WaitReason {
        let why = format!("cannot get the newest deploy, retrying: {self}");
        let reason =
            |end| WaitReason::new(WaitCause::DeployUnavailable, "this host", why, since, end);
        match self {
            DeployTrouble::Unwritable(_) => {
                reason("you free space there, or make it writable").needing_operator()
            }
            DeployTrouble::Temporary(_) => reason("a retry succeeds"),
        }
    }
}

/// Fetches and reads deploys.
#[derive(Clone)]
pub(crate) struct Reader {
    pub(super) store: Arc<dyn Store>,
    pub(super) host: HostName,
    pub(super) storage: Storage,
    /// The extra collect rules from the local file given with `--collect`.
    pub(super) rules: Arc<[CollectRule]>,
    /// The roles of the last site that was read.
    pub(super) compiled: Arc<Mutex<CompiledRoles>>,
}

impl Reader {
    pub(super) fn compiled_roles(&self) -> CompiledRoles {
        self.compiled.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Loads a deploy from the state directory. The agent falls back to this deploy when it cannot
    /// use a newer one.
    pub(super) async fn stored(&self, deploy: Option<RunningDeploy>) -> Option<Prepared> {
        let (storage, wanted) = (self.storage.clone(), deploy.clone()?);
        let read = task::spawn_blocking(move || storage.data(&wanted));
        let data = read.await.ok().flatten()?;
        match self.load(deploy, Some(data)).await {
            Ok(prepared) => Some(prepared),
            Err(why) => {
                tracing::warn!(
                    error = %why,
                    "cannot use the previous deploy"
                );
                None
            }
        }
    }

    /// Fetches a deploy and reads this host's graph file from it. Returns `Err` for a temporary
    /// problem, and the caller must then retry. If the deploy itself is invalid, returns `Ok` with
    /// the error in `Prepared::loaded`.
    pub(super) async fn prepare(
        self,
        wanted: Option<RunningDeploy>,
        record: Option<DeployRecord>,
    ) -> Result<Prepared, DeployTrouble> {
        let Some(deploy) = wanted else { return self.load(None, None).await };
        let (storage, of) = (self.storage.clone(), deploy.clone());
        let stored = task::spawn_blocking(move || storage.data(&of)).await.ok().flatten();
        if stored.is_some() {
            return self.load(Some(deploy), stored).await;
        }
        // The deploy is not on disk, so fetch it. That is possible only if the store still has the
        // deploy's record.
        let record = record.ok_or_else(|| {
            DeployTrouble::Temporary(format!(
                "deploy {} is neither in the state directory nor in the store",
                deploy.id
            ))
        })?;
        let fetched = quorate_exchange::deploys::fetch(&*self.store, &deploy, &record).await;
        match fetched.map_err(|error| DeployTrouble::Temporary(error.to_string()))? {
            Ok(directory) => {
                fault::point("deploy-fetched");
                let (storage, id, data) = (self.storage.clone(), deploy.id, directory.clone());
                let save = task::spawn_blocking(move || storage.save(id, &data));
                let saved = save.await.unwrap_or_else(|failure| Err(io::Error::other(failure)));
                saved.map_err(|why| {
                    DeployTrouble::Unwritable(format!("cannot write to the state directory: {why}"))
                })?;
                fault::point("deploy-saved");
                self.load(Some(deploy), Some(directory)).await
            }
            Err(why) => Ok(Prepared::rejected(&deploy, why)),
        }
    }

    /// Parses this host's graph file from the deploy's data. The graph can refer to other files of
    /// the deploy, such as the `source` of a file resource. This method extracts those files into
    /// the state directory, and fails if it cannot write them.
    pub(super) async fn load(
        &self,
        deploy: Option<RunningDeploy>,
        data: Option<Directory>,
    ) -> Result<Prepared, DeployTrouble> {
        let reader = self.clone();
        let id = deploy.as_ref().map_or(0, |deploy| deploy.id);
        let read = move || reader.parse(id, data.as_ref());
        let read = task::spawn_blocking(read).await;
        let parsed = read.map_err(|failure| DeployTrouble::Temporary(failure.to_string()))?;
        let (loaded, inputs) = parsed.map_err(DeployTrouble::Unwritable)?;
        fault::point("deploy-loaded");
        let loaded = loaded.map(|(mut source, warnings)| {
            source.forget_text();
            source.deploy.clone_from(&deploy);
            (source, warnings)
        });
        Ok(Prepared::new(deploy, inputs, loaded))
    }

    /// Parses this host's graph file. Also returns the addresses of the inputs that must stay in
    /// the state directory.
    fn parse(
        &self,
        id: u64,
        data: Option<&Directory>,
    ) -> Result<(Loaded, BTreeSet<String>), String> {
        let (inputs, trouble) = (Mutex::new(BTreeSet::new()), Arc::new(Mutex::new(None)));
        let (storage, troubles) = (self.storage.clone(), trouble.clone());
        let place = move |input: &Input<'_>, relative: &str| {
            let place = storage.place(input).map_err(|why| {
                let why = format!("cannot write {relative} to the state directory: {why}");
                *troubles.lock().unwrap_or_else(PoisonError::into_inner) = Some(why.clone());
                why
            })?;
            let why = "cannot use deployed files, because `--prefix` is not valid UTF-8";
            place.into_os_string().into_string().map_err(|_| why.to_owned())
        };
        let site = data.and_then(|data| Some((data, data.site(data.graph_file(&self.host)?)?)));
        let (loaded, inputs) = match site {
            Some((data, (name, text))) => {
                let files = Arc::new(DeployedFiles::new(data.clone(), Box::new(place)));
                let mut compiled = self.compiled_roles();
                let reading = Source::read_changed(name, text, files, &mut compiled);
                *self.compiled.lock().unwrap_or_else(PoisonError::into_inner) = compiled;

                let accepted = site::accept(reading, read::Destination::Log);
                let loaded = accepted.map(|(source, warnings)| {
                    let secrets =
                        Secrets::Sealed(Arc::new(self.storage.sealed(id, data, &self.host)));
                    let site = LoadedSite::new(source.into(), secrets, self.rules.to_vec());
                    (ParsedFile::of_site(site), warnings)
                });
                (loaded, data.addresses())
            }
            None => {
                let path_of = |relative: &str| {
                    let input = data.and_then(|one| one.input(relative));
                    let input = input.ok_or_else(|| format!("{relative} is not in the deploy"))?;
                    let mut inputs = inputs.lock().unwrap_or_else(PoisonError::into_inner);
                    let place = place(&input, relative)?;
                    inputs.insert(input.address);
                    Ok(place + if relative.ends_with('/') { "/" } else { "" })
                };
                let loaded = read::of_directory(data, &self.host, &path_of, &self.rules);
                (loaded, inputs.into_inner().unwrap_or_else(PoisonError::into_inner))
            }
        };
        let trouble = trouble.lock().unwrap_or_else(PoisonError::into_inner).take();
        trouble.map_or(Ok((loaded, inputs)), Err)
    }

    /// Writes to the state directory by running the given closure on a blocking thread. A failure
    /// is only logged.
    pub(super) async fn save(
        &self,
        change: impl FnOnce(Storage) -> io::Result<()> + Send + 'static,
    ) {
        let storage = self.storage.clone();
        let saved = task::spawn_blocking(move || change(storage)).await;
        if let Err(error) = saved.unwrap_or_else(|failure| Err(io::Error::other(failure))) {
            let problem = "cannot save the deploy to disk; after a restart, the agent must fetch \
                 it from the store";
            tracing::warn!(%error, "{problem}");
        }
    }
}
