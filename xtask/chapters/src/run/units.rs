//! Watches the units of systemd that blocks start. It compares the units of a node before and after
//! each block, so that it also sees what a script starts.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use super::Runner;
use crate::document::syntax::Command;
use crate::document::{Action, Block};
use crate::judge::units::{self, Health};
use crate::record::{ChapterResult, Unit};

/// The time between two looks at a unit that has only just started.
const LOOK_INTERVAL: Duration = Duration::from_millis(500);

/// What is known about the units since the last event.
#[derive(Clone, Default)]
pub(super) struct Units {
    /// The units of each node at the last look.
    known: BTreeMap<String, Vec<Unit>>,
    started: Vec<Started>,
}

/// A unit that a block has started.
#[derive(Clone)]
struct Started {
    node: String,
    unit: Unit,
    /// The position of that block.
    block: usize,
    /// When this invocation was first seen.
    since: Instant,
}

impl Started {
    fn update(&mut self, unit: &Unit) {
        if unit.invocation != self.unit.invocation {
            self.since = Instant::now();
        }
        self.unit = unit.clone();
    }
}

impl Units {
    fn are_disturbed_by(&self, block: &Block) -> bool {
        let names = self.started.iter().flat_map(|it| &it.unit.names);
        let names = Vec::from_iter(names.map(String::as_str));
        !names.is_empty() && units::may_disturb(block, &names)
    }
}

impl Runner<'_> {
    /// Before a block: forgets the units that it may end, and learns which ones are there.
    pub(super) fn prepare_units(&mut self, block: &Block) {
        if self.state.units.are_disturbed_by(block) {
            self.state.units.started.clear();
        }
        if matches!(block.action, Action::Event { .. }) {
            self.state.units.known.clear();
        }
        for node in self.nodes_with_units(block) {
            if !self.state.units.known.contains_key(&node)
                && let Some(all) = self.units_of(&node, "*")
            {
                self.state.units.known.insert(node, all);
            }
        }
    }

    /// After a block: notes the units that it has started.
    pub(super) fn watch_units(&mut self, block: &Block) {
        for node in self.nodes_with_units(block) {
            let Some(all) = self.units_of(&node, "*") else { continue };
            let Units { known, started } = &mut self.state.units;
            let Some(before) = known.insert(node.clone(), all.clone()) else { continue };

            for unit in all {
                let is_same = |it: &Started| it.node == node && it.unit.name == unit.name;
                if units::is_started_by(block, before.iter().find(|it| it.name == unit.name), &unit)
                {
                    started.retain(|it| !is_same(it));
                    started.push(Started {
                        node: node.clone(),
                        unit,
                        block: self.index,
                        since: Instant::now(),
                    });
                } else if let Some(earlier) = started.iter_mut().find(|it| is_same(it)) {
                    earlier.update(&unit);
                }
            }
        }
    }

    /// Reports the units that do not work, if this is the last moment for that.
    pub(super) fn report_failed_units(
        &mut self,
        next: Option<&Block>,
        observed: &mut ChapterResult,
    ) {
        if next.is_some_and(|next| !self.state.units.are_disturbed_by(next)) {
            return;
        }
        let mut undecided = std::mem::take(&mut self.state.units.started);
        undecided.retain(|Started { block, node, unit, .. }| {
            !unit.names.iter().any(|name| units::may_fail(self.chapter, *block, node, name))
        });

        let began = Instant::now();
        loop {
            undecided.retain_mut(|it| {
                self.look_at(it, began.elapsed(), observed) == Some(Health::Undecided)
            });
            if undecided.is_empty() {
                return;
            }
            std::thread::sleep(LOOK_INTERVAL);
        }
    }

    /// Reports a unit if it does not work. `None` if its node does not answer.
    fn look_at(
        &mut self,
        started: &mut Started,
        waited: Duration,
        observed: &mut ChapterResult,
    ) -> Option<Health> {
        started.update(self.units_of(&started.node, &started.unit.name)?.first()?);
        let Started { node, unit, block: index, since } = &*started;
        let block = &self.chapter.blocks[*index];
        let health = units::health(unit, since.elapsed(), waited);

        if let Some(mut masked_failure) = units::masked_failure(block, node, unit, health) {
            let journal = format!(
                "journalctl --sync; journalctl -o cat -n 10 -u {}",
                lab::quoted(&unit.name)
            );
            if let Ok(output) = self.cluster.exec(node, &journal, lab::STEP_LIMIT) {
                let lines = output.lines.iter().map(|line| self.line(block, line, false).shown());
                masked_failure.output = lines.collect();
            }
            for (_, seen) in observed.blocks.range_mut(index..) {
                seen.failed_unit = Some(unit.name.clone());
            }
            observed.server_failures.push((*index, masked_failure));
        }
        Some(health)
    }

    /// The nodes on which a block may start units.
    fn nodes_with_units(&self, block: &Block) -> Vec<String> {
        let has_systemd = self.chapter.header.machines.as_ref().is_some_and(|it| it.systemd);
        let Some(console) = block.console().filter(|_| has_systemd) else { return Vec::new() };
        if console.steps.iter().any(|step| Command::of(&step.command).runs_any(&["ssh"])) {
            return self.cluster.nodes();
        }
        self.nodes(block)
    }

    fn units_of(&self, node: &str, pattern: &str) -> Option<Vec<Unit>> {
        let command = format!("systemctl show -p {} -- {}", Unit::PROPERTIES, lab::quoted(pattern));
        let output = self.cluster.exec(node, &command, lab::STEP_LIMIT).ok()?;
        let units = output.lines.split(String::is_empty).filter_map(Unit::parse);
        (output.exit == 0).then(|| units.collect())
    }
}
