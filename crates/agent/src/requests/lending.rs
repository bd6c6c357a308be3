//! Decides which requests a voter carries out for a deployer.

use crate::api::socket::Question;
use quorate_base::ident::shown;
use quorate_cluster::requests::Request as Cluster;
use quorate_cluster::tls::succession::Step;
use quorate_exchange::exports::requests::{AuthVerb, Request as Site};

/// What a voter does with a request.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Ruling {
    /// It answers, and nothing changes.
    Reads,
    /// It acts, and records an event with this text.
    Changes(String),
    /// The request works only on the host itself. It may hand out the voter's own keys.
    Refused,
}

pub(super) fn ruling(question: &Question) -> Ruling {
    match question {
        Question::Cluster(request) => of_cluster(request),
        Question::Site(request) => of_site(request),
        _ => Ruling::Refused,
    }
}

fn changes(what: &str, subject: &str) -> Ruling {
    Ruling::Changes(format!("asked to {what} {}", shown(subject)))
}

fn of_cluster(request: &Cluster) -> Ruling {
    match request {
        Cluster::Explain
        | Cluster::History
        | Cluster::Authority { step: Step::Show }
        | Cluster::Size { dry: true, .. }
        | Cluster::Size { n: None, .. }
        | Cluster::Leave { host: Some(_), dry: true }
        | Cluster::Remove { dry: true, .. } => Ruling::Reads,
        Cluster::Size { n: Some(size), .. } => {
            changes("set the desired size to", &size.to_string())
        }
        Cluster::Leave { host: Some(host), .. } => {
            changes("stop the agent and the member of", host)
        }
        Cluster::Remove { host, .. } => changes("remove the member of", host),
        Cluster::MoveLeader { host } => changes("move the leadership to", host),
        Cluster::Away { host, .. } => changes("set the planned absence of", host),
        Cluster::Restart { host } => changes("restart the agent of", host),
        Cluster::LoginToken(terms) => {
            changes("create a token for a", if terms.reader { "reader" } else { "deployer" })
        }
        _ => Ruling::Refused,
    }
}

fn of_site(request: &Site) -> Ruling {
    match request {
        Site::Auth(AuthVerb::Status) | Site::Purge { dry: true, .. } => Ruling::Reads,
        Site::Decommission { host, undo: false } => changes("decommission", host),
        Site::Decommission { host, undo: true } => changes("readmit", host),
        Site::NoteWithdrawals { host, .. } => changes("note the withdrawn exports of", host),
        Site::Expel { host } => changes("expel", host),
        Site::ReleaseLocks { host } => changes("release the locks of", host),
        Site::Purge { from, .. } => {
            changes("purge the exports of", from.as_deref().unwrap_or("gone hosts"))
        }
        Site::SetPolicy { .. } => changes("change", "the export policy"),
        Site::Auth(AuthVerb::Enable { .. }) => changes("enable", "authentication"),
        Site::Auth(AuthVerb::Disable) => changes("disable", "authentication"),
        Site::Auth(AuthVerb::Revoke { name }) => changes("revoke the login", name),
        // A deployer reads these itself, and labels have an older question.
        Site::Hosts | Site::Locks | Site::Policy | Site::Exports { .. } | Site::Label { .. } => {
            Ruling::Refused
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn voter_lends_neither_its_keys_nor_an_untraced_login() {
        for request in [
            Cluster::StoreAccess,
            Cluster::DeployerToken { seconds: 1, uses: 1 },
            Cluster::ReaderToken { seconds: 1, uses: 1 },
            Cluster::Leave { host: None, dry: false },
            Cluster::Authority { step: Step::Begin },
        ] {
            assert_eq!(ruling(&Question::Cluster(request)), Ruling::Refused);
        }
    }
}
