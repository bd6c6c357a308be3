//! Tests `quorate deploy` with real agent and etcd processes on loopback: storing and applying
//! deploys, and recovering from kills and data loss.

mod asking;
mod blocking;
mod changing;
mod cluster;
mod collectors;
mod consent;
mod data_histories;
mod draining;
mod elsewhere;
mod harms;
mod hosts;
mod incident;
mod jobs;
mod killing;
mod lasting_rules;
mod locks;
mod losing;
mod mcl;
mod moving;
mod planning;
mod probing;
mod rejecting;
mod removing;
mod returning;
mod rollback_steps;
mod sites;
mod sizes;
mod steps;
mod tasks;
mod telling;
mod undo_histories;
mod undoing;
mod units;
mod verdicts;
mod waits;
