//! A fault or its end, as a chapter writes it: `kill web`, or `partition web --from db`.

use clap::Parser;

use super::args::{Isolate, Nodes, Partition};
use super::network::partition::{self, CutOptions};
use super::nodes::power;
use super::plan::names;
use crate::engine::{Engine, Power};
use crate::interrupt::Stop;
use crate::ui::Ui;

/// The words of an event. They are those of `cargo xtask cluster`.
#[derive(Parser)]
#[command(no_binary_name = true, disable_help_flag = true, disable_help_subcommand = true)]
enum Words {
    Kill(Nodes),
    Stop(Nodes),
    Start(Nodes),
    Restart(Nodes),
    Pause(Nodes),
    Unpause(Nodes),
    Isolate(Isolate),
    Partition(Partition),
    Heal { nodes: Vec<String> },
}

/// Something that happens to nodes.
#[derive(Clone, Debug)]
pub struct Event {
    /// What happens.
    pub kind: EventKind,
    /// The nodes that it happens to. An empty list means all nodes.
    pub nodes: Vec<String>,
    /// The other side of a partition. An empty list means all other nodes.
    pub others: Vec<String>,
    cut: Option<CutOptions>,
}

/// The kinds of [`Event`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EventKind {
    /// The processes of the nodes end, start or freeze.
    Power(Power),
    /// Each of the nodes loses its connections.
    Isolate,
    /// Two groups lose the connections between them.
    Partition,
    /// The connections of the nodes work again.
    Heal,
}

impl Event {
    /// Reads an event.
    ///
    /// # Errors
    /// The error says which word is wrong.
    pub fn parse(words: &[String]) -> Result<Event, String> {
        let words = Words::try_parse_from(words).map_err(|error| {
            let text = error.to_string();
            let cause = text.split("\n\n").next().unwrap_or_default().trim_start_matches("error: ");
            cause.split_whitespace().collect::<Vec<_>>().join(" ")
        })?;
        let power = |power, nodes: Nodes| (EventKind::Power(power), nodes.nodes, None, None);
        let (kind, nodes, others, cut) = match words {
            Words::Kill(nodes) => power(Power::Kill, nodes),
            Words::Stop(nodes) => power(Power::Stop, nodes),
            Words::Start(nodes) => power(Power::Start, nodes),
            Words::Restart(nodes) => power(Power::Restart, nodes),
            Words::Pause(nodes) => power(Power::Pause, nodes),
            Words::Unpause(nodes) => power(Power::Unpause, nodes),
            Words::Isolate(Isolate { nodes, manner }) => {
                (EventKind::Isolate, nodes, None, Some(CutOptions::new(&manner, false)))
            }
            Words::Partition(Partition { one, from, one_way, manner }) => {
                (EventKind::Partition, vec![one], from, Some(CutOptions::new(&manner, one_way)))
            }
            Words::Heal { nodes } => (EventKind::Heal, nodes, None, None),
        };
        let split = |lists: &[String]| {
            lists.iter().flat_map(|list| list.split(',')).map(str::to_owned).collect()
        };
        let mut event = Event { kind, nodes: split(&nodes), others: split(others.as_slice()), cut };
        if event.others == [names::ALL] {
            event.others.clear();
        }
        if event.nodes == [names::ALL] && cut.is_none() {
            event.nodes.clear();
        }
        Ok(event)
    }

    /// Whether a partition blocks only the packets from [`Event::nodes`].
    pub fn is_one_way(&self) -> bool {
        self.cut.is_some_and(|cut| cut.one_way)
    }

    /// Makes the event happen. Its nodes must have the names h1, h2 and so on.
    pub(crate) async fn cause(
        &self,
        engine: &Engine,
        cluster: &str,
        stop: &Stop,
    ) -> anyhow::Result<()> {
        let ui = &Ui::new(true, true);
        match (self.kind, self.cut) {
            (EventKind::Power(change), _) => {
                power::power(engine, cluster, &self.nodes, change, ui).await
            }
            (EventKind::Isolate, Some(cut)) => {
                partition::isolate(engine, cluster, &self.nodes, cut, (stop, ui)).await.map(drop)
            }
            (EventKind::Partition, Some(cut)) => {
                let sides = (self.nodes.as_slice(), self.others.as_slice());
                partition::partition(engine, cluster, sides, cut, (stop, ui)).await.map(drop)
            }
            _ => partition::heal(engine, cluster, &self.nodes, ui).await.map(drop),
        }
    }
}
