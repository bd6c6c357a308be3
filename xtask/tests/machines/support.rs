//! A user's shell, and a registry on loopback.

use std::io::{BufRead as _, BufReader};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use lab::paths;

/// A folder and the name of a cluster. Dropping this value removes both.
pub(crate) struct Machine {
    folder: tempfile::TempDir,
    cluster: String,
}

impl Machine {
    pub(crate) fn new(test: &str) -> Machine {
        let cluster = format!("t-{test}-{:x}", std::process::id());
        Machine { folder: tempfile::tempdir().unwrap(), cluster }
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    fn command(&self, script: &str) -> Command {
        let mut command = Command::new("/bin/sh");
        let programs = r#"xtask() { "$XTASK" "$@"; }; book() { "${XTASK%/*}/quorate-book" "$@"; }"#;
        command.args(["-ec", &format!("{programs}\n{script}")]).current_dir(&self.folder);
        command.env("XTASK", env!("CARGO_BIN_EXE_xtask")).env("CLONE", paths::root());
        command.env("CARGO_TARGET_DIR", paths::target());
        command.env("QUORATE_CLUSTER", &self.cluster).env("QUORATE_ENGINE", "docker");
        command
    }

    /// Runs a script that must succeed, and returns its output. It has the commands `xtask` and
    /// `book`.
    #[track_caller]
    pub(crate) fn sh(&self, script: &str) -> String {
        output(&mut self.command(script))
    }

    /// Like [`Machine::sh`], with no program in `PATH`, and with no earlier download.
    #[track_caller]
    pub(crate) fn without_tools(&self, script: &str) -> String {
        let mut command = self.command(script);
        for name in
            ["QUORATE_ETCD", "QUORATE_ETCDCTL", "QUORATE_BUSYBOX", lab::image::RELEASE_VARIABLE]
        {
            command.env_remove(name);
        }
        for name in ["PATH", "CARGO_TARGET_DIR", "XDG_CACHE_HOME"] {
            command.env(name, self.path(name));
        }
        output(command.env("QUORATE_AGENT", lab::agent_program().unwrap()))
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        drop(self.command("xtask cluster down").output());
    }
}

#[track_caller]
fn output(command: &mut Command) -> String {
    let output = command.stderr(Stdio::inherit()).output().unwrap();
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    assert!(output.status.success(), "{command:?}\n{text}");
    text
}

/// A registry with a stand-in for Debian's official image, which the engine does not have yet.
pub(crate) struct Registry {
    server: Child,
    pub(crate) image: String,
}

impl Registry {
    /// Skips the test and returns `None` if a program is missing.
    pub(crate) fn with_debian(machine: &Machine) -> Option<Registry> {
        if !["docker", "docker-registry"].into_iter().all(paths::is_installed) {
            lab::skip::unless_ci("some tests need docker and docker-registry");
            return None;
        }
        let script = r#"echo "{version: 0.1, http: {addr: '127.0.0.1:0'},
            storage: {filesystem: {rootdirectory: '$PWD/registry'}}}" >registry.yaml
            exec docker-registry serve registry.yaml >/dev/null"#;
        let mut server = machine.command(script).stderr(Stdio::piped()).spawn().unwrap();
        let mut log = BufReader::new(server.stderr.take().unwrap()).lines().map_while(Result::ok);
        let address = log.find_map(|line| {
            Some(line.split_once("listening on ")?.1.split('"').next()?.to_owned())
        });
        std::thread::spawn(|| log.count());
        let registry = Registry { server, image: format!("{}/debian:13", address.unwrap()) };
        let runtime = tokio::runtime::Runtime::new().unwrap();
        let system = runtime.block_on(lab::image::debian_system()).unwrap();
        let script = r#"docker import "$SYSTEM" $IMAGE; docker push $IMAGE; docker rmi $IMAGE"#;
        output(machine.command(script).env("SYSTEM", system).env("IMAGE", &registry.image));
        Some(registry)
    }
}

impl Drop for Registry {
    fn drop(&mut self) {
        drop(self.server.kill().and_then(|()| self.server.wait()));
        drop(Command::new("docker").args(["rmi", &self.image]).output());
    }
}
