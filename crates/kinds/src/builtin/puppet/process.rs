//! Starts `worker.rb` with Puppet's own Ruby, and talks to its processes.

use std::fs::File;
use std::io::{self, BufRead as _, IoSlice};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd as _, OwnedFd};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use rustix::net::{SendAncillaryBuffer, SendAncillaryMessage, SendFlags, sendmsg};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::process::{Child, Command};

use super::catalog::{Problem, Setup};
use quorate_machine::process::environment;

/// The socket of a process that takes requests. The process ends when the value is dropped.
pub(super) struct Parent(UnixStream);

impl Parent {
    /// Gives the request to a new fork. Returns its answer and its socket. An error means that a
    /// process has died. To drop the future cancels the work.
    pub(super) async fn ask<T: DeserializeOwned>(
        &self,
        request: &Value,
    ) -> io::Result<(Result<T, Problem>, Parent)> {
        Parent(self.fork()?).ask_itself(request).await
    }

    /// Like [`Parent::ask`], but this process does the work itself.
    pub(super) async fn ask_itself<T: DeserializeOwned>(
        self,
        request: &Value,
    ) -> io::Result<(Result<T, Problem>, Parent)> {
        let mut own = tokio::net::UnixStream::from_std(self.0)?;
        own.write_all(format!("{request}\n").as_bytes()).await?;
        let mut line = String::new();
        BufReader::new(&mut own).read_line(&mut line).await?;
        let answer = match serde_json::from_str(&line) {
            Err(why) if why.is_eof() => return Err(why.into()),
            // The text of the error could quote a value.
            read => read.unwrap_or(Err(Problem::new("Puppet's answer has an unknown form"))),
        };
        Ok((answer, Parent(own.into_std()?)))
    }

    /// For a socket that [`Parent::ask`] has returned. Its process sends nothing more.
    pub(super) fn is_alive(&self) -> bool {
        io::Read::read(&mut &self.0, &mut [0])
            .is_err_and(|why| why.kind() == io::ErrorKind::WouldBlock)
    }

    fn fork(&self) -> io::Result<UnixStream> {
        let (own, other) = UnixStream::pair()?;
        let sent = [other.as_fd()];
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
        let mut message = SendAncillaryBuffer::new(&mut space);
        message.push(SendAncillaryMessage::ScmRights(&sent));
        sendmsg(&self.0, &[IoSlice::new(&[0])], &mut message, SendFlags::NOSIGNAL)?;
        own.set_nonblocking(true).map(|()| own)
    }
}

/// The process that has loaded Puppet and the facts.
pub(super) struct Base {
    pub(super) setup: Setup,
    pub(super) socket: Parent,
    /// A fact can hang, and the process then ignores its socket.
    _child: Child,
}

impl Base {
    pub(super) fn start(setup: &Setup) -> Result<Base, Problem> {
        let missing = "cannot find Puppet 8; install puppet-agent, or pass --puppet";
        let ruby = ruby(setup.installation.program.as_deref()).ok_or(Problem::new(missing))?;
        let failed = |why| Problem::new(format!("cannot start {}: {why}", ruby.display()));
        let (own, other) = UnixStream::pair().map_err(failed)?;
        let mut command = Command::new(&ruby);
        environment::apply(&mut command);
        command.args(["-EUTF-8", "-e", "eval(ENV.delete('QUORATE_WORKER'), binding, 'worker.rb')"]);
        command.env("QUORATE_WORKER", include_str!("worker.rb"));
        command.env("QUORATE_SETUP", json!(setup).to_string());
        if !std::env::var("LANG").is_ok_and(|name| name.to_lowercase().contains("utf")) {
            command.env("LANG", "C.UTF-8");
        }
        command.stdin(OwnedFd::from(other)).stdout(Stdio::null()).stderr(Stdio::null());
        let child = command.process_group(0).kill_on_drop(true).spawn().map_err(failed)?;
        Ok(Base { setup: setup.clone(), socket: Parent(own), _child: child })
    }
}

/// The Ruby in the first line of `puppet`. Puppet's own packages have a wrapper beside their Ruby.
fn ruby(given: Option<&Path>) -> Option<PathBuf> {
    let name = given.unwrap_or("puppet".as_ref());
    let packaged = Path::new("/opt/puppetlabs/bin").join(name);
    let program = which::which(name).or_else(|_| which::which(packaged)).ok()?;
    let program = program.canonicalize().ok()?;
    let line = io::BufReader::new(File::open(&program).ok()?).lines().next()?.ok()?;
    let named = line.trim_start_matches("#!").split_whitespace().find(|word| word.contains("ruby"));
    named.map(PathBuf::from).or(Some(program.with_file_name("ruby")).filter(|path| path.exists()))
}
