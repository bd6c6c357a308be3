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
//! programs and tests, and can change at any time. `ARCHITECTURE.md` is the map of the code.

// Avoid `println!`, which panics if the reader has closed the pipe, as in `| head`.
#![cfg_attr(not(test), warn(clippy::print_stdout, clippy::print_stderr))]

// `.cargo/config.toml` sets `QUORATE_CHECKOUT` to the path of the checkout. This line uses the
// variable, so cargo rebuilds the library when that path changes.
const _: Option<&str> = option_env!("QUORATE_CHECKOUT");

#[doc(hidden)]
pub mod agent;
#[doc(hidden)]
pub mod cli;
mod colour;
mod fleet;
mod installation;
#[doc(hidden)]
pub mod protocol;
mod stderr;

// For the project's own programs and tests.
#[doc(hidden)]
pub use {
    quorate_base::{events, facts, metrics, seal, store},
    quorate_cluster as cluster,
    quorate_exchange::{deploy, exchange, gate, jobs, locks, questions, turns},
    quorate_resources::{engine, kind},
    quorate_template::matching,
};

// What other programs may use. The lists are explicit, so that a name that one crate opens for
// another does not become a promise.

/// Diagnostics about a text, such as a graph file: what is wrong, where, and how to fix it.
pub mod diag {
    pub use quorate_base::diag::{
        Diagnostic, Severity, Sources, Span, nearest, render, render_for_log, sort, suggest,
    };
}

/// Names: resource ids, host names, and their encoding in store keys.
pub mod ident {
    pub use quorate_base::ident::{
        HostName, HostNameError, Lenient, NAME_BYTES_MAX, ResourceId, counted, decode_segment,
        encode_segment, shown,
    };
}

/// The data types for the parts of a graph file: fields, meta parameters, lifetimes and collect
/// rules.
pub mod spec {
    pub use quorate_base::spec::{
        CollectRule, Export, Fields, FullRule, HostSelector, Limit, Meta, Receive, ReceiveSpec,
        Retry, Semaphore, SemaphoreError, Terms, Value,
    };

    /// A collect rule in quorate's format, which has more options than mgmt's.
    pub mod rule {
        pub use quorate_base::spec::rule::{
            Conflict, Consent, Expect, FullRule, Gather, Gone, HostSelector, LabelTest, Lifetime,
            Matcher, Own, PolicyRule, Reference, Take, Terms, Wait, Where, duration, label,
            mention, seconds,
        };
    }
}

/// The graph: resources in the order in which they run, ready for the engine.
pub mod graph {
    pub use quorate_resources::graph::{
        Built, Collected, Compiled, Edge, EdgeOrigin, EdgeSpec, FieldMistake, Graph, Origin,
        PathOf, Program, ResourceSpec, Vertex, add_automatic_edges, amend, amend_collected,
        compile, compile_with, declared_cycles, ranks, stated_edges,
    };
}

/// Renders a graph in several formats.
pub mod picture {
    pub use quorate_resources::picture::{
        Link, Node, Picture, Standing, dot, mermaid, of, svg, text,
    };
}

/// Converts the text of a graph file to a `Program`, and finds all mistakes with their positions.
pub mod yaml {
    pub use quorate_site::yaml::{
        TEXT_BYTES_MAX, check, parse, parse_with, policy, policy_text, role_schema, rules, schema,
        site_schema,
    };
}

/// Expands a site for one host into a `Program`.
pub mod expand {
    pub use quorate_site::expand::{
        Expansion, Files, Host, Memo, OVERRIDE_KEYS, Private, ROLE_KEYS, Reading, ResourceStory,
        Roles, SECRET_BYTES_MAX, SITE_KEYS, Secret, SecretHolders, Source, Step, Story, USE_KEYS,
        VariableStory, is_site, without_stamps,
    };
}
