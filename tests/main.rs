//! The tests of the agent's program and of its library. They are one program, because each further
//! one would be compiled, linted and linked by itself. Each module is a group of
//! `cargo xtask test --filter`.

// Lets the fuzz targets find the stand-in for their macro.
extern crate self as libfuzzer_sys;
pub(crate) use self::fuzz::fuzz_target;

mod agent;
mod ansible;
mod checking;
mod cli;
mod cluster_commands;
mod deploy;
mod etcd;
mod etcd_tls;
mod exchange;
mod fuzz;
mod hostile;
mod kinds;
mod life;
mod machine;
mod membership;
mod power;
mod schema;
mod seeing;
mod simulation;
mod sites;
mod store;
mod surface;
mod templates;
mod turns;
mod undo;
mod yaml;
