//! These tests run the agent on nodes with Debian and systemd.
//!
//! The name of each test starts with `engine_`, because it needs a container engine. So only the
//! full tier runs these tests. A node takes seconds to start, so related cases share one test.

mod account;
mod dev;
mod dialects;
mod draining;
mod failover;
mod histories;
mod idle;
mod long;
mod nginx;
mod nodes;
mod own_service;
mod past;
mod pkg;
mod primary;
mod puppet;
mod quorum;
mod restarts;
mod restore;
mod retries;
mod servers;
mod shared_job;
mod ssh;
mod support;
mod svc;
mod system;
mod takeover;
mod turns;
mod undo;
mod vendor;
mod web_farm;
