//! The cluster-wide settings that operators control: labels of hosts, and the export policy.

pub mod hosts;
pub mod permissions;
pub mod policy;
