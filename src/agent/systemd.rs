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

/// Notifies systemd that the agent is stopping.
pub(super) fn report_stop() {
    report(&[NotifyState::Stopping, NotifyState::Status("stopping")]);
}

fn report(states: &[NotifyState<'_>]) {
    if let Err(error) = sd_notify::notify(states) {
        tracing::warn!(%error, "cannot report to systemd");
    }
}
