//! Reads the output of a command that keeps running in a node.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use lab::Lab;

/// The pause before a command is started again in a node. Nothing tells this program that an agent
/// has opened its socket.
const RESTART_PAUSE: Duration = Duration::from_secs(1);
/// The longest line from a node. A status with 10,000 resources has about 3 MB.
const LINE_BYTES_MAX: usize = 64 << 20;

/// One node, for a task.
#[derive(Clone)]
pub(super) struct Node {
    pub(super) lab: Arc<Lab>,
    pub(super) host: String,
}

impl Node {
    /// Keeps a script running, also across restarts of the node. `on_line` gets each line of its
    /// output, and an empty one when it ends.
    pub(super) async fn follow(&self, script: &str, mut on_line: impl FnMut(&str)) {
        loop {
            if let Ok(mut command) = self.lab.attach(&self.host, script).await {
                let mut line = Vec::new();
                while let Some(Ok(bytes)) = command.shown.next().await {
                    for part in bytes.split_inclusive(|byte| *byte == b'\n') {
                        line.extend_from_slice(part);
                        line.truncate(LINE_BYTES_MAX);
                        if part.ends_with(b"\n") {
                            on_line(&String::from_utf8_lossy(&line));
                            line.clear();
                        }
                    }
                }
            }
            on_line("");
            tokio::time::sleep(RESTART_PAUSE).await;
        }
    }
}
