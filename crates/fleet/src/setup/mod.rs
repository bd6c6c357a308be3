//! `init` and `join`: makes this machine a host of a cluster, or leaves its service as it was.
//!
//! Both succeed only if the cluster sees the host. On a host that is in a cluster already, they
//! change nothing if it is well, and otherwise start it again with the new token and flags.

pub(super) mod address;
pub(super) mod service;
pub(super) mod settings;
mod standing;
mod vote;

use std::collections::BTreeSet;
use std::fs;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use self::service::Before;
pub use self::settings::SIZE;
use self::settings::{Settings, TOKEN};
use self::standing::Standing;
use super::ask::plain;
use super::invitation::Invitation;
use super::progress::{Waiting, interruptible, say, warn};
use super::recipient::Recipient;
use super::ssh::{Input, Package, Session};
use super::summary::{Summary, converged};
use super::{CommandError, EXIT_HOSTS};
use quorate_agent::api::socket::{self, Accept};
use quorate_agent::api::status;
use quorate_agent::installation::etcd::{self, Unpacked};
use quorate_agent::installation::service::{self as unit, systemctl};
use quorate_agent::installation::{self, controls_systemd, identity, state_dir};
use quorate_base::ident::{HostName, listed};
use quorate_base::state_file::{Survives, write};
use quorate_cluster::etcd::flags::Version;
use quorate_cluster::report::Cluster;
use quorate_cluster::runtime::etcd::process::Found;
use quorate_cluster::runtime::state_folder::{self, reset};
use quorate_cluster::runtime::{HostCertificate, Verdict, trusts};
use quorate_exchange::exports::requests::{Answer, AuthVerb, Request};
use quorate_protocol::status::{Role, Status, StoreState};
use quorate_protocol::verdict::{ProblemKind, Purpose, WaitReason};

/// How long a host that is in a cluster may take to show that it is well.
const GRACE: Duration = Duration::from_secs(15);

const SPLIT_BY_RESTORE: &str = "this host is in another cluster than the token: one was restored \
     from the other, and both are running; run `systemctl stop quorate` on each host of the \
     outdated one, and add them again";

const OTHER_CLUSTER: &str = "this host is in another cluster; take it out of that one with \
     `quorate host remove`, or with `quorate cluster leave`, `systemctl stop quorate` and \
     `quorate state reset`";

/// Exists from the start of `init` until authentication is on, so that a repeated command can tell
/// its own unfinished cluster from an older one.
const UNPROTECTED_NOTE: &str = "/usr/lib/quorate/enable-auth";

const OLD_ETCD: &str = "authentication needs etcd 3.4.44, 3.5.30, 3.6.11 or a later patch release, \
     and this server has none. quorate's package brings one: install it, or pass it to `host add` \
     with --package. Or pass a release of etcd with --etcd. With --no-auth, every host can change \
     all others";

pub(super) const NO_RESTORE_TOOL: &str = "this host cannot restore a snapshot, because it has no \
     etcdutl; install that program, or pass --etcd with a whole release";

/// What the user has asked for.
#[derive(Default)]
pub struct Setup {
    /// `None` creates a cluster.
    pub invitation: Option<Invitation>,
    pub size: Option<u16>,
    /// `None` turns authentication on in a new cluster, and leaves an existing one as it is.
    pub auth: Option<bool>,
    pub address: Option<IpAddr>,
    pub hostname: Option<HostName>,
    pub zone: Option<String>,
    pub no_server: bool,
    pub keep_graph: bool,
    /// The archive of a release of etcd.
    pub etcd: Option<PathBuf>,
    pub wait: Duration,
}

/// A host that its cluster sees.
pub(super) struct Entered {
    /// What the command has done, for the user.
    text: String,
    changed: bool,
    cluster: Box<Cluster>,
    /// Why the host cannot be a voter.
    pub(super) obstacle: Option<String>,
    warnings: Vec<String>,
}

fn is_in_cluster(state_dir: &Path) -> bool {
    identity(state_dir).is_some_and(|identity| identity.is_of_cluster())
}

fn has_etcd_data(state_dir: &Path) -> bool {
    fs::read_dir(state_dir.join("etcd")).is_ok_and(|mut entries| entries.next().is_some())
}

fn owner(state_dir: &Path) -> Option<HostName> {
    HostName::parse(&identity(state_dir)?.hostname).ok()
}

/// Like [`owner`], but `None` for a clone whose identity was reset.
pub(super) fn required_name(state_dir: &Path) -> Option<HostName> {
    HostName::parse(identity(state_dir)?.required_name()?).ok()
}

fn has_lost_address(saved: &Settings) -> bool {
    settings::address(&saved.variables).is_some_and(|address| !address::is_own(address))
}

pub(super) fn machine_name() -> Option<HostName> {
    HostName::parse(nix::unistd::gethostname().ok()?.to_str()?).ok()
}

/// Gives the state of a stopped standalone agent to `host`. The package starts such an agent.
fn rename(state_dir: &Path, host: &HostName) -> Result<(), CommandError> {
    let Some(owner) = owner(state_dir).filter(|owner| owner != host) else { return Ok(()) };
    let folder = state_folder::open(state_dir, &owner)?;
    folder.persist()?;
    let renamed = folder.update(|identity| identity.hostname = host.to_string());
    renamed.map(drop).map_err(CommandError::of("rename the host"))
}

impl Setup {
    /// Returns when the host has applied its deploy.
    pub async fn run(&self) -> Result<Summary, CommandError> {
        if !controls_systemd() {
            let why = "this command needs root and systemd; without them, use `quorate run`";
            return Err(CommandError::refused(why));
        }
        installation::use_umask_of_service();
        let nameless = || CommandError::refused("this machine has no valid name; pass --hostname");
        let name = self.hostname.clone().or_else(machine_name).ok_or_else(nameless)?;
        let lock = interruptible("the service is as before", service::lock(self.wait)).await?;
        unit::reload().await?;

        let folder = state_dir(&name);
        let mut entered = self.get_in(&folder, name).await?;
        let stays = "the host stays in the cluster";
        if self.invitation.is_none() {
            interruptible(stays, self.protect(&folder, &mut entered)).await?;
        }
        drop(lock);

        let Entered { mut text, changed, obstacle, mut warnings, .. } = entered;
        if let Some(obstacle) = obstacle {
            text += ", but cannot work as a voter";
            warnings.push(obstacle);
        }
        warnings.iter().for_each(|warning| warn(warning));
        let status = interruptible(stays, self.settle(&folder)).await?;
        let problem = problem(&status);
        let code = if problem.is_some() { EXIT_HOSTS } else { 0 };
        let text = format!("{text}; {}", problem.unwrap_or_else(|| converged(&status)));
        Ok(Summary { host: status.host, code, text, changed, warnings, ..Summary::default() })
    }

    /// Returns when the cluster sees the host. The caller holds [`service::lock`].
    pub(super) async fn get_in(
        &self,
        folder: &Path,
        name: HostName,
    ) -> Result<Entered, CommandError> {
        if is_in_cluster(folder) {
            return self.repeat(folder).await;
        }
        self.enter_first(folder, name).await
    }

    async fn enter_first(&self, folder: &Path, name: HostName) -> Result<Entered, CommandError> {
        let name = self.hostname.clone().or_else(|| required_name(folder)).unwrap_or(name);
        let prepare = async {
            if let Some(why) = service::own_graph().await?.filter(|_| !self.keep_graph) {
                let next = "remove that, or pass --keep-graph to do without deploys";
                return Err(CommandError::refused(format!("{why}; {next}")));
            }
            let address = self.choose_address().await?;
            if !self.no_server {
                address::has_free_ports(address)?;
            }
            let settings = Settings::first(self, &name, address);
            let enables_auth = self.invitation.is_none() && self.auth != Some(false);
            if enables_auth && !self.would_enforce(folder).await? {
                return Err(CommandError::refused(OLD_ETCD));
            }
            let verdict = self.prepare(folder, &settings).await?;
            if enables_auth {
                installation::put(UNPROTECTED_NOTE, b"", 0o644)?;
            } else {
                drop(fs::remove_file(UNPROTECTED_NOTE));
            }
            Ok((address, settings, verdict))
        };
        let (address, settings, verdict) =
            interruptible("the service is as before", prepare).await?;

        let verb = if self.invitation.is_some() { "joined" } else { "created the cluster" };
        let text = format!("{verb} as {name} at {address}");
        self.enter(folder, &name, &settings, &verdict, text).await
    }

    /// For a host that is in a cluster, as far as its files know.
    async fn repeat(&self, folder: &Path) -> Result<Entered, CommandError> {
        let unchanged = "the service is as before";
        let examined = interruptible(unchanged, self.examine(folder)).await?;
        let (mut entered, was_seen) = match examined {
            Some(entered) if !self.can_lift_obstacle(&entered).await? => (entered, true),
            examined => (self.mend(folder, examined.is_some()).await?, false),
        };

        if was_seen {
            entered.warnings = settings::unused_flags(self, &unit::environment().await?);
            entered.warnings.extend(self.unused_etcd().await?);
        }
        let name = owner(folder);
        if let Some(name) = name.filter(|name| self.hostname.as_ref().is_some_and(|it| it != name))
        {
            let next = "to rename it, run `quorate host remove` first";
            entered.warnings.push(format!("--hostname is not used: the host stays {name}; {next}"));
        }
        if self.keep_graph && service::saved().follows {
            entered.warnings.push("--keep-graph is not used: the host receives deploys".to_owned());
        }
        if let Some(size) = self.size.filter(|size| entered.cluster.desired != Some(*size)) {
            let next = format!("run `quorate cluster size {size}`");
            entered.warnings.push(format!("--ideal-cluster-size is not used; {next}"));
        }
        Ok(entered)
    }

    /// Starts a stopped agent. Returns `None` if the cluster does not see it.
    async fn examine(&self, folder: &Path) -> Result<Option<Entered>, CommandError> {
        let is_split = match &self.invitation {
            Some(invitation) => standing::is_split_by_restore(folder, invitation).await,
            None => false,
        };
        // Old voters that start with their data could revive their cluster.
        if status::ask(folder).is_err() && (is_split || unit::launch("start").await.is_err()) {
            return Ok(None);
        }
        let mut waiting = Waiting::new(GRACE.min(self.wait));
        let cluster = loop {
            match standing::of(folder).await {
                Standing::Seen(cluster) => break cluster,
                Standing::Decommissioned(host) => return Err(decommissioned(&host)),
                Standing::Unseen(why) if waiting.again(&why).await => {}
                Standing::Unseen(_) => return Ok(None),
            }
        };
        if is_split {
            return Err(CommandError::refused(SPLIT_BY_RESTORE));
        }
        if self.invitation.as_ref().is_some_and(|it| !trusts(folder, &it.token)) {
            return Err(CommandError::refused(OTHER_CLUSTER));
        }

        // An interrupted command may have left these two undone.
        drop(fs::remove_file(TOKEN));
        if service::saved() != Settings::default() {
            systemctl("enable").await?;
        }
        Ok(Some(Entered {
            text: "already in the cluster".to_owned(),
            changed: false,
            cluster,
            obstacle: vote::obstacle(folder, self.wait).await,
            warnings: Vec::new(),
        }))
    }

    /// Whether the host cannot be a voter, and a flag or a new address may be the answer to that.
    async fn can_lift_obstacle(&self, entered: &Entered) -> Result<bool, CommandError> {
        Ok(entered.obstacle.is_some()
            && (has_lost_address(&service::saved())
                || !settings::unused_flags(self, &unit::environment().await?).is_empty()
                || self.unused_etcd().await?.is_some()))
    }

    /// Starts the agent again, with the token and the flags of this command.
    async fn mend(&self, folder: &Path, was_seen: bool) -> Result<Entered, CommandError> {
        let name = reset::owner(folder).map_err(CommandError::failed)?;
        let prepare = async {
            let saved = service::saved();
            let is_lost = has_lost_address(&saved);
            let address = if is_lost { Some(self.choose_address().await?) } else { self.address };
            let settings = saved.with(self, address);
            let verdict = self.prepare(folder, &settings).await?;
            Ok((settings, verdict))
        };
        let (settings, verdict) = interruptible("the service is as before", prepare).await?;

        // The seeds may have a new CA. Only an attempt tells that from another cluster.
        let is_stranger = HostCertificate::path(folder).exists()
            && self.invitation.as_ref().is_some_and(|it| !trusts(folder, &it.token));
        let text = if was_seen { "restarted with the new settings" } else { "back in the cluster" };
        match self.enter(folder, &name, &settings, &verdict, text.to_owned()).await {
            Err(error) if is_stranger && error.code != super::EXIT_INTERRUPTED => {
                Err(CommandError::refused(format!("{OTHER_CLUSTER} ({})", error.sentence)))
            }
            entered => entered,
        }
    }

    async fn choose_address(&self) -> Result<IpAddr, CommandError> {
        match &self.invitation {
            Some(invitation) => {
                let on_route = address::towards(&invitation.seeds, self.wait).await?;
                Ok(self.address.unwrap_or(on_route))
            }
            None => self.address.map_or_else(address::of_first_host, Ok),
        }
    }

    /// Asks the seeds about an old certificate, and then installs what is missing.
    async fn prepare(&self, folder: &Path, settings: &Settings) -> Result<Verdict, CommandError> {
        let verdict = match &self.invitation {
            Some(invitation) => standing::verdict(folder, invitation).await,
            None => Verdict::NoObjection,
        };
        if let Verdict::Refused(why) = &verdict {
            return Err(CommandError::failed(plain(why)));
        }
        if !settings::is_client(&settings.variables) && !settings::is_client(&unit::defaults()) {
            self.install_etcd(folder).await?;
            if !etcd::provide_restore_tool().await? {
                warn(NO_RESTORE_TOOL);
            }
        }
        service::install().await?;
        Ok(verdict)
    }

    /// The etcd that the service is going to get, unless it keeps its own.
    async fn new_etcd(&self, folder: &Path) -> Result<Option<Unpacked>, CommandError> {
        if let Some(archive) = &self.etcd {
            return Ok(Some(Unpacked::from(archive).await?));
        }
        if has_etcd_data(folder) || etcd::is_enforcing().await? {
            return Ok(None);
        }
        Ok(Unpacked::of_bundled().await?)
    }

    /// Whether etcd would enforce permissions after [`Setup::install_etcd`].
    async fn would_enforce(&self, folder: &Path) -> Result<bool, CommandError> {
        match self.new_etcd(folder).await? {
            Some(new) => Ok(new.version.enforces_permissions()),
            None => Ok(etcd::is_enforcing().await?),
        }
    }

    pub(super) async fn install_etcd(&self, folder: &Path) -> Result<(), CommandError> {
        if let Some(new) = self.new_etcd(folder).await? {
            let of_data = identity(folder).and_then(|identity| Version::parse(&identity.etcd?));
            return Ok(new.install(of_data.filter(|_| has_etcd_data(folder)).as_slice())?);
        }
        if let Found::Program(_) = etcd::of_service().await? {
            return Ok(());
        }
        say("installing", "etcd");
        etcd::install_package().await.map_err(|why| {
            let or_client = if self.invitation.is_some() { ", or pass --no-server" } else { "" };
            CommandError::failed(format!(
                "cannot install etcd: {}; pass --etcd with a release from \
                 https://github.com/etcd-io/etcd/releases{or_client}",
                plain(&why.0)
            ))
        })
    }

    /// A warning if `--etcd` has another version than the service.
    async fn unused_etcd(&self) -> Result<Option<String>, CommandError> {
        let Some(archive) = &self.etcd else { return Ok(None) };
        let wanted = Unpacked::from(archive).await?.version;
        let is_same =
            matches!(etcd::of_service().await?, Found::Program(it) if it.version == wanted);
        let next = "to install it without losing the quorum, run `quorate host upgrade --etcd`";
        Ok((!is_same).then(|| format!("--etcd is not used: the host keeps its etcd; {next}")))
    }

    /// Restarts the service with the new settings, and takes them back if the host does not get in.
    async fn enter(
        &self,
        folder: &Path,
        name: &HostName,
        settings: &Settings,
        verdict: &Verdict,
        text: String,
    ) -> Result<Entered, CommandError> {
        let before = Before::read().await;
        let (was_in_cluster, former_name) =
            (is_in_cluster(folder), owner(folder).or_else(machine_name));
        let attempt = async {
            systemctl("stop").await?;
            rename(folder, name)?;
            drop_the_past(folder, name, verdict)?;
            if let Some(Invitation { token, .. }) = &self.invitation {
                write(Path::new(TOKEN), token.text().expose().as_bytes(), Survives::PowerFailure)
                    .map_err(CommandError::of("save the token"))?;
            }
            service::configure(settings).await?;
            // The agent joins even if this command is killed, and must then survive a reboot.
            systemctl("enable").await?;
            unit::launch("start").await?;
            self.wait_until_seen(folder).await
        };
        let seen = interruptible("run the command again", attempt).await;
        drop(fs::remove_file(TOKEN));
        if seen.is_err() && (was_in_cluster || !is_in_cluster(folder)) {
            systemctl("stop").await?;
            former_name.iter().try_for_each(|name| rename(folder, name))?;
            before.restore().await?;
        }
        let cluster = seen.map_err(|error| with_overrides(error, settings))?;

        let look = async { Ok(vote::obstacle(folder, self.wait).await) };
        let obstacle = interruptible("the host stays in the cluster", look).await?;
        Ok(Entered { text, changed: true, cluster, obstacle, warnings: Vec::new() })
    }

    async fn wait_until_seen(&self, folder: &Path) -> Result<Box<Cluster>, CommandError> {
        let mut waiting = Waiting::new(self.wait);
        loop {
            let status = match status::ask(folder) {
                Err(_) if systemctl("is-active").await.is_err() => {
                    return Err(unit::last_error().await.into());
                }
                status => status.unwrap_or_default(),
            };
            let mut why =
                status.reason.clone().unwrap_or("the agent has not reached the cluster".into());
            // After a restore, the agent does not trust the exports in the store.
            let has_read = status.store.state != StoreState::Syncing || status.rejects_deploy();
            if has_read && status.has_quorum() {
                match standing::of(folder).await {
                    Standing::Seen(cluster) => return Ok(cluster),
                    Standing::Decommissioned(host) => return Err(decommissioned(&host)),
                    Standing::Unseen(reason) => why = reason,
                }
            }
            if status.role == Role::Blocked || !waiting.again(&why).await {
                let next = match self.invitation {
                    None if status.role != Role::Blocked => {
                        "; if the cluster works without this host, run `quorate join` with a new \
                         token"
                    }
                    _ => "",
                };
                return Err(CommandError::failed(format!("{}{next}", plain(&why))));
            }
        }
    }

    /// Turns authentication on in a new cluster. An existing one changes only with `--auth`.
    async fn protect(&self, folder: &Path, entered: &mut Entered) -> Result<(), CommandError> {
        let is_on = entered.cluster.protected.is_some();
        let is_new = Path::new(UNPROTECTED_NOTE).exists();
        let verb = match (is_on, self.auth.or(is_new.then_some(true))) {
            (false, Some(true)) => AuthVerb::Enable { channels: BTreeSet::new() },
            // The cluster remembers the choice, so that its status reports no problem.
            (false, Some(false)) => AuthVerb::Disable,
            (true, Some(false)) => {
                let next = "run `quorate cluster auth disable`";
                entered.warnings.push(format!("--no-auth is not used; {next}"));
                AuthVerb::Status
            }
            _ => AuthVerb::Status,
        };
        let answer = Recipient::Agent(folder.to_owned()).site(Request::Auth(verb)).await?;
        let Answer::Auth(state) = answer else { return Err(CommandError::unexpected()) };
        drop(fs::remove_file(UNPROTECTED_NOTE));
        entered.changed |= state.on != is_on;
        let next = "`quorate host upgrade --etcd FILE` does that";
        entered.warnings.extend(state.warning.map(|warning| format!("{warning}; {next}")));
        Ok(())
    }

    /// Returns the status after the deploy, or at the time limit.
    async fn settle(&self, folder: &Path) -> Result<Status, CommandError> {
        let mut waiting = Waiting::new(self.wait);
        loop {
            let status = status::ask(folder).unwrap_or_default();
            // A host that manages nothing can lose nothing to a restored store.
            let has_accepted = status.distrusts_store()
                && status.converged
                && status.resources.is_empty()
                && socket::ask_to_accept(folder, Accept::Store).is_ok_and(|it| it.doubted);
            let needs_operator = status.distrusts_store() && !status.resources.is_empty();
            let is_settled =
                (status.converged && !has_accepted) || needs_operator || status.rejects_deploy();
            if is_settled || !waiting.again(&reason_to_wait(&status)).await {
                return Ok(status);
            }
        }
    }
}

/// Archives what keeps a stopped agent out of the cluster of the seeds.
fn drop_the_past(folder: &Path, name: &HostName, verdict: &Verdict) -> Result<(), CommandError> {
    match verdict {
        Verdict::OtherCluster => drop(reset::run(folder, name, "rejoin", false)?),
        Verdict::Revoked => {
            let removed = fs::remove_file(HostCertificate::path(folder));
            removed.map_err(CommandError::of("delete the revoked certificate"))?;
        }
        Verdict::NoObjection | Verdict::Refused(_) => {}
    }
    Ok(())
}

/// The error for a name that only an operator may let in again.
pub fn decommissioned(host: &HostName) -> CommandError {
    CommandError::failed(format!(
        "{host} was removed; to let it in again, run `quorate host decommission {host} --undo`, \
         and repeat this command"
    ))
}

/// Names the user's own settings that have kept ours from counting.
fn with_overrides(error: CommandError, settings: &Settings) -> CommandError {
    let mut names = unit::defaults();
    names.retain(|name, value| settings.variables.get(name).is_some_and(|ours| ours != value));
    if names.is_empty() || error.code == super::EXIT_INTERRUPTED {
        return error;
    }
    let note = format!("{} overrides {}", unit::DEFAULTS, listed(names.keys()));
    CommandError { sentence: format!("{}; note that {note}", error.sentence), ..error }
}

pub(super) fn reason_to_wait(status: &Status) -> String {
    let verdict = status.verdict();
    verdict.main_wait().map_or("the agent has not converged".to_owned(), WaitReason::summary)
}

fn problem(status: &Status) -> Option<String> {
    let verdict = status.verdict();
    let mut texts = Vec::new();
    for problem in verdict.failures(Purpose::Join) {
        texts.push(match problem.kind.known() {
            Some(ProblemKind::StoreReplaced) => {
                "it keeps its deploy and exports from before the restore; to drop them, run \
                 `quorate collect accept --store` on it"
            }
            _ => &problem.text,
        });
    }

    if texts.is_empty() && !status.converged {
        let reason =
            verdict.main_wait().map_or_else(|| reason_to_wait(status), ToString::to_string);
        return Some(format!("not ready after --wait: {reason}"));
    }
    (!texts.is_empty()).then(|| texts.join("; "))
}

/// Runs `init` or `join` on another machine, after [`Session::upload`].
pub async fn over_ssh(
    session: &Session,
    package: &Package,
    words: &[String],
    input: Input<'_>,
) -> Result<Summary, CommandError> {
    // A lone program installs itself, after the checks that may refuse the server.
    if !package.is_program() {
        session.install_if_missing(package).await?;
    }
    let program = package.program();
    let words = [&program].into_iter().chain(words).map(String::as_str).chain(["--json"]);
    session.json(&words.collect::<Vec<_>>(), input).await
}
