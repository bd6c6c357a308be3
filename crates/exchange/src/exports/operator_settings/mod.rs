//! The cluster-wide settings that operators control: the labels of hosts, the export policy, and
//! the permissions in the store that follow from that policy.

pub mod hosts;
pub mod permissions;
pub mod policy;
