//! Asks each known member for its view of the cluster, before the agent decides how to start.
//! Rejects a seed URL that points to a member's peer port.

use std::collections::HashSet;
use std::net::SocketAddr;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::timeout;

use crate::StartError;
use crate::address::{Addresses, CLIENT_PORT, Url};
use crate::runtime::etcd::rpc::{Member, Rpc};
use crate::runtime::{Context, state_folder, tls};
use crate::startup::{AskedHost, Contact, Listed, SeedReply};
use crate::state_folder::StateIdentity;

/// How long a restarting member waits for the other members to answer. If they have no quorum, they
/// might not answer until this member runs. A long wait would then only delay the restart, so the
/// wait is short.
///
/// But a healthy cluster must have time to answer, even on a slow network. Suppose this machine is
/// a clone of a member that is still running. Only the cluster's answer reveals that the original
/// member is running. Without the answer, the agent would start a second etcd for the same member.
const COLD: Duration = Duration::from_millis(700);

/// The other hosts that a starting agent can ask.
pub(crate) struct KnownHosts {
    /// The client URLs that the state directory has of the other voters.
    voters: Vec<Url>,
    /// These URLs, and then the seeds.
    pub(crate) urls: Vec<String>,
}

impl KnownHosts {
    pub(crate) fn new(folder: &state_folder::StateFolder, addresses: &Addresses) -> KnownHosts {
        let mut urls = folder.remembered_endpoints();
        urls.retain(|url| !addresses.client.contains(url));
        let voters = urls.iter().filter_map(|url| Url::parse("", url, CLIENT_PORT).ok()).collect();
        let seeds = addresses.seeds.iter().map(|seed| seed.text.clone());
        urls.extend(seeds.filter(|url| !addresses.client.contains(url)));
        let mut seen = HashSet::new();
        urls.retain(|url| seen.insert(url.clone()));
        KnownHosts { voters, urls }
    }

    /// Whether one of the hosts answers as a member of the cluster `ours`.
    pub(crate) async fn has_member_of(&self, ours: Option<u64>, rpc: &Rpc) -> bool {
        let answers = join_all(self.urls.iter().map(|url| rpc.members(url))).await;
        answers.into_iter().flatten().any(|(cluster, _)| Some(cluster) == ours)
    }

    /// Whether one of the remembered voters is down, or accepts these credentials.
    pub(crate) async fn has_usable_voter(&self, tls: &tls::Credentials) -> bool {
        let errors = join_all(self.voters.iter().map(|url| tls.examine_member(url))).await;
        errors.iter().any(Option::is_none)
    }
}

/// Warns of each seed that has left this host's cluster. The start does not wait for that.
pub(crate) async fn warn_about_seeds(agent: &Context) {
    let Some(ours) = agent.folder.identity().cluster_id else { return };
    let check = async |seed: &Url| {
        let is_foreign = match agent.rpc.members(&seed.text).await {
            Some((cluster, _)) => cluster != ours,
            None => agent.tls.examine_member(seed).await.is_some_and(|it| it.is_of_stranger()),
        };
        if is_foreign {
            tracing::warn!(
                "seed {} is in another cluster, so this host uses the voters that it remembers; \
                 correct `--seeds`, or let that host join this cluster",
                seed.text
            );
        }
    };
    join_all(agent.addresses.seeds.iter().map(check)).await;
}

/// The result of contacting the known hosts.
pub(crate) struct Replies {
    pub(crate) summary: Contact,
    /// The URL and the cluster ID of a host that answered, but belongs to another cluster.
    pub(crate) foreign_cluster: Option<(String, u64)>,
    pub(crate) own_cluster_id: Option<u64>,
    /// Whether any of the contacted hosts reported that the cluster has a leader.
    pub(crate) has_leader: bool,
}

/// Contacts all known hosts at startup. Also gets this host's certificate, and checks for
/// configuration errors that make the seeds unreachable.
///
/// `cold` is true if this host is a member that restarts with its data. The other members may then
/// be unable to answer until this host's etcd restores the quorum. So the wait for answers is
/// limited to [`COLD`].
pub(crate) async fn make(
    rpc: &Rpc,
    known: &KnownHosts,
    (addresses, identity): (&Addresses, &StateIdentity),
    tls: &tls::Credentials,
    cold: bool,
) -> Result<Replies, StartError> {
    let ask = |patience| contact(rpc, known, addresses, identity, patience);
    let any_answers = async {
        let asked = known.urls.iter().map(|url| rpc.members(url));
        join_all(asked).await.iter().any(Option::is_some)
    };
    let examined = async {
        let error = match tls.examine(addresses, any_answers).await {
            Err(error) if error.is_of_stranger() && identity.is_of_cluster() => error,
            examined => return examined,
        };
        // The seed may have been reinstalled, and the cluster may need this host for its quorum.
        // But if all voters fail with the operator's own CA file, that file is the mistake.
        let trusts_voters = match tls.by_authority() {
            true => cold || !known.voters.is_empty(),
            false => known.has_usable_voter(tls).await,
        };
        if trusts_voters { Ok(()) } else { Err(error) }
    };
    // A voter without TLS issues no certificate, and may be this host under its former URL.
    let issuers = known.voters.iter().filter(|voter| voter.tls && !addresses.seeds.contains(voter));
    let issuers = Vec::from_iter(addresses.seeds.iter().chain(issuers).cloned());
    if !cold {
        examined.await?;
        tls.admit(&issuers).await?;
        return ask(Duration::MAX).await;
    }
    tls.admit(&issuers).await?;
    let (examined, contact) = tokio::join!(timeout(COLD, examined), ask(COLD));
    if let Ok(examined) = examined {
        examined?;
    }
    match contact? {
        // The hosts that answered so far do not list this member. If this result were returned, the
        // agent would conclude that the member was removed, and archive its data. So first ask
        // again, and give every host enough time to answer.
        Replies { summary: Contact::Answers(Listed::No), .. } => ask(Duration::MAX).await,
        contact => Ok(contact),
    }
}

/// Asks each known host once for its member list and its etcd status. Asks the hosts in parallel,
/// and waits up to `patience` for each host.
async fn contact(
    rpc: &Rpc,
    known: &KnownHosts,
    addresses: &Addresses,
    identity: &StateIdentity,
    patience: Duration,
) -> Result<Replies, StartError> {
    let asked = known.urls.iter().map(|url| async move {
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
    let (mut replies, mut foreign_cluster) = (Vec::new(), None);
    for (url, answer) in answers {
        let reply = match answer {
            None => SeedReply::Silent,
            Some(((cluster, _), _)) if ours.is_some_and(|ours| ours != cluster) => {
                foreign_cluster = Some((url.clone(), cluster));
                SeedReply::Foreign
            }
            Some(((_, members), probe)) => {
                if let Some(seed) = addresses.seeds.iter().find(|s| s.text == *url) {
                    peer_port(seed, &members).await?;
                }
                let is_listed = members.iter().any(|member| Some(member.id) == identity.member);
                SeedReply::Ours {
                    listed: if is_listed { Listed::Yes } else { Listed::No },
                    has_leader: probe.is_some_and(|probe| probe.leader != 0),
                }
            }
        };
        let is_voter = known.voters.iter().any(|voter| voter.text == *url);
        replies.push(AskedHost { reply, is_voter });
    }

    let summary = Contact::from_replies(&replies, identity.phase, identity.member.is_some());
    let has_leader =
        replies.iter().any(|host| matches!(host.reply, SeedReply::Ours { has_leader: true, .. }));
    Ok(Replies { summary, foreign_cluster, own_cluster_id: ours, has_leader })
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
