//! `cluster logs`: merges the logs of several nodes by time.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::io::Write;
use std::process::ExitCode;
use std::time::Duration;

use anstream::{AutoStream, ColorChoice};
use futures_util::StreamExt;
use tokio::sync::mpsc;
use tokio::time::Instant;

use crate::cluster::find;
use crate::cluster::plan::names;
use crate::engine::{Answer, Engine, LogLine, Trouble};
use crate::paths::Exit;

/// How long `--follow` buffers a line, in case older lines arrive from other nodes.
const WINDOW: Duration = Duration::from_millis(250);
/// How often to check whether a stopped node has been started again.
const LOOK: Duration = Duration::from_millis(500);
/// Maximum number of lines that wait to be printed. When the queue is full, reading the logs
/// pauses.
const IN_FLIGHT: usize = 1024;
/// The colours of the nodes. A node has the same colour in each run.
const COLOURS: [u8; 6] = [36, 33, 35, 32, 34, 31];

/// The lines to print, and their format.
pub(crate) struct What<'a> {
    /// Print only the logs of these nodes. An empty list means all nodes.
    pub nodes: &'a [String],
    /// Continue to print new lines.
    pub follow: bool,
    /// The maximum age of the lines to print.
    pub since: Option<Duration>,
    /// Start this many lines before the end of each log.
    pub(crate) tail: Option<usize>,
    /// Print only the lines that match this regular expression.
    pub only: Option<&'a regex::Regex>,
    /// Print the container engine's time stamp before each line.
    pub(crate) utc: bool,
    /// Print no colours, even on a terminal.
    pub plain: bool,
}

/// `cluster logs`: prints the logs of the selected nodes.
pub(crate) async fn logs(
    engine: &Engine,
    cluster: &str,
    what: &What<'_>,
) -> anyhow::Result<ExitCode> {
    let nodes = find::nodes(engine, cluster, what.nodes).await?;
    let follow = what.follow;
    let tail = what.tail;
    let since =
        what.since.map_or(0, |age| crate::cluster::lock::now().saturating_sub(age.as_secs()));
    let since = i32::try_from(since).unwrap_or(i32::MAX);
    let width = nodes.iter().map(|(node, _)| node.len()).max().unwrap_or(0);
    let (sender, receiver) = mpsc::channel(IN_FLIGHT);
    let mut readers = Vec::new();
    for (node, container) in nodes {
        let (engine, sender) = (engine.clone(), sender.clone());
        readers.push(tokio::spawn(async move {
            let read = read(&engine, (&node, &container.id), (follow, since), tail, &sender).await;
            read.map_err(|failure| format!("the log of {node} is incomplete: {failure}"))
        }));
    }
    drop(sender);
    let colour = !what.plain && AutoStream::choice(&std::io::stdout()) != ColorChoice::Never;
    let window = if follow { WINDOW } else { Duration::MAX };
    let printed = merge(receiver, window, &mut |stamp, node, text| {
        if what.only.is_some_and(|only| !only.is_match(text)) {
            return Ok(());
        }
        let stamp = if what.utc { format!("{} ", whole(stamp)) } else { String::new() };
        writeln!(std::io::stdout(), "{stamp}{}", line(node, text, width, colour))
    })
    .await;
    match printed {
        // A program such as `head` has closed the output pipe. Exit successfully, as after Ctrl-C.
        Err(why) if why.kind() == std::io::ErrorKind::BrokenPipe => return Ok(ExitCode::SUCCESS),
        other => other?,
    }
    for reader in readers {
        reader.await?.map_err(|why| Exit::error(Exit::FAILED, why))?;
    }
    Ok(ExitCode::SUCCESS)
}

/// Sends a node's log lines into the channel. If `follow` is set, keeps reading across restarts of
/// the node, until the node is removed.
async fn read(
    engine: &Engine,
    (node, id): (&str, &str),
    (follow, mut since): (bool, i32),
    mut tail: Option<usize>,
    to: &mpsc::Sender<(LogLine, String)>,
) -> Answer<()> {
    let mut last = String::new();
    loop {
        // The container engine accepts `since` only in whole seconds, so a new request returns some
        // lines a second time. Skip the repeated lines.
        let known = std::mem::take(&mut last);
        let mut lines = std::pin::pin!(engine.last_logs(id, follow, since, tail));
        while let Some(line) = lines.next().await {
            let line = line?;
            last = whole(&line.stamp);
            if last > known && to.send((line, node.to_owned())).await.is_err() {
                return Ok(());
            }
        }
        last = last.max(known);
        if !last.is_empty() {
            // After a restart, all lines that follow this one are new.
            tail = None;
        }
        since = seconds(&last).unwrap_or(since);
        if !follow || !runs_again(engine, id).await? {
            return Ok(());
        }
    }
}

/// Waits until a node runs again. Returns `false` if the node was removed. A node may be a plain
/// process instead of a container. The toolkit gets no events for such a node, so this function
/// polls.
async fn runs_again(engine: &Engine, id: &str) -> Answer<bool> {
    loop {
        tokio::time::sleep(LOOK).await;
        match engine.ended(id).await {
            Ok(None) => return Ok(true),
            Ok(Some(_)) => {}
            Err(failure) if failure.trouble == Trouble::Missing => return Ok(false),
            Err(failure) => return Err(failure),
        }
    }
}

/// All log lines of a node so far.
pub(crate) async fn all(engine: &Engine, id: &str) -> Answer<Vec<LogLine>> {
    let mut lines = std::pin::pin!(engine.logs(id, false, 0));
    let mut all = Vec::new();
    while let Some(line) = lines.next().await {
        all.push(line?);
    }
    Ok(all)
}

/// Prints lines in the order of their time stamps. An older line from another node may arrive late,
/// so lines wait in a buffer for the duration `window`. When the input ends, all buffered lines are
/// printed.
async fn merge(
    mut lines: mpsc::Receiver<(LogLine, String)>,
    window: Duration,
    print: &mut impl FnMut(&str, &str, &str) -> std::io::Result<()>,
) -> std::io::Result<()> {
    let mut waiting = BinaryHeap::new();
    let mut arrived: u64 = 0;
    let mut due: Option<Instant> = None;
    loop {
        let wake = due;
        let next = async move {
            match wake {
                Some(due) => tokio::time::sleep_until(due).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            line = lines.recv() => {
                let Some((line, node)) = line else { break };
                let until = Instant::now().checked_add(window);
                due = due.or(until);
                arrived += 1;
                waiting.push(Reverse((line.stamp, arrived, node, line.text, until)));
            }
            () = next => {
                let now = Instant::now();
                while let Some(Reverse((_, _, _, _, Some(until)))) = waiting.peek() {
                    if *until > now { break }
                    let Some(Reverse((stamp, _, node, text, _))) = waiting.pop() else { break };
                    print(&stamp, &node, &text)?;
                }
                due = waiting.peek().and_then(|Reverse((_, _, _, _, until))| *until);
            }
        }
    }
    while let Some(Reverse((stamp, _, node, text, _))) = waiting.pop() {
        print(&stamp, &node, &text)?;
    }
    Ok(())
}

/// Formats a time stamp with exactly three decimals. The container engine's time stamps vary in
/// length, and would otherwise misalign the columns.
fn whole(stamp: &str) -> String {
    let (seconds, fraction) = stamp.trim_end_matches('Z').split_once('.').unwrap_or((stamp, ""));
    let fraction: String = fraction.chars().take(3).collect();
    format!("{}.{fraction:0<3}Z", seconds.trim_end_matches('Z'))
}

/// Converts a time stamp to Unix time, in whole seconds.
fn seconds(stamp: &str) -> Option<i32> {
    let time = humantime::parse_rfc3339(stamp).ok()?;
    i32::try_from(time.duration_since(std::time::UNIX_EPOCH).ok()?.as_secs()).ok()
}

fn line(node: &str, text: &str, width: usize, colour: bool) -> String {
    if !colour {
        return format!("{node:<width$} | {text}");
    }
    let number = usize::from(names::number(node).unwrap_or(1));
    format!("\u{1b}[{}m{node:<width$} |\u{1b}[0m {text}", COLOURS[(number - 1) % COLOURS.len()])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn log_lines_of_several_nodes_are_sorted_by_time() {
        let (sender, receiver) = mpsc::channel(8);
        for (stamp, node) in [("3", "h1"), ("1", "h2"), ("2", "h1"), ("2", "h3")] {
            let line = LogLine { stamp: stamp.to_owned(), text: stamp.to_owned() };
            sender.send((line, node.to_owned())).await.unwrap();
        }
        drop(sender);
        let mut seen = Vec::new();
        merge(receiver, Duration::MAX, &mut |stamp, node, text| {
            assert_eq!(stamp, text);
            seen.push(format!("{node}:{text}"));
            Ok(())
        })
        .await
        .unwrap();
        assert_eq!(seen, ["h2:1", "h1:2", "h3:2", "h1:3"]);
    }

    #[test]
    fn log_times_have_milliseconds() {
        for (given, wanted) in [
            ("2026-11-22T23:13:35.123456789Z", "2026-11-22T23:13:35.123Z"),
            ("2026-11-22T23:13:35.1Z", "2026-11-22T23:13:35.100Z"),
            ("2026-11-22T23:13:35Z", "2026-11-22T23:13:35.000Z"),
            ("", ".000Z"),
        ] {
            assert_eq!(whole(given), wanted);
        }
        assert_eq!(seconds("1970-01-01T00:01:01.999Z"), Some(61));
        assert_eq!(seconds(""), None);
    }

    #[test]
    fn node_colour_follows_its_number() {
        assert_eq!(line("h1", "x", 3, false), "h1  | x");
        assert_eq!(line("h1", "x", 2, true), line("h7", "x", 2, true).replace("h7", "h1"));
    }
}
