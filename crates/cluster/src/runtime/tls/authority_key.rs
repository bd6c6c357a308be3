//! The key of the certificate authority (CA). Every etcd member has the key, and voters use it to
//! issue certificates. A host that is no longer a member archives the key.

use std::path::Path;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, PoisonError};
use std::{fs, io};

use super::authority::{self, Authority};
use super::check::{self, Fault};
use super::files::Material;
use super::grant::{self, Denied};
use super::renewal;
use super::{
    AUTHORITY_CERT, AUTHORITY_KEY, Credentials, FORMER_KEY, NEXT_KEY, join_server, revoked,
};
use crate::runtime::{Context, now_seconds};
use crate::tls::join::{self, KeyGrant, KeyRequest};
use crate::tls::lifetime::Validity;
use crate::tls::{Secret, names};
use crate::topology::status::Role;
use quorate_base::store::retry::Backoff;

fn is_member(role: Role) -> bool {
    matches!(role, Role::Learner | Role::Voter)
}

/// Fetches the CA's key. If this host is a voter, also runs the server that issues certificates.
/// Runs until this future is dropped. Learners fetch the key too, so that it is not lost if all
/// voters fail.
pub(super) async fn hold(agent: &Arc<Context>) {
    let mut status = agent.status.subscribe();
    if status.wait_for(|status| is_member(status.role)).await.is_err() {
        return;
    }
    take(agent).await;
    let serves = async {
        if status.wait_for(|status| status.role == Role::Voter).await.is_ok() {
            join_server::serve(agent).await;
        }
    };
    tokio::join!(serves, revoked::follow(agent), take_again(agent), enter(agent));
}

/// Fetches the CA's key if it is missing. Then gets a certificate that marks this host as an etcd
/// member.
async fn take(agent: &Context) {
    let mut backoff = Backoff::brief();
    while agent.tls.key().is_none() && is_member(agent.status.borrow().role) {
        if let Err(why) = fetch_key(agent).await {
            tracing::debug!(why, "cannot get a usable CA key from a voter yet");
            backoff.wait().await;
        }
    }
    // An etcd member needs a certificate that contains the name `names::MEMBER`. Older quorate
    // versions issue certificates without that name. If the name is missing from this host's
    // certificate, the host can now use the CA's key to issue itself a new certificate.
    if is_member(agent.status.borrow().role) {
        renewal::become_member(agent).await;
    }
}

/// Fetches the CA's key whenever this host rejoins as a member. The host gave up the key when it
/// left.
async fn take_again(agent: &Context) {
    let mut status = agent.status.subscribe();
    let lacks_key = || agent.tls.key().is_none();
    while status.wait_for(|status| is_member(status.role) && lacks_key()).await.is_ok() {
        take(agent).await;
        enter(agent).await;
    }
}

/// Writes the digest of this host's public key to the store. Without that digest, the host's
/// certificate cannot be revoked. Normally, a voter writes the digest when it issues a certificate.
/// But a host with the CA's key can issue its own certificate without asking a voter. This function
/// writes the digest for such a host.
async fn enter(agent: &Context) {
    let Some(key) = agent.tls.key_digest() else { return };
    let mut backoff = Backoff::brief();
    while agent.tls.holds_ca_key()
        && let Err(Denied::Unable(why)) = grant::enter(agent, &agent.tls.host, &key, None).await
    {
        tracing::debug!(why, "cannot register this host's certificate in the store yet");
        backoff.wait().await;
    }
}

/// Asks the other members for the key of a CA. If `of` is `None`, asks for the current CA's key.
/// While the CA is being replaced, the caller can ask for the new CA's key instead. To do so, pass
/// the hash of the new CA's public key in the parameter `of`.
pub(super) async fn ask_for_key(agent: &Context, of: Option<&str>) -> Result<Secret, String> {
    let request = KeyRequest { host: agent.tls.host.clone(), of: of.map(str::to_owned) };
    let grant: KeyGrant = renewal::anybody(agent, join::AUTHORITY, &request).await?;
    Ok(Secret::new(grant.key))
}

async fn fetch_key(agent: &Context) -> Result<(), String> {
    let tls = &agent.tls;
    let key = ask_for_key(agent, None).await?;
    let material = tls.material().ok_or("this host has no certificate")?;
    prove(&material, &key, &tls.host)?;
    tls.set_key(key);
    tls.take(material);
    // The call to `tls.take` above has issued a certificate for etcd's `root` user. Reconnect to
    // use it, because open connections keep using the old certificate.
    agent.rpc.renew();
    agent.endpoints.reconnect();
    tls.save().map_err(|why| why.to_string())
}

/// Checks that a key belongs to the CA that this host trusts. The check uses the key to issue a
/// trial certificate, and then verifies that certificate.
fn prove(material: &Material, key: &Secret, host: &str) -> Result<(), String> {
    let own = material.own.as_ref().ok_or("this host has no certificate")?;
    let (now, authority) = (now_seconds(), Authority::load(material.authority.clone(), key)?);
    let public = authority::public(&own.1)?;
    let issued = authority.issue(host, &[], &public, Validity::new(now, 60))?;
    let trial = Material { own: Some((issued, own.1.clone())), ..material.clone() };
    let held = trial.check(&names::identity(host), now);
    held.map_err(|fault| match fault {
        Fault::Issuer => "the key does not belong to the CA certificate".to_owned(),
        other => {
            format!("the key signed a test certificate, but that certificate is invalid: {other}")
        }
    })
}

/// Whether a key belongs to the first CA in `authorities`, which is the CA that currently issues
/// certificates.
pub(super) fn issues(authorities: &str, key: &Secret) -> bool {
    let first = check::certificates(authorities.as_bytes()).ok();
    let first = first.and_then(|all| check::key_digest(all.first()?));
    first.is_some() && first == authority::public(key).ok().map(|key| grant::digest_of(&key))
}

/// Restores the CA's key, which this host archived when it stopped being a member. The host needs
/// the key to create a new cluster.
pub(in crate::runtime) fn resume(state: &Path) -> io::Result<()> {
    let folder = super::folder(state);
    let (key, former) = (folder.join(AUTHORITY_KEY), folder.join(FORMER_KEY));
    let authorities = fs::read_to_string(folder.join(AUTHORITY_CERT)).unwrap_or_default();
    let found = fs::read_to_string(&former).map(Secret::new);
    match found.is_ok_and(|found| issues(&authorities, &found)) && !key.exists() {
        true => fs::rename(former, key),
        false => Ok(()),
    }
}

impl Credentials {
    /// Makes this host stop acting as a member. Archives the CA's key, since only members may use
    /// it.
    pub(in crate::runtime) fn resign(&self) {
        self.member.store(false, Ordering::Relaxed);
        let held = |key: &Mutex<Option<Secret>>| {
            key.lock().unwrap_or_else(PoisonError::into_inner).take().is_some()
        };
        held(&self.next);
        if held(&self.key)
            && let Some(material) = self.material()
        {
            self.take(material);
        }
        let file = |name: &str| self.folder.join(name);
        let key = fs::rename(file(AUTHORITY_KEY), file(FORMER_KEY));
        for done in [key, fs::remove_file(file(NEXT_KEY))] {
            if let Err(why) = done
                && why.kind() != io::ErrorKind::NotFound
            {
                tracing::warn!("cannot remove the CA key from {}: {why}", file("").display());
            }
        }
    }
}
