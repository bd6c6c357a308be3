//! Gets a certificate for a deployer. A deployer is a machine that deploys without running an
//! agent. The first request uses a token. Renewals use the current certificate.

use std::path::Path;

use futures_util::future::join_all;

use super::files::{self, Material};
use super::join_client::{self, Failed};
use super::{authority, check, config, pin, probe};
use crate::address::Url;
use crate::runtime::now_seconds;
use crate::tls::join::{self, Grant, Request};
use crate::tls::token::{Token, digest};
use crate::tls::{Secret, TlsError, names};

/// The certificate of a deployer, in PEM form.
#[derive(Clone, Debug)]
pub struct Deployer {
    /// The CA of the cluster.
    pub authority: String,
    /// The certificate.
    pub certificate: String,
    /// The private key of the certificate.
    pub key: Secret,
}

/// What the seeds reveal about a deployer's certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Standing {
    /// A seed belongs to the CA that issued the certificate.
    Fits,
    /// The certificate has expired, at this time.
    Expired(u64),
    /// The certificate was revoked.
    Revoked,
    /// The seeds that answer use another CA.
    OtherAuthority,
    /// The handshake with a seed has failed for another reason.
    Failed(TlsError),
    /// No seed answers.
    Unknown,
}

impl Deployer {
    /// Gets the first certificate for the deployer `name`. A deployer is a machine that runs
    /// `quorate deploy` without an agent. The function sends the token in `token_file` to one seed
    /// after another. It rejects the file if other users can read it.
    ///
    /// # Errors
    /// No seed answers, or one rejects the token.
    pub async fn admit(
        seeds: &[String],
        port: Option<u16>,
        name: &str,
        token_file: &Path,
    ) -> Result<Self, String> {
        let token = files::line("--token-file", token_file).map_err(|why| why.to_string())?;
        let token = Token::parse(token.expose()).map_err(|why| why.to_string())?;
        Deployer::with_token(seeds, port, name, &token).await
    }

    /// Like [`Deployer::admit`], with the token itself.
    pub async fn with_token(
        seeds: &[String],
        port: Option<u16>,
        name: &str,
        token: &Token,
    ) -> Result<Self, String> {
        let key = authority::key()?;
        let config = || pin::client(&token.authority);
        let grant =
            request(seeds, port, name, (Some(token), &key), config).await.map_err(sentence)?;
        Ok(Deployer { authority: grant.authority, certificate: grant.certificate, key })
    }

    /// Gets a new certificate for the same key.
    ///
    /// # Errors
    /// Fails if none of the seeds responds, or if the certificate was revoked.
    pub async fn renew(
        &self,
        seeds: &[String],
        port: Option<u16>,
        name: &str,
    ) -> Result<Self, String> {
        let grant = self.request_renewal(seeds, port, name).await.map_err(sentence)?;
        let Grant { certificate, authority } = grant;
        Ok(Deployer { authority, certificate, key: self.key.clone() })
    }

    async fn request_renewal(
        &self,
        seeds: &[String],
        port: Option<u16>,
        name: &str,
    ) -> Result<Grant, Failed> {
        let material = self.material();
        request(seeds, port, name, (None, &self.key), || config::client(&material)).await
    }

    /// Finds out whether the seeds belong to this certificate's cluster, and would accept it.
    pub async fn standing(&self, seeds: &[String], port: Option<u16>, name: &str) -> Standing {
        let material = self.material();
        let urls = seeds.iter().filter_map(|seed| Url::parse("--seeds", seed, 2379).ok());
        let urls: Vec<Url> = urls.collect();
        let verified = join_all(urls.iter().map(|url| probe::verify(url, &material))).await;
        match verified.into_iter().flatten().min_by_key(Result::is_err) {
            None => return Standing::Unknown,
            Some(Err(TlsError::SeedOtherAuthority { .. })) => return Standing::OtherAuthority,
            Some(Err(error)) => return Standing::Failed(error),
            Some(Ok(())) => {}
        }
        if let Some(validity) = material.validity().filter(|one| one.until < now_seconds()) {
            return Standing::Expired(validity.until);
        }
        // etcd closes the connection of a revoked certificate without a reason. The join port gives
        // the reason.
        match self.request_renewal(seeds, port, name).await {
            Err(Failed::Refused(TlsError::JoinRefused { revoked: true, .. })) => Standing::Revoked,
            _ => Standing::Fits,
        }
    }

    /// Whether the token is for the CA of this certificate.
    pub fn trusts(&self, token: &Token) -> bool {
        let authorities = check::certificates(self.authority.as_bytes()).unwrap_or_default();
        authorities.iter().any(|authority| digest(authority) == token.authority)
    }

    /// When the certificate expires, in seconds since 1970.
    pub fn expiry(&self) -> Option<u64> {
        self.material().validity().map(|validity| validity.until)
    }

    /// Whether it is time to renew the certificate.
    pub fn is_due(&self) -> bool {
        let validity = self.material().validity();
        validity.is_none_or(|validity| now_seconds() >= validity.renewal())
    }

    fn material(&self) -> Material {
        let own = Some((self.certificate.clone(), self.key.clone()));
        Material { authority: self.authority.clone(), own }
    }
}

fn sentence(failed: Failed) -> String {
    match failed {
        Failed::Refused(why) => why.to_string(),
        Failed::Silent(why) => why,
    }
}

async fn request(
    seeds: &[String],
    port: Option<u16>,
    name: &str,
    (token, key): (Option<&Token>, &Secret),
    config: impl Fn() -> Result<tokio_rustls::rustls::ClientConfig, String>,
) -> Result<Grant, Failed> {
    let public = authority::public(key).map_err(Failed::Silent)?;
    let request = Request::new(token, &names::deployer(name), &[], &public);
    let trusted = if token.is_some() { "the CA in the token" } else { "the previously trusted CA" };
    let mut last = Failed::Silent("no seed answers".to_owned());
    for seed in seeds {
        let url =
            Url::parse("--seeds", seed, 2379).map_err(|why| Failed::Silent(why.to_string()))?;
        let Some(at) = join::beside(&url, port) else { continue };
        let config = config().map_err(Failed::Silent)?;
        match join_client::post(&at, join::CERTIFICATE, &request, (config, trusted)).await {
            Err(Failed::Silent(_)) if matches!(last, Failed::Refused(_)) => {}
            // An older voter rejects a kind of token that a newer one knows.
            Err(failed) if token.is_some() || matches!(failed, Failed::Silent(_)) => last = failed,
            answer => return answer,
        }
    }
    Err(last)
}
