//! Starts and stops the commands with `bg`.

use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};

use super::commands::Attempt;
use super::ending::{Ended, Progress};
use super::script::Script;
use super::session::Session;
use super::survival::Background;
use super::{Runner, locked, shells};
use crate::document::{Block, Console, Match, Step};
use crate::judge::accept::hidden;
use crate::judge::compare::{self, trim_output};
use crate::record::BlockResult;

/// A new command without `eventually` is ready when it has been silent for this time.
const STEADY: Duration = Duration::from_secs(2);
/// How long `accept --hidden` listens to a command that shows no output.
const LISTENING_TIME: Duration = Duration::from_secs(3);
/// The terminal of a background command.
const TERMINAL: (u16, u16) = (80, 24);

impl Runner<'_> {
    /// Starts a background command on each node, and waits until it has printed the expected lines.
    pub(super) fn begin(
        &mut self,
        block: &Block,
        console: &Console,
        name: &str,
        seen: &mut BlockResult,
    ) -> anyhow::Result<()> {
        let is_new = self.is_new();
        let [earlier @ .., step] = &console.steps[..] else { bail!("the block has no command") };
        if !earlier.is_empty() {
            self.attempt(block, console, 0..earlier.len(), &mut Attempt::default(), seen)?;
            if compare::has_failed(block, seen) {
                return Ok(());
            }
        }
        self.tell(|audience| audience.command(&step.command));
        let mut started = Vec::new();
        for node in self.nodes(block) {
            let script = self.script(&node, console, std::slice::from_ref(step))?;
            let script = Script { terminal: Some(TERMINAL), ..script };
            started.push((self.start_shell(&node, &script)?, node));
        }
        let limit = console.eventually.unwrap_or(console.timeout);
        if hidden::is_collected(block) {
            // A check must get the same lines well within its limit.
            let all = self.listen(name, started, LISTENING_TIME.min(limit / 2));
            return self.note(block, console, step, &all, seen);
        }
        let until = Instant::now() + limit;
        let (mut all, mut late) = (Vec::new(), None);
        for (mut session, node) in started {
            let (progress, compared) =
                self.first_lines(&mut session, (block, console, step), &node, is_new, until)?;
            // Later lines belong to the block that stops the command. But if the command has ended
            // already, they say why.
            let has_ended = matches!(progress, Progress::Done(_) | Progress::Exited(_));
            let shown = if has_ended { session.output.lines.len() } else { compared.len() };
            let lines = Vec::from_iter(session.output.lines.drain(..shown));
            if !matches!(progress, Progress::Done(_)) {
                let command = Background::new(name, &node, self.index, session, lines.clone());
                self.state.background.push(command);
            }
            if progress == Progress::Late && !is_new {
                late.get_or_insert((node, compared));
            }
            all.push(Ended::new(progress, lines));
        }
        let returned = all.iter().find_map(|it| match it.end {
            Progress::Done(code) => Some(code),
            _ => None,
        });
        // A diff would leave out the lines that any text matches, and they often say what is wrong.
        let skips_lines =
            console.match_mode == Match::Subset || step.expected.iter().any(|it| it == "...");
        if let Some((node, compared)) = late.filter(|_| skips_lines && returned.is_none()) {
            seen.unfinished = compared;
            let place = if all.len() > 1 { format!(" on {node}") } else { String::new() };
            let limit = humantime::format_duration(limit);
            bail!("the expected lines did not appear{place} within {limit}");
        }
        for ended in
            all.iter_mut().filter(|it| !matches!(it.end, Progress::Done(_) | Progress::Exited(_)))
        {
            ended.end = Progress::Done(0);
        }
        self.note(block, console, step, &all, seen)?;
        ensure!(
            returned.is_none() || compare::has_failed(block, seen),
            "the command has ended; for a command that returns, remove `bg=`"
        );
        Ok(())
    }

    /// Returns what the commands print in this time. Their lines and their ends stay in the
    /// sessions, so that the later blocks find what they find in a check.
    fn listen(
        &mut self,
        name: &str,
        started: Vec<(Session, String)>,
        time: Duration,
    ) -> Vec<Ended> {
        let until = Instant::now() + time;
        let mut all = Vec::new();
        for (mut session, node) in started {
            session.poll_end(until);
            all.push(Ended::new(Progress::Done(0), session.output.lines.clone()));
            let command = Background::new(name, &node, self.index, session, Vec::new());
            self.state.background.push(command);
        }
        all
    }

    /// Reads lines until they are the expected ones. Returns them as they are compared.
    fn first_lines(
        &mut self,
        session: &mut Session,
        (block, console, step): (&Block, &Console, &Step),
        node: &str,
        is_new: bool,
        until: Instant,
    ) -> anyhow::Result<(Progress, Vec<String>)> {
        let (memory, written) =
            (self.state.redaction.clone(), self.as_written(block, step, node, &[])?);
        // The first node may use up the time. The others have had that time too.
        let until = until.max(Instant::now() + Duration::from_millis(100));
        let mut compared: Vec<String> = Vec::new();
        let mut is_right = !is_new && compare::output_matches(console, step, &compared);
        let mut progress = Progress::Printed;
        let ends_at_silence = is_new && console.eventually.is_none();
        while !is_right && progress == Progress::Printed {
            let silence = until.min(Instant::now() + STEADY);
            progress = session.wait(if ends_at_silence { silence } else { until });
            while let Some(line) = session.output.lines.get(compared.len()).filter(|_| !is_right) {
                compared.push(self.line_as(block, line, false, written.as_ref()).compared());
                is_right =
                    !is_new && compare::output_matches(console, step, trim_output(step, &compared));
            }
        }
        self.state.redaction = memory;
        Ok((progress, compared))
    }

    /// Ends a background command on each of its nodes, and notes the rest of its output.
    pub(super) fn end(
        &mut self,
        block: &Block,
        console: &Console,
        name: &str,
        signal: &str,
        seen: &mut BlockResult,
    ) -> anyhow::Result<()> {
        let step = &console.steps[0];
        let until = Instant::now() + console.timeout;
        let mut stopped = Vec::new();
        for node in self.nodes(block) {
            let at = self.state.background.iter().rposition(|it| it.is(name, &node));
            let command =
                self.state.background.remove(at.with_context(|| format!("`{name}` does not run"))?);
            let mut session = locked(&command.session);
            session.output.listener = self.listener(&node);
            // Before the shell has told its process ID, a signal would end the shell itself.
            session.wait_for_start(until);
            if signal == "INT" {
                session.type_in("\u{3}");
            } else {
                let group =
                    session.output.pid.with_context(|| format!("`{name}` has not started"))?;
                self.cluster.exec(&node, &format!("kill -{signal} -{group}"), lab::STEP_LIMIT)?;
            }
            drop(session);
            stopped.push(command);
        }
        let killed = Progress::Done(if signal == "INT" { 130 } else { 143 });
        let mut all = Vec::new();
        for command in stopped {
            let mut ended = shells::finish(&mut locked(&command.session), until);
            // Most programs die of the signal, and that is no failure.
            if ended.end == killed && step.exit == Some(0) {
                ended.end = Progress::Done(0);
            }
            self.state.background.push(command.stopped(&ended.lines));
            all.push(ended);
        }
        self.note(block, console, step, &all, seen)
    }
}
