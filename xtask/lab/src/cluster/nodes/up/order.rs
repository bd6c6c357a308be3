//! The order in which the nodes of `cluster up` start and join.
//!
//! The hosts that join first become voters. So the agents of the spares start only when the
//! intended voters have formed the cluster. With TLS, a new node's agent waits for its join token,
//! and so its container can start earlier, while the processors would be idle.

use std::sync::{MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::future::try_join_all;
use futures_util::{FutureExt, StreamExt};

use super::Startup;
use crate::cluster::find;
use crate::cluster::nodes::token;
use crate::cluster::plan::addresses::Place;
use crate::cluster::plan::{Listed, Step, names};
use crate::cluster::status::Goal;
use crate::engine::Container;
use crate::ui::{Phase, Ui};

/// How many spares join at once. With more, their requests time out, and the retries keep the
/// machine too busy for any of them.
const JOINS_PER_PROCESSOR: usize = 2;
/// The next wave of spares starts after this time, even if the previous one has not joined.
const WAVE_WAIT_MAX: Duration = Duration::from_secs(20);

impl Startup<'_> {
    /// Starts the intended voters, and then the intended spares.
    pub(super) async fn start_nodes(&self, place: &Place, progress: Phase) -> anyhow::Result<()> {
        let is_spare = |step: &&Step| step.number().is_some_and(|node| node > self.wanted.voters);
        let (spares, voters): (Vec<&Step>, Vec<&Step>) = self.steps.iter().partition(is_spare);
        let mut waiting_spares = spares.clone();
        waiting_spares.retain(|step| self.needs_token(step, place));

        let creates_voters = voters.iter().any(|step| matches!(step, Step::Make(_)));
        let is_forming = creates_voters && self.options.goal == Goal::All;
        let pacing = self.options.wait.filter(|_| is_forming && !spares.is_empty());

        self.run_steps(&voters, place, &progress).await?;
        let formation = async {
            let token = self.admit_voters(&voters, place).await?;
            if let Some(wait) = pacing {
                let silent = Ui::new(true, true);
                let ignored = hosts_of(&waiting_spares);
                self.readiness.wait_for(&Goal::All, &ignored, wait, &silent).await?;
            }
            anyhow::Ok(token)
        };
        // Both must finish even after an error, so that the rollback knows every new object.
        let (started, token) =
            tokio::join!(self.run_steps(&waiting_spares, place, &progress), formation);
        started?;
        let token = token?;

        let processors = std::thread::available_parallelism().map_or(1, usize::from);
        let wave_size =
            if pacing.is_some() { JOINS_PER_PROCESSOR * processors } else { usize::MAX };
        for (index, wave) in spares.chunks(wave_size).enumerate() {
            if let Some(wait) = pacing
                && index > 0
            {
                let limit = wait.limit().min(WAVE_WAIT_MAX);
                self.readiness.wait_for_newest_node(&hosts_of(&waiting_spares), limit).await?;
            }
            let (waiting, others): (Vec<&Step>, Vec<&Step>) =
                wave.iter().partition(|step| waiting_spares.contains(step));
            self.run_steps(&others, place, &progress).await?;
            if let Some(token) = &token {
                let ours = find::cluster(self.engine, &self.wanted.cluster).await?;
                self.hand_out(token, &waiting, &ours).await?;
            }
            waiting_spares.retain(|step| !wave.contains(step));
        }
        Ok(())
    }

    /// Lets the new voters join. Returns the join token, if any new node needs one.
    async fn admit_voters(
        &self,
        voters: &[&Step],
        place: &Place,
    ) -> anyhow::Result<Option<String>> {
        if !self.wanted.agent.has_tls() {
            return Ok(None);
        }
        let ours = find::cluster(self.engine, &self.wanted.cluster).await?;
        let mut joining = Vec::from_iter(&self.steps);
        joining.retain(|step| self.needs_token(step, place));
        let joining_hosts = hosts_of(&joining);
        let mut seeds = Vec::new();
        for (host, container) in ours.nodes() {
            if !joining_hosts.contains(&host) {
                seeds.push(container);
            }
        }

        let mut join_token = None;
        if !joining.is_empty() {
            let creation = token::create(self.engine, &seeds, self.wanted.nodes.max(1));
            let token = self.stop.race(creation).await?;
            joining.retain(|step| voters.contains(step));
            self.hand_out(&token, &joining, &ours).await?;
            join_token = Some(token);
        }
        if let Some(first_node) = seeds.first() {
            self.decline_authentication_if_new(first_node).await?;
        }
        Ok(join_token)
    }

    /// Gives the join token to the nodes of these steps, whose agents then start.
    async fn hand_out(&self, token: &str, steps: &[&Step], ours: &Listed) -> anyhow::Result<()> {
        let hosts = hosts_of(steps);
        let mut nodes = ours.nodes();
        nodes.retain(|(host, _)| hosts.contains(host));
        let handovers = nodes.into_iter().map(async |(host, node)| {
            token::hand_over(self.engine, node, token).await?;
            self.admitted_hosts().push(host);
            anyhow::Ok(())
        });
        self.stop.race(try_join_all(handovers)).await.map(drop)
    }

    fn admitted_hosts(&self) -> MutexGuard<'_, Vec<String>> {
        self.admitted.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Removes the nodes that still wait for their token, because no later command would hand it
    /// out. Their agents have never run, and the next `up` creates them again.
    pub(super) async fn remove_waiting_nodes(&self, place: &Place) -> anyhow::Result<()> {
        let cluster = &self.wanted.cluster;
        let mut joining = Vec::from_iter(&self.steps);
        joining.retain(|step| self.needs_token(step, place));
        let mut waiting = hosts_of(&joining);
        waiting.retain(|host| !self.admitted_hosts().contains(host));

        for host in waiting {
            self.engine.remove_container(&names::container(cluster, &host)).await?;
            if self.wanted.persist {
                self.engine.remove_volume(&names::state(cluster, &host)).await?;
            }
        }
        Ok(())
    }

    /// Runs these steps in parallel, and returns the first error. It waits for the other steps even
    /// after an error, so that the rollback knows every object that was created.
    async fn run_steps(
        &self,
        steps: &[&Step],
        place: &Place,
        progress: &Phase,
    ) -> anyhow::Result<()> {
        let mut running = futures_util::stream::iter(steps)
            .map(|step| self.run_step(step, place).map(|result| (step.number(), result)))
            .buffer_unordered(self.options.parallel);

        let mut outcome = Ok(());
        while let Some((node_number, step_result)) = running.next().await {
            // The bar counts nodes, and some steps are about the whole cluster.
            if node_number.is_some() {
                progress.step();
            }
            if outcome.is_ok() {
                outcome = step_result;
            }
        }
        outcome
    }

    /// Turns authentication off in a new cluster, whose status would report a problem.
    async fn decline_authentication_if_new(&self, first_node: &Container) -> anyhow::Result<()> {
        let (nodes_with_data, _) = self.existing.stored();
        if self.existing.nodes().is_empty() && nodes_with_data.is_empty() {
            let decline = token::decline_authentication(self.engine, &first_node.id);
            self.stop.race(decline.map(anyhow::Ok)).await?;
        }
        Ok(())
    }
}

/// The host names of the nodes that these steps act on.
fn hosts_of(steps: &[&Step]) -> Vec<String> {
    steps.iter().filter_map(|step| step.number()).map(names::node).collect()
}
