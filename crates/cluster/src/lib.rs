//! Hosts form one etcd cluster by themselves.
//!
//! The agent starts the [`runtime`], and gets a handle with the status and the store. `runtime` and
//! [`etcd_store`] do all input and output. The other modules are pure, and make the decisions. A
//! module in `runtime` has the same name as the pure module that it serves.

#![expect(missing_docs, reason = "a name that only the crates above use may speak for itself")]
#![cfg_attr(not(test), warn(clippy::print_stdout, clippy::print_stderr))]

pub mod address;
pub mod error;
pub mod etcd;
pub mod etcd_store;
pub mod leader;
pub mod leave;
pub mod member_id;
pub mod membership;
pub mod name_claim;
pub mod protections;
pub mod quorum;
pub mod records;
pub mod recovery;
pub mod report;
pub mod requests;
pub mod restore;
pub mod runtime;
pub mod startup;
pub mod state_folder;
pub mod time;
pub mod tls;
pub mod topology;

pub use error::StartError;
pub use error::is_disk_full;

pub use self::topology::status::{ClusterStatus, ClusterView, MemberView, Role, missing_voters};
