//! The nodes of `dev`: keeps one for each host, gives them packages, and stores deploys.

mod hosts;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context as _, anyhow};
use lab::{Debian, Lab, Machines, quoted};
use quorate_protocol::status::Status;
use serde_json::Value;

use self::hosts::Host;
use super::inbox::Inbox;
use super::ports::Forwarder;
use super::report::{self, Deploy, Statuses};
use super::screen::Screen;
use super::site::{Plan, Site};
use crate::trial::{self, COMMAND_LIMIT, DEPLOY};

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
    forwarder: Forwarder,
    /// The hosts that have joined.
    hosts: BTreeMap<String, Host>,
    /// The names that the cluster has barred when their hosts were removed, with their labels.
    barred: BTreeMap<String, BTreeMap<String, String>>,
    /// The packages of the image and of `archives`.
    packages: BTreeSet<String>,
    /// The downloads since the start.
    archives: Vec<PathBuf>,
    untested_kinds: Vec<String>,
}

impl Cluster {
    /// The image has only the usual packages. So all sites share it, and a misspelt package cannot
    /// prevent the start.
    pub(super) fn start(
        name: String,
        machines: Machines,
        plan: &Plan,
        agent: &Path,
        inbox: Arc<Inbox>,
        forwarder: Forwarder,
        screen: &mut Screen,
    ) -> anyhow::Result<Cluster> {
        let names = machines.names.clone();
        screen.begin(&format!("Starting {}", names.join(", ")));
        let debian = Debian::default();
        let mut cluster = Cluster {
            lab: Arc::new(Lab::of_servers(name, machines, agent.to_owned(), &debian, screen.ui)?),
            inbox,
            forwarder,
            hosts: BTreeMap::new(),
            barred: BTreeMap::new(),
            packages: debian.offered().into_iter().map(str::to_owned).collect(),
            archives: Vec::new(),
            untested_kinds: plan.untested_kinds.clone(),
        };

        cluster.form(&names, screen)?;
        screen.lab.get_or_init(|| cluster.lab.clone());
        Ok(cluster)
    }

    /// Provides what the site needs, and stores it. Does not wait until the hosts have applied it.
    pub(super) fn deploy(
        &mut self,
        site: &Site,
        screen: &mut Screen,
    ) -> Result<Deploy, DeployError> {
        self.download(&site.plan, screen)?;
        self.provide_hosts(&site.plan, screen)?;
        let stored = self.through_any(None, |cluster, seed| match cluster.store(seed, site) {
            Err(DeployError::Cluster(why)) => Err(why),
            result => Ok(result),
        });
        stored?
    }

    /// Does work that needs a connected host, other than `except`. A host may have been killed or
    /// cut off a moment ago. Another one then takes over.
    fn through_any<T>(
        &mut self,
        except: Option<&str>,
        mut work: impl FnMut(&mut Cluster, &str) -> anyhow::Result<T>,
    ) -> anyhow::Result<T> {
        let mut tried = Vec::from_iter(except.map(str::to_owned));
        let mut failure =
            anyhow!("the cluster has no quorum; start or heal hosts in the dashboard");
        loop {
            let Some(seed) = self.connected().into_iter().find(|host| !tried.contains(host)) else {
                return Err(failure);
            };
            match work(self, &seed) {
                Ok(result) => return Ok(result),
                Err(why) => failure = why,
            }
            tried.push(seed);
        }
    }

    fn connected(&self) -> Vec<String> {
        report::connected(&self.inbox.statuses())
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

    fn store(&mut self, seed: &str, site: &Site) -> Result<Deploy, DeployError> {
        for host in self.connected() {
            self.send_packages(&host)?;
        }

        // The nodes hold no data of value, so no change needs consent, nor does the new key of a
        // rebuilt host.
        let hosts = quoted(&Vec::from_iter(self.hosts.keys().map(String::as_str)).join(","));
        let script = format!(
            "{DEPLOY} --wait 0 --confirm all --again --return-after 0 --accept-new-key {hosts} \
             --json site/"
        );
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
            return Ok(Deploy::new(id, [site.plan.warnings.clone(), notes].concat()));
        }
        if result["mistakes"].is_array() {
            // Some mistakes show only with real facts and exports. The JSON lacks their excerpts.
            let plan = self.lab.exec(seed, &format!("{DEPLOY} --dry-run site/"), COMMAND_LIMIT)?;
            return Err(DeployError::Mistake(plan.lines.join("\n")));
        }
        Err(anyhow!("cannot deploy from {seed}\n{}", notes.join("\n")).into())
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

    /// Sends names and packages to the hosts that were down when these were new. Also releases held
    /// undos, such as those of a renamed site, and starts the retries that are due. After a
    /// failure, the next status causes another attempt.
    pub(super) fn catch_up(&mut self, deploy: &mut Deploy, statuses: &Statuses, screen: &Screen) {
        for (host, status) in statuses {
            let Some(status) = status else { continue };
            let mut attempt = || {
                let lacked_names = self.send_names(host)?;
                if self.send_packages(host)? || lacked_names {
                    trial::sh(&self.lab, host, "quorate retry")?;
                }
                if status.holds_undos_of(deploy.id) {
                    trial::sh(&self.lab, host, "quorate undo --apply")?;
                    deploy.had_held_undos = true;
                }
                if status.runs(deploy.id) && deploy.retries.is_due(host) {
                    trial::sh(&self.lab, host, "quorate retry")?;
                    let after = ask_status(&self.lab, host)?;
                    deploy.retries.note_start(host, &status.agent, &after);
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

fn ask_status(lab: &Lab, host: &str) -> anyhow::Result<Status> {
    // The exit code says only whether the host is well.
    let output = lab.exec(host, "quorate status --json 2>/dev/null", COMMAND_LIMIT)?;
    let document = serde_json::from_str(&output.lines.concat()).context("no agent answers")?;
    Ok(Status::from_json(&document))
}

fn send_archive(lab: &Lab, host: &str, archive: &Path) -> anyhow::Result<()> {
    let bytes =
        std::fs::read(archive).with_context(|| format!("cannot read {}", archive.display()))?;
    trial::must_succeed(lab.exec_with_input(host, ADD_PACKAGES, &bytes, COMMAND_LIMIT)?).map(drop)
}
