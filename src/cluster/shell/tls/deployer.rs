//! Gets a certificate for a deployer. A deployer is a machine that deploys without running an
//! agent. The first request uses a token. Renewals use the current certificate.

use std::path::Path;

use super::files::{self, Material};
use super::join_client::{self, Failed};
use super::{authority, config, pin};
use crate::cluster::address::Url;
use crate::cluster::shell::now_seconds;
use crate::cluster::tls::join::{self, Grant, Request};
use crate::cluster::tls::token::Token;
use crate::cluster::tls::{Secret, names};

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
        let key = authority::key()?;
        let config = || pin::client(&token.authority);
        let grant = request(seeds, port, name, (Some(&token), &key), config).await?;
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
        let material = self.material();
        let config = || config::client(&material);
        let grant = request(seeds, port, name, (None, &self.key), config).await?;
        let Grant { certificate, authority } = grant;
        Ok(Deployer { authority, certificate, key: self.key.clone() })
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

async fn request(
    seeds: &[String],
    port: Option<u16>,
    name: &str,
    (token, key): (Option<&Token>, &Secret),
    config: impl Fn() -> Result<tokio_rustls::rustls::ClientConfig, String>,
) -> Result<Grant, String> {
    let public = authority::public(key)?;
    let request = Request::new(token, &names::deployer(name), &[], &public);
    let trusted = if token.is_some() { "the CA in the token" } else { "the previously trusted CA" };
    let mut last = "no seed answers".to_owned();
    for seed in seeds {
        let url = Url::parse("--seeds", seed, 2379).map_err(|why| why.to_string())?;
        let Some(at) = join::beside(&url, port) else { continue };
        match join_client::post(&at, join::CERTIFICATE, &request, (config()?, trusted)).await {
            Ok(grant) => return Ok(grant),
            Err(Failed::Refused(why)) => return Err(why.to_string()),
            Err(Failed::Silent(why)) => last = why,
        }
    }
    Err(last)
}
