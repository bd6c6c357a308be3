//! Chooses the credentials with which a starting agent contacts the other hosts.
//!
//! There is a choice only if the join token names another CA than the stored certificate. Then
//! either the cluster has replaced its CA, or the token is from a reinstalled seed.

use std::sync::Arc;

use super::contact::{self, KnownHosts, Replies};
use super::local_host::LocalHost;
use crate::StartError;
use crate::runtime::Config;
use crate::runtime::etcd::rpc::Rpc;
use crate::runtime::tls::{self, Credentials, PreferredAuthority};
use crate::startup::{Contact, DataOwner};
use crate::state_folder::Phase;

/// The answers of the other hosts, and the credentials with which this host has asked them.
pub(super) struct FirstContact {
    pub(super) credentials: Credentials,
    pub(super) rpc: Rpc,
    pub(super) replies: Replies,
    /// Whether this host has used its join token to request a certificate.
    pub(super) has_requested_certificate: bool,
}

impl FirstContact {
    /// Contacts the `known` hosts. Falls back from `credentials` to the stored certificate if this
    /// host's cluster does not use the CA of the join token.
    pub(super) async fn ask_hosts(
        config: &Config,
        host: &LocalHost,
        known: &KnownHosts,
        credentials: Credentials,
    ) -> Result<FirstContact, StartError> {
        let LocalHost { addresses, own_addresses, folder, .. } = host;
        let mut stored = None;
        if credentials.changes_authority {
            let preferred = PreferredAuthority::OfCertificate;
            stored = tls::prepare(config, addresses, own_addresses, preferred).ok();
        }

        let identity = folder.identity();
        let has_data = identity.phase == Phase::Member && folder.data() == DataOwner::Ours;
        let contact_with = async |tls: Credentials| {
            let rpc = Rpc::new(Arc::clone(&tls.access));
            let has_requested_certificate = tls.lacks_certificate();
            let cold = has_data && !has_requested_certificate;
            let replies = contact::make(&rpc, known, (addresses, &identity), &tls, cold).await?;
            Ok(FirstContact { credentials: tls, rpc, replies, has_requested_certificate })
        };
        let Some(stored) = stored else { return contact_with(credentials).await };

        // Try the token only if the stored certificate reaches no member of this host's cluster.
        let rpc = Rpc::new(Arc::clone(&stored.access));
        if !known.has_member_of(identity.cluster_id, &rpc).await {
            tracing::warn!("the join token is for a new CA; requesting a certificate from that CA");
            let outcome = contact_with(credentials).await;
            let own_cluster_answers = outcome
                .as_ref()
                .is_ok_and(|answers| matches!(answers.replies.summary, Contact::Answers(_)));
            if own_cluster_answers || !known.has_usable_voter(&stored).await {
                return outcome;
            }
        }
        tracing::warn!("ignoring the join token: no voter of this host's cluster uses its CA");
        contact_with(stored).await
    }
}
