//! Runs the commands of a block, and repeats them while the block waits.

use std::ops::Range;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::bail;

use super::ending::{Ended, Progress};
use super::{BlockProgress, RunState, Runner, SharedShell, captured_values, curl};
use crate::document::{Block, Capture, Console, Layout, MaskedFailure, Mode, Role, Step};
use crate::judge::{compare, http, repetition};
use crate::record::BlockResult;

/// The least and the most time between two attempts of a command.
const SHORTEST_PAUSE: Duration = Duration::from_millis(100);
const LONGEST_PAUSE: Duration = Duration::from_secs(1);

/// What the steps of a block leave for its later steps.
#[derive(Clone, Default)]
pub(super) struct Attempt {
    /// All that each node has printed.
    whole: Vec<Ended>,
    client: Option<SharedShell>,
    http_errors: Vec<http::Error>,
}

/// The state before some steps, from which they can run again.
struct Checkpoint {
    attempt: Attempt,
    seen: BlockResult,
    in_block: BlockProgress,
    state: RunState,
}

impl Runner<'_> {
    pub(super) fn commands(
        &mut self,
        block: &Block,
        console: &Console,
        seen: &mut BlockResult,
    ) -> anyhow::Result<()> {
        self.in_block = BlockProgress::default();
        for node in self.nodes(block) {
            let answer = |answer: &String| {
                Ok(self.fill_in_captures(&self.fill_in_placeholders(answer, &node)?))
            };
            let answers = console.answers.iter().map(answer).collect::<anyhow::Result<_>>()?;
            self.in_block.answers.insert(node, answers);
        }

        let result = match (&console.mode, console.eventually) {
            (Mode::Run, Some(limit)) => self.repeat(block, console, limit, seen),
            (Mode::Run, None) => {
                self.attempt(block, console, 0..console.steps.len(), &mut Attempt::default(), seen)
            }
            (Mode::Start(name), _) => self.begin(block, console, name, seen),
            (Mode::Stop { name, signal }, _) => self.end(block, console, name, signal, seen),
        };
        self.close_client(console);
        result?;
        if compare::has_failed(block, seen) {
            return Ok(());
        }

        if let Some(Capture { name, is_node, .. }) = self.missing_capture(console) {
            let what = if *is_node { "no match that names a node" } else { "no match" };
            bail!("the output has {what} for `capture={name}`");
        }
        if let Some(unused) = self.in_block.answers.values().map(Vec::len).max().filter(|n| *n > 0)
        {
            let all = console.answers.len();
            let text = format!("the commands have asked for {} of {all} answers", all - unused);
            seen.masked_failures.push(MaskedFailure::new(
                block.span.0,
                text,
                "remove the other answers",
            ));
        }
        Ok(())
    }

    fn missing_capture<'c>(&self, console: &'c Console) -> Option<&'c Capture> {
        console.captures.iter().find(|capture| !self.in_block.captured.contains(&capture.name))
    }

    /// Runs the steps in order, and repeats each one that differs from the text until `limit` is
    /// over. So a command that has worked, such as the join of a cluster, runs only once.
    ///
    /// A new block shows no output to wait for, and its first output may be the very state that it
    /// should wait out. So its last command runs again when `limit` is over.
    fn repeat(
        &mut self,
        block: &Block,
        console: &Console,
        limit: Duration,
        seen: &mut BlockResult,
    ) -> anyhow::Result<()> {
        let started = Instant::now();
        let until = started + limit;
        let starts = console.repeat_starts();
        let mut attempt = Attempt::default();
        // There is one for each element of `starts` that has run.
        let mut checkpoints = Vec::new();
        let mut early_success: Option<BlockResult> = None;

        while let Some(&first) = starts.get(checkpoints.len()) {
            checkpoints.push(self.checkpoint(&attempt, seen));
            let end = starts.get(checkpoints.len()).copied().unwrap_or(console.steps.len());
            let is_last = end == console.steps.len();

            let began = Instant::now();
            let result = self.attempt(block, console, first..end, &mut attempt, seen);
            let lacks_value = is_last && self.missing_capture(console).is_some();
            let is_right = result.is_ok()
                && !lacks_value
                && self.options.policy.ends_wait(self.chapter, self.index, seen);
            seen.has_waited_out = Instant::now() + SHORTEST_PAUSE > until;

            // A silent command such as `createdb` may succeed only once. That was its goal.
            if let Some(early) = early_success.take()
                && !is_right
                && early.steps[first..].iter().all(|step| step.lines.is_empty())
            {
                *seen = early;
                return Ok(());
            }

            let is_over = seen.has_waited_out || self.has_given_up();
            let pause = if is_right && is_last && self.is_new() && !is_over {
                early_success = Some(seen.clone());
                limit
            } else if is_right || is_over {
                result?;
                if compare::has_failed(block, seen) {
                    break;
                }
                continue;
            } else {
                // Slow answers mean a busy machine, and more attempts would only delay the nodes.
                began.elapsed().max(started.elapsed() / 20).clamp(SHORTEST_PAUSE, LONGEST_PAUSE)
            };

            let wrong = repetition::first_wrong_step(block, seen).filter(|_| !is_right);
            let again = starts.partition_point(|start| *start <= wrong.unwrap_or(first).min(first));
            if let Some(checkpoint) = checkpoints.drain(again - 1..).next() {
                self.go_back_to(checkpoint, &mut attempt, seen);
            }
            self.tell(|audience| audience.repeats());
            self.pause_until(until.min(Instant::now() + pause));
        }
        Ok(())
    }

    fn checkpoint(&self, attempt: &Attempt, seen: &BlockResult) -> Checkpoint {
        Checkpoint {
            attempt: attempt.clone(),
            seen: seen.clone(),
            in_block: self.in_block.clone(),
            state: self.state.clone(),
        }
    }

    /// Forgets what the steps after a checkpoint have printed. Their shells and clients stay.
    fn go_back_to(
        &mut self,
        checkpoint: Checkpoint,
        attempt: &mut Attempt,
        seen: &mut BlockResult,
    ) {
        *attempt = checkpoint.attempt;
        *seen = checkpoint.seen;
        self.in_block = checkpoint.in_block;
        self.state.redaction = checkpoint.state.redaction;
        self.state.jobs = checkpoint.state.jobs;
        self.state.captured = checkpoint.state.captured;
        self.state.named_nodes = checkpoint.state.named_nodes;
        // After a timeout, the next attempt gets a new shell with the last saved state.
        self.is_stuck = false;
    }

    fn has_given_up(&self) -> bool {
        self.audience.as_ref().is_some_and(|audience| audience.has_given_up())
    }

    /// Ends early if the audience does not want to wait any longer.
    fn pause_until(&self, end: Instant) {
        while Instant::now() < end && !self.has_given_up() {
            thread::sleep(SHORTEST_PAUSE.min(end.saturating_duration_since(Instant::now())));
        }
    }

    /// Runs these steps of a block once, up to the first one that fails.
    pub(super) fn attempt(
        &mut self,
        block: &Block,
        console: &Console,
        steps: Range<usize>,
        attempt: &mut Attempt,
        seen: &mut BlockResult,
    ) -> anyhow::Result<()> {
        let Attempt { whole, client, http_errors } = attempt;
        // A command on the reader's machine has an output too.
        whole.resize(self.nodes(block).len().max(1), Ended::new(Progress::Done(0), Vec::new()));
        for number in steps.clone() {
            let step = &console.steps[number];
            if step.role != Role::Output {
                self.tell(|audience| audience.command(&step.command));
            }
            let ended = match step.role {
                Role::Output => {
                    if step.layout != Layout::Visible {
                        whole.iter_mut().for_each(|all| curl::drop_meter(&mut all.lines));
                    }
                    std::mem::take(whole)
                }
                Role::Command => self.execute(block, console, step)?,
                Role::Dialogue | Role::Typed => {
                    vec![self.converse(block, number, client, seen)?]
                }
            };
            // The greeting of a client that starts in the prose is no output of the block.
            if number > 0 || !console.client().is_some_and(|client| client.is_implied) {
                for (all, one) in whole.iter_mut().zip(&ended) {
                    all.lines.extend_from_slice(&one.lines);
                }
            }
            for (node, one) in self.nodes(block).iter().zip(&ended) {
                http_errors.extend(http::errors(number, node, &one.trap_events));
            }
            self.watch_jobs(block, console, step, &ended);
            self.watch_daemons(block, step, &ended);
            self.note(block, console, step, &ended, seen)?;
            if compare::has_failed(block, seen) {
                break;
            }
        }

        // A later step may show the error, so this waits for the end of the block.
        let goes_on = console.waiting_time().is_some() && steps.end < console.steps.len();
        if !goes_on
            && let Some(masked_failure) =
                http_errors.iter().find_map(|it| it.masked_failure(block, &seen.steps))
        {
            seen.masked_failures.push(MaskedFailure {
                text: self.cluster.generalise(&masked_failure.text),
                ..masked_failure
            });
        }
        Ok(())
    }

    /// The text of a command on a node, with its values and real addresses.
    pub(super) fn command(&self, step: &Step, node: &str) -> anyhow::Result<captured_values::Line> {
        let text = self.cluster.localise(&self.fill_in_placeholders(&step.command, node)?);
        Ok(captured_values::line(&text, &self.state.captured))
    }
}
