//! `cluster status --watch`: shows the status on the whole terminal until the user presses `q` or
//! Ctrl-C. The terminal is restored even after an error, a signal or a panic.

mod draw;

use std::process::ExitCode;
use std::time::{Duration, SystemTime};

use ratatui::DefaultTerminal;
use ratatui::crossterm::event::{self, Event, KeyCode, KeyEvent, KeyModifiers};
use tokio::sync::mpsc;

use self::draw::Panel;
use lab::engine::Engine;
use lab::paths::Exit;

/// Pause between two updates. Each update queries every node once.
const PAUSE: Duration = Duration::from_millis(800);
/// Maximum number of buffered key presses. Nobody types fast enough to fill the buffer.
const KEYS: usize = 16;

/// The terminal in full-screen mode. Dropping this value restores the previous mode.
struct Screen {
    terminal: DefaultTerminal,
}

impl Screen {
    fn new() -> std::io::Result<Screen> {
        Ok(Screen { terminal: ratatui::try_init()? })
    }
}

impl Drop for Screen {
    fn drop(&mut self) {
        ratatui::restore();
    }
}

/// Shows the status until the user quits. The exit code tells whether the cluster was healthy at
/// the last update. `plain` disables colours.
///
/// # Errors
/// Fails if the cluster does not exist when the command starts, or if the terminal cannot be used.
pub(crate) async fn watch(engine: &Engine, cluster: &str, plain: bool) -> anyhow::Result<ExitCode> {
    if plain {
        ratatui::crossterm::style::force_color_output(false);
    }
    let mut panel = Panel { view: None, trouble: None, faults: Vec::new(), at: String::new() };
    refresh(engine, cluster, &mut panel).await?;
    let mut screen = Screen::new()?;
    let mut keys = keyboard();
    let mut next = Box::pin(tokio::time::sleep(PAUSE));
    loop {
        screen.terminal.draw(|frame| draw::draw(frame, cluster, &panel))?;
        tokio::select! {
            event = keys.recv() => match event {
                Some(Event::Key(key)) if ends(key) => break,
                // The terminal has been closed.
                None => break,
                Some(_) => {}
            },
            () = &mut next => {
                // If the cluster is removed while it is watched, show the error and keep watching.
                if let Err(failure) = refresh(engine, cluster, &mut panel).await {
                    panel.view = None;
                    panel.trouble = Some(format!("{failure:#}"));
                }
                next = Box::pin(tokio::time::sleep(PAUSE));
            }
        }
    }
    drop(screen);
    let healthy = panel.view.is_some_and(|view| view.healthy());
    Ok(ExitCode::from(if healthy { 0 } else { Exit::FAILED }))
}

async fn refresh(engine: &Engine, cluster: &str, panel: &mut Panel) -> anyhow::Result<()> {
    let (view, faults) = lab::cluster::look(engine, cluster).await?;
    panel.faults = faults;
    panel.view = Some(view);
    panel.trouble = None;
    let now = humantime::format_rfc3339_seconds(SystemTime::now()).to_string();
    panel.at = now.get(11..19).unwrap_or_default().to_owned() + " UTC";
    Ok(())
}

fn ends(key: KeyEvent) -> bool {
    let control = key.modifiers.contains(KeyModifiers::CONTROL);
    match key.code {
        KeyCode::Char('q') | KeyCode::Esc => true,
        KeyCode::Char('c') => control,
        _ => false,
    }
}

/// Reads key presses and terminal resize events in a thread. The thread is never joined, because
/// reading from a terminal cannot be cancelled.
fn keyboard() -> mpsc::Receiver<Event> {
    let (sender, keys) = mpsc::channel(KEYS);
    std::thread::spawn(move || {
        while let Ok(event) = event::read() {
            if sender.blocking_send(event).is_err() {
                return;
            }
        }
    });
    keys
}
