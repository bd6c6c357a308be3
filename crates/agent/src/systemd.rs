//! Notifies systemd when the agent starts and stops. The notifications have an effect only if the
//! agent runs as a service with `Type=notify`.

use std::future::Future;
use std::time::Duration;

use sd_notify::NotifyState;

/// How long `systemctl start` blocks if the cluster does not answer. After this time, the agent
/// reports that it is ready and keeps waiting in the background. This way, the agent cannot hold up
/// a boot or a package upgrade.
const LONGEST_START: Duration = Duration::from_secs(20);

/// Waits for the agent to start. Then notifies systemd that the agent is ready. If the agent is
/// still starting after `LONGEST_START`, this function sends the notification anyway. A failed
/// start needs no notification, since systemd sees the exit code.
pub(super) async fn report_start<T, E>(start: impl Future<Output = Result<T, E>>) -> Result<T, E> {
    let mut start = std::pin::pin!(start);
    let started = match tokio::time::timeout(LONGEST_START, &mut start).await {
        Ok(started) => started,
        Err(_) => {
            report(&[NotifyState::Ready, NotifyState::Status("waiting for the cluster")]);
            start.await
        }
    };
    if started.is_ok() {
        report(&[NotifyState::Ready, NotifyState::Status("running")]);
    }
    started
}

/// How long running resources may take to finish after a stop signal. The agent then cancels them,
/// so that a command that hangs cannot hold up a reboot for ever.
pub(super) const LONGEST_WAIT: Duration = Duration::from_secs(300);
/// The time for the rest of a stop, after [`LONGEST_WAIT`]. This is systemd's default for a stop.
const REST_OF_STOP: Duration = Duration::from_secs(90);

/// Whether the agent runs as a service that systemd supervises.
pub(super) fn is_service() -> bool {
    std::env::var_os("NOTIFY_SOCKET").is_some()
}

/// Keeps a service from dumping core, since the dump would contain the keys of the cluster. Unlike
/// `LimitCORE=`, this setting does not pass on to commands.
pub(super) fn forbid_core_dumps() {
    if is_service()
        && let Err(error) = nix::sys::prctl::set_dumpable(false)
    {
        tracing::warn!(%error, "cannot disable core dumps");
    }
}

/// Asks systemd for enough time to finish the running resources and to stop. Otherwise, systemd
/// would kill the agent, its commands and its etcd.
pub(super) fn extend_stop_timeout() {
    let micros = u32::try_from((LONGEST_WAIT + REST_OF_STOP).as_micros()).unwrap_or(u32::MAX);
    report(&[NotifyState::ExtendTimeoutUsec(micros), NotifyState::Status("stopping")]);
}

/// Notifies systemd that the agent is stopping.
pub(super) fn report_stop() {
    report(&[NotifyState::Stopping, NotifyState::Status("stopping")]);
}

fn report(states: &[NotifyState<'_>]) {
    if let Err(error) = sd_notify::notify(states) {
        tracing::warn!(%error, "cannot report to systemd");
    }
}
