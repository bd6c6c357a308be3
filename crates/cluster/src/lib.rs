//! Membership: how hosts form one etcd cluster by themselves.
//!
//! All modules except [`shell`] are pure: they take values and return values. [`shell`] reads their
//! input and carries out their decisions. Each module in `shell` has the same name as the pure
//! module that it serves.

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
pub mod runtime;
pub mod startup;
pub mod state_folder;
pub mod time;
pub mod tls;
pub mod topology;

pub use error::StartError;
pub(crate) use error::is_disk_full;

pub use self::topology::status::{ClusterStatus, ClusterView, MemberView, Role};
