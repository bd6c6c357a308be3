//! The cluster on which `quorate dev` tries a site. It has one node, a container with Debian, for
//! each host of the site.
//!
//! The session calls [`Cluster::deploy`] for each save that has passed the check. That fetches the
//! site's `packages`, adds and removes `hosts`, and then stores the deploy. The session also calls
//! [`Cluster::catch_up`] whenever there is news, to do the work that had to wait for a host.
//!
//! Every command runs inside a node. A host is *connected* if a deploy can be stored through it,
//! and the *seed* is the connected host on which a command for the whole cluster runs.

mod hosts;
mod packages;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use anyhow::{Context as _, anyhow};
use lab::{Debian, Lab, Machines, quoted};
use quorate_protocol::status::Status as AgentStatus;
use serde_json::Value;

use self::hosts::Host;
use self::packages::Packages;
use super::inbox::Inbox;
use super::ports::Forwarder;
use super::report::{self, Deploy, Status, Statuses};
use super::screen::Screen;
use super::site::{Plan, Site};
use crate::trial::{self, COMMAND_LIMIT, DEPLOY};

/// The running nodes. Dropping the cluster removes them.
pub(super) struct Cluster {
    /// Creates the nodes, and runs commands in them.
    lab: Arc<Lab>,
    /// Holds the latest status of each host.
    inbox: Arc<Inbox>,
    /// Forwards the ports of the nodes to this machine.
    forwarder: Forwarder,
    /// The hosts that have joined, by name.
    hosts: BTreeMap<String, Host>,
    /// The labels of each removed host. The cluster bars its name until the removal is undone.
    barred: BTreeMap<String, BTreeMap<String, String>>,
    packages: Packages,
    /// The kinds of resources that cannot run in a container. The agents only check them.
    untested_kinds: Vec<String>,
}

/// Why a save was not deployed.
pub(super) enum DeployError {
    /// The site has a mistake, so only another save can help. Holds the message for the user.
    Mistake(String),
    /// The cluster has failed. The same save may succeed when other hosts are connected.
    Cluster(anyhow::Error),
}

impl From<anyhow::Error> for DeployError {
    fn from(error: anyhow::Error) -> Self {
        DeployError::Cluster(error)
    }
}

impl Cluster {
    /// Starts a node for each of the `machines`, and forms a cluster of them.
    pub(super) fn start(
        name: String,
        machines: Machines,
        plan: &Plan,
        agent: &Path,
        inbox: Arc<Inbox>,
        forwarder: Forwarder,
        screen: &mut Screen,
    ) -> anyhow::Result<Cluster> {
        let host_names = machines.names.clone();
        screen.begin(&format!("Starting {}", host_names.join(", ")));

        // The image has only the default packages. So all sites share it, and a misspelt package
        // cannot prevent the start.
        let image = Debian::default();
        let lab = Lab::of_servers(name, machines, agent.to_owned(), &image, screen.ui)?;

        let mut cluster = Cluster {
            lab: Arc::new(lab),
            inbox,
            forwarder,
            hosts: BTreeMap::new(),
            barred: BTreeMap::new(),
            packages: Packages::of_image(&image),
            untested_kinds: plan.untested_kinds.clone(),
        };
        cluster.form(&host_names, screen)?;

        // The buttons of the dashboard may act on the nodes only after the cluster has formed.
        screen.lab.get_or_init(|| cluster.lab.clone());
        Ok(cluster)
    }

    /// Provides what the site needs, and stores it. Does not wait until the hosts have applied it.
    pub(super) fn deploy(
        &mut self,
        site: &Site,
        screen: &mut Screen,
    ) -> Result<Deploy, DeployError> {
        // Packages come first, because a new host receives them before it joins.
        self.packages.download_missing(&site.plan, screen).map_err(DeployError::Mistake)?;
        self.provide_hosts(&site.plan, screen)?;

        // Another seed would find the same mistake, so only a failure of the cluster is retried.
        self.try_each_seed(None, |cluster, seed| match cluster.store_deploy(seed, site) {
            Ok(deploy) => Ok(Ok(deploy)),
            Err(mistake @ DeployError::Mistake(_)) => Ok(Err(mistake)),
            Err(DeployError::Cluster(error)) => Err(error),
        })?
    }

    /// Runs `quorate deploy` on `seed`.
    fn store_deploy(&mut self, seed: &str, site: &Site) -> Result<Deploy, DeployError> {
        // The hosts apply the deploy as soon as it is stored, so they need its packages now.
        for host in self.connected_hosts() {
            self.send_missing_packages(&host)?;
        }

        // The nodes hold no data of value. So destructive changes need no confirmation, and
        // neither does the new key of a rebuilt host.
        let host_names: Vec<&str> = self.hosts.keys().map(String::as_str).collect();
        let hosts = quoted(&host_names.join(","));
        let script = format!(
            "{DEPLOY} --wait 0 --confirm all --again --return-after 0 --accept-new-key {hosts} \
             --json site/"
        );
        let output = trial::unpack_and_run(&self.lab, seed, &site.archive, &script)?;
        let DeployOutput { result, notes } = DeployOutput::parse(output.lines);

        if let Some(id) = result["deploy"].as_u64() {
            return Ok(Deploy::new(id, [site.plan.warnings.clone(), notes].concat()));
        }

        if result["mistakes"].is_array() {
            // Some mistakes show only with real facts and exports. The JSON lacks the excerpts
            // from the site's files, so a dry run prints the mistakes again as text.
            let script = format!("{DEPLOY} --dry-run site/");
            let dry_run = self.lab.exec(seed, &script, COMMAND_LIMIT)?;
            return Err(DeployError::Mistake(dry_run.lines.join("\n")));
        }

        Err(DeployError::Cluster(anyhow!("cannot deploy from {seed}\n{}", notes.join("\n"))))
    }

    /// Does the pending work of each host whose agent answers. A failure is only a warning, because
    /// the next status causes another attempt.
    pub(super) fn catch_up(&mut self, deploy: &mut Deploy, statuses: &Statuses, screen: &Screen) {
        for (host, status) in statuses {
            let Some(status) = status else { continue };
            if let Err(error) = self.catch_up_host(host, status, deploy) {
                screen.line("warning", &format!("{host}: {error:#}"));
            }
        }
    }

    fn catch_up_host(
        &mut self,
        host: &str,
        status: &Status,
        deploy: &mut Deploy,
    ) -> anyhow::Result<()> {
        // A host that was down has missed the names of new hosts, and new packages. Its resources
        // may have failed without them.
        let lacked_names = self.send_missing_names(host)?;
        let lacked_packages = self.send_missing_packages(host)?;
        if lacked_names || lacked_packages {
            trial::sh(&self.lab, host, "quorate retry")?;
        }

        // An agent holds some undos until they are confirmed, such as those of a renamed site.
        if status.holds_undos_of(deploy.id) {
            trial::sh(&self.lab, host, "quorate undo --apply")?;
            deploy.had_held_undos = true;
        }

        // A resource that failed before this save may not run again for minutes.
        if status.runs(deploy.id) && deploy.retries.is_due(host) {
            trial::sh(&self.lab, host, "quorate retry")?;
            let status_after = self.query_status(host)?;
            deploy.retries.note_start(host, &status.agent, &status_after);
        }
        Ok(())
    }

    /// Asks an agent directly, because the statuses in the inbox arrive late.
    fn query_status(&self, host: &str) -> anyhow::Result<AgentStatus> {
        // Ignore the exit code, which says only whether the host is healthy.
        let output = self.lab.exec(host, "quorate status --json 2>/dev/null", COMMAND_LIMIT)?;
        let document = serde_json::from_str(&output.lines.concat()).context("no agent answers")?;
        Ok(AgentStatus::from_json(&document))
    }

    /// Returns whether the host lacked any packages.
    fn send_missing_packages(&mut self, name: &str) -> anyhow::Result<bool> {
        let host = self.hosts.get_mut(name).context("the host has not joined")?;
        let missing = &self.packages.archives[host.archive_count..];
        for archive in missing {
            packages::send_archive(&self.lab, name, archive)?;
            host.archive_count += 1;
        }
        Ok(!missing.is_empty())
    }

    /// Calls `work` with one connected host after the other, until it succeeds. The first choice
    /// can fail, because the user may have killed it or cut it off a moment ago. Never uses the
    /// host `except`. If all attempts fail, returns the last error.
    fn try_each_seed<T>(
        &mut self,
        except: Option<&str>,
        mut work: impl FnMut(&mut Cluster, &str) -> anyhow::Result<T>,
    ) -> anyhow::Result<T> {
        let mut tried: Vec<String> = Vec::new();
        let mut last_error =
            anyhow!("the cluster has no quorum; start or heal hosts in the dashboard");

        loop {
            // List the hosts again each time, because they may have changed during an attempt.
            let is_candidate =
                |host: &String| Some(host.as_str()) != except && !tried.contains(host);
            let Some(seed) = self.connected_hosts().into_iter().find(is_candidate) else {
                return Err(last_error);
            };

            match work(self, &seed) {
                Ok(value) => return Ok(value),
                Err(error) => last_error = error,
            }
            tried.push(seed);
        }
    }

    fn connected_hosts(&self) -> Vec<String> {
        report::connected(&self.inbox.statuses())
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        // After a signal, the signal handler removes the nodes and exits.
        lab::wait_if_ending();

        // Background tasks share the lab for ever, so its own `Drop` would never remove the nodes.
        if let Err(error) = self.lab.remove() {
            eprintln!("cluster {} was not removed: {error:#}", self.lab.name());
        }
    }
}

/// The output of `quorate deploy --json`, in which standard output and standard error are mixed.
struct DeployOutput {
    /// The JSON object that describes the result, or `Null` if there is none.
    result: Value,
    /// All other lines, such as warnings and errors.
    notes: Vec<String>,
}

impl DeployOutput {
    fn parse(lines: Vec<String>) -> DeployOutput {
        let mut result = Value::Null;
        let mut notes = Vec::new();
        for line in lines {
            match serde_json::from_str(&line) {
                Ok(document @ Value::Object(_)) => result = document,
                _ => notes.push(line),
            }
        }
        DeployOutput { result, notes }
    }
}
