//! Runs the blocks of a chapter and collects their output.

mod addresses;
mod captured_values;
mod commands;
pub(crate) mod input_files;
mod lasting;
pub(crate) mod parallel;
pub(crate) mod redact;
pub(crate) mod requirements;
mod session;
pub(crate) mod stage;
mod survival;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::{Duration, Instant};
use std::{io, thread};

use self::redact::{Memory, Rules};
use self::session::Session;
use self::stage::Stage;
use super::chapter::block::{
    Action, Block, Chapter, Console, Mode, Place, SECOND, Shown, Stderr, Step,
};
use super::chapter::header::Language;
use super::chapter::{attributes, sum};
use super::output::generated::Made;
use super::output::recording::Clip;
use super::output::{colour, recording, timeline, topology};
use super::records::compare::{Drift, Seen};
use super::records::{StepRecord, compare};
use lab::Output;
use lab::project::STATUS;
use lab::view::now_ms;

/// The working directory of commands in a node.
const HOME: &str = "/root";
/// The folder in a node that holds each background command's script, output, PID and exit code.
const KEEP: &str = "/tmp/.book";
/// Time limit for computing the checksum of a file that was copied to a node.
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
/// The longest pause between two attempts of a block, unless `every` is longer.
const PAUSE_MAX: Duration = Duration::from_secs(1);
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
    /// The names of the redaction rules that matched some output.
    pub(crate) fired: BTreeSet<String>,
}

/// The state that the runner carries from one block to the next.
#[derive(Clone, Default)]
pub(crate) struct Left {
    memory: Memory,
    /// For each node, the file in which the last shell has saved its state.
    states: BTreeMap<String, String>,
    /// The shells of the background commands of version 2, by name.
    background: BTreeMap<String, survival::Background>,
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

impl Left {
    /// A script that opens a shell with the directory and variables of the node's last block.
    pub(crate) fn interactive(&self, node: &str) -> String {
        session::interactive(self.states.get(node).map(String::as_str))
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
    let deadline = Instant::now() + chapter.header.timeout;
    let mut player = Player {
        chapter,
        stage,
        run,
        deadline,
        left: left.last().cloned().unwrap_or_default(),
        raw: Vec::new(),
        observed: None,
        shells: BTreeMap::new(),
        is_stuck: false,
    };
    let mut outcome = Outcome::default();
    let wanted = chapter.blocks.iter().enumerate().take(run.blocks.end);
    let clip = |block: &Block| match &block.action {
        Action::Recording(clip) => clip.blocks(&chapter.blocks, block).ok(),
        _ => None,
    };
    let clips: Vec<Range<usize>> = chapter.blocks.iter().filter_map(clip).collect();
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
        player.release(block);
        let seen = player.block(block, is_new);
        left.push(player.left.clone());
        let has_failed = compare::has_failed(block, &seen);
        let is_judged = index >= run.blocks.start;
        // In version 2, a later block is pointless after a failure, even if nobody compares it.
        let ends_run = has_failed && chapter.header.language == Language::Two;
        if !is_judged && !ends_run {
            continue;
        }
        let drift = compare::run(chapter, block, &seen).filter(|_| has_failed || !is_new);
        outcome.seen.insert(index, seen);
        let stop = match run.stop {
            Stop::AtDifference => drift.is_some(),
            Stop::AtFailure => has_failed,
            Stop::Never => false,
        };
        let mut later = chapter.blocks.iter().take(run.blocks.end).skip(index + 1);
        let next = later.find(|it| !it.action.is_idle()).filter(|_| !stop);
        outcome.drifts.extend(drift);
        let has_died = player.report_deaths(next, &mut outcome);
        if stop || player.is_stuck || (has_died && run.stop != Stop::Never) {
            break;
        }
    }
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
    /// The lasting shells of a page, by node and user.
    shells: BTreeMap<(String, Option<String>), Session>,
    /// Whether a command of a page has not ended, or has ended its shell. Nothing can follow it.
    is_stuck: bool,
}

impl Player<'_> {
    fn block(&mut self, block: &Block, is_new: bool) -> Seen {
        let is_two = self.chapter.header.language == Language::Two;
        let started = Instant::now();
        if block.place == Place::Host && !block.hide {
            self.left.events.push((now_ms(), block.label()));
        }
        let fired = self.left.memory.fired.clone();
        let mut seen = Seen::default();
        let result = match &block.action {
            Action::Console(console) if is_two => self.commands(block, console, is_new, &mut seen),
            Action::Console(console) => self.console(block, console, &mut seen),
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
        if !is_two && seen.trouble.is_none() && self.mostly_redacted(&seen) {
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

    fn console(&mut self, block: &Block, console: &Console, seen: &mut Seen) -> anyhow::Result<()> {
        for step in &console.steps {
            let limit = console.eventually.unwrap_or_default();
            let began = Instant::now();
            let until = (began + limit).min(self.deadline);
            let memory = self.left.memory.clone();
            loop {
                self.left.memory = memory.clone();
                let got = self.step(block, console, step)?;
                let right = step.exit.is_none_or(|exit| exit == got.exit)
                    && compare::fits(console, step, &got.lines);
                if right || Instant::now() + console.every > until {
                    let wrong_exit = step.exit.is_some_and(|exit| exit != got.exit);
                    seen.steps.push(got);
                    if wrong_exit {
                        return Ok(());
                    }
                    // Extract the value for `capture=` even if the output is unexpected, because
                    // the chapter's author may later accept the new output as correct.
                    if let Some(capture) = &console.capture {
                        let value = capture.of(&self.raw).ok_or_else(|| {
                            anyhow::anyhow!(
                                "the output has no match for `capture={}`",
                                capture.name
                            )
                        })?;
                        self.left.captured.insert(capture.name.clone(), value);
                    }
                    break;
                }
                // A long wait gets longer pauses, which leave the processors to the nodes.
                let pause = (began.elapsed() / 8).min(PAUSE_MAX);
                let left = until.saturating_duration_since(Instant::now());
                thread::sleep(console.every.max(pause.min(left)));
            }
        }
        Ok(())
    }

    /// Runs one command once and returns its output, redacted.
    fn step(
        &mut self,
        block: &Block,
        console: &Console,
        step: &Step,
    ) -> anyhow::Result<StepRecord> {
        let timeout = self.time_left()?.min(console.timeout);
        let command = self.stage.localise(&step.command);
        let (exit, lines) = match &console.mode {
            Mode::Start(name) => (0, self.start(block, console, step, name, &command)?),
            Mode::Stop { name, signal } => self.stop(block, name, signal, timeout)?,
            Mode::Run if block.place == Place::Host => {
                let output = self.on_host(&command, timeout)?;
                in_time(&output, timeout)?;
                (output.exit, output.lines)
            }
            Mode::Run => self.everywhere(block, console, &command, timeout, step.exit)?,
        };
        self.raw.clone_from(&lines);
        let mut lines: Vec<String> = lines.iter().map(|line| self.redact(block, line)).collect();
        let mut coloured = Vec::new();
        if console.terminal.is_some() {
            coloured = lines;
            lines = coloured.iter().map(|line| colour::plain(line)).collect();
        }
        Ok(StepRecord {
            coloured,
            command: step.command.clone(),
            exit,
            lines,
            ..StepRecord::default()
        })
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

    /// Runs a command of the toolkit on this machine.
    fn on_host(&self, command: &str, timeout: Duration) -> anyhow::Result<Output> {
        // Captured values need no quoting here, because no shell is involved.
        let words = attributes::split(command).unwrap_or_default();
        let words = words.get(2..).unwrap_or_default().iter();
        self.stage.host(&words.map(|word| self.filled(word)).collect::<Vec<_>>(), timeout)
    }

    fn redact(&mut self, block: &Block, line: &str) -> String {
        let line = self.stage.generalise(line);
        let places = [self.chapter.name.as_str(), block.id.as_deref().unwrap_or_default()];
        let line = self.run.rules.safely_coloured(&line, &places);
        self.run.rules.line(line.trim_end(), &places, &mut self.left.memory)
    }

    /// Replaces each `${NAME}` in an argument with its captured value.
    fn filled(&self, word: &str) -> String {
        let fill = |word: String, (name, value): (&String, &String)| {
            word.replace(&format!("${{{name}}}"), value)
        };
        self.left.captured.iter().fold(word.to_owned(), fill)
    }

    fn nodes(&self, block: &Block) -> Vec<String> {
        match &block.place {
            Place::All => self.stage.nodes(),
            Place::Nodes(nodes) => nodes.clone(),
            Place::Host | Place::Nowhere => Vec::new(),
        }
    }

    /// Runs a command in parallel on all nodes that the block names. Returns one exit code, and the
    /// output grouped by node. If the nodes' exit codes differ, the first unexpected code is
    /// returned.
    fn everywhere(
        &self,
        block: &Block,
        console: &Console,
        command: &str,
        timeout: Duration,
        expected: Option<i64>,
    ) -> anyhow::Result<(i64, Vec<String>)> {
        let line = captured_values::line(command, &self.left.captured);
        let script = format!("{}{}", line.before, script(console.stderr, &line.text));
        let nodes = self.nodes(block);
        let stage = self.stage;
        let outputs: Vec<anyhow::Result<Output>> = thread::scope(|scope| {
            let script = &script;
            let start = |node: &'_ String| {
                let node = node.clone();
                scope.spawn(move || match console.terminal {
                    Some(size) => stage.exec_on_terminal(&node, script, size, timeout),
                    None => stage.exec(&node, script, timeout),
                })
            };
            let running: Vec<_> = nodes.iter().map(start).collect();
            let lost = |_| Err(anyhow::anyhow!("the thread of a node panicked"));
            running.into_iter().map(|thread| thread.join().unwrap_or_else(lost)).collect()
        });
        let (mut exits, mut lines) = (Vec::new(), Vec::new());
        for (node, output) in nodes.iter().zip(outputs) {
            let output = output?;
            in_time(&output, timeout)?;
            exits.push(output.exit);
            if nodes.len() > 1 {
                lines.push(format!("{node}:"));
            }
            lines.extend(output.lines);
        }
        let odd = exits.iter().find(|exit| expected.is_some_and(|expected| expected != **exit));
        Ok((odd.or(exits.first()).copied().unwrap_or_default(), lines))
    }

    /// Starts a background command, and waits until its first lines match the expected lines.
    fn start(
        &mut self,
        block: &Block,
        console: &Console,
        step: &Step,
        name: &str,
        command: &str,
    ) -> anyhow::Result<Vec<String>> {
        let node = self.nodes(block).first().cloned().unwrap_or_default();
        let (base, limit) = (format!("{KEEP}/{name}"), Duration::from_secs(10));
        let line = captured_values::line(command, &self.left.captured);
        let script = format!("{}cd {HOME}\necho $$ >{base}.pid\nexec {}\n", line.before, line.text);
        self.stage.upload(&node, &format!("{base}.sh"), script.as_bytes())?;
        // Write the exit code to a named pipe. Later, a `stop` block reads from that pipe. The read
        // returns only when the command has ended.
        let launch = format!(
            "rm -f {base}.exit {base}.pid; mkfifo {base}.exit && : >{base}.out && \
             (setsid sh -c 'sh {base}.sh >{base}.out 2>&1; echo $? >{base}.exit' \
             </dev/null >/dev/null 2>&1 &)"
        );
        let output = self.stage.exec(&node, &launch, limit)?;
        anyhow::ensure!(output.exit == 0, "cannot start the command: {}", output.lines.join(" "));
        let until = Instant::now() + console.eventually.unwrap_or(console.timeout);
        let show = format!("cat {base}.out");
        loop {
            let raw = self.stage.exec(&node, &show, limit)?.lines;
            let memory = self.left.memory.clone();
            let lines: Vec<String> = raw.iter().map(|line| self.redact(block, line)).collect();
            self.left.memory = memory;
            let fitting = (0..=lines.len()).find(|n| compare::fits(console, step, &lines[..*n]));
            let late = Instant::now() >= until.min(self.deadline);
            if let Some(count) = fitting.or(late.then_some(raw.len())) {
                self.left.shown.insert(name.to_owned(), count);
                return Ok(raw[..count].to_vec());
            }
            thread::sleep(console.every);
        }
    }

    /// Sends a signal to a background command, and waits for the command to end. Returns the exit
    /// code, and the output that has not been shown yet.
    fn stop(
        &mut self,
        block: &Block,
        name: &str,
        signal: &str,
        timeout: Duration,
    ) -> anyhow::Result<(i64, Vec<String>)> {
        let node = self.nodes(block).first().cloned().unwrap_or_default();
        let base = format!("{KEEP}/{name}");
        let script = format!(
            "kill -{signal} \"$(cat {base}.pid)\" 2>/dev/null; cat {base}.exit; cat {base}.out"
        );
        let output = self.stage.exec(&node, &script, timeout)?;
        in_time(&output, timeout)?;
        let mut lines = output.lines.into_iter();
        let code = lines.next().and_then(|line| line.parse().ok());
        let exit = code.ok_or_else(|| anyhow::anyhow!("cannot read the exit code of `{name}`"))?;
        let shown = self.left.shown.remove(name).unwrap_or_default();
        Ok((exit, lines.skip(shown).collect()))
    }

    fn file(&self, block: &Block, shown: &Shown) -> anyhow::Result<()> {
        let bytes = match self.chapter.header.is_page {
            true => block.frame.body.iter().flat_map(|line| line.bytes().chain(*b"\n")).collect(),
            false => (self.run.read)(&shown.path)
                .map_err(|error| anyhow::anyhow!("cannot read {}: {error}", shown.path))?,
        };
        let Some(to) = &shown.to else { return Ok(()) };
        let bytes = match str::from_utf8(&bytes) {
            Ok(text) if super::records::is_text(&bytes) => self.stage.localise(text).into_bytes(),
            _ => bytes,
        };
        for node in self.nodes(block) {
            self.stage.upload(&node, to, &bytes)?;
            self.arrived(&node, to, &shown.path, &sum(&bytes))?;
            // A change of the owner clears the set-user-ID bit, so the mode comes second.
            for (program, value) in [("chown", &shown.owner), ("chmod", &shown.mode)] {
                let Some(value) = value else { continue };
                let command = format!("{program} -- {} {}", lab::quoted(value), lab::quoted(to));
                let output = self.stage.exec(&node, &command, ASK)?;
                anyhow::ensure!(output.exit == 0, "{}", output.lines.join(" "));
            }
        }
        Ok(())
    }

    /// Checks that a file was copied to a node intact: the copy at `to` must have the checksum
    /// `sum`.
    fn arrived(&self, node: &str, to: &str, path: &str, sum: &str) -> anyhow::Result<()> {
        let output = self.stage.exec(node, &format!("sha256sum {}", lab::quoted(to)), ASK)?;
        let there = output.lines.first().is_some_and(|line| line.starts_with(sum));
        anyhow::ensure!(there, "{to} in {node} differs from {path}: {}", output.lines.join(" "));
        Ok(())
    }

    /// Queries the agent's status on each node that the code block names. A status is `None` if the
    /// node is not running, and JSON null if the node is running without an agent.
    fn statuses(&self, block: &Block) -> Vec<(String, Option<serde_json::Value>)> {
        let ask = |node: String| {
            let output = self.stage.exec(&node, STATUS, Duration::from_secs(10));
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
        let (command, limit) = (made.command(), Duration::from_secs(10));
        let output = self.stage.exec(&node, &format!("cd {HOME} && {command}"), limit)?;
        in_time(&output, limit)?;
        let lines = output.lines.iter().map(|line| self.stage.generalise(line)).collect();
        let lines = made.lines(lines).map_err(|why| anyhow::anyhow!(why))?;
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

/// Builds the shell script that runs `command` in a node. `streams` decides whether stderr is
/// merged into stdout, kept separate or dropped.
fn script(streams: Stderr, command: &str) -> String {
    let plain = format!("cd {HOME} && {command}");
    match streams {
        Stderr::Join => plain,
        Stderr::Drop => format!("exec 2>/dev/null; {plain}"),
        // Buffer both streams in files. Print stdout first and then stderr, so that the lines
        // always appear in the same order. The newline before `)` is needed if the command ends
        // with a here-document.
        Stderr::Split => format!(
            "t=$(mktemp -d); ( {plain}\n) >$t/1 2>$t/2; code=$?; awk 1 $t/1; \
             if [ -s $t/2 ]; then echo {SECOND}; cat $t/2; fi; rm -r $t; exit $code"
        ),
    }
}

fn in_time(output: &Output, timeout: Duration) -> anyhow::Result<()> {
    let limit = humantime::format_duration(timeout);
    anyhow::ensure!(!output.timed_out, "timed out after {limit}");
    Ok(())
}
