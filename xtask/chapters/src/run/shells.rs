//! Runs each command in the lasting shell of its node and user.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use super::ending::{Ended, Progress};
use super::script::Script;
use super::session::Session;
use super::{Runner, ShellKey, locked};
use crate::document::{Block, Console, Place, Step, attributes};
use lab::Output;

impl Runner<'_> {
    /// Starts a shell whose output the audience gets.
    pub(super) fn start_shell(&self, node: &str, script: &Script) -> anyhow::Result<Session> {
        let mut shell = Session::start(self.cluster, node, script)?;
        shell.output.listener = self.listener(node);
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
            self.state
                .shells
                .retain(|shell_key, _| jobs.iter().any(|job| job.shell_key == *shell_key));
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
            let shell_key = self.shell_key(&node, console);
            let save = self.state_file(&shell_key);
            let script = Script {
                save: Some(save.clone()),
                is_continued: true,
                is_watched: true,
                // debconf then asks in plain lines too.
                is_dumb: !console.answers.is_empty(),
                has_echo: !console.answers.is_empty(),
                last_exit: self.state.terminal_exits.get(&shell_key).copied().unwrap_or_default(),
                ..self.script(&node, console, std::slice::from_ref(step))?
            };
            started.push((self.start_shell(&node, &script)?, shell_key, save));
        }

        let mut all = Vec::new();
        for (mut shell, shell_key, save) in started {
            let ended = finish(&mut shell, until);
            self.keep_answers(&shell_key.0, &shell);
            if let Progress::Done(code) = ended.end {
                self.state.terminal_exits.insert(shell_key.clone(), code);
                self.state.shell_state_files.insert(shell_key, save);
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
        self.state.shells.retain(|_, shell| locked(shell).poll_end(Instant::now()).is_none());
        let mut entered = Vec::new();
        for node in self.nodes(block) {
            let (command, shell_key) =
                (self.command(step, &node)?.whole(), self.shell_key(&node, console));
            if !self.state.shells.contains_key(&shell_key) {
                let state = self.state.shell_state_files.get(&shell_key).map(String::as_str);
                let shell =
                    Session::start_lasting(self.cluster, &node, shell_key.1.as_deref(), state)?;
                self.state.shells.insert(shell_key.clone(), Arc::new(Mutex::new(shell)));
            }
            if let Some(code) = self.state.terminal_exits.remove(&shell_key) {
                let state = self.state.shell_state_files.get(&shell_key).map(String::as_str);
                locked(&self.state.shells[&shell_key]).take_over(
                    state,
                    shell_key.1.as_deref(),
                    code,
                );
            }
            let save = self.state_file(&shell_key);
            locked(&self.state.shells[&shell_key]).send_command(&command, console.stderr, &save);
            locked(&self.state.shells[&shell_key]).output.listener = self.listener(&node);
            entered.push((shell_key, save));
        }
        let mut all = Vec::new();
        for (shell_key, save) in entered {
            let ended = finish(&mut locked(&self.state.shells[&shell_key]), until);
            if matches!(ended.end, Progress::Done(_)) {
                self.state.shell_state_files.insert(shell_key, save);
            } else {
                self.is_stuck = true;
                self.state.shells.remove(&shell_key);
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
    pub(super) fn shell_key(&self, node: &str, console: &Console) -> ShellKey {
        let shell_key = (node.to_owned(), console.user().map(str::to_owned));
        let is_optional = console.page.is_user_optional;
        let is_missing = |user: &str| {
            let found =
                self.cluster.exec(node, &format!("id {}", lab::quoted(user)), lab::STEP_LIMIT);
            found.is_ok_and(|output| output.exit != 0)
        };
        if is_optional
            && !self.state.shells.contains_key(&shell_key)
            && console.user().is_some_and(is_missing)
        {
            return (shell_key.0, None);
        }
        shell_key
    }

    /// The file for the state of a shell after the current block.
    fn state_file(&self, (_, user): &ShellKey) -> String {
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
        let shell_key = self.shell_key(node, console);
        Ok(Script {
            commands: steps.iter().map(command).collect::<anyhow::Result<_>>()?,
            stderr: console.stderr,
            terminal: console.terminal,
            restore: self.state.shell_state_files.get(&shell_key).cloned(),
            answers: self.in_block.answers.get(node).cloned().unwrap_or_default(),
            user: shell_key.1,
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
