//! A command in a node whose output is read while it runs.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::time::Duration;

use futures_util::StreamExt as _;
use tokio::io::{AsyncWrite, AsyncWriteExt as _};
use tokio::task::JoinHandle;

use super::{Lab, runtime};
use crate::cluster::inside::command;
use crate::engine::{Attachment, Engine, ExecRequest, OUTPUT_LIMIT};

/// The result of waiting for output.
#[derive(Debug, PartialEq, Eq)]
pub enum Next {
    /// The command has printed these bytes.
    Bytes(Vec<u8>),
    /// The command has printed more than 8 MiB since its last input. The rest is dropped.
    TooMuch,
    /// The output has ended.
    Ended,
    /// Nothing came in time.
    Late,
}

/// A running command. Dropping this value ends the reading, but not the command.
pub struct Process {
    engine: Engine,
    container: String,
    /// The entry in the environment of the command and its children.
    mark: String,
    /// Holds at most [`OUTPUT_LIMIT`] bytes.
    output: Receiver<Next>,
    /// The bytes of output since the last input.
    printed: Arc<AtomicUsize>,
    input: Pin<Box<dyn AsyncWrite + Send>>,
    reader: JoinHandle<()>,
}

impl Lab {
    /// Starts a shell script in a node. Each of `variables` has the form `NAME=value`.
    ///
    /// # Errors
    /// Fails if the node does not run.
    pub fn spawn(
        &self,
        node: &str,
        script: &str,
        variables: &[String],
        attachment: Attachment<'_>,
    ) -> anyhow::Result<Process> {
        let container = self.container(node)?;
        let mark = command::mark();
        let request = ExecRequest {
            argv: ["sh", "-c", script].map(str::to_owned).to_vec(),
            env: [variables, std::slice::from_ref(&mark)].concat(),
        };
        let attached = runtime()?.block_on(self.engine.attach(&container, request, attachment))?;
        let (sender, output) = mpsc::channel();
        let mut pieces = attached.shown;
        let printed = Arc::new(AtomicUsize::new(0));
        let count = Arc::clone(&printed);
        // Reads all the time, so that a command in the background never blocks on its output.
        let reader = runtime()?.spawn(async move {
            while let Some(Ok(piece)) = pieces.next().await {
                let before = count.fetch_add(piece.len(), Ordering::Relaxed);
                if before <= OUTPUT_LIMIT {
                    let size = before + piece.len();
                    let next = if size > OUTPUT_LIMIT { Next::TooMuch } else { Next::Bytes(piece) };
                    drop(sender.send(next));
                }
            }
        });
        let engine = self.engine.clone();
        Ok(Process { engine, container, mark, output, printed, input: attached.typed, reader })
    }
}

impl Process {
    /// Waits for more output, at most for `limit`.
    pub fn next(&mut self, limit: Duration) -> Next {
        self.output.recv_timeout(limit).unwrap_or_else(|error| match error {
            RecvTimeoutError::Timeout => Next::Late,
            RecvTimeoutError::Disconnected => Next::Ended,
        })
    }

    /// Writes to the command's input. Has no effect if the command has ended.
    pub fn type_in(&mut self, text: &str) {
        self.printed.store(0, Ordering::Relaxed);
        let typed = async {
            self.input.write_all(text.as_bytes()).await?;
            self.input.flush().await
        };
        drop(runtime().map(|runtime| runtime.block_on(typed)));
    }

    /// Kills the command and all processes that it has started. Has no effect on a stopped node.
    pub fn kill(&mut self) {
        let killed = self.engine.exec(&self.container, command::sweep(&self.mark));
        drop(runtime().map(|runtime| runtime.block_on(killed)));
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.reader.abort();
    }
}
