//! Runs each command in the lasting shell of its node and user.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use super::ending::{Ended, Progress};
use super::script::Script;
use super::session::Session;
use super::{Runner, Seat, locked};
use crate::document::{Block, Console, Place, Step, attributes};
use lab::Output;

impl Runner<'_> {
    /// Starts a shell whose output the audience gets.
    pub(super) fn start_shell(&self, node: &str, script: &Script) -> anyhow::Result<Session> {
        let mut shell = Session::start(self.cluster, node, script)?;
        shell.echo = self.echo(node);
        Ok(shell)
    }

    /// Runs a command on all nodes of its block at once.
    pub(super) fn execute(
        &mut self,
        block: &Block,
        console: &Console,
        step: &Step,
    ) -> anyhow::Result<Vec<Ended>> {
        let until = Instant::now() + console.timeout;
        if block.place == Place::Host {
            // The toolkit may restart any node. A new shell starts from the saved state, if any.
            let jobs = &self.state.jobs;
            self.state.shells.retain(|seat, _| jobs.iter().any(|job| job.seat == *seat));
            Ok(vec![ended(self.on_host(step, console.timeout)?)])
        } else if console.terminal.is_some() {
            self.on_terminals(block, console, step, until)
        } else {
            self.in_lasting_shells(block, console, step, until)
        }
    }

    /// Runs a command of the toolkit on this machine.
    fn on_host(&self, step: &Step, limit: Duration) -> anyhow::Result<Output> {
        // Captured values need no quoting here, because no shell is involved.
        let words = attributes::split(&self.cluster.localise(&step.command)).unwrap_or_default();
        let words = words.get(2..).unwrap_or_default().iter();
        let words = Vec::from_iter(words.map(|word| self.fill_in_captures(word)));
        self.cluster.host(&words, limit, &|line| self.tell(|audience| audience.line("", line)))
    }

    /// A lasting shell has no terminal. So the command gets a shell of its own, which starts from
    /// the saved state and hands its own state back.
    fn on_terminals(
        &mut self,
        block: &Block,
        console: &Console,
        step: &Step,
        until: Instant,
    ) -> anyhow::Result<Vec<Ended>> {
        let mut started = Vec::new();
        for node in self.nodes(block) {
            let seat = self.seat(&node, console);
            let save = self.state_file(&seat);
            let script = Script {
                save: Some(save.clone()),
                is_continued: true,
                is_watched: true,
                // debconf then asks in plain lines too.
                is_dumb: !console.answers.is_empty(),
                has_echo: !console.answers.is_empty(),
                last_exit: self.state.terminal_exits.get(&seat).copied().unwrap_or_default(),
                ..self.script(&node, console, std::slice::from_ref(step))?
            };
            started.push((self.start_shell(&node, &script)?, seat, save));
        }

        let mut all = Vec::new();
        for (mut shell, seat, save) in started {
            let ended = finish(&mut shell, until);
            self.keep_answers(&seat.0, &shell);
            if let Progress::Done(code) = ended.end {
                self.state.terminal_exits.insert(seat.clone(), code);
                self.state.states.insert(seat, save);
            } else {
                self.is_stuck = true;
            }
            all.push(ended);
        }
        Ok(all)
    }

    fn in_lasting_shells(
        &mut self,
        block: &Block,
        console: &Console,
        step: &Step,
        until: Instant,
    ) -> anyhow::Result<Vec<Ended>> {
        // A node may have restarted since the last command.
        self.state.shells.retain(|_, shell| locked(shell).peek(Instant::now()).is_none());
        let mut entered = Vec::new();
        for node in self.nodes(block) {
            let (command, seat) = (self.command(step, &node)?.whole(), self.seat(&node, console));
            if !self.state.shells.contains_key(&seat) {
                let state = self.state.states.get(&seat).map(String::as_str);
                let shell = Session::start_lasting(self.cluster, &node, seat.1.as_deref(), state)?;
                self.state.shells.insert(seat.clone(), Arc::new(Mutex::new(shell)));
            }
            if let Some(code) = self.state.terminal_exits.remove(&seat) {
                let state = self.state.states.get(&seat).map(String::as_str);
                locked(&self.state.shells[&seat]).take_over(state, seat.1.as_deref(), code);
            }
            let save = self.state_file(&seat);
            locked(&self.state.shells[&seat]).enter(&command, console.stderr, &save);
            locked(&self.state.shells[&seat]).echo = self.echo(&node);
            entered.push((seat, save));
        }
        let mut all = Vec::new();
        for (seat, save) in entered {
            let ended = finish(&mut locked(&self.state.shells[&seat]), until);
            if matches!(ended.end, Progress::Done(_)) {
                self.state.states.insert(seat, save);
            } else {
                self.is_stuck = true;
                self.state.shells.remove(&seat);
            }
            all.push(ended);
        }
        Ok(all)
    }

    /// Leaves the answers that a shell has not needed to the next command of the block.
    pub(super) fn keep_answers(&mut self, node: &str, shell: &Session) {
        self.in_block.answers.insert(node.to_owned(), shell.answers.left.clone().into());
    }

    /// Where the commands of a block run on this node.
    pub(super) fn seat(&self, node: &str, console: &Console) -> Seat {
        let seat = (node.to_owned(), console.user().map(str::to_owned));
        let is_optional = console.page.is_user_optional;
        let is_missing = |user: &str| {
            let found =
                self.cluster.exec(node, &format!("id {}", lab::quoted(user)), lab::STEP_LIMIT);
            found.is_ok_and(|output| output.exit != 0)
        };
        if is_optional
            && !self.state.shells.contains_key(&seat)
            && console.user().is_some_and(is_missing)
        {
            return (seat.0, None);
        }
        seat
    }

    /// The file for the state of a shell after the current block.
    fn state_file(&self, (_, user): &Seat) -> String {
        format!("/dev/shm/.quorate-book-{}-{}", self.index, user.as_deref().unwrap_or("root"))
    }

    /// A script that runs these steps with the state that the node's last shell has saved.
    pub(super) fn script(
        &self,
        node: &str,
        console: &Console,
        steps: &[Step],
    ) -> anyhow::Result<Script> {
        let command = |step: &Step| anyhow::Ok((self.command(step, node)?.whole(), step.exit));
        let seat = self.seat(node, console);
        Ok(Script {
            commands: steps.iter().map(command).collect::<anyhow::Result<_>>()?,
            stderr: console.stderr,
            terminal: console.terminal,
            restore: self.state.states.get(&seat).cloned(),
            answers: self.in_block.answers.get(node).cloned().unwrap_or_default(),
            user: seat.1,
            ..Script::default()
        })
    }
}

/// The first node may use up the time. The others have had that time too.
pub(super) fn finish(shell: &mut Session, until: Instant) -> Ended {
    shell.finish(until.max(Instant::now() + Duration::from_millis(100)))
}

fn ended(output: Output) -> Ended {
    let end = if output.timed_out { Progress::Late } else { Progress::Done(output.exit) };
    Ended::new(end, output.lines)
}
