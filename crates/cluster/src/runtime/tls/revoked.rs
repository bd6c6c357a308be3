//! Writes the list of revoked certificates. etcd reads this list at each TLS handshake.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use rcgen::{
    CertificateParams, CertificateRevocationListParams, Issuer, KeyIdMethod, KeyPair,
    RevokedCertParams, SerialNumber,
};
use tokio::sync::Notify;

use super::{Credentials, authority};
use crate::records::keys;
use crate::runtime::{Context, now_seconds, topology};
use crate::tls::Secret;
use crate::tls::lifetime::AUTHORITY;
use quorate_base::store::Store;
use quorate_base::store::retry::Backoff;

/// The file name of the revocation list in `STATE/tls`.
const FILE: &str = "revoked.crl";
/// The largest size of a serial number in bytes.
const SERIAL: usize = 20;

impl Credentials {
    /// Returns the path of etcd's certificate revocation list, or `None` if the cluster has no CA
    /// of its own.
    pub(in crate::runtime) fn revocations(&self) -> Option<PathBuf> {
        self.by_authority().then(|| self.folder.join(FILE))
    }

    /// Creates an empty revocation list if the file is missing. Without the file, etcd rejects
    /// every connection.
    pub(in crate::runtime) fn prepare_revocations(&self) -> io::Result<()> {
        match self.revocations() {
            Some(file) if !file.exists() => self.write_revocations(&[]),
            _ => Ok(()),
        }
    }

    fn write_revocations(&self, keys: &[String]) -> io::Result<()> {
        let Some(file) = self.revocations() else { return Ok(()) };
        // etcd reads the serial numbers from the list without verifying the list's signature. So
        // any key can sign the list.
        let own = match &self.asking {
            Some(asking) => asking.key.clone(),
            None => authority::key().map_err(io::Error::other)?,
        };
        let list = list(&own, keys, now_seconds()).map_err(io::Error::other)?;
        quorate_base::state_file::write_durably(&file, &list)
    }
}

/// Deletes the list of a host that leaves its cluster. A restored cluster may revoke other keys.
pub(in crate::runtime) fn forget_revocations(state: &Path) -> io::Result<()> {
    match std::fs::remove_file(super::folder(state).join(FILE)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

/// Keeps the revocation list in sync with the store until this future is dropped.
pub(super) async fn follow(agent: &Arc<Context>) {
    let wake = Arc::new(Notify::new());
    let prefix = keys::revocations();
    let watched =
        topology::notify_on_change(Arc::clone(&agent.store), prefix.clone(), Arc::clone(&wake));
    let written = async {
        // A list from an earlier run can have entries that a restored store lacks.
        let mut before = None;
        let mut backoff = Backoff::default();
        loop {
            wake.notified().await;
            let Ok(found) = agent.store.range(&prefix).await else {
                backoff.wait().await;
                wake.notify_one();
                continue;
            };
            let revoked = found.entries.iter().filter_map(|one| one.key.strip_prefix(&prefix));
            let revoked: Vec<String> = revoked.map(str::to_owned).collect();
            if Some(&revoked) == before.as_ref() {
                continue;
            }
            match agent.tls.write_revocations(&revoked) {
                Ok(()) => (before, backoff) = (Some(revoked), Backoff::default()),
                Err(why) => {
                    tracing::warn!("cannot write the list of revoked certificates: {why}");
                    backoff.wait().await;
                    wake.notify_one();
                }
            }
        }
    };
    tokio::select! {
        () = watched => {}
        () = written => {}
    }
}

/// Creates the revocation list from the SHA-256 of each revoked public key. The list is in DER
/// format, the only format that etcd 3.6 reads.
fn list(signer: &Secret, keys: &[String], now: u64) -> Result<Vec<u8>, String> {
    let key = KeyPair::from_pem(signer.expose()).map_err(|why| why.to_string())?;
    let params = CertificateParams::new(Vec::new()).map_err(|why| why.to_string())?;
    let date = |seconds| rcgen::date_time_ymd(1970, 1, 1) + Duration::from_secs(seconds);
    let revoked = |serial_number| RevokedCertParams {
        serial_number,
        revocation_time: date(now),
        reason_code: None,
        invalidity_date: None,
    };
    let list = CertificateRevocationListParams {
        this_update: date(now),
        next_update: date(now.saturating_add(AUTHORITY)),
        crl_number: SerialNumber::from(now),
        issuing_distribution_point: None,
        revoked_certs: keys.iter().filter_map(|key| Some(revoked(serial(key)?))).collect(),
        key_identifier_method: KeyIdMethod::Sha256,
    };
    let signed = list.signed_by(&Issuer::new(params, key)).map_err(|why| why.to_string())?;
    Ok(signed.der().to_vec())
}

/// Computes a certificate's serial number from the SHA-256 of its public key, as `rcgen` does. All
/// certificates for the same key therefore have the same number.
fn serial(key: &str) -> Option<SerialNumber> {
    let mut bytes = hex::decode(key).ok().filter(|bytes| bytes.len() >= SERIAL)?;
    bytes.truncate(SERIAL);
    if let Some(first) = bytes.first_mut() {
        // Clear the sign bit, because a serial number must not be negative.
        *first &= 0x7f;
    }
    Some(SerialNumber::from(bytes))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tls::lifetime::Validity;
    use crate::tls::token::digest;

    #[test]
    fn serial_number_is_that_of_the_issued_certificate() {
        let (certificate, key) = authority::make(now_seconds()).unwrap();
        let authority = authority::Authority::load(certificate, &key).unwrap();
        let host = authority::key().unwrap();
        let public = authority::public(&host).unwrap();
        let validity = Validity::new(now_seconds(), 60);
        let issued = authority.issue("h1", &[], &public, validity).unwrap();
        let der = super::super::check::certificates(issued.as_bytes()).unwrap();
        let serial = serial(&digest(&public)).unwrap();
        // A certificate has the number without its leading zeros.
        let wanted: Vec<u8> = serial.to_bytes().into_iter().skip_while(|byte| *byte == 0).collect();
        let found = der[0].to_vec();
        assert!(found.windows(wanted.len()).any(|part| part == wanted), "{wanted:?}");
        let listed = list(&host, &[digest(&public)], 1_000_000).unwrap();
        assert!(listed.windows(wanted.len()).any(|part| part == wanted));
    }
}
