//! Delays this host's membership while a problem lasts that can end by itself. Meanwhile, the agent
//! applies its graph, and uses the cluster as a client if it can.

use std::time::Duration;

use super::listen::ListenUrls;
use super::ports;
use crate::runtime::{AgentOrder, Context};
use crate::{Role, StartError};

/// How often to try again. No event reports that a name resolves or that a disk has space.
const AGAIN: Duration = Duration::from_secs(1);

/// A problem that postpones the agent's first step, and that can clear up by itself.
pub(super) enum Blocker {
    /// One of this host's names does not resolve, or one of its addresses is not configured. Both
    /// are common while a machine boots.
    Network(Box<ListenUrls>),
    /// The disk has no space for the identity or the certificates.
    Disk,
}

impl Blocker {
    /// Reports the problem as the reason for this host's role, and returns when the host may run
    /// etcd.
    pub(super) async fn wait(self, agent: &Context) {
        while let Err(error) = self.check(agent).await {
            let reason = format!("{error}. The agent keeps managing this host, and retries");
            agent.status.send_if_modified(|status| {
                let is_new = status.reason.as_ref() != Some(&reason);
                if is_new {
                    tracing::warn!(role = %Role::Blocked.as_str(), "{reason}");
                    (status.role, status.reason) = (Role::Blocked, Some(reason));
                }
                is_new
            });
            tokio::time::sleep(AGAIN).await;
        }
        if let Blocker::Network(_) = self {
            // The addresses decide which seeds are other hosts, and go into the certificate. So
            // all startup checks have to run again.
            tracing::info!("this host's addresses are usable now");
            // Sending fails only if the agent is already stopping.
            drop(agent.orders.send(AgentOrder::Restart).await);
            std::future::pending().await
        }
    }

    async fn check(&self, agent: &Context) -> Result<(), StartError> {
        match self {
            Blocker::Network(urls) => ports::are_free(&urls.resolve().await?.0).await,
            Blocker::Disk => super::save_state(agent),
        }
    }
}
