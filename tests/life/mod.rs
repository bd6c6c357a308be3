//! Tests how hosts join a cluster, fail and leave. Also tests the cases in which an agent's start
//! is rejected. Each agent runs as a process on a loopback address, with a real etcd.

mod booting;
mod clients;
mod compat;
mod damage;
mod first_attempts;
mod joining;
mod kills;
mod leaving;
mod losing;
mod lost_options;
mod moving;
mod names;
mod newer_etcd;
mod pairs;
mod refusals;
mod stopping;
mod timing;
