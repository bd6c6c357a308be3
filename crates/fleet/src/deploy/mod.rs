//! The input and output of a deploy: reads its directory, checks it for every host, seals its
//! secrets, and drives its rollout.

use crate::{CommandError, EXIT_INTERRUPTED, lock};
use quorate_base::ident::HostName;

pub mod destructive_text;
pub mod driver;
mod healthy;
pub mod inquiry;
pub mod lockouts;
pub(crate) mod moves;
pub mod secrets;
pub mod source;
pub(crate) mod watch;
mod writer;

/// The text that is appended to the error message when the files to deploy contain mistakes.
pub const NOTHING_DEPLOYED: &str = "; nothing was deployed";

pub fn failed(why: impl std::fmt::Display) -> CommandError {
    CommandError::failed(why.to_string())
}

pub fn names(hosts: &[HostName]) -> String {
    hosts.iter().map(HostName::as_str).collect::<Vec<_>>().join(", ")
}

/// Runs a command. Ctrl-C ends it at once. The interrupted command releases the deploy lock, but
/// does not undo a deploy that is already stored.
pub async fn until_interrupted<T>(
    command: impl Future<Output = Result<T, CommandError>>,
) -> Result<T, CommandError> {
    tokio::select! {
        done = command => done,
        _ = tokio::signal::ctrl_c() => {
            lock::release().await;
            let next = "interrupted; `quorate deploy status` shows which deploy the hosts run";
            Err(CommandError { code: EXIT_INTERRUPTED, sentence: next.to_owned() })
        }
    }
}
