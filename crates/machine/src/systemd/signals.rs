//! Reads the signals of one connection, and passes them to the runs and watches that wait.
//!
//! `UnitNew` and `UnitRemoved` are ignored. Reading an inactive unit causes both, which would loop.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use futures_util::StreamExt;
use tokio::sync::{broadcast, watch};
use zbus::message::{Sequence, Type};
use zbus::{Message, MessageStream, ObjectPath, Variant};

use super::status::Properties;
use super::vitals::Vitals;
use quorate_base::task;

/// How many ends of jobs may wait for a run to read them. A boot has a few hundred jobs.
const JOBS_MAX: usize = 1024;

/// The latest news about one unit.
#[derive(Clone, Copy, Debug, Default)]
pub struct Activity {
    /// The message that this value reflects.
    position: Sequence,
    up: Option<bool>,
    has_exited: Option<bool>,
    restarts: Option<u64>,
    /// Whether systemd has restarted the service, and the service may still be in a crash loop.
    on_probation: bool,
    /// Whether a false condition has prevented the last start. systemd soon forgets that.
    pub(super) was_skipped: bool,
    /// Counts the changes between up and down, and the ends of probations.
    pub(super) changes: u64,
    pub vitals: Vitals,
}

impl Activity {
    /// Takes in a reply or a signal, unless a later one is already known.
    pub(super) fn update(&mut self, position: Sequence, properties: &Properties<'_>) {
        if position < self.position {
            return;
        }
        self.position = position;
        self.vitals.update(properties);
        if let Some(has_exited) = properties.has_exited() {
            let had_process = self.has_exited.replace(has_exited) == Some(false);
            self.changes += u64::from(had_process && has_exited && self.up == Some(true));
        }
        if let Some(up) = properties.is_up() {
            self.changes += u64::from(self.up.replace(up) == Some(!up));
        }
        if let Some(restarts) = properties.number("NRestarts")
            && self.restarts.replace(restarts).is_some_and(|before| before != restarts)
        {
            self.on_probation = restarts > 0;
        }
        self.was_skipped = properties.was_skipped().unwrap_or(self.was_skipped);
    }

    /// Whether the unit runs, and not just for a moment of a crash loop.
    pub(super) fn works(&self) -> bool {
        self.up == Some(true) && !self.on_probation
    }

    pub(super) fn is_up_on_probation(&self) -> bool {
        self.up == Some(true) && self.on_probation
    }

    pub(super) fn end_probation(&mut self) {
        if self.is_up_on_probation() {
            self.on_probation = false;
            self.changes += 1;
        }
    }
}

/// The end of a job.
#[derive(Clone, Debug)]
pub(super) struct JobEnd {
    pub(super) path: String,
    pub(super) result: String,
}

/// The channels that the signals of one connection go to.
#[derive(Debug)]
pub struct Signals {
    /// The units that somebody follows, by their object path.
    units: Mutex<HashMap<String, Weak<watch::Sender<Activity>>>>,
    pub(super) jobs: broadcast::Sender<JobEnd>,
    /// Counts the reloads of systemd, and the calls that enable, disable or mask units.
    pub reloads: watch::Sender<u64>,
    /// The last message that has been passed on.
    pub(super) position: watch::Sender<Sequence>,
}

impl Signals {
    /// Starts a task that reads `messages` until the connection ends.
    pub(super) fn follow(mut messages: MessageStream) -> Arc<Self> {
        let signals = Arc::new(Signals {
            units: Mutex::default(),
            jobs: broadcast::Sender::new(JOBS_MAX),
            reloads: watch::Sender::default(),
            position: watch::Sender::default(),
        });
        let shared = Arc::clone(&signals);
        task::spawn(async move {
            while let Some(Ok(message)) = messages.next().await {
                if message.message_type() == Type::Signal {
                    shared.pass_on(&message);
                }
                shared.position.send_replace(message.recv_position());
            }
        });
        signals
    }

    /// The channel of the unit with this object path.
    pub(super) fn unit(&self, path: &str) -> Arc<watch::Sender<Activity>> {
        let mut units = self.units();
        units.get(path).and_then(Weak::upgrade).unwrap_or_else(|| {
            let activity = Arc::default();
            units.retain(|_, activity| activity.strong_count() > 0);
            units.insert(path.to_owned(), Arc::downgrade(&activity));
            activity
        })
    }

    fn units(&self) -> MutexGuard<'_, HashMap<String, Weak<watch::Sender<Activity>>>> {
        self.units.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns `None` if the signal is of no interest.
    fn pass_on(&self, signal: &Message) -> Option<()> {
        let header = signal.header();
        let body = signal.body();
        match header.member()?.as_str() {
            "PropertiesChanged" => {
                let activity = self.units().get(header.path()?.as_str())?.upgrade()?;
                let (_, values, _): (&str, HashMap<&str, Variant<'_>>, Vec<&str>) =
                    body.deserialize().ok()?;
                activity.send_modify(|it| it.update(signal.recv_position(), &Properties(values)));
            }
            "JobRemoved" => {
                let (_, path, _, result): (u32, ObjectPath<'_>, &str, String) =
                    body.deserialize().ok()?;
                self.jobs.send(JobEnd { path: path.to_string(), result }).ok()?;
            }
            // The argument is true at the start of the reload.
            "Reloading" if body.deserialize().ok()? => {}
            "Reloading" | "UnitFilesChanged" => self.reloads.send_modify(|count| *count += 1),
            _ => {}
        }
        Some(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn service_in_a_crash_loop_never_counts_as_working() {
        let mut activity = Activity::default();
        let mut works = |state: &'static str, restarts: u32| {
            let values = [("ActiveState", state.into()), ("NRestarts", restarts.into())];
            activity.update(Sequence::default(), &Properties(values.into()));
            activity.works()
        };
        assert!(works("active", 3), "restarts before the first look do not count");
        assert!(works("reloading", 3));
        assert!(!works("activating", 3));
        assert!(!works("active", 4));
        assert!(works("active", 0), "somebody has started it by hand");
        assert!(!works("active", 1));
        activity.end_probation();
        assert!(activity.works());
    }
}
