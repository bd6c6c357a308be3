//! `quorate deploy` on clusters of agents as processes on loopback, each with a real etcd: what it
//! stores, what the hosts do with it, and what is left after kills and losses.

mod changing;
mod cluster;
mod elsewhere;
mod hosts;
mod killing;
mod losing;
mod rejecting;
mod returning;
mod sizes;
mod steps;
#[path = "../support/mod.rs"]
mod support;
