//! A command in a node whose output is read while it runs.

use std::pin::Pin;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::time::Duration;

use futures_util::StreamExt as _;
use tokio::io::{AsyncWrite, AsyncWriteExt as _};
use tokio::task::JoinHandle;

use super::{Lab, runtime};
use crate::cluster::inside::command;
use crate::engine::{Engine, ExecRequest, OUTPUT_LIMIT};

/// The result of waiting for output.
#[derive(Debug, PartialEq, Eq)]
pub enum Next {
    /// The command has printed these bytes.
    Bytes(Vec<u8>),
    /// The command has printed more than 8 MiB. The rest is dropped.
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
        has_terminal: bool,
    ) -> anyhow::Result<Process> {
        let container = self.container(node)?;
        let mark = command::mark();
        let request = ExecRequest {
            argv: ["sh", "-c", script].map(str::to_owned).to_vec(),
            env: [variables, std::slice::from_ref(&mark)].concat(),
        };
        let attached =
            runtime()?.block_on(self.engine.attach(&container, request, has_terminal))?;
        let (sender, output) = mpsc::channel();
        let mut pieces = attached.shown;
        // Reads all the time, so that a command in the background never blocks on its output.
        let reader = runtime()?.spawn(async move {
            let mut size = 0;
            while let Some(Ok(piece)) = pieces.next().await {
                if size <= OUTPUT_LIMIT {
                    size += piece.len();
                    let next = if size > OUTPUT_LIMIT { Next::TooMuch } else { Next::Bytes(piece) };
                    drop(sender.send(next));
                }
            }
        });
        let engine = self.engine.clone();
        Ok(Process { engine, container, mark, output, input: attached.typed, reader })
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

    /// Types Ctrl-C on the command's terminal. Has no effect if the command has ended.
    pub fn interrupt(&mut self) {
        let typed = async {
            self.input.write_all(b"\x03").await?;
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
