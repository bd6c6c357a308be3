//! The agent's status and running graph as JSON. Within format version 1, keys may be added but are
//! never changed or removed.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use serde_json::{Value, json};
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout};

use super::socket::{Request, Topic};
use crate::agent::event_loop::Agent;
use crate::agent::exchange;
use crate::agent::exchange::StoreState;
use crate::agent::executor::disk_sync::DiskSync;
use crate::agent::settings::Input;
use crate::engine::{Timestamp, VertexView};
use crate::exchange::convergence;
use crate::exchange::requests::document;
use crate::exchange::requests::health::degrades;
use crate::graph::Origin;
use crate::ident::ResourceId;
use crate::kind::Outcome;
use crate::{picture, planner};

/// The time limit for reading all exports. After a timeout, the answer contains only the exports
/// that this host already knows.
const READ: Duration = Duration::from_secs(3);

/// Answers a client's request. For [`Topic::Exports`] and [`Topic::Collect`], all exports must
/// first be read from the store. A separate task does that and replies later.
///
/// Returns true if the caller must rebuild the graph. Only [`Topic::AcceptRule`] can cause a
/// rebuild. If too many exports disappear at once, a collect rule with `max_drop` keeps its
/// previous exports. An operator sends `AcceptRule` to let the rule drop the missing exports.
pub(in crate::agent) fn answer(agent: &mut Agent, request: Request) -> bool {
    let Request { topic, name, answer } = request;
    match topic {
        Topic::AcceptRule => {
            let held = name.is_some_and(|rule| agent.desired.planner.accept(&rule));
            reply(answer, json!({"v": 1, "doubted": held}).to_string());
            return held;
        }
        Topic::AcceptStore => {
            let doubted = agent.exchange.tasks.exports.borrow().doubt.is_some();
            agent.exchange.tasks.follower.accept.send_modify(|count| *count += 1);
            reply(answer, json!({"v": 1, "doubted": doubted}).to_string());
        }
        Topic::Exports | Topic::Collect => answer_with_all_exports(agent, topic, answer),
        Topic::Graph => reply(answer, agent.picture().to_string()),
        Topic::Metrics => reply(answer, agent.metrics()),
        Topic::Status => reply(answer, agent.status().to_string()),
    }
    false
}

fn answer_with_all_exports(agent: &Agent, topic: Topic, answer: oneshot::Sender<String>) {
    let (store, source) = (agent.store.clone(), Arc::clone(&agent.graph_file.source));
    let (me, grants) = (agent.exchange.me.clone(), Arc::clone(&agent.exchange.site));
    let known = agent.exchange.tasks.exports.borrow().exports.clone();
    let collected = agent.desired.planner.collected().to_vec();
    tokio::spawn(async move {
        // If the store does not answer, use the exports that this host knows.
        let exports = match timeout(READ, exchange::read_all(&*store)).await {
            Ok(Ok(exports)) => exports,
            _ => known,
        };
        let text = match topic {
            Topic::Exports => document::write(&exports),
            _ => {
                let site = (&me, &grants);
                json!(planner::explain(&source.program, &exports, &collected, site)).to_string()
            }
        };
        reply(answer, text);
    });
}

impl Agent {
    /// Returns the agent's status.
    fn status(&self) -> Value {
        // Call `has_settled` and `waits_for` first. These methods borrow the same `watch` channels
        // as the code below. Each borrow holds a read lock, and nested read locks can deadlock if a
        // writer is waiting.
        let (converged, waits_for) = (self.has_settled(), self.waits_for());
        let published = self.exchange.tasks.published.borrow();
        let exports = self.exchange.tasks.exports.borrow();
        let lost = self.executor.disk_sync.as_ref().and_then(DiskSync::failure);
        let messages: Vec<&String> = (self.desired.messages)
            .iter()
            .chain(&published.messages)
            .chain(lost)
            .chain(&exports.doubt)
            .collect();
        let held = messages.iter().filter(|one| degrades(one)).count();
        let degraded = held > 0 || exports.doubt.is_some();
        let mut status = json!({
            "v": 1,
            "host": self.settings.host.as_str(),
            "instance": self.instance,
            "pid": std::process::id(),
            "version": env!("CARGO_PKG_VERSION"),
            "state_dir": &*self.state_dir,
            "mode": if self.settings.cluster.is_some() { "cluster" } else { "standalone" },
            "role": "standalone",
            "reason": null,
            "cluster": null,
            "graph": {
                "name": self.executor.running.graph.name,
                "file": match &self.settings.input {
                    Input::Yaml(path) => json!(path),
                    Input::Empty => Value::Null,
                },
                "generation": self.executor.running.generation,
                "error": self.graph_file.error,
            },
            // The deploy that this host runs. Null on a standalone agent.
            "deploy": self.cluster.is_some().then(|| self.deploy_status()),
            "converged": converged,
            "waits_for": waits_for,
            "resources":
                self.executor.engine.vertices().map(|one| self.resource(&one)).collect::<Vec<_>>(),
            "exports": published.exports,
            "collected": self.desired.planner.collected().len(),
            // The number of exports that were checked against the collect rules in the last update.
            // Unchanged exports are not checked again.
            "judged": self.desired.planner.judged(),
            "messages": messages,
            // `health` covers only the exchange of exports with other hosts. A failed resource
            // shows up in that resource's own state instead.
            "health": if degraded { "degraded" } else { "ok" },
            "held": held,
            "store": {
                "state": exports.state.as_str(),
                "revision": exports.revision,
                // When the agent's view of the store became stale. Null if the view is current, or
                // if the agent has never read the store.
                "stale_since": exports.since,
            },
        });
        if let Some(cluster) = &self.cluster
            && let Ok(Value::Object(own)) = serde_json::to_value(&*cluster.borrow())
            && let Some(object) = status.as_object_mut()
        {
            object.extend(own);
            // Each host reports in the store whether it has converged. This host's stored report
            // may be from before a restart, so replace it with the current one.
            let mut heard = self.exchange.heard.borrow().clone();
            heard.extend(
                self.exchange
                    .tasks
                    .convergence
                    .borrow()
                    .clone()
                    .map(|said| (self.settings.host.clone(), said)),
            );
            let missing =
                convergence::missing(&exports.hosts, &heard, &self.desired.exports_digest);
            let live = exports.state == StoreState::Live && !exports.hosts.is_empty();
            object.insert("cluster_converged".into(), json!(live && missing.is_empty()));
            object.insert("cluster_missing".into(), json!(missing));
            // Map each host to the ID of its current deploy. The ID is 0 if no deploy applies to
            // the host. Hosts with a graph file of their own are left out.
            let follows = heard.iter().filter_map(|(host, said)| {
                let deploy = said.deploy.as_ref().filter(|deploy| deploy.follows)?;
                Some((host.to_string(), deploy.id.unwrap_or_default()))
            });
            object.insert("deploys".into(), json!(follows.collect::<BTreeMap<_, _>>()));
        }
        status
    }

    /// Returns the status of one resource.
    fn resource(&self, one: &VertexView<'_>) -> Value {
        let id = &one.id.resource;
        let blocked_by: Vec<String> =
            one.blocked_by.iter().map(|other| other.to_string()).collect();
        let outcome = one.outcome.and_then(|outcome| match outcome {
            Outcome::Unchanged => None,
            Outcome::Changed(what) | Outcome::WouldChange(what) => Some(what),
        });
        json!({
            "id": id.to_string(),
            "state": one.state.as_str(),
            "error": one.error,
            "blocked_by": blocked_by,
            // The hosts that export this resource. Empty if it comes from this host's graph file.
            "from": self.exporters(id),
            // The changes that the last run made or would have made.
            "outcome": outcome,
            "since_ms": self.unix_ms(one.since),
            "next_retry_ms": one.retry.map(|next| self.unix_ms(next.at)),
            // How many times in a row another program has undone this resource's changes. Null if
            // the count is below 10, or if the agent has not repaired the resource in the last
            // minute.
            "changed_back": self.executor.runs.flapping.changed_back(id, Instant::now()),
            // The number of retries left, including the next one. Null if retries are unlimited.
            "retries_left": one.retry.and_then(|next| next.left),
        })
    }

    /// Converts a time to Unix milliseconds. The status uses absolute times, because a relative
    /// time such as "5 s ago" would change constantly.
    fn unix_ms(&self, at: Timestamp) -> u64 {
        u64::try_from(self.executor.clock.start_unix.saturating_add(at.0).as_millis())
            .unwrap_or(u64::MAX)
    }

    /// Returns the running graph.
    fn picture(&self) -> Value {
        let states: BTreeMap<&ResourceId, &str> = self
            .executor
            .engine
            .vertices()
            .map(|one| (&one.id.resource, one.state.as_str()))
            .collect();
        let state = |id: &ResourceId| states.get(id).map(|state| (*state).to_owned());
        let picture = picture::of(self.graph_file.program(), &self.executor.running.graph, state);
        serde_json::to_value(picture).unwrap_or_else(|why| json!({"error": why.to_string()}))
    }

    /// The hosts that export a collected resource. Empty for local resources.
    fn exporters(&self, id: &ResourceId) -> Vec<&str> {
        match self.executor.running.graph.vertices.get(id).map(|vertex| &vertex.origin) {
            Some(Origin::Collected { from, .. }) => from.iter().map(|host| host.as_str()).collect(),
            _ => Vec::new(),
        }
    }
}

/// Sends an answer. The client may already have disconnected.
fn reply(answer: oneshot::Sender<String>, text: String) {
    if answer.send(text).is_err() {
        tracing::debug!("a client disconnected before it got its answer");
    }
}
