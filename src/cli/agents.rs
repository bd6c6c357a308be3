//! Finds the agent on this host that a command should talk to, and sends requests to that agent. If
//! several agents run, the user has to select one.

use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use super::flags::CONNECTION;
use quorate_agent::Surroundings;
use quorate_agent::api::socket::{self, Topic};
use quorate_base::ident::HostName;
use quorate_fleet::connection::logins;
use quorate_machine::process::environment::AGENT_VARIABLE;

/// The flags that choose an agent.
#[derive(clap::Args, Clone, Default)]
pub(super) struct Which {
    /// Choose the local agent with this host name, if several run on this machine
    #[arg(long, env = "QUORATE_HOSTNAME", value_name = "NAME", help_heading = CONNECTION)]
    hostname: Option<String>,
    /// Choose the local agent with this state directory
    #[arg(long, visible_alias = "state-dir", env = "QUORATE_PREFIX", value_name = "DIR")]
    #[arg(help_heading = CONNECTION)]
    prefix: Option<PathBuf>,
}

impl Which {
    /// Selects the agent with this state directory.
    pub(super) fn at(folder: PathBuf) -> Which {
        Which { hostname: None, prefix: Some(folder) }
    }

    /// Returns the state directory of the running agent.
    pub(super) fn folder(&self) -> Result<PathBuf, String> {
        // Send a request to check that the agent is running. A request for the metrics gets the
        // fastest answer.
        self.find(Topic::Metrics).map(|(folder, _)| folder)
    }

    /// Whether the user has selected an agent, or some agent answers.
    pub(super) fn means_an_agent(&self) -> bool {
        let answers = |folder: &PathBuf| socket::connect(folder).is_ok();
        self.is_selected() || socket_dirs(&Surroundings::read()).iter().any(answers)
    }

    pub(super) fn is_selected(&self) -> bool {
        self.hostname.is_some() || self.prefix.is_some()
    }

    /// Returns the state directory of the agent, even if the agent is not running.
    pub(super) fn state_folder(&self) -> Result<PathBuf, String> {
        let around = Surroundings::read();
        if let Some(folder) = &self.prefix {
            return Ok(folder.clone());
        }
        if let Some(name) = &self.hostname {
            let usual = default_state_dir(&around, name)?;
            let of_host = state_dirs(&around).into_iter().find(|folder| belongs_to(folder, name));
            return Ok(of_host.filter(|_| !usual.exists()).unwrap_or(usual));
        }
        let mut folders = state_dirs(&around);
        match folders.len() {
            0 if !logins().is_empty() => Err(no_agent()),
            0 => Err("found no agent state directory on this host; pass its path with --prefix"
                .to_owned()),
            1 => Ok(folders.remove(0)),
            n => {
                let names = folders.iter().map(|at| at.display().to_string());
                let names = names.collect::<Vec<_>>().join(", ");
                Err(format!(
                    "found {n} state directories on this host; select one with --prefix: {names}"
                ))
            }
        }
    }

    /// Returns the agent's answer.
    pub(super) fn answer(&self, topic: Topic) -> Result<String, String> {
        self.find(topic).map(|(_, answer)| answer)
    }

    /// Returns the state directory of the agent, and the agent's answer.
    pub(super) fn find(&self, topic: Topic) -> Result<(PathBuf, String), String> {
        self.send(&socket::question(topic, false))
    }

    /// Like [`Which::find`], for any request line.
    pub(super) fn send(&self, question: &str) -> Result<(PathBuf, String), String> {
        let around = Surroundings::read();
        if let Some(folder) = &self.prefix {
            return ask(folder, question);
        }
        if let Some(name) = &self.hostname {
            let usual = ask(&default_state_dir(&around, name)?, question);
            // If no agent answers in the default directory, search the other directories. The agent
            // may be a service or use a temporary directory.
            let others = socket_dirs(&around).into_iter().filter(|folder| belongs_to(folder, name));
            return usual
                .or_else(|why| others.flat_map(|one| ask(&one, question)).next().ok_or(why));
        }
        if let Some(Ok(found)) = starter().map(|folder| ask(&folder, question)) {
            return Ok(found);
        }

        let mut answers = Vec::new();
        let mut busy = None;
        for folder in socket_dirs(&around) {
            match socket::exchange(&folder, question, socket::PATIENCE) {
                Ok(answer) => answers.push((folder, answer)),
                Err(why) if why.kind() == ErrorKind::TimedOut => {
                    busy = Some(no_answer(&folder, &why));
                }
                Err(_) => {}
            }
        }
        match answers.len() {
            0 => Err(busy.unwrap_or_else(no_agent)),
            1 => Ok(answers.remove(0)),
            n => {
                let names: Vec<String> =
                    answers.iter().map(|(at, _)| at.display().to_string()).collect();
                let names = names.join(", ");
                Err(format!("{n} agents run on this host; select one with --prefix: {names}"))
            }
        }
    }
}

/// The error if no agent runs here. A machine that is logged in to a cluster should not get one.
fn no_agent() -> String {
    let clusters = logins();
    if clusters.is_empty() {
        return "no agent is running on this host; start one with `quorate run`, or pass its state \
                directory with --prefix"
            .to_owned();
    }
    format!(
        "this command needs an agent, and this machine has none; run it on a server of {}, for \
         example over ssh. `quorate cluster status` lists the voters",
        quorate_base::ident::listed(clusters)
    )
}

/// The state directory of the agent that has started this command, if an agent has.
fn starter() -> Option<PathBuf> {
    std::env::var_os(AGENT_VARIABLE).filter(|value| !value.is_empty()).map(PathBuf::from)
}

/// The default state directory for this host name.
fn default_state_dir(around: &Surroundings, name: &str) -> Result<PathBuf, String> {
    let host = HostName::parse(name).map_err(|why| format!("--hostname {name}: {why}"))?;
    Ok(around.state_dir(&host))
}

/// Whether this state directory belongs to the host with this name.
fn belongs_to(folder: &Path, name: &str) -> bool {
    let text = std::fs::read(folder.join("identity.json")).unwrap_or_default();
    let identity = serde_json::from_slice::<serde_json::Value>(&text).unwrap_or_default();
    identity["hostname"] == name
}

fn ask(folder: &Path, question: &str) -> Result<(PathBuf, String), String> {
    socket::exchange(folder, question, socket::PATIENCE)
        .map(|answer| (folder.to_owned(), answer))
        .map_err(|why| no_answer(folder, &why))
}

/// The error message for a failed request to the agent whose state directory is `folder`.
pub(super) fn no_answer(folder: &Path, error: &io::Error) -> String {
    let why = match error.kind() {
        ErrorKind::NotFound if !folder.exists() => {
            "the directory does not exist; check --prefix or --hostname, which choose an agent on \
             this machine. Other hosts are selected with --on"
                .to_owned()
        }
        // If an agent was killed, its socket remains and refuses connections.
        ErrorKind::NotFound | ErrorKind::ConnectionRefused => {
            "no agent is running there; start one with `quorate run`".to_owned()
        }
        _ => error.to_string(),
    };
    format!("no agent answers in {}: {why}", folder.display())
}

/// Directories where an agent of this user may have its socket.
fn socket_dirs(around: &Surroundings) -> Vec<PathBuf> {
    let mut folders = possible_state_dirs(around);
    folders.retain(|folder| folder.join(socket::NAME).exists());
    folders
}

/// Returns the existing state directories that belong to the current user.
fn state_dirs(around: &Surroundings) -> Vec<PathBuf> {
    let mut folders = possible_state_dirs(around);
    folders.retain(|folder| folder.join("identity.json").exists());
    folders
}

/// Directories where an agent of this user may keep its state.
fn possible_state_dirs(around: &Surroundings) -> Vec<PathBuf> {
    let root = around.state_root();
    let mut folders = vec![root.clone()];
    folders.extend(around.state_directory.clone());
    folders.extend(starter());
    folders.extend(subfolders(&root, ""));
    folders.extend(subfolders(&std::env::temp_dir(), "quorate-"));
    // Ignore directories that belong to other users. A socket in such a directory could send false
    // answers.
    let me = nix::unistd::geteuid().as_raw();
    let own = |folder: &PathBuf| std::fs::symlink_metadata(folder).is_ok_and(|of| of.uid() == me);
    folders.retain(own);
    folders.sort();
    folders.dedup();
    folders
}

fn subfolders(parent: &Path, prefix: &str) -> Vec<PathBuf> {
    let Ok(entries) = std::fs::read_dir(parent) else {
        return Vec::new();
    };
    let named = |path: &PathBuf| {
        path.file_name().is_some_and(|name| name.to_string_lossy().starts_with(prefix))
    };
    entries.flatten().map(|entry| entry.path()).filter(named).collect()
}
