//! Gets the first certificate of a host in exchange for its join token. The token identifies the CA
//! that must issue the certificate.

use super::files::Material;
use super::join_client::{self, Failed};
use super::{Credentials, pin};
use crate::address::Url;
use crate::runtime::membership::Progress;
use crate::runtime::{Context, now_seconds};
use crate::tls::join::{self, Grant, Request};
use crate::tls::{TlsError, names};
use quorate_base::store::retry::Backoff;

/// Completes the error message "`{url}` uses a different CA than ...". A joining host trusts only
/// the CA that its join token specifies.
const TRUSTED: &str = "the join token";

impl Credentials {
    /// Asks each seed once for a certificate, unless this host already has a certificate. It is not
    /// an error if no seed answers.
    pub(in crate::runtime) async fn admit(&self, seeds: &[Url]) -> Result<(), TlsError> {
        if self.is_early() && self.asking.as_ref().is_some_and(|asking| asking.token.is_some()) {
            // The token may be an old one, and the clock may be wrong.
            if let Err(Failed::Refused(why)) = self.join(seeds).await {
                tracing::warn!("{why}");
            }
        }
        if !self.by_authority() || self.material.borrow().is_some() || seeds.is_empty() {
            return Ok(());
        }
        self.require_certificate_or_token()?;
        match self.join(seeds).await {
            Err(Failed::Refused(why)) => Err(why),
            Ok(()) | Err(Failed::Silent(_)) => Ok(()),
        }
    }

    /// Asks the seeds for a certificate. Each request may use up the join token, so the seeds are
    /// asked one at a time.
    async fn join(&self, seeds: &[Url]) -> Result<(), Failed> {
        let Some(asking) = &self.asking else { return Ok(()) };
        let Some(token) = &asking.token else {
            return Err(Failed::Refused(TlsError::NoCertificate));
        };
        let mut failed = Failed::Silent("no seed answers".into());
        for seed in seeds {
            let Some(at) = join::beside(seed, asking.port) else { continue };
            let broken = |why: String| Failed::Silent(why);
            let public = super::authority::public(&asking.key).map_err(broken)?;
            let request = Request::new(Some(token), &self.host, &asking.names, &public);
            let config = pin::client(&token.authority).map_err(broken)?;
            match join_client::post(&at, join::CERTIFICATE, &request, (config, TRUSTED)).await {
                Ok(grant) => return self.accept(grant).map_err(broken),
                Err(refused @ Failed::Refused(_)) => failed = refused,
                Err(silent) if matches!(failed, Failed::Silent(_)) => failed = silent,
                Err(_) => {}
            }
        }
        Err(failed)
    }

    /// Verifies the certificate that a voter has issued to this host, and starts to use it.
    pub(super) fn accept(&self, grant: Grant) -> Result<(), String> {
        let Some(asking) = &self.asking else { return Ok(()) };
        let own = Some((grant.certificate, asking.key.clone()));
        // If the new certificate can be verified with the CAs that this host already trusts, keep
        // these CAs. Otherwise, trust only the CA that the voter sent.
        let known = self.material().map(|known| Material { own: own.clone(), ..known });
        let holds = |one: &Material| one.check(&names::identity(&self.host), now_seconds()).is_ok();
        let material = known.filter(holds).unwrap_or(Material { authority: grant.authority, own });
        let held = material.check(&names::identity(&self.host), now_seconds());
        held.map_err(|fault| format!("the received certificate is not usable: {fault}"))?;
        self.take(material);
        Ok(())
    }
}

/// Waits until this host has a certificate, if it needs one. Reports the reason for any delay
/// through `progress`.
pub(in crate::runtime) async fn obtained(agent: &Context, progress: &Progress) {
    let (tls, seeds) = (&agent.tls, &agent.addresses.seeds);
    let mut backoff = Backoff::brief();
    while tls.by_authority() && tls.material.borrow().is_none() {
        match tls.join(seeds).await {
            Ok(()) => match tls.save() {
                Ok(()) => return,
                Err(why) => {
                    let folder = tls.folder.display();
                    progress
                        .report_blocked(format!("cannot save the certificate in {folder}: {why}"));
                }
            },
            Err(Failed::Refused(why)) => progress.report_blocked(why.to_string()),
            Err(Failed::Silent(why)) => {
                progress.report_unreachable(format!("waiting for a certificate ({why})"));
            }
        }
        backoff.wait().await;
    }
}
