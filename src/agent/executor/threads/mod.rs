//! Threads for blocking runs. These threads can also poll the agent's loop.

pub(crate) mod pool;
pub(crate) mod relay;
