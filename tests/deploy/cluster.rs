//! Test helpers: three hosts that apply deploys, a directory to deploy, and checks for the output
//! of `quorate deploy`.

use std::collections::BTreeMap;
use std::fs;
use std::future::Future;
use std::path::{Path, PathBuf};
use std::process::Command;

use quorate_base::store::{Change, Op, Store, Txn};
use quorate_cluster::etcd_store::{Endpoints, EtcdStore};
use quorate_exchange::deploys;
use serde_json::Value;
use support::host::{Host, healthy};
use support::{Agent, PROGRAM, Said, StatusExt, wait_with};

/// The prefix of all store keys that belong to deploys.
const PREFIX: &str = "/quorate/1/deploy";

/// Some hosts with their agents. The first one is `h1`, and commands run there.
pub(crate) struct Cluster {
    pub(crate) hosts: Vec<Host>,
    /// The running agents, by host name.
    pub(crate) agents: BTreeMap<String, Agent>,
    folder: tempfile::TempDir,
}

impl Cluster {
    /// Starts one voter and two clients. This is the fastest way to start three agents.
    pub(crate) fn new() -> Cluster {
        let mut cluster = Cluster::of(&["h1", "h2", "h3"]);
        cluster.start(&["h1", "h2", "h3"]);
        cluster.all_converge();
        cluster
    }

    /// Starts three hosts and deploys the file `motd` with the content "one". Then changes the
    /// source of that file to "two", but does not deploy the change.
    pub(crate) fn before_second_deploy() -> Cluster {
        let cluster = Cluster::new();
        cluster.manages(&["motd"]);
        cluster.write("files/motd", "one");
        cluster.deploy(&[]).exits(0);
        cluster.write("files/motd", "two");
        cluster
    }

    /// Writes a `site.yaml` that manages the file `motd` and runs shell commands. Each pair in
    /// `commands` is a host name and the command to run on that host.
    pub(crate) fn also_runs(&self, commands: &[(&str, &str)]) {
        let mut text = self.managing(&["motd"]) + "  exec:\n";
        for (host, cmd) in commands {
            text +=
                &format!("  - {{name: {host}, shell: /bin/sh, cmd: '{cmd}', hosts: [{host}]}}\n");
        }
        self.write("site.yaml", &text);
    }

    /// Three voters.
    pub(crate) fn of_voters() -> Cluster {
        let mut cluster = Cluster::of(&[]);
        let (hosts, agents) = support::host::three();
        cluster.agents = hosts.iter().map(|host| host.name.clone()).zip(agents).collect();
        cluster.hosts = hosts.into();
        cluster.all_converge();
        cluster
    }

    /// Creates a cluster of hosts with these names, without starting their agents.
    pub(crate) fn of(names: &[&str]) -> Cluster {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let hosts = names.iter().map(|name| Host::new(name)).collect();
        Cluster { hosts, agents: BTreeMap::new(), folder }
    }

    /// Starts agents that get their graph from deploys.
    pub(crate) fn start(&mut self, names: &[&str]) {
        names.iter().for_each(|name| self.start_with(name, &["empty"]));
    }

    /// Starts an agent with this graph.
    pub(crate) fn start_with(&mut self, name: &str, graph: &[&str]) {
        let (founder, host) = (&self.hosts[0], self.host(name));
        let agent = match name == founder.name {
            true => host.start_with(&host.words_for(&[], graph)),
            false => host.client(&[founder], graph),
        };
        if name == founder.name {
            healthy(&[&agent], 1);
        }
        self.agents.insert(name.to_owned(), agent);
    }

    pub(crate) fn host(&self, name: &str) -> &Host {
        self.hosts.iter().find(|host| host.name == name).expect("one of the hosts")
    }

    pub(crate) fn agent(&self, name: &str) -> &Agent {
        &self.agents[name]
    }

    pub(crate) fn kill(&mut self, name: &str) {
        self.agents.remove(name).expect("a running agent").kill();
    }

    /// Stops an agent, and waits until the cluster has noticed that.
    pub(crate) fn stop(&mut self, name: &str) {
        let mut agent = self.agents.remove(name).expect("a running agent");
        agent.stop(nix::sys::signal::Signal::SIGTERM);
        self.until("the host is offline", |all| all.get(name).is_some_and(|it| it == "offline"));
    }

    /// Waits until `deploy status` shows every host as converged.
    pub(crate) fn all_converge(&self) {
        // Ask the sockets first, because that is cheap.
        for agent in self.agents.values() {
            agent.until(|status| status.converged);
        }
        let count = self.hosts.len();
        self.until("all hosts converge", |states| {
            states.len() == count && states.values().all(|state| state == "converged")
        });
    }

    /// Waits until `good` returns true. The function `good` receives the state of each host from
    /// `deploy status`.
    pub(crate) fn until(&self, what: &str, good: impl Fn(&BTreeMap<String, String>) -> bool) {
        let what = || {
            let logs = self.agents.iter().map(|(name, agent)| format!("{name}:\n{}", agent.log()));
            let logs: String = logs.collect();
            format!("{what}: {:?}\n{logs}", self.ask(&["status"]))
        };
        wait_with(what, || good(&self.states()).then_some(()));
    }

    /// The state of each host in `deploy status`.
    pub(crate) fn states(&self) -> BTreeMap<String, String> {
        let said = self.ask(&["status", "--json"]);
        let status = serde_json::from_str::<Value>(&said.out).unwrap_or_default();
        let hosts = status["hosts"].as_array().cloned().unwrap_or_default();
        let text = |one: &Value, key: &str| one[key].as_str().unwrap_or_default().to_owned();
        hosts.iter().map(|one| (text(one, "host"), text(one, "state"))).collect()
    }

    /// The directory that is deployed.
    pub(crate) fn directory(&self) -> PathBuf {
        self.folder.path().join("site")
    }

    /// Writes the file `name` into [`Cluster::directory`]. `OUT` in the text becomes
    /// [`Cluster::out`].
    pub(crate) fn write(&self, name: &str, text: &str) {
        let path = self.directory().join(name);
        fs::create_dir_all(path.parent().expect("a folder")).expect("a folder");
        fs::write(path, self.fill(text)).expect("a file");
    }

    /// Replaces `OUT` with the path of [`Cluster::out`].
    pub(crate) fn fill(&self, text: &str) -> String {
        text.replace("OUT", self.out().to_str().expect("a path in UTF-8"))
    }

    /// The folder of all managed files, with a subfolder for each host.
    fn out(&self) -> PathBuf {
        self.folder.path().join("out")
    }

    /// Writes a graph to `site.yaml`. With this graph, every host will copy the given files from
    /// the deployed directory.
    pub(crate) fn manages(&self, names: &[&str]) {
        self.write("site.yaml", &self.managing(names));
    }

    /// Returns the text that [`Self::manages`] writes to `site.yaml`.
    pub(crate) fn managing(&self, names: &[&str]) -> String {
        let mut text = "graph: site\nresources:\n  file:\n".to_owned();
        for host in &self.hosts {
            fs::create_dir_all(self.out().join(&host.name)).expect("a folder");
            for name in names {
                let host = &host.name;
                text += &format!(
                    "  - {{name: OUT/{host}/{name}, source: files/{name}, hosts: [{host}]}}\n"
                );
            }
        }
        self.fill(&text)
    }

    /// The content of a file that a host manages.
    pub(crate) fn file(&self, host: &str, name: &str) -> Option<String> {
        fs::read_to_string(self.path(host, name)).ok()
    }

    pub(crate) fn path(&self, host: &str, name: &str) -> PathBuf {
        self.out().join(host).join(name)
    }

    /// Checks that the file `name` contains `text` on every host.
    pub(crate) fn all_have(&self, name: &str, text: &str) {
        for host in &self.hosts {
            assert_eq!(self.file(&host.name, name).as_deref(), Some(text), "{}", host.name);
        }
    }

    /// Waits until a file of a host has this content.
    pub(crate) fn gets(&self, host: &str, name: &str, text: &str) {
        let log = || self.agents.get(host).map(Agent::log).unwrap_or_default();
        let what = || format!("{host} has {text:?}, not {:?}\n{}", self.file(host, name), log());
        wait_with(what, || (self.file(host, name)? == text).then_some(()));
    }

    /// Returns the time when the resource `file[name]` on `host` entered its current state. A run
    /// of the resource updates this time.
    pub(crate) fn since(&self, host: &str, name: &str) -> Option<u64> {
        let status = self.agent(host).status();
        // Try two names. A local resource is named after its path, but a collected resource keeps
        // the name of its export.
        let names = [self.path(host, name).display().to_string(), name.to_owned()];
        let resource = names.iter().find_map(|name| status.resource(&format!("file[{name}]")));
        resource.unwrap_or_else(|| panic!("no {name} in {status:?}")).since_ms
    }

    /// Builds the command `quorate deploy WORDS` for `h1`, without starting it.
    pub(crate) fn command(&self, words: &[&str]) -> Command {
        let mut command = PROGRAM.command();
        // Run the command outside any git checkout.
        command.current_dir(self.folder.path());
        command.arg("deploy").args(words).arg("--prefix").arg(self.hosts[0].state());
        command
    }

    /// Runs `quorate deploy WORDS` on `h1`.
    pub(crate) fn ask(&self, words: &[&str]) -> Said {
        Said::run(&mut self.command(words))
    }

    /// Runs `quorate deploy WORDS` on the test's default directory, [`Cluster::directory`].
    pub(crate) fn deploy(&self, words: &[&str]) -> Said {
        self.deploy_from(&self.directory(), words)
    }

    /// Runs `quorate plan WORDS` on the test's default directory.
    pub(crate) fn plan(&self, words: &[&str]) -> Said {
        let mut command = PROGRAM.command();
        command.current_dir(self.folder.path());
        command.arg("plan").args(words).arg(self.directory());
        Said::run(command.arg("--prefix").arg(self.hosts[0].state()))
    }

    /// Runs `quorate deploy WORDS DIRECTORY` on `h1`.
    pub(crate) fn deploy_from(&self, directory: &Path, words: &[&str]) -> Said {
        let directory = directory.to_str().expect("a path in UTF-8");
        self.ask(&[words, &[directory]].concat())
    }

    /// Calls `use_it` with a direct connection to the store.
    pub(crate) fn with_store<T, F: Future<Output = T>>(
        &self,
        use_it: impl FnOnce(EtcdStore) -> F,
    ) -> T {
        let urls = self.hosts.iter().map(Host::client_url).collect();
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let runtime = runtime.expect("a runtime");
        runtime.block_on(async { use_it(EtcdStore::new(Endpoints::new(urls, None, true))).await })
    }

    /// Returns the numbers of the deploys in the store, as two lists. The metadata record and the
    /// data of a deploy are stored under separate keys. The first list has the deploys whose
    /// metadata record exists. The second list has the deploys whose data exists.
    pub(crate) fn stored(&self) -> [Vec<u64>; 2] {
        self.with_store(|store| async move {
            let records = store.keys(&deploys::prefix()).await.expect("etcd answers").entries;
            let data = store.keys(&deploys::data_prefix(None)).await.expect("etcd answers").entries;
            let mut data: Vec<u64> =
                data.iter().filter_map(|one| Some(deploys::data_of(&one.key)?.0)).collect();
            data.dedup();
            [records.iter().filter_map(|one| deploys::id_of(&one.key)).collect(), data]
        })
    }

    /// The newest revision of the store.
    pub(crate) fn revision(&self) -> i64 {
        let read = |store: EtcdStore| async move { store.keys(PREFIX).await };
        self.with_store(read).expect("etcd answers").revision
    }

    /// Returns all changes after `revision`. Only keys with the given prefix are included.
    pub(crate) fn changes(&self, prefix: &str, revision: i64) -> Vec<Change> {
        self.with_store(|store| async move {
            let end = format!("{prefix}-test-ends");
            let mut watch = store.watch(prefix, revision + 1).await.expect("etcd answers");
            put(&store, vec![(end.clone(), Vec::new())]).await;
            let is_end = |change: &Change| matches!(change, Change::Put(one) if one.key == end);
            let mut changes = Vec::new();
            loop {
                let batch = watch.recv().await.expect("more changes").expect("etcd answers");
                changes.extend(batch.changes);
                // An agent may write after the mark, and etcd may send both in one batch.
                if let Some(at) = changes.iter().rposition(is_end) {
                    changes.truncate(at);
                    return changes;
                }
            }
        })
    }

    /// Runs `something`, and returns the deploy keys that were written or deleted meanwhile.
    pub(crate) fn written_during<T>(&self, something: impl FnOnce() -> T) -> (T, Vec<String>) {
        let before = self.revision();
        let result = something();
        let key = |change| match change {
            Change::Put(entry) => entry.key,
            Change::Delete { key } => key,
        };
        (result, self.changes(PREFIX, before).into_iter().map(key).collect())
    }
}

/// Writes these keys in one transaction.
pub(crate) async fn put(store: &EtcdStore, all: Vec<(String, Vec<u8>)>) {
    let put = |(key, value)| Op::Put { key, value, lease: None };
    let txn = Txn { when: Vec::new(), then: all.into_iter().map(put).collect() };
    assert!(store.txn(txn).await.expect("etcd answers").applied);
}

/// The keys and values that `quorate deploy` would write to deploy these files.
pub(crate) fn records(id: u64, files: &[(&str, &str)]) -> Vec<(String, Vec<u8>)> {
    let file = |(path, text): &(&str, &str)| deploys::SourceFile {
        path: (*path).to_owned(),
        executable: false,
        bytes: text.as_bytes().to_vec(),
    };
    let directory = deploys::Directory::new(files.iter().map(file).collect()).expect("valid files");
    let (data, count) = (directory.data(), files.len() as u64);
    assert!(data.len() <= deploys::PIECE_BYTES, "one piece");
    let size = data.len() as u64;
    let record = deploys::DeployRecord::new(directory.sha256(), size, count, "test@h1", 1);
    vec![(deploys::data_key(id, 0), data.to_vec()), (deploys::key(id), record.encode())]
}

/// Returns `count` pseudo-random bytes.
pub(crate) fn noise(count: usize) -> Vec<u8> {
    let mut state = 1_u64;
    let words = std::iter::repeat_with(|| {
        state =
            state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (state >> 32) as u32
    });
    words.flat_map(u32::to_le_bytes).take(count).collect()
}
