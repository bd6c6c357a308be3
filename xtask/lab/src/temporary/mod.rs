//! A lab is a temporary cluster for a test, an example or a chapter of the book. Dropping the
//! [`Lab`] removes the cluster.
//!
//! This module's functions are synchronous, because their callers run one step after another.
//! Several threads can call these functions at the same time.

mod machines;
mod process;
mod recorder;
mod roster;
mod ssh;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{LazyLock, Mutex, MutexGuard, Once, OnceLock, PoisonError};
use std::time::Duration;

use nix::sys::signal::Signal;
use nix::unistd::Pid;
use tokio::runtime::Runtime;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;

pub use self::machines::{
    NodeState, Software, clean, has_own_switches, machine_image, package_archive, update_machines,
};
pub use self::process::{Next, Process};
pub use self::recorder::Recorder;
use self::roster::Roster;
pub use self::ssh::SSH_PACKAGES;
pub use crate::cluster::event::{Event, EventKind};
pub use crate::cluster::inside::command::MARK as COMMAND_MARK;
pub use crate::cluster::inside::command::Output;
use crate::cluster::inside::{command, copy, logs};
use crate::cluster::nodes::up::UpOptions;
use crate::cluster::nodes::wait::Wait;
use crate::cluster::nodes::{down, up};
use crate::cluster::plan::addresses::Site;
pub use crate::cluster::plan::chosen::ChosenAddresses;
pub use crate::cluster::plan::labels::Lease;
pub use crate::cluster::plan::objects::Agent;
use crate::cluster::plan::objects::Wanted;
pub use crate::cluster::plan::objects::{Machines, REAPER, REAPER_NOTES};
use crate::cluster::plan::{Conflict, labels, leftovers, limits, names};
use crate::cluster::status::Goal;
use crate::cluster::{find, lock, plan};
pub use crate::engine::{Attachment, FileEntry, Power, STEP_LIMIT, quoted};
use crate::engine::{Container, Engine, ExecRequest, Terminal};
pub use crate::image::debian::installed::Packages;
use crate::image::{self, Given};
pub use crate::image::{Debian, package_name};
use crate::interrupt::{Hangup, Stop};
use crate::paths::Exit;
use crate::surroundings::Hint;
use crate::ui::Ui;

/// The settings for the cluster of a [`Lab`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LabSpec {
    /// Name of the cluster: `[a-z][a-z0-9-]{0,19}`.
    pub name: String,
    /// Number of nodes, from 1 to 30. They are called `h1`, `h2` and so on.
    pub nodes: u8,
    /// Number of voters (`--ideal-cluster-size`).
    pub voters: u8,
    /// Whether the cluster belongs to a user or is temporary.
    pub lease: Lease,
    /// Whether each node runs an agent, and in which mode.
    pub agent: Agent,
    /// The settings of Debian, if the nodes run it.
    pub debian: Option<Debian>,
    /// The folder in which the nodes' logs are saved if the cluster does not become ready.
    pub logs: Option<PathBuf>,
}

/// A running cluster. Dropping this value removes the cluster, even after a panic. SIGINT, SIGTERM
/// and SIGHUP also remove it before the process ends.
#[derive(Debug)]
pub struct Lab {
    spec: LabSpec,
    /// The nodes, if they run other software than the agent.
    machines: Option<Machines>,
    roster: Mutex<Roster>,
    engine: Engine,
    gone: bool,
}

impl Lab {
    /// Builds the image if needed, creates the cluster and waits for a quorum. With
    /// [`Agent::Manual`], no agents run yet, so the function waits only for the containers. If an
    /// abandoned cluster has the same name, that cluster is removed first.
    ///
    /// # Errors
    /// The same errors as `cluster up`. After an error, everything that this call created is
    /// removed. If a cluster of this name is still in use, the function fails with a conflict.
    pub fn up(spec: LabSpec) -> anyhow::Result<Lab> {
        Lab::start(spec, None, false)
    }

    /// Like [`Lab::up`], but the nodes reach no other network.
    pub fn internal(spec: LabSpec) -> anyhow::Result<Lab> {
        Lab::start(spec, None, true)
    }

    fn new(spec: LabSpec, machines: Option<Machines>, engine: Engine) -> Lab {
        let names = match &machines {
            Some(machines) => machines.names.clone(),
            None => (1..=spec.nodes).map(names::node).collect(),
        };
        Lab { spec, machines, roster: Mutex::new(Roster::new(names)), engine, gone: false }
    }

    fn start(spec: LabSpec, machines: Option<Machines>, internal: bool) -> anyhow::Result<Lab> {
        watch_signals();
        names::parse(&spec.name).map_err(|e| Exit::error(2, e))?;
        remember(&spec.name);
        match undisturbed(make(&spec, machines.as_ref(), internal)) {
            Ok(engine) => Ok(Lab::new(spec, machines, engine)),
            Err(failure) => {
                forget(&spec.name);
                Err(failure)
            }
        }
    }

    /// Builds the image and returns a [`Lab`], but does not create its cluster. The caller creates
    /// a cluster called `name` later. Dropping the `Lab` still removes that cluster.
    ///
    /// # Errors
    /// Fails if no container engine responds, or if the image cannot be built.
    pub fn promised(name: &str, nodes: u8, debian: Option<&Debian>) -> anyhow::Result<Lab> {
        watch_signals();
        remember(name);
        let spec = LabSpec {
            name: name.to_owned(),
            nodes,
            voters: nodes,
            lease: Lease::Book,
            agent: Agent::Running,
            debian: debian.cloned(),
            logs: None,
        };
        let prepare = async {
            let engine = Engine::connect().await?;
            let given = Given::from_environment();
            let ui = progress();
            let mut image = image::prepare(&engine, &given, debian, &ui).await?;
            image::ensure(&engine, &mut image, &ui).await?;
            anyhow::Ok(engine)
        };
        match runtime()?.block_on(prepare) {
            Ok(engine) => Ok(Lab::new(spec, None, engine)),
            Err(failure) => {
                wait_if_ending();
                forget(name);
                Err(failure)
            }
        }
    }

    /// The cluster's name. To run a `cargo xtask` command on this cluster, pass the name in
    /// `QUORATE_CLUSTER`.
    pub fn name(&self) -> &str {
        &self.spec.name
    }

    /// The host names of the nodes, sorted by number.
    pub fn nodes(&self) -> Vec<String> {
        self.roster().nodes().into_iter().map(|(name, _)| name).collect()
    }

    /// Runs a shell command in a node with `COLUMNS=80`, and merges stdout and stderr. When
    /// `timeout` expires, this function kills the command and all processes that the command
    /// started.
    pub fn exec(&self, node: &str, command: &str, timeout: Duration) -> anyhow::Result<Output> {
        runtime()?.block_on(async {
            // Use the container's name instead of asking the engine for its id. This saves one
            // request for each of the many commands in an example.
            let id = self.container(node)?;
            Ok(command::in_open_shell(&self.engine, &id, command, timeout).await?)
        })
    }

    /// Like [`Lab::exec`], for a command that reads `input`.
    pub fn exec_with_input(
        &self,
        node: &str,
        script: &str,
        input: &[u8],
        timeout: Duration,
    ) -> anyhow::Result<Output> {
        let id = self.container(node)?;
        let words = [script.to_owned()];
        Ok(runtime()?.block_on(command::typed(&self.engine, &id, &words, Some(input), timeout))?)
    }

    /// Starts a shell script in a node, and returns its input and output. Needs the [`runtime`].
    pub async fn attach(&self, node: &str, script: &str) -> anyhow::Result<Terminal> {
        let argv = ["sh", "-c", script].map(str::to_owned).to_vec();
        let request = ExecRequest { argv, env: Vec::new() };
        let attachment = Attachment { has_input: true, ..Attachment::default() };
        Ok(self.engine.attach(&self.container(node)?, request, attachment).await?)
    }

    /// Writes a file in a node and creates missing parent folders. A program that watches the file
    /// never sees it half-written.
    pub fn upload(&self, node: &str, path: &str, bytes: &[u8], mode: u32) -> anyhow::Result<()> {
        runtime()?.block_on(async {
            let container = self.listed(node).await?;
            copy::put(&self.engine, &container, path, bytes, mode).await
        })
    }

    /// The text of a file as the nodes store it. Plain processes move the examples out of `/tmp`.
    pub fn as_stored(&self, text: &str) -> String {
        self.engine.as_stored(&names::network(self.name()), text)
    }

    /// Writes files and directories in a node. Their paths start at `/`.
    pub fn upload_all(&self, node: &str, entries: &[FileEntry]) -> anyhow::Result<()> {
        Ok(runtime()?.block_on(self.engine.upload(&self.container(node)?, "/", entries))?)
    }

    /// Reads a file from the disk of a node, which need not run. `None` if the file is missing.
    pub fn download(&self, node: &str, path: &str) -> anyhow::Result<Option<Vec<u8>>> {
        let archive = match runtime()?.block_on(self.engine.download(&self.container(node)?, path))
        {
            Err(failure) if failure.trouble == crate::engine::Trouble::Missing => return Ok(None),
            other => other?,
        };
        let mut archive = tar::Archive::new(archive.as_slice());
        let mut bytes = Vec::new();
        if let Some(entry) = archive.entries()?.next() {
            std::io::copy(&mut entry?, &mut bytes)?;
        }
        Ok(Some(bytes))
    }

    /// Returns the lines that the node's main process has printed. Standard output and standard
    /// error are mixed in the order in which the container engine received them.
    pub fn logs(&self, node: &str) -> anyhow::Result<Vec<String>> {
        runtime()?.block_on(async {
            let lines = logs::all(&self.engine, &self.container(node)?).await?;
            Ok(lines.into_iter().map(|line| line.text).collect())
        })
    }

    /// Whether one of the nodes runs systemd, and so has the right `SYS_ADMIN`.
    pub fn has_systemd(&self) -> anyhow::Result<bool> {
        let ours = runtime()?.block_on(find::all(&self.engine))?.of(self.name());
        Ok(ours.containers.iter().any(|node| labels::get(&node.labels, labels::OS) == "debian"))
    }

    /// Removes the cluster, and reports objects that could not be removed.
    pub fn down(mut self) -> anyhow::Result<()> {
        self.gone = true;
        self.remove()
    }

    /// Like [`Lab::down`], for a lab that other threads still hold.
    pub fn remove(&self) -> anyhow::Result<()> {
        runtime()?.block_on(remove_cluster(&self.engine, &self.spec.name))?;
        forget(&self.spec.name);
        Ok(())
    }

    fn roster(&self) -> MutexGuard<'_, Roster> {
        self.roster.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn number(&self, node: &str) -> anyhow::Result<u8> {
        let found = self.roster().nodes().into_iter().find(|(name, _)| name == node);
        let missing = || names::no_node(&self.spec.name, node, &self.nodes());
        found.map(|(_, number)| number).ok_or_else(missing)
    }

    /// The name that the toolkit has for a node, such as `h2` for the second one.
    fn numbered(&self, node: &str) -> anyhow::Result<String> {
        self.number(node).map(names::node)
    }

    /// The name of a node's container.
    pub fn container(&self, node: &str) -> anyhow::Result<String> {
        Ok(names::container(&self.spec.name, &self.numbered(node)?))
    }

    async fn listed(&self, node: &str) -> anyhow::Result<Container> {
        let nodes = find::nodes(&self.engine, &self.spec.name, &[self.numbered(node)?]).await?;
        let found = nodes.into_iter().next().map(|(_, container)| container);
        found.ok_or_else(|| names::no_node(&self.spec.name, node, &self.nodes()))
    }
}

impl Drop for Lab {
    fn drop(&mut self) {
        if !self.gone
            && let Err(failure) = self.remove()
        {
            eprintln!("cluster {} was not removed: {failure:#}", self.spec.name);
        }
    }
}

/// Runs work that creates parts of a cluster. After a signal, the work must end soon. The handler
/// waits for that, so that it finds all parts.
fn undisturbed<T>(work: impl Future<Output = anyhow::Result<T>>) -> anyhow::Result<T> {
    let runtime = runtime()?;
    MAKING.fetch_add(1, Ordering::SeqCst);
    let done = runtime.block_on(work);
    MAKING.fetch_sub(1, Ordering::SeqCst);
    if done.is_err() {
        wait_if_ending();
    }
    done
}

async fn make(
    spec: &LabSpec,
    machines: Option<&Machines>,
    internal: bool,
) -> anyhow::Result<Engine> {
    let engine = engine().await?;
    let ui = progress();
    let _lock = lock::lock(&spec.name)?;
    let stop = &ENDING.1;
    let debian = spec.debian.as_ref();
    let (image, image_key) = match machines {
        Some(machines) => (machines.image.clone(), machines.image.clone()),
        None => {
            let bundles_etcd = spec.agent == Agent::Manual;
            let given = Given { bundles_etcd, ..Given::from_environment() };
            let mut image = stop.race(image::prepare(&engine, &given, debian, &ui)).await?;
            stop.race(image::ensure(&engine, &mut image, &ui)).await?;
            (image.tag, image.key)
        }
    };
    let wanted = wanted(spec, machines, internal, image, image_key);
    let made = up::up(&engine, &wanted, &up_options(spec), stop, &ui).await?;
    if made.nodes == 0 {
        let text = format!("cluster {} already exists and is in use", spec.name);
        return Err(Conflict::Foreign(text).into_error(&spec.name));
    }
    Ok(engine)
}

fn wanted(
    spec: &LabSpec,
    machines: Option<&Machines>,
    internal: bool,
    image: String,
    image_key: String,
) -> Wanted {
    let debian = spec.debian.as_ref();
    let is_small = debian.is_none() && machines.is_none();
    Wanted {
        cluster: spec.name.clone(),
        nodes: spec.nodes,
        voters: spec.voters,
        lease: spec.lease,
        agent: spec.agent,
        debian: machines.map_or(debian.is_some(), |machines| machines.systemd),
        machines: machines.cloned(),
        net_admin: machines.is_some_and(|machines| machines.net_admin),
        internal,
        persist: false,
        memory: if is_small { limits::MEMORY } else { limits::DEBIAN_MEMORY },
        nano_cpus: limits::NANO_CPUS,
        site: Site::default(),
        image,
        image_key,
    }
}

fn up_options(spec: &LabSpec) -> UpOptions {
    UpOptions {
        wait: Some(Wait::WhileProgress(STEP_LIMIT)),
        keep_on_failure: false,
        goal: Goal::All,
        parallel: limits::PARALLEL,
        files: BTreeMap::new(),
        logs: spec.logs.clone(),
    }
}

/// Whether new labs say what they are doing.
static PRINTS_PROGRESS: AtomicBool = AtomicBool::new(false);

/// Makes each later lab of this process print a line for each step of its start.
pub fn print_progress() {
    PRINTS_PROGRESS.store(true, Ordering::Relaxed);
}

fn progress() -> Ui {
    Ui::new(!PRINTS_PROGRESS.load(Ordering::Relaxed), true)
}

/// Removes the clusters whose names start with `prefix`, and whose process was killed.
pub async fn remove_leftovers(engine: &Engine, prefix: &str) -> anyhow::Result<()> {
    let listed = find::all(engine).await?;
    for name in leftovers::leftovers(&listed, lock::now(), leftovers::OLDER_THAN, &lock::owned) {
        if name.starts_with(prefix) {
            down::remove(engine, &listed.of(&name).without_state()).await?;
        }
    }
    Ok(())
}

/// Removes all parts of a cluster, if it has any.
pub async fn remove_cluster(engine: &Engine, cluster: &str) -> anyhow::Result<()> {
    let ours: plan::Listed = find::all(engine).await?.of(cluster);
    down::remove(engine, &ours).await.map(|_| ())
}

/// Set by [`accept_plain_processes`].
static USES_PLAIN_PROCESSES: AtomicBool = AtomicBool::new(false);

/// The pages whose steps and recorded output also suit plain processes.
const PAGES_WITHOUT_ENGINE: [&str; 1] = ["etcd1"];

/// Lets the labs of this process consist of plain processes if no container engine responds, and
/// if all these pages of quorate's own book and examples are harmless to this machine.
pub fn accept_plain_processes(pages: &[String]) -> anyhow::Result<()> {
    let is_harmless = |page: &String| PAGES_WITHOUT_ENGINE.contains(&page.as_str());
    if pages.is_empty() || !pages.iter().all(is_harmless) {
        return Ok(());
    }
    if let Err(failure) = runtime()?.block_on(Engine::connect()) {
        eprintln!("notice: {failure}");
        crate::cluster::choose::mention_plain_processes(&Engine::local()?);
        USES_PLAIN_PROCESSES.store(true, Ordering::Relaxed);
    }
    Ok(())
}

async fn engine() -> anyhow::Result<Engine> {
    match USES_PLAIN_PROCESSES.load(Ordering::Relaxed) {
        true => Engine::local(),
        false => Engine::connect().await,
    }
}

/// The digest of the current node image.
///
/// # Errors
/// Fails if no container engine responds, or if the image cannot be built.
pub fn image_key() -> anyhow::Result<String> {
    runtime()?.block_on(async {
        let engine = engine().await?;
        let given = Given::from_environment();
        Ok(image::prepare(&engine, &given, None, &Ui::new(true, true)).await?.key)
    })
}

/// The path of the agent that the nodes run. Builds the agent first if needed.
///
/// # Errors
/// Fails if the agent cannot be built.
pub fn agent_program() -> anyhow::Result<PathBuf> {
    runtime()?.block_on(image::agent_program(&Given::from_environment()))
}

/// Runs the agent directly on this machine and returns its output. Uses the same binary as the
/// nodes, and builds that binary first if needed.
///
/// # Errors
/// Fails if the agent cannot be built, or if it ends with an error.
pub fn agent(words: &[&str]) -> anyhow::Result<String> {
    let output = std::process::Command::new(agent_program()?).args(words).output()?;
    let said = String::from_utf8_lossy(&output.stderr);
    anyhow::ensure!(output.status.success(), "quorate {}: {}", words.join(" "), said.trim());
    Ok(String::from_utf8_lossy_owned(output.stdout))
}

/// The Tokio runtime that all labs in this process share.
pub fn runtime() -> anyhow::Result<&'static Runtime> {
    static RUNTIME: OnceLock<std::io::Result<Runtime>> = OnceLock::new();
    let made = RUNTIME.get_or_init(|| {
        tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()
    });
    made.as_ref().map_err(|e| anyhow::anyhow!("cannot start the async runtime: {e}"))
}

/// The names of this process's temporary clusters, including those that are being created.
static LIVE: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());

/// Registers a cluster, so that the signal handler removes it before the process ends.
///
/// If a stop signal has already arrived, this function never returns. This keeps the caller from
/// creating a cluster that the handler does not know about.
fn remember(name: &str) {
    let mut live = LIVE.lock().unwrap_or_else(PoisonError::into_inner);
    // Check `ENDING` while holding the lock. The signal handler first sets `ENDING` and then reads
    // `LIVE`. So the handler sees every name that is inserted here.
    if !ENDING.1.requested() {
        live.insert(name.to_owned());
    }
    drop(live);
    wait_if_ending();
}

fn forget(name: &str) {
    LIVE.lock().unwrap_or_else(PoisonError::into_inner).remove(name);
}

/// The pids of the child commands that are currently working on the cluster of a [`Lab`].
static ACTING: Mutex<BTreeSet<u32>> = Mutex::new(BTreeSet::new());
/// Time limit for an interrupted command to undo its changes.
const UNDO: Duration = Duration::from_secs(15);
/// How often to check whether an interrupted command has ended. Only the thread that started the
/// command can call `wait` on the process, so the signal handler must poll.
const LOOK_AGAIN: Duration = Duration::from_millis(50);

/// Registers a child process that works on a cluster. Its pid stays in `ACTING` until this guard
/// is dropped. On a stop signal such as Ctrl-C, the signal handler first interrupts the child and
/// lets it undo its changes. Then the handler removes the cluster.
pub struct Acting(u32);

impl Acting {
    /// Adds the pid of a child process to `ACTING`. The child must have its own process group.
    pub fn new(pid: u32) -> Acting {
        ACTING.lock().unwrap_or_else(PoisonError::into_inner).insert(pid);
        Acting(pid)
    }
}

impl Drop for Acting {
    fn drop(&mut self) {
        ACTING.lock().unwrap_or_else(PoisonError::into_inner).remove(&self.0);
    }
}

/// Number of calls of [`undisturbed`] that are running. The signal handler waits until it is 0.
static MAKING: AtomicUsize = AtomicUsize::new(0);

/// Set when a stop signal arrives. The signal handler then removes the clusters, and no other
/// thread may exit the process in the meantime.
static ENDING: LazyLock<(watch::Sender<u8>, Stop)> = LazyLock::new(Stop::new);

/// Blocks for ever if a signal has arrived. The signal handler ends the process after it has
/// removed the clusters.
pub fn wait_if_ending() {
    while ENDING.1.requested() {
        std::thread::park();
    }
}

/// Sends SIGINT to the child commands in [`ACTING`]. Then waits for these commands and for all
/// running [`Lab::up`] calls to end. Gives up after [`UNDO`].
async fn interrupt_acting() {
    let acting = || ACTING.lock().unwrap_or_else(PoisonError::into_inner).clone();
    for pid in acting().iter().filter_map(|pid| i32::try_from(*pid).ok()) {
        // Ignore errors: a command that has already ended needs no signal.
        let _ended = nix::sys::signal::kill(Pid::from_raw(pid), Signal::SIGINT);
    }
    let ended = async {
        while !acting().is_empty() || MAKING.load(Ordering::SeqCst) > 0 {
            tokio::time::sleep(LOOK_AGAIN).await;
        }
    };
    // A timeout is not an error here. A command might not have finished its clean-up, but the
    // caller is about to remove the clusters anyway.
    drop(tokio::time::timeout(UNDO, ended).await);
}

/// Removes all labs on SIGINT, SIGTERM and SIGHUP before the process ends. The handler is installed
/// when the first lab is created.
fn watch_signals() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        if let Ok(runtime) = runtime() {
            runtime.spawn(on_signal());
        }
    });
}

async fn on_signal() {
    let (Ok(mut interrupt), Ok(mut terminate), Ok(mut hangup)) =
        (signal(SignalKind::interrupt()), signal(SignalKind::terminate()), Hangup::new())
    else {
        return;
    };
    let code = tokio::select! {
        _ = interrupt.recv() => 130,
        _ = terminate.recv() => 143,
        () = hangup.recv() => 129,
    };
    ENDING.0.send_replace(code);
    let names: Vec<String> =
        LIVE.lock().unwrap_or_else(PoisonError::into_inner).iter().cloned().collect();
    eprintln!("interrupted; removing {}", names.join(", "));
    let clean = async {
        interrupt_acting().await;
        let engine = engine().await?;
        // If one lab cannot be removed, still remove the others.
        let mut left = Ok(());
        for name in &names {
            left = left.and(remove_cluster(&engine, name).await);
        }
        left
    };
    tokio::select! {
        _ = interrupt.recv() => {
            eprintln!("stopped without cleaning up. To clean up: {}", Hint::Clean);
        }
        done = clean => if let Err(failure) = done {
            eprintln!("not everything was removed: {failure:#}. Try: {}", Hint::Clean);
        },
    }
    std::process::exit(code.into());
}

#[cfg(test)]
mod tests {
    use super::*;

    fn left(name: &str) -> bool {
        let listed = runtime().unwrap().block_on(async {
            let engine = Engine::connect().await.unwrap();
            find::all(&engine).await.unwrap()
        });
        !listed.of(name).is_empty()
    }

    #[test]
    #[ignore = "needs a container engine"]
    fn engine_lab_has_files_runs_commands_and_is_removed() {
        runtime().unwrap().block_on(Engine::connect()).expect("a container engine");
        let name = format!("t-lab-{:04x}", std::process::id() & 0xffff);
        let lab = Lab::up(LabSpec {
            name: name.clone(),
            nodes: 2,
            voters: 1,
            lease: Lease::Book,
            agent: Agent::Manual,
            debian: None,
            logs: None,
        })
        .unwrap();
        assert_eq!(lab.nodes(), ["h1", "h2"]);
        let second = Duration::from_secs(1);
        lab.upload("h2", "/srv/deep/x", b"two\n", 0o644).unwrap();
        let seen = lab.exec("h2", "cat /srv/deep/x; echo $COLUMNS >&2; exit 3", 9 * second);
        let seen = seen.unwrap();
        assert_eq!((seen.exit, seen.timed_out), (3, false));
        assert_eq!(seen.lines, ["two", "80"]);

        lab.upload("h1", "/new/y", b"y", 0o600).unwrap();
        let mode = lab.exec("h1", "stat -c %a /new/y; ls -A /new", 9 * second).unwrap();
        assert_eq!(mode.lines, ["600", "y"]);
        assert!(lab.exec("h1", "sleep 60", second).unwrap().timed_out);

        lab.upload("h1", "/new/y", b"z\n", 0o644).unwrap();
        let again = lab.exec("h1", "cat /new/y; stat -c %a /new/y", 9 * second).unwrap();
        assert_eq!(again.lines, ["z", "644"]);
        assert_eq!(lab.logs("h1").unwrap(), Vec::<String>::new());
        let unknown = lab.exec("h3", "true", second).unwrap_err().to_string();
        assert_eq!(unknown, format!("cluster {name} has no node h3. It has h1, h2"));
        assert!(left(&name));
        drop(lab);
        assert!(!left(&name));
    }
}
