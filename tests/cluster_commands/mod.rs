//! `quorate cluster …` with real agents and a real etcd on loopback.
//!
//! Needs the etcd program. The tests look for etcd in `QUORATE_ETCD`, on PATH and in the target
//! directory, and fail if it is missing.

mod changed;
mod facts;
mod granted;
mod hosts;
mod kept;
mod protected;
mod rehearsed;
mod rolled;
mod secured;
mod seen;
