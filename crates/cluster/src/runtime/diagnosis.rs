//! Finds out why a running agent cannot use a store that is up, and reports the cause in the log
//! and in the status. A starting agent makes the same checks, but exits if one of them fails.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use thiserror::Error;

use super::Context;
use crate::address::{CLIENT_PORT, Url};
use crate::etcd_store::{Obstacle, Obstacles};
use crate::member_id::show_id;
use crate::startup::{DataOwner, KEEP_THE_DATA};
use crate::tls::TlsError;
use quorate_base::store::retry::Backoff;

/// The first and the longest pause before a check. A check costs a handshake with each member, and
/// an election or a restart is often over before the first one.
const PAUSES: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(16));

/// Why this host is locked out of its store until an operator acts.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub(super) enum Lockout {
    /// Another cluster has taken the place of this host's cluster.
    #[error(
        "{url} is in cluster {theirs}, but this host belongs to cluster {ours}; if the cluster was \
         restored or replaced, stop the agent, run `quorate cluster rejoin`, and start it again"
    )]
    OtherCluster { url: String, theirs: String, ours: String },
    /// The same for a host with etcd data, which must not be advised to give it up.
    #[error("{url} is in another cluster; {KEEP_THE_DATA}")]
    OtherClusterBesideData { url: String },
    /// Like [`Self::OtherAuthority`], for a host with etcd data.
    #[error(
        "{url} uses a different CA than this host; if you have replaced the CA, restart the agent \
         with a new join token; otherwise, {KEEP_THE_DATA}"
    )]
    OtherAuthorityBesideData { url: String },
    /// etcd rejects the user or the password.
    #[error("{0}, and restart the agent")]
    Password(TlsError),
    /// The cluster has a CA of its own, and a member now uses another one.
    #[error(
        "{url} uses a different CA than this host; if the cluster was restored on a new server or \
         its CA was replaced, stop the agent, run `quorate state reset`, and start it with a new \
         join token"
    )]
    OtherAuthority { url: String },
    /// A member rejects the certificate from the operator's files.
    #[error("{0}; check --cert-file and --key-file, and restart the agent")]
    OwnCertificate(TlsError),
    /// A member's certificate was not issued by a CA from the operator's file.
    #[error(
        "the certificate of {url} was issued by a different CA than {trusted}; add its CA to that \
         file, and restart the agent"
    )]
    UntrustedMember { url: String, trusted: String },
    /// Any other problem with TLS.
    #[error(transparent)]
    Tls(TlsError),
}

impl Lockout {
    /// Adds the next step for a running agent. `by_authority` says whether the cluster's own CA
    /// issues the certificates.
    fn of(error: TlsError, by_authority: bool) -> Lockout {
        match error {
            TlsError::SeedRefusesUser { .. } => Lockout::Password(error),
            TlsError::SeedOtherAuthority { url, .. } | TlsError::SeedRefusesOurs { url, .. }
                if by_authority =>
            {
                Lockout::OtherAuthority { url }
            }
            TlsError::SeedOtherAuthority { url, trusted } => {
                Lockout::UntrustedMember { url, trusted }
            }
            TlsError::SeedRefusesOurs { .. } => Lockout::OwnCertificate(error),
            other => Lockout::Tls(other),
        }
    }

    /// Replaces the advice to forget the cluster.
    fn beside_data(self) -> Lockout {
        match self {
            Lockout::OtherCluster { url, .. } => Lockout::OtherClusterBesideData { url },
            Lockout::OtherAuthority { url } => Lockout::OtherAuthorityBesideData { url },
            other => other,
        }
    }
}

/// Keeps the signal `lockout` up to date until this future is dropped.
pub(super) async fn run(agent: Arc<Context>) {
    let mut obstacles = agent.endpoints.obstacles();
    while obstacles.wait_for(|found| !found.is_empty()).await.is_ok() {
        tokio::select! {
            _ = obstacles.wait_for(Obstacles::is_empty) => {}
            () = examine_outage(&agent) => {}
        }
        if report(&agent, None).is_some() {
            agent.signals.status_requested.notify_one();
        }
    }
}

/// Passes a finding to the other tasks and to the status, and returns the previous one.
fn report(agent: &Context, lockout: Option<Lockout>) -> Option<Lockout> {
    let text = lockout.as_ref().map(Lockout::to_string);
    agent.status.send_if_modified(|status| {
        let is_new = status.lockout != text;
        status.lockout = text;
        is_new
    });
    agent.signals.lockout.send_replace(lockout)
}

/// Looks for the cause of an outage again and again, and logs each cause once.
async fn examine_outage(agent: &Context) {
    let mut backoff = Backoff::new(PAUSES.0, PAUSES.1);
    let mut logged = Vec::new();
    loop {
        backoff.wait().await;
        let lockout = find(agent).await;
        if let Some(lockout) = &lockout {
            if !logged.contains(lockout) {
                tracing::warn!("cannot use the store: {lockout}");
                logged.push(lockout.clone());
            }
            // The next probe of the members may be a minute away.
            agent.status.send_modify(|status| {
                if let Some(cluster) = &mut status.cluster {
                    cluster.note = Some(lockout.to_string());
                }
            });
        }
        report(agent, lockout);
    }
}

async fn find(agent: &Context) -> Option<Lockout> {
    let mut obstacles = agent.endpoints.obstacles().borrow().clone();
    // If the cluster of this host only lacks a leader, an outdated seed is not the cause.
    if obstacles.values().any(|obstacle| *obstacle == Obstacle::NoLeader) {
        let voters = agent.endpoints.urls();
        obstacles.retain(|url, _| voters.contains(url));
    }
    let examined = obstacles.into_iter().map(|(url, obstacle)| examine(agent, url, obstacle));
    let lockout = join_all(examined).await.into_iter().flatten().next()?;
    Some(if agent.folder.data() == DataOwner::Ours { lockout.beside_data() } else { lockout })
}

async fn examine(agent: &Context, url: String, obstacle: Obstacle) -> Option<Lockout> {
    let error = match obstacle {
        Obstacle::Slow | Obstacle::NoLeader => return None,
        Obstacle::OtherCluster(theirs) => {
            let ours = show_id(agent.endpoints.expected()?);
            return Some(Lockout::OtherCluster { url, theirs: show_id(theirs), ours });
        }
        Obstacle::LoginRejected(why) => {
            TlsError::SeedRefusesUser { url, user: agent.tls.access.user()?.to_owned(), why }
        }
        // In TLS 1.3, a rejected client certificate can look like a closed connection.
        Obstacle::Refused => handshake_error(agent, &url).await?,
        Obstacle::Tls(why) => {
            handshake_error(agent, &url).await.unwrap_or(TlsError::SeedOther { url, why })
        }
    };
    Some(Lockout::of(error, agent.tls.by_authority()))
}

async fn handshake_error(agent: &Context, url: &str) -> Option<TlsError> {
    // The certificate of the local etcd names the advertised address, not the one in `own_url`.
    let url = match agent.addresses.client.first() {
        Some(advertised) if url == agent.own_url => advertised,
        _ => url,
    };
    agent.tls.examine_member(&Url::parse("--seeds", url, CLIENT_PORT).ok()?).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn certificate_lockout_names_the_next_step() {
        let url = || "https://h1:2379".to_owned();
        let theirs = TlsError::SeedOtherAuthority { url: url(), trusted: "ca.pem".into() };
        let ours = TlsError::SeedRefusesOurs { url: url(), alert: "UnknownCA".into() };
        for (error, by_authority, step) in [
            (&theirs, true, "`quorate state reset`"),
            (&ours, true, "`quorate state reset`"),
            (&theirs, false, "ca.pem; add its CA to that file"),
            (&ours, false, "check --cert-file"),
        ] {
            let text = Lockout::of(error.clone(), by_authority).to_string();
            assert!(text.contains("https://h1:2379") && text.contains(step), "{text}");
        }
    }
}
