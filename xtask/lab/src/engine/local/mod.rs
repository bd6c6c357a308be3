//! An engine without containers: nodes are plain processes of this machine, on loopback addresses.
//!
//! This module stores containers, networks, volumes and images as files below one folder. These
//! objects have the same names and labels as in Docker or Podman. The toolkit's commands therefore
//! work the same way with and without containers. Each node has a folder as its disk. The agent's
//! state and configuration directories are redirected into that folder. The path `/usr/bin/quorate`
//! is also redirected, to the image's copy of the agent, and so are the paths of two examples; see
//! `own_tmp`. Any other absolute path in a command refers to this machine's real file system. Nodes
//! have no network of their own, so network faults are not possible. Memory and processor time
//! cannot be limited.

use std::collections::BTreeMap;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};
use std::{fs, io};

use nix::unistd::{User, geteuid};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::{
    About, Answer, Container, ContainerSpec, EngineError, Image, Labels, Machine, Network,
    NetworkSpec, Trouble, Volume,
};
use crate::paths::{Exit, own_directory};
use crate::project;

mod disk;
mod exec;
mod logs;
mod own_tmp;
mod power;
mod process;
mod supervise;

use own_tmp::OwnTmp;
pub use supervise::supervise;

/// The environment variable that overrides the folder of all local clusters. Tests use it.
const ROOT: &str = "QUORATE_LOCAL";
/// The port of each agent's etcd. It must be free on each node's address.
const ETCD_PORT: u16 = 2379;
/// If a command contains one of these paths, the path is redirected into the node's folder.
const MAPPED: [&str; 2] = [project::STATE, project::CONFIGURATION];

/// Runs nodes as plain processes instead of containers. One folder holds the files of all nodes,
/// networks, volumes and images.
#[derive(Clone, Debug)]
pub struct Local {
    root: PathBuf,
}

/// The JSON record that describes a node.
#[derive(Debug, Serialize, Deserialize)]
struct Made {
    spec: ContainerSpec,
    created: i64,
}

/// The JSON record that describes a volume. The record holds only a name and labels.
#[derive(Debug, Serialize, Deserialize)]
struct Marked {
    name: String,
    labels: Labels,
}

/// The metadata of an image. The file `image.json` holds this metadata.
#[derive(Debug, Serialize, Deserialize)]
struct Stored {
    tag: String,
    labels: Labels,
    made: u64,
}

impl From<io::Error> for EngineError {
    fn from(failure: io::Error) -> EngineError {
        let trouble = match failure.kind() {
            io::ErrorKind::NotFound => Trouble::Missing,
            io::ErrorKind::AlreadyExists => Trouble::Conflict,
            _ => Trouble::Other,
        };
        EngineError { trouble, message: failure.to_string() }
    }
}

impl Local {
    /// Creates the engine that runs nodes as plain processes. By default, it keeps its files below
    /// the current user's home directory.
    ///
    /// # Errors
    /// Fails on systems other than Linux. The nodes need loopback addresses, and only Linux assigns
    /// all of 127.0.0.0/8 to the machine.
    pub fn new() -> anyhow::Result<Local> {
        if !cfg!(target_os = "linux") {
            let text = "--engine local needs Linux, where all of 127.0.0.0/8 is loopback. \
                        Start a container engine instead.";
            return Err(Exit::error(Exit::MISSING, text));
        }
        let user = geteuid();
        let home = own_directory("HOME").or_else(|| {
            let account = User::from_uid(user).ok().flatten();
            account.map(|account| account.dir).filter(|home| home.is_dir())
        });
        let state = own_directory("XDG_STATE_HOME").or(home.map(|home| home.join(".local/state")));
        let root = match (std::env::var_os(ROOT), state) {
            (Some(root), _) => PathBuf::from(root),
            (None, Some(state)) => state.join("quorate-lab"),
            (None, None) => std::env::temp_dir().join(format!("quorate-lab-{user}")),
        };
        Ok(Local { root })
    }

    /// Reports this machine's architecture and kernel. The field `version` always holds the text
    /// "plain processes".
    pub fn about(&self) -> About {
        let kernel = nix::sys::utsname::uname();
        let kernel = kernel.map(|u| u.release().to_string_lossy().into_owned());
        let arch = if cfg!(target_arch = "aarch64") { "arm64" } else { "amd64" };
        About {
            version: "plain processes".to_owned(),
            api: "local".to_owned(),
            arch: arch.to_owned(),
            kernel: kernel.unwrap_or_default(),
        }
    }

    /// Reports this machine's processors and memory. Nodes are plain processes here, so the toolkit
    /// cannot limit their processor time or memory.
    pub fn machine(&self) -> Machine {
        let cpus = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
        let text = fs::read_to_string("/proc/meminfo").unwrap_or_default();
        let total = text.lines().find_map(|line| line.strip_prefix("MemTotal:"));
        let kilobytes = total.and_then(|rest| rest.split_whitespace().next()?.parse().ok());
        Machine {
            cpus: i64::try_from(cpus).unwrap_or(i64::MAX),
            memory: kilobytes.unwrap_or(0_i64).saturating_mul(1024),
            cgroup: String::new(),
            rootless: false,
            storage: self.root.display().to_string(),
            init: "cargo xtask".to_owned(),
        }
    }

    /// Lists all nodes, including stopped ones, as if they were containers.
    pub fn containers(&self) -> Answer<Vec<Container>> {
        let mut all = Vec::new();
        for name in names(&self.root.join("nodes"))? {
            let node = self.node(&name);
            // If a node has no record, it is being created or removed right now.
            let Some(made) = read::<Made>(&node.record())? else { continue };
            all.push(Container {
                id: name.clone(),
                name,
                image: made.spec.image,
                labels: made.spec.labels,
                state: node.state(),
                created: made.created,
            });
        }
        Ok(all)
    }

    /// Lists the networks. Each is a loopback subnet that a cluster has reserved.
    pub fn networks(&self) -> Answer<Vec<Network>> {
        let listed = self.all::<NetworkSpec>("networks")?.into_iter();
        Ok(listed
            .map(|(id, spec)| Network {
                id,
                name: spec.name,
                labels: spec.labels,
                subnets: vec![spec.subnet],
            })
            .collect())
    }

    /// Lists the volumes. In this engine, a volume is a JSON file with a name and labels.
    pub(crate) fn volumes(&self) -> Answer<Vec<Volume>> {
        let listed = self.all::<Marked>("volumes")?.into_iter();
        Ok(listed.map(|(_, v)| Volume { name: v.name, labels: v.labels }).collect())
    }

    /// Reserves a loopback subnet. Returns the network's id, which is derived from the subnet.
    pub(crate) fn create_network(&self, spec: &NetworkSpec) -> Answer<String> {
        let id = spec.subnet.replace('/', "-");
        let refused = |text: String| EngineError { trouble: Trouble::Refused, message: text };
        if let Some(base) = spec.subnet.strip_suffix("0/24") {
            // Reserving a subnet only creates a file. It does not stop other programs from
            // listening on the subnet's addresses. So check that the etcd port of the first node is
            // free.
            let address = format!("{base}11:{ETCD_PORT}");
            if TcpListener::bind(&address).is_err() {
                return Err(refused(format!("{address} is in use")));
            }
        }
        match create(&self.file("networks", &id), spec) {
            Err(failure) if failure.trouble == Trouble::Conflict => {
                Err(refused(format!("{} is taken", spec.subnet)))
            }
            other => other.map(|()| id),
        }
    }

    /// Creates a volume, which is a JSON record with a name and labels.
    pub(crate) fn create_volume(&self, name: &str, labels: &Labels) -> Answer<()> {
        let marked = Marked { name: name.to_owned(), labels: labels.clone() };
        match create(&self.file("volumes", name), &marked) {
            // Keep an existing volume unchanged, as a container engine does.
            Err(failure) if failure.trouble == Trouble::Conflict => Ok(()),
            other => other,
        }
    }

    /// Creates a node's folder. Does not start the node.
    pub(crate) fn create_container(&self, spec: &ContainerSpec) -> Answer<String> {
        let node = self.node(&spec.name);
        fs::create_dir_all(self.root.join("nodes"))?;
        fs::create_dir(&node.folder)?;
        node.furnish()?;
        fs::create_dir_all(OwnTmp::new(&self.root, &spec.network).path)?;
        if let Some((volume, folder)) = &spec.state {
            node.keep(&self.kept(volume), folder)?;
        }
        create(&node.record(), &Made { spec: spec.clone(), created: now_signed() })?;
        Ok(spec.name.clone())
    }

    /// Kills the processes of a node and removes its folder.
    pub(crate) async fn remove_container(&self, id: &str) -> Answer<()> {
        let node = self.node(id);
        if !node.folder.exists() {
            return Ok(());
        }
        node.kill().await?;
        gone(fs::remove_file(node.record()))?;
        gone(fs::remove_dir_all(&node.folder))
    }

    /// The text of a file as the nodes in this network store it.
    pub(crate) fn as_stored(&self, network: &str, text: &str) -> String {
        OwnTmp::new(&self.root, network).redirect(text).into_owned()
    }

    /// Releases a reserved loopback subnet, and removes what the examples have written.
    pub(crate) fn remove_network(&self, id: &str) -> Answer<()> {
        if let Some(spec) = read::<NetworkSpec>(&self.file("networks", id))? {
            gone(fs::remove_dir_all(OwnTmp::new(&self.root, &spec.name).path))?;
        }
        gone(fs::remove_file(self.file("networks", id)))
    }

    /// Removes the record and the content of a volume.
    pub(crate) fn remove_volume(&self, name: &str) -> Answer<()> {
        gone(fs::remove_file(self.file("volumes", name)))?;
        gone(fs::remove_dir_all(self.kept(name)))
    }

    /// The folder for the content of a volume. It exists only if a node uses the volume.
    fn kept(&self, volume: &str) -> PathBuf {
        self.root.join("kept").join(volume)
    }

    /// The total size of the programs in the image with this tag. `None` if there is no such image.
    pub(crate) fn image_size(&self, tag: &str) -> Answer<Option<i64>> {
        let folder = self.image(tag);
        if read::<Stored>(&folder.join("image.json"))?.is_none() {
            return Ok(None);
        }
        let mut size = 0;
        for entry in fs::read_dir(folder)? {
            size += entry?.metadata()?.len();
        }
        Ok(Some(i64::try_from(size).unwrap_or(i64::MAX)))
    }

    /// Creates an image with this tag. The image is a folder with a copy of each program. Nodes run
    /// the copies, so rebuilding a program does not affect existing nodes.
    pub(crate) fn store_image(
        &self,
        tag: &str,
        labels: Labels,
        programs: &BTreeMap<&'static str, PathBuf>,
    ) -> Answer<()> {
        let folder = self.image(tag);
        fs::create_dir_all(&folder)?;
        for (name, source) in programs {
            let part = folder.join(format!(".{name}.{}", std::process::id()));
            fs::copy(source, &part)?;
            fs::rename(&part, folder.join(name))?;
        }
        let stored = Stored { tag: tag.to_owned(), labels, made: seconds() };
        match create(&folder.join("image.json"), &stored) {
            Err(failure) if failure.trouble == Trouble::Conflict => Ok(()),
            other => other,
        }
    }

    /// Lists the images. A local image is a folder with copies of programs.
    pub(crate) fn images(&self) -> Answer<Vec<Image>> {
        let mut images = Vec::new();
        for name in names(&self.root.join("images"))? {
            let record = self.root.join("images").join(&name).join("image.json");
            let Some(stored) = read::<Stored>(&record)? else { continue };
            let size = self.image_size(&stored.tag)?.unwrap_or_default();
            images.push(Image { id: name, tags: vec![stored.tag], labels: stored.labels, size });
        }
        Ok(images)
    }

    /// Returns the time at which an image was stored. The number is padded with zeros, so that
    /// these times sort correctly as strings.
    pub(crate) fn image_tagged(&self, id: &str) -> Answer<String> {
        let stored = read::<Stored>(&self.root.join("images").join(id).join("image.json"))?;
        Ok(format!("{:020}", stored.map_or(0, |stored| stored.made)))
    }

    /// Removes an image.
    pub(crate) fn remove_image(&self, tag: &str) -> Answer<bool> {
        gone(fs::remove_dir_all(self.image(tag))).map(|()| true)
    }

    fn image(&self, tag: &str) -> PathBuf {
        let key = tag.rsplit([':', '/']).next().unwrap_or_default();
        self.root.join("images").join(key)
    }

    fn file(&self, kind: &str, name: &str) -> PathBuf {
        self.root.join(kind).join(format!("{name}.json"))
    }

    fn all<T: DeserializeOwned>(&self, kind: &str) -> Answer<Vec<(String, T)>> {
        let mut all = Vec::new();
        for file in names(&self.root.join(kind))? {
            let Some(name) = file.strip_suffix(".json") else { continue };
            all.extend(read(&self.file(kind, name))?.map(|value| (name.to_owned(), value)));
        }
        Ok(all)
    }

    fn node(&self, id: &str) -> Node {
        Node { folder: self.root.join("nodes").join(id), root: self.root.clone() }
    }
}

/// Gives access to the files of one node. The node runs as a plain process.
struct Node {
    folder: PathBuf,
    /// The folder of all local clusters.
    root: PathBuf,
}

impl Node {
    fn record(&self) -> PathBuf {
        self.folder.join("node.json")
    }

    /// The folder that serves as the node's disk.
    fn disk(&self) -> PathBuf {
        self.folder.join("fs")
    }

    fn made(&self) -> Answer<Made> {
        let missing = || EngineError {
            trouble: Trouble::Missing,
            message: format!("there is no node in {}", self.folder.display()),
        };
        read(&self.record())?.ok_or_else(missing)
    }

    /// The folder with the programs that the node runs.
    fn programs(&self, made: &Made) -> PathBuf {
        let key = made.spec.image.rsplit([':', '/']).next().unwrap_or_default();
        self.root.join("images").join(key)
    }

    fn own_tmp(&self) -> Answer<OwnTmp> {
        Ok(OwnTmp::new(&self.root, &self.made()?.spec.network))
    }

    /// Rewrites the paths in a command argument, so that they point to the node's files on this
    /// machine.
    fn mapped(&self, word: &str, programs: &Path) -> String {
        let mut word =
            word.replace(project::AGENT_PATH, &programs.join(project::AGENT).to_string_lossy());
        for name in MAPPED {
            // The path may already start with the node's folder. Remove that prefix first, so that
            // it is not added twice.
            let here = self.disk().join(name.trim_start_matches('/'));
            let here = here.to_string_lossy();
            word = word.replace(&*here, name).replace(name, &here);
        }
        word
    }

    /// The environment of the node's processes. It includes [`process::MARK`], the variable by
    /// which the toolkit finds these processes later.
    fn environment(&self, made: &Made) -> Vec<(String, String)> {
        let programs = self.programs(made);
        let path = std::env::var("PATH").unwrap_or_else(|_| "/usr/bin:/bin".to_owned());
        let state = self.disk().join(project::from_root(project::STATE));
        // Another program may have 8080 on all addresses. A node's client port is not published
        // here, but `up` has chosen a free one.
        let port = made.spec.publish.map(|(_, port)| port.to_string());
        [
            ("PATH", format!("{}:{path}", programs.display())),
            ("HOSTNAME", made.spec.host.clone()),
            // The fact `ip` is this machine's address, which all nodes share.
            ("NODE_ADDRESS", made.spec.address.clone()),
            ("NODE_PORT", port.unwrap_or_default()),
            ("QUORATE_HOSTNAME", made.spec.host.clone()),
            ("QUORATE_PREFIX", state.display().to_string()),
            (process::MARK, self.folder.display().to_string()),
        ]
        .map(|(name, value)| (name.to_owned(), value))
        .to_vec()
    }
}

/// Turns a "not found" error into success, because the object to remove is already gone.
fn gone(done: io::Result<()>) -> Answer<()> {
    match done {
        Err(failure) if failure.kind() == io::ErrorKind::NotFound => Ok(()),
        other => Ok(other?),
    }
}

/// The names in a folder, sorted. Empty if the folder does not exist.
fn names(folder: &Path) -> Answer<Vec<String>> {
    let entries = match fs::read_dir(folder) {
        Ok(entries) => entries,
        Err(failure) if failure.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        Err(failure) => return Err(failure.into()),
    };
    let mut names = Vec::new();
    for entry in entries {
        names.push(entry?.file_name().to_string_lossy().into_owned());
    }
    names.sort();
    Ok(names)
}

/// Reads a record. `None` if it does not exist.
fn read<T: DeserializeOwned>(path: &Path) -> Answer<Option<T>> {
    let bytes = match fs::read(path) {
        Ok(bytes) => bytes,
        Err(failure) if failure.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(failure) => return Err(failure.into()),
    };
    let value = serde_json::from_slice(&bytes);
    value.map(Some).map_err(|e| EngineError::other(format!("{}: {e}", path.display())))
}

/// Creates a record atomically. Fails if it already exists.
fn create(path: &Path, value: &impl Serialize) -> Answer<()> {
    let folder = path.parent().unwrap_or(Path::new("."));
    fs::create_dir_all(folder)?;
    let file = tempfile::NamedTempFile::new_in(folder)?;
    serde_json::to_writer(&file, value)
        .map_err(|e| EngineError::other(format!("{}: {e}", path.display())))?;
    file.persist_noclobber(path).map_err(|failure| failure.error)?;
    Ok(())
}

fn seconds() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs()
}

fn now_signed() -> i64 {
    i64::try_from(seconds()).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::State;

    fn spec(name: &str) -> ContainerSpec {
        ContainerSpec {
            name: name.to_owned(),
            host: "h1".to_owned(),
            image: "local/quorate-node:0123".to_owned(),
            command: vec!["sleep".to_owned(), "600".to_owned()],
            network: "n".to_owned(),
            address: "127.0.9.11".to_owned(),
            publish: None,
            publish_web: None,
            state: None,
            memory: 0,
            nano_cpus: 0,
            systemd: false,
            net_admin: false,
            machine: None,
            labels: Labels::from([("a".to_owned(), "b".to_owned())]),
        }
    }

    fn local() -> (tempfile::TempDir, Local) {
        let folder = tempfile::tempdir().unwrap();
        let local = Local { root: folder.path().to_owned() };
        (folder, local)
    }

    #[test]
    fn created_objects_are_listed_until_removal() {
        let (_folder, local) = local();
        let id = local.create_container(&spec("quorate-t-h1")).unwrap();
        assert_eq!(id, "quorate-t-h1");
        let again = local.create_container(&spec("quorate-t-h1")).unwrap_err();
        assert_eq!(again.trouble, Trouble::Conflict);
        let listed = local.containers().unwrap();
        assert_eq!((listed.len(), listed[0].state), (1, State::Created));
        assert_eq!(listed[0].labels["a"], "b");

        let volume = Labels::from([("x".to_owned(), "1".to_owned())]);
        local.create_volume("v", &volume).unwrap();
        local.create_volume("v", &Labels::new()).unwrap();
        assert_eq!(local.volumes().unwrap(), [Volume { name: "v".to_owned(), labels: volume }]);
        local.remove_volume("v").unwrap();
        local.remove_volume("v").unwrap();
        assert_eq!(local.volumes().unwrap(), []);
    }

    #[test]
    fn a_block_of_addresses_is_taken_once() {
        let (_folder, local) = local();
        let spec = |name: &str| NetworkSpec {
            parent: None,
            name: name.to_owned(),
            subnet: "127.0.250.0/24".to_owned(),
            internal: false,
            labels: Labels::new(),
        };
        let id = local.create_network(&spec("one")).unwrap();
        let taken = local.create_network(&spec("two")).unwrap_err();
        assert_eq!(taken.trouble, Trouble::Refused);
        assert_eq!(local.networks().unwrap()[0].subnets, ["127.0.250.0/24"]);
        local.remove_network(&id).unwrap();
        local.create_network(&spec("two")).unwrap();
    }

    #[test]
    fn only_the_agents_folders_are_mapped() {
        let (folder, local) = local();
        let node = local.node("n");
        let programs = Path::new("/p");
        let disk = format!("{}/nodes/n/fs", folder.path().display());
        for (word, wanted) in [
            ("/usr/bin/quorate", "/p/quorate".to_owned()),
            ("--prefix=/var/lib/quorate", format!("--prefix={disk}/var/lib/quorate")),
            ("cat /etc/quorate/site.yaml", format!("cat {disk}/etc/quorate/site.yaml")),
            ("/srv/x", "/srv/x".to_owned()),
        ] {
            let once = node.mapped(word, programs);
            assert_eq!(once, wanted);
            assert_eq!(node.mapped(&once, programs), wanted, "a second time");
        }
    }
}
