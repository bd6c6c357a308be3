//! `init` and `join`: makes this machine a host of a cluster, or leaves its service as it was.

mod address;
mod service;

use std::fs;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use self::service::{Before, systemctl};
use super::ask::plain;
use super::invitation::Invitation;
use super::progress::{Waiting, interruptible};
use super::ssh::{Input, Package, Session};
use super::summary::{Summary, converged};
use super::{CommandError, EXIT_HOSTS};
use crate::agent::Surroundings;
use crate::installation::{PROGRAM, controls_systemd};
use crate::protocol::status::{self, Role, State, Status, StoreState};
use quorate_base::ident::HostName;
use quorate_base::state_file::{Survives, write};
use quorate_cluster::runtime::{state_folder, trusts};
use quorate_cluster::state_folder::StateIdentity;

/// Holds the token until the host has its certificate.
const TOKEN: &str = "/run/quorate-token";

/// What the user has asked for.
pub(crate) struct Setup {
    /// `None` creates a cluster.
    pub(crate) invitation: Option<Invitation>,
    pub(crate) size: u16,
    pub(crate) address: Option<IpAddr>,
    pub(crate) hostname: Option<HostName>,
    pub(crate) zone: Option<String>,
    pub(crate) no_server: bool,
    pub(crate) keep_graph: bool,
    pub(crate) wait: Duration,
}

/// The state directory of the service.
pub(crate) fn state_dir(host: &HostName) -> PathBuf {
    let state_directory = Some("/var/lib/quorate".into());
    Surroundings { state_directory, ..Surroundings::default() }.state_dir(host)
}

pub(super) fn identity(state_dir: &Path) -> Option<StateIdentity> {
    StateIdentity::parse(&fs::read_to_string(state_dir.join("identity.json")).ok()?).ok()
}

fn is_in_cluster(state_dir: &Path) -> bool {
    identity(state_dir).is_some_and(|identity| identity.is_of_cluster())
}

fn owner(state_dir: &Path) -> Option<HostName> {
    HostName::parse(&identity(state_dir)?.hostname).ok()
}

fn machine_name() -> Option<HostName> {
    HostName::parse(nix::unistd::gethostname().ok()?.to_str()?).ok()
}

/// Gives the state of a stopped standalone agent to `host`. The package starts such an agent.
fn rename(state_dir: &Path, host: &HostName) -> Result<(), CommandError> {
    let Some(owner) = owner(state_dir).filter(|owner| owner != host) else { return Ok(()) };
    let folder = state_folder::open(state_dir, &owner)?;
    folder.keep()?;
    let renamed = folder.update(|identity| identity.hostname = host.to_string());
    renamed.map(drop).map_err(CommandError::of("rename the host"))
}

impl Setup {
    /// Returns when the host has applied its deploy.
    pub(crate) async fn run(&self) -> Result<Summary, CommandError> {
        if !controls_systemd() {
            let why = "this command needs root and systemd; without them, use `quorate run`";
            return Err(CommandError::refused(why));
        }
        let nameless = || CommandError::refused("this machine has no valid name; pass --hostname");
        let name = self.hostname.clone().or_else(machine_name).ok_or_else(nameless)?;
        let folder = state_dir(&name);
        let changed = !is_in_cluster(&folder);
        let done = if changed {
            let name = self.hostname.clone().or_else(|| owner(&folder)).unwrap_or(name);
            let address = interruptible("the service is as before", self.prepare()).await?;
            self.enter(&folder, &name, address).await?;
            let verb = if self.invitation.is_some() { "joined" } else { "created the cluster" };
            format!("{verb} as {name} at {address}")
        } else if self
            .invitation
            .as_ref()
            .is_none_or(|invitation| trusts(&folder, &invitation.token))
        {
            if status::ask(&folder).is_err() {
                systemctl("start").await?;
            }
            drop(fs::remove_file(TOKEN));
            "already in the cluster".to_owned()
        } else {
            return Err(CommandError::refused(
                "this host is in another cluster; to leave that one, run `quorate cluster leave`, \
                 `systemctl stop quorate` and `quorate state reset`",
            ));
        };
        let status = interruptible("the host stays in the cluster", self.settle(&folder)).await?;
        let problem = problem(&status);
        let code = if problem.is_some() { EXIT_HOSTS } else { 0 };
        let text = format!("{done}; {}", problem.unwrap_or_else(|| converged(&status)));
        Ok(Summary { host: status.host, code, text, changed, events: Vec::new() })
    }

    /// Makes all checks, and then installs what is missing. Returns the address of this host.
    async fn prepare(&self) -> Result<IpAddr, CommandError> {
        if let Some(why) = service::own_graph().await?.filter(|_| !self.keep_graph) {
            let next = "remove that, or pass --keep-graph to do without deploys";
            return Err(CommandError::refused(format!("{why}; {next}")));
        }
        let address = match &self.invitation {
            Some(invitation) => {
                self.address.unwrap_or(address::towards(&invitation.seeds, self.wait).await?)
            }
            None => self.address.map_or_else(address::of_first_host, Ok)?,
        };
        if !self.no_server {
            address::has_free_ports(address)?;
            service::install_etcd().await?;
        }
        service::install().await?;
        Ok(address)
    }

    fn variables(&self, name: &HostName, address: IpAddr) -> Vec<(&'static str, String)> {
        let url = |port| format!("https://{}", SocketAddr::new(address, port));
        let mut variables = match &self.invitation {
            Some(invitation) => {
                vec![("SEEDS", invitation.urls().join(",")), ("TOKEN_FILE", TOKEN.to_owned())]
            }
            None => vec![("IDEAL_CLUSTER_SIZE", self.size.to_string())],
        };
        if self.no_server {
            variables.push(("NO_SERVER", "true".to_owned()));
        } else {
            variables.extend([("CLIENT_URLS", url(2379)), ("SERVER_URLS", url(2380))]);
        }
        // The host keeps its name if the machine gets another one.
        variables.push(("HOSTNAME", name.to_string()));
        variables.extend(self.zone.clone().map(|zone| ("ZONE", zone)));
        variables
    }

    /// Restarts the service with the new settings, and takes them back if the host does not get in.
    async fn enter(
        &self,
        folder: &Path,
        name: &HostName,
        address: IpAddr,
    ) -> Result<(), CommandError> {
        let before = Before::read().await;
        let former_name = owner(folder).or_else(machine_name);
        let attempt = async {
            systemctl("stop").await?;
            rename(folder, name)?;
            if let Some(Invitation { token, .. }) = &self.invitation {
                write(Path::new(TOKEN), token.text().expose().as_bytes(), Survives::PowerFailure)
                    .map_err(CommandError::of("save the token"))?;
            }
            service::configure(&self.variables(name, address), self.keep_graph).await?;
            // The agent joins even if this command is killed, and must then survive a reboot.
            systemctl("enable").await?;
            drop(systemctl("start").await);
            self.wait_for_role(folder).await
        };
        let entered = interruptible("run the command again", attempt).await;
        drop(fs::remove_file(TOKEN));
        if entered.is_err() && !is_in_cluster(folder) {
            systemctl("stop").await?;
            former_name.iter().try_for_each(|name| rename(folder, name))?;
            before.restore().await?;
        }
        entered
    }

    async fn wait_for_role(&self, folder: &Path) -> Result<(), CommandError> {
        let mut waiting = Waiting::new(self.wait);
        loop {
            let status = match status::ask(folder) {
                Err(_) if systemctl("is-active").await.is_err() => {
                    return Err(service::last_error().await);
                }
                status => status.unwrap_or_default(),
            };
            let has_read = status.store.state == StoreState::Live || rejects(&status);
            if has_read && status.has_quorum() && is_in_cluster(folder) {
                return Ok(());
            }
            let why = status.reason.as_deref().unwrap_or("the agent has not reached the cluster");
            if status.role == Role::Blocked || !waiting.again(why).await {
                return Err(CommandError::failed(plain(why)));
            }
        }
    }

    /// Returns the status after the deploy, or at the time limit.
    async fn settle(&self, folder: &Path) -> Result<Status, CommandError> {
        let mut waiting = Waiting::new(self.wait);
        loop {
            let status = status::ask(folder).unwrap_or_default();
            if status.converged || rejects(&status) || !waiting.again(reason_to_wait(&status)).await
            {
                return Ok(status);
            }
        }
    }
}

fn rejects(status: &Status) -> bool {
    status.deploy.as_ref().is_some_and(|deploy| deploy.rejected.is_some())
}

fn reason_to_wait(status: &Status) -> &str {
    status.waits_for.first().map_or("the agent has not converged", String::as_str)
}

fn problem(status: &Status) -> Option<String> {
    if let Some(rejected) = status.deploy.as_ref().and_then(|deploy| deploy.rejected.as_ref()) {
        return Some(format!("rejected deploy {}: {}", rejected.id, rejected.why));
    }
    if !status.converged {
        return Some(format!("not ready after --wait: {}", reason_to_wait(status)));
    }
    let failed = status.resources_in(State::Failed).map(|resource| {
        format!("{} failed: {}", resource.id, resource.error.as_deref().unwrap_or_default())
    });
    let problems: Vec<String> = failed.chain(status.graph.stale.iter().cloned()).collect();
    (!problems.is_empty()).then(|| problems.join("; "))
}

/// Runs `init` or `join` on another machine, after [`Session::upload`]. A quorate that is installed
/// there stays, because only an upgrade protects the quorum.
pub(crate) async fn over_ssh(
    session: &Session,
    package: &Package,
    words: &[String],
    input: Input<'_>,
) -> Result<Summary, CommandError> {
    if !session.run(&["test", "-e", PROGRAM], Input::None).await?.0 {
        session.script("install", package, Input::None).await?;
    }
    let program = package.program();
    let words = [&program].into_iter().chain(words).map(String::as_str).chain(["--json"]);
    session.json(&words.collect::<Vec<_>>(), input).await
}
