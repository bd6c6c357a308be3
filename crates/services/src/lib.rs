//! The services of one host: when their files may change, when they may restart, and which of their
//! exports are published. This is one host's part in a rolling restart, which is called its *turn*.
//!
//! The crate only decides: it has no I/O and no clock. Start with [`HostServices`], which takes the
//! agent's events, returns the effects for the agent to carry out, and joins these parts:
//!
//! | Part | Decides |
//! |---|---|
//! | `declared`, `record` | which resources make up a service, and with which it last started |
//! | `relations` | which services can matter to each other's turns |
//! | `turns`, `tracked`, `rules` | when a service gets its turn, and whether the turn has passed |
//! | `peers`, `min_up`, `last_entry` | whether enough other hosts are healthy to stand in |
//! | `primary` | when the primary of a service may hand its role over, and restart |
//! | `leaving` | when a service that the site has removed from this host may stop |
//! | `stops`, `failures` | when a change counts as failed on this host, and for how long |
//! | `gate` | which exports are published, and when a drain is over |
//! | `locker` | which requests take and release the host's locks |
//! | `held_runs` | whether a run of the engine may change its resource meanwhile |
//!
//! The parts read the host's state through `view`. They answer with a `turn_effect` to carry out,
//! or with a `turn_wait` that explains a delay.

#![expect(missing_docs, reason = "a name that only the crates above use may speak for itself")]
#![cfg_attr(not(test), warn(clippy::print_stdout, clippy::print_stderr))]

mod declared;
mod failures;
mod gate;
mod held_runs;
mod host_services;
mod last_entry;
mod leaving;
mod locker;
mod min_up;
mod peers;
mod primary;
mod record;
mod relations;
mod rules;
mod stops;
mod tracked;
mod turn_effect;
mod turn_wait;
mod turns;
mod view;

pub use self::gate::{DrainReport, Gate, Offer, Round, Subject};
pub use self::held_runs::{EndedRun, HeldRuns, RunFate, RunTerms};
pub use self::host_services::{HostServices, ServiceEffect};
pub use self::locker::{Demand, LockEvent, LockRequest, LockWish, Locker};
pub use self::primary::SwitchoverRequest;
pub use self::turns::RecordedProbes;
pub use self::view::{CheckHealth, HostSurroundings};
