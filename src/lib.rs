//! quorate keeps Linux hosts in the state that a YAML file describes. This library reads, checks,
//! compiles and draws such files.
//!
//! ```
//! use quorate::{diag, graph, picture, yaml};
//!
//! let text = "
//! graph: site
//! resources:
//!   file:
//!   - {name: /srv/d/, state: exists}
//!   - {name: /srv/d/f, content: hello}
//! ";
//! let (program, findings) = yaml::parse(text);
//! let Some(program) = program else {
//!     panic!("{}", diag::render("site.yaml", text, &findings, false));
//! };
//! let compiled = graph::compile(&program, &[]).expect("the edges form no cycle");
//! let drawn = picture::of(&program, &compiled.graph, |_| None);
//! assert_eq!(
//!     picture::text(&drawn),
//!     "graph site: 2 resources, 1 edge\n  \
//!      file[/srv/d/]\n  \
//!      file[/srv/d/f]  after file[/srv/d/] (automatic)\n"
//! );
//! ```
//!
//! A crate that depends on this library needs the program `protoc` to build, because the dependency
//! `etcd-client` runs it. On Debian, install `protobuf-compiler` and `libprotobuf-dev`. quorate's
//! own build avoids `protoc` with a patch, but cargo does not apply that patch to other workspaces.
//!
//! Some public modules are not listed on this page. They are meant only for the project's own
//! programs and tests, and can change at any time. `ARCHITECTURE.md` describes all modules.

// Avoid `println!`, which panics if the reader has closed the pipe, as in `| head`.
#![cfg_attr(not(test), warn(clippy::print_stdout, clippy::print_stderr))]

// `.cargo/config.toml` sets `QUORATE_CHECKOUT` to the path of the checkout. This line uses the
// variable, so cargo rebuilds the library when that path changes.
const _: Option<&str> = option_env!("QUORATE_CHECKOUT");

#[doc(hidden)]
pub mod agent;
#[doc(hidden)]
pub mod cli;
#[doc(hidden)]
#[path = "../crates/cluster/src/lib.rs"]
pub mod cluster;
#[path = "../crates/base/src/deadline.rs"]
mod deadline;
#[doc(hidden)]
#[path = "../crates/exchange/src/deploy/mod.rs"]
pub mod deploy;
#[path = "../crates/exchange/src/desired/mod.rs"]
mod desired;
#[path = "../crates/base/src/diag/mod.rs"]
pub mod diag;
#[path = "../crates/base/src/disk/mod.rs"]
mod disk;
#[doc(hidden)]
#[path = "../crates/resources/src/engine/mod.rs"]
pub mod engine;
#[doc(hidden)]
#[path = "../crates/base/src/events/mod.rs"]
pub mod events;
#[doc(hidden)]
#[path = "../crates/exchange/src/exchange/mod.rs"]
pub mod exchange;
#[path = "../crates/site/src/expand/mod.rs"]
pub mod expand;
#[doc(hidden)]
#[path = "../crates/base/src/facts/mod.rs"]
pub mod facts;
mod fleet;
#[path = "../crates/resources/src/graph/mod.rs"]
pub mod graph;
#[cfg(test)]
#[path = "../crates/site/src/graph_tests/mod.rs"]
mod graph_tests;
#[path = "../crates/base/src/ident.rs"]
pub mod ident;
mod installation;
#[doc(hidden)]
#[path = "../crates/exchange/src/jobs/mod.rs"]
pub mod jobs;
#[doc(hidden)]
#[path = "../crates/resources/src/kind/mod.rs"]
pub mod kind;
#[doc(hidden)]
#[path = "../crates/template/src/matching/mod.rs"]
pub mod matching;
#[path = "../crates/site/src/mcl/mod.rs"]
mod mcl;
#[doc(hidden)]
#[path = "../crates/base/src/metrics.rs"]
pub mod metrics;
#[path = "../crates/resources/src/picture/mod.rs"]
pub mod picture;
#[doc(hidden)]
pub mod protocol;
#[doc(hidden)]
#[path = "../crates/exchange/src/questions.rs"]
pub mod questions;
#[doc(hidden)]
#[path = "../crates/base/src/seal.rs"]
pub mod seal;
#[path = "../crates/base/src/secrets/mod.rs"]
mod secrets;
#[path = "../crates/base/src/spec/mod.rs"]
pub mod spec;
#[path = "../crates/base/src/state_file/mod.rs"]
mod state_file;
mod stderr;
#[doc(hidden)]
#[path = "../crates/base/src/store/mod.rs"]
pub mod store;
#[path = "../crates/template/src/lib.rs"]
mod template;
#[path = "../crates/resources/src/undo/mod.rs"]
mod undo;
#[path = "../crates/site/src/yaml/mod.rs"]
pub mod yaml;
