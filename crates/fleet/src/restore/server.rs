//! The steps of a restore that run on a server. The operator's machine uploads its own program, and
//! starts it over ssh for each step. A step goes on if that connection is lost.

use std::fs;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::plan::{ServerState, VoterAddress};
use super::review::{CollectedExport, HostMemory};
use crate::CommandError;
use crate::invitation::Invitation;
use crate::progress::{Waiting, warn};
use crate::setup::{self, NO_RESTORE_TOOL, Setup, address, service, settings};
use quorate_agent::api::socket::{self, Accept};
use quorate_agent::api::status;
use quorate_agent::deploys::storage::has_deploy;
use quorate_agent::exchange::{operator_settings, saved_exports};
use quorate_agent::installation::service::{self as unit, systemctl};
use quorate_agent::installation::{self, controls_systemd, etcd, identity};
use quorate_base::ident::HostName;
use quorate_cluster::address::{CLIENT_PORT, Url};
use quorate_cluster::restore::Rehearsed;
use quorate_cluster::runtime::etcd::process::{Found, Program};
use quorate_cluster::runtime::recovery::rehearsal::{RehearsalError, rehearse};
use quorate_cluster::runtime::state_folder::{self, reset};
use quorate_cluster::runtime::{HostCertificate, QUOTA, recovery, trusts};
use quorate_cluster::tls::Secret;
use quorate_exchange::exports::operator_settings::hosts::SettingsRecords;
use quorate_exchange::exports::working_set::saved;
use quorate_protocol::status::{State, Status, StoreState};

/// How long an old voter may take to accept a connection, before it counts as stopped.
const CONNECT_LIMIT: Duration = Duration::from_secs(2);

/// What the operator's machine sends on standard input.
#[derive(Serialize, Deserialize)]
pub struct StepRequest {
    pub(super) step: ServerStep,
    pub(super) wait: Duration,
    /// Where the archive of `--etcd` is, or will be.
    pub(super) etcd: Option<PathBuf>,
    /// The value of `--address`, if it can be meant for this server.
    pub(super) address: Option<IpAddr>,
    /// The server has nothing that the restored store could take away.
    pub(super) is_new: bool,
}

/// Each step can be repeated. Only those that name an answer have one.
#[derive(Serialize, Deserialize)]
pub(super) enum ServerStep {
    /// Answers with a [`ServerState`].
    Inspect,
    /// Installs etcd and its tool for restores. Answers with the version of etcd.
    Prepare,
    /// Leaves the agent running. Answers with [`Rehearsed`].
    Rehearse {
        snapshot: PathBuf,
    },
    Stop,
    /// Leaves the agent stopped. Answers with [`RestoredData`].
    Restore {
        snapshot: PathBuf,
    },
    Start,
    AwaitQuorum,
    Join {
        cluster: String,
        invitation: Secret,
    },
    /// Answers with a [`HostMemory`].
    AwaitExports,
    Accept,
}

/// The answer to [`ServerStep::Restore`].
#[derive(Serialize, Deserialize)]
pub(super) struct RestoredData {
    pub(super) cluster: String,
    pub(super) notes: String,
}

/// Does one step, after an earlier one has finished.
pub async fn answer(request: StepRequest) -> Result<Value, CommandError> {
    if !controls_systemd() {
        return Err(CommandError::refused("a restore over ssh needs systemd"));
    }
    installation::use_umask_of_service();
    let _lock = service::lock(request.wait).await?;
    let server = ThisServer::read(&request).await?;

    match request.step {
        ServerStep::Inspect => return Ok(json!(server.inspect().await)),
        ServerStep::Prepare => {
            server.prepare().await?;
            return Ok(json!(etcd_program().await?.version));
        }
        ServerStep::Rehearse { snapshot } => return Ok(json!(server.rehearse(&snapshot).await?)),
        ServerStep::Stop => stop().await?,
        ServerStep::Restore { snapshot } => {
            let restored = server.restore(&snapshot).await;
            drop(fs::remove_file(snapshot));
            return Ok(json!(restored?));
        }
        ServerStep::Start => drop(installation::run(&START).await?),
        ServerStep::AwaitQuorum => server.await_status(Status::has_quorum).await?,
        ServerStep::Join { cluster, invitation } => {
            server.join(&cluster, Invitation::parse(invitation.expose())?).await?;
        }
        ServerStep::AwaitExports => return Ok(json!(server.await_exports().await)),
        ServerStep::Accept => {
            socket::ask_to_accept(&server.folder, Accept::Store)
                .map_err(CommandError::of("ask the agent"))?;
        }
    }
    Ok(Value::Null)
}

/// The agent of a voter may wait for the other voters, so the command does not wait for it.
const START: [&str; 3] =
    ["sh", "-c", "systemctl reset-failed quorate; systemctl enable --now --no-block quorate"];

async fn stop() -> Result<(), CommandError> {
    if !unit::property("FragmentPath").await?.is_empty() {
        systemctl("stop").await?;
    }
    Ok(())
}

async fn etcd_program() -> Result<Program, CommandError> {
    match etcd::of_service().await? {
        Found::Program(program) => Ok(program),
        Found::Nothing(why) => Err(CommandError::failed(why)),
    }
}

struct ThisServer {
    name: HostName,
    folder: PathBuf,
    /// The flags with which `init` or `join` would keep the host's settings.
    setup: Setup,
    /// It can go on as a member with the CA that it has.
    has_authority: bool,
    is_new: bool,
    quota: u64,
}

impl ThisServer {
    async fn read(request: &StepRequest) -> Result<ThisServer, CommandError> {
        let variables = unit::environment().await?;
        let chosen_name = variables.get(settings::HOSTNAME).and_then(|it| HostName::parse(it).ok());
        let Some(name) = chosen_name.or_else(setup::machine_name) else {
            return Err(CommandError::refused("this machine has no valid name"));
        };
        let folder = installation::state_dir(&name);
        let name = setup::required_name(&folder).unwrap_or(name);

        let old_address = settings::address(&variables);
        let has_authority = HostCertificate::has_authority_key(&folder)
            && old_address.is_none_or(address::is_own)
            && identity(&folder).is_some_and(|it| it.is_of_cluster() && !it.peer.is_empty());
        let setup = Setup {
            address: old_address.into_iter().chain(request.address).find(|it| address::is_own(*it)),
            zone: variables.get(settings::ZONE).cloned(),
            no_server: settings::is_client(&variables),
            keep_graph: service::keeps_graph().await?,
            etcd: request.etcd.clone(),
            wait: request.wait,
            ..Setup::default()
        };
        let mib = variables.get("QUORATE_ETCD_QUOTA").and_then(|mib| mib.parse::<u64>().ok());
        let quota =
            mib.map(|mib| mib << 20).or_else(|| identity(&folder)?.quota()).unwrap_or(QUOTA);
        Ok(ThisServer { name, folder, setup, has_authority, is_new: request.is_new, quota })
    }

    async fn inspect(&self) -> ServerState {
        let identity = identity(&self.folder);
        let urls = state_folder::last_voter_urls(&self.folder);
        let is_set_up = Path::new(unit::SETTINGS).exists();
        let settings = SettingsRecords::of_kept(self.saved_settings().as_bytes()).settings();

        let mut client_urls = identity.as_ref().map(|it| it.client.clone()).unwrap_or_default();
        if client_urls.is_empty()
            && let Some(own) = self.setup.address.or_else(|| address::of_first_host().ok())
        {
            client_urls.push(format!("https://{}", SocketAddr::new(own, CLIENT_PORT)));
        }
        let kept_etcd = if self.setup.etcd.is_none() { etcd_program().await.ok() } else { None };

        ServerState {
            name: self.name.to_string(),
            instance: identity.as_ref().map(|it| it.instance.clone()),
            cluster: identity.as_ref().and_then(|it| it.cluster_uuid.clone()),
            client_urls,
            barred_hosts: settings.decommissioned().iter().map(HostName::to_string).collect(),
            voters: join_all(urls.into_iter().map(probe)).await,
            has_quorum: status::ask(&self.folder).is_ok_and(|status| status.has_quorum()),
            has_authority: self.has_authority,
            uses_tokens: is_set_up || HostCertificate::path(&self.folder).exists(),
            is_client: self.setup.no_server,
            manages_something: self.setup.keep_graph || has_deploy(&self.folder),
            obstacle: self.check_for_restore().await.err().map(|error| error.sentence),
            etcd: kept_etcd.map(|program| program.version),
            quota: Some(self.quota),
        }
    }

    fn saved_settings(&self) -> String {
        fs::read_to_string(self.folder.join(operator_settings::FILE)).unwrap_or_default()
    }

    /// Fails if [`ThisServer::prepare`] or [`ThisServer::restore`] is bound to fail.
    async fn check_for_restore(&self) -> Result<(), CommandError> {
        if self.setup.etcd.is_none()
            && let Found::Program(program) = etcd::of_service().await?
            && program.restore_tool().is_none()
            && !etcd::has_package_for_restore_tool(&program)
        {
            return Err(CommandError::refused(NO_RESTORE_TOOL));
        }
        if !self.has_authority && self.setup.address.is_none() {
            address::of_first_host()?;
        }
        Ok(())
    }

    async fn prepare(&self) -> Result<(), CommandError> {
        match &self.setup.etcd {
            // The data of an empty cluster must not keep out the etcd that the snapshot needs.
            Some(archive) if self.is_new => etcd::Unpacked::from(archive).await?.install(&[])?,
            _ => self.setup.install_etcd(&self.folder).await?,
        }
        if !etcd::provide_restore_tool().await? {
            return Err(CommandError::refused(NO_RESTORE_TOOL));
        }
        Ok(())
    }

    async fn rehearse(&self, snapshot: &Path) -> Result<Rehearsed, CommandError> {
        // A bare server has no state directory yet, but the copy belongs on the same disk.
        let place = self.folder.ancestors().find(|path| path.exists()).unwrap_or(&self.folder);
        let rehearsed = rehearse(snapshot, &etcd_program().await?, self.quota, place).await;
        Ok(rehearsed.map_err(RehearsalError::before_restore)?)
    }

    async fn restore(&self, snapshot: &Path) -> Result<RestoredData, CommandError> {
        stop().await?;
        if !self.has_authority {
            // An empty cluster gives the server its service, its URLs and a new CA.
            self.forget_cluster()?;
            reset::forget_certificates(&self.folder, &self.name)?;
            self.setup.get_in(&self.folder, self.name.clone()).await?;
            stop().await?;
        }
        if self.is_new {
            reset::forget_store(&self.folder, &self.name)?;
        }

        let program = etcd_program().await?;
        let folder = state_folder::open(&self.folder, &self.name)?;
        let restored = recovery::from_snapshot(&folder, &program, snapshot, self.quota).await?;
        Ok(RestoredData { cluster: restored.uuid, notes: restored.notes })
    }

    /// Archives the old member's data. The host keeps its deploy, its labels and its exports.
    fn forget_cluster(&self) -> Result<(), CommandError> {
        if identity(&self.folder).is_some_and(|identity| identity.is_of_cluster()) {
            reset::run(&self.folder, &self.name, "rejoin", false)?;
        }
        Ok(())
    }

    async fn join(mut self, cluster: &str, invitation: Invitation) -> Result<(), CommandError> {
        if identity(&self.folder).is_some_and(|it| it.cluster_uuid.as_deref() != Some(cluster)) {
            stop().await?;
            self.forget_cluster()?;
            if !trusts(&self.folder, &invitation.token) {
                reset::forget_certificates(&self.folder, &self.name)?;
            }
            if self.is_new {
                reset::forget_store(&self.folder, &self.name)?;
            }
        }

        self.setup.invitation = Some(invitation);
        let entered = self.setup.get_in(&self.folder, self.name).await?;
        if let Some(obstacle) = entered.obstacle {
            warn(&obstacle);
        }
        Ok(())
    }

    async fn await_status(&self, is_reached: fn(&Status) -> bool) -> Result<(), CommandError> {
        let mut waiting = Waiting::new(self.setup.wait);
        loop {
            let why = match status::ask(&self.folder) {
                Ok(status) if is_reached(&status) => return Ok(()),
                Ok(status) if status.has_quorum() => setup::reason_to_wait(&status),
                Ok(status) => status.reason.unwrap_or("the cluster has no quorum yet".to_owned()),
                Err(_) if unit::property("Result").await? != "success" => {
                    return Err(unit::last_error().await.into());
                }
                Err(_) => "the agent is starting".to_owned(),
            };
            if !waiting.again(&why).await {
                return Err(CommandError::late(why));
            }
        }
    }

    async fn await_exports(&self) -> HostMemory {
        let has_published = self.await_status(has_nothing_to_publish).await.is_ok();
        let status = status::ask(&self.folder).unwrap_or_default();

        let exports = fs::read(self.folder.join(saved_exports::FILE)).unwrap_or_default();
        let exports = saved::read(&exports).unwrap_or_default();
        HostMemory {
            has_published,
            distrusts_store: status.distrusts_store(),
            deploy: status.deploy.and_then(|deploy| deploy.id),
            settings: self.saved_settings(),
            collected: exports.addresses().map(CollectedExport::at).collect(),
        }
    }
}

/// A host that distrusts the store publishes its exports, but does not converge.
fn has_nothing_to_publish(status: &Status) -> bool {
    if status.rejects_deploy() && status.resources.is_empty() {
        return true;
    }
    if !status.distrusts_store() {
        return status.converged && status.store.state == StoreState::Live;
    }
    let mut busy = status.resources_in(State::Pending).chain(status.resources_in(State::Running));
    status.graph.generation > 0 && status.unpublished.is_none() && busy.next().is_none()
}

/// An etcd without a quorum may answer no request, but it accepts connections.
async fn probe(url: String) -> VoterAddress {
    let mut answers = false;
    if let Ok(Url { host, port, .. }) = Url::parse("", &url, CLIENT_PORT) {
        answers =
            matches!(timeout(CONNECT_LIMIT, TcpStream::connect((host, port))).await, Ok(Ok(_)));
    }
    VoterAddress { url, answers }
}
