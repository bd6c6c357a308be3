//! The hosts of a run, as processes on this machine. Each change to a host is recorded.

use std::collections::BTreeMap;
use std::fs;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Context;
use nix::sys::signal::Signal;

use super::recorder::Recorder;
use super::timeline::{CollectedFile, Event, Layout};
use crate::chaos::programs::Programs;
use crate::chaos::recipes::{Graph, Recipe};
use crate::processes::agent::{Agent, PATIENCE};
use crate::processes::member::Member;
use crate::processes::{free_port, until};

/// The pause before an agent that has exited is started again, as a service manager would do. An
/// agent exits if its host name is still taken.
const RESTART_DELAY: Duration = Duration::from_secs(2);

/// The hosts, by their numbers. Dropping this value kills their processes.
pub(super) struct Fleet {
    layout: Layout,
    hosts: BTreeMap<u8, FleetHost>,
    recorder: Arc<Recorder>,
    /// The edition of the last edit on any host.
    edition: u32,
}

struct FleetHost {
    agent: Agent,
    folder: PathBuf,
    /// The host's etcd, if it is a voter.
    member: Option<Member>,
    exports: BTreeMap<Recipe, u32>,
    is_paused: bool,
    exited_at: Option<Instant>,
}

/// A loopback address that no other process of the toolkit uses. So the port of a killed voter
/// stays free, and its clients cannot reach another run's cluster.
pub(super) fn own_address() -> Ipv4Addr {
    let [_, high, middle, low] = std::process::id().to_be_bytes();
    Ipv4Addr::new(127, 128 | high, middle, low)
}

impl Fleet {
    /// Prepares the hosts, each with all exports. None of them runs yet.
    pub(super) fn new(
        layout: &Layout,
        programs: &Programs,
        folder: &Path,
        recorder: &Arc<Recorder>,
    ) -> anyhow::Result<Fleet> {
        let new_address = || format!("{}:{}", own_address(), free_port());
        let addresses: Vec<String> = (0..layout.voters).map(|_| new_address()).collect();
        let urls: Vec<String> = addresses.iter().map(|it| format!("http://{it}")).collect();
        let size = layout.voters.to_string();
        let mut hosts = BTreeMap::new();
        for (index, number) in layout.all().into_iter().enumerate() {
            let name = format!("h{number}");
            let peer_url = format!("http://{}", new_address());
            let all_urls = urls.join(",");
            let mut flags = vec!["--hostname", &name];
            match urls.get(index) {
                Some(url) => {
                    flags.extend(["--client-urls", url, "--server-urls", &peer_url]);
                    if index == 0 {
                        flags.extend(["--ideal-cluster-size", &size]);
                    } else {
                        flags.extend(["--seeds", &urls[0]]);
                    }
                }
                None => flags.extend(["--no-server", "--seeds", &all_urls]),
            }

            let folder = folder.join(&name);
            let agent = Agent::new(layout.agent_of(number, programs), &folder, &flags);
            let host = FleetHost {
                agent: agent.with_etcd(&programs.etcd),
                folder,
                member: addresses.get(index).map(|address| Member::tcp(address, None)),
                exports: BTreeMap::new(),
                is_paused: false,
                exited_at: None,
            };
            hosts.insert(number, host);
        }

        let recorder = recorder.clone();
        let mut fleet = Fleet { layout: layout.clone(), hosts, recorder, edition: 0 };
        for host in layout.all() {
            Recipe::ALL.into_iter().try_for_each(|recipe| fleet.export(host, recipe))?;
        }
        Ok(fleet)
    }

    fn host(&mut self, number: u8) -> &mut FleetHost {
        self.hosts.get_mut(&number).expect("a plan names only the hosts of its layout")
    }

    pub(super) fn folders(&self) -> BTreeMap<u8, PathBuf> {
        self.hosts.iter().map(|(number, host)| (*number, host.folder.clone())).collect()
    }

    /// The etcd of each voter whose agent runs.
    pub(super) fn members(&self) -> Vec<(u8, Member)> {
        let running = self.hosts.iter().filter(|(_, it)| !it.is_paused && it.agent.is_started());
        running.filter_map(|(number, host)| Some((*number, host.member.clone()?))).collect()
    }

    /// Gives the export a new edition.
    pub(super) fn export(&mut self, host: u8, recipe: Recipe) -> anyhow::Result<()> {
        self.edition += 1;
        let edition = self.edition;
        self.recorder.record(Event::Edited { host, recipe, edition: Some(edition) });
        self.host(host).exports.insert(recipe, edition);
        self.write_graph(host)
    }

    pub(super) fn withdraw(&mut self, host: u8, recipe: Recipe) -> anyhow::Result<()> {
        self.recorder.record(Event::Edited { host, recipe, edition: None });
        self.host(host).exports.remove(&recipe);
        self.write_graph(host)
    }

    fn write_graph(&mut self, number: u8) -> anyhow::Result<()> {
        let collects = &self.layout.collected_by(number);
        let databases = &self.layout.databases();
        let host = self.host(number);
        let folder = &host.folder.to_string_lossy();
        let graph = Graph { folder, exports: &host.exports, collects, databases };
        host.agent.graph(&graph.text()).map(drop)
    }

    pub(super) fn start(&mut self, number: u8) -> anyhow::Result<()> {
        self.recorder.record(Event::Started(number));
        self.host(number).exited_at = None;
        self.host(number).agent.start()
    }

    /// Kills the agent and its etcd, as a power failure does. Unsynced writes survive, though.
    pub(super) fn kill(&mut self, number: u8) {
        self.host(number).agent.kill();
        self.host(number).exited_at = None;
        self.recorder.record(Event::Killed(number));
    }

    pub(super) fn stop(&mut self, number: u8) -> anyhow::Result<()> {
        self.recorder.record(Event::Stopped(number));
        let agent = &mut self.host(number).agent;
        agent.process()?.signal(Signal::SIGTERM)?;
        let awaited = format!("the stop of h{number}");
        until(&awaited, Instant::now(), PATIENCE, || agent.has_just_exited()).map(drop)
    }

    pub(super) fn pause(&mut self, number: u8) -> anyhow::Result<()> {
        let host = self.host(number);
        host.is_paused = true;
        host.agent.process()?.signal(Signal::SIGSTOP)?;
        host.agent.signal_etcd(Signal::SIGSTOP);
        self.recorder.record(Event::Paused(number));
        Ok(())
    }

    pub(super) fn pause_etcd(&mut self, number: u8) {
        self.host(number).agent.signal_etcd(Signal::SIGSTOP);
    }

    /// Resumes every paused agent and etcd.
    pub(super) fn resume(&mut self) -> anyhow::Result<()> {
        for (number, host) in &mut self.hosts {
            host.agent.signal_etcd(Signal::SIGCONT);
            if std::mem::take(&mut host.is_paused) {
                self.recorder.record(Event::Resumed(*number));
                host.agent.process()?.signal(Signal::SIGCONT)?;
            }
        }
        Ok(())
    }

    pub(super) fn lose_state_directory(&mut self, number: u8) -> anyhow::Result<()> {
        self.recorder.record(Event::LostStateDirectory(number));
        let state = self.host(number).agent.path("state");
        fs::remove_dir_all(&state).with_context(|| format!("cannot delete {}", state.display()))
    }

    pub(super) fn lose_key(&mut self, number: u8) -> anyhow::Result<()> {
        self.recorder.record(Event::LostKey(number));
        let key = self.host(number).agent.path("state/seal.key");
        fs::remove_file(&key).with_context(|| format!("cannot delete {}", key.display()))
    }

    pub(super) fn delete(&mut self, file: CollectedFile) -> anyhow::Result<()> {
        self.recorder.record(Event::Deleted(file));
        let path = self.host(file.host).folder.join("files").join(file.recipe.name());
        fs::remove_file(&path).with_context(|| format!("cannot delete {}", path.display()))
    }

    /// Starts the agents again that have exited by themselves.
    pub(super) fn supervise(&mut self) -> anyhow::Result<()> {
        // Ctrl-C stops the agents too, and they must stay stopped.
        lab::wait_if_ending();
        for number in self.layout.all() {
            if self.host(number).agent.has_just_exited() {
                self.host(number).exited_at = Some(Instant::now());
                self.recorder.record(Event::Exited(number));
            }
            if self.host(number).exited_at.is_some_and(|at| at.elapsed() >= RESTART_DELAY) {
                self.start(number)?;
            }
        }
        Ok(())
    }
}

impl Drop for Fleet {
    fn drop(&mut self) {
        // An etcd that only gets SIGTERM would still write while its folder is deleted.
        self.hosts.values_mut().for_each(|host| host.agent.kill());
    }
}
