//! The dashboard: for test nodes, for real clusters, and for recordings.
//!
//! Data flows one way. `follow` reads the nodes and the engine, and yields [`Observation`]s. Those
//! of a real cluster are [`Snapshot`]s of its store. A [`Story`] turns them into [`Step`]s. The
//! scripts in `page/` add the steps up, and draw the sum. Only the [`Details`] of a host are read
//! on request.

mod collected;
mod details;
pub mod error_text;
mod follow;
mod history;
mod node;
mod observation;
mod questions;
mod stored_exports;
mod story;

pub use details::{Answers, Details, details};
pub use follow::{Follower, now_ms};
pub use history::History;
pub use observation::{Banner, Observation, Port, Tone, What, plain, recording};
pub use quorate_protocol::snapshot::{Contact, HostReport, Rollout, Snapshot};
pub use story::{Button, Step, Story};

/// The styles of the dashboard. They apply only below an element of the class `view`.
pub const STYLE: &str = include_str!("page/style.css");
/// The scripts that draw a dashboard.
pub const DRAW: &str = concat!(
    include_str!("page/model.js"),
    include_str!("page/store.js"),
    include_str!("page/hosts.js")
);
/// The script that plays steps, and starts the recordings of a page. It needs [`DRAW`].
pub const TIME: &str = include_str!("page/time.js");

const SCRIPT: &str = "text/javascript; charset=utf-8";

/// The files of the live page, each with its path and its media type.
pub const FILES: [(&str, &str, &str); 8] = [
    ("/", "text/html; charset=utf-8", include_str!("page/index.html")),
    ("/style.css", "text/css; charset=utf-8", STYLE),
    ("/model.js", SCRIPT, include_str!("page/model.js")),
    ("/store.js", SCRIPT, include_str!("page/store.js")),
    ("/hosts.js", SCRIPT, include_str!("page/hosts.js")),
    ("/time.js", SCRIPT, TIME),
    ("/details.js", SCRIPT, include_str!("page/details.js")),
    ("/buttons.js", SCRIPT, include_str!("page/buttons.js")),
];
