//! Starts Debian nodes with `cargo xtask cluster`, and runs commands in them.

use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use crate::engine_cluster::Named;

/// How long a test waits for a command or a condition. It only ends a test that would hang.
const DEADLINE: Duration = Duration::from_secs(240);

/// The further packages of [`Nodes::server`]. Each list of packages costs an image, so tests share
/// this one with the chapter `install`.
pub(crate) const SERVER: [&str; 3] = ["age", "openssh-server", "sudo"];

/// The result of a command.
#[derive(Debug)]
pub(crate) struct Output {
    /// The exit code.
    pub(crate) status: i32,
    /// Standard output and standard error, without the last newline.
    pub(crate) output: String,
}

/// Booted Debian nodes. Dropping this value removes them. Scripts and files go to h1.
pub(crate) struct Nodes {
    cluster: Named,
}

impl Nodes {
    /// Starts one node. Its `quorate.service` is off until [`Nodes::serve`] starts it.
    pub(crate) fn one() -> Nodes {
        Nodes::with_packages(&[])
    }

    /// Like [`Nodes::one`], with the packages of [`SERVER`] in the node's repository.
    pub(crate) fn server() -> Nodes {
        Nodes::with_packages(&SERVER)
    }

    /// Like [`Nodes::one`], with more packages in the node's repository.
    pub(crate) fn with_packages(packages: &[&str]) -> Nodes {
        let mut flags = vec!["--nodes", "1", "--no-agents"];
        flags.extend(packages.iter().flat_map(|name| ["--packages", name]));
        Nodes::up(&flags)
    }

    /// Starts nodes with these flags of `cluster up`.
    pub(crate) fn up(flags: &[&str]) -> Nodes {
        static STARTED: AtomicU32 = AtomicU32::new(0);
        let number = STARTED.fetch_add(1, Ordering::Relaxed);
        let name = format!("t-deb-{:x}-{number}", std::process::id());
        let nodes = Nodes { cluster: Named::docker(name) };
        nodes.cluster(&[&["up", "--os", "debian", "--wait", &deadline()], flags].concat());
        nodes
    }

    /// Like [`Nodes::up`], with one voter and with agents that follow deploys.
    pub(crate) fn for_deploys(flags: &[&str]) -> Nodes {
        let empty = lab::paths::root().join("examples/everyday/empty");
        Nodes::up(&[&["--voters", "1", "--deploy", empty.to_str().unwrap()], flags].concat())
    }

    /// Runs a `cluster` command that must succeed, and returns its output.
    #[track_caller]
    pub(crate) fn cluster(&self, arguments: &[&str]) -> String {
        let Output { status, output } = self.try_cluster(arguments);
        assert_eq!(status, 0, "cluster {arguments:?}\n{output}");
        output
    }

    /// Runs a `cluster` command.
    pub(crate) fn try_cluster(&self, arguments: &[&str]) -> Output {
        let done = self.cluster.run(arguments);
        let text = String::from_utf8_lossy(&[done.stdout, done.stderr].concat()).into_owned();
        let output = text.trim_suffix('\n').to_owned();
        Output { status: done.status.code().unwrap_or(-1), output }
    }

    /// Runs a script that must succeed, and returns its output.
    #[track_caller]
    pub(crate) fn sh(&self, script: &str) -> String {
        let Output { status, output } = self.try_sh(script);
        assert_eq!(status, 0, "{script}\n{output}");
        output
    }

    /// Runs a script with `sh -e`, so the first command that fails ends it.
    pub(crate) fn try_sh(&self, script: &str) -> Output {
        self.try_cluster(&["exec", "h1", "--timeout", &deadline(), "--", "sh", "-ec", script])
    }

    /// Runs the scripts of a directory beside this file, in the order of their names and each after
    /// `prelude`. Fails with the names of those that fail.
    #[track_caller]
    pub(crate) fn run_scripts(&self, prelude: &str, directory: &str) {
        let directory = lab::paths::root().join("xtask/tests/debian").join(directory);
        let mut paths: Vec<_> =
            directory.read_dir().unwrap().map(|it| it.unwrap().path()).collect();
        paths.sort();
        assert!(!paths.is_empty(), "{} has no script", directory.display());

        let mut failed = Vec::new();
        for path in paths {
            let script = std::fs::read_to_string(&path).unwrap();
            let ended = self.try_sh(&format!("{prelude}{script}"));
            if ended.status != 0 {
                eprintln!("--- {}\n{}", path.display(), ended.output);
                failed.push(path);
            }
        }
        assert!(failed.is_empty(), "{failed:#?}");
    }

    /// Repeats a script until it succeeds, and returns its output. The loop runs in the node,
    /// because each command from outside costs more than most scripts.
    #[track_caller]
    pub(crate) fn until(&self, script: &str) -> String {
        // The loop ends before the command is killed, so that a failure shows the last output.
        let seconds = DEADLINE.as_secs() - 30;
        let repeat = format!(
            "end=$(($(date +%s) + {seconds}))
            until output=$(sh -ec \"$SCRIPT\" 2>&1); do
                [ $(date +%s) -lt $end ] || {{ printf '%s' \"$output\"; exit 1; }}
                sleep 0.3
            done
            printf '%s' \"$output\""
        );
        self.sh(&format!("SCRIPT={}\n{repeat}", lab::quoted(script)))
    }

    /// Replaces a file at once, with mode 0644. Creates missing directories.
    #[track_caller]
    pub(crate) fn write(&self, path: &str, text: &str) {
        let permissions = std::os::unix::fs::PermissionsExt::from_mode(0o644);
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, text).unwrap();
        std::fs::set_permissions(&file, permissions).unwrap();
        self.cluster(&["cp", file.path().to_str().unwrap(), &format!("h1:{path}")]);
    }

    /// Gives `quorate.service` a graph, and starts the service if it is off. The graph must be
    /// valid. The call does not wait for the resources; [`Nodes::until`] does.
    #[track_caller]
    pub(crate) fn serve(&self, graph: &str) {
        self.write("/etc/quorate/site.yaml", graph);
        self.sh("quorate check /etc/quorate/site.yaml; systemctl start quorate");
    }

    /// Applies a graph once, outside the service, with more `flags` such as `--noop`. All such runs
    /// share the state directory `/var/lib/quorate-once`.
    pub(crate) fn run_once(&self, flags: &str, graph: &str) -> Output {
        self.write("/root/once.yaml", graph);
        let run = "quorate run --prefix /var/lib/quorate-once --converged-timeout 0";
        self.try_sh(&format!("{run} {flags} yaml /root/once.yaml"))
    }

    /// The log of `quorate.service`.
    pub(crate) fn log(&self) -> String {
        self.try_sh("journalctl --sync; journalctl --unit quorate --output cat").output
    }
}

impl Drop for Nodes {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("The log of quorate.service:\n{}", self.log());
        }
    }
}

fn deadline() -> String {
    format!("{}s", DEADLINE.as_secs())
}
