//! Notices a server that has detached itself and then died. [`lab::REAPER`] adopts such a process,
//! and notes its end.
//!
//! A list of processes would miss a server that dies at once, and could not tell a crash from a
//! helper that has finished. The script is in Perl, because every Debian has that.

use std::time::Instant;

use super::Runner;
use super::cluster::exec_on_each;
use super::ending::Ended;
use super::survival::TRIAL;
use crate::document::{Action, Block, Step};
use crate::judge::daemons::{CommandRun, DaemonHistory};
use crate::record::{ChapterResult, Orphan, RunningProcess, StepPlace, TrapEvent};
use lab::engine::State;

/// On a node with systemd, the shells of the blocks run below this copy of the reaper.
const REAPER_PATH: &str = "/usr/lib/quorate-book-reaper";

/// Shell text that prints the state of the node after a command, as a mark. It starts no process.
pub(super) const REPORT: &str = "{ IFS=' ' read -r __time __rest </proc/uptime && \
    IFS=' ' read -r __rest __rest __rest __rest __pid </proc/loadavg && \
    IFS=' ' read -r __rest __rest __rest __rest __rest __session __rest </proc/$$/stat && \
    __mark \"sign clock $__time $__pid $__session\"; } || :;";

/// What is known about the commands so far, and about the processes that they have left behind.
#[derive(Clone, Default)]
pub(super) struct Daemons {
    runs: Vec<CommandRun>,
    orphans: Vec<Orphan>,
    /// When each of these commands has ended.
    ends: Vec<(StepPlace, Instant)>,
}

/// Shell text that puts the reaper before the shell in `$s`, if the node needs that.
pub(super) fn below_reaper() -> String {
    format!("[ ! -x {REAPER_PATH} ] || s=\"{REAPER_PATH} $s\"")
}

/// A command for nodes whose first process is systemd, which does not tell how an orphan has ended.
pub(super) fn install_reaper() -> String {
    format!("printf %s {} >{REAPER_PATH} && chmod 755 {REAPER_PATH}", lab::quoted(lab::REAPER))
}

impl Runner<'_> {
    /// Notes when a command has ended on each node.
    pub(super) fn watch_daemons(&mut self, block: &Block, step: &Step, ended: &[Ended]) {
        if self.chapter.header.machines.is_none() {
            return;
        }
        for (node, Ended { trap_events, .. }) in self.nodes(block).into_iter().zip(ended) {
            let mut jobs = Vec::new();
            let mut clock = None;
            for sign in trap_events {
                match sign {
                    TrapEvent::Job(pid) => jobs.push(*pid),
                    TrapEvent::Clock(end) => clock = Some(*end),
                    _ => {}
                }
            }

            let Some(end) = clock else { continue };
            let place = (self.index, step.line);
            self.state.daemons.runs.push(CommandRun { node, place, end, jobs });
            self.state.daemons.ends.push((place, Instant::now()));
        }
    }

    /// Reports the daemons that have died, at the end of the run. An event can erase the notes of a
    /// node, so they are saved before it. `next` is the next block that runs.
    pub(super) fn report_daemons(&mut self, next: Option<&Block>, observed: &mut ChapterResult) {
        let Some(&(_, last_command)) = self.state.daemons.ends.last() else { return };
        if next.is_some_and(|next| !matches!(next.action, Action::Event { .. })) {
            return;
        }
        self.collect_daemons(observed);
        if self.has_young_daemon(observed) {
            std::thread::sleep(TRIAL.saturating_sub(last_command.elapsed()));
            self.collect_daemons(observed);
        }
        if next.is_some() {
            return;
        }

        let Daemons { runs, orphans, .. } = &self.state.daemons;
        let history = DaemonHistory { blocks: &self.chapter.blocks[..=self.index], runs, orphans };
        for (block, masked_failure) in history.masked_failures() {
            self.report(block, masked_failure, observed);
        }
    }

    /// Whether a daemon has not had its time to fail yet.
    fn has_young_daemon(&self, observed: &ChapterResult) -> bool {
        let mut young = self.state.daemons.ends.iter().filter(|(_, end)| end.elapsed() < TRIAL);
        young.any(|(place, _)| observed.daemons.contains(place))
    }

    /// Asks the nodes which daemons have ended, and which ones still run.
    fn collect_daemons(&mut self, observed: &mut ChapterResult) {
        let take = format!("cat {0} /proc/[0-9]*/stat; rm -f {0}", lab::REAPER_NOTES);
        let states = self.cluster.states().unwrap_or_default().into_iter();
        let nodes = states.filter(|node| node.state == State::Running).map(|node| node.name);
        let nodes = Vec::from_iter(nodes);

        for (node, notes) in nodes.iter().zip(exec_on_each(self.cluster, &nodes, &take)) {
            let Ok(notes) = notes else { continue };
            let orphans = notes.lines.iter().filter_map(|note| Orphan::parse(node, note));
            self.state.daemons.orphans.extend(orphans);

            let running = notes.lines.iter().filter_map(|line| RunningProcess::parse(line));
            let Daemons { runs, orphans, .. } = &self.state.daemons;
            let history = DaemonHistory { blocks: &self.chapter.blocks, runs, orphans };
            observed.daemons.extend(history.starters(node, &Vec::from_iter(running)));
        }
    }
}
