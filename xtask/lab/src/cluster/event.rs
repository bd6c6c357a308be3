//! A fault or its end, as a chapter writes it: `kill web`, or `partition web --from db`.

use clap::Parser;

use super::args::{CutArgs, Isolate, Nodes};
use super::network::degrade;
use super::network::partition::{self, CutOptions};
use super::nodes::power;
use super::plan::measure::Measure;
use super::plan::names;
use super::plan::network_faults::Kind;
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
    Partition {
        #[arg(value_name = "NODE", required = true)]
        sides: Vec<String>,
        #[arg(long)]
        from: Option<String>,
        #[arg(long)]
        one_way: bool,
        #[command(flatten)]
        manner: CutArgs,
    },
    Delay {
        #[arg(value_name = "NODE", required = true)]
        words: Vec<String>,
        #[arg(long)]
        to: Option<String>,
    },
    Loss {
        #[arg(value_name = "NODE", required = true)]
        words: Vec<String>,
        #[arg(long)]
        from: Option<String>,
    },
    Heal {
        nodes: Vec<String>,
    },
}

/// Something that happens to nodes.
#[derive(Clone, Debug)]
pub struct Event {
    /// What happens.
    pub kind: EventKind,
    /// The nodes that it happens to. An empty list means all nodes.
    pub nodes: Vec<String>,
    /// The other side of a partition, a delay or a loss. An empty list means all other nodes.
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
    /// Each packet for the nodes arrives so many milliseconds late.
    Delay(u32),
    /// The nodes lose this percentage of the packets that they receive.
    Loss(u32),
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
            Words::Partition { sides, from: None, one_way, manner } if sides.len() > 1 => {
                if sides.iter().any(|side| side.contains(',')) {
                    return Err("to cut off a group, write `partition a,b --from c,d`".to_owned());
                }
                (EventKind::Isolate, sides, None, Some(CutOptions::new(&manner, one_way)))
            }
            Words::Partition { sides, from, one_way, manner } => {
                (EventKind::Partition, sides, from, Some(CutOptions::new(&manner, one_way)))
            }
            Words::Delay { words, to } => {
                let wrong = |_| "`delay` needs nodes and up to 10s, as in `delay web 200ms`";
                let (nodes, milliseconds) = Measure::Delay.take(&words, None).map_err(wrong)?;
                (EventKind::Delay(milliseconds), nodes, to, None)
            }
            Words::Loss { words, from } => {
                let wrong = |_| "`loss` needs nodes and a percentage, as in `loss web 20%`";
                let (nodes, percent) = Measure::Loss.take(&words, None).map_err(wrong)?;
                (EventKind::Loss(percent), nodes, from, None)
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
        let has_default_nodes = matches!(kind, EventKind::Power(_) | EventKind::Heal);
        if event.nodes == [names::ALL] && has_default_nodes {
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
        let sides = (self.nodes.as_slice(), self.others.as_slice());
        let worsen = async |kind| {
            degrade::worsen(engine, cluster, sides, (kind, None), (stop, ui)).await.map(drop)
        };
        match (self.kind, self.cut) {
            (EventKind::Delay(milliseconds), _) => worsen(Kind::Delay(milliseconds, 0)).await,
            (EventKind::Loss(percent), _) => worsen(Kind::Loss(percent)).await,
            (EventKind::Power(change), _) => {
                power::power(engine, cluster, &self.nodes, change, ui).await
            }
            (EventKind::Isolate, Some(cut)) => {
                partition::isolate(engine, cluster, &self.nodes, cut, (stop, ui)).await.map(drop)
            }
            (EventKind::Partition, Some(cut)) => {
                partition::partition(engine, cluster, sides, cut, (stop, ui)).await.map(drop)
            }
            _ => partition::heal(engine, cluster, &self.nodes, ui).await.map(drop),
        }
    }
}
