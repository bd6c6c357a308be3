//! Answers the requests that expel a host: they revoke its certificates and its join tokens.

use std::collections::BTreeSet;

use super::Operator;
use crate::records::keys::{self, PerHost, RevokedRecord};
use crate::runtime::revocation::{end_tokens, logins, revoke};
use crate::runtime::tls::signature;
use quorate_base::store::host_settings::HostSettings;
use quorate_base::store::{Store, StoreError};

pub use crate::runtime::revocation::Revoked;

impl Operator {
    /// Checks that this host can expel `host`.
    ///
    /// # Errors
    /// Fails if `host` is this host's own name: a host cannot expel itself.
    pub fn may_expel(&self, host: &str) -> Result<(), String> {
        let agent = self.agent.upgrade().ok_or("the agent is stopping")?;
        match host == agent.host {
            true => Err(format!("{host} cannot expel itself; run this on another host")),
            false => Ok(()),
        }
    }

    /// Revokes all certificates of a host.
    ///
    /// # Errors
    /// Fails if the store does not answer.
    pub async fn revoke(&self, host: &str) -> Result<Revoked, String> {
        let agent = self.agent.upgrade().ok_or("the agent is stopping")?;
        revoke(&agent, host).await
    }

    /// Returns the SHA-256 of the key that has signed `text`.
    ///
    /// # Errors
    /// Fails unless that is the key of a deployer whose certificate is not revoked.
    pub async fn signing_deployer(&self, signed: &str, text: &str) -> Result<String, String> {
        let agent = self.agent.upgrade().ok_or("the agent is stopping")?;
        let logins = logins(&agent).await?;
        let key = signature::signer(signed, text).filter(|key| logins.is_deployer(key));
        key.ok_or_else(|| "only a deployer with a valid login may create another login".to_owned())
    }

    /// Ends all tokens that `host` has used or created. `host` can also name a deployer: a machine
    /// that runs `quorate deploy` without an agent. Returns how many of them were still usable.
    ///
    /// # Errors
    /// Fails if the store does not answer.
    pub async fn end_tokens(&self, host: &str) -> Result<usize, String> {
        let agent = self.agent.upgrade().ok_or("the agent is stopping")?;
        end_tokens(&agent, |token| token.is_known_to(host)).await
    }
}

/// The hosts that are decommissioned, and have a revoked certificate.
///
/// # Errors
/// Fails if the store does not answer.
pub async fn expelled(store: &dyn Store) -> Result<BTreeSet<String>, StoreError> {
    let mut revoked = BTreeSet::new();
    for entry in store.range(&keys::revocations()).await?.entries {
        revoked.extend(keys::read::<RevokedRecord>(&entry.value).map(|record| record.host));
    }
    let mut hosts = BTreeSet::new();
    for entry in store.range(&PerHost::Site.all()).await?.entries {
        if keys::read::<HostSettings>(&entry.value).is_some_and(|site| site.decommissioned) {
            hosts.extend(PerHost::Site.host(&entry.key).filter(|host| revoked.contains(host)));
        }
    }
    Ok(hosts)
}
