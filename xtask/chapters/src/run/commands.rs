//! Runs the commands of a block, and repeats them while the block waits.

use std::ops::Range;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::Context as _;

use super::session::{Ended, Progress};
use super::{Left, Runner, Shared, captured_values, curl};
use crate::document::{Block, Console, Finding, Layout, Mode, Role, Step};
use crate::judge::{compare, http};
use crate::record::Seen;

/// What the steps of a block leave for its later steps.
#[derive(Clone, Default)]
pub(super) struct Attempt {
    /// All that each node has printed.
    whole: Vec<Ended>,
    client: Option<Shared>,
    http_errors: Vec<http::Error>,
}

impl Runner<'_> {
    pub(super) fn commands(
        &mut self,
        block: &Block,
        console: &Console,
        is_new: bool,
        seen: &mut Seen,
    ) -> anyhow::Result<()> {
        self.raw.clear();
        let result = match &console.mode {
            Mode::Run => self.run_to_end(block, console, seen),
            Mode::Start(name) => self.begin(block, console, name, is_new, seen),
            Mode::Stop { name, signal } => self.end(block, console, name, signal, seen),
        };
        self.close_client(console);
        result?;
        self.capture(block, console, seen)
    }

    /// Takes the value even from unexpected output, which the author may be about to accept.
    fn capture(&mut self, block: &Block, console: &Console, seen: &Seen) -> anyhow::Result<()> {
        let Some(capture) = console.capture.as_ref().filter(|_| !compare::has_failed(block, seen))
        else {
            return Ok(());
        };
        let missing = || format!("the output has no match for `capture={}`", capture.name);
        let value = capture.of(&self.raw).with_context(missing)?;
        self.left.captured.insert(capture.name.clone(), value);
        Ok(())
    }

    /// Runs all steps. With `wait`, the last command is repeated apart from the others.
    fn run_to_end(
        &mut self,
        block: &Block,
        console: &Console,
        seen: &mut Seen,
    ) -> anyhow::Result<()> {
        let last = if console.wait.is_some() { console.last_command() } else { 0 };
        let mut attempt = Attempt::default();
        if last > 0 {
            self.repeat(block, 0..last, console.eventually, &mut attempt, seen)?;
            if compare::has_failed(block, seen) {
                return Ok(());
            }
        }
        self.repeat(block, last..console.steps.len(), console.waiting_time(), &mut attempt, seen)
    }

    /// Runs these steps until their output is right, or until `limit` is over.
    ///
    /// A new block shows no output to wait for, and its first output may be the very state that it
    /// should wait out. So after its first success, it waits until `limit` is over, and runs again.
    fn repeat(
        &mut self,
        block: &Block,
        steps: Range<usize>,
        limit: Option<Duration>,
        attempt: &mut Attempt,
        seen: &mut Seen,
    ) -> anyhow::Result<()> {
        let console = block.console().context("the block has no commands")?;
        let end = Instant::now() + limit.unwrap_or_default();
        let until = end.min(self.deadline);
        let is_new = self.run.policy.new.contains(&self.index) && steps.end == console.steps.len();

        // Each attempt starts from this state.
        let first_attempt = attempt.clone();
        let first_seen = seen.clone();
        let Left { memory, jobs, states, .. } = self.left.clone();
        let raw_lines = self.raw.len();

        let mut early_success: Option<Seen> = None;
        loop {
            seen.clone_from(&first_seen);
            attempt.clone_from(&first_attempt);
            self.left.memory.clone_from(&memory);
            self.left.jobs.clone_from(&jobs);
            self.raw.truncate(raw_lines);
            if steps.start > 0 {
                self.left.states.clone_from(&states);
            }

            let began = Instant::now();
            let result = self.attempt(block, console, steps.clone(), attempt, seen);
            let is_right =
                result.is_ok() && self.run.policy.ends_wait(self.chapter, self.index, seen);
            if let Some(early) = early_success {
                // A silent command such as `createdb` may succeed only once. That was its goal.
                if !is_right && early.steps.iter().all(|step| step.lines.is_empty()) {
                    *seen = early;
                    return Ok(());
                }
                seen.has_waited_out = true;
                return result;
            }
            if is_right && is_new && began < end && limit.is_some() {
                early_success = Some(seen.clone());
                // A check will not wait so long, so this time does not count for the chapter.
                let rest = end.saturating_duration_since(Instant::now());
                self.deadline += rest;
                thread::sleep(rest);
                continue;
            }

            let has_given_up = self.audience.as_ref().is_some_and(|it| it.has_given_up());
            let next = Instant::now() + console.every;
            if is_right || has_given_up || next > until {
                seen.has_waited_out = next > end;
                return result;
            }
            // After a timeout, the next attempt gets a new shell with the last saved state.
            self.is_stuck = false;
            self.tell(|audience| audience.repeats());
            // Slow answers mean a busy machine, and more attempts would only delay the nodes.
            let rest = began.elapsed().min(Duration::from_secs(1));
            thread::sleep(
                console.every.max(rest.min(until.saturating_duration_since(Instant::now()))),
            );
        }
    }

    /// Runs these steps of a block once, up to the first one that fails.
    pub(super) fn attempt(
        &mut self,
        block: &Block,
        console: &Console,
        steps: Range<usize>,
        attempt: &mut Attempt,
        seen: &mut Seen,
    ) -> anyhow::Result<()> {
        let Attempt { whole, client, http_errors } = attempt;
        whole.resize(self.nodes(block).len(), Ended::new(Progress::Done(0), Vec::new()));
        for number in steps.clone() {
            let step = &console.steps[number];
            let limit = self.time_left()?.min(console.timeout);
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
                Role::Command => self.execute(block, console, step, limit)?,
                Role::Dialogue | Role::Typed => {
                    vec![self.converse(block, number, client, limit, seen)?]
                }
            };
            // The greeting of a client that starts in the prose is no output of the block.
            if number > 0 || !console.client().is_some_and(|client| client.is_implied) {
                for (all, one) in whole.iter_mut().zip(&ended) {
                    all.lines.extend_from_slice(&one.lines);
                }
            }
            for (node, one) in self.nodes(block).iter().zip(&ended) {
                http_errors.extend(http::errors(number, node, &one.signs));
            }
            self.watch_jobs(block, console, step, &ended);
            self.watch_daemons(block, step, &ended);
            self.note(block, console, step, &ended, seen)?;
            if compare::has_failed(block, seen) {
                break;
            }
        }

        // A later step may show the error, so this waits for the end of the block.
        let goes_on = console.wait.is_some() && steps.end < console.steps.len();
        if !goes_on
            && let Some(finding) = http_errors.iter().find_map(|it| it.finding(block, &seen.steps))
        {
            seen.findings.push(Finding { text: self.cluster.generalise(&finding.text), ..finding });
        }
        Ok(())
    }

    /// The text of a command on a node, with its values and real addresses.
    pub(super) fn command(&self, step: &Step, node: &str) -> anyhow::Result<captured_values::Line> {
        let text = self.cluster.localise(&self.with_values(&step.command, node)?);
        Ok(captured_values::line(&text, &self.left.captured))
    }
}
