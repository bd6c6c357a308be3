//! Decides which daemons have died. A daemon is a process that a command has left behind without a
//! parent. It has died if it has ended with a failure, and the text has not asked it to end.

use super::servers::{SIGNALLED, has_request};
use crate::document::syntax::Command;
use crate::document::{Block, MaskedFailure, Mode, Step};
use crate::record::{NodeClock, Orphan, RunningProcess, StepPlace};

/// The exit code after SIGPIPE.
const BROKEN_PIPE: i64 = 141;
/// Clients start these helpers, which report a failure whenever their connection or their work
/// ends.
const HELPERS: [&str; 7] =
    ["ssh", "ssh-agent", "sshd-session", "gpg-agent", "dirmngr", "keyboxd", "scdaemon"];
/// These processes outlive a command, but belong to the node or to the shell of a block.
const NO_SERVERS: [&str; 6] = ["sh", "bash", "cat", "sleep", "sshd", REAPER];
/// The name of [`lab::REAPER`] in a list of processes.
const REAPER: &str = "node-reaper";
/// A command with one of these words replaces the server that it names.
const RENEWALS: [&str; 2] = ["restart", "reload"];
/// Processes that end within this many hundredths of a second have followed the same request.
const TOGETHER: u64 = 50;
const ADVICE: &str = "read its log with `shell`; if it may end, add the word `lenient`";

/// One run of a command on one node.
#[derive(Clone, Debug)]
pub(crate) struct CommandRun {
    pub(crate) node: String,
    pub(crate) place: StepPlace,
    pub(crate) end: NodeClock,
    /// The processes that it has started with `&`.
    pub(crate) jobs: Vec<i64>,
}

/// What has happened in the blocks so far.
pub(crate) struct DaemonHistory<'a> {
    pub(crate) blocks: &'a [Block],
    /// In the order of their steps.
    pub(crate) runs: &'a [CommandRun],
    pub(crate) orphans: &'a [Orphan],
}

impl DaemonHistory<'_> {
    /// One masked failure for each command whose daemon has died, with the position of its block.
    pub(crate) fn masked_failures(&self) -> Vec<(usize, MaskedFailure)> {
        let mut reported = Vec::new();
        let mut masked_failures = Vec::new();
        for orphan in self.orphans {
            let Some(origin) = self.origin(orphan) else { continue };
            if reported.contains(&origin.place) || !self.has_died(orphan, origin) {
                continue;
            }
            reported.push(origin.place);

            let Orphan { name, node, code, .. } = orphan;
            let text =
                format!("`{name}` has detached itself, and ended on {node} with exit code {code}");
            let (block, line) = origin.place;
            masked_failures.push((block, MaskedFailure::new(line, text, ADVICE)));
        }
        masked_failures
    }

    /// The commands whose daemons are among these processes of a node.
    pub(crate) fn starters(&self, node: &str, processes: &[RunningProcess]) -> Vec<StepPlace> {
        // The children of systemd are units, and the text shows where those start.
        let adopts =
            |it: &&RunningProcess| it.name == REAPER || (it.pid == 1 && it.name != "systemd");
        let adopters = Vec::from_iter(processes.iter().filter(adopts).map(|it| it.pid));

        let mut places = Vec::new();
        for RunningProcess { pid, parent, started, name } in processes {
            let is_server =
                !NO_SERVERS.contains(&name.as_str()) && !HELPERS.contains(&name.as_str());
            if is_server && adopters.contains(parent) {
                places.extend(self.running_at(node, *pid, *started).map(|run| run.place));
            }
        }
        places
    }

    /// The first command that has ended after the start of a process.
    fn running_at(&self, node: &str, pid: i64, started: u64) -> Option<&CommandRun> {
        self.runs.iter().find(|run| {
            let is_newer = run.node == node && pid <= run.end.last_pid;
            run.end.time > started || (run.end.time == started && is_newer)
        })
    }

    /// The command during which a process has started. It may have run on another node, with ssh.
    fn origin(&self, orphan: &Orphan) -> Option<&CommandRun> {
        let first =
            self.running_at(&orphan.node, orphan.pid, orphan.started).or(self.runs.last())?;
        let mut on_its_node =
            self.runs.iter().filter(|run| run.place == first.place && run.node == orphan.node);
        Some(on_its_node.next().unwrap_or(first))
    }

    fn has_died(&self, orphan: &Orphan, origin: &CommandRun) -> bool {
        let has_failed = ![0, BROKEN_PIPE].contains(&orphan.code)
            && !SIGNALLED.contains(&orphan.code)
            && !HELPERS.contains(&orphan.name.as_str());
        if !has_failed || !self.is_daemon(orphan, origin) {
            return false;
        }

        // The failure may be the one that the command expects, or that of an earlier attempt.
        let step = self.steps().find(|(place, _)| *place == origin.place);
        let is_attempt = |run: &&CommandRun| run.place == origin.place && run.node == origin.node;
        let is_expected = step.is_none_or(|(_, step)| step.exit != Some(0))
            || self.runs.iter().filter(is_attempt).count() > 1;

        !is_expected
            && !self.steps().any(|(place, step)| self.stops(place, step, orphan, origin.place))
    }

    /// False for a job, which has its own masked failure, and for a child that a program has
    /// forgotten.
    fn is_daemon(&self, orphan: &Orphan, origin: &CommandRun) -> bool {
        let mut on_its_node = self.runs.iter().filter(|run| run.node == orphan.node);
        if on_its_node.clone().any(|run| run.jobs.contains(&orphan.pid)) {
            return false;
        }
        // On a terminal, `sudo` leaves a copy of itself in a new session. That copy ends with exit
        // code 1 after each command.
        if orphan.name == "sudo" && orphan.pid == orphan.session {
            let step = self.steps().find(|(place, _)| *place == origin.place);
            return step.is_some_and(|(_, step)| Command::of(&step.command).runs_any(&["setsid"]));
        }
        let has_own_session = on_its_node.all(|run| run.end.session != orphan.session);
        has_own_session || (orphan.ignores_terminal && origin.jobs.is_empty())
    }

    fn steps(&self) -> impl Iterator<Item = (StepPlace, &Step)> {
        self.blocks.iter().enumerate().flat_map(|(index, block)| {
            let steps = block.console().into_iter().flat_map(|console| &console.steps);
            steps.map(move |step| ((index, step.line), step))
        })
    }

    /// Whether the step at `place` may have ended a daemon that the step at `origin` has started.
    fn stops(&self, place: StepPlace, step: &Step, daemon: &Orphan, origin: StepPlace) -> bool {
        let earlier = self.runs.iter().filter(|run| run.place < place);
        let began = earlier.map(|run| run.end.time).max().unwrap_or(0);
        if place < origin || daemon.ended < began {
            return false;
        }

        let is_renewal = place > origin && RENEWALS.iter().any(|word| step.command.contains(word));
        let console = self.blocks[place.0].console();
        let is_request = has_request(step)
            || console.is_some_and(|console| matches!(console.mode, Mode::Stop { .. }));
        if (is_renewal || is_request) && names(&step.command, &daemon.name) {
            return true;
        }

        // A command such as `kill $pid` does not tell whom it means.
        let names_its_server = Command::of(&step.command).runs_any(&["systemctl", "service"]);
        is_request && !names_its_server && self.is_first_to_end(daemon, place, began)
    }

    /// Whether a daemon belongs to the first processes that have ended since a request began.
    fn is_first_to_end(&self, daemon: &Orphan, request: StepPlace, began: u64) -> bool {
        let is_candidate = |orphan: &&Orphan| {
            orphan.ended >= began && self.origin(orphan).is_some_and(|run| run.place < request)
        };
        let candidates = Vec::from_iter(self.orphans.iter().filter(is_candidate));
        let Some(first_end) = candidates.iter().map(|orphan| orphan.ended).min() else {
            return true;
        };

        let runs = self.runs.iter().filter(|run| run.place == request);
        let limit = runs.map(|run| run.end.time).fold(first_end, u64::max) + TOGETHER;
        let is_related = |other: &Orphan| {
            other.name == daemon.name
                || (other.node == daemon.node && other.session == daemon.session)
        };
        daemon.ended <= limit
            || candidates.iter().any(|other| other.ended <= limit && is_related(other))
    }
}

/// Whether a command has a word with which the name of a program starts, like `redis` in
/// `redis-cli` for `redis-server`.
fn names(command: &str, program: &str) -> bool {
    let mut words = command.split(|letter: char| !letter.is_alphanumeric());
    words.any(|word| (word.len() > 2 && program.starts_with(word)) || word == program)
}

#[cfg(test)]
mod tests {

    use super::*;

    /// The lines with a masked failure. The n-th command ends at the time 1000 n, and at the ID 100
    /// n.
    fn lines(commands: &[&str], notes: &[&str]) -> Vec<usize> {
        let text = format!("<!-- quorate: nodes = 1 -->\n```sh\n{}\n```\n", commands.join("\n"));
        let page =
            crate::document::directives::read("p.md", &text, &|_| Ok(String::new())).unwrap();

        let run = |(number, step): (u32, &Step)| CommandRun {
            node: "h1".to_owned(),
            place: (0, step.line),
            end: NodeClock {
                time: (1000 * number).into(),
                last_pid: (100 * number).into(),
                session: 7,
            },
            jobs: Vec::new(),
        };
        let runs = Vec::from_iter((1..).zip(&page.blocks[0].console().unwrap().steps).map(run));
        let orphans = Vec::from_iter(notes.iter().map(|note| Orphan::parse("h1", note).unwrap()));

        let history = DaemonHistory { blocks: &page.blocks, runs: &runs, orphans: &orphans };
        history
            .masked_failures()
            .iter()
            .map(|(_, masked_failure)| masked_failure.line - 1)
            .collect()
    }

    #[test]
    fn failure_of_a_daemon_is_found_at_its_command() {
        let commands = ["true", "start-stop-daemon --start -b -x shopd", "sleep 9"];
        for (note, expected) in [
            ("150 150 0 1500 2500 256 shopd", &[2][..]),
            ("150 150 0 1500 1500 11 shopd", &[2]),
            ("101 101 0 1000 2500 256 shopd", &[2]),
            ("150 7 1 1500 2500 256 after-nohup", &[2]),
            ("150 7 0 1500 2500 256 forgotten", &[]),
            ("150 150 0 1500 2500 256 sudo", &[]),
            ("150 7 1 1500 2500 256 sudo", &[2]),
            ("150 150 0 1500 2500 512 gpg-agent", &[]),
            ("150 150 0 1500 2500 0 shopd", &[]),
            ("150 150 0 1500 2500 15 shopd", &[]),
        ] {
            assert_eq!(lines(&commands, &[note]), expected, "{note}");
        }
    }

    #[test]
    fn request_excuses_only_the_daemon_that_it_means() {
        let early = "50 50 0 500 1500 256 shopd";
        let late = "50 50 0 500 3500 256 shopd";
        let other = "150 150 0 1500 2900 0 cached";
        for (request, notes, expected) in [
            ("kill $(cat pid)", &[late][..], &[][..]),
            ("kill $(cat pid)", &[early], &[1]),
            ("kill $(cat pid)", &[other, late], &[1]),
            ("pkill cached; shop-admin shutdown", &[other, late], &[]),
            ("service shopd restart", &[late], &[]),
            ("service cached stop", &[late], &[1]),
            ("shopd status", &[late], &[1]),
        ] {
            let commands = ["shopd -d", "cached -d", request, "sleep 9"];
            assert_eq!(lines(&commands, notes), expected, "{request}: {notes:?}");
        }
    }
}
