//! Creates or starts one node for `cluster up`, after the network exists.
//!
//! A new node joins the cluster through its *seeds*, the addresses of other nodes. A node without
//! seeds creates a cluster, unless its state volume shows that it is a member already.

use std::time::{Duration, Instant};

use super::Startup;
use super::created::Object;
use crate::cluster::inside::{command, logs};
use crate::cluster::lock;
use crate::cluster::network::{exchange, partition, unplug};
use crate::cluster::nodes::{graph_source, hosts, token};
use crate::cluster::plan::addresses::Place;
use crate::cluster::plan::objects::Agent;
use crate::cluster::plan::{Listed, Step, names};
use crate::cluster::status::look;
use crate::engine::{ContainerSpec, Power, State, Trouble};
use crate::paths::Exit;
use crate::surroundings::Hint;

/// How often a node is asked whether the name of a lost node is free again.
const NAME_POLL_INTERVAL: Duration = Duration::from_secs(1);

impl Startup<'_> {
    /// Runs a step that concerns one node, and ignores the other steps.
    pub(super) async fn run_step(&self, step: &Step, place: &Place) -> anyhow::Result<()> {
        self.fail_if_interrupted()?;
        match *step {
            Step::Make(number) => self.create_node(number, place).await,
            Step::Start(number) => self.start_stopped_node(number).await,
            Step::Unpause(number) => {
                Ok(self.engine.power(&self.container_id(number), Power::Unpause).await?)
            }
            Step::Network | Step::Marker => Ok(()),
        }
    }

    async fn start_stopped_node(&self, number: u8) -> anyhow::Result<()> {
        let cluster = &self.wanted.cluster;
        let host = [names::node(number)];
        unplug::startable(self.engine, cluster, &host).await?;
        self.engine.power(&self.container_id(number), Power::Start).await?;

        // A restart resets the node's address, and removes its network faults.
        exchange::addresses(self.engine, cluster, &host).await?;
        partition::again(self.engine, cluster, &host).await
    }

    /// The ID of the container that this node had before the first step.
    fn container_id(&self, number: u8) -> String {
        let name = names::node(number);
        let found = self.existing.nodes().into_iter().find(|(node, _)| *node == name);
        found.map(|(_, container)| container.id.clone()).unwrap_or_default()
    }

    fn has_old_data(&self, number: u8) -> bool {
        let (nodes_with_data, _) = self.existing.stored();
        self.wanted.persist && nodes_with_data.contains(&names::node(number))
    }

    fn seeds(&self, number: u8, place: &Place) -> Vec<String> {
        // A node that is recreated with its old data is still a member, so it needs no seeds.
        if self.has_old_data(number) {
            return Vec::new();
        }
        choose_seeds(number, place, &self.steps, &self.existing)
    }

    /// Whether this step creates a node whose agent starts only when it gets a join token.
    pub(super) fn needs_token(&self, step: &Step, place: &Place) -> bool {
        let Step::Make(number) = *step else { return false };
        self.wanted.agent.has_tls() && !self.seeds(number, place).is_empty()
    }

    async fn create_node(&self, number: u8, place: &Place) -> anyhow::Result<()> {
        let host = names::node(number);

        let has_old_data = self.has_old_data(number);
        let seeds = self.seeds(number, place);

        // A node is lost if another program has removed it. The cluster may not have noticed yet.
        let is_lost = !has_old_data && self.existing.intended_nodes().contains(&number);
        if is_lost && self.options.wait.is_some() {
            self.stop.race(self.wait_until_name_is_free(&host)).await?;
        }

        let spec = self.wanted.node(number, place, &seeds, &self.owner, lock::now());
        if self.wanted.persist && !has_old_data {
            self.create_state_volume(number, place).await?;
        }
        let id = self.create_container(&spec).await?;
        self.upload_files(&id, &spec, number, place).await?;
        self.start_new_container(&id, &spec, number, place).await?;

        // Recorded network faults also apply to the new node.
        partition::again(self.engine, &self.wanted.cluster, &[host]).await
    }

    /// Waits until the cluster has noticed that the agent of a lost node is gone. Until then, it
    /// would reject a new agent with that name.
    async fn wait_until_name_is_free(&self, host: &str) -> anyhow::Result<()> {
        let nodes = self.existing.nodes();
        let running = nodes.iter().find(|(_, container)| container.state == State::Running);
        let Some((_, witness)) = running else { return Ok(()) };

        let start = Instant::now();
        while start.elapsed() < self.engine.step_limit() {
            let states = look::host_states(self.engine, &witness.id).await;
            if states.get(host).is_none_or(|state| state == "offline") {
                break;
            }
            tokio::time::sleep(NAME_POLL_INTERVAL).await;
        }
        Ok(())
    }

    async fn create_state_volume(&self, number: u8, place: &Place) -> anyhow::Result<()> {
        let (name, labels) = self.wanted.state(number, place, &self.owner, lock::now());
        self.engine.create_volume(&name, &labels).await?;
        self.created.remember(Object::Volume(name));
        Ok(())
    }

    /// Creates a container without starting it, and returns its ID.
    async fn create_container(&self, spec: &ContainerSpec) -> anyhow::Result<String> {
        match self.engine.create_container(spec).await {
            Ok(id) => {
                self.created.remember(Object::Container(id.clone()));
                Ok(id)
            }
            // The name is taken. Each user has a separate lock for the cluster, so another user
            // may be running `up` with the same cluster name.
            Err(failure) if failure.trouble == Trouble::Conflict => {
                let text = format!(
                    "container {} was created by another program in the meantime. Wait, or use \
                     another --name.",
                    spec.name
                );
                Err(Exit::error(Exit::CONFLICT, text))
            }
            Err(failure) => Err(failure.into()),
        }
    }

    /// Copies the files into a container that it needs for its first start.
    async fn upload_files(
        &self,
        id: &str,
        spec: &ContainerSpec,
        number: u8,
        place: &Place,
    ) -> anyhow::Result<()> {
        if let Some(machines) = &self.wanted.machines {
            hosts::create(self.engine, id, spec, &machines.hosts_file(place)).await?;
        }

        // The engine starts a process for each upload, so the other files share one.
        let mut files = Vec::new();
        if self.wanted.agent == Agent::Switchable {
            files.extend(graph_source::first_files(self.engine, &self.existing).await?);
        }
        files.extend(self.options.files.get(&spec.host).into_iter().flatten().cloned());
        if self.needs_token(&Step::Make(number), place) {
            files.extend(token::files_to_await());
        }
        if !files.is_empty() {
            self.engine.upload(id, "/", &files).await?;
        }
        Ok(())
    }

    async fn start_new_container(
        &self,
        id: &str,
        spec: &ContainerSpec,
        number: u8,
        place: &Place,
    ) -> anyhow::Result<()> {
        self.fail_if_interrupted()?;
        if let Err(failure) = self.engine.power(id, Power::Start).await {
            let text = format!("{} does not start: {failure}", spec.host);
            return Err(Exit::error(Exit::FAILED, text));
        }

        // At each start, the engine gives the node an address and an `/etc/hosts`. Replace them if
        // the node has its own.
        if place.chosen.is_some() {
            exchange::addresses(self.engine, &self.wanted.cluster, &[names::node(number)]).await?;
        }
        if hosts::needs_parking(&spec.labels) {
            hosts::restore(self.engine, id).await?;
        }

        if let Some(wait) = self.options.wait
            && spec.systemd
        {
            self.stop.race(self.wait_for_systemd(id, &spec.host, wait.limit())).await?;
        }
        Ok(())
    }

    /// Waits until systemd in a node can start services. The error includes the node's log.
    async fn wait_for_systemd(&self, id: &str, host: &str, limit: Duration) -> anyhow::Result<()> {
        // Nothing tells a process outside the node that systemd has opened its socket.
        let script =
            "until systemctl is-active --quiet basic.target 2>/dev/null; do sleep 0.1; done";
        let result = command::shell(self.engine, id, script, limit).await;
        if result.is_ok_and(|output| output.exit == 0) {
            return Ok(());
        }

        let mut text = format!("systemd does not start in {host}; run {}", Hint::Doctor);
        for line in logs::all(self.engine, id).await.unwrap_or_default() {
            text.push_str(&format!("\n{host} | {}", line.text));
        }
        Err(Exit::error(Exit::FAILED, text))
    }
}

/// The seeds of a new node: the addresses of all existing nodes. If no node exists yet, the first
/// new node gets no seeds and creates the cluster. The other new nodes then use that first node as
/// their seed.
fn choose_seeds(number: u8, place: &Place, steps: &[Step], existing: &Listed) -> Vec<String> {
    let existing_addresses: Vec<String> = (existing.nodes().iter())
        .filter_map(|(node, _)| names::number(node))
        .filter(|other| !steps.contains(&Step::Make(*other)))
        .map(|other| place.address(other))
        .collect();
    if !existing_addresses.is_empty() {
        return existing_addresses;
    }

    match steps.iter().find(|step| matches!(step, Step::Make(_))) {
        Some(&Step::Make(first)) if first != number => vec![place.address(first)],
        _ => Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::plan::objects::tests::{PLACE, owner, wanted};
    use crate::engine::Container;

    #[test]
    fn only_the_first_new_node_creates_a_cluster() {
        let node = |n: u8| {
            let spec = wanted(3).node(n, &PLACE, &[], &owner(), 0);
            Container {
                id: spec.name.clone(),
                name: spec.name,
                image: spec.image,
                labels: spec.labels,
                state: State::Running,
                created: 0,
            }
        };
        let none = Listed::default();
        let all = [Step::Network, Step::Make(1), Step::Make(2), Step::Make(3)];
        assert_eq!(choose_seeds(1, &PLACE, &all, &none), Vec::<String>::new());
        assert_eq!(choose_seeds(3, &PLACE, &all, &none), ["10.91.12.11"]);
        let two = Listed { containers: vec![node(2), node(3)], ..Listed::default() };
        let first = [Step::Make(1)];
        assert_eq!(choose_seeds(1, &PLACE, &first, &two), ["10.91.12.12", "10.91.12.13"]);
    }
}
