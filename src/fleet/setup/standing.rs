//! Asks the cluster whether it sees this host. The local agent may still believe that it does.

use std::path::Path;

use crate::fleet::invitation::Invitation;
use crate::fleet::known::read_settings;
use crate::installation::identity;
use crate::protocol::{socket, status};
use quorate_base::ident::HostName;
use quorate_cluster::address::{CLIENT_PORT, Url};
use quorate_cluster::report::Cluster;
use quorate_cluster::requests::{Answer, Request};
use quorate_cluster::runtime::{HostCertificate, Verdict, store_access, trusts};

/// What a host is to the cluster in its state directory.
pub(super) enum Standing {
    /// The cluster works, and lists the running agent.
    Seen(Box<Cluster>),
    /// An operator has taken the name out of service.
    Decommissioned(HostName),
    /// Why the cluster does not list the agent.
    Unseen(String),
}

/// Uses a new connection, because an open one outlives its certificate.
pub(super) async fn of(folder: &Path) -> Standing {
    let unseen = |why: &str| Standing::Unseen(why.to_owned());
    let Ok(status) = status::ask(folder) else { return unseen("the agent does not run") };
    let reason = status.reason.as_deref().unwrap_or("the cluster does not see this host");
    let (Ok(Answer::StoreAccess(access)), Ok(host)) =
        (socket::ask_cluster(folder, &Request::StoreAccess), HostName::parse(&status.host))
    else {
        return unseen(reason);
    };
    let report = store_access::report(*access.clone()).await;
    let Some(cluster) = report.and_then(|report| report.cluster) else { return unseen(reason) };

    let uuid = identity(folder).and_then(|identity| identity.cluster_uuid);
    if !cluster.quorum || !cluster.readable || uuid.as_ref() != Some(&cluster.uuid) {
        return unseen(cluster.note.as_deref().unwrap_or(reason));
    }
    let settings = read_settings(&*store_access::connect(*access), &host).await;
    if settings.is_ok_and(|settings| settings.decommissioned) {
        return Standing::Decommissioned(host);
    }
    let own = cluster.hosts.iter().find(|listed| listed.host == status.host);
    match own.and_then(|own| own.agent.as_ref()) {
        Some(agent) if agent.pid == status.pid => Standing::Seen(Box::new(cluster)),
        _ => unseen(reason),
    }
}

/// What the seeds say about the certificate that this host has.
pub(super) async fn verdict(folder: &Path, invitation: &Invitation) -> Verdict {
    let certificate = identity(folder).and_then(|identity| HostCertificate::read(folder, identity));
    match certificate.filter(|_| trusts(folder, &invitation.token)) {
        Some(certificate) => certificate.verdict(&invitation.seeds).await,
        None => Verdict::NoObjection,
    }
}

/// Whether the token is for the cluster that sees this host.
pub(super) async fn is_invited_by(folder: &Path, invitation: &Invitation, own: &Cluster) -> bool {
    let members = own.hosts.iter().filter_map(|host| host.member.as_ref());
    let urls = members.flat_map(|member| &member.client);
    let mut urls = urls.filter_map(|url| Url::parse("", url, CLIENT_PORT).ok());
    let is_seed = |url: Url| invitation.seeds.iter().any(|seed| seed.text == url.text);
    trusts(folder, &invitation.token)
        && (urls.any(is_seed) || verdict(folder, invitation).await != Verdict::OtherCluster)
}
