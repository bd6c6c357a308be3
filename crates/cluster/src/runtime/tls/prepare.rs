//! Checks the certificates from the flags and from the state directory. The agent runs these checks
//! at start-up, before it changes anything. The checks contact no other host.

use std::net::SocketAddr;
use std::sync::atomic::AtomicBool;
use std::sync::{Mutex, PoisonError};

use tokio::sync::watch;
use zeroize::Zeroizing;

use super::authority::{self, Authority};
use super::check::Fault;
use super::files::{self, Material};
use super::{
    AUTHORITY_CERT, AUTHORITY_KEY, Asking, CERT, Credentials, FORMER_KEY, KEY, NEXT_KEY, REPLACED,
    authority_key, succession,
};
use crate::address::Addresses;
use crate::etcd_store::Access;
use crate::runtime::{Config, now_seconds};
use crate::time::date_to_minute;
use crate::tls::lifetime::{HOST, Validity, WARN};
use crate::tls::token::Token;
use crate::tls::{Plan, Secret, TlsError, TlsFlags, names, plan};

/// Which CA a host uses if its join token names another one than its certificate.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::runtime) enum PreferredAuthority {
    OfToken,
    OfCertificate,
}

/// Reads and checks all files given in the TLS flags. The parameter `listen` holds the addresses on
/// which etcd will listen.
pub(in crate::runtime) fn prepare(
    config: &Config,
    addresses: &Addresses,
    listen: &[SocketAddr],
    preferred: PreferredAuthority,
) -> Result<Credentials, TlsError> {
    let flags = &config.flags.tls;
    let plan = plan::decide(flags, addresses.tls, !config.flags.no_server)?;
    let state = std::path::absolute(&config.state_dir).unwrap_or_else(|_| config.state_dir.clone());
    let mut credentials = Credentials {
        access: Access::of_agent(user(flags)?),
        certificates: None,
        plan,
        host: config.host.to_string(),
        folder: super::folder(&state),
        material: watch::Sender::new(None),
        key: Mutex::new(None),
        next: Mutex::new(None),
        loaded: Mutex::new(None),
        asking: None,
        member: AtomicBool::new(false),
        lifetime: flags.lifetime.map_or(HOST, |lifetime| lifetime.as_secs()),
        trusted: String::new(),
        changes_authority: false,
    };
    match credentials.plan.clone() {
        Plan::Plain => {}
        Plan::Authority => {
            let names = names::wanted(&credentials.host, addresses, listen);
            of_authority(&mut credentials, flags, names, !config.flags.no_server, preferred)?;
        }
        Plan::ClientFiles(_) | Plan::Files { .. } => of_files(&mut credentials, addresses)?,
    }
    Ok(credentials)
}

fn user(flags: &TlsFlags) -> Result<Option<(String, Zeroizing<String>)>, TlsError> {
    let (Some(user), Some(file)) = (&flags.user, &flags.password_file) else { return Ok(None) };
    let password = files::line("--password-file", file)?;
    Ok(Some((user.clone(), Zeroizing::new(password.expose().to_owned()))))
}

/// Loads certificates from files that the user provides.
fn of_files(credentials: &mut Credentials, addresses: &Addresses) -> Result<(), TlsError> {
    let names = names::advertised(addresses);
    let material = super::renewal::read_files(&credentials.plan, &names)?;
    let Some(material) = material else { return Ok(()) };
    let authority = match &credentials.plan {
        Plan::Files { client, peer } => {
            credentials.certificates = Some((files::absolute(client), files::absolute(peer)));
            client.authority.clone()
        }
        Plan::ClientFiles(trust) => trust.authority.clone(),
        Plan::Plain | Plan::Authority => return Ok(()),
    };
    credentials.trusted = format!("the CAs in --trusted-ca-file {}", authority.display());
    warn_of_end(&material, now_seconds());
    credentials.take(material);
    Ok(())
}

/// Logs a warning if a user-provided certificate expires soon, since the agent cannot renew it.
fn warn_of_end(material: &Material, now: u64) {
    let validity = material.validity();
    if let Some(validity) = validity.filter(|one| one.until < now.saturating_add(WARN)) {
        tracing::warn!(
            "the certificate of this host expires on {}; renew it",
            date_to_minute(validity.until)
        );
    }
}

/// Loads the certificates that the cluster's CA issued to this host, and prepares the next
/// certificate request.
fn of_authority(
    credentials: &mut Credentials,
    flags: &TlsFlags,
    names: Vec<String>,
    server: bool,
    preferred: PreferredAuthority,
) -> Result<(), TlsError> {
    if server {
        let files = super::own_files(&credentials.folder);
        credentials.certificates = Some((files.clone(), files));
    }
    let file = credentials.folder.join(AUTHORITY_CERT);
    credentials.trusted = format!("this host's cluster ({})", file.display());
    let authorities = read(credentials, AUTHORITY_CERT)?;
    let key = read(credentials, AUTHORITY_KEY)?;
    // Ignore an outdated CA key: the CA may have been replaced while this host was off.
    if let Some(key) = key.filter(|key| {
        authorities
            .as_ref()
            .is_some_and(|authorities| authority_key::issues(authorities.expose(), key))
    }) {
        credentials.set_key(key);
    }
    *credentials.next.get_mut().unwrap_or_else(PoisonError::into_inner) =
        read(credentials, NEXT_KEY)?;
    let mut issued = issued(credentials, flags, &names)?;
    let own = issued.as_ref().and_then(|material| material.own.as_ref());
    // Reuse the host's existing key, since the cluster identifies members by their keys.
    let key = match own {
        Some((_, key)) => key.clone(),
        None => authority::key().map_err(|why| failed(credentials, why))?,
    };
    if preferred == PreferredAuthority::OfToken
        && issued.as_ref().is_some_and(|material| is_replaced(credentials, material, flags))
    {
        *credentials.key.get_mut().unwrap_or_else(PoisonError::into_inner) = None;
        credentials.changes_authority = true;
        issued = None;
    }
    // Read the join token only if this host has no certificate. Once the host has a certificate,
    // the token is not needed, and the token file may have been deleted.
    let mut join_token = if issued.is_none() { token(flags)? } else { None };
    if let Some(material) = issued {
        credentials.take(material);
    }
    if credentials.is_early() {
        join_token = token(flags).unwrap_or_default();
    }
    credentials.asking = Some(Asking { key, names, token: join_token, port: flags.join_port });
    Ok(())
}

/// Whether the CA was replaced while this host was off. Returns false if the token file is missing.
///
/// The join token identifies a CA by its hash. If the token's CA did not issue this host's
/// certificate, either the certificate or the token is outdated. The file [`REPLACED`] lists the
/// CAs that this host knows to be outdated. If the token's CA is not in that file, the function
/// assumes that the certificate is outdated, and returns true.
fn is_replaced(credentials: &Credentials, material: &Material, flags: &TlsFlags) -> bool {
    let Ok(Some(token)) = token(flags) else { return false };
    let older = std::fs::read_to_string(credentials.folder.join(REPLACED)).unwrap_or_default();
    succession::issuer(material).is_ok_and(|issuer| issuer != token.authority)
        && !older.lines().any(|one| one == token.authority)
}

/// Reads the join token from `--token` or `--token-file`.
fn token(flags: &TlsFlags) -> Result<Option<Token>, TlsError> {
    let text = match (&flags.token, &flags.token_file) {
        (Some(token), _) => token.clone(),
        (None, Some(file)) => files::line("--token-file", file)?,
        (None, None) => return Ok(None),
    };
    Token::parse(text.expose()).map(Some)
}

fn failed(credentials: &Credentials, why: String) -> TlsError {
    TlsError::File { flag: "the directory", file: credentials.folder.clone(), why }
}

/// Reads a file in the TLS directory, if it exists.
fn read(credentials: &Credentials, name: &str) -> Result<Option<Secret>, TlsError> {
    let file = credentials.folder.join(name);
    match file.exists() {
        true => files::secret("the file", &file).map(Some),
        false => Ok(None),
    }
}

/// Returns the certificate that was issued to this host, unless it has to ask for a new one. If the
/// certificate is out of date and this host has the CA's key, it issues itself a new one.
fn issued(
    credentials: &Credentials,
    flags: &TlsFlags,
    names: &[String],
) -> Result<Option<Material>, TlsError> {
    let (Some(authority), Some(cert), Some(key)) =
        (read(credentials, AUTHORITY_CERT)?, read(credentials, CERT)?, read(credentials, KEY)?)
    else {
        return Ok(None);
    };
    let authority = authority.expose().to_owned();
    let material = Material { authority, own: Some((cert.expose().to_owned(), key.clone())) };
    let now = now_seconds();
    let file = credentials.folder.join(CERT);
    match material.check(&names::identity(&credentials.host), now) {
        Ok(()) => Ok(Some(material)),
        Err(Fault::Ended(_) | Fault::NotYet(_)) if credentials.key().is_some() => {
            let own = credentials.key().unwrap_or_else(|| Secret::from(""));
            let renewed = Authority::load(material.authority.clone(), &own).and_then(|authority| {
                let validity = Validity::new(now, credentials.lifetime);
                // This host has the CA's key, so it is a member. Issue a member certificate.
                let public = authority::public(&key)?;
                authority.issue_as(true, &credentials.host, names, &public, validity)
            });
            let cert = renewed.map_err(|why| failed(credentials, why))?;
            Ok(Some(Material { own: Some((cert, key)), ..material }))
        }
        Err(Fault::Ended(_)) if flags.token.is_some() || flags.token_file.is_some() => Ok(None),
        Err(Fault::Ended(at)) => Err(TlsError::Ended { cert: file, at }),
        // The clock may be right in a moment. Until then, the host runs as if it were cut off.
        Err(Fault::NotYet(at)) => {
            tracing::warn!(
                "{}. If the clock is right, run `quorate cluster token` on a host in the cluster, \
                 and pass the token with --token",
                TlsError::NotYet { cert: file, at }
            );
            Ok(Some(material))
        }
        Err(Fault::Issuer) => {
            let authority = credentials.folder.join(AUTHORITY_CERT);
            Err(TlsError::NotIssued { cert: file, authority })
        }
        Err(Fault::Name(presented)) => {
            let (presented, name) = (presented.join(", "), credentials.host.clone());
            Err(TlsError::NotForUs { cert: file, presented, name })
        }
        Err(Fault::Other(why)) => Err(TlsError::File { flag: "the file", file, why }),
    }
}

impl Credentials {
    /// On the first member, creates the CA unless it exists, and issues this host's certificate.
    pub(in crate::runtime) fn ensure_authority(&self) -> Result<(), TlsError> {
        let Some(asking) = &self.asking else { return Ok(()) };
        if let Some(material) = self.material() {
            // A host archives the CA's key when it stops being an etcd member. If this host has an
            // archived key that belongs to the current CA, use that key again.
            let former = read(self, FORMER_KEY)?.filter(|_| self.key().is_none());
            if let Some(key) = former.filter(|key| authority_key::issues(&material.authority, key))
            {
                self.set_key(key);
                self.take(material);
            }
            return Ok(());
        }
        let now = now_seconds();
        let made = authority::make(now).and_then(|(certificate, key)| {
            let authority = Authority::load(certificate.clone(), &key)?;
            let validity = Validity::new(now, self.lifetime);
            let public = authority::public(&asking.key)?;
            let own = authority.issue_as(true, &self.host, &asking.names, &public, validity)?;
            Ok((certificate, key, own))
        });
        let (authority, key, own) = made.map_err(|why| failed(self, why))?;
        self.set_key(key);
        self.take(Material { authority, own: Some((own, asking.key.clone())) });
        Ok(())
    }

    /// Fails if this host needs a certificate but has no join token to request one.
    pub(in crate::runtime) fn require_certificate_or_token(&self) -> Result<(), TlsError> {
        let asks = self.asking.as_ref().is_some_and(|asking| asking.token.is_none());
        match asks && self.material.borrow().is_none() {
            true => Err(TlsError::NoCertificate),
            false => Ok(()),
        }
    }
}
