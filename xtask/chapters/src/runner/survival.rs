//! Notices a background command that fails while later blocks run.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use lab::{EventKind, Power};

use super::session::{Progress, Session};
use super::{ASK, Outcome, Player};
use crate::chapter::block::{Action, Block, Console, Mode, Place};
use crate::chapter::syntax::Command;
use crate::records::compare;

/// A command gets this time to fail, before something else may end it.
const TRIAL: Duration = Duration::from_millis(500);
/// The exit codes after SIGHUP, SIGINT, SIGKILL and SIGTERM, which come from another process.
const SIGNALLED: [i64; 4] = [129, 130, 137, 143];

/// A background command of version 2.
#[derive(Clone)]
pub(super) struct Background {
    pub(super) session: Arc<Mutex<Session>>,
    node: String,
    /// The position of its block.
    block: usize,
    /// Whether a failure would be its own fault, and is not reported yet.
    is_watched: bool,
}

impl Background {
    pub(super) fn new(session: Session, node: String, block: usize) -> Background {
        Background { session: Arc::new(Mutex::new(session)), node, block, is_watched: true }
    }
}

/// Whether a block ends all processes of a node.
fn clears(block: &Block, node: &String) -> bool {
    matches!(&block.action, Action::Event { event, .. }
        if matches!(event.kind, EventKind::Power(Power::Kill | Power::Stop | Power::Restart))
            && (event.nodes.is_empty() || event.nodes.contains(node)))
}

impl Player<'_> {
    /// Whether a block may end the background commands of a node on purpose.
    fn may_end(&self, block: &Block, node: &String) -> bool {
        match &block.action {
            // A chapter has never had to declare that a client fails with its server.
            Action::Event { .. } => clears(block, node) || !self.chapter.header.is_page,
            Action::Console(console) if self.nodes(block).contains(node) => {
                console.steps.iter().any(|step| Command::of(&step.command).signals())
            }
            _ => block.place == Place::Host,
        }
    }

    /// Forgets the processes that this block is about to end.
    pub(super) fn release(&mut self, block: &Block) {
        self.shells.retain(|(node, _), _| !clears(block, node));
        let mut all = std::mem::take(&mut self.left.background);
        all.values_mut().for_each(|it| it.is_watched &= !self.may_end(block, &it.node));
        self.left.background = all;
    }

    /// Fails the blocks whose commands have died. `next` is the next block that runs. Returns
    /// whether there was one.
    pub(super) fn report_deaths(&mut self, next: Option<&Block>, outcome: &mut Outcome) -> bool {
        let (chapter, before) = (self.chapter, outcome.drifts.len());
        for (name, command) in self.left.background.clone().into_iter().filter(|it| it.1.is_watched)
        {
            let expected_by = |block: &Block| match &block.action {
                Action::Console(it @ Console { mode: Mode::Stop { name: own, .. }, .. })
                    if *own == name =>
                {
                    Some(it.steps.first()?.exit)
                }
                _ => None,
            };
            let mut session = command.session.lock().unwrap_or_else(PoisonError::into_inner);
            let mut until = Instant::now();
            if next.is_none_or(|it| self.may_end(it, &command.node) || expected_by(it).is_some()) {
                until = session.wait_for_start(until + ASK).map_or(until, |start| start + TRIAL);
            }
            let Some(Progress::Done(code) | Progress::Exited(Some(code))) = session.peek(until)
            else {
                continue;
            };
            let block = &chapter.blocks[command.block];
            let Action::Console(console) = &block.action else { continue };
            let stop = chapter.blocks[command.block..].iter().find_map(expected_by);
            let mut expected = stop.into_iter().chain(console.steps.last().map(|step| step.exit));
            if code == 0
                || SIGNALLED.contains(&code)
                || expected.any(|it| it.is_none_or(|it| it == code))
            {
                continue;
            }
            self.left.background.entry(name.clone()).and_modify(|it| it.is_watched = false);
            let seen = outcome.seen.entry(command.block).or_default();
            seen.unfinished = seen.steps.pop().unwrap_or_default().lines;
            seen.unfinished
                .extend(session.lines.iter().map(|it| self.line(block, it, false).compared()));
            seen.trouble = Some(format!(
                "`{name}` has ended with exit code {code}; if that is right, give it a \
                 `stop` with exit={code}"
            ));
            outcome.drifts.extend(compare::run(chapter, block, seen));
        }
        outcome.drifts.len() > before
    }
}
