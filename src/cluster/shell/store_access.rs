//! Lets a command connect to the store with the URLs and credentials of the local agent.

use std::sync::Arc;

use zeroize::Zeroizing;

use super::Context;
use crate::cluster::requests::StoreAccess;
use crate::cluster::tls::Secret;
use crate::store::Store;
use crate::store::etcd::{Access, Endpoints, EtcdStore, Exported};

/// Returns this agent's store URLs and credentials, for use by a CLI command.
pub(super) fn of(agent: &Context) -> StoreAccess {
    let Exported { tls, user, alias } = agent.tls.access.export();
    let secret = |text: &str| Secret::from(text);
    let (authority, certificate) = tls.map_or((None, None), |(authority, own)| {
        (Some(authority), own.map(|(cert, key)| (cert, secret(&key))))
    });
    StoreAccess {
        host: agent.host.clone(),
        urls: agent.endpoints.urls_active_first(),
        cluster: agent.endpoints.expected(),
        ours: agent.endpoints.are_run_by_agents(),
        alias,
        authority,
        certificate,
        user: user.map(|(name, password)| (name, secret(&password))),
    }
}

/// Creates a store client. Creating the client always succeeds, even if no etcd member answers. In
/// that case, the client's later requests fail.
pub fn connect(access: StoreAccess) -> Arc<dyn Store> {
    let StoreAccess { urls, cluster, ours, alias, authority, certificate, user, .. } = access;
    let password =
        |(name, password): (String, Secret)| (name, Zeroizing::new(password.expose().to_owned()));
    let credentials = Access::new(user.map(password));
    if let Some(authority) = authority {
        let own = certificate.as_ref().map(|(cert, key)| (cert.as_str(), key.expose()));
        credentials.set_tls(&authority, own);
    }
    if let Some((url, host)) = alias {
        credentials.set_alias(&url, &host);
    }
    let endpoints = Endpoints::with_access(urls, cluster, ours, credentials);
    endpoints.prefer_first();
    Arc::new(EtcdStore::new(endpoints))
}
