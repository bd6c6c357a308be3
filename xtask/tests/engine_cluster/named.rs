//! The cluster of a test, and the commands of `cargo xtask cluster` for it.

use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, Output, Stdio};

use serde_json::Value;
use tempfile::TempDir;

use super::wire::Proxy;
use super::{ask, eventually};

/// A cluster with a name that no other test uses. Dropping this value removes the cluster.
pub(crate) struct Named {
    pub(super) name: String,
    engine: Engine,
}

/// What runs the nodes.
enum Engine {
    Docker,
    /// The container engine behind a proxy.
    Proxy(Proxy),
    /// Plain processes, with their files in this folder.
    Local(TempDir),
}

impl Named {
    /// A cluster whose commands reach the engine through a proxy.
    pub(super) fn new(test: &str) -> Named {
        let name = format!("t-{test}-{:04x}", std::process::id() & 0xffff);
        Named { name, engine: Engine::Proxy(Proxy::new()) }
    }

    /// A cluster whose commands reach the engine directly.
    pub(crate) fn docker(name: String) -> Named {
        Named { name, engine: Engine::Docker }
    }

    /// A cluster of plain processes in its own folder.
    pub(super) fn local(name: &str) -> Named {
        let folder = tempfile::Builder::new().prefix("q").tempdir_in("/tmp").unwrap();
        Named { name: name.to_owned(), engine: Engine::Local(folder) }
    }

    /// The proxy of a cluster from [`Named::new`].
    pub(super) fn proxy(&self) -> &Proxy {
        let Engine::Proxy(proxy) = &self.engine else { panic!("{} has no proxy", self.name) };
        proxy
    }

    /// The folder of a cluster from [`Named::local`].
    pub(super) fn folder(&self) -> &Path {
        let Engine::Local(folder) = &self.engine else { panic!("{} has no folder", self.name) };
        folder.path()
    }

    pub(super) fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_xtask"));
        command.arg("cluster");
        match &self.engine {
            Engine::Docker => {
                command.args(["--engine", "docker", "--name", &self.name]);
            }
            Engine::Proxy(proxy) => {
                command.env("QUORATE_CLUSTER", &self.name).env("DOCKER_HOST", proxy.host());
            }
            Engine::Local(folder) => {
                command.env("QUORATE_CLUSTER", &self.name);
                command.env("QUORATE_LOCAL", folder.path()).env("QUORATE_ENGINE", "local");
                // No engine listens at this socket, so `--engine auto` has to run the nodes as
                // plain processes too.
                command.env("DOCKER_HOST", "unix:///nowhere/engine.sock");
            }
        }
        command.args(arguments);
        command
    }

    pub(crate) fn run(&self, arguments: &[&str]) -> Output {
        self.command(arguments).output().unwrap()
    }

    /// Runs a command that must exit with this code, and returns its output.
    pub(super) fn expect(&self, code: i32, arguments: &[&str]) -> String {
        let output = self.run(arguments);
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        let said = String::from_utf8_lossy(&output.stderr).into_owned();
        assert_eq!(output.status.code(), Some(code), "{arguments:?}\n{text}\n{said}");
        if code == 0 { text } else { format!("{text}{said}") }
    }

    /// Repeats a command until it succeeds, and returns its output.
    #[track_caller]
    pub(super) fn until(&self, arguments: &[&str]) -> String {
        eventually(|| {
            let output = self.run(arguments);
            let text = String::from_utf8_lossy(&output.stdout).into_owned();
            if output.status.success() {
                Ok(text)
            } else {
                Err(format!("{arguments:?}: {} {text}", output.status))
            }
        })
    }

    pub(super) fn spawn(&self, arguments: &[&str]) -> Child {
        let mut command = self.command(arguments);
        // Start the command in its own process group, as an interactive shell does.
        command.process_group(0).stdout(Stdio::null()).stderr(Stdio::null());
        command.spawn().unwrap()
    }

    /// The names of this cluster's containers, networks and volumes, as the container engine lists
    /// them.
    pub(super) fn left(&self) -> Vec<String> {
        let prefix = format!("quorate-{}", self.name);
        let (_, containers) = ask("GET", "/containers/json?all=1", &Value::Null).unwrap();
        let (_, networks) = ask("GET", "/networks", &Value::Null).unwrap();
        let (_, volumes) = ask("GET", "/volumes", &Value::Null).unwrap();
        let containers = containers.as_array().into_iter().flatten();
        let names = containers.filter_map(|c| c["Names"][0].as_str());
        let networks = networks.as_array().into_iter().flatten().filter_map(|n| n["Name"].as_str());
        let volumes = volumes["Volumes"].as_array().into_iter().flatten();
        let volumes = volumes.filter_map(|v| v["Name"].as_str());
        names
            .chain(networks)
            .chain(volumes)
            .map(|name| name.trim_start_matches('/').to_owned())
            .filter(|name| name.starts_with(&prefix))
            .collect()
    }
}

impl Drop for Named {
    fn drop(&mut self) {
        let done = self.run(&["down", "--volumes"]);
        if !done.status.success() && !std::thread::panicking() {
            panic!("down failed: {}", String::from_utf8_lossy(&done.stderr));
        }
    }
}
