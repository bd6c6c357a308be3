//! Runs one block: resolves its nodes, and passes it to the method for its action.

use std::time::Instant;

use super::{Runner, cluster, curl, daemons};
use crate::document::{Action, Block, Place};
use crate::project::checked;
use crate::record::BlockResult;
use lab::view::now_ms;

impl Runner<'_> {
    /// Runs a block whose place may still name captured values. An error becomes
    /// [`BlockResult::abort_reason`].
    pub(super) fn run_block(&mut self, written: &Block) -> BlockResult {
        let mut seen = BlockResult::default();
        let block = &match self.resolve(written) {
            Ok(block) => block,
            Err(why) => return BlockResult { abort_reason: Some(why.to_string()), ..seen },
        };
        if written.place.depends_on_run() {
            seen.place = Some(block.place_name());
        }
        // A process or a unit that this block stops on purpose must not be reported as dead.
        self.release(block);
        self.prepare_units(block);

        let started = Instant::now();
        if block.place == Place::Host && !block.hide {
            self.state.events.push((now_ms(), block.label()));
        }
        let matches_before = self.state.redaction.match_counts.clone();
        match self.perform_action(block, &mut seen) {
            Ok(()) => self.state.named_nodes.follow(written, &self.cluster.nodes()),
            Err(error) => seen.abort_reason = Some(format!("{error:#}")),
        }

        let matches = self.state.redaction.match_counts.iter();
        let new_matches = matches.filter(|(rule, count)| matches_before.get(*rule) != Some(*count));
        seen.rules = new_matches.map(|(rule, _)| rule.clone()).collect();
        seen.elapsed = started.elapsed();
        seen.date = Some(checked::today());
        self.watch_units(block);
        seen
    }

    fn perform_action(&mut self, block: &Block, seen: &mut BlockResult) -> anyhow::Result<()> {
        if matches!(block.action, Action::Console(_) | Action::File(_)) {
            self.state.named_nodes.check_running(&self.nodes(block))?;
        }
        match &block.action {
            Action::Console(console) => self.commands(block, console, seen),
            Action::Event { is_reset: true, .. } => self.reset_nodes(),
            Action::Event { event, .. } => self.cluster.cause(event),
            Action::Figure(figure) => self.figure(block, figure, seen),
            Action::File(shown) => self.file(block, shown),
            Action::Topology { .. } => self.topology(block, seen),
            Action::Timeline { .. } => self.timeline(block, seen),
            Action::Made { made, .. } => self.made(block, made, seen),
            Action::Recording(clip) => self.recording(block, clip, seen),
            Action::NotRun(_) | Action::Provenance | Action::Replay { .. } => Ok(()),
        }
    }

    /// Installs the tools that notice HTTP errors and detached servers on nodes without an agent.
    pub(super) fn install_failure_detectors(&self) {
        let mut script = curl::install();
        if self.chapter.header.has_systemd() {
            script += &format!("; {}", daemons::install_reaper());
        }
        // A node that does not answer fails at its first block.
        cluster::exec_on_each(self.cluster, &self.cluster.nodes(), &script);
    }

    /// Replaces all nodes with new ones. If that fails, no further block can run.
    fn reset_nodes(&mut self) -> anyhow::Result<()> {
        let result = self.cluster.reset();
        self.is_stuck = result.is_err();
        result?;
        self.install_failure_detectors();
        Ok(())
    }
}
