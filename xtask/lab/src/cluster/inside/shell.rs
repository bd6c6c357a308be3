//! `cluster shell`: opens a node's shell on this terminal. All keys go to the node, including
//! Ctrl-C.

use std::io::{IsTerminal, Read, Write};
use std::process::ExitCode;

use futures_util::StreamExt;
use nix::sys::termios::{self, SetArg, Termios};
use tokio::io::AsyncWriteExt;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;

use crate::cluster::find;
use crate::cluster::plan::names;
use crate::engine::{Engine, ExecRequest, Terminal};
use crate::paths::Exit;

/// Maximum number of input chunks that wait to be sent to the node. While the queue is full, the
/// command does not read from the terminal.
const TYPED: usize = 64;

/// A guard that keeps the terminal in raw mode. Dropping the guard restores the previous mode.
struct Raw {
    before: Termios,
}

impl Raw {
    fn new() -> anyhow::Result<Raw> {
        let before = termios::tcgetattr(std::io::stdin())?;
        let mut raw = before.clone();
        termios::cfmakeraw(&mut raw);
        termios::tcsetattr(std::io::stdin(), SetArg::TCSANOW, &raw)?;
        Ok(Raw { before })
    }
}

impl Drop for Raw {
    fn drop(&mut self) {
        if let Err(error) = termios::tcsetattr(std::io::stdin(), SetArg::TCSANOW, &self.before) {
            eprintln!("cannot restore the terminal settings: {error}; run `reset` to fix them");
        }
    }
}

/// `cluster shell`: opens a shell in a node. Returns the exit code of the shell.
///
/// # Errors
/// Fails without a terminal, or if the node is missing or not running. Also returns any error from
/// the engine.
pub(crate) async fn shell(
    engine: &Engine,
    cluster: &str,
    node: &str,
    command: &[String],
) -> anyhow::Result<ExitCode> {
    let nodes = find::nodes(engine, cluster, &[node.to_owned()]).await?;
    let [(host, container)] = nodes.as_slice() else {
        return Err(Exit::error(Exit::USAGE, "name exactly one node for a shell"));
    };
    if !std::io::stdin().is_terminal() || !std::io::stdout().is_terminal() {
        let text = format!(
            "a shell needs a terminal. Without one: cargo xtask cluster{} exec {host} -- CMD",
            names::flag(cluster)
        );
        return Err(Exit::error(Exit::USAGE, text));
    }
    let shell = || match engine.is_local() {
        true => vec!["/bin/sh".to_owned()],
        // Start in the home folder. The commands in the project's book also run there.
        false => ["/bin/sh", "-c", "cd; exec /bin/sh"].map(str::to_owned).to_vec(),
    };
    let request = ExecRequest {
        argv: if command.is_empty() { shell() } else { command.to_vec() },
        env: vec![
            format!("TERM={}", std::env::var("TERM").unwrap_or_else(|_| "xterm".to_owned())),
            format!("PS1={host}:\\w# "),
        ],
    };
    if let Some(done) = engine.interact(&container.id, &request).await {
        return Ok(ExitCode::from(u8::try_from(done?).unwrap_or(Exit::FAILED)));
    }
    let terminal = engine.terminal(&container.id, request).await?;
    let exec = terminal.exec.clone();
    let raw = Raw::new()?;
    let talked = talk(engine, terminal).await;
    drop(raw);
    talked?;
    let code = engine.ended_terminal(&exec).await?;
    Ok(ExitCode::from(u8::try_from(code).unwrap_or(Exit::FAILED)))
}

/// Transfers input and output until the command ends.
async fn talk(engine: &Engine, mut terminal: Terminal) -> anyhow::Result<()> {
    let mut typed = keyboard();
    let mut resized = signal(SignalKind::window_change())?;
    resize(engine, &terminal.exec).await;
    loop {
        tokio::select! {
            piece = terminal.shown.next() => {
                let Some(piece) = piece else { return Ok(()) };
                let mut screen = std::io::stdout();
                screen.write_all(&piece?)?;
                screen.flush()?;
            }
            Some(piece) = typed.recv() => {
                // Ignore write errors: a shell that has just ended accepts no input. The loop ends
                // when the shell's output closes.
                if terminal.typed.write_all(&piece).await.is_ok() {
                    terminal.typed.flush().await.ok();
                }
            }
            _ = resized.recv() => resize(engine, &terminal.exec).await,
        }
    }
}

/// Sends the terminal's size. Ignores errors, because the shell is still usable with a wrong size.
async fn resize(engine: &Engine, exec: &str) {
    if let Some((width, height)) = terminal_size::terminal_size() {
        engine.resize_terminal(exec, (width.0, height.0)).await.ok();
    }
}

/// Reads the input in a thread that is never joined, because reading from a terminal cannot be
/// cancelled.
fn keyboard() -> mpsc::Receiver<Vec<u8>> {
    let (sender, typed) = mpsc::channel(TYPED);
    std::thread::spawn(move || {
        let mut piece = [0; 1024];
        while let Ok(length @ 1..) = std::io::stdin().lock().read(&mut piece) {
            if sender.blocking_send(piece[..length].to_vec()).is_err() {
                return;
            }
        }
    });
    typed
}
