//! Tells the reader which nodes are stopped or frozen, and why one does not start.

use std::collections::BTreeMap;
use std::thread;
use std::time::Duration;

use anyhow::bail;
use lab::engine::State;
use lab::project::AGENT;
use lab::{Event, EventKind, Power};

use super::{Worker, event_of};
use crate::commands::tour::protocol::{Mark, Verdict};
use crate::run::RunState;
use crate::run::cluster::Cluster as _;

/// The engine reports that a node has ended at most this long after its commands have ended.
const EXIT_REPORT_DELAY: Duration = Duration::from_secs(1);
/// The reason for a failed start is among this many last lines of the log.
const REASON_LINES_MAX: usize = 40;
const GRAPH_FILE: &str = "/etc/quorate/site.yaml";

/// The state of each node at one moment.
pub(super) struct States(BTreeMap<String, State>);

impl States {
    pub(super) fn is_running(&self, node: &str) -> bool {
        self.0.get(node) == Some(&State::Running)
    }

    /// Whether the node exists, but is stopped or frozen.
    pub(super) fn is_down(&self, node: &str) -> bool {
        matches!(self.0.get(node), Some(State::Exited | State::Paused))
    }

    /// Names those of the nodes that cannot run a command. `None` if all can.
    pub(super) fn obstacle(&self, nodes: &[String]) -> Option<String> {
        let mut reasons = Vec::new();
        for node in nodes {
            let reason = match self.0.get(node) {
                Some(State::Running) => continue,
                Some(State::Paused) => "is frozen (click it in the dashboard, then Unfreeze)",
                Some(State::Exited) => "is not running (click it in the dashboard, then Start)",
                _ => "is not running",
            };
            reasons.push(format!("{node} {reason}"));
        }
        (!reasons.is_empty()).then(|| reasons.join("; "))
    }

    /// The verdict for an event that the reader has made needless or impossible.
    pub(super) fn instead_of(&self, event: &Event) -> Option<Verdict> {
        let (EventKind::Power(power), [node]) = (event.kind, &event.nodes[..]) else { return None };
        let state = match (power, self.0.get(node)?) {
            (Power::Kill | Power::Stop, State::Exited) => "down",
            (Power::Start | Power::Unpause, State::Running) => "running",
            (Power::Pause, State::Paused) => "frozen",
            (Power::Start, State::Paused) | (Power::Pause | Power::Unpause, State::Exited) => {
                let obstacle = self.obstacle(&event.nodes)?;
                return Some(Verdict::new(Mark::Failed, format!("Not run: {obstacle}")));
            }
            _ => return None,
        };
        Some(Verdict::new(Mark::Passed, format!("{node} is already {state}")))
    }
}

impl Worker<'_> {
    /// Has no nodes before a page has started its own cluster.
    pub(super) fn states(&self) -> States {
        let states = self.cluster.states().unwrap_or_default();
        States(states.into_iter().map(|node| (node.name, node.state)).collect())
    }

    /// The states after a command has ended without its usual result, perhaps with its node.
    pub(super) fn settled_states(&self) -> States {
        thread::sleep(EXIT_REPORT_DELAY);
        self.states()
    }

    /// The nodes that the page itself has left running after the block at `index`.
    pub(super) fn running_in_the_book(&self, index: usize, left: &RunState) -> Vec<String> {
        let mut running = self.cluster.nodes();
        for event in self.chapter.blocks[..=index].iter().filter_map(event_of) {
            let EventKind::Power(power) = event.kind else { continue };
            let Ok(event) = left.resolve_event(&event) else { continue };
            let nodes = self.named_or_all(&event.nodes);
            running.retain(|node| !nodes.contains(node));
            if matches!(power, Power::Start | Power::Restart | Power::Unpause) {
                running.extend(nodes);
            }
        }
        running
    }

    pub(super) fn cause(&self, event: &Event) -> anyhow::Result<()> {
        let result = self.cluster.cause(event);
        self.check_start(event).and(result)
    }

    /// Fails if the event has started a node whose agent refuses to run.
    pub(super) fn check_start(&self, event: &Event) -> anyhow::Result<()> {
        let header = &self.chapter.header;
        let is_start = matches!(event.kind, EventKind::Power(Power::Start | Power::Restart));
        // Only a plain node ends with its agent.
        if !is_start || !header.needs_toolkit() || header.has_systemd() {
            return Ok(());
        }

        // With a wrong file, the end of the node cuts the sleep short.
        let script = format!("[ ! -s {GRAPH_FILE} ] || {AGENT} check {GRAPH_FILE} || sleep 10");
        for node in self.named_or_all(&event.nodes) {
            let output = self.cluster.exec(&node, &script, lab::STEP_LIMIT);
            if output.is_ok_and(|it| it.exit == 0) || !self.settled_states().is_down(&node) {
                continue;
            }
            if let Some(error) = last_error(&self.cluster.logs(&node)?) {
                bail!(
                    "{node} has shut down again, because its agent cannot start: {}. Correct the \
                     file with Edit and Apply, and then start {node}.",
                    self.chapter.rules.shown(&error)
                );
            }
        }
        Ok(())
    }
}

/// The last mistake that an agent has reported, with its place. Otherwise, its last line.
fn last_error(log: &[String]) -> Option<String> {
    for pair in log.windows(2).rev().take(REASON_LINES_MAX) {
        if let Some((_, message)) = pair[0].split_once("error: ").or(pair[0].split_once("ERROR "))
            && let Some((_, place)) = pair[1].split_once("--> ")
        {
            return Some(lab::view::plain(&format!("{place}: {message}")));
        }
    }
    log.last().map(|line| lab::view::plain(line))
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn page_goes_on_if_the_reader_has_killed_its_node_first() {
        let states = States(BTreeMap::from([("h1".to_owned(), State::Exited)]));
        let marks = ["kill", "pause", "start"].map(|word| {
            let event = Event::parse(&[word.to_owned(), "h1".to_owned()]).unwrap();
            states.instead_of(&event).map(|verdict| verdict.mark)
        });
        assert_eq!(marks, [Some(Mark::Passed), Some(Mark::Failed), None]);
    }

    #[test]
    fn frozen_node_is_not_called_stopped() {
        let nodes = ["h1", "h2", "h3"].map(str::to_owned);
        let all = [State::Running, State::Paused, State::Exited];
        let states = States(nodes.iter().cloned().zip(all).collect());
        assert_eq!(states.obstacle(&nodes[..1]), None);
        let text = states.obstacle(&nodes).unwrap();
        assert!(text.starts_with("h2 is frozen") && text.contains("h3 is not running"), "{text}");
    }

    #[test]
    fn reason_is_the_last_mistake_with_its_place() {
        let log = "error: old\n --> a:1:1\nerror: new\n --> a:2:1\nwarning: w\n --> a:3:1\n1 error";
        let log = Vec::from_iter(log.lines().map(str::to_owned));
        assert_eq!(last_error(&log).unwrap(), "a:2:1: new");
    }
}
