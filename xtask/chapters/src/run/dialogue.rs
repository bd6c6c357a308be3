//! Types the lines of a page into a client, and keeps the client for the blocks that continue.

use std::sync::{Arc, Mutex};
use std::time::Instant;

use anyhow::{Context as _, bail};

use super::answers::Answers;
use super::ending::{Ended, Progress};
use super::script::Script;
use super::session::Session;
use super::{Runner, SharedShell, ShellKey, locked};
use crate::document::{Block, Console, Role, Step, colour};
use crate::record::BlockResult;

/// With so many rows, no program starts a pager.
const TERMINAL: (u16, u16) = (80, 10_000);
/// `psql` also starts one for a wide table. A block without prompts claims no width.
const WIDE_TERMINAL: (u16, u16) = (10_000, 10_000);

const CTRL_D: &str = "\u{4}";
/// After Ctrl-V, terminals and line editors take a tab as text, and complete nothing.
const LITERAL_TAB: &str = "\u{16}\t";

/// A client that waits at its prompt between two blocks.
#[derive(Clone)]
pub(super) struct OpenClient {
    pub(super) shell_key: ShellKey,
    /// The position of the block at which its session starts.
    since: usize,
    session: SharedShell,
}

impl OpenClient {
    pub(super) fn kill(&self) {
        locked(&self.session).kill();
    }
}

impl Runner<'_> {
    /// Starts a client or types a line, as the step at `number` says, and reads up to the next
    /// prompt. `running` holds the client between the steps.
    pub(super) fn converse(
        &mut self,
        block: &Block,
        number: usize,
        running: &mut Option<SharedShell>,
        seen: &mut BlockResult,
    ) -> anyhow::Result<Ended> {
        let console = block.console().context("the block has no commands")?;
        let node = self.nodes(block).pop().context("the block has no node")?;
        let step = &console.steps[number];
        let later = &console.steps[number + 1..];
        let is_last = later.first().is_none_or(|next| next.role != Role::Typed);
        let until = Instant::now() + console.timeout;

        if step.role == Role::Dialogue {
            let is_implied = number == 0 && console.client().is_some_and(|it| it.is_implied);
            if is_implied && let Some(open) = self.take_client(console) {
                *running = Some(open.session);
                return Ok(Ended::new(Progress::Done(0), Vec::new()));
            }
            let script = self.script(&node, console, std::slice::from_ref(step))?;
            let is_wide = console.client().is_some_and(|client| client.session.is_some());
            let (width, height) = if is_wide { WIDE_TERMINAL } else { TERMINAL };
            let size = (console.terminal.map_or(width, |(own, _)| own), height);
            let script = Script { terminal: Some(size), is_dumb: true, ..script };
            *running = Some(Arc::new(Mutex::new(Session::start(self.cluster, &node, &script)?)));
        }
        let shared = running.as_ref().context("no command takes this line")?;
        let mut session = locked(shared);
        session.output.listener = self.listener(&node);
        session.answers = Answers::new(&self.in_block.answers[&node]);

        // A last prompt that stands alone only shows that the program waits. But after Python's
        // `...`, the empty line completes a statement.
        let completes = self.chapter.source.lines[step.line].trim_end().ends_with("...");
        let only_waits = is_last && step.command.is_empty() && !completes;
        let end = if only_waits {
            None
        } else {
            self.exchange(&mut session, console, step, &node, until)?
        };

        self.keep_answers(&node, &session);
        let lines = std::mem::take(&mut session.output.lines);
        let why = match end {
            None if is_last => {
                let ends_block = later.iter().all(|step| step.role == Role::Output);
                let kept =
                    console.client().filter(|it| ends_block && (it.stays_open || it.is_implied));
                let Some(client) = kept else {
                    session.type_in(CTRL_D);
                    return Ok(Ended::new(session.finish(until).end, lines));
                };
                // An earlier attempt may have kept this client, or have started another one.
                if let Some(open) = self.take_client(console)
                    && !Arc::ptr_eq(&open.session, shared)
                {
                    open.kill();
                }
                let shell_key = self.shell_key(&node, console);
                self.state.clients.push(OpenClient {
                    shell_key,
                    since: client.since,
                    session: shared.clone(),
                });
                return Ok(Ended::new(Progress::Done(0), lines));
            }
            None => return Ok(Ended::new(Progress::Done(0), lines)),
            Some(Progress::Done(code)) if !is_last => {
                format!("the command has ended with exit code {code}, before its next prompt")
            }
            Some(Progress::Late) => {
                self.is_stuck = true;
                let limit = humantime::format_duration(console.timeout);
                let last = self.cluster.generalise(lines.last().map_or("", String::as_str));
                let advice = "if that is a question, add its answer to `answers`";
                format!("no prompt within {limit}; the last line is `{last}`; {advice}")
            }
            Some(end) => return Ok(Ended::new(end, lines)),
        };
        seen.unfinished = lines.iter().map(|line| self.cluster.generalise(line)).collect();
        bail!(why)
    }

    /// Types a line if the step is one. Returns what has happened in place of the next prompt.
    fn exchange(
        &self,
        session: &mut Session,
        console: &Console,
        step: &Step,
        node: &str,
        until: Instant,
    ) -> anyhow::Result<Option<Progress>> {
        let prompt = console.page.prompt.as_ref();
        let is_prompt = |line: &str| {
            // After an error, MariaDB rings the bell before its prompt.
            let line = self.cluster.generalise(line.trim_start_matches('\u{fffd}'));
            prompt
                .and_then(|it| it.find(&line))
                .is_some_and(|it| line[it.end()..].trim().is_empty())
        };
        if step.role != Role::Typed {
            return Ok(session.wait_for_prompt(&is_prompt, until).err());
        }

        let text = self.fill_in_captures(
            &self.cluster.localise(&self.fill_in_placeholders(&step.command, node)?),
        );
        session.type_in(&format!("{}\n", text.replace('\t', LITERAL_TAB)));
        let end = session.wait_for_prompt(&is_prompt, until).err();

        // Some line editors repeat the line, although the terminal has no echo.
        let repetitions = |lines: &[String], typed: &str| {
            lines.iter().take_while(|line| colour::plain(line).trim() == typed.trim()).count()
        };
        let is_answer = session.output.lines.len() == 1 && !step.expected.is_empty();
        if !is_answer
            && repetitions(&session.output.lines, &text)
                > repetitions(&step.expected, &step.command)
        {
            session.output.lines.remove(0);
        }
        Ok(end)
    }

    /// Stops the client after the last block of its session. That block shows no command, so the
    /// exit code does not count.
    pub(super) fn close_client(&mut self, console: &Console) {
        if console.client().is_some_and(|client| !client.stays_open)
            && let Some(open) = self.take_client(console)
        {
            let mut session = locked(&open.session);
            session.type_in(CTRL_D);
            session.finish(Instant::now() + console.timeout);
        }
    }

    fn take_client(&mut self, console: &Console) -> Option<OpenClient> {
        let since = console.client()?.since;
        let at = self.state.clients.iter().position(|open| open.since == since)?;
        Some(self.state.clients.remove(at))
    }
}
