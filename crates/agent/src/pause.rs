//! Implements `quorate pause`: for a while, the agent reports drift and does not repair it.
//!
//! A paused host keeps its deploy. At the end, it takes the newest one before it repairs anything.
//! The preview of that deploy has judged the host as it was in the pause, so a repair for the old
//! deploy would lead to undos that nobody has seen.

use std::io::ErrorKind;
use std::path::Path;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::time::Instant;

use super::executor::since_1970;
use quorate_base::events::{Action, Event, Kind, journal};
use quorate_base::ident::HostName;
use quorate_base::state_file::{self, Survives, write_from_task};
use quorate_cluster::time;
use quorate_exchange::exports::convergence::Pause;

const FILE: &str = "pause.json";
/// The longest pause.
pub(super) const LONGEST: Duration = Duration::from_hours(30 * 24);

#[derive(Serialize, Deserialize)]
struct Saved {
    v: u32,
    #[serde(flatten)]
    pause: Pause,
    /// The length of the pause in seconds. Version 0.4 has not saved it.
    #[serde(default)]
    lasts: Option<u64>,
}

impl Saved {
    fn of(pause: &Pause) -> Saved {
        let lasts = Some(pause.until.saturating_sub(since_1970().as_secs()));
        Saved { v: 1, pause: pause.clone(), lasts }
    }
}

/// A pause has begun or ended.
pub(super) struct Switched {
    pub(super) action: Action,
    /// Why a restart will forget it.
    pub(super) unsaved: Option<String>,
}

/// The pause of this agent, if it has one.
pub(super) struct Pausing {
    pub(super) current: watch::Sender<Option<Pause>>,
    /// When the pause ends.
    pub(super) ends: Option<Instant>,
    /// Whether the pause is over, and the host may not have its newest deploy yet.
    pub(super) awaits_deploy: bool,
}

impl Pausing {
    /// Whether the runs may only check.
    pub(super) fn forbids_changes(&self) -> bool {
        self.ends.is_some() || self.awaits_deploy
    }

    /// Continues the pause from before a restart.
    pub(super) fn recall(state_dir: &Path) -> Pausing {
        let bytes = std::fs::read(state_dir.join(FILE)).unwrap_or_default();
        let saved = serde_json::from_slice::<Saved>(&bytes).ok().filter(|saved| saved.v == 1);
        let now = since_1970().as_secs();
        let pause = saved.map(|Saved { pause, lasts, .. }| {
            // The clock may have been ahead when the pause began.
            let latest = lasts.map_or(u64::MAX, |lasts| now.saturating_add(lasts));
            Pause { until: pause.until.min(latest), ..pause }
        });
        let pause = pause.filter(|it| it.until > now);
        pause.iter().for_each(|pause| tracing::warn!("{}", sentence(pause)));
        Pausing {
            ends: pause.as_ref().map(end),
            current: watch::Sender::new(pause),
            awaits_deploy: false,
        }
    }

    /// Begins a pause, or ends it with `None`. Returns what has happened, or `None` if the host was
    /// not paused. The change applies even if it cannot be saved.
    pub(super) async fn set(
        &mut self,
        pause: Option<Pause>,
        state_dir: &Path,
        host: &HostName,
    ) -> Option<Switched> {
        let path = state_dir.join(FILE);
        let (action, text, saved) = match &pause {
            Some(pause) => {
                let bytes = serde_json::to_vec(&Saved::of(pause));
                let saved =
                    write_from_task(&path, bytes.unwrap_or_default(), Survives::PowerFailure);
                (Action::Paused, sentence(pause), saved.await)
            }
            None if self.ends.is_none() => return None,
            None => {
                let text = "the pause is over; this host is repaired again".to_owned();
                (Action::Resumed, text, state_file::remove(&path))
            }
        };
        tracing::warn!("{text}");
        journal::record(Event::new(Kind::Pause, action, host, text));
        self.ends = pause.as_ref().map(end);
        self.current.send_replace(pause);

        let failure = saved.err().filter(|error| error.kind() != ErrorKind::NotFound);
        let unsaved = failure.map(|error| format!("cannot save {FILE}: {error}"));
        Some(Switched { action, unsaved })
    }
}

fn end(pause: &Pause) -> Instant {
    Instant::now() + Duration::from_secs(pause.until).saturating_sub(since_1970()).min(LONGEST)
}

fn sentence(pause: &Pause) -> String {
    format!("until {}, this host is {pause}", time::date(pause.until))
}
