//! Runs the commands of a page: in one lasting shell for each node and user, or as a dialogue.

use std::collections::btree_map::Entry;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};

use super::commands::Ended;
use super::session::{self, Progress, Script, Session};
use super::{ASK, Player};
use crate::chapter::block::{Block, Console, Role, Stderr, Step};
use crate::records::compare::{self, Seen};

/// With so many rows, no program starts a pager.
const TERMINAL: (u16, u16) = (80, 10_000);

impl Player<'_> {
    /// Runs these steps of a block once, up to the first one that fails.
    pub(super) fn steps_of_page(
        &mut self,
        block: &Block,
        console: &Console,
        steps: &[Step],
        seen: &mut Seen,
    ) -> anyhow::Result<()> {
        let nodes = self.nodes(block);
        let mut whole: Vec<Ended> = vec![(Progress::Done(0), Vec::new()); nodes.len()];
        let mut dialogue = None;
        for (number, step) in steps.iter().enumerate() {
            let until = Instant::now() + self.time_left()?.min(console.timeout);
            let ended = match step.role {
                Role::Output => std::mem::take(&mut whole),
                Role::Command => {
                    let command = self.command(step);
                    self.in_shells(&nodes, console, (&command, console.stderr), until)?
                }
                Role::Dialogue | Role::Typed => {
                    if step.role == Role::Dialogue {
                        let script = self.beside_shell(&nodes[0], console, step)?;
                        let script = Script { terminal: Some(TERMINAL), is_dumb: true, ..script };
                        dialogue = Some(Session::start(self.stage, &nodes[0], &script)?);
                    }
                    let session = dialogue.as_mut().context("no command takes this line")?;
                    let is_last = steps.get(number + 1).is_none_or(|next| next.role != Role::Typed);
                    vec![self.converse(session, console, (step, is_last), until, seen)?]
                }
            };
            whole
                .iter_mut()
                .zip(&ended)
                .for_each(|(all, (_, lines))| all.1.extend_from_slice(lines));
            self.note(block, console, step, &ended, seen)?;
            if compare::has_failed(block, seen) {
                break;
            }
        }
        Ok(())
    }

    fn in_shells(
        &mut self,
        nodes: &[String],
        console: &Console,
        (command, stderr): (&str, Stderr),
        until: Instant,
    ) -> anyhow::Result<Vec<Ended>> {
        let key = |node: &String| (node.clone(), console.user().map(str::to_owned));
        for node in nodes {
            let shell = match self.shells.entry(key(node)) {
                Entry::Occupied(shell) => shell.into_mut(),
                Entry::Vacant(free) => {
                    free.insert(Session::lasting(self.stage, node, console.user())?)
                }
            };
            shell.enter(command, stderr);
        }
        // The first node may use up the time. The others have had that time too.
        let limit = || until.max(Instant::now() + Duration::from_millis(100));
        let finish = |node| Some(self.shells.get_mut(&key(node))?.finish(limit()));
        let ended: Vec<Ended> = nodes.iter().filter_map(finish).collect();
        self.is_stuck |= ended.iter().any(|(end, _)| !matches!(end, Progress::Done(_)));
        Ok(ended)
    }

    /// A script that runs one command with a copy of the lasting shell's state.
    pub(super) fn beside_shell(
        &mut self,
        node: &str,
        console: &Console,
        step: &Step,
    ) -> anyhow::Result<Script> {
        let file = format!("/dev/shm/.quorate-book-{}", step.line);
        let (command, until) = (session::copy_state(&file), Instant::now() + ASK);
        for (end, lines) in
            self.in_shells(&[node.to_owned()], console, (&command, Stderr::Join), until)?
        {
            ensure!(end == Progress::Done(0), "the shell does not work: {}", lines.join(" "));
        }
        Ok(Script {
            commands: vec![(self.command(step), None)],
            restore: Some(file),
            user: console.user().map(str::to_owned),
            ..Script::default()
        })
    }

    /// Types a line if the step is one, and reads up to the next prompt. Ends the dialogue after
    /// its last line.
    fn converse(
        &mut self,
        session: &mut Session,
        console: &Console,
        (step, is_last): (&Step, bool),
        until: Instant,
        seen: &mut Seen,
    ) -> anyhow::Result<Ended> {
        let prompt = console.page.as_ref().and_then(|page| page.prompt.as_ref());
        let is_prompt = |line: &str| {
            let line = self.stage.generalise(line);
            prompt
                .and_then(|it| it.find(&line))
                .is_some_and(|it| line[it.end()..].trim().is_empty())
        };
        let mut end = None;
        // A last prompt that stands alone only shows that the program waits.
        if !(is_last && step.command.is_empty()) {
            if step.role == Role::Typed {
                session.type_in(&format!("{}\n", self.filled(&self.stage.localise(&step.command))));
            }
            end = session.wait_for_prompt(&is_prompt, until);
        }
        let lines = std::mem::take(&mut session.lines);
        let why = match end {
            None if is_last => {
                session.type_in("\u{4}");
                return Ok((session.finish(until).0, lines));
            }
            None => return Ok((Progress::Done(0), lines)),
            Some(Progress::Done(code)) if !is_last => {
                format!("the command has ended with exit code {code}, before its next prompt")
            }
            Some(Progress::Late) => {
                self.is_stuck = true;
                let limit = humantime::format_duration(console.timeout);
                let last = lines.last().map_or("", String::as_str);
                format!(
                    "no prompt within {limit}; the last line is `{}`",
                    self.stage.generalise(last)
                )
            }
            Some(end) => return Ok((end, lines)),
        };
        seen.unfinished = lines.iter().map(|line| self.stage.generalise(line)).collect();
        bail!(why)
    }
}
