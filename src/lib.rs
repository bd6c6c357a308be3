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
//! Only what this example needs stays the same between versions, together with `yaml::check`, the
//! other formats of [`picture`], and host names. Every other name is internal, and any type may get
//! more fields or variants. `ARCHITECTURE.md` is the map of the code.
//!
//! The dependency `etcd-client` runs the program `protoc` in its build. To do without it, copy the
//! section `[patch.crates-io]` from quorate's `Cargo.toml` into your workspace, and adjust it.

// Avoid `println!`, which panics if the reader has closed the pipe, as in `| head`.
#![cfg_attr(not(test), warn(clippy::print_stdout, clippy::print_stderr))]

// `.cargo/config.toml` sets `QUORATE_CHECKOUT` to the path of the checkout. This line uses the
// variable, so cargo rebuilds the library when that path changes.
const _: Option<&str> = option_env!("QUORATE_CHECKOUT");

pub mod cli;

pub use quorate_base::{diag, ident};
pub use quorate_engine::{graph, picture};
pub use quorate_site::yaml;
