//! Gives each command its shell: a new one, that of its block, or the lasting one of its node.

use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::anyhow;

use super::session::{Ended, Progress, Script, Session};
use super::{HOME, Runner, Seat, locked};
use crate::document::block::{SECOND, Stderr};
use crate::document::{Block, Console, Lifetime, Place, Step, attributes};
use lab::Output;

impl Runner<'_> {
    pub(super) fn lifetime(&self) -> Lifetime {
        self.chapter.header.dialect.shell
    }

    /// Starts a shell whose output the audience gets.
    pub(super) fn start_shell(&self, node: &str, script: &Script) -> anyhow::Result<Session> {
        let mut shell = Session::start(self.cluster, node, script)?;
        shell.echo = self.echo(node);
        Ok(shell)
    }

    /// Starts the shells that live for one attempt of these steps.
    pub(super) fn open(
        &mut self,
        block: &Block,
        console: &Console,
        steps: Range<usize>,
    ) -> anyhow::Result<Vec<Session>> {
        let mut shells = Vec::new();
        if self.lifetime() != Lifetime::Block {
            return Ok(shells);
        }
        for node in self.nodes(block) {
            let script = self.script(&node, console, &console.steps[steps.clone()])?;
            let seat = (node, None);
            let is_continued = steps.end < console.steps.len();
            let save = self.state_file(&seat) + if is_continued { "-start" } else { "" };
            let script =
                Script { is_continued, save: Some(save.clone()), is_watched: true, ..script };
            shells.push(self.start_shell(&seat.0, &script)?);
            self.left.states.insert(seat, save);
        }
        Ok(shells)
    }

    /// Runs a command on all nodes of its block at once. `shells` come from [`Self::open`].
    pub(super) fn execute(
        &mut self,
        block: &Block,
        console: &Console,
        step: &Step,
        shells: &mut [Session],
        limit: Duration,
    ) -> anyhow::Result<Vec<Ended>> {
        let until = Instant::now() + limit;
        match self.lifetime() {
            _ if block.place == Place::Host => Ok(vec![ended(self.on_host(step, limit)?)]),
            Lifetime::Command => self.in_new_shells(block, console, step, limit),
            Lifetime::Block => Ok(shells.iter_mut().map(|shell| finish(shell, until)).collect()),
            Lifetime::Page if console.terminal.is_some() => {
                self.on_terminals(block, console, step, until)
            }
            Lifetime::Page => self.in_lasting_shells(block, console, step, until),
        }
    }

    /// Runs a command of the toolkit on this machine.
    fn on_host(&self, step: &Step, limit: Duration) -> anyhow::Result<Output> {
        // Captured values need no quoting here, because no shell is involved.
        let words = attributes::split(&self.cluster.localise(&step.command)).unwrap_or_default();
        let words = words.get(2..).unwrap_or_default().iter();
        let words = Vec::from_iter(words.map(|word| self.filled(word)));
        self.cluster.host(&words, limit, &|line| self.tell(|audience| audience.line("", line)))
    }

    fn in_new_shells(
        &self,
        block: &Block,
        console: &Console,
        step: &Step,
        limit: Duration,
    ) -> anyhow::Result<Vec<Ended>> {
        let cluster = self.cluster;
        thread::scope(|scope| {
            let mut running = Vec::new();
            for node in self.nodes(block) {
                let line = self.command(step, &node)?;
                let script = line.before + &script(console.stderr, &line.text);
                running.push(scope.spawn(move || match console.terminal {
                    Some(size) => cluster.exec_on_terminal(&node, &script, size, limit),
                    None => cluster.exec(&node, &script, limit),
                }));
            }
            let lost = |_| Err(anyhow!("the thread of a node panicked"));
            running.into_iter().map(|it| it.join().unwrap_or_else(lost).map(ended)).collect()
        })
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
                last_exit: self.left.terminal_exits.get(&seat).copied().unwrap_or_default(),
                ..self.script(&node, console, std::slice::from_ref(step))?
            };
            started.push((self.start_shell(&node, &script)?, seat, save));
        }

        let mut all = Vec::new();
        for (mut shell, seat, save) in started {
            let ended = finish(&mut shell, until);
            if let Progress::Done(code) = ended.end {
                self.left.terminal_exits.insert(seat.clone(), code);
                self.left.states.insert(seat, save);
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
        let mut entered = Vec::new();
        for node in self.nodes(block) {
            let (command, seat) = (self.command(step, &node)?.whole(), self.seat(&node, console));
            if !self.left.shells.contains_key(&seat) {
                let state = self.left.states.get(&seat).map(String::as_str);
                let shell = Session::lasting(self.cluster, &node, seat.1.as_deref(), state)?;
                self.left.shells.insert(seat.clone(), Arc::new(Mutex::new(shell)));
            }
            if let Some(code) = self.left.terminal_exits.remove(&seat) {
                let state = self.left.states.get(&seat).map(String::as_str);
                locked(&self.left.shells[&seat]).take_over(state, seat.1.as_deref(), code);
            }
            let save = self.state_file(&seat);
            locked(&self.left.shells[&seat]).enter(&command, console.stderr, &save);
            locked(&self.left.shells[&seat]).echo = self.echo(&node);
            self.left.states.insert(seat.clone(), save);
            entered.push(seat);
        }
        let mut all = Vec::new();
        for seat in entered {
            let ended = finish(&mut locked(&self.left.shells[&seat]), until);
            if !matches!(ended.end, Progress::Done(_)) {
                self.is_stuck = true;
                self.left.shells.remove(&seat);
            }
            all.push(ended);
        }
        Ok(all)
    }

    /// Where the commands of a block run on this node.
    pub(super) fn seat(&self, node: &str, console: &Console) -> Seat {
        let seat = (node.to_owned(), console.user().map(str::to_owned));
        let is_optional = console.page.as_ref().is_some_and(|page| page.is_user_optional);
        let is_missing = |user: &str| {
            let found =
                self.cluster.exec(node, &format!("id {}", lab::quoted(user)), lab::STEP_LIMIT);
            found.is_ok_and(|output| output.exit != 0)
        };
        if is_optional
            && !self.left.shells.contains_key(&seat)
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
            restore: self.left.states.get(&seat).cloned(),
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
