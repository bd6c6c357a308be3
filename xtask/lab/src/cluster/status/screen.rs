//! `cluster status --watch` on a terminal: redraws the status until the user presses `q` or Ctrl-C.

use std::io::Write as _;
use std::process::ExitCode;

use super::{list, look};
use crate::cluster::find;
use crate::cluster::terminal::{Raw, keyboard};
use crate::engine::Engine;
use crate::paths::Exit;

/// Switches to the alternate screen, and hides the cursor.
const ENTER: &str = "\x1b[?1049h\x1b[?25l";
const LEAVE: &str = "\x1b[?25h\x1b[?1049l";
const CTRL_C: u8 = 3;
const ESCAPE: u8 = 27;

/// The whole terminal. Dropping this value restores it, also after an error or a signal.
struct Screen {
    _raw: Raw,
}

impl Screen {
    fn enter() -> anyhow::Result<Screen> {
        let screen = Screen { _raw: Raw::new()? };
        write(ENTER)?;
        Ok(screen)
    }
}

impl Drop for Screen {
    fn drop(&mut self) {
        drop(write(LEAVE));
    }
}

fn write(text: &str) -> std::io::Result<()> {
    std::io::stdout().write_all(text.as_bytes())?;
    std::io::stdout().flush()
}

/// Shows the status until the user quits. The exit code tells whether the cluster was healthy at
/// the last update.
///
/// # Errors
/// Fails if the cluster does not exist when the command starts, or if the terminal cannot be used.
pub(crate) async fn watch(engine: &Engine, cluster: &str) -> anyhow::Result<ExitCode> {
    let read = async || {
        let ours = find::cluster(engine, cluster).await?;
        let view = look::view(engine, cluster, &ours).await.with_lost_nodes(&ours);
        anyhow::Ok((list::human(&view), view.healthy()))
    };
    let (mut text, mut is_healthy) = read().await?;
    let _screen = Screen::enter()?;
    let mut quit = std::pin::pin!(quit());
    loop {
        let size = terminal_size::terminal_size();
        let (width, height) = size.map_or((80, 24), |(width, height)| (width.0, height.0));
        write(&frame(&text, width.into(), height.into()))?;
        let next = async {
            tokio::time::sleep(list::WATCH).await;
            // A removed cluster may come back, so show the error and keep watching.
            read().await.unwrap_or_else(|failure| (format!("{failure:#}"), false))
        };
        tokio::select! {
            () = &mut quit => return Ok(ExitCode::from(if is_healthy { 0 } else { Exit::FAILED })),
            update = next => (text, is_healthy) = update,
        }
    }
}

/// Waits until the user quits, or the terminal closes.
async fn quit() {
    let mut keyboard = keyboard();
    let ends = |keys: &[u8]| keys == [ESCAPE] || keys.contains(&b'q') || keys.contains(&CTRL_C);
    while keyboard.recv().await.is_some_and(|keys| !ends(&keys)) {}
}

/// The output that replaces the screen with as much of `text` as fits.
fn frame(text: &str, width: usize, height: usize) -> String {
    let shown = text.lines().take(height.saturating_sub(2));
    let lines = shown.chain(["", "press q or Ctrl-C to exit"]).map(|line| {
        let printable = line.chars().filter(|letter| !letter.is_control());
        printable.take(width.saturating_sub(1)).collect::<String>()
    });
    format!("\x1b[H{}\x1b[J", lines.collect::<Vec<_>>().join("\x1b[K\r\n"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frame_fits_the_screen_and_drops_control_characters() {
        let expected = "\x1b[Hh1 [2Jl\x1b[K\r\n\x1b[K\r\npress q\x1b[J";
        assert_eq!(frame("h1 \x1b[2Jleader\nh2 healthy", 8, 3), expected);
    }
}
