//! Runs the commands of a block, in a chapter of any version or in a page. They differ in how long
//! a shell lives, which is the subject of [`super::shells`].

use std::ops::Range;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::Context as _;

use super::session::{Ended, Progress};
use super::{Left, Runner, Shared, captured_values, curl};
use crate::document::{Block, Console, Finding, Layout, Lifetime, Mode, Role, Step};
use crate::judge::{compare, http};
use crate::record::Seen;

/// A new block that waits is done when its output has stayed the same for this time.
pub(super) const STEADY: Duration = Duration::from_secs(2);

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
        let limit = console.wait.or(console.eventually);
        self.repeat(block, last..console.steps.len(), limit, &mut attempt, seen)
    }

    /// Runs these steps until their output is right, or until `limit` is over.
    fn repeat(
        &mut self,
        block: &Block,
        steps: Range<usize>,
        limit: Option<Duration>,
        attempt: &mut Attempt,
        seen: &mut Seen,
    ) -> anyhow::Result<()> {
        let console = block.console().context("the block has no commands")?;
        let until = (Instant::now() + limit.unwrap_or_default()).min(self.deadline);
        let is_new = self.run.policy.new.contains(&self.index) && steps.end == console.steps.len();

        // Each attempt starts from this state.
        let first_attempt = attempt.clone();
        let first_seen = seen.clone();
        let Left { memory, jobs, states, .. } = self.left.clone();
        let raw_lines = self.raw.len();

        let mut same_since = Instant::now();
        loop {
            let before = std::mem::replace(seen, first_seen.clone()).steps;
            attempt.clone_from(&first_attempt);
            self.left.memory.clone_from(&memory);
            self.left.jobs.clone_from(&jobs);
            self.raw.truncate(raw_lines);
            if steps.start > 0 {
                self.left.states.clone_from(&states);
            }

            let began = Instant::now();
            let result = self.attempt(block, console, steps.clone(), attempt, seen);
            if seen.steps != before {
                same_since = Instant::now();
            }
            let is_steady = !is_new || same_since.elapsed() >= STEADY;
            let is_right = || self.run.policy.ends_wait(self.chapter, self.index, seen);
            let is_done = result.is_ok() && is_steady && is_right();
            let has_given_up = self.audience.as_ref().is_some_and(|it| it.has_given_up());
            if is_done || self.is_stuck || has_given_up || Instant::now() + console.every > until {
                return result;
            }
            self.tell(|audience| audience.repeats());
            // Slow answers mean a busy machine, and more attempts would only delay the nodes.
            let rest = began.elapsed().min(Duration::from_secs(1));
            thread::sleep(console.every.max(rest.min(until - Instant::now())));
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
        let mut shells = self.open(block, console, steps.clone())?;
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
                Role::Command => self.execute(block, console, step, &mut shells, limit)?,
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
            self.note(block, console, step, &ended, seen)?;
            if compare::has_failed(block, seen) {
                break;
            }
            if self.lifetime() == Lifetime::Command {
                self.capture(block, console, seen)?;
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
