//! The cluster that a chapter runs on. It is created either by the runner or by the chapter's own
//! commands.
//!
//! In the output of a command, a [`Cluster`] replaces its real name and addresses with fixed
//! values, so the record is the same on every machine. Before a command runs, it replaces the fixed
//! addresses in it with the real ones.

use std::ffi::OsString;
use std::io::{BufRead as _, BufReader};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitCode, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Mutex, OnceLock, PoisonError, mpsc};
use std::time::{Duration, Instant};

use super::addresses::{Addresses, BOOK_SUBNET};
use super::machines::{self, NodeFiles, StartedMachines};
use super::own_addresses::OwnAddresses;
use crate::document::{Chapter, Making, digest};
use crate::project::Project;
use lab::view::Observation;
use lab::{Acting, Attachment, Event, Lab, LabSpec, Lease, NodeState, Output, Process, Recorder};

/// The cluster's name in the book's text.
const BOOK_NAME: &str = "demo";
/// The folder in which the book's text has the result of `cargo xtask package`.
const BOOK_PACKAGES: &str = "target/package";

/// A real or fake cluster on which a chapter's commands run.
pub(crate) trait Cluster: Sync {
    /// The host names of the nodes.
    fn nodes(&self) -> Vec<String>;
    /// Runs a shell script in a node.
    fn exec(&self, node: &str, script: &str, timeout: Duration) -> anyhow::Result<Output>;
    /// Starts a shell script in a node. Each of `variables` has the form `NAME=value`.
    fn spawn(
        &self,
        node: &str,
        script: &str,
        variables: &[String],
        attachment: Attachment<'_>,
    ) -> anyhow::Result<Process>;
    /// Makes an event happen.
    fn cause(&self, event: &Event) -> anyhow::Result<()>;
    /// Replaces all nodes with new ones.
    fn reset(&self) -> anyhow::Result<()> {
        anyhow::bail!("these nodes cannot be replaced")
    }
    /// The state of each node.
    fn states(&self) -> anyhow::Result<Vec<NodeState>>;
    /// Writes a file in a node.
    fn upload(&self, node: &str, path: &str, bytes: &[u8]) -> anyhow::Result<()>;
    /// Runs `cargo xtask` on this machine with the arguments `words`. The command acts on this
    /// cluster. `printed` gets each line as it arrives.
    fn host(
        &self,
        words: &[String],
        timeout: Duration,
        printed: &dyn Fn(&str),
    ) -> anyhow::Result<Output>;
    /// The output of the node's main process.
    fn logs(&self, node: &str) -> anyhow::Result<Vec<String>>;
    /// Replaces the book's fixed addresses with the real addresses of this cluster.
    fn localise(&self, text: &str) -> String;
    /// Replaces the real name and addresses of this cluster with the book's fixed values.
    fn generalise(&self, text: &str) -> String;
    /// Begins to observe the cluster, for recordings.
    fn record(&self) {}
    /// Waits until the cluster is at rest, and returns all observations. `None` if the cluster is
    /// not observed.
    fn observations(&self) -> Option<Vec<Observation>> {
        None
    }
}

/// Runs a short script in these nodes at the same time. The results are in their order.
pub(super) fn exec_on_each(
    cluster: &dyn Cluster,
    nodes: &[String],
    script: &str,
) -> Vec<anyhow::Result<Output>> {
    std::thread::scope(|scope| {
        let mut threads = Vec::new();
        for node in nodes {
            threads.push(scope.spawn(move || cluster.exec(node, script, lab::STEP_LIMIT)));
        }
        let joined = threads.into_iter().map(|thread| thread.join());
        joined.map(|result| result.unwrap_or_else(|why| std::panic::resume_unwind(why))).collect()
    })
}

/// A cluster of real nodes. It is removed when this value is dropped or a signal stops the process.
pub(crate) struct Real {
    recorder: OnceLock<Option<Recorder>>,
    lab: Lab,
    /// The folder of the project. A chapter's `host` blocks run there.
    root: PathBuf,
    /// The address prefix of the nodes, such as `10.91.7.`. If the runner creates the cluster, the
    /// prefix is known immediately. Otherwise, the prefix is read from the output of the first
    /// command that prints the network.
    subnet: Mutex<Option<String>>,
    /// Stands in for [`BOOK_PACKAGES`], so that a chapter does not replace the user's packages.
    packages: tempfile::TempDir,
    addresses: Addresses,
    /// The addresses of the text, if the nodes have them. Then nothing needs a translation.
    own: Option<OwnAddresses>,
    /// What each new node gets from the project.
    files: NodeFiles,
    /// What the user should know about these nodes.
    pub(crate) note: Option<String>,
}

impl Real {
    /// Creates the cluster that the chapter needs. If the cluster does not become ready, the logs
    /// of its nodes are kept.
    pub(crate) fn up(project: &Project, chapter: &Chapter) -> anyhow::Result<Real> {
        static CLUSTERS: AtomicU32 = AtomicU32::new(0);
        let run = (std::process::id(), CLUSTERS.fetch_add(1, Ordering::Relaxed));
        Real::named(project, chapter, cluster_name(&chapter.name, run))
    }

    /// Like [`Real::up`], with a given name for the cluster.
    pub(crate) fn named(
        project: &Project,
        chapter: &Chapter,
        name: String,
    ) -> anyhow::Result<Real> {
        super::requirements::check_allowed(project, chapter)?;
        let root = project.root().to_owned();
        let logs = project.logs(&chapter.name);
        let header = &chapter.header;
        let packages = tempfile::tempdir()?;
        if let Some(settings) = &header.machines {
            let StartedMachines { lab, own, note } =
                machines::start(project, chapter, settings, &name)?;
            let addresses = Addresses::of(header, &chapter.source.text());
            let files = NodeFiles::read(project, chapter, settings)?;
            let real = Real { addresses, own, files, note, ..Real::of(lab, root, packages)? };
            real.files.copy_to(&real)?;
            return Ok(real);
        }
        if header.making != Making::Fresh {
            let lab = Lab::promised(&name, header.nodes, header.debian.as_ref())?;
            let (recorder, subnet, addresses) = Default::default();
            return Ok(Real {
                recorder,
                lab,
                root,
                subnet,
                packages,
                addresses,
                own: None,
                files: NodeFiles::default(),
                note: None,
            });
        }
        let agent = header.agents.of_node();
        let (nodes, voters) = (header.nodes, header.voters);
        let (lease, logs) = (Lease::Book, Some(logs));
        let debian = header.debian.clone();
        let spec = LabSpec { name, nodes, voters, lease, agent, debian, logs };
        let lab = if header.is_internal { Lab::internal(spec) } else { Lab::up(spec) }?;
        Real::of(lab, root, packages)
    }

    fn of(lab: Lab, root: PathBuf, packages: tempfile::TempDir) -> anyhow::Result<Real> {
        let subnet = Mutex::new(ask_subnet(&lab)?);
        let addresses = Addresses::default();
        Ok(Real {
            recorder: OnceLock::new(),
            lab,
            root,
            subnet,
            packages,
            addresses,
            own: None,
            files: NodeFiles::default(),
            note: None,
        })
    }

    /// Runs a shell script in a node, on the user's terminal.
    pub(crate) fn interact(&self, node: &str, script: &str) -> anyhow::Result<ExitCode> {
        self.lab.interact(node, script)
    }

    pub(crate) fn lab(&self) -> &Lab {
        &self.lab
    }

    /// Removes the cluster, and fails if a part of it cannot be removed.
    pub(crate) fn down(self) -> anyhow::Result<()> {
        drop(self.recorder);
        self.lab.down()
    }

    fn subnet(&self) -> Option<String> {
        self.subnet.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

impl Cluster for Real {
    fn nodes(&self) -> Vec<String> {
        self.lab.nodes()
    }

    fn exec(&self, node: &str, script: &str, timeout: Duration) -> anyhow::Result<Output> {
        self.lab.exec(node, script, timeout)
    }

    fn spawn(
        &self,
        node: &str,
        script: &str,
        variables: &[String],
        attachment: Attachment<'_>,
    ) -> anyhow::Result<Process> {
        self.lab.spawn(node, script, variables, attachment)
    }

    fn cause(&self, event: &Event) -> anyhow::Result<()> {
        self.lab.cause(event)
    }

    fn reset(&self) -> anyhow::Result<()> {
        self.lab.replace_machines()?;
        let subnet = ask_subnet(&self.lab)?;
        *self.subnet.lock().unwrap_or_else(PoisonError::into_inner) = subnet;
        self.files.copy_to(self)
    }

    fn states(&self) -> anyhow::Result<Vec<NodeState>> {
        self.lab.states()
    }

    fn upload(&self, node: &str, path: &str, bytes: &[u8]) -> anyhow::Result<()> {
        self.lab.upload(node, path, bytes, 0o644)
    }

    fn host(
        &self,
        words: &[String],
        timeout: Duration,
        printed: &dyn Fn(&str),
    ) -> anyhow::Result<Output> {
        let mut variables = Vec::new();
        if words.first().is_some_and(|verb| verb == "package") {
            // An optimised build and a strong compression would take minutes.
            variables.push(("QUORATE_AGENT", lab::agent_program()?.into()));
            variables.push(("DPKG_DEB_COMPRESSOR_TYPE", "none".into()));
            variables.push(("QUORATE_PACKAGE_DIR", self.packages.path().into()));
        }
        let own = self.packages.path().to_string_lossy();
        let words: Vec<String> =
            words.iter().map(|word| word.replace(BOOK_PACKAGES, &own)).collect();
        let output = run_self(&words, self.lab.name(), &self.root, &variables, timeout, printed)?;
        let mut subnet = self.subnet.lock().unwrap_or_else(PoisonError::into_inner);
        if subnet.is_none() {
            *subnet = output.lines.iter().find_map(|line| network_in(line));
        }
        Ok(output)
    }

    fn logs(&self, node: &str) -> anyhow::Result<Vec<String>> {
        self.lab.logs(node)
    }

    fn record(&self) {
        self.recorder.get_or_init(|| self.lab.record().ok());
    }

    fn observations(&self) -> Option<Vec<Observation>> {
        self.recorder.get()?.as_ref()?.at_rest().ok()
    }

    fn localise(&self, text: &str) -> String {
        if let Some(own) = &self.own {
            return own.to_real(text);
        }
        let text = self.lab.as_stored(&self.addresses.to_book(text));
        self.subnet().map_or_else(|| text.clone(), |own| text.replace(BOOK_SUBNET, &own))
    }

    fn generalise(&self, text: &str) -> String {
        let text = as_usual(text, self.lab.name());
        let own = self.packages.path().to_string_lossy();
        // Without `./`, apt would take the shortened path for the name of a package.
        let text = text.replace(&format!("apt install {own}"), &format!("apt install ./{own}"));
        let text = text.replace(&*own, BOOK_PACKAGES);
        match (&self.own, self.subnet()) {
            (Some(own), _) => own.to_text(&text),
            (None, Some(subnet)) => self.addresses.to_text(&with_book_subnet(&text, &subnet)),
            (None, None) => text,
        }
    }
}

/// Replaces the cluster name `own` with the default name. Also removes the `--name` flag, because a
/// cluster with the default name does not need it.
fn as_usual(text: &str, own: &str) -> String {
    let text = text.replace(&format!(" --name {own}"), "");
    text.replace(own, BOOK_NAME)
}

/// Replaces the address prefix `own` with the prefix that the book shows.
fn with_book_subnet(text: &str, own: &str) -> String {
    // The help names this range. It starts with `own` if the cluster has the first subnet.
    const ALL_SUBNETS: &str = "10.91.0.0/16";
    let parts = text.split(ALL_SUBNETS).map(|part| replace_padded(part, own, BOOK_SUBNET));
    parts.collect::<Vec<_>>().join(ALL_SUBNETS)
}

/// Builds a cluster name of at most 20 characters, from the start of the chapter's name and a
/// hash. `run` holds the process ID and the number of earlier clusters of the process.
fn cluster_name(chapter: &str, run: (u32, u32)) -> String {
    let plain = |c: char| if c.is_ascii_alphanumeric() { c.to_ascii_lowercase() } else { '-' };
    let short: String = chapter.chars().take(10).map(plain).collect();
    let digest = digest(&[chapter.to_owned(), format!("{run:?}")]);
    format!("book-{}-{}", short.trim_end_matches('-'), &digest[..4])
}

fn ask_subnet(lab: &Lab) -> anyhow::Result<Option<String>> {
    Ok(subnet_of(&lab.exec(&lab.nodes()[0], "cat /etc/hosts", lab::STEP_LIMIT)?.lines))
}

/// Reads a node's address prefix, such as `10.91.12.`, from its `/etc/hosts`.
fn subnet_of(hosts: &[String]) -> Option<String> {
    let line = hosts.iter().find(|line| line.starts_with("10.91."))?;
    let address = line.split_whitespace().next()?;
    address.rsplit_once('.').map(|(network, _)| format!("{network}."))
}

/// Finds a subnet such as `10.91.12.0/24` in a line, and returns its address prefix.
fn network_in(line: &str) -> Option<String> {
    let word = line.split_whitespace().find(|word| word.starts_with("10.91."))?;
    word.strip_suffix("0/24").map(str::to_owned)
}

/// Replaces `from` with `to`. In a table, adds spaces after a shorter replacement, so that the next
/// column stays aligned.
pub(crate) fn replace_padded(text: &str, from: &str, to: &str) -> String {
    let mut result = String::with_capacity(text.len());
    let mut rest = text;
    while let Some(at) = rest.find(from) {
        result.push_str(&rest[..at]);
        result.push_str(to);
        rest = &rest[at + from.len()..];
        let word = rest.find([' ', '\n']).unwrap_or(rest.len());
        if rest[word..].starts_with("  ") {
            result.push_str(&rest[..word]);
            result.push_str(&" ".repeat(from.len().saturating_sub(to.len())));
            rest = &rest[word..];
        }
    }
    result.push_str(rest);
    result
}

/// Runs an xtask command against `cluster`, with `folder` as its working directory. The result
/// holds stdout and stderr, merged into one stream.
pub(crate) fn run_self(
    words: &[String],
    cluster: &str,
    folder: &Path,
    variables: &[(&str, OsString)],
    timeout: Duration,
    printed: &dyn Fn(&str),
) -> anyhow::Result<Output> {
    let toolkit = lab::surroundings::get().toolkit.as_ref();
    let program = toolkit.ok_or_else(|| anyhow::anyhow!("this needs `cargo xtask book`"))?;
    let (reader, writer) = std::io::pipe()?;
    let started = Instant::now();
    let child = Command::new(program)
        .args(words)
        .current_dir(folder)
        .env("QUORATE_CLUSTER", cluster)
        .envs(variables.iter().cloned())
        .env(lab::cluster::RECORDED, "1")
        .env("NO_COLOR", "1")
        .env("COLUMNS", "80")
        .stdin(Stdio::null())
        .stdout(writer.try_clone()?)
        .stderr(writer)
        .process_group(0)
        .spawn()?;
    let acting = Acting::new(child.id());
    // The reading thread ends when the last writer closes the pipe. At the latest, this happens
    // when the child is killed.
    let (sender, receiver) = mpsc::channel();
    std::thread::spawn(move || {
        for line in BufReader::new(reader).split(b'\n').map_while(Result::ok) {
            let line = String::from_utf8_lossy(line.trim_suffix(b"\r"));
            // Ignore errors: after a timeout, the output is no longer needed.
            drop(sender.send(line.into_owned()));
        }
    });
    let mut lines = Vec::new();
    let timed_out = loop {
        let Some(left) = timeout.checked_sub(started.elapsed()) else { break true };
        match receiver.recv_timeout(left) {
            Ok(line) => {
                printed(&line);
                lines.push(line);
            }
            Err(why) => break why == mpsc::RecvTimeoutError::Timeout,
        }
    };
    let exit = finish(child, timed_out)?;
    drop(acting);
    lab::wait_if_ending();
    Ok(Output { exit, lines, timed_out, elapsed: started.elapsed() })
}

fn finish(mut child: Child, kill: bool) -> anyhow::Result<i64> {
    if kill {
        child.kill()?;
    }
    Ok(child.wait()?.code().map_or(137, i64::from))
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn page_shows_commands_for_the_default_cluster() {
        for (said, wanted) in [
            ("next  cargo xtask cluster --name b-1 exec h1", "next  cargo xtask cluster exec h1"),
            ("there is no cluster b-1: up --name b-1", "there is no cluster demo: up"),
        ] {
            assert_eq!(as_usual(said, "b-1"), wanted);
        }
    }

    #[test]
    fn a_cluster_name_is_short_and_plain() {
        for (chapter, begins) in [
            ("etcd1-uncorrected", "book-etcd1-unco-"),
            ("three-nodes-x", "book-three-node-"),
            ("nine-char-", "book-nine-char-"),
        ] {
            let name = cluster_name(chapter, (0x1_23ab, 0));
            assert!(name.starts_with(begins) && name.len() <= 20, "{name}");
        }
    }

    #[test]
    fn cluster_names_differ_by_chapter_and_process() {
        let name = cluster_name("coming-from-mgmt", (1, 0));
        assert_ne!(name, cluster_name("coming-from-puppet", (1, 0)));
        assert_ne!(name, cluster_name("coming-from-mgmt", (2, 0)));
        assert_eq!(name, cluster_name("coming-from-mgmt", (1, 0)));
    }

    #[test]
    fn shorter_name_does_not_move_table_columns() {
        let table = "10.91.123.11  voter\nat 10.91.123.12.";
        let expected = "10.91.1.11    voter\nat 10.91.1.12.";
        assert_eq!(replace_padded(table, "10.91.123.", "10.91.1."), expected);
    }

    #[test]
    fn range_of_all_subnets_is_not_an_address_of_the_cluster() {
        let text = "10.91.0.0/24 is in 10.91.0.0/16; h1 has 10.91.0.11";
        let expected = "10.91.1.0/24 is in 10.91.0.0/16; h1 has 10.91.1.11";
        assert_eq!(with_book_subnet(text, "10.91.0."), expected);
    }

    #[test]
    fn the_network_is_found_in_the_hosts_file() {
        let hosts = ["127.0.0.1 localhost".to_owned(), "10.91.7.11\th1".to_owned()];
        assert_eq!(subnet_of(&hosts), Some("10.91.7.".to_owned()));
        assert_eq!(subnet_of(&["127.0.0.1 localhost".to_owned()]), None);
        let line = "network   quorate-demo  10.91.12.0/24";
        assert_eq!(network_in(line), Some("10.91.12.".to_owned()));
    }
}
