//! Notices a server that ends while later blocks run, whether `bg` or `&` has started it.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use super::ending::{Ended, Progress};
use super::session::Session;
use super::{Cluster, RunState, Runner, SHELL_REPLY_TIMEOUT, SharedShell, ShellKey, locked};
use crate::document::syntax::Command;
use crate::document::{Block, Console, MaskedFailure, Step, colour};
use crate::judge::http;
use crate::judge::servers::{
    SIGNALLED, clears, has_request, is_awaited, is_client, may_ask, may_end, steps, stop_of,
};
use crate::record::{ChapterResult, TrapEvent};

/// A command gets this time to fail, before something else may end it.
pub(super) const TRIAL: Duration = Duration::from_millis(500);
const ADVICE: &str = "correct its command; if it may end, add the word `lenient`";

/// A background command on one node.
#[derive(Clone)]
pub(super) struct Background {
    name: String,
    node: String,
    pub(super) session: SharedShell,
    /// The position of its block.
    block: usize,
    /// The lines that blocks have taken from the session.
    shown: Vec<String>,
    /// Whether a failure would be its own fault, and is not reported yet.
    is_watched: bool,
    /// Whether a block may have asked it to end.
    is_asked: bool,
    is_stopped: bool,
}

impl Background {
    pub(super) fn new(
        name: &str,
        node: &str,
        block: usize,
        session: Session,
        shown: Vec<String>,
    ) -> Background {
        let (name, node, session) = (name.into(), node.into(), Arc::new(Mutex::new(session)));
        let (is_watched, is_asked, is_stopped) = (true, false, false);
        Background { name, node, session, block, shown, is_watched, is_asked, is_stopped }
    }

    /// Whether a `stop` of this name means the command.
    pub(super) fn is(&self, name: &str, node: &str) -> bool {
        !self.is_stopped && self.name == name && self.node == node
    }

    /// The command after its `stop`, with its last lines.
    pub(super) fn stopped(mut self, lines: &[String]) -> Background {
        self.shown.extend_from_slice(lines);
        Background { is_watched: false, is_stopped: true, ..self }
    }
}

/// A process that a command has started with `&`.
#[derive(Clone)]
pub(super) struct Job {
    pub(super) shell_key: ShellKey,
    pid: i64,
    /// The position of its block.
    pub(super) block: usize,
    step: Step,
    started: Instant,
    /// Whether its end would be its own fault, and is not reported yet.
    is_watched: bool,
}

impl RunState {
    /// Reads what the background commands have printed. Returns whether one of them still runs.
    pub(crate) fn read_background(&self) -> bool {
        let mut runs = false;
        for command in self.background.iter().filter(|it| !it.is_stopped) {
            runs |= locked(&command.session).poll_end(Instant::now()).is_none();
        }
        runs
    }

    /// Whether the latest background command of this name has ended, perhaps with its node.
    pub(crate) fn has_ended(&self, name: &str) -> bool {
        let command = self.background.iter().rfind(|it| it.name == name);
        command.is_some_and(|it| locked(&it.session).poll_end(Instant::now()).is_some())
    }

    /// Kills the servers that these blocks have started.
    pub(super) fn kill_servers_of_blocks(&mut self, cluster: &dyn Cluster, blocks: &Range<usize>) {
        for command in self.background.extract_if(.., |it| blocks.contains(&it.block)) {
            locked(&command.session).kill();
        }
        for job in self.jobs.extract_if(.., |it| blocks.contains(&it.block)) {
            let kill = format!("pkill -9 -P {0}; kill -9 {0}", job.pid);
            // The job may have ended, or its node may be off.
            drop(cluster.exec(&job.shell_key.0, &kill, lab::STEP_LIMIT));
        }
    }
}

impl Runner<'_> {
    /// Forgets the processes that this block is about to end.
    pub(super) fn release(&mut self, block: &Block) {
        self.state.shells.retain(|(node, _), _| !clears(block, node));
        self.state.jobs.retain(|job| !clears(block, &job.shell_key.0));
        self.state.clients.retain(|client| !clears(block, &client.shell_key.0));
        if self.state.background.is_empty() && self.state.jobs.is_empty() {
            return;
        }
        let asks = may_ask(block);
        for command in &mut self.state.background {
            command.is_watched &= !may_end(self.chapter, block, &command.node);
            command.is_asked |= asks;
            command.is_stopped |= clears(block, &command.node);
        }
        self.state.jobs.iter_mut().for_each(|job| job.is_watched &= !asks);
    }

    /// Notes the jobs that a command has started.
    pub(super) fn watch_jobs(
        &mut self,
        block: &Block,
        console: &Console,
        step: &Step,
        ended: &[Ended],
    ) {
        if !step.command.contains('&') || !Command::of(&step.command).has_job() {
            return;
        }
        let later = self.chapter.blocks[self.index..].iter().flat_map(steps);
        let is_awaited = is_awaited(later.skip_while(|it| it.line != step.line));
        let is_ended = console.steps.iter().any(|it| it.line >= step.line && has_request(it));
        for (node, one) in self.nodes(block).iter().zip(ended) {
            for sign in &one.trap_events {
                let TrapEvent::Job(pid) = *sign else { continue };
                self.state.jobs.push(Job {
                    shell_key: self.shell_key(node, console),
                    pid,
                    block: self.index,
                    step: step.clone(),
                    started: Instant::now(),
                    is_watched: !is_awaited && !is_ended,
                });
            }
        }
    }

    /// Reports the servers that have ended. `next` is the next block that runs. Returns whether
    /// that has failed a block.
    pub(super) fn report_dead_servers(
        &mut self,
        next: Option<&Block>,
        observed: &mut ChapterResult,
    ) -> bool {
        let troubles = |all: &ChapterResult| {
            all.blocks.values().filter(|it| it.abort_reason.is_some()).count()
        };
        let before = troubles(observed);
        for at in 0..self.state.background.len() {
            if self.state.background[at].is_watched {
                self.report_background(at, next, observed);
            }
        }
        // Each look costs a command, so it waits for the last moment.
        if self.state.jobs.iter().any(|job| job.is_watched) && next.is_none_or(may_ask) {
            self.report_jobs(observed);
        }
        self.report_daemons(next, observed);
        troubles(observed) > before
            || (self.options.policy.is_strict && !observed.server_failures.is_empty())
    }

    /// Notes a masked failure for the earlier block at `index`, unless that is lenient.
    pub(super) fn report(
        &self,
        index: usize,
        masked_failure: MaskedFailure,
        observed: &mut ChapterResult,
    ) {
        if self.chapter.blocks[index].console().is_some_and(|console| !console.is_lenient) {
            observed.server_failures.push((index, masked_failure));
        }
    }

    fn report_background(&mut self, at: usize, next: Option<&Block>, observed: &mut ChapterResult) {
        let (chapter, command) = (self.chapter, self.state.background[at].clone());
        let mut session = locked(&command.session);
        let mut until = Instant::now();
        if next.is_none_or(|it| may_end(self.chapter, it, &command.node) || may_ask(it)) {
            until = session
                .wait_for_start(until + SHELL_REPLY_TIMEOUT)
                .map_or(until, |start| start + TRIAL);
        }
        let Some(Progress::Done(code) | Progress::Exited(Some(code))) = session.poll_end(until)
        else {
            return;
        };
        self.state.background[at].is_watched = false;
        let (block, name) = (&chapter.blocks[command.block], &command.name);
        let Some(step) = steps(block).last() else { return };
        let stop = chapter.blocks[command.block..].iter().find_map(|it| stop_of(it, name));
        let printed = command.shown.iter().chain(&session.output.lines);
        let output = Vec::from_iter(printed.map(|it| self.line(block, it, false).compared()));
        if code == 0 {
            let errors =
                http::errors(steps(block).len() - 1, &command.node, &session.output.trap_events);
            let got = observed.blocks.get(&command.block).map_or(&[][..], |seen| &seen.steps);
            let is_shown_later = stop.is_some_and(Step::expects_text);
            if !is_shown_later
                && let Some(masked_failure) =
                    errors.iter().find_map(|it| it.masked_failure(block, got))
            {
                let text = self.cluster.generalise(&masked_failure.text);
                return self.report(
                    command.block,
                    MaskedFailure { text, output, ..masked_failure },
                    observed,
                );
            }

            // A `stop` that shows output waits for the result of a command.
            let is_awaited = stop.is_some_and(|it| !it.expected.is_empty() || it.exit.is_none());
            if !is_awaited && !command.is_asked && !is_client(step) {
                let text = format!("`{name}` has ended on {} with exit code 0", command.node);
                let masked_failure =
                    MaskedFailure { output, ..MaskedFailure::new(step.line, text, ADVICE) };
                self.report(command.block, masked_failure, observed);
            }
            return;
        }
        let mut expected = stop.into_iter().chain([step]).map(|it| it.exit);
        if SIGNALLED.contains(&code) || expected.any(|it| it.is_none_or(|it| it == code)) {
            return;
        }
        let seen = observed.blocks.entry(command.block).or_default();
        seen.steps.truncate(steps(block).len() - 1);
        seen.unfinished = output;
        seen.abort_reason = Some(format!(
            "`{name}` has ended with exit code {code}; if that is right, give it a `stop` with \
             exit={code}"
        ));
    }

    fn report_jobs(&mut self, observed: &mut ChapterResult) {
        for at in 0..self.state.jobs.len() {
            let job = self.state.jobs[at].clone();
            if !job.is_watched {
                continue;
            }
            std::thread::sleep(TRIAL.saturating_sub(job.started.elapsed()));
            let look = format!("grep -q '^State:.[^ZX]' /proc/{}/status", job.pid);
            let answer = self.cluster.exec(&job.shell_key.0, &look, lab::STEP_LIMIT);
            if !answer.is_ok_and(|it| matches!(it.exit, 1 | 2)) {
                continue;
            }
            self.state.jobs[at].is_watched = false;
            let (mut code, mut output) = (None, Vec::new());
            if let Some(mut shell) = self.state.shells.get(&job.shell_key).map(locked) {
                code = shell.exit_of_job(job.pid, Instant::now() + SHELL_REPLY_TIMEOUT);
                output.extend(
                    shell.job_output.iter().map(|it| self.cluster.generalise(&colour::plain(it))),
                );
            }
            let is_right = match code {
                Some(code) if code != 0 => SIGNALLED.contains(&code),
                _ => is_client(&job.step),
            };
            if !is_right {
                // One masked failure stands for all jobs of a command.
                let is_same = |it: &&mut Job| it.step == job.step && it.shell_key == job.shell_key;
                self.state.jobs.iter_mut().filter(is_same).for_each(|it| it.is_watched = false);
                let code = code.map(|code| format!(" with exit code {code}")).unwrap_or_default();
                let text =
                    format!("the job of this command has ended on {}{code}", job.shell_key.0);
                let masked_failure =
                    MaskedFailure { output, ..MaskedFailure::new(job.step.line, text, ADVICE) };
                self.report(job.block, masked_failure, observed);
            }
        }
    }

    /// All that the servers have printed, by the name of a log file.
    pub(super) fn logs(&self) -> BTreeMap<String, Vec<String>> {
        let mut logs: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for command in &self.state.background {
            let mut session = locked(&command.session);
            session.poll_end(Instant::now());
            let log = logs.entry(format!("{}.{}", command.node, command.name)).or_default();
            log.extend(
                command.shown.iter().chain(&session.output.lines).map(|it| colour::plain(it)),
            );
        }
        for ((node, _), shell) in &self.state.shells {
            let mut shell = locked(shell);
            shell.stash_job_output();
            let log = logs.entry(format!("{node}.jobs")).or_default();
            log.extend(shell.job_output.iter().map(|it| colour::plain(it)));
        }
        logs
    }
}
