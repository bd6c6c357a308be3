//! Adds, removes and rebuilds hosts, until the cluster has exactly those of the site.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use lab::quoted;
use serde::Deserialize as _;
use serde_json::Value;
use tokio::task::JoinSet;

use super::Cluster;
use super::packages::send_archive;
use crate::dev::inbox::Inbox;
use crate::dev::leftovers::{ResourceEvent, Traces};
use crate::dev::node::Node;
use crate::dev::ports::Forwarded;
use crate::dev::report::Status;
use crate::dev::screen::Screen;
use crate::dev::site::Plan;
use crate::trial::{self, COMMAND_LIMIT};

/// With three voters, any one host can be killed.
const VOTERS: u8 = 3;
/// Prints the events of a host, and its status after each change.
const FOLLOW: &str = "exec quorate events --follow --json --with-status 2>/dev/null";
/// The label with which `quorate host remove` marks a name.
const REMOVED_LABEL: &str = "quorate/removed";
/// `quorate join` and `quorate host remove` have one limit for the cluster and for the host's
/// resources. A resource that hangs must not delay the next save for long, so they get this first.
const SHORT_WAIT: &str = "15s";
/// The limit of their second attempt, if the cluster itself was too slow.
const LONG_WAIT: &str = "2m";
/// A cluster that has no leader for longer needs the user's help.
const ELECTION_MAX: Duration = Duration::from_secs(20);
const ELECTION_RETRY_PAUSE: Duration = Duration::from_secs(1);
/// The exit code of `quorate host remove` after such a limit.
const NOT_IN_TIME: i64 = 4;
/// The exit code of `quorate host remove` for an agent that has not stopped.
const NOT_STOPPED: i64 = 6;

#[derive(Default)]
pub(super) struct Host {
    /// `None` until they are set.
    labels: Option<BTreeMap<String, String>>,
    /// How many of the archives it has.
    pub(super) archive_count: usize,
    /// Whether hosts have come or gone since its `/etc/hosts` was written.
    lacks_names: bool,
    /// Whether the user wants to start it from nothing.
    is_marked: bool,
    /// They follow its status and its ports.
    tasks: JoinSet<()>,
}

impl Host {
    /// A host with other labels is another host, and must not inherit what this one has done.
    fn needs_rebuild(&self, wanted: &BTreeMap<String, String>) -> bool {
        self.is_marked || self.labels.as_ref().is_some_and(|labels| labels != wanted)
    }
}

impl Cluster {
    /// Makes the next deploy start this host from nothing.
    pub(in crate::dev) fn mark_for_rebuild(&mut self, name: &str) {
        if let Some(host) = self.hosts.get_mut(name) {
            host.is_marked = true;
        }
    }

    /// Whether [`Cluster::provide_hosts`] has nothing to do.
    pub(in crate::dev) fn fits(&self, plan: &Plan) -> bool {
        let is_ready = |(name, labels)| {
            self.hosts
                .get(name)
                .is_some_and(|host: &Host| !host.is_marked && host.labels.as_ref() == Some(labels))
        };
        self.lab.nodes().len() == plan.hosts.len() && plan.hosts.iter().all(is_ready)
    }

    /// After a failure, another call does the rest.
    pub(super) fn provide_hosts(&mut self, plan: &Plan, screen: &mut Screen) -> anyhow::Result<()> {
        let mut rebuilds = Vec::new();
        for (name, labels) in &plan.hosts {
            if self.hosts.get(name).is_some_and(|host| host.needs_rebuild(labels)) {
                rebuilds.push(name.clone());
            }
        }

        if self.hosts.is_empty() || rebuilds.iter().any(|name| self.is_alone(name)) {
            self.start_over(plan, screen)?;
            rebuilds.clear();
        }

        // New hosts come first, so that they can take over the store from the old ones.
        for name in plan.hosts.keys() {
            if !self.hosts.contains_key(name) {
                self.add(name, screen)?;
            }
        }

        // The quorum may not be able to spare a working host before a broken one has gone.
        let connected = self.connected_hosts();
        let mut leaving = self.lab.nodes();
        leaving.retain(|name| !plan.hosts.contains_key(name) || rebuilds.contains(name));
        leaving.sort_by_key(|name| connected.contains(name));
        for name in leaving {
            self.remove(&name, screen).with_context(|| format!("cannot remove {name}"))?;
            if plan.hosts.contains_key(&name) {
                self.add(&name, screen)?;
            }
        }

        for (name, labels) in &plan.hosts {
            if self.hosts.get(name).is_some_and(|host| host.labels.is_none()) {
                self.label(name, labels)?;
            }
        }
        Ok(())
    }

    /// Whether no other host could keep the store while this one is rebuilt.
    fn is_alone(&self, name: &str) -> bool {
        let find_other = || {
            let other = self.connected_hosts().into_iter().find(|other| other != name);
            other.context("no other host is connected")
        };
        self.hosts.len() == 1 || outlast_election(find_other).is_err()
    }

    /// Creates a cluster of these hosts. Their nodes must run.
    pub(super) fn form(&mut self, names: &[String], screen: &mut Screen) -> anyhow::Result<()> {
        screen.begin("Forming a cluster");
        let progress = screen.ui.phase("hosts", names.len() as u64);
        let first = names.first().context("there is no host")?;
        for name in names {
            self.send_all_packages(name)?;
            let started = if name == first {
                trial::create_cluster(&self.lab, name, VOTERS, &self.untested_kinds)
            } else {
                trial::join(&self.lab, name, first, "", &self.untested_kinds)
            };
            started.with_context(|| format!("cannot start the host {name}"))?;
            self.follow(name, screen)?;
            progress.step();
        }
        Ok(())
    }

    /// Replaces all nodes, and with them the store.
    fn start_over(&mut self, plan: &Plan, screen: &mut Screen) -> anyhow::Result<()> {
        let names = Vec::from_iter(plan.hosts.keys().cloned());
        screen.begin(&format!("Rebuilding {}", names.join(", ")));
        for name in self.lab.nodes() {
            self.remove_node(&name)?;
        }
        self.barred.clear();

        for name in &names {
            self.lab.add_machine(name)?;
        }
        for name in &names {
            self.lab.update_hosts_file(name)?;
        }
        self.form(&names, screen)
    }

    fn add(&mut self, name: &str, screen: &mut Screen) -> anyhow::Result<()> {
        let joined = self.try_each_seed(None, |cluster, seed| {
            screen.begin(&format!("Starting {name}"));
            let _spinner = screen.ui.phase("joining", 0);
            cluster.join(name, seed)
        });
        joined.with_context(|| format!("cannot start the host {name}"))?;
        self.follow(name, screen)
    }

    fn join(&mut self, name: &str, seed: &str) -> anyhow::Result<()> {
        if !self.lab.nodes().iter().any(|node| node == name) {
            self.lab.add_machine(name)?;
            self.spread_names();
        }

        if let Some(labels) = self.barred.get(name) {
            let keys = labels.keys().map(String::as_str).chain([REMOVED_LABEL]);
            let unset = Vec::from_iter(keys.map(|key| quoted(&format!("{key}-")))).join(" ");
            let host = quoted(name);
            let script = format!(
                "quorate host decommission --undo -- {host}; quorate host label -- {host} {unset}"
            );
            trial::sh(&self.lab, seed, &script)?;
            self.barred.remove(name);
        }

        // The host applies the previous deploy as soon as it has joined.
        self.send_all_packages(name)?;
        let join = |wait: &str| {
            trial::join(&self.lab, name, seed, &format!("--wait {wait}"), &self.untested_kinds)
        };
        join(SHORT_WAIT).or_else(|_| join(LONG_WAIT))
    }

    fn send_all_packages(&self, name: &str) -> anyhow::Result<()> {
        self.packages.archives.iter().try_for_each(|archive| send_archive(&self.lab, name, archive))
    }

    fn label(&mut self, name: &str, labels: &BTreeMap<String, String>) -> anyhow::Result<()> {
        if !labels.is_empty() {
            self.try_each_seed(None, |cluster, seed| {
                trial::label(&cluster.lab, name, seed, labels)
            })?;
        }
        if let Some(host) = self.hosts.get_mut(name) {
            host.labels = Some(labels.clone());
        }
        Ok(())
    }

    /// Takes a host out of the cluster, as an operator would, and removes its node.
    fn remove(&mut self, name: &str, screen: &mut Screen) -> anyhow::Result<()> {
        screen.begin(&format!("Removing {name}"));
        let _spinner = screen.ui.phase("leaving", 0);

        // A node whose agent has never joined is unknown to the cluster.
        let mut is_out = true;
        if let Some(host) = self.hosts.get(name) {
            let labels = host.labels.clone().unwrap_or_default();
            is_out = self.expel(name)?;
            self.barred.insert(name.to_owned(), labels);
        }
        self.remove_node(name)?;
        self.spread_names();

        // Without its node, the agent can no longer keep the command from purging its exports.
        if !is_out {
            self.expel(name)?;
        }
        Ok(())
    }

    /// Returns `false` if the host has lost its vote, but its agent has not stopped.
    fn expel(&mut self, name: &str) -> anyhow::Result<bool> {
        outlast_election(|| {
            self.try_each_seed(Some(name), |cluster, seed| cluster.expel_through(seed, name))
        })
    }

    fn expel_through(&self, seed: &str, name: &str) -> anyhow::Result<bool> {
        let remove = |wait: &str| {
            let script = format!("quorate host remove --yes --wait {wait} -- {}", quoted(name));
            self.lab.exec(seed, &script, COMMAND_LIMIT)
        };
        let mut output = remove(SHORT_WAIT)?;
        if output.exit == NOT_IN_TIME {
            output = remove(LONG_WAIT)?;
        }
        if output.exit == NOT_STOPPED {
            return Ok(false);
        }
        trial::must_succeed(output).map(|_| true)
    }

    fn remove_node(&mut self, name: &str) -> anyhow::Result<()> {
        if let Some(mut host) = self.hosts.remove(name) {
            // A task that still ran could bring the host back into the reports.
            lab::runtime()?.block_on(host.tasks.shutdown());
        }
        self.inbox.forget_host(name);
        self.forwarder.replace_links(name, Forwarded::new());
        self.lab.remove_machine(name)
    }

    /// Tells all hosts which nodes exist now.
    fn spread_names(&mut self) {
        for host in self.hosts.values_mut() {
            host.lacks_names = true;
        }
        for name in self.connected_hosts() {
            // After a failure, `catch_up` tries again, and reports it.
            drop(self.send_missing_names(&name));
        }
    }

    /// Returns whether the host lacked any names.
    pub(super) fn send_missing_names(&mut self, name: &str) -> anyhow::Result<bool> {
        let Some(host) = self.hosts.get_mut(name).filter(|host| host.lacks_names) else {
            return Ok(false);
        };
        self.lab.update_hosts_file(name)?;
        host.lacks_names = false;
        Ok(true)
    }

    /// Follows the status and the ports of a host that has just joined.
    fn follow(&mut self, name: &str, screen: &Screen) -> anyhow::Result<()> {
        let address = self.lab.address(name)?;
        // Without a first status, the host would count as down for a moment.
        let status = self.lab.exec(name, "quorate status --json 2>/dev/null", COMMAND_LIMIT)?;
        let document = serde_json::from_str(&status.lines.concat()).ok();
        self.inbox.note_status(name, document.as_ref().map(Status::of));
        screen
            .line("shell", &format!("{name}: docker exec -it {} bash", self.lab.container(name)?));

        let node = Node { lab: self.lab.clone(), host: name.to_owned() };
        let runtime = lab::runtime()?.handle();
        let mut tasks = JoinSet::new();
        tasks.spawn_on(self.forwarder.clone().forward(node.clone(), address), runtime);
        tasks.spawn_on(follow_agent(node, self.inbox.clone()), runtime);

        let host = Host { archive_count: self.packages.archives.len(), tasks, ..Host::default() };
        self.hosts.insert(name.to_owned(), host);
        Ok(())
    }
}

/// Repeats work that fails while the cluster has no leader. An election takes a moment, and the
/// statuses need not show it.
fn outlast_election<T>(mut work: impl FnMut() -> anyhow::Result<T>) -> anyhow::Result<T> {
    let start = Instant::now();
    loop {
        match work() {
            Err(_) if start.elapsed() < ELECTION_MAX => std::thread::sleep(ELECTION_RETRY_PAUSE),
            result => return result,
        }
    }
}

/// Leaves each status of a host in the inbox, together with the host's leftovers.
async fn follow_agent(node: Node, inbox: Arc<Inbox>) {
    let mut traces = Traces::default();
    let read_line = |line: &str| {
        // The line is empty when the agent has stopped.
        let Ok(document) = serde_json::from_str::<Value>(line) else {
            return inbox.note_status(&node.host, None);
        };

        if document.get("resources").is_some() {
            let mut status = Status::of(&document);
            status.find_leftovers(&mut traces);
            inbox.note_status(&node.host, Some(status));
        } else if let Ok(event) = ResourceEvent::deserialize(&document) {
            traces.note(event);
        }
    };
    node.follow(FOLLOW, read_line).await;
}
