//! Remembers that an update of the package lists has failed, so that it is repeated.

use std::path::{Path, PathBuf};
use std::sync::LazyLock;
use std::time::{Duration, SystemTime};

use async_trait::async_trait;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

use quorate_machine::resource_state::write_state;
use quorate_machine::source::{Reporter, Source};

/// The pause after the first failure. It doubles with each further one, up to about an hour.
const FIRST_PAUSE: Duration = Duration::from_secs(15);
const DOUBLINGS_MAX: u32 = 8;

#[derive(Clone, Copy, Default)]
struct Failures {
    in_a_row: u32,
    /// The end of the current pause.
    due: Option<Instant>,
    /// How many pauses have ended.
    pauses: u64,
}

static FAILURES: LazyLock<watch::Sender<Failures>> = LazyLock::new(watch::Sender::default);

/// Changes with each failed update.
pub(crate) static FAILED_UPDATES: LazyLock<watch::Sender<()>> =
    LazyLock::new(watch::Sender::default);

pub(super) fn failure_mark(state_dir: &Path) -> PathBuf {
    state_dir.join("kinds/pkg/update-failed")
}

/// The time of the last update, if it has failed.
pub(crate) fn failed_at(state_dir: &Path) -> Option<SystemTime> {
    failure_mark(state_dir).metadata().ok()?.modified().ok()
}

/// Notes the result of an update. The empty file `mark` exists from a failure to the next success.
pub(super) fn note(mark: &Path, result: &Result<(), String>) {
    match result {
        Ok(()) => drop(std::fs::remove_file(mark)),
        Err(_) => {
            drop(write_state(mark, b""));
            FAILED_UPDATES.send_replace(());
        }
    }
    FAILURES.send_modify(|failures| {
        let pause = FIRST_PAUSE * (1 << failures.in_a_row.min(DOUBLINGS_MAX));
        failures.due = result.is_err().then(|| Instant::now() + pause);
        failures.in_a_row = if result.is_err() { failures.in_a_row + 1 } else { 0 };
    });
}

/// A number that changes when it is time for another update.
pub(super) fn round() -> u64 {
    FAILURES.borrow().pauses
}

/// Reports each change of [`round`].
#[derive(Debug)]
pub(super) struct Rounds;

#[async_trait]
impl Source for Rounds {
    async fn follow(&self, reporter: &dyn Reporter) {
        let mut failures = FAILURES.subscribe();
        let mut reported = round();
        reporter.watching();
        loop {
            let Failures { due, pauses, .. } = *failures.borrow_and_update();
            if std::mem::replace(&mut reported, pauses) != pauses {
                reporter.changed();
            }
            tokio::select! {
                _ = failures.changed() => {}
                () = sleep_until(due.unwrap_or_else(Instant::now)), if due.is_some() => {
                    FAILURES.send_modify(|all| all.pauses += u64::from(all.due.take().is_some()));
                }
            }
        }
    }
}
