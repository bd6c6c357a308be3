//! Waits for files to change. Uses inotify, because polling would take processor time from the
//! measured programs.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use lab::inotify::wait_for_events;
use nix::sys::inotify::{AddWatchFlags, InitFlags, Inotify, WatchDescriptor};

use crate::processes::agent::PATIENCE;

/// Watches a folder for changes.
pub(super) struct Watcher {
    events: Inotify,
}

impl Watcher {
    pub(super) fn new(folder: &Path) -> anyhow::Result<Watcher> {
        let events = Inotify::init(InitFlags::IN_NONBLOCK | InitFlags::IN_CLOEXEC)?;
        let kinds = AddWatchFlags::IN_CREATE
            | AddWatchFlags::IN_CLOSE_WRITE
            | AddWatchFlags::IN_MODIFY
            | AddWatchFlags::IN_ATTRIB
            | AddWatchFlags::IN_MOVED_TO
            | AddWatchFlags::IN_DELETE;
        events.add_watch(folder, kinds).context("cannot watch the folder")?;
        Ok(Watcher { events })
    }

    /// Waits for any change; returns the names of the changed files. The list is empty if nothing
    /// changes before `until`.
    pub(super) fn next(&self, until: Instant) -> anyhow::Result<Vec<String>> {
        let time_left = until.saturating_duration_since(Instant::now());
        let events = wait_for_events(&self.events, time_left)?.into_iter();
        Ok(events.filter_map(|it| Some(it.name?.to_string_lossy().into_owned())).collect())
    }

    /// Discards all pending events.
    pub(super) fn drain(&self) -> anyhow::Result<()> {
        while !self.next(Instant::now())?.is_empty() {}
        Ok(())
    }

    /// Waits until the given closure returns true. Calls the closure after each change in the
    /// folder. Returns false if the deadline passes first.
    pub(super) fn wait(&self, until: Instant, holds: impl Fn() -> bool) -> anyhow::Result<bool> {
        while !holds() {
            if Instant::now() >= until {
                return Ok(false);
            }
            self.next(until)?;
        }
        Ok(true)
    }
}

/// A set of files, each in its own folder. A benchmark waits until they all contain a given text.
pub(super) struct Files {
    events: Inotify,
    all: Vec<(WatchDescriptor, PathBuf)>,
}

impl Files {
    /// Watches the files. Each must be in a separate folder that already exists.
    pub(super) fn new(all: Vec<PathBuf>) -> anyhow::Result<Files> {
        let events = Inotify::init(InitFlags::IN_NONBLOCK | InitFlags::IN_CLOEXEC)?;
        let kinds = AddWatchFlags::IN_MOVED_TO | AddWatchFlags::IN_CLOSE_WRITE;
        let watch = |file: PathBuf| {
            let folder = file.parent().context("the file has no folder")?;
            Ok((events.add_watch(folder, kinds).context("cannot watch a folder")?, file))
        };
        let all = all.into_iter().map(watch).collect::<anyhow::Result<_>>()?;
        Ok(Files { events, all })
    }

    /// Waits until all files contain `text`. Returns how long each file took, measured from the
    /// given start time.
    pub(super) fn until_all_hold(
        &self,
        text: &str,
        began: Instant,
    ) -> anyhow::Result<Vec<Duration>> {
        let mut took = vec![None; self.all.len()];
        let mut touched: BTreeSet<usize> = (0..self.all.len()).collect();
        loop {
            for at in std::mem::take(&mut touched) {
                let holds = || fs::read_to_string(&self.all[at].1).is_ok_and(|it| it == text);
                if took[at].is_none() && holds() {
                    took[at] = Some(began.elapsed());
                }
            }
            if took.iter().all(Option::is_some) {
                return Ok(took.into_iter().flatten().collect());
            }
            if began.elapsed() > PATIENCE {
                bail!(
                    "only {} of {} files were updated in time",
                    took.iter().flatten().count(),
                    took.len()
                );
            }
            for event in wait_for_events(&self.events, PATIENCE.saturating_sub(began.elapsed()))? {
                touched.extend(self.all.iter().position(|(watch, _)| *watch == event.wd));
            }
        }
    }
}
