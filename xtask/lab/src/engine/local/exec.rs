//! Runs commands on nodes that are plain processes instead of containers. A command starts in the
//! node's folder, and uses the node's copies of programs such as quorate and etcd.

use std::process::Stdio;

use futures_util::stream::{self, BoxStream, StreamExt as _};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt as _};
use tokio::process::Command;

use super::supervise::{code, scrub};
use super::{Local, Node};
use crate::engine::{Answer, EngineError, ExecRequest, State};

/// The maximum output size of one command. The same limit applies to commands in containers.
const OUTPUT_LIMIT: u64 = 8 * 1024 * 1024;
/// How much of a running command's output is read at once: the size of a pipe.
const PIECE: usize = 64 * 1024;

impl Local {
    /// Runs a command in a running node. Returns its exit code and its output.
    pub async fn exec(&self, id: &str, request: ExecRequest) -> Answer<(i64, Vec<u8>)> {
        self.exec_with_input(id, request, &[]).await
    }

    /// Like [`Local::exec`], for a command that reads `input`.
    pub(crate) async fn exec_with_input(
        &self,
        id: &str,
        request: ExecRequest,
        input: &[u8],
    ) -> Answer<(i64, Vec<u8>)> {
        let own_tmp = self.node(id).own_tmp()?;
        let mut command = self.node(id).command(&request)?;
        command.stdin(if input.is_empty() { Stdio::null() } else { Stdio::piped() });
        command.stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.kill_on_drop(true).spawn()?;
        let out = child
            .stdout
            .take()
            .ok_or_else(|| EngineError::other("cannot capture the command's output"))?;
        let err = child
            .stderr
            .take()
            .ok_or_else(|| EngineError::other("cannot capture the command's output"))?;
        let pipe = child.stdin.take();
        let writing = async {
            if let Some(mut pipe) = pipe {
                // A command may exit without reading all of its input.
                drop(pipe.write_all(input).await);
            }
            Ok(())
        };
        let (mut out, err, status, ()) =
            tokio::try_join!(all(out), all(err), child.wait(), writing)?;
        out.extend(err);
        Ok((code(status), own_tmp.restore(out)))
    }

    /// Starts a command in a running node, and yields its standard output while it runs.
    pub(crate) fn stream(
        &self,
        id: &str,
        request: &ExecRequest,
    ) -> Answer<BoxStream<'static, Answer<Vec<u8>>>> {
        let mut command = self.node(id).command(request)?;
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null());
        let pieces = stream::unfold(command.kill_on_drop(true).spawn()?, async |mut child| {
            let mut bytes = Vec::with_capacity(PIECE);
            let count = child.stdout.as_mut()?.read_buf(&mut bytes).await.ok()?;
            (count > 0).then_some((bytes, child))
        });
        let own_tmp = self.node(id).own_tmp()?;
        Ok(pieces.map(move |bytes| Ok(own_tmp.restore(bytes))).boxed())
    }

    /// Runs a command in a running node, and returns its exit code. The command uses this process's
    /// own terminal.
    pub(crate) async fn interact(&self, id: &str, request: &ExecRequest) -> Answer<i64> {
        Ok(code(self.node(id).command(request)?.status().await?))
    }
}

impl Node {
    fn command(&self, request: &ExecRequest) -> Answer<Command> {
        let made = self.made()?;
        self.needs(&[State::Running])?;
        let programs = self.programs(&made);
        let own_tmp = self.own_tmp()?;
        let mapped = |word: &String| self.mapped(&own_tmp.redirect(word), &programs);
        let words: Vec<String> = request.argv.iter().map(mapped).collect();
        let Some((program, arguments)) = words.split_first() else {
            return Err(EngineError::other("no command was given"));
        };
        let mut command = Command::new(program);
        scrub(&mut command);
        command.args(arguments).envs(self.environment(&made)).current_dir(self.disk());
        command.envs(request.env.iter().filter_map(|pair| pair.split_once('=')));
        Ok(command)
    }
}

/// Reads the output up to the limit. The rest is read and dropped, so that the command does not
/// block.
async fn all(mut from: impl AsyncRead + Unpin) -> std::io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    (&mut from).take(OUTPUT_LIMIT).read_to_end(&mut bytes).await?;
    tokio::io::copy(&mut from, &mut tokio::io::sink()).await?;
    Ok(bytes)
}
