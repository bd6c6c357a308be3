//! Takes a deploy or a rollback from host to host.

mod rules;

pub use self::rules::*;
use super::{Changes, DeployRecord, Deploys, Refused, Submission, progress};
