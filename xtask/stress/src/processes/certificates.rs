//! Certificates for clients and servers on this machine.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use anyhow::Context;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use tonic::transport::{Certificate, ClientTlsConfig, Identity};

/// The paths of the CA certificate, a host certificate and the host's key.
#[derive(Clone)]
pub(crate) struct Certificates {
    pub(crate) authority: PathBuf,
    pub(crate) cert: PathBuf,
    pub(crate) key: PathBuf,
}

impl Certificates {
    /// The file names of the two certificates and the key in an agent's `tls` folder.
    pub(crate) const NAMES: [&str; 3] = ["authority.crt", "host.crt", "host.key"];

    /// Builds the three paths by joining `folder` with each of [`Self::NAMES`].
    pub(crate) fn in_folder(folder: &Path) -> Certificates {
        let [authority, cert, key] = Certificates::NAMES.map(|name| folder.join(name));
        Certificates { authority, cert, key }
    }

    /// Creates a CA and a single certificate for localhost. All hosts share this certificate.
    pub(crate) fn create(folder: &Path) -> anyhow::Result<Certificates> {
        let mut own = CertificateParams::new(Vec::<String>::new())?;
        own.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        own.distinguished_name.push(DnType::CommonName, "bench");
        let issuer = CertifiedIssuer::self_signed(
            own,
            KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?,
        )?;
        let params = CertificateParams::new(vec!["127.0.0.1".to_owned(), "localhost".to_owned()])?;
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
        let cert = params.signed_by(&key, &issuer)?;
        let files = Certificates::in_folder(folder);
        for (file, text) in [
            (&files.authority, issuer.pem()),
            (&files.cert, cert.pem()),
            (&files.key, key.serialize_pem()),
        ] {
            fs::write(file, text).with_context(|| format!("cannot write {}", file.display()))?;
            // The agent rejects keys that other users can read.
            fs::set_permissions(file, Permissions::from_mode(0o600))?;
        }
        Ok(files)
    }

    /// The TLS settings of a client that presents the host certificate and trusts only this CA.
    ///
    /// # Errors
    /// Fails if a file is missing.
    pub(crate) fn client(&self) -> anyhow::Result<ClientTlsConfig> {
        let authority = Certificate::from_pem(fs::read(&self.authority)?);
        let identity = Identity::from_pem(fs::read(&self.cert)?, fs::read(&self.key)?);
        Ok(ClientTlsConfig::new().ca_certificate(authority).identity(identity))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn created_certificates_serve_a_client() {
        let folder = tempfile::tempdir().unwrap();
        Certificates::create(folder.path()).unwrap();
        assert!(Certificates::in_folder(folder.path()).client().is_ok());
        fs::remove_file(folder.path().join("host.key")).unwrap();
        assert!(Certificates::in_folder(folder.path()).client().is_err());
    }
}
