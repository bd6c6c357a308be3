//! Turns what a command has printed into the lines that are compared, and looks for masked
//! failures.

use anyhow::bail;

use super::as_written::AsWritten;
use super::ending::{Ended, Progress};
use super::labels::LabelledOutput;
use super::session;
use super::{Runner, addresses};
use crate::document::redact::Memory;
use crate::document::{Block, Console, MaskedFailure, Step, colour, node_values, values};
use crate::judge::compare;
use crate::judge::masked_failures::{self, Failure};
use crate::record::{BlockResult, Line, StepRecord};

impl Runner<'_> {
    /// Adds the result of a command on all nodes of the block to `seen`. Fails if the command did
    /// not end on one of them.
    pub(super) fn note(
        &mut self,
        block: &Block,
        console: &Console,
        step: &Step,
        ended: &[Ended],
        seen: &mut BlockResult,
    ) -> anyhow::Result<()> {
        let mut record = StepRecord { command: step.command.clone(), ..StepRecord::default() };
        self.capture(block, console, ended);
        let real = self.lines(block, console, step, ended, seen)?;
        record.lines = compared(&real);
        let exits = ended.iter().map(|it| self.exit_code(it.end, console));
        let exits = exits.collect::<anyhow::Result<Vec<i64>>>();
        let exits = exits.inspect_err(|_| seen.unfinished.clone_from(&record.lines))?;
        let odd = exits.iter().find(|exit| step.exit.is_some_and(|expected| expected != **exit));
        record.exit = odd.or(exits.first()).copied().unwrap_or_default();
        let may_succeed = console.page.announced_failure.is_some();
        if step.exit.is_some_and(|exit| exit == 0 || may_succeed) && record.exit == 0 {
            seen.masked_failures.extend(self.inner_failure(block, step, ended, &record.lines));
        }
        seen.steps.push(record);
        seen.real.push(real);
        Ok(())
    }

    /// Takes the values that the block has not captured yet, even from unexpected output, which the
    /// author may be about to accept.
    fn capture(&mut self, block: &Block, console: &Console, ended: &[Ended]) {
        let nodes = self.nodes(block);
        for (index, one) in ended.iter().enumerate() {
            let printer = nodes.get(index).map_or("", String::as_str);
            for line in one.lines.iter().filter(|_| !console.captures.is_empty()) {
                let line = colour::plain(line);
                for capture in &console.captures {
                    let value = capture.value_in(&line, printer);
                    let Some(value) =
                        value.filter(|_| !self.in_block.captured.contains(&capture.name))
                    else {
                        continue;
                    };
                    if capture.is_node {
                        let Some(node) = self.node_at(value) else { continue };
                        self.state.named_nodes.capture(&capture.name, &node, self.index);
                    }
                    self.state.captured.insert(capture.name.clone(), value.to_owned());
                    self.in_block.captured.insert(capture.name.clone());
                }
            }
        }
    }

    /// The node that a program means by a name or an address, with or without a port.
    fn node_at(&self, value: &str) -> Option<String> {
        let header = &self.chapter.header;
        let value = self.cluster.generalise(value.trim());
        let host = value.rsplit(['/', '@']).next()?.split(':').next()?;
        let has_address = |node: &&String| addresses::in_text(header, node) == host;
        header.names.iter().find(has_address).or_else(|| header.node_called(host)).cloned()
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
                let other = match console.terminal {
                    Some(_) => "answer its question with `answers=`",
                    None => "keep it running with `bg=NAME`",
                };
                bail!(
                    "timed out after {}; allow more with `timeout=`, or {other}",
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
    ) -> Option<MaskedFailure> {
        let (node, failure) = self.nodes(block).into_iter().zip(ended).find_map(|(node, it)| {
            let command = self.command(step, &node).ok()?.text;
            Some((node, masked_failures::failure(&command, &it.trap_events, &it.lines)?))
        })?;
        let command = self.cluster.generalise(&failure.command);
        Failure { command, ..failure }.masked_failure(step, &node, output)
    }

    /// The output of all nodes, each below its label. If the text shows one output without labels,
    /// that stands for the output of each node.
    fn lines(
        &mut self,
        block: &Block,
        console: &Console,
        step: &Step,
        ended: &[Ended],
        seen: &mut BlockResult,
    ) -> anyhow::Result<Vec<Line>> {
        let nodes = self.nodes(block);
        let elected = self.elected_in(ended);
        let mut outputs = Vec::new();
        for (index, one) in ended.iter().enumerate() {
            let node = nodes.get(index).cloned().unwrap_or_default();
            let written = self.as_written(block, step, &node, &elected)?;
            let mut lines = Vec::new();
            for line in compare::trim_output(step, &one.lines) {
                lines.push(self.line_as(block, line, console.terminal.is_some(), written.as_ref()));
            }
            outputs.push(LabelledOutput { label: node, lines });
        }
        if ended.len() < 2 || ended.iter().all(|it| it.lines.is_empty()) {
            return Ok(outputs.into_iter().flat_map(|output| output.lines).collect());
        }

        let mut outputs = self.relabel(console, step, outputs);
        let has_labels = step.expected.iter().any(|line| console.labels.contains(line));
        if outputs.len() == 1 && !has_labels {
            return Ok(outputs.remove(0).lines);
        }
        let mut labelled = Vec::new();
        for LabelledOutput { label, lines } in &outputs {
            // A page may put an empty line between two nodes.
            let has_gap = |pair: &[String]| pair[0].is_empty() && pair[1] == format!("{label}:");
            if step.expected.windows(2).any(has_gap) {
                labelled.push(Line::of(Vec::new()));
            }
            labelled.push(Line::label(label));
            labelled.extend_from_slice(lines);
        }
        let fits = |lines: &[Line]| compare::output_matches(console, step, &compared(lines));
        let other = outputs.iter().find(|output| !fits(&output.lines));
        // A line like `db:` is output if each node prints it.
        if step.expected.is_empty() || (has_labels && (other.is_some() || fits(&labelled))) {
            return Ok(labelled);
        }
        if fits(&labelled) {
            if let Some(LabelledOutput { label, .. }) = other {
                let next = "name the nodes that print it, with `node=` or with labels like `web:`";
                let text = format!("{label} has not printed this output");
                seen.masked_failures.push(MaskedFailure::new(step.first, text, next));
            }
            return Ok(labelled);
        }
        let is_same = outputs.array_windows().all(|[one, next]| one.compared() == next.compared());
        Ok(if other.is_none() || is_same { outputs.swap_remove(0).lines } else { labelled })
    }

    /// The captured nodes that an output names, each with its `${NAME}`. There are none if it also
    /// names another node, because it is then a list of members, which is the same in each run.
    fn elected_in(&self, ended: &[Ended]) -> Vec<(String, String)> {
        let named = &self.state.named_nodes;
        if named.is_empty() {
            return Vec::new();
        }
        let text = Vec::from_iter(ended.iter().map(|one| one.lines.join("\n"))).join("\n");
        let text = self.cluster.generalise(&text);

        let mut elected = Vec::new();
        let mut elected_nodes = Vec::new();
        for (name, value) in &self.state.captured {
            let (word, value) = (node_values::reference(name), self.cluster.generalise(value));
            if let Some(node) = named.node(&word).filter(|_| values::has_word(&text, &value)) {
                elected_nodes.push(node.to_owned());
                elected.push((value, word));
            }
        }
        let header = &self.chapter.header;
        let mut others = header.names.iter().filter(|node| !elected_nodes.contains(node));
        let is_named = |node: &String| {
            values::has_word(&text, node)
                || values::has_word(&text, &addresses::in_text(header, node))
        };
        if others.any(is_named) { Vec::new() } else { elected }
    }

    /// `None` if neither the expected lines nor the output have anything to translate.
    pub(super) fn as_written(
        &self,
        block: &Block,
        step: &Step,
        node: &str,
        elected: &[(String, String)],
    ) -> anyhow::Result<Option<AsWritten>> {
        let text = step.expected.join("\n");
        let mut values = self.placeholders_in(&text, node)?;
        let references = self.state.captured.keys().map(|name| node_values::reference(name));
        let used = references.filter(|word| text.contains(word));
        values.extend(used.map(|word| (word.clone(), word)));
        for (_, value) in &mut values {
            *value = self.cluster.generalise(&self.fill_in_captures(value));
        }

        let captures = block.console().into_iter().flat_map(|console| &console.captures);
        let captures = Vec::from_iter(captures.filter(|capture| capture.is_node).cloned());
        let has_nothing = values.is_empty() && elected.is_empty() && captures.is_empty();
        if has_nothing && !addresses::has_any(&self.chapter.header, &text) {
            return Ok(None);
        }
        let written = AsWritten::new(&step.expected, &values, &|line| block.rules.masked(line));
        Ok(written.map(|written| written.with_elected(elected.to_vec(), captures)))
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
        let mut text = session::without_line_number(&self.cluster.generalise(&text));
        if let Some(written) = written {
            text = written.line(text.trim_end(), &|it| rules.line(it, &mut Memory::default()));
        }
        Line::of(rules.pieces(text.trim_end(), &mut self.state.redaction))
    }
}

fn compared(lines: &[Line]) -> Vec<String> {
    lines.iter().map(Line::compared).collect()
}
