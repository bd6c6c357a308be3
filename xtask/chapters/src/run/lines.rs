//! Turns what a command has printed into the lines that are compared, and looks for findings.

use anyhow::bail;

use super::as_written::AsWritten;
use super::session::{self, Ended, Progress};
use super::{Runner, addresses};
use crate::document::redact::Memory;
use crate::document::{Block, Console, Finding, Step, colour};
use crate::judge::compare;
use crate::judge::findings::{self, Failure};
use crate::record::{Line, Seen, StepRecord};

impl Runner<'_> {
    /// Adds the result of a command on all nodes of the block to `seen`. Fails if the command did
    /// not end on one of them.
    pub(super) fn note(
        &mut self,
        block: &Block,
        console: &Console,
        step: &Step,
        ended: &[Ended],
        seen: &mut Seen,
    ) -> anyhow::Result<()> {
        let mut record = StepRecord { command: step.command.clone(), ..StepRecord::default() };
        let real = self.lines(block, console, step, ended, seen)?;
        record.lines = compared(&real);
        let exits = ended.iter().map(|it| self.exit_code(it.end, console));
        let exits = exits.collect::<anyhow::Result<Vec<i64>>>();
        let exits = exits.inspect_err(|_| seen.unfinished.clone_from(&record.lines))?;
        let odd = exits.iter().find(|exit| step.exit.is_some_and(|expected| expected != **exit));
        record.exit = odd.or(exits.first()).copied().unwrap_or_default();
        let may_succeed = console.page.failure.is_some();
        if step.exit.is_some_and(|exit| exit == 0 || may_succeed) && record.exit == 0 {
            seen.findings.extend(self.inner_failure(block, step, ended, &record.lines));
        }
        seen.steps.push(record);
        seen.real.push(real);
        Ok(())
    }

    /// The exit code of a command, or why it has none.
    fn exit_code(&self, end: Progress, console: &Console) -> anyhow::Result<i64> {
        match end {
            Progress::Done(code) => Ok(code),
            Progress::Exited(code) => {
                let code = code.map_or_default(|code| format!(" with exit code {code}"));
                bail!("the command ended the shell{code}; run it in a subshell, like `(exit 3)`")
            }
            Progress::TooMuch => bail!("the block printed more than 8 MiB; add `| head`"),
            Progress::Late | Progress::Printed => {
                // The limit of the chapter may have come first.
                self.time_left()?;
                bail!(
                    "timed out after {}; allow more with `timeout=`, or keep it running with \
                     `bg=NAME`",
                    humantime::format_duration(console.timeout)
                )
            }
        }
    }

    /// The first failure inside a command that has succeeded, unless the text shows it.
    fn inner_failure(
        &self,
        block: &Block,
        step: &Step,
        ended: &[Ended],
        output: &[String],
    ) -> Option<Finding> {
        let (node, failure) = self.nodes(block).into_iter().zip(ended).find_map(|(node, it)| {
            let command = self.command(step, &node).ok()?.text;
            Some((node, findings::failure(&command, &it.signs, &it.lines)?))
        })?;
        let command = self.cluster.generalise(&failure.command);
        Failure { command, ..failure }.finding(step, &node, output)
    }

    /// The output of all nodes, each below its label. If the text shows one output without labels,
    /// that stands for the output of each node.
    fn lines(
        &mut self,
        block: &Block,
        console: &Console,
        step: &Step,
        ended: &[Ended],
        seen: &mut Seen,
    ) -> anyhow::Result<Vec<Line>> {
        let nodes = self.nodes(block);
        let mut of_nodes = Vec::new();
        for (index, one) in ended.iter().enumerate() {
            let written = self.as_written(block, step, nodes.get(index).map_or("", |it| it))?;
            let mut lines = Vec::new();
            for line in compare::essential(step, &one.lines) {
                self.raw.push(colour::plain(line));
                lines.push(self.line_as(block, line, console.terminal.is_some(), written.as_ref()));
            }
            of_nodes.push(lines);
        }
        if ended.len() < 2 || ended.iter().all(|it| it.lines.is_empty()) {
            return Ok(of_nodes.concat());
        }
        let mut labelled = Vec::new();
        for (node, lines) in nodes.iter().zip(&of_nodes) {
            // A page may put an empty line between two nodes.
            let has_gap = |pair: &[String]| pair[0].is_empty() && pair[1] == format!("{node}:");
            if step.expected.windows(2).any(has_gap) {
                labelled.push(Line::of(Vec::new()));
            }
            labelled.push(Line::label(node));
            labelled.extend_from_slice(lines);
        }
        let is_label = |line: &String| nodes.iter().any(|node| *line == format!("{node}:"));
        let fits = |lines: &[Line]| compare::fits(console, step, &compared(lines));
        let other = nodes.iter().zip(&of_nodes).find(|(_, lines)| !fits(lines));
        // A line like `db:` is output if each node prints it.
        let has_labels = step.expected.iter().any(is_label) && (other.is_some() || fits(&labelled));
        if step.expected.is_empty() || has_labels {
            return Ok(labelled);
        }
        if fits(&labelled) {
            if let Some((node, _)) = other {
                let next = "name the nodes that print it, with `node=` or with labels like `web:`";
                let text = format!("{node} has not printed this output");
                seen.findings.push(Finding::new(step.first, text, next));
            }
            return Ok(labelled);
        }
        let is_same = of_nodes.windows(2).all(|pair| compared(&pair[0]) == compared(&pair[1]));
        Ok(if other.is_none() || is_same { of_nodes.swap_remove(0) } else { labelled })
    }

    /// `None` if the expected lines have neither a placeholder nor an address of a node.
    pub(super) fn as_written(
        &self,
        block: &Block,
        step: &Step,
        node: &str,
    ) -> anyhow::Result<Option<AsWritten>> {
        let text = step.expected.join("\n");
        let mut values = self.values(&text, node)?;
        for (_, value) in &mut values {
            *value = self.cluster.generalise(&self.filled(value));
        }
        if values.is_empty() && !addresses::has_any(&self.chapter.header, &text) {
            return Ok(None);
        }
        Ok(AsWritten::new(&step.expected, &values, &|line| block.rules.masked(line)))
    }

    pub(super) fn line(&mut self, block: &Block, text: &str, has_colours: bool) -> Line {
        self.line_as(block, text, has_colours, None)
    }

    pub(super) fn line_as(
        &mut self,
        block: &Block,
        text: &str,
        has_colours: bool,
        written: Option<&AsWritten>,
    ) -> Line {
        let rules = &block.rules;
        let text = if has_colours { rules.safely_coloured(text) } else { colour::plain(text) };
        let mut text = session::as_interactive(&self.cluster.generalise(&text));
        if let Some(written) = written {
            text = written.line(text.trim_end(), &|it| rules.line(it, &mut Memory::default()));
        }
        Line::of(rules.pieces(text.trim_end(), &mut self.left.memory))
    }
}

fn compared(lines: &[Line]) -> Vec<String> {
    lines.iter().map(Line::compared).collect()
}
