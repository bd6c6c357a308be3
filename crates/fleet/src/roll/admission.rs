//! Checks that the cluster and the selected hosts can take a job, before the job starts on them.

use std::collections::BTreeMap;

use super::gate::Gate;
use super::state::{Row, Stage};
use super::{HostKeys, OnUnavailable, Roll};
use crate::CommandError;
use crate::known::Known;
use crate::progress::say;
use quorate_base::ident::{HostName, counted};
use quorate_cluster::report::Report;
use quorate_cluster::requests::roll;
use quorate_exchange::jobs::Task;

impl Roll<'_> {
    /// Checks that the cluster allows a roll, and that each host reached over ssh belongs to it.
    pub(super) async fn check_cluster(&self, gate: &Gate) -> Result<Report, CommandError> {
        let report = self.read_cluster_report().await?;
        roll::may_begin(&report, gate.allow_gap).map_err(CommandError::refused)?;

        let uuid = report.cluster.as_ref().map(|cluster| &cluster.uuid);
        for (name, host) in &self.link.ssh {
            if host.cluster.as_ref() != uuid {
                let why = format!("{name} is not in this cluster; check --cluster");
                return Err(CommandError::failed(why));
            }
        }
        self.link.refuse_copies().await?;
        Ok(report)
    }

    /// Checks that each remaining host can take the job, and returns the keys of those that can.
    pub(super) async fn admit_hosts(&mut self) -> Result<HostKeys, CommandError> {
        let hosts = self.state.hosts_in(Stage::NotStarted);
        let known = Known::read(&*self.link.store).await?;
        let published_keys = known.keys_of(&hosts, &self.link.store).await?;
        let mut pauses = self.find_obstructing_pauses(&known, &hosts).await;

        let mut keys = HostKeys::new();
        let mut unavailable = Vec::new();
        for host in hosts {
            let pause = pauses.remove(&host);
            // A job over ssh needs no key, and only a pause keeps it away.
            if self.link.ssh.contains_key(&host) {
                if let Some(why) = pause {
                    unavailable.push((host, why));
                }
            } else if let Some(why) = self.find_obstacle(&known, &host).or(pause) {
                unavailable.push((host, why));
            } else if let Some(key) = published_keys.get(&host, known.auth_since) {
                keys.insert(host, *key);
            } else {
                unavailable.push((host, "has no key yet".to_owned()));
            }
        }

        self.skip_or_refuse(unavailable)?;
        Ok(keys)
    }

    /// Deals with the hosts that cannot take the job. Each comes with its reason.
    fn skip_or_refuse(&mut self, unavailable: Vec<(HostName, String)>) -> Result<(), CommandError> {
        if !unavailable.is_empty() && self.on_unavailable == OnUnavailable::Refuse {
            for (host, why) in &unavailable {
                say(host, why);
            }
            let hosts = counted(unavailable.len(), "host");
            let next = "nothing was started; to leave such hosts out, pass --skip-unavailable";
            return Err(CommandError::failed(format!("{hosts} cannot take the job, so {next}")));
        }

        for (host, why) in unavailable {
            self.finish_host(host, Row::new(Stage::Skipped, format!("skipped: {why}")));
        }
        Ok(())
    }

    /// Why a host cannot take this job, apart from a pause.
    fn find_obstacle(&self, known: &Known, host: &HostName) -> Option<String> {
        if let Some(why) = known.job_obstacle(host) {
            return Some(why);
        }
        if known.hosts[host].is_behind() && !self.job.task.is_upgrade() {
            return Some("its agent is too old; run `quorate host upgrade` first".to_owned());
        }
        None
    }

    /// The hosts whose pause keeps the job away, each with a sentence for the user.
    async fn find_obstructing_pauses(
        &self,
        known: &Known,
        hosts: &[HostName],
    ) -> BTreeMap<HostName, String> {
        let mut pauses = BTreeMap::new();
        for (name, host) in known.among(hosts) {
            if let Some(pause) = host.status().and_then(|status| status.paused.as_ref())
                && !self.job.passes(pause)
            {
                let why = match &self.job.task {
                    Task::Command { .. } => {
                        format!("{pause}; to run the command anyway, pass --force")
                    }
                    _ => pause.to_string(),
                };
                pauses.insert(name, why);
            }
        }

        // Just after `quorate resume`, the report in the store can still show the pause. It counts
        // only if the host cannot be asked.
        let reachable: Vec<HostName> =
            pauses.keys().filter(|host| known.job_obstacle(host).is_none()).cloned().collect();
        for (host, status) in self.link.statuses(&reachable).await.unwrap_or_default() {
            if status.is_ok_and(|status| status.paused.is_none()) {
                pauses.remove(&host);
            }
        }
        pauses
    }
}
