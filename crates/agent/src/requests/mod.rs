//! Answers client requests. Clients can ask for the agent's status and metrics. They can also
//! change host labels, the policy and other site data.

mod feed;
mod lending;
pub mod metrics;
pub(super) mod operator;
pub mod operator_settings;
pub(super) mod remote;
pub mod socket;

use tokio::sync::watch;

use self::socket::Socket;

/// Receives requests, and notifies clients of changes.
pub(super) struct Requests {
    pub(super) socket: Socket,
    /// A counter that is incremented whenever subscribed clients may need an update.
    changes: watch::Sender<u64>,
}

impl Requests {
    pub(super) fn new(socket: Socket, changes: watch::Sender<u64>) -> Self {
        Requests { socket, changes }
    }

    /// Signals that the agent's state may have changed, so that subscribed clients get an update.
    pub(super) fn note_change(&self) {
        self.changes.send_modify(|count| *count = count.wrapping_add(1));
    }
}
