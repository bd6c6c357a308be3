//! Commands that create, stop, save and remove the nodes of a cluster.

pub(crate) mod down;
pub(crate) mod example;
pub(crate) mod graph_source;
mod hosts;
pub(crate) mod marker;
pub(crate) mod power;
pub(crate) mod resize;
pub(crate) mod snapshot;
mod token;
pub(crate) mod up;
pub(crate) mod wait;
