//! Restarts all agents one at a time, for `cluster roll` and `cluster authority change`. A restart
//! is no job: it also reaches the hosts that run their own graph file.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use super::link::Link;
use super::turn::Turn;
use super::wait::{Look, until_open};
use crate::connection::Connected;
use crate::known::silent;
use crate::recipient::Recipient;
use crate::{CommandError, lock};
use quorate_cluster::report::Report;
use quorate_cluster::requests::Request;
use quorate_cluster::requests::roll::{self, NextRestart};
use quorate_cluster::runtime::requests::expel;
use quorate_cluster::runtime::store_access;

/// How often to poll the cluster. Polling is needed because there is no event that signals when the
/// members are healthy and in sync with the leader.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// A restart on its way over the agents.
pub struct Restart<'a> {
    pub recipient: &'a Recipient,
    /// Gets each line about the progress.
    pub tell: &'a dyn Fn(&str),
    /// How long the cluster must have been healthy before each restart.
    pub pause: Duration,
    /// How long to wait for one host.
    pub timeout: Duration,
    /// Whether a cluster of one or two voters may stop for a while.
    pub allow_gap: bool,
}

impl Restart<'_> {
    /// Returns the host names in the order of the restarts. Blocks its thread meanwhile.
    pub async fn run(&self, connected: &Connected) -> Result<Vec<String>, CommandError> {
        let store = store_access::connect(connected.with_all_voters().await?);
        let link = Link { store, ssh: BTreeMap::new() };
        let turn = Turn::take(&link, &connected.by, self.timeout).await?;
        let first = self.recipient.report().await?;
        roll::may_begin(&first, self.allow_gap).map_err(CommandError::refused)?;

        let before = self.chosen(connected, &first).await?;
        let done = self.restart_each(&turn, &before).await;
        lock::release().await;
        done
    }

    /// Returns the hosts that [`Restart::run`] would restart now, in their order.
    pub async fn order(&self, connected: &Connected) -> Result<Vec<String>, CommandError> {
        let report = self.recipient.report().await?;
        let chosen = self.chosen(connected, &report).await?;
        let mut order = roll::order_of(&report);
        order.retain(|host| chosen.contains_key(host));
        Ok(order)
    }

    /// Returns the hosts to restart, each with the start time of its agent.
    async fn chosen(
        &self,
        connected: &Connected,
        report: &Report,
    ) -> Result<BTreeMap<String, u64>, CommandError> {
        let mut chosen = roll::before(report);
        // An expelled host may still be connected, but could not come back from a restart.
        for host in expel::expelled(&*connected.store).await.map_err(silent)? {
            if chosen.remove(&host).is_some() {
                (self.tell)(&format!("leaving out {host}, which was removed"));
            }
        }
        Ok(chosen)
    }

    async fn restart_each(
        &self,
        turn: &Turn<'_>,
        before: &BTreeMap<String, u64>,
    ) -> Result<Vec<String>, CommandError> {
        let mut done = Vec::new();
        let mut told = String::new();
        while let Some(host) = self.next_host(before, &done, &mut told).await? {
            turn.confirm().await?;
            (self.tell)(&format!("restarting {host}"));
            self.recipient.cluster(Request::Restart { host: host.clone() }).await?;
            done.push(host);
        }
        Ok(done)
    }

    /// Waits until another host may restart. `told` is the last reason that the user has seen.
    async fn next_host(
        &self,
        before: &BTreeMap<String, u64>,
        done: &[String],
        told: &mut String,
    ) -> Result<Option<String>, CommandError> {
        let start = Instant::now();
        let again = async |why: String| {
            if start.elapsed() >= self.timeout {
                let (seconds, done) = (self.timeout.as_secs(), done.join(", "));
                let why = format!("no progress for {seconds} s: {why}; restarted so far: {done}");
                return Err(CommandError::late(why));
            }
            if why != *told {
                (self.tell)(&why);
                *told = why;
            }
            // This thread is the roll's own. A timer would panic once Ctrl-C has ended the runtime.
            std::thread::sleep(CHECK_INTERVAL);
            Ok(())
        };
        until_open(async |calm| Ok(self.look(before, done.last(), calm).await), again).await
    }

    async fn look(
        &self,
        before: &BTreeMap<String, u64>,
        last: Option<&String>,
        calm: Duration,
    ) -> Look<Option<String>> {
        let report = match (self.recipient.report().await, self.recipient) {
            (Ok(report), _) => report,
            (Err(_), Recipient::Agent(_)) => {
                return Look::Unhealthy("the agent of this host has not restarted yet".into());
            }
            (Err(error), _) => return Look::Unhealthy(error.sentence),
        };
        let is_well = roll::well(&report, self.allow_gap).is_ok();
        let is_calm = is_well && calm >= self.pause;
        let why = match roll::next(&report, before, is_calm, self.allow_gap) {
            NextRestart::Done => return Look::Open(None),
            NextRestart::Restart(host) if last != Some(&host) => return Look::Open(Some(host)),
            NextRestart::Restart(host) => format!("{host} has not stopped yet"),
            NextRestart::Wait(why) => why,
        };
        if is_well { Look::Healthy(why) } else { Look::Unhealthy(why) }
    }
}
