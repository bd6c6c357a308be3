//! Wraps the API of a container engine (Docker or Podman) in simple types. The submodule `local`
//! offers the same operations for nodes that are plain processes.
//!
//! Only this module uses bollard, the Docker client library. This module distinguishes errors by
//! status code, never by text.
//!
//! bollard 0.21 does not name an API version in its requests. Each container engine therefore uses
//! its own newest API version. To work with older engines too, requests use only fields that exist
//! in API version 1.41.

use std::collections::BTreeMap;
use std::fmt;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bollard::Docker;
use bollard::errors::Error as Bollard;
use local::Local;
use tokio::sync::OnceCell;

use crate::paths::{Exit, is_installed};
use crate::surroundings::Hint;

mod changes;
mod endpoint;
mod exec;
mod files;
mod helper;
mod images;
mod limits;
pub mod local;
mod logs;
mod objects;
mod podman;
mod shells;
mod switch;
mod workshop;

pub use self::exec::{Attachment, Terminal};
pub(crate) use changes::Change;
pub use endpoint::Endpoint;
pub(crate) use exec::{ExecRequest, OUTPUT_LIMIT};
pub use files::FileEntry;
pub use helper::HelperSpec;
pub use limits::Limits;
pub use logs::LogLine;
pub use objects::Power;
pub use shells::quoted;
pub(crate) use workshop::{Access, Workshop};

/// The oldest engine API that this tool is tested with.
const OLDEST_API: (u32, u32) = (1, 41);

/// The time limit for a short step whose progress cannot be seen, such as a request to the engine
/// or a small command in a node. It only ends a hang, so it suits even an emulated machine.
pub const STEP_LIMIT: Duration = Duration::from_mins(2);
/// Stands for no time limit, where a call needs one.
pub(crate) const NO_LIMIT: Duration = Duration::from_hours(365 * 24);

/// The next step for an engine that demands TLS.
const WITHOUT_TLS: &str = "The engine seems to demand TLS, which this tool does not use. In \
    GitLab's CI, give the job the variables DOCKER_TLS_CERTDIR: \"\" and DOCKER_HOST: \
    tcp://docker:2375. Elsewhere, forward the engine's socket with ssh -L, and point DOCKER_HOST \
    at that socket";

/// The next step for an engine on another machine.
const WITHOUT_SSH: &str = "This tool does not use ssh:// addresses. Run it on that machine, or \
    forward the engine's socket with ssh -L, and point DOCKER_HOST at that socket";

/// Labels, sorted.
pub type Labels = BTreeMap<String, String>;

/// A connection to an engine.
#[derive(Clone, Debug)]
pub struct Engine {
    backend: Backend,
    about: About,
    context: Option<String>,
    /// False for plain processes that the user has not asked for.
    takes_any_site: bool,
    shells: shells::Shells,
    step_limit: Duration,
    /// The socket of the engine, if that is Podman.
    podman: Option<PathBuf>,
    limits: Arc<OnceCell<Limits>>,
}

/// The implementation behind an [`Engine`]: a container engine, or plain local processes.
#[derive(Clone, Debug)]
enum Backend {
    Docker(Docker),
    Local(Local),
}

/// The engine's version and platform.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct About {
    /// The engine's version, like `20.10.24`.
    pub version: String,
    /// The engine's API version, like `1.41`.
    pub api: String,
    /// Architecture of the containers, with Go's names: `amd64`, `arm64`.
    pub arch: String,
    /// Kernel that the containers run on.
    pub kernel: String,
}

/// Limits and features of the engine's machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Machine {
    /// Number of processors.
    pub cpus: i64,
    /// Memory in bytes.
    pub memory: i64,
    /// The cgroup version: `1` or `2`.
    pub(crate) cgroup: String,
    /// Whether the engine runs without root.
    pub(crate) rootless: bool,
    /// Storage driver.
    pub(crate) storage: String,
    /// The init program in containers. Empty if there is none.
    pub init: String,
}

/// The kinds of failure that callers need to distinguish.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Trouble {
    /// 404: the object does not exist.
    Missing,
    /// 409: the name is taken, or the object's state forbids the operation.
    Conflict,
    /// 403: not allowed, for example because a subnet overlaps with another.
    Refused,
    /// 304: the object is already in the requested state.
    Already,
    /// Anything else.
    Other,
}

/// A failed call.
#[derive(Clone, Debug)]
pub struct EngineError {
    /// The kind of failure. Callers match on this field instead of the message.
    pub trouble: Trouble,
    message: String,
}

impl fmt::Display for EngineError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for EngineError {}

impl EngineError {
    fn other(message: impl Into<String>) -> EngineError {
        EngineError { trouble: Trouble::Other, message: message.into() }
    }
}

impl From<Bollard> for EngineError {
    fn from(failure: Bollard) -> EngineError {
        match failure {
            Bollard::DockerResponseServerError { status_code, message } => {
                let trouble = match status_code {
                    304 => Trouble::Already,
                    403 => Trouble::Refused,
                    404 => Trouble::Missing,
                    409 => Trouble::Conflict,
                    _ => Trouble::Other,
                };
                EngineError { trouble, message }
            }
            Bollard::DockerStreamError { error } => EngineError::other(error),
            Bollard::RequestTimeoutError => EngineError::other(
                "the container engine did not answer in time; check whether `docker ps` works",
            ),
            other => EngineError::other(other.to_string()),
        }
    }
}

/// The result of a request to the engine that runs the nodes.
pub type Answer<T> = Result<T, EngineError>;

/// State of a container.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    /// Created but never started.
    Created,
    /// The main process is running.
    Running,
    /// All processes are frozen.
    Paused,
    /// The main process has ended.
    Exited,
    /// The engine reports some other state, for example "restarting" or "removing".
    Other,
}

/// A container that the engine lists.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Container {
    /// The id that the engine assigned.
    pub id: String,
    /// The container's name, without the leading slash that Docker adds.
    pub name: String,
    /// The name that the container's image had when the container was created.
    pub image: String,
    /// The container's labels.
    pub labels: Labels,
    /// The container's state.
    pub state: State,
    /// The time when the container was created, in seconds of Unix time.
    pub created: i64,
}

/// A network that the engine lists.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Network {
    /// The id that the engine assigned. The name is not enough, because Docker 20.10 allows
    /// duplicate network names.
    pub id: String,
    /// The network's name.
    pub name: String,
    /// The network's labels.
    pub labels: Labels,
    /// The network's subnets, like `10.91.12.0/24`.
    pub(crate) subnets: Vec<String>,
}

/// A volume that the engine lists.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Volume {
    /// The volume's name.
    pub name: String,
    /// The volume's labels.
    pub labels: Labels,
}

/// An image that the engine lists.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Image {
    /// The id that the engine assigned.
    pub id: String,
    /// The image's tags.
    pub tags: Vec<String>,
    /// The image's labels.
    pub labels: Labels,
    /// Size in bytes.
    pub size: i64,
}

/// A network to create.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct NetworkSpec {
    /// The network's name.
    pub name: String,
    /// The network's subnet, like `10.91.12.0/24`.
    pub subnet: String,
    /// Whether the network has no connection to the outside.
    pub(crate) internal: bool,
    /// The id of a network from [`Engine::create_parent`], to get macvlan instead of a bridge.
    #[serde(default)]
    pub(crate) parent: Option<String>,
    /// The network's labels.
    pub labels: Labels,
}

/// A container to create.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct ContainerSpec {
    /// The container's name.
    pub name: String,
    /// The host name inside the container. This name is also the container's alias in the network.
    pub host: String,
    /// Tag of the image.
    pub image: String,
    /// Program and arguments.
    pub command: Vec<String>,
    /// Name of the network.
    pub network: String,
    /// The container's fixed address in the network.
    pub address: String,
    /// The port to publish, as (container port, host port). The host port is on the loopback
    /// address.
    pub publish: Option<(u16, u16)>,
    /// Like `publish`, for a web server.
    #[serde(default)]
    pub(crate) publish_web: Option<(u16, u16)>,
    /// The name of a volume, and its mount point in the container.
    pub state: Option<(String, String)>,
    /// The memory limit in bytes.
    pub memory: i64,
    /// The CPU limit, in billionths of a processor.
    pub(crate) nano_cpus: i64,
    /// Whether the command boots systemd. Such a container gets the rights that systemd needs.
    #[serde(default)]
    pub systemd: bool,
    /// Whether root may change the container's addresses, routes and firewall.
    #[serde(default)]
    pub(crate) net_admin: bool,
    /// Makes the container behave like an ordinary machine, whatever its image was made for.
    #[serde(default)]
    pub(crate) machine: Option<MachineSpec>,
    /// The container's labels.
    pub labels: Labels,
}

/// The settings of a container that runs other software than the agent. Root has the default
/// capabilities of `docker run` there.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub(crate) struct MachineSpec {
    /// Entries for `/etc/hosts`, each as `NAME:ADDRESS`. The engine's name server would forget a
    /// container that does not run.
    pub(crate) hosts: Vec<String>,
    /// Whether no name server outside can answer, so that a lookup should give up soon.
    pub(crate) is_offline: bool,
}

impl Engine {
    /// Connects to the engine that [`Endpoint::current`] finds, and asks for its version. A
    /// missing or outdated engine is therefore detected before any work begins.
    pub async fn connect() -> anyhow::Result<Engine> {
        let endpoint = Endpoint::current().map_err(|why| Exit::error(Exit::MISSING, why))?;
        let unreachable = |why: &str| Exit::error(Exit::MISSING, silent(&endpoint, why));
        let docker = Docker::connect_with_host(endpoint.address());
        let docker = docker.map_err(|e| unreachable(&reason(&e)))?.with_timeout(STEP_LIMIT);
        let version = docker.version().await.map_err(|e| unreachable(&reason(&e)))?;
        let is_podman = version.components.iter().flatten().any(|it| it.name == podman::COMPONENT);
        let podman = if is_podman { endpoint.socket().map(Path::to_owned) } else { None };
        let about = About {
            version: version.version.unwrap_or_default(),
            api: version.api_version.unwrap_or_default(),
            arch: version.arch.unwrap_or_default(),
            kernel: version.kernel_version.unwrap_or_default(),
        };
        if !new_enough(&about.api) {
            return Err(Exit::error(
                Exit::MISSING,
                format!(
                    "engine API {} is older than {}.{}, the oldest this tool is tested with. \
                     Upgrade Docker to 20.10 \
                     or later.",
                    about.api, OLDEST_API.0, OLDEST_API.1
                ),
            ));
        }
        Ok(Engine {
            backend: Backend::Docker(docker),
            about,
            context: endpoint.context,
            takes_any_site: true,
            step_limit: STEP_LIMIT,
            podman,
            limits: Arc::default(),
            shells: Default::default(),
        })
    }

    /// The engine that runs nodes as plain processes of this machine. They take only the harmless
    /// examples.
    ///
    /// # Errors
    /// Fails on systems other than Linux.
    pub fn local() -> anyhow::Result<Engine> {
        let local = Local::new()?;
        let about = local.about();
        Ok(Engine {
            backend: Backend::Local(local),
            about,
            context: None,
            takes_any_site: false,
            step_limit: STEP_LIMIT,
            podman: None,
            limits: Arc::default(),
            shells: Default::default(),
        })
    }

    /// Lets plain processes apply any site to this machine, because the user has asked for them.
    pub(crate) fn taking_any_site(self) -> Engine {
        Engine { takes_any_site: true, ..self }
    }

    /// Whether the nodes may apply other sites than the harmless examples.
    pub(crate) fn takes_any_site(&self) -> bool {
        self.takes_any_site
    }

    /// The value of `--engine` with which another command gets the same engine and no more rights.
    pub fn as_choice(&self) -> &'static str {
        match (&self.backend, self.takes_any_site) {
            (Backend::Docker(_), _) => "docker",
            (Backend::Local(_), true) => "local",
            (Backend::Local(_), false) => "auto",
        }
    }

    /// The text of a file as the nodes in `network` store it. Only plain processes change it.
    pub(crate) fn as_stored(&self, network: &str, text: &str) -> String {
        match &self.backend {
            Backend::Docker(_) => text.to_owned(),
            Backend::Local(local) => local.as_stored(network, text),
        }
    }

    /// Makes sure that no step gets less time than the user's `--wait`.
    pub(crate) fn allow_each_step(&mut self, wait: Duration) {
        self.step_limit = wait.clamp(STEP_LIMIT, NO_LIMIT);
        if let Backend::Docker(docker) = &mut self.backend {
            docker.set_timeout(self.step_limit);
        }
    }

    /// [`STEP_LIMIT`], or the user's `--wait` if that is longer.
    pub(crate) fn step_limit(&self) -> Duration {
        self.step_limit
    }

    /// Whether nodes are plain processes of this machine.
    pub fn is_local(&self) -> bool {
        matches!(self.backend, Backend::Local(_))
    }

    /// The engine's version and platform, as received when connecting.
    pub fn about(&self) -> &About {
        &self.about
    }

    /// The name of the docker context that supplied the engine's address. `None` for docker's
    /// default context.
    pub fn context(&self) -> Option<&str> {
        self.context.as_deref()
    }

    /// Limits and features of the engine's machine.
    pub async fn machine(&self) -> Answer<Machine> {
        let docker = match &self.backend {
            Backend::Docker(docker) => docker,
            Backend::Local(local) => return Ok(local.machine()),
        };
        let info = docker.info().await?;
        Ok(Machine {
            cpus: info.ncpu.unwrap_or_default(),
            memory: info.mem_total.unwrap_or_default(),
            cgroup: info.cgroup_version.map(|v| v.to_string()).unwrap_or_default(),
            rootless: info.security_options.iter().flatten().any(|name| name == "name=rootless"),
            storage: info.driver.unwrap_or_default(),
            init: info.init_binary.unwrap_or_default(),
        })
    }
}

/// The client for a request whose time depends on the amount of work, such as loading an image.
/// The engine may stay silent until it has finished, so only Ctrl-C ends the wait.
fn without_time_limit(docker: &Docker) -> Docker {
    docker.clone().with_timeout(NO_LIMIT)
}

/// The error message to show if no engine answers.
fn silent(endpoint: &Endpoint, why: &str) -> String {
    let context = endpoint.context.as_ref();
    let context = context.map_or_default(|name| format!(" of docker context {name}"));
    let refusal = endpoint.socket().and_then(|path| UnixStream::connect(path).err());
    let is_denied = refusal.is_some_and(|why| why.kind() == std::io::ErrorKind::PermissionDenied);
    let wants_podman = match &endpoint.host {
        Some(address) => address.ends_with("/podman.sock"),
        None => !is_denied && is_installed("podman"),
    };
    let next = if endpoint.address().starts_with("ssh://") {
        WITHOUT_SSH
    } else if endpoint.expects_tls() {
        WITHOUT_TLS
    } else {
        advice(is_denied, wants_podman, nix::unistd::geteuid().is_root())
    };
    format!(
        "no container engine answered at {}{context} ({why}). {next}. Details: {}",
        endpoint.host.as_deref().unwrap_or("the default socket"),
        Hint::Doctor
    )
}

fn advice(is_denied: bool, wants_podman: bool, is_root: bool) -> &'static str {
    match (wants_podman, is_root, is_denied) {
        (true, true, _) => "Start Podman's socket: systemctl enable --now podman.socket",
        (true, false, _) => "Start Podman's socket: systemctl --user enable --now podman.socket",
        (false, _, true) => "Join the group `docker` and log in again, or set DOCKER_HOST",
        (false, _, false) => "Start Docker, or set DOCKER_HOST",
    }
}

/// Returns the innermost cause of an error, because the outer errors only say that a request
/// failed.
fn reason(failure: &Bollard) -> String {
    if let Bollard::SocketNotFoundError(path) = failure {
        return format!("no socket at {path}");
    }
    let mut cause: &dyn std::error::Error = failure;
    while let Some(inner) = cause.source() {
        cause = inner;
    }
    if let Some(io) = cause.downcast_ref::<std::io::Error>() {
        match io.kind() {
            std::io::ErrorKind::ConnectionRefused => return "connection refused".to_owned(),
            std::io::ErrorKind::PermissionDenied => return "permission denied".to_owned(),
            _ => {}
        }
    }
    cause.to_string()
}

fn new_enough(api: &str) -> bool {
    let mut parts = api.split('.').map(str::parse::<u32>);
    match (parts.next(), parts.next()) {
        (Some(Ok(major)), Some(Ok(minor))) => (major, minor) >= OLDEST_API,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::{advice, new_enough};

    #[test]
    fn missing_engine_gets_the_advice_for_what_is_installed() {
        for (denied, podman, root, expected) in [
            (false, false, false, "Start Docker, or set DOCKER_HOST"),
            (true, false, false, "Join the group `docker` and log in again, or set DOCKER_HOST"),
            (false, true, true, "Start Podman's socket: systemctl enable --now podman.socket"),
            (
                true,
                true,
                false,
                "Start Podman's socket: systemctl --user enable --now podman.socket",
            ),
        ] {
            assert_eq!(advice(denied, podman, root), expected);
        }
    }

    #[test]
    fn an_engine_older_than_20_10_or_without_a_version_is_refused() {
        for (api, fine) in [
            ("1.41", true),
            ("1.53", true),
            ("2.0", true),
            ("1.40", false),
            ("1.4", false),
            ("", false),
        ] {
            assert_eq!(new_enough(api), fine, "{api}");
        }
    }
}
