//! Facts about etcd itself: its flags, log lines, files, users and snapshots.

pub mod database;
pub mod flags;
pub mod log;
pub mod snapshot;
pub mod users;
pub mod wal;
