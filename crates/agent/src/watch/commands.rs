//! Runs the commands of `watchcmd`. Reports an event whenever a command prints a line or exits with
//! code 0.
//!
//! Each command has one task, which restarts the command when it ends. If the command exits soon
//! after its start, the pause before the next start grows. A failure is reported in the `error`
//! field of a [`WatchEvent`]. The failure alone does not trigger a run of the resource.
//!
//! Lines that arrive within [`REPORT_PAUSE`] are merged into one event. Until the agent's loop
//! receives that event, later lines are merged into it too.
//!
//! A source of a kind (`Watch::Source`) gets such a task too.

use std::collections::{BTreeMap, HashMap};
use std::future::pending;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use nix::sys::signal::Signal;
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::{Duration, Instant, sleep, sleep_until, timeout};
use tokio_util::sync::CancellationToken;

use super::WatchEvent;
use quorate_base::task;
use quorate_machine::process::{Ended, Line, Running, Tail};
use quorate_machine::source::{Reporter, Source};

/// While a command keeps printing lines, its task waits at least this long between two events.
const REPORT_PAUSE: Duration = Duration::from_millis(100);

/// The shortest pause before a command is restarted. The pause doubles each time the command ends
/// quickly. A successful run of at least 1 s resets the pause to this value. So does a failed run
/// of at least 60 s.
const PAUSE_MIN: Duration = Duration::from_secs(1);

/// The longest pause before a command is restarted.
const PAUSE_MAX: Duration = Duration::from_secs(60);

/// The minimum time that a restarted command must run before its last error is cleared.
///
/// The command must also run for at least as long as the pause before its restart. For example,
/// after a pause of 4 s, the error is cleared once the command has run for 4 s. If the command
/// fails again after 3 s, the error stays. So the error remains visible while the command keeps
/// failing.
///
/// A command that prints a line clears its error sooner.
const SETTLED: Duration = Duration::from_secs(1);

/// How long to keep reading output after the command has ended. The time is limited, because a
/// background process may keep the pipes open.
const DRAIN_LIMIT: Duration = Duration::from_millis(250);

/// How many bytes are read at a time.
const BUFFER: usize = 8 << 10;

/// Runs the `watchcmd` commands of all resources.
pub(crate) struct Commands {
    queue: Arc<PendingEvents>,
    tasks: JoinSet<()>,
    tokens: HashMap<u64, CancellationToken>,
}

impl Commands {
    /// Creates an empty set of commands, and the receiver for their events.
    pub(crate) fn new() -> (Self, CommandEvents) {
        let queue = Arc::new(PendingEvents::default());
        let commands =
            Commands { queue: queue.clone(), tasks: JoinSet::new(), tokens: HashMap::new() };
        (commands, CommandEvents { queue })
    }

    /// Starts the command `line`, and restarts it whenever it ends. Its events carry the watch ID
    /// `id`. The first [`WatchEvent`] reports whether the command has started. A command that does
    /// not start is tried again later.
    pub(crate) fn add(&mut self, id: u64, line: Line) {
        while self.tasks.try_join_next().is_some() {}
        let cancel = CancellationToken::new();
        self.tokens.insert(id, cancel.clone());
        let queue = self.queue.clone();
        let mut watcher =
            Watcher { id, line, queue, has_reported: false, error: None, scan: Scan::default() };
        task::spawn_in(&mut self.tasks, async move {
            watcher.run(&cancel).await;
        });
    }

    /// Follows a source of events until it is removed. Its events carry the watch ID `id`.
    pub(crate) fn add_source(&mut self, id: u64, source: Arc<dyn Source>) {
        while self.tasks.try_join_next().is_some() {}
        let cancel = CancellationToken::new();
        self.tokens.insert(id, cancel.clone());
        let reporter = SourceReporter { id, queue: self.queue.clone() };
        task::spawn_in(&mut self.tasks, async move {
            cancel.run_until_cancelled(source.follow(&reporter)).await;
        });
    }

    /// Stops the command that was added under `id`. Its earlier output may still be reported.
    pub(crate) fn remove(&mut self, id: u64) {
        self.tokens.remove(&id).inspect(CancellationToken::cancel);
    }

    /// Stops all commands. If `at_once` is true, they get SIGKILL immediately. Otherwise they get
    /// SIGTERM first.
    pub(crate) async fn stop(&mut self, at_once: bool) {
        if at_once {
            self.tasks.shutdown().await;
        }
        self.tokens.drain().for_each(|(_, token)| token.cancel());
        while self.tasks.join_next().await.is_some() {}
    }
}

/// Events that the agent's loop has not received yet, at most one for each command.
#[derive(Debug, Default)]
struct PendingEvents {
    events: Mutex<BTreeMap<u64, WatchEvent>>,
    added: Notify,
}

impl PendingEvents {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, WatchEvent>> {
        self.events.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn post(&self, event: WatchEvent) {
        let mut events = self.lock();
        let before = events.get(&event.id).is_some_and(|before| before.happened);
        let happened = event.happened || before;
        events.insert(event.id, WatchEvent { happened, ..event });
        self.added.notify_one();
    }
}

/// Receives the events of watched commands.
#[derive(Debug)]
pub(crate) struct CommandEvents {
    queue: Arc<PendingEvents>,
}

impl CommandEvents {
    /// Waits for the next event.
    pub(crate) async fn recv(&mut self) -> WatchEvent {
        loop {
            if let Some((_, event)) = self.queue.lock().pop_first() {
                return event;
            }
            self.queue.added.notified().await;
        }
    }
}

/// Turns the reports of one source into events.
struct SourceReporter {
    id: u64,
    queue: Arc<PendingEvents>,
}

impl SourceReporter {
    fn post(&self, happened: bool, error: Option<String>) {
        let error = error.map(Into::into);
        self.queue.post(WatchEvent { id: self.id, happened, error, unclosed: false });
    }
}

impl Reporter for SourceReporter {
    fn watching(&self) {
        self.post(false, None);
    }

    fn changed(&self) {
        self.post(true, None);
    }

    fn failed(&self, why: String) {
        self.post(false, Some(why));
    }
}

/// Keeps one command running.
struct Watcher {
    id: u64,
    line: Line,
    queue: Arc<PendingEvents>,
    /// Whether the command's start, or its failure to start, has been reported.
    has_reported: bool,
    /// The last reported error; `None` once the command has recovered.
    error: Option<String>,
    scan: Scan,
}

/// How the command ended.
enum End {
    /// The command exited with code 0.
    Clean,
    /// The command exited with an error code, was killed, or did not start.
    Failed(String),
}

impl Watcher {
    /// Runs the command repeatedly. Returns `None` when `cancel` is triggered.
    async fn run(&mut self, cancel: &CancellationToken) -> Option<()> {
        let mut pause = Duration::ZERO;
        loop {
            let begin = Instant::now();
            // Allow cancellation here. `Running::start` looks up the command's user, and that
            // lookup can be slow, for example over the network.
            let started = cancel.run_until_cancelled(Running::start(&self.line)).await?;
            let (end, lived, printed) = match started {
                Ok(running) => {
                    if !self.has_reported {
                        self.report(false, None);
                    }
                    let (end, printed) = self.follow(running, pause, cancel).await?;
                    (end, begin.elapsed(), printed)
                }
                Err(why) => (End::Failed(why), Duration::ZERO, false),
            };
            let clean = matches!(end, End::Clean);
            match end {
                End::Clean => self.report(true, None),
                End::Failed(why) => {
                    let error = Some(format!("watchcmd: {why}"));
                    if printed || error != self.error {
                        self.report(printed, error);
                    }
                }
            }
            pause = pause_after(pause, lived, clean);
            cancel.run_until_cancelled(sleep(pause)).await?;
        }
    }

    /// Sends an event to the agent's loop. `error` is set if the command has failed. If `happened`
    /// is true, the event triggers a run of the resource that has this `watchcmd`.
    fn report(&mut self, happened: bool, error: Option<String>) {
        self.has_reported = true;
        self.error.clone_from(&error);
        let error = error.map(Into::into);
        self.queue.post(WatchEvent { id: self.id, happened, error, unclosed: false });
    }

    /// Reads the command's output and sends events for its lines, until the command ends. Returns
    /// how the command ended. The returned `bool` is true if the command printed a line after the
    /// last event was sent.
    async fn follow(
        &mut self,
        mut running: Running,
        pause: Duration,
        cancel: &CancellationToken,
    ) -> Option<(End, bool)> {
        self.scan = Scan::default();
        let mut stdout = running.stdout.take();
        let mut stderr = running.stderr.take();
        let mut tail = Tail::default();
        let (mut out, mut err) = (vec![0; BUFFER], vec![0; BUFFER]);
        let mut printed = false;
        let mut next_report = Instant::now();
        let settled = Instant::now() + SETTLED.max(pause);
        let status = loop {
            tokio::select! {
                biased;
                () = cancel.cancelled() => {
                    running.stop(Signal::SIGTERM).await;
                    return None;
                }
                () = sleep_until(next_report), if printed => {
                    self.report(true, None);
                    (printed, next_report) = (false, Instant::now() + REPORT_PAUSE);
                }
                read = read(&mut stdout, &mut out) => {
                    tail.push(&out[..read]);
                    printed |= self.scan.take(&out[..read]);
                }
                read = read(&mut stderr, &mut err) => tail.push(&err[..read]),
                () = sleep_until(settled), if self.error.is_some() && !printed => {
                    self.report(false, None);
                }
                status = running.wait() => break status,
            }
        };
        let rest = async {
            while stdout.is_some() || stderr.is_some() {
                tokio::select! {
                    read = read(&mut stdout, &mut out) => {
                        tail.push(&out[..read]);
                        printed |= self.scan.take(&out[..read]);
                    }
                    read = read(&mut stderr, &mut err) => tail.push(&err[..read]),
                }
            }
        };
        if timeout(DRAIN_LIMIT, rest).await.is_err() {
            tracing::debug!(
                "a watchcmd has exited, but one of its child processes keeps the output pipe open"
            );
        }
        let end = match status {
            Ok(status) if status.success() => End::Clean,
            Ok(status) => End::Failed(Ended::of(status, &tail).describe(&self.line)),
            Err(error) => End::Failed(format!("cannot wait for `{}`: {error}", self.line)),
        };
        Some((end, printed))
    }
}

/// Reads available output. Sets `from` to `None` at end of file. Never returns if `from` is already
/// `None`.
async fn read(from: &mut Option<impl AsyncRead + Unpin>, buffer: &mut [u8]) -> usize {
    let Some(source) = from else { return pending().await };
    match source.read(buffer).await {
        Ok(read @ 1..) => read,
        _ => {
            *from = None;
            0
        }
    }
}

/// Returns how long to wait before restarting a command. The pause depends on the previous pause,
/// on how long the command ran, and on whether it succeeded.
fn pause_after(before: Duration, lived: Duration, clean: bool) -> Duration {
    let long = if clean { PAUSE_MIN } else { PAUSE_MAX };
    if lived >= long { PAUSE_MIN } else { (before * 2).clamp(PAUSE_MIN, PAUSE_MAX) }
}

/// Detects when a command has printed a line that is not blank. The output is not stored.
#[derive(Debug, Default)]
struct Scan {
    /// Whether the current, incomplete line contains anything but white space.
    open: bool,
}

impl Scan {
    /// Takes the next chunk of output. Returns true if the chunk completes a line that is not
    /// blank.
    fn take(&mut self, bytes: &[u8]) -> bool {
        let mut found = false;
        for byte in bytes {
            match byte {
                b'\n' => found |= std::mem::take(&mut self.open),
                byte => self.open |= !byte.is_ascii_whitespace(),
            }
        }
        found
    }
}

#[cfg(test)]
mod tests;
