//! Holds the parsed graph file of a running agent, and reloads the file when it changes.
//!
//! A separate thread reads the file, so that a large file does not block the event loop.

pub(crate) mod directory;
mod parallel;
pub mod read;
pub(crate) mod site;

use std::collections::BTreeMap;
use std::sync::Arc;

use tokio::task::JoinHandle;
use tokio::time::Instant;

use self::read::{Extras, FileChange, FileRefused, ParsedFile};
use super::settings::{Input, Settings};
use quorate_base::diag::{self, Diagnostic};
use quorate_base::ident::ResourceId;
use quorate_resources::graph::Program;
use quorate_site::yaml::Edit;

/// The result of reading the graph file again.
pub(super) type Loaded = Result<FileChange, FileRefused>;

/// The state of the graph file in a running agent.
pub(super) struct GraphFile {
    input: Input,
    pub(super) extras: Extras,
    pub(super) source: Arc<ParsedFile>,
    read: PendingRead,
    /// Why the newest version of the file is rejected. The previous graph keeps running.
    pub(super) error: Option<String>,
    /// Set if the graph file failed to compile. The value is a hash of the exports at that time. An
    /// export may have caused the failure, so the agent tries the file again when the hash changes.
    pub(super) refused_with: Option<String>,
    /// The newest version of the file was rejected, and the previous version is active again.
    pub(super) is_reverted: bool,
    /// Whether the agent is reading a rejected file again, to see if it compiles now.
    retries: bool,
    /// The most recently rejected deploy. An export from another host may have caused the
    /// rejection. So the agent tries this deploy again when the exports change.
    pub(super) candidate: Option<ParsedFile>,
    /// A new site that waits until the agent knows its labels, or its live values.
    pub(super) waiting: Option<ParsedFile>,
    /// When that site stops waiting for live values.
    pub(super) waits_until: Option<Instant>,
    /// The last value of each `output` resource of a site.
    pub(super) outputs: BTreeMap<ResourceId, String>,
}

/// Tracks a read of the graph file while the read is in progress.
#[derive(Default)]
struct PendingRead {
    task: Option<JoinHandle<Loaded>>,
    /// True if the file may have changed since the read began, and must be read again.
    again: bool,
    /// Whether to retry failed resources after the read.
    revive: bool,
}

/// How the newly read graph file differs from the version that the agent runs.
pub(super) enum Change {
    /// The file is the same as the version that the agent runs, for example after a bad edit was
    /// undone.
    None,
    /// Some resources of the file have changed.
    Edit(Edit, String),
    /// The whole file was parsed again.
    Whole(ParsedFile),
}

/// The previous version of the graph file.
pub(super) enum Before {
    /// The previous version in parsed form, ready to be restored.
    Source(Arc<ParsedFile>),
    /// The text of the previous version. It must be parsed again to be restored.
    Text(String),
}

/// The next step after a read.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum AfterRead {
    /// The file may have changed meanwhile: read it again.
    ReadAgain,
    /// Retry the failed resources.
    Revive,
    /// Do nothing.
    Nothing,
}

impl PendingRead {
    /// Starts a read. If a read is already running, schedules another one after it.
    fn begin(&mut self, read: impl FnOnce() -> Loaded + Send + 'static) {
        match self.task {
            Some(_) => self.again = true,
            None => self.task = Some(tokio::task::spawn_blocking(read)),
        }
    }

    /// Chooses the next step: read the file again, retry failed resources, or do nothing. Call this
    /// after handling the result of a read.
    fn ended(&mut self) -> AfterRead {
        if std::mem::take(&mut self.again) {
            return AfterRead::ReadAgain;
        }
        match std::mem::take(&mut self.revive) {
            true => AfterRead::Revive,
            false => AfterRead::Nothing,
        }
    }

    /// Waits for the result of the running read. If no read is running, waits for ever.
    async fn next(&mut self) -> Loaded {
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
    pub(super) fn new(settings: &Settings, source: ParsedFile, extras: Extras) -> Self {
        GraphFile {
            input: settings.input.clone(),
            extras,
            source: Arc::new(source),
            read: PendingRead::default(),
            error: None,
            refused_with: None,
            is_reverted: false,
            retries: false,
            candidate: None,
            waiting: None,
            waits_until: None,
            outputs: BTreeMap::new(),
        }
    }

    /// The parsed contents of the graph file that the agent runs.
    pub(super) fn program(&self) -> &Arc<Program> {
        &self.source.program
    }

    /// The running version, and the one that waits.
    pub(super) fn versions(&self) -> impl Iterator<Item = &ParsedFile> {
        [&*self.source].into_iter().chain(&self.waiting)
    }

    /// The names of the queries that either version has no answer for.
    pub(super) fn awaited(&self) -> impl Iterator<Item = &String> {
        self.versions().flat_map(ParsedFile::awaited)
    }

    /// Waits until the file has been read, and returns the result. If no read is running, waits for
    /// ever.
    pub(super) async fn next(&mut self) -> Loaded {
        self.read.next().await
    }

    /// Starts to read the file again. Call this when the file may have changed.
    pub(super) fn read_again(&mut self) {
        let (Input::Yaml(path) | Input::Mcl(path)) = &self.input else {
            if let Some(candidate) = self.candidate.clone() {
                self.read.begin(move || Ok(FileChange::Whole(candidate, String::new())));
            }
            return;
        };
        if read::is_stream(path) {
            return;
        }
        let (path, before) = (path.clone(), Arc::clone(&self.source));
        let extras = self.extras.clone();
        let load = if matches!(self.input, Input::Mcl(_)) {
            read::load_mcl_again
        } else {
            read::load_again
        };
        self.read.begin(move || load(&path, &extras, &before));
    }

    /// Schedules a retry of the failed resources. The retry starts after the agent has finished
    /// reading the graph file. SIGHUP needs this order: first reload the file, then retry.
    ///
    /// Returns false if no read is in progress. In that case, the caller must start the retry
    /// itself.
    pub(super) fn revives_after_read(&mut self) -> bool {
        self.read.revive = self.read.task.is_some();
        self.read.revive
    }

    /// Returns what the caller must do next. Call this after handling the result of a read.
    pub(super) fn read_ended(&mut self) -> AfterRead {
        self.read.ended()
    }

    /// Whether the last read of the file was a retry. A retry is logged only if it succeeds.
    pub(super) fn take_retry(&mut self) -> bool {
        std::mem::take(&mut self.retries)
    }

    /// Switches to the newly read version of the graph file, and returns the previous version.
    pub(super) fn apply(&mut self, change: Change) -> Option<Before> {
        (self.refused_with, self.is_reverted) = (None, false);
        match change {
            Change::None => None,
            Change::Whole(mut new) => {
                new.puppet.clone_from(&self.source.puppet);
                if let Some((new, old)) = new.site.as_ref().zip(self.source.site.as_ref()) {
                    new.inherit(old);
                }
                Some(Before::Source(std::mem::replace(&mut self.source, Arc::new(new))))
            }
            Change::Edit(edit, text) => {
                let before = self.source.text.clone();
                Arc::make_mut(&mut self.source).apply(edit, text);
                Some(Before::Text(before))
            }
        }
    }

    /// Restores the previous version of the graph file after the new version was rejected. Returns
    /// false if no previous version can be restored.
    pub(super) fn revert(&mut self, before: Option<Before>) -> bool {
        let source = match (before, &self.input) {
            (Some(Before::Source(source)), _) => Some(source),
            (Some(Before::Text(text)), Input::Yaml(path)) => {
                read::of_text(path, text).map(Arc::new)
            }
            _ => None,
        };
        let Some(source) = source else { return false };
        (self.source, self.is_reverted) = (source, true);
        true
    }

    /// Records that the graph does not compile. Logs the reason if it differs from the previous
    /// reason. `exports` is the digest of the current exports.
    pub(super) fn refuse(&mut self, findings: &[Diagnostic], exports: String) {
        let (why, report) = match self.source.site.as_ref().map(|site| site.describe(findings)) {
            Some((summary, report)) => (Some(summary), report),
            None => (
                findings.first().map(|one| one.message.clone()),
                diag::render_for_log("graph", &self.source.text, findings),
            ),
        };
        if self.error != why {
            warn_each(&report);
        }
        self.error = why;
        self.refused_with = Some(exports);
    }

    /// Records that the file cannot be read or parsed. Logs the reason if it differs from the
    /// previous reason.
    pub(super) fn refuse_text(&mut self, refused: FileRefused) {
        self.retries = false;
        if self.error.as_ref() != Some(&refused.summary) {
            warn_each(&refused.report);
            tracing::error!(
                "the reload failed, so the previous graph keeps running. Cause: {}",
                refused.summary
            );
        }
        self.error = Some(refused.summary);
    }

    /// Tries a rejected graph file again if the exports have changed. An export may have caused the
    /// rejection. The parameter `exports` is the digest of the current exports.
    pub(super) fn retry_with(&mut self, exports: &str) {
        let news = self.refused_with.as_ref().is_some_and(|with| with != exports);
        if self.is_reverted && news {
            self.refused_with = Some(exports.to_owned());
            self.retry();
        }
    }

    /// Reads the graph file again if its newest version failed to compile.
    pub(super) fn retry(&mut self) {
        if self.is_reverted {
            self.retries = true;
            self.read_again();
        }
    }

    /// Forgets a rejected deploy. If a retry of that deploy is in progress, the retry's result is
    /// discarded.
    pub(super) fn forget_rejected(&mut self) {
        (self.candidate, self.waiting, self.refused_with) = (None, None, None);
        (self.is_reverted, self.retries) = (false, false);
        self.read = PendingRead::default();
    }

    /// Logs that the file was changed.
    pub(super) fn log_change(&self) {
        if let Input::Yaml(path) | Input::Mcl(path) = &self.input {
            tracing::info!("{} changed, loading graph `{}`", path.display(), self.program().name);
        }
    }
}

/// Logs a report of several lines.
pub(super) fn warn_each(report: &str) {
    for line in report.lines().filter(|line| !line.trim().is_empty()) {
        // Strip the `error: ` or `warning: ` prefix, because the logger already prints the level.
        match line.strip_prefix("error: ") {
            Some(text) => tracing::error!("{text}"),
            None => tracing::warn!("{}", line.strip_prefix("warning: ").unwrap_or(line)),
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
        assert_eq!(read.ended(), AfterRead::ReadAgain);
        read.begin(|| Ok(FileChange::Same));
        assert!(matches!(read.next().await, Ok(FileChange::Same)));
        assert_eq!(read.ended(), AfterRead::Revive, "it waited for the newest text");
        assert_eq!(read.ended(), AfterRead::Nothing);
    }

    #[tokio::test]
    async fn failed_read_is_rejected_and_another_one_can_start() {
        let mut read = PendingRead::default();
        read.begin(|| panic!("a mistake in the reader"));
        let Err(FileRefused { summary, .. }) = read.next().await else { panic!("it was read") };
        assert!(summary.starts_with("reading the graph file failed"), "{summary}");
        assert_eq!(read.ended(), AfterRead::Nothing);
        read.begin(|| Ok(FileChange::Same));
        assert!(matches!(read.next().await, Ok(FileChange::Same)));
    }
}
