//! The settings of an agent, and the location of its state directory.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use super::shutdown::stages::StopSignal;
use quorate_base::ident::HostName;
use quorate_base::spec::Semaphore;
pub use quorate_cluster::runtime::ClusterSettings;
use quorate_cluster::tls::Secret;
use quorate_exchange::deploys::destructive::DestructiveChanges;
use quorate_exchange::desired::Overrides;
use quorate_kinds::steps::UndoForecast;

/// The settings of `quorate run`.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The name of this host.
    pub host: HostName,
    /// Whether the user chose the host name. If not, the agent uses the machine's name.
    pub named: bool,
    /// Flags that were set through environment variables, with the names of these variables.
    pub variables: Vec<(String, String)>,
    /// The state directory, if the user chose one.
    pub prefix: Option<PathBuf>,
    /// Create a temporary state directory.
    pub tmp_prefix: bool,
    /// The source of the graph.
    pub input: Input,
    /// How to start Puppet, if the graph needs it.
    pub puppet: quorate_kinds::builtin::puppet::catalog::Installation,
    /// A separate file with collect rules.
    pub rules: Option<PathBuf>,
    /// The private key that decrypts the secrets of a site.
    pub age_identity: Option<PathBuf>,
    /// The texts of age files that another machine has decrypted, by path.
    pub secrets: BTreeMap<String, Secret>,
    /// The labels with which a standalone agent starts.
    pub labels: BTreeMap<String, String>,
    /// The kinds of resources that only report what would change.
    pub noop_kinds: Vec<String>,
    /// Watch the graph file, and reload it when it changes.
    pub follow: bool,
    /// Only report what would change.
    pub noop: bool,
    /// Answer the questions of operators although the agent runs its own graph file.
    pub answer_questions: bool,
    /// Report convergence only after all changes are on the disks.
    pub durable: bool,
    /// How many resources may run at the same time. `None` means no limit.
    pub sema: Option<u32>,
    /// The settings for detecting that the agent has converged, and for exiting afterwards.
    pub converged: Option<Converged>,
    /// How long the agent may run before it exits.
    pub max_runtime: Option<Duration>,
    /// The cluster settings. `None` for a standalone agent.
    pub cluster: Option<ClusterSettings>,
    /// Leave the cluster after SIGINT.
    pub leave_on_int: bool,
    /// Leave the cluster after SIGTERM.
    pub leave_on_term: bool,
    /// Whether to withdraw the exports when the agent stops. If false, the exports stay until their
    /// lease expires, so that a quick restart does not affect other hosts.
    pub withdraw: bool,
    /// Where the agent serves Prometheus metrics.
    pub metrics: Option<MetricsSettings>,
    /// Set if a command has started the agent for one run.
    pub asker: Option<Asker>,
}

/// The command through which a user gives consent. Without one, the agent holds a harmful undo.
#[derive(Clone, Debug, Default)]
pub struct Asker {
    /// The values of `--confirm`.
    pub codes: Vec<String>,
    /// Gets the undos that have stopped the run, or those that a dry run has found.
    pub undos: Arc<Mutex<Vec<UndoForecast>>>,
}

impl Asker {
    /// Whether these changes need no confirmation, or have it.
    pub(super) fn allows(&self, harms: &DestructiveChanges) -> bool {
        !harms.need_consent() || self.codes.iter().any(|code| harms.are_allowed_by(code))
    }

    pub(super) fn show(&self, undos: Vec<UndoForecast>) {
        *self.undos.lock().unwrap_or_else(PoisonError::into_inner) = undos;
    }

    pub fn shown(&self) -> Vec<UndoForecast> {
        self.undos.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

/// Where the agent serves Prometheus metrics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MetricsSettings {
    /// The address and port.
    pub address: SocketAddr,
    /// Allow addresses that other machines can reach.
    pub insecure_network: bool,
}

/// Rewrites an error message that starts with a flag. If the user set that flag through an
/// environment variable, the variable's name replaces the flag.
pub fn as_given(variables: &[(String, String)], sentence: &str) -> String {
    let renamed = variables.iter().find_map(|(flag, variable)| {
        let rest = sentence.strip_prefix(flag.as_str())?;
        rest.starts_with([' ', ':']).then(|| format!("{variable}{rest}"))
    });
    renamed.unwrap_or_else(|| sentence.to_owned())
}

impl Settings {
    /// Whether the host leaves the cluster after this signal. With a temporary state directory the
    /// host always leaves, since its state is deleted at exit.
    pub(super) fn leaves(&self, signal: StopSignal) -> bool {
        match signal {
            _ if self.tmp_prefix => true,
            StopSignal::Interrupt => self.leave_on_int,
            StopSignal::Terminate => self.leave_on_term,
        }
    }

    /// Whether the agent answers questions that come through the store. Those who may ask may also
    /// deploy, so a host that follows deploys gives them nothing new.
    pub(super) fn answers(&self) -> bool {
        self.cluster.is_some() && (self.input == Input::Empty || self.answer_questions)
    }

    /// The settings that apply to every resource.
    pub(super) fn everywhere(&self) -> Overrides {
        Overrides {
            noop: self.noop,
            noop_kinds: self.noop_kinds.clone(),
            lock: self.sema.map(Semaphore::Global),
        }
    }
}

/// The source of the graph.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Input {
    /// A YAML file.
    Yaml(PathBuf),
    /// A manifest or an environment of Puppet.
    Puppet(PathBuf),
    /// A program in mcl: a file, a directory, or its `metadata.yaml`.
    Mcl(PathBuf),
    /// No graph file. An agent in a cluster gets its graph from `quorate deploy`. A standalone
    /// agent runs an empty graph.
    Empty,
}

/// The settings for detecting that the agent has converged, and for exiting afterwards.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Converged {
    /// How long the agent must be idle to count as converged.
    pub after: Duration,
    /// Exit once the agent has converged.
    pub exit: bool,
}

/// The environment that determines the state directory.
#[derive(Clone, Debug, Default)]
pub struct Surroundings {
    /// `$STATE_DIRECTORY`, set by systemd.
    pub state_directory: Option<PathBuf>,
    /// `$XDG_STATE_HOME`.
    pub xdg_state_home: Option<PathBuf>,
    /// `$HOME`.
    pub home: Option<PathBuf>,
    /// Whether the agent runs as root.
    pub root: bool,
}

impl Surroundings {
    /// Reads the environment of this process.
    pub fn read() -> Self {
        let folder = |name: &str| {
            std::env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from)
        };
        Surroundings {
            state_directory: folder("STATE_DIRECTORY"),
            xdg_state_home: folder("XDG_STATE_HOME"),
            home: folder("HOME"),
            root: nix::unistd::geteuid().is_root(),
        }
    }

    /// The directory that contains the default state directories, one for each host name. For the
    /// root user, this is `/var/lib/quorate`.
    pub fn state_root(&self) -> PathBuf {
        if self.root {
            return PathBuf::from("/var/lib/quorate");
        }
        let home = self.home.clone().unwrap_or_else(|| PathBuf::from("/"));
        let base = self.xdg_state_home.clone().unwrap_or_else(|| home.join(".local/state"));
        base.join("quorate")
    }

    /// Returns the default state directory of `host`.
    ///
    /// Outside systemd, the directory is named after the host, so that several agents can share a
    /// machine without any flags.
    ///
    /// A systemd service normally uses `$STATE_DIRECTORY`. But a manually started agent may have
    /// left its state in `$STATE_DIRECTORY/HOST`. The service then uses that subdirectory, unless
    /// `$STATE_DIRECTORY` has state of its own.
    pub fn state_dir(&self, host: &HostName) -> PathBuf {
        let Some(folder) = &self.state_directory else {
            return self.state_root().join(host.as_str());
        };
        let used = |folder: &Path| folder.join("identity.json").exists();
        let before = folder.join(host.as_str());
        if !used(folder) && used(&before) { before } else { folder.clone() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn service_takes_over_the_state_of_an_agent_without_one() {
        let root = tempfile::tempdir().unwrap();
        let around = Surroundings {
            state_directory: Some(root.path().to_owned()),
            ..Surroundings::default()
        };
        let host = HostName::parse("h1").unwrap();
        assert_eq!(around.state_dir(&host), root.path());
        std::fs::create_dir(root.path().join("h1")).unwrap();
        std::fs::write(root.path().join("h1/identity.json"), "{}").unwrap();
        assert_eq!(around.state_dir(&host), root.path().join("h1"));
        std::fs::write(root.path().join("identity.json"), "{}").unwrap();
        assert_eq!(around.state_dir(&host), root.path());
    }

    #[test]
    fn each_host_name_has_its_own_state_directory() {
        let [h1, h2] = ["h1", "h2"].map(|name| HostName::parse(name).unwrap());
        let root = Surroundings { root: true, ..Surroundings::default() };
        assert_eq!(root.state_dir(&h1), PathBuf::from("/var/lib/quorate/h1"));
        assert_ne!(root.state_dir(&h1), root.state_dir(&h2));
    }

    #[test]
    fn user_state_is_in_the_home_directory_by_default() {
        let h1 = HostName::parse("h1").unwrap();
        let mut user = Surroundings { home: Some("/home/ann".into()), ..Surroundings::default() };
        assert_eq!(user.state_dir(&h1), PathBuf::from("/home/ann/.local/state/quorate/h1"));
        user.xdg_state_home = Some("/xdg".into());
        assert_eq!(user.state_dir(&h1), PathBuf::from("/xdg/quorate/h1"));
        user.state_directory = Some("/systemd".into());
        assert_eq!(user.state_dir(&h1), PathBuf::from("/systemd"));
    }
}
