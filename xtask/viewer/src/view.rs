//! `cargo xtask cluster view`: shows a cluster in the browser.
//!
//! Each of its buttons runs a command of the toolkit.

use std::process::{ExitCode, Stdio};

use lab::cluster::{VIEWED, ViewRequest};
use lab::interrupt::Stop;
use lab::paths::{self, Exit};
use lab::project::FIRST_SITE;
use lab::view::{FILES, plain};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tokio::io::AsyncReadExt as _;
use tokio::process::{Child, Command};
use tokio::sync::mpsc;

use crate::dashboard::{Answer, Click, Dashboard, Narrator};
use crate::server::{self, Server};

/// How many of the last lines of a failed command the page shows.
const LINES_SHOWN: usize = 8;

/// Runs the command until it is interrupted.
pub async fn run(request: ViewRequest<'_>) -> anyhow::Result<ExitCode> {
    let ViewRequest { engine, cluster, port, stop, .. } = request;
    let server = Server::listen(port, request.forwarded_url, "/").await?;
    server.print_link(cluster, request.is_json);
    if request.opens {
        server.open_browser();
    }
    let (sender, clicks) = mpsc::channel(1);
    let dashboard = Dashboard::new(engine.clone(), cluster, sender);
    server.answer(server::files("", &FILES), dashboard.routes());

    stop.hold_briefly();
    let mut session = Session { request, narrator: dashboard.follow().await, running: None };
    let result = session.follow(clicks).await;
    session.narrator.end().await;
    if let Some(running) = session.running {
        running.interrupt().await;
    }
    result
}

struct Session<'a> {
    request: ViewRequest<'a>,
    narrator: Narrator,
    /// One command runs at a time.
    running: Option<Running>,
}

/// A command of the toolkit.
struct Running {
    child: Child,
    /// The output so far, if a page waits for it.
    output: Option<(tokio::net::unix::pipe::Receiver, Vec<u8>)>,
    /// Gets the message of a failure. `None` if the command starts the cluster.
    answer: Option<Answer>,
}

impl Session<'_> {
    async fn follow(&mut self, mut clicks: mpsc::Receiver<Click>) -> anyhow::Result<ExitCode> {
        let stop: &Stop = self.request.stop;
        if self.request.exists {
            self.say_how_to_end();
        } else {
            self.start(&format!("cluster up --deploy {FIRST_SITE}"), None)?;
        }
        loop {
            tokio::select! {
                biased;
                _ = stop.race(std::future::pending::<anyhow::Result<()>>()) => {
                    return Ok(ExitCode::SUCCESS);
                }
                Some(click) = clicks.recv() => self.click(click)?,
                code = end_of(&mut self.running) => match self.end(code?) {
                    Some(failure) => return Ok(failure),
                    None => continue,
                },
                () = self.narrator.advance() => {}
            }
        }
    }

    /// Before `cluster up` has ended, Ctrl-C would remove the new nodes.
    fn say_how_to_end(&self) {
        if !self.request.is_quiet {
            println!("viewing   press Ctrl-C to quit; the cluster will keep running");
        }
    }

    fn click(&mut self, click: Click) -> anyhow::Result<()> {
        match self.narrator.button(&click, self.running.is_some()) {
            Ok(button) => self.start(&button.command, Some(click.answer))?,
            Err(refusal) => drop(click.answer.send(Err(refusal))),
        }
        Ok(())
    }

    fn start(&mut self, line: &str, answer: Option<Answer>) -> anyhow::Result<()> {
        let mut command = Command::new(paths::program()?);
        command.args(line.split(' ')).current_dir(paths::root()).stdin(Stdio::null());
        let engine = self.request.engine.as_choice();
        command.envs([("QUORATE_CLUSTER", self.request.cluster), ("QUORATE_ENGINE", engine)]);
        command.env(VIEWED, "1");
        let mut output = None;
        if answer.is_some() {
            let (writer, reader) = tokio::net::unix::pipe::pipe()?;
            let writer = writer.into_blocking_fd()?;
            command.stdout(writer.try_clone()?).stderr(writer);
            output = Some((reader, Vec::new()));
        } else if self.request.is_quiet {
            command.stdout(Stdio::null());
        }
        // In a group of its own, the command gets only one signal for a Ctrl-C: ours.
        let child = command.process_group(0).spawn()?;
        self.running = Some(Running { child, output, answer });
        self.narrator.note(format!("cargo xtask {line}"));
        Ok(())
    }

    /// Returns an exit code if the cluster could not be started.
    fn end(&mut self, code: u8) -> Option<ExitCode> {
        let Running { output, answer, .. } = self.running.take()?;
        if code != 0 {
            self.narrator.note(String::new());
        }
        let Some(answer) = answer else {
            if code != 0 {
                return Some(code.into());
            }
            self.say_how_to_end();
            return None;
        };
        let bytes = output.filter(|_| code != 0).map(|(_, bytes)| bytes).unwrap_or_default();
        let mut lines = Vec::from_iter(String::from_utf8_lossy(&bytes).lines().map(plain));
        lines.drain(..lines.len().saturating_sub(LINES_SHOWN));
        lines.extend((code != 0).then(|| format!("The command failed with exit code {code}.")));
        drop(answer.send(Ok(lines.join("\n"))));
        None
    }
}

/// Waits for the exit code of the running command. Without one, it waits for ever.
async fn end_of(running: &mut Option<Running>) -> std::io::Result<u8> {
    let Some(Running { child, output, .. }) = running else { return std::future::pending().await };
    let reading = async {
        if let Some((reader, bytes)) = output {
            while reader.read_buf(bytes).await.is_ok_and(|count| count > 0) {}
        }
        std::future::pending().await
    };
    // A node that is a plain process may keep the pipe open, so its end is not awaited.
    let status = tokio::select! {
        biased;
        never = reading => never,
        status = child.wait() => status?,
    };
    Ok(status.code().and_then(|code| u8::try_from(code).ok()).unwrap_or(Exit::FAILED))
}

impl Running {
    /// Lets the command undo what it has begun.
    async fn interrupt(mut self) {
        if let Some(pid) = self.child.id().and_then(|pid| i32::try_from(pid).ok()) {
            let _ended = kill(Pid::from_raw(pid), Signal::SIGINT);
        }
        drop(self.child.wait().await);
    }
}
