//! The nodes of `dev`: starts them, gives them packages, follows their agents, and stores deploys.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context as _, anyhow};
use lab::{Debian, Lab, Machines};
use serde_json::Value;

use super::inbox::Inbox;
use super::node::Node;
use super::ports;
use super::report::{self, Deploy, Statuses};
use super::screen::Screen;
use super::site::{Plan, Site};
use crate::trial::{self, COMMAND_LIMIT, DEPLOY};

/// With three voters, any one host can be killed.
const VOTERS: u8 = 3;
/// Adds the packages on its input to the node's repository. If the agent holds the lock of apt, it
/// updates the lists itself when it misses a package.
const ADD_PACKAGES: &str = r#"set -e; new=$(mktemp -d); tar -xmf - -C "$new"
find "$new" -name '*.deb' -exec repo-add {} +; rm -r "$new"; apt-get -qq update || true"#;

pub(super) enum DeployError {
    /// Only another save can help.
    Mistake(String),
    Cluster(anyhow::Error),
}

impl From<anyhow::Error> for DeployError {
    fn from(why: anyhow::Error) -> Self {
        DeployError::Cluster(why)
    }
}

pub(super) struct Cluster {
    lab: Arc<Lab>,
    inbox: Arc<Inbox>,
    /// The hosts that have joined. One that leaves the site keeps running, as a real host would.
    hosts: BTreeMap<String, Host>,
    /// The packages of the image and of `archives`.
    packages: BTreeSet<String>,
    /// The downloads since the start.
    archives: Vec<PathBuf>,
}

#[derive(Default)]
struct Host {
    labels: BTreeMap<String, String>,
    /// How many of the archives it has.
    archive_count: usize,
}

impl Cluster {
    /// The image has only the usual packages. So all sites share it, and a misspelt package cannot
    /// prevent the start.
    pub(super) fn start(
        name: String,
        machines: Machines,
        agent: &Path,
        inbox: Arc<Inbox>,
        screen: &mut Screen,
    ) -> anyhow::Result<Cluster> {
        let names = machines.names.clone();
        let (first, others) = names.split_first().context("there is no host")?;
        screen.begin(&format!("Starting {}", names.join(", ")));
        let debian = Debian::default();
        let mut cluster = Cluster {
            lab: Arc::new(Lab::of_servers(name, machines, agent.to_owned(), &debian, screen.ui)?),
            inbox,
            hosts: BTreeMap::new(),
            packages: debian.offered().into_iter().map(str::to_owned).collect(),
            archives: Vec::new(),
        };

        screen.begin("Forming a cluster");
        let progress = screen.ui.phase("hosts", names.len() as u64);
        trial::create_cluster(&cluster.lab, first, VOTERS)?;
        cluster.follow(first, screen)?;
        for host in others {
            progress.step();
            trial::join(&cluster.lab, host, first, "")?;
            cluster.follow(host, screen)?;
        }
        screen.lab.get_or_init(|| cluster.lab.clone());
        Ok(cluster)
    }

    /// Follows the status and the ports of a host that has just joined.
    fn follow(&mut self, host: &str, screen: &Screen) -> anyhow::Result<()> {
        // Without a first status, the host would count as down for a moment.
        let status = self.lab.exec(host, "quorate status --json 2>/dev/null", COMMAND_LIMIT)?;
        self.inbox.note_status(host, serde_json::from_str(&status.lines.concat()).ok());
        self.hosts.insert(host.to_owned(), Host::default());

        let number = self.lab.nodes().iter().take_while(|node| *node != host).count() + 1;
        let shell = format!("{host}: docker exec -it quorate-{}-h{number} bash", self.lab.name());
        screen.line("shell", &shell);

        let node = Node { lab: self.lab.clone(), host: host.to_owned() };
        let inbox = self.inbox.clone();
        lab::runtime()?.spawn(ports::forward(node.clone(), screen.ports.clone()));
        lab::runtime()?.spawn(async move {
            let note = |line: &str| inbox.note_status(&node.host, serde_json::from_str(line).ok());
            node.follow("exec quorate status --json --watch 2>/dev/null", note).await;
        });
        Ok(())
    }

    /// Provides what the site needs, and stores it. Does not wait until the hosts have applied it.
    pub(super) fn deploy(
        &mut self,
        site: &Site,
        screen: &mut Screen,
    ) -> Result<Deploy, DeployError> {
        self.download(&site.plan, screen)?;

        // A host may have been killed or cut off a moment ago. Another one then takes over.
        let mut tried = Vec::new();
        let mut failure = anyhow!("the cluster has no quorum; start or heal hosts in the picture");
        loop {
            let connected = report::connected(&self.inbox.statuses());
            let Some(seed) = connected.into_iter().find(|host| !tried.contains(host)) else {
                return Err(failure.into());
            };
            match self.deploy_through(&seed, site, screen) {
                Err(DeployError::Cluster(why)) => failure = why,
                result => return result,
            }
            tried.push(seed);
        }
    }

    fn download(&mut self, plan: &Plan, screen: &mut Screen) -> Result<(), DeployError> {
        let mut new = BTreeSet::new();
        let mut places = Vec::new();
        for (name, place) in &plan.package_places {
            if !self.packages.contains(name) && lab::package_name(name).is_ok() {
                new.insert(name.as_str());
                places.push(format!("pkg[{name}] ({place})"));
            }
        }
        if new.is_empty() {
            return Ok(());
        }

        let names = Vec::from_iter(new.iter().copied()).join(", ");
        screen.begin(&format!("Fetching {names} from Debian"));
        let archive = lab::package_archive(&new, screen.ui).map_err(|why| {
            DeployError::Mistake(format!(
                "error: cannot download {}\n{why:#}\n\
                 For a package from another source, pass --online and --foreign-package NAME.",
                places.join(", ")
            ))
        })?;
        self.archives.push(archive);
        self.packages.extend(new.into_iter().map(str::to_owned));
        Ok(())
    }

    fn deploy_through(
        &mut self,
        seed: &str,
        site: &Site,
        screen: &mut Screen,
    ) -> Result<Deploy, DeployError> {
        for (name, labels) in &site.plan.hosts {
            if !self.hosts.contains_key(name) {
                self.add(name, seed, screen)?;
            }
            if let Some(host) = self.hosts.get_mut(name).filter(|host| host.labels != *labels) {
                trial::label(&self.lab, name, seed, labels)?;
                host.labels.clone_from(labels);
            }
        }
        for host in report::connected(&self.inbox.statuses()) {
            self.send_packages(&host)?;
        }

        // The nodes hold no data of value, so no change needs consent.
        let script =
            format!("{DEPLOY} --wait 0 --confirm all --again --return-after 0 --json site/");
        let output = trial::unpack_and_run(&self.lab, seed, &site.archive, &script)?;
        let mut result = Value::Null;
        let mut notes = Vec::new();
        for line in output.lines {
            match serde_json::from_str(&line) {
                Ok(document @ Value::Object(_)) => result = document,
                _ => notes.push(line),
            }
        }

        if let Some(id) = result["deploy"].as_u64() {
            for host in self.hosts.keys().filter(|host| !site.plan.hosts.contains_key(*host)) {
                notes.push(format!("note: {host} is no longer needed, but runs until you quit"));
            }
            return Ok(Deploy::new(id, notes));
        }
        if result["mistakes"].is_array() {
            // Some mistakes show only with real facts and exports. The JSON lacks their excerpts.
            let plan = self.lab.exec(seed, &format!("{DEPLOY} --dry-run site/"), COMMAND_LIMIT)?;
            return Err(DeployError::Mistake(plan.lines.join("\n")));
        }
        Err(anyhow!("cannot deploy from {seed}\n{}", notes.join("\n")).into())
    }

    fn add(&mut self, host: &str, seed: &str, screen: &mut Screen) -> anyhow::Result<()> {
        screen.begin(&format!("Starting {host}"));
        let _spinner = screen.ui.phase("joining", 0);
        if !self.lab.nodes().iter().any(|node| node == host) {
            self.lab.add_machine(host)?;
        }
        // The host applies the previous deploy as soon as it has joined.
        for archive in &self.archives {
            send_archive(&self.lab, host, archive)?;
        }
        trial::join(&self.lab, host, seed, "--wait 2m")?;

        self.follow(host, screen)?;
        self.hosts.entry(host.to_owned()).or_default().archive_count = self.archives.len();
        Ok(())
    }

    /// Returns whether the host lacked any packages.
    fn send_packages(&mut self, name: &str) -> anyhow::Result<bool> {
        let host = self.hosts.get_mut(name).context("the host has not joined")?;
        let missing = &self.archives[host.archive_count..];
        for archive in missing {
            send_archive(&self.lab, name, archive)?;
            host.archive_count += 1;
        }
        Ok(!missing.is_empty())
    }

    /// Sends packages to the hosts that were down during a download. Also releases held undos, such
    /// as those of a renamed site. After a failure, the next status causes another attempt.
    pub(super) fn catch_up(&mut self, deploy: &mut Deploy, statuses: &Statuses, screen: &Screen) {
        for (host, status) in statuses {
            let Some(status) = status else { continue };
            let mut attempt = || {
                if self.send_packages(host)? {
                    trial::sh(&self.lab, host, "quorate retry")?;
                }
                if status.holds_undos_of(deploy.id) {
                    trial::sh(&self.lab, host, "quorate undo --apply")?;
                    deploy.had_held_undos = true;
                }
                anyhow::Ok(())
            };
            if let Err(why) = attempt() {
                screen.line("warning", &format!("{host}: {why:#}"));
            }
        }
    }
}

impl Drop for Cluster {
    /// The tasks hold the lab for ever, so it would not remove its nodes after an error.
    fn drop(&mut self) {
        lab::wait_if_ending();
        if let Err(why) = self.lab.remove() {
            eprintln!("cluster {} was not removed: {why:#}", self.lab.name());
        }
    }
}

fn send_archive(lab: &Lab, host: &str, archive: &Path) -> anyhow::Result<()> {
    let bytes =
        std::fs::read(archive).with_context(|| format!("cannot read {}", archive.display()))?;
    trial::must_succeed(lab.exec_with_input(host, ADD_PACKAGES, &bytes, COMMAND_LIMIT)?).map(drop)
}
