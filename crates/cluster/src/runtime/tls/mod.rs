//! Reads, requests, renews and provides the certificates of this host. [`crate::tls`]
//! decides which files are used, whether a token is valid, and when to renew.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use tokio::sync::watch;

use super::Context;
use crate::address::{Addresses, Url};
use crate::etcd_store::Access;
use crate::tls::token::{Token, digest};
use crate::tls::{Files, Plan, Secret, TlsError, names};
use quorate_base::state_file::write_durably;

mod authority;
mod authority_key;
mod check;
mod config;
pub(super) mod deployer;
mod files;
mod grant;
pub(super) mod handshake;
pub(super) mod host_certificate;
mod join;
mod join_client;
mod join_server;
pub mod mint;
mod pin;
pub(super) mod ports;
pub(super) mod prepare;
mod probe;
mod renewal;
mod revoked;
pub(super) mod signature;
pub(super) mod succession;
pub(super) mod throwaway;

use authority::Authority;
pub(super) use authority_key::resume;
use files::Material;
pub use files::{first_line, line as secret_line};
pub(super) use join::obtained;
pub use mint::mint;
pub(super) use mint::mint_like;
pub use mint::trusts;
pub(super) use prepare::{PreferredAuthority, prepare};
pub(super) use renewal::become_member;
pub(super) use revoked::forget_revocations;

/// Keeps the certificates of this host up to date until this future is dropped.
pub(super) async fn run(agent: Arc<Context>) {
    match agent.tls.plan {
        Plan::Plain => {}
        Plan::Files { .. } | Plan::ClientFiles(_) => renewal::reload(&agent.tls).await,
        Plan::Authority => {
            tokio::join!(
                renewal::renew(&agent),
                authority_key::hold(&agent),
                renewal::learn_members(&agent),
                succession::follow(&agent)
            );
        }
    }
}

/// The current certificates and keys of this host.
pub(super) struct Credentials {
    /// How this host connects to etcd.
    pub(super) access: Arc<Access>,
    /// The TLS files that etcd uses for client connections and for peer connections.
    pub(super) certificates: Option<(Files, Files)>,
    plan: Plan,
    host: String,
    /// The directory for the files of the cluster's CA.
    folder: PathBuf,
    material: watch::Sender<Option<Material>>,
    /// The CA's key in PEM form, if this host has it.
    key: Mutex<Option<Secret>>,
    /// The key of the CA that will replace the current CA, if this host has that key.
    next: Mutex<Option<Secret>>,
    /// The SHA-256 of each CA that this host's etcd has read at its last start.
    loaded: Mutex<Option<BTreeSet<String>>>,
    /// The data for a certificate request to the CA.
    asking: Option<Asking>,
    /// Whether this host needs a member certificate: it is an etcd member, or is about to become
    /// one.
    member: AtomicBool,
    /// The lifetime, in seconds, of the certificates that this host issues.
    lifetime: u64,
    /// A description of the trusted CAs, for error messages.
    trusted: String,
    /// Whether the join token has made this host give up the CA in its state directory.
    pub(super) changes_authority: bool,
}

/// The data for a certificate request to the cluster's CA.
struct Asking {
    /// The host's private key.
    key: Secret,
    names: Vec<String>,
    token: Option<Token>,
    /// `--join-port`
    port: Option<u16>,
}

impl Credentials {
    /// Whether the cluster's own CA issues the certificates.
    pub(super) fn by_authority(&self) -> bool {
        self.plan == Plan::Authority
    }

    /// Whether this host uses TLS, and therefore has certificates to renew or reload.
    pub(super) fn has_duties(&self) -> bool {
        self.plan != Plan::Plain
    }

    /// Whether this host has yet to get a certificate from the cluster's CA.
    pub(super) fn lacks_certificate(&self) -> bool {
        self.by_authority() && self.material.borrow().is_none()
    }

    /// The current certificate and trusted CAs.
    fn material(&self) -> Option<Material> {
        self.material.borrow().clone()
    }

    /// Uses this certificate and these CAs from now on.
    fn take(&self, material: Material) {
        let own = material.own.as_ref().map(|(cert, key)| (cert.as_str(), key.expose()));
        // A host with the CA's key connects as the etcd user `root`. Such a host may later have to
        // add or remove members, and etcd allows only `root` to do that.
        let acting = self.key().and_then(|key| mint::operator(&material, &key));
        let own = own.map(|(cert, key)| (acting.as_deref().unwrap_or(cert), key));
        self.access.set_tls(&material.authority, own);
        let shown = material.own.as_ref().map(|(cert, key)| (cert.as_str(), key.expose()));
        self.access.set_host_credentials(&material.authority, shown);
        self.material.send_replace(Some(material));
    }

    /// Returns the trusted CAs, and this host's own certificate and key.
    pub(super) fn shown(&self) -> Option<(String, (String, Secret))> {
        let material = self.material()?;
        Some((material.authority, material.own?))
    }

    /// Returns the SHA-256 of the public key in this host's certificate. Returns `None` if the
    /// cluster has no CA of its own.
    pub(super) fn key_digest(&self) -> Option<String> {
        let asking = self.asking.as_ref()?;
        authority::public(&asking.key).ok().map(|key| digest(&key))
    }

    fn is_member(&self) -> bool {
        self.member.load(Ordering::Relaxed)
    }

    /// Whether this host's certificate marks it as an etcd member.
    fn is_marked(&self) -> bool {
        let held = |material: Material| material.check(names::MEMBER, super::now_seconds()).is_ok();
        self.material().is_some_and(held)
    }

    /// Whether this host has the CA's key.
    pub(super) fn holds_ca_key(&self) -> bool {
        self.key().is_some() && self.material().is_some()
    }

    /// Creates a certificate with which an administrator can run etcdctl as the etcd user `root`.
    /// Returns the paths of the certificate and its key. The certificate has the same validity
    /// period as this host's own certificate. If the certificate from an earlier call already has
    /// that validity period, the function reuses the existing files.
    pub(super) fn save_operator(&self) -> io::Result<[PathBuf; 2]> {
        let files = [self.folder.join(OPERATOR_CERT), self.folder.join(OPERATOR_KEY)];
        let stored = std::fs::read(&files[0]).ok().and_then(|pem| check::certificates(&pem).ok());
        let stored = stored.and_then(|chain| check::validity(chain.first()?));
        if stored.is_some()
            && stored == self.material().and_then(|own| own.validity())
            && files[1].exists()
        {
            return Ok(files);
        }
        let made = self.key().zip(self.material()).and_then(|(key, material)| {
            let own = authority::key().ok()?;
            let cert = material.own.as_ref().map(|(cert, _)| cert.clone()).unwrap_or_default();
            let material = Material { own: Some((cert, own.clone())), ..material };
            Some((mint::operator(&material, &key)?, own))
        });
        let (cert, key) =
            made.ok_or_else(|| io::Error::other("this host does not have the CA key"))?;
        write_durably(&files[1], key.expose().as_bytes())?;
        write_durably(&files[0], cert.as_bytes())?;
        Ok(files)
    }

    fn key(&self) -> Option<Secret> {
        self.key.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn next(&self) -> Option<Secret> {
        self.next.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Stores the key of the CA that will replace the current CA.
    fn set_next(&self, key: Secret) -> io::Result<()> {
        write_durably(&self.folder.join(NEXT_KEY), key.expose().as_bytes())?;
        *self.next.lock().unwrap_or_else(PoisonError::into_inner) = Some(key);
        Ok(())
    }

    /// Cleans up after a CA replacement. Removes the extra copy of the new CA's key, the archived
    /// key of the old CA, and the administrator's certificate files.
    fn forget_next(&self) {
        *self.next.lock().unwrap_or_else(PoisonError::into_inner) = None;
        for name in [NEXT_KEY, FORMER_KEY, OPERATOR_CERT, OPERATOR_KEY] {
            let file = self.folder.join(name);
            if file.exists()
                && let Err(why) = std::fs::remove_file(&file)
            {
                tracing::warn!("cannot remove {}: {why}", file.display());
            }
        }
    }

    fn set_key(&self, key: Secret) {
        *self.key.lock().unwrap_or_else(PoisonError::into_inner) = Some(key);
    }

    /// Returns the CA if its key is on this host.
    fn authority(&self) -> Option<Result<Authority, String>> {
        let (key, material) = (self.key()?, self.material()?);
        Some(Authority::load(material.authority, &key))
    }

    /// Writes all certificates and keys to disk. This host's certificate is written last, so its
    /// presence shows that the other files exist.
    ///
    /// # Errors
    /// The files cannot be written.
    pub(super) fn save(&self) -> io::Result<()> {
        let (Plan::Authority, Some(material)) = (&self.plan, self.material()) else {
            return Ok(());
        };
        std::fs::DirBuilder::new().recursive(true).create(&self.folder)?;
        let write = |name: &str, text: &str| {
            let path = self.folder.join(name);
            match std::fs::read(&path) {
                Ok(old) if old == text.as_bytes() => Ok(()),
                _ => write_durably(&path, text.as_bytes()),
            }
        };
        write(AUTHORITY_CERT, &material.authority)?;
        if let Some(key) = self.key() {
            write(AUTHORITY_KEY, key.expose())?;
        }
        match &material.own {
            Some((cert, key)) => write(KEY, key.expose()).and_then(|()| write(CERT, cert)),
            None => Ok(()),
        }
    }

    /// Checks whether a configuration error, such as a wrong CA, keeps this host from reaching its
    /// seeds. The check passes if at least one seed answers an etcd request. Otherwise, the
    /// function tries a TLS handshake with each seed, and returns the first configuration error
    /// that it finds. A seed that is merely unreachable is not an error.
    pub(super) async fn examine(
        &self,
        addresses: &Addresses,
        any_answers: impl Future<Output = bool>,
    ) -> Result<(), TlsError> {
        if self.lacks_certificate() {
            return Ok(());
        }
        if any_answers.await {
            return Ok(());
        }
        // A clock can become right without a change of the configuration.
        match self.verdict(addresses).await {
            Some(_) if self.is_early() => Ok(()),
            Some(error @ TlsError::SeedOutOfTime { .. }) if self.by_authority() => {
                tracing::warn!("{error}");
                Ok(())
            }
            verdict => verdict.map_or(Ok(()), Err),
        }
    }

    /// Whether the certificate that the cluster has issued to this host is not valid yet.
    fn is_early(&self) -> bool {
        let validity = self.material().and_then(|material| material.validity());
        self.by_authority() && validity.is_some_and(|it| it.from > super::now_seconds())
    }

    /// Tries a TLS handshake with each seed, and returns the first configuration error found.
    async fn verdict(&self, addresses: &Addresses) -> Option<TlsError> {
        let looked = addresses.seeds.iter().map(|seed| self.verdict_of(seed));
        futures_util::future::join_all(looked).await.into_iter().flatten().next()
    }

    async fn verdict_of(&self, url: &Url) -> Option<TlsError> {
        let material = self.material();
        let shown = probe::Shown {
            material: material.as_ref(),
            trusted: &self.trusted,
            access: &self.access,
        };
        probe::verdict(url, &shown).await
    }

    /// Finds the configuration error, if any, that keeps a running agent from using the member at
    /// `url`. The agent's own certificate may have expired since its start.
    pub(super) async fn examine_member(&self, url: &Url) -> Option<TlsError> {
        let error = self.verdict_of(url).await?;
        match error {
            TlsError::SeedRefusesOurs { .. } => self.out_of_time().or(Some(error)),
            _ => Some(error),
        }
    }

    /// Returns an error if this host's certificate has expired, or is not valid yet.
    fn out_of_time(&self) -> Option<TlsError> {
        let validity = self.material()?.validity()?;
        let cert = match &self.plan {
            Plan::Plain => return None,
            Plan::Files { client, .. } => client.cert.clone(),
            Plan::ClientFiles(trust) => trust.own.as_ref()?.0.clone(),
            Plan::Authority => self.folder.join(CERT),
        };
        let now = super::now_seconds();
        if now < validity.from {
            Some(TlsError::NotYet { cert, at: validity.from })
        } else if now <= validity.until {
            None
        } else if self.by_authority() {
            Some(TlsError::Ended { cert, at: validity.until })
        } else {
            Some(TlsError::Expired { cert, at: validity.until })
        }
    }
}

/// The files in `STATE/tls`. All have mode 0600, and the directory has 0700.
const AUTHORITY_CERT: &str = "authority.crt";
const AUTHORITY_KEY: &str = "authority.key";
/// The CA key that this host archived when it stopped being a member. If this host later creates a
/// new cluster, it restores the key and keeps using the same CA.
const FORMER_KEY: &str = "authority.key.former";
/// A file with one SHA-256 per line. Each hash identifies a CA that was replaced while this host
/// was running.
const REPLACED: &str = "authorities.replaced";
const NEXT_KEY: &str = "next.key";
const OPERATOR_CERT: &str = "operator.crt";
const OPERATOR_KEY: &str = "operator.key";
const CERT: &str = "host.crt";
const KEY: &str = "host.key";

/// Returns the directory of the TLS files.
fn folder(state: &Path) -> PathBuf {
    state.join("tls")
}

/// Returns three paths in `STATE/tls`: this host's certificate, this host's key, and the CA's
/// certificate. The files may not exist.
pub(super) fn given(state: &Path) -> Files {
    own_files(&folder(state))
}

/// Issues a certificate for the etcd user `root`. Returns `None` if the state directory lacks the
/// CA's key.
pub(super) fn acting(state: &Path) -> Option<String> {
    let read = |name: &str| std::fs::read_to_string(folder(state).join(name)).ok();
    let key = Secret::new(read(AUTHORITY_KEY)?);
    let own = Some((read(CERT)?, Secret::new(read(KEY)?)));
    mint::operator(&Material { authority: read(AUTHORITY_CERT)?, own }, &key)
}

fn own_files(folder: &Path) -> Files {
    Files { cert: folder.join(CERT), key: folder.join(KEY), authority: folder.join(AUTHORITY_CERT) }
}
