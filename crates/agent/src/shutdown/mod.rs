//! Stops the agent after a signal, a command or a time limit.

pub(super) mod hook;
pub(super) mod signals;
pub(crate) mod stages;
pub(crate) mod third_signal;

use std::time::Duration;

use tokio::time::Instant;

use self::stages::{ShutdownStage, StopSignal};
use super::settings::Settings;
use crate::api::{EXIT_DONE, EXIT_TIME};
use quorate_base::ident::listed;
use quorate_cluster::runtime::AgentOrder;
use quorate_engine::scheduler::{Event, VertexId};

/// When `--max-runtime` expires, the agent cancels all runs and waits at most this long for them to
/// end. The limit is needed because a run can hang on a dead disk and ignore the cancellation.
const PATIENCE: Duration = Duration::from_secs(10);

/// If a shutdown takes this long after a signal, the agent logs which resources it is waiting for.
const EXPLAIN_AFTER: Duration = Duration::from_secs(2);

/// The state of the shutdown. The methods that move the shutdown to a later stage return an event
/// for the engine.
pub(super) struct Shutdown {
    pub(super) stage: ShutdownStage,
    /// The planned exit code. A second SIGINT or SIGTERM overrides it.
    code: u8,
    /// The restart command, if the agent is to restart after the shutdown.
    restart: Option<AgentOrder>,
    /// The time at which `--max-runtime` expires.
    out_of_time: Option<Instant>,
    /// The time at which a stopping service cancels its runs.
    cancels: Option<Instant>,
    /// The deadline for cancelled runs. After this time, the agent no longer waits for them to end.
    gives_up: Option<Instant>,
    /// The time at which the agent logs which resources delay the shutdown.
    explains: Option<Instant>,
    leaves: LeavesOn,
    is_member: bool,
}

/// The signals that make the agent leave its cluster.
#[derive(Clone, Copy)]
struct LeavesOn {
    interrupt: bool,
    terminate: bool,
    /// Whether the agent leaves the cluster when it stops by itself, without a signal.
    end: bool,
}

/// A time limit that was reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TimeLimit {
    /// `--max-runtime`.
    MaxRuntime,
    /// The limit on how long a stopping service waits for its runs.
    Stop,
    /// The limit on how long the agent waits for cancelled runs to end.
    Runs,
}

impl Shutdown {
    /// Creates the shutdown state. `--max-runtime` counts from `start`.
    pub(super) fn new(settings: &Settings, start: Instant) -> Self {
        Shutdown {
            stage: ShutdownStage::Running,
            code: EXIT_DONE,
            restart: None,
            out_of_time: settings.max_runtime.and_then(|limit| start.checked_add(limit)),
            cancels: None,
            gives_up: None,
            explains: None,
            leaves: LeavesOn {
                interrupt: settings.leaves(StopSignal::Interrupt),
                terminate: settings.leaves(StopSignal::Terminate),
                end: settings.tmp_prefix,
            },
            is_member: settings.cluster.is_some(),
        }
    }

    /// Returns true until the agent begins to stop.
    pub(super) fn is_running(&self) -> bool {
        self.stage == ShutdownStage::Running
    }

    /// Returns the restart command, if the agent is to restart after this shutdown. For example, a
    /// command to recover the cluster causes a restart.
    pub(super) fn restart(&self) -> Option<&AgentOrder> {
        self.restart.as_ref()
    }

    /// Returns the exit code of the process. A second SIGINT or SIGTERM changes the code. The
    /// caller passes the current shutdown stage in `stage`. The field `self.stage` may be outdated,
    /// because signals no longer update it after the agent's loop has ended.
    pub(super) fn exit_code(&self, stage: ShutdownStage) -> u8 {
        stage.exit_code(self.code)
    }

    /// Returns the next deadline, which is one of these:
    ///
    /// - While the agent is running: the time at which `--max-runtime` expires.
    /// - After a signal: the time at which the agent logs what it is waiting for.
    /// - After a signal to a service: the time at which the agent cancels its runs.
    /// - After a time limit has expired: the time at which the agent stops waiting for the resource
    ///   runs that it has cancelled.
    pub(super) fn deadline(&self) -> Option<Instant> {
        let out_of_time = self.out_of_time.filter(|_| self.is_running());
        [out_of_time, self.explains, self.cancels, self.gives_up].into_iter().flatten().min()
    }

    /// Logs the resources that are still `running` if the shutdown is slow. Logs at most once.
    pub(super) fn explain_wait<'a>(
        &mut self,
        now: Instant,
        running: impl Iterator<Item = &'a VertexId>,
    ) {
        if self.explains.take_if(|at| *at <= now).is_none() {
            return;
        }
        let names = listed(running.map(|one| &one.resource));
        if !names.is_empty() && matches!(self.stage, ShutdownStage::Stopping { .. }) {
            tracing::info!(
                "waiting for {names} to finish; press Ctrl-C or send SIGTERM to stop sooner"
            );
        }
    }

    /// Returns the [`TimeLimit`] that has expired by `now`, if any.
    pub(super) fn limit_reached(&self, now: Instant) -> Option<TimeLimit> {
        let reached = |at: Option<Instant>| at.is_some_and(|at| at <= now);
        match () {
            () if reached(self.gives_up) => Some(TimeLimit::Runs),
            () if reached(self.cancels) => Some(TimeLimit::Stop),
            () if self.is_running() && reached(self.out_of_time) => Some(TimeLimit::MaxRuntime),
            () => None,
        }
    }

    /// Handles a signal. Each further signal shortens the shutdown.
    pub(super) fn handle_signal(&mut self, signal: StopSignal) -> Option<Event> {
        let leave = match signal {
            StopSignal::Interrupt => self.leaves.interrupt,
            StopSignal::Terminate => self.leaves.terminate,
        };
        self.stage = match self.stage.after(signal) {
            ShutdownStage::Stopping { .. } => ShutdownStage::Stopping { leave },
            further => further,
        };
        match self.stage {
            ShutdownStage::Running | ShutdownStage::Killed => None,
            ShutdownStage::Stopping { leave } => {
                match self.is_member {
                    true if leave => tracing::info!("stopping, leaving the cluster"),
                    true => tracing::info!("stopping; this host stays a member of the cluster"),
                    false => tracing::info!("stopping"),
                }
                self.explains = Instant::now().checked_add(EXPLAIN_AFTER);
                Some(Event::Stop)
            }
            ShutdownStage::Hurrying { .. } => Some(Event::Hurry),
        }
    }

    /// Limits how long the agent waits for its runs, unless there is a limit already.
    pub(super) fn limit_wait(&mut self, until: Instant) {
        self.cancels.get_or_insert(until);
    }

    /// Cancels the runs, because the limit from [`Shutdown::limit_wait`] has expired.
    pub(super) fn cancel_overdue_runs(&mut self, now: Instant) -> Event {
        tracing::warn!("cancelling the running resources, because the stop takes too long");
        (self.cancels, self.gives_up) = (None, now.checked_add(PATIENCE));
        Event::Hurry
    }

    /// Stops the agent at the request of another host or an operator. Does not speed up a shutdown
    /// that has already begun.
    pub(super) fn stop_on_request(&mut self) -> Option<Event> {
        if self.is_running() { self.handle_signal(StopSignal::Interrupt) } else { None }
    }

    /// Stops the agent so that it can restart and carry out the given [`AgentOrder`]. The host
    /// stays in the cluster.
    pub(super) fn restart_for(&mut self, order: AgentOrder) -> Event {
        self.restart = Some(order);
        self.stage = ShutdownStage::Stopping { leave: false };
        tracing::info!("stopping the agent in order to restart it");
        Event::Stop
    }

    /// Stops the agent with this exit code. Does nothing if the agent is already stopping.
    pub(super) fn stop_with_code(&mut self, code: u8) -> Option<Event> {
        if !self.is_running() {
            return None;
        }
        self.code = code;
        self.stage = ShutdownStage::Stopping { leave: self.leaves.end };
        Some(Event::Stop)
    }

    /// Stops the agent because `--max-runtime` has expired. The agent cancels all runs, and waits
    /// only briefly for them to end.
    pub(super) fn stop_at_max_runtime(&mut self, now: Instant) -> Option<Event> {
        tracing::error!("stopping: --max-runtime expired before the agent finished");
        self.stop_with_code(EXIT_TIME)?;
        self.gives_up = now.checked_add(PATIENCE);
        Some(Event::Hurry)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn service_cancels_its_runs_when_the_stop_takes_too_long() {
        let mut shutdown = Shutdown {
            stage: ShutdownStage::Stopping { leave: false },
            code: EXIT_DONE,
            restart: None,
            out_of_time: None,
            cancels: None,
            gives_up: None,
            explains: None,
            leaves: LeavesOn { interrupt: false, terminate: false, end: false },
            is_member: false,
        };
        let now = Instant::now();
        let limit = now + crate::systemd::LONGEST_WAIT;
        shutdown.limit_wait(limit);
        assert_eq!((shutdown.deadline(), shutdown.limit_reached(now)), (Some(limit), None));
        assert_eq!(shutdown.limit_reached(limit), Some(TimeLimit::Stop));
        assert!(matches!(shutdown.cancel_overdue_runs(limit), Event::Hurry));
        assert_eq!(shutdown.limit_reached(limit), None);
        assert_eq!(shutdown.limit_reached(limit + PATIENCE), Some(TimeLimit::Runs));
        assert_eq!(shutdown.exit_code(shutdown.stage), EXIT_DONE);
    }
}
