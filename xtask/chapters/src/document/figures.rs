//! The blocks that ask for a figure, a table or a recording.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use super::{Block, Problem, node_values};
use lab::NodeState;
use lab::engine::State;
use lab::project::AGENT;

/// A figure as its block describes it.
#[derive(Clone, Debug, Default)]
pub struct Figure {
    /// The text under the figure.
    pub(crate) caption: String,
    /// The roles that the block names, by node.
    roles: BTreeMap<String, String>,
    arrows: Vec<(String, String)>,
    /// The command that prints the role of each other running node.
    pub(crate) command: Option<String>,
}

impl Figure {
    /// Reads the lines of a block. Also returns their mistakes, each with the index of its line.
    pub(crate) fn parse(
        body: &[String],
        caption: String,
        nodes: &[String],
    ) -> (Figure, Vec<(usize, String)>) {
        let mut figure = Figure { caption, ..Figure::default() };
        let read =
            |(index, line): (usize, &String)| Some((index, figure.read(line.trim(), nodes).err()?));
        let mistakes = body.iter().enumerate().filter_map(read).collect();
        (figure, mistakes)
    }

    fn read(&mut self, line: &str, nodes: &[String]) -> Result<(), String> {
        let node = |name: &str| {
            let name = name.trim().to_owned();
            if !nodes.contains(&name) && !node_values::is_value(&name) {
                return Err(format!("no node `{name}`: the chapter has {}", nodes.join(", ")));
            }
            Ok(name)
        };
        if let Some(command) = line.strip_prefix("$ ") {
            if self.command.replace(command.to_owned()).is_some() {
                return Err("the directive `picture` takes at most one command".into());
            }
        } else if let Some((name, role)) = line.split_once(':') {
            self.roles.insert(node(name)?, role.trim().to_owned());
        } else if line.contains("->") {
            let chain = line.split("->").map(node).collect::<Result<Vec<_>, _>>()?;
            if chain.windows(2).any(|pair| pair[0] == pair[1]) {
                return Err("an arrow needs two different nodes".into());
            }
            self.arrows.extend(chain.windows(2).map(|pair| (pair[0].clone(), pair[1].clone())));
        } else if !line.is_empty() {
            return Err("expected `NODE: ROLE`, `NODE -> NODE` or `$ COMMAND`".into());
        }
        Ok(())
    }

    /// The nodes and the captured values that its lines name.
    pub(crate) fn named_nodes(&self) -> Vec<String> {
        let ends = self.arrows.iter().flat_map(|(from, to)| [from, to]);
        BTreeSet::from_iter(self.roles.keys().chain(ends).cloned()).into_iter().collect()
    }

    /// The role that its lines give to a node.
    pub(crate) fn role_of(&self, node: &FigureNode) -> Option<&String> {
        self.roles.get(node.word.as_ref()?)
    }

    /// Describes the figure as lines for the record. They do not depend on which node a captured
    /// value names.
    pub(crate) fn describe(&self, nodes: &[FigureNode]) -> Vec<String> {
        let mut lines = Vec::new();
        let mut unsorted = Vec::new();
        for node in nodes {
            let state = match node.state.state {
                State::Running => "running",
                State::Paused => "paused",
                _ => "off",
            };
            let role = self.role_of(node).unwrap_or(&node.answer).trim();
            let name = node_values::in_figure(node.word.as_deref().unwrap_or("other"));
            let line = format!("node {name} {state} {role}").trim_end().to_owned();
            if node.word.as_ref() == Some(&node.state.name) {
                lines.push(line);
            } else {
                unsorted.push((node.word.is_none(), line));
            }
        }
        unsorted.sort();
        lines.extend(unsorted.into_iter().map(|(_, line)| line));

        let state_of = |word: &String| {
            nodes.iter().find(|node| node.word.as_ref() == Some(word)).map(|node| &node.state)
        };
        let reaches = |from: &NodeState, to: &NodeState| {
            from.state == State::Running && !from.cut_from.contains(&to.name)
        };
        for (from, to) in &self.arrows {
            let ends = state_of(from).zip(state_of(to));
            let works = ends.is_some_and(|(one, other)| reaches(one, other) && reaches(other, one));
            let kind = if works { "arrow" } else { "cut" };
            let [from, to] = [from, to].map(|word| node_values::in_figure(word));
            lines.push(format!("{kind} {from} {to}"));
        }
        lines
    }
}

/// A node at the time of a figure.
pub(crate) struct FigureNode {
    pub(crate) state: NodeState,
    /// Its name, or the captured value that names it. `None` if it is another node in each run.
    pub(crate) word: Option<String>,
    /// The first line that the figure's command has printed on it.
    pub(crate) answer: String,
}

/// A table or figure that the book builds from the output of a `quorate` command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Made {
    /// A table of the fields of one definition in the JSON Schema. The string is the definition's
    /// name. The special name `resource` selects the fields that all resource kinds share.
    Fields(String),
    /// A figure of a graph. The string is the path of a graph file in the node, or `running` for
    /// the agent's current graph.
    Graph(String),
    /// A table of all commands. The built page also has the help of each one.
    Commands,
}

impl Made {
    /// The command to run in the node.
    pub fn command(&self) -> String {
        match self {
            Made::Fields(_) => format!("{AGENT} schema"),
            Made::Graph(file) if file == "running" => format!("{AGENT} graph --format svg"),
            Made::Graph(file) => format!("{AGENT} graph {file} --format svg"),
            Made::Commands => format!("{AGENT} --help"),
        }
    }
}

/// The words of the directive `recording`.
#[derive(Clone, Debug)]
pub struct Clip {
    /// The ID of its first block. By default, that is the first block of the chapter.
    pub(crate) from: Option<String>,
    /// The ID of its last block. By default, that is the block before the recording.
    pub(crate) to: Option<String>,
    pub(crate) caption: String,
}

impl Clip {
    /// The positions of the blocks that the recording in the block `own` covers.
    pub(crate) fn blocks(&self, all: &[Block], own: &Block) -> Result<Range<usize>, Problem> {
        let earlier = &all[..all.partition_point(|block| block.span < own.span)];
        let place = |id: &String| {
            let ids = Vec::from_iter(earlier.iter().filter_map(|block| block.id.as_deref()));
            let place = earlier.iter().position(|block| block.id.as_ref() == Some(id));
            place.ok_or_else(|| Problem::unknown(own.at.clone(), "earlier block", id, &ids))
        };
        let start = self.from.as_ref().map_or(Ok(0), place)?;
        let end = self.to.as_ref().map_or(Ok(earlier.len()), |id| Ok(place(id)? + 1))?;
        let is_empty = earlier.get(start..end).is_none_or(|blocks| blocks.is_empty());
        let text = "the recording covers no block; put it after `to`, and `from` before `to`";
        if is_empty { Err(Problem::new(own.at.clone(), text)) } else { Ok(start..end) }
    }
}
