//! Follows the blocks of a chapter in their order, before anything runs: which nodes are off,
//! which background commands run, and which captured values name a node.

use std::collections::{BTreeMap, BTreeSet};

use super::node_values::{self, OTHERS};
use super::{Action, At, Block, Console, Header, Making, Mode, Place, Problem};
use lab::{Event, EventKind, Power};

/// Checks that the blocks are consistent with the chapter's header and with each other. Completes
/// their places: `node=all` leaves out the nodes that are off, and `stop` runs where `bg` did.
pub(super) fn resolve(header: &Header, blocks: &mut [Block]) -> Vec<Problem> {
    let Sequence { node_values, problems, .. } = follow(header, blocks);
    for block in blocks {
        let Action::Console(console) = &mut block.action else { continue };
        for capture in &mut console.captures {
            capture.is_node |= node_values.contains(&capture.name);
        }
    }
    problems
}

/// Says why a node can run no command after these blocks, such as "`web` is off since a.md:9".
pub(crate) fn why_off(header: &Header, blocks: &[Block], node: &str) -> Option<String> {
    let (cause, since) = follow(header, &mut blocks.to_vec()).off.remove(node)?;
    let state = if cause == Power::Pause { "paused" } else { "off" };
    Some(format!("`{node}` is {state} since {since}"))
}

fn follow<'a>(header: &'a Header, blocks: &mut [Block]) -> Sequence<'a> {
    let mut sequence = Sequence {
        header,
        off: BTreeMap::new(),
        has_cut_value: false,
        background: BTreeMap::new(),
        captured: BTreeSet::new(),
        node_values: BTreeSet::new(),
        problems: Vec::new(),
    };
    let mut has_had_event = false;
    for block in blocks {
        sequence.block(block);
        match &mut block.action {
            Action::Event { .. } => has_had_event = true,
            Action::Console(console) => console.follows_event = has_had_event,
            _ => {}
        }
    }
    sequence
}

struct Sequence<'a> {
    header: &'a Header,
    /// The nodes that run no commands, each with the event that caused this.
    off: BTreeMap<String, (Power, At)>,
    /// Whether a partition has cut off a node that a captured value names.
    has_cut_value: bool,
    /// The names of the values that are captured so far.
    captured: BTreeSet<String>,
    /// Those of them that the page uses as nodes.
    node_values: BTreeSet<String>,
    /// The background commands, each with the block that started it and its nodes.
    background: BTreeMap<String, (At, Vec<String>)>,
    problems: Vec<Problem>,
}

impl Sequence<'_> {
    fn wrong(&mut self, at: &At, message: impl Into<String>) {
        self.problems.push(Problem::new(at.clone(), message));
    }

    fn block(&mut self, block: &mut Block) {
        let at = &block.at.clone();
        let is_listing = matches!(&block.action, Action::File(shown) if shown.to.is_none());
        if self.header.making == Making::Nothing && !block.action.never_runs() && !is_listing {
            self.wrong(at, super::header::NO_HEADER);
        }
        if self.header.making == Making::Page
            && matches!(block.place, Place::Nodes(_) | Place::All)
            && !matches!(block.action, Action::File(_))
        {
            self.wrong(at, "a chapter with cluster = \"page\" may run only `host` blocks");
        }
        let needs_running = match &block.action {
            Action::Console(_) | Action::Made { .. } => true,
            Action::File(shown) => shown.to.is_some(),
            _ => false,
        };
        let is_value_off = self.off.keys().any(|node| node_values::is_value(node));
        let may_be_hit = needs_running && (is_value_off || self.has_cut_value);
        match &block.place {
            Place::Nodes(_) if block.has_default_place && may_be_hit => {
                block.place = Place::Survivor
            }
            Place::Nodes(nodes) => self.check_nodes(at, nodes, needs_running),
            Place::All if needs_running && is_value_off => block.place = Place::Running,
            Place::All if needs_running && !self.off.is_empty() => {
                let names = self.header.names.iter();
                let running: Vec<_> =
                    names.filter(|it| !self.off.contains_key(*it)).cloned().collect();
                if running.is_empty() {
                    self.wrong(at, "no node runs at this point; start one with an event");
                }
                block.place = Place::Nodes(running);
            }
            // The toolkit's command may start any node.
            Place::Host => self.off.clear(),
            Place::All | Place::Running | Place::Survivor | Place::Nowhere => {}
        }
        match &mut block.action {
            Action::Event { event, .. } => self.event(at, event),
            Action::Figure(figure) => self.check_nodes(at, &figure.named_nodes(), false),
            Action::Console(console) => {
                self.background(at, &console.mode, &mut block.place);
                self.capture(console);
            }
            _ => {}
        }
    }

    /// Notes the values that a block captures, and lets each value be a label in its output.
    fn capture(&mut self, console: &mut Console) {
        for capture in &console.captures {
            self.captured.insert(capture.name.clone());
            // From here on, the name means another node. The one that it has meant stays off.
            if let Some(state) = self.off.remove(&node_values::reference(&capture.name)) {
                let former = node_values::reference(&format!("FORMER {}", capture.name));
                self.off.insert(former, state);
            }
        }

        if console.labels.is_empty() || self.captured.is_empty() {
            return;
        }
        for name in &self.captured {
            let label = format!("{}:", node_values::reference(name));
            if console.steps.iter().any(|step| step.expected.contains(&label)) {
                self.node_values.insert(name.clone());
            }
            if !console.labels.contains(&label) {
                console.labels.push(label);
            }
        }
        console.labels.push(format!("{OTHERS}:"));
    }

    fn check_nodes(&mut self, at: &At, nodes: &[String], needs_running: bool) {
        let Header { names, nodes: count, .. } = self.header;
        for node in nodes {
            let value = node_values::name_in(node);
            self.node_values.extend(value.map(str::to_owned));
            if let Some(name) = value.filter(|name| !self.captured.contains(*name)) {
                let text = format!(
                    "{node} has no value yet; give an earlier block `capture={name}:REGEX`"
                );
                self.wrong(at, text);
            } else if value.is_none() && !names.contains(node) {
                let known = match names.first().map(String::as_str) {
                    Some("h1") if names.last() == Some(&format!("h{count}")) => {
                        format!("h1 to h{count}")
                    }
                    _ => names.join(", "),
                };
                self.wrong(at, format!("no node `{node}`: the chapter has {known}"));
            } else if let Some((cause, since)) = self.off.get(node).filter(|_| needs_running) {
                let state = if *cause == Power::Pause { "paused" } else { "off" };
                let text = format!(
                    "`{node}` is {state} since {since}; use another node, or first add `event \
                     start {node}`"
                );
                self.wrong(at, text);
            }
        }
    }

    fn event(&mut self, at: &At, event: &mut Event) {
        self.check_nodes(at, &event.others, false);
        if event.nodes != ["all"] {
            self.check_nodes(at, &event.nodes, event.kind == EventKind::Power(Power::Pause));
        }

        let power = match event.kind {
            EventKind::Power(power) => power,
            EventKind::Partition | EventKind::Isolate => {
                self.has_cut_value |= event.nodes.iter().any(|node| node_values::is_value(node));
                return;
            }
            EventKind::Heal => {
                self.has_cut_value &= !event.nodes.is_empty();
                return;
            }
            EventKind::Delay(_) | EventKind::Loss(_) => return,
        };
        let nodes = if event.nodes.is_empty() { &self.header.names } else { &event.nodes };

        let is_paused = |node: &String| matches!(self.off.get(node), Some((Power::Pause, _)));
        if power == Power::Start && nodes.iter().all(is_paused) {
            event.kind = EventKind::Power(Power::Unpause);
        }
        if event.nodes.is_empty() {
            self.off.clear();
        }
        for node in nodes {
            if matches!(power, Power::Kill | Power::Stop | Power::Pause) {
                self.off.insert(node.clone(), (power, at.clone()));
            } else {
                self.off.remove(node);
            }
            if matches!(power, Power::Kill | Power::Stop | Power::Restart) {
                self.background.retain(|_, (_, nodes)| {
                    nodes.retain(|other| other != node);
                    !nodes.is_empty()
                });
            }
        }
    }

    fn background(&mut self, at: &At, mode: &Mode, place: &mut Place) {
        match mode {
            Mode::Run => {}
            Mode::Start(name) => {
                let nodes = match place {
                    Place::Nodes(nodes) => nodes,
                    _ => &self.header.names,
                };
                let (before, running) =
                    self.background.entry(name.clone()).or_insert((at.clone(), Vec::new()));
                // The parts of a divided block start one name on several nodes.
                let is_taken = running.iter().any(|it| nodes.contains(it));
                running.extend_from_slice(nodes);
                if is_taken {
                    let text = format!(
                        "background command `{name}`, started at {before}, is still running; stop \
                         it first or use another name"
                    );
                    self.wrong(at, text);
                }
            }
            Mode::Stop { name, .. } => match self.background.remove(name) {
                Some((_, started)) if *place == Place::Nowhere => *place = Place::Nodes(started),
                Some(_) => {}
                None => {
                    let names: Vec<&str> = self.background.keys().map(String::as_str).collect();
                    self.problems.push(Problem::unknown(at.clone(), "bg name", name, &names));
                }
            },
        }
    }
}
