//! Answers `os.system` with the newest line of a command. The command starts once.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use nix::sys::signal::Signal;
use tokio::io::{AsyncRead, AsyncReadExt as _};
use tokio::time::sleep;

use super::{ANSWER_BYTES_MAX, Slot, text, too_large};
use quorate_machine::process::{Line, Running};
use quorate_site::mcl::Answer;

/// How much output is read at once, and the pause after it. A command that prints without end then
/// blocks, and costs the agent little.
const BUFFER: usize = 64 << 10;
const PAUSE: Duration = Duration::from_millis(5);
/// How long output can follow the end of the command. A child may never close the pipe.
const DRAIN: Duration = Duration::from_millis(250);

pub(super) async fn follow(slot: &Slot, command: &str) -> Option<()> {
    let line = Line::shell("/bin/sh", command);
    let started = slot.wait(Running::start(&line)).await?;
    let mut running = started.map_err(|why| slot.put(Answer::Failed(why))).ok()?;
    let (stdout, mut stderr) = running.stdout.take().zip(running.stderr.take())?;
    let has_line = AtomicBool::new(false);
    let put = |answer| {
        has_line.store(true, Ordering::Relaxed);
        slot.put(answer);
    };
    let end = async {
        let end =
            running.wait().await.map_or_else(|why| why.to_string(), |status| status.to_string());
        sleep(DRAIN).await;
        if !has_line.load(Ordering::Relaxed) {
            slot.put(Answer::Failed(format!("the command ended without a line ({end})")));
        }
    };
    let errors = async { tokio::io::copy(&mut stderr, &mut tokio::io::sink()).await };
    let whole = async { tokio::join!(biased; lines(stdout, put), errors, end) };
    if slot.wait(whole).await.is_none() {
        running.stop(Signal::SIGTERM).await;
    }
    None
}

/// The last line needs no line break.
async fn lines(mut output: impl AsyncRead + Unpin, put: impl Fn(Answer)) {
    let mut buffer = vec![0; BUFFER];
    let mut open = Vec::new();

    while let Ok(read @ 1..) = output.read(&mut buffer).await {
        open.extend_from_slice(&buffer[..read]);
        let mut parts = open.rsplit(|byte| *byte == b'\n');
        if let (Some(rest), Some(line)) = (parts.next(), parts.next()) {
            put(text(line.trim_suffix(b"\r")));

            open = rest.to_vec();
        }
        if open.len() > ANSWER_BYTES_MAX {
            put(too_large());
            open.truncate(ANSWER_BYTES_MAX + 2);
        }
        sleep(PAUSE).await;
    }
    if !open.is_empty() {
        put(text(&open));
    }
}
