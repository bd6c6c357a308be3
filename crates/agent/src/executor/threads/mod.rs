//! A thread pool for resources that make blocking calls. The agent's event loop is a future, and a
//! pool thread can poll that future directly to deliver a result.

pub(crate) mod pool;
pub(crate) mod relay;
