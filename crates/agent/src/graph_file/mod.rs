//! Reads the graph file of a running agent again when it changes.
//!
//! A separate thread reads the file, so that a large file does not block the event loop.

pub mod directory;
pub mod handover;
pub mod read;
pub mod site;

use std::sync::Arc;

use self::handover::Handover;
use self::read::{Extras, FileChange, FileRefused, ParsedFile};
use super::settings::{Input, Settings};
use quorate_base::task::{self, BlockingTask};

/// The result of reading the graph file again.
pub(super) type Loaded = Result<FileChange, FileRefused>;

/// The reader of the graph file.
pub(super) struct GraphFile {
    input: Input,
    pub(super) extras: Extras,
    pub(super) read: PendingRead,
    pub(super) handover: Option<Handover>,
}

/// Tracks a read of the graph file while the read is in progress.
#[derive(Default)]
pub(super) struct PendingRead {
    task: Option<BlockingTask<Loaded>>,
    /// True if the file may have changed since the read began, and must be read again.
    again: bool,
    /// Whether to retry failed resources after the read.
    revive: bool,
}

/// The next step after a read.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum AfterRead {
    /// The file may have changed meanwhile: read it again.
    ReadAgain,
    /// Retry the failed resources.
    RetryFailed,
    /// Do nothing.
    Nothing,
}

impl PendingRead {
    /// Starts a read. If a read is already running, schedules another one after it.
    fn begin(&mut self, read: impl FnOnce() -> Loaded + Send + 'static) {
        match self.task {
            Some(_) => self.again = true,
            None => self.task = Some(task::spawn_blocking(read)),
        }
    }

    /// Chooses the next step: read the file again, retry failed resources, or do nothing. Call this
    /// after handling the result of a read.
    pub(super) fn finish_read(&mut self) -> AfterRead {
        if std::mem::take(&mut self.again) {
            return AfterRead::ReadAgain;
        }
        match std::mem::take(&mut self.revive) {
            true => AfterRead::RetryFailed,
            false => AfterRead::Nothing,
        }
    }

    /// Waits for the result of the running read. If no read is running, waits for ever.
    pub(super) async fn next(&mut self) -> Loaded {
        let Some(task) = &mut self.task else { return std::future::pending().await };
        let done = task.await;
        self.task = None;
        done.unwrap_or_else(|failure| {
            let summary = format!("reading the graph file failed: {failure}");
            Err(FileRefused { report: format!("error: {summary}\n"), summary })
        })
    }
}

impl GraphFile {
    pub(super) fn new(settings: &Settings, extras: Extras, handover: Option<Handover>) -> Self {
        GraphFile { input: settings.input.clone(), extras, read: PendingRead::default(), handover }
    }

    /// Starts to read the file again. Call this when the file may have changed.
    pub(super) fn read_again(&mut self, active: &Arc<ParsedFile>) {
        let (Input::Yaml(path) | Input::Mcl(path)) = &self.input else {
            return;
        };
        if read::is_stream(path) {
            return;
        }
        let path = path.clone();
        let before = active.clone();
        let extras = self.extras.clone();
        let load = if matches!(self.input, Input::Mcl(_)) {
            read::load_mcl_again
        } else {
            read::load_again
        };
        self.read.begin(move || load(&path, &extras, &before));
    }

    /// Starts a running read again, because it compares the file with a replaced version.
    pub(super) fn restart_read(&mut self, active: &Arc<ParsedFile>) {
        if self.read.task.take().is_some() {
            self.read_again(active);
        }
    }

    /// Schedules a retry of the failed resources. The retry starts after the agent has finished
    /// reading the graph file. SIGHUP needs this order: first reload the file, then retry.
    ///
    /// Returns false if no read is in progress. In that case, the caller must start the retry
    /// itself.
    pub(super) fn schedule_retry_after_read(&mut self) -> bool {
        self.read.revive = self.read.task.is_some();
        self.read.revive
    }

    /// Logs that the file was changed.
    pub(super) fn log_change(&self, graph: &str) {
        if let Input::Yaml(path) | Input::Mcl(path) = &self.input {
            tracing::info!("{} changed, loading graph `{graph}`", path.display());
        }
    }
}

pub(super) fn log_failed_reload(why: &str) {
    tracing::error!("the reload failed, so the previous graph keeps running. Cause: {why}");
}

/// Logs a report of several lines.
pub(super) fn warn_each(report: &str) {
    for line in report.lines().filter(|line| !line.trim().is_empty()) {
        // Strip the `error: ` or `warning: ` prefix, because the logger already prints the level.
        match line.strip_prefix("error: ") {
            Some(text) => tracing::error!("{text}"),
            None => tracing::warn!("{}", line.trim_prefix("warning: ")),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    #[tokio::test]
    async fn edit_during_a_read_leads_to_another_read() {
        let (go, wait) = mpsc::channel();
        let mut read = PendingRead::default();
        read.begin(move || {
            wait.recv().expect("the test lets it go on");
            Ok(FileChange::Same)
        });
        read.revive = true;
        read.begin(|| unreachable!("one read at a time"));
        read.begin(|| unreachable!("one read at a time"));
        go.send(()).expect("it waits");
        assert!(matches!(read.next().await, Ok(FileChange::Same)));
        assert_eq!(read.finish_read(), AfterRead::ReadAgain);
        read.begin(|| Ok(FileChange::Same));
        assert!(matches!(read.next().await, Ok(FileChange::Same)));
        assert_eq!(read.finish_read(), AfterRead::RetryFailed, "it waited for the newest text");
        assert_eq!(read.finish_read(), AfterRead::Nothing);
    }

    #[tokio::test]
    async fn failed_read_is_rejected_and_another_one_can_start() {
        let mut read = PendingRead::default();
        read.begin(|| panic!("a mistake in the reader"));
        let Err(FileRefused { summary, .. }) = read.next().await else { panic!("it was read") };
        assert!(summary.starts_with("reading the graph file failed"), "{summary}");
        assert_eq!(read.finish_read(), AfterRead::Nothing);
        read.begin(|| Ok(FileChange::Same));
        assert!(matches!(read.next().await, Ok(FileChange::Same)));
    }
}
