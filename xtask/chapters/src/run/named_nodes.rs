//! Knows which node each captured value names in this run, and which nodes events have hit.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use anyhow::{Context as _, bail};

use crate::document::{Action, Block, Place, node_values};
use lab::{Event, EventKind, Power};

/// A captured value that names a node.
#[derive(Clone, Debug)]
struct NamedNode {
    /// Such as `${LEADER}`.
    word: String,
    node: String,
    /// The position of the block that has captured it.
    block: usize,
}

#[derive(Clone, Debug, Default)]
pub(super) struct NamedNodes {
    /// In the order of their capture. A later one replaces an earlier one with the same word.
    history: Vec<NamedNode>,
    /// The nodes that are off or paused, each with the word by which its event has named it.
    off: BTreeMap<String, String>,
    cut_off: BTreeSet<String>,
}

impl NamedNodes {
    pub(super) fn is_empty(&self) -> bool {
        self.history.is_empty()
    }

    pub(super) fn capture(&mut self, name: &str, node: &str, block: usize) {
        let word = node_values::reference(name);
        self.history.push(NamedNode { word, node: node.to_owned(), block });
    }

    /// The node that a name or a captured value stands for.
    pub(super) fn node<'n>(&'n self, word: &'n str) -> Option<&'n str> {
        if !node_values::is_value(word) {
            return Some(word);
        }
        self.history.iter().rfind(|named| named.word == word).map(|named| named.node.as_str())
    }

    /// The value that was captured last.
    pub(super) fn latest(&self) -> Option<&String> {
        self.history.last().map(|named| &named.word)
    }

    /// The word by which an event has switched this node off.
    pub(super) fn switched_off_as(&self, node: &str) -> Option<&String> {
        self.off.get(node)
    }

    /// The first of these words that stands for the node. A captured value goes before a name.
    pub(super) fn word_for<'w>(&self, node: &str, words: &'w [String]) -> Option<&'w String> {
        let fitting = || words.iter().filter(|word| self.node(word) == Some(node));
        fitting().find(|word| node_values::is_value(word)).or_else(|| fitting().next())
    }

    /// The block with the nodes of this run in its place and its event.
    pub(super) fn resolve(&self, block: &Block, all: &[String]) -> anyhow::Result<Block> {
        let mut resolved = block.clone();
        let mut running = all.iter().filter(|node| !self.off.contains_key(*node)).cloned();
        match &block.place {
            Place::Nodes(words) => resolved.place = Place::Nodes(self.nodes(words)?),
            Place::Running => resolved.place = Place::Nodes(running.collect()),
            Place::Survivor => {
                let first = running.find(|node| !self.cut_off.contains(node));
                resolved.place = Place::Nodes(Vec::from_iter(first));
            }
            Place::Host | Place::All | Place::Nowhere => {}
        }
        if resolved.place == Place::Nodes(Vec::new()) {
            bail!("each node is off or cut off; name one with `node=`");
        }
        if let Action::Event { event, .. } = &mut resolved.action {
            *event = self.resolve_event(event)?;
        }
        Ok(resolved)
    }

    pub(super) fn resolve_event(&self, event: &Event) -> anyhow::Result<Event> {
        let mut resolved = event.clone();
        resolved.nodes = self.nodes(&event.nodes)?;
        resolved.others = self.nodes(&event.others)?;
        Ok(resolved)
    }

    fn nodes(&self, words: &[String]) -> anyhow::Result<Vec<String>> {
        let mut nodes: Vec<String> = Vec::new();
        for word in words {
            let missing = || format!("{word} has no value; first run the block that captures it");
            let node = self.node(word).with_context(missing)?.to_owned();
            if !nodes.contains(&node) {
                nodes.push(node);
            }
        }
        Ok(nodes)
    }

    /// Fails if a captured value has switched off one of these nodes. The text cannot tell that.
    pub(super) fn check_running(&self, nodes: &[String]) -> anyhow::Result<()> {
        for node in nodes {
            if let Some(word) = self.off.get(node).filter(|word| node_values::is_value(word)) {
                bail!(
                    "`{node}` is off, because it was {word} in this run; without `node=`, the \
                     block runs on a node that is left"
                );
            }
        }
        Ok(())
    }

    /// Notes the effect of a block as it is written.
    pub(super) fn follow(&mut self, block: &Block, all: &[String]) {
        if block.place == Place::Host {
            // The toolkit's command may start any node.
            self.off.clear();
        }
        let Action::Event { event, is_reset, .. } = &block.action else { return };
        if *is_reset {
            self.cut_off.clear();
        }

        for word in if event.nodes.is_empty() { all } else { &event.nodes } {
            let Some(node) = self.node(word).map(str::to_owned) else { continue };
            match event.kind {
                EventKind::Power(Power::Kill | Power::Stop | Power::Pause) => {
                    self.off.insert(node, word.clone());
                }
                EventKind::Power(_) => drop(self.off.remove(&node)),
                EventKind::Partition | EventKind::Isolate => drop(self.cut_off.insert(node)),
                EventKind::Heal => drop(self.cut_off.remove(&node)),
                EventKind::Delay(_) | EventKind::Loss(_) => {}
            }
        }
    }

    /// New names for the nodes in a recording, so that it tells the same story after any election.
    /// The nodes that captured values name in these blocks become the first ones of `free`, which
    /// has the nodes that those blocks do not call by their names.
    pub(super) fn renaming(
        &self,
        blocks: &Range<usize>,
        is_used: &dyn Fn(&str) -> bool,
        free: &[String],
    ) -> Vec<(String, String)> {
        let mut order: Vec<&String> = Vec::new();
        for (position, named) in self.history.iter().enumerate() {
            let mut later = self.history[position + 1..].iter();
            let is_replaced = later.any(|new| new.word == named.word && new.block < blocks.start);
            let counts = named.block < blocks.end && !is_replaced && is_used(&named.word);
            if counts && free.contains(&named.node) && !order.contains(&&named.node) {
                order.push(&named.node);
            }
        }
        let unnamed = Vec::from_iter(free.iter().filter(|node| !order.contains(node)));
        order.into_iter().chain(unnamed).cloned().zip(free.iter().cloned()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::document::tests::page;

    /// Where the last block runs, if `leader` is elected.
    fn place(marks: &str, leader: &str) -> String {
        let text = format!("@nodes = 3|@run capture=L:(.)|```sh|a|```|{marks}|```sh|b|```");
        let page = page(&text.replace('|', "\n")).unwrap();
        let (all, mut named) = (&page.header.names, NamedNodes::default());
        named.capture("L", leader, 0);
        page.blocks.iter().for_each(|block| named.follow(block, all));

        let last = page.blocks.last().unwrap();
        format!("{}: {}", last.place_name(), named.resolve(last, all).unwrap().place_name())
    }

    #[test]
    fn later_blocks_avoid_the_node_that_was_elected() {
        for (marks, leader, expected) in [
            ("@event kill ${L}", "h1", "a remaining node: h2"),
            ("@event kill ${L}", "h2", "a remaining node: h1"),
            ("@event partition ${L}", "h1", "a remaining node: h2"),
            ("@event partition ${L}|@event heal", "h1", "h1: h1"),
            ("@event pause ${L}|@run node=all", "h2", "all remaining nodes: h1, h3"),
            ("@event kill ${L}|@event start ${L}|@run node=${L},h3", "h3", "the l, h3: h3"),
        ] {
            assert_eq!(place(marks, leader), expected, "{marks}");
        }
    }

    #[test]
    fn recording_has_the_same_names_after_any_election() {
        let free = ["h1", "h2", "h3"].map(str::to_owned);
        let mut named = NamedNodes::default();
        named.capture("OLD", "h3", 0);
        named.capture("UNUSED", "h2", 1);
        named.capture("NEW", "h1", 2);
        let renaming = named.renaming(&(1..5), &|word| word != "${UNUSED}", &free);
        let pairs = Vec::from_iter(renaming.iter().map(|(old, new)| format!("{old}>{new}")));
        assert_eq!(pairs, ["h3>h1", "h1>h2", "h2>h3"]);
    }
}
