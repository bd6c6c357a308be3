//! Manages the etcd process, etcd users and snapshots, and sends requests to individual members.

pub(crate) mod old_entries;
mod peer_port;
pub(crate) mod private;
pub mod process;
pub(crate) mod rpc;
pub mod snapshots;
pub mod users;
