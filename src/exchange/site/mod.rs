//! The cluster-wide settings that operators make: labels of hosts, and the export policy.

pub mod hosts;
pub mod policy;
pub mod rights;
