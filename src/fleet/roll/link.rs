//! The way to the hosts of a job: through the store, or over ssh for agents that know no jobs.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use serde::de::DeserializeOwned;

use crate::fleet::CommandError;
use crate::fleet::ask::{Answers, Asking, NoAnswer};
use crate::fleet::lock::Lock;
use crate::fleet::ssh::{Destination, Input, Package, Session};
use crate::protocol::status::Status;
use quorate_base::ident::HostName;
use quorate_base::seal::PublicKey;
use quorate_base::secrets::new_key;
use quorate_base::store::Store;
use quorate_exchange::jobs::{Job, JobId, JobState, Task};
use quorate_exchange::questions::Query;

/// How long a host may take to answer.
const PATIENCE: Duration = Duration::from_secs(10);
/// The same, if it must fetch a package first.
const PACKAGE_PATIENCE: Duration = Duration::from_secs(120);

/// A host that has the package of an upgrade, and is reached over ssh.
pub(crate) struct SshHost {
    session: Session,
    program: String,
    package: String,
    state_dir: String,
    /// The UUID of its cluster.
    pub(super) cluster: Option<String>,
}

impl SshHost {
    pub(crate) async fn open(
        destination: &Destination,
        package: &Package,
    ) -> Result<(HostName, SshHost), CommandError> {
        let session = Session::open(destination).await?;
        session.upload(package).await?;
        let program = package.program();
        let Status { host, state_dir, cluster, .. } =
            session.json(&[&program, "status", "--json"], Input::None).await?;
        let name = HostName::parse(&host).map_err(|_| CommandError::unexpected())?;
        let cluster = cluster.map(|cluster| cluster.uuid);
        Ok((name, SshHost { session, program, package: package.path(), state_dir, cluster }))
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
pub(crate) struct Link {
    pub(crate) store: Arc<dyn Store>,
    pub(crate) ssh: BTreeMap<HostName, SshHost>,
}

impl Link {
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
    pub(super) async fn start(
        &self,
        hosts: &[HostName],
        job: &Job,
        keys: &BTreeMap<HostName, PublicKey>,
        lock: Option<&Lock>,
    ) -> Result<Answers<JobState>, CommandError> {
        let keys =
            hosts.iter().filter_map(|host| Some((host.to_string(), *keys.get(host)?))).collect();
        let sealed = new_key().and_then(|sender| job.seal(&sender, &keys));
        let sealed =
            sealed.ok_or_else(|| CommandError::failed("a host has an invalid public key"))?;
        let limit = if matches!(job.task, Task::Package(_)) { PACKAGE_PATIENCE } else { PATIENCE };
        let asking = Asking { lock, ..Asking::new(&*self.store, limit) };
        let text = serde_json::json!(job).to_string();
        let over_ssh = async |host: &SshHost| {
            host.ask(
                &["job", "start", &host.state_dir, &host.package],
                Input::Whole(text.as_bytes()),
            )
            .await
        };
        self.ask(hosts, asking, &Query::StartJob(sealed), over_ssh).await
    }

    /// Asks for the state of a job. A host may wait `seconds` for its end.
    pub(super) async fn states(
        &self,
        hosts: &[HostName],
        id: &JobId,
        seconds: u64,
    ) -> Result<Answers<JobState>, CommandError> {
        let over_ssh = async |host: &SshHost| {
            host.ask(&["job", "state", &host.state_dir, &id.to_string()], Input::None).await
        };
        let query = Query::Job { id: id.clone(), seconds };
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
