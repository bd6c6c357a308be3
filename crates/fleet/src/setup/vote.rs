//! Finds out whether a host that has joined can be a voter. Otherwise, nobody would learn of a
//! closed port until the cluster needs the host.

use std::net::TcpListener;
use std::path::Path;
use std::time::Duration;

use super::settings;
use crate::progress::Waiting;
use quorate_agent::api::{socket, status};
use quorate_agent::installation::{identity, service};
use quorate_base::ident::listed;
use quorate_cluster::address::{CLIENT_PORT, Url};
use quorate_cluster::leader::decide::{DecisionInput, UnusableReason};
use quorate_cluster::leader::eligible::Excluded;
use quorate_cluster::leader::explanation::Explanation;
use quorate_cluster::leader::plan;
use quorate_cluster::requests::{Answer, Request};
use quorate_cluster::runtime::{HostCertificate, closed_among};
use quorate_cluster::tls::join;
use quorate_protocol::status::Role;

/// How long the controller may take to give a host its role.
const SETTLE: Duration = Duration::from_secs(20);
/// How long a new voter may take to open its join port.
const OPENING: Duration = Duration::from_secs(3);

/// What the controller has in store for a host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Prospect {
    /// Its role is about to change.
    Moving,
    Steady,
    /// It would be a member, but something is wrong with it.
    Barred,
    /// A label keeps it from voting.
    Unwanted,
}

fn prospect(seen: &DecisionInput, host: &str) -> Prospect {
    let is_calm = || seen.ticket.is_none() && plan::plan(seen).steps.is_empty();
    if seen.voters.iter().any(|voter| voter.host == host && voter.up) {
        return Prospect::Steady;
    }
    if seen.learners.iter().any(|learner| learner.host == host && learner.ready) && is_calm() {
        return Prospect::Steady;
    }
    let Some(spare) = seen.spares.iter().find(|spare| spare.host == host) else {
        return Prospect::Moving;
    };
    match &spare.barred {
        None if is_calm() => Prospect::Steady,
        None | Some(UnusableReason::Resting | UnusableReason::Leaving) => Prospect::Moving,
        Some(UnusableReason::Excluded(Excluded::ByLabel | Excluded::NotChosen)) => {
            Prospect::Unwanted
        }
        Some(_) => Prospect::Barred,
    }
}

/// Says why this host cannot be a voter, unless that is what the user wants.
pub(super) async fn obstacle(folder: &Path, limit: Duration) -> Option<String> {
    let status = status::ask(folder).ok()?;
    let variables = service::environment().await.ok()?;
    if settings::is_client(&variables) {
        return None;
    }
    if status.etcd == Some(None) {
        let why = status.reason.as_deref().unwrap_or("it has no usable etcd");
        return Some(format!("this host cannot be a voter: {why}; pass --etcd or --no-server"));
    }

    let (prospect, reason) = await_role(folder, &status.host, limit.min(SETTLE)).await;
    // A port is also closed while etcd starts, and a busy voter may answer late. So look twice.
    obstacle_now(folder, prospect, &reason).await?;
    obstacle_now(folder, prospect, &reason).await
}

async fn obstacle_now(folder: &Path, prospect: Prospect, reason: &str) -> Option<String> {
    let variables = service::environment().await.ok()?;
    let status = status::ask(folder).ok()?;
    let is_spare = status.role == Role::Volunteer;
    if prospect == Prospect::Unwanted || (prospect == Prospect::Moving && is_spare) {
        return None;
    }
    let members = status.cluster.iter().flat_map(|cluster| &cluster.members);
    let voters = members.filter(|it| it.role == Role::Voter && it.up && it.host != status.host);
    let first = |urls: &[String]| Url::parse("", urls.first()?, CLIENT_PORT).ok();
    let (clients, peers): (Vec<Url>, Vec<Url>) =
        voters.filter_map(|voter| first(&voter.client).zip(first(&voter.peer))).unzip();

    let held = hold_idle_ports(&variables, status.role.known());
    let inward = closed_to(folder, &clients).await;
    drop(held);
    let outward = closed_among(&peers).await;
    let (who, closed) = match (&inward[..], &outward[..]) {
        ([], []) if prospect != Prospect::Barred => return None,
        ([], []) => return Some(format!("this host cannot be a voter: it {reason}")),
        ([], _) => ("it", outward),
        _ => ("the voters", inward),
    };
    Some(format!(
        "this host cannot work as a voter, because {who} cannot reach {}; open these ports in \
         the firewall, or pass another --address or --no-server",
        listed(closed.iter().map(|url| url.trim_start_matches("https://")))
    ))
}

/// Returns the last prospect, and the controller's words for it.
async fn await_role(folder: &Path, host: &str, limit: Duration) -> (Prospect, String) {
    let mut waiting = Waiting::new(limit);
    loop {
        if let Ok(Answer::Explain(explanation)) = socket::ask_cluster(folder, &Request::Explain) {
            let Explanation { seen, held, .. } = *explanation;
            let prospect = prospect(&seen, host);
            if prospect != Prospect::Moving {
                let own = held.into_iter().find(|waiting| waiting.host == host);
                return (prospect, own.map(|own| own.reason).unwrap_or_default());
            }
        }
        if !waiting.again("for this host's place in the cluster").await {
            return (Prospect::Moving, String::new());
        }
    }
}

/// Listens on the ports that the host will need later. An idle port looks like a closed one.
fn hold_idle_ports(variables: &service::Variables, role: Option<Role>) -> Vec<TcpListener> {
    let [client, peer] = settings::listen_urls(variables);
    let join_port = variables.get("QUORATE_JOIN_PORT").and_then(|port| port.parse().ok());
    let for_joins = client.as_ref().and_then(|client| join::beside(client, join_port));
    let idle = match role {
        Some(Role::Voter) => Vec::new(),
        Some(Role::Volunteer) => vec![client, peer, for_joins],
        _ => vec![for_joins],
    };
    idle.into_iter().flatten().flat_map(|url| TcpListener::bind((url.host, url.port))).collect()
}

/// The URLs of this host that the voters cannot reach.
async fn closed_to(folder: &Path, voters: &[Url]) -> Vec<String> {
    let Some(certificate) = identity(folder).and_then(|it| HostCertificate::read(folder, it))
    else {
        return Vec::new();
    };
    let mut waiting = Waiting::new(OPENING);
    loop {
        let closed = certificate.closed_ports(voters).await.unwrap_or_default();
        if closed.is_empty() || !waiting.again("for the ports of this host").await {
            return closed;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_cluster::leader::decide::{SpareHost, Voter};

    #[test]
    fn spare_is_steady_only_if_the_cluster_needs_no_member() {
        let of = |desired, barred| {
            let voter = Voter { id: 1, host: "h1".into(), up: true, ..Voter::default() };
            let spare = SpareHost { host: "h2".into(), barred, ..SpareHost::default() };
            let (voters, spares) = (vec![voter], vec![spare]);
            let seen = DecisionInput {
                desired,
                floor: 1,
                leader: 1,
                voters,
                spares,
                ..Default::default()
            };
            prospect(&seen, "h2")
        };
        assert_eq!([of(1, None), of(3, None)], [Prospect::Steady, Prospect::Moving]);
        let failed = UnusableReason::Quarantined { fails: 1, why: String::new() };
        assert_eq!(of(3, Some(failed)), Prospect::Barred);
        assert_eq!(of(3, Some(UnusableReason::Excluded(Excluded::ByLabel))), Prospect::Unwanted);
    }
}
