//! Runs the blocks of a chapter on nodes, and returns what it has observed.
//!
//! A subcommand parses a page, starts a [`Cluster`] of nodes for it, and calls [`chapter`]. The
//! [`ChapterResult`] goes to [`crate::judge`], which decides whether the page passes. While it
//! runs, the runner also asks the judge, for example whether to repeat a block, or to stop.
//!
//! A page assumes a reader who keeps a terminal open, so each node has a *lasting shell* that keeps
//! its directory and variables from block to block. These shells, the servers that they have
//! started, and the values that `capture=` has taken from their output make up the [`RunState`].
//! A copy of it, a *checkpoint*, is saved after each block. When an author edits a page, the
//! subcommand `write` can therefore [`rewind`] to the changed block, and [`resume`] there.
//!
//! A *recording* is a block that shows an animation of the cluster during some earlier blocks.

mod addresses;
mod answers;
mod as_written;
mod background;
mod blocks;
mod captured_values;
pub(crate) mod cluster;
mod commands;
mod curl;
mod daemons;
mod dialogue;
mod ending;
mod figures;
mod files;
mod labels;
mod lines;
mod machines;
mod named_nodes;
mod output_parser;
mod own_addresses;
mod placeholders;
pub(crate) mod requirements;
mod script;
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
use std::ops::{ControlFlow, Range};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

pub(crate) use self::cluster::{Cluster, Real};
use self::named_nodes::NamedNodes;
use self::session::Session;
use self::single::Audience;
use crate::document::redact::Memory;
use crate::document::{Action, Block, Chapter, Mode, Place};
use crate::judge::{Policy, Stop, compare};
use crate::record::{BlockResult, ChapterResult, InstalledPackage};
use lab::Output;
use lab::view::{Observation, now_ms};

/// The working directory of commands in a node.
const HOME: &str = "/root";
/// Time limit for the reply of a shell that is open already.
const SHELL_REPLY_TIMEOUT: Duration = Duration::from_secs(10);
/// The pause before each block in [`Policy::delayed`].
const SLOW_READER_PAUSE: Duration = Duration::from_secs(3);

/// The settings and callbacks for running a chapter.
pub(crate) struct RunOptions<'a> {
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
    pub(crate) finished: &'a dyn Fn(&Block, &BlockResult),
}

/// Runs a chapter from its first block.
pub(crate) fn chapter(
    chapter: &Chapter,
    cluster: &dyn Cluster,
    options: &RunOptions<'_>,
) -> ChapterResult {
    resume(chapter, cluster, options, &mut Vec::new(), None)
}

/// Continues a chapter at the first block that has not run yet.
///
/// `checkpoints` has one entry for each finished block. The run starts from the last of them, and
/// appends an entry after each further block.
pub(crate) fn resume(
    chapter: &Chapter,
    cluster: &dyn Cluster,
    options: &RunOptions<'_>,
    checkpoints: &mut Vec<RunState>,
    audience: Option<Arc<dyn Audience>>,
) -> ChapterResult {
    let state = checkpoints.last().cloned().unwrap_or_default();
    let mut runner = Runner { audience, ..Runner::new(chapter, cluster, options, state) };

    let recordings = recorded_ranges(chapter);
    if checkpoints.is_empty() {
        runner.begin_run(&recordings);
    }

    let mut chapter_result = ChapterResult::default();
    let blocks = chapter.blocks.iter().enumerate().take(options.blocks.end);
    for (index, block) in blocks.skip(checkpoints.len()) {
        // A recording ends here, so it must not show the effects of this block.
        if recordings.iter().any(|range| range.end == index) {
            runner.cluster_history = cluster.observations();
        }
        runner.state.block_start_times.push(now_ms());
        if block.action.never_runs() {
            checkpoints.push(runner.state.clone());
            continue;
        }

        (options.progress)(block);
        runner.index = index;
        if options.policy.delayed.contains(&index) {
            std::thread::sleep(SLOW_READER_PAUSE);
        }
        let block_result = runner.run_block(block);
        (options.finished)(block, &block_result);
        checkpoints.push(runner.state.clone());

        if runner.collect_result(block, block_result, &mut chapter_result).is_break() {
            break;
        }
    }

    runner.finish_run(&mut chapter_result);
    chapter_result
}

/// For each `recording` of a chapter, the positions of the blocks that it covers.
fn recorded_ranges(chapter: &Chapter) -> Vec<Range<usize>> {
    let range_of = |block: &Block| match &block.action {
        Action::Recording(clip) => clip.blocks(&chapter.blocks, block).ok(),
        _ => None,
    };
    chapter.blocks.iter().filter_map(range_of).collect()
}

/// Adds the packages of all nodes to each result. A node that is off, or has no dpkg, adds none.
fn note_installed_packages(cluster: &dyn Cluster, chapter_result: &mut ChapterResult) {
    let mut packages = BTreeSet::new();
    let outputs = cluster::exec_on_each(cluster, &cluster.nodes(), "dpkg-query --show 2>/dev/null");
    for output in outputs.into_iter().flatten() {
        packages.extend(output.lines.iter().filter_map(|line| InstalledPackage::parse(line)));
    }

    let packages: Arc<[InstalledPackage]> = packages.into_iter().collect();
    for block_result in chapter_result.blocks.values_mut() {
        block_result.packages = Arc::clone(&packages);
    }
}

/// Lets the next run continue at the block `first`, on the same nodes.
///
/// Stops the servers that this block and later ones have started, and undoes their `append` and
/// `replace`. All their other changes stay.
pub(crate) fn rewind(
    cluster: &dyn Cluster,
    checkpoints: &mut Vec<RunState>,
    first: usize,
) -> anyhow::Result<()> {
    let mut undone = checkpoints.split_off(first.min(checkpoints.len()));
    let Some(mut latest) = undone.pop() else { return Ok(()) };
    drop(undone);

    latest.kill_servers_of_blocks(cluster, &(first..usize::MAX));
    // An interactive client such as `psql` cannot be rewound. The caller chooses `first` so that a
    // session which is still needed runs again from its start.
    for client in &latest.clients {
        client.kill();
    }

    // Only the latest checkpoint knows which processes are still alive.
    if let Some(restored) = checkpoints.last_mut() {
        restored.clients.clear();
        // A shell stays only for its jobs. A new one starts from the state before the block.
        latest
            .shells
            .retain(|shell_key, _| latest.jobs.iter().any(|job| job.shell_key == *shell_key));
        restored.shells = latest.shells;
        restored.background = latest.background;
        restored.jobs = latest.jobs;
    }

    for file in latest.edited_files.iter().rev().filter(|file| file.block >= first) {
        file.restore(cluster)?;
    }
    Ok(())
}

/// Runs the blocks of one chapter. Other files of this module add further methods.
struct Runner<'a> {
    chapter: &'a Chapter,
    cluster: &'a dyn Cluster,
    options: &'a RunOptions<'a>,
    state: RunState,
    in_block: BlockProgress,
    /// The states of the cluster up to the end of the latest recording.
    cluster_history: Option<Vec<Observation>>,
    /// The position of the running block.
    index: usize,
    /// Whether a command has not finished, or has closed its shell. No block can follow it.
    is_stuck: bool,
    /// Receives each line of output as it arrives, in the subcommands `tour` and `write`.
    audience: Option<Arc<dyn Audience>>,
}

/// What the commands of the running block have done so far.
#[derive(Clone, Default)]
struct BlockProgress {
    /// The names of the values that they have captured.
    captured: BTreeSet<String>,
    /// The answers that no command has asked for yet, by node.
    answers: BTreeMap<String, Vec<String>>,
}

impl<'a> Runner<'a> {
    fn new(
        chapter: &'a Chapter,
        cluster: &'a dyn Cluster,
        options: &'a RunOptions<'a>,
        state: RunState,
    ) -> Self {
        Runner {
            chapter,
            cluster,
            options,
            state,
            in_block: BlockProgress::default(),
            cluster_history: None,
            index: 0,
            is_stuck: false,
            audience: None,
        }
    }

    /// Prepares new nodes for the first block.
    fn begin_run(&self, recordings: &[Range<usize>]) {
        let has_nodes_without_agent = self.chapter.header.machines.is_some();
        if has_nodes_without_agent {
            self.install_failure_detectors();
        }
        if !recordings.is_empty() {
            self.cluster.record();
        }
    }

    /// Adds the results that belong to no single block.
    fn finish_run(&mut self, chapter_result: &mut ChapterResult) {
        // A package's version changes with each update, so it must not become expected output.
        // The list of packages lets the judge recognise such numbers before it writes to the page.
        let header = &self.chapter.header;
        let has_debian = header.machines.is_some() || header.debian.is_some();
        if self.options.policy.may_update_page && has_debian {
            note_installed_packages(self.cluster, chapter_result);
        }

        chapter_result.logs = self.logs();
        chapter_result.matched_rules = self.state.redaction.match_counts.keys().cloned().collect();
    }

    /// Adds the result of the block that has just run to `chapter_result`, together with the
    /// servers that have failed meanwhile. Decides whether the run continues.
    fn collect_result(
        &mut self,
        block: &Block,
        block_result: BlockResult,
        chapter_result: &mut ChapterResult,
    ) -> ControlFlow<()> {
        // A block that only prepares the compared ones still counts if it fails, because the later
        // blocks would be pointless.
        let is_compared = self.index >= self.options.blocks.start;
        if !is_compared && !compare::has_failed(block, &block_result) {
            return ControlFlow::Continue(());
        }

        let ends_run = self.options.policy.ends_run(self.chapter, self.index, &block_result);
        if let (Action::Figure(_), [drawn]) = (&block.action, &block_result.steps[..]) {
            chapter_result.figures.insert(block.first_line(), drawn.lines.clone());
        }
        chapter_result.blocks.insert(self.index, block_result);

        // The next block may stop servers on purpose, so this can be the last time to check them.
        let next = if ends_run { None } else { self.next_block() };
        self.report_failed_units(next.as_ref(), chapter_result);
        let has_server_died = self.report_dead_servers(next.as_ref(), chapter_result);

        let stops_for_dead_server = has_server_died && self.options.policy.stop != Stop::Never;
        if ends_run || stops_for_dead_server || self.is_stuck {
            return ControlFlow::Break(());
        }
        ControlFlow::Continue(())
    }

    /// The next block that will run, with its nodes resolved if that is possible already.
    fn next_block(&self) -> Option<Block> {
        let mut later =
            self.chapter.blocks.iter().take(self.options.blocks.end).skip(self.index + 1);
        let next = later.find(|block| !block.action.never_runs())?;
        Some(self.resolve(next).unwrap_or_else(|_| next.clone()))
    }

    fn resolve(&self, block: &Block) -> anyhow::Result<Block> {
        self.state.resolve(block, &self.cluster.nodes())
    }

    fn nodes(&self, block: &Block) -> Vec<String> {
        block.place.nodes(&self.cluster.nodes())
    }

    /// Whether the running block shows no output yet, so that any output is right.
    fn is_new(&self) -> bool {
        self.options.policy.new_blocks.contains(&self.index)
    }
}

/// The state that the runner carries from one block to the next.
#[derive(Clone, Default)]
pub(crate) struct RunState {
    /// The values that the redaction rules have masked so far, and how often each rule matched.
    redaction: Memory,
    /// The file in which the last shell of each node and user has saved its state.
    shell_state_files: BTreeMap<ShellKey, String>,
    /// The lasting shell of each node and user.
    shells: BTreeMap<ShellKey, SharedShell>,
    /// The exit code of a page's last command on a terminal, until the lasting shell has taken over
    /// the state of that command.
    terminal_exits: BTreeMap<ShellKey, i64>,
    /// The interactive clients, such as `psql`, whose sessions a later block continues.
    clients: Vec<dialogue::OpenClient>,
    /// The background commands.
    background: Vec<survival::Background>,
    /// The jobs that commands have started with `&`.
    jobs: Vec<survival::Job>,
    /// The servers that have detached from their shell.
    daemons: daemons::Daemons,
    /// The systemd units that exist, and those that blocks have started.
    units: units::Units,
    /// The files that `append` and `replace` have changed, in that order.
    edited_files: Vec<files::EditedFile>,
    /// The values that `capture=` has extracted from command output, by name. Later commands refer
    /// to such a value as `${NAME}`.
    captured: BTreeMap<String, String>,
    /// The nodes that captured values stand for, and the nodes that are off.
    named_nodes: NamedNodes,
    /// For timelines: the start (in Unix milliseconds) and the label of each visible `host` block.
    events: Vec<(u64, String)>,
    /// The time at which each block has begun, in Unix milliseconds.
    block_start_times: Vec<u64>,
}

/// Identifies a shell by its node and its user. `None` is root.
type ShellKey = (String, Option<String>);

/// A running shell. All checkpoints refer to the same process.
type SharedShell = Arc<Mutex<Session>>;

fn locked(shell: &SharedShell) -> MutexGuard<'_, Session> {
    shell.lock().unwrap_or_else(PoisonError::into_inner)
}

impl RunState {
    /// Returns the block with the nodes that its captured values name in this run.
    pub(crate) fn resolve(&self, block: &Block, cluster_nodes: &[String]) -> anyhow::Result<Block> {
        let mut resolved = self.named_nodes.resolve(block, cluster_nodes)?;
        if let Some(console) = block.console()
            && let Mode::Stop { name, .. } = &console.mode
            && let Place::Nodes(nodes) = &mut resolved.place
        {
            // Say a background command runs on all nodes, and `event kill ${LEADER}` follows. Only
            // the run knows which node that hits, and a later `stop` must leave that node out.
            let still_runs =
                |node: &String| self.background.iter().any(|command| command.is(name, node));
            if nodes.iter().any(still_runs) {
                nodes.retain(still_runs);
            }
        }
        Ok(resolved)
    }

    /// Like [`RunState::resolve`], for an event.
    pub(crate) fn resolve_event(&self, event: &lab::Event) -> anyhow::Result<lab::Event> {
        self.named_nodes.resolve_event(event)
    }

    /// A script that opens a shell with the directory and variables of this user's last block.
    pub(crate) fn interactive(&self, node: &str, user: Option<&str>) -> String {
        let state = self.shell_state_files.get(&(node.to_owned(), user.map(str::to_owned)));
        script::interactive(state.map(String::as_str), user)
    }
}

fn ensure_in_time(output: &Output, timeout: Duration) -> anyhow::Result<()> {
    let limit = humantime::format_duration(timeout);
    anyhow::ensure!(!output.timed_out, "timed out after {limit}");
    Ok(())
}
