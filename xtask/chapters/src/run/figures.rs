//! Collects what the figures, tables and recordings of a chapter show.

use std::ops::Range;
use std::thread;
use std::time::{Duration, Instant};

use super::ending::{Ended, Progress};
use super::script::Script;
use super::session::Session;
use super::{HOME, Runner, SHELL_REPLY_TIMEOUT, addresses, captured_values, ensure_in_time};
use crate::document::node_values::is_value;
use crate::document::{Block, Clip, Figure, FigureNode, Made, values};
use crate::record::{BlockResult, StepRecord, generated, help, recording, timeline, topology};
use lab::Output;
use lab::engine::State;
use lab::project::STATUS;

/// A topology figure is a diagram of the cluster's nodes and their status. The runner records the
/// status only after it has stayed unchanged for this time. The time must be longer than the
/// interval of the members' health checks (one second).
const SETTLED: Duration = Duration::from_secs(2);

/// How long the runner waits, at most, for the cluster to become stable. The runner then records
/// the topology figure.
const UNSETTLED: Duration = Duration::from_secs(10);

/// Time between two status queries while the runner waits for a stable cluster state.
const BETWEEN_LOOKS: Duration = Duration::from_millis(400);

impl Runner<'_> {
    /// Queries the agent's status on each node that the code block names. A status is `None` if the
    /// node is not running, and JSON null if the node is running without an agent.
    fn statuses(&self, block: &Block) -> Vec<(String, Option<serde_json::Value>)> {
        let ask = |node: String| {
            let output = self.cluster.exec(&node, STATUS, lab::STEP_LIMIT);
            let said = |output: Output| serde_json::from_str(&output.lines.join("\n"));
            let value = output.ok().map(|output| said(output).unwrap_or_default());
            (node, value)
        };
        self.nodes(block).into_iter().map(ask).collect()
    }

    /// Describes the cluster's topology as text lines for the book to record. Waits until the
    /// topology has been stable for [`SETTLED`]. The wait lasts at most [`UNSETTLED`].
    fn settled(&self, block: &Block) -> Vec<String> {
        let look = || topology::describe(&self.statuses(block));
        let mut lines = look();
        let (began, mut since) = (Instant::now(), Instant::now());
        while since.elapsed() < SETTLED && began.elapsed() < UNSETTLED {
            thread::sleep(BETWEEN_LOOKS);
            let now = look();
            if now != lines {
                (since, lines) = (Instant::now(), now);
            }
        }
        lines
    }

    /// Notes the state of the nodes, and asks them for their roles.
    pub(super) fn figure(
        &mut self,
        block: &Block,
        figure: &Figure,
        seen: &mut BlockResult,
    ) -> anyhow::Result<()> {
        let mut states = self.cluster.states()?;
        states.retain(|state| self.nodes(block).contains(&state.name));
        let words = figure.named_nodes();

        let mut nodes = Vec::new();
        for state in states {
            let named = &self.state.named_nodes;
            // After an election, a node that the figure does not name is another one in each run.
            let own_name = named.is_empty().then_some(&state.name);
            let word = own_name.or(named.word_for(&state.name, &words));
            let word = word.or(named.switched_off_as(&state.name)).cloned();

            nodes.push(FigureNode { state, word, answer: String::new() });
        }
        if let Some(command) = &figure.command {
            let is_asked = |node: &&mut FigureNode| {
                node.state.state == State::Running && figure.role_of(node).is_none()
            };
            self.ask_roles(block, command, nodes.iter_mut().filter(is_asked))?;
        }
        let command = figure.command.clone().unwrap_or_default();
        let lines = figure.describe(&nodes);
        seen.steps.push(StepRecord { command, lines, ..StepRecord::default() });
        Ok(())
    }

    /// Runs the command of a figure on these nodes at the same time, and notes their first lines.
    fn ask_roles<'n>(
        &mut self,
        block: &Block,
        command: &str,
        nodes: impl Iterator<Item = &'n mut FigureNode>,
    ) -> anyhow::Result<()> {
        let text = captured_values::line(&self.cluster.localise(command), &self.state.captured);
        let mut started = Vec::new();
        for node in nodes {
            let script = Script {
                commands: vec![(text.clone().whole(), None)],
                restore: self
                    .state
                    .shell_state_files
                    .get(&(node.state.name.clone(), None))
                    .cloned(),
                ..Script::default()
            };
            started.push((Session::start(self.cluster, &node.state.name, &script)?, node));
        }

        for (mut session, node) in started {
            let Ended { end, lines, .. } = session.finish(Instant::now() + SHELL_REPLY_TIMEOUT);
            node.answer =
                lines.first().map_or_default(|line| self.line(block, line, false).compared());
            let (name, answer) = (&node.state.name, &node.answer);
            anyhow::ensure!(end == Progress::Done(0), "`{command}` failed on {name}: {answer}");
        }
        Ok(())
    }

    pub(super) fn topology(&self, block: &Block, seen: &mut BlockResult) -> anyhow::Result<()> {
        let lines = self.settled(block);
        let command = STATUS.to_owned();
        seen.steps.push(StepRecord { command, exit: 0, lines, ..StepRecord::default() });
        Ok(())
    }

    pub(super) fn timeline(&self, block: &Block, seen: &mut BlockResult) -> anyhow::Result<()> {
        let lines = timeline::describe(&self.statuses(block), &self.state.events);
        let command = STATUS.to_owned();
        seen.steps.push(StepRecord { command, exit: 0, lines, ..StepRecord::default() });
        Ok(())
    }

    pub(super) fn recording(
        &self,
        block: &Block,
        clip: &Clip,
        seen: &mut BlockResult,
    ) -> anyhow::Result<()> {
        let blocks = &self.chapter.blocks;
        let covered = clip.blocks(blocks, block).map_err(|problem| anyhow::anyhow!("{problem}"))?;
        let observations = self.cluster_history.clone().or_else(|| self.cluster.observations());
        let observations = observations.ok_or_else(|| {
            anyhow::anyhow!("the nodes were not observed from the start; run the chapter again")
        })?;
        let times = &self.state.block_start_times[covered.start..=covered.end];
        let renaming = self.renaming(&covered);
        let mut lines = recording::lines(observations, &blocks[covered], times)?;
        for line in &mut lines {
            *line = values::replace(&self.cluster.generalise(line), &renaming);
        }
        seen.steps.push(StepRecord { lines, ..StepRecord::default() });
        Ok(())
    }

    /// New names and addresses for the nodes in a recording of these blocks, so that it is the same
    /// whichever node was elected.
    fn renaming(&self, covered: &Range<usize>) -> Vec<(String, String)> {
        let header = &self.chapter.header;
        let mut text = String::new();
        for block in &self.chapter.blocks[covered.clone()] {
            let place = block.place.nodes(&[]).into_iter().filter(|word| is_value(word));
            text.extend(place.chain(recording::commands(block)).map(|part| part + "\n"));
        }
        let free = header.names.iter().filter(|node| !values::has_word(&text, node));
        let free = Vec::from_iter(free.cloned());

        let mut renaming = Vec::new();
        for (old, new) in
            self.state.named_nodes.renaming(covered, &|word| text.contains(word), &free)
        {
            if old != new {
                renaming.push((addresses::in_text(header, &old), addresses::in_text(header, &new)));
                renaming.push((old, new));
            }
        }
        renaming
    }

    pub(super) fn made(
        &self,
        block: &Block,
        made: &Made,
        seen: &mut BlockResult,
    ) -> anyhow::Result<()> {
        let node = self.nodes(block).first().cloned().unwrap_or_default();
        let run = |command: &str| {
            let limit = lab::STEP_LIMIT;
            let output = self.cluster.exec(&node, &format!("cd {HOME} && {command}"), limit)?;
            ensure_in_time(&output, limit)?;
            let lines = output.lines.iter().map(|line| self.cluster.generalise(line)).collect();
            anyhow::Ok(Output { lines, ..output })
        };

        let command = made.command();
        let output = run(&command)?;
        let mut lines = generated::lines(made, output.lines).map_err(|why| anyhow::anyhow!(why))?;
        if *made == Made::Commands {
            lines = help::record(lines, &|command| Ok(run(command)?.lines))?;
        }
        seen.steps.push(StepRecord { command, exit: output.exit, lines, ..StepRecord::default() });
        Ok(())
    }
}
