//! Measures how fast etcd alone delivers a change, as a baseline for the agents. One client writes
//! a key. Several other clients watch that key, and write each change to a file.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::Context;

use super::HostTimes;
use super::members::{Client, Members};
use crate::processes::agent::PATIENCE;

/// What a watching client syncs to the disk before its file has the new value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Syncs {
    Nothing,
    /// It appends the change to a journal. That is the least for a host that never goes back.
    Journal,
    /// It also syncs the new file before the rename, as the agent does for every file.
    JournalAndFile,
}

/// The files of one watching client.
pub(super) struct Output {
    file: PathBuf,
    journal: File,
    syncs: Syncs,
}

impl Output {
    fn new(file: PathBuf, syncs: Syncs) -> io::Result<Output> {
        let journal = File::create(file.with_extension("journal"))?;
        Ok(Output { file, journal, syncs })
    }

    pub(super) fn write(&mut self, change: &str) -> io::Result<()> {
        if self.syncs != Syncs::Nothing {
            self.journal.write_all(change.as_bytes())?;
            self.journal.sync_data()?;
        }

        let draft_path = self.file.with_extension("new");
        let mut draft = File::create(&draft_path)?;
        draft.write_all(change.as_bytes())?;
        if self.syncs == Syncs::JournalAndFile {
            draft.sync_all()?;
        }
        fs::rename(draft_path, &self.file)
    }
}

/// The changes that the agents have got, and that the plain clients get too.
#[derive(Clone, Copy)]
pub(super) struct Changes {
    pub(super) watchers: usize,
    pub(super) rounds: u32,
    /// The pause before each change. A machine that has rested is slower, so both sides need it.
    pub(super) gap: Duration,
}

/// Returns how long each watching client took to write each change.
pub(super) fn raw(
    members: &Members,
    folder: &Path,
    Changes { watchers, rounds, gap }: Changes,
    syncs: Syncs,
) -> anyhow::Result<HostTimes> {
    let from = members.client(0);
    let to: Vec<Client> = (0..watchers).map(|n| members.client(n + 1)).collect();
    // The watches of an earlier baseline are still open, so each has its own key and files.
    let key = format!("/raw/{syncs:?}/");
    let folder = folder.join(format!("{syncs:?}"));
    fs::create_dir_all(&folder)?;
    let watch = |(n, one): (usize, &Client)| {
        one.watch(&key, Output::new(folder.join(n.to_string()), syncs)?)
    };
    let all: Vec<_> = to.iter().enumerate().map(watch).collect::<anyhow::Result<_>>()?;

    let mut times = HostTimes::default();
    for round in 0..rounds {
        std::thread::sleep(gap);
        let began = Instant::now();
        from.write(&key, &round.to_string())?;
        let took = all.iter().map(|moments| {
            let seen = moments.recv_timeout(PATIENCE).context("a watch missed a change")?;
            Ok(seen.saturating_duration_since(began))
        });
        times.0.push(took.collect::<anyhow::Result<_>>()?);
    }
    Ok(times)
}
