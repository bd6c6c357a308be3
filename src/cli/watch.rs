//! `quorate status --watch` shows each status that the agent sends. It does not poll: the agent
//! sends a new status after each change.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{IsTerminal, Write};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::Duration;

use serde_json::Value;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, BufReader};
use tokio::signal::unix::{SignalKind, signal};

use super::listing::now_ms;
use super::outcome::{CommandResult, Completed};
use super::remote::Hosts;
use super::status::{Answer, View};
use quorate_agent::api::socket::{self, Topic};
use quorate_base::stderr::tell;
use quorate_exchange::questions::Feed;
use quorate_fleet::CommandError;
use quorate_fleet::ask::Answers;

/// The maximum number of bytes in one status. The agent sends each status as one line of JSON. The
/// limit is enough for several hundred thousand resources.
const LINE_BYTES_MAX: u64 = 64 << 20;
/// How often the SINCE and RETRY columns are redrawn on a terminal. A redraw reuses the last status
/// and does not contact the agent.
const AGE_INTERVAL: Duration = Duration::from_secs(1);
/// The assumed height of a terminal that does not report its size.
const DEFAULT_ROWS: u16 = 24;

/// Shows each new status. Returns 0 after ctrl-c, and 1 when the agent ends.
pub(super) fn run(folder: &Path, view: &View) -> CommandResult {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let followed = runtime.and_then(|runtime| runtime.block_on(follow(folder, view)));
    match followed {
        Ok(StreamEnd::Interrupted) => Ok(Completed::default()),
        Ok(StreamEnd::AgentEnded) => {
            tell("the agent has stopped\n");
            Err(CommandError::already_printed())
        }
        Ok(StreamEnd::Rejected(why)) => Err(CommandError::failed(why)),
        // If the reader closes the pipe, exit with the same code as for ctrl-c.
        Err(why) if why.kind() == std::io::ErrorKind::BrokenPipe => Ok(Completed::default()),
        Err(why) => Err(CommandError::failed(format!(
            "cannot watch the agent in {}: {why}",
            folder.display()
        ))),
    }
}

/// Shows the statuses of other hosts after each change, until ctrl-c.
pub(super) fn run_on(hosts: &Hosts, view: &View) -> CommandResult {
    let mut screen = Screen::new(view);
    let mut newest = BTreeMap::new();
    let mut shown = Answers::new();
    hosts.follow(Feed::Status, &mut |update| {
        newest.extend(update.answers);
        let mut statuses = Answers::new();
        for (host, state) in update.hosts {
            let status = state.map(|()| newest.get(&host).cloned().unwrap_or_default());
            statuses.insert(host, status);
        }
        if statuses == shown {
            return Ok(());
        }

        shown = statuses;
        // The lines of a detailed status do not name their host, so they cannot stand alone.
        if view.wide && shown.len() > 1 {
            screen.shown.clear();
        }
        screen.print(&|now_ms| view.show_hosts(&shown, now_ms))
    })
}

/// Why `quorate status --watch` stops following the agent.
enum StreamEnd {
    Interrupted,
    AgentEnded,
    Rejected(String),
}

async fn follow(folder: &Path, view: &View) -> std::io::Result<StreamEnd> {
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    let mut lines = Lines::new(ask(folder)?)?;
    let mut screen = Screen::new(view);
    let mut last = None;
    let mut ages = tokio::time::interval(AGE_INTERVAL);
    loop {
        tokio::select! {
            line = lines.next() => match line? {
                None => return Ok(StreamEnd::AgentEnded),
                Some(line) => {
                    if let Some(why) = line.get("error").and_then(Value::as_str) {
                        return Ok(StreamEnd::Rejected(why.to_owned()));
                    }
                    last = Some(Answer::new(line));
                }
            },
            _ = interrupt.recv() => return Ok(StreamEnd::Interrupted),
            _ = terminate.recv() => return Ok(StreamEnd::Interrupted),
            _ = ages.tick(), if screen.has_ages() => {}
        }
        if let Some(status) = &last {
            screen.print(&|now_ms| view.show(status, now_ms))?;
        }
    }
}

fn ask(folder: &Path) -> std::io::Result<UnixStream> {
    let mut stream = socket::connect(folder)?;
    stream.write_all(socket::question(Topic::Status, true).as_bytes())?;
    stream.set_nonblocking(true)?;
    Ok(stream)
}

/// Reads the agent's status documents, one per line. If reading is cancelled in the middle of a
/// line, the next call continues there.
struct Lines {
    reader: BufReader<tokio::net::UnixStream>,
    line: Vec<u8>,
}

impl Lines {
    fn new(stream: UnixStream) -> std::io::Result<Self> {
        let reader = BufReader::new(tokio::net::UnixStream::from_std(stream)?);
        Ok(Lines { reader, line: Vec::new() })
    }

    async fn next(&mut self) -> std::io::Result<Option<Value>> {
        let left = LINE_BYTES_MAX.saturating_sub(self.line.len() as u64);
        let mut limited = (&mut self.reader).take(left);
        if limited.read_until(b'\n', &mut self.line).await? == 0 || !self.line.ends_with(b"\n") {
            return Ok(None);
        }
        let line = std::mem::take(&mut self.line);
        serde_json::from_slice(&line).map(Some).map_err(std::io::Error::other)
    }
}

/// Prints each status. On a terminal, the whole screen is redrawn. A file or pipe gets only the new
/// lines.
struct Screen<'a> {
    view: &'a View,
    terminal: bool,
    shown: BTreeSet<String>,
}

impl<'a> Screen<'a> {
    fn new(view: &'a View) -> Self {
        let terminal = !view.json && std::io::stdout().is_terminal();
        Screen { view, terminal, shown: BTreeSet::new() }
    }

    fn has_ages(&self) -> bool {
        self.terminal && self.view.wide
    }

    /// `render` gets the time from which ages are counted.
    fn print(&mut self, render: &dyn Fn(u64) -> String) -> std::io::Result<()> {
        let text = render(now_ms());
        let out = if self.terminal {
            let rows = terminal_size::terminal_size().map_or(DEFAULT_ROWS, |(_, height)| height.0);
            redraw(&text, usize::from(rows))
        } else if self.view.json {
            text
        } else {
            // Compare the lines without their elapsed times. Otherwise, a line would be printed
            // again whenever its time changes, say from `5s` to `6s`.
            new_lines(&text, &render(0), &mut self.shown)
        };
        super::write_stdout(&out)?;
        std::io::stdout().flush()
    }
}

/// Returns the lines of `text` that the previous status did not have. A line does not count as new
/// if only an elapsed time such as `5s` has changed. So the function compares the lines of `keys`,
/// which is a copy of `text` without the elapsed times.
fn new_lines(text: &str, keys: &str, shown: &mut BTreeSet<String>) -> String {
    let squeezed = |line: &str| line.split_whitespace().collect::<Vec<_>>().join(" ");
    let keys: Vec<String> = keys.lines().map(squeezed).collect();
    let new = text.split_inclusive('\n').zip(&keys);
    let new = new.filter(|(_, key)| !key.is_empty() && !shown.contains(*key));
    let new = new.map(|(line, _)| line).collect();
    *shown = keys.into_iter().collect();
    new
}

/// Redraws the screen with this text. If the text does not fit, the last line shows how many lines
/// are missing.
fn redraw(text: &str, rows: usize) -> String {
    let lines: Vec<&str> = text.lines().collect();
    let room = rows.saturating_sub(1).max(1);
    let shown = if lines.len() > room { room - 1 } else { lines.len() };
    // Disable line wrapping, so that a long line takes only one row.
    let mut out = String::from("\x1b[?7l\x1b[H");
    for line in &lines[..shown] {
        out.push_str(line);
        out.push_str("\x1b[K\r\n");
    }
    if lines.len() > shown {
        out.push_str(&format!("... {} more lines\x1b[K\r\n", lines.len() - shown));
    }
    out.push_str("\x1b[J\x1b[?7h");
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn screen_counts_lines_that_do_not_fit() {
        assert!(redraw("a\nb\n", 24).contains("\x1b[Ha\x1b[K\r\nb\x1b[K\r\n\x1b[J"));
        let cut = redraw("a\nb\nc\nd\ne\n", 4);
        assert_eq!(cut.matches("\r\n").count(), 3);
        assert!(cut.contains("... 3 more lines"), "{cut:?}");
    }

    #[test]
    fn unchanged_lines_are_printed_only_once() {
        let mut shown = BTreeSet::new();
        assert_eq!(new_lines("a 1s\n\nb\n", "a 0s\n\nb\n", &mut shown), "a 1s\nb\n");
        assert_eq!(new_lines("a 7s\nc  x\n", "a  0s\nc x\n", &mut shown), "c  x\n");
        assert_eq!(new_lines("a 9s\nb\n", "a 0s\nb\n", &mut shown), "b\n", "it is back");
    }
}
