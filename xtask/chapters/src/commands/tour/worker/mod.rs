//! The process that owns the nodes of one page.
//!
//! Its standard input is a socket to the server. When that closes, it removes the nodes and exits,
//! whatever it is doing. So a reset, the next page, Ctrl-C and a killed server are the same to it.

mod files;
mod power;

use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufRead as _, BufReader, Write as _};
use std::os::fd::AsFd as _;
use std::os::unix::net::UnixStream;
use std::process::ExitCode;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use self::files::NodeFile;
use super::NEEDS_ALLOW_SYSTEMD;
use super::edits::Versions;
use super::protocol::{Assignment, Edit, Job, Mark, Order, Report, Verdict};
use super::toolkit::ToolkitCommand;
use super::transcript::{Transcript, words};
use crate::document::{Action, Block, Chapter, Mode, Place, Step, digest};
use crate::judge::{Drift, Policy, Stop, compare};
use crate::project::{Project, documents, inputs};
use crate::record::BlockResult;
use crate::render::tour::editable_commands;
use crate::run::cluster::Cluster as _;
use crate::run::single::{self, Audience};
use crate::run::{Real, RunOptions, RunState};

/// While no block runs, the output of background commands is passed on in this interval.
const BACKGROUND_INTERVAL: Duration = Duration::from_millis(250);
/// How many lines of a difference the page gets.
const DIFFERENCE_LINES_MAX: usize = 100;
/// The exit code of a command that was killed.
const KILLED: i64 = 137;

/// Starts the nodes and carries out the orders. `allows_systemd` is the reader's own flag.
pub fn run(project: &Project, allows_systemd: bool) -> anyhow::Result<ExitCode> {
    let mut socket = UnixStream::from(std::io::stdin().as_fd().try_clone_to_owned()?);
    let mut lines = BufReader::new(socket.try_clone()?).lines().map_while(Result::ok);
    let assignment: Assignment = serde_json::from_str(&lines.next().unwrap_or_default())?;

    let (order_sender, orders) = mpsc::channel();
    thread::spawn(move || {
        for order in lines.map_while(|line| serde_json::from_str(&line).ok()) {
            drop(order_sender.send(order));
        }
        // The lab's handler interrupts all work on the cluster, removes it, and exits.
        let _cannot_fail = kill(Pid::this(), Signal::SIGTERM);
        loop {
            thread::park();
        }
    });
    let (reports, report_receiver) = mpsc::channel::<Report>();
    thread::spawn(move || {
        for line in report_receiver.iter().flat_map(|report| serde_json::to_string(&report)) {
            drop(socket.write_all(format!("{line}\n").as_bytes()));
        }
    });

    let page = documents::all(project)?.into_iter().find(|page| page.path == assignment.path);
    let page = page.filter(|page| digest(&page.chapter.source.lines) == assignment.digest);
    let chapter = &page.context("this page has changed; start the tour again")?.chapter;
    lab::print_progress();
    let worker = Worker {
        project,
        chapter,
        cluster: Real::named(project, chapter, assignment.cluster)
            .inspect(crate::commands::report::new_nodes)?,
        allows_systemd,
        texts_taken: AtomicUsize::new(0),
        versions: Mutex::default(),
        reports,
    };
    worker.follow_files(&BTreeMap::new());
    worker.reports.send(Report::Ready)?;
    worker.dispatch(orders);
    Ok(ExitCode::SUCCESS)
}

struct Worker<'a> {
    project: &'a Project,
    chapter: &'a Chapter,
    cluster: Real,
    allows_systemd: bool,
    /// How many edits and typed commands the nodes have got.
    texts_taken: AtomicUsize,
    versions: Mutex<BTreeMap<NodeFile, Versions>>,
    reports: Sender<Report>,
}

/// A block that waits for its turn.
struct Turn {
    index: usize,
    edit: Edit,
    transcript: Arc<Transcript>,
}

impl Worker<'_> {
    fn dispatch(&self, orders: Receiver<Order>) {
        let mut transcripts = BTreeMap::new();
        thread::scope(|scope| {
            let (turns, turn_receiver) = mpsc::channel();
            scope.spawn(move || self.run_blocks(&turn_receiver));
            for order in orders {
                match order {
                    Order::Block { index, edit } => {
                        let transcript = self.transcript_of_block(index);
                        transcripts.insert(Job::Block(index), transcript.clone());
                        drop(turns.send(Turn { index, edit, transcript }));
                    }
                    Order::OpenFile(index) => {
                        let file = self.open_file(index).map_err(|why| format!("{why:#}"));
                        drop(self.reports.send(Report::Opened(file)));
                    }
                    Order::Typed { mut nodes, command } => {
                        if let Some(ToolkitCommand::Exec { nodes: named, .. }) =
                            ToolkitCommand::parse(&command)
                        {
                            nodes = self.named_or_all(&named);
                        }
                        let transcript =
                            Transcript::new(Job::Typed, self.reports.clone(), nodes.len(), None);
                        transcripts.insert(Job::Typed, transcript.clone());
                        scope.spawn(move || {
                            let verdict = self.run_typed(&nodes, &command, transcript.clone());
                            transcript.finish(verdict.unwrap_or_else(failure));
                        });
                    }
                    Order::Event(event) => {
                        scope.spawn(move || self.reports.send(Report::Caused(self.press(&event))));
                    }
                    Order::Stop(job) => {
                        if let Some(transcript) = transcripts.get(&job) {
                            transcript.give_up();
                        }
                    }
                }
            }
        });
    }

    fn transcript_of_block(&self, index: usize) -> Arc<Transcript> {
        let block = &self.chapter.blocks[index];
        let nodes = self.nodes_of(block).len();
        Transcript::new(Job::Block(index), self.reports.clone(), nodes, Some(block.rules.clone()))
    }

    fn nodes_of(&self, block: &Block) -> Vec<String> {
        block.place.nodes(&self.cluster.nodes())
    }

    fn named_or_all(&self, nodes: &[String]) -> Vec<String> {
        if nodes.is_empty() { self.cluster.nodes() } else { nodes.to_vec() }
    }

    /// The nodes without which a block cannot work.
    fn needed_nodes(&self, block: &Block) -> Vec<String> {
        match toolkit_command(block) {
            Some(ToolkitCommand::Exec { nodes, .. }) => nodes,
            _ if matches!(block.action, Action::Event { .. }) => Vec::new(),
            _ => self.nodes_of(block),
        }
    }

    fn run_blocks(&self, turns: &Receiver<Turn>) {
        let mut left = RunState::default();
        let mut edits = BTreeMap::new();
        loop {
            let pause = if left.read_background() { BACKGROUND_INTERVAL } else { Duration::MAX };
            match turns.recv_timeout(pause) {
                Ok(turn) => {
                    edits.insert(turn.index, self.new_words(&turn));
                    let expected = words(&self.chapter.blocks[turn.index].frame.body.join("\n"));
                    let edited = edits.values().flat_map(|it| it.difference(&expected));
                    turn.transcript.look_for(edited.cloned().collect());

                    let verdict = self.run_block(&turn, &mut left);
                    turn.transcript.finish(verdict.unwrap_or_else(failure));
                }
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return,
            }
        }
    }

    /// The words that the reader has added to the file of a block.
    fn new_words(&self, turn: &Turn) -> BTreeSet<String> {
        let block = &self.chapter.blocks[turn.index];
        match (&block.action, &turn.edit.text) {
            (Action::File(_), Some(edited)) => &words(edited) - &words(&self.original(block)),
            _ => BTreeSet::new(),
        }
    }

    fn run_block(&self, turn: &Turn, left: &mut RunState) -> anyhow::Result<Verdict> {
        let block = &left.resolve(&self.chapter.blocks[turn.index], &self.cluster.nodes())?;
        if turn.edit.text.is_some() {
            self.admit_text()?;
        }
        let texts_taken = self.texts_taken.load(Ordering::SeqCst);
        if texts_taken > 0 && brings_values_to_the_machine(block) {
            bail!(
                "This block would run on your machine with a value from nodes that you have \
                 changed. Reset the page to run it."
            );
        }
        if !self.files_of(block).is_empty() {
            return self.apply_file(turn, left);
        }

        let states = self.states();
        if !turn.edit.overwrites
            && let Some(question) = self.ask_before_removal(block, &states)
        {
            return Ok(question);
        }
        let event = event_of(block).map(|event| left.resolve_event(&event)).transpose()?;
        if let Some(verdict) = event.as_ref().and_then(|event| states.instead_of(event)) {
            return Ok(verdict);
        }
        let needed = self.needed_nodes(block);
        let waits = block.console().is_some_and(|console| console.eventually.is_some());
        // A block that waits may be waiting for a reboot.
        if let Some(obstacle) = states.obstacle(&needed)
            && (!waits || needed.iter().any(|node| states.is_down(node)))
        {
            bail!("Not run: {obstacle}");
        }

        // While a block waits or the reader types, a change of a file counts as the reader's.
        let before = (!waits && turn.edit.text.is_none()).then(|| self.read_files(&states));
        let verdict = self.run_and_judge(turn, left)?;
        if let Some(before) = before
            && texts_taken == self.texts_taken.load(Ordering::SeqCst)
        {
            self.follow_files(&before);
        }

        if let Some(event) = event {
            self.check_start(&event)?;
        }
        Ok(verdict)
    }

    fn run_and_judge(&self, turn: &Turn, left: &mut RunState) -> anyhow::Result<Verdict> {
        let mut block = self.chapter.blocks[turn.index].clone();
        let edited = turn.edit.text.as_deref();
        let is_file = matches!(block.action, Action::File(_));
        let own_commands = edited.filter(|_| !is_file);
        if let Some(commands) = own_commands {
            replace_commands(&mut block, commands)?;
        }

        let mode = block.console().map(|console| &console.mode);
        let had_ended = matches!(mode, Some(Mode::Stop { name, .. }) if left.has_ended(name));
        let seen = self.execute(turn, &block, edited.filter(|_| is_file), left);
        let mut drifts = Vec::new();
        if own_commands.is_none() {
            drifts = self.policy().judge_block(self.chapter, turn.index, &seen).drifts;
        }
        let mut verdict = for_reader(&block, &seen, drifts.first());
        if verdict.mark == Mark::Passed {
            verdict.is_saved = is_file;
            return Ok(verdict);
        }
        if had_ended {
            return Ok(Verdict::new(Mark::Differs, "The command had already ended"));
        }
        if verdict.mark == Mark::Differs && turn.transcript.shows_edit() {
            verdict.sentence = "Your edit has arrived, so this differs from the book".to_owned();
        }

        let states =
            if seen.abort_reason.is_some() { self.settled_states() } else { self.states() };
        let block = left.resolve(&block, &self.cluster.nodes())?;
        if let Some(obstacle) = states.obstacle(&self.needed_nodes(&block)) {
            bail!("Interrupted: {obstacle}");
        }
        if let Some(obstacle) = states.obstacle(&self.running_in_the_book(turn.index, left)) {
            verdict.sentence += &format!(". Note that {obstacle}");
        }
        Ok(verdict)
    }

    fn policy(&self) -> Policy {
        let is_strict = self.project.overrides.is_strict(self.chapter);
        Policy { stop: Stop::Never, is_strict, ..Policy::default() }
    }

    /// Runs `block` in place of the book's. `file` replaces the text that it saves.
    fn execute(
        &self,
        turn: &Turn,
        block: &Block,
        file: Option<&str>,
        left: &mut RunState,
    ) -> BlockResult {
        let mut block = block.clone();
        if let Some(text) = file {
            block.frame.body = text.lines().map(str::to_owned).collect();
        }
        let run = RunOptions {
            read: &|path| match file {
                Some(text) => Ok(text.as_bytes().to_vec()),
                None => inputs::read_shown(self.project, path),
            },
            policy: &self.policy(),
            blocks: turn.index..turn.index + 1,
            progress: &|_| {},
            finished: &|_, _| {},
        };
        single::block(self.chapter, &block, &self.cluster, &run, left, turn.transcript.clone())
    }

    fn run_typed(
        &self,
        nodes: &[String],
        command: &str,
        audience: Arc<dyn Audience>,
    ) -> anyhow::Result<Verdict> {
        self.admit_text()?;
        audience.command(command);
        let script = match ToolkitCommand::parse(command) {
            Some(_) if !self.chapter.header.needs_toolkit() => command.to_owned(),
            None => command.to_owned(),
            Some(ToolkitCommand::Exec { script, .. }) => script,
            Some(ToolkitCommand::Event(event)) => {
                if let Some(verdict) = self.states().instead_of(&event) {
                    return Ok(verdict);
                }
                self.cause(&event)?;
                return Ok(Verdict::new(Mark::Passed, "Done"));
            }
            Some(ToolkitCommand::Other) => bail!(
                "This command is for your machine, but this line only reaches the nodes. Type it \
                 in a terminal: QUORATE_CLUSTER={} {command}",
                self.cluster.lab().name()
            ),
        };

        let mut failures = Vec::new();
        for node in nodes {
            let needed = std::slice::from_ref(node);
            if let Some(obstacle) = self.states().obstacle(needed) {
                failures.push(obstacle);
                continue;
            }
            let exit = single::typed(&self.cluster, node, &script, &audience);
            if matches!(exit, Err(_) | Ok(None | Some(KILLED)))
                && let Some(obstacle) = self.settled_states().obstacle(needed)
            {
                failures.push(format!("Interrupted: {obstacle}"));
                continue;
            }
            match exit? {
                Some(0) => {}
                Some(code) => failures.push(format!("exit code {code} on {node}")),
                None => return Ok(Verdict::new(Mark::Differs, "Stopped")),
            }
        }
        ensure!(failures.is_empty(), failures.join("; "));
        Ok(Verdict::new(Mark::Passed, "Done"))
    }

    /// Must succeed before any text of the reader reaches a node. It asks the engine, because a
    /// page can start other nodes than its header names.
    fn admit_text(&self) -> anyhow::Result<()> {
        ensure!(self.allows_systemd || !self.cluster.lab().has_systemd()?, NEEDS_ALLOW_SYSTEMD);
        self.texts_taken.fetch_add(1, Ordering::SeqCst);
        Ok(())
    }

    /// Carries out a button of the picture.
    fn press(&self, words: &[String]) -> Result<(), String> {
        let event = lab::Event::parse(words)?;
        self.cause(&event).map_err(|why| format!("{why:#}"))
    }
}

/// The first command of a block for the reader's machine, unless it is meant to fail.
fn toolkit_command(block: &Block) -> Option<ToolkitCommand> {
    let step = block.console()?.steps.first()?;
    if block.place != Place::Host || step.exit != Some(0) {
        return None;
    }
    ToolkitCommand::parse(&step.command)
}

/// The event of a block that does nothing else.
fn event_of(block: &Block) -> Option<lab::Event> {
    match (&block.action, toolkit_command(block)) {
        (Action::Event { event, .. }, _) => Some(event.clone()),
        (Action::Console(console), Some(ToolkitCommand::Event(event)))
            if console.steps.len() == 1 =>
        {
            Some(event)
        }
        _ => None,
    }
}

/// Makes a block run the reader's commands once, whatever they print.
fn replace_commands(block: &mut Block, commands: &str) -> anyhow::Result<()> {
    ensure!(editable_commands(block).is_some(), "this block cannot be edited");
    if let Action::Console(console) = &mut block.action {
        let step = Step::new(commands.trim_end().to_owned(), block.span.0);
        console.steps = vec![Step { is_checked: false, ..step }];
        console.eventually = None;
    }
    Ok(())
}

/// Whether a block for the reader's machine uses a value that an earlier block has captured.
fn brings_values_to_the_machine(block: &Block) -> bool {
    let Action::Console(console) = &block.action else { return false };
    block.place == Place::Host && console.steps.iter().any(|step| step.command.contains("${"))
}

fn failure(why: anyhow::Error) -> Verdict {
    Verdict::new(Mark::Failed, format!("{why:#}"))
}

/// Words the result of a block for the page.
fn for_reader(block: &Block, seen: &BlockResult, drift: Option<&Drift>) -> Verdict {
    if let Some(abort_reason) = &seen.abort_reason {
        return Verdict::new(Mark::Failed, format!("Failed: {abort_reason}"));
    }
    if compare::has_failed(block, seen) {
        let code = seen.steps.last().map_or(0, |step| step.exit);
        if code == 0 {
            return Verdict::new(Mark::Differs, "This has worked for you, but fails in the book");
        }
        return Verdict::new(Mark::Failed, format!("The book does not expect exit code {code}"));
    }
    if let Some(drift) = drift {
        let lines = drift.diff.iter().take(DIFFERENCE_LINES_MAX);
        let difference = lines.map(|line| lab::view::plain(line)).collect();
        return Verdict { difference, ..Verdict::new(Mark::Differs, "Differs from the book") };
    }

    let sentence = match &block.action {
        Action::File(_) => &format!("Saved on {}", block.place_name()),
        Action::Console(console) if matches!(console.mode, Mode::Start(_)) => {
            "Started in the background"
        }
        Action::Console(console) if console.steps.iter().any(|step| step.is_checked) => {
            "Matches the book"
        }
        _ => "Done",
    };
    Verdict::new(Mark::Passed, sentence)
}
