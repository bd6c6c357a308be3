//! The way to the hosts of a job: through the store, or over ssh for old or dead agents.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use serde::de::DeserializeOwned;

use crate::CommandError;
use crate::ask::{Answers, Asking, NoAnswer};
use crate::lock::Lock;
use crate::ssh::{Destination, Input, Package, Server, Session};
use quorate_base::ident::HostName;
use quorate_base::seal::PublicKey;
use quorate_base::secrets::new_key;
use quorate_base::store::Store;
use quorate_exchange::jobs::{Job, JobId, JobState, Task};
use quorate_exchange::questions::Query;
use quorate_protocol::status::Status;

/// How long a host may take to answer.
const PATIENCE: Duration = Duration::from_secs(10);
/// The same, if it must fetch a package first.
const PACKAGE_PATIENCE: Duration = Duration::from_secs(120);

/// A host that has the package of an upgrade, and is reached over ssh.
pub struct SshHost {
    session: Session,
    program: String,
    package: String,
    state_dir: String,
    /// The UUID of its cluster.
    pub(super) cluster: Option<String>,
    /// Whether its service is not running.
    pub is_down: bool,
}

impl SshHost {
    /// The program of `runner` does the job, and `package` is what it installs.
    pub async fn open(
        destination: &Destination,
        runner: &Package,
        package: &Package,
    ) -> Result<(HostName, SshHost), CommandError> {
        let session = Session::open(destination).await?;
        session.upload(runner).await?;
        if package.sha256 != runner.sha256 {
            session.send(package, "etcd").await?;
        }
        let program = runner.program();

        let is_active = ["systemctl", "--quiet", "is-active", "quorate.service"];
        let is_down = !session.run(&is_active, Input::None).await?.is_success();
        let (name, state_dir, cluster) = if is_down {
            let Server { name, state_dir, cluster } = session.server().await?;
            (name, state_dir, cluster)
        } else {
            let Status { host, state_dir, cluster, .. } =
                session.json(&[&program, "status", "--json"], Input::None).await?;
            (HostName::parse(&host).ok(), state_dir, cluster.map(|cluster| cluster.uuid))
        };
        if is_down && cluster.is_none() {
            return Err(CommandError::failed("it is in no cluster; run `quorate host add`"));
        }
        let (name, package) = (name.ok_or_else(CommandError::unexpected)?, package.path());
        Ok((name, SshHost { session, program, package, state_dir, cluster, is_down }))
    }

    pub(super) async fn start(&self, job: &Job) -> Result<JobState, NoAnswer> {
        let text = serde_json::json!(job).to_string();
        let words = ["job", "start", &self.state_dir, &self.package];
        self.ask(&words, Input::Whole(text.as_bytes())).await
    }

    pub(super) async fn state(&self, id: &JobId) -> Result<JobState, NoAnswer> {
        self.ask(&["job", "state", &self.state_dir, &id.to_string()], Input::None).await
    }

    async fn ask<T: DeserializeOwned>(
        &self,
        words: &[&str],
        input: Input<'_>,
    ) -> Result<T, NoAnswer> {
        let words = [&[self.program.as_str()], words].concat();
        self.session.json(&words, input).await.map_err(|_| NoAnswer::Late)
    }
}

/// Reaches hosts.
pub struct Link {
    pub store: Arc<dyn Store>,
    pub ssh: BTreeMap<HostName, SshHost>,
}

impl Link {
    /// Fails if one of the servers has only a copy of its host's state.
    pub(super) async fn refuse_copies(&self) -> Result<(), CommandError> {
        let each = self.ssh.iter().map(|(name, SshHost { session, state_dir, .. })| {
            crate::copy::refuse(session, state_dir, &*self.store, name)
        });
        join_all(each).await.into_iter().collect()
    }

    async fn ask<T: DeserializeOwned>(
        &self,
        hosts: &[HostName],
        asking: Asking<'_>,
        query: &Query,
        over_ssh: impl AsyncFn(&SshHost) -> Result<T, NoAnswer>,
    ) -> Result<Answers<T>, CommandError> {
        let (direct, others): (Vec<_>, Vec<_>) =
            hosts.iter().cloned().partition(|host| self.ssh.contains_key(host));
        let mut answers = asking.ask(&others, query).await?;
        let replies = join_all(direct.iter().map(|host| over_ssh(&self.ssh[host]))).await;
        answers.extend(direct.into_iter().zip(replies));
        Ok(answers)
    }

    /// Asks the hosts to start the job. A host that is late may have started it.
    pub(crate) async fn start(
        &self,
        hosts: &[HostName],
        job: &Job,
        keys: &BTreeMap<HostName, PublicKey>,
        lock: Option<&Lock>,
    ) -> Result<Answers<JobState>, CommandError> {
        let keys = hosts
            .iter()
            .filter_map(|host| Some((host.to_string(), *keys.get(host)?)))
            .collect::<BTreeMap<_, _>>();
        let sealed = new_key().and_then(|sender| job.seal(&sender, &keys));
        let sealed =
            sealed.ok_or_else(|| CommandError::failed("a host has an invalid public key"))?;
        let limit = if job.task.package().is_some() { PACKAGE_PATIENCE } else { PATIENCE };
        let asking = Asking { lock, ..Asking::new(&*self.store, limit) };
        let over_ssh = async |host: &SshHost| host.start(job).await;
        self.ask(hosts, asking, &Query::StartJob(sealed), over_ssh).await
    }

    /// Asks for the state of a job. A host may wait `seconds` for its end.
    pub(crate) async fn states(
        &self,
        hosts: &[HostName],
        id: &JobId,
        seconds: u64,
    ) -> Result<Answers<JobState>, CommandError> {
        let over_ssh = async |host: &SshHost| host.state(id).await;
        let query = Query::Job { id: id.clone(), seconds };
        self.ask(hosts, Asking::new(&*self.store, PATIENCE), &query, over_ssh).await
    }

    /// Asks what the hosts have run as this job.
    pub(super) async fn tasks(
        &self,
        hosts: &[HostName],
        id: &JobId,
    ) -> Result<Answers<Option<Task>>, CommandError> {
        let over_ssh = async |host: &SshHost| {
            host.ask(&["job", "task", &host.state_dir, &id.to_string()], Input::None).await
        };
        let query = Query::JobTask(id.clone());
        self.ask(hosts, Asking::new(&*self.store, PATIENCE), &query, over_ssh).await
    }

    /// Asks the agents themselves, because a record in the store may be from before a reboot.
    pub(super) async fn statuses(
        &self,
        hosts: &[HostName],
    ) -> Result<Answers<Status>, CommandError> {
        let over_ssh = async |host: &SshHost| host.ask(&["status", "--json"], Input::None).await;
        self.ask(hosts, Asking::new(&*self.store, PATIENCE), &Query::Status, over_ssh).await
    }
}
