//! Decides what a deploy contains: reads its directory, checks it for every host, and seals its
//! secrets.

use crate::fleet::CommandError;
use quorate_base::ident::HostName;

pub(crate) mod check;
pub(crate) mod secrets;
pub(crate) mod source;
pub(crate) mod writer;

/// The text that is appended to the error message when the files to deploy contain mistakes.
pub(crate) const NOTHING_DEPLOYED: &str = "; nothing was deployed";

pub(crate) fn failed(why: impl std::fmt::Display) -> CommandError {
    CommandError::failed(why.to_string())
}

pub(crate) fn names(hosts: &[HostName]) -> String {
    hosts.iter().map(HostName::as_str).collect::<Vec<_>>().join(", ")
}
