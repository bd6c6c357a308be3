//! Runs one block, or one typed command, for a reader who watches its output arrive.

use std::sync::Arc;
use std::time::{Duration, Instant};

use super::ending::Progress;
use super::script::Script;
use super::session::Session;
use super::{Cluster, RunOptions, RunState, Runner};
use crate::document::{Block, Chapter};
use crate::record::BlockResult;

/// Holds the directory and the variables that the last typed command has left.
const TYPED_STATE: &str = "/dev/shm/.quorate-book-typed";
/// A typed command that prints nothing notices a request to stop within this time.
const STOP_DELAY: Duration = Duration::from_millis(100);

/// Gets the output of a block while it runs.
pub(crate) trait Audience: Send + Sync {
    /// A command is about to run.
    fn command(&self, text: &str);
    /// A node has printed a line. For a command on this machine, `node` is empty.
    fn line(&self, node: &str, text: &str);
    /// The output was not the expected one yet, so the block will start again.
    fn repeats(&self);
    /// Whether the reader does not want to wait any longer.
    fn has_given_up(&self) -> bool;
}

/// Passes the lines of one node to an audience.
pub(super) struct Listener {
    pub(super) audience: Arc<dyn Audience>,
    pub(super) node: String,
}

impl Runner<'_> {
    pub(super) fn listener(&self, node: &str) -> Option<Listener> {
        Some(Listener { audience: self.audience.clone()?, node: node.to_owned() })
    }

    pub(super) fn tell(&self, news: impl FnOnce(&dyn Audience)) {
        if let Some(audience) = &self.audience {
            news(audience.as_ref());
        }
    }
}

/// Runs `block` in place of the first of `run.blocks`, whichever blocks have run before.
pub(crate) fn block(
    chapter: &Chapter,
    block: &Block,
    cluster: &dyn Cluster,
    run: &RunOptions<'_>,
    state: &mut RunState,
    audience: Arc<dyn Audience>,
) -> BlockResult {
    // An earlier run of the block may still occupy a port.
    state.kill_servers_of_blocks(cluster, &run.blocks);

    let mut runner = Runner::new(chapter, cluster, run, std::mem::take(state));
    runner.index = run.blocks.start;
    runner.audience = Some(audience);
    let seen = runner.run_block(block);
    *state = runner.state;
    seen
}

/// Runs the reader's own command on a node. Returns its exit code, or `None` if it was cut short.
pub(crate) fn typed(
    cluster: &dyn Cluster,
    node: &str,
    command: &str,
    audience: &Arc<dyn Audience>,
) -> anyhow::Result<Option<i64>> {
    let script = Script {
        commands: vec![(cluster.localise(command), None)],
        restore: Some(TYPED_STATE.to_owned()),
        save: Some(TYPED_STATE.to_owned()),
        ..Script::default()
    };
    let mut session = Session::start(cluster, node, &script)?;
    session.output.listener = Some(Listener { audience: audience.clone(), node: node.to_owned() });

    while !audience.has_given_up() {
        match session.wait(Instant::now() + STOP_DELAY) {
            Progress::Done(code) => return Ok(Some(code)),
            Progress::Exited(code) => return Ok(code),
            Progress::TooMuch => break,
            Progress::Printed | Progress::Late => session.output.lines.clear(),
        }
    }
    session.kill();
    Ok(None)
}
