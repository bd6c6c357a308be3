//! One interruption on its way through the gate: who has asked for it, and the phase it is in.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use quorate_base::ident::{HostName, ResourceId};
use quorate_exchange::exports::drains::backends::Backend;

/// The delay after a failed drain doubles from the first to the second. Each attempt makes all
/// balancers reload twice.
const RETRY_DELAY_MIN: Duration = Duration::from_secs(10);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(80);

/// The cause of an interruption.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Subject {
    /// A resource whose run restarts or stops a service.
    Resource(ResourceId),
    /// `quorate host reboot`, or `quorate exec --drain`.
    Reboot,
    /// `quorate pause --drain`.
    Maintenance,
    /// The machine shuts down anyway. This waits for nothing but the drain, and takes no lock.
    Shutdown,
}

impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Subject::Resource(id) => write!(f, "{id}"),
            Subject::Reboot => f.write_str("a job"),
            Subject::Maintenance => f.write_str("maintenance"),
            Subject::Shutdown => f.write_str("a shutdown"),
        }
    }
}

/// The result of a drain.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DrainReport {
    pub subject: Subject,
    /// Whether all collecting hosts have dropped the exports.
    pub is_complete: bool,
    pub text: String,
}

/// The phases of an interruption, in their order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    /// It waits for its locks, for this reason. The reason is empty until the next step.
    Locking(String),
    /// Its exports are withdrawn, and it waits for the collecting hosts to drop them.
    Draining { since: Duration },
    /// It gives open requests the time to finish.
    Lingering { until: Duration },
    /// It may go ahead.
    Cleared,
}

#[derive(Clone, Debug)]
pub(super) struct Interruption {
    /// `None` stands for all services of the host.
    pub(super) service: Option<ResourceId>,
    /// A reload waits only for its locks.
    pub(super) is_reload: bool,
    /// Whether the service still runs under its former name, so that it only seems to be stopped.
    pub(super) is_rename: bool,
    pub(super) phase: Phase,
    /// The result of the drain that has let the interruption go ahead.
    pub(super) report: Option<DrainReport>,
    pub(super) first_step_at: Option<Duration>,
    /// The collecting hosts that must drop the exports before the interruption may go ahead.
    pub(super) required_collectors: BTreeSet<HostName>,
    pub(super) failure: Option<DrainFailure>,
}

/// The last drain that has kept its interruption from going ahead.
#[derive(Clone, Debug)]
pub(super) struct DrainFailure {
    pub(super) details: String,
    delay: Duration,
    pub(super) retry_at: Duration,
}

impl Interruption {
    pub(super) fn new(service: Option<ResourceId>) -> Self {
        Interruption {
            service,
            is_reload: false,
            is_rename: false,
            phase: Phase::Locking(String::new()),
            report: None,
            first_step_at: None,
            required_collectors: BTreeSet::new(),
            failure: None,
        }
    }

    pub(super) fn is_locking(&self) -> bool {
        matches!(self.phase, Phase::Locking(_))
    }

    /// Whether the backend needs a drain before this interruption.
    pub(super) fn affects(&self, backend: &Backend) -> bool {
        if self.is_reload || backend.follows_role {
            return false;
        }
        self.service.as_ref().is_none_or(|service| backend.services.contains(service))
    }

    /// Whether the backend must be withdrawn in the present phase.
    pub(super) fn withdraws(&self, backend: &Backend) -> bool {
        self.affects(backend) && !self.is_locking()
    }

    /// Returns to the first phase, in which nothing is withdrawn.
    pub(super) fn start_over(&mut self) {
        self.phase = Phase::Locking(String::new());
    }

    /// Gives a failed drain up, and sets the time of the next attempt.
    pub(super) fn retry_later(&mut self, details: String, now: Duration) {
        let delay = match &self.failure {
            Some(earlier) => RETRY_DELAY_MAX.min(earlier.delay * 2),
            None => RETRY_DELAY_MIN,
        };
        self.failure = Some(DrainFailure { details, delay, retry_at: now + delay });
        self.start_over();
    }

    /// Ends the drain. The interruption may go ahead once it has lingered.
    pub(super) fn finish_drain(&mut self, report: DrainReport, linger: Duration, now: Duration) {
        self.phase = if linger.is_zero() {
            Phase::Cleared
        } else {
            Phase::Lingering { until: now + linger }
        };
        self.failure = None;
        self.report = Some(report);
    }
}
