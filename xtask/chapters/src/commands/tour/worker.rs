//! The process that owns the nodes of one page.
//!
//! Its standard input is a socket to the server. When that closes, it removes the nodes and exits,
//! whatever it is doing. So a reset, the next page, Ctrl-C and a killed server are the same to it.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufRead as _, BufReader, Write as _};
use std::os::fd::AsFd as _;
use std::os::unix::net::UnixStream;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::thread;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use super::protocol::{Assignment, Job, Mark, Order, Report, Verdict};
use super::transcript::{Secrets, Transcript, words};
use super::{NEEDS_ALLOW_SYSTEMD, mistakes};
use crate::document::{Action, Block, Chapter, Mode, Place, Rules, digest};
use crate::judge::{Drift, Policy, Stop, compare};
use crate::project::{Project, documents, inputs, records};
use crate::record::Seen;
use crate::render::tour::of_file;
use crate::run::cluster::Cluster as _;
use crate::run::single::{self, Audience};
use crate::run::{Left, Real, Run};
use lab::ui::counted;

/// While no block runs, the output of background commands is passed on in this interval.
const BACKGROUND_INTERVAL: Duration = Duration::from_millis(250);
/// How many lines of a difference the page gets.
const DIFFERENCE_LINES_MAX: usize = 100;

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
        rules: Arc::new(records::rules(project, chapter.header.language)?),
        cluster: Real::named(project, chapter, assignment.cluster)?,
        allows_systemd,
        has_taken_text: AtomicBool::new(false),
        reports,
    };
    worker.reports.send(Report::Ready)?;
    worker.dispatch(orders);
    Ok(ExitCode::SUCCESS)
}

struct Worker<'a> {
    project: &'a Project,
    chapter: &'a Chapter,
    rules: Arc<Rules>,
    cluster: Real,
    allows_systemd: bool,
    /// Whether a node has got an edited file or a typed command.
    has_taken_text: AtomicBool,
    reports: Sender<Report>,
}

/// A block that waits for its turn.
struct Turn {
    index: usize,
    edited: Option<String>,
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
                    Order::Block { index, edited } => {
                        let transcript = self.transcript_of_block(index);
                        transcripts.insert(Job::Block(index), transcript.clone());
                        drop(turns.send(Turn { index, edited, transcript }));
                    }
                    Order::Typed { nodes, command } => {
                        let transcript =
                            Transcript::new(Job::Typed, self.reports.clone(), nodes.len(), None);
                        transcripts.insert(Job::Typed, transcript.clone());
                        scope.spawn(move || {
                            let verdict = self.run_typed(&nodes, &command, transcript.clone());
                            transcript.finish(verdict.unwrap_or_else(failure));
                        });
                    }
                    Order::Event(event) => {
                        scope.spawn(move || self.reports.send(Report::Caused(self.cause(&event))));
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
        let secrets = Secrets {
            rules: self.rules.clone(),
            chapter: self.chapter.name.clone(),
            block: block.id.clone().unwrap_or_default(),
        };
        let nodes = self.nodes_of(block).len();
        Transcript::new(Job::Block(index), self.reports.clone(), nodes, Some(secrets))
    }

    fn nodes_of(&self, block: &Block) -> Vec<String> {
        block.place.nodes(&self.cluster.nodes())
    }

    fn run_blocks(&self, turns: &Receiver<Turn>) {
        let mut left = Left::default();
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
        let Some(edited) = &turn.edited else { return BTreeSet::new() };
        &words(edited) - &words(&self.original(&self.chapter.blocks[turn.index]))
    }

    fn original(&self, block: &Block) -> String {
        of_file(self.project, self.chapter, block).unwrap_or_default()
    }

    fn run_block(&self, turn: &Turn, left: &mut Left) -> anyhow::Result<Verdict> {
        let mut block = self.chapter.blocks[turn.index].clone();
        if let Some(text) = &turn.edited {
            ensure!(matches!(block.action, Action::File(_)), "only a file can be edited");
            self.admit_text()?;
            block.frame.body = text.lines().map(str::to_owned).collect();
        }
        if self.has_taken_text.load(Ordering::SeqCst) && brings_values_to_the_machine(&block) {
            bail!(
                "This block would run on your machine with a value from nodes that you have \
                 changed. Reset the page to run it."
            );
        }

        let is_strict = self.project.overrides.is_strict(self.chapter);
        let run = Run {
            rules: &self.rules,
            read: &|path| match &turn.edited {
                Some(text) => Ok(text.clone().into_bytes()),
                None => inputs::read(self.project, self.chapter, path),
            },
            policy: &Policy { stop: Stop::Never, is_strict, ..Policy::default() },
            blocks: turn.index..turn.index + 1,
            progress: &|_| {},
        };
        let audience = turn.transcript.clone();
        let seen = single::block(self.chapter, &block, &self.cluster, &run, left, audience);
        let drifts = run.policy.judge_block(self.chapter, turn.index, &seen).drifts;
        let mut verdict = for_reader(&block, &seen, drifts.first());
        if verdict.mark == Mark::Differs && turn.transcript.shows_edit() {
            verdict.sentence = "Your edit has arrived, so this differs from the book".to_owned();
        }
        if verdict.mark == Mark::Passed && turn.edited.is_some() {
            self.check_file(&self.chapter.blocks[turn.index], &mut verdict)?;
        }
        Ok(verdict)
    }

    /// Adds the mistakes in the node's copy of a file to its verdict.
    fn check_file(&self, block: &Block, verdict: &mut Verdict) -> anyhow::Result<()> {
        let Action::File(file) = &block.action else { return Ok(()) };
        let (Some(path), Some(node)) = (&file.to, self.nodes_of(block).pop()) else {
            return Ok(());
        };
        if !self.chapter.header.needs_toolkit() {
            return Ok(());
        }

        let original = self.original(block);
        let output =
            self.cluster.exec(&node, &mistakes::script(path, &original), lab::STEP_LIMIT)?;
        verdict.mistakes = mistakes::in_output(path, &output.lines);
        let errors = verdict.mistakes.iter().filter(|mistake| mistake.is_error).count();
        if errors > 0 {
            verdict.mark = Mark::Failed;
            verdict.sentence += &format!(", but it has {}", counted(errors, "mistake"));
        }
        Ok(())
    }

    fn run_typed(
        &self,
        nodes: &[String],
        command: &str,
        audience: Arc<dyn Audience>,
    ) -> anyhow::Result<Verdict> {
        self.admit_text()?;
        audience.command(command);
        let states = self.cluster.states().unwrap_or_default();
        let mut failures = Vec::new();
        for node in nodes {
            let state = states.iter().find(|state| state.name == *node);
            if state.is_none_or(|it| it.state != lab::engine::State::Running) {
                failures.push(format!("{node} is not running"));
                continue;
            }
            match single::typed(&self.cluster, node, command, &audience)? {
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
        self.has_taken_text.store(true, Ordering::SeqCst);
        Ok(())
    }

    fn cause(&self, words: &[String]) -> Result<(), String> {
        let event = lab::Event::parse(words)?;
        self.cluster.cause(&event).map_err(|why| format!("{why:#}"))
    }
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
fn for_reader(block: &Block, seen: &Seen, drift: Option<&Drift>) -> Verdict {
    if let Some(trouble) = &seen.trouble {
        return Verdict::new(Mark::Failed, format!("Failed: {trouble}"));
    }
    if compare::has_failed(block, seen) {
        let code = seen.steps.last().map_or(0, |step| step.exit);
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
