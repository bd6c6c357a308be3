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
pub mod cluster;
mod deadline;
#[doc(hidden)]
pub mod deploy;
mod desired;
pub mod diag;
mod disk;
#[doc(hidden)]
pub mod engine;
#[doc(hidden)]
pub mod events;
#[doc(hidden)]
pub mod exchange;
pub mod expand;
#[doc(hidden)]
pub mod facts;
mod fleet;
pub mod graph;
#[cfg(test)]
mod graph_tests;
pub mod ident;
mod installation;
#[doc(hidden)]
pub mod jobs;
#[doc(hidden)]
pub mod kind;
#[doc(hidden)]
pub mod matching;
mod mcl;
#[doc(hidden)]
pub mod metrics;
pub mod picture;
#[doc(hidden)]
pub mod protocol;
#[doc(hidden)]
pub mod questions;
#[doc(hidden)]
pub mod seal;
mod secrets;
pub mod spec;
mod state_file;
mod stderr;
#[doc(hidden)]
pub mod store;
mod template;
mod undo;
pub mod yaml;
