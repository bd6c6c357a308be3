//! Runs the commands of a block, in a chapter of any version or in a page. They differ in how long
//! a shell lives, which is the subject of [`super::shells`].

use std::thread;
use std::time::{Duration, Instant};

use anyhow::Context as _;

use super::session::{Ended, Progress};
use super::{Runner, captured_values, curl};
use crate::document::{Block, Console, Finding, Layout, Lifetime, Mode, Role, Step};
use crate::judge::{compare, http};
use crate::record::Seen;

/// A new block that waits is done when its output has stayed the same for this time.
pub(super) const STEADY: Duration = Duration::from_secs(2);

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
            Mode::Run => self.repeat(block, console, is_new, seen),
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

    /// Runs the block until its output is right, or until the time of `eventually` is over.
    fn repeat(
        &mut self,
        block: &Block,
        console: &Console,
        is_new: bool,
        seen: &mut Seen,
    ) -> anyhow::Result<()> {
        let until = (Instant::now() + console.eventually.unwrap_or_default()).min(self.deadline);
        let memory = self.left.memory.clone();
        let mut same_since = Instant::now();
        loop {
            let before = std::mem::take(seen).steps;
            self.left.memory = memory.clone();
            self.left.jobs.retain(|job| job.block != self.index);
            self.raw.clear();
            let began = Instant::now();
            let result = self.attempt(block, console, &console.steps, seen);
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
        steps: &[Step],
        seen: &mut Seen,
    ) -> anyhow::Result<()> {
        let mut shells = self.open(block, console)?;
        let mut whole = vec![Ended::new(Progress::Done(0), Vec::new()); self.nodes(block).len()];
        let mut client = None;
        let mut http_errors = Vec::new();
        for (number, step) in steps.iter().enumerate() {
            let limit = self.time_left()?.min(console.timeout);
            if step.role != Role::Output {
                self.tell(|audience| audience.command(&step.command));
            }
            let ended = match step.role {
                Role::Output => {
                    if step.layout != Layout::Visible {
                        for all in &mut whole {
                            all.lines.retain(|line| !curl::is_meter(line));
                        }
                    }
                    std::mem::take(&mut whole)
                }
                Role::Command => self.execute(block, console, step, &mut shells, limit)?,
                Role::Dialogue | Role::Typed => {
                    vec![self.converse(block, number, &mut client, limit, seen)?]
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
        if let Some(finding) = http_errors.iter().find_map(|it| it.finding(block, &seen.steps)) {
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
