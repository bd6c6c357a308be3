//! `cluster shell`: opens a node's shell on this terminal. All keys go to the node, including
//! Ctrl-C.

use std::io::{IsTerminal, Write};
use std::process::ExitCode;

use futures_util::StreamExt;
use tokio::io::AsyncWriteExt;
use tokio::signal::unix::{SignalKind, signal};

use crate::cluster::find;
use crate::cluster::plan::names;
use crate::cluster::terminal::{Raw, keyboard};
use crate::engine::{Engine, ExecRequest, Terminal};
use crate::paths::Exit;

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
