//! Runs a command in a container. Either the output is captured, or the command gets a terminal.

use std::pin::Pin;

use bollard::exec::{CreateExecOptions, ResizeExecOptions, StartExecOptions, StartExecResults};
use futures_util::stream::BoxStream;
use futures_util::{Stream, StreamExt};
use tokio::io::{AsyncWrite, AsyncWriteExt as _};

use super::{Answer, Backend, Engine, EngineError};

/// Maximum output of one command. Later output is dropped, so that a command such as `yes` cannot
/// fill the memory.
pub(crate) const OUTPUT_LIMIT: usize = 8 * 1024 * 1024;

/// A command to run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExecRequest {
    /// Program and arguments.
    pub(crate) argv: Vec<String>,
    /// Environment variables, each as `NAME=value`.
    pub env: Vec<String>,
}

/// A command that runs in a container and has its own terminal.
pub struct Terminal {
    /// The id of the command, for [`Engine::resize_terminal`] and [`Engine::ended_terminal`].
    pub exec: String,
    /// The output of the terminal.
    pub shown: Pin<Box<dyn Stream<Item = Answer<Vec<u8>>> + Send>>,
    /// The input of the terminal.
    pub typed: Pin<Box<dyn AsyncWrite + Send>>,
}

/// How a command is connected, and who runs it.
#[derive(Clone, Copy, Debug, Default)]
pub struct Attachment<'a> {
    /// Whether it has a terminal, and with that input.
    pub has_terminal: bool,
    /// Whether it gets input even without a terminal.
    pub has_input: bool,
    /// Another user than that of the container.
    pub user: Option<&'a str>,
}

impl Engine {
    /// Runs a command on the user's terminal, for a node that is a local process. Returns `None` if
    /// the node is a container. Use [`Engine::terminal`] for containers.
    pub(crate) async fn interact(&self, id: &str, request: &ExecRequest) -> Option<Answer<i64>> {
        match &self.backend {
            Backend::Docker(_) => None,
            Backend::Local(local) => Some(local.interact(id, request).await),
        }
    }

    /// Starts a command with a terminal in a running container.
    pub async fn terminal(&self, id: &str, request: ExecRequest) -> Answer<Terminal> {
        self.attach(id, request, Attachment { has_terminal: true, ..Attachment::default() }).await
    }

    /// Starts a command in a running container, and yields its output while it runs.
    pub(crate) async fn attach(
        &self,
        id: &str,
        request: ExecRequest,
        Attachment { has_terminal: tty, has_input, user }: Attachment<'_>,
    ) -> Answer<Terminal> {
        let docker = match &self.backend {
            Backend::Docker(docker) => docker,
            Backend::Local(_) => return Err(no_terminal()),
        };
        let options = CreateExecOptions {
            attach_stdin: Some(tty || has_input),
            user: user.map(str::to_owned),
            attach_stdout: Some(true),
            attach_stderr: Some(true),
            tty: Some(tty),
            cmd: Some(request.argv),
            env: Some(request.env),
            ..Default::default()
        };
        let exec = docker.create_exec(id, options).await?.id;
        let start = StartExecOptions { tty, ..Default::default() };
        match docker.start_exec(&exec, Some(start)).await? {
            StartExecResults::Attached { output, input } => {
                let shown = output.map(|piece| Ok(piece?.into_bytes().to_vec()));
                Ok(Terminal { exec, shown: Box::pin(shown), typed: input })
            }
            StartExecResults::Detached => Err(EngineError::other(
                "cannot attach to the command: the container engine ran it in the background",
            )),
        }
    }

    /// Starts a command in a running node, and yields its output while it runs.
    pub(crate) async fn stream(
        &self,
        id: &str,
        request: ExecRequest,
    ) -> Answer<BoxStream<'static, Answer<Vec<u8>>>> {
        match &self.backend {
            Backend::Docker(_) => Ok(self.attach(id, request, Attachment::default()).await?.shown),
            Backend::Local(local) => local.stream(id, &request),
        }
    }

    /// Sets the width and height of a terminal.
    pub(crate) async fn resize_terminal(
        &self,
        exec: &str,
        (width, height): (u16, u16),
    ) -> Answer<()> {
        let docker = match &self.backend {
            Backend::Docker(docker) => docker,
            Backend::Local(_) => return Err(no_terminal()),
        };
        Ok(docker.resize_exec(exec, ResizeExecOptions { height, width }).await?)
    }

    /// Returns the exit code of a command that ran with a terminal. The command must have ended.
    pub(crate) async fn ended_terminal(&self, exec: &str) -> Answer<i64> {
        let docker = match &self.backend {
            Backend::Docker(docker) => docker,
            Backend::Local(_) => return Err(no_terminal()),
        };
        let seen = docker.inspect_exec(exec).await?;
        seen.exit_code
            .ok_or_else(|| EngineError::other("the container engine reported no exit code"))
    }

    /// Like [`Engine::exec`], for a command that reads `input`.
    pub(crate) async fn exec_with_input(
        &self,
        id: &str,
        request: ExecRequest,
        input: &[u8],
    ) -> Answer<(i64, Vec<u8>)> {
        if let Backend::Local(local) = &self.backend {
            return local.exec_with_input(id, request, input).await;
        }

        // The node counts the bytes, because a proxy may drop a connection that is half closed.
        let script = format!("head -c {} | \"$@\"", input.len());
        let mut argv = ["sh", "-c", &script, "sh"].map(str::to_owned).to_vec();
        argv.extend(request.argv);
        let request = ExecRequest { argv, env: request.env };
        let attachment = Attachment { has_input: true, ..Attachment::default() };
        let Terminal { exec, mut shown, mut typed } = self.attach(id, request, attachment).await?;

        let mut writing = std::pin::pin!(async {
            // A command may exit without reading all of its input.
            drop(typed.write_all(input).await);
            drop(typed.flush().await);
            std::future::pending().await
        });
        let mut bytes = Vec::new();
        loop {
            let piece = tokio::select! {
                piece = shown.next() => piece,
                never = &mut writing => never,
            };
            // Unread input resets the connection. The exit code tells whether the command is done.
            let Some(Ok(piece)) = piece else { break };
            bytes.extend(piece);
            bytes.truncate(OUTPUT_LIMIT);
        }
        Ok((self.ended_terminal(&exec).await?, bytes))
    }

    /// Runs a command in a running container. Returns its exit code and its output. The engine may
    /// reorder stdout and stderr, so the command should merge them with `2>&1`.
    pub async fn exec(&self, id: &str, request: ExecRequest) -> Answer<(i64, Vec<u8>)> {
        let docker = match &self.backend {
            Backend::Docker(docker) => docker,
            Backend::Local(local) => return local.exec(id, request).await,
        };
        let options = CreateExecOptions {
            attach_stdout: Some(true),
            attach_stderr: Some(true),
            cmd: Some(request.argv),
            env: Some(request.env),
            ..Default::default()
        };
        let made = docker.create_exec(id, options).await?;
        let mut bytes = Vec::new();
        match docker.start_exec(&made.id, None::<StartExecOptions>).await? {
            StartExecResults::Attached { mut output, input: _input } => {
                while let Some(piece) = output.next().await {
                    let piece = piece?.into_bytes();
                    let room = OUTPUT_LIMIT.saturating_sub(bytes.len());
                    bytes.extend_from_slice(&piece[..piece.len().min(room)]);
                }
            }
            StartExecResults::Detached => {
                return Err(EngineError::other(
                    "cannot attach to the command: the container engine ran it in the background",
                ));
            }
        }
        let seen = docker.inspect_exec(&made.id).await?;
        let code = seen
            .exit_code
            .ok_or_else(|| EngineError::other("the container engine reported no exit code"))?;
        Ok((code, bytes))
    }
}

fn no_terminal() -> EngineError {
    EngineError::other("cannot create a terminal for a node that is a plain process")
}
