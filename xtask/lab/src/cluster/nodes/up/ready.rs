//! Waits until a cluster reaches a [`Goal`], such as "every node is healthy". If it does not, the
//! error shows the logs that may explain why.
//!
//! The toolkit cannot wait on an agent's socket, which is inside the node, so it polls. A *round*
//! is one set of queries. Each query runs a command in a node, and takes about 65 ms on an idle
//! machine.

use std::time::{Duration, Instant};

use futures_util::FutureExt;

use crate::cluster::find;
use crate::cluster::inside::logs;
use crate::cluster::nodes::wait::{Deadline, Wait};
use crate::cluster::plan::{Listed, labels, names};
use crate::cluster::status::{Goal, View, look};
use crate::engine::Engine;
use crate::interrupt::Stop;
use crate::paths::Exit;
use crate::ui::Ui;

/// The time between two rounds on an idle machine. See [`pause_after`] for a busy machine.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// While the cluster forms, all nodes are queried this often, to show the progress.
const FULL_POLL_INTERVAL: Duration = Duration::from_secs(5);
/// An error message shows this many lines from the end of a node's log.
const LOG_LINES_MAX: usize = 12;

/// Polls the nodes of one cluster. A stop request interrupts each wait.
pub(super) struct Readiness<'a> {
    engine: &'a Engine,
    cluster: &'a str,
    stop: &'a Stop,
    /// Whether the nodes are kept after a failure. The error message tells the user.
    keeps_nodes: bool,
}

impl<'a> Readiness<'a> {
    pub(super) fn new(
        engine: &'a Engine,
        cluster: &'a str,
        stop: &'a Stop,
        keeps_nodes: bool,
    ) -> Self {
        Readiness { engine, cluster, stop, keeps_nodes }
    }

    /// Waits until the cluster reaches `goal`, and returns its status at that moment. The hosts in
    /// `ignored` do not count, because their agents have not been started yet.
    pub(super) async fn wait_for(
        &self,
        goal: &Goal,
        ignored: &[String],
        wait: Wait,
        ui: &Ui,
    ) -> anyhow::Result<View> {
        let start = Instant::now();
        let spinner = ui.phase("quorum", 0);
        let mut deadline = Deadline::new(wait);
        let mut time_left = wait.limit();

        loop {
            // Querying a single node takes less processor time from a cluster that is forming.
            if *goal == Goal::All {
                self.wait_for_newest_node(ignored, time_left.min(FULL_POLL_INTERVAL)).await?;
            }

            let round_start = Instant::now();
            let view = self.stop.race(self.query_all_nodes(ignored)).await?;
            let mut missing = view.lacks(goal);
            if missing.is_none() && *goal == Goal::All {
                let facts = look::missing_facts(self.engine, &view);
                missing = self.stop.race(facts.map(anyhow::Ok)).await?;
            }
            let Some(missing) = missing else {
                drop(spinner);
                if let Some(leader) = view.leader() {
                    let seconds = start.elapsed().as_secs_f64();
                    let seats = view.seats();
                    ui.line("quorum", &format!("{seats}, leader {leader}  {seconds:.1} s"));
                }
                return Ok(view);
            };
            spinner.say(&missing);

            // Waiting cannot help once a node that the goal needs has exited.
            let is_hopeless =
                view.nodes.iter().any(|node| node.ended.is_some() && goal.needs(&node.node));
            time_left = deadline.left(start.elapsed(), round_start.elapsed(), view.progress());
            if is_hopeless || time_left.is_zero() {
                drop(spinner);
                return Err(self.not_ready_error(&view, &missing, start.elapsed()).await);
            }

            let pause = pause_after(round_start.elapsed()).min(time_left);
            self.stop.race(tokio::time::sleep(pause).map(anyhow::Ok)).await?;
        }
    }

    /// Queries only the newest node, until it reports a complete cluster or `limit` has passed.
    pub(super) async fn wait_for_newest_node(
        &self,
        ignored: &[String],
        limit: Duration,
    ) -> anyhow::Result<()> {
        let poll = async {
            let start = Instant::now();
            while start.elapsed() < limit {
                let round_start = Instant::now();
                let ours = self.list(ignored).await?;
                if !look::is_forming(self.engine, self.cluster, &ours).await {
                    break;
                }
                tokio::time::sleep(pause_after(round_start.elapsed())).await;
            }
            Ok(())
        };
        self.stop.race(poll).await
    }

    async fn query_all_nodes(&self, ignored: &[String]) -> anyhow::Result<View> {
        let ours = self.list(ignored).await?;
        Ok(look::view(self.engine, self.cluster, &ours).await)
    }

    /// Lists the objects of the cluster, without the nodes of the `ignored` hosts.
    async fn list(&self, ignored: &[String]) -> anyhow::Result<Listed> {
        let mut ours = find::cluster(self.engine, self.cluster).await?;
        ours.containers.retain(|container| {
            let host = labels::get(&container.labels, labels::NODE);
            !ignored.iter().any(|name| name == host)
        });
        Ok(ours)
    }

    /// Says what is `missing` and what happens to the nodes, followed by the ends of their logs.
    async fn not_ready_error(&self, view: &View, missing: &str, waited: Duration) -> anyhow::Error {
        let mut text = format!("not ready after {} s: {missing}.", waited.as_secs());

        let suspects = view.suspects();
        if !suspects.is_empty() {
            let names: Vec<&str> = suspects.iter().map(|node| node.node.as_str()).collect();
            text.push_str(&format!(" The last log lines of {} follow.", names.join(" and ")));
        }

        if self.keeps_nodes {
            text.push_str(&format!(
                " The nodes that have started an agent were kept; remove them with \
                 cargo xtask cluster{} down.",
                names::flag(self.cluster)
            ));
        } else {
            text.push_str(
                " This command removes everything that it created, unless you pass \
                 --keep-on-failure.",
            );
        }

        for node in suspects {
            let lines = logs::all(self.engine, &node.id).await.unwrap_or_default();
            for line in &lines[lines.len().saturating_sub(LOG_LINES_MAX)..] {
                text.push_str(&format!("\n{} | {}", node.node, line.text));
            }
        }
        Exit::error(Exit::TIMED_OUT, text)
    }
}

/// Returns how long to wait after a round of queries. Slow answers usually mean that the machine is
/// busy, and more queries would take processor time from the nodes. So the pause is at least as
/// long as the round.
fn pause_after(round: Duration) -> Duration {
    POLL_INTERVAL.saturating_sub(round).max(round)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slow_answers_make_queries_less_frequent() {
        for (round, pause) in [(65, 135), (100, 100), (500, 500), (3000, 3000)] {
            assert_eq!(pause_after(Duration::from_millis(round)), Duration::from_millis(pause));
        }
    }
}
