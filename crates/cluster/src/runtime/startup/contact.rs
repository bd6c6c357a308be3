//! Asks each known member for its view of the cluster, before the agent decides how to start.
//! Rejects a seed URL that points to a member's peer port.

use std::collections::HashSet;
use std::net::SocketAddr;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::timeout;

use crate::StartError;
use crate::address::{Addresses, Url};
use crate::runtime::etcd::rpc::{Member, Rpc};
use crate::runtime::{state_folder, tls};
use crate::startup::{Contact, Listed};
use crate::state_folder::StateIdentity;

/// How long a restarting member waits for the other members to answer. If they have no quorum, they
/// might not answer until this member runs. A long wait would then only delay the restart, so the
/// wait is short.
///
/// But a healthy cluster must have time to answer, even on a slow network. Suppose this machine is
/// a clone of a member that is still running. Only the cluster's answer reveals that the original
/// member is running. Without the answer, the agent would start a second etcd for the same member.
const COLD: Duration = Duration::from_millis(700);

/// Returns the client URLs to contact: first the stored URLs of the voters, then the seeds.
pub(crate) fn remembered(folder: &state_folder::StateFolder, addresses: &Addresses) -> Vec<String> {
    let mut urls = folder.remembered_endpoints();
    urls.extend(addresses.seeds.iter().map(|s| s.text.clone()));
    urls.retain(|url| !addresses.client.contains(url));
    let mut seen = HashSet::new();
    urls.retain(|url| seen.insert(url.clone()));
    urls
}

/// The result of contacting the known hosts. If a contacted host belongs to another cluster, the
/// field `stranger` holds that host's URL and cluster ID.
pub(crate) struct Contacted {
    pub(crate) answer: Contact,
    pub(crate) stranger: Option<(String, u64)>,
    pub(crate) ours: Option<u64>,
    /// Whether any of the contacted hosts reported that the cluster has a leader.
    pub(crate) led: bool,
}

/// Contacts all known hosts at startup. Also gets this host's certificate, and checks for
/// configuration errors that make the seeds unreachable.
///
/// `cold` is true if this host is a member that restarts with its data. The other members may then
/// be unable to answer until this host's etcd restores the quorum. So the wait for answers is
/// limited to [`COLD`].
pub(crate) async fn make(
    rpc: &Rpc,
    known: &[String],
    (addresses, identity): (&Addresses, &StateIdentity),
    tls: &tls::Credentials,
    cold: bool,
) -> Result<Contacted, StartError> {
    let ask = |patience| contact(rpc, known, addresses, identity, patience);
    let any_answers = async {
        let asked = addresses.seeds.iter().map(|seed| rpc.members(&seed.text));
        join_all(asked).await.iter().any(Option::is_some)
    };
    let examined = tls.examine(addresses, any_answers);
    if !cold {
        examined.await?;
        tls.admit(&addresses.seeds).await?;
        return ask(Duration::MAX).await;
    }
    tls.admit(&addresses.seeds).await?;
    let (examined, contact) = tokio::join!(timeout(COLD, examined), ask(COLD));
    if let Ok(examined) = examined {
        examined?;
    }
    match contact? {
        // The hosts that answered so far do not list this member. If this result were returned, the
        // agent would conclude that the member was removed, and archive its data. So first ask
        // again, and give every host enough time to answer.
        Contacted { answer: Contact::Answers(Listed::No), .. } => ask(Duration::MAX).await,
        contact => Ok(contact),
    }
}

/// Asks each known host once for its member list and its etcd status. Asks the hosts in parallel,
/// and waits up to `patience` for each host.
async fn contact(
    rpc: &Rpc,
    known: &[String],
    addresses: &Addresses,
    identity: &StateIdentity,
    patience: Duration,
) -> Result<Contacted, StartError> {
    let asked = known.iter().map(|url| async move {
        let both = async {
            let list = rpc.members(url).await?;
            Some((list, rpc.probe(url).await))
        };
        (url, timeout(patience, both).await.ok().flatten())
    });
    let answers = join_all(asked).await;
    let ours = identity.cluster_id;
    if answers.iter().all(|(_, answer)| answer.is_none()) && !identity.is_of_cluster() {
        silent_peer_ports(rpc, &addresses.seeds).await?;
    }
    let mut contacted = Contacted { answer: Contact::Silent, stranger: None, ours, led: false };
    for (url, answer) in answers {
        let Some(((cluster, members), probe)) = answer else { continue };
        if let Some(seed) = addresses.seeds.iter().find(|s| s.text == *url) {
            peer_port(seed, &members).await?;
        }
        if identity.cluster_id.is_some_and(|ours| ours != cluster) {
            contacted.stranger = Some((url.clone(), cluster));
            if contacted.answer == Contact::Silent {
                contacted.answer = Contact::Foreign;
            }
            continue;
        }
        let listed = identity.member.is_some_and(|own| members.iter().any(|m| m.id == own));
        let led = probe.is_some_and(|probe| probe.leader != 0);
        if identity.member.is_some() && !listed && !led {
            // Ignore this answer. The local member is missing from the list, but the contacted etcd
            // did not report a leader. Its list may therefore be out of date.
            continue;
        }
        // Try to start etcd if this member is in the member list of at least one host. If the
        // member was in fact removed, etcd detects the removal itself.
        let listed = listed || contacted.answer == Contact::Answers(Listed::Yes);
        contacted.answer = Contact::Answers(if listed { Listed::Yes } else { Listed::No });
        contacted.led |= led;
    }
    Ok(contacted)
}

/// From etcd 3.6 on, a peer port answers no client request, so it looks like a seed that is down.
async fn silent_peer_ports(rpc: &Rpc, seeds: &[Url]) -> Result<(), StartError> {
    let asked = seeds.iter().map(|seed| rpc.members_over_http(&seed.text));
    for (seed, answer) in seeds.iter().zip(join_all(asked).await) {
        if let Some((_, members)) = answer {
            peer_port(seed, &members).await?;
        }
    }
    Ok(())
}

/// Rejects a seed that points to a peer port. Before etcd 3.6, such a seed looks valid, because it
/// answers client requests. So the function compares the seed with the peer URLs in the member
/// list. The seed's name is resolved first, since the members may advertise IP addresses.
async fn peer_port(seed: &Url, members: &[Member]) -> Result<(), StartError> {
    let looked_up = tokio::net::lookup_host((seed.host.as_str(), seed.port)).await;
    let addresses: Vec<SocketAddr> = looked_up.map(Iterator::collect).unwrap_or_default();
    let means_seed = |url: &String| {
        let at = Url::parse("--seeds", url, seed.port).ok();
        let address = at.and_then(|at| at.address().map(|address| (address, at.port).into()));
        *url == seed.text || address.is_some_and(|one| addresses.contains(&one))
    };
    if members.iter().any(|m| m.client.iter().any(means_seed)) {
        return Ok(());
    }
    match members.iter().find(|m| m.peer.iter().any(means_seed)) {
        Some(member) => Err(StartError::PeerPort {
            seed: seed.text.clone(),
            host: crate::etcd::flags::host_of(&member.name).into(),
            client: member.client.first().cloned().unwrap_or_default(),
        }),
        None => Ok(()),
    }
}
