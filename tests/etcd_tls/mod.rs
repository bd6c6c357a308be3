//! Tests for TLS with real etcd processes on loopback. The certificates come from files or from the
//! cluster's own CA. The tests also cover join tokens and rejected connections.
//!
//! Needs the etcd program, and etcdctl beside it. The tests look for etcd in `QUORATE_ETCD`, on
//! PATH and in the target directory, and fail if it is missing.

mod existing;
mod files;
mod rights;
mod table;
mod tokens;
