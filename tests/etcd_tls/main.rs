//! TLS with real etcd processes on loopback: certificates from files and from the cluster's own CA,
//! tokens, and rejected connections.
//!
//! Needs the etcd program, and etcdctl beside it. The tests look for etcd in `QUORATE_ETCD`, on
//! PATH and in the target directory, and fail if it is missing.

mod existing;
mod files;
mod rights;
#[path = "../support/mod.rs"]
mod support;
mod table;
mod tokens;
