//! Runs the blocks of a chapter on nodes, and returns what it has observed.

mod addresses;
mod answers;
mod as_written;
mod background;
mod captured_values;
pub(crate) mod cluster;
mod commands;
mod curl;
mod daemons;
mod dialogue;
mod figures;
mod files;
mod labels;
mod lines;
mod machines;
mod named_nodes;
mod own_addresses;
pub(crate) mod requirements;
mod session;
mod shells;
pub(crate) mod single;
mod survival;
#[cfg(test)]
mod tests;
mod traps;
mod units;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

pub(crate) use self::cluster::{Cluster, Real};
use self::named_nodes::NamedNodes;
use self::session::Session;
use self::single::Audience;
use crate::document::redact::Memory;
use crate::document::{Action, Block, Chapter, Mode, Place, values};
use crate::judge::{Policy, Stop, compare};
use crate::project::checked;
use crate::record::{InstalledPackage, Observed, Seen};
use lab::Output;
use lab::view::now_ms;

/// The working directory of commands in a node.
const HOME: &str = "/root";
/// Time limit for an answer of a shell that is open already.
const ASK: Duration = Duration::from_secs(10);

/// See [`Policy::delayed`].
const PAUSE: Duration = Duration::from_secs(3);

/// The settings and callbacks for running a chapter.
pub(crate) struct Run<'a> {
    /// Reads a file of the repository.
    pub(crate) read: &'a dyn Fn(&str) -> io::Result<Vec<u8>>,
    /// Says when a block is repeated, and when the run ends.
    pub(crate) policy: &'a Policy,
    /// Positions of the blocks whose output is compared with the chapter's text. Earlier blocks run
    /// without a comparison. Later ones do not run.
    pub blocks: Range<usize>,
    /// Called with each block before it runs.
    pub progress: &'a dyn Fn(&Block),
    /// Called with each block after it has run, and with its output.
    pub(crate) finished: &'a dyn Fn(&Block, &Seen),
}

/// The state that the runner carries from one block to the next.
#[derive(Clone, Default)]
pub(crate) struct Left {
    memory: Memory,
    /// The file in which the last shell of each node and user has saved its state.
    states: BTreeMap<Seat, String>,
    /// The lasting shells of a page.
    shells: BTreeMap<Seat, Shared>,
    /// The exit code of a page's last command on a terminal, until the lasting shell has taken over
    /// the state of that command.
    terminal_exits: BTreeMap<Seat, i64>,
    /// The clients whose sessions a later block continues.
    clients: Vec<dialogue::OpenClient>,
    /// The background commands.
    background: Vec<survival::Background>,
    /// The jobs that commands have started with `&`.
    jobs: Vec<survival::Job>,
    daemons: daemons::Daemons,
    units: units::Units,
    /// What `append` and `replace` have changed, in their order.
    edited_files: Vec<files::EditedFile>,
    /// The values that `capture=` has extracted from command output, by name. Later commands refer
    /// to such a value as `${NAME}`.
    captured: BTreeMap<String, String>,
    named_nodes: NamedNodes,
    /// For timelines: the start (in Unix milliseconds) and the label of each visible `host` block.
    events: Vec<(u64, String)>,
    /// The time at which each block has begun, in Unix milliseconds.
    starts: Vec<u64>,
}

/// A node, and a user unless it is root.
type Seat = (String, Option<String>);

/// A shell that several saved states know.
type Shared = Arc<Mutex<Session>>;

fn locked(shell: &Shared) -> MutexGuard<'_, Session> {
    shell.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Left {
    /// The block with the nodes that its captured values name in this run.
    pub(crate) fn resolve(&self, block: &Block, all: &[String]) -> anyhow::Result<Block> {
        let mut resolved = self.named_nodes.resolve(block, all)?;
        if let (Some(Mode::Stop { name, .. }), Place::Nodes(nodes)) =
            (block.console().map(|console| &console.mode), &mut resolved.place)
        {
            // An event for a captured value may have ended the command on one of them.
            let runs = |node: &String| self.background.iter().any(|command| command.is(name, node));
            if nodes.iter().any(runs) {
                nodes.retain(runs);
            }
        }
        Ok(resolved)
    }

    /// Like [`Left::resolve`], for an event.
    pub(crate) fn resolve_event(&self, event: &lab::Event) -> anyhow::Result<lab::Event> {
        self.named_nodes.resolve_event(event)
    }

    /// A script that opens a shell with the directory and variables of this user's last block.
    pub(crate) fn interactive(&self, node: &str, user: Option<&str>) -> String {
        let state = self.states.get(&(node.to_owned(), user.map(str::to_owned)));
        session::interactive(state.map(String::as_str), user)
    }
}

/// Lets the next run continue at the block `first`, on the same nodes. Ends the servers that the
/// later blocks have started, and undoes their `append` and `replace`. All other changes stay.
pub(crate) fn go_back(
    cluster: &dyn Cluster,
    left: &mut Vec<Left>,
    first: usize,
) -> anyhow::Result<()> {
    let Some(mut last) = left.drain(first.min(left.len())..).next_back() else { return Ok(()) };
    last.end_servers(cluster, &(first..usize::MAX));
    last.clients.iter().for_each(dialogue::OpenClient::kill);
    if let Some(kept) = left.last_mut() {
        kept.clients.clear();
        // A shell stays only for its jobs. A new one starts from the state before the block.
        last.shells.retain(|seat, _| last.jobs.iter().any(|job| job.seat == *seat));
        (kept.shells, kept.background, kept.jobs) = (last.shells, last.background, last.jobs);
    }

    let mut undone = last.edited_files.iter().rev().filter(|file| file.block >= first);
    undone.try_for_each(|file| file.restore(cluster))
}

/// Runs a chapter from its first block.
pub(crate) fn chapter(chapter: &Chapter, cluster: &dyn Cluster, run: &Run<'_>) -> Observed {
    resume(chapter, cluster, run, &mut Vec::new(), None)
}

/// Continues a chapter at the first block that has not run yet. The parameter `left` is a list of
/// the runner's saved states, one for each finished block. This function starts from the last state
/// in the list, and appends a new state after each block.
pub(crate) fn resume(
    chapter: &Chapter,
    cluster: &dyn Cluster,
    run: &Run<'_>,
    left: &mut Vec<Left>,
    audience: Option<Arc<dyn Audience>>,
) -> Observed {
    let mut runner = Runner::new(chapter, cluster, run, left.last().cloned().unwrap_or_default());
    runner.audience = audience;
    let mut observed = Observed::default();
    let wanted = chapter.blocks.iter().enumerate().take(run.blocks.end);
    let clip = |block: &Block| match &block.action {
        Action::Recording(clip) => clip.blocks(&chapter.blocks, block).ok(),
        _ => None,
    };
    let clips: Vec<Range<usize>> = chapter.blocks.iter().filter_map(clip).collect();
    if left.is_empty() && chapter.header.machines.is_some() {
        runner.watch_new_nodes();
    }
    if left.is_empty() && !clips.is_empty() {
        cluster.record();
    }
    for (index, block) in wanted.skip(left.len()) {
        if clips.iter().any(|clip| clip.end == index) {
            runner.observed = cluster.observations();
        }
        runner.left.starts.push(now_ms());
        if block.action.is_idle() {
            left.push(runner.left.clone());
            continue;
        }
        (run.progress)(block);
        runner.index = index;
        if run.policy.delayed.contains(&index) {
            std::thread::sleep(PAUSE);
        }
        let seen = runner.block(block);
        (run.finished)(block, &seen);
        left.push(runner.left.clone());
        let has_failed = compare::has_failed(block, &seen);
        let is_judged = index >= run.blocks.start;
        // A later block is pointless after a failure, even if nobody compares it.
        if !is_judged && !has_failed {
            continue;
        }
        let stop = run.policy.ends_run(chapter, index, &seen);
        if let (Action::Figure(_), [drawn]) = (&block.action, &seen.steps[..]) {
            observed.figures.insert(block.span.0, drawn.lines.clone());
        }
        observed.seen.insert(index, seen);
        let mut later = chapter.blocks.iter().take(run.blocks.end).skip(index + 1);
        let next = later.find(|it| !it.action.is_idle()).filter(|_| !stop);
        let next = next.map(|next| runner.resolve(next).unwrap_or_else(|_| next.clone()));
        runner.report_units(next.as_ref(), &mut observed);
        let has_died = runner.report_deaths(next.as_ref(), &mut observed);
        if stop || runner.is_stuck || (has_died && run.policy.stop != Stop::Never) {
            break;
        }
    }
    let has_debian = chapter.header.machines.is_some() || chapter.header.debian.is_some();
    if run.policy.writes_output && has_debian {
        let packages = installed_packages(cluster);
        for seen in observed.seen.values_mut() {
            seen.packages = Arc::clone(&packages);
        }
    }
    observed.logs = runner.logs();
    observed.fired = runner.left.memory.fired.keys().cloned().collect();
    observed
}

/// The packages of all nodes. A node that is off, or has no dpkg, adds none.
fn installed_packages(cluster: &dyn Cluster) -> Arc<[InstalledPackage]> {
    let mut packages = BTreeSet::new();
    let outputs = cluster::exec_on_each(cluster, &cluster.nodes(), "dpkg-query --show 2>/dev/null");
    for output in outputs.into_iter().flatten() {
        packages.extend(output.lines.iter().filter_map(|line| InstalledPackage::parse(line)));
    }
    packages.into_iter().collect()
}

struct Runner<'a> {
    chapter: &'a Chapter,
    cluster: &'a dyn Cluster,
    run: &'a Run<'a>,
    left: Left,
    in_block: InBlock,
    /// What the cluster has shown up to the end of the latest recording.
    observed: Option<Vec<lab::view::Observation>>,
    /// The position of the block that runs.
    index: usize,
    /// Whether a command of a page has not ended, or has ended its shell. Nothing can follow it.
    is_stuck: bool,
    /// Watches the output arrive, in a tour or in `write`.
    audience: Option<Arc<dyn Audience>>,
}

/// What the commands of the running block have done so far.
#[derive(Clone, Default)]
struct InBlock {
    /// The names of the values that they have captured.
    captured: BTreeSet<String>,
    /// The answers that no command has asked for yet, by node.
    answers: BTreeMap<String, Vec<String>>,
}

impl<'a> Runner<'a> {
    fn new(chapter: &'a Chapter, cluster: &'a dyn Cluster, run: &'a Run<'a>, left: Left) -> Self {
        Runner {
            chapter,
            cluster,
            run,
            left,
            in_block: InBlock::default(),
            observed: None,
            index: 0,
            is_stuck: false,
            audience: None,
        }
    }

    fn resolve(&self, block: &Block) -> anyhow::Result<Block> {
        self.left.resolve(block, &self.cluster.nodes())
    }

    /// Runs a block as the page has written it.
    fn block(&mut self, written: &Block) -> Seen {
        let mut seen = Seen::default();
        let block = &match self.resolve(written) {
            Ok(block) => block,
            Err(why) => return Seen { trouble: Some(why.to_string()), ..seen },
        };
        seen.place = written.place.depends_on_run().then(|| block.place_name());
        self.release(block);
        self.prepare_units(block);

        let started = Instant::now();
        if block.place == Place::Host && !block.hide {
            self.left.events.push((now_ms(), block.label()));
        }
        let fired = self.left.memory.fired.clone();
        match self.act(block, &mut seen) {
            Ok(()) => self.left.named_nodes.follow(written, &self.cluster.nodes()),
            Err(error) => seen.trouble = Some(format!("{error:#}")),
        }
        let more = |(name, count): (&String, &usize)| {
            (fired.get(name) != Some(count)).then(|| name.clone())
        };
        seen.rules = self.left.memory.fired.iter().filter_map(more).collect();
        seen.elapsed = started.elapsed();
        seen.date = Some(checked::today());
        self.watch_units(block);
        seen
    }

    fn act(&mut self, block: &Block, seen: &mut Seen) -> anyhow::Result<()> {
        if matches!(block.action, Action::Console(_) | Action::File(_)) {
            self.left.named_nodes.check_running(&self.nodes(block))?;
        }
        match &block.action {
            Action::Console(console) => self.commands(block, console, seen),
            Action::Event { is_reset: true, .. } => self.reset(),
            Action::Event { event, .. } => self.cluster.cause(event),
            Action::Figure(figure) => self.figure(block, figure, seen),
            Action::File(shown) => self.file(block, shown),
            Action::Topology { .. } => self.topology(block, seen),
            Action::Timeline { .. } => self.timeline(block, seen),
            Action::Made { made, .. } => self.made(block, made, seen),
            Action::Recording(clip) => self.recording(block, clip, seen),
            Action::NotRun(_) | Action::Provenance | Action::Replay { .. } => Ok(()),
        }
    }

    /// Whether the running block shows no output yet, so that any output is right.
    fn is_new(&self) -> bool {
        self.run.policy.new.contains(&self.index)
    }

    /// Installs what notices the HTTP errors and the daemons on nodes without an agent.
    fn watch_new_nodes(&self) {
        let mut script = curl::install();
        if self.chapter.header.has_systemd() {
            script += &format!("; {}", daemons::install_reaper());
        }
        // A node that does not answer fails at its first block.
        cluster::exec_on_each(self.cluster, &self.cluster.nodes(), &script);
    }

    /// Replaces the nodes.
    fn reset(&mut self) -> anyhow::Result<()> {
        let result = self.cluster.reset();
        self.is_stuck = result.is_err();
        result?;
        self.watch_new_nodes();
        Ok(())
    }

    /// Replaces each `${NAME}` in an argument with its captured value.
    fn filled(&self, word: &str) -> String {
        let fill = |word: String, (name, value): (&String, &String)| {
            word.replace(&format!("${{{name}}}"), value)
        };
        self.left.captured.iter().fold(word.to_owned(), fill)
    }

    /// The placeholders in `text`, each with its value on this node.
    fn values(&self, text: &str, node: &str) -> anyhow::Result<Vec<(String, String)>> {
        let header = &self.chapter.header;
        let address = |node: &str| addresses::in_text(header, node);
        let pairs = header.values.in_text(text, node, &address).map_err(anyhow::Error::msg)?;
        Ok(pairs)
    }

    /// Replaces the placeholders in `text`. Captured values stay as `${NAME}`.
    fn with_values(&self, text: &str, node: &str) -> anyhow::Result<String> {
        let pairs = self.values(text, node)?;
        for (placeholder, value) in &pairs {
            if let Some(name) = captured_values::missing(value, &self.left.captured) {
                anyhow::bail!(
                    "{placeholder} has no value yet; an earlier block must capture {name}"
                );
            }
        }
        Ok(values::replace(text, &pairs))
    }

    fn nodes(&self, block: &Block) -> Vec<String> {
        block.place.nodes(&self.cluster.nodes())
    }
}

fn in_time(output: &Output, timeout: Duration) -> anyhow::Result<()> {
    let limit = humantime::format_duration(timeout);
    anyhow::ensure!(!output.timed_out, "timed out after {limit}");
    Ok(())
}
