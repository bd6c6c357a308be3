//! Waits until the author saves a file, or asks for new nodes.

use std::io::{IsTerminal as _, stdin};
use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver};
use std::thread;
use std::time::Duration;

use lab::inotify::SAVE_EVENTS;
use nix::sys::inotify::{InitFlags, Inotify};
use nix::unistd::{getpgrp, tcgetpgrp};

/// An editor saves in several steps. The file is whole after this much silence.
const SETTLE_TIME: Duration = Duration::from_millis(15);

/// What the author has done. The greater one includes the other.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Request {
    /// A watched directory has changed.
    Saved,
    /// The author has pressed Enter.
    NewNodes,
}

pub(super) struct Requests {
    changes: Arc<Inotify>,
    arrived: Receiver<Request>,
}

impl Requests {
    pub(super) fn new() -> anyhow::Result<Requests> {
        let changes = Arc::new(Inotify::init(InitFlags::IN_CLOEXEC)?);
        let (sender, arrived) = mpsc::channel();

        let (reader, saves) = (Arc::clone(&changes), sender.clone());
        thread::spawn(
            move || while reader.read_events().is_ok() && saves.send(Request::Saved).is_ok() {},
        );

        // The shell stops a job in the background that reads its terminal.
        if !stdin().is_terminal() || tcgetpgrp(stdin()) == Ok(getpgrp()) {
            let mut lines = std::iter::from_fn(|| stdin().lines().next()?.ok());
            thread::spawn(move || lines.try_for_each(|_| sender.send(Request::NewNodes)));
        }
        Ok(Requests { changes, arrived })
    }

    /// Does nothing if the directory is missing.
    pub(super) fn watch(&self, folder: &Path) {
        let _missing = self.changes.add_watch(folder, SAVE_EVENTS);
    }

    pub(super) fn next(&self) -> anyhow::Result<Request> {
        let mut request = self.arrived.recv()?;
        while let Ok(further) = self.arrived.recv_timeout(SETTLE_TIME) {
            request = request.max(further);
        }
        Ok(request)
    }
}
