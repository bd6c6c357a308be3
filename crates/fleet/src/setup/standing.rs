//! Asks the cluster whether it sees this host. The local agent may still believe that it does.

use std::path::Path;

use crate::invitation::Invitation;
use crate::known::read_settings;
use quorate_agent::api::{socket, status};
use quorate_agent::installation::identity;
use quorate_base::ident::HostName;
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

/// The certificate of this host, if it comes from the CA of the token.
fn certificate(folder: &Path, invitation: &Invitation) -> Option<HostCertificate> {
    HostCertificate::read(folder, identity(folder)?).filter(|_| trusts(folder, &invitation.token))
}

/// What the seeds say about the certificate that this host has.
pub(super) async fn verdict(folder: &Path, invitation: &Invitation) -> Verdict {
    match certificate(folder, invitation) {
        Some(certificate) => certificate.verdict(&invitation.seeds).await,
        None => Verdict::NoObjection,
    }
}

/// Whether a restore lies between this host's cluster and that of the token. Both have the same
/// CA, and perhaps the same addresses, but different IDs.
pub(super) async fn is_split_by_restore(folder: &Path, invitation: &Invitation) -> bool {
    let Some(certificate) = certificate(folder, invitation) else { return false };
    certificate.is_in_other_cluster(&invitation.seeds).await
}
