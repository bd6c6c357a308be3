//! Runs the commands of a block of version 2, each time in a [`Session`].

use std::collections::BTreeMap;
use std::sync::PoisonError;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context as _, anyhow, bail};

use super::session::{self, Progress, Script, Session};
use super::survival::Background;
use super::{ASK, Player, captured_values};
use crate::chapter::block::{Action, Block, Console, Mode, Place, Step};
use crate::chapter::pattern::Match;
use crate::output::colour;
use crate::output::picture::Picture;
use crate::records::StepRecord;
use crate::records::compare::{self, Seen};
use crate::records::real::Line;

/// A new block that waits is done when its output has stayed the same for this time.
const STEADY: Duration = Duration::from_secs(2);

/// The terminal of a background command.
const TERMINAL: (u16, u16) = (80, 24);

/// The end of a command on one node, and its lines.
pub(super) type Ended = (Progress, Vec<String>);

impl Player<'_> {
    pub(super) fn commands(
        &mut self,
        block: &Block,
        console: &Console,
        is_new: bool,
        seen: &mut Seen,
    ) -> anyhow::Result<()> {
        self.raw.clear();
        match &console.mode {
            Mode::Run => self.repeat(block, console, is_new, seen)?,
            Mode::Start(name) => self.begin(block, console, name, is_new, seen)?,
            Mode::Stop { name, signal } => self.end(block, console, name, signal, seen)?,
        }
        if let Some(capture) =
            console.capture.as_ref().filter(|_| !compare::has_failed(block, seen))
        {
            let value = capture.of(&self.raw);
            let value = value.with_context(|| {
                format!("the output has no match for `capture={}`", capture.name)
            })?;
            self.left.captured.insert(capture.name.clone(), value);
        }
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
        let save = format!("/dev/shm/.quorate-book-{}", block.span.0);
        let mut same_since = Instant::now();
        let result = loop {
            let before = std::mem::take(seen).steps;
            self.left.memory = memory.clone();
            self.raw.clear();
            let began = Instant::now();
            let result = match console.page {
                Some(_) => self.steps_of_page(block, console, &console.steps, seen),
                None => self.attempt(block, console, &save, seen),
            };
            if seen.steps != before {
                same_since = Instant::now();
            }
            let is_right = if is_new {
                same_since.elapsed() >= STEADY
            } else {
                let fits = |(step, got): (&Step, &StepRecord)| {
                    compare::unchecked(block, step) || compare::fits(console, step, &got.lines)
                };
                console.steps.iter().zip(&seen.steps).all(fits)
            };
            let is_done = result.is_ok() && is_right && !compare::has_failed(block, seen);
            if is_done || self.is_stuck || Instant::now() + console.every > until {
                break result;
            }
            // Slow answers mean a busy machine, and more attempts would only delay the nodes.
            let rest = began.elapsed().min(Duration::from_secs(1));
            thread::sleep(console.every.max(rest.min(until - Instant::now())));
        };
        let nodes = self.nodes(block).into_iter();
        self.left.states.extend(nodes.map(|node| (node, save.clone())));
        result
    }

    /// Runs the commands once, up to the first one that fails.
    fn attempt(
        &mut self,
        block: &Block,
        console: &Console,
        save: &str,
        seen: &mut Seen,
    ) -> anyhow::Result<()> {
        let nodes = self.nodes(block);
        let start = |node: &String| {
            let script = Script { save: Some(save.to_owned()), ..self.script(node, console) };
            Session::start(self.stage, node, &script)
        };
        let mut sessions = nodes.iter().map(start).collect::<anyhow::Result<Vec<_>>>()?;
        for step in &console.steps {
            let limit = self.time_left()?.min(console.timeout);
            let until = Instant::now() + limit;
            let ended: Vec<Ended> = if block.place == Place::Host {
                let output = self.on_host(&self.stage.localise(&step.command), limit)?;
                let end =
                    if output.timed_out { Progress::Late } else { Progress::Done(output.exit) };
                vec![(end, output.lines)]
            } else {
                // The first node may use up the time. The others have had that time too.
                let finish = |session: &mut Session| {
                    session.finish(until.max(Instant::now() + Duration::from_millis(100)))
                };
                sessions.iter_mut().map(finish).collect()
            };
            self.note(block, console, step, &ended, seen)?;
            if compare::has_failed(block, seen) {
                break;
            }
        }
        Ok(())
    }

    /// The text of a command, with real addresses and captured values.
    pub(super) fn command(&self, step: &Step) -> String {
        let line = captured_values::line(&self.stage.localise(&step.command), &self.left.captured);
        line.before + &line.text
    }

    fn script(&self, node: &str, console: &Console) -> Script {
        Script {
            commands: console.steps.iter().map(|step| (self.command(step), step.exit)).collect(),
            stderr: console.stderr,
            terminal: console.terminal,
            restore: self.left.states.get(node).cloned(),
            ..Script::default()
        }
    }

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
        let nodes = self.nodes(block);
        let mut lines = Vec::new();
        let has_labels = ended.len() > 1 && ended.iter().any(|(_, printed)| !printed.is_empty());
        for (index, (_, printed)) in ended.iter().enumerate() {
            lines.extend(has_labels.then(|| Line::label(&nodes[index])));
            for line in essential(console, step, printed) {
                self.raw.push(colour::plain(line));
                lines.push(self.line(block, line, console.terminal.is_some()));
            }
        }
        let compared = lines.iter().map(Line::compared).collect();
        let exits = ended.iter().map(|(end, _)| exit_code(*end, console));
        let exits = match exits.collect::<anyhow::Result<Vec<i64>>>() {
            Ok(exits) => exits,
            Err(failure) => {
                seen.unfinished = compared;
                return Err(failure);
            }
        };
        let odd = exits.iter().find(|exit| step.exit.is_some_and(|expected| expected != **exit));
        let exit = odd.or(exits.first()).copied().unwrap_or_default();
        let command = step.command.clone();
        seen.steps.push(StepRecord { command, exit, lines: compared, ..StepRecord::default() });
        seen.real.push(lines);
        Ok(())
    }

    pub(super) fn line(&mut self, block: &Block, text: &str, has_colours: bool) -> Line {
        let places = [self.chapter.name.as_str(), block.id.as_deref().unwrap_or_default()];
        let text = if has_colours {
            self.run.rules.safely_coloured(text, &places)
        } else {
            colour::plain(text)
        };
        let text = self.stage.generalise(&text);
        let (rules, text) = match &block.action {
            Action::Console(Console { page: Some(page), .. }) => {
                (&page.rules, session::as_interactive(&text))
            }
            _ => (self.run.rules, text),
        };
        Line::of(rules.pieces(text.trim_end(), &places, &mut self.left.memory))
    }

    /// Starts a background command, and waits until its first lines are the expected ones.
    fn begin(
        &mut self,
        block: &Block,
        console: &Console,
        name: &str,
        is_new: bool,
        seen: &mut Seen,
    ) -> anyhow::Result<()> {
        let [node] = &self.nodes(block)[..] else { bail!("`bg` needs exactly one node") };
        let [earlier @ .., step] = &console.steps[..] else { bail!("the block has no command") };
        let script = if console.page.is_some() {
            self.steps_of_page(block, console, earlier, seen)?;
            if compare::has_failed(block, seen) {
                return Ok(());
            }
            self.beside_shell(node, console, step)?
        } else {
            self.script(node, console)
        };
        let script = Script { terminal: Some(TERMINAL), ..script };
        let mut session = Session::start(self.stage, node, &script)?;
        let limit = self.time_left()?.min(console.eventually.unwrap_or(console.timeout));
        let until = Instant::now() + limit;
        let memory = self.left.memory.clone();
        let mut compared: Vec<String> = Vec::new();
        let mut is_right = !is_new && compare::fits(console, step, &compared);
        let mut progress = Progress::Printed;
        while !is_right && progress == Progress::Printed {
            progress =
                session.wait(if is_new { until.min(Instant::now() + STEADY) } else { until });
            while let Some(line) = session.lines.get(compared.len()).filter(|_| !is_right) {
                compared.push(self.line(block, line, false).compared());
                is_right =
                    !is_new && compare::fits(console, step, essential(console, step, &compared));
            }
        }
        self.left.memory = memory;
        let lines = session.lines.drain(..compared.len()).collect();
        if let Progress::Done(code) = progress {
            self.note(block, console, step, &[(progress, lines)], seen)?;
            anyhow::ensure!(
                step.exit.is_some_and(|expected| expected != code),
                "the command has ended; for a command that returns, remove `bg=`"
            );
            return Ok(());
        }
        let end =
            if matches!(progress, Progress::Exited(_)) { progress } else { Progress::Done(0) };
        let index = self.chapter.blocks.partition_point(|it| it.span < block.span);
        self.left.background.insert(name.to_owned(), Background::new(session, node.clone(), index));
        // A diff would leave out the lines that any text matches, and they often say what is wrong.
        let skips_lines =
            console.how == Match::Subset || step.expected.iter().any(|it| it == "...");
        if progress == Progress::Late && !is_new && skips_lines {
            seen.unfinished = compared;
            let limit = humantime::format_duration(console.eventually.unwrap_or(console.timeout));
            bail!("the expected lines did not appear within {limit}");
        }
        self.note(block, console, step, &[(end, lines)], seen)
    }

    /// Ends a background command, and notes the rest of its output.
    fn end(
        &mut self,
        block: &Block,
        console: &Console,
        name: &str,
        signal: &str,
        seen: &mut Seen,
    ) -> anyhow::Result<()> {
        let session = self.left.background.remove(name);
        let session = session.with_context(|| format!("`{name}` does not run"))?.session;
        let mut session = session.lock().unwrap_or_else(PoisonError::into_inner);
        let until = Instant::now() + self.time_left()?.min(console.timeout);
        // Before the shell has told its process ID, a signal would end the shell itself.
        session.wait_for_start(until);
        let killed = if signal == "INT" {
            session.type_in("\u{3}");
            130
        } else {
            let node = self.nodes(block).first().cloned().unwrap_or_default();
            let group = session.pid.with_context(|| format!("`{name}` has not started"))?;
            self.stage.exec(&node, &format!("kill -{signal} -{group}"), ASK)?;
            143
        };
        let step = &console.steps[0];
        let ended = match session.finish(until) {
            // Most programs die of the signal, and that is no failure.
            (Progress::Done(code), lines) if code == killed && step.exit == Some(0) => {
                (Progress::Done(0), lines)
            }
            ended => ended,
        };
        self.note(block, console, step, &[ended], seen)
    }

    /// Notes the state of the nodes, and asks them for their roles.
    pub(super) fn picture(
        &mut self,
        block: &Block,
        picture: &Picture,
        seen: &mut Seen,
    ) -> anyhow::Result<()> {
        let mut nodes = self.stage.states()?;
        nodes.retain(|node| self.nodes(block).contains(&node.name));
        let mut answers = BTreeMap::new();
        for node in nodes.iter().filter(|node| picture.asks(node)) {
            let Some(command) = &picture.command else { break };
            let script = Script {
                commands: vec![(self.stage.localise(command), None)],

                restore: self.left.states.get(&node.name).cloned(),
                ..Script::default()
            };
            let mut session = Session::start(self.stage, &node.name, &script)?;
            let (end, lines) = session.finish(Instant::now() + ASK);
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
}

/// The output without the lines around it that a page need not show.
fn essential<'l>(console: &Console, step: &Step, lines: &'l [String]) -> &'l [String] {
    if console.page.is_none() {
        return lines;
    }
    let has_text = |line: &String| !colour::plain(line).trim().is_empty();
    let lines = &lines[lines.iter().position(has_text).unwrap_or(lines.len())..];
    let last = lines.iter().rposition(|line| has_text(line) && !step.remarks.contains(line));
    &lines[..last.map_or(0, |last| last + 1)]
}

/// The exit code of a command, or why it has none.
fn exit_code(end: Progress, console: &Console) -> anyhow::Result<i64> {
    match end {
        Progress::Done(code) => Ok(code),
        Progress::Exited(code) => {
            let code = code.map_or_else(String::new, |code| format!(" with exit code {code}"));
            Err(anyhow!("the command ended the shell{code}; run it in a subshell, like `(exit 3)`"))
        }
        Progress::TooMuch => Err(anyhow!("the block printed more than 8 MiB; add `| head`")),
        Progress::Late | Progress::Printed => Err(anyhow!(
            "timed out after {}; allow more with `timeout=`, or keep it running with `bg=NAME`",
            humantime::format_duration(console.timeout)
        )),
    }
}
