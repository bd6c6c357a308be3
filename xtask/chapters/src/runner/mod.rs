//! Runs the blocks of a chapter and collects their output.

mod addresses;
mod as_written;
mod background;
mod captured_values;
mod commands;
mod dialogue;
mod files;
mod http;
pub(crate) mod input_files;
mod lines;
pub(crate) mod parallel;
pub(crate) mod redact;
pub(crate) mod requirements;
mod session;
mod shells;
pub(crate) mod single;
pub(crate) mod stage;
mod survival;
#[cfg(test)]
mod tests;
mod traps;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use std::{io, thread};

use self::redact::{Memory, Rules};
use self::session::{Ended, Progress, Script, Session};
use self::single::Audience;
use self::stage::Stage;
use super::chapter::block::{Action, Block, Chapter, Finding, Place};
use super::chapter::values;
use super::output::generated::Made;
use super::output::picture::Picture;
use super::output::recording::Clip;
use super::output::{self, recording, timeline, topology};
use super::records::compare::{Drift, Seen};
use super::records::{StepRecord, compare};
use lab::Output;
use lab::project::STATUS;
use lab::view::now_ms;

/// The working directory of commands in a node.
const HOME: &str = "/root";
/// Time limit for an answer of a shell that is open already.
const ASK: Duration = Duration::from_secs(10);
/// A topology picture is a diagram of the cluster's nodes and their status. The runner records the
/// status only after it has stayed unchanged for this time. The time must be longer than the
/// interval of the members' health checks (one second).
const SETTLED: Duration = Duration::from_secs(2);
/// How long the runner waits, at most, for the cluster to become stable. The runner then records
/// the topology picture.
const UNSETTLED: Duration = Duration::from_secs(10);
/// Time between two status queries while the runner waits for a stable cluster state.
const BETWEEN_LOOKS: Duration = Duration::from_millis(400);
/// Redaction replaces parts of the output with placeholders such as `[ID1]`. The placeholders may
/// make up at most this percentage of a block's redacted output. A block that prints mostly
/// placeholders proves nothing.
const MAX_REDACTED_PERCENT: usize = 40;

/// The settings and callbacks for running a chapter.
pub(crate) struct Run<'a> {
    /// Redaction rules.
    pub rules: &'a Rules,
    /// Reads a file of the repository.
    pub(crate) read: &'a dyn Fn(&str) -> io::Result<Vec<u8>>,
    /// When the remaining blocks are left out.
    pub(crate) stop: Stop,
    /// The positions of the blocks that have neither output nor a record. Any output is right for
    /// them.
    pub(crate) new: BTreeSet<usize>,
    /// Positions of the blocks whose output is compared with the chapter's text. Earlier blocks run
    /// without a comparison. Later ones do not run.
    pub blocks: Range<usize>,
    /// Whether a finding fails its block. Otherwise it is a warning.
    pub(crate) is_strict: bool,
    /// Called with each block before it runs.
    pub progress: &'a dyn Fn(&Block),
}

/// When a run ends early.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stop {
    /// At the first block that does not match the chapter.
    AtDifference,
    /// At the first command with an unexpected exit code, or without an end.
    AtFailure,
    /// Never.
    Never,
}

/// The results of a chapter.
#[derive(Debug, Default)]
pub struct Outcome {
    /// The output of each block. The key is the block's index in the chapter.
    pub seen: BTreeMap<usize, Seen>,
    /// The output of a second run on other nodes, if there was one.
    pub(crate) again: BTreeMap<usize, Seen>,
    /// Differences between the output and the chapter's text.
    pub(crate) drifts: Vec<Drift>,
    /// The findings that fail nothing.
    pub(crate) warnings: Vec<Drift>,
    /// The output of the servers, by the name of a log file.
    pub(crate) logs: BTreeMap<String, Vec<String>>,
    /// The names of the redaction rules that matched some output.
    pub(crate) fired: BTreeSet<String>,
}

/// The state that the runner carries from one block to the next.
#[derive(Clone, Default)]
pub(crate) struct Left {
    memory: Memory,
    /// The file in which the last shell of each node and user has saved its state.
    states: BTreeMap<Seat, String>,
    /// The lasting shells of a page.
    shells: BTreeMap<Seat, Shared>,
    /// The clients whose sessions a later block continues.
    clients: Vec<dialogue::OpenClient>,
    /// The background commands of version 2.
    background: Vec<survival::Background>,
    /// The jobs that commands have started with `&`.
    jobs: Vec<survival::Job>,
    /// How many output lines of each background command have been shown.
    shown: BTreeMap<String, usize>,
    /// The values that `capture=` has extracted from command output, by name. Later commands refer
    /// to such a value as `${NAME}`.
    captured: BTreeMap<String, String>,
    /// The events to show in timeline pictures. A block with the attribute `host` runs outside the
    /// nodes. Each such block adds one event when it runs, unless the block is hidden. An event
    /// holds the block's start time (Unix time in milliseconds) and the block's label.
    events: Vec<(u64, String)>,
    /// The time at which each block has begun, in Unix milliseconds.
    starts: Vec<u64>,
}

/// A node, and a user unless it is root.
type Seat = (String, Option<String>);

/// A shell that several saved states know.
type Shared = Arc<Mutex<Session>>;

fn locked(shell: &Shared) -> MutexGuard<'_, Session> {
    shell.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Left {
    /// A script that opens a shell with the directory and variables of this user's last block.
    pub(crate) fn interactive(&self, node: &str, user: Option<&str>) -> String {
        let state = self.states.get(&(node.to_owned(), user.map(str::to_owned)));
        session::interactive(state.map(String::as_str), user)
    }
}

/// Lets the next run continue at the block `first`, on the same nodes. Ends the servers that the
/// later blocks have started. Their files stay.
pub(crate) fn go_back(stage: &dyn Stage, left: &mut Vec<Left>, first: usize) {
    let Some(mut last) = left.drain(first.min(left.len())..).next_back() else { return };
    last.end_servers(stage, &(first..usize::MAX));
    last.clients.iter().for_each(dialogue::OpenClient::kill);
    if let Some(kept) = left.last_mut() {
        kept.clients.clear();
        // A shell stays only for its jobs. A new one starts from the state before the block.
        last.shells.retain(|seat, _| last.jobs.iter().any(|job| job.seat == *seat));
        (kept.shells, kept.background, kept.jobs) = (last.shells, last.background, last.jobs);
    }
}

/// Runs a chapter from its first block.
pub(crate) fn chapter(chapter: &Chapter, stage: &dyn Stage, run: &Run<'_>) -> Outcome {
    resume(chapter, stage, run, &mut Vec::new())
}

/// Continues a chapter at the first block that has not run yet. The parameter `left` is a list of
/// the runner's saved states, one for each finished block. This function starts from the last state
/// in the list, and appends a new state after each block.
pub(crate) fn resume(
    chapter: &Chapter,
    stage: &dyn Stage,
    run: &Run<'_>,
    left: &mut Vec<Left>,
) -> Outcome {
    let mut player = Player::new(chapter, stage, run, left.last().cloned().unwrap_or_default());
    let mut outcome = Outcome::default();
    let wanted = chapter.blocks.iter().enumerate().take(run.blocks.end);
    let clip = |block: &Block| match &block.action {
        Action::Recording(clip) => clip.blocks(&chapter.blocks, block).ok(),
        _ => None,
    };
    let clips: Vec<Range<usize>> = chapter.blocks.iter().filter_map(clip).collect();
    if left.is_empty() && chapter.header.machines.is_some() {
        http::watch(stage);
    }
    if left.is_empty() && !clips.is_empty() {
        stage.record();
    }
    for (index, block) in wanted.skip(left.len()) {
        if clips.iter().any(|clip| clip.end == index) {
            player.observed = stage.observations();
        }
        player.left.starts.push(now_ms());
        if block.action.is_idle() {
            left.push(player.left.clone());
            continue;
        }
        (run.progress)(block);
        let is_new = run.new.contains(&index);
        player.index = index;
        player.release(block);
        let seen = player.block(block, is_new);
        left.push(player.left.clone());
        let has_failed = compare::has_failed(block, &seen);
        let is_judged = index >= run.blocks.start;
        // In version 2, a later block is pointless after a failure, even if nobody compares it.
        let ends_run = has_failed && chapter.header.dialect.stops_at_failure;
        if !is_judged && !ends_run {
            continue;
        }
        let drift = compare::run(chapter, block, &seen).filter(|_| has_failed || !is_new);
        let findings = seen.findings.clone();
        outcome.seen.insert(index, seen);
        let before = outcome.drifts.len();
        outcome.drifts.extend(drift);
        findings.into_iter().for_each(|finding| player.report(block, finding, &mut outcome));
        let stop = match run.stop {
            Stop::AtDifference => outcome.drifts.len() > before,
            Stop::AtFailure => has_failed,
            Stop::Never => false,
        };
        let mut later = chapter.blocks.iter().take(run.blocks.end).skip(index + 1);
        let next = later.find(|it| !it.action.is_idle()).filter(|_| !stop);
        let has_died = player.report_deaths(next, &mut outcome);
        if stop || player.is_stuck || (has_died && run.stop != Stop::Never) {
            break;
        }
    }
    outcome.logs = player.logs();
    outcome.fired = player.left.memory.fired.keys().cloned().collect();
    outcome
}

struct Player<'a> {
    chapter: &'a Chapter,
    stage: &'a dyn Stage,
    run: &'a Run<'a>,
    deadline: Instant,
    left: Left,
    /// The output of the last command, before redaction.
    raw: Vec<String>,
    /// What the cluster has shown up to the end of the latest recording.
    observed: Option<Vec<lab::view::Observation>>,
    /// The position of the block that runs.
    index: usize,
    /// Whether a command of a page has not ended, or has ended its shell. Nothing can follow it.
    is_stuck: bool,
    /// Watches the output arrive, in a tour.
    audience: Option<Arc<dyn Audience>>,
}

impl<'a> Player<'a> {
    fn new(chapter: &'a Chapter, stage: &'a dyn Stage, run: &'a Run<'a>, left: Left) -> Self {
        let deadline = Instant::now() + chapter.header.timeout;
        Player {
            chapter,
            stage,
            run,
            deadline,
            left,
            raw: Vec::new(),
            observed: None,
            index: 0,
            is_stuck: false,
            audience: None,
        }
    }

    fn block(&mut self, block: &Block, is_new: bool) -> Seen {
        let started = Instant::now();
        if block.place == Place::Host && !block.hide {
            self.left.events.push((now_ms(), block.label()));
        }
        let fired = self.left.memory.fired.clone();
        let mut seen = Seen::default();
        let result = match &block.action {
            Action::Console(console) => self.commands(block, console, is_new, &mut seen),
            Action::Event { event, .. } => self.stage.cause(event),
            Action::Picture(picture) => self.picture(block, picture, &mut seen),
            Action::File(shown) => self.file(block, shown),
            Action::Topology { .. } => self.topology(block, &mut seen),
            Action::Timeline { .. } => self.timeline(block, &mut seen),
            Action::Made { made, .. } => self.made(block, made, &mut seen),
            Action::Recording(clip) => self.recording(block, clip, &mut seen),
            Action::NotRun(_) | Action::Provenance | Action::Replay { .. } => Ok(()),
        };
        if let Err(error) = result {
            seen.trouble = Some(format!("{error:#}"));
        }
        let shows_placeholders = !self.chapter.header.dialect.shows_real_values;
        if shows_placeholders && seen.trouble.is_none() && self.mostly_redacted(&seen) {
            seen.trouble =
                Some(format!("more than {MAX_REDACTED_PERCENT} % of the output is redacted"));
        }
        let more = |(name, count): (&String, &usize)| {
            (fired.get(name) != Some(count)).then(|| name.clone())
        };
        seen.rules = self.left.memory.fired.iter().filter_map(more).collect();
        seen.elapsed = started.elapsed();
        seen
    }

    /// Adds a finding to the failures or to the warnings, unless its block is lenient.
    fn report(&self, block: &Block, finding: Finding, outcome: &mut Outcome) {
        if matches!(&block.action, Action::Console(console) if console.is_lenient) {
            return;
        }
        let drift = compare::of_finding(self.chapter, block, finding);
        let has_failed = outcome.drifts.iter().any(|other| other.label == drift.label);
        if self.run.is_strict && !has_failed {
            outcome.drifts.push(drift);
        } else {
            outcome.warnings.push(drift);
        }
    }

    /// The time that the chapter still has.
    fn time_left(&self) -> anyhow::Result<Duration> {
        let left = self.deadline.saturating_duration_since(Instant::now());
        anyhow::ensure!(
            !left.is_zero(),
            "the chapter took longer than {}",
            humantime::format_duration(self.chapter.header.timeout)
        );
        Ok(left)
    }

    /// Replaces each `${NAME}` in an argument with its captured value.
    fn filled(&self, word: &str) -> String {
        let fill = |word: String, (name, value): (&String, &String)| {
            word.replace(&format!("${{{name}}}"), value)
        };
        self.left.captured.iter().fold(word.to_owned(), fill)
    }

    /// The placeholders in `text`, each with its value on this node.
    fn values(&self, text: &str, node: &str) -> anyhow::Result<Vec<(String, String)>> {
        let header = &self.chapter.header;
        let address = |node: &str| addresses::in_text(header, node);
        let pairs = header.values.in_text(text, node, &address).map_err(anyhow::Error::msg)?;
        Ok(pairs)
    }

    /// Replaces the placeholders in `text`. Captured values stay as `${NAME}`.
    fn with_values(&self, text: &str, node: &str) -> anyhow::Result<String> {
        let pairs = self.values(text, node)?;
        for (placeholder, value) in &pairs {
            if let Some(name) = captured_values::missing(value, &self.left.captured) {
                anyhow::bail!(
                    "{placeholder} has no value yet; an earlier block must capture {name}"
                );
            }
        }
        Ok(values::replace(text, &pairs))
    }

    fn nodes(&self, block: &Block) -> Vec<String> {
        block.place.nodes(&self.stage.nodes())
    }

    /// Queries the agent's status on each node that the code block names. A status is `None` if the
    /// node is not running, and JSON null if the node is running without an agent.
    fn statuses(&self, block: &Block) -> Vec<(String, Option<serde_json::Value>)> {
        let ask = |node: String| {
            let output = self.stage.exec(&node, STATUS, lab::STEP_LIMIT);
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
    fn picture(&mut self, block: &Block, picture: &Picture, seen: &mut Seen) -> anyhow::Result<()> {
        let mut nodes = self.stage.states()?;
        nodes.retain(|node| self.nodes(block).contains(&node.name));
        let mut answers = BTreeMap::new();
        for node in nodes.iter().filter(|node| picture.asks(node)) {
            let Some(command) = &picture.command else { break };
            let script = Script {
                commands: vec![(self.stage.localise(command), None)],
                restore: self.left.states.get(&(node.name.clone(), None)).cloned(),
                ..Script::default()
            };
            let mut session = Session::start(self.stage, &node.name, &script)?;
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

    fn topology(&self, block: &Block, seen: &mut Seen) -> anyhow::Result<()> {
        let lines = self.settled(block);
        let command = STATUS.to_owned();
        seen.steps.push(StepRecord { command, exit: 0, lines, ..StepRecord::default() });
        Ok(())
    }

    fn timeline(&self, block: &Block, seen: &mut Seen) -> anyhow::Result<()> {
        let lines = timeline::describe(&self.statuses(block), &self.left.events);
        let command = STATUS.to_owned();
        seen.steps.push(StepRecord { command, exit: 0, lines, ..StepRecord::default() });
        Ok(())
    }

    fn recording(&self, block: &Block, clip: &Clip, seen: &mut Seen) -> anyhow::Result<()> {
        let blocks = &self.chapter.blocks;
        let covered = clip.blocks(blocks, block).map_err(|problem| anyhow::anyhow!("{problem}"))?;
        let observations = self.observed.clone().or_else(|| self.stage.observations());
        let observations = observations.ok_or_else(|| {
            anyhow::anyhow!("the nodes were not observed from the start; run the chapter again")
        })?;
        let times = &self.left.starts[covered.start..=covered.end];
        let lines = recording::lines(observations, &blocks[covered], times)?;
        let lines = lines.iter().map(|line| self.stage.generalise(line)).collect();
        seen.steps.push(StepRecord { lines, ..StepRecord::default() });
        Ok(())
    }

    fn made(&self, block: &Block, made: &Made, seen: &mut Seen) -> anyhow::Result<()> {
        let node = self.nodes(block).first().cloned().unwrap_or_default();
        let run = |command: &str| {
            let limit = lab::STEP_LIMIT;
            let output = self.stage.exec(&node, &format!("cd {HOME} && {command}"), limit)?;
            in_time(&output, limit)?;
            let lines = output.lines.iter().map(|line| self.stage.generalise(line)).collect();
            anyhow::Ok(Output { lines, ..output })
        };

        let command = made.command();
        let output = run(&command)?;
        let mut lines = made.lines(output.lines).map_err(|why| anyhow::anyhow!(why))?;
        if *made == Made::Commands {
            lines = output::commands::record(lines, &|command| Ok(run(command)?.lines))?;
        }
        seen.steps.push(StepRecord { command, exit: output.exit, lines, ..StepRecord::default() });
        Ok(())
    }

    fn mostly_redacted(&self, seen: &Seen) -> bool {
        let lines = seen.steps.iter().flat_map(|step| &step.lines);
        let (mut all, mut hidden) = (0, 0);
        for line in lines {
            all += line.len();
            hidden += self.run.rules.placeholder().find_iter(line).map(|m| m.len()).sum::<usize>();
        }
        hidden * 100 > all * MAX_REDACTED_PERCENT
    }
}

fn in_time(output: &Output, timeout: Duration) -> anyhow::Result<()> {
    let limit = humantime::format_duration(timeout);
    anyhow::ensure!(!output.timed_out, "timed out after {limit}");
    Ok(())
}
