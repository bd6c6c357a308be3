//! The blocks that ask for a picture, a table or a recording.

use std::collections::BTreeMap;
use std::ops::Range;

use super::{Block, Problem};
use lab::NodeState;
use lab::engine::State;
use lab::project::AGENT;

/// A picture as its block describes it.
#[derive(Clone, Debug, Default)]
pub struct Picture {
    /// The text under the picture.
    pub(crate) caption: String,
    /// The roles that the block names, by node.
    roles: BTreeMap<String, String>,
    arrows: Vec<(String, String)>,
    /// The command that prints the role of each other running node.
    pub(crate) command: Option<String>,
}

impl Picture {
    /// Reads the lines of a block. Also returns their mistakes, each with the index of its line.
    pub(crate) fn parse(
        body: &[String],
        caption: String,
        nodes: &[String],
    ) -> (Picture, Vec<(usize, String)>) {
        let mut picture = Picture { caption, ..Picture::default() };
        let read = |(index, line): (usize, &String)| {
            Some((index, picture.read(line.trim(), nodes).err()?))
        };
        let mistakes = body.iter().enumerate().filter_map(read).collect();
        (picture, mistakes)
    }

    fn read(&mut self, line: &str, nodes: &[String]) -> Result<(), String> {
        let node = |name: &str| {
            let found = nodes.iter().find(|node| *node == name.trim()).cloned();
            found.ok_or_else(|| {
                format!("no node `{}`: the chapter has {}", name.trim(), nodes.join(", "))
            })
        };
        if let Some(command) = line.strip_prefix("$ ") {
            if self.command.replace(command.to_owned()).is_some() {
                return Err("a picture has at most one command".into());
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

    /// Whether the command must be run for the role of this node.
    pub(crate) fn asks(&self, node: &NodeState) -> bool {
        node.state == State::Running && !self.roles.contains_key(&node.name)
    }

    /// Describes the picture as lines for the record. `answers` holds the first line that the
    /// command has printed on each node.
    pub(crate) fn describe(
        &self,
        nodes: &[NodeState],
        answers: &BTreeMap<String, String>,
    ) -> Vec<String> {
        let node = |node: &NodeState| {
            let state = match node.state {
                State::Running => "running",
                State::Paused => "paused",
                _ => "off",
            };
            let role = self.roles.get(&node.name).or(answers.get(&node.name));
            let role = role.map_or("", |role| role.trim());
            format!("node {} {state} {role}", node.name).trim_end().to_owned()
        };
        let reaches = |from: &String, to: &String| {
            let state = nodes.iter().find(|node| node.name == *from);
            state.is_some_and(|node| node.state == State::Running && !node.cut_from.contains(to))
        };
        let arrow = |(from, to): &(String, String)| {
            let word = if reaches(from, to) && reaches(to, from) { "arrow" } else { "cut" };
            format!("{word} {from} {to}")
        };
        nodes.iter().map(node).chain(self.arrows.iter().map(arrow)).collect()
    }
}

/// A table or picture that the book builds from the output of a `quorate` command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Made {
    /// A table of the fields of one definition in the JSON Schema. The string is the definition's
    /// name. The special name `resource` selects the fields that all resource kinds share.
    Fields(String),
    /// A picture of a graph. The string is the path of a graph file in the node, or `running` for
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

/// The words of the mark `recording`.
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
