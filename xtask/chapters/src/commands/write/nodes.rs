//! The nodes that stay between two saves, and the block at which a page goes on.

use std::fmt;

use super::inputs::SavedPage;
use crate::commands::report;
use crate::document::Action;
use crate::document::directives::sessions;
use crate::project::Project;
use crate::run::{self, Real, RunState};

/// Nodes on which the first blocks of a page have run.
pub(super) struct LivingNodes {
    pub(super) cluster: Real,
    /// The page as it has run.
    pub(super) page: SavedPage,
    /// The runner's state after each block that has run.
    pub(super) left: Vec<RunState>,
    /// How many blocks have passed.
    pub(super) passed: usize,
    /// Whether an earlier text of a block has left its traces.
    pub(super) has_leftovers: bool,
}

/// Why a page cannot go on where it was.
pub(super) enum Replacement {
    Header,
    File(String),
    Event,
    Edit(anyhow::Error),
}

impl fmt::Display for Replacement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Replacement::Header => f.write_str("the page needs other nodes or packages"),
            Replacement::File(name) => write!(f, "{name} has changed"),
            Replacement::Event => f.write_str("a block before an event has changed"),
            Replacement::Edit(why) => write!(f, "{why:#}"),
        }
    }
}

impl LivingNodes {
    pub(super) fn start(project: &Project, page: &SavedPage) -> anyhow::Result<LivingNodes> {
        let cluster = Real::up(project, page.chapter()).inspect(report::new_nodes)?;
        let page = page.clone();
        Ok(LivingNodes { cluster, page, left: Vec::new(), passed: 0, has_leftovers: false })
    }

    /// Prepares the nodes for the first block of `new` that has changed or has not passed.
    pub(super) fn go_back_for(&mut self, new: &SavedPage) -> Result<(), Replacement> {
        let old = self.page.chapter();
        if !old.header.has_nodes_of(&new.chapter().header) {
            return Err(Replacement::Header);
        }
        if let Some(name) = self.page.changed_node_file(new) {
            return Err(Replacement::File(name.clone()));
        }

        let unchanged = self.page.same_blocks(new).min(self.passed);
        let first = sessions::start_for(&new.chapter().blocks, unchanged);
        let undone = &old.blocks[first..self.left.len()];
        if undone.iter().any(|block| matches!(block.action, Action::Event { .. })) {
            return Err(Replacement::Event);
        }
        self.has_leftovers |= !undone.is_empty();
        run::rewind(&self.cluster, &mut self.left, first).map_err(Replacement::Edit)
    }
}
