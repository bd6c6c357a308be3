//! Commands that cut, unplug or degrade the network between nodes.

pub(crate) mod degrade;
pub(crate) mod exchange;
pub(crate) mod partition;
pub(crate) mod unplug;
