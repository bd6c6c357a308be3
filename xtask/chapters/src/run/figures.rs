//! Collects what the pictures, tables and recordings of a chapter show.

use std::collections::BTreeMap;
use std::thread;
use std::time::{Duration, Instant};

use super::session::{Ended, Progress, Script, Session};
use super::{ASK, HOME, Runner, in_time};
use crate::document::{Block, Clip, Made, Picture};
use crate::record::{Seen, StepRecord, generated, help, recording, timeline, topology};
use lab::Output;
use lab::project::STATUS;

/// A topology picture is a diagram of the cluster's nodes and their status. The runner records the
/// status only after it has stayed unchanged for this time. The time must be longer than the
/// interval of the members' health checks (one second).
const SETTLED: Duration = Duration::from_secs(2);

/// How long the runner waits, at most, for the cluster to become stable. The runner then records
/// the topology picture.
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
    pub(super) fn picture(
        &mut self,
        block: &Block,
        picture: &Picture,
        seen: &mut Seen,
    ) -> anyhow::Result<()> {
        let mut nodes = self.cluster.states()?;
        nodes.retain(|node| self.nodes(block).contains(&node.name));
        let mut answers = BTreeMap::new();
        for node in nodes.iter().filter(|node| picture.asks(node)) {
            let Some(command) = &picture.command else { break };
            let script = Script {
                commands: vec![(self.cluster.localise(command), None)],
                restore: self.left.states.get(&(node.name.clone(), None)).cloned(),
                ..Script::default()
            };
            let mut session = Session::start(self.cluster, &node.name, &script)?;
            let Ended { end, lines, .. } = session.finish(Instant::now() + ASK);
            let first = lines.first().map(|line| self.line(block, line, false).compared());
            let first = first.unwrap_or_default();
            anyhow::ensure!(
                end == Progress::Done(0),
                "`{command}` failed on {}: {first}",
                node.name
            );
            answers.insert(node.name.clone(), first);
        }
        let command = picture.command.clone().unwrap_or_default();
        let lines = picture.describe(&nodes, &answers);
        seen.steps.push(StepRecord { command, lines, ..StepRecord::default() });
        Ok(())
    }

    pub(super) fn topology(&self, block: &Block, seen: &mut Seen) -> anyhow::Result<()> {
        let lines = self.settled(block);
        let command = STATUS.to_owned();
        seen.steps.push(StepRecord { command, exit: 0, lines, ..StepRecord::default() });
        Ok(())
    }

    pub(super) fn timeline(&self, block: &Block, seen: &mut Seen) -> anyhow::Result<()> {
        let lines = timeline::describe(&self.statuses(block), &self.left.events);
        let command = STATUS.to_owned();
        seen.steps.push(StepRecord { command, exit: 0, lines, ..StepRecord::default() });
        Ok(())
    }

    pub(super) fn recording(
        &self,
        block: &Block,
        clip: &Clip,
        seen: &mut Seen,
    ) -> anyhow::Result<()> {
        let blocks = &self.chapter.blocks;
        let covered = clip.blocks(blocks, block).map_err(|problem| anyhow::anyhow!("{problem}"))?;
        let observations = self.observed.clone().or_else(|| self.cluster.observations());
        let observations = observations.ok_or_else(|| {
            anyhow::anyhow!("the nodes were not observed from the start; run the chapter again")
        })?;
        let times = &self.left.starts[covered.start..=covered.end];
        let lines = recording::lines(observations, &blocks[covered], times)?;
        let lines = lines.iter().map(|line| self.cluster.generalise(line)).collect();
        seen.steps.push(StepRecord { lines, ..StepRecord::default() });
        Ok(())
    }

    pub(super) fn made(&self, block: &Block, made: &Made, seen: &mut Seen) -> anyhow::Result<()> {
        let node = self.nodes(block).first().cloned().unwrap_or_default();
        let run = |command: &str| {
            let limit = lab::STEP_LIMIT;
            let output = self.cluster.exec(&node, &format!("cd {HOME} && {command}"), limit)?;
            in_time(&output, limit)?;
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
