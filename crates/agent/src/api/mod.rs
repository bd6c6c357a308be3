//! What the agent and the commands on its host agree on: the requests of its socket, its status and
//! its exit codes. `questions` and `jobs` are the protocol with other hosts.

pub mod host_list;
pub mod socket;
pub mod status;

/// Everything succeeded.
pub const EXIT_DONE: u8 = 0;
/// The graph was rejected, or something failed while the agent ran.
pub const EXIT_FAILED: u8 = 1;
/// The agent did not start. For example, the state directory, the host name or a port is already in
/// use. The agent also does not start if its saved state is damaged or belongs to another cluster.
pub const EXIT_REFUSED: u8 = 3;
/// `--max-runtime` expired before the agent was done.
pub const EXIT_TIME: u8 = 4;
/// Converged, but some resources failed or are blocked.
pub const EXIT_PARTIAL: u8 = 5;
